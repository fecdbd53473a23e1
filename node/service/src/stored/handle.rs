//! The context shared by all operations on stored sessions.

use super::draft::{Draft, DraftKey, Present};
use super::keys_read::KeysRead;
use crate::arrival::Arrival;
use crate::call::ServiceCall;
use crate::caller::Access;
use crate::consistency::ReadConsistency;
use crate::error::{Kind, Problem, problems};
use crate::node::Service;
use curfew_crypto::tokens::hash_of_key;
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::{AskedLifetime, Command};
use curfew_model::domain::{SESSION_KEY_MAX_BYTES, Session, StoredLifetime, Timestamp, TokenHash};
use curfew_state::SessionData;
use std::cell::RefCell;
use std::sync::Arc;

/// A per-call handle to the stored sessions.
#[derive(Clone, Copy)]
pub struct StoredSessions<'a> {
    pub call: ServiceCall<'a>,
    /// The connection's recent reads, if they can be used to detect late saves.
    pub read: Option<&'a RefCell<KeysRead>>,
    /// The Redis database number. Writes store it as a label, and reads ignore it.
    pub database: u16,
    /// Overrides the caller's application during an import.
    pub(super) imported_for: Option<&'a str>,
    /// The pending writes of the current transaction, if any.
    pub(super) draft: Option<&'a RefCell<Draft>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lifetime {
    /// As long as the policy allows.
    Policy,
    Ms(u64),
    /// Until this Unix timestamp, in milliseconds.
    Until(u64),
    /// Keep the current lifetime.
    Keep,
}

impl<'a> ServiceCall<'a> {
    pub fn stored(self, read: Option<&'a RefCell<KeysRead>>) -> StoredSessions<'a> {
        StoredSessions {
            call: self.without_idempotency(),
            read,
            database: 0,
            imported_for: None,
            draft: None,
        }
    }
}

impl<'a> StoredSessions<'a> {
    /// Returns the application that owns new sessions.
    pub(super) fn application(self) -> &'a str {
        self.imported_for.unwrap_or(self.call.caller.application())
    }

    /// Waits until this node has applied every acknowledged write. Transactions do this only once,
    /// at the start.
    pub(super) async fn catch_up(self) -> Result<(), Problem> {
        if self.draft.is_none() {
            ReadConsistency::Strict.ready(self.call).await?;
        }
        Ok(())
    }

    /// Proposes a command whose outcome is a number.
    pub(super) async fn write(self, command: Command) -> Result<u64, Problem> {
        self.call.catch_up_if_stale().await?;
        let written = self.call.write(command, None).await?;
        written.count.ok_or_else(|| problems::surprise("store"))
    }

    /// Proposes a command that a read depends on. Time spent waiting does not count against its
    /// deadline, and it is safe to retry even if the outcome is unknown.
    pub(super) async fn write_for_a_read(self, command: Command) -> Result<(), Problem> {
        let write = self.anew(async |store| store.call.write(command, None).await);
        // Box this rare path to keep the future of every read small.
        match Box::pin(write).await {
            Err(problem) if problem.kind() == Kind::OutcomeUnknown => Err(Problem::new(
                Kind::NoLeader,
                format!("{}; retry", problems::cause_in(&problem)),
            )),
            written => written.map(drop),
        }
    }

    /// Runs `operation` as if the request had just arrived. Use this only for writes that cannot
    /// overwrite newer application data.
    pub(super) async fn anew<T>(self, work: impl AsyncFnOnce(StoredSessions<'_>) -> T) -> T {
        let arrival = &Arrival::new(self.call.service.clock.boot());
        let call = ServiceCall {
            arrival,
            ..self.call
        };
        work(StoredSessions { call, ..self }).await
    }

    /// Looks up a key's active session in this node's state.
    pub(super) fn present(self, token: &TokenHash) -> Result<Option<Present>, Problem> {
        let (now, state) = (self.call.now(), self.call.state());
        let Some(session) = state.active_by_token(token, now) else {
            return Ok(None);
        };
        let is_own = match self.imported_for {
            Some(application) => session.client_id == application,
            None => self.call.caller.may_act_on(Access::StoredKeys, &session),
        };
        if !is_own {
            return Err(other_application());
        }
        let (data, has_user, expires_at) = (
            state.data(session.rev),
            session.user_id.is_some(),
            session.expires_at,
        );
        // A session at its maximum lifetime has no renewal margin to subtract.
        let is_capped = expires_at == state.latest_expiry(&session);
        let left_ms = |asked_ms| match is_capped {
            true => expires_at.ms_since(now).min(asked_ms),
            false => state
                .stored_lifetime(Some(asked_ms), has_user)
                .left_ms(expires_at, now),
        };
        Ok(Some(Present::new(session, data, now, left_ms)))
    }

    /// Runs `operation` on the transaction's entry for a key. Returns `None` outside a transaction.
    pub(super) fn drafted<T>(
        self,
        token: TokenHash,
        work: impl FnOnce(&mut DraftKey) -> T,
    ) -> Result<Option<T>, Problem> {
        let Some(draft) = self.draft else {
            return Ok(None);
        };
        Ok(Some(work(draft.borrow_mut().key(
            token,
            self.call.now(),
            || self.present(&token),
        )?)))
    }

    /// Resets the session's idle timeout. If the use cannot be recorded, the session expires
    /// earlier.
    pub(super) async fn note_use(self, session: &Arc<Session>) {
        let _ = self
            .call
            .service
            .actors
            .seen(session, self.call.now())
            .await;
    }

    pub(super) fn lifetime(self, present: &Present, asked_ms: Option<u64>) -> StoredLifetime {
        let has_user = present.session.user_id.is_some();
        self.call.state().stored_lifetime(asked_ms, has_user)
    }

    /// Returns the database label for writes, or 0 while a member is too old to store labels.
    pub(super) fn label(self) -> u16 {
        match self.call.state().has_level(APPLICATIONS_LEVEL) {
            true => self.database,
            false => 0,
        }
    }

    pub(super) fn asked(self, lifetime: Lifetime) -> AskedLifetime {
        match lifetime {
            Lifetime::Keep => AskedLifetime::Keep(()),
            Lifetime::Policy => AskedLifetime::Any(()),
            Lifetime::Ms(ms) => AskedLifetime::Ms(ms),
            Lifetime::Until(moment) => {
                AskedLifetime::Ms(Timestamp(moment).ms_since(self.call.now()))
            }
        }
    }
}

impl Service {
    /// Returns `None` if this node lacks the secret that encrypts the key.
    pub(super) fn key_of(&self, session: &Session, data: &SessionData) -> Option<Vec<u8>> {
        self.secrets
            .unseal_key(&session.token.0, data.name.as_ref()?)
    }
}

pub(super) fn other_application() -> Problem {
    Problem::new(
        Kind::InsufficientScope,
        "the key belongs to another application; give each application its own key prefix",
    )
}

/// Validates a key and returns the hash that its session is indexed by.
pub(super) fn token_of(key: &[u8]) -> Result<TokenHash, Problem> {
    if key.is_empty() || key.len() > SESSION_KEY_MAX_BYTES {
        return Err(Problem::field(format!(
            "the key has {} bytes; a session key must have 1 to {SESSION_KEY_MAX_BYTES}",
            key.len()
        )));
    }
    Ok(hash_of_key(key))
}

/// Builds the error for a command that raced with a change to the key patterns.
pub(super) fn keys_have_changed() -> Problem {
    Problem::new(
        Kind::Overloaded,
        "the application's fields have just changed; no changes were made. Retry",
    )
}
