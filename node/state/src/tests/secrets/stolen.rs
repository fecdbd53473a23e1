//! Recovery from a compromise of the data and the cluster secret.

use crate::tests::recover::key;
use crate::tests::*;
use crate::{IdempotentEnding, Loader, Stolen};
use curfew_model::command::{CreateApiKey, CreateInvitation, RevokeExposed};
use curfew_model::domain::{ApiKeyId, Idempotency, InvitationId, SealedSecret, SigningKeyState};

const OLD_ROOT: SecretHash = SecretHash([7; 32]);
const NEW_ROOT: SecretHash = SecretHash([8; 32]);
const SECRET: [u8; 8] = [2; 8];

pub(crate) fn end_stolen(kids: [&str; 2], secret_id: [u8; 8]) -> RevokeExposed {
    let keys = vec![
        key(kids[0], SigningKeyState::Signing(())),
        key(kids[1], SigningKeyState::Next(())),
    ];
    let keyring = Keyring {
        generation: 1,
        keys,
    };
    RevokeExposed {
        secret_id,
        keyring,
        root_key: NEW_ROOT,
        keep_sessions: false,
        api_key_filler: Some(SecretHash([9; 32])),
        given_away: None,
    }
}

/// Builds an idempotent write whose response contains a secret.
pub(crate) fn showing(world: &World, command: Command, n: u8) -> Request {
    let sealed = SealedSecret {
        secret_id: [1; 8],
        nonce: [n; 12],
        ciphertext: vec![100 + n; 48],
    };
    Request {
        idempotency: Some(Idempotency {
            scope: [n; 32],
            body: [n; 32],
            sealed: Some(sealed),
        }),
        ..world.request(command)
    }
}

/// Creates a cluster with two sessions, an API key, and an invitation, whose secrets are all stored
/// in idempotency records.
fn robbed() -> World {
    let mut world = World::unformed();
    let Command::Init(plain) = init(Policy::default()) else {
        unreachable!()
    };
    let keyring = Keyring {
        generation: 1,
        keys: vec![
            key("a", SigningKeyState::Signing(())),
            key("b", SigningKeyState::Next(())),
        ],
    };
    assert_eq!(
        world.run(Command::Init(Init { keyring, ..plain })),
        Outcome::Done(())
    );
    let create = CreateApiKey {
        id: ApiKeyId([1; 12]),
        name: "billing".to_owned(),
        application: "billing".to_owned(),
        scopes: 1,
        hash: SecretHash([3; 32]),
        expires_at: None,
        by: "root".to_owned(),
    };
    let invite = CreateInvitation {
        id: InvitationId([1; 12]),
        hash: SecretHash([4; 32]),
        uses: 1,
        life_ms: HOUR,
        by: "root".to_owned(),
    };
    let commands = [
        Command::Start(start("ann", 1)),
        Command::Start(start("bob", 2)),
        Command::CreateApiKey(create),
        Command::CreateInvitation(invite),
    ];
    for (n, command) in (1..).zip(commands) {
        let request = showing(&world, command, n);
        assert!(!matches!(
            world.apply_request(request).outcome,
            Outcome::Refused(_)
        ));
    }
    world
}

fn sealed(world: &World, n: u8) -> Option<SealedSecret> {
    let name = Idempotency {
        scope: [n; 32],
        body: [n; 32],
        sealed: None,
    };
    match world.state.done_before(&name, world.now) {
        Some(IdempotentEnding::Same(replayed)) => replayed.sealed,
        other => panic!("the write is forgotten: {other:?}"),
    }
}

#[test]
fn everything_that_a_thief_can_use_ends() {
    let mut world = robbed();
    assert!(sealed(&world, 1).is_some());
    assert_eq!(
        world.run(Command::RevokeExposed(end_stolen(["c", "d"], SECRET))),
        Outcome::Done(())
    );
    let state = &world.state;
    assert!(!world.is_active(1) && !world.is_active(2));
    assert_eq!(state.root_key(), Some(&NEW_ROOT));
    assert!(
        !state.still_opens(&OLD_ROOT, world.now)
            && !state.still_opens(&SecretHash([3; 32]), world.now)
    );
    assert_eq!(state.invitations().count(), 0);
    assert!((1..=4).all(|n| sealed(&world, n).is_none()));
    let keys: Vec<_> = state
        .keyring()
        .keys
        .iter()
        .map(|key| {
            (
                &*key.kid,
                key.state.name(),
                key.wrapped.ciphertext.is_empty(),
            )
        })
        .collect();
    assert_eq!(
        keys,
        [
            ("a", "withdrawn", true),
            ("b", "withdrawn", true),
            ("c", "signing", false),
            ("d", "next", false)
        ]
    );
    let ended = state.stolen_ended().expect("it was done");
    assert_eq!(
        (ended.index, ended.ended),
        (
            world.index,
            Stolen {
                signing_keys: 2,
                sessions: 2,
                api_keys: 1,
                invitations: 1
            }
        )
    );
    assert_eq!(
        state
            .api_keys_without_secret()
            .map(|key| &*key.name)
            .collect::<Vec<_>>(),
        ["billing"]
    );
}

