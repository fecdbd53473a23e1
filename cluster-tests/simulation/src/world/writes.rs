//! Translates client requests into the commands that the session service would propose.

use super::faults::wrong_row;
use super::invariants::{check_retention, check_start};
use super::machine::WALL_MS_AT_START;
use super::node::Node;
use super::notes::{self, session_id, session_number};
use super::plain;
use super::policy::{LIFETIME_MIN_MS, LONG_LIFETIME_MS};
use super::reads::{key_hash, mint_if_due, seen};
use crate::history::{CallNumber, NewSession, Place, Reach, Request, Response, StoredKey};
use curfew_consensus::propose::{Done, NotDone, ProposeError};
use curfew_consensus::raft::Confirmable;
use curfew_crypto::tokens;
use curfew_model::command::{
    AskedLifetime, Command, EarlierLogin, EndStoredSession, Outcome, Patch, PutCondition,
    RemoveCondition, Revoke, Selector, Start, StartActor, StoreSession, StoredVersion, StoredWrite,
    Transaction, UserSelector, WithdrawSigningKey, WriteFacts,
};
use curfew_model::domain::{
    Alg, Blob, Idempotency, Provider, ProviderLogout, ProviderUrls, SessionWriter,
    SigningKeyRecord, SigningKeyState, Timestamp, TokenHash,
};
use curfew_platform::random;
use curfew_state::State;
use history_checker::probes::KeyRead;
use simulated_machine::chance::one_in;
use simulated_machine::network::now_ms;
use std::sync::Arc;
use tokio::sync::watch;

/// The application that owns the stored sessions and the identity provider.
pub(super) const WEB: &str = "web";
/// An application with separate users, which may be added during the run.
pub(super) const SHOP: &str = "shop";
pub(super) const BY: &str = "simulator";
/// Users from this number up get rotating refresh tokens.
pub(super) const FIRST_ROTATING_USER: u64 = 1_000;

pub(super) fn provider() -> Provider {
    Provider {
        name: "login".to_owned(),
        issuer: "https://login.test".to_owned(),
        client_id: WEB.to_owned(),
        application: WEB.to_owned(),
        sub_is_user: false,
        id_token_fields: Vec::new(),
        signals: None,
        created_by: BY.to_owned(),
        urls: ProviderUrls::default(),
        max_session_lifetime_ms: None,
    }
}

pub(super) fn next_key(node: &Node, alg: Alg) -> SigningKeyRecord {
    let (now, state) = (node.cluster.now(), SigningKeyState::Next(()));
    tokens::make_key(&node.ring, now, state, random::bytes(), alg)
}

/// Proposes a command that the history checker doesn't model. Returns whether it was applied.
pub(super) async fn propose_other(node: &Node, command: Command) -> bool {
    let name = match &command {
        Command::SetPolicy(change) if change.next.is_some() => "ReplaceNextKey",
        _ => command.variant(),
    };
    let call = notes::begin_call(Place::Node(node.id.into()), Request::Other(name));
    plain::probe_write(call, &command);
    let response = response(&node.cluster.propose(random::command_id(), command).await);
    notes::end_call(call, response);
    matches!(response, Response::Done { .. })
}

/// Proposes the command for a request, and sometimes waits for cluster-wide confirmation.
pub(super) async fn write(node: Arc<Node>, request: Request) {
    let (place, began_ms) = (Place::Node(node.id.into()), now_ms());
    let call = notes::begin_call(place, request);
    let mut idempotency = None;
    if let Request::Start(new) = request {
        let new = NewSession {
            retries: new.retries.map(|first| first.min(call)),
            ttl_ms: uses_short_defaults(&node, new)
                .then_some(LIFETIME_MIN_MS)
                .or(new.ttl_ms),
            ..new
        };
        notes::with(|notes| {
            notes.history.calls[call].request = Request::Start(new);
            notes.starts.push((call, new));
        });
        idempotency = new.retries.map(|first| Idempotency {
            scope: token_hash(first).0,
            body: [0; 32],
            sealed: None,
        });
    }
    let Some(command) = command(&node, call, request) else {
        return notes::end_call(call, Response::Refused);
    };
    let revoked_jwts = match request {
        Request::Revoke(Reach::Session(session)) => {
            notes::with(|notes| notes.jwts.get(&session).cloned())
        }
        _ => None,
    };
    let proposed = node
        .cluster
        .propose_keyed(random::command_id(), command, idempotency);
    let result = proposed.await;
    notes::end_call(call, response(&result));
    if matches!(result, Err(ProposeError::NotDone(NotDone::DiskFull))) {
        notes::probe(|probes| probes.disk_rejections.insert(call));
    }
    let Ok(done) = result else { return };
    for jwt in revoked_jwts.iter().flatten() {
        check_retention(&node, done.index, jwt);
    }
    match (request, &done.outcome) {
        (Request::Start(_), Outcome::Session(session)) => {
            check_start(&node, began_ms, session);
            mint_if_due(&node, call, session);
        }
        (_, Outcome::Refused(_)) => {}
        (Request::Revoke(_) | Request::Change(_), _) if one_in(3) => {
            confirm(&node, call, &done).await;
        }
        _ => {}
    }
}

