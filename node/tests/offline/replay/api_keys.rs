//! The reference model of API keys: a single list that every query searches linearly.

use curfew_model::command::{CreateApiKey, NoteApiKeys, Outcome, Rejection, RotateApiKey};
use curfew_model::domain::{
    ApiKey, ApiKeyId, LogIndex, PreviousApiKey, ROOT_KEY_NAME, SecretHash, Timestamp,
};
use curfew_state::{API_KEY_USAGE_INTERVAL_MS, EXPIRED_API_KEY_RETENTION_MS};

#[derive(Default)]
pub(super) struct ApiKeys {
    pub(super) root: Option<SecretHash>,
    /// In creation order.
    pub(super) keys: Vec<ApiKey>,
}

impl ApiKeys {
    fn is_hash_in_use(&self, hash: SecretHash) -> bool {
        self.root == Some(hash)
            || self.keys.iter().any(|key| {
                key.hash == hash
                    || key
                        .previous
                        .as_ref()
                        .is_some_and(|previous| previous.hash == hash)
            })
    }

    fn find(&mut self, id: ApiKeyId) -> Option<&mut ApiKey> {
        self.keys.iter_mut().find(|key| key.id == id)
    }

    pub(super) fn create(
        &mut self,
        index: LogIndex,
        now: Timestamp,
        create: &CreateApiKey,
    ) -> Outcome {
        if self.find(create.id).is_some() || self.is_hash_in_use(create.hash) {
            return Outcome::Rejected(Rejection::AlreadyInUse);
        }
        if create.name == ROOT_KEY_NAME || self.keys.iter().any(|key| key.name == create.name) {
            return Outcome::Rejected(Rejection::NameTaken);
        }
        let CreateApiKey {
            id,
            name,
            application,
            scopes,
            hash,
            expires_at,
            created_by,
        } = create.clone();
        let previous = None;
        let rotated_at = None;
        let last_used_at = None;
        let created_at = now;

        self.keys.push(ApiKey {
            index,
            id,
            name,
            application,
            scopes,
            hash,
            previous,
            created_at,
            rotated_at,
            expires_at,
            last_used_at,
            created_by,
            earlier: Vec::new(),
            is_suspended: false,
            is_disabled: false,
        });
        Outcome::Done
    }

    pub(super) fn rotate(&mut self, now: Timestamp, rotate: &RotateApiKey) -> Outcome {
        if self.find(rotate.id).is_none() {
            return Outcome::Rejected(Rejection::UnknownApiKey);
        }
        if self.is_hash_in_use(rotate.hash) {
            return Outcome::Rejected(Rejection::AlreadyInUse);
        }
        let key = self.find(rotate.id).expect("checked above");
        let old = std::mem::replace(&mut key.hash, rotate.hash);
        key.previous = if rotate.overlap_ms == 0 {
            None
        } else {
            Some(PreviousApiKey {
                hash: old,
                until: now.plus_ms(rotate.overlap_ms),
                scopes: None,
            })
        };
        key.rotated_at = Some(now);
        Outcome::Done
    }

    pub(super) fn revoke(&mut self, id: ApiKeyId) -> Outcome {
        let before = self.keys.len();
        self.keys.retain(|key| key.id != id);
        if self.keys.len() < before {
            Outcome::Done
        } else {
            Outcome::Rejected(Rejection::UnknownApiKey)
        }
    }

    pub(super) fn record_usage(&mut self, now: Timestamp, usage: &NoteApiKeys) -> Outcome {
        let mut updated = 0;
        for (id, at) in &usage.last_used {
            let used_at = (*at).min(now);
            if let Some(key) = self.find(*id)
                && key
                    .last_used_at
                    .is_none_or(|last| used_at.0 >= last.0 + API_KEY_USAGE_INTERVAL_MS)
            {
                key.last_used_at = Some(used_at);
                updated += 1;
            }
        }
        Outcome::Count(updated)
    }

    pub(super) fn prune(&mut self, now: Timestamp, max: u64) {
        let expiry_if_prunable = |key: &ApiKey| {
            key.expires_at
                .filter(|at| now.ms_since(*at) > EXPIRED_API_KEY_RETENTION_MS)
                .map(|at| (at, key.index))
        };
        let mut expired: Vec<_> = self.keys.iter().filter_map(expiry_if_prunable).collect();
        expired.sort_unstable();
        expired.truncate(usize::try_from(max.min(1_000)).expect("bounded"));
        self.keys
            .retain(|key| !expired.iter().any(|(_, index)| *index == key.index));
    }
}
