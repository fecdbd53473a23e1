//! A load client's HTTP and Redis connections to one node.

use crate::cluster;
use cluster_tests::cluster::TestCluster;
use cluster_tests::load::raw_http::{RawConnection, RawResponse, encode_request};
use cluster_tests::redis_client::{RedisClient, RedisReply};
use serde_json::Value;
use std::io;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RequestError {
    /// The cluster was unavailable.
    NotApplied(String),
    /// The write may have been applied, or may be applied later.
    OutcomeUnknown(String),
    /// The response indicates a bug.
    UnexpectedResponse(String),
}

/// Connects lazily, and reconnects after a failure.
pub(super) struct Connections<'a> {
    cluster: &'a TestCluster,
    node: u64,
    http: Option<RawConnection>,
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
        let address = cluster::api_address(self.cluster, self.node);
        let mut connection = match self.http.take() {
            Some(connection) => connection,
            None => RawConnection::open(address).map_err(connect_error)?,
        };
        let request = encode_request(method, address, path, Some(self.cluster.root_key()), body);
        let response = connection.request(&request).map_err(no_response_error)?;
        self.http = Some(connection);
        check_status(expected, response)
    }

    pub(super) fn redis(&mut self, args: &[&str]) -> Result<RedisReply, RequestError> {
        let mut client = match self.redis.take() {
            Some(client) => client,
            None => RedisClient::connect(self.cluster.redis(self.node), self.cluster.root_key())
                .map_err(connect_error)?,
        };
        let reply = client.request(args).map_err(no_response_error)?;
        self.redis = Some(client);
        match reply {
            RedisReply::Error(error) if error.starts_with("LOADING") => {
                Err(RequestError::NotApplied("LOADING".to_owned()))
            }
            RedisReply::Error(error) => Err(RequestError::UnexpectedResponse(error)),
            reply => Ok(reply),
        }
    }
}

fn check_status(status: u16, response: RawResponse) -> Result<String, RequestError> {
    if response.status == status {
        return Ok(response.body);
    }
    let problem: Value = serde_json::from_str(&response.body).unwrap_or_default();
    let code = problem["code"].as_str().unwrap_or_default();
    let kind = format!("{} {code}", response.status);
    Err(match response.status {
        503 => RequestError::NotApplied(kind),
        504 => RequestError::OutcomeUnknown(kind),
        _ => RequestError::UnexpectedResponse(format!("expected {status}, got {kind}")),
    })
}

fn connect_error(_: io::Error) -> RequestError {
    RequestError::NotApplied("no connection".to_owned())
}

fn no_response_error(_: io::Error) -> RequestError {
    RequestError::OutcomeUnknown("no response".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_error_statuses() {
        let respond = |status| {
            let head = String::new();
            let body = String::new();
            check_status(200, RawResponse { status, head, body })
        };
        assert!(matches!(respond(503), Err(RequestError::NotApplied(_))));
        assert!(matches!(respond(504), Err(RequestError::OutcomeUnknown(_))));
        assert!(matches!(
            respond(401),
            Err(RequestError::UnexpectedResponse(_))
        ));
    }
}
