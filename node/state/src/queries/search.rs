//! Queries for operators who search for sessions. Each call visits a bounded number of rows, because
//! writers wait while a reader holds the lock.

use crate::State;
use crate::index::live_sessions::UserHash;
use curfew_model::codec::decode_prefix;
use curfew_model::domain::{LogIndex, Session, SessionStatus, Timestamp};

/// Maximum sessions to decode when counting. Applies separately to live and ended sessions.
const DECODE_MAX: usize = if cfg!(test) { 4 } else { 500 };
/// Maximum entries to scan in each index when counting a user's sessions.
const INDEX_SCAN_MAX: usize = 100_000;

/// An encoded session row. Reading a single field is much faster than decoding the entire row.
#[derive(Clone, Copy)]
pub struct EncodedSession<'a> {
    /// The log index at which the session was created.
    pub rev: LogIndex,
    row: &'a [u8],
}

/// The leading fields of [`Session`]: `id`, `rev`, and `user_id`.
type UserPrefix<'a> = ([u8; 16], u64, &'a str);
/// Extends [`UserPrefix`] with `token` and `client_id`.
type ClientPrefix<'a> = (UserPrefix<'a>, [u8; 32], &'a str);
/// Extends [`ClientPrefix`] with three timestamps, `idle_timeout_ms`, and `attributes`.
type AttributesPrefix<'a> = (ClientPrefix<'a>, u64, u64, u64, Option<u64>, &'a str);

impl<'a> EncodedSession<'a> {
    pub fn user(self) -> &'a str {
        decode_prefix::<UserPrefix>(self.row).map_or("", |prefix| prefix.2)
    }

    pub fn client_id(self) -> &'a str {
        decode_prefix::<ClientPrefix>(self.row).map_or("", |prefix| prefix.2)
    }

    pub fn attributes(self) -> &'a str {
        decode_prefix::<AttributesPrefix>(self.row).map_or("", |prefix| prefix.5)
    }
}

/// Session counts for a user or an IP address.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SessionCounts {
    pub active: u64,
    /// Ended sessions that still have a tombstone.
    pub ended: u64,
    /// The most recent activity in any of the sessions.
    pub last_seen_at: Timestamp,
}

impl SessionCounts {
    pub fn add(&mut self, session: &Session, status: &SessionStatus) {
        match status {
            SessionStatus::Active => self.active += 1,
            SessionStatus::Ended(_) | SessionStatus::Expired(_) => self.ended += 1,
        }
        self.last_seen_at = self.last_seen_at.max(session.last_seen_at);
    }
}

impl State {
    /// Iterates over active and ended sessions created before log index `below`, newest first.
    /// Callers should take only a few hundred at a time while holding the lock.
    pub fn encoded_sessions(&self, below: LogIndex) -> impl Iterator<Item = EncodedSession<'_>> {
        let rows = self.tables.sessions.encoded_rows_below(below);
        rows.map(|(rev, row)| EncodedSession { rev: *rev, row })
    }

    /// Returns the `rev` of up to `limit` of a user's sessions before `below`, newest first.
    pub fn newest_user_revs(
        &self,
        user: &str,
        include_ended: bool,
        below: LogIndex,
        limit: usize,
    ) -> Vec<LogIndex> {
        let [live, ended] = self
            .indexes
            .users
            .newest_revs(UserHash::for_user(Some(user)), below);
        let ended = ended.take(if include_ended { limit } else { 0 });
        let mut revs: Vec<LogIndex> = live.take(limit).chain(ended).collect();
        revs.sort_unstable_by(|a, b| b.cmp(a));
        revs.truncate(limit);
        revs
    }

    /// Counts a user's sessions.
    ///
    /// Only the newest sessions are decoded. If the user has more, the counts come from the
    /// indexes, which treat a session as active until it is marked as expired.
    pub fn count_user_sessions(&self, user: &str, now: Timestamp) -> SessionCounts {
        let user = UserHash::for_user(Some(user));
        let revs = || self.indexes.users.newest_revs(user, LogIndex::MAX);
        let newest = revs().into_iter().flat_map(|revs| revs.take(DECODE_MAX));
        let mut counts = SessionCounts::default();
        for session in newest.filter_map(|rev| self.tables.sessions.get(rev)) {
            counts.add(&session, &self.session_status(&session, now));
        }
        let [live, ended] = revs().map(|revs| revs.take(INDEX_SCAN_MAX).count());
        if live.max(ended) > DECODE_MAX {
            counts.active = self.indexes.count_active_for_user(user);
            counts.ended = (live as u64).saturating_sub(counts.active) + ended as u64;
        }
        counts
    }
}
