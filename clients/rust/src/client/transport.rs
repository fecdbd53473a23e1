//! Tries a call on each node in turn until one returns a result or the timeout expires.

use super::breaker::Breaker;
use super::request_scope::RequestScope;
use super::runtime;
use crate::error::SupersededBy;
use crate::{BoxFuture, Error, ErrorKind};
use curfew_verifier::clock::{Clock as _, SystemClock};
use curfew_verifier::feed::Position;
use curfew_verifier::{Builder, Loss, NodeClient, NodeRequest, TlsFault, jitter, nonce, sleep};
use parking_lot::Mutex;
use serde::Deserialize as _;
use serde_json::Value;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

/// Reads don't need a leader, so they don't have to outlast an election.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const LOGOUT_PATHS: [&str; 2] = ["/v1/sessions/revoke", "/v1/devices/end"];
const OPERATION_PATHS: [&str; 2] = ["/v1/sessions/revoke", "/v1/sessions/change"];
/// Limits how often a write is resent to find out whether an operation came before its request.
const OVERLAP_RETRIES_MAX: u32 = 4;
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

/// Delivers calls to a real or fake cluster.
pub(crate) trait Transport: Send + Sync {
    fn send<'a>(
        &'a self,
        request: NodeRequest<'a>,
        access: Access,
    ) -> BoxFuture<'a, Result<Value, Error>>;

    /// Returns the runtime for background calls.
    fn runtime(&self) -> Handle;
}

pub(super) struct Failover {
    http: NodeClient,
    runtime: Handle,
    /// The index of the node to try first.
    preferred: AtomicUsize,
    /// The position of the latest write. Reads send it, so that they see that write on any node.
    position: Mutex<Option<Position>>,
    /// Separate, because a cluster that rejects other writes may still serve reads and logouts.
    reads: Breaker,
    writes: Breaker,
    logouts: Breaker,
}

/// A call, and what its attempts have revealed so far.
struct Call<'a> {
    request: NodeRequest<'a>,
    access: Access,
    scope: Option<RequestScope>,
    overlap: Overlap,
    may_be_applied: bool,
    /// Whether every attempt kept the call waiting, with no refused or closed connection.
    was_slow: bool,
    /// The number of attempts that failed because of a certificate or a TLS setting.
    tls_failures: usize,
}

/// What a write has learned about the revocations and changes that overlap its request.
#[derive(Default)]
struct Overlap {
    /// The position of the latest operation that came before the request.
    after: Option<String>,
    /// When the request began, in cluster time. A node applies the changes since then to the write.
    started_ms: Option<u64>,
    retries: u32,
}

impl Overlap {
    /// Returns whether to resend the write. The node measured the operation's age between two
    /// readings of the request's age, `sent_ms` and `received_ms`.
    fn resolve(&mut self, operation: &SupersededBy, sent_ms: u64, received_ms: u64) -> bool {
        if operation.age_ms > received_ms {
            let previous = self.after.replace(operation.position.clone());
            previous != self.after
        } else if operation.age_ms > sent_ms && self.retries < OVERLAP_RETRIES_MAX {
            self.retries += 1;
            true
        } else if operation.kind == "change" && self.started_ms.is_none() {
            let now_ms = operation.at_ms.saturating_add(operation.age_ms);
            self.started_ms = Some(now_ms.saturating_sub(received_ms));
            true
        } else {
            false
        }
    }

    fn headers(&self, scope: RequestScope) -> Vec<(&'static str, String)> {
        let mut headers = vec![("curfew-request", scope.id())];
        headers.extend(self.after.clone().map(|at| ("curfew-after", at)));
        headers.extend(self.started_ms.map(|ms| ("curfew-started", ms.to_string())));
        headers
    }
}

impl Transport for Failover {
    fn runtime(&self) -> Handle {
        self.runtime.clone()
    }

    fn send<'a>(
        &'a self,
        mut request: NodeRequest<'a>,
        access: Access,
    ) -> BoxFuture<'a, Result<Value, Error>> {
        request.header = match access {
            Access::Write => Some(("idempotency-key", nonce())),
            Access::Read => self
                .position
                .lock()
                .as_ref()
                .map(|position| ("curfew-position", position.to_string())),
        };
        Box::pin(async move {
            let mut call = Call {
                request,
                access,
                scope: RequestScope::current().filter(|_| access == Access::Write),
                overlap: Overlap::default(),
                may_be_applied: false,
                was_slow: true,
                tls_failures: 0,
            };
            let result = runtime::with_runtime(&self.runtime, self.retry(&mut call)).await;
            result.map_err(|error| {
                if access == Access::Write && call.may_be_applied {
                    return error.into_outcome_unknown();
                }
                error
            })
        })
    }
}

