//! Reads and writes the values of non-session keys.
//!
//! They are also called *plain keys*. `model/src/command/non_session.rs` defines the commands, and
//! `state/src/apply/stored/non_session.rs` applies them.

use crate::handle::StoredSessions;
use crate::transaction_draft::StoredValue;
use curfew_model::command::{
    Command, CounterIncrement, Float, HashUpdate, NonSessionChange, NonSessionWrite, Rejection,
};
use curfew_model::domain::{
    Blob, LogIndex, NonSessionContent, Owner, Timestamp, TokenHash, non_session_slot,
};
use curfew_platform::random;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::scope::ApiScope;
use curfew_state::NonSessionValue;
use curfew_values::StoredHash;

/// A key that matches the non-session patterns as of `fields_version`, or that has a permanent record.
#[derive(Clone, Copy)]
pub(crate) struct NonSessionKey<'k> {
    key: &'k [u8],
    pub(crate) token: TokenHash,
    pub(crate) slot: TokenHash,
    fields_version: LogIndex,
}

impl StoredSessions<'_> {
    pub(crate) fn non_session_key(self, key: &[u8]) -> Result<NonSessionKey<'_>, Problem> {
        let token = self.token(key)?;
        Ok(NonSessionKey {
            key,
            token,
            slot: non_session_slot(self.application(), &token),
            fields_version: self.call.state().fields_version(self.application()),
        })
    }

    /// Checks `key` against this node's copy of the patterns, which may be stale.
    pub fn is_non_session_key(self, key: &[u8]) -> bool {
        let store = self
            .call
            .state()
            .application_store(self.application())
            .cloned();
        store.is_some_and(|store| store.non_session_patterns.contains(key))
    }

    /// Returns `None` for a session key. Performs any pending conversion of the key first.
    pub(crate) async fn resolve_non_session_key(
        self,
        key: &[u8],
    ) -> Result<Option<NonSessionKey<'_>>, Problem> {
        let application = self.application();
        let (store, has_values) = {
            let state = self.call.state();
            let counts = state.non_session_counts(application);
            (
                state.application_store(application).cloned(),
                counts.values > 0,
            )
        };
        if let Some(store) = store.as_ref().filter(|store| store.is_migrating()) {
            // Box this rare path to keep the future of every command small.
            Box::pin(self.convert_if_needed(store, key)).await?;
        }
        let fields_version = store.as_ref().map_or(0, |store| store.fields_version);
        let is_declared = store.is_some_and(|store| store.non_session_patterns.contains(key));
        if !is_declared && !has_values && self.draft.is_none() {
            return Ok(None);
        }
        let key = NonSessionKey {
            fields_version,
            ..self.non_session_key(key)?
        };
        let exists = || {
            let now = self.call.now();
            (self.call.state().non_session_value(&key.slot, now)).is_some()
        };
        let has_record = || match self.draft {
            Some(draft) => draft.borrow_mut().has_non_session_value(key.slot, exists),
            None => exists(),
        };
        Ok((is_declared || has_record()).then_some(key))
    }

    /// Whether the key has a session or a record, with the transaction's writes applied.
    pub(crate) async fn exists_in_draft(self, key: &[u8]) -> Result<bool, Problem> {
        Ok(match self.resolve_non_session_key(key).await? {
            Some(key) => self.non_session_content(key)?.is_some(),
            None => self.with_draft_entry(self.token(key)?, |key| key.has_session())? == Some(true),
        })
    }

    /// Deletes the key's record in the transaction, because a session is about to replace it.
    pub(crate) async fn remove_record_in_draft(self, key: &[u8]) -> Result<(), Problem> {
        let draft = self.draft.expect("only transactions call this");
        let token = self.token(key)?;
        draft.borrow().check_save(token)?;
        if let Some(key) = self.resolve_non_session_key(key).await? {
            let position = draft.borrow().non_session_writes.len();
            if self
                .update_non_session(key, NonSessionChange::Delete)
                .await?
                > 0
            {
                draft.borrow_mut().replaced_records.insert(position);
            }
        }
        Ok(())
    }

    /// Like [`Self::resolve_non_session_key`], but also returns a key that cannot be converted to a
    /// session, so that it can still be deleted.
    pub(crate) async fn resolve_key_for_deletion(
        self,
        key: &[u8],
    ) -> Result<Option<NonSessionKey<'_>>, Problem> {
        match self.resolve_non_session_key(key).await {
            Err(problem)
                if (problem.is_storage_full() || problem.kind() == Kind::InsufficientScope)
                    && !self.is_non_session_key(key) =>
            {
                self.non_session_key(key).map(Some)
            }
            result => result,
        }
    }

    /// Increments the counter at a key and returns the new count, or `None` if the key is a session
    /// key.
    pub async fn increment(
        self,
        key: &[u8],
        increment: CounterIncrement,
    ) -> Result<Option<i64>, Problem> {
        let change = || NonSessionChange::Add(increment);
        self.retry_if_moved(async || self.update_counter(key, change()).await)
            .await
    }

    /// Like [`Self::increment`], for a floating-point number at a key or in a `field` of its hash.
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
    pub(crate) fn non_session_value(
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
            let is_current = state.fields_version(self.application()) == key.fields_version
                && !state.is_in_other_database(&key.token, self.application(), self.database);
            if is_current {
                Ok(state.non_session_value(&key.slot, now).cloned())
            } else {
                Err(problems::key_moved())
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
    pub(crate) async fn update_non_session(
        self,
        key: NonSessionKey<'_>,
        change: NonSessionChange,
    ) -> Result<i64, Problem> {
        if let Some(draft) = self.draft {
            let (new, result, needs_write) = self.preview(key, &change).inspect_err(|_| {
                draft.borrow_mut().exact_keys.insert(key.slot);
            })?;
            // A change that has no effect here may have one on a newer value.
            if needs_write || draft.borrow().is_rebasable {
                let write = self.build_non_session_write(key, change);
                draft.borrow_mut().write_non_session(key.slot, new, write)?;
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
            Err(problem) if problem.kind() == Kind::VersionMismatch => Err(problems::key_moved()),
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
        // `apply` decides the condition of a write that may replace an anonymous session.
        let has_session = || {
            let session = self
                .call
                .state()
                .active_session_by_token(&key.token, self.call.now());
            self.draft.is_none()
                && session.is_some_and(|session| session.client_id == self.application())
        };
        let needs_write = new != old || affects_import || has_session();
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
    pub(crate) fn build_non_session_deletion(
        self,
        value: &NonSessionValue,
        change: NonSessionChange,
    ) -> NonSessionWrite {
        NonSessionWrite {
            application: self.application().to_owned(),
            fields_version: self.call.state().fields_version(self.application()),
            token: value.token,
            encrypted_key: None,
            database: value.database,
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