#[test]
fn sessions_and_api_keys_can_be_kept() {
    let mut world = robbed();
    let applied = world.apply(Command::RevokeExposed(RevokeExposed {
        keep_sessions: true,
        api_key_filler: None,
        ..end_stolen(["c", "d"], SECRET)
    }));
    assert!(
        reported(&applied)
            .iter()
            .all(|it| matches!(it.scope, curfew_model::domain::RevocationScope::Key(_)))
            && reported(&applied).len() == 2
    );
    assert!(
        world.is_active(1)
            && world.is_active(2)
            && world.state.still_opens(&SecretHash([3; 32]), world.now)
    );
    assert!(!world.state.still_opens(&OLD_ROOT, world.now) && !world.state.keyring().verifies("a"));
    assert_eq!(world.state.api_keys_without_secret().count(), 0);
}

#[test]
fn second_run_for_the_same_secret_changes_nothing() {
    let mut world = robbed();
    world.run(Command::RevokeExposed(end_stolen(["c", "d"], SECRET)));
    world.start("ann", 3);
    let again = RevokeExposed {
        root_key: SecretHash([5; 32]),
        ..end_stolen(["e", "f"], SECRET)
    };
    assert_eq!(
        world.run(Command::RevokeExposed(again.clone())),
        Outcome::Done(())
    );
    assert!(
        world.is_active(3)
            && world.state.keyring().verifies("c")
            && world.state.root_key() == Some(&NEW_ROOT)
    );
    assert_eq!(
        world.run(Command::RevokeExposed(RevokeExposed {
            secret_id: [3; 8],
            ..again
        })),
        Outcome::Done(())
    );
    assert!(!world.is_active(3) && !world.state.keyring().verifies("c"));
    assert!(
        !world.state.still_opens(&SecretHash([3; 32]), world.now),
        "the hash of a stolen API key never comes back"
    );
}

#[test]
fn known_signing_key_is_refused() {
    let mut world = robbed();
    assert_eq!(
        refused(world.run(Command::RevokeExposed(end_stolen(["a", "d"], SECRET)))),
        Refusal::Taken(())
    );
    assert!(world.is_active(1) && world.state.stolen_ended().is_none());
}

#[test]
fn shown_secrets_are_deleted_in_steps() {
    let mut world = robbed();
    world.run(Command::RevokeExposed(end_stolen(["c", "d"], SECRET)));
    let later = showing(&world, Command::Start(start("eve", 5)), 5);
    world.apply_request(later);
    let shown = |row: &[u8]| {
        row.windows(48).any(|bytes| {
            (101..105).contains(&bytes[0]) && bytes.iter().all(|byte| *byte == bytes[0])
        })
    };
    let are_left = |world: &World| world.state.rows().filter(|(_, row)| shown(row)).count();
    assert_eq!(are_left(&world), 4);
    for left in [3, 2, 1, 0] {
        assert!(world.state.has_expired_records(world.now));
        world.run(Command::DeleteExpired(DeleteExpired { max: 1 }));
        assert_eq!(
            (
                are_left(&world),
                world
                    .state
                    .stolen_ended()
                    .and_then(|ended| ended.clean_from)
            ),
            (left, None)
        );
    }
    world.run(Command::DeleteExpired(DeleteExpired { max: 1 }));
    assert_eq!(
        world
            .state
            .stolen_ended()
            .and_then(|ended| ended.clean_from),
        Some(world.index)
    );
    assert!(
        !world.state.has_expired_records(world.now) && sealed(&world, 5).is_some(),
        "what was shown afterwards stays"
    );
    let mut loader = Loader::new();
    world
        .state
        .rows()
        .for_each(|(key, value)| loader.row(&key, &value).expect("a row"));
    assert_eq!(
        loader.finish(world.index).expect("a state").digest(),
        world.state.digest()
    );
}
