//! Sessions under keys that an application has chosen. The `redis` listener and imports use them.
//!
//! Each read waits for a barrier, so that a page shows what the page before it has written, on
//! whichever node. A write that changes nothing needs no log entry. The state decides about
//! everything else (`core/src/state/apply/own_key.rs`).

mod clear;
mod error;
mod import;
mod keys_read;
mod names;
mod put;

pub(crate) use error::StoreError;
pub(crate) use import::{Imported, ImportedValue, RevokedUsers};
pub(crate) use keys_read::KeysRead;

use crate::request::call::Caller;
use crate::request::context::ApiContext;
use bytes::Bytes;
use curfew_base::clock::wait;
use curfew_base::dice;
use curfew_base::telemetry::names as metric_names;
use curfew_base::tokens::hash_of_key;
use curfew_core::command::{
    Command, EndStoredSession, Outcome, RemoveCondition, RenewStoredSession,
};
use curfew_core::domain::{
    CommandId, LogIndex, Moment, SESSION_KEY_MAX_BYTES, Session, StoredLifetime, TokenHash,
};
use curfew_core::state::SessionData;
use std::sync::Arc;
use std::time::Duration;

/// How long a command waits for the cluster. A write that takes longer is not done: the state
/// refuses it by its age, so that it cannot overtake the next one.
const COMMAND_WAIT_MAX: Duration = Duration::from_secs(2);

/// The sessions that applications keep under keys of their own.
#[derive(Clone)]
pub(crate) struct SessionStore {
    context: Arc<ApiContext>,
    /// The names of the fields in which applications keep the id of the user.
    user_fields: Arc<[String]>,
}

/// How long a session is to live.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lifetime {
    /// As long as the policy allows.
    Policy,
    /// This many milliseconds.
    Ms(u64),
    /// Until this moment, milliseconds since the epoch.
    Until(u64),
    /// As long as before.
    Keep,
}

/// When a value is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    /// Always.
    Always,
    /// Only if the key has no session.
    IfAbsent,
    /// Only if the key has a session.
    IfPresent,
}

/// The value under a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct StoredValue {
    pub(crate) value: Bytes,
    /// How much longer it lives, milliseconds. `None`: as long as the policy allows.
    pub(crate) ttl_ms: Option<u64>,
}

/// Changes with each write under a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyVersion {
    rev: LogIndex,
    version: u64,
}

/// An active session under a key, with its data.
struct Present {
    session: Arc<Session>,
    data: Option<SessionData>,
}

impl Present {
    fn has_value(&self, value: &[u8]) -> bool {
        self.data
            .as_ref()
            .is_some_and(|data| *data.data.0 == *value)
    }
}

impl SessionStore {
    pub(crate) fn new(context: Arc<ApiContext>, user_fields: Arc<[String]>) -> Self {
        Self {
            context,
            user_fields,
        }
    }

    /// The value under a key.
    ///
    /// # Errors
    /// When no majority answers, or the key belongs to another application.
    pub(crate) async fn get(
        &self,
        caller: &Caller,
        read: &mut KeysRead,
        key: &[u8],
    ) -> Result<Option<StoredValue>, StoreError> {
        let token = token_of(key)?;
        self.catch_up().await?;
        if self.must_note_read(&token) {
            let noted = Command::NoteSessionRead(token);
            self.propose(dice::command_id(), noted).await?;
        }
        // Before the state is read: a login that starts in between has not been read.
        let next_index = self.context.cluster.applied() + 1;
        let present = self.present(caller, &token)?;
        read.note(
            token,
            present
                .as_ref()
                .map_or(next_index, |present| present.session.rev),
        );
        let Some(Present { session, data }) = present else {
            return Ok(None);
        };
        // If this cannot be noted, the session ends earlier.
        let _ = self.context.actors.seen(&session, self.now()).await;
        Ok(data.map(|data| self.shown(&session, data)))
    }