async fn confirm(node: &Node, write: CallNumber, done: &Done) -> Option<()> {
    let call = notes::begin_call(Place::Node(node.id.into()), Request::Confirm(write));
    let (what, place) = (
        Confirmable::from_done(done),
        node.cluster.admit_confirm().await?,
    );
    let confirmed = node.cluster.confirm(what, place, watch::Sender::default());
    if confirmed.await?.early {
        notes::reach("early confirmations");
    }
    notes::end_call(call, Response::Confirmed);
    Some(())
}

pub(super) fn response(result: &Result<Done, ProposeError>) -> Response {
    let Done { index, outcome, .. } = match result {
        Ok(done) => done,
        Err(ProposeError::NotDone(_)) => return Response::Unavailable,
        Err(ProposeError::Unknown) => return Response::Unknown,
    };
    let (count, session) = match outcome {
        Outcome::Refused(_) => return Response::Refused,
        Outcome::Replayed(first) => {
            let session = first.session.as_ref().map(|it| session_number(it.id));
            return session.map_or(Response::Refused, Response::Replayed);
        }
        Outcome::Done(()) => (0, None),
        Outcome::Count(count) => (*count, None),
        Outcome::Session(session) => (0, Some(seen(session))),
    };
    Response::Done {
        index: *index,
        count,
        session,
    }
}

