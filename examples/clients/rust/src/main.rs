//! Counts with redis-rs through `respraft proxy`, which hides the failure of a node.
//!
//!     cargo run [address of the proxy]

use redis::TypedCommands;

fn main() -> redis::RedisResult<()> {
    let address = std::env::args().nth(1).unwrap_or("localhost:6379".into());
    let mut connection = redis::Client::open(format!("redis://{address}"))?.get_connection()?;
    loop {
        println!("{}", connection.incr("count", 1)?);
    }
}
