//! The descriptions of commands that a recovery drops.

use crate::tests::stored::transactions::end_session;
use crate::tests::*;
use curfew_model::command::{ResetRoot, Transaction};

#[test]
fn describes_revocation_for_every_selector() {
    let mut env = TestEnv::at_newest_level();
    let session = env.start("ann", 1);
    let expected = [format!("revocation of session {} of user ann", id(1))];
    let describe = |command| env.state.describe_revocations(&command);
    for selector in [
        Selector::SessionId(id(1)),
        Selector::Token(token(1)),
        Selector::Listed(vec![session.rev, session.rev + 1]),
    ] {
        assert_eq!(describe(revoke(selector)), expected);
    }
    assert_eq!(
        describe(revoke_user("ann", Some(1))),
        [format!(
            "revocation of all sessions of user ann, except {}",
            id(1)
        )]
    );
    assert_eq!(
        describe(revoke(Selector::IssuedBefore(env.now))),
        [format!(
            "revocation of all sessions issued before {}",
            env.now
        )]
    );
    let root_key = SecretHash([1; 32]);
    assert_eq!(
        describe(Command::ResetRoot(ResetRoot { root_key })),
        ["reset of the root API key"]
    );
}

#[test]
fn describes_only_patches_that_revoke_credentials() {
    let mut env = TestEnv::at_newest_level();
    let session = env.start("ann", 1);
    let count = |revoke_old_jwts, token| {
        let patch = Command::Patch(Patch {
            revoke_old_jwts,
            token,
            ..patch(&session)
        });
        env.state.describe_revocations(&patch).len()
    };
    assert_eq!(count(false, None), 0);
    assert_eq!((count(true, None), count(false, Some(token(2)))), (1, 1));
}

#[test]
fn describes_deletions_and_logouts_in_transaction() {
    let mut env = TestEnv::at_newest_level();
    for key in 1..=4 {
        env.run(env.build_write(key, &format!("user-{key}")).into());
    }
    env.revoke_key(4);
    let logout = env.build_write(2, "");
    let save = env.build_write(3, "user-3");
    let read_set = Vec::new();
    let writes = vec![end_session(1), logout, save, end_session(4), end_session(5)];
    let transaction = Command::Transaction(Transaction {
        read_set,
        writes,
        rebasable: None,
    });
    let expected = [1, 2].map(|key| {
        let id = env.state.session_by_token(&token(key)).unwrap().id;
        format!("revocation of the stored session {id} of user user-{key}")
    });
    assert_eq!(env.state.describe_revocations(&transaction), expected);
}