/// Returns `None` if the request refers to a session, provider, or key that doesn't exist yet.
fn command(node: &Node, call: CallNumber, request: Request) -> Option<Command> {
    let (now, state) = (node.cluster.now(), node.cluster.view().read());
    Some(match request {
        Request::Start(new) => Command::Start(start(node, call, new)),
        Request::Change(session) => Command::Patch(Patch {
            session_id: session_id(session),
            expected_version: state.session(&session_id(session))?.version,
            attributes: None,
            claims: Some(format!(r#"{{"change":{call}}}"#)),
            add_factor: None,
            token: None,
            at_once: true,
        }),
        Request::Revoke(reach) => revocation(node, &state, reach)?,
        Request::Save(key) => Command::StoreSession(save(&state, call, key)),
        Request::Remove(key) => Command::EndStoredSession(removal(key)),
        Request::Move(from, to) => {
            let present = state.active_by_token(&key_hash(from), now);
            let version =
                present.and_then(|it| Some(StoredVersion::new(&it, state.data(it.rev)?.version)));
            plain::probe_watch(call, &state, version);
            Command::Transaction(Transaction {
                read: vec![(key_hash(from), version)],
                writes: vec![
                    StoredWrite::End(removal(from)),
                    StoredWrite::Store(save(&state, call, to)),
                ],
            })
        }
        Request::Count | Request::Lock | Request::Unlock => {
            plain::command(node, &state, call, request)
        }
        _ => unreachable!("{request:?} has no command of its own"),
    })
}

/// Whether the policy's default lifetimes make a session expire during the run. The history then
/// contains only a lower bound for the session's TTL.
pub(super) fn uses_short_defaults(node: &Node, new: NewSession) -> bool {
    node.plan.policies.has_short_lifetimes && (new.ttl_ms.is_some() || new.user.is_none())
}

pub(super) fn start(node: &Node, call: CallNumber, new: NewSession) -> Start {
    let has_own_lifetimes = !uses_short_defaults(node, new);
    let long_ms = node
        .plan
        .policies
        .has_short_lifetimes
        .then_some(LONG_LIFETIME_MS);
    let user_id = new.user.map(user_id);
    let link = (user_id.as_deref().zip(new.linked_at))
        .map(|(sub, second)| provider().link(sub, None, moment(second)));
    Start {
        session_id: session_id(call),
        token: token_hash(call),
        user_id,
        client_id: if link.is_none() && one_in(4) {
            SHOP
        } else {
            WEB
        }
        .to_owned(),
        ttl_ms: new.ttl_ms.or(long_ms).filter(|_| has_own_lifetimes),
        idle_timeout_ms: long_ms.filter(|_| has_own_lifetimes),
        attributes: wrong_row::attributes(call),
        claims: "{}".to_owned(),
        factors: Vec::new(),
        audience: vec!["curfew".to_owned()],
        own_token: false,
        visitor: None,
        data: None,
        actor: new.actor.map(|actor| StartActor {
            session_id: session_id(actor),
            reason: "support".to_owned(),
        }),
        earlier: new.earlier.map(|earlier| EarlierLogin {
            token: token_hash(earlier),
            is_of_any_application: true,
        }),
        link,
        rotation: new.user >= Some(FIRST_ROTATING_USER),
    }
}

fn revocation(node: &Node, state: &State, reach: Reach) -> Option<Command> {
    let selector = match reach {
        Reach::Session(session) if one_in(2) => Selector::Token(token_hash(session)),
        Reach::Session(session) => Selector::SessionId(session_id(session)),
        Reach::User(user, except) => Selector::User(UserSelector {
            user_id: user_id(user),
            except_session_id: except.map(session_id),
        }),
        Reach::Before(ms) => Selector::IssuedBefore(Timestamp(ms)),
        Reach::Linked(user, second) => {
            return Some(Command::LogOut(ProviderLogout {
                provider: state.provider(&provider().name)?.index,
                subjects: provider().logged_out(Some(&user_id(user)), None),
                issued_at: moment(second),
                unlinked: None,
                reason: "logout".to_owned(),
                sid: None,
                is_signal: false,
            }));
        }
        Reach::SigningKey(key) => {
            return Some(Command::WithdrawSigningKey(WithdrawSigningKey {
                generation: state.keyring().generation,
                kid: notes::with(|notes| notes.kids.get(key).cloned())?,
                next: next_key(node, state.policy().jwt_alg),
                reason: None,
            }));
        }
    };
    Some(Command::Revoke(Revoke {
        selector,
        reason: None,
        by: BY.to_owned(),
    }))
}

/// Builds a save from a client that read the key from this node's possibly stale state.
fn save(state: &State, call: CallNumber, key: StoredKey) -> StoreSession {
    let newest = state.session_by_token(&key_hash(key));
    let read = newest.filter(|it| it.ended.is_none()).map(|it| it.rev);
    let key_read = KeyRead {
        index: read.unwrap_or(state.last_applied()),
        was_present: read.is_some(),
    };
    notes::probe(|probes| probes.save_reads.insert(call, key_read));
    StoreSession {
        session_id: session_id(call),
        token: key_hash(key),
        user_id: Some(user_id(key.user)),
        client_id: WEB.to_owned(),
        lifetime: AskedLifetime::Any(()),
        data: Blob(call.to_le_bytes().into()),
        name: None,
        condition: PutCondition::Always(()),
        writer: SessionWriter::ReadsOnItsConnection(()),
        read: read.unwrap_or(state.last_applied() + 1),
        facts: WriteFacts {
            fields_version: state.fields_version(WEB),
            ..WriteFacts::default()
        },
    }
}

fn removal(key: StoredKey) -> EndStoredSession {
    EndStoredSession {
        token: key_hash(key),
        condition: RemoveCondition::Always(()),
        client_id: WEB.to_owned(),
        by: BY.to_owned(),
    }
}

fn user_id(user: u64) -> String {
    format!("user-{user}")
}

pub(super) fn token_hash(session: CallNumber) -> TokenHash {
    let mut hash = [0; 32];
    hash[..16].copy_from_slice(&session_id(session).0);
    TokenHash(hash)
}

/// Converts seconds since the start of the run to a timestamp. The provider's clock has no skew.
fn moment(second: u64) -> Timestamp {
    Timestamp(WALL_MS_AT_START + second * 1000)
}
