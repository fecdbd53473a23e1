//! API key creation, rotation, revocation, and usage tracking.

use super::Entry;
use super::remember::CommandResult;
use crate::rows::StoredOutcome;
use crate::{
    API_KEY_NOTE_INTERVAL_MS, API_KEY_OVERLAP_MAX_MS, API_KEYS_MAX, API_KEYS_NOTED_MAX, State,
};
use curfew_model::command::{
    CreateApiKey, Event, NoteApiKeys, Outcome, Refusal, RevokeApiKey, RotateApiKey,
};
use curfew_model::domain::{ApiKey, ApiKeyId, ROOT_KEY_NAME, SecretHash, StateLimit, Timestamp};
use std::sync::Arc;

impl State {
    pub(super) fn create_api_key(
        &mut self,
        entry: Entry,
        command: CreateApiKey,
    ) -> Result<CommandResult, Refusal> {
        if self.api_key(command.id).is_some() || self.is_taken(&command.hash) {
            return Err(Refusal::Taken(()));
        }
        if command.name == ROOT_KEY_NAME || self.indexes.api_keys.has_name(&command.name) {
            return Err(Refusal::NameTaken(()));
        }
        if self.tables.api_keys.len() >= API_KEYS_MAX {
            return Err(Refusal::Overloaded(StateLimit::ApiKeys));
        }
        let command = match self.application(&command.application) {
            Some(_) => command.for_application(),
            None => command,
        };
        self.put_api_key(command.made(entry.index, entry.at));
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn rotate_api_key(
        &mut self,
        entry: Entry,
        command: &RotateApiKey,
    ) -> Result<CommandResult, Refusal> {
        let old = self.known_api_key(command.id)?;
        if self.is_taken(&command.hash) {
            return Err(Refusal::Taken(()));
        }
        if command.overlap_ms > API_KEY_OVERLAP_MAX_MS {
            return Err(Refusal::AboveCap(API_KEY_OVERLAP_MAX_MS));
        }
        let rotated = command.rotated(&old, entry.at);
        let ends_one = rotated.previous.is_none() || old.previous.is_some();
        self.put_api_key(rotated);
        if ends_one {
            self.ledger.tell(Event::ApiKeyRevoked(old.id));
        }
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn revoke_api_key(
        &mut self,
        command: &RevokeApiKey,
    ) -> Result<CommandResult, Refusal> {
        let key = self.known_api_key(command.id)?;
        self.remove_api_key(&key);
        self.ledger.tell(Event::ApiKeyRevoked(key.id));
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn note_api_keys(&mut self, entry: Entry, command: &NoteApiKeys) -> Outcome {
        let used = command.used.iter().take(API_KEYS_NOTED_MAX);
        Outcome::Count(
            used.map(|(id, at)| u64::from(self.note_api_key(entry, *id, *at)))
                .sum(),
        )
    }

    /// Ignores a use within [`API_KEY_USAGE_INTERVAL_MS`] of the last recorded one.
    fn note_api_key(&mut self, entry: Entry, id: ApiKeyId, used: Timestamp) -> bool {
        let Ok(old) = self.known_api_key(id) else {
            return false;
        };
        let used = used.min(entry.at);
        let noted = |at: Timestamp| used < at.plus_ms(API_KEY_NOTE_INTERVAL_MS);
        if old.last_used_at.is_some_and(noted) {
            return false;
        }
        self.put_api_key(ApiKey {
            last_used_at: Some(used),
            ..ApiKey::clone(&old)
        });
        true
    }

    /// Deletes up to `max` expired API keys whose retention has passed. Returns the number deleted.
    pub(super) fn forget_api_keys(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut forgotten = 0;
        while forgotten < max as u64
            && let Some(key) = self.old_api_key(now).cloned()
        {
            self.remove_api_key(&key);
            forgotten += 1;
        }
        forgotten
    }

    fn known_api_key(&self, id: ApiKeyId) -> Result<Arc<ApiKey>, Refusal> {
        self.api_key(id).cloned().ok_or(Refusal::UnknownApiKey(()))
    }

    /// Whether a key with this hash exists, including the root key.
    fn is_taken(&self, hash: &SecretHash) -> bool {
        self.root_key() == Some(hash) || self.api_key_by_hash(hash).is_some()
    }

    pub(super) fn put_api_key(&mut self, key: ApiKey) {
        if let Some(old) = self.tables.api_keys.get(key.index) {
            self.indexes.api_keys.remove(old);
        }
        self.indexes.api_keys.put(&key);
        self.tables.api_keys.put(key, &mut self.ledger);
    }

    pub(super) fn remove_api_key(&mut self, key: &ApiKey) {
        self.indexes.api_keys.remove(key);
        self.tables.api_keys.remove(key.index, &mut self.ledger);
    }
}
