//! Redis hashes. A hash is stored as one value, so the session rules apply to it as a whole.
//!
//! Spring Session uses hashes. `model/src/command/hash.rs` defines the updates to their fields.

use crate::handle::{Lifetime, StoredSessions};
use crate::transaction_draft::StoredValue;
use crate::write::Condition;
use curfew_model::command::{HashUpdate, NonSessionChange, Rejection};
use curfew_model::domain::Timestamp;
use curfew_service::error::{Problem, problems};
use curfew_service::scope::ApiScope;
use curfew_values::StoredHash;

impl StoredValue {
    pub fn is_hash(&self) -> bool {
        StoredHash::has_signature(&self.value)
    }

    fn decode_hash(&self) -> Result<StoredHash<'_>, Problem> {
        StoredHash::decode(&self.value).ok_or_else(Problem::wrong_type)
    }
}

impl StoredSessions<'_> {
    /// Calls `read` with the hash at `key`. A missing key is treated as an empty hash.
    pub async fn read_hash<T>(
        self,
        key: &[u8],
        read: impl FnOnce(&StoredHash<'_>) -> T,
    ) -> Result<T, Problem> {
        let Some(stored) = self.get(key).await? else {
            return Ok(read(&StoredHash::default()));
        };
        let mut buffer = Vec::new();
        let mut hash = stored.decode_hash()?;
        // Spring deletes a session whose last access is too old, and renewals do not store that field.
        if let Some((idle_ms, Timestamp(expires_at_ms))) = hash
            .spring_idle_ms()
            .zip(stored.ttl_ms.and(stored.expires_at))
        {
            let access_ms = expires_at_ms.saturating_sub(idle_ms).min(stored.read_at.0);
            hash.advance_spring_access(access_ms, &mut buffer);
        }
        Ok(read(&hash))
    }

    /// Updates a hash atomically, and returns the command's result. A hash without fields is deleted.
    pub async fn update_hash(self, key: &[u8], update: HashUpdate) -> Result<i64, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsWrite)?;
        // `apply` updates a declared hash, so concurrent updates never conflict. Any other needs a
        // transaction, because the node must find the user in the updated value.
        if self.draft.is_none_or(|draft| draft.borrow().is_rebasable)
            && self.is_non_session_key(key)
            && let Some(non_session_key) = self.resolve_non_session_key(key).await?
        {
            return self
                .update_non_session(non_session_key, NonSessionChange::UpdateHash(update))
                .await;
        }
        let transaction = self.atomically(async |store| store.rewrite_hash(key, &update).await);
        let (result, is_late) = transaction.await?;
        if is_late {
            self.report_late_write(None);
        }
        Ok(result)
    }

    /// Returns the command's result, and whether it was dropped as a late save.
    async fn rewrite_hash(self, key: &[u8], update: &HashUpdate) -> Result<(i64, bool), Problem> {
        let stored = self.read_for_update(key).await?;
        let old = stored.as_ref().map(|stored| &*stored.value);
        let (new, result) = update
            .apply_to(old)
            .map_err(|error| problems::from_rejection(Rejection::BadValue(error)))?;
        let spring_idle_ms = |value: &[u8]| StoredHash::decode(value)?.spring_idle_ms();
        if let HashUpdate::Set(pairs) = update {
            let set = StoredHash(
                pairs
                    .iter()
                    .map(|(name, content)| (&*name.0, &*content.0))
                    .collect(),
            );
            // The session has ended, and a hash with only these fields would fail every Spring request.
            let is_late = old.is_none() && set.is_spring_update() && !self.is_non_session_key(key);
            // The next command renews the session, so the access time does not need to be stored.
            let is_renewal =
                set.spring_touch_time_ms().is_some() && old.and_then(spring_idle_ms).is_some();
            if is_late || is_renewal {
                return Ok((result, is_late));
            }
        }
        match new {
            new if new.as_deref() == old => {}
            None => drop(self.remove(&[key]).await?),
            Some(value) => {
                let lifetime = spring_idle_ms(&value).map_or(Lifetime::Keep, Lifetime::Ms);
                self.put_value(key, &value, lifetime, Condition::Always)
                    .await?;
            }
        }
        Ok((result, false))
    }

    /// Reads a value inside a transaction. The read is not recorded, so it cannot make a late save
    /// look like a new login.
    pub(crate) async fn read_for_update(self, key: &[u8]) -> Result<Option<StoredValue>, Problem> {
        let token = self.token(key)?;
        self.reindex_if_needed(key, &token).await?;
        if let Some(non_session_key) = self.resolve_non_session_key(key).await? {
            return self.non_session_value(non_session_key);
        }
        let found = self.with_draft_entry(token, |entry| {
            (entry.retained_session().cloned(), entry.value())
        })?;
        let (current, value) = found.unwrap_or_default();
        if let Some(current) = current {
            self.touch(&current.session).await;
        }
        Ok(value)
    }
}
