//! Checks a JWT with a node while the verifier is stale
//! ([`StaleMode::AskANode`](crate::StaleMode::AskANode)).
//!
//! `local` consistency is sufficient: a node serves such a request only while it is fresh, so it
//! rejects any session that was revoked more than `max_staleness` before the request began. The
//! response is trusted only for a JWT whose signature and claims were also checked locally.

use super::url::build_url;
use super::{FollowerContext, timers};
use crate::state::VerifierState;
use crate::{Refused, SessionId, Verified, jwt};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// The maximum number of queued checks. Additional JWTs are rejected as stale.
const QUEUE_MAX: usize = 256;
pub(super) const CONCURRENT_CHECKS_MAX: usize = 32;
/// The timeout for one check, across all nodes.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a single node.
const NODE_TIMEOUT: Duration = Duration::from_millis(700);
/// A check that has been queued for longer than this is not sent.
const QUEUE_TIME_MAX_US: u64 = 2_000_000;
/// The maximum time that a calling thread is blocked.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(5);
/// Large enough for a session with its attributes and claims.
const RESPONSE_MAX_BYTES: usize = 256 * 1024;

/// Lets verifying threads queue JWTs to be checked by a node.
pub(crate) struct RemoteChecker(mpsc::Sender<CheckRequest>);

pub(super) struct CheckRequest {
    verified: Verified,
    queued_at_us: u64,
    on_result: Box<dyn FnOnce(Result<Verified, Refused>) + Send>,
}

pub(super) fn channel() -> (RemoteChecker, mpsc::Receiver<CheckRequest>) {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    (RemoteChecker(sender), receiver)
}

impl RemoteChecker {
    /// Checks a JWT with a node, blocking the thread. Returns `stale` if no node responds.
    pub(crate) fn check_blocking(
        &self,
        state: &VerifierState,
        jwt: &str,
        stale: Refused,
    ) -> Result<Verified, Refused> {
        let (sender, receiver) = sync_channel(1);
        self.enqueue(state, jwt, &stale, move |result| drop(sender.send(result)))?;
        timers::recv_timeout(&receiver, BLOCKING_TIMEOUT).unwrap_or(Err(stale))
    }

    pub(crate) async fn check_async(
        &self,
        state: &VerifierState,
        jwt: &str,
        stale: Refused,
    ) -> Result<Verified, Refused> {
        let (sender, receiver) = oneshot::channel();
        self.enqueue(state, jwt, &stale, move |result| drop(sender.send(result)))?;
        receiver.await.unwrap_or(Err(stale))
    }

    fn enqueue(
        &self,
        state: &VerifierState,
        jwt: &str,
        stale: &Refused,
        on_result: impl FnOnce(Result<Verified, Refused>) + Send + 'static,
    ) -> Result<(), Refused> {
        let verified = state.core.verify_without_lease(jwt)?;
        if !state.is_running() {
            return Err(stale.clone());
        }
        state.counters.record_remote_check();
        let request = CheckRequest {
            verified,
            queued_at_us: state.core.reading().boot_us,
            on_result: Box::new(on_result),
        };
        self.0.try_send(request).map_err(|_| stale.clone())
    }
}

/// Processes queued checks indefinitely.
pub(super) async fn process_queue(
    context: FollowerContext,
    nodes: Arc<[Arc<str>]>,
    mut requests: mpsc::Receiver<CheckRequest>,
) {
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
            request = requests.recv(), if tasks.len() < CONCURRENT_CHECKS_MAX => match request {
                Some(request) => _ = tasks.spawn(process_request(context.clone(), nodes.clone(), request)),
                // The verifier was dropped, so no more requests will arrive.
                None => std::future::pending().await,
            },
        }
    }
}

async fn process_request(context: FollowerContext, nodes: Arc<[Arc<str>]>, request: CheckRequest) {
    let CheckRequest {
        verified,
        queued_at_us,
        on_result,
    } = request;
    let core = &context.state.core;
    let waited_us = core.reading().boot_us.saturating_sub(queued_at_us);
    let node_result = if waited_us > QUEUE_TIME_MAX_US {
        None
    } else {
        timers::timeout(
            CHECK_TIMEOUT,
            query_nodes(&context, &nodes, &verified, true),
        )
        .await
        .flatten()
    };
    let result = match node_result {
        None => Err(Refused::Stale {
            retry_after_seconds: 1,
        }),
        Some(Err(rejection)) => Err(rejection),
        // Check local revocations again, because the node may not have the latest ones yet.
        Some(Ok(())) => core.verify_without_lease(verified.claims().all.jwt()),
    };
    on_result(result);
}

