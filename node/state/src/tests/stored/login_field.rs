//! Logins with a login field: their limits, and what they remember. `tests/http/redis/login_field.rs`
//! follows the commands of real frameworks.

use super::sessions::{EXPRESS, LastRead};
use crate::limits::{CORRECTIONS_MAX, LOGIN_KEYS_MAX, RELEASED_FIELDS_MAX};
use crate::tests::*;
use curfew_model::command::{
    Action, LISTED_SESSIONS_MAX, LoginDetails, LoginField, Operation, Reach, Selection,
    SessionChange,
};
use curfew_model::domain::{Factor, LimitMode, LoginId, SessionLimit, SessionLimits};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

const ADMIN: &str = r#"{"role":"admin"}"#;
const MEMBER: &str = r#"{"role":"member"}"#;

fn field(login: u8, claims: &str) -> LoginField {
    LoginField {
        id: LoginId([login; 16]),
        digest: 0,
        claims: claims.to_owned(),
        attributes: None,
        factors: Vec::new(),
        limits: SessionLimits::default(),
    }
}

impl TestEnv {
    /// Saves a login of ann, and returns whether it was stored.
    fn save_field(&mut self, key: u8, tag: &str, mut field: LoginField) -> bool {
        field.digest = BuildHasherDefault::<DefaultHasher>::new().hash_one(format!("{field:?}"));
        let mut put = self.build_put(EXPRESS, LastRead::default(), key, "ann", "value");
        put.metadata.tags = Some(vec![tag.to_owned()]);
        let field = Some(field);
        put.metadata.details = Some(Box::new(LoginDetails { actor: None, field }));
        self.apply_put(put) > 0
    }

    fn key_session(&self, key: u8) -> Option<Arc<Session>> {
        self.state.active_session_by_token(&token(key), self.now)
    }

    fn key_claims(&self, key: u8) -> String {
        self.key_session(key).expect("a session").claims.clone()
    }

    fn run_on_tag(&mut self, tag: &str, action: Action) {
        let selection = Selection {
            tag: Some(tag.to_owned()),
            ..Selection::all(Reach::All)
        };
        self.run(Command::StartOperation(Box::new(Operation {
            selection,
            action,
            by: "root".to_owned(),
            request: None,
            replacement: None,
        })));
    }

    fn change_tag(&mut self, tag: &str, claims: &str) {
        let change = SessionChange {
            claims: Some(claims.to_owned()),
            limits: SessionLimits::default(),
        };
        self.run_on_tag(tag, Action::Change(change));
    }
}

#[test]
fn revocation_of_a_tag_lasts_as_long_as_tombstones() {
    let mut env = TestEnv::at_newest_level();
    assert!(env.save_field(1, "b", field(1, ADMIN)));
    env.run_on_tag("a", Action::Revoke(None));
    env.advance(23 * HOUR);
    env.delete_expired();
    env.reload();
    assert!(env.save_field(1, "b", field(1, ADMIN)));
    assert!(!env.save_field(1, "a", field(1, ADMIN)));
    assert!(!env.save_field(2, "a", field(1, ADMIN)));
    assert!(env.save_field(3, "a", field(2, ADMIN)));
    env.advance(2 * HOUR);
    env.delete_expired();
    assert!(env.save_field(1, "a", field(1, ADMIN)));
    env.state.assert_consistent();
}

