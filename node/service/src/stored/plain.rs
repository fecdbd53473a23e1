//! Reads and writes the values of non-session keys.

use super::draft::StoredValue;
use super::handle::{StoredSessions, keys_have_changed, token_of};
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use curfew_model::codec::ATOMIC_UPDATES_LEVEL;
use curfew_model::command::{AddToCounter, Command, PlainChange, PlainWrite, Refusal};
use curfew_model::domain::{LogIndex, Owner, PlainContent, Timestamp, TokenHash, plain_slot};
use curfew_platform::random;
use curfew_state::ApplicationStore;
use curfew_values::StoredHash;

/// A key that matches the non-session patterns as of `fields_version`.
#[derive(Clone, Copy)]
pub(super) struct PlainKey<'k> {
    key: &'k [u8],
    pub(super) token: TokenHash,
    pub(super) slot: TokenHash,
    fields_version: LogIndex,
}

impl<'k> PlainKey<'k> {
    fn new(store: &ApplicationStore, key: &'k [u8]) -> Result<Self, Problem> {
        let token = token_of(key)?;
        Ok(Self {
            key,
            token,
            slot: plain_slot(&store.application, &token),
            fields_version: store.fields_version,
        })
    }
}

impl StoredSessions<'_> {
    /// Checks `key` against this node's copy of the patterns, which may be stale.
    #[must_use]
    pub fn is_plain(self, key: &[u8]) -> bool {
        let store = self.call.state().store_of(self.application()).cloned();
        store.is_some_and(|it| it.plain.contains(key))
    }

    /// Returns `None` for a session key. Performs any pending conversion of the key first.
    pub(super) async fn plain_key(self, key: &[u8]) -> Result<Option<PlainKey<'_>>, Problem> {
        let application = self.application();
        let Some(store) = self.call.state().store_of(application).cloned() else {
            return Ok(None);
        };
        if store.is_moving() {
            // Box this rare path to keep the future of every command small.
            Box::pin(self.move_if_due(&store, key)).await?;
        }
        if !store.plain.contains(key) {
            return Ok(None);
        }
        PlainKey::new(&store, key).map(Some)
    }

    /// Like [`Self::resolve_non_session_key`], but also returns a key that cannot be converted to a
    /// session, so that it can still be deleted.
    pub(super) async fn plain_key_to_delete(
        self,
        key: &[u8],
    ) -> Result<Option<PlainKey<'_>>, Problem> {
        let converted = self.plain_key(key).await;
        let store = || self.call.state().store_of(self.application()).cloned();
        match converted {
            Err(problem) if problem.is_full() || problem.kind() == Kind::InsufficientScope => {
                let store = store()
                    .filter(|store| !store.plain.contains(key))
                    .ok_or(problem)?;
                PlainKey::new(&store, key).map(Some)
            }
            converted => converted,
        }
    }

    /// Increments the counter at a key and returns the new count, or `None` if the key is a session
    /// key.
    ///
    /// # Errors
    /// If the value is not a number, the quota is exhausted, or no leader responds.
    pub async fn add(self, key: &[u8], mut add: AddToCounter) -> Result<Option<i64>, Problem> {
        self.call.caller.need(ApiScope::SessionsWrite)?;
        let mut plain = self.plain_key(key).await?;
        if plain.is_none() {
            self.catch_up().await?;
            plain = self.plain_key(key).await?;
        }
        let Some(plain) = plain else { return Ok(None) };
        add.restarts &= self.call.state().has_level(ATOMIC_UPDATES_LEVEL);
        let count = self.change_plain(plain, PlainChange::Add(add)).await;
        let is_hash = || {
            let content = self.plain_content(plain).ok().flatten();
            content.is_some_and(|it| StoredHash::has_signature(&it.value.0))
        };
        match count {
            Err(problem) if problem.kind() == Kind::InvalidField && is_hash() => {
                Err(Problem::wrong_type())
            }
            count => count.map(Some),
        }
    }

    /// Reads a value from this node's state, with the transaction's pending writes applied.
    pub(super) fn plain_value(self, key: PlainKey<'_>) -> Result<Option<StoredValue>, Problem> {
        let now = self.call.now();
        Ok(self.plain_content(key)?.map(|it| value_of(it, now)))
    }

    fn plain_content(self, key: PlainKey<'_>) -> Result<Option<PlainContent>, Problem> {
        let found = || {
            let (now, state) = (self.call.now(), self.call.state());
            match state.fields_version(self.application()) == key.fields_version {
                true => Ok(state.plain_value(&key.slot, now).cloned()),
                false => Err(keys_have_changed()),
            }
        };
        match self.draft {
            None => Ok(found()?.map(|it| it.content.clone())),
            Some(draft) => Ok(draft.borrow_mut().plain(key.slot, found)?.content.clone()),
        }
    }

    /// Applies `change` and returns the integer result of [`NonSessionChange::apply_to`].
    pub(super) async fn change_plain(
        self,
        key: PlainKey<'_>,
        change: PlainChange,
    ) -> Result<i64, Problem> {
        if let Some(draft) = self.draft {
            let (new, number, is_needed) = self.preview(key, &change)?;
            if is_needed {
                let write = self.plain_write(key, change);
                draft.borrow_mut().write_plain(key.slot, new, write);
            }
            return Ok(number);
        }
        // This node may be behind, so catch up before responding without a log entry.
        if !self.preview(key, &change).is_ok_and(|(_, _, it)| it) {
            self.catch_up().await?;
            if let (_, number, false) = self.preview(key, &change)? {
                return Ok(number);
            }
        }
        match (self.write(Command::WritePlain(self.plain_write(key, change)))).await {
            Err(problem) if problem.kind() == Kind::VersionMismatch => Err(keys_have_changed()),
            number => number.map(u64::cast_signed),
        }
    }

    /// Returns the new content, the command's result, and whether a log entry is needed.
    fn preview(
        self,
        key: PlainKey<'_>,
        change: &PlainChange,
    ) -> Result<(Option<PlainContent>, i64, bool), Problem> {
        let old = self.plain_content(key)?;
        let changed = change.applied_to(old.as_ref(), self.call.now());
        let (new, number) = changed.map_err(|it| problems::refused(Refusal::BadValue(it)))?;
        let counts_for_import = *change == PlainChange::Delete(())
            && self.call.state().has_open_import(self.application());
        let is_needed = new != old || counts_for_import;
        Ok((new, number, is_needed))
    }

    fn plain_write(self, key: PlainKey<'_>, change: PlainChange) -> PlainWrite {
        let may_create = matches!(
            change,
            PlainChange::Set(_)
                | PlainChange::Add(_)
                | PlainChange::Import(_)
                | PlainChange::UpdateHash(_)
        );
        let (secrets, owner) = (&self.call.service.secrets, Owner::PlainKey(key.token));
        PlainWrite {
            application: self.application().to_owned(),
            fields_version: key.fields_version,
            token: key.token,
            name: may_create.then(|| secrets.encrypt(&owner, key.key, random::bytes())),
            database: self.database,
            change,
        }
    }

    /// Builds a deletion, which needs only the key's hash.
    pub(super) fn plain_deletion(self, token: TokenHash, change: PlainChange) -> PlainWrite {
        PlainWrite {
            application: self.application().to_owned(),
            fields_version: self.call.state().fields_version(self.application()),
            token,
            name: None,
            database: self.database,
            change,
        }
    }
}

fn value_of(content: PlainContent, now: Timestamp) -> StoredValue {
    StoredValue {
        value: content.value.0.into(),
        ttl_ms: content.expires_at.map(|at| at.ms_since(now)),
        expires_at: content.expires_at,
        at: now,
    }
}
