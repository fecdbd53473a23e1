//! Recovery from a compromise of the data and the cluster secret.

use crate::tests::clock_recovery::key;
use crate::tests::*;
use crate::{ExposedCredentials, IdempotencyMatch, Loader};
use curfew_model::command::{CreateApiKey, CreateInvitation, RevokeExposed};
use curfew_model::domain::{ApiKeyId, Idempotency, InvitationId, SealedSecret, SigningKeyState};

const OLD_ROOT: SecretHash = SecretHash([7; 32]);
const NEW_ROOT: SecretHash = SecretHash([8; 32]);
const SECRET: [u8; 8] = [2; 8];

pub(crate) fn revoke_exposed(kids: [&str; 2], secret_id: [u8; 8]) -> RevokeExposed {
    let keys = vec![
        key(kids[0], SigningKeyState::Signing),
        key(kids[1], SigningKeyState::Next),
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
        api_key_hash_seed: Some(SecretHash([9; 32])),
        exposed: None,
    }
}

/// Builds an idempotent write whose response contains a secret.
pub(crate) fn request_with_secret(env: &TestEnv, command: Command, n: u8) -> Request {
    let sealed = SealedSecret {
        secret_id: [1; 8],
        nonce: [n; 12],
        ciphertext: vec![100 + n; 48],
    };
    Request {
        idempotency: Some(Idempotency {
            application: String::new(),
            scope: [n; 32],
            body: [n; 32],
            sealed: Some(sealed),
        }),
        ..env.request(command)
    }
}

/// Creates a cluster with two sessions, an API key, and an invitation, whose secrets are all stored
/// in idempotency records.
fn compromised_cluster() -> TestEnv {
    let mut env = TestEnv::uninitialized();
    let Command::Init(defaults) = init(Policy::default()) else {
        unreachable!()
    };
    let keyring = Keyring {
        generation: 1,
        keys: vec![
            key("a", SigningKeyState::Signing),
            key("b", SigningKeyState::Next),
        ],
    };
    assert_eq!(
        env.run(Command::Init(Init {
            keyring,
            ..defaults
        })),
        Outcome::Done
    );
    let create = CreateApiKey {
        id: ApiKeyId([1; 12]),
        name: "billing".to_owned(),
        application: "billing".to_owned(),
        scopes: 1,
        hash: SecretHash([3; 32]),
        expires_at: None,
        created_by: "root".to_owned(),
    };
    let invite = CreateInvitation {
        id: InvitationId([1; 12]),
        hash: SecretHash([4; 32]),
        uses: 1,
        ttl_ms: HOUR,
        created_by: "root".to_owned(),
    };
    let commands = [
        Command::Start(start("ann", 1)),
        Command::Start(start("bob", 2)),
        Command::CreateApiKey(create),
        Command::CreateInvitation(invite),
    ];
    for (n, command) in (1..).zip(commands) {
        let request = request_with_secret(&env, command, n);
        assert!(!matches!(
            env.apply_request(request).outcome,
            Outcome::Rejected(_)
        ));
    }
    env
}

fn replayed_secret(env: &TestEnv, n: u8) -> Option<SealedSecret> {
    let idempotency = Idempotency {
        application: String::new(),
        scope: [n; 32],
        body: [n; 32],
        sealed: None,
    };
    match env.state.check_idempotency(&idempotency, env.now) {
        Some(IdempotencyMatch::Replay(replayed)) => replayed.sealed,
        other => panic!("expected a replay, got {other:?}"),
    }
}

