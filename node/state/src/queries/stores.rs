//! Queries about each application's stored sessions: their configured fields and their counts.

use crate::State;
use crate::rows::{ApplicationStore, Reindex};
use curfew_model::domain::{
    LogIndex, PLAIN_QUOTA_DEFAULT_BYTES, Session, SessionStatus, SessionWriter, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum unfinalized sessions to scan for each cause (expiry, cutoff, or compromise).
const PENDING_VISITED_MAX: usize = 1_000;
/// How long an ended login remains evidence that the user fields are correct.
const LOGIN_EVIDENCE_MS: u64 = 7 * 86_400_000;

/// Counts of the stored sessions that are not marked as ended.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct StoredCounts {
    pub sessions: u64,
    pub with_user: u64,
    /// Sessions whose value could not be parsed.
    pub unreadable: u64,
    /// Logins whose lifetime was capped by the policy.
    pub cut_logins: u64,
    /// Anonymous sessions whose lifetime was capped by the policy.
    pub cut_visitors: u64,
    /// Sessions without a TTL, excluding logins from known frameworks. These may be permanent data.
    pub without_lifetime: u64,
    /// Logins that reuse the key of the same user's revoked login.
    pub returned: u64,
    /// The subset of `with_reusable_key` that was observed to get a new key at login.
    pub with_new_key: u64,
    /// Logins from frameworks that may reuse the key of an ended session.
    pub with_reusable_key: u64,
    /// Logins restored from a remember-me cookie.
    pub remembered: u64,
}

impl StoredCounts {
    fn combine(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        Self {
            sessions: combine(self.sessions, other.sessions),
            with_user: combine(self.with_user, other.with_user),
            unreadable: combine(self.unreadable, other.unreadable),
            cut_logins: combine(self.cut_logins, other.cut_logins),
            cut_visitors: combine(self.cut_visitors, other.cut_visitors),
            without_lifetime: combine(self.without_lifetime, other.without_lifetime),
            returned: combine(self.returned, other.returned),
            with_new_key: combine(self.with_new_key, other.with_new_key),
            with_reusable_key: combine(self.with_reusable_key, other.with_reusable_key),
            remembered: combine(self.remembered, other.remembered),
        }
    }
}

/// The counts by application and database.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct StoredIndex(BTreeMap<String, BTreeMap<u16, StoredCounts>>);

impl StoredIndex {
    pub(crate) fn add(&mut self, session: &Session) {
        self.count(session, u64::strict_add);
    }

    pub(crate) fn remove(&mut self, session: &Session) {
        self.count(session, u64::strict_sub);
    }

    fn count(&mut self, session: &Session, combine: fn(u64, u64) -> u64) {
        let Some(key) = session.own_key.filter(|_| session.ended.is_none()) else {
            return;
        };
        let (notes, has_user) = (key.notes, session.user_id.is_some());
        let is_unknown = key.writer == SessionWriter::Unknown(());
        let is_reusable = has_user && key.writer.may_reuse_keys();
        let one = StoredCounts {
            sessions: 1,
            with_user: has_user.into(),
            unreadable: notes.is_unreadable.into(),
            cut_logins: (notes.is_cut && has_user).into(),
            cut_visitors: (notes.is_cut && !has_user).into(),
            without_lifetime: (notes.has_no_lifetime && (is_unknown || !has_user)).into(),
            returned: notes.has_returned.into(),
            with_new_key: (notes.has_new_key && is_reusable).into(),
            with_reusable_key: is_reusable.into(),
            remembered: notes.is_remembered.into(),
        };
        let databases = match self.0.get_mut(&session.client_id) {
            Some(databases) => databases,
            None => self.0.entry(session.client_id.clone()).or_default(),
        };
        let counts = databases.entry(notes.database).or_default();
        *counts = counts.combine(one, combine);
        if counts.sessions == 0 {
            databases.remove(&notes.database);
        }
        if databases.is_empty() {
            self.0.remove(&session.client_id);
        }
    }
}

impl State {
    /// Returns the application's stored-session settings and import state, if any.
    #[must_use]
    pub fn store_of(&self, application: &str) -> Option<&Arc<ApplicationStore>> {
        let index = self.indexes.stores.get(application)?;
        self.tables.stores.get(*index)
    }

