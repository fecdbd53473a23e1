//! Checks a JWT with a node while the verifier is stale
//! ([`StaleMode::AskANode`](crate::StaleMode::AskANode)).
//!
//! `local` consistency is sufficient: a node serves such a request only while it is fresh, so it
//! rejects any session that was revoked more than `max_staleness` before the request began. The
//! response is trusted only for a JWT whose signature and claims were also checked locally.

use super::url::url;
use super::{Shared, wait};
use crate::common::Common;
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
const WAITING_MAX: usize = 256;
/// How many questions are sent at once.
const AT_ONCE: usize = 32;
/// The timeout for one check, across all nodes.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one node may take.
const NODE_TIMEOUT: Duration = Duration::from_millis(700);
/// A question that has waited longer than this is not sent, in microseconds.
const WAITED_MAX_US: u64 = 2_000_000;
/// How long a calling thread is blocked at most.
const HELD_UP_MAX: Duration = Duration::from_secs(5);
/// The longest response, in bytes: a session with its attributes and claims.
const ANSWER_MAX_BYTES: usize = 256 * 1024;

/// The queue of questions, as the verifying threads use it.
pub(crate) struct Asks(mpsc::Sender<Ask>);

/// A question about one JWT.
pub(super) struct Ask {
    jwt: String,
    verified: Verified,
    since_us: u64,
    tell: Box<dyn FnOnce(Result<Verified, Refused>) + Send>,
}

/// Creates both ends of the queue.
pub(super) fn way() -> (Asks, mpsc::Receiver<Ask>) {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    (Asks(sender), receiver)
}

impl Asks {
    /// Asks a node, and blocks the thread. Returns `stale` if no node answers.
    pub(crate) fn ask(
        &self,
        common: &Common,
        jwt: &str,
        stale: Refused,
    ) -> Result<Verified, Refused> {
        let (sender, receiver) = sync_channel(1);
        self.send(common, jwt, &stale, move |verdict| {
            drop(sender.send(verdict))
        })?;
        wait::receive(&receiver, HELD_UP_MAX).unwrap_or(Err(stale))
    }

    /// Asks a node without blocking the thread.
    pub(crate) async fn ask_async(
        &self,
        common: &Common,
        jwt: &str,
        stale: Refused,
    ) -> Result<Verified, Refused> {
        let (sender, receiver) = oneshot::channel();
        self.send(common, jwt, &stale, move |verdict| {
            drop(sender.send(verdict))
        })?;
        receiver.await.unwrap_or(Err(stale))
    }

    fn send(
        &self,
        common: &Common,
        jwt: &str,
        stale: &Refused,
        tell: impl FnOnce(Result<Verified, Refused>) + Send + 'static,
    ) -> Result<(), Refused> {
        let verified = common.core.authentic(jwt)?;
        if !common.is_running() {
            return Err(stale.clone());
        }
        common.tally.count_asked();
        let ask = Ask {
            jwt: jwt.to_owned(),
            verified,
            since_us: common.core.reading().boot_us,
            tell: Box::new(tell),
        };
        self.0.try_send(ask).map_err(|_| stale.clone())
    }
}

/// Processes queued checks indefinitely.
pub(super) async fn answer_all(
    shared: Shared,
    nodes: Arc<[Arc<str>]>,
    mut asks: mpsc::Receiver<Ask>,
) {
    let mut asking = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = asking.join_next(), if !asking.is_empty() => {}
            ask = asks.recv(), if asking.len() < AT_ONCE => match ask {
                Some(ask) => _ = asking.spawn(answer(shared.clone(), nodes.clone(), ask)),
                // The verifier was dropped, so there are no more questions.
                None => std::future::pending().await,
            },
        }
    }
}

async fn answer(shared: Shared, nodes: Arc<[Arc<str>]>, ask: Ask) {
    let Ask {
        jwt,
        verified,
        since_us,
        tell,
    } = ask;
    let core = &shared.common.core;
    let waited_us = core.reading().boot_us.saturating_sub(since_us);
    let said = if waited_us > WAITED_MAX_US {
        None
    } else {
        wait::within(ASK_TIMEOUT, any(&shared, &nodes, &jwt, &verified))
            .await
            .flatten()
    };
    let verdict = match said {
        None => Err(Refused::Stale {
            retry_after_seconds: 1,
        }),
        Some(Err(refused)) => Err(refused),
        // Look at the known revocations again. The node may not have the latest ones yet.
        Some(Ok(())) => core.authentic(&jwt),
    };
    tell(verdict);
}

