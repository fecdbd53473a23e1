//! Checks that a proxy keeps its connections to the server that authenticates its requests.

use super::ExampleResult;
use std::collections::BTreeSet;
use std::net::SocketAddr;

const REQUESTS: usize = 100;
/// A proxy may have a pool for each of its workers.
const NEW_CONNECTIONS_MAX: usize = REQUESTS / 2;

/// Calls `send` repeatedly, and counts the connections that `server` receives meanwhile.
pub(crate) fn check_connection_reuse(
    server: SocketAddr,
    send: impl Fn() -> Result<(), ExampleResult>,
) -> Result<(), ExampleResult> {
    let before = client_addresses(server);
    (0..REQUESTS).try_for_each(|_| send())?;
    match client_addresses(server).difference(&before).count() {
        ..=NEW_CONNECTIONS_MAX => Ok(()),
        count => Err(ExampleResult::Failed(format!(
            "the proxy opened {count} connections for {REQUESTS} requests"
        ))),
    }
}

/// Includes closed connections, which the kernel lists for a minute unless they were reset.
fn client_addresses(server: SocketAddr) -> BTreeSet<String> {
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("Linux lists its sockets");
    let port = format!(":{:04X}", server.port());
    let client_of = |line: &str| match Vec::from_iter(line.split_whitespace())[..] {
        [_, local, remote, ..] if local.ends_with(&port) => Some(remote.to_owned()),
        [_, local, remote, ..] if remote.ends_with(&port) => Some(local.to_owned()),
        _ => None,
    };
    sockets.lines().filter_map(client_of).collect()
}
