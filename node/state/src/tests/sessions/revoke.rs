//! Revocations of single sessions and of all sessions of a user.

use crate::tests::*;
use curfew_model::command::SessionVersion;
use curfew_model::domain::{EndCause, RevocationDetails, RevocationScope, SessionScope, UserScope};

fn revoked_by_root() -> EndCause {
    EndCause::Revoked(RevocationDetails {
        by: "root".to_owned(),
        reason: Some(curfew_model::domain::EndReason::Logout),
    })
}

#[test]
fn revocation_ends_session_and_is_published_to_feed() {
    for selector in [Selector::SessionId(id(1)), Selector::Token(token(1))] {
        let mut env = TestEnv::new();
        env.start("ann", 1);
        env.advance(SECOND);
        let result = env.apply(revoke(selector));
        assert_eq!(result.outcome, Outcome::Count(1));
        let scope = RevocationScope::Session(SessionScope {
            session_id: id(1),
            user_id: "ann".to_owned(),
        });
        assert_eq!(
            published_revocations(&result),
            vec![Revocation::new(scope, Some("logout".to_owned()))]
        );
        assert_eq!(
            env.session_end(1),
            SessionEnd {
                at: env.now,
                index: env.index,
                cause: revoked_by_root()
            }
        );

        let retained = env.state.revocations_after(0, env.index, 10);
        assert_eq!(retained.len(), 1);
        assert_eq!((retained[0].index, retained[0].at), (env.index, env.now));
        assert_eq!(
            retained[0].until,
            env.now.plus_ms(env.state.revocation_retention_ms(env.now))
        );
    }
}

#[test]
fn listed_sessions_are_revoked_in_one_log_entry() {
    let mut env = TestEnv::new();
    let revs: Vec<LogIndex> = (1..=3)
        .map(|n| {
            env.start("ann", n);
            env.index
        })
        .collect();
    env.run(revoke(Selector::SessionId(id(1))));
    let result = env.apply(revoke(Selector::Listed(vec![
        revs[0], revs[1], revs[1], 9_999,
    ])));
    assert_eq!(
        (result.outcome.clone(), published_revocations(&result).len()),
        (Outcome::Count(1), 1)
    );
    assert_eq!((env.is_active(2), env.is_active(3)), (false, true));
    assert_eq!(
        env.session_end(2),
        SessionEnd {
            at: env.now,
            index: env.index,
            cause: revoked_by_root()
        }
    );
}

#[test]
fn revocation_with_wrong_version_is_rejected() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    let revoke_version = |version| {
        revoke(Selector::Version(SessionVersion {
            session_id: id(1),
            version,
        }))
    };
    assert_eq!(
        env.run(revoke_version(2)),
        Outcome::Rejected(Rejection::VersionConflict(1))
    );
    assert!(env.is_active(1));
    assert_eq!(env.run(revoke_version(1)), Outcome::Count(1));
    assert_eq!(
        env.run(revoke_version(1)),
        Outcome::Count(0),
        "already revoked"
    );
}

#[test]
fn application_sessions_are_paginated() {
    let mut env = TestEnv::new();
    for n in 1..=5 {
        let client_id = if n == 3 { "mail" } else { "shop" }.to_owned();
        env.run(Command::Start(Start {
            client_id,
            ..start("ann", n)
        }));
    }
    env.run(revoke(Selector::SessionId(id(1))));
    let mut ids = Vec::new();
    let mut from = Some(0);
    let end = env.index + 1;
    while let Some(start) = from {
        let (page, next) = env
            .state
            .list_application_sessions("shop", env.now, start..end, 2);
        assert!(page.len() <= 2);
        ids.extend(
            page.iter()
                .map(|rev| env.state.session_by_rev(*rev).unwrap().id),
        );
        from = next;
    }
    assert_eq!(ids, [id(2), id(4), id(5)]);
}