/// Tries the nodes in order until one returns a result, starting with the followed node. With
/// `touch`, the check resets the session's idle timeout.
pub(super) async fn query_nodes(
    context: &FollowerContext,
    nodes: &[Arc<str>],
    verified: &Verified,
    touch: bool,
) -> Option<Result<(), Refused>> {
    for node in context.nodes_by_preference(nodes) {
        let result = timers::timeout(NODE_TIMEOUT, query_node(context, node, verified, touch))
            .await
            .flatten();
        if result.is_some() {
            return result;
        }
    }
    None
}

/// Returns one node's result, or `None` if the node does not provide one.
async fn query_node(
    context: &FollowerContext,
    node: &Arc<str>,
    verified: &Verified,
    touch: bool,
) -> Option<Result<(), Refused>> {
    let jwt = verified.claims().all.jwt();
    let body = serde_json::json!({"session_jwt": jwt, "consistency": "local", "touch": touch});
    let response = context
        .http
        .post(
            build_url(node, "/v1/sessions/authenticate", &[]).ok()?,
            body.to_string(),
            RESPONSE_MAX_BYTES,
        )
        .await
        .ok()?;
    let outcome = parse_response(response.status, &response.body, verified);
    if outcome == CheckOutcome::ApiKeyRejected {
        context
            .state
            .report_api_key_rejection(node, response.status);
    }
    match outcome {
        CheckOutcome::Active => Some(Ok(())),
        CheckOutcome::JwtRejected(rejection) => Some(Err(rejection)),
        CheckOutcome::ApiKeyRejected | CheckOutcome::Inconclusive => None,
    }
}

#[derive(PartialEq, Eq, Debug)]
enum CheckOutcome {
    Active,
    JwtRejected(Refused),
    ApiKeyRejected,
    Inconclusive,
}

#[derive(Deserialize)]
struct AuthenticateResponse {
    session: SessionInfo,
    session_jwt: Option<String>,
}

#[derive(Deserialize)]
struct SessionInfo {
    session_id: String,
    user_id: String,
    status: String,
}

#[derive(Deserialize)]
struct ProblemCode {
    code: String,
}

fn parse_response(status: u16, body: &[u8], verified: &Verified) -> CheckOutcome {
    match status {
        200 => serde_json::from_slice(body).map_or(
            CheckOutcome::Inconclusive,
            |response: AuthenticateResponse| {
                let latest_change = response
                    .session_jwt
                    .as_deref()
                    .map_or(0, decode_last_change);
                if !is_matching_active_session(&response.session, verified) {
                    CheckOutcome::Inconclusive
                } else if latest_change > jwt::last_change_index(&verified.claims().all) {
                    CheckOutcome::JwtRejected(Refused::session_changed())
                } else {
                    CheckOutcome::Active
                }
            },
        ),
        401 => serde_json::from_slice(body)
            .map_or(CheckOutcome::Inconclusive, |problem: ProblemCode| {
                classify_error_code(problem.code)
            }),
        403 => CheckOutcome::ApiKeyRejected,
        _ => CheckOutcome::Inconclusive,
    }
}

/// Returns the JWT's `curfew_change` claim, the log index at which its session last changed. A node
/// has just issued this JWT, so the signature is not checked.
fn decode_last_change(jwt: &str) -> u64 {
    let payload = jwt.split('.').nth(1).unwrap_or_default();
    URL_SAFE_NO_PAD
        .decode(payload)
        .ok()
        .and_then(|claims| serde_json::from_slice(&claims).ok())
        .map_or(0, |claims| jwt::last_change_index(&claims))
}

fn is_matching_active_session(session: &SessionInfo, verified: &Verified) -> bool {
    let claims = verified.claims();
    session.status == "active"
        && session.user_id == claims.user_id
        && session.session_id.parse::<SessionId>() == Ok(claims.session_id)
}

/// Interprets the error code of a 401 response. An unknown code also rejects the JWT, because only
/// active sessions are accepted.
fn classify_error_code(code: String) -> CheckOutcome {
    match code.as_str() {
        "api_key_missing" | "api_key_invalid" => CheckOutcome::ApiKeyRejected,
        "session_revoked" => CheckOutcome::JwtRejected(Refused::Revoked),
        "jwt_too_old_to_refresh" => CheckOutcome::JwtRejected(Refused::Expired),
        _ if is_error_code(&code) => CheckOutcome::JwtRejected(Refused::ByNode(code)),
        _ => CheckOutcome::Inconclusive,
    }
}

/// Whether a string looks like an error code. Nothing else is passed on to callers.
fn is_error_code(code: &str) -> bool {
    (1..=64).contains(&code.len())
        && code
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
}
