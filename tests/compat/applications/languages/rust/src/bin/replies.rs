//! Runs the typed parsers of redis-rs. The contract is in `languages/test_replies.py`.

use std::collections::HashMap;

use redis::streams::{
    StreamAutoClaimReply, StreamInfoConsumersReply, StreamInfoGroupsReply, StreamInfoStreamReply,
    StreamPendingCountReply, StreamPendingReply,
};
use redis::{Client, Connection, FromRedisValue, InfoDict, RedisResult, Role, acl::AclInfo};

fn parse<T: FromRedisValue>(connection: &mut Connection, line: &str) {
    let words: Vec<_> = line.split(' ').collect();
    match redis::cmd(words[0]).arg(&words[1..]).query::<T>(connection) {
        Ok(_) => println!("{line}\tok"),
        Err(error) => println!("{line}\t{:?}", error.to_string()),
    }
}

fn main() -> RedisResult<()> {
    let arguments: Vec<_> = std::env::args().collect();
    let url = format!("redis://{}?protocol={}", arguments[1], arguments[2]);
    let node = &mut Client::open(url)?.get_connection()?;
    parse::<Role>(node, "ROLE");
    parse::<InfoDict>(node, "INFO everything");
    parse::<AclInfo>(node, "ACL GETUSER default");
    parse::<HashMap<String, String>>(node, "CONFIG GET *");
    parse::<Vec<HashMap<String, String>>>(node, "SENTINEL MASTERS");
    parse::<Vec<HashMap<String, String>>>(node, "SENTINEL REPLICAS mymaster");
    parse::<StreamInfoStreamReply>(node, "XINFO STREAM stream");
    parse::<StreamInfoGroupsReply>(node, "XINFO GROUPS stream");
    parse::<StreamInfoConsumersReply>(node, "XINFO CONSUMERS stream group");
    parse::<StreamPendingReply>(node, "XPENDING stream group");
    parse::<StreamPendingCountReply>(node, "XPENDING stream group - + 10");
    parse::<StreamAutoClaimReply>(node, "XAUTOCLAIM stream group consumer 0 0");
    Ok(())
}
