//! Queries for operators who search for sessions. Each call visits a bounded number of rows, because
//! writers wait while a reader holds the lock.

use crate::State;
use crate::index::live::UserHash;
use curfew_model::codec::decode_head;
use curfew_model::domain::{LogIndex, Session, SessionStatus, Timestamp};

/// How many live sessions of a user are read for a count, and how many ended ones.
const READ_MAX: usize = if cfg!(test) { 4 } else { 500 };
/// How many entries of each index are visited for the count of a user who has more.
const COUNTED_MAX: usize = 100_000;

/// The stored row of a session. Reading one member of it is many times faster than decoding it.
#[derive(Clone, Copy)]
pub struct StoredSession<'a> {
    /// The start index of the session.
    pub rev: LogIndex,
    row: &'a [u8],
}

/// The first members of [`Session`]: `id`, `rev` and `user_id`.
type UpToUser<'a> = ([u8; 16], u64, &'a str);
/// The same, then `token` and `client_id`.
type UpToClient<'a> = (UpToUser<'a>, [u8; 32], &'a str);
/// The same, then three moments, `idle_timeout_ms` and `attributes`.
type UpToAttributes<'a> = (UpToClient<'a>, u64, u64, u64, Option<u64>, &'a str);

impl<'a> StoredSession<'a> {
    /// As [`Session::user`].
    #[must_use]
    pub fn user(self) -> &'a str {
        decode_head::<UpToUser>(self.row).map_or("", |head| head.2)
    }

    /// As [`Session::client_id`].
    #[must_use]
    pub fn client_id(self) -> &'a str {
        decode_head::<UpToClient>(self.row).map_or("", |head| head.2)
    }

    /// As [`Session::attributes`].
    #[must_use]
    pub fn attributes(self) -> &'a str {
        decode_head::<UpToAttributes>(self.row).map_or("", |head| head.5)
    }
}

/// How many sessions a user or an address has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SessionCounts {
    /// The active sessions.
    pub active: u64,
    /// The sessions that have ended, and whose record is still kept.
    pub ended: u64,
    /// When one of them was last seen.
    pub last_seen_at: Timestamp,
}

impl SessionCounts {
    /// Counts a session.
    pub fn add(&mut self, session: &Session, status: &SessionStatus) {
        match status {
            SessionStatus::Active => self.active += 1,
            SessionStatus::Ended(_) | SessionStatus::Expired(_) => self.ended += 1,
        }
        self.last_seen_at = self.last_seen_at.max(session.last_seen_at);
    }
}

impl State {
    /// The sessions below a start index, active and ended ones, newest first. The caller takes only
    /// a few hundred while it holds the lock.
    pub fn stored_sessions(&self, below: LogIndex) -> impl Iterator<Item = StoredSession<'_>> {
        let rows = self.tables.sessions.stored_below(below);
        rows.map(|(rev, row)| StoredSession { rev: *rev, row })
    }

    /// The start indexes of a user's sessions below `below`, newest first, at most `most`. Sessions
    /// with an ending in their record are among them only if `with_ended`.
    #[must_use]
    pub fn newest_revs_of_user(
        &self,
        user: &str,
        with_ended: bool,
        below: LogIndex,
        most: usize,
    ) -> Vec<LogIndex> {
        let [live, ended] = self
            .indexes
            .users
            .newest_revs(UserHash::for_user(Some(user)), below);
        let ended = ended.take(if with_ended { most } else { 0 });
        let mut revs: Vec<LogIndex> = live.take(most).chain(ended).collect();
        revs.sort_unstable_by(|one, other| other.cmp(one));
        revs.truncate(most);
        revs
    }

    /// Counts the sessions of a user.
    ///
    /// Only the newest sessions are read. If the user has more, the counts come from the indexes,
    /// where an expired session is active until an entry records its ending.
    #[must_use]
    pub fn count_sessions_of_user(&self, user: &str, now: Timestamp) -> SessionCounts {
        let user = UserHash::for_user(Some(user));
        let revs = || self.indexes.users.newest_revs(user, LogIndex::MAX);
        let newest = revs().into_iter().flat_map(|revs| revs.take(READ_MAX));
        let mut counts = SessionCounts::default();
        for session in newest.filter_map(|rev| self.tables.sessions.get(rev)) {
            counts.add(&session, &self.session_status(&session, now));
        }
        let [live, ended] = revs().map(|revs| revs.take(COUNTED_MAX).count());
        if live.max(ended) > READ_MAX {
            counts.active = self.indexes.active_of(user);
            counts.ended = (live as u64).saturating_sub(counts.active) + ended as u64;
        }
        counts
    }
}