    /// The version of the session under a key; `None` if there is none.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub(crate) async fn version(
        &self,
        caller: &Caller,
        key: &[u8],
    ) -> Result<Option<KeyVersion>, StoreError> {
        let token = token_of(key)?;
        self.catch_up().await?;
        let present = self.present(caller, &token)?;
        Ok(present.map(|present| KeyVersion {
            rev: present.session.rev,
            version: present.data.map_or(0, |data| data.version),
        }))
    }

    /// Gives a session another lifetime. Returns whether the key has a session.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub(crate) async fn expire(
        &self,
        caller: &Caller,
        key: &[u8],
        lifetime: Lifetime,
    ) -> Result<bool, StoreError> {
        let token = token_of(key)?;
        self.catch_up().await?;
        let Some(present) = self.present(caller, &token)? else {
            return Ok(false);
        };
        let Some(asked_ms) = self.asked_ms(lifetime) else {
            return Ok(true);
        };
        if asked_ms == Some(0) {
            return self.remove(caller, key).await;
        }
        self.renew(&present, asked_ms).await?;
        Ok(true)
    }

    /// Proposes a new expiry, unless the present one will do.
    async fn renew(&self, present: &Present, asked_ms: Option<u64>) -> Result<(), StoreError> {
        let Present { session, data } = present;
        let lifetime = self.lifetime(session, asked_ms);
        let has_asked = data.as_ref().and_then(|data| data.ttl_ms);
        if has_asked == asked_ms.map(|_| lifetime.asked_ms)
            && lifetime.is_kept_by(session.expires_at, self.now())
        {
            return Ok(());
        }
        let renew = Command::RenewStoredSession(RenewStoredSession {
            rev: session.rev,
            ttl_ms: asked_ms,
        });
        self.propose(dice::command_id(), renew).await.map(|_| ())
    }

    /// Ends the session under a key. Returns whether there was one.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub(crate) async fn remove(&self, caller: &Caller, key: &[u8]) -> Result<bool, StoreError> {
        let token = token_of(key)?;
        if self.present(caller, &token)?.is_none() {
            // Another node may have started it a moment ago.
            self.catch_up().await?;
            if self.present(caller, &token)?.is_none() {
                return Ok(false);
            }
        }
        self.propose_removal(caller, token, RemoveCondition::Always(()))
            .await
    }

    /// Ends the session under a key if it has this value.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub(crate) async fn remove_if_equal(
        &self,
        caller: &Caller,
        key: &[u8],
        value: &[u8],
    ) -> Result<bool, StoreError> {
        let token = token_of(key)?;
        self.catch_up().await?;
        let present = self
            .present(caller, &token)?
            .filter(|present| present.has_value(value));
        match present.and_then(|present| present.data) {
            Some(data) => {
                let version = RemoveCondition::Version(data.version);
                self.propose_removal(caller, token, version).await
            }
            None => Ok(false),
        }
    }

    pub(super) async fn propose_removal(
        &self,
        caller: &Caller,
        token: TokenHash,
        condition: RemoveCondition,
    ) -> Result<bool, StoreError> {
        let present = self.present(caller, &token)?;
        let client_id = present.map_or_else(
            || caller.application().to_owned(),
            |present| present.session.client_id.clone(),
        );
        let remove = Command::EndStoredSession(EndStoredSession {
            token,
            condition,
            client_id,
            by: caller.name().to_owned(),
        });
        match self.propose(dice::command_id(), remove).await? {
            Outcome::Count(count) => {
                metrics::counter!(metric_names::SESSIONS_REVOKED_TOTAL).increment(count);
                Ok(count > 0)
            }
            other => Err(StoreError::unexpected(&other)),
        }
    }

    /// Waits until this node has applied every write that was acknowledged before.
    async fn catch_up(&self) -> Result<(), StoreError> {
        self.context
            .cluster
            .barrier()
            .await
            .map(|_| ())
            .map_err(StoreError::from)
    }

    async fn propose(&self, id: CommandId, command: Command) -> Result<Outcome, StoreError> {
        let proposed = self.context.cluster.propose(id, command);
        match wait::timeout(COMMAND_WAIT_MAX, proposed).await {
            Ok(Ok(done)) => match done.outcome {
                Outcome::Refused(refusal) => Err(StoreError::from(refusal)),
                outcome => Ok(outcome),
            },
            Ok(Err(error)) => Err(StoreError::from(error)),
            Err(_) => Err(StoreError::no_leader()),
        }
    }

    /// The active session under a key, as this node knows it.
    fn present(&self, caller: &Caller, token: &TokenHash) -> Result<Option<Present>, StoreError> {
        let now = self.now();
        let state = self.context.cluster.view().read();
        let Some(session) = state.active_by_token(token, now) else {
            return Ok(None);
        };
        if !caller.is_root() && session.client_id != caller.application() {
            return Err(StoreError::other_application());
        }
        let data = state.data(session.rev);
        Ok(Some(Present { session, data }))
    }

    fn must_note_read(&self, token: &TokenHash) -> bool {
        let now = self.now();
        let state = self.context.cluster.view().read();
        state.must_note_read(token, now)
    }

    fn shown(&self, session: &Session, data: SessionData) -> StoredValue {
        let ttl_ms = data.ttl_ms.map(|asked_ms| {
            let lifetime = self.lifetime(session, Some(asked_ms));
            lifetime.left_ms(session.expires_at, self.now())
        });
        StoredValue {
            value: Bytes::from(data.data.0),
            ttl_ms,
        }
    }

    fn lifetime(&self, session: &Session, asked_ms: Option<u64>) -> StoredLifetime {
        let state = self.context.cluster.view().read();
        StoredLifetime::new(state.policy(), asked_ms, session.user_id.is_some())
    }

    /// The milliseconds that a lifetime asks for: the inner `None` if the policy decides, the outer
    /// one if nothing changes.
    #[allow(clippy::option_option, reason = "the two have different meanings")]
    fn asked_ms(&self, lifetime: Lifetime) -> Option<Option<u64>> {
        match lifetime {
            Lifetime::Keep => None,
            Lifetime::Policy => Some(None),
            Lifetime::Ms(ms) => Some(Some(ms)),
            Lifetime::Until(moment) => Some(Some(Moment(moment).ms_since(self.now()))),
        }
    }

    fn now(&self) -> Moment {
        self.context.cluster.now()
    }
}

/// The hash under which the state finds the session of a key.
fn token_of(key: &[u8]) -> Result<TokenHash, StoreError> {
    if key.is_empty() || key.len() > SESSION_KEY_MAX_BYTES {
        return Err(StoreError::key_length(key.len()));
    }
    Ok(hash_of_key(key))
}