    /// Returns the version of the application's field configuration, or 0 if it has none.
    #[must_use]
    pub fn fields_version(&self, application: &str) -> LogIndex {
        self.store_of(application).map_or(0, |it| it.fields_version)
    }

    /// How long the keys of an application's ended sessions are quarantined.
    #[must_use]
    pub fn quarantine_ms(&self, application: &str) -> u64 {
        self.store_of(application)
            .map_or(0, |store| store.quarantine_ms)
    }

    /// Whether Curfew has recently identified a user in the application's stored sessions, even if
    /// nobody is logged in now.
    #[must_use]
    pub fn has_visible_users(&self, application: &str) -> bool {
        let ended_at = self
            .store_of(application)
            .and_then(|store| store.behavior.login_ended_at);
        ended_at.is_some_and(|at| self.last_at().ms_since(at) < LOGIN_EVIDENCE_MS)
            || self.stored_in(application).with_user > 0
    }

    /// Returns the application's quota for non-session values, in bytes.
    #[must_use]
    pub fn plain_quota(&self, application: &str) -> u64 {
        let own = self
            .store_of(application)
            .and_then(|it| it.plain_quota_bytes);
        own.unwrap_or(PLAIN_QUOTA_DEFAULT_BYTES)
    }

    /// Returns the applications whose keys are being migrated after a pattern change.
    pub fn moving_stores(&self) -> impl Iterator<Item = &Arc<ApplicationStore>> {
        self.tables.stores.values().filter(|it| it.is_moving())
    }

    /// The reindex that the leader is running, if any.
    #[must_use]
    pub fn reindex(&self) -> Option<Reindex> {
        self.tables.reindex.only().map(|it| **it)
    }

    /// Returns the running reindex if it has not yet reached the session at `rev`.
    #[must_use]
    pub fn reindex_before(&self, rev: LogIndex) -> Option<Reindex> {
        self.reindex()
            .filter(|it| (it.next..it.index).contains(&rev))
    }

    /// Returns the stored session counts by application and database number.
    #[must_use]
    pub fn stored_counts(&self) -> &BTreeMap<String, BTreeMap<u16, StoredCounts>> {
        &self.indexes.stored.0
    }

    /// Sums an application's stored session counts over all databases.
    #[must_use]
    pub fn stored_in(&self, application: &str) -> StoredCounts {
        let databases = self.stored_counts().get(application).into_iter().flatten();
        databases.fold(StoredCounts::default(), |sum, (_, it)| {
            sum.combine(*it, u64::strict_add)
        })
    }

    /// Counts the active stored sessions of the applications that match `filter`. The work is
    /// bounded, so the count is briefly too high after more than 1,000 sessions end at once.
    #[must_use]
    pub fn count_stored(&self, is_wanted: impl Fn(&str) -> bool, now: Timestamp) -> u64 {
        let wanted = self.stored_counts().iter().filter(|(it, _)| is_wanted(it));
        let databases = wanted.flat_map(|(_, databases)| databases.values());
        let unended: u64 = databases.map(|counts| counts.sessions).sum();
        let expired = self.due(now, PENDING_VISITED_MAX);
        let revoked = (self.tables.cutoffs.values())
            .flat_map(|cutoff| self.indexes.waiting_under(cutoff, PENDING_VISITED_MAX));
        let stolen = (self.pending_theft().into_iter())
            .flat_map(|(from, theft)| self.indexes.live.range(from, theft.index));
        let pending: BTreeSet<LogIndex> = (expired.into_iter().map(|(rev, _)| rev))
            .chain(revoked.take(PENDING_VISITED_MAX))
            .chain(stolen.take(PENDING_VISITED_MAX))
            .collect();
        let ended = pending
            .into_iter()
            .filter_map(|rev| self.session_by_rev(rev))
            .filter(|it| it.own_key.is_some() && is_wanted(&it.client_id))
            .filter(|it| self.session_status(it, now) != SessionStatus::Active);
        unended.strict_sub(ended.count() as u64)
    }
}
