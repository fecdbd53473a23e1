//! Changes whose secret the caller chose, and drafts for validating several changes together.

use super::Entry;
use super::deduplication::CommandResult;
use crate::limits::{OWNERS_MAX, USED_SECRETS_MAX};
use crate::rows::{DeclarationOwner, StoredOutcome, UsedSecret};
use crate::{API_KEY_OVERLAP_MAX_MS, State};
use curfew_model::codec::NEWEST_LEVEL;
use curfew_model::command::{CreateApiKey, Declare, Event, OwnedFields, Rejection, RotateApiKey};
use curfew_model::domain::{
    ApiKey, ApiKeyStatus, PreviousApiKey, SecretHash, StateLimit, limit_scopes,
};
use std::collections::BTreeSet;

impl State {
    /// Returns a throwaway copy of the applications, API keys, providers, and webhooks. Applying
    /// commands to it shows whether the cluster would accept them.
    #[must_use]
    pub fn configuration_draft(&self) -> Self {
        let mut draft = Self {
            last_applied: self.last_applied,
            ..Self::default()
        };
        draft.ledger.memory_bytes = self.memory_bytes();
        draft.tables.cluster = self.tables.cluster.clone();
        draft.tables.root_key = self.tables.root_key.clone();
        draft.tables.api_keys = self.tables.api_keys.clone();
        draft.tables.used_secrets = self.tables.used_secrets.clone();
        draft.tables.applications = self.tables.applications.clone();
        draft.tables.stores = self.tables.stores.clone();
        draft.tables.providers = self.tables.providers.clone();
        draft.tables.webhooks = self.tables.webhooks.clone();
        draft.tables.owners = self.tables.owners.clone();
        draft.indexes.api_keys = self.indexes.api_keys.clone();
        draft.indexes.applications = self.indexes.applications.clone();
        draft.indexes.stores = self.indexes.stores.clone();
        draft.indexes.providers.set_providers(&draft.tables);
        draft
    }

    /// Returns whether this secret has been declared, revoked, or replaced.
    #[must_use]
    pub fn is_secret_used(&self, hash: &SecretHash) -> bool {
        self.tables
            .used_secrets
            .get(UsedSecret::from(hash).0)
            .is_some()
    }

    /// Returns the name of each owner of a declaration, with the fields that it has set.
    pub fn declaration_owners(&self) -> impl Iterator<Item = (&str, &OwnedFields)> {
        let owners = self.tables.owners.values();
        owners.map(|owner| (owner.name.as_str(), &owner.fields))
    }

    pub(super) fn declare(
        &mut self,
        entry: Entry,
        command: Declare,
    ) -> Result<CommandResult, Rejection> {
        match command {
            Declare::Application(add) => self.use_secret(add.api_key.hash, false, |state| {
                state.add_application(entry, add)
            }),
            Declare::ApiKey(key) => {
                self.use_secret(key.hash, false, |state| state.create_api_key(entry, key))
            }
            Declare::ApiKeyUpdate((key, overlap_ms)) => {
                let old = self.require_api_key(key.id)?;
                let status = old.status(&key.hash, entry.at);
                let is_valid = matches!(status, ApiKeyStatus::Valid | ApiKeyStatus::Suspended)
                    && (old.hash == key.hash || self.allows_key_rollback());
                self.use_secret(key.hash, is_valid, |state| {
                    state.update_api_key(entry, &key, overlap_ms)
                })
            }
            Declare::WebhookSecret(hash) => self.use_secret(hash, true, |_| {
                Ok(CommandResult::applied(StoredOutcome::Done))
            }),
            Declare::Owner((name, fields)) => self.set_owner(entry, name, fields),
        }
    }

    /// Makes a change with a secret that is either new or still valid, and remembers the secret.
    fn use_secret(
        &mut self,
        hash: SecretHash,
        is_valid: bool,
        change: impl FnOnce(&mut Self) -> Result<CommandResult, Rejection>,
    ) -> Result<CommandResult, Rejection> {
        let is_used = self.is_secret_used(&hash);
        if !is_valid && (is_used || self.is_hash_in_use(&hash)) {
            return Err(Rejection::SecretReused);
        }
        if !is_used && self.tables.used_secrets.len() >= USED_SECRETS_MAX {
            return Err(Rejection::Overloaded(StateLimit::UsedSecrets));
        }
        let result = change(self)?;
        self.tables
            .used_secrets
            .put(UsedSecret::from(&hash), &mut self.ledger);
        Ok(result)
    }

