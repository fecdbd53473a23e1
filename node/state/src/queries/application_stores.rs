//! Queries about each application's stored sessions: their configured fields and their counts.

use crate::State;
use crate::rows::{ApplicationStore, Reindex};
use curfew_model::domain::{
    DEFAULT_QUARANTINE_MS, LogIndex, NON_SESSION_QUOTA_DEFAULT_BYTES, Session, SessionStatus,
    Timestamp, ValueKind,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Limits the scan for sessions that have ended but whose records don't say so yet. The limit
/// applies separately to each cause: expiry, bulk revocation, and compromise recovery.
const PENDING_SCAN_MAX: usize = 1_000;
/// Curfew assumes that it can read an application's user IDs for this long after a login ends.
const LOGIN_EVIDENCE_MS: u64 = 7 * 86_400_000;

/// Counts of the stored sessions that are not marked as ended.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct StoredCounts {
    pub sessions: u64,
    pub with_user: u64,
    /// The sessions in `with_user` whose user is only a guess.
    pub guessed: u64,
    /// The sessions in `guessed` whose user is a username.
    pub guessed_names: u64,
    /// Logins that lack some of the tags in their tag fields.
    pub with_missing_tags: u64,
    /// Logins that have a login field.
    pub with_login_field: u64,
    /// Values that can't be logins.
    pub data: u64,
    /// Sessions whose value could not be parsed.
    pub unreadable: u64,
    /// The values in `unreadable` that are in a session format, and have no user.
    pub unreadable_logins: u64,
    /// Logins whose lifetime was capped by the policy.
    pub capped_logins: u64,
    /// Anonymous sessions whose lifetime was capped by the policy.
    pub capped_anonymous: u64,
    /// Logins that reuse the key of the same user's revoked login.
    pub with_revoked_key: u64,
    /// Logins restored from a remember-me cookie.
    pub remembered: u64,
}

impl StoredCounts {
    fn combine(self, other: Self, op: fn(u64, u64) -> u64) -> Self {
        Self {
            sessions: op(self.sessions, other.sessions),
            with_user: op(self.with_user, other.with_user),
            guessed: op(self.guessed, other.guessed),
            guessed_names: op(self.guessed_names, other.guessed_names),
            with_missing_tags: op(self.with_missing_tags, other.with_missing_tags),
            with_login_field: op(self.with_login_field, other.with_login_field),
            data: op(self.data, other.data),
            unreadable: op(self.unreadable, other.unreadable),
            unreadable_logins: op(self.unreadable_logins, other.unreadable_logins),
            capped_logins: op(self.capped_logins, other.capped_logins),
            capped_anonymous: op(self.capped_anonymous, other.capped_anonymous),
            with_revoked_key: op(self.with_revoked_key, other.with_revoked_key),
            remembered: op(self.remembered, other.remembered),
        }
    }
}

/// The counts by application and database.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct StoredIndex(BTreeMap<String, BTreeMap<u16, StoredCounts>>);

impl StoredIndex {
    pub(crate) fn add(&mut self, session: &Session) {
        self.update(session, u64::strict_add);
    }

    pub(crate) fn remove(&mut self, session: &Session) {
        self.update(session, u64::strict_sub);
    }

    fn update(&mut self, session: &Session, op: fn(u64, u64) -> u64) {
        let Some(key) = session.stored_key.filter(|_| session.ended.is_none()) else {
            return;
        };
        let metadata = key.metadata;
        let has_user = session.user_id.is_some();
        let delta = StoredCounts {
            sessions: 1,
            with_user: has_user.into(),
            guessed: session.is_provisional.into(),
            guessed_names: (has_user && metadata.class.kind == ValueKind::GuessedName).into(),
            with_missing_tags: (has_user && metadata.class.has_missing_tags).into(),
            with_login_field: metadata.login.is_some().into(),
            data: (!has_user && metadata.class.kind == ValueKind::Data).into(),
            unreadable: metadata.is_unreadable.into(),
            unreadable_logins: (metadata.is_unreadable
                && !has_user
                && metadata.class.kind.is_session())
            .into(),
            capped_logins: (metadata.is_capped && has_user).into(),
            capped_anonymous: (metadata.is_capped && !has_user).into(),
            with_revoked_key: metadata.reuses_revoked_key.into(),
            remembered: metadata.is_remembered.into(),
        };
        let databases = match self.0.get_mut(&session.client_id) {
            Some(databases) => databases,
            None => self.0.entry(session.client_id.clone()).or_default(),
        };
        let counts = databases.entry(metadata.database).or_default();
        *counts = counts.combine(delta, op);
        if counts.sessions == 0 {
            databases.remove(&metadata.database);
        }
        if databases.is_empty() {
            self.0.remove(&session.client_id);
        }
    }
}

impl State {
    /// Returns the application's stored-session settings and import state, if any.
    pub fn application_store(&self, application: &str) -> Option<&Arc<ApplicationStore>> {
        let index = self.indexes.stores.get(application)?;
        self.tables.stores.get(*index)
    }

    /// Returns the audience of the application's stored sessions.
    pub fn audience(&self, application: &str) -> Option<String> {
        let own = self.application(application).map(|found| &found.audience);
        own.or(self.cluster().map(|cluster| &cluster.default_audience))
            .cloned()
    }

    /// Returns the version of the application's field configuration, or 0 if it has none.
    pub fn fields_version(&self, application: &str) -> LogIndex {
        self.application_store(application)
            .map_or(0, |store| store.fields_version)
    }

