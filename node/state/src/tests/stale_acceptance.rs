//! Tracking of API keys whose verifiers keep accepting tokens while stale.

use super::*;
use crate::{LoadError, Loader, STALE_ACCEPTANCE_KEYS_MAX, STALE_ACCEPTANCE_MAX_SECONDS};
use curfew_model::command::NoteAccepting;

fn declare_acceptance(key_name: &str, accept_seconds: u64) -> Command {
    Command::NoteAccepting(NoteAccepting {
        key_name: key_name.to_owned(),
        accept_seconds,
    })
}

impl TestEnv {
    fn accept_seconds(&self, key_name: &str) -> Option<u64> {
        self.state
            .stale_acceptance(key_name)
            .map(|acceptance| acceptance.accept_seconds)
    }
}

#[test]
fn longest_declared_duration_is_retained() {
    let mut env = TestEnv::new();
    assert_eq!(env.accept_seconds("edge"), None);
    for (seconds, expected, expect_write) in [
        (60, 60, true),
        (60, 60, false),
        (30, 60, false),
        (90, 90, true),
    ] {
        let rows = env.apply(declare_acceptance("edge", seconds)).rows;
        assert_eq!(
            rows.iter().any(|row| row.key[0] == 14),
            expect_write,
            "{seconds}: {rows:?}"
        );
        assert_eq!(env.accept_seconds("edge"), Some(expected));
    }
    assert_eq!(
        env.state.stale_acceptances().count(),
        1,
        "one row for each name"
    );
    assert_eq!(
        env.run(declare_acceptance("edge", STALE_ACCEPTANCE_MAX_SECONDS + 1)),
        Outcome::Rejected(Rejection::AboveCap(STALE_ACCEPTANCE_MAX_SECONDS))
    );
    assert_eq!(env.accept_seconds("edge"), Some(90));
}

#[test]
fn new_api_key_is_rejected_at_limit() {
    let mut env = TestEnv::new();
    for n in 0..STALE_ACCEPTANCE_KEYS_MAX {
        assert_eq!(
            env.run(declare_acceptance(&format!("key-{n}"), 1)),
            Outcome::Done
        );
    }
    assert_eq!(
        env.run(declare_acceptance("edge", 60)),
        Outcome::Rejected(Rejection::Overloaded(StateLimit::AcceptingApiKeys))
    );
    assert_eq!(
        (
            env.accept_seconds("edge"),
            env.run(declare_acceptance("key-7", 60)),
            env.accept_seconds("key-7")
        ),
        (None, Outcome::Done, Some(60))
    );
}

#[test]
fn load_rejects_duplicate_key_names() {
    let mut env = TestEnv::new();
    env.run(declare_acceptance("edge", 60));
    let mut rows: Vec<_> = env.state.rows().collect();
    let (_, value) = rows
        .iter()
        .find(|(key, _)| key[0] == 14)
        .expect("row should exist")
        .clone();
    let mut other = TestEnv::new();
    other.advance(1);
    other.start("ann", 1);
    other.run(declare_acceptance("edge", 60));
    let (key, other_value) = other
        .state
        .rows()
        .find(|(key, _)| key[0] == 14)
        .expect("row should exist");
    assert_ne!(value, other_value, "the log indexes should differ");
    rows.push((key, other_value));
    let load = |last_applied| {
        let mut loader = Loader::new();
        rows.iter()
            .for_each(|(key, value)| loader.add_row(key, value).expect("a row"));
        loader.finish(last_applied).map(|_| ())
    };
    assert!(
        matches!(load(other.index), Err(LoadError::Inconsistent(reason)) if reason.contains("accept while stale"))
    );
    assert!(
        matches!(load(env.index), Err(LoadError::Inconsistent(reason)) if reason.contains("newer"))
    );
}
