//! The API key lifecycle.

use crate::tests::*;
use crate::{
    API_KEY_OVERLAP_MAX_MS, API_KEY_USAGE_INTERVAL_MS, API_KEYS_MAX, EXPIRED_API_KEY_RETENTION_MS,
    LoadError, Loader,
};
use curfew_model::command::{
    Configure, CreateApiKey, Declare, NoteApiKeys, RevokeApiKey, RotateApiKey, SecretEnd, Step,
};
use curfew_model::domain::{ApiKey, ApiKeyId, ApiKeyStatus, ROOT_KEY_NAME};

fn secret_hash(n: u8) -> SecretHash {
    SecretHash([100 + n; 32])
}

fn new_key(n: u8) -> CreateApiKey {
    CreateApiKey {
        id: ApiKeyId([n; 12]),
        name: format!("key-{n}"),
        application: "shop".to_owned(),
        scopes: 3,
        hash: secret_hash(n),
        expires_at: None,
        created_by: "root".to_owned(),
    }
}

fn create_key(n: u8) -> Command {
    Command::CreateApiKey(new_key(n))
}

fn rotate_key(n: u8, new_secret: u8, overlap_ms: u64) -> Command {
    Command::RotateApiKey(RotateApiKey {
        id: ApiKeyId([n; 12]),
        hash: secret_hash(new_secret),
        overlap_ms,
    })
}

fn revoke_key(n: u8) -> Command {
    Command::RevokeApiKey(RevokeApiKey {
        id: ApiKeyId([n; 12]),
    })
}

impl TestEnv {
    fn api_key(&self, n: u8) -> &ApiKey {
        self.state
            .api_key(ApiKeyId([n; 12]))
            .expect("API key should exist")
    }

    fn is_secret_valid(&self, n: u8) -> bool {
        self.state.is_api_key_valid(&secret_hash(n), self.now)
    }

    fn record_use(&mut self, n: u8, at: Timestamp) -> Outcome {
        self.run(Command::NoteApiKeys(NoteApiKeys {
            last_used: vec![(ApiKeyId([n; 12]), at)],
        }))
    }
}

fn has_revoked_event(result: &ApplyResult, n: u8) -> bool {
    result
        .events
        .contains(&Event::ApiKeyRevoked(ApiKeyId([n; 12])))
}

#[test]
fn api_key_is_valid_until_it_is_revoked() {
    let mut env = TestEnv::new();
    assert!(!env.is_secret_valid(1));
    assert_eq!(env.run(create_key(1)), Outcome::Done);
    let api_key = env.api_key(1);
    assert_eq!(
        (
            api_key.index,
            api_key.created_at,
            api_key.scopes,
            api_key.created_by.as_str()
        ),
        (env.index, env.now, 3, "root")
    );
    assert!(
        env.is_secret_valid(1) && env.state.is_api_key_valid(&SecretHash([7; 32]), env.now),
        "the root key also remains valid"
    );
    let result = env.apply(revoke_key(1));
    assert!(result.outcome == Outcome::Done && has_revoked_event(&result, 1));
    assert!(!env.is_secret_valid(1) && env.state.api_key_by_hash(&secret_hash(1)).is_none());
    assert_eq!(
        expect_rejection(env.run(revoke_key(1))),
        Rejection::UnknownApiKey
    );
}

#[test]
fn ids_hashes_and_names_are_unique() {
    let mut env = TestEnv::new();
    env.run(create_key(1));
    let create_invalid = |env: &mut TestEnv, change: fn(&mut CreateApiKey)| {
        let mut command = new_key(2);
        change(&mut command);
        expect_rejection(env.run(Command::CreateApiKey(command)))
    };
    assert_eq!(
        create_invalid(&mut env, |key| key.id = ApiKeyId([1; 12])),
        Rejection::AlreadyInUse
    );
    assert_eq!(
        create_invalid(&mut env, |key| key.hash = secret_hash(1)),
        Rejection::AlreadyInUse
    );
    assert_eq!(
        create_invalid(&mut env, |key| key.hash = SecretHash([7; 32])),
        Rejection::AlreadyInUse,
        "the hash belongs to the root key"
    );
    assert_eq!(
        create_invalid(&mut env, |key| key.name = "key-1".to_owned()),
        Rejection::NameTaken
    );
    assert_eq!(
        create_invalid(&mut env, |key| key.name = ROOT_KEY_NAME.to_owned()),
        Rejection::NameTaken
    );
    env.run(revoke_key(1));
    assert_eq!(
        env.run(Command::CreateApiKey(CreateApiKey {
            name: "key-1".to_owned(),
            ..new_key(2)
        })),
        Outcome::Done,
        "a revoked key's name can be reused"
    );
}

