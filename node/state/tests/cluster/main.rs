//! Tests that need a large state, and are therefore too slow for the default tier.

#![cfg(test)]

use curfew_model::command::{
    Command, FinalizeEndings, Init, Outcome, Request, Revoke, SWEEP_ENTRY_MAX, Selector, Start,
};
use curfew_model::domain::{
    ClusterId, CommandId, Keyring, Policy, SecretHash, SessionId, SessionStatus, Timestamp,
    TokenHash,
};
use curfew_state::{Applied, State};

const SESSIONS: u64 = 200_000;
const STARTED_AT: Timestamp = Timestamp(86_400_000);
const REVOKED_AT: Timestamp = Timestamp(86_400_001);

/// Updating every session in a single log entry would stall all nodes.
#[test]
fn many_sessions_end_with_one_small_entry() {
    let mut state = initialized_state();
    for number in 0..SESSIONS {
        apply(&mut state, STARTED_AT, start(number));
    }
    let revoke = Command::Revoke(Revoke {
        selector: Selector::IssuedBefore(REVOKED_AT),
        reason: Some("logout".to_owned()),
        by: "root".to_owned(),
    });
    let Applied { outcome, rows, .. } = apply(&mut state, REVOKED_AT, revoke);
    assert_eq!(outcome, Outcome::Count(SESSIONS));
    assert!(rows.len() <= 4, "the entry wrote {} rows", rows.len());

    apply(&mut state, REVOKED_AT, start(SESSIONS));
    let later = state.session(&session_id(SESSIONS)).expect("a new session");
    let status = state.session_status(&later, REVOKED_AT);
    assert_eq!(status, SessionStatus::Active);
    assert_eq!(state.active_sessions(), 1);

    let max = SWEEP_ENTRY_MAX;
    let full_batches = (0..).take_while(|_| {
        let finalize = Command::FinalizeEndings(FinalizeEndings { max });
        apply(&mut state, REVOKED_AT, finalize).outcome == Outcome::Count(max)
    });
    assert_eq!(full_batches.count(), 200);
    assert_eq!(state.endings_to_finalize(), 0);
    assert_eq!(state.tombstones(), SESSIONS);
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
    let applied = apply(&mut state, STARTED_AT, Command::Init(init));
    assert_eq!(applied.outcome, Outcome::Done(()));
    state
}

fn apply(state: &mut State, now: Timestamp, command: Command) -> Applied {
    let index = state.last_applied() + 1;
    let request = Request {
        id: CommandId(u128::from(index).to_be_bytes()),
        drawn_at: now,
        command,
        idempotency: None,
        sequence_id: None,
    };
    state.apply(index, now, request)
}

/// Scrambles `number` into an ID, because the indexes use the first bytes as a hash.
fn session_id(number: u64) -> SessionId {
    let spread = u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    SessionId(spread.to_be_bytes())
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
        own_token: false,
        visitor: None,
        earlier: None,
        link: None,
        data: None,
        actor: None,
        rotation: false,
    })
}