    fn set_owner(
        &mut self,
        entry: Entry,
        name: String,
        fields: OwnedFields,
    ) -> Result<CommandResult, Rejection> {
        let owners = &mut self.tables.owners;
        let old = owners.values().find(|owner| owner.name == name);
        let index = old.map_or(entry.index, |owner| owner.index);
        if fields.is_empty() {
            owners.remove(index, &mut self.ledger);
        } else if old.is_none() && owners.len() >= OWNERS_MAX {
            return Err(Rejection::Overloaded(StateLimit::Owners));
        } else {
            let owner = DeclarationOwner {
                index,
                name,
                fields,
            };
            owners.put(owner, &mut self.ledger);
        }
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// A replaced secret never gains lifetime or permissions, because whoever holds it may not be
    /// entitled to them.
    fn update_api_key(
        &mut self,
        entry: Entry,
        key: &CreateApiKey,
        overlap_ms: u64,
    ) -> Result<CommandResult, Rejection> {
        let old = self.require_api_key(key.id)?;
        if overlap_ms > API_KEY_OVERLAP_MAX_MS {
            return Err(Rejection::AboveCap(API_KEY_OVERLAP_MAX_MS));
        }
        let CreateApiKey { id, hash, .. } = *key;
        let is_rotated = hash != old.hash;
        let mut new = match is_rotated {
            false => ApiKey::clone(&old),
            true => RotateApiKey {
                id,
                hash,
                overlap_ms,
            }
            .apply_to(&old, entry.at),
        };
        let mut secrets: Vec<PreviousApiKey> = new.previous_secrets().cloned().collect();
        secrets.retain(|_| overlap_ms > 0);
        if self.allows_key_rollback() {
            for secret in &mut secrets {
                secret.until = secret.until.min(entry.at.plus_ms(overlap_ms));
            }
            if is_rotated && overlap_ms > 0 {
                let earlier = old.previous_secrets();
                secrets.extend(earlier.filter(|secret| secret.hash != hash).cloned());
            }
            secrets.retain(|secret| entry.at < secret.until);
        }
        for secret in &mut secrets {
            secret.until = old
                .expires_at
                .map_or(secret.until, |at| at.min(secret.until));
            if self.allows_key_rollback() {
                let limit = secret.scopes.unwrap_or(old.scopes);
                secret.scopes = Some(limit_scopes(key.scopes, limit));
            } else if old.is_widened_by(key.scopes) && entry.at < secret.until {
                return Err(Rejection::PreviousSecretValid);
            }
        }
        new.set_previous_secrets(secrets);
        new.scopes = key.scopes;
        new.expires_at = key.expires_at;
        self.put_api_key(new);
        self.ledger.emit(Event::ApiKeyRevoked(id));
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Remembers a secret that is being revoked or replaced. Even if it was never declared, it may
    /// have been saved to a file that a declaration refers to.
    pub(super) fn retire_secret(&mut self, hash: &SecretHash) {
        if self.remembers_used_secrets() && self.tables.used_secrets.len() < USED_SECRETS_MAX / 2 {
            self.tables
                .used_secrets
                .put(UsedSecret::from(hash), &mut self.ledger);
        }
    }

    /// Carries the used secrets of a later state into a restore. API keys that are still current in
    /// that state can be declared again.
    pub(super) fn merge_used_secrets(&mut self, later: &Self) {
        let keys = later.tables.api_keys.values();
        let current: BTreeSet<_> = keys.map(|key| UsedSecret::from(&key.hash).0).collect();
        for secret in later.tables.used_secrets.values() {
            if !current.contains(&secret.0) {
                self.restore_used_secret(**secret);
            }
        }
    }

    pub(super) fn restore_used_secret(&mut self, secret: UsedSecret) {
        self.raise_format_level(NEWEST_LEVEL);
        self.tables.used_secrets.put(secret, &mut self.ledger);
        self.ledger.take();
    }
}
