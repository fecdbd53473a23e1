//! The lookup indexes over the rows. They are rebuilt from the rows when the state is loaded, and
//! never stored. A hash map is never iterated where its order could change the rows.

pub(crate) mod anonymous;
mod api_key_index;
pub(crate) mod census;
pub(crate) mod live;
mod revs_by_key;

use super::bounds::SessionBytes;
use super::load::LoadError;
use super::outbox::OutboxIndex;
use super::plain::PlainIndex;
use super::providers::ProviderIndex;
use super::receipts::ReceiptShares;
use super::rows::{Cutoff, Reach, Remembered, StateTables};
use crate::parallel::Workers;
use crate::queries::stores::StoredIndex;
use crate::table::PackedTable;
use anonymous::{AnonymousSessions, EvictionRank};
use api_key_index::ApiKeyIndex;
use census::RecordsByApplication;
use curfew_model::domain::{CommandId, Ending, LogIndex, Session, StoredSessionKey, Timestamp};
use live::{LiveRevs, UserHash, UserIndex};
use revs_by_key::{PrefixEntry, RevsByPrefix, first_bytes};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, Mutex};

/// All indexes. A session is *live* until its record is marked as ended, even if it has expired or
/// a cutoff covers it.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Indexes {
    pub(crate) by_id: RevsByPrefix,
    /// Includes tombstones, so that a token's holder can learn why the session ended.
    pub(crate) by_token: RevsByPrefix,
    pub(crate) by_command: RandomKeyMap<CommandId>,
    /// Idempotent writes by scope.
    pub(crate) by_scope: RandomKeyMap<[u8; 32]>,
    pub(crate) bytes: SessionBytes,
    pub(crate) users: UserIndex,
    pub(crate) live: LiveRevs,
    pub(crate) wide: WideCutoffs,
    pub(crate) api_keys: ApiKeyIndex,
    /// Applications by name.
    pub(crate) applications: HashMap<String, LogIndex>,
    /// Application stores by application name.
    pub(crate) stores: HashMap<String, LogIndex>,
    pub(crate) stored: StoredIndex,
    /// Stale acceptance records by API key name.
    pub(crate) accepting: HashMap<String, LogIndex>,
    /// Live sessions by deadline.
    pub(crate) deadlines: BTreeSet<(Timestamp, LogIndex)>,
    /// Tombstones by end time.
    pub(crate) ends: BTreeSet<(Timestamp, LogIndex)>,
    /// Tombstones of stored sessions, which are retained longer to detect late saves.
    pub(crate) key_ends: BTreeSet<(Timestamp, LogIndex)>,
    pub(crate) visitors: AnonymousSessions,
    pub(crate) records: RecordsByApplication,
    /// Live impersonation sessions, as `(actor's start index, session's start index)`.
    pub(crate) acting: BTreeSet<(LogIndex, LogIndex)>,
    /// Live console sessions.
    consoles: BTreeSet<(UserHash, LogIndex)>,
    pub(crate) receipts: ReceiptShares,
    pub(crate) providers: ProviderIndex,
    pub(crate) outbox: OutboxIndex,
    pub(crate) plain: PlainIndex,
    /// The total size of the data attached to sessions.
    pub(crate) data_bytes: u64,
}

/// Returns the session's key if its tombstone must be retained even when the state is full. Deleted
/// anonymous sessions don't qualify, because a crawler can create many of them.
fn kept_key(session: &Session) -> Option<&StoredSessionKey> {
    session
        .own_key
        .as_ref()
        .filter(|key| !key.notes.was_deleted)
}

/// Returns when the retention period of a stored session's tombstone starts.
fn kept_from(ending: &Ending, key: &StoredSessionKey) -> Timestamp {
    key.refused_at.map_or(ending.at, |at| at.max(ending.at))
}

/// Returns the key in [`Indexes::impersonations`] for a live impersonation session.
fn acting_place(session: &Session) -> Option<(LogIndex, LogIndex)> {
    let actor = session.actor.as_ref().filter(|_| session.ended.is_none())?;
    Some((actor.rev, session.rev))
}

