//! Logins with a login field, whose requests keep saving old copies of it under any key. Checks that
//! no save undoes a revocation or a demotion.
//!
//! Every field has the role `admin`, so a key may show that role only if no demotion has selected it.

use super::invariants::require;
use super::node::Node;
use super::recorder;
use super::writes::{OPERATOR_NAME, to_response};
use crate::history::{Endpoint, Request, Response};
use curfew_model::command::{
    Action, Command, EndStoredSession, LoginDetails, LoginField, Operation, PutCondition, Reach,
    RemoveCondition, RequestedLifetime, Selection, SessionChange, StoreSession, WriteMetadata,
};
use curfew_model::domain::{
    Blob, LogIndex, LoginId, Session, SessionLimits, SessionWriter, Timestamp, TokenHash,
};
use curfew_platform::random;
use curfew_state::State;
use simulated_machine::network::now_ms;
use simulated_machine::rng::{below, one_in};
use std::cell::RefCell;
use std::sync::Arc;

const REVOCATION_UNDONE: &str = "login field: a key holds a field that a revocation has selected";
const DEMOTION_UNDONE: &str = "login field: a key has a role that a change has replaced";

const APPLICATION: &str = "portal";
const ADMIN: &str = r#"{"role":"admin"}"#;
const KEYS_PER_LOGIN: u64 = 4;
/// A new login begins this often, and the previous one stays in use for as long again.
const LOGIN_INTERVAL_MS: u64 = 4_000;
/// Curfew remembers a login for at least this long, which only a clock jump can exceed in a run.
const MEMORY_MS: u64 = 3_600_000;

thread_local! {
    static ACKNOWLEDGED: RefCell<Acknowledged> = RefCell::default();
}

#[derive(Default)]
struct Acknowledged {
    saves: Vec<Save>,
    operations: Vec<(LogIndex, Operation)>,
}

struct Save {
    index: LogIndex,
    sent_at: Timestamp,
    login: u64,
    tag: String,
}

/// Sends one command of a random request, and then checks the keys of its login on this node.
pub(super) async fn send_random_command(node: Arc<Node>) {
    let login = now_ms() / LOGIN_INTERVAL_MS + below(2);
    let token = key_hash(login, below(KEYS_PER_LOGIN));
    let tag = format!("portal:{}", below(2));
    let sent_at = node.cluster.now();
    let command = match below(12) {
        0 | 1 => Command::StartOperation(Box::new(random_operation(login, &tag))),
        2..5 => Command::EndStoredSession(EndStoredSession {
            token,
            condition: RemoveCondition::Always,
            client_id: APPLICATION.to_owned(),
            revoked_by: OPERATOR_NAME.to_owned(),
        }),
        _ => Command::StoreSession(build_save(login, token, &tag)),
    };
    let request = Request::Other(command.variant());
    let call = recorder::begin_call(Endpoint::Node(node.id.into()), request);
    let proposal = node.cluster.propose(random::command_id(), command.clone());
    let response = to_response(&proposal.await);
    recorder::end_call(call, response);
    ACKNOWLEDGED.with_borrow_mut(|acknowledged| {
        match (command, response) {
            (Command::StartOperation(operation), Response::Applied { index, .. }) => {
                acknowledged.operations.push((index, *operation));
            }
            (Command::StoreSession(_), Response::Applied { index, count, .. }) if count > 0 => {
                acknowledged.saves.push(Save {
                    index,
                    sent_at,
                    login,
                    tag,
                });
            }
            (Command::StoreSession(_), Response::Rejected) => {
                recorder::count_event("refused login fields");
            }
            _ => {}
        }
        let state = node.cluster.view().read();
        let keys = (0..KEYS_PER_LOGIN).map(|key| key_hash(login, key));
        for session in keys.filter_map(|key| state.active_session_by_token(&key, sent_at)) {
            acknowledged.check(&node, &state, login, &session);
        }
    });
}

impl Acknowledged {
    fn check(&self, node: &Node, state: &State, login: u64, session: &Session) {
        let is_remembered = |save: &&Save| {
            save.login == login && state.last_applied_at().ms_since(save.sent_at) < MEMORY_MS
        };
        for (index, operation) in &self.operations {
            let Selection { user_id, tag, .. } = &operation.selection;
            let is_finished = state
                .operation(*index)
                .is_some_and(|op| op.finished.is_some());
            let is_selected = (user_id.is_none() || *user_id == session.user_id)
                && tag.as_ref().is_none_or(|tag| session.tags.contains(tag));
            if !is_finished || !is_selected {
                continue;
            }
            let mut earlier =
                (self.saves.iter().filter(is_remembered)).filter(|save| save.index < *index);
            let (is_undone, rule) = match operation.action {
                Action::Revoke(_) => (earlier.next().is_some(), REVOCATION_UNDONE),
                Action::Change(_) => (
                    session.claims == ADMIN
                        && earlier.any(|save| tag.as_ref().is_none_or(|tag| *tag == save.tag)),
                    DEMOTION_UNDONE,
                ),
            };
            require(!is_undone, rule, node, || {
                format!("the operation at {index} selected session {}", session.rev)
            });
        }
    }
}

fn random_operation(login: u64, tag: &str) -> Operation {
    let is_by_user = one_in(3);
    let demotion = SessionChange {
        claims: Some(r#"{"role":"member"}"#.to_owned()),
        limits: SessionLimits::default(),
    };
    Operation {
        selection: Selection {
            user_id: is_by_user.then(|| user_id(login)),
            tag: (!is_by_user).then(|| tag.to_owned()),
            ..Selection::all(Reach::Application(APPLICATION.to_owned()))
        },
        action: if one_in(3) {
            Action::Revoke(None)
        } else {
            Action::Change(demotion)
        },
        by: OPERATOR_NAME.to_owned(),
        request: None,
        replacement: None,
    }
}

fn build_save(login: u64, token: TokenHash, tag: &str) -> StoreSession {
    let field = LoginField {
        id: LoginId(u128::from(login).to_be_bytes()),
        // The tags are compared separately, and nothing else in the field varies.
        digest: 0,
        claims: ADMIN.to_owned(),
        attributes: None,
        factors: Vec::new(),
        limits: SessionLimits::default(),
    };
    StoreSession {
        session_id: random::session_id(),
        token,
        user_id: Some(user_id(login)),
        client_id: APPLICATION.to_owned(),
        lifetime: RequestedLifetime::Unspecified,
        data: Blob(tag.as_bytes().into()),
        encrypted_key: None,
        condition: PutCondition::Always,
        writer: SessionWriter::NewKeyIfEmpty,
        last_read: 0,
        metadata: WriteMetadata {
            tags: Some(vec![tag.to_owned()]),
            details: Some(Box::new(LoginDetails {
                actor: None,
                field: Some(field),
            })),
            ..WriteMetadata::default()
        },
    }
}

fn user_id(login: u64) -> String {
    format!("portal user {}", login % 3)
}

fn key_hash(login: u64, key: u64) -> TokenHash {
    let mut hash = [0xe0; 32];
    hash[..8].copy_from_slice(&(!(login * KEYS_PER_LOGIN + key)).to_le_bytes());
    TokenHash(hash)
}
