//! The context shared by all operations on stored sessions.

use crate::requests::recent_reads::RecentReads;
use crate::store::Store;
use crate::transaction_draft::{ActiveSession, SessionDraft, TransactionDraft};
use curfew_crypto::tokens::hash_session_key;
use curfew_model::command::{Command, RequestedLifetime};
use curfew_model::domain::{SESSION_KEY_MAX_BYTES, Session, StoredLifetime, Timestamp, TokenHash};
use curfew_service::arrival::Arrival;
use curfew_service::call::ServiceCall;
use curfew_service::caller::Access;
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem, RejectionCause, problems};
use curfew_service::service::Service;
use curfew_state::{SessionData, database_variant};
use std::cell::RefCell;
use std::sync::Arc;

/// A per-call handle to the stored sessions.
#[derive(Clone, Copy)]
pub struct StoredSessions<'a> {
    pub call: ServiceCall<'a>,
    pub(crate) store: &'a Store,
    /// The connection's recent reads, if they can be used to detect late saves.
    pub recent_reads: Option<&'a RefCell<RecentReads>>,
    /// The selected Redis database.
    pub database: u16,
    /// Overrides the caller's application during an import.
    pub(crate) import_application: Option<&'a str>,
    /// The pending writes of the current transaction, if any.
    pub(crate) draft: Option<&'a RefCell<TransactionDraft>>,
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

impl<'a> StoredSessions<'a> {
    pub fn new(
        call: ServiceCall<'a>,
        store: &'a Store,
        recent_reads: Option<&'a RefCell<RecentReads>>,
    ) -> Self {
        Self {
            call: call.without_idempotency(),
            store,
            recent_reads,
            database: 0,
            import_application: None,
            draft: None,
        }
    }

