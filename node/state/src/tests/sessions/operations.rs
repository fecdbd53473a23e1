//! Operations on the sessions that a selection matches, and the writes that race with them.

use super::impersonation::impersonate;
use crate::limits::{OPERATIONS_MAX, UNFINISHED_OPERATIONS_MAX};
use crate::tests::*;
use crate::{REQUEST_DURATION_MAX_MS, SessionRestoreMode};
use curfew_model::command::{
    Action, LISTED_SESSIONS_MAX, Operation, Reach, RequestGuard, Selection, SessionChange,
    TokenReplacement,
};
use curfew_model::domain::{CLAIMS_MAX_BYTES, Factor, SessionLimits};

fn tagged(tag: &str) -> Selection {
    Selection {
        tag: Some(tag.to_owned()),
        ..Selection::all(Reach::All)
    }
}

fn of_user(user: &str) -> Selection {
    Selection {
        user_id: Some(user.to_owned()),
        tag: None,
        ..tagged("")
    }
}

fn member(user: &str, n: u8, tag: &str) -> Start {
    Start {
        tags: vec![tag.to_owned()],
        ..start(user, n)
    }
}

fn revocation(selection: Selection) -> Operation {
    Operation {
        selection,
        action: Action::Revoke(None),
        by: "root".to_owned(),
        request: None,
        replacement: None,
    }
}

fn change(tag: &str, claims: Option<&str>, limits: SessionLimits) -> Operation {
    let claims = claims.map(str::to_owned);
    Operation {
        action: Action::Change(SessionChange { claims, limits }),
        ..revocation(tagged(tag))
    }
}

fn claims_change(tag: &str, claims: &str) -> Operation {
    change(tag, Some(claims), SessionLimits::default())
}

#[expect(
    clippy::unnecessary_wraps,
    reason = "every command has an optional guard"
)]
fn guard(id: u8, after: LogIndex) -> Option<RequestGuard> {
    let id = [id; 16];
    Some(RequestGuard {
        id,
        after,
        started_at: None,
    })
}

fn superseded_by(outcome: Outcome) -> LogIndex {
    match expect_rejection(outcome) {
        Rejection::Superseded(overlap) => overlap.index,
        other => panic!("expected an overlap, got {other:?}"),
    }
}

impl TestEnv {
    /// The first batch of an operation on the tag `org` doesn't reach ann's session 1.
    fn with_large_organization() -> Self {
        let mut env = Self::at_newest_level();
        for number in 0..LISTED_SESSIONS_MAX {
            let mut login = member(&format!("user-{number}"), 0, "org");
            login.session_id.0[..8].copy_from_slice(&(number + 1).to_be_bytes());
            login.token.0[..8].copy_from_slice(&(number + 1).to_be_bytes());
            env.run(Command::Start(login));
        }
        env.run(Command::Start(member("ann", 1, "org")));
        env
    }

    fn operate(&mut self, operation: Operation) -> Outcome {
        self.run(Command::StartOperation(Box::new(operation)))
    }

    fn finish_operations(&mut self) {
        while let Some(index) = self.state.operation_to_continue(self.now) {
            self.run(Command::ContinueOperation(index));
        }
        self.state.assert_consistent();
    }
}

#[test]
fn selection_matches_only_sessions_that_meet_every_condition() {
    let application = |name: &str| Some(name.to_owned());
    for (selection, revoked) in [
        (tagged("a"), vec![1, 2, 4]),
        (tagged("ann"), vec![]),
        (of_user("ann"), vec![1, 3, 4]),
        (of_user("a"), vec![]),
        (
            Selection {
                tag: Some("a".to_owned()),
                ..of_user("ann")
            },
            vec![1, 4],
        ),
        (
            Selection {
                application: application("blog"),
                ..tagged("a")
            },
            vec![4],
        ),
        (
            Selection {
                reach: Reach::Application("shop".to_owned()),
                except_session_id: Some(id(2)),
                ..tagged("a")
            },
            vec![1],
        ),
        (
            Selection {
                issued_before: Some(Timestamp(DAY + 1)),
                ..tagged("a")
            },
            vec![1, 2],
        ),
    ] {
        let mut env = TestEnv::at_newest_level();
        env.run(crate::tests::webhooks::add_application("blog", 9, None));
        env.run(Command::Start(member("ann", 1, "a")));
        env.run(Command::Start(member("bob", 2, "a")));
        env.run(Command::Start(member("ann", 3, "b")));
        env.advance(SECOND);
        env.run(Command::Start(Start {
            client_id: "blog".to_owned(),
            ..member("ann", 4, "a")
        }));
        let (listed, _) = (env.state).select_sessions(&selection, 0..LogIndex::MAX, 10, env.now);
        let listed = Vec::from_iter(listed.iter().map(|session| session.id.0[0]));
        assert_eq!(listed, revoked, "{selection:?}");
        let outcome = env.operate(revocation(selection.clone()));
        assert_eq!(outcome, Outcome::Count(revoked.len() as u64));
        let ended: Vec<_> = (1..=4).filter(|n| !env.is_active(*n)).collect();
        assert_eq!(ended, revoked, "{selection:?}");
        env.state.assert_consistent();
    }
}