/// Returns the key in [`Indexes::console_sessions`] for a live console session.
fn console_place(session: &Session) -> Option<(UserHash, LogIndex)> {
    (session.is_of_console() && session.ended.is_none())
        .then(|| (UserHash::for_user(session.user_id.as_deref()), session.rev))
}

impl Indexes {
    pub(crate) fn rebuilt(
        tables: &StateTables,
        found: FoundSessions,
        workers: Workers,
    ) -> Result<Self, LoadError> {
        let mut indexes = Self {
            providers: ProviderIndex::rebuilt(tables),
            outbox: OutboxIndex::rebuilt(tables),
            plain: PlainIndex::rebuilt(tables),
            ..Self::default()
        };
        for cutoff in tables.cutoffs.values() {
            match cutoff.reach {
                Reach::User(_) => indexes.users.expect(cutoff.clone()),
                Reach::All(rev_below) => indexes.wide.insert(rev_below, cutoff.clone()),
            }
        }
        indexes.find_sessions(tables, found, workers)?;
        for outcome in tables.outcomes.values() {
            indexes.remembered(outcome)?;
        }
        for keyed in tables.keyed.values() {
            if indexes.by_scope.insert(keyed.scope, keyed.index).is_some() {
                return Err(LoadError::Contradiction(
                    "two idempotent writes have the same name",
                ));
            }
        }
        for key in tables.api_keys.values() {
            indexes.api_keys.found(key)?;
        }
        for application in tables.applications.values() {
            let (name, index) = (application.name.clone(), application.index);
            if indexes.applications.insert(name, index).is_some() {
                return Err(LoadError::Contradiction(
                    "two applications have the same name",
                ));
            }
        }
        let stores = tables.stores.values();
        indexes.stores = stores
            .map(|it| (it.application.clone(), it.index))
            .collect();
        for receipt in tables.receipts.values() {
            indexes.receipts.add(receipt);
        }
        for row in tables.accepting.values() {
            if indexes
                .accepting
                .insert(row.key_name.clone(), row.index)
                .is_some()
            {
                return Err(LoadError::Contradiction(
                    "two rows of verifiers that accept while stale have the same name",
                ));
            }
        }
        if !indexes.users.is_coherent() || !indexes.wide.is_coherent(indexes.live.first()) {
            return Err(LoadError::Contradiction("a cutoff covers no session"));
        }
        Ok(indexes)
    }

    fn find_sessions(
        &mut self,
        tables: &StateTables,
        found: FoundSessions,
        workers: Workers,
    ) -> Result<(), LoadError> {
        let FoundSessions {
            ids,
            tokens,
            live,
            ended,
            deadlines,
            ends,
            key_ends,
            visitors,
            acting,
            consoles,
            bytes,
            stored,
            records,
        } = found;
        self.records = records;
        let by_user = || {
            live.iter().for_each(|(_, rev)| self.live.insert(*rev));
            self.users.found(live, ended);
        };
        let by_key = || {
            self.by_id = RevsByPrefix::from_entries(ids);
            self.by_token = RevsByPrefix::from_entries(tokens);
        };
        let by_time = || {
            self.deadlines = deadlines.into_iter().collect();
            self.ends = ends.into_iter().collect();
            self.key_ends = key_ends.into_iter().collect();
            visitors.into_iter().for_each(|it| self.visitors.insert(it));
        };
        workers.join(by_user, || workers.join(by_key, by_time));
        self.bytes = bytes;
        self.acting = acting.into_iter().collect();
        self.consoles = consoles.into_iter().collect();
        (self.data_bytes, self.stored) = (tables.data.total_bytes(), stored);
        let twins = |rev: LogIndex, index: &RevsByPrefix, key: fn(&Session) -> &[u8]| {
            let Some(session) = tables.sessions.get(rev) else {
                return Vec::new();
            };
            let others = index
                .candidates(key(&session))
                .filter(|other| *other != rev)
                .filter_map(|other| tables.sessions.get(other));
            others
                .filter(|other| key(other) == key(&session))
                .map(|other| other.ended.is_none() && session.ended.is_none())
                .collect::<Vec<_>>()
        };
        if self
            .by_id
            .alike()
            .any(|rev| !twins(rev, &self.by_id, |session| &session.id.0).is_empty())
        {
            return Err(LoadError::Contradiction("two sessions have the same id"));
        }
        // Stored sessions may reuse a token, as long as at most one of them is live.
        if self
            .by_token
            .alike()
            .any(|rev| twins(rev, &self.by_token, |session| &session.token.0).contains(&true))
        {
            return Err(LoadError::Contradiction("two sessions have the same token"));
        }
        Ok(())
    }

