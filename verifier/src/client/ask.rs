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
const AT_ONCE: usize = 32;
/// The timeout for one check, across all nodes.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a single node.
const NODE_TIMEOUT: Duration = Duration::from_millis(700);
/// A check that has been queued for longer than this is not sent.
const WAITED_MAX_US: u64 = 2_000_000;
/// The maximum time that a calling thread is blocked.
const HELD_UP_MAX: Duration = Duration::from_secs(5);
/// Large enough for a session with its attributes and claims.
const ANSWER_MAX_BYTES: usize = 256 * 1024;

/// Lets verifying threads queue JWTs to be checked by a node.
pub(crate) struct Asks(mpsc::Sender<Ask>);

pub(super) struct Ask {
    jwt: String,
    verified: Verified,
    since_us: u64,
    tell: Box<dyn FnOnce(Result<Verified, Refused>) + Send>,
}

pub(super) fn way() -> (Asks, mpsc::Receiver<Ask>) {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    (Asks(sender), receiver)
}

impl Asks {
    /// Checks a JWT with a node, blocking the thread. Returns `stale` if no node responds.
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
                // The verifier was dropped, so no more requests will arrive.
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
        // Check local revocations again, because the node may not have the latest ones yet.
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

/// Returns the index of the last session change in a JWT returned by a node. The node has just
/// issued the JWT, so its signature is not checked.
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

/// Interprets the error code of a 401 response. An unknown code also rejects the JWT, because only
/// active sessions are accepted.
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
