//! Commands for non-session keys. The checker tracks one counter and one lock. Other keys expire,
//! and alternate between being sessions and non-session keys.

use super::node::Node;
use super::recorder;
use crate::history::{CallNumber, Request};
use curfew_model::command::{
    Command, CounterIncrement, LISTED_SESSIONS_MAX, MoveKeys, MoveStep, NonSessionChange,
    NonSessionWrite, RequestedLifetime, SessionConversion, SetFields, SetKeyRules, SetValue,
    StoredVersion, StoredWrite, Transaction,
};
use curfew_model::domain::{
    Blob, NonSessionPatterns, Owner, Timestamp, TokenHash, non_session_slot,
};
use curfew_model::paging::page_size;
use curfew_platform::random;
use curfew_state::State;
use history_checker::probes::{KeyRead, TtlRead, TtlWrite};
use simulated_machine::rng::{below, one_in, uniform};

/// The application with the counter and the lock.
const LIMITER: &str = "limiter";
/// The application whose patterns change.
const CACHE: &str = "cache";
/// Each [`CACHE`] key is identified by one byte, which is repeated to form its hash.
const FIRST_CACHE_KEY: u8 = 0xd0;
const CACHE_KEYS: u8 = 6;
const COUNTER: TokenHash = TokenHash([0xc0; 32]);
const LOCK: TokenHash = TokenHash([0xc1; 32]);

pub(super) fn build_command(
    node: &Node,
    state: &State,
    call: CallNumber,
    request: Request,
) -> Command {
    let write = |token, change| build_write(node, state, LIMITER, token, change);
    match request {
        Request::Increment => {
            let add = CounterIncrement {
                amount: 1,
                initial_ttl_ms: None,
                reset_if_no_ttl: false,
            };
            Command::WritePlain(write(COUNTER, NonSessionChange::Add(add)))
        }
        Request::Lock => Command::WritePlain(write(
            LOCK,
            set_random_value(RequestedLifetime::Unspecified, Some(false)),
        )),
        _ => {
            let slot = non_session_slot(LIMITER, &LOCK);
            let version = state
                .non_session_value(&slot, node.cluster.now())
                .map(|value| value.version());
            record_watch(call, state, version);
            Command::Transaction(Transaction {
                read_set: vec![(slot, version)],
                writes: vec![StoredWrite::NonSession(write(
                    LOCK,
                    NonSessionChange::Delete,
                ))],
                rebasable: None,
            })
        }
    }
}

/// Returns a command that sets a value with a TTL, or changes the key patterns and quota.
pub(super) fn random_command(node: &Node, state: &State) -> Command {
    if !one_in(4) {
        let token = TokenHash([FIRST_CACHE_KEY + below(CACHE_KEYS.into()) as u8; 32]);
        let set = set_random_value(RequestedLifetime::Ms(uniform(100..=20_000)), None);
        return Command::WritePlain(build_write(node, state, CACHE, token, set));
    }
    let patterns = one_in(2).then(|| "*".to_owned()).into_iter().collect();
    Command::SetFields(SetFields {
        application: CACHE.to_owned(),
        user: None,
        browser: None,
        address: None,
        keys: SetKeyRules {
            non_session: Some(NonSessionPatterns {
                patterns,
                exceptions: Vec::new(),
            }),
            plain_quota_bytes: Some(uniform(0..=3_000)),
            ..SetKeyRules::default()
        },
    })
}

/// Returns the next step of the key migration that follows a pattern change.
pub(super) fn move_keys(state: &State, now: Timestamp, max: u64) -> Option<Command> {
    let store = state.migrating_stores().next()?;
    let step = if store.non_session_patterns.patterns.is_empty() {
        let (values, _) = state.scan_non_session_values(CACHE, now, 0, 1);
        values.first().map(|value| {
            MoveStep::ToSession(SessionConversion {
                class: Default::default(),
                token: value.token,
                session_id: random::session_id(),
                user_id: None,
                is_unreadable: false,
            })
        })
    } else {
        let max = page_size(LISTED_SESSIONS_MAX).min(max as usize);
        let (sessions, _) =
            state.stored_sessions_page(|session| session.client_id == CACHE, now, 0, max);
        (!sessions.is_empty()).then(|| {
            MoveStep::ToNonSession(sessions.iter().map(|(session, _)| session.rev).collect())
        })
    };
    Some(Command::MoveKeys(MoveKeys {
        application: CACHE.to_owned(),
        fields_version: store.fields_version,
        step: step.unwrap_or(MoveStep::Done),
    }))
}

/// Records what a transaction read from the key that it watches.
pub(super) fn record_watch(call: CallNumber, state: &State, version: Option<StoredVersion>) {
    let read = KeyRead {
        index: state.last_applied(),
        was_present: version.is_some(),
    };
    recorder::with_probes(|probes| probes.watches.insert(call, read));
}

/// Records the command if it stores a value with a TTL.
pub(super) fn record_ttl_write(call: CallNumber, command: &Command) {
    if let Command::WritePlain(write) = command
        && let NonSessionChange::Set(set) = &write.change
        && let RequestedLifetime::Ms(ttl_ms) = set.lifetime
    {
        let key = write.token.0[0];
        recorder::with(|recorder| recorder.ttl_values.insert(set.value.0.to_vec(), call));
        recorder::with_probes(|probes| probes.ttl_writes.insert(call, TtlWrite { key, ttl_ms }));
    }
}

/// Records the values of all expiring keys, including those that are currently stored sessions.
pub(super) fn record_ttl_reads(node: &Node, state: &State, now: Timestamp) {
    for key in FIRST_CACHE_KEY..FIRST_CACHE_KEY + CACHE_KEYS {
        let token = TokenHash([key; 32]);
        let value = (state.non_session_value(&non_session_slot(CACHE, &token), now))
            .map(|entry| entry.content.value.clone())
            .or_else(|| {
                Some(
                    state
                        .session_data(state.active_session_by_token(&token, now)?.rev)?
                        .data,
                )
            });
        let read = TtlRead {
            node: node.id.into(),
            key,
            index: state.last_applied(),
            cluster_ms: now.0,
            value: value.map(|value| recorder::with(|recorder| recorder.ttl_values[&value.0[..]])),
        };
        recorder::with_probes(|probes| probes.ttl_reads.push(read));
    }
}

fn set_random_value(lifetime: RequestedLifetime, must_exist: Option<bool>) -> NonSessionChange {
    let value = Blob(random::bytes::<8>().into());
    NonSessionChange::Set(SetValue {
        is_login_lock: false,
        value,
        lifetime,
        must_exist,
    })
}

fn build_write(
    node: &Node,
    state: &State,
    application: &str,
    token: TokenHash,
    change: NonSessionChange,
) -> NonSessionWrite {
    NonSessionWrite {
        application: application.to_owned(),
        fields_version: state.fields_version(application),
        token,
        encrypted_key: Some(
            node.secrets
                .encrypt(&Owner::PlainKey(token), b"key", random::bytes()),
        ),
        database: 0,
        change,
    }
}