impl Failover {
    pub(super) fn new(settings: &Builder) -> Result<Self, Error> {
        Ok(Self {
            http: settings.node_client()?,
            runtime: runtime::shared()?,
            preferred: AtomicUsize::new(0),
            position: Mutex::default(),
            reads: Breaker::default(),
            writes: Breaker::default(),
            logouts: Breaker::default(),
        })
    }

    async fn retry(&self, call: &mut Call<'_>) -> Result<Value, Error> {
        // An outage that a read has detected also applies to writes.
        let read_probe = self.reads.admit(now()).await?;
        let is_read_outage = read_probe.is_some();
        let needs_confirmation = call.request.body["confirm"] == "everywhere";
        let is_logout = LOGOUT_PATHS.contains(&call.request.path);
        let writes = if is_logout {
            &self.logouts
        } else {
            &self.writes
        };
        let (breaker, probe, timeout) = match call.access {
            Access::Read => (&self.reads, read_probe, READ_TIMEOUT),
            Access::Write if !is_read_outage => (writes, writes.admit(now()).await?, WRITE_TIMEOUT),
            Access::Write if needs_confirmation => (writes, read_probe, WRITE_TIMEOUT),
            Access::Write => (writes, read_probe, READ_TIMEOUT),
        };
        let mut deadline = now() + timeout;
        let mut progress = None;
        let nodes = self.http.nodes();
        // Reserve time for two more nodes, in case one hangs.
        let mut attempt_timeout = timeout / nodes.len().min(3) as u32;
        if OPERATION_PATHS.contains(&call.request.path) && selects_many(&call.request.body) {
            // A node reports the progress of a long operation only after about 4 seconds.
            attempt_timeout = attempt_timeout.max(WRITE_TIMEOUT / 2);
        }
        let first = self.preferred.load(Ordering::Relaxed);
        let mut index = first;
        let mut backoff = BACKOFF_MIN;
        loop {
            let result = self.attempt_in_order(&nodes[index], call, attempt_timeout);
            let mut error = match result.await {
                Err(error) if error.kind == ErrorKind::Unavailable => error,
                result => {
                    breaker.record_response();
                    if is_read_outage {
                        self.reads.record_response();
                    }
                    return result;
                }
            };
            let handled = (error.operation.as_ref())
                .and_then(|operation| Some(operation.in_progress.as_ref()?.sessions));
            if handled > progress {
                (progress, deadline) = (handled, now() + timeout);
                continue;
            }
            index = (index + 1) % nodes.len();
            self.preferred.store(index, Ordering::Relaxed);
            let has_tried_all = index == first;
            if has_tried_all && std::mem::take(&mut call.tls_failures) == nodes.len() {
                error.kind = ErrorKind::Invalid;
                return Err(error);
            }
            if now() + backoff >= deadline || (has_tried_all && probe.is_some()) {
                // These calls wait for other machines, so they can fail while the rest succeed.
                let is_strict = call.request.body["consistency"] == "strict"
                    || call.request.query.contains(&("consistency", "strict"));
                if !needs_confirmation && !is_strict {
                    breaker.record_failure(now(), call.was_slow, &error);
                }
                return Err(error);
            }
            if has_tried_all {
                sleep(jitter(backoff)).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
        }
    }

    /// Resends a write that a node rejected because of an operation, unless that operation is a
    /// revocation that followed the start of the request.
    async fn attempt_in_order(
        &self,
        node: &str,
        call: &mut Call<'_>,
        timeout: Duration,
    ) -> Result<Value, Error> {
        let Some(scope) = call.scope else {
            return self.attempt(node, call, &[], timeout).await;
        };
        loop {
            let (headers, sent_ms) = (call.overlap.headers(scope), scope.age_ms());
            let result = self.attempt(node, call, &headers, timeout).await;
            let operation = (result.as_ref().err())
                .and_then(|error| error.operation.as_ref()?.superseded_by.as_ref());
            if !operation.is_some_and(|other| call.overlap.resolve(other, sent_ms, scope.age_ms()))
            {
                return result;
            }
        }
    }

    async fn attempt(
        &self,
        node: &str,
        call: &mut Call<'_>,
        headers: &[(&'static str, String)],
        timeout: Duration,
    ) -> Result<Value, Error> {
        let request = NodeRequest {
            trace_headers: &[call.request.trace_headers, headers].concat(),
            header: call.request.header.clone(),
            body: call.request.body.clone(),
            ..call.request
        };
        let response = self
            .http
            .send(node, &request, timeout)
            .await
            .map_err(|failure| {
                call.was_slow &= failure == Loss::TimedOut;
                match &failure {
                    Loss::Tls(fault) if !matches!(fault, TlsFault::Other(_)) => {
                        call.tls_failures += 1
                    }
                    Loss::Unreachable => {}
                    _ => call.may_be_applied = true,
                }
                Error::unavailable(format!("{node}: {failure}"))
            })?;
        let body = match (response.status, serde_json::from_slice(&response.body)) {
            (204, _) => Value::Null,
            (200..300, Ok(body)) => body,
            (status, body) => {
                let error = parse_problem(status, &body.unwrap_or_default());
                // A proxy's error doesn't reveal whether it forwarded the request.
                call.may_be_applied |=
                    matches!(status, 410 | 500 | 504) || error.code() == "unexpected_response";
                if error.code() == "position_ahead" && call.access == Access::Read {
                    // The cluster was restored from a backup that predates the latest write.
                    *self.position.lock() = None;
                    call.request.header = None;
                }
                return Err(error);
            }
        };
        if let Some(new) = response.position {
            let mut latest = self.position.lock();
            if latest
                .as_ref()
                .is_none_or(|old| old.cluster != new.cluster || old.index < new.index)
            {
                *latest = Some(new);
            }
        }
        Ok(body)
    }
}

pub(crate) fn parse_problem(status: u16, problem: &Value) -> Error {
    // The code is copied to a response header.
    let is_code = |code: &&str| {
        code.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let code = problem["code"]
        .as_str()
        .filter(is_code)
        .unwrap_or("unexpected_response");
    let kind = match (status, code) {
        (408 | 429 | 502..=504, _) | (_, "position_ahead") => ErrorKind::Unavailable,
        (_, "unexpected_response" | "api_key_missing" | "api_key_invalid") => ErrorKind::Invalid,
        (_, "reauthentication_required") => ErrorKind::StepUpRequired,
        (401, _) => ErrorKind::LoginRequired,
        (404, "session_not_found") => ErrorKind::NotFound,
        (409, _) => ErrorKind::Conflict,
        _ => ErrorKind::Invalid,
    };
    let mut error = match problem["detail"].as_str() {
        Some(detail) => Error::new(kind, code, detail),
        None => Error::new(
            kind,
            code,
            format!("received status {status}, but not from Curfew; check CURFEW_URL"),
        ),
    };
    error.is_replaced = problem["replaced"].as_bool();
    error.end_reason = Option::deserialize(&problem["ended"]).unwrap_or_default();
    error.operation = Option::deserialize(problem).unwrap_or_default();
    error
}

fn selects_many(body: &Value) -> bool {
    body["tag"].is_string() || body["provider"].is_string()
}

fn now() -> Duration {
    Duration::from_micros(SystemClock.boot_us())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(kind: &str, age_ms: u64) -> SupersededBy {
        SupersededBy {
            position: format!("abc.{age_ms}"),
            age_ms,
            at_ms: 5_000,
            kind: kind.to_owned(),
        }
    }

    #[test]
    fn only_a_later_revocation_stops_a_write() {
        for (kind, age_ms, resends, started_ms) in [
            ("revocation", 121, 1, None),
            ("change", 121, 1, None),
            ("revocation", 120, OVERLAP_RETRIES_MAX, None),
            ("change", 120, OVERLAP_RETRIES_MAX + 1, Some(5_000)),
            ("revocation", 100, 0, None),
            ("change", 100, 1, Some(4_980)),
        ] {
            let (mut overlap, operation) = (Overlap::default(), operation(kind, age_ms));
            let actual = (0..10).find(|_| !overlap.resolve(&operation, 100, 120));
            assert_eq!(actual, Some(resends), "{kind} {age_ms}");
            assert_eq!(overlap.started_ms, started_ms, "{kind} {age_ms}");
            assert_eq!(overlap.after.is_some(), age_ms == 121, "{kind} {age_ms}");
        }
    }

    #[test]
    fn later_attempts_keep_both_headers() {
        let mut overlap = Overlap::default();
        assert!(overlap.resolve(&operation("change", 10), 100, 120));
        assert!(overlap.resolve(&operation("revocation", 500), 120, 130));
        let headers = overlap.headers(RequestScope::begin());
        assert_eq!(headers[1], ("curfew-after", "abc.500".to_owned()));
        assert_eq!(headers[2], ("curfew-started", "4890".to_owned()));
    }
}
