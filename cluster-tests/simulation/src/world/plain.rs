//! Commands for non-session keys. The checker tracks one counter and one lock. Other keys expire,
//! and alternate between being sessions and non-session keys.

use super::node::Node;
use super::notes;
use crate::history::{CallNumber, Request};
use curfew_model::command::{
    AddToCounter, AskedLifetime, Command, MoveKeys, MoveStep, MovedValue, PlainChange, PlainWrite,
    SetFields, SetKeyRules, SetPlain, StoredVersion, StoredWrite, Transaction,
};
use curfew_model::domain::{Blob, Owner, PlainKeys, Timestamp, TokenHash, plain_slot};
use curfew_platform::random;
use curfew_state::State;
use history_checker::probes::{KeyRead, TtlRead, TtlWrite};
use simulated_machine::chance::{below, one_in, within};

/// The application with the counter and the lock.
const LIMITER: &str = "limiter";
/// The application whose patterns change.
const CACHE: &str = "cache";
/// Each [`CACHE`] key is identified by one byte, which is repeated to form its hash.
const FIRST_CACHE_KEY: u8 = 0xd0;
const CACHE_KEYS: u8 = 6;
const COUNTER: TokenHash = TokenHash([0xc0; 32]);
const LOCK: TokenHash = TokenHash([0xc1; 32]);

pub(super) fn command(node: &Node, state: &State, call: CallNumber, request: Request) -> Command {
    let write = |token, change| write(node, state, LIMITER, token, change);
    match request {
        Request::Count => {
            let add = AddToCounter {
                amount: 1,
                first_ttl_ms: None,
                restarts: false,
            };
            Command::WritePlain(write(COUNTER, PlainChange::Add(add)))
        }
        Request::Lock => Command::WritePlain(write(LOCK, set(AskedLifetime::Any(()), Some(false)))),
        _ => {
            let slot = plain_slot(LIMITER, &LOCK);
            let version = state
                .plain_value(&slot, node.cluster.now())
                .map(|it| it.version());
            probe_watch(call, state, version);
            Command::Transaction(Transaction {
                read: vec![(slot, version)],
                writes: vec![StoredWrite::Plain(write(LOCK, PlainChange::Delete(())))],
            })
        }
    }
}

/// Returns a command that sets a value with a TTL, or changes the key patterns and quota.
pub(super) fn any_command(node: &Node, state: &State) -> Command {
    if !one_in(4) {
        let token = TokenHash([FIRST_CACHE_KEY + below(CACHE_KEYS.into()) as u8; 32]);
        let set = set(AskedLifetime::Ms(within(100..=20_000)), None);
        return Command::WritePlain(write(node, state, CACHE, token, set));
    }
    let patterns = one_in(2).then(|| "*".to_owned()).into_iter().collect();
    Command::SetFields(SetFields {
        application: CACHE.to_owned(),
        user: None,
        browser: None,
        address: None,
        keys: SetKeyRules {
            plain: Some(PlainKeys {
                patterns,
                exceptions: Vec::new(),
            }),
            plain_quota_bytes: Some(within(0..=3_000)),
            ..SetKeyRules::default()
        },
    })
}

/// Returns the next step of the key migration that follows a pattern change.
pub(super) fn move_keys(state: &State, now: Timestamp, max: u64) -> Option<Command> {
    let store = state.moving_stores().next()?;
    let step = if store.plain.patterns.is_empty() {
        let (values, _) = state.plain_page(CACHE, now, 0, 1);
        values.first().map(|it| {
            MoveStep::ToSession(MovedValue {
                token: it.token,
                session_id: random::session_id(),
                user_id: None,
                is_unreadable: false,
            })
        })
    } else {
        let (found, _) = state.stored_page(|it| it.client_id == CACHE, now, 0, max as usize);
        (!found.is_empty()).then(|| MoveStep::ToPlain(found.iter().map(|(it, _)| it.rev).collect()))
    };
    Some(Command::MoveKeys(MoveKeys {
        application: CACHE.to_owned(),
        fields_version: store.fields_version,
        step: step.unwrap_or(MoveStep::Done(())),
    }))
}

/// Records what a transaction read from the key that it watches.
pub(super) fn probe_watch(call: CallNumber, state: &State, version: Option<StoredVersion>) {
    let read = KeyRead {
        index: state.last_applied(),
        was_present: version.is_some(),
    };
    notes::probe(|probes| probes.watches.insert(call, read));
}

/// Records the command if it stores a value with a TTL.
pub(super) fn probe_write(call: CallNumber, command: &Command) {
    if let Command::WritePlain(write) = command
        && let PlainChange::Set(set) = &write.change
        && let AskedLifetime::Ms(ttl_ms) = set.lifetime
    {
        let key = write.token.0[0];
        notes::with(|notes| notes.ttl_values.insert(set.value.0.to_vec(), call));
        notes::probe(|probes| probes.ttl_writes.insert(call, TtlWrite { key, ttl_ms }));
    }
}

/// Records the values of all expiring keys, including those that are currently stored sessions.
pub(super) fn probe_values(node: &Node, state: &State, now: Timestamp) {
    for key in FIRST_CACHE_KEY..FIRST_CACHE_KEY + CACHE_KEYS {
        let token = TokenHash([key; 32]);
        let value = (state.plain_value(&plain_slot(CACHE, &token), now))
            .map(|plain| plain.content.value.clone())
            .or_else(|| Some(state.data(state.active_by_token(&token, now)?.rev)?.data));
        let read = TtlRead {
            node: node.id.into(),
            key,
            index: state.last_applied(),
            cluster_ms: now.0,
            value: value.map(|value| notes::with(|notes| notes.ttl_values[&value.0[..]])),
        };
        notes::probe(|probes| probes.ttl_reads.push(read));
    }
}

fn set(lifetime: AskedLifetime, must_exist: Option<bool>) -> PlainChange {
    let value = Blob(random::bytes::<8>().into());
    PlainChange::Set(SetPlain {
        value,
        lifetime,
        must_exist,
    })
}

fn write(
    node: &Node,
    state: &State,
    application: &str,
    token: TokenHash,
    change: PlainChange,
) -> PlainWrite {
    PlainWrite {
        application: application.to_owned(),
        fields_version: state.fields_version(application),
        token,
        name: Some(
            node.ring
                .encrypt(&Owner::PlainKey(token), b"key", random::bytes()),
        ),
        database: 0,
        change,
    }
}
