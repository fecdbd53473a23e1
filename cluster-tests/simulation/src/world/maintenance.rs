//! The leader's maintenance tasks and random admin commands, none of which end a session early.
//! Tasks run late and in small batches so that they overlap with client requests.

use super::node::Node;
use super::reads::key_hash;
use super::workload::STORED_KEYS;
use super::writes::{
    OPERATOR_NAME, SHOP_APP, WEB_APP, generate_next_key, propose_opaque, provider,
};
use super::{non_session_keys, policy, recorder};
use crate::history::StoredKey;
use curfew_model::command::{
    AddApplication, ChangeWebhook, Command, CreateApiKey, DeleteExpired, Expire, FinalizeEndings,
    LISTED_SESSIONS_MAX, NewWebhook, NoteDelivery, ReindexedSession, Reread, RetireSigningKeys,
    RotateSigningKey, SWEEP_ENTRY_MAX, SetFields, SetKeyRules, Touch, WebhookChange,
};
use curfew_model::domain::{Owner, SecretHash, Timestamp};
use curfew_model::paging::page_size;
use curfew_platform::clock::wait::sleep;
use curfew_platform::random;
use curfew_state::State;
use simulated_machine::rng::{below, log_uniform, one_in, uniform};
use std::sync::Arc;
use std::time::Duration;

const WEBHOOK: &str = "audit";

/// Returns the task's next command if it has work to do. The last argument is the batch size limit.
type MaintenanceTask = fn(&State, Timestamp, u64) -> Option<Command>;

const TASKS: [MaintenanceTask; 10] = [
    |state, now, max| {
        let due =
            state.overdue_sessions(now, page_size(SWEEP_ENTRY_MAX as usize).min(max as usize));
        (!due.is_empty()).then_some(Command::Expire(Expire { due }))
    },
    |state, _, max| {
        let finalize = Command::FinalizeEndings(FinalizeEndings { max });
        (state.unfinalized_session_count() > 0).then_some(finalize)
    },
    |state, now, max| {
        let delete = Command::DeleteExpired(DeleteExpired { max });
        state.has_expired_records(now).then_some(delete)
    },
    |state, now, _| {
        let generation = state.keyring().generation;
        let retire = Command::RetireSigningKeys(RetireSigningKeys { generation });
        state.is_retirement_due(now).then_some(retire)
    },
    |state, _, _| (state.has_unfinished_logouts()).then_some(Command::ContinueLogout),
    |state, now, _| (state.operation_to_continue(now)).map(Command::ContinueOperation),
    non_session_keys::move_keys,
    reindex,
    record_read,
    record_webhook_delivery,
];

pub(super) async fn run(node: Arc<Node>) {
    loop {
        sleep(Duration::from_millis(uniform(200..=2_000))).await;
        for task in TASKS {
            let now = node.cluster.now();
            let max = log_uniform(1..=200);
            let command = task(&node.cluster.view().read(), now, max);
            if let Some(command) = command.filter(|_| node.cluster.is_leader()) {
                propose_opaque(&node, command).await;
            }
        }
        let now = node.cluster.now();
        if node.cluster.is_leader() && node.cluster.view().read().is_rotation_due(now) {
            let command = build_key_rotation(&node, &node.cluster.view().read());
            if propose_opaque(&node, command).await {
                recorder::count_event("scheduled key rotations");
            }
        }
    }
}

fn build_key_rotation(node: &Node, state: &State) -> Command {
    Command::RotateSigningKey(RotateSigningKey {
        generation: state.keyring().generation,
        force: false,
        next: generate_next_key(node, state.policy().jwt_alg),
    })
}

/// Reads the key of an ended session, as a login page does. That reopens it after the quarantine.
fn record_read(state: &State, now: Timestamp, _: u64) -> Option<Command> {
    let keys = (0..STORED_KEYS).map(|number| StoredKey {
        number,
        user: 0,
        session: None,
    });
    (keys.map(key_hash))
        .find(|token| state.must_record_read(token, WEB_APP, now))
        .map(Command::NoteSessionRead)
}

/// Reindexes the next batch of stored sessions without changing their users.
fn reindex(state: &State, now: Timestamp, max: u64) -> Option<Command> {
    let reindex = state.reindex()?;
    let max = page_size(LISTED_SESSIONS_MAX).min(max as usize);
    let (revs, next) =
        state.list_application_sessions(WEB_APP, now, reindex.next..reindex.index, max);
    let sessions = revs.into_iter().filter_map(|rev| {
        let session = state.session_by_rev(rev)?;
        let data = state.session_data(rev)?;
        Some(ReindexedSession {
            details: None,
            class: Default::default(),
            rev,
            versions: (session.version, data.version),
            user_id: session.user_id.clone(),
            is_unreadable: false,
            attributes: session.attributes.clone(),
            link: None,
            is_provisional: session.is_provisional,
            is_record: false,
            copy: None,
            tags: None,
        })
    });
    Some(Command::Reread(Reread {
        reindex: reindex.index,
        sessions: sessions.collect(),
        next: next.or(Some(reindex.index)),
    }))
}

fn record_webhook_delivery(state: &State, _: Timestamp, max: u64) -> Option<Command> {
    let webhook = state.webhook(WEBHOOK)?;
    let message = state.next_message(webhook, webhook.cursor)?;
    Some(Command::NoteDelivery(NoteDelivery {
        webhook: webhook.index,
        cursor: message.index + max,
        ..NoteDelivery::default()
    }))
}

pub(super) async fn propose_random_command(node: Arc<Node>) {
    let command = random_command(&node, &node.cluster.view().read());
    propose_opaque(&node, command).await;
}

fn random_command(node: &Node, state: &State) -> Command {
    match below(11) {
        0 => Command::AddApplication(AddApplication {
            api_key: CreateApiKey {
                id: random::api_key_id(),
                name: SHOP_APP.to_owned(),
                application: SHOP_APP.to_owned(),
                scopes: 1,
                hash: SecretHash(random::bytes()),
                expires_at: None,
                created_by: OPERATOR_NAME.to_owned(),
            },
            audience: SHOP_APP.to_owned(),
            shares_users_with: None,
        }),
        1 | 2 if state.providers().next().is_none() => Command::AddProvider(Box::new(provider())),
        1 => Command::SetFields(SetFields {
            keys: SetKeyRules::default(),
            application: WEB_APP.to_owned(),
            user: Some(vec![format!("field{}", below(10))]),
            browser: None,
            address: None,
        }),
        3 => Command::ChangeWebhook(ChangeWebhook {
            name: WEBHOOK.to_owned(),
            change: random_webhook_change(node),
        }),
        4 => build_key_rotation(node, state),
        5 => policy::build_command(node, state, node.plan.policies.random_policy()),
        8.. => non_session_keys::random_command(node, state),
        _ => {
            let random_touch = |_| (uniform(0..=state.last_applied()), node.cluster.now());
            let seen = (0..20).map(random_touch).collect();
            Command::Touch(Touch { seen })
        }
    }
}

fn random_webhook_change(node: &Node) -> WebhookChange {
    if one_in(5) {
        return WebhookChange::Remove;
    }
    let owner = Owner::WebhookSecret(WEBHOOK.to_owned());
    WebhookChange::Add(NewWebhook {
        url: "https://receiver.test".to_owned(),
        application: None,
        secret: node.secrets.encrypt(&owner, b"secret", random::bytes()),
        created_by: OPERATOR_NAME.to_owned(),
    })
}