#[test]
fn operation_continues_after_a_restart_and_spares_later_logins() {
    let mut env = TestEnv::with_large_organization();
    env.operate(revocation(tagged("org")));
    let index = env.index;
    env.run(Command::Start(member("bob", 2, "org")));
    env.reload();
    assert!(env.is_active(1));
    env.finish_operations();
    assert!(!env.is_active(1) && env.is_active(2));
    let totals = &env.state.operation(index).unwrap().totals;
    assert_eq!(totals.revoked, LISTED_SESSIONS_MAX as u64 + 1);
}

#[test]
fn restored_cluster_finishes_an_operation() {
    let mut env = TestEnv::with_large_organization();
    env.operate(revocation(tagged("org")));
    env.restore(SessionRestoreMode::Resurrect);
    env.finish_operations();
    assert!(!env.is_active(1));
}

#[test]
fn session_cannot_escape_an_unfinished_operation_by_dropping_its_tag() {
    let mut env = TestEnv::with_large_organization();
    env.operate(revocation(tagged("org")));
    let outcome = env.run(Command::Patch(Patch {
        tags: Some(Vec::new()),
        revoke_old_jwts: true,
        ..patch(&env.session(1))
    }));
    assert!(matches!(
        expect_rejection(outcome),
        Rejection::SessionEnded(_)
    ));
    env.finish_operations();
}

#[test]
fn session_that_gains_the_tag_later_is_not_selected() {
    let mut env = TestEnv::with_large_organization();
    let bob = env.start("bob", 2);
    env.operate(revocation(tagged("org")));
    env.run(Command::Patch(Patch {
        tags: Some(vec!["org".to_owned()]),
        revoke_old_jwts: true,
        ..patch(&bob)
    }));
    env.finish_operations();
    assert!(env.is_active(2));
    assert_eq!(env.operate(revocation(tagged("org"))), Outcome::Count(1));
}