    /// The quarantine that the operator has set, which applies to logouts too.
    pub fn configured_quarantine_ms(&self, application: &str) -> Option<u64> {
        let store = self.application_store(application)?;
        (store.quarantine_ms > 0 || store.has_no_quarantine).then_some(store.quarantine_ms)
    }

    /// How long after a revocation the same user is blocked from logging in under the same key.
    pub fn quarantine_ms(&self, application: &str) -> u64 {
        let store = self.application_store(application);
        if self.needs_no_store_settings() {
            store.map_or(DEFAULT_QUARANTINE_MS, |store| store.quarantine_ms())
        } else {
            store.map_or(0, |store| store.quarantine_ms)
        }
    }

    /// Whether Curfew has recently identified a user in the application's stored sessions, even if
    /// nobody is logged in now.
    pub fn has_visible_users(&self, application: &str) -> bool {
        let ended_at = self
            .application_store(application)
            .and_then(|store| store.behavior.login_ended_at);
        ended_at.is_some_and(|at| self.last_applied_at().ms_since(at) < LOGIN_EVIDENCE_MS)
            || self.application_stored_counts(application).with_user > 0
    }

    /// Whether Curfew has never found a user in the application's values, although it may have logins.
    pub fn lacks_users(&self, application: &str) -> bool {
        self.application_stored_counts(application).with_user == 0
            && (self.application_store(application))
                .is_none_or(|store| store.behavior.login_ended_at.is_none() && !store.has_no_logins)
    }

    /// Whether the application has sessions whose user is unreadable, and no operator has said where it is.
    pub fn has_unreadable_logins(&self, application: &str) -> bool {
        self.classifies_values()
            && self
                .application_stored_counts(application)
                .unreadable_logins
                > 0
            && (self.application_store(application))
                .is_none_or(|store| store.fields.user.is_empty() && !store.has_no_logins)
    }

    /// Whether any of the application's active stored sessions could be a login.
    pub fn may_store_logins(&self, application: &str) -> bool {
        let counts = self.application_stored_counts(application);
        counts.sessions > counts.data
            && self.count_stored_sessions(|name, _| name == application, self.last_applied_at()) > 0
    }

    /// Whether the application stores permanent values, and no operator has said what they are.
    pub fn has_undeclared_records(&self, application: &str) -> bool {
        let store = self.application_store(application);
        self.non_session_counts(application).permanent > 0
            && store.is_none_or(|store| store.non_session_patterns == Default::default())
    }

    /// Returns the application's quota for non-session values, in bytes.
    pub fn non_session_quota(&self, application: &str) -> u64 {
        let configured = self
            .application_store(application)
            .and_then(|store| store.non_session_quota_bytes);
        configured.unwrap_or(NON_SESSION_QUOTA_DEFAULT_BYTES)
    }

    /// Returns the applications whose keys are being reclassified as sessions or non-session keys.
    pub fn migrating_stores(&self) -> impl Iterator<Item = &Arc<ApplicationStore>> {
        self.tables
            .stores
            .values()
            .filter(|store| store.is_migrating())
    }

    /// Returns the progress of the leader's scan for the users of stored sessions, if any.
    pub fn reindex(&self) -> Option<Reindex> {
        self.tables.reindex.singleton().map(|reindex| **reindex)
    }

    /// Returns the running reindex if it has not yet reached the session at `rev`.
    pub fn pending_reindex(&self, rev: LogIndex) -> Option<Reindex> {
        self.reindex()
            .filter(|reindex| (reindex.next..reindex.index).contains(&rev))
    }

    /// Returns the stored session counts by application and database number.
    pub fn stored_counts(&self) -> &BTreeMap<String, BTreeMap<u16, StoredCounts>> {
        &self.indexes.stored.0
    }

    /// Sums an application's stored session counts over all databases.
    pub fn application_stored_counts(&self, application: &str) -> StoredCounts {
        let databases = self.stored_counts().get(application).into_iter().flatten();
        databases.fold(StoredCounts::default(), |sum, (_, counts)| {
            sum.combine(*counts, u64::strict_add)
        })
    }

    /// Counts the active stored sessions whose application and database match `filter`.
    /// The work is bounded, so the count is briefly too high after more than 1,000 sessions end at once.
    pub fn count_stored_sessions(&self, filter: impl Fn(&str, u16) -> bool, now: Timestamp) -> u64 {
        let live: u64 = (self.stored_counts().iter())
            .flat_map(|(name, databases)| {
                databases
                    .iter()
                    .filter(|(number, _)| filter(name, **number))
            })
            .map(|(_, counts)| counts.sessions)
            .sum();
        let expired = self.overdue_sessions(now, PENDING_SCAN_MAX);
        let revoked = (self.tables.cutoffs.values())
            .flat_map(|cutoff| self.indexes.covered_revs(cutoff, PENDING_SCAN_MAX));
        let compromised = (self.pending_compromise_recovery().into_iter())
            .flat_map(|(from, recovery)| self.indexes.live.range(from, recovery.index));
        let pending: BTreeSet<LogIndex> = (expired.into_iter().map(|(rev, _)| rev))
            .chain(revoked.take(PENDING_SCAN_MAX))
            .chain(compromised.take(PENDING_SCAN_MAX))
            .collect();
        let ended = pending
            .into_iter()
            .filter_map(|rev| self.session_by_rev(rev))
            .filter(|session| {
                (session.stored_key)
                    .is_some_and(|key| filter(&session.client_id, key.metadata.database))
            })
            .filter(|session| self.session_status(session, now) != SessionStatus::Active);
        live.strict_sub(ended.count() as u64)
    }
}
