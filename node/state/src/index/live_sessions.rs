//! Indexes live sessions (those not yet marked as ended) by user.
//!
//! A *cutoff* is one row that revokes (*covers*) many sessions, which are marked as ended later.
//! Adding a cutoff must not iterate over its sessions. These indexes therefore keep counts of the
//! active sessions, and of the live sessions that each cutoff covers.

use crate::rows::{Cutoff, UserCutoff};
use aws_lc_rs::digest::{SHA256, digest};
use curfew_model::domain::{LogIndex, Session};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A user ID's SHA-256 hash, truncated to 192 bits, which is still collision resistant.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct UserHash([u64; 3]);

impl UserHash {
    /// Hashes a user ID. Anonymous sessions (`None`) all get the same hash.
    pub(crate) fn for_user(user_id: Option<&str>) -> Self {
        let hash = digest(&SHA256, user_id.unwrap_or_default().as_bytes());
        let (words, _) = hash.as_ref().as_chunks();
        Self(std::array::from_fn(|index| {
            u64::from_be_bytes(words[index])
        }))
    }
}

/// A bulk revocation and the number of its sessions that have yet to be marked as ended. It is
/// removed when that number reaches zero.
#[derive(Clone, PartialEq)]
struct PendingCutoff {
    cutoff: Arc<Cutoff>,
    sessions: u64,
}

/// Indexes sessions and bulk revocations (cutoffs) by user.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct UserIndex {
    live: BTreeSet<(UserHash, LogIndex)>,
    ended: BTreeSet<(UserHash, LogIndex)>,
    /// The number of live sessions per user, excluding those revoked by a per-user bulk revocation.
    /// Only counts above one are stored.
    uncovered_counts: BTreeMap<UserHash, u64>,
    cutoffs: BTreeMap<(UserHash, LogIndex), PendingCutoff>,
}

impl UserIndex {
    pub(crate) fn tombstone_count(&self) -> u64 {
        self.ended.len() as u64
    }

    /// Counts the user's live sessions, excluding those revoked by a per-user bulk revocation.
    pub(crate) fn count_uncovered(&self, user: UserHash) -> u64 {
        let zero_or_one = || self.uncovered_revs(user, 0).take(1).count() as u64;
        self.uncovered_counts
            .get(&user)
            .copied()
            .unwrap_or_else(zero_or_one)
    }

    /// Returns the `rev` of each of the user's live sessions, oldest first, starting at `from`.
    /// Skips sessions revoked by a per-user bulk revocation.
    pub(crate) fn uncovered_revs(
        &self,
        user: UserHash,
        from: LogIndex,
    ) -> impl DoubleEndedIterator<Item = LogIndex> {
        let newest = self.newest_cutoff(user);
        // The newest bulk revocation revoked all earlier sessions, apart from its `except` session.
        let exempt = newest
            .and_then(|cutoff| cutoff.user()?.except)
            .filter(|rev| *rev >= from && self.live.contains(&(user, *rev)));
        let floor = newest.map_or(0, |cutoff| cutoff.index);
        exempt
            .into_iter()
            .chain(self.live_revs(user, from.max(floor)))
    }

    /// Returns the user's live sessions, oldest first, starting at `from`.
    pub(crate) fn live_revs(
        &self,
        user: UserHash,
        from: LogIndex,
    ) -> impl DoubleEndedIterator<Item = LogIndex> {
        self.live
            .range((user, from)..=(user, LogIndex::MAX))
            .map(|(_, rev)| *rev)
    }

    /// Returns each user who has more than `count` live sessions.
    pub(crate) fn with_more_than(&self, count: usize) -> impl Iterator<Item = UserHash> {
        let mut run = (None, 0);
        self.live.iter().filter_map(move |(user, _)| {
            run = (Some(user), if run.0 == Some(user) { run.1 + 1 } else { 0 });
            (run.1 == count).then_some(*user)
        })
    }

    /// Returns the user's tombstones, oldest first, starting at `from`.
    pub(crate) fn ended_revs(
        &self,
        user: UserHash,
        from: LogIndex,
    ) -> impl Iterator<Item = LogIndex> {
        self.ended
            .range((user, from)..=(user, LogIndex::MAX))
            .map(|(_, rev)| *rev)
    }

    /// Returns the user's `[live, ended]` sessions that started before `below`, newest first.
    pub(crate) fn newest_revs(
        &self,
        user: UserHash,
        below: LogIndex,
    ) -> [impl Iterator<Item = LogIndex>; 2] {
        [&self.live, &self.ended].map(|revs| {
            revs.range((user, 0)..(user, below))
                .rev()
                .map(|(_, rev)| *rev)
        })
    }