#[test]
fn old_secret_is_valid_until_the_overlap_ends() {
    let mut env = TestEnv::new();
    env.run(create_key(1));
    env.advance(MINUTE);
    let result = env.apply(rotate_key(1, 2, HOUR));
    assert!(
        result.outcome == Outcome::Done && !has_revoked_event(&result, 1),
        "the old secret is not revoked yet"
    );
    let until = env.now.plus_ms(HOUR);
    let row = env.api_key(1).clone();
    assert_eq!(
        (row.rotated_at, row.previous_secret_expiry(env.now)),
        (Some(env.now), Some(until))
    );
    env.advance(HOUR - 1);
    assert!(
        env.is_secret_valid(1) && env.is_secret_valid(2),
        "both secrets are valid until the overlap ends"
    );
    env.advance(1);
    assert!(!env.is_secret_valid(1) && env.is_secret_valid(2));
    assert_eq!(
        env.api_key(1).status(&secret_hash(1), env.now),
        ApiKeyStatus::Replaced(until)
    );
    assert_eq!(env.api_key(1).previous_secret_expiry(env.now), None);
    assert_eq!(
        expect_rejection(env.run(rotate_key(1, 1, 0))),
        Rejection::AlreadyInUse,
        "the previous secret cannot be reused"
    );
}

#[test]
fn rotation_without_overlap_revokes_old_secret() {
    let mut env = TestEnv::new();
    env.run(create_key(1));
    let result = env.apply(rotate_key(1, 2, 0));
    assert!(has_revoked_event(&result, 1));
    assert!(!env.is_secret_valid(1) && env.is_secret_valid(2));
    assert_eq!(env.state.api_key_by_hash(&secret_hash(1)), None);
}

#[test]
fn second_rotation_revokes_original_secret() {
    let mut env = TestEnv::new();
    env.run(create_key(1));
    env.run(rotate_key(1, 2, DAY));
    let result = env.apply(rotate_key(1, 3, HOUR));
    assert!(
        has_revoked_event(&result, 1),
        "the original secret is revoked"
    );
    assert!(!env.is_secret_valid(1) && env.is_secret_valid(2) && env.is_secret_valid(3));
}

#[test]
fn invalid_rotation_is_rejected() {
    let mut env = TestEnv::new();
    env.run(create_key(1));
    env.run(create_key(2));
    assert_eq!(
        expect_rejection(env.run(rotate_key(9, 3, 0))),
        Rejection::UnknownApiKey
    );
    assert_eq!(
        expect_rejection(env.run(rotate_key(1, 2, 0))),
        Rejection::AlreadyInUse
    );
    assert_eq!(
        expect_rejection(env.run(rotate_key(1, 1, 0))),
        Rejection::AlreadyInUse,
        "the new secret must be different"
    );
    assert_eq!(
        expect_rejection(env.run(rotate_key(1, 3, API_KEY_OVERLAP_MAX_MS + 1))),
        Rejection::AboveCap(API_KEY_OVERLAP_MAX_MS)
    );
    assert_eq!(
        env.run(rotate_key(1, 3, API_KEY_OVERLAP_MAX_MS)),
        Outcome::Done
    );
}

#[test]
fn expired_key_is_listed_for_a_month() {
    let mut env = TestEnv::new();
    let expires_at = Some(env.now.plus_ms(HOUR));
    env.run(Command::CreateApiKey(CreateApiKey {
        expires_at,
        ..new_key(1)
    }));
    env.run(create_key(2));
    env.run(rotate_key(1, 3, DAY));
    env.advance(HOUR - 1);
    assert!(env.is_secret_valid(1) && env.is_secret_valid(3));
    env.advance(1);
    assert!(
        !env.is_secret_valid(1) && !env.is_secret_valid(3),
        "an overlap does not outlive the key"
    );
    env.advance(EXPIRED_API_KEY_RETENTION_MS);
    env.delete_expired();
    assert!(
        !env.state.has_expired_records(env.now) && env.state.api_key(ApiKeyId([1; 12])).is_some()
    );
    env.advance(1);
    assert!(env.state.has_expired_records(env.now));
    env.delete_expired();
    assert_eq!(env.state.api_key(ApiKeyId([1; 12])), None);
    assert!(env.is_secret_valid(2) && !env.state.has_expired_records(env.now));
}

#[test]
fn last_used_time_never_decreases() {
    let mut env = TestEnv::new();
    env.run(create_key(1));
    let created_at = env.now;
    assert_eq!(
        env.record_use(1, created_at.plus_ms(DAY)),
        Outcome::Count(1)
    );
    assert_eq!(
        env.api_key(1).last_used_at,
        Some(created_at),
        "a future timestamp is clamped to now"
    );
    env.advance(DAY);
    for (used_at, count) in [
        (created_at, 0),
        (created_at.plus_ms(API_KEY_USAGE_INTERVAL_MS - 1), 0),
        (created_at.plus_ms(API_KEY_USAGE_INTERVAL_MS), 1),
        (created_at, 0),
    ] {
        assert_eq!(env.record_use(1, used_at), Outcome::Count(count));
    }
    assert_eq!(
        env.api_key(1).last_used_at,
        Some(created_at.plus_ms(API_KEY_USAGE_INTERVAL_MS))
    );
    assert_eq!(
        env.record_use(9, created_at),
        Outcome::Count(0),
        "an unknown key is ignored"
    );
}