    fn remembered(&mut self, outcome: &Remembered) -> Result<(), LoadError> {
        match self.by_command.insert(outcome.id, outcome.index) {
            None => Ok(()),
            Some(_) => Err(LoadError::Contradiction(
                "two outcomes of the same command are stored",
            )),
        }
    }

    pub(crate) fn started(&mut self, session: &Session) {
        self.users.started(session);
        self.records.add(session);
        self.set_times(session);
        self.live.insert(session.rev);
        self.by_id.insert(&session.id.0, session.rev);
        self.by_token.insert(&session.token.0, session.rev);
    }

    /// Reindexes a modified session. Returns the cutoffs that became obsolete.
    pub(crate) fn changed(&mut self, old: &Session, new: &Session) -> Vec<LogIndex> {
        self.unset_times(old);
        self.set_times(new);
        self.records.change(old, new);
        if old.token != new.token {
            self.by_token.remove(&old.token.0, old.rev);
            self.by_token.insert(&new.token.0, new.rev);
        }
        if old.ended.is_none() && new.ended.is_some() {
            self.ended(new)
        } else {
            Vec::new()
        }
    }

    fn ended(&mut self, session: &Session) -> Vec<LogIndex> {
        self.live.remove(session.rev);
        let mut useless: Vec<LogIndex> = self.users.ended(session).into_iter().collect();
        // Check for cutoffs first, because finding the first live session is slow.
        while !self.wide.is_empty()
            && let Some(index) = self.wide.take_useless(self.live.first())
        {
            useless.push(index);
        }
        useless
    }

    /// Returns the earliest cutoff that covers a session, even if it has already ended.
    pub(crate) fn earliest_cutoff(&self, session: &Session) -> Option<&Arc<Cutoff>> {
        let (of_user, of_all) = (
            self.users.earliest_cutoff(session),
            self.wide.earliest_cutoff(session.rev),
        );
        of_user
            .into_iter()
            .chain(of_all)
            .min_by_key(|cutoff| cutoff.index)
    }

    /// Returns the user's live sessions that no cutoff covers, oldest first, starting at `from`.
    pub(crate) fn active_revs(
        &self,
        user: UserHash,
        from: LogIndex,
    ) -> impl DoubleEndedIterator<Item = LogIndex> {
        self.users.uncovered_revs(user, from.max(self.wide.floor()))
    }

    /// Counts the user's live sessions that no cutoff covers.
    pub(crate) fn active_of(&self, user: UserHash) -> u64 {
        let floor = self.wide.floor();
        let uncovered = self.users.uncovered_of(user);
        // Iterate only if a global cutoff is pending and the user has sessions.
        if floor == 0 || uncovered == 0 {
            uncovered
        } else {
            self.users.uncovered_revs(user, floor).count() as u64
        }
    }

    /// Counts the live sessions that started before `rev` and that no cutoff covers.
    pub(crate) fn active_below(&self, rev: LogIndex) -> u64 {
        let floor = self.wide.floor();
        if rev <= floor {
            return 0;
        }
        let live = self.live.below(rev).strict_sub(self.live.below(floor));
        live.strict_sub(self.users.waiting_within(floor, rev))
    }

    /// Counts the live anonymous sessions that no cutoff covers.
    pub(crate) fn active_visitors(&self) -> u64 {
        let covered = self.visitors.below(self.wide.floor());
        self.visitors.len().strict_sub(covered)
    }

