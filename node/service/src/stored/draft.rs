//! Tracks a transaction's reads and pending writes.

use crate::error::Problem;
use bytes::Bytes;
use curfew_model::command::{AskedLifetime, PlainWrite, StoredVersion};
use curfew_model::domain::{ImportOrigin, Link, PlainContent, Session, Timestamp, TokenHash};
use curfew_state::{PlainValue, SessionData};
use std::sync::Arc;

/// Maximum keys per transaction, because they must all fit in one log entry.
const KEYS_MAX: usize = 512;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredValue {
    pub value: Bytes,
    /// The remaining TTL. `None` means as long as the policy allows.
    pub ttl_ms: Option<u64>,
    /// The expiration time, which can be later than `ttl_ms` implies.
    pub expires_at: Option<Timestamp>,
    pub at: Timestamp,
}

#[derive(Clone)]
pub(super) struct Present {
    pub(super) session: Arc<Session>,
    pub(super) version: StoredVersion,
    /// `None` for a session without data.
    pub(super) value: Option<StoredValue>,
    /// See [`SessionData::ttl_ms`].
    pub(super) asked_ms: Option<u64>,
    /// See [`SessionData::is_imported`].
    pub(super) is_imported: bool,
    /// See [`SessionData::origin`].
    pub(super) origin: Option<ImportOrigin>,
}

impl Present {
    /// `remaining_ms` maps the requested TTL to the remaining TTL.
    pub(super) fn new(
        session: Arc<Session>,
        data: Option<SessionData>,
        now: Timestamp,
        left_ms: impl FnOnce(u64) -> u64,
    ) -> Self {
        let asked_ms = data.as_ref().and_then(|data| data.ttl_ms);
        let expires_at = asked_ms.map(|_| session.expires_at);
        Self {
            version: StoredVersion::new(&session, data.as_ref().map_or(0, |data| data.version)),
            session,
            asked_ms,
            is_imported: data.as_ref().is_some_and(|data| data.is_imported),
            origin: data.as_ref().and_then(|data| data.origin),
            value: data.map(|data| StoredValue {
                value: Bytes::from(data.data.0),
                ttl_ms: asked_ms.map(left_ms),
                expires_at,
                at: now,
            }),
        }
    }

    pub(super) fn has_value(&self, value: &[u8]) -> bool {
        self.value.as_ref().is_some_and(|it| it.value == value)
    }
}

/// A transaction's keys, in order of first use, and its pending writes.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) keys: Vec<DraftKey>,
    pub(super) plain: Vec<PlainDraft>,
    pub(super) plain_writes: Vec<PlainWrite>,
    /// Set if the transaction cannot fit in one log entry, in which case nothing is written.
    pub(super) refused: Option<Problem>,
    /// Whether a transaction that only renews keys succeeds even if the disk is full.
    pub(super) may_skip_renewal: bool,
}

pub(super) struct DraftKey {
    pub(super) token: TokenHash,
    /// The session under the key when the transaction first used it.
    pub(super) found: Option<Present>,
    /// Whether the transaction revokes `original`.
    pub(super) is_ended: bool,
    pub(super) new: Option<NewValue>,
    pub(super) lifetime: AskedLifetime,
    at: Timestamp,
}

pub(super) struct PlainDraft {
    pub(super) slot: TokenHash,
    /// The value's version when the transaction first used the key.
    pub(super) found: Option<StoredVersion>,
    /// The content with pending writes applied.
    pub(super) content: Option<PlainContent>,
}

pub(super) struct NewValue {
    pub(super) key: Vec<u8>,
    pub(super) value: Bytes,
    pub(super) database: u16,
    pub(super) moved: Option<MovedSession>,
}

/// The state that a renamed session carries over from its old key.
#[derive(Default)]
pub(super) struct MovedSession {
    pub(super) user_id: Option<String>,
    pub(super) link: Option<Link>,
}