    /// Returns the earliest per-user bulk revocation that applies to a session. The session may
    /// already have ended.
    pub(crate) fn earliest_cutoff(&self, session: &Session) -> Option<&Arc<Cutoff>> {
        // Avoid hashing the user ID in the common case of no cutoffs.
        if self.cutoffs.is_empty() {
            return None;
        }
        self.find_cutoff_key(UserHash::for_user(session.user_id.as_deref()), session.rev)
            .map(|key| &self.cutoffs[&key].cutoff)
    }

    pub(crate) fn find_cutoff_key(
        &self,
        user: UserHash,
        rev: LogIndex,
    ) -> Option<(UserHash, LogIndex)> {
        // Check the newest bulk revocation first. A session that it spares was either created later
        // or still active at the time. In both cases, no earlier one revoked the session.
        self.newest_cutoff(user)
            .filter(|newest| newest.covers_rev(rev))?;
        let later = self.cutoffs.range((user, rev)..=(user, LogIndex::MAX));
        later
            .filter(|(_, pending)| pending.cutoff.covers_rev(rev))
            .map(|(key, _)| *key)
            .next()
    }

    fn newest_cutoff(&self, user: UserHash) -> Option<&Arc<Cutoff>> {
        self.cutoffs
            .range((user, 0)..=(user, LogIndex::MAX))
            .next_back()
            .map(|(_, pending)| &pending.cutoff)
    }

    pub(crate) fn insert_session(&mut self, session: &Session) {
        let user = UserHash::for_user(session.user_id.as_deref());
        let before = self.count_uncovered(user);
        if before > 0 {
            self.uncovered_counts.insert(user, before + 1);
        }
        self.live.insert((user, session.rev));
    }

    /// Marks a session as ended. If this completes a bulk revocation, returns the log index of its
    /// cutoff, which can now be deleted.
    pub(crate) fn mark_ended(&mut self, session: &Session) -> Option<LogIndex> {
        let user = UserHash::for_user(session.user_id.as_deref());
        let was_live = self.live.remove(&(user, session.rev));
        assert!(was_live, "session {} was not live", session.rev);
        self.ended.insert((user, session.rev));
        match self.find_cutoff_key(user, session.rev) {
            Some(key) => self.decrement_pending(key),
            None => {
                self.decrement_uncovered(user);
                None
            }
        }
    }

    fn decrement_pending(&mut self, key: (UserHash, LogIndex)) -> Option<LogIndex> {
        let pending = self
            .cutoffs
            .get_mut(&key)
            .expect("the cutoff was found under this key");
        pending.sessions = pending.sessions.strict_sub(1);
        if pending.sessions > 0 {
            return None;
        }
        self.cutoffs.remove(&key);
        Some(key.1)
    }

    fn decrement_uncovered(&mut self, user: UserHash) {
        let Some(count) = self.uncovered_counts.get_mut(&user) else {
            return;
        };
        *count -= 1;
        if *count == 1 {
            self.uncovered_counts.remove(&user);
        }
    }

    /// Moves a session to a different user. Panics if the session is not yet marked as ended and a
    /// bulk revocation of the old or new user applies to it.
    pub(crate) fn reassign_session(&mut self, old: &Session, new: &Session) {
        if old.ended.is_some() {
            let user = UserHash::for_user(new.user_id.as_deref());
            self.ended.insert((user, new.rev));
        } else {
            let is_covered = self
                .earliest_cutoff(old)
                .or(self.earliest_cutoff(new))
                .is_some();
            assert!(!is_covered, "cannot reassign revoked session {}", old.rev);
            self.mark_ended(old);
            self.insert_session(new);
        }
        self.remove_tombstone(old);
    }

    pub(crate) fn remove_tombstone(&mut self, session: &Session) {
        let user = UserHash::for_user(session.user_id.as_deref());
        let had_ended = self.ended.remove(&(user, session.rev));
        assert!(
            had_ended,
            "session {} was deleted before it ended",
            session.rev
        );
    }

    /// Adds a bulk revocation of one user's sessions. Its `except` session, if any, must be active.
    pub(crate) fn add_cutoff(&mut self, cutoff: Arc<Cutoff>) {
        let Some(scope) = cutoff.user() else { return };
        let user = UserHash::for_user(Some(&scope.user_id));
        let exempt = u64::from(scope.except.is_some());
        let sessions = self.count_uncovered(user).strict_sub(exempt);
        assert!(sessions > 0, "cutoff {} covers no session", cutoff.index);
        self.uncovered_counts.remove(&user);
        self.cutoffs
            .insert((user, cutoff.index), PendingCutoff { cutoff, sessions });
    }

