//! Tracks a transaction's reads and pending writes.

use bytes::Bytes;
use curfew_model::command::{
    ChangedValue, NonSessionChange, NonSessionWrite, RequestedLifetime, StoredVersion,
};
use curfew_model::domain::{
    ImportOrigin, LogIndex, NonSessionContent, ProviderLink, Session, Timestamp, TokenHash,
};
use curfew_service::error::Problem;
use curfew_state::{NonSessionValue, SessionData};
use std::collections::{BTreeMap, BTreeSet};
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
    /// Whether a key became a different kind of key while the commands ran.
    pub(crate) has_moved_key: bool,
    pub(crate) keys: Vec<SessionDraft>,
    pub(crate) non_session_keys: Vec<NonSessionDraft>,
    /// The slots in which the transaction has found no record. One that appears later is a conflict.
    pub(crate) empty_slots: BTreeSet<TokenHash>,
    /// The first database in which the transaction used each key.
    pub(crate) databases: BTreeMap<TokenHash, u16>,
    pub(crate) non_session_writes: Vec<NonSessionWrite>,
    /// Set if the transaction cannot fit in one log entry, in which case nothing is written.
    pub(crate) rejection: Option<Problem>,
    /// The deletions in `non_session_writes` that only make room for a session.
    pub(crate) replaced_records: BTreeSet<usize>,
    /// Whether a transaction that only renews keys succeeds even if the disk is full.
    pub(crate) may_skip_renewal: bool,
    /// Whether the writes may be applied to newer values than the draft has read.
    pub(crate) is_rebasable: bool,
    /// The keys that can't be rebased, because a write depends on what the draft has read.
    pub(crate) exact_keys: BTreeSet<TokenHash>,
    /// Whether the current command's writes depend on its reads.
    pub(crate) is_reading_exactly: bool,
    /// Set while the commands run again after their commit, to compute the replies.
    pub(crate) replay: Option<Vec<FailedWrite>>,
}

/// A write that `apply` rejected, along with the key's later writes.
pub(crate) struct FailedWrite {
    pub(crate) token: TokenHash,
    /// The number of earlier writes to the non-session key, or `None` for a session.
    pub(crate) earlier_writes: Option<usize>,
    pub(crate) problem: Problem,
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
    /// Whether `lifetime` nearly repeats the TTL of `original`.
    pub(crate) is_renewal_needless: bool,
    first_used_at: Timestamp,
}

pub(crate) struct NonSessionDraft {
    pub(crate) slot: TokenHash,
    /// The value when the transaction first used the key.
    pub(crate) original: Option<Arc<NonSessionValue>>,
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
    /// Returns the version of each key when the transaction first used it.
    pub(crate) fn read_set(&self) -> Vec<(TokenHash, Option<StoredVersion>)> {
        let sessions =
            (self.keys.iter()).map(|key| (key.token, key.original.as_ref().map(|old| old.version)));
        let records = (self.non_session_keys.iter())
            .map(|key| (key.slot, key.original.as_ref().map(|old| old.version())));
        sessions.chain(records).collect()
    }

    /// Returns the keys whose value may change before the transaction commits.
    pub(crate) fn rebasable_keys(&self) -> Option<Vec<TokenHash>> {
        self.is_rebasable.then(|| {
            let keys = self.read_set().into_iter();
            keys.filter_map(|(token, version)| version.and(Some(token)))
                .filter(|token| !self.exact_keys.contains(token))
                .collect()
        })
    }

    /// Takes the writes to non-session keys. A record that a session replaces is left to that
    /// session's save, so that it survives if the save fails.
    pub(crate) fn take_non_session_writes(&mut self) -> Vec<NonSessionWrite> {
        let mut writes = std::mem::take(&mut self.non_session_writes);
        for position in std::mem::take(&mut self.replaced_records).into_iter().rev() {
            let token = writes[position].token;
            if (self.keys.iter()).any(|key| key.token == token && key.pending.is_some())
                && writes[position + 1..]
                    .iter()
                    .all(|later| later.token != token)
            {
                writes.remove(position);
            }
        }
        writes
    }

