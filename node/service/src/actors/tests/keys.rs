//! Tests for automatic signing key rotation.

use super::*;
use crate::actors::keys::successor;
use crate::actors::maintenance::duties;
use curfew_model::command::{RotateSigningKey, WithdrawSigningKey};
use curfew_model::domain::{Keyring, SigningKeyState};

impl House {
    fn keyring(&self) -> Arc<Keyring> {
        self.proposer.state.view().read().keyring().clone()
    }

    fn lead(&self) {
        *self.proposer.leads.lock().unwrap() = true;
    }

    async fn maintenance_duties(&self) {
        duties::round(
            &Shortcut(self.proposer.clone()),
            &self.ring,
            duties::DutyBacklog::CanWait,
            SETTINGS.disabled_tasks,
        )
        .await
        .unwrap();
    }
}

const DAY_MS: u64 = 86_400_000;

#[actix_rt::test]
async fn only_the_leader_rotates_when_due() {
    let house = House::new();
    let first = house.keyring();
    house.pass(30 * DAY_MS - 1);
    house.lead();
    house.maintenance_duties().await;
    assert_eq!(house.keyring().generation, 1);
    house.pass(1);
    *house.proposer.leads.lock().unwrap() = false;
    house.maintenance_duties().await;
    assert_eq!(
        house.keyring().generation,
        1,
        "a follower leaves it to the leader"
    );
    house.lead();
    house.maintenance_duties().await;
    let second = house.keyring();
    assert_eq!((second.generation, second.keys.len()), (2, 3));
    assert_eq!(
        second.signing().map(|key| &key.kid),
        first.next().map(|key| &key.kid)
    );
    // The key that the maintenance actor generated can be decrypted, and will sign after the next
    // rotation.
    let opened = SigningKeys::open(&second, &house.ring).unwrap();
    assert_eq!(opened.signing_kid(), second.signing().map(|key| &*key.kid));
}

#[actix_rt::test]
async fn leader_unpublishes_a_key_without_valid_jwts() {
    let house = House::new();
    let rotate = successor(&Shortcut(house.proposer.clone()), house.ring.clone())
        .await
        .unwrap();
    house
        .proposer
        .apply(Command::RotateSigningKey(RotateSigningKey {
            generation: 1,
            force: true,
            next: rotate.next,
        }));
    let old = house.keyring().keys[0].clone();
    house.lead();
    let unpublished = old.unpublished_at.expect("it has ceased to sign");
    house.pass(unpublished.ms_since(house.now()));
    house.maintenance_duties().await;
    assert_eq!(
        house.keyring().get(&old.kid).map(|key| key.state),
        Some(SigningKeyState::Unpublished(()))
    );
}

#[actix_rt::test]
async fn private_key_is_deleted_after_its_last_use() {
    const KEPT_MS: u64 = 600_000;
    let house = House::new();
    let made = successor(&Shortcut(house.proposer.clone()), house.ring.clone())
        .await
        .unwrap();
    let (old, next) = (house.keyring().keys[0].kid.clone(), made.next.kid.clone());
    house
        .proposer
        .apply(Command::RotateSigningKey(RotateSigningKey {
            generation: 1,
            force: true,
            next: made.next,
        }));
    house.lead();
    let has_private = |kid: &str| {
        !house
            .keyring()
            .get(kid)
            .expect("a key")
            .wrapped
            .ciphertext
            .is_empty()
    };
    house.pass(KEPT_MS - 1);
    house.maintenance_duties().await;
    assert!(has_private(&old), "a node that is behind may still sign");
    house.pass(1);
    house.maintenance_duties().await;
    assert!(!has_private(&old) && has_private(&next));
    let generation = house.keyring().generation;
    house.maintenance_duties().await;
    assert_eq!(
        house.keyring().generation,
        generation,
        "there is nothing more to delete"
    );
    let opened =
        SigningKeys::open(&house.keyring(), &house.ring).expect("the keyring opens without it");
    assert_eq!(
        opened.signing_kid(),
        house.keyring().signing().map(|key| &*key.kid)
    );
}

#[actix_rt::test]
async fn overtaken_leader_does_not_rotate_again() {
    let house = House::new();
    house.pass(30 * DAY_MS);
    let others = successor(&Shortcut(house.proposer.clone()), house.ring.clone())
        .await
        .unwrap();
    house
        .proposer
        .first
        .lock()
        .unwrap()
        .push(Command::RotateSigningKey(RotateSigningKey {
            generation: 1,
            force: false,
            next: others.next,
        }));
    house.lead();
    house.maintenance_duties().await;
    assert!(
        house
            .proposer
            .commands
            .borrow()
            .iter()
            .any(|command| matches!(command, Command::RotateSigningKey(_))),
        "it has tried"
    );
    assert_eq!(
        (house.keyring().generation, house.keyring().keys.len()),
        (2, 3),
        "one rotation, and not two"
    );
}

#[actix_rt::test]
async fn new_jwt_uses_the_successor_of_withdrawn_key() {
    let house = House::new();
    let session = house.started();
    let before = house.jwt(&session).await.unwrap();
    let made = successor(&Shortcut(house.proposer.clone()), house.ring.clone())
        .await
        .unwrap();
    let withdraw = WithdrawSigningKey {
        generation: made.keyring.generation,
        kid: before.kid.to_string(),
        next: made.next,
        reason: None,
    };
    house.proposer.apply(Command::WithdrawSigningKey(withdraw));
    house.keys.store(Some(Arc::new(
        SigningKeys::open(&house.keyring(), &house.ring).unwrap(),
    )));
    let after = house.jwt(&session).await.unwrap();
    assert_eq!(
        Some(&*after.kid),
        house.keyring().signing().map(|key| &*key.kid)
    );
    assert_ne!(after.kid, before.kid);
}

/// A JWT that was being signed during a key change can be stored after the slot is cleared.
#[actix_rt::test]
async fn jwt_left_by_old_key_is_not_reused() {
    let house = House::new();
    let session = house.started();
    let old = house.jwt(&session).await.unwrap();
    let other = first_keyring(
        &house.ring,
        BEGINNING,
        &Policy::default(),
        [[3; 12], [4; 12]],
    );
    house.keys.store(Some(Arc::new(
        SigningKeys::open(&other, &house.ring).unwrap(),
    )));
    house.actors.reported(&[Event::SigningKeys]);
    house
        .actors
        .shared
        .slots
        .get(session.rev)
        .unwrap()
        .slot
        .fill(old.clone());
    assert_ne!(house.jwt(&session).await.unwrap().kid, old.kid);
}
