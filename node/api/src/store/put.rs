//! Stores a value under a key.

use super::names::seal_name;
use super::{Condition, KeysRead, Lifetime, Present, SessionStore, StoreError, token_of};
use crate::request::call::Caller;
use bytes::Bytes;
use curfew_base::dice;
use curfew_base::telemetry::names as metric_names;
use curfew_core::command::{AskedLifetime, Command, Outcome, PutCondition, StoreSession};
use curfew_core::domain::{Blob, CommandId, LogIndex, SessionWriter, TokenHash, check_user_id};
use curfew_values::{Writer, inspect};

/// A value that is to be stored.
pub(crate) struct NewValue<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: Bytes,
    pub(crate) lifetime: Lifetime,
    pub(crate) condition: PutCondition,
    /// What the writer has read under the key.
    pub(crate) read: LogIndex,
    /// The application of a new session.
    pub(crate) application: &'a str,
}

impl SessionStore {
    /// Stores a value under a key. Returns whether the condition held. A late write is dropped, and
    /// counts as stored: some stores would save the login under a new key instead.
    ///
    /// # Errors
    /// When a limit is reached, no leader answers, or the key belongs to another application.
    pub(crate) async fn put(
        &self,
        caller: &Caller,
        read: &KeysRead,
        key: &[u8],
        value: Bytes,
        lifetime: Lifetime,
        condition: Condition,
    ) -> Result<bool, StoreError> {
        let token = token_of(key)?;
        self.must_fit(&value)?;
        let mut present = self.present(caller, &token)?;
        // This node may be behind. What it answers without a log entry, it must know for certain.
        let needs_no_entry = |present: Option<&Present>| match condition {
            Condition::Always => present.is_some_and(|present| present.has_value(&value)),
            Condition::IfAbsent => present.is_some(),
            Condition::IfPresent => present.is_none_or(|present| present.has_value(&value)),
        };
        if needs_no_entry(present.as_ref()) {
            self.catch_up().await?;
            present = self.present(caller, &token)?;
            if needs_no_entry(present.as_ref()) {
                return Ok(self.without_entry(present, lifetime, condition).await?
                    || self.is_late_change(&token, condition, &value));
            }
        }
        let new = NewValue {
            key,
            value: value.clone(),
            lifetime,
            condition: match condition {
                Condition::Always => PutCondition::Always(()),
                Condition::IfAbsent => PutCondition::IfAbsent(()),
                Condition::IfPresent => PutCondition::IfPresent(()),
            },
            read: read.of(&token),
            application: caller.application(),
        };
        let version = self.propose_value(caller, token, present, new).await?;
        Ok(version > 0
            || condition == Condition::Always
            || self.is_late_change(&token, condition, &value))
    }

    /// Whether `SET` with `XX` wants to change a login that has ended.
    fn is_late_change(&self, token: &TokenHash, condition: Condition, value: &[u8]) -> bool {
        condition == Condition::IfPresent && {
            let user = inspect(value, &self.user_fields).user;
            let state = self.context.cluster.view().read();
            state.login_has_ended(token, user.as_deref(), self.now())
        }
    }

    async fn without_entry(
        &self,
        present: Option<Present>,
        lifetime: Lifetime,
        condition: Condition,
    ) -> Result<bool, StoreError> {
        let Some(present) = present.filter(|_| condition != Condition::IfAbsent) else {
            return Ok(false);
        };
        if let Some(asked_ms) = self.asked_ms(lifetime) {
            self.renew(&present, asked_ms).await?;
        }
        Ok(true)
    }

    /// Returns the version of the stored value; 0 if it was not stored.
    pub(super) async fn propose_value(
        &self,
        caller: &Caller,
        token: TokenHash,
        present: Option<Present>,
        new: NewValue<'_>,
    ) -> Result<u64, StoreError> {
        let found = inspect(&new.value, &self.user_fields);
        let is_named = present
            .and_then(|present| present.data)
            .is_some_and(|data| data.name.is_some());
        let name = (!is_named).then(|| seal_name(&self.context.secrets, &token, new.key));
        let writer = if caller.gets_new_key_at_login() {
            SessionWriter::NewKeyAtLogin(())
        } else {
            match found.writer {
                Writer::ReadsOnItsConnection => SessionWriter::ReadsOnItsConnection(()),
                Writer::NewKeyIfEmpty => SessionWriter::NewKeyIfEmpty(()),
                Writer::Unknown => SessionWriter::Unknown(()),
            }
        };
        let session_id = dice::session_id();
        let put = StoreSession {
            session_id,
            token,
            user_id: found.user.filter(|user| check_user_id(user).is_ok()),
            client_id: new.application.to_owned(),
            lifetime: match self.asked_ms(new.lifetime) {
                None => AskedLifetime::Keep(()),
                Some(None) => AskedLifetime::Any(()),
                Some(Some(ms)) => AskedLifetime::Ms(ms),
            },
            data: Blob(new.value.as_ref().into()),
            name,
            condition: new.condition,
            writer,
            read: new.read,
        };
        let command = Command::StoreSession(put);
        match self.propose(CommandId(session_id.0), command).await? {
            Outcome::Count(version) => {
                if version == 1 {
                    metrics::counter!(metric_names::SESSIONS_STARTED_TOTAL).increment(1);
                }
                Ok(version)
            }
            other => Err(StoreError::unexpected(&other)),
        }
    }

    pub(super) fn must_fit(&self, value: &[u8]) -> Result<(), StoreError> {
        let max = {
            let state = self.context.cluster.view().read();
            state.policy().session_data_max_bytes
        };
        if value.len() as u64 > max {
            return Err(StoreError::too_large(value.len(), max));
        }
        Ok(())
    }
}
