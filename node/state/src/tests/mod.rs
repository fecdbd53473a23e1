//! Tests of the individual rules of `apply`. Properties that hold for every log are tested in
//! `tests/offline/replay.rs`.

mod audit;
mod capacity;
mod clock_recovery;
mod deduplication;
mod idempotency;
mod invariants;
mod load;
mod policy;
mod providers;
mod receipts;
mod restore;
pub(crate) mod secrets;
mod sequence_ids;
pub(crate) mod sessions;
mod stale_acceptance;
pub(crate) mod stored;
mod time;
mod webhooks;

use super::{ApplyResult, State};
use curfew_model::command::{
    Command, DeleteExpired, Event, Expire, FinalizeEndings, Init, Outcome, Patch, Rejection,
    Request, Revoke, SWEEP_ENTRY_MAX, Selector, Start, Touch, UserSelector,
};
use curfew_model::domain::{
    ClusterId, CommandId, Keyring, LogIndex, Policy, Revocation, SecretHash, Session, SessionEnd,
    SessionId, SessionStatus, StateLimit, Timestamp, TokenHash, UserGroup,
};
use std::sync::Arc;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// A state machine with a simulated log index and clock.
pub(crate) struct TestEnv {
    state: State,
    index: LogIndex,
    now: Timestamp,
}

impl TestEnv {
    fn new() -> Self {
        Self::with_policy(|_| ())
    }

    fn with_policy(configure: impl FnOnce(&mut Policy)) -> Self {
        let mut policy = Policy::default();
        configure(&mut policy);
        let mut env = Self::uninitialized();
        assert_eq!(env.run(init(policy)), Outcome::Done);
        env
    }

    fn at_newest_level() -> Self {
        let mut env = Self::new();
        env.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
        env
    }

    fn uninitialized() -> Self {
        Self {
            state: State::default(),
            index: 0,
            now: Timestamp(DAY),
        }
    }

    fn advance(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
    }

    fn request(&self, command: Command) -> Request {
        Request {
            id: CommandId(u128::from(self.index).to_be_bytes()),
            created_at: self.now.max(self.state.last_applied_at()),
            command,
            idempotency: None,
            sequence_id: None,
        }
    }

    fn apply(&mut self, command: Command) -> ApplyResult {
        self.apply_request(self.request(command))
    }

    fn apply_request(&mut self, request: Request) -> ApplyResult {
        self.index += 1;
        self.state.apply(self.index, self.now, request)
    }

    fn run(&mut self, command: Command) -> Outcome {
        self.apply(command).outcome
    }

    fn start(&mut self, user: &str, n: u8) -> Arc<Session> {
        match self.run(Command::Start(start(user, n))) {
            Outcome::Session(session) => session,
            other => panic!("expected a session, got {other:?}"),
        }
    }

    fn session(&self, n: u8) -> Arc<Session> {
        self.state.session(&id(n)).expect("session should exist")
    }

    fn status(&self, n: u8) -> SessionStatus {
        self.state.session_status(&self.session(n), self.now)
    }

    fn is_active(&self, n: u8) -> bool {
        self.status(n) == SessionStatus::Active
    }

    fn session_end(&self, n: u8) -> SessionEnd {
        self.session(n)
            .ended
            .clone()
            .expect("session should be marked as ended")
    }

    fn revoke_user(&mut self, user: &str, except: Option<u8>) -> ApplyResult {
        self.apply(revoke_user(user, except))
    }

    /// Rebuilds the state from its rows to simulate a restart.
    fn reload(&mut self) {
        let mut loader = super::Loader::new();
        for (key, value) in self.state.rows() {
            loader.add_row(&key, &value).expect("a row");
        }
        self.state = loader.finish(self.index).expect("a state");
    }

    fn delete_expired(&mut self) -> Outcome {
        self.run(Command::DeleteExpired(DeleteExpired {
            max: SWEEP_ENTRY_MAX,
        }))
    }

    fn finalize_revocations(&mut self, max: u64) -> Outcome {
        self.run(Command::FinalizeEndings(FinalizeEndings { max }))
    }

    fn expire_overdue(&mut self) -> Outcome {
        let due = self
            .state
            .overdue_sessions(self.now, SWEEP_ENTRY_MAX as usize);
        self.run(Command::Expire(Expire { due }))
    }

    fn touch(&mut self, n: u8, at: Timestamp) -> Outcome {
        let rev = self.session(n).rev;
        self.run(Command::Touch(Touch {
            seen: vec![(rev, at)],
        }))
    }
}

fn id(n: u8) -> SessionId {
    SessionId([n; 16])
}

fn token(n: u8) -> TokenHash {
    TokenHash([n; 32])
}

fn init(policy: Policy) -> Command {
    Command::Init(Init {
        cluster_id: ClusterId(0x7f3a_c210),
        issuer: "https://curfew.test".to_owned(),
        default_audience: "curfew".to_owned(),
        format_level: 1,
        policy,
        keyring: Keyring::default(),
        root_key: SecretHash([7; 32]),
    })
}

fn start(user: &str, n: u8) -> Start {
    Start {
        session_id: id(n),
        token: token(n),
        user_id: Some(user.to_owned()),
        client_id: "shop".to_owned(),
        ttl_ms: Some(HOUR),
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
    }
}

fn revoke(selector: Selector) -> Command {
    Command::Revoke(Revoke {
        selector,
        reason: Some("logout".to_owned()),
        revoked_by: "root".to_owned(),
        request_id: None,
    })
}

fn revoke_user(user: &str, except: Option<u8>) -> Command {
    revoke(Selector::User(UserSelector {
        user_id: user.to_owned(),
        except_session_id: except.map(id),
    }))
}

fn patch(session: &Session) -> Patch {
    Patch {
        session_id: session.id,
        expected_version: session.version,
        attributes: None,
        claims: None,
        add_factor: None,
        token: None,
        revoke_old_jwts: false,
        tags: None,
        limits: Default::default(),
        request: None,
    }
}

/// Returns the revocations that an entry published to the feed.
fn published_revocations(result: &ApplyResult) -> Vec<Revocation> {
    let entries = result.events.iter().filter_map(|event| {
        if let Event::Revoked(entry) = event {
            Some(entry)
        } else {
            None
        }
    });
    entries
        .flat_map(|entry| entry.revocations.clone())
        .collect()
}

fn expect_rejection(outcome: Outcome) -> Rejection {
    match outcome {
        Outcome::Rejected(rejection) => rejection,
        other => panic!("expected a rejection, got {other:?}"),
    }
}
