//! Indexes API keys by hash, ID, name, and expiry.

use super::RandomKeyMap;
use crate::load::LoadError;
use curfew_model::domain::{ApiKey, ApiKeyId, LogIndex, SecretHash, Timestamp};
use std::collections::{BTreeSet, HashMap};

#[derive(Clone, Default, PartialEq)]
pub(crate) struct ApiKeyIndex {
    /// The hashes of current and previous secrets. Callers cannot control the hash, so lookup
    /// timing reveals nothing about a secret.
    by_hash: RandomKeyMap<SecretHash>,
    by_id: RandomKeyMap<ApiKeyId>,
    by_name: HashMap<String, LogIndex>,
    expiries: BTreeSet<(Timestamp, LogIndex)>,
}

impl ApiKeyIndex {
    /// Adds a key during loading, rejecting duplicates.
    pub(crate) fn try_insert(&mut self, key: &ApiKey) -> Result<(), LoadError> {
        let is_duplicate = key.hashes().any(|hash| self.by_hash.contains_key(&hash))
            || self.by_id.contains_key(&key.id)
            || self.by_name.contains_key(&key.name)
            || key.previous_secrets().any(|secret| secret.hash == key.hash);
        if is_duplicate {
            return Err(LoadError::Inconsistent(
                "two API keys have the same hash, id or name",
            ));
        }
        self.insert(key);
        Ok(())
    }

    pub(crate) fn insert(&mut self, key: &ApiKey) {
        self.by_hash
            .extend(key.hashes().map(|hash| (hash, key.index)));
        self.by_id.insert(key.id, key.index);
        self.by_name.insert(key.name.clone(), key.index);
        self.expiries
            .extend(key.expires_at.map(|at| (at, key.index)));
    }

    pub(crate) fn remove(&mut self, key: &ApiKey) {
        for hash in key.hashes() {
            self.by_hash.remove(&hash);
        }
        self.by_id.remove(&key.id);
        self.by_name.remove(&key.name);
        if let Some(at) = key.expires_at {
            self.expiries.remove(&(at, key.index));
        }
    }

    pub(crate) fn by_hash(&self, hash: &SecretHash) -> Option<LogIndex> {
        self.by_hash.get(hash).copied()
    }

    pub(crate) fn by_id(&self, id: ApiKeyId) -> Option<LogIndex> {
        self.by_id.get(&id).copied()
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<LogIndex> {
        self.by_name.get(name).copied()
    }

    /// Returns the earliest expiry and the index of its key.
    pub(crate) fn first_expiry(&self) -> Option<(Timestamp, LogIndex)> {
        self.expiries.first().copied()
    }
}
