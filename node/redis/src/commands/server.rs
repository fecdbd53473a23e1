//! Server commands, which clients send when they connect or inspect the server.

use super::call::{CommandCall, CommandReply, is_option, parse_integer};
use crate::availability::{host_and_port, run_id};
use crate::error::CommandError;
use crate::reply::Reply;
use bytes::Bytes;
use curfew_model::domain::matches_pattern;

/// The emulated Redis version. Clients use it to decide which commands to send.
pub(crate) const REDIS_VERSION: &str = "7.2.0";

/// The highest slot of a Redis Cluster.
const LAST_SLOT: i64 = 16_383;

/// Parameters that clients and tools read with `CONFIG GET` at startup.
const CONFIG_PARAMETERS: [(&str, &str); 7] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "16"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
    ("timeout", "0"),
];

/// `PING [text]`. Load balancers and connection pools use this as a health check.
pub(crate) async fn ping(call: CommandCall<'_>) -> CommandReply {
    // A request in flight must be able to finish on a stopping node. CodeIgniter keeps its session
    // lock if `PING` fails.
    if call.connection.has_used_keys.get() {
        call.check_leader()?
    } else {
        call.check_availability()?
    }
    match call.args.get(1) {
        None => Ok(Reply::Status("PONG")),
        Some(text) if call.args.len() == 2 => Ok(Reply::Bytes(Bytes::copy_from_slice(text))),
        Some(_) => Err(CommandError::wrong_arity("ping")),
    }
}

/// `ECHO text`
pub(crate) async fn echo(call: CommandCall<'_>) -> CommandReply {
    Ok(Reply::Bytes(Bytes::copy_from_slice(call.key())))
}

/// `SELECT n`
pub(crate) async fn select(call: CommandCall<'_>) -> CommandReply {
    let number = u16::try_from(parse_integer(call.key())?);
    let number = number.map_err(|_| CommandError::new("ERR DB index is out of range"))?;
    call.connection.database.set(number);
    Ok(Reply::OK)
}

/// `ROLE`. Clients use this to verify the master that a Sentinel reported.
pub(crate) async fn role(call: CommandCall<'_>) -> CommandReply {
    // A stopping node still serves, and a Sentinel may have just reported it as the master.
    call.check_leader()?;
    Ok(Reply::Array(vec![
        Reply::text("master"),
        Reply::Integer(0),
        Reply::Array(Vec::new()),
    ]))
}

/// `CLUSTER SLOTS`. Every node claims all slots, so clients without Sentinel support can use
/// several seed nodes.
pub(crate) async fn cluster(call: CommandCall<'_>) -> CommandReply {
    if !is_option(call.key(), "SLOTS") {
        return Err(CommandError::new(
            "ERR This instance has cluster support disabled. Only CLUSTER SLOTS is supported",
        ));
    }
    call.check_availability()?;
    let address = &call.connection.availability.address;
    let (host, port) = host_and_port(address);
    let node = vec![
        Reply::text(host),
        Reply::Integer(parse_integer(port.as_bytes())?),
        Reply::text(run_id(address)),
    ];
    let range = vec![
        Reply::Integer(0),
        Reply::Integer(LAST_SLOT),
        Reply::Array(node),
    ];
    Ok(Reply::Array(vec![Reply::Array(range)]))
}

/// `READONLY` and `READWRITE`, which clients send to replicas.
pub(crate) async fn no_op(_: CommandCall<'_>) -> CommandReply {
    Ok(Reply::OK)
}

/// `TIME`: seconds and microseconds of cluster time.
pub(crate) async fn time(call: CommandCall<'_>) -> CommandReply {
    let ms = call.now().0;
    Ok(Reply::Array(vec![
        Reply::text((ms / 1000).to_string()),
        Reply::text((ms % 1000 * 1000).to_string()),
    ]))
}

/// `CONFIG GET pattern ..`
pub(crate) async fn config(call: CommandCall<'_>) -> CommandReply {
    if !is_option(call.key(), "GET") {
        if call
            .args
            .iter_from(2)
            .any(|arg| is_option(arg, "notify-keyspace-events"))
        {
            return Err(CommandError::keyspace_events_unsupported());
        }
        return Err(CommandError::new(
            "ERR settings cannot be changed here; use `curfew policy set` or the node's configuration file",
        ));
    }
    let is_requested = |name: &str| {
        let mut patterns = call.args.iter_from(2);
        patterns.any(|pattern| matches_pattern(&pattern.to_ascii_lowercase(), name.as_bytes()))
    };
    let matches = CONFIG_PARAMETERS
        .iter()
        .filter(|(name, _)| is_requested(name));
    let entries = matches.map(|(name, value)| (*name, Reply::text(*value)));
    Ok(Reply::Map(entries.collect()))
}

/// `MODULE LIST`, `LATENCY LATEST`, and `SLOWLOG GET`, which are always empty.
pub(crate) async fn empty_list(_: CommandCall<'_>) -> CommandReply {
    Ok(Reply::Array(Vec::new()))
}

/// `ACL WHOAMI`
pub(crate) async fn acl(call: CommandCall<'_>) -> CommandReply {
    if is_option(call.key(), "WHOAMI") {
        Ok(Reply::text(call.store.call.caller.name()))
    } else {
        Err(CommandError::new(
            "ERR users are API keys; manage them with `curfew api-keys`",
        ))
    }
}
