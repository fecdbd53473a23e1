//! Reads and writes the values of non-session keys.

use super::handle::{StoredSessions, fields_changed_error, hash_key};
use super::transaction_draft::StoredValue;
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use curfew_model::command::{
    Command, CounterIncrement, Float, HashUpdate, NonSessionChange, NonSessionWrite, Rejection,
};
use curfew_model::domain::{
    Blob, LogIndex, NonSessionContent, Owner, Timestamp, TokenHash, non_session_slot,
};
use curfew_platform::random;
use curfew_state::ApplicationStore;
use curfew_values::StoredHash;

/// A key that matches the non-session patterns as of `fields_version`.
#[derive(Clone, Copy)]
pub(super) struct NonSessionKey<'k> {
    key: &'k [u8],
    pub(super) token: TokenHash,
    pub(super) slot: TokenHash,
    fields_version: LogIndex,
}

impl<'k> NonSessionKey<'k> {
    fn new(store: &ApplicationStore, key: &'k [u8]) -> Result<Self, Problem> {
        let token = hash_key(key)?;
        Ok(Self {
            key,
            token,
            slot: non_session_slot(&store.application, &token),
            fields_version: store.fields_version,
        })
    }
}

impl StoredSessions<'_> {
    /// Checks `key` against this node's copy of the patterns, which may be stale.
    #[must_use]
    pub fn is_non_session_key(self, key: &[u8]) -> bool {
        let store = self
            .call
            .state()
            .application_store(self.application())
            .cloned();
        store.is_some_and(|store| store.non_session_patterns.contains(key))
    }

    /// Returns `None` for a session key. Performs any pending conversion of the key first.
    pub(super) async fn resolve_non_session_key(
        self,
        key: &[u8],
    ) -> Result<Option<NonSessionKey<'_>>, Problem> {
        let application = self.application();
        let Some(store) = self.call.state().application_store(application).cloned() else {
            return Ok(None);
        };
        if store.is_migrating() {
            // Box this rare path to keep the future of every command small.
            Box::pin(self.convert_if_needed(&store, key)).await?;
        }
        if !store.non_session_patterns.contains(key) {
            return Ok(None);
        }
        NonSessionKey::new(&store, key).map(Some)
    }

    /// Like [`Self::resolve_non_session_key`], but also returns a key that cannot be converted to a
    /// session, so that it can still be deleted.
    pub(super) async fn resolve_key_for_deletion(
        self,
        key: &[u8],
    ) -> Result<Option<NonSessionKey<'_>>, Problem> {
        let result = self.resolve_non_session_key(key).await;
        let store = || {
            self.call
                .state()
                .application_store(self.application())
                .cloned()
        };
        match result {
            Err(problem)
                if problem.is_storage_full() || problem.kind() == Kind::InsufficientScope =>
            {
                let store = store()
                    .filter(|store| !store.non_session_patterns.contains(key))
                    .ok_or(problem)?;
                NonSessionKey::new(&store, key).map(Some)
            }
            result => result,
        }
    }

    /// Increments the counter at a key and returns the new count, or `None` if the key is a session
    /// key.
    ///
    /// # Errors
    /// If the value is not a number, the quota is exhausted, or no leader responds.
    pub async fn increment(
        self,
        key: &[u8],
        increment: CounterIncrement,
    ) -> Result<Option<i64>, Problem> {
        self.update_counter(key, NonSessionChange::Add(increment))
            .await
    }

    /// Like [`Self::increment`], for a floating-point number at a key or in a `field` of its hash.
    ///
    /// # Errors
    /// Same as [`Self::increment`].
    pub async fn increment_float(
        self,
        key: &[u8],
        field: Option<&[u8]>,
        amount: Float,
    ) -> Result<Option<Float>, Problem> {
        let change = field.map_or(NonSessionChange::AddFloat(amount), |name| {
            NonSessionChange::UpdateHash(HashUpdate::AddFloat((Blob(name.into()), amount)))
        });
        Ok(self.update_counter(key, change).await?.map(Float))
    }

    async fn update_counter(
        self,
        key: &[u8],
        change: NonSessionChange,
    ) -> Result<Option<i64>, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsWrite)?;
        let mut resolved_key = self.resolve_non_session_key(key).await?;
        if resolved_key.is_none() {
            self.catch_up().await?;
            resolved_key = self.resolve_non_session_key(key).await?;
        }
        let Some(resolved_key) = resolved_key else {
            return Ok(None);
        };
        let expects_string = !matches!(change, NonSessionChange::UpdateHash(_));
        let count = self.update_non_session(resolved_key, change).await;
        let is_hash = || {
            let content = self.non_session_content(resolved_key).ok().flatten();
            content.is_some_and(|content| StoredHash::has_signature(&content.value.0))
        };
        match count {
            Err(problem) if problem.kind() == Kind::InvalidField && expects_string && is_hash() => {
                Err(Problem::wrong_type())
            }
            count => count.map(Some),
        }
    }

    /// Reads a value from this node's state, with the transaction's pending writes applied.
    pub(super) fn non_session_value(
        self,
        key: NonSessionKey<'_>,
    ) -> Result<Option<StoredValue>, Problem> {
        let now = self.call.now();
        Ok(self
            .non_session_content(key)?
            .map(|content| to_stored_value(content, now)))
    }

    fn non_session_content(
        self,
        key: NonSessionKey<'_>,
    ) -> Result<Option<NonSessionContent>, Problem> {
        let load = || {
            let now = self.call.now();
            let state = self.call.state();
            match state.fields_version(self.application()) == key.fields_version {
                true => Ok(state.non_session_value(&key.slot, now).cloned()),
                false => Err(fields_changed_error()),
            }
        };
        match self.draft {
            None => Ok(load()?.map(|value| value.content.clone())),
            Some(draft) => Ok(draft
                .borrow_mut()
                .non_session_entry(key.slot, load)?
                .content
                .clone()),
        }
    }

    /// Applies `change` and returns the integer result of [`NonSessionChange::apply_to`].
    pub(super) async fn update_non_session(
        self,
        key: NonSessionKey<'_>,
        change: NonSessionChange,
    ) -> Result<i64, Problem> {
        if let Some(draft) = self.draft {
            let (new, result, needs_write) = self.preview(key, &change)?;
            if needs_write {
                let write = self.build_non_session_write(key, change);
                draft.borrow_mut().write_non_session(key.slot, new, write);
            }
            return Ok(result);
        }
        // This node may be behind, so catch up before responding without a log entry.
        if !self
            .preview(key, &change)
            .is_ok_and(|(_, _, needs_write)| needs_write)
        {
            self.catch_up().await?;
            if let (_, result, false) = self.preview(key, &change)? {
                return Ok(result);
            }
        }
        match (self.write(Command::WritePlain(
            self.build_non_session_write(key, change),
        )))
        .await
        {
            Err(problem) if problem.kind() == Kind::VersionMismatch => Err(fields_changed_error()),
            result => result.map(u64::cast_signed),
        }
    }

    /// Returns the new content, the command's result, and whether a log entry is needed.
    fn preview(
        self,
        key: NonSessionKey<'_>,
        change: &NonSessionChange,
    ) -> Result<(Option<NonSessionContent>, i64, bool), Problem> {
        let old = self.non_session_content(key)?;
        let outcome = change.apply_to(old.as_ref(), self.call.now());
        let (new, result) =
            outcome.map_err(|error| problems::from_rejection(Rejection::BadValue(error)))?;
        let affects_import = *change == NonSessionChange::Delete
            && self.call.state().has_open_import(self.application());
        let needs_write = new != old || affects_import;
        Ok((new, result, needs_write))
    }

    fn build_non_session_write(
        self,
        key: NonSessionKey<'_>,
        change: NonSessionChange,
    ) -> NonSessionWrite {
        let may_create = matches!(
            change,
            NonSessionChange::Set(_)
                | NonSessionChange::Add(_)
                | NonSessionChange::AddFloat(_)
                | NonSessionChange::Import(_)
                | NonSessionChange::UpdateHash(_)
        );
        let secrets = &self.call.service.secrets;
        let owner = Owner::PlainKey(key.token);
        NonSessionWrite {
            application: self.application().to_owned(),
            fields_version: key.fields_version,
            token: key.token,
            encrypted_key: may_create.then(|| secrets.encrypt(&owner, key.key, random::bytes())),
            database: self.database,
            change,
        }
    }

    /// Builds a deletion, which needs only the key's hash.
    pub(super) fn build_non_session_deletion(
        self,
        token: TokenHash,
        change: NonSessionChange,
    ) -> NonSessionWrite {
        NonSessionWrite {
            application: self.application().to_owned(),
            fields_version: self.call.state().fields_version(self.application()),
            token,
            encrypted_key: None,
            database: self.database,
            change,
        }
    }
}

fn to_stored_value(content: NonSessionContent, now: Timestamp) -> StoredValue {
    StoredValue {
        value: content.value.0.into(),
        ttl_ms: content.expires_at.map(|at| at.ms_since(now)),
        expires_at: content.expires_at,
        read_at: now,
    }
}
