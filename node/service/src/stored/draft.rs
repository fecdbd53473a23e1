//! What a transaction has read, and what it is going to write.

use crate::error::Problem;
use bytes::Bytes;
use curfew_core::command::{AskedLifetime, StoredVersion};
use curfew_core::domain::{ImportOrigin, Link, Moment, Session, TokenHash};
use curfew_state::SessionData;
use std::sync::Arc;

/// The most keys of one transaction. One log entry compares and writes them all.
const KEYS_MAX: usize = 512;

/// The value under a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredValue {
    pub value: Bytes,
    /// How much longer it lives, milliseconds. `None`: as long as the policy allows.
    pub ttl_ms: Option<u64>,
    /// When it was read.
    pub at: Moment,
}

/// An active session under a key.
#[derive(Clone)]
pub(super) struct Present {
    pub(super) session: Arc<Session>,
    pub(super) version: StoredVersion,
    /// `None` for a session without data.
    pub(super) value: Option<StoredValue>,
    /// As [`SessionData::ttl_ms`].
    pub(super) asked_ms: Option<u64>,
    /// As [`SessionData::is_imported`].
    pub(super) is_imported: bool,
    /// As [`SessionData::origin`].
    pub(super) origin: Option<ImportOrigin>,
}

impl Present {
    /// `left_ms` turns the lifetime that the application has asked for into what is left of it.
    pub(super) fn new(
        session: Arc<Session>,
        data: Option<SessionData>,
        now: Moment,
        left_ms: impl FnOnce(u64) -> u64,
    ) -> Self {
        let asked_ms = data.as_ref().and_then(|data| data.ttl_ms);
        Self {
            version: StoredVersion::new(&session, data.as_ref().map_or(0, |data| data.version)),
            session,
            asked_ms,
            is_imported: data.as_ref().is_some_and(|data| data.is_imported),
            origin: data.as_ref().and_then(|data| data.origin),
            value: data.map(|data| StoredValue {
                value: Bytes::from(data.data.0),
                ttl_ms: asked_ms.map(left_ms),
                at: now,
            }),
        }
    }

    pub(super) fn has_value(&self, value: &[u8]) -> bool {
        self.value.as_ref().is_some_and(|it| it.value == value)
    }
}

/// The keys of a transaction, in the order of their first use.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) keys: Vec<DraftKey>,
    /// Whether the transaction has asked for more than one entry can do. Then nothing is written.
    pub(super) refused: Option<Problem>,
}

/// One key of a transaction.
pub(super) struct DraftKey {
    pub(super) token: TokenHash,
    /// The session under the key when the transaction first used it.
    pub(super) found: Option<Present>,
    /// Whether that session is to end.
    pub(super) is_ended: bool,
    pub(super) new: Option<NewValue>,
    pub(super) lifetime: AskedLifetime,
    /// When the transaction first used the key.
    at: Moment,
}

/// What a transaction stores under a key.
pub(super) struct NewValue {
    pub(super) key: Vec<u8>,
    pub(super) value: Bytes,
    pub(super) database: u16,
    pub(super) moved: Option<MovedSession>,
}

/// What a session had under the key that it comes from.
#[derive(Default)]
pub(super) struct MovedSession {
    pub(super) user_id: Option<String>,
    pub(super) link: Option<Link>,
}

impl Draft {
    /// The entry of a key. `find` reads the key if this is its first use.
    pub(super) fn key(
        &mut self,
        token: TokenHash,
        at: Moment,
        find: impl FnOnce() -> Result<Option<Present>, Problem>,
    ) -> Result<&mut DraftKey, Problem> {
        if let Some(at) = self.keys.iter().position(|key| key.token == token) {
            return Ok(&mut self.keys[at]);
        }
        if self.keys.len() == KEYS_MAX {
            return Err(self.refuse(format!(
                "a transaction after WATCH may use at most {KEYS_MAX} keys"
            )));
        }
        Ok(self.keys.push_mut(DraftKey {
            token,
            found: find()?,
            is_ended: false,
            new: None,
            lifetime: AskedLifetime::Keep(()),
            at,
        }))
    }

    /// Refuses the whole transaction.
    pub(super) fn refuse(&mut self, why: String) -> Problem {
        self.refused
            .insert(Problem::field(format!("{why}; nothing was done")))
            .clone()
    }
}

impl DraftKey {
    /// The session that was found, unless the transaction ends it.
    pub(super) fn kept(&self) -> Option<&Present> {
        self.found.as_ref().filter(|_| !self.is_ended)
    }

    pub(super) fn has_session(&self) -> bool {
        self.new.is_some() || self.kept().is_some()
    }

    /// The value after the writes so far.
    pub(super) fn value(&self) -> Option<StoredValue> {
        let kept = self.kept().and_then(|present| present.value.as_ref());
        let new = self.new.as_ref().map(|new| &new.value);
        Some(StoredValue {
            value: new.or(kept.map(|kept| &kept.value))?.clone(),
            ttl_ms: match self.lifetime {
                AskedLifetime::Keep(()) => kept.and_then(|kept| kept.ttl_ms),
                asked => asked.ms(),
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
