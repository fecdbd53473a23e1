//! A load client's HTTP and Redis connections to one node.

use crate::nodes;
use cluster_tests::cluster::TestCluster;
use cluster_tests::load::wire::{Wire, WireReply, request};
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use serde_json::Value;
use std::io;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RequestError {
    /// The cluster was unavailable.
    NotDone(String),
    /// The write may have been applied, or may be applied later.
    Unknown(String),
    /// The response indicates a bug.
    Wrong(String),
}

/// Connects lazily, and reconnects after a failure.
pub(super) struct Connections<'a> {
    cluster: &'a TestCluster,
    node: u64,
    http: Option<Wire>,
    redis: Option<RedisClient>,
}

impl<'a> Connections<'a> {
    pub(super) fn new(cluster: &'a TestCluster, node: u64) -> Self {
        Self {
            cluster,
            node,
            http: None,
            redis: None,
        }
    }

    /// Sends a request, and returns the body if the status is `expected`.
    pub(super) fn http(
        &mut self,
        method: &str,
        path: &str,
        body: &str,
        expected: u16,
    ) -> Result<String, RequestError> {
        let to = nodes::api(self.cluster, self.node);
        let mut wire = match self.http.take() {
            Some(wire) => wire,
            None => Wire::open(to).map_err(not_connected)?,
        };
        let request = request(method, to, path, Some(self.cluster.root_key()), body);
        let reply = wire.ask(&request).map_err(lost)?;
        self.http = Some(wire);
        expect(expected, reply)
    }

    pub(super) fn redis(&mut self, words: &[&str]) -> Result<RedisAnswer, RequestError> {
        let mut client = match self.redis.take() {
            Some(client) => client,
            None => RedisClient::connect(self.cluster.redis(self.node), self.cluster.root_key())
                .map_err(not_connected)?,
        };
        let answer = client.ask(words).map_err(lost)?;
        self.redis = Some(client);
        match answer {
            RedisAnswer::Error(error) if error.starts_with("LOADING") => {
                Err(RequestError::NotDone("LOADING".to_owned()))
            }
            RedisAnswer::Error(error) => Err(RequestError::Wrong(error)),
            answer => Ok(answer),
        }
    }
}

fn expect(status: u16, reply: WireReply) -> Result<String, RequestError> {
    if reply.status == status {
        return Ok(reply.body);
    }
    let problem: Value = serde_json::from_str(&reply.body).unwrap_or_default();
    let code = problem["code"].as_str().unwrap_or_default();
    let kind = format!("{} {code}", reply.status);
    Err(match reply.status {
        503 => RequestError::NotDone(kind),
        504 => RequestError::Unknown(kind),
        _ => RequestError::Wrong(format!("expected {status}, got {kind}")),
    })
}

fn not_connected(_: io::Error) -> RequestError {
    RequestError::NotDone("no connection".to_owned())
}

fn lost(_: io::Error) -> RequestError {
    RequestError::Unknown("no response".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unavailability_is_no_failed_check() {
        let respond = |status| {
            let (head, body) = (String::new(), String::new());
            expect(200, WireReply { status, head, body })
        };
        assert!(matches!(respond(503), Err(RequestError::NotDone(_))));
        assert!(matches!(respond(504), Err(RequestError::Unknown(_))));
        assert!(matches!(respond(401), Err(RequestError::Wrong(_))));
    }
}