#[test]
fn overlapping_changes_apply_once_each_in_log_order() {
    let mut env = TestEnv::with_large_organization();
    env.operate(claims_change("org", r#"{"a":1,"plan":"pro"}"#));
    let mut later = claims_change("org", r#"{"plan":"free"}"#);
    later.selection.user_id = Some("ann".to_owned());
    env.operate(later);
    env.finish_operations();
    let session = env.session(1);
    assert_eq!(session.claims, r#"{"a":1,"plan":"free"}"#);
    assert_eq!(session.version, 3);
}

#[test]
fn update_based_on_claims_from_before_a_change_conflicts() {
    let mut env = TestEnv::with_large_organization();
    let old = env.session(1);
    env.operate(claims_change("org", r#"{"plan":"free"}"#));
    let outcome = env.run(Command::Patch(Patch {
        claims: Some(r#"{"plan":"pro"}"#.to_owned()),
        ..patch(&old)
    }));
    assert_eq!(expect_rejection(outcome), Rejection::VersionConflict(2));
    assert_eq!(env.session(1).claims, r#"{"plan":"free"}"#);
    env.finish_operations();
}

#[test]
fn change_lowers_limits_and_revokes_sessions_that_are_past_them() {
    let mut env = TestEnv::at_newest_level();
    env.run(Command::Start(member("ann", 1, "org")));
    env.advance(20 * MINUTE);
    env.run(Command::Start(member("bob", 2, "org")));
    for max_age_ms in [Some(10 * MINUTE), Some(DAY)] {
        let limits = SessionLimits {
            max_age_ms,
            ..SessionLimits::default()
        };
        env.operate(change("org", None, limits));
        assert!(!env.is_active(1));
        assert_eq!(env.session(2).expires_at, env.now.plus_ms(10 * MINUTE));
        assert_eq!(env.session(2).changed_at, env.index);
    }
    env.state.assert_consistent();
}

fn half_of_the_claims(name: &str) -> String {
    format!(r#"{{"{name}":"{}"}}"#, "x".repeat(CLAIMS_MAX_BYTES / 2))
}

#[test]
fn session_whose_claims_do_not_fit_is_revoked_only_in_old_entries() {
    for (level, is_kept) in [(27, false), (28, true)] {
        let mut env = TestEnv::new();
        env.run(Command::RaiseLevel(level));
        env.run(Command::Start(Start {
            claims: half_of_the_claims("a"),
            ..member("ann", 1, "org")
        }));
        env.run(Command::Start(member("bob", 2, "org")));
        env.operate(claims_change("org", &half_of_the_claims("b")));
        assert!(env.is_active(1) == is_kept && env.is_active(2));
        let totals = &env.state.operation(env.index).unwrap().totals;
        assert_eq!((totals.changed, totals.too_large), (1, is_kept.into()));
    }
}

#[test]
fn change_fails_or_waits_while_the_cluster_is_full() {
    let mut env = TestEnv::with_large_organization();
    env.operate(claims_change("org", r#"{"a":1}"#));
    let unfinished = env.index;
    // The state of a small node may use a sixteenth of its memory.
    env.run(Command::SetMemory(16 * env.state.memory_bytes()));
    expect_rejection(env.operate(claims_change("org", r#"{"b":1}"#)));
    assert_eq!(
        env.run(Command::ContinueOperation(unfinished)),
        Outcome::Count(0)
    );
    assert_eq!(env.session(1).claims, "{}");
    let removal = Operation {
        selection: of_user("user-0"),
        ..claims_change("", r#"{"a":null}"#)
    };
    assert_eq!(env.operate(removal), Outcome::Count(1));
    env.run(Command::SetMemory(1 << 40));
    env.finish_operations();
    assert_eq!(env.session(1).claims, r#"{"a":1}"#);
    assert_eq!(env.state.operation(unfinished).unwrap().totals.revoked, 0);
}

fn started_at(time: Timestamp) -> Option<RequestGuard> {
    guard(1, 0).map(|guard| RequestGuard {
        started_at: Some(time),
        ..guard
    })
}

#[test]
fn login_and_update_include_exactly_the_changes_since_their_request_began() {
    let mut env = TestEnv::at_newest_level();
    env.run(Command::Start(member("ann", 1, "org")));
    env.operate(claims_change("org", r#"{"early":true}"#));
    env.advance(SECOND);
    let request = started_at(env.now);
    env.operate(claims_change("org", r#"{"plan":"pro","role":null}"#));
    env.operate(claims_change("other", r#"{"other":true}"#));
    let limits = SessionLimits {
        idle_timeout_ms: Some(20 * MINUTE),
        max_age_ms: Some(DAY),
    };
    env.operate(change("org", Some(r#"{"plan":"free"}"#), limits));
    let mut others = claims_change("org", r#"{"new":1}"#);
    others.selection.except_session_id = Some(id(1));
    env.operate(others);

    let claims = r#"{"plan":"max","role":"admin"}"#.to_owned();
    env.run(Command::Start(Start {
        claims: claims.clone(),
        request,
        ..member("bob", 2, "org")
    }));
    let login = env.session(2);
    assert_eq!(login.claims, r#"{"new":1,"plan":"free"}"#);
    assert_eq!(
        (login.idle_timeout_ms, login.limits.max_age_ms),
        (limits.idle_timeout_ms, limits.max_age_ms)
    );
    env.run(Command::Patch(Patch {
        claims: Some(claims),
        request,
        ..patch(&env.session(1))
    }));
    assert_eq!(env.session(1).claims, r#"{"plan":"free"}"#);
    assert_eq!(env.session(1).changed_at, env.index);
    env.state.assert_consistent();
}

#[test]
fn write_is_rejected_if_an_overlapping_change_does_not_fit() {
    let mut env = TestEnv::at_newest_level();
    let request = started_at(env.now);
    env.operate(claims_change("org", &half_of_the_claims("b")));
    let login = Start {
        claims: half_of_the_claims("a"),
        request,
        ..member("ann", 1, "org")
    };
    assert_eq!(
        expect_rejection(env.run(Command::Start(login))),
        Rejection::ClaimsTooLarge
    );
}

#[test]
fn later_change_or_old_cutoff_does_not_hide_a_revocation() {
    let mut env = TestEnv::at_newest_level();
    let began = env.now;
    env.advance(SECOND);
    env.operate(revocation(of_user("ann")));
    let revoked_at = env.now;
    env.advance(SECOND);
    env.run(revoke(Selector::IssuedBefore(Timestamp(1))));
    let mut rejection = |request| {
        let overlap = match expect_rejection(env.run(Command::Start(Start {
            request,
            ..member("ann", 1, "org")
        }))) {
            Rejection::Superseded(overlap) => overlap,
            other => panic!("expected an overlap, got {other:?}"),
        };
        env.operate(claims_change("org", r#"{"a":1}"#));
        (overlap.at, overlap.is_change)
    };
    assert_eq!(rejection(guard(1, 0)), (revoked_at, false));
    assert!(rejection(guard(1, 0)).1);
    assert_eq!(rejection(started_at(began)), (revoked_at, false));
}

#[test]
fn login_counts_as_issued_when_its_request_began() {
    let mut env = TestEnv::at_newest_level();
    let before = env.now;
    env.advance(SECOND);
    let cutoff = env.now;
    env.advance(SECOND);
    env.run(revoke(Selector::IssuedBefore(cutoff)));
    let index = env.index;
    env.reload();
    let mut log_in = |login, request| env.run(Command::Start(Start { request, ..login }));
    assert_eq!(
        superseded_by(log_in(start("ann", 1), started_at(before))),
        index
    );
    let visitor = Start {
        user_id: None,
        ..start("", 2)
    };
    for outcome in [
        log_in(start("ann", 1), started_at(cutoff.plus_ms(1))),
        log_in(visitor, guard(1, 0)),
    ] {
        assert!(matches!(outcome, Outcome::Session(_)), "{outcome:?}");
    }
}

#[test]
fn change_does_not_stop_a_step_up_or_a_token_replacement() {
    let mut env = TestEnv::at_newest_level();
    env.run(Command::Start(member("sam", 1, "org")));
    env.operate(claims_change("org", r#"{"plan":"free"}"#));
    let factor = Factor {
        method: "otp".to_owned(),
        at: env.now,
    };
    env.run(Command::Patch(Patch {
        token: Some(token(8)),
        add_factor: Some(factor),
        request: guard(1, 0),
        ..patch(&env.session(1))
    }));
    assert_eq!(env.session(1).token, token(8));
    env.operate(replace_token(1, 9, guard(2, 0)));
    assert_eq!(env.session(1).token, token(9));
    assert_eq!(env.session(1).claims, r#"{"plan":"free"}"#);
}

#[test]
fn login_can_confine_its_limit_to_a_tag_in_its_own_application() {
    let mut env = TestEnv::at_newest_level();
    env.run(Command::Start(member("ann", 1, "employer")));
    env.run(Command::Start(Start {
        client_id: "blog".to_owned(),
        ..member("ann", 2, "trial")
    }));
    env.run(Command::Start(member("ann", 3, "trial")));
    env.run(Command::Start(Start {
        sessions_per_user_max: Some(1),
        sessions_per_user_tag: Some("trial".to_owned()),
        ..member("ann", 4, "trial")
    }));
    assert_eq!(
        [1, 2, 3, 4].map(|n| env.is_active(n)),
        [true, true, false, true]
    );
}

#[test]
fn write_cannot_overtake_another_requests_operation() {
    for selection in [tagged("org"), of_user("ann")] {
        let mut env = TestEnv::at_newest_level();
        env.operate(Operation {
            request: guard(9, 0),
            ..revocation(selection)
        });
        let index = env.index;
        env.reload();
        let mut log_in = |login: Start, request| {
            let login = Start { request, ..login };
            env.run(Command::Start(login))
        };
        for after in [0, index - 1] {
            let outcome = log_in(member("ann", 1, "org"), guard(1, after));
            assert_eq!(superseded_by(outcome), index);
        }
        for (login, request) in [
            (member("ann", 1, "org"), guard(1, index)),
            (member("ann", 2, "org"), guard(9, 0)),
            (member("ann", 3, "org"), None),
            (member("bob", 4, "other"), guard(1, 0)),
        ] {
            assert!(matches!(log_in(login, request), Outcome::Session(_)));
        }
    }
}

#[test]
fn update_is_checked_with_its_new_tags() {
    let mut env = TestEnv::at_newest_level();
    let session = env.start("ann", 1);
    env.operate(claims_change("org", r#"{"plan":"free"}"#));
    let index = env.index;
    let outcome = env.run(Command::Patch(Patch {
        tags: Some(vec!["org".to_owned()]),
        revoke_old_jwts: true,
        request: guard(1, 0),
        ..patch(&session)
    }));
    assert_eq!(superseded_by(outcome), index);
    assert_eq!(env.session(1), session);
}

#[test]
fn operations_are_retained_for_as_long_as_a_request_lasts() {
    let mut env = TestEnv::at_newest_level();
    env.operate(revocation(tagged("org")));
    let index = env.index;
    for (ms, is_retained) in [(REQUEST_DURATION_MAX_MS, true), (1, false)] {
        env.advance(ms);
        env.delete_expired();
        assert_eq!(env.state.operation(index).is_some(), is_retained);
    }
    env.state.assert_consistent();
}

#[test]
fn limits_on_operations_never_block_revoking_a_user() {
    let mut env = TestEnv::with_large_organization();
    for _ in 0..UNFINISHED_OPERATIONS_MAX {
        env.operate(claims_change("org", r#"{"a":1}"#));
    }
    assert_eq!(
        expect_rejection(env.operate(claims_change("org", r#"{"a":2}"#))),
        Rejection::Overloaded(StateLimit::Operations)
    );
    for _ in 0..OPERATIONS_MAX {
        env.operate(revocation(of_user("bob")));
    }
    assert_eq!(env.operate(revocation(of_user("ann"))), Outcome::Count(1));
    assert_eq!(env.state.tables.operations.len(), OPERATIONS_MAX);
    env.finish_operations();
}

fn replace_token(kept: u8, new: u8, request: Option<RequestGuard>) -> Operation {
    Operation {
        request,
        replacement: Some(TokenReplacement {
            token: token(new),
            expected: None,
        }),
        ..revocation(Selection {
            except_session_id: Some(id(kept)),
            ..of_user("sam")
        })
    }
}

#[test]
fn replacing_a_token_ends_earlier_jwts_and_impersonations() {
    for is_step_up in [true, false] {
        let mut env = TestEnv::at_newest_level();
        let session = env.start("sam", 1);
        env.run(impersonate(2, 1));
        let result = env.apply(if is_step_up {
            Command::Patch(Patch {
                token: Some(token(9)),
                add_factor: Some(Factor {
                    method: "otp".to_owned(),
                    at: env.now,
                }),
                ..patch(&session)
            })
        } else {
            Command::StartOperation(Box::new(replace_token(1, 9, None)))
        });
        let session = env.session(1);
        assert_eq!(session.token, token(9));
        assert_eq!(
            [session.changed_at, session.token_replaced_at],
            [env.index; 2]
        );
        assert!(env.is_active(1) && !env.is_active(2));
        let revocations = published_revocations(&result);
        let is_change = |revocation: &Revocation| revocation.scope.variant() == "Change";
        assert!(revocations.iter().any(is_change));
        env.state.assert_consistent();
    }
}

#[test]
fn copied_token_cannot_win_a_race_to_replace_itself() {
    let mut env = TestEnv::at_newest_level();
    env.start("sam", 1);
    env.operate(replace_token(1, 8, guard(1, 0)));
    let index = env.index;
    env.start("sam", 2);
    let outcome = env.operate(replace_token(1, 9, guard(2, 0)));
    assert_eq!(superseded_by(outcome), index);
    assert_eq!(env.session(1).token, token(8));
    assert!(env.is_active(2), "a rejected replacement revokes nothing");
}

#[test]
fn entries_from_before_operations_replay_unchanged() {
    let mut env = TestEnv::new();
    env.run(Command::RaiseLevel(26));
    let session = env.start("sam", 1);
    env.run(impersonate(2, 1));
    let result = env.apply(Command::Patch(Patch {
        token: Some(token(9)),
        ..patch(&session)
    }));
    assert_eq!(published_revocations(&result), []);
    assert!(env.is_active(2));
}

#[test]
fn later_batches_are_small_unless_the_operation_is_behind_schedule() {
    let mut env = TestEnv::at_newest_level();
    for number in 1..=800_usize {
        let mut login = member(&format!("user-{number}"), 0, "org");
        login.session_id.0[..8].copy_from_slice(&number.to_be_bytes());
        login.token.0[..8].copy_from_slice(&number.to_be_bytes());
        env.run(Command::Start(login));
    }
    env.operate(revocation(tagged("org")));
    let (index, started) = (env.state.last_applied(), env.now);
    for (elapsed_ms, size) in [(10, 50), (80, 100), (1_000, 250)] {
        env.now = started.plus_ms(elapsed_ms);
        assert_eq!(
            env.run(Command::ContinueOperation(index)),
            Outcome::Count(size)
        );
    }
}
