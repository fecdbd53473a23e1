//! The lookup indexes over the rows. They are rebuilt from the rows when the state is loaded, and
//! never stored. A hash map is never iterated where its order could change the rows.

mod api_keys;
mod crowded_users;
mod cutoffs;
pub(crate) mod live_sessions;
pub(crate) mod operations;
pub(crate) mod session_totals;

use super::load::LoadError;
use super::non_session::NonSessionIndex;
use super::outbox::OutboxIndex;
use super::providers::ProviderIndex;
use super::receipts::ReceiptIndex;
use super::rows::{Cutoff, CutoffScope, OutcomeRecord, StateTables};
use crate::capacity::usage::Usage;
use crate::collections::application_sessions::ApplicationSessions;
use crate::collections::chunked_map::ChunkedMap;
use crate::collections::eviction_order::{AnonymousSessions, EvictionRank};
use crate::collections::prefix_index::{PrefixEntry, PrefixIndex, key_prefix};
pub(crate) use crate::collections::random_key_map::RandomKeyMap;
use crate::collections::session_bitmap::SessionBitmap;
use crate::parallel::Workers;
use crate::queries::application_stores::StoredIndex;
use api_keys::ApiKeyIndex;
use crowded_users::CrowdedUsers;
use curfew_model::domain::{
    BrowserHash, CONSOLE_CLIENT_ID, CommandId, LogIndex, LoginId, Session, SessionEnd,
    StoredSessionKey, Timestamp,
};
use cutoffs::{ApplicationCutoffs, CutoffSeries};
use live_sessions::{UserHash, UserIndex};
use operations::{Label, OperationIndex};
use parking_lot::Mutex;
use session_totals::TotalsByApplication;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// All indexes. A session is *live* until its record is marked as ended, even if it has already
/// expired or been revoked in bulk.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Indexes {
    pub(crate) by_id: PrefixIndex,
    /// Includes tombstones, so that a token's holder can learn why the session ended.
    pub(crate) by_token: PrefixIndex,
    pub(crate) by_command: RandomKeyMap<CommandId>,
    /// Idempotent writes by the hash that identifies them.
    pub(crate) by_scope: PrefixIndex,
    pub(crate) usage: Usage,
    pub(crate) users: UserIndex,
    pub(crate) crowded_users: CrowdedUsers,
    pub(crate) live: SessionBitmap,
    pub(crate) global_cutoffs: CutoffSeries,
    application_cutoffs: ApplicationCutoffs,
    pub(crate) by_application: ApplicationSessions,
    /// Sessions by each of their [`Session::replaced_tokens`].
    pub(crate) by_replaced_token: BTreeSet<PrefixEntry>,
    /// Live sessions by their [`Session::browser`].
    pub(crate) by_browser: BTreeSet<PrefixEntry>,
    /// Live sessions by each of their tags, and by the provider that they are linked to.
    pub(crate) by_label: ChunkedMap<(Label, LogIndex), ()>,
    pub(crate) operations: OperationIndex,
    /// The logins that have a login field.
    pub(crate) logins: BTreeMap<LoginId, LogIndex>,
    /// The sessions of those logins, as `(login, whether the session is live, rev)`.
    pub(crate) by_login: BTreeSet<(LogIndex, bool, LogIndex)>,
    /// Retired browser IDs, with the index of each logout.
    pub(crate) retired_browsers: BTreeSet<(BrowserHash, LogIndex)>,
    pub(crate) api_keys: ApiKeyIndex,
    /// Applications by name.
    pub(crate) applications: HashMap<String, LogIndex>,
    /// Each application's stored-session settings, by application name.
    pub(crate) stores: HashMap<String, LogIndex>,
    pub(crate) stored: StoredIndex,
    /// Stale acceptance records by API key name.
    pub(crate) stale_acceptances: HashMap<String, LogIndex>,
    /// Live sessions by deadline. Deadlines mostly increase, which leaves a B-tree half empty.
    pub(crate) deadlines: ChunkedMap<(Timestamp, LogIndex), ()>,
    /// Tombstones by end time.
    pub(crate) tombstones: BTreeSet<(Timestamp, LogIndex)>,
    /// Tombstones of stored sessions, retained longer to stop slow requests from undoing a logout.
    pub(crate) stored_tombstones: BTreeSet<(Timestamp, LogIndex)>,
    pub(crate) anonymous: AnonymousSessions,
    pub(crate) records: TotalsByApplication,
    /// Live impersonation sessions, as `(rev of the staff member's own session, rev)`.
    pub(crate) impersonations: BTreeSet<(LogIndex, LogIndex)>,
    /// Live console sessions.
    console_sessions: BTreeSet<(UserHash, LogIndex)>,
    pub(crate) receipts: ReceiptIndex,
    pub(crate) providers: ProviderIndex,
    pub(crate) outbox: OutboxIndex,
    pub(crate) non_session: NonSessionIndex,
}

