//! The workloads of redis-rs. The contract is in `languages/__init__.py`.

use std::{env, fs::OpenOptions, io::Write, path::Path, sync::mpsc, thread, time::Duration};

use redis::cluster::ClusterClient;
use redis::sentinel::{SentinelClient, SentinelServerType};
use redis::{Client, Cmd, Connection, ConnectionLike, RedisResult};

const CHANNEL: &str = "redis-rs:messages";
const WRITERS: usize = 4;

fn setting(name: &str) -> String {
    env::var(format!("APPLICATION_{name}")).expect(name)
}

fn note(text: &str) {
    let mut notes = OpenOptions::new()
        .append(true)
        .open(setting("NOTES"))
        .unwrap();
    let line = text.replace('\n', " ") + "\n";
    notes.write_all(line.as_bytes()).unwrap();
}

struct Route {
    mode: String,
    urls: Vec<String>,
}

impl Route {
    fn connect(&self) -> RedisResult<Box<dyn ConnectionLike>> {
        Ok(match self.mode.as_str() {
            "cluster" => Box::new(ClusterClient::new(self.urls.clone())?.get_connection()?),
            _ => Box::new(self.connect_to_one_node()?),
        })
    }

    fn connect_to_one_node(&self) -> RedisResult<Connection> {
        if self.mode == "sentinel" {
            let master = SentinelServerType::Master;
            SentinelClient::build(self.urls.clone(), "mymaster".into(), None, master)?
                .get_connection()
        } else {
            Client::open(self.urls[0].as_str())?.get_connection()
        }
    }

    /// Sends the command of each step, and then writes its note.
    /// The driver does not reconnect, so an error drops the connection, as a pool would.
    fn repeat(&self, workload: &str, step: impl Fn(u64) -> (Cmd, String)) {
        let pace = Duration::from_millis(setting("PACE_MS").parse().unwrap());
        let mut idle = None;
        for number in (1..).take_while(|_| !Path::new(&setting("STOP")).exists()) {
            let (command, fact) = step(number);
            let connection = idle.take().map_or_else(|| self.connect(), Ok);
            match connection.and_then(|mut each| command.exec(each.as_mut()).map(|()| each)) {
                Ok(connection) => {
                    idle = Some(connection);
                    note(&fact);
                }
                Err(error) => note(&format!("error {workload} {error}")),
            }
            thread::sleep(pace);
        }
    }
}

fn write(route: &Route, writer: usize) {
    route.repeat("writes", |number| {
        let id = format!("{writer}-{number}");
        (Cmd::rpush("redis-rs:writes", &id), format!("wrote {id}"))
    });
}

fn listen(mut connection: Connection, subscribed: mpsc::Sender<()>) -> RedisResult<()> {
    let mut subscriber = connection.as_pubsub();
    subscriber.subscribe(CHANNEL)?;
    subscribed.send(()).unwrap();
    loop {
        let number: u64 = subscriber.get_message()?.get_payload()?;
        note(&format!("heard {number}"));
    }
}

fn publish(route: &Route) {
    // A synchronous cluster connection cannot subscribe.
    let connection = route.connect_to_one_node();
    let (subscribed, confirmation) = mpsc::channel();
    thread::spawn(move || {
        if let Err(error) = connection.and_then(|each| listen(each, subscribed)) {
            note(&format!("error messages {error}"));
        }
    });
    confirmation.recv().unwrap();
    route.repeat("messages", |number| {
        (Cmd::publish(CHANNEL, number), format!("published {number}"))
    });
}

fn main() {
    let route = &Route {
        mode: env::args().nth(2).expect("a mode"),
        urls: env::args()
            .skip(3)
            .map(|address| format!("redis://{address}"))
            .collect(),
    };
    thread::scope(|scope| {
        for workload in setting("WORKLOADS").split(',') {
            match workload {
                "writes" => {
                    for writer in 0..WRITERS {
                        scope.spawn(move || write(route, writer));
                    }
                }
                "messages" => {
                    scope.spawn(|| publish(route));
                }
                _ => panic!("redis-rs has no workload {workload}"),
            }
        }
    });
    note("stopped");
    loop {
        thread::park();
    }
}
