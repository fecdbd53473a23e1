//! Session search queries.

use crate::tests::*;
use curfew_model::command::ImpersonationRequest;

#[test]
fn encoded_fields_match_decoded_session() {
    let mut env = TestEnv::new();
    let attributes = format!(r#"{{"place":"{}"}}"#, "ü".repeat(300));
    let actor = ImpersonationRequest {
        session_id: id(1),
        reason: "ticket".to_owned(),
    };
    for start in [
        Start {
            attributes: attributes.clone(),
            ..start("Änn", 1)
        },
        Start {
            user_id: None,
            idle_timeout_ms: Some(MINUTE),
            ..start("", 2)
        },
        Start {
            actor: Some(actor),
            attributes,
            ..start(&"b".repeat(255), 3)
        },
    ] {
        env.run(Command::Start(start));
    }
    let rows: Vec<_> = env.state.encoded_sessions(LogIndex::MAX).collect();
    assert_eq!(rows.len(), 3);
    for (row, session) in rows.into_iter().zip([3, 2, 1].map(|n| env.session(n))) {
        assert_eq!(
            (row.rev, row.user(), row.client_id(), row.attributes()),
            (
                session.rev,
                session.user(),
                &*session.client_id,
                &*session.attributes
            )
        );
    }
}

#[test]
fn counts_active_and_ended_sessions_per_user() {
    let mut env = TestEnv::new();
    let counts = |env: &TestEnv| {
        let counts = env.state.count_user_sessions("ann", env.now);
        (counts.active, counts.ended)
    };
    env.start("ann", 1);
    env.start("ann", 2);
    env.revoke_user("ann", Some(1));
    env.start("ann", 3);
    assert_eq!(counts(&env), (2, 1));

    // Exceed `DECODE_MAX`, so that the counts come from the indexes.
    (4..=20).for_each(|n| drop(env.start("ann", n)));
    (4..=10).for_each(|n| drop(env.run(revoke(Selector::SessionId(id(n))))));
    assert_eq!(counts(&env), (12, 8));
}
