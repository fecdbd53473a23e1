//! Redis hashes. A hash is stored as one value, so the session rules apply to it as a whole.

use super::draft::StoredValue;
use super::handle::{Lifetime, StoredSessions, token_of};
use super::write::Condition;
use crate::error::Problem;
use crate::scope::ApiScope;
use bytes::Bytes;
use curfew_model::codec::PLAIN_KEYS_LEVEL;
use curfew_model::domain::Timestamp;
use curfew_values::StoredHash;

impl StoredValue {
    /// Whether it is a hash, and no string.
    #[must_use]
    pub fn is_hash(&self) -> bool {
        StoredHash::has_signature(&self.value)
    }

    fn hash(&self) -> Result<StoredHash<'_>, Problem> {
        StoredHash::read(&self.value).ok_or_else(Problem::wrong_type)
    }
}

impl StoredSessions<'_> {
    /// Runs `read` on the hash under a key. An empty key has a hash without fields.
    ///
    /// # Errors
    /// As [`Self::get`], and when the key has a string.
    pub async fn read_hash<T>(
        self,
        key: &[u8],
        read: impl FnOnce(&StoredHash<'_>) -> T,
    ) -> Result<T, Problem> {
        let Some(found) = self.get(key).await? else {
            return Ok(read(&StoredHash::default()));
        };
        let mut buffer = Vec::new();
        let mut hash = found.hash()?;
        // Spring deletes a session whose last access is too old, and renewals do not store that field.
        if let Some((idle_ms, Timestamp(end_ms))) = hash.spring_idle_ms().zip(found.expires_at) {
            let access_ms = end_ms.saturating_sub(idle_ms).min(found.at.0);
            hash.advance_spring_access(access_ms, &mut buffer);
        }
        Ok(read(&hash))
    }

    /// Sets fields of a hash. Returns how many are new.
    ///
    /// # Errors
    /// As [`Self::change_hash`].
    pub async fn put_fields(self, key: &[u8], new: &StoredHash<'_>) -> Result<usize, Problem> {
        let is_spring_save = new.is_spring_change() && !self.is_plain(key);
        let added = self.change_hash(key, |old| {
            let added = new.0.keys().filter(|it| !old.0.contains_key(*it)).count();
            // Its session has ended. A hash with only these fields would fail each request of Spring.
            let is_late = is_spring_save && old.0.is_empty();
            // The command that follows renews the session.
            let is_renewal =
                new.only_spring_access_ms().is_some() && old.spring_idle_ms().is_some();
            let fields = new.0.iter().filter(|_| !is_late && !is_renewal);
            let fields = fields.map(|(name, it)| (name.to_vec(), Some(it.to_vec())));
            Ok::<_, Problem>((fields.collect(), (added, is_late)))
        });
        let (added, is_late) = added.await?;
        if is_late {
            self.count_late_write();
        }
        Ok(added)
    }

    /// Changes a hash atomically. `change` returns the fields to set or to remove, and its result. A
    /// hash without fields is deleted.
    ///
    /// # Errors
    /// As [`Self::atomically`], and when the key has a string.
    pub async fn change_hash<T, E: From<Problem>>(
        self,
        key: &[u8],
        change: impl Fn(&StoredHash<'_>) -> Result<(FieldChanges, T), E>,
    ) -> Result<T, E> {
        self.call.caller.need(ApiScope::SessionsWrite)?;
        self.must_know_hashes()?;
        self.atomically(async |store| {
            let found = store.value_to_change(key).await?;
            let old = found.as_ref().map(StoredValue::hash).transpose()?;
            let mut hash = old.unwrap_or_default();
            let (fields, result) = change(&hash)?;
            for (name, content) in &fields {
                match content {
                    Some(content) => hash.0.insert(name, content),
                    None => hash.0.remove(name.as_slice()),
                };
            }
            let value = Bytes::from(hash.encode());
            if hash.0.is_empty() && found.is_some() {
                store.remove(&[key]).await?;
            } else if !hash.0.is_empty() && found.as_ref().is_none_or(|it| it.value != value) {
                let lifetime = hash.spring_idle_ms().map_or(Lifetime::Keep, Lifetime::Ms);
                (store.put_value(key, &value, lifetime, Condition::Always)).await?;
            }
            Ok(result)
        })
        .await
    }

    pub(super) fn must_know_hashes(self) -> Result<(), Problem> {
        let why = "a member runs an earlier release, which cannot read a hash; finish the upgrade";
        let has_level = self.call.state().has_level(PLAIN_KEYS_LEVEL);
        has_level.then_some(()).ok_or_else(|| Problem::field(why))
    }

    /// Reads inside a transaction. Unlike a read by the application, this one does not make a late write
    /// pass as a new login.
    async fn value_to_change(self, key: &[u8]) -> Result<Option<StoredValue>, Problem> {
        if let Some(plain) = self.plain_key(key).await? {
            return self.plain_value(plain);
        }
        let token = token_of(key)?;
        self.reread_if_due(key, &token).await?;
        let found = self.drafted(token, |it| (it.kept().cloned(), it.value()))?;
        let (kept, value) = found.unwrap_or_default();
        if let Some(kept) = kept {
            self.note_use(&kept.session).await;
        }
        Ok(value)
    }
}

/// Fields of a hash, each with its new content; `None` removes the field.
pub type FieldChanges = Vec<(Vec<u8>, Option<Vec<u8>>)>;