    /// Counts the live sessions with a `rev` in `from..to` that a per-user bulk revocation revoked.
    pub(crate) fn count_covered(&self, from: LogIndex, to: LogIndex) -> u64 {
        let count_in_range = |((user, index), pending): (&(UserHash, LogIndex), &PendingCutoff)| {
            if from == 0 && *index <= to {
                return pending.sessions;
            }
            if from >= to.min(*index) {
                return 0;
            }
            let user_revs = self
                .live
                .range((*user, from)..(*user, to.min(*index)))
                .map(|(_, rev)| *rev);
            // If several bulk revocations apply to a session, count it only for the earliest.
            let earlier = self
                .cutoffs
                .range((*user, 0)..(*user, *index))
                .next_back()
                .map(|(_, earlier)| &earlier.cutoff);
            let is_already_counted =
                |rev: &LogIndex| earlier.is_some_and(|earlier| earlier.covers_rev(*rev));
            user_revs
                .filter(|rev| pending.cutoff.covers_rev(*rev) && !is_already_counted(rev))
                .count() as u64
        };
        self.cutoffs.iter().map(count_in_range).sum()
    }

    /// Returns the `rev` of up to `max` sessions, oldest first, that the bulk revocation at `index`
    /// has yet to mark as ended.
    pub(crate) fn covered_revs(
        &self,
        index: LogIndex,
        scope: &UserCutoff,
        max: usize,
    ) -> Vec<LogIndex> {
        let user = UserHash::for_user(Some(&scope.user_id));
        let revs = self
            .live
            .range((user, 0)..(user, index))
            .map(|(_, rev)| *rev);
        revs.filter(|rev| scope.except != Some(*rev))
            .take(max)
            .collect()
    }

    /// Returns every live session that a per-user bulk revocation revoked, once.
    pub(crate) fn all_covered_revs(&self) -> impl Iterator<Item = LogIndex> {
        self.cutoffs.keys().flat_map(move |&(user, index)| {
            let revs = self.live_revs(user, 0).take_while(move |rev| *rev < index);
            revs.filter(move |rev| self.find_cutoff_key(user, *rev) == Some((user, index)))
        })
    }

    /// Adds a cutoff during loading. [`UserIndex::load_sessions`] fills in its count.
    pub(crate) fn load_cutoff(&mut self, cutoff: Arc<Cutoff>) {
        let Some(user) = cutoff
            .user()
            .map(|scope| UserHash::for_user(Some(&scope.user_id)))
        else {
            return;
        };
        self.cutoffs.insert(
            (user, cutoff.index),
            PendingCutoff {
                cutoff,
                sessions: 0,
            },
        );
    }

    /// Bulk-loads all sessions. The cutoffs must be loaded first.
    pub(crate) fn load_sessions(
        &mut self,
        live: Vec<(UserHash, LogIndex)>,
        ended: Vec<(UserHash, LogIndex)>,
    ) {
        [self.live, self.ended] = [live, ended].map(|mut entries| {
            // For speed, sort by the first word of the hash, and use the full comparison only to
            // break ties.
            entries.sort_unstable_by_key(|(user, _)| user.0[0]);
            let groups = entries.chunk_by_mut(|(a, _), (b, _)| a.0[0] == b.0[0]);
            groups.for_each(<[_]>::sort_unstable);
            entries.into_iter().collect()
        });
        let mut cutoff_keys = Vec::new();
        let mut uncovered = Vec::<(UserHash, u64)>::new();
        for (user, rev) in &self.live {
            match (self.find_cutoff_key(*user, *rev), uncovered.last_mut()) {
                (Some(key), _) => cutoff_keys.push(key),
                (None, Some((last, sessions))) if last == user => *sessions += 1,
                (None, Some(single @ (_, 1))) => *single = (*user, 1),
                (None, _) => uncovered.push((*user, 1)),
            }
        }
        for key in cutoff_keys {
            self.cutoffs
                .get_mut(&key)
                .expect("the cutoff was found under this key")
                .sessions += 1;
        }
        self.uncovered_counts = uncovered
            .into_iter()
            .filter(|(_, sessions)| *sessions > 1)
            .collect();
    }

    /// Whether every bulk revocation still has at least one session to mark as ended.
    pub(crate) fn is_consistent(&self) -> bool {
        self.cutoffs.values().all(|pending| pending.sessions > 0)
    }
}