/// Tries the nodes in order until one returns a result, starting with the followed node.
async fn any(
    shared: &Shared,
    nodes: &[Arc<str>],
    jwt: &str,
    verified: &Verified,
) -> Option<Result<(), Refused>> {
    for node in shared.order(nodes) {
        let said = wait::within(NODE_TIMEOUT, one(shared, node, jwt, verified))
            .await
            .flatten();
        if said.is_some() {
            return said;
        }
    }
    None
}

/// Returns one node's result, or `None` if the node does not provide one.
async fn one(
    shared: &Shared,
    node: &Arc<str>,
    jwt: &str,
    verified: &Verified,
) -> Option<Result<(), Refused>> {
    let body = serde_json::json!({"session_jwt": jwt, "consistency": "local"}).to_string();
    let answer = shared
        .http
        .post(
            url(node, "/v1/sessions/authenticate", &[]).ok()?,
            body,
            ANSWER_MAX_BYTES,
        )
        .await
        .ok()?;
    let said = read(answer.status, &answer.body, verified);
    if said == Said::KeyRefused {
        shared.common.say_refused(node, answer.status);
    }
    match said {
        Said::Active => Some(Ok(())),
        Said::Ended(refused) => Some(Err(refused)),
        Said::KeyRefused | Said::Nothing => None,
    }
}

#[derive(PartialEq, Eq, Debug)]
enum Said {
    Active,
    Ended(Refused),
    KeyRefused,
    Nothing,
}

#[derive(Deserialize)]
struct Authenticated {
    session: SessionCreated,
    session_jwt: Option<String>,
}

#[derive(Deserialize)]
struct SessionCreated {
    session_id: String,
    user_id: String,
    status: String,
}

#[derive(Deserialize)]
struct ProblemCode {
    code: String,
}

fn read(status: u16, body: &[u8], verified: &Verified) -> Said {
    match status {
        200 => serde_json::from_slice(body).map_or(Said::Nothing, |received: Authenticated| {
            let newest = received.session_jwt.as_deref().map_or(0, last_change);
            if !speaks_of(&received.session, verified) {
                Said::Nothing
            } else if newest > jwt::last_change(&verified.claims().all) {
                Said::Ended(Refused::changed())
            } else {
                Said::Active
            }
        }),
        401 => serde_json::from_slice(body)
            .map_or(Said::Nothing, |received: ProblemCode| ended(received.code)),
        403 => Said::KeyRefused,
        _ => Said::Nothing,
    }
}

/// The last change that a node's own JWT names. The node has just made it, so the signature is not
/// checked.
fn last_change(jwt: &str) -> u64 {
    let payload = jwt.split('.').nth(1).unwrap_or_default();
    URL_SAFE_NO_PAD
        .decode(payload)
        .ok()
        .and_then(|claims| serde_json::from_slice(&claims).ok())
        .map_or(0, |claims| jwt::last_change(&claims))
}

fn speaks_of(session: &SessionCreated, verified: &Verified) -> bool {
    let claims = verified.claims();
    session.status == "active"
        && session.user_id == claims.user_id
        && session.session_id.parse::<SessionId>() == Ok(claims.session_id)
}

/// What a refusal says about the JWT. An unknown error code refuses it too, because only an active
/// session is accepted.
fn ended(code: String) -> Said {
    match code.as_str() {
        "api_key_missing" | "api_key_invalid" => Said::KeyRefused,
        "session_revoked" => Said::Ended(Refused::Revoked),
        "jwt_too_old_to_refresh" => Said::Ended(Refused::Expired),
        _ if is_error_code(&code) => Said::Ended(Refused::ByNode(code)),
        _ => Said::Nothing,
    }
}

/// Whether a string looks like an error code. Nothing else is passed on to callers.
fn is_error_code(code: &str) -> bool {
    (1..=64).contains(&code.len())
        && code
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
}
