//! Tests that need a large state, and are therefore too slow for the default tier.

#![cfg(test)]

use curfew_model::command::{
    Command, FinalizeEndings, Init, Outcome, Request, Revoke, SWEEP_ENTRY_MAX, Selector, Start,
};
use curfew_model::domain::{
    ClusterId, CommandId, Keyring, Policy, SecretHash, SessionId, SessionStatus, Timestamp,
    TokenHash,
};
use curfew_state::{ApplyResult, State};

const SESSIONS: u64 = 200_000;
const STARTED_AT: Timestamp = Timestamp(86_400_000);
const REVOKED_AT: Timestamp = Timestamp(86_400_001);

/// Updating every session in a single log entry would stall all nodes.
#[test]
fn revoking_many_sessions_writes_few_rows() {
    let mut state = initialized_state();
    for number in 0..SESSIONS {
        apply(&mut state, STARTED_AT, start(number));
    }
    let revoke = Command::Revoke(Revoke {
        selector: Selector::IssuedBefore(REVOKED_AT),
        reason: Some("logout".to_owned()),
        revoked_by: "root".to_owned(),
        request_id: None,
    });
    let ApplyResult { outcome, rows, .. } = apply(&mut state, REVOKED_AT, revoke);
    assert_eq!(outcome, Outcome::Count(SESSIONS));
    assert!(rows.len() <= 4, "the entry wrote {} rows", rows.len());

    apply(&mut state, REVOKED_AT, start(SESSIONS));
    let new_session = state.session(&session_id(SESSIONS)).expect("a new session");
    let status = state.session_status(&new_session, REVOKED_AT);
    assert_eq!(status, SessionStatus::Active);
    assert_eq!(state.active_session_count(), 1);

    let max = SWEEP_ENTRY_MAX;
    let full_batches = (0..).take_while(|_| {
        let finalize = Command::FinalizeEndings(FinalizeEndings { max });
        apply(&mut state, REVOKED_AT, finalize).outcome == Outcome::Count(max)
    });
    assert_eq!(full_batches.count(), 200);
    assert_eq!(state.unfinalized_session_count(), 0);
    assert_eq!(state.tombstone_count(), SESSIONS);
}

fn initialized_state() -> State {
    let init = Init {
        cluster_id: ClusterId(1),
        issuer: "https://curfew.test".to_owned(),
        default_audience: "curfew".to_owned(),
        format_level: 1,
        policy: Policy::default(),
        keyring: Keyring::default(),
        root_key: SecretHash([7; 32]),
    };
    let mut state = State::default();
    let result = apply(&mut state, STARTED_AT, Command::Init(init));
    assert_eq!(result.outcome, Outcome::Done);
    state
}

fn apply(state: &mut State, now: Timestamp, command: Command) -> ApplyResult {
    let index = state.last_applied() + 1;
    let request = Request {
        id: CommandId(u128::from(index).to_be_bytes()),
        created_at: now,
        command,
        idempotency: None,
        sequence_id: None,
    };
    state.apply(index, now, request)
}

/// Scrambles `number` into an ID, because the indexes use the first bytes as a hash.
fn session_id(number: u64) -> SessionId {
    let scrambled = u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    SessionId(scrambled.to_be_bytes())
}

fn start(number: u64) -> Command {
    let session_id = session_id(number);
    Command::Start(Start {
        session_id,
        token: TokenHash(session_id.0.repeat(2).try_into().expect("32 bytes")),
        user_id: Some(format!("user-{number}")),
        client_id: "shop".to_owned(),
        ttl_ms: Some(3_600_000),
        idle_timeout_ms: None,
        attributes: "{}".to_owned(),
        claims: "{}".to_owned(),
        factors: Vec::new(),
        audience: vec!["curfew".to_owned()],
        has_custom_token: false,
        anonymous_token: None,
        previous_login: None,
        link: None,
        data: None,
        actor: None,
        rotation: false,
        sessions_per_user_max: None,
        restrictions: Default::default(),
        browser: None,
        is_provisional: false,
        tags: Vec::new(),
        max_age_ms: None,
        request: None,
        sessions_per_user_tag: None,
        data_changes: None,
    })
}
