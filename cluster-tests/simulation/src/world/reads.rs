//! Simulated reads. Like the session service, they check the lease or wait for a barrier before
//! reading the state.

use super::faults::corruption;
use super::invariants::{check_auth_time, checked_barrier};
use super::node::{ISSUER, Node};
use super::recorder::{self, IssuedJwt, session_id};
use super::writes::uses_short_defaults;
use super::{non_session_keys, policy};
use crate::history::{
    CallNumber, Endpoint, JwtInfo, ObservedSession, Request, Response, StoredKey, Verdict,
};
use curfew_crypto::tokens::MintParams;
use curfew_model::domain::{EndCause, Session, SessionEnd, SessionStatus, TokenHash};
use curfew_platform::random;
use std::sync::Arc;

pub(super) fn key_hash(key: StoredKey) -> TokenHash {
    let mut hash = [0xff; 32];
    hash[..8].copy_from_slice(&key.number.to_le_bytes());
    TokenHash(hash)
}

pub(super) fn observe_session(session: &Session) -> ObservedSession {
    let change = session.claims.trim_matches(|c: char| !c.is_ascii_digit());
    ObservedSession {
        rev: session.rev,
        started_at: session.started_at.0,
        version: session.version,
        change: change.parse().ok(),
        ended_by: session.ended.as_ref().and_then(|end| match &end.cause {
            EndCause::Revoked(details) => details.reason_text()?.parse().ok(),
            _ => None,
        }),
    }
}

pub(super) async fn read(node: Arc<Node>, session: CallNumber, is_strict: bool) {
    authenticate(&node, session, is_strict).await;
}

/// Reads a session, records the response in the history, and returns it.
pub(super) async fn authenticate(node: &Node, session: CallNumber, is_strict: bool) -> Response {
    let call = recorder::begin_call(
        Endpoint::Node(node.id.into()),
        Request::Read { session, is_strict },
    );
    let mut response = Response::Unavailable;
    let mut needs_barrier = is_strict;
    if !is_strict && node.cluster.freshness().fresh {
        response = look_up(node, call, session);
        needs_barrier = matches!(response, Response::Verdict(Verdict::NotFound, _));
    }
    if needs_barrier {
        let barrier = checked_barrier(node).await;
        response = barrier.map_or(Response::Unavailable, |()| look_up(node, call, session));
    }
    recorder::end_call(call, response);
    response
}

pub(super) async fn load(node: Arc<Node>, key: StoredKey) {
    let call = recorder::begin_call(Endpoint::Node(node.id.into()), Request::Load(key));
    let read_value = |()| {
        let now = node.cluster.now();
        let state = node.cluster.view().read();
        non_session_keys::record_ttl_reads(&node, &state, now);
        let session = state.active_session_by_token(&key_hash(key), now);
        let data = session.map(|session| {
            state
                .session_data(session.rev)
                .expect("a stored session has data")
                .data
        });
        let number = data.map(|data| (*data.0).try_into().expect("the data is a call number"));
        Response::Value(number.map(CallNumber::from_le_bytes))
    };
    let barrier = checked_barrier(&node).await;
    recorder::end_call(call, barrier.map_or(Response::Unavailable, read_value));
}

fn look_up(node: &Node, call: CallNumber, number: CallNumber) -> Response {
    let now = node.cluster.now();
    let state = node.cluster.view().read();
    let Some(session) = state.session(&session_id(number)) else {
        return Response::Verdict(Verdict::NotFound, None);
    };
    let verdict = match state.session_status(&session, now) {
        SessionStatus::Active => Verdict::Active,
        SessionStatus::Expired(_)
        | SessionStatus::Ended(SessionEnd {
            cause: EndCause::Expired(_),
            ..
        }) => Verdict::Expired,
        SessionStatus::Ended(_) => Verdict::Revoked,
    };
    let default_deadline_ms = policy::default_deadline_ms(&state, &session);
    drop(state);
    corruption::check_serving(node);
    recorder::with(|recorder| {
        let start = recorder.history.calls[number].request;
        let probes = &mut recorder.history.probes;
        if matches!(start, Request::Start(params) if uses_short_defaults(node, params)) {
            probes
                .default_deadlines_ms
                .insert(call, default_deadline_ms);
        }
        probes.verdict_times_ms.insert(call, now.0);
    });
    if verdict == Verdict::Active {
        issue_jwt_if_needed(node, number, &session);
    }
    Response::Verdict(verdict, Some(observe_session(&session)))
}

/// Issues a JWT unless one already exists for this session version and signing key. Skips
/// short-lived sessions, because a JWT can briefly outlive its session and the feed doesn't report
/// expirations.
pub(super) fn issue_jwt_if_needed(node: &Node, number: CallNumber, session: &Session) {
    let Some(keys) = node.keys() else { return };
    let policy = node.cluster.view().read().policy().clone();
    let issued = recorder::with(|recorder| {
        let Request::Start(params) = recorder.history.calls[number].request else {
            return None;
        };
        let info = JwtInfo {
            session: number,
            version: session.version,
            key: recorder.key_number(keys.signing_kid().expect("a signing key exists")),
            is_unexpired: true,
        };
        let jwts = recorder.jwts.entry(number).or_default();
        if params.user.is_none()
            || params.ttl_ms.is_some()
            || jwts.iter().any(|jwt| jwt.info == info)
        {
            return None;
        }
        let minted = keys.mint(MintParams {
            issuer: ISSUER,
            session,
            policy: &policy,
            now: node.cluster.now(),
            jti: random::public_id(),
        });
        let minted = minted.expect("an active user session gets a JWT");
        jwts.push(IssuedJwt {
            token: minted.jwt.clone(),
            info,
            expires_at_ms: minted.expires_at.0,
        });
        Some(minted.jwt)
    });
    if let Some(jwt) = issued {
        check_auth_time(node, &policy.acr, &jwt);
    }
}