impl Draft {
    pub(super) fn first_key(&self) -> Option<TokenHash> {
        let session = self.keys.first().map(|key| key.token);
        session.or(self.plain.first().map(|key| key.slot))
    }

    /// Returns the entry for a session key, calling `load` on first use.
    pub(super) fn key(
        &mut self,
        token: TokenHash,
        at: Timestamp,
        find: impl FnOnce() -> Result<Option<Present>, Problem>,
    ) -> Result<&mut DraftKey, Problem> {
        if let Some(at) = self.keys.iter().position(|key| key.token == token) {
            return Ok(&mut self.keys[at]);
        }
        self.must_have_room()?;
        Ok(self.keys.push_mut(DraftKey {
            token,
            found: find()?,
            is_ended: false,
            new: None,
            lifetime: AskedLifetime::Keep(()),
            at,
        }))
    }

    /// Returns the entry for a non-session key, calling `load` on first use.
    pub(super) fn plain(
        &mut self,
        slot: TokenHash,
        find: impl FnOnce() -> Result<Option<Arc<PlainValue>>, Problem>,
    ) -> Result<&PlainDraft, Problem> {
        if let Some(at) = self.plain.iter().position(|key| key.slot == slot) {
            return Ok(&self.plain[at]);
        }
        self.must_have_room()?;
        let found = find()?;
        Ok(self.plain.push_mut(PlainDraft {
            slot,
            found: found.as_ref().map(|it| it.version()),
            content: found.map(|it| it.content.clone()),
        }))
    }

    /// Queues a write to a non-session key, which the transaction must already have read.
    pub(super) fn write_plain(
        &mut self,
        slot: TokenHash,
        new: Option<PlainContent>,
        write: PlainWrite,
    ) {
        let key = self.plain.iter_mut().find(|key| key.slot == slot);
        key.expect("the key was read before").content = new;
        self.plain_writes.push(write);
    }

    fn must_have_room(&mut self) -> Result<(), Problem> {
        if self.keys.len() + self.plain.len() == KEYS_MAX {
            return Err(self.refuse(format!(
                "a transaction after WATCH may use at most {KEYS_MAX} keys"
            )));
        }
        Ok(())
    }

    /// Rejects the whole transaction.
    pub(super) fn refuse(&mut self, why: String) -> Problem {
        self.refused
            .insert(Problem::field(format!("{why}; no changes were made")))
            .clone()
    }
}

impl DraftKey {
    /// Returns the original session, unless the transaction has removed it.
    pub(super) fn kept(&self) -> Option<&Present> {
        self.found.as_ref().filter(|_| !self.is_ended)
    }

    pub(super) fn has_session(&self) -> bool {
        self.new.is_some() || self.kept().is_some()
    }

    /// Returns the value with pending writes applied.
    pub(super) fn value(&self) -> Option<StoredValue> {
        let kept = self.kept().and_then(|present| present.value.as_ref());
        let new = self.new.as_ref().map(|new| &new.value);
        Some(StoredValue {
            value: new.or(kept.map(|kept| &kept.value))?.clone(),
            ttl_ms: match self.lifetime {
                AskedLifetime::Keep(()) => kept.and_then(|kept| kept.ttl_ms),
                asked => asked.ms(),
            },
            expires_at: match self.lifetime {
                AskedLifetime::Keep(()) => kept.and_then(|kept| kept.expires_at),
                asked => asked.ms().map(|ms| self.at.plus_ms(ms)),
            },
            at: self.at,
        })
    }

    pub(super) fn renew(&mut self, lifetime: AskedLifetime) {
        if lifetime != AskedLifetime::Keep(()) {
            self.lifetime = lifetime;
        }
    }

    /// Returns whether the key had a session.
    pub(super) fn end(&mut self) -> bool {
        let had_session = self.has_session();
        (self.is_ended, self.new) = (self.found.is_some(), None);
        self.lifetime = AskedLifetime::Keep(());
        had_session
    }
}
