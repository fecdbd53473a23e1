//! Changes the configuration atomically, and remembers its owners and its used secrets.

use super::Entry;
use super::deduplication::{CommandMeta, CommandResult};
use crate::limits::{OWNERS_MAX, USED_SECRETS_MAX};
use crate::rows::{ConfigurationVersion, DeclarationOwner, StoredOutcome, UsedSecret};
use crate::{API_KEY_OVERLAP_MAX_MS, State};
use curfew_model::codec::NEWEST_LEVEL;
use curfew_model::command::{
    Configure, CreateApiKey, Declare, Event, OwnedFields, Rejection, RotateApiKey, SecretEnd, Step,
};
use curfew_model::domain::{
    ApiKey, ApiKeyStatus, CommandId, PreviousApiKey, SecretHash, StateLimit, Timestamp,
    limit_scopes,
};
use std::collections::BTreeSet;

impl State {
    /// Returns a throwaway copy of the applications, API keys, providers, and webhooks. It has
    /// everything that can make a [`Step`] fail.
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
        draft.indexes.non_session = self.indexes.non_session.copy_counts();
        draft.indexes.api_keys = self.indexes.api_keys.clone();
        draft.indexes.applications = self.indexes.applications.clone();
        draft.indexes.stores = self.indexes.stores.clone();
        draft.indexes.providers.set_providers(&draft.tables);
        draft
    }

    /// Applies a step to a [draft](Self::configuration_draft).
    pub fn try_step(&mut self, at: Timestamp, step: Step) -> Result<(), Rejection> {
        let index = self.last_applied + 1;
        let meta = CommandMeta {
            id: CommandId([0; 16]),
            created_at: at,
            should_store_outcome: false,
        };
        self.dispatch(Entry { index, at }, meta, step.into())?;
        Ok(())
    }

    pub fn configuration_version(&self) -> u64 {
        let row = self.tables.configuration_version.singleton();
        row.map_or(0, |version| version.0)
    }

    pub(super) fn increment_configuration_version(&mut self) {
        if self.versions_configuration() {
            let version = ConfigurationVersion(self.configuration_version() + 1);
            (self.tables.configuration_version).put(version, &mut self.ledger);
        }
    }

    pub(super) fn configure(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        configure: &Configure,
    ) -> Result<CommandResult, Rejection> {
        let version = self.configuration_version();
        if configure.version != version && !configure.is_revocation() {
            return Err(Rejection::VersionConflict(version));
        }
        let mut draft = self.configuration_draft();
        for step in &configure.steps {
            draft.try_step(entry.at, step.clone())?;
        }
        // Only the settings can still be rejected, and they come first.
        for command in configure.commands() {
            self.dispatch(entry, meta, command)?;
        }
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Returns `None` unless this secret has been declared, revoked, or replaced.
    pub fn secret_end(&self, hash: &SecretHash) -> Option<SecretEnd> {
        let row = self.tables.used_secrets.get(UsedSecret::prefix(hash));
        row.map(|secret| secret.end)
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
                let is_valid =
                    !matches!(status, ApiKeyStatus::Expired(_) | ApiKeyStatus::Replaced(_))
                        && (old.hash == key.hash
                            || self.allows_key_rollback()
                                && self.secret_end(&key.hash) < Some(SecretEnd::Rotated));
                self.use_secret(key.hash, is_valid, |state| {
                    state.update_api_key(entry, &key, overlap_ms)
                })
            }
            Declare::WebhookSecret(hash) => self.use_secret(hash, true, |_| {
                Ok(CommandResult::applied(StoredOutcome::Done))
            }),
            Declare::Owner((name, fields)) => self.set_owner(entry, name, fields),
            Declare::EndSecret((hash, end)) => {
                self.end_secret(&hash, end);
                Ok(CommandResult::applied(StoredOutcome::Done))
            }
            Declare::DisableApiKey(id) => self.set_api_key_disabled(id, true),
            Declare::EnableApiKey(id) => self.set_api_key_disabled(id, false),
        }
    }

    /// Makes a change with a secret that is either new or still valid, and remembers the secret.
    fn use_secret(
        &mut self,
        hash: SecretHash,
        is_valid: bool,
        change: impl FnOnce(&mut Self) -> Result<CommandResult, Rejection>,
    ) -> Result<CommandResult, Rejection> {
        let is_used = self.secret_end(&hash).is_some();
        if !is_valid && (is_used || self.is_hash_in_use(&hash)) {
            return Err(Rejection::SecretReused);
        }
        if !is_used && self.tables.used_secrets.len() >= USED_SECRETS_MAX {
            return Err(Rejection::Overloaded(StateLimit::UsedSecrets));
        }
        let result = change(self)?;
        self.remember_secret(UsedSecret::prefix(&hash), SecretEnd::Unknown);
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
        let index = old.map_or(owners.next_key(entry.index), |owner| owner.index);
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

    /// Makes the owners forget a removed object, so that none of them disables a later one that has
    /// its name.
    pub(super) fn disown(&mut self, table: &str, name: &str) {
        let object = format!("{table}.{name}");
        let owners = self.tables.owners.values();
        let owners = owners.filter(|owner| owner.fields.contains_key(&object));
        let owners = owners.filter(|_| self.versions_configuration());
        for mut owner in Vec::from_iter(owners.map(|owner| DeclarationOwner::clone(owner))) {
            owner.fields.remove(&object);
            if owner.fields.is_empty() {
                drop(self.tables.owners.remove(owner.index, &mut self.ledger))
            } else {
                self.tables.owners.put(owner, &mut self.ledger)
            }
        }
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
        self.record_rotations_by_hand(&old);
        let CreateApiKey { id, hash, .. } = *key;
        let is_rotated = hash != old.hash;
        let rotation = RotateApiKey {
            id,
            hash,
            overlap_ms,
        };
        let mut new = if is_rotated {
            rotation.apply_to(&old, entry.at)
        } else {
            ApiKey::clone(&old)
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
    pub(super) fn end_secret(&mut self, hash: &SecretHash, end: SecretEnd) {
        let has_room = self.tables.used_secrets.len() < USED_SECRETS_MAX / 2;
        if self.remembers_used_secrets() && (has_room || self.secret_end(hash).is_some()) {
            let end = self.versions_configuration().then_some(end);
            self.remember_secret(UsedSecret::prefix(hash), end.unwrap_or_default());
        }
    }

    fn remember_secret(&mut self, prefix: u64, end: SecretEnd) {
        let secrets = &mut self.tables.used_secrets;
        let end = secrets.get(prefix).map_or(end, |old| old.end.max(end));
        secrets.put(UsedSecret { prefix, end }, &mut self.ledger);
    }

    /// Carries the used secrets of a later state into a restore. API keys that are still current in
    /// that state can be declared again.
    pub(super) fn merge_used_secrets(&mut self, later: &Self) {
        let keys = later.tables.api_keys.values();
        let current: BTreeSet<_> = keys.map(|key| UsedSecret::prefix(&key.hash)).collect();
        for secret in later.tables.used_secrets.values() {
            if !current.contains(&secret.prefix) {
                self.restore_used_secret(**secret);
            }
        }
    }

    pub(super) fn restore_used_secret(&mut self, secret: UsedSecret) {
        self.raise_format_level(NEWEST_LEVEL);
        self.remember_secret(secret.prefix, secret.end);
        self.ledger.take();
    }
}