/// Returns the session's key if its tombstone is protected from early eviction when the state is
/// full. Deleted anonymous sessions aren't protected, because a crawler can create many of them.
fn protected_key(session: &Session) -> Option<&StoredSessionKey> {
    session
        .stored_key
        .as_ref()
        .filter(|key| !key.metadata.was_deleted)
}

/// Returns when the retention period of a stored session's tombstone starts. It must outlast the
/// application's own copy of the login.
fn retention_start(end: &SessionEnd, key: &StoredSessionKey) -> Timestamp {
    let copy = key.metadata.copy.filter(|_| !end.is_deletion());
    let latest = key.rejected_at.max(copy.map(|copy| copy.expires_at));
    latest.map_or(end.at, |at| at.max(end.at))
}

/// Returns the key in [`Indexes::impersonations`] for a live impersonation session.
fn impersonation_key(session: &Session) -> Option<(LogIndex, LogIndex)> {
    let actor = session.actor.as_ref().filter(|_| session.ended.is_none())?;
    Some((actor.rev, session.rev))
}

/// Returns the key in [`Indexes::console_sessions`] for a live console session.
fn console_key(session: &Session) -> Option<(UserHash, LogIndex)> {
    (session.is_console() && session.ended.is_none())
        .then(|| (UserHash::for_user(session.user_id.as_deref()), session.rev))
}

fn replaced_token_keys(session: &Session) -> impl Iterator<Item = PrefixEntry> {
    let tokens = session.replaced_tokens.iter();
    tokens.map(|token| (key_prefix(&token.0), session.rev))
}

fn browser_key(session: &Session) -> Option<PrefixEntry> {
    let browser = session.browser.filter(|_| session.ended.is_none())?;
    Some((key_prefix(&browser.0), session.rev))
}

fn login_key(session: &Session) -> Option<(LogIndex, bool, LogIndex)> {
    Some((session.login()?.key, session.ended.is_none(), session.rev))
}

fn tag_keys(session: &Session) -> impl Iterator<Item = (Label, LogIndex)> {
    let tags = session.tags.iter().filter(|_| session.ended.is_none());
    tags.map(|tag| (Label::from_text(tag), session.rev))
}

impl Indexes {
    pub(crate) fn build(
        tables: &StateTables,
        entries: SessionIndexEntries,
        workers: Workers,
    ) -> Result<Self, LoadError> {
        let mut indexes = Self {
            providers: ProviderIndex::build(tables),
            outbox: OutboxIndex::build(tables),
            non_session: NonSessionIndex::build(tables),
            ..Self::default()
        };
        for cutoff in tables.cutoffs.values() {
            match cutoff.scope {
                CutoffScope::User(_) => indexes.users.load_cutoff(cutoff.clone()),
                _ => indexes.add_cutoff(cutoff.clone()),
            }
        }
        indexes.index_sessions(tables, entries, workers)?;
        for record in tables.operations.values() {
            indexes.operations.put(record);
        }
        let logins = tables.logins.values();
        indexes.logins = logins.map(|login| (login.id, login.key)).collect();
        for outcome in tables.outcomes.values() {
            indexes.index_outcome(outcome)?;
        }
        for entry in tables.revocations.values() {
            indexes.usage.count_revocations(entry, 1);
        }
        indexes.index_idempotent_writes(tables)?;
        for value in tables.non_session.values() {
            let bytes = value.bytes().cast_signed();
            indexes.usage.count_memory(&value.application, bytes);
        }
        for key in tables.api_keys.values() {
            indexes.api_keys.try_insert(key)?;
        }
        for application in tables.applications.values() {
            let name = application.name.clone();
            let index = application.index;
            if indexes.applications.insert(name, index).is_some() {
                return Err(LoadError::Inconsistent(
                    "two applications have the same name",
                ));
            }
        }
        let stores = tables.stores.values();
        indexes.stores = stores
            .map(|store| (store.application.clone(), store.index))
            .collect();
        let retired = tables.retired_browsers.values();
        indexes.retired_browsers = retired.flat_map(|row| row.index_keys()).collect();
        for receipt in tables.receipts.values() {
            indexes.receipts.add(receipt);
        }
        for row in tables.stale_acceptances.values() {
            if indexes
                .stale_acceptances
                .insert(row.key_name.clone(), row.index)
                .is_some()
            {
                return Err(LoadError::Inconsistent(
                    "two rows of verifiers that accept while stale have the same name",
                ));
            }
        }
        if !indexes.users.is_consistent()
            || !indexes.global_cutoffs.is_consistent(indexes.live.first())
            || !indexes.are_application_cutoffs_consistent()
        {
            return Err(LoadError::Inconsistent("a cutoff covers no session"));
        }
        Ok(indexes)
    }

