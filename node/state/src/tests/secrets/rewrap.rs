//! Re-encrypting the private keys with a new cluster secret.

use crate::tests::*;
use curfew_model::command::RewrapSigningKeys;
use curfew_model::domain::{Alg, SigningKeyRecord, SigningKeyState, WrappedSigningKey};

fn under(secret: u8) -> WrappedSigningKey {
    WrappedSigningKey {
        secret_id: [secret; 8],
        nonce: [secret; 12],
        ciphertext: vec![secret],
    }
}

fn key(kid: &str, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg: Alg::Es256(()),
        state,
        created_at: Timestamp(DAY),
        signs_from: None,
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: 300,
        public: vec![4],
        wrapped: under(1),
    }
}

fn world() -> World {
    let mut world = World::unformed();
    let Command::Init(init) = init(Policy::default()) else {
        panic!("the first command")
    };
    let keys = vec![
        key("old", SigningKeyState::Verifying(())),
        key("now", SigningKeyState::Signing(())),
        key("next", SigningKeyState::Next(())),
    ];
    assert_eq!(
        world.run(Command::Init(Init {
            keyring: Keyring {
                generation: 7,
                keys
            },
            ..init
        })),
        Outcome::Done(())
    );
    world
}

fn rewrap(generation: u64, kids: &[&str]) -> Command {
    Command::RewrapSigningKeys(RewrapSigningKeys {
        generation,
        wrapped: kids
            .iter()
            .map(|kid| ((*kid).to_owned(), under(2)))
            .collect(),
    })
}

#[test]
fn rewrap_changes_only_the_encryption() {
    let mut world = world();
    let before = world.state.keyring().clone();
    let applied = world.apply(rewrap(7, &["now", "next"]));
    assert_eq!(
        (applied.outcome, applied.events),
        (Outcome::Done(()), vec![Event::SigningKeysRewrapped])
    );
    let after = world.state.keyring().clone();
    let expected = before.keys.iter().map(|key| {
        let moved = !matches!(key.state, SigningKeyState::Verifying(()));
        SigningKeyRecord {
            wrapped: under(if moved { 2 } else { 1 }),
            ..key.clone()
        }
    });
    assert_eq!((after.generation, &after.keys), (8, &expected.collect()));
}

/// Rewrapping a stale keyring could restore a key that has since been removed.
#[test]
fn rewrap_of_another_keyring_is_refused() {
    let mut world = world();
    let before = world.state.keyring().clone();
    for (command, refusal) in [
        (rewrap(6, &["now"]), Refusal::KeyringChanged(7)),
        (rewrap(8, &["now"]), Refusal::KeyringChanged(7)),
        (rewrap(7, &["now", "gone"]), Refusal::UnknownSigningKey(())),
    ] {
        let applied = world.apply(command);
        assert_eq!(
            (applied.outcome, applied.events),
            (Outcome::Refused(refusal), vec![])
        );
        assert_eq!(*world.state.keyring(), before);
    }
    assert_eq!(world.run(rewrap(7, &["now"])), Outcome::Done(()));
    assert_eq!(
        world.run(rewrap(7, &["now"])),
        Outcome::Refused(Refusal::KeyringChanged(8)),
        "two at once do it once"
    );
}