#[test]
fn key_count_is_limited_and_listing_is_ordered() {
    let mut env = TestEnv::new();
    for n in 0..API_KEYS_MAX as u64 {
        let mut command = new_key(1);
        command.id.0[..8].copy_from_slice(&n.to_be_bytes());
        command.hash.0[..8].copy_from_slice(&n.to_be_bytes());
        command.name = format!("key {n}");
        assert_eq!(env.run(Command::CreateApiKey(command)), Outcome::Done);
        env.advance(SECOND);
    }
    let before = env.state.digest();
    assert_eq!(
        expect_rejection(env.run(create_key(99))),
        Rejection::Overloaded(StateLimit::ApiKeys)
    );
    assert_ne!(env.state.digest(), before, "cluster time still advances");
    let first_page = env.state.api_keys_after(None, 2);
    let second_page = env.state.api_keys_after(Some(first_page[1].index), 2);
    let names: Vec<_> = first_page
        .iter()
        .chain(&second_page)
        .map(|key| key.name.as_str())
        .collect();
    assert_eq!(names, ["key 0", "key 1", "key 2", "key 3"]);
    assert!(env.state.api_keys_after(Some(LogIndex::MAX), 2).is_empty());
}

#[test]
fn retried_command_is_applied_once() {
    let mut env = TestEnv::new();
    let request = env.request(create_key(1));
    let first = env.apply_request(request.clone());
    let retry = env.apply_request(request);
    assert_eq!((first.index, first.outcome), (retry.index, retry.outcome));
    let request = env.request(rotate_key(1, 2, HOUR));
    env.apply_request(request.clone());
    assert_eq!(env.apply_request(request).outcome, Outcome::Done);
    assert!(
        env.is_secret_valid(1) && env.is_secret_valid(2),
        "a retry does not end the overlap"
    );
}

#[test]
fn load_restores_keys_and_rejects_duplicates() {
    let mut env = TestEnv::new();
    let expires_at = Some(env.now.plus_ms(HOUR));
    env.run(create_key(1));
    env.run(Command::CreateApiKey(CreateApiKey {
        expires_at,
        ..new_key(2)
    }));
    env.run(rotate_key(1, 3, HOUR));
    let rows: Vec<_> = env.state.rows().collect();
    let load = |rows: &[(Vec<u8>, Vec<u8>)]| {
        let mut loader = Loader::new();
        for (key, value) in rows {
            loader.add_row(key, value).expect("a row");
        }
        loader.finish(env.index)
    };
    let loaded = load(&rows).expect("a state");
    assert_eq!(loaded.digest(), env.state.digest());
    for (n, is_valid) in [(1, true), (2, true), (3, true), (4, false)] {
        assert_eq!(
            loaded.is_api_key_valid(&secret_hash(n), env.now),
            is_valid,
            "{n}"
        );
    }
    assert!(loaded.has_expired_records(env.now.plus_ms(HOUR + EXPIRED_API_KEY_RETENTION_MS + 1)));
    let duplicate = ApiKey {
        index: 1,
        id: ApiKeyId([9; 12]),
        name: "twin".to_owned(),
        ..env.api_key(1).clone()
    };
    let mut with_duplicate = rows;
    let mut row_key = vec![12];
    row_key.extend_from_slice(&1_u64.to_be_bytes());
    with_duplicate.push((row_key, curfew_model::codec::encode(&duplicate)));
    assert!(matches!(
        load(&with_duplicate).map(|_| ()),
        Err(LoadError::Inconsistent(_))
    ));
}

fn declare(key: CreateApiKey) -> Command {
    Command::Declare(Declare::ApiKey(key))
}

fn update(key: CreateApiKey) -> Command {
    Command::Declare(Declare::ApiKeyUpdate((key, 60_000)))
}

#[test]
fn expired_secret_stays_invalid_after_an_update_and_after_pruning() {
    let mut env = TestEnv::at_newest_level();
    let expires_at = Some(env.now.plus_ms(10));
    for n in [1, 2] {
        assert_eq!(
            env.run(declare(CreateApiKey {
                expires_at,
                ..new_key(n)
            })),
            Outcome::Done
        );
    }
    env.advance(10);
    assert_eq!(
        expect_rejection(env.run(update(new_key(1)))),
        Rejection::SecretReused
    );
    env.run(update(CreateApiKey {
        hash: secret_hash(3),
        ..new_key(2)
    }));
    assert!(env.is_secret_valid(3) && !env.is_secret_valid(2));

    env.advance(EXPIRED_API_KEY_RETENTION_MS + 1);
    env.delete_expired();
    env.reload();
    assert!(!env.state.has_api_key_named("key-1"));
    assert_eq!(
        expect_rejection(env.run(declare(new_key(1)))),
        Rejection::SecretReused
    );
}