    fn index_sessions(
        &mut self,
        tables: &StateTables,
        entries: SessionIndexEntries,
        workers: Workers,
    ) -> Result<(), LoadError> {
        let SessionIndexEntries {
            ids,
            tokens,
            live,
            ended,
            mut deadlines,
            tombstones,
            stored_tombstones,
            anonymous,
            impersonations,
            console_sessions,
            usage,
            stored,
            records,
            by_application,
            replaced_tokens,
            browsers,
            logins,
            mut labels,
        } = entries;
        labels.extend(tables.links.range(..).map(|row| row.label_key()));
        labels.sort_unstable();
        for key in labels {
            self.by_label.insert(key, ());
        }
        self.by_browser = browsers.into_iter().collect();
        self.by_login = logins.into_iter().collect();
        self.by_application = by_application;
        self.by_replaced_token = replaced_tokens.into_iter().collect();
        self.records = records;
        let index_by_user = || {
            live.iter().for_each(|(_, rev)| self.live.insert(*rev));
            self.users.load_sessions(live, ended);
            self.crowded_users = CrowdedUsers::build(&self.users, &self.by_application);
        };
        let index_by_key = || {
            self.by_id = PrefixIndex::from_entries(ids);
            self.by_token = PrefixIndex::from_entries(tokens);
        };
        let index_by_time = || {
            deadlines.sort_unstable();
            for deadline in deadlines {
                self.deadlines.insert(deadline, ());
            }
            self.tombstones = tombstones.into_iter().collect();
            self.stored_tombstones = stored_tombstones.into_iter().collect();
            anonymous
                .into_iter()
                .for_each(|rank| self.anonymous.insert(rank));
        };
        workers.join(index_by_user, || workers.join(index_by_key, index_by_time));
        self.usage = usage;
        self.impersonations = impersonations.into_iter().collect();
        self.console_sessions = console_sessions.into_iter().collect();
        self.stored = stored;
        let duplicates = |rev: LogIndex, index: &PrefixIndex, key: fn(&Session) -> &[u8]| {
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
            .collisions()
            .any(|rev| !duplicates(rev, &self.by_id, |session| &session.id.0).is_empty())
        {
            return Err(LoadError::Inconsistent("two sessions have the same id"));
        }
        // Stored sessions may reuse a token, as long as at most one of them is live.
        if self
            .by_token
            .collisions()
            .any(|rev| duplicates(rev, &self.by_token, |session| &session.token.0).contains(&true))
        {
            return Err(LoadError::Inconsistent("two sessions have the same token"));
        }
        Ok(())
    }

    fn index_idempotent_writes(&mut self, tables: &StateTables) -> Result<(), LoadError> {
        let writes = &tables.idempotent_writes;
        let entries = writes.range(..).map(|write| {
            self.usage.count_idempotency_records(&write.application, 1);
            (key_prefix(&write.scope), write.index)
        });
        self.by_scope = PrefixIndex::from_entries(entries.collect());
        let mut colliding = self
            .by_scope
            .collisions()
            .filter_map(|index| writes.get(index));
        let has_duplicate = colliding.any(|write| {
            let candidates = self.by_scope.candidates(&write.scope);
            let mut others = candidates.filter_map(|index| writes.get(index));
            others.any(|other| other.scope == write.scope && other.index != write.index)
        });
        if has_duplicate {
            return Err(LoadError::Inconsistent(
                "two idempotent writes have the same name",
            ));
        }
        Ok(())
    }

    fn index_outcome(&mut self, outcome: &OutcomeRecord) -> Result<(), LoadError> {
        match self.by_command.insert(outcome.id, outcome.index) {
            None => Ok(()),
            Some(_) => Err(LoadError::Inconsistent(
                "two outcomes of the same command are stored",
            )),
        }
    }

    pub(crate) fn insert_session(&mut self, session: &Session) {
        self.users.insert_session(session);
        self.records.add(session);
        self.by_application.add(session);
        self.update_crowded_user(session);
        self.add_secondary_entries(session);
        self.live.insert(session.rev);
        self.by_id.insert(&session.id.0, session.rev);
        self.by_token.insert(&session.token.0, session.rev);
    }

    /// Updates the indexes for a modified session. Returns the log indexes of the bulk revocations
    /// that now have no sessions left to mark as ended.
    pub(crate) fn update_session(&mut self, old: &Session, new: &Session) -> Vec<LogIndex> {
        self.remove_secondary_entries(old);
        self.add_secondary_entries(new);
        self.records.update(old, new);
        self.by_application.update(old, new);
        if old.token != new.token {
            self.by_token.remove(&old.token.0, old.rev);
            self.by_token.insert(&new.token.0, new.rev);
        }
        if old.ended.is_none() && new.ended.is_some() {
            self.mark_ended(new)
        } else {
            Vec::new()
        }
    }

    /// Updates the indexes for a live session of which only the times have changed.
    pub(crate) fn move_deadline(&mut self, old: &Session, new: &Session) {
        let rev = old.rev;
        let removed = self.deadlines.remove((old.deadline().at, rev));
        assert!(
            removed.is_some(),
            "session {rev} is missing from the time index"
        );
        self.deadlines.insert((new.deadline().at, rev), ());
    }

    pub(crate) fn update_crowded_user(&mut self, session: &Session) {
        (self.crowded_users).update(session, &self.users, &self.by_application);
    }

    fn mark_ended(&mut self, session: &Session) -> Vec<LogIndex> {
        self.live.remove(session.rev);
        let mut obsolete: Vec<LogIndex> = self.users.mark_ended(session).into_iter().collect();
        self.update_crowded_user(session);
        // Check for cutoffs first, because finding the first live session is slow.
        while !self.global_cutoffs.is_empty()
            && let Some(index) = self.global_cutoffs.pop_obsolete(self.live.first())
        {
            obsolete.push(index);
        }
        obsolete.extend(self.pop_obsolete_application_cutoffs(&session.client_id));
        obsolete
    }

    /// Returns the earliest bulk revocation that applies to a session. The session may already have
    /// ended.
    pub(crate) fn earliest_cutoff(&self, session: &Session) -> Option<&Arc<Cutoff>> {
        let user_cutoff = self.users.earliest_cutoff(session);
        let global_cutoff = self.global_cutoffs.earliest_cutoff(session.rev);
        let series = self.application_cutoffs.get(&session.client_id);
        user_cutoff
            .into_iter()
            .chain(global_cutoff)
            .chain(series.and_then(|series| series.earliest_cutoff(session.rev)))
            .min_by_key(|cutoff| cutoff.index)
    }

    /// Returns the `rev` of each of the user's live sessions, oldest first, starting at `from`.
    /// Skips sessions revoked in bulk.
    pub(crate) fn active_revs(
        &self,
        user: UserHash,
        from: LogIndex,
    ) -> impl DoubleEndedIterator<Item = LogIndex> {
        self.users
            .uncovered_revs(user, from.max(self.global_cutoffs.floor()))
            .filter(|rev| !self.is_in_revoked_application(*rev))
    }

    /// Counts the user's live sessions, excluding those revoked in bulk.
    pub(crate) fn count_active_for_user(&self, user: UserHash) -> u64 {
        let floor = self.global_cutoffs.floor();
        let uncovered = self.users.count_uncovered(user);
        // `uncovered` ignores wider revocations, so recount if one is pending and could lower it.
        if floor == 0 && self.application_cutoffs.is_empty() || uncovered == 0 {
            uncovered
        } else {
            self.active_revs(user, 0).count() as u64
        }
    }

    /// Counts the live sessions that started before `rev`, excluding those revoked in bulk.
    pub(crate) fn count_active_below(&self, rev: LogIndex) -> u64 {
        let floor = self.global_cutoffs.floor();
        if rev <= floor {
            return 0;
        }
        let in_applications = self
            .revoked_applications(rev)
            .map(|(sessions, revs)| self.count_without_revoked_users(sessions, revs));
        let covered = self.users.count_covered(floor, rev) + in_applications.sum::<u64>();
        self.live.count_range(floor, rev).strict_sub(covered)
    }

    /// Counts the live anonymous sessions, excluding those revoked in bulk.
    pub(crate) fn count_active_anonymous(&self) -> u64 {
        let covered = self.anonymous.count_below(self.global_cutoffs.floor());
        let in_applications: u64 = self
            .revoked_applications(LogIndex::MAX)
            .map(|(sessions, revs)| sessions.count_live_anonymous(revs))
            .sum();
        self.anonymous.len().strict_sub(covered + in_applications)
    }

    /// Counts the live console sessions that started before `rev`, excluding those revoked in bulk.
    /// If `user` is set, only that user's sessions are counted.
    pub(crate) fn count_active_console_sessions(
        &self,
        user: Option<UserHash>,
        rev: LogIndex,
    ) -> u64 {
        let sessions = match user {
            Some(user) => self.console_sessions.range((user, 0)..(user, rev)),
            None => self.console_sessions.range(..),
        };
        let uncovered = self.application_floor(CONSOLE_CLIENT_ID)..rev;
        let is_active = |(user, rev): &&(UserHash, LogIndex)| {
            uncovered.contains(rev) && self.users.find_cutoff_key(*user, *rev).is_none()
        };
        sessions.filter(is_active).count() as u64
    }

    /// Returns the `rev` of up to `max` sessions, oldest first, that this bulk revocation has yet
    /// to mark as ended.
    pub(crate) fn covered_revs(&self, cutoff: &Cutoff, max: usize) -> Vec<LogIndex> {
        match &cutoff.scope {
            CutoffScope::User(user) => self.users.covered_revs(cutoff.index, user, max),
            CutoffScope::All(rev_below) => self.live.range(0, *rev_below).take(max).collect(),
            CutoffScope::Application(scope) => {
                let sessions = self.by_application.get(&scope.name);
                sessions.live(0..cutoff.index).take(max).collect()
            }
        }
    }

    pub(crate) fn remove_tombstone(&mut self, session: &Session) {
        self.users.remove_tombstone(session);
        self.records.remove(session);
        self.by_application.remove(session);
        self.remove_secondary_entries(session);
        self.by_id.remove(&session.id.0, session.rev);
        self.by_token.remove(&session.token.0, session.rev);
    }

    fn add_secondary_entries(&mut self, session: &Session) {
        let rev = session.rev;
        match (&session.ended, protected_key(session)) {
            (Some(end), Some(key)) => self
                .stored_tombstones
                .insert((retention_start(end, key), rev)),
            (Some(end), None) => self.tombstones.insert((end.at, rev)),
            (None, _) => self
                .deadlines
                .insert((session.deadline().at, rev), ())
                .is_none(),
        };
        if let Some(rank) = EvictionRank::for_session(session) {
            self.anonymous.insert(rank);
        }
        self.impersonations.extend(impersonation_key(session));
        self.console_sessions.extend(console_key(session));
        self.by_replaced_token.extend(replaced_token_keys(session));
        self.by_browser.extend(browser_key(session));
        self.by_login.extend(login_key(session));
        for key in tag_keys(session) {
            self.by_label.insert(key, ());
        }
        self.stored.add(session);
    }

    fn remove_secondary_entries(&mut self, session: &Session) {
        let rev = session.rev;
        let was_indexed = match (&session.ended, protected_key(session)) {
            (Some(end), Some(key)) => self
                .stored_tombstones
                .remove(&(retention_start(end, key), rev)),
            (Some(end), None) => self.tombstones.remove(&(end.at, rev)),
            (None, _) => self
                .deadlines
                .remove((session.deadline().at, rev))
                .is_some(),
        };
        assert!(was_indexed, "session {rev} is missing from the time index");
        self.stored.remove(session);
        for key in replaced_token_keys(session) {
            self.by_replaced_token.remove(&key);
        }
        for key in tag_keys(session) {
            self.by_label.remove(key);
        }
        if let Some(key) = browser_key(session) {
            self.by_browser.remove(&key);
        }
        if let Some(key) = login_key(session) {
            self.by_login.remove(&key);
        }
        if let Some(rank) = EvictionRank::for_session(session) {
            self.anonymous.remove(rank);
        }
        if let Some(key) = impersonation_key(session) {
            self.impersonations.remove(&key);
        }
        if let Some(key) = console_key(session) {
            self.console_sessions.remove(&key);
        }
    }
}

/// Session index entries collected during loading. Building each index in bulk from sorted entries
/// is much faster than inserting them individually.
#[derive(Default)]
pub(crate) struct SessionIndexEntries {
    ids: Vec<PrefixEntry>,
    tokens: Vec<PrefixEntry>,
    live: Vec<(UserHash, LogIndex)>,
    ended: Vec<(UserHash, LogIndex)>,
    deadlines: Vec<(Timestamp, LogIndex)>,
    tombstones: Vec<(Timestamp, LogIndex)>,
    stored_tombstones: Vec<(Timestamp, LogIndex)>,
    anonymous: Vec<EvictionRank>,
    impersonations: Vec<(LogIndex, LogIndex)>,
    console_sessions: Vec<(UserHash, LogIndex)>,
    usage: Usage,
    stored: StoredIndex,
    by_application: ApplicationSessions,
    replaced_tokens: Vec<PrefixEntry>,
    browsers: Vec<PrefixEntry>,
    logins: Vec<(LogIndex, bool, LogIndex)>,
    labels: Vec<(Label, LogIndex)>,
    records: TotalsByApplication,
}

impl SessionIndexEntries {
    /// Validates the rows of all sessions, and collects their index entries.
    pub(crate) fn collect(tables: &StateTables, workers: Workers) -> Result<Self, LoadError> {
        let sessions = &tables.sessions;
        let entries = Mutex::new(Self {
            ids: Vec::with_capacity(sessions.len()),
            tokens: Vec::with_capacity(sessions.len()),
            ..Self::default()
        });
        sessions.validate(workers, |batch| {
            // Hashing and lookups are the slow part, so they happen outside the lock.
            let users = batch.iter().map(|(session, _)| session.user_id.as_deref());
            let users: Vec<_> = users.map(UserHash::for_user).collect();
            let revs = batch.iter().map(|(session, _)| session.rev);
            let data_sizes: Vec<_> = revs.map(|rev| tables.data.row_size(rev)).collect();
            let mut entries = entries.lock();
            for (((session, bytes), user), data_bytes) in batch.iter().zip(users).zip(data_sizes) {
                entries.usage.resize_data(session, 0, data_bytes);
                entries.add(session, user, *bytes);
            }
        })?;
        Ok(entries.into_inner())
    }

    /// Adds a session. `bytes` is the length of its row.
    fn add(&mut self, session: &Session, user: UserHash, bytes: usize) {
        let rev = session.rev;
        self.ids.push((key_prefix(&session.id.0), rev));
        self.tokens.push((key_prefix(&session.token.0), rev));
        self.replaced_tokens.extend(replaced_token_keys(session));
        self.browsers.extend(browser_key(session));
        self.logins.extend(login_key(session));
        self.labels.extend(tag_keys(session));
        self.anonymous.extend(EvictionRank::for_session(session));
        self.impersonations.extend(impersonation_key(session));
        self.console_sessions.extend(console_key(session));
        if let Some(end) = &session.ended {
            self.ended.push((user, rev));
            match protected_key(session) {
                Some(key) => self
                    .stored_tombstones
                    .push((retention_start(end, key), rev)),
                None => self.tombstones.push((end.at, rev)),
            }
        } else {
            self.live.push((user, rev));
            self.deadlines.push((session.deadline().at, rev));
        }
        self.usage.add_session(session, bytes);
        self.records.add(session);
        self.by_application.add(session);
        self.stored.add(session);
    }
}
