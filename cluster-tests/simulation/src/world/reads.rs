//! Simulated reads. Like the session service, they check the lease or wait for a barrier before
//! reading the state.

use super::faults::wrong_row;
use super::invariants::checked_barrier;
use super::node::{ISSUER, Node};
use super::notes::{self, HeldJwt, session_id};
use super::writes::uses_short_defaults;
use super::{plain, policy};
use crate::history::{
    CallNumber, JwtFacts, Place, Request, Response, SeenSession, StoredKey, Verdict,
};
use curfew_crypto::tokens::Mint;
use curfew_model::domain::{Cause, Ending, Session, SessionStatus, TokenHash};
use curfew_platform::random;
use std::sync::Arc;

pub(super) fn key_hash(key: StoredKey) -> TokenHash {
    let mut hash = [0xff; 32];
    hash[..8].copy_from_slice(&key.number.to_le_bytes());
    TokenHash(hash)
}

pub(super) fn seen(session: &Session) -> SeenSession {
    let change = session.claims.trim_matches(|it: char| !it.is_ascii_digit());
    SeenSession {
        rev: session.rev,
        started_at: session.started_at.0,
        version: session.version,
        change: change.parse().ok(),
    }
}

pub(super) async fn read(node: Arc<Node>, session: CallNumber, is_strict: bool) {
    authenticate(&node, session, is_strict).await;
}

/// Reads a session, records the response in the history, and returns it.
pub(super) async fn authenticate(node: &Node, session: CallNumber, is_strict: bool) -> Response {
    let call = notes::begin_call(
        Place::Node(node.id.into()),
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
    notes::end_call(call, response);
    response
}

pub(super) async fn load(node: Arc<Node>, key: StoredKey) {
    let call = notes::begin_call(Place::Node(node.id.into()), Request::Load(key));
    let value = |()| {
        let (now, state) = (node.cluster.now(), node.cluster.view().read());
        plain::probe_values(&node, &state, now);
        let session = state.active_by_token(&key_hash(key), now);
        let data = session.map(|it| state.data(it.rev).expect("a stored session has data").data);
        let number = data.map(|data| (*data.0).try_into().expect("a save has written it"));
        Response::Value(number.map(CallNumber::from_le_bytes))
    };
    let barrier = checked_barrier(&node).await;
    notes::end_call(call, barrier.map_or(Response::Unavailable, value));
}

fn look_up(node: &Node, call: CallNumber, number: CallNumber) -> Response {
    let (now, state) = (node.cluster.now(), node.cluster.view().read());
    let Some(session) = state.session(&session_id(number)) else {
        return Response::Verdict(Verdict::NotFound, None);
    };
    let verdict = match state.session_status(&session, now) {
        SessionStatus::Active => Verdict::Active,
        SessionStatus::Expired(_)
        | SessionStatus::Ended(Ending {
            cause: Cause::Expired(_),
            ..
        }) => Verdict::Expired,
        SessionStatus::Ended(_) => Verdict::Revoked,
    };
    let default_deadline_ms = policy::default_deadline_ms(&state, &session);
    drop(state);
    wrong_row::check_serving(node);
    notes::with(|notes| {
        let start = notes.history.calls[number].request;
        let probes = &mut notes.history.probes;
        if matches!(start, Request::Start(new) if uses_short_defaults(node, new)) {
            probes
                .default_deadlines_ms
                .insert(call, default_deadline_ms);
        }
        probes.verdict_times_ms.insert(call, now.0);
    });
    if verdict == Verdict::Active {
        mint_if_due(node, number, &session);
    }
    Response::Verdict(verdict, Some(seen(&session)))
}

/// Issues a JWT unless one already exists for this session version and signing key. Skips
/// short-lived sessions, because a JWT can briefly outlive its session and the feed doesn't report
/// expirations.
pub(super) fn mint_if_due(node: &Node, number: CallNumber, session: &Session) {
    let Some(keys) = node.keys() else { return };
    let policy = node.cluster.view().read().policy().clone();
    notes::with(|notes| {
        let Request::Start(new) = notes.history.calls[number].request else {
            return;
        };
        let facts = JwtFacts {
            session: number,
            version: session.version,
            key: notes.key_number(keys.signing_kid().expect("a key signs")),
            is_young: true,
        };
        let held = notes.jwts.entry(number).or_default();
        if new.user.is_none() || new.ttl_ms.is_some() || held.iter().any(|it| it.facts == facts) {
            return;
        }
        let minted = keys.mint(Mint {
            issuer: ISSUER,
            session,
            policy: &policy,
            now: node.cluster.now(),
            jti: random::public_id(),
        });
        let minted = minted.expect("an active session of a user gets a JWT");
        held.push(HeldJwt {
            text: minted.jwt,
            facts,
            expires_at_ms: minted.expires_at.0,
        });
    });
}
