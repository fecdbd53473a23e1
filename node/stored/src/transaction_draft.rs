//! Tracks a transaction's reads and pending writes.

use bytes::Bytes;
use curfew_model::command::{NonSessionWrite, RequestedLifetime, StoredVersion};
use curfew_model::domain::{
    ImportOrigin, LogIndex, NonSessionContent, ProviderLink, Session, Timestamp, TokenHash,
};
use curfew_service::error::Problem;
use curfew_state::{NonSessionValue, SessionData};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum keys per transaction, because they must all fit in one log entry.
const KEYS_MAX: usize = 512;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredValue {
    pub value: Bytes,
    /// The remaining TTL, if the application has set one.
    pub ttl_ms: Option<u64>,
    /// The expiration time. A session without a TTL gets one from the policy.
    pub expires_at: Option<Timestamp>,
    pub read_at: Timestamp,
}

#[derive(Clone)]
pub(crate) struct ActiveSession {
    pub(crate) session: Arc<Session>,
    pub(crate) version: StoredVersion,
    /// `None` for a session without data.
    pub(crate) value: Option<StoredValue>,
    /// See [`SessionData::ttl_ms`].
    pub(crate) requested_ttl_ms: Option<u64>,
    /// See [`SessionData::is_imported`].
    pub(crate) is_imported: bool,
    /// See [`SessionData::origin`].
    pub(crate) origin: Option<ImportOrigin>,
}

impl ActiveSession {
    pub(crate) fn new(session: Arc<Session>, data: Option<SessionData>, now: Timestamp) -> Self {
        let requested_ttl_ms = data.as_ref().and_then(|data| data.ttl_ms);
        let expires_at = session.expires_at;
        Self {
            version: StoredVersion::new(&session, data.as_ref().map_or(0, |data| data.version)),
            session,
            requested_ttl_ms,
            is_imported: data.as_ref().is_some_and(|data| data.is_imported),
            origin: data.as_ref().and_then(|data| data.origin),
            value: data.map(|data| StoredValue {
                value: Bytes::from(data.data.0),
                ttl_ms: requested_ttl_ms.map(|ms| ms.min(expires_at.ms_since(now))),
                expires_at: Some(expires_at),
                read_at: now,
            }),
        }
    }

    pub(crate) fn has_value(&self, value: &[u8]) -> bool {
        self.value
            .as_ref()
            .is_some_and(|stored| stored.value == value)
    }
}

/// A transaction's keys, in order of first use, and its pending writes.
#[derive(Default)]
pub(crate) struct TransactionDraft {
    pub(crate) keys: Vec<SessionDraft>,
    pub(crate) non_session_keys: Vec<NonSessionDraft>,
    /// The first database in which the transaction used each key.
    pub(crate) databases: BTreeMap<TokenHash, u16>,
    pub(crate) non_session_writes: Vec<NonSessionWrite>,
    /// Set if the transaction cannot fit in one log entry, in which case nothing is written.
    pub(crate) rejection: Option<Problem>,
    /// Whether a transaction that only renews keys succeeds even if the disk is full.
    pub(crate) may_skip_renewal: bool,
}

pub(crate) struct SessionDraft {
    pub(crate) token: TokenHash,
    /// The session under the key when the transaction first used it.
    pub(crate) original: Option<ActiveSession>,
    /// Whether the transaction revokes `original`.
    pub(crate) is_removed: bool,
    /// Whether a record replaces `original`. That write removes the session if it succeeds.
    pub(crate) is_converted: bool,
    pub(crate) pending: Option<PendingValue>,
    pub(crate) lifetime: RequestedLifetime,
    first_used_at: Timestamp,
}

pub(crate) struct NonSessionDraft {
    pub(crate) slot: TokenHash,
    /// The value's version when the transaction first used the key.
    pub(crate) original_version: Option<StoredVersion>,
    /// The content with pending writes applied.
    pub(crate) content: Option<NonSessionContent>,
}

pub(crate) struct PendingValue {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Bytes,
    pub(crate) database: u16,
    pub(crate) renamed_from: Option<RenamedSession>,
}

/// The state that a renamed session carries over from its old key.
#[derive(Default)]
pub(crate) struct RenamedSession {
    /// The start index of the session under its old key.
    pub(crate) rev: LogIndex,
    pub(crate) user_id: Option<String>,
    pub(crate) is_provisional: bool,
    pub(crate) link: Option<ProviderLink>,
    /// The start index of the old session, if it has a maximum age.
    pub(crate) continues: Option<LogIndex>,
}

