//! Re-encrypting the private keys with a new cluster secret.

use crate::tests::*;
use curfew_model::command::RewrapSigningKeys;
use curfew_model::domain::{Alg, SigningKeyRecord, SigningKeyState, WrappedSigningKey};

fn wrapped_key(secret: u8) -> WrappedSigningKey {
    WrappedSigningKey {
        secret_id: [secret; 8],
        nonce: [secret; 12],
        ciphertext: vec![secret],
    }
}

fn key(kid: &str, state: SigningKeyState) -> SigningKeyRecord {
    SigningKeyRecord {
        kid: kid.to_owned(),
        alg: Alg::Es256,
        state,
        created_at: Timestamp(DAY),
        signs_from: None,
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: 300,
        public: vec![4],
        wrapped: wrapped_key(1),
    }
}

fn setup() -> TestEnv {
    let mut env = TestEnv::uninitialized();
    let Command::Init(init) = init(Policy::default()) else {
        panic!("expected an Init command")
    };
    let keys = vec![
        key("old", SigningKeyState::Verifying),
        key("now", SigningKeyState::Signing),
        key("next", SigningKeyState::Next),
    ];
    assert_eq!(
        env.run(Command::Init(Init {
            keyring: Keyring {
                generation: 7,
                keys
            },
            ..init
        })),
        Outcome::Done
    );
    env
}

fn rewrap(generation: u64, kids: &[&str]) -> Command {
    Command::RewrapSigningKeys(RewrapSigningKeys {
        generation,
        wrapped: kids
            .iter()
            .map(|kid| ((*kid).to_owned(), wrapped_key(2)))
            .collect(),
    })
}

#[test]
fn rewrap_changes_only_the_encryption() {
    let mut env = setup();
    let before = env.state.keyring().clone();
    let result = env.apply(rewrap(7, &["now", "next"]));
    assert_eq!(
        (result.outcome, result.events),
        (Outcome::Done, vec![Event::SigningKeysRewrapped])
    );
    let after = env.state.keyring().clone();
    let expected = before.keys.iter().map(|key| {
        let is_rewrapped = !matches!(key.state, SigningKeyState::Verifying);
        SigningKeyRecord {
            wrapped: wrapped_key(if is_rewrapped { 2 } else { 1 }),
            ..key.clone()
        }
    });
    assert_eq!((after.generation, &after.keys), (8, &expected.collect()));
}

/// Rewrapping a stale keyring could restore a key that has since been removed.
#[test]
fn rewrap_of_mismatched_keyring_is_rejected() {
    let mut env = setup();
    let before = env.state.keyring().clone();
    for (command, rejection) in [
        (rewrap(6, &["now"]), Rejection::KeyringChanged(7)),
        (rewrap(8, &["now"]), Rejection::KeyringChanged(7)),
        (rewrap(7, &["now", "gone"]), Rejection::UnknownSigningKey),
    ] {
        let result = env.apply(command);
        assert_eq!(
            (result.outcome, result.events),
            (Outcome::Rejected(rejection), vec![])
        );
        assert_eq!(*env.state.keyring(), before);
    }
    assert_eq!(env.run(rewrap(7, &["now"])), Outcome::Done);
    assert_eq!(
        env.run(rewrap(7, &["now"])),
        Outcome::Rejected(Rejection::KeyringChanged(8)),
        "only one concurrent rewrap succeeds"
    );
}