#[test]
fn correction_outlasts_its_operation() {
    let mut env = TestEnv::at_newest_level();
    env.save_field(1, "a", field(1, ADMIN));
    env.change_tag("a", MEMBER);
    for theme in 0..4 {
        env.advance(20 * HOUR);
        env.delete_expired();
        let claims = format!(r#"{{"role":"admin","theme":{theme}}}"#);
        assert!(env.save_field(1, "a", field(1, &claims)));
        assert_eq!(env.key_claims(1), claims.replace("admin", "member"));
    }
    assert_eq!(env.state.tables.operations.len(), 0);
    env.state.assert_consistent();
}

#[test]
fn change_inside_a_claim_keeps_the_other_changes_to_it() {
    let mut env = TestEnv::at_newest_level();
    let rights = r#"{"may":{"pay":true,"read":true}}"#;
    env.save_field(1, "b", field(1, rights));
    env.save_field(1, "a", field(1, rights));
    env.change_tag("a", r#"{"may":{"pay":null}}"#);
    env.change_tag("a", r#"{"may":{"write":true}}"#);
    env.save_field(1, "b", field(1, rights));
    assert_eq!(env.key_claims(1), rights);
    env.save_field(
        2,
        "a",
        field(1, &rights.replace("\"read\":true", "\"read\":false")),
    );
    assert_eq!(env.key_claims(2), r#"{"may":{"read":false,"write":true}}"#);
}

#[test]
fn unfinished_change_reaches_a_login_that_moves() {
    let mut env = TestEnv::at_newest_level();
    for number in 0..LISTED_SESSIONS_MAX {
        let mut login = start(&format!("user-{number}"), 0);
        login.tags = vec!["a".to_owned()];
        login.session_id.0[..8].copy_from_slice(&(number + 1).to_be_bytes());
        login.token.0[..8].copy_from_slice(&(number + 1).to_be_bytes());
        env.run(Command::Start(login));
    }
    env.save_field(1, "a", field(1, ADMIN));
    env.save_field(2, "a", field(1, ADMIN));
    env.change_tag("a", MEMBER);
    assert_eq!(env.key_claims(2), ADMIN);
    env.delete_key(1);
    env.save_field(3, "a", field(1, ADMIN));
    assert_eq!([env.key_claims(2), env.key_claims(3)], [MEMBER, MEMBER]);
    env.state.assert_consistent();
}

#[test]
fn login_keeps_its_age_and_lowest_limits() {
    let mut env = TestEnv::at_newest_level();
    let started_at = env.now;
    let limited = |max_age_ms| LoginField {
        limits: SessionLimits {
            idle_timeout_ms: None,
            max_age_ms,
        },
        ..field(1, ADMIN)
    };
    env.save_field(1, "a", limited(Some(HOUR)));
    env.advance(30 * MINUTE);
    env.delete_key(1);
    env.save_field(2, "a", limited(Some(DAY)));
    env.save_field(3, "a", limited(None));
    for key in [2, 3] {
        let session = env.key_session(key).expect("a session");
        assert_eq!(session.authenticated_at(), started_at);
        assert_eq!(session.expires_at, started_at.plus_ms(HOUR));
    }
    let method = "otp".to_owned();
    let stepped_up = LoginField {
        factors: vec![Factor {
            method,
            at: env.now,
        }],
        ..limited(None)
    };
    env.save_field(3, "a", stepped_up);
    let session = env.key_session(3).expect("a session");
    assert_eq!(session.expires_at, env.now.plus_ms(HOUR));
    env.advance(2 * HOUR);
    assert!(!env.save_field(4, "a", limited(None)));
    env.state.assert_consistent();
}

#[test]
fn session_limit_counts_logins_and_ends_all_keys_of_one() {
    let mut env = TestEnv::with_policy(|policy| {
        let mode = LimitMode::EvictOldest;
        policy.sessions_per_user = Some(SessionLimit { max: 2, mode });
    });
    env.run(Command::RaiseLevel(curfew_model::codec::NEWEST_LEVEL));
    for (key, login) in [(1, 1), (2, 1), (3, 2), (4, 2), (3, 2)] {
        assert!(env.save_field(key, "a", field(login, ADMIN)));
    }
    let active = |env: &TestEnv| [1, 2, 3, 4, 5].map(|key| env.key_session(key).is_some());
    assert_eq!(active(&env), [true, true, true, true, false]);
    assert!(env.save_field(5, "a", field(3, ADMIN)));
    assert_eq!(active(&env), [false, false, true, true, true]);
    assert!(!env.save_field(6, "a", field(1, ADMIN)));
    // A new login under the same key takes the place of the old one.
    assert!(env.save_field(5, "a", field(4, ADMIN)));
    assert_eq!(active(&env), [false, false, true, true, true]);
    env.state.assert_consistent();
}

#[test]
fn everything_that_a_login_remembers_is_limited() {
    let mut env = TestEnv::at_newest_level();
    for key in 1..=20 {
        assert!(env.save_field(key, "a", field(1, &format!(r#"{{"page":{key}}}"#))));
    }
    let login = env.state.login(LoginId([1; 16])).expect("a login").clone();
    assert_eq!(
        env.state.login_revs(login.key, true).count(),
        LOGIN_KEYS_MAX
    );
    assert!(login.fields.len() <= LOGIN_KEYS_MAX + 1 + RELEASED_FIELDS_MAX);
    assert!(env.key_session(20).is_some() && env.key_session(1).is_none());

    for number in 0..=CORRECTIONS_MAX {
        env.change_tag("a", &format!(r#"{{"claim{number}":1}}"#));
    }
    let last = env.state.operation(env.index).expect("an operation");
    assert_eq!(last.totals.too_large, LOGIN_KEYS_MAX as u64);
    assert!(env.key_session(20).is_some());

    (1..=20).for_each(|key| env.delete_key(key));
    env.advance(2 * DAY);
    env.delete_expired();
    assert_eq!(env.state.tables.logins.len(), 0);
    env.state.assert_consistent();
}
