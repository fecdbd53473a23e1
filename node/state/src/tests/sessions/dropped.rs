//! The descriptions of commands that a recovery drops.

use crate::tests::stored::transactions::end;
use crate::tests::*;
use curfew_model::command::{ResetRoot, Transaction};

#[test]
fn every_selector_names_what_it_ends() {
    let mut world = World::newest();
    let session = world.start("ann", 1);
    let named = [format!("revocation of session {} of user ann", id(1))];
    let describe = |command| world.state.describe_revocations(&command);
    for selector in [
        Selector::SessionId(id(1)),
        Selector::Token(token(1)),
        Selector::Listed(vec![session.rev, session.rev + 1]),
    ] {
        assert_eq!(describe(revoke(selector)), named);
    }
    assert_eq!(
        describe(revoke_user("ann", Some(1))),
        [format!(
            "revocation of all sessions of user ann, except {}",
            id(1)
        )]
    );
    assert_eq!(
        describe(revoke(Selector::IssuedBefore(world.now))),
        [format!(
            "revocation of all sessions issued before {}",
            world.now
        )]
    );
    let root_key = SecretHash([1; 32]);
    assert_eq!(
        describe(Command::ResetRoot(ResetRoot { root_key })),
        ["reset of the root API key"]
    );
}

#[test]
fn only_changes_that_end_credentials_are_named() {
    let mut world = World::newest();
    let session = world.start("ann", 1);
    let count = |at_once, token| {
        let patch = Command::Patch(Patch {
            at_once,
            token,
            ..patch(&session)
        });
        world.state.describe_revocations(&patch).len()
    };
    assert_eq!(count(false, None), 0);
    assert_eq!((count(true, None), count(false, Some(token(2)))), (1, 1));
}

#[test]
fn transaction_names_its_deletions_and_logouts() {
    let mut world = World::newest();
    for key in 1..=4 {
        world.run(world.write_of(key, &format!("user-{key}")).into());
    }
    world.revoke_key(4);
    let (logout, save) = (world.write_of(2, ""), world.write_of(3, "user-3"));
    let (read, writes) = (Vec::new(), vec![end(1), logout, save, end(4), end(5)]);
    let transaction = Command::Transaction(Transaction { read, writes });
    let expected = [1, 2].map(|key| {
        let id = world.state.session_by_token(&token(key)).unwrap().id;
        format!("revocation of the stored session {id} of user user-{key}")
    });
    assert_eq!(world.state.describe_revocations(&transaction), expected);
}