#[test]
fn restore_to_an_earlier_time_remembers_later_revocations() {
    let mut env = TestEnv::at_newest_level();
    let mut earlier = env.state.clone();
    env.run(declare(new_key(1)));
    env.run(declare(new_key(2)));
    env.run(revoke_key(1));
    earlier.retain_still_valid(&env.state);
    earlier.assert_consistent();
    assert_eq!(
        earlier.secret_end(&secret_hash(1)),
        Some(SecretEnd::Revoked)
    );
    assert_eq!(earlier.secret_end(&secret_hash(2)), None);
}

#[test]
fn generated_secrets_are_remembered_only_after_an_upgrade() {
    for (mut env, is_remembered) in [(TestEnv::new(), false), (TestEnv::at_newest_level(), true)] {
        for command in [create_key(1), rotate_key(1, 2, 0), revoke_key(1)] {
            env.run(command);
        }
        for n in [1, 2] {
            assert_eq!(
                env.state.secret_end(&secret_hash(n)).is_some(),
                is_remembered
            );
        }
    }
}

#[test]
fn limit_on_used_secrets_rejects_declarations_but_not_revocations() {
    let mut env = TestEnv::at_newest_level();
    env.run(declare(new_key(1)));
    let state = &mut env.state;
    for n in 1..crate::limits::USED_SECRETS_MAX as u64 {
        state.tables.used_secrets.put(
            crate::rows::UsedSecret {
                prefix: n,
                end: SecretEnd::Unknown,
            },
            &mut state.ledger,
        );
    }
    let mut run = |command| {
        let request = Request {
            id: CommandId((!u128::from(state.last_applied())).to_be_bytes()),
            created_at: env.now,
            command,
            idempotency: None,
            sequence_id: None,
        };
        state
            .apply(state.last_applied() + 1, env.now, request)
            .outcome
    };
    assert!(matches!(
        expect_rejection(run(declare(new_key(2)))),
        Rejection::Overloaded(_)
    ));
    assert_eq!(run(revoke_key(1)), Outcome::Done);
    assert_eq!(
        expect_rejection(run(declare(new_key(1)))),
        Rejection::SecretReused
    );
}

fn configure(version: u64, steps: Vec<Step>) -> Command {
    Command::Configure(Box::new(Configure {
        version,
        settings: None,
        steps,
    }))
}

#[test]
fn configuration_changes_completely_and_only_at_its_version() {
    let mut env = TestEnv::at_newest_level();
    let create = |keys: &[u8]| {
        keys.iter()
            .map(|n| Step::CreateApiKey(new_key(*n)))
            .collect()
    };
    let duplicate = env.run(configure(0, create(&[1, 2, 1])));
    assert_eq!(expect_rejection(duplicate), Rejection::AlreadyInUse);
    assert!(!env.is_secret_valid(1));
    assert_eq!(env.run(configure(0, create(&[1, 2, 3]))), Outcome::Done);
    // This key's entry has an index that the previous entry has already used for a row.
    env.run(create_key(4));
    assert!((1..=4).all(|n| env.is_secret_valid(n)));

    let outdated = env.run(configure(1, create(&[5])));
    assert_eq!(expect_rejection(outdated), Rejection::VersionConflict(2));
    let revoke = Step::RevokeApiKey(RevokeApiKey { id: new_key(2).id });
    assert_eq!(env.run(configure(0, vec![revoke])), Outcome::Done);
    assert!(!env.is_secret_valid(2));
}

#[test]
fn secret_that_was_rotated_by_hand_cannot_be_declared_during_its_overlap() {
    let mut env = TestEnv::at_newest_level();
    env.run(declare(new_key(1)));
    env.run(rotate_key(1, 2, 60_000));
    let rollback = env.run(Command::Declare(Declare::ApiKeyUpdate((
        new_key(1),
        60_000,
    ))));
    assert_eq!(expect_rejection(rollback), Rejection::SecretReused);
}

#[test]
fn restore_to_an_earlier_time_revokes_a_key_that_was_disabled_later() {
    let mut env = TestEnv::at_newest_level();
    env.run(declare(new_key(1)));
    let mut earlier = env.state.clone();
    env.run(Command::Declare(Declare::DisableApiKey(new_key(1).id)));
    earlier.retain_still_valid(&env.state);
    assert!(!earlier.is_api_key_valid(&secret_hash(1), env.now));
}
