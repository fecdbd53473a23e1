//! Full session scans for unindexed searches. An index on user IDs or addresses would add memory to
//! every session and latency to every login.
//!
//! A scan runs on a blocking thread and holds the state lock for one batch at a time. It stops when
//! its request is dropped.

use crate::request::call::Call;
use crate::routes::sessions::device_info::Attributes;
use curfew_model::domain::{CONSOLE_CLIENT_ID, LogIndex, Session};
use curfew_platform::clock::wait;
use curfew_service::error::{Kind, Problem};
use curfew_state::{EncodedSession, State, View};
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Number of sessions to visit before releasing the state lock.
const BATCH_SIZE: usize = 512;
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct SessionScan<'a> {
    pub(crate) view: &'a View,
    is_canceled: &'a dyn Fn() -> bool,
}

/// Runs `work` on a blocking thread.
pub(crate) async fn run<T: Send + 'static>(
    call: &Call,
    work: impl FnOnce(&SessionScan) -> T + Send + 'static,
) -> Result<T, Problem> {
    let permit = wait::timeout(
        PERMIT_TIMEOUT,
        call.shared.scan_permits.clone().acquire_owned(),
    )
    .await;
    let Ok(Ok(permit)) = permit else {
        return Err(Problem::new(
            Kind::Overloaded,
            "this node is running too many searches; retry later",
        ));
    };
    let view = call.shared.cluster.view().clone();
    let (sender, receiver) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let output = work(&SessionScan {
            view: &view,
            is_canceled: &|| sender.is_closed(),
        });
        let _ = sender.send(output);
    });
    receiver
        .await
        .map_err(|_| Problem::new(Kind::Internal, "the search failed"))
}

impl SessionScan<'_> {
    /// Visits every session, newest first, until `visit` breaks.
    pub(crate) fn for_each(
        &self,
        mut visit: impl FnMut(&State, EncodedSession) -> ControlFlow<()>,
    ) {
        let mut cursor = LogIndex::MAX;
        while !(self.is_canceled)() {
            let state = self.view.read();
            let batch_start = cursor;
            for encoded in state.encoded_sessions(cursor).take(BATCH_SIZE) {
                cursor = encoded.rev;
                if visit(&state, encoded).is_break() {
                    return;
                }
            }
            if cursor == batch_start {
                return;
            }
        }
    }

    /// Visits the sessions from an IP address, newest first, skipping console sessions.
    pub(crate) fn for_each_with_address(
        &self,
        target: IpAddr,
        mut visit: impl FnMut(&State, Arc<Session>) -> ControlFlow<()>,
    ) {
        self.for_each(|state, encoded| {
            let is_match = has_address(encoded.attributes(), target)
                && encoded.client_id() != CONSOLE_CLIENT_ID;
            let session = is_match
                .then(|| state.session_by_rev(encoded.rev))
                .flatten();
            session.map_or(ControlFlow::Continue(()), |session| visit(state, session))
        });
    }
}

/// Parses an IP address, which may be bracketed, include a port, or be IPv4-mapped.
pub(crate) fn parse_ip(text: &str) -> Option<IpAddr> {
    let unbracketed = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'));
    let parse_with_port = || text.parse().ok().map(|socket: SocketAddr| socket.ip());
    let address = unbracketed
        .unwrap_or(text)
        .parse()
        .ok()
        .or_else(parse_with_port);
    address.map(|address| address.to_canonical())
}

/// Returns whether a session's attributes (canonical JSON) contain the IP address. The JSON is
/// parsed only if a quick string search finds a match.
fn has_address(attributes: &str, target: IpAddr) -> bool {
    let is_match = |text: &str| parse_ip(text) == Some(target);
    let mut values = attributes.split("\"ip").skip(1).filter_map(|rest| {
        let value = rest
            .strip_prefix("_address")
            .unwrap_or(rest)
            .strip_prefix("\":\"")?;
        value.split('"').next()
    });
    values.any(is_match)
        && Attributes::parse(attributes)
            .ip_address()
            .is_some_and(is_match)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_matches_in_any_notation() {
        for (attributes, text, expected) in [
            (
                r#"{"ip_address":"2001:db8::1"}"#,
                "2001:DB8:0:0::0001",
                true,
            ),
            (r#"{"ip":"[2001:db8::1]:443"}"#, "[2001:db8::1]", true),
            (r#"{"ip":"::ffff:192.0.2.7"}"#, "192.0.2.7", true),
            (r#"{"ip":"192.0.2.70"}"#, "192.0.2.7", false),
            (
                r#"{"ip":"192.0.2.7","ip_address":"192.0.2.8"}"#,
                "192.0.2.7",
                false,
            ),
            (r#"{"proxy":{"ip":"192.0.2.7"}}"#, "192.0.2.7", false),
            (r#"{"ip":7}"#, "192.0.2.7", false),
        ] {
            let address = parse_ip(text).expect("valid address");
            assert_eq!(has_address(attributes, address), expected, "{attributes}");
        }
    }
}