    /// Counts the live console sessions that started before `rev` and that no cutoff covers,
    /// optionally for a single user.
    pub(crate) fn active_consoles(&self, user: Option<UserHash>, rev: LogIndex) -> u64 {
        let consoles = match user {
            Some(user) => self.consoles.range((user, 0)..(user, rev)),
            None => self.consoles.range(..),
        };
        let uncovered = self.wide.floor()..rev;
        let is_active = |(user, rev): &&(UserHash, LogIndex)| {
            uncovered.contains(rev) && self.users.covering_key(*user, *rev).is_none()
        };
        consoles.filter(is_active).count() as u64
    }

    /// Returns up to `max` live sessions covered by `cutoff`, oldest first.
    pub(crate) fn waiting_under(&self, cutoff: &Cutoff, max: usize) -> Vec<LogIndex> {
        match &cutoff.reach {
            Reach::User(user) => self.users.waiting_under(cutoff.index, user, max),
            Reach::All(rev_below) => self.live.range(0, *rev_below).take(max).collect(),
        }
    }

    pub(crate) fn forgotten(&mut self, session: &Session) {
        self.users.forgotten(session);
        self.records.remove(session);
        self.unset_times(session);
        self.by_id.remove(&session.id.0, session.rev);
        self.by_token.remove(&session.token.0, session.rev);
    }

    fn set_times(&mut self, session: &Session) {
        let rev = session.rev;
        match (&session.ended, kept_key(session)) {
            (Some(ending), Some(key)) => self.key_ends.insert((kept_from(ending, key), rev)),
            (Some(ending), None) => self.ends.insert((ending.at, rev)),
            (None, _) => self.deadlines.insert((session.deadline().at, rev)),
        };
        if let Some(rank) = EvictionRank::for_session(session) {
            self.visitors.insert(rank);
        }
        self.acting.extend(acting_place(session));
        self.consoles.extend(console_place(session));
        self.stored.add(session);
    }

    fn unset_times(&mut self, session: &Session) {
        let rev = session.rev;
        let was_there = match (&session.ended, kept_key(session)) {
            (Some(ending), Some(key)) => self.key_ends.remove(&(kept_from(ending, key), rev)),
            (Some(ending), None) => self.ends.remove(&(ending.at, rev)),
            (None, _) => self.deadlines.remove(&(session.deadline().at, rev)),
        };
        assert!(was_there, "the indexes have another time of session {rev}");
        self.stored.remove(session);
        if let Some(rank) = EvictionRank::for_session(session) {
            self.visitors.remove(rank);
        }
        if let Some(place) = acting_place(session) {
            self.acting.remove(&place);
        }
        if let Some(place) = console_place(session) {
            self.consoles.remove(&place);
        }
    }
}

/// Session index entries collected during loading. Building each index in bulk from sorted entries
/// is much faster than inserting them individually.
#[derive(Default)]
pub(crate) struct FoundSessions {
    ids: Vec<PrefixEntry>,
    tokens: Vec<PrefixEntry>,
    live: Vec<(UserHash, LogIndex)>,
    ended: Vec<(UserHash, LogIndex)>,
    deadlines: Vec<(Timestamp, LogIndex)>,
    ends: Vec<(Timestamp, LogIndex)>,
    key_ends: Vec<(Timestamp, LogIndex)>,
    visitors: Vec<EvictionRank>,
    acting: Vec<(LogIndex, LogIndex)>,
    consoles: Vec<(UserHash, LogIndex)>,
    bytes: SessionBytes,
    stored: StoredIndex,
    records: RecordsByApplication,
}

impl FoundSessions {
    /// Validates the rows of all sessions, and collects their index entries.
    pub(crate) fn collect(
        sessions: &PackedTable<Session>,
        workers: Workers,
    ) -> Result<Self, LoadError> {
        let found = Mutex::new(Self {
            ids: Vec::with_capacity(sessions.len()),
            tokens: Vec::with_capacity(sessions.len()),
            ..Self::default()
        });
        sessions.validate(workers, |batch| {
            // Hashing is the slow part, so it happens outside the lock.
            let users = batch.iter().map(|(session, _)| session.user_id.as_deref());
            let users: Vec<_> = users.map(UserHash::for_user).collect();
            let mut found = found.lock().expect("no loader thread has panicked");
            for ((session, bytes), user) in batch.iter().zip(users) {
                found.add(session, user, *bytes);
            }
        })?;
        Ok(found.into_inner().expect("no loader thread has panicked"))
    }