    /// Discards the pending writes, and starts over from the values that the commit found.
    pub(crate) fn rewind(&mut self, values: Vec<ChangedValue>, failures: Vec<FailedWrite>) {
        self.replay = Some(failures);
        for key in &mut self.keys {
            key.remove();
            key.is_removed = false;
        }
        for key in &mut self.non_session_keys {
            key.content = key.original.as_ref().map(|old| old.content.clone());
        }
        for ChangedValue {
            token,
            value,
            expires_at,
            ttl_ms,
        } in values
        {
            if let Some(key) = self
                .non_session_keys
                .iter_mut()
                .find(|key| key.slot == token)
            {
                key.content = Some(NonSessionContent {
                    value,
                    expires_at,
                    origin: None,
                });
            } else if let Some(key) = self.keys.iter_mut().find(|key| key.token == token)
                && let Some(old) = &mut key.original
            {
                let read_at = key.first_used_at;
                old.value = Some(StoredValue {
                    value: Bytes::from(value.0),
                    ttl_ms: ttl_ms
                        .zip(expires_at)
                        .map(|(ms, at)| ms.min(at.ms_since(read_at))),
                    expires_at,
                    read_at,
                });
            }
        }
    }

    /// During a replay, fails if `apply` rejected the save of this session.
    pub(crate) fn check_save(&self, token: TokenHash) -> Result<(), Problem> {
        self.check_write(token, || None)
    }

    fn check_write(
        &self,
        token: TokenHash,
        earlier_writes: impl Fn() -> Option<usize>,
    ) -> Result<(), Problem> {
        let mut failures = self.replay.iter().flatten();
        let failure =
            failures.find(|write| write.token == token && write.earlier_writes == earlier_writes());
        failure.map_or(Ok(()), |write| Err(write.problem.clone()))
    }

    /// Returns the entry for a session key, calling `load` on first use.
    pub(crate) fn session_entry(
        &mut self,
        token: TokenHash,
        first_used_at: Timestamp,
        load: impl FnOnce() -> Result<Option<ActiveSession>, Problem>,
    ) -> Result<&mut SessionDraft, Problem> {
        self.exact_keys
            .extend(self.is_reading_exactly.then_some(token));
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
            is_renewal_needless: false,
            first_used_at,
        }))
    }

    /// Returns the entry for a non-session key, calling `load` on first use.
    pub(crate) fn non_session_entry(
        &mut self,
        slot: TokenHash,
        load: impl FnOnce() -> Result<Option<Arc<NonSessionValue>>, Problem>,
    ) -> Result<&NonSessionDraft, Problem> {
        self.exact_keys
            .extend(self.is_reading_exactly.then_some(slot));
        if let Some(index) = self
            .non_session_keys
            .iter()
            .position(|key| key.slot == slot)
        {
            return Ok(&self.non_session_keys[index]);
        }
        self.ensure_capacity()?;
        let original = load()?.filter(|_| !self.empty_slots.contains(&slot));
        Ok(self.non_session_keys.push_mut(NonSessionDraft {
            slot,
            content: original.as_ref().map(|value| value.content.clone()),
            original,
        }))
    }

    /// Returns whether a non-session key has a value. `exists` looks in the node's state.
    pub(crate) fn has_non_session_value(
        &mut self,
        slot: TokenHash,
        exists: impl FnOnce() -> bool,
    ) -> bool {
        if let Some(key) = self.non_session_keys.iter().find(|key| key.slot == slot) {
            return key.content.is_some();
        }
        // A replay must not see the values that were created after the first run.
        let has_value = self.replay.is_none() && !self.empty_slots.contains(&slot) && exists();
        self.empty_slots.extend((!has_value).then_some(slot));
        has_value
    }

    /// Queues a write to a non-session key, which the transaction must already have read.
    pub(crate) fn write_non_session(
        &mut self,
        slot: TokenHash,
        content: Option<NonSessionContent>,
        write: NonSessionWrite,
    ) -> Result<(), Problem> {
        // Each update of an undeclared hash saves the whole value, so keep only the last in a row.
        if let Some(last) = self.non_session_writes.last_mut()
            && last.token == write.token
            && let NonSessionChange::Set(old) = &mut last.change
            && let NonSessionChange::Set(new) = &write.change
            && old.must_exist.is_none()
            && new.must_exist.is_none()
            && new.lifetime == RequestedLifetime::Keep
        {
            old.value = new.value.clone();
        } else {
            self.check_write(write.token, || {
                let earlier = self.non_session_writes.iter();
                Some(earlier.filter(|other| other.token == write.token).count())
            })?;
            self.non_session_writes.push(write);
        }
        let key = self
            .non_session_keys
            .iter_mut()
            .find(|key| key.slot == slot);
        key.expect("the key was read before").content = content;
        Ok(())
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
