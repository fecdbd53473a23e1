//! Tests for automatic signing key rotation.

use super::*;
use crate::actors::keys::generate_next_key;
use crate::actors::maintenance::leader_tasks;
use curfew_model::command::{RotateSigningKey, WithdrawSigningKey};
use curfew_model::domain::{Keyring, SigningKeyState};

impl Fixture {
    fn keyring(&self) -> Arc<Keyring> {
        self.cluster.state.view().read().keyring().clone()
    }

    fn become_leader(&self) {
        *self.cluster.is_leader.lock() = true;
    }

    async fn run_leader_tasks(&self) {
        leader_tasks::run_round(
            &FakeProposer(self.cluster.clone()),
            &self.ring,
            leader_tasks::Backlog::CanWait,
            SETTINGS.disabled_tasks,
        )
        .await
        .unwrap();
    }
}

const DAY_MS: u64 = 86_400_000;

#[actix_rt::test]
async fn key_is_rotated_only_by_leader_and_only_when_due() {
    let fixture = Fixture::new();
    let first = fixture.keyring();
    fixture.advance_clock(30 * DAY_MS - 1);
    fixture.become_leader();
    fixture.run_leader_tasks().await;
    assert_eq!(fixture.keyring().generation, 1);
    fixture.advance_clock(1);
    *fixture.cluster.is_leader.lock() = false;
    fixture.run_leader_tasks().await;
    assert_eq!(
        fixture.keyring().generation,
        1,
        "a follower must not rotate the key"
    );
    fixture.become_leader();
    fixture.run_leader_tasks().await;
    let second = fixture.keyring();
    assert_eq!((second.generation, second.keys.len()), (2, 3));
    assert_eq!(
        second.signing().map(|key| &key.kid),
        first.next().map(|key| &key.kid)
    );
    // The key that the maintenance actor generated can be decrypted, and will sign after the next
    // rotation.
    let keys = SigningKeys::load(&second, &fixture.ring).unwrap();
    assert_eq!(keys.signing_kid(), second.signing().map(|key| &*key.kid));
}

#[actix_rt::test]
async fn leader_unpublishes_key_after_its_jwts_expire() {
    let fixture = Fixture::new();
    let generated = generate_next_key(&FakeProposer(fixture.cluster.clone()), fixture.ring.clone())
        .await
        .unwrap();
    fixture
        .cluster
        .apply(Command::RotateSigningKey(RotateSigningKey {
            generation: 1,
            force: true,
            next: generated.key,
        }));
    let old_key = fixture.keyring().keys[0].clone();
    fixture.become_leader();
    let unpublished_at = old_key.unpublished_at.expect("the key no longer signs");
    fixture.advance_clock(unpublished_at.ms_since(fixture.now()));
    fixture.run_leader_tasks().await;
    assert_eq!(
        fixture.keyring().get(&old_key.kid).map(|key| key.state),
        Some(SigningKeyState::Unpublished)
    );
}

#[actix_rt::test]
async fn private_key_is_deleted_after_its_last_use() {
    const RETENTION_MS: u64 = 600_000;
    let fixture = Fixture::new();
    let generated = generate_next_key(&FakeProposer(fixture.cluster.clone()), fixture.ring.clone())
        .await
        .unwrap();
    let old_kid = fixture.keyring().keys[0].kid.clone();
    let next_kid = generated.key.kid.clone();
    fixture
        .cluster
        .apply(Command::RotateSigningKey(RotateSigningKey {
            generation: 1,
            force: true,
            next: generated.key,
        }));
    fixture.become_leader();
    let has_private_key = |kid: &str| {
        !fixture
            .keyring()
            .get(kid)
            .expect("the key exists")
            .wrapped
            .ciphertext
            .is_empty()
    };
    fixture.advance_clock(RETENTION_MS - 1);
    fixture.run_leader_tasks().await;
    assert!(has_private_key(&old_kid), "a lagging node may still sign");
    fixture.advance_clock(1);
    fixture.run_leader_tasks().await;
    assert!(!has_private_key(&old_kid) && has_private_key(&next_kid));
    let generation = fixture.keyring().generation;
    fixture.run_leader_tasks().await;
    assert_eq!(
        fixture.keyring().generation,
        generation,
        "there is nothing more to delete"
    );
    let keys = SigningKeys::load(&fixture.keyring(), &fixture.ring)
        .expect("loads without the deleted key");
    assert_eq!(
        keys.signing_kid(),
        fixture.keyring().signing().map(|key| &*key.kid)
    );
}

#[actix_rt::test]
async fn concurrent_rotations_apply_only_once() {
    let fixture = Fixture::new();
    fixture.advance_clock(30 * DAY_MS);
    let competing = generate_next_key(&FakeProposer(fixture.cluster.clone()), fixture.ring.clone())
        .await
        .unwrap();
    fixture
        .cluster
        .competing_commands
        .lock()
        .push(Command::RotateSigningKey(RotateSigningKey {
            generation: 1,
            force: false,
            next: competing.key,
        }));
    fixture.become_leader();
    fixture.run_leader_tasks().await;
    assert!(
        fixture
            .cluster
            .commands
            .borrow()
            .iter()
            .any(|command| matches!(command, Command::RotateSigningKey(_))),
        "the leader attempted a rotation"
    );
    assert_eq!(
        (fixture.keyring().generation, fixture.keyring().keys.len()),
        (2, 3),
        "only one rotation was applied"
    );
}

#[actix_rt::test]
async fn jwt_is_signed_with_next_key_after_withdrawal() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    let before = fixture.jwt(&session).await.unwrap();
    let generated = generate_next_key(&FakeProposer(fixture.cluster.clone()), fixture.ring.clone())
        .await
        .unwrap();
    let withdraw = WithdrawSigningKey {
        generation: generated.keyring.generation,
        kid: before.kid.to_string(),
        next: generated.key,
        reason: None,
    };
    fixture.cluster.apply(Command::WithdrawSigningKey(withdraw));
    fixture.keys.store(Some(Arc::new(
        SigningKeys::load(&fixture.keyring(), &fixture.ring).unwrap(),
    )));
    let after = fixture.jwt(&session).await.unwrap();
    assert_eq!(
        Some(&*after.kid),
        fixture.keyring().signing().map(|key| &*key.kid)
    );
    assert_ne!(after.kid, before.kid);
}

/// A JWT that was being signed during a key change can be stored after the slot is cleared.
#[actix_rt::test]
async fn cached_jwt_signed_with_old_key_is_not_reused() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    let old_jwt = fixture.jwt(&session).await.unwrap();
    let new_keyring = initial_keyring(
        &fixture.ring,
        START_TIME,
        &Policy::default(),
        [[3; 12], [4; 12]],
    );
    fixture.keys.store(Some(Arc::new(
        SigningKeys::load(&new_keyring, &fixture.ring).unwrap(),
    )));
    fixture.actors.on_events(&[Event::SigningKeys]);
    fixture
        .actors
        .shared
        .slots
        .get(session.rev)
        .unwrap()
        .slot
        .store(old_jwt.clone());
    assert_ne!(fixture.jwt(&session).await.unwrap().kid, old_jwt.kid);
}