    /// Adds a session. `bytes` is the length of its row.
    fn add(&mut self, session: &Session, user: UserHash, bytes: usize) {
        let rev = session.rev;
        self.ids.push((first_bytes(&session.id.0), rev));
        self.tokens.push((first_bytes(&session.token.0), rev));
        self.visitors.extend(EvictionRank::for_session(session));
        self.acting.extend(acting_place(session));
        self.consoles.extend(console_place(session));
        if let Some(ending) = &session.ended {
            self.ended.push((user, rev));
            match kept_key(session) {
                Some(key) => self.key_ends.push((kept_from(ending, key), rev)),
                None => self.ends.push((ending.at, rev)),
            }
        } else {
            self.live.push((user, rev));
            self.deadlines.push((session.deadline().at, rev));
        }
        self.bytes.add(session, bytes);
        self.records.add(session);
        self.stored.add(session);
    }
}

/// Maps a random ID or a hash to the index of its row.
pub(crate) type RandomKeyMap<K> = HashMap<K, LogIndex, BuildHasherDefault<FirstBytes>>;

/// A hasher for keys that are already random. It uses their first eight bytes.
#[derive(Default)]
pub(crate) struct FirstBytes(u64);

impl Hasher for FirstBytes {
    fn write(&mut self, bytes: &[u8]) {
        for (at, byte) in bytes.iter().take(8).enumerate() {
            self.0 ^= u64::from(*byte) << (8 * at);
        }
    }

    /// Ignores the length of the key, which is always the same.
    fn write_usize(&mut self, _: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Cutoffs that apply to all users and still cover a live session. Each covers more sessions than
/// the previous one.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct WideCutoffs {
    cutoffs: BTreeMap<LogIndex, (LogIndex, Arc<Cutoff>)>,
}

impl WideCutoffs {
    /// Adds a cutoff. It must cover more sessions than the existing ones.
    pub(crate) fn insert(&mut self, rev_below: LogIndex, cutoff: Arc<Cutoff>) {
        self.cutoffs.insert(cutoff.index, (rev_below, cutoff));
    }

    /// Returns the start index below which every session is covered.
    pub(crate) fn floor(&self) -> LogIndex {
        self.cutoffs
            .values()
            .next_back()
            .map_or(0, |(rev_below, _)| *rev_below)
    }

    /// Returns the earliest cutoff that covers the session at `rev`.
    pub(crate) fn earliest_cutoff(&self, rev: LogIndex) -> Option<&Arc<Cutoff>> {
        self.cutoffs
            .values()
            .find(|(rev_below, _)| rev < *rev_below)
            .map(|(_, cutoff)| cutoff)
    }

    /// Removes and returns the oldest cutoff if it covers no live session. `first_live` is the
    /// lowest start index of a live session.
    pub(crate) fn take_useless(&mut self, first_live: Option<LogIndex>) -> Option<LogIndex> {
        let oldest = self.cutoffs.first_entry()?;
        let rev_below = oldest.get().0;
        if first_live.is_some_and(|rev| rev < rev_below) {
            None
        } else {
            Some(oldest.remove().1.index)
        }
    }

    /// Whether each cutoff covers more than the one before it, and the oldest covers a session.
    pub(crate) fn is_coherent(&self, first_live: Option<LogIndex>) -> bool {
        let floors: Vec<LogIndex> = self
            .cutoffs
            .values()
            .map(|(rev_below, _)| *rev_below)
            .collect();
        let covers = |floor: &LogIndex| first_live.is_some_and(|rev| rev < *floor);
        floors.is_sorted_by(|one, other| one < other) && floors.first().is_none_or(covers)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.cutoffs.is_empty()
    }
}