impl TransactionDraft {
    pub(crate) fn first_key(&self) -> Option<TokenHash> {
        let session = self.keys.first().map(|key| key.token);
        session.or(self.non_session_keys.first().map(|key| key.slot))
    }

    /// Returns the entry for a session key, calling `load` on first use.
    pub(crate) fn session_entry(
        &mut self,
        token: TokenHash,
        first_used_at: Timestamp,
        load: impl FnOnce() -> Result<Option<ActiveSession>, Problem>,
    ) -> Result<&mut SessionDraft, Problem> {
        if let Some(index) = self.keys.iter().position(|key| key.token == token) {
            return Ok(&mut self.keys[index]);
        }
        self.ensure_capacity()?;
        Ok(self.keys.push_mut(SessionDraft {
            token,
            original: load()?,
            is_removed: false,
            is_converted: false,
            pending: None,
            lifetime: RequestedLifetime::Keep,
            first_used_at,
        }))
    }

    /// Returns the entry for a non-session key, calling `load` on first use.
    pub(crate) fn non_session_entry(
        &mut self,
        slot: TokenHash,
        load: impl FnOnce() -> Result<Option<Arc<NonSessionValue>>, Problem>,
    ) -> Result<&NonSessionDraft, Problem> {
        if let Some(index) = self
            .non_session_keys
            .iter()
            .position(|key| key.slot == slot)
        {
            return Ok(&self.non_session_keys[index]);
        }
        self.ensure_capacity()?;
        let original = load()?;
        Ok(self.non_session_keys.push_mut(NonSessionDraft {
            slot,
            original_version: original.as_ref().map(|value| value.version()),
            content: original.map(|value| value.content.clone()),
        }))
    }

    /// Returns whether a non-session key has a value, or `None` if the transaction hasn't used it.
    pub(crate) fn has_non_session_value(&self, slot: TokenHash) -> Option<bool> {
        let key = self.non_session_keys.iter().find(|key| key.slot == slot)?;
        Some(key.content.is_some())
    }

    /// Queues a write to a non-session key, which the transaction must already have read.
    pub(crate) fn write_non_session(
        &mut self,
        slot: TokenHash,
        content: Option<NonSessionContent>,
        write: NonSessionWrite,
    ) {
        let key = self
            .non_session_keys
            .iter_mut()
            .find(|key| key.slot == slot);
        key.expect("the key was read before").content = content;
        self.non_session_writes.push(write);
    }

    fn ensure_capacity(&mut self) -> Result<(), Problem> {
        if self.keys.len() + self.non_session_keys.len() == KEYS_MAX {
            return Err(self.reject(format!(
                "a transaction after WATCH may use at most {KEYS_MAX} keys"
            )));
        }
        Ok(())
    }

    /// Rejects the whole transaction.
    pub(crate) fn reject(&mut self, reason: String) -> Problem {
        self.rejection
            .insert(Problem::invalid_field(format!(
                "{reason}; no changes were made"
            )))
            .clone()
    }
}

impl SessionDraft {
    /// Returns the original session, unless the transaction has removed it.
    pub(crate) fn retained_session(&self) -> Option<&ActiveSession> {
        self.original.as_ref().filter(|_| !self.is_removed)
    }

    pub(crate) fn has_session(&self) -> bool {
        self.pending.is_some() || self.retained_session().is_some()
    }

    /// Returns the value with pending writes applied.
    pub(crate) fn value(&self) -> Option<StoredValue> {
        let original = self
            .retained_session()
            .and_then(|active| active.value.as_ref());
        let pending = self.pending.as_ref().map(|pending| &pending.value);
        Some(StoredValue {
            value: pending
                .or(original.map(|original| &original.value))?
                .clone(),
            ttl_ms: match self.lifetime {
                RequestedLifetime::Keep => original.and_then(|original| original.ttl_ms),
                requested => requested.ms(),
            },
            expires_at: match self.lifetime {
                RequestedLifetime::Keep => original.and_then(|original| original.expires_at),
                requested => requested.ms().map(|ms| self.first_used_at.plus_ms(ms)),
            },
            read_at: self.first_used_at,
        })
    }

    pub(crate) fn renew(&mut self, lifetime: RequestedLifetime) {
        if lifetime != RequestedLifetime::Keep {
            self.lifetime = lifetime;
        }
    }

    /// Returns whether the key had a session.
    pub(crate) fn remove(&mut self) -> bool {
        let had_session = self.has_session();
        self.is_removed = self.original.is_some();
        self.pending = None;
        self.lifetime = RequestedLifetime::Keep;
        had_session
    }
}