#[test]
fn revoking_unknown_or_ended_sessions_changes_nothing() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.run(Command::Start(Start {
        ttl_ms: Some(SECOND),
        ..start("bob", 2)
    }));
    env.start("eve", 3);
    env.run(revoke(Selector::SessionId(id(1))));
    env.revoke_user("eve", None);
    env.advance(SECOND);
    env.delete_expired();
    for session_id in [id(1), id(2), id(3), id(9)] {
        let result = env.apply(revoke(Selector::SessionId(session_id)));
        assert_eq!(
            (result.outcome, result.rows, result.events),
            (Outcome::Count(0), Vec::new(), Vec::new())
        );
    }
    for user in ["ann", "bob", "eve", "nobody"] {
        let result = env.revoke_user(user, None);
        assert_eq!(
            (result.outcome, result.events),
            (Outcome::Count(0), Vec::new())
        );
    }
}

#[test]
fn bulk_revocation_does_not_write_session_rows() {
    let mut env = TestEnv::new();
    for n in 1..=200 {
        env.start("ann", n);
    }
    let result = env.revoke_user("ann", None);
    assert_eq!(result.outcome, Outcome::Count(200));
    assert!(
        result.rows.len() <= 4,
        "the entry wrote {} rows",
        result.rows.len()
    );
    assert!((1..=200).all(|n| !env.is_active(n)));
    assert_eq!(
        (
            env.state.active_session_count(),
            env.state.unfinalized_session_count()
        ),
        (0, 200)
    );
}

#[test]
fn cutoff_covers_only_earlier_sessions() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.start("bob", 2);
    let result = env.revoke_user("ann", None);
    let scope = RevocationScope::User(UserScope {
        user_id: "ann".to_owned(),
        rev_below: env.index,
        except_session_id: None,
    });
    assert_eq!(
        published_revocations(&result),
        vec![Revocation::new(scope, Some("logout".to_owned()))]
    );
    env.start("ann", 3);
    assert_eq!(
        env.status(1),
        SessionStatus::Ended(SessionEnd {
            at: env.now,
            index: env.index - 1,
            cause: revoked_by_root()
        })
    );
    assert!(env.is_active(2) && env.is_active(3));
}

#[test]
fn exempt_session_stays_active_until_next_revocation() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.start("ann", 2);
    let first = env.revoke_user("ann", Some(1));
    assert_eq!(first.outcome, Outcome::Count(1));
    assert!(env.is_active(1) && !env.is_active(2));

    env.start("ann", 3);
    assert_eq!(env.revoke_user("ann", Some(3)).outcome, Outcome::Count(1));
    assert!(!env.is_active(1) && env.is_active(3));

    // Exempting an already revoked session does not revive it, and the feed omits the exemption.
    env.start("ann", 4);
    let result = env.revoke_user("ann", Some(1));
    assert_eq!(result.outcome, Outcome::Count(2));
    assert!(
        matches!(&published_revocations(&result)[0].scope, RevocationScope::User(scope) if scope.except_session_id.is_none())
    );
    assert!((1..=4).all(|n| !env.is_active(n)));
}

#[test]
fn second_revocation_does_not_overwrite_first() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.revoke_user("ann", None);
    let first = env.status(1);
    env.advance(SECOND);
    env.start("ann", 2);
    assert_eq!(env.revoke_user("ann", None).outcome, Outcome::Count(1));
    assert_eq!(env.status(1), first);
    assert_eq!(env.finalize_revocations(10), Outcome::Count(2));
    assert_eq!(SessionStatus::Ended(env.session_end(1)), first);
}

#[test]
fn exempting_another_users_session_has_no_effect() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.start("bob", 2);
    assert_eq!(env.revoke_user("ann", Some(2)).outcome, Outcome::Count(1));
    assert!(!env.is_active(1) && env.is_active(2));
}

