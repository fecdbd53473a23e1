//! The signing key lifecycle: rotation, withdrawal, retirement, and rewrapping. All timestamps in
//! the keyring come from the log entry, regardless of the values that the proposer supplied.

use super::Entry;
use super::deduplication::CommandResult;
use crate::rows::StoredOutcome;
use crate::{INACTIVE_KEYS_MAX, KEYS_IN_USE_MAX, State};
use curfew_model::command::{
    Event, Rejection, RetireSigningKeys, RewrapSigningKeys, RotateSigningKey, WithdrawSigningKey,
};
use curfew_model::domain::{
    Keyring, Policy, Revocation, RevocationScope, SigningKeyRecord, SigningKeyScope,
    SigningKeyState, StateLimit, Timestamp, WrappedSigningKey,
};

impl State {
    /// Promotes the next key to signing key. The new key in the command becomes the next key.
    pub(super) fn rotate_key(
        &mut self,
        entry: Entry,
        command: RotateSigningKey,
    ) -> Result<CommandResult, Rejection> {
        let RotateSigningKey {
            generation,
            force,
            next,
        } = command;
        let mut keyring = self.keyring_for_update(generation)?;
        ensure_unique_kid(&keyring, &next)?;
        let ready_at = self
            .next_key_ready_at()
            .ok_or(Rejection::UnknownSigningKey)?;
        if entry.at < ready_at && !force {
            return Err(Rejection::NextKeyTooYoung(ready_at));
        }
        ensure_keyring_capacity(entry, &mut keyring)?;
        if let Some(signer) = find_by_state(&mut keyring, SigningKeyState::Signing) {
            self.demote_signer(entry, signer);
        }
        promote_next_key(entry, self.policy(), &mut keyring);
        keyring.keys.push(as_next_key(entry, next));
        self.put_keyring(keyring);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Withdraws a key, which invalidates every JWT that it signed, and publishes the withdrawal to
    /// the feed in the same entry. A key that is already retired or withdrawn is left unchanged.
    pub(super) fn withdraw_key(
        &mut self,
        entry: Entry,
        command: WithdrawSigningKey,
    ) -> Result<CommandResult, Rejection> {
        let WithdrawSigningKey {
            generation,
            kid,
            next,
            reason,
        } = command;
        let target = self
            .keyring()
            .get(&kid)
            .ok_or(Rejection::UnknownSigningKey)?;
        if is_inactive(target) {
            return Ok(CommandResult::applied(StoredOutcome::Done));
        }
        let was_signing = matches!(target.state, SigningKeyState::Signing);
        let needs_replacement = was_signing || matches!(target.state, SigningKeyState::Next);
        let mut keyring = self.keyring_for_update(generation)?;
        if needs_replacement {
            ensure_unique_kid(&keyring, &next)?;
        }
        self.check_revocation_limit(crate::limits::EMERGENCY_REVOCATIONS_MAX)?;
        // Publish the key change before the revocation. The revocation advances a feed client's
        // position, so a client that disconnected between the two events would otherwise miss the
        // key change.
        self.ledger.emit_once(Event::SigningKeys);
        // Publish the revocation before marking the key as withdrawn, because the revocation's
        // retention period depends on the JWTs that the key signed.
        self.publish_revocations(
            entry,
            vec![Revocation::new(
                RevocationScope::Key(SigningKeyScope { kid: kid.clone() }),
                reason,
            )],
        );
        for key in keyring.keys.iter_mut().filter(|key| key.kid == kid) {
            *key = as_withdrawn(entry, key);
        }
        if was_signing {
            promote_next_key(entry, self.policy(), &mut keyring);
        }
        if needs_replacement {
            keyring.keys.push(as_next_key(entry, next));
        }
        self.put_keyring(keyring);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn retire_keys(
        &mut self,
        entry: Entry,
        command: RetireSigningKeys,
    ) -> Result<CommandResult, Rejection> {
        let mut keyring = self.keyring_for_update(command.generation)?;
        if !self.is_retirement_due(entry.at) {
            return Ok(CommandResult::no_op());
        }
        keyring
            .keys
            .iter_mut()
            .for_each(|key| key.state = scheduled_state(key, entry.at));
        self.put_keyring(keyring);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Re-encrypts the private keys without changing any key's state. JWTs and verifiers are not
    /// affected.
    pub(super) fn rewrap_keys(
        &mut self,
        command: RewrapSigningKeys,
    ) -> Result<CommandResult, Rejection> {
        let RewrapSigningKeys {
            generation,
            wrapped,
        } = command;
        let mut keyring = self.keyring_for_update(generation)?;
        for (kid, wrapped) in wrapped {
            let key = keyring
                .keys
                .iter_mut()
                .find(|key| key.kid == kid)
                .ok_or(Rejection::UnknownSigningKey)?;
            key.wrapped = wrapped;
        }
        self.write_keyring(keyring);
        self.ledger.emit(Event::SigningKeysRewrapped);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Returns a copy of the keyring to modify. Rejects the command if the keyring has changed
    /// since the proposer read it.
    fn keyring_for_update(&self, generation: u64) -> Result<Keyring, Rejection> {
        let keyring = self.keyring();
        if keyring.generation == generation {
            Ok((**keyring).clone())
        } else {
            Err(Rejection::KeyringChanged(keyring.generation))
        }
    }

    /// Stores an updated keyring and emits an event, so that this node and its verifiers reload
    /// the keys.
    pub(super) fn put_keyring(&mut self, keyring: Keyring) {
        self.write_keyring(keyring);
        self.ledger.emit_once(Event::SigningKeys);
    }

    pub(super) fn write_keyring(&mut self, mut keyring: Keyring) {
        keyring.generation = keyring.generation.saturating_add(1);
        prune_inactive_keys(&mut keyring.keys);
        self.tables.keyring.put(keyring, &mut self.ledger);
    }

    /// Demotes the signing key so that it only verifies. The key stays published until every JWT
    /// that it may have signed has expired everywhere. After that, the cluster still accepts the
    /// key for as long as those expired JWTs can be exchanged for new ones.
    ///
    /// A node that has not applied this entry yet keeps signing with the key for up to
    /// `max_staleness`, and the deadlines assume that every node does so. Changing the policy's
    /// exchange window later does not affect these deadlines.
    fn demote_signer(&self, entry: Entry, key: &mut SigningKeyRecord) {
        let unpublished_at = entry.at.plus_ms(
            self.active_policy()
                .retention_ms(entry.at, key.max_jwt_ttl_seconds),
        );
        key.state = SigningKeyState::Verifying;
        key.signed_until = Some(entry.at);
        key.unpublished_at = Some(unpublished_at);
        key.retires_at = Some(unpublished_at.plus_ms(self.policy().exchange_window_max_ms()));
    }
}

/// Prepares a newly generated keyring for use, taking its timestamps from the entry.
pub(super) fn init_keyring(entry: Entry, policy: &Policy, keyring: Keyring) -> Keyring {
    let init_key = |key: SigningKeyRecord| match key.state {
        SigningKeyState::Signing => as_signer(entry, policy, as_next_key(entry, key)),
        SigningKeyState::Next => as_next_key(entry, key),
        _ => key,
    };
    Keyring {
        keys: keyring.keys.into_iter().map(init_key).collect(),
        ..keyring
    }
}

/// Returns the key marked as withdrawn. A key that is already retired or withdrawn is unchanged.
pub(super) fn as_withdrawn(entry: Entry, key: &SigningKeyRecord) -> SigningKeyRecord {
    if is_inactive(key) {
        return key.clone();
    }
    let signed_until = if key.state == SigningKeyState::Signing {
        Some(entry.at)
    } else {
        key.signed_until
    };
    SigningKeyRecord {
        state: SigningKeyState::Withdrawn,
        signed_until,
        ..key.clone()
    }
}

/// Resets the key to the `Next` state, with this entry's time as its creation time.
pub(super) fn as_next_key(entry: Entry, key: SigningKeyRecord) -> SigningKeyRecord {
    let at: Timestamp = entry.at;
    SigningKeyRecord {
        state: SigningKeyState::Next,
        created_at: at,
        signs_from: None,
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: 0,
        ..key
    }
}

fn as_signer(entry: Entry, policy: &Policy, key: SigningKeyRecord) -> SigningKeyRecord {
    SigningKeyRecord {
        state: SigningKeyState::Signing,
        signs_from: Some(entry.at),
        max_jwt_ttl_seconds: policy.jwt_ttl_seconds,
        ..key
    }
}

/// If the keyring is full, retires the oldest key whose JWTs have all expired so that rotation can
/// continue. This only shortens the period in which those expired JWTs can be exchanged.
fn ensure_keyring_capacity(entry: Entry, keyring: &mut Keyring) -> Result<(), Rejection> {
    if keyring.keys.iter().filter(|key| !is_inactive(key)).count() < KEYS_IN_USE_MAX {
        return Ok(());
    }
    let has_expired = |key: &&mut SigningKeyRecord| match key.state {
        SigningKeyState::Unpublished => true,
        SigningKeyState::Verifying => key.unpublished_at.is_some_and(|at| entry.at >= at),
        _ => false,
    };
    let oldest = keyring
        .keys
        .iter_mut()
        .find(has_expired)
        .ok_or(Rejection::Overloaded(StateLimit::SigningKeys))?;
    oldest.state = SigningKeyState::Retired;
    Ok(())
}

fn promote_next_key(entry: Entry, policy: &Policy, keyring: &mut Keyring) {
    if let Some(next) = find_by_state(keyring, SigningKeyState::Next) {
        *next = as_signer(entry, policy, next.clone());
    }
}

fn find_by_state(keyring: &mut Keyring, state: SigningKeyState) -> Option<&mut SigningKeyRecord> {
    keyring.keys.iter_mut().find(|key| key.state == state)
}

/// Rejects a duplicate `kid`, which would leave every node without usable keys.
fn ensure_unique_kid(keyring: &Keyring, next: &SigningKeyRecord) -> Result<(), Rejection> {
    if keyring.get(&next.kid).is_some() {
        Err(Rejection::AlreadyInUse)
    } else {
        Ok(())
    }
}

fn is_inactive(key: &SigningKeyRecord) -> bool {
    matches!(
        key.state,
        SigningKeyState::Retired | SigningKeyState::Withdrawn
    )
}

/// Deletes the oldest retired or withdrawn keys in excess of the limit.
fn prune_inactive_keys(keys: &mut Vec<SigningKeyRecord>) {
    let mut excess = keys
        .iter()
        .filter(|key| is_inactive(key))
        .count()
        .saturating_sub(INACTIVE_KEYS_MAX);
    keys.retain(|key| {
        let should_remove = excess > 0 && is_inactive(key);
        excess -= usize::from(should_remove);
        !should_remove
    });
}

/// How long a private key is retained after the key stops signing. This is long enough for even a
/// lagging node to have applied the rotation.
const PRIVATE_KEY_RETENTION_MS: u64 = 600_000;

impl State {
    /// Returns the longest lifetime of any JWT that may still be valid, including JWTs issued under
    /// an earlier policy.
    pub fn longest_jwt_ttl_seconds(&self) -> u64 {
        self.policy()
            .jwt_ttl_seconds
            .max(self.keyring().longest_jwt_ttl_seconds())
    }

    /// Returns the earliest time that the next key may sign without a forced rotation, or `None` if
    /// there is no next key.
    pub fn next_key_ready_at(&self) -> Option<Timestamp> {
        self.keyring()
            .next()
            .map(|next| next.created_at.plus_ms(self.policy().key_lead_ms))
    }

    /// Returns when the next rotation is due: at the end of the rotation period, or immediately if
    /// the algorithm has changed. Either way, the next key must first be published for
    /// `key_lead_ms`. Returns `None` if there are no keys.
    pub fn next_rotation_at(&self) -> Option<Timestamp> {
        let signer = self.keyring().signing()?;
        let next = self.keyring().next()?;
        let signs_from = signer.signs_from.filter(|_| signer.alg == next.alg);
        let period_end = signs_from.map(|from| from.plus_ms(self.policy().key_rotation_ms));
        self.next_key_ready_at().max(period_end)
    }

    pub fn is_rotation_due(&self, now: Timestamp) -> bool {
        self.next_rotation_at().is_some_and(|at| now >= at)
    }

    /// Whether any key is due to be unpublished or retired at `now`.
    pub fn is_retirement_due(&self, now: Timestamp) -> bool {
        self.keyring()
            .keys
            .iter()
            .any(|key| scheduled_state(key, now) != key.state)
    }

    /// Returns the private keys due for deletion, as pairs of key ID and empty replacement value.
    /// Deleting them protects against a later compromise of the state and the cluster secret.
    pub fn unused_private_keys(&self, now: Timestamp) -> Vec<(String, WrappedSigningKey)> {
        let is_unused = |key: &&SigningKeyRecord| {
            let unused_since = key.signed_until.unwrap_or(key.created_at);
            !key.is_signing_or_next()
                && !key.wrapped.ciphertext.is_empty()
                && now >= unused_since.plus_ms(PRIVATE_KEY_RETENTION_MS)
        };
        self.keyring()
            .keys
            .iter()
            .filter(is_unused)
            .map(|key| (key.kid.clone(), key.wrapped.to_tombstone()))
            .collect()
    }
}

/// Returns the key's state after applying any transitions that are due by `now`.
pub(super) fn scheduled_state(key: &SigningKeyRecord, now: Timestamp) -> SigningKeyState {
    let has_passed = |deadline: Option<Timestamp>| deadline.is_some_and(|deadline| now >= deadline);
    match key.state {
        SigningKeyState::Verifying | SigningKeyState::Unpublished if has_passed(key.retires_at) => {
            SigningKeyState::Retired
        }
        SigningKeyState::Verifying if has_passed(key.unpublished_at) => {
            SigningKeyState::Unpublished
        }
        state => state,
    }
}