    /// Returns the application that owns new sessions.
    pub(crate) fn application(self) -> &'a str {
        self.import_application
            .unwrap_or(self.call.caller.application())
    }

    /// Validates a key and returns the hash that the selected database stores it under.
    pub(crate) fn token(self, key: &[u8]) -> Result<TokenHash, Problem> {
        let hash = hash_key(key)?;
        let token = (self.call.state()).token_in_database(hash, self.application(), self.database);
        let is_taken = |draft: &RefCell<TransactionDraft>| {
            *(draft.borrow_mut().databases.entry(hash)).or_insert(self.database) != self.database
        };
        Ok(if token == hash && self.draft.is_some_and(is_taken) {
            database_variant(hash, self.database)
        } else {
            token
        })
    }

    /// Runs `operation` again if this node's state was outdated about where its key is stored. A
    /// transaction starts over instead.
    pub(crate) async fn retry_if_moved<T>(
        self,
        operation: impl AsyncFn() -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        let mut may_retry = self.draft.is_none();
        loop {
            match operation().await {
                Err(problem) if may_retry && problem.has_cause(&RejectionCause::KeyMoved) => {
                    may_retry = false;
                    self.catch_up().await?;
                }
                Err(problem) if let Some(draft) = self.draft => {
                    draft.borrow_mut().has_moved_key |=
                        problem.has_cause(&RejectionCause::KeyMoved);
                    return Err(problem);
                }
                result => return result,
            }
        }
    }

    /// Waits until this node has applied every acknowledged write. Transactions do this only once,
    /// at the start.
    pub(crate) async fn catch_up(self) -> Result<(), Problem> {
        if self.draft.is_none() {
            ReadConsistency::Strict.ensure_readable(self.call).await?;
        }
        Ok(())
    }

    /// Proposes a command whose outcome is a number.
    pub(crate) async fn write(self, command: Command) -> Result<u64, Problem> {
        self.call.catch_up_if_stale().await?;
        let applied = self.call.write(command, None).await?;
        applied
            .count
            .ok_or_else(|| problems::unexpected_outcome("store"))
    }

    /// Proposes a command that a read depends on. Time spent waiting does not count against its
    /// deadline, and it is safe to retry even if the outcome is unknown.
    pub(crate) async fn write_before_read(self, command: Command) -> Result<(), Problem> {
        if self
            .draft
            .is_some_and(|draft| draft.borrow().replay.is_some())
        {
            return Ok(());
        }
        let write = self.with_fresh_deadline(async |store| store.call.write(command, None).await);
        // Box this rare path to keep the future of every read small.
        match Box::pin(write).await {
            Err(problem) if problem.kind() == Kind::OutcomeUnknown => Err(Problem::new(
                Kind::NoLeader,
                format!("{}; retry", problems::extract_cause(&problem)),
            )),
            result => result.map(drop),
        }
    }

    /// Runs `operation` as if the request had just arrived. Use this only for writes that cannot
    /// overwrite newer application data.
    pub(crate) async fn with_fresh_deadline<T>(
        self,
        operation: impl AsyncFnOnce(StoredSessions<'_>) -> T,
    ) -> T {
        let arrival = &Arrival::new(self.call.service.clock.boot());
        let call = ServiceCall {
            arrival,
            ..self.call
        };
        operation(StoredSessions { call, ..self }).await
    }

    /// Looks up a key's active session in this node's state.
    pub(crate) fn find_active(self, token: &TokenHash) -> Result<Option<ActiveSession>, Problem> {
        let now = self.call.now();
        let state = self.call.state();
        let Some(session) = state.active_session_by_token(token, now) else {
            return Ok(None);
        };
        let is_accessible = match self.import_application {
            Some(application) => session.client_id == application,
            None => self
                .call
                .caller
                .can_access_session(Access::StoredKeys, &session),
        };
        if !is_accessible {
            return Err(wrong_application_error());
        }
        if !state.is_session_in(&session, self.database) {
            return Err(if session.client_id == self.application() {
                problems::key_moved()
            } else {
                wrong_application_error()
            });
        }
        let data = state.session_data(session.rev);
        Ok(Some(ActiveSession::new(session, data, now)))
    }

    /// Runs `operation` on the transaction's entry for a key. Returns `None` outside a transaction.
    pub(crate) fn with_draft_entry<T>(
        self,
        token: TokenHash,
        operation: impl FnOnce(&mut SessionDraft) -> T,
    ) -> Result<Option<T>, Problem> {
        let Some(draft) = self.draft else {
            return Ok(None);
        };
        Ok(Some(operation(draft.borrow_mut().session_entry(
            token,
            self.call.now(),
            || self.find_active(&token),
        )?)))
    }

    /// Resets the session's idle timeout. If the use cannot be recorded, the session expires
    /// earlier.
    pub(crate) async fn touch(self, session: &Arc<Session>) {
        let _ = self
            .call
            .service
            .actors
            .touch(session, self.call.now())
            .await;
    }

    pub(crate) fn lifetime(
        self,
        current: &ActiveSession,
        requested_ms: Option<u64>,
    ) -> StoredLifetime {
        (self.call.state()).renewed_lifetime(&current.session, requested_ms)
    }

    pub(crate) fn resolve_lifetime(self, lifetime: Lifetime) -> RequestedLifetime {
        match lifetime {
            Lifetime::Keep => RequestedLifetime::Keep,
            Lifetime::Policy => RequestedLifetime::Unspecified,
            Lifetime::Ms(ms) => RequestedLifetime::Ms(ms),
            Lifetime::Until(expires_at_ms) => {
                RequestedLifetime::Ms(Timestamp(expires_at_ms).ms_since(self.call.now()))
            }
        }
    }
}

/// Returns `None` if this node lacks the secret that encrypts the key.
pub(crate) fn decrypt_session_key(
    service: &Service,
    session: &Session,
    data: &SessionData,
) -> Option<Vec<u8>> {
    service
        .secrets
        .unseal_key(&session.token.0, data.name.as_ref()?)
}

pub(crate) fn wrong_application_error() -> Problem {
    Problem::new(
        Kind::InsufficientScope,
        "the key belongs to another application; give each application its own key prefix",
    )
}

fn hash_key(key: &[u8]) -> Result<TokenHash, Problem> {
    if key.is_empty() || key.len() > SESSION_KEY_MAX_BYTES {
        return Err(Problem::invalid_field(format!(
            "the key has {} bytes; a session key must have 1 to {SESSION_KEY_MAX_BYTES}",
            key.len()
        )));
    }
    Ok(hash_session_key(key))
}

/// If `key` is named like a framework's session lock, returns the key of that session.
pub(crate) fn locked_key(key: &[u8]) -> Option<&[u8]> {
    [b"_LOCK", b":lock", b".lock"]
        .into_iter()
        .find_map(|suffix| key.strip_suffix(suffix))
}