#[test]
fn expired_session_does_not_count_as_revoked() {
    let mut env = TestEnv::new();
    env.run(Command::Start(Start {
        ttl_ms: Some(SECOND),
        ..start("ann", 1)
    }));
    env.start("ann", 2);
    env.advance(SECOND);
    let expired = env.status(1);
    assert!(matches!(expired, SessionStatus::Expired(_)));
    assert_eq!(env.revoke_user("ann", None).outcome, Outcome::Count(1));
    assert_eq!(env.status(1), expired);
    assert_eq!(env.finalize_revocations(10), Outcome::Count(2));
    assert!(matches!(env.session_end(1).cause, EndCause::Expired(_)));
    assert!(matches!(env.session_end(2).cause, EndCause::Revoked(_)));
}

#[test]
fn dry_run_count_matches_actual_revocation() {
    let mut env = TestEnv::new();
    for n in 1..=4 {
        env.start("ann", n);
    }
    env.run(revoke(Selector::SessionId(id(4))));
    let selector = Selector::User(UserSelector {
        user_id: "ann".to_owned(),
        except_session_id: Some(id(1)),
    });
    assert_eq!(env.state.count_revocable(&selector, env.now), 2);
    assert_eq!(env.revoke_user("ann", Some(1)).outcome, Outcome::Count(2));
    assert_eq!(env.state.count_revocable(&selector, env.now), 0);
    assert_eq!(
        env.state
            .count_revocable(&Selector::Token(token(1)), env.now),
        1
    );
}

#[test]
fn user_sessions_are_listed_oldest_first() {
    let mut env = TestEnv::new();
    for n in 1..=5 {
        env.start("ann", n);
    }
    env.run(revoke(Selector::SessionId(id(2))));
    let page = |active_only, after, limit| {
        let sessions = env
            .state
            .list_user_sessions("ann", active_only, env.now, after, limit);
        sessions
            .iter()
            .map(|session| session.id.0[0])
            .collect::<Vec<_>>()
    };
    assert_eq!(page(false, None, 10), [1, 2, 3, 4, 5]);
    assert_eq!(page(true, None, 3), [1, 3, 4]);
    assert_eq!(page(true, Some(env.session(4).rev), 3), [5]);
    assert_eq!(page(false, Some(env.session(1).rev), 2), [2, 3]);
    assert!(page(false, Some(LogIndex::MAX), 2).is_empty());
}

#[test]
fn list_of_active_sessions_omits_revoked_ones() {
    let mut env = TestEnv::new();
    for n in 1..=3 {
        env.start("ann", n);
    }
    env.revoke_user("ann", Some(2));
    env.start("ann", 4);
    let ids = |active_only| {
        env.state
            .list_user_sessions("ann", active_only, env.now, None, 10)
            .iter()
            .map(|session| session.id.0[0])
            .collect::<Vec<_>>()
    };
    assert_eq!(ids(true), [2, 4]);
    assert_eq!(ids(false), [1, 2, 3, 4]);
}

#[test]
fn limit_counts_records_and_stops_lists_first() {
    let mut env = TestEnv::at_newest_level();
    let revs: Vec<_> = (1..=4).map(|n| env.start("ann", n).rev).collect();
    let list = |from: usize, to: usize| revoke(Selector::Listed(revs[from..to].to_vec()));
    env.run(list(0, 2));
    env.state
        .indexes
        .usage
        .simulate_revocations(UserGroup::COMMON, crate::REVOCATIONS_MAX - 3);
    let full = Outcome::Rejected(Rejection::Overloaded(StateLimit::Revocations));
    assert_eq!(env.run(list(2, 4)), full);
    assert_eq!(env.run(list(2, 3)), Outcome::Count(1));
    assert_eq!(env.run(list(3, 4)), full);
    let application = Selector::Application(env.start("bob", 5).client_id.clone());
    assert_eq!(env.run(revoke(application)), Outcome::Count(2));
    env.start("bob", 6);
    env.advance(SECOND);
    let all = Selector::IssuedBefore(env.now);
    assert_eq!(env.run(revoke(all)), Outcome::Count(1));
}