#[test]
fn recovery_revokes_all_exposed_credentials() {
    let mut env = compromised_cluster();
    assert!(replayed_secret(&env, 1).is_some());
    assert_eq!(
        env.run(Command::RevokeExposed(revoke_exposed(["c", "d"], SECRET))),
        Outcome::Done
    );
    let state = &env.state;
    assert!(!env.is_active(1) && !env.is_active(2));
    assert_eq!(state.root_key(), Some(&NEW_ROOT));
    assert!(
        !state.is_api_key_valid(&OLD_ROOT, env.now)
            && !state.is_api_key_valid(&SecretHash([3; 32]), env.now)
    );
    assert_eq!(state.invitations().count(), 0);
    assert!((1..=4).all(|n| replayed_secret(&env, n).is_none()));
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
    let recovery = state
        .last_compromise_recovery()
        .expect("recovery should be recorded");
    assert_eq!(
        (recovery.index, recovery.revoked),
        (
            env.index,
            ExposedCredentials {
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
    let mut env = compromised_cluster();
    let result = env.apply(Command::RevokeExposed(RevokeExposed {
        keep_sessions: true,
        api_key_hash_seed: None,
        ..revoke_exposed(["c", "d"], SECRET)
    }));
    assert!(
        published_revocations(&result)
            .iter()
            .all(|revocation| matches!(
                revocation.scope,
                curfew_model::domain::RevocationScope::Key(_)
            ))
            && published_revocations(&result).len() == 2
    );
    assert!(
        env.is_active(1)
            && env.is_active(2)
            && env.state.is_api_key_valid(&SecretHash([3; 32]), env.now)
    );
    assert!(
        !env.state.is_api_key_valid(&OLD_ROOT, env.now) && !env.state.keyring().can_verify("a")
    );
    assert_eq!(env.state.api_keys_without_secret().count(), 0);
}

#[test]
fn second_recovery_with_same_secret_is_no_op() {
    let mut env = compromised_cluster();
    env.run(Command::RevokeExposed(revoke_exposed(["c", "d"], SECRET)));
    env.start("ann", 3);
    let second_recovery = RevokeExposed {
        root_key: SecretHash([5; 32]),
        ..revoke_exposed(["e", "f"], SECRET)
    };
    assert_eq!(
        env.run(Command::RevokeExposed(second_recovery.clone())),
        Outcome::Done
    );
    assert!(
        env.is_active(3)
            && env.state.keyring().can_verify("c")
            && env.state.root_key() == Some(&NEW_ROOT)
    );
    assert_eq!(
        env.run(Command::RevokeExposed(RevokeExposed {
            secret_id: [3; 8],
            ..second_recovery
        })),
        Outcome::Done
    );
    assert!(!env.is_active(3) && !env.state.keyring().can_verify("c"));
    assert!(
        !env.state.is_api_key_valid(&SecretHash([3; 32]), env.now),
        "a compromised API key must never become valid again"
    );
}

#[test]
fn recovery_with_existing_signing_key_is_rejected() {
    let mut env = compromised_cluster();
    assert_eq!(
        expect_rejection(env.run(Command::RevokeExposed(revoke_exposed(["a", "d"], SECRET)))),
        Rejection::AlreadyInUse
    );
    assert!(env.is_active(1) && env.state.last_compromise_recovery().is_none());
}

#[test]
fn compromised_secrets_are_purged_incrementally() {
    let mut env = compromised_cluster();
    env.run(Command::RevokeExposed(revoke_exposed(["c", "d"], SECRET)));
    let later_request = request_with_secret(&env, Command::Start(start("eve", 5)), 5);
    env.apply_request(later_request);
    let contains_secret = |row: &[u8]| {
        row.windows(48).any(|bytes| {
            (101..105).contains(&bytes[0]) && bytes.iter().all(|byte| *byte == bytes[0])
        })
    };
    let count_secrets = |env: &TestEnv| {
        env.state
            .rows()
            .filter(|(_, row)| contains_secret(row))
            .count()
    };
    assert_eq!(count_secrets(&env), 4);
    for remaining in [3, 2, 1, 0] {
        assert!(env.state.has_expired_records(env.now));
        env.run(Command::DeleteExpired(DeleteExpired { max: 1 }));
        assert_eq!(
            (
                count_secrets(&env),
                env.state
                    .last_compromise_recovery()
                    .and_then(|recovery| recovery.clean_from)
            ),
            (remaining, None)
        );
    }
    env.run(Command::DeleteExpired(DeleteExpired { max: 1 }));
    assert_eq!(
        env.state
            .last_compromise_recovery()
            .and_then(|recovery| recovery.clean_from),
        Some(env.index)
    );
    assert!(
        !env.state.has_expired_records(env.now) && replayed_secret(&env, 5).is_some(),
        "secrets issued after the recovery are retained"
    );
    let mut loader = Loader::new();
    env.state
        .rows()
        .for_each(|(key, value)| loader.add_row(&key, &value).expect("a row"));
    assert_eq!(
        loader.finish(env.index).expect("a state").digest(),
        env.state.digest()
    );
}
