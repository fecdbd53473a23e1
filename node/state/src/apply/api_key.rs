//! API key creation, rotation, revocation, and usage tracking.

use super::Entry;
use super::deduplication::CommandResult;
use crate::rows::StoredOutcome;
use crate::{
    API_KEY_OVERLAP_MAX_MS, API_KEY_USAGE_BATCH_MAX, API_KEY_USAGE_INTERVAL_MS, API_KEYS_MAX, State,
};
use curfew_model::command::{
    CreateApiKey, Event, NoteApiKeys, Outcome, Rejection, RevokeApiKey, RotateApiKey, SecretEnd,
};
use curfew_model::domain::{ApiKey, ApiKeyId, ROOT_KEY_NAME, SecretHash, StateLimit, Timestamp};
use std::sync::Arc;

impl State {
    pub(super) fn create_api_key(
        &mut self,
        entry: Entry,
        command: CreateApiKey,
    ) -> Result<CommandResult, Rejection> {
        if self.api_key(command.id).is_some() || self.is_hash_in_use(&command.hash) {
            return Err(Rejection::AlreadyInUse);
        }
        if command.name == ROOT_KEY_NAME || self.has_api_key_named(&command.name) {
            return Err(Rejection::NameTaken);
        }
        if self.tables.api_keys.len() >= API_KEYS_MAX {
            return Err(Rejection::Overloaded(StateLimit::ApiKeys));
        }
        let command = match self.application(&command.application) {
            Some(_) => command.for_application(),
            None => command,
        };
        let index = self.tables.api_keys.next_key(entry.index);
        self.put_api_key(command.into_api_key(index, entry.at));
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn rotate_api_key(
        &mut self,
        entry: Entry,
        command: &RotateApiKey,
    ) -> Result<CommandResult, Rejection> {
        let old = self.require_api_key(command.id)?;
        if self.is_hash_in_use(&command.hash) {
            return Err(Rejection::AlreadyInUse);
        }
        if command.overlap_ms > API_KEY_OVERLAP_MAX_MS {
            return Err(Rejection::AboveCap(API_KEY_OVERLAP_MAX_MS));
        }
        let rotated = command.apply_to(&old, entry.at);
        let invalidates_secret = rotated.previous.is_none() || old.hashes().count() > 1;
        self.end_secrets(&old, SecretEnd::Rotated);
        self.put_api_key(rotated);
        if invalidates_secret {
            self.ledger.emit(Event::ApiKeyRevoked(old.id));
        }
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn revoke_api_key(
        &mut self,
        command: &RevokeApiKey,
    ) -> Result<CommandResult, Rejection> {
        let key = self.require_api_key(command.id)?;
        self.remove_api_key(&key, SecretEnd::Revoked);
        self.ledger.emit(Event::ApiKeyRevoked(key.id));
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Only the current secret becomes valid, because a replaced one may be the one that leaked.
    pub(super) fn resume_api_key(&mut self, id: ApiKeyId) -> Result<CommandResult, Rejection> {
        let key = self.require_api_key(id)?;
        if key.is_suspended {
            self.put_api_key(ApiKey {
                is_suspended: false,
                previous: None,
                earlier: Vec::new(),
                ..ApiKey::clone(&key)
            });
        }
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn set_api_key_disabled(
        &mut self,
        id: ApiKeyId,
        is_disabled: bool,
    ) -> Result<CommandResult, Rejection> {
        let mut key = ApiKey::clone(&*self.require_api_key(id)?);
        self.record_rotations_by_hand(&key);
        if is_disabled {
            key.is_disabled = true
        } else {
            key.enable()
        }
        self.put_api_key(key);
        self.ledger.emit(Event::ApiKeyRevoked(id));
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn suspend_api_keys(&mut self) {
        for key in self.api_keys_after(None, usize::MAX) {
            self.put_api_key(ApiKey {
                is_suspended: true,
                ..ApiKey::clone(&key)
            });
        }
    }

    pub(super) fn record_api_key_uses(&mut self, entry: Entry, command: &NoteApiKeys) -> Outcome {
        let uses = command.last_used.iter().take(API_KEY_USAGE_BATCH_MAX);
        Outcome::Count(
            uses.map(|(id, at)| u64::from(self.record_api_key_use(entry, *id, *at)))
                .sum(),
        )
    }

    /// Updates an API key's last-used time, at most once per [`API_KEY_USAGE_INTERVAL_MS`].
    fn record_api_key_use(&mut self, entry: Entry, id: ApiKeyId, used_at: Timestamp) -> bool {
        let Ok(old) = self.require_api_key(id) else {
            return false;
        };
        let used_at = used_at.min(entry.at);
        let is_recent = |at: Timestamp| used_at < at.plus_ms(API_KEY_USAGE_INTERVAL_MS);
        if old.last_used_at.is_some_and(is_recent) {
            return false;
        }
        self.put_api_key(ApiKey {
            last_used_at: Some(used_at),
            ..ApiKey::clone(&old)
        });
        true
    }

    /// Deletes up to `max` expired API keys whose retention has passed. Returns the number deleted.
    pub(super) fn prune_api_keys(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        while pruned < max as u64
            && let Some(key) = self.prunable_api_key(now).cloned()
        {
            self.remove_api_key(&key, SecretEnd::Expired);
            pruned += 1;
        }
        pruned
    }

    pub(super) fn require_api_key(&self, id: ApiKeyId) -> Result<Arc<ApiKey>, Rejection> {
        self.api_key(id).cloned().ok_or(Rejection::UnknownApiKey)
    }

    /// Whether any API key, including the root key, has this hash.
    pub fn is_hash_in_use(&self, hash: &SecretHash) -> bool {
        self.root_key() == Some(hash) || self.api_key_by_hash(hash).is_some()
    }

    pub(super) fn put_api_key(&mut self, key: ApiKey) {
        if let Some(old) = self.tables.api_keys.get(key.index).cloned() {
            self.indexes.api_keys.remove(&old);
            if old.hash != key.hash {
                self.end_secret(&old.hash, SecretEnd::Expired);
            }
        }
        self.indexes.api_keys.insert(&key);
        self.tables.api_keys.put(key, &mut self.ledger);
    }

    /// Records the rotations from before level 27, which changing the key's secrets would hide.
    pub(super) fn record_rotations_by_hand(&mut self, key: &ApiKey) {
        for secret in key.previous_secrets() {
            if secret.was_rotated_by_hand() && self.versions_configuration() {
                self.end_secret(&secret.hash, SecretEnd::Rotated);
            }
        }
    }

    /// Also covers the replaced secrets, because a file can otherwise return to them.
    pub(super) fn end_secrets(&mut self, key: &ApiKey, end: SecretEnd) {
        for hash in key.hashes() {
            if hash == key.hash || self.versions_configuration() {
                self.end_secret(&hash, end);
            }
        }
    }

    pub(super) fn remove_api_key(&mut self, key: &ApiKey, end: SecretEnd) {
        self.end_secrets(key, end);
        self.disown("api_keys", &key.name);
        self.indexes.api_keys.remove(key);
        self.tables.api_keys.remove(key.index, &mut self.ledger);
    }
}
