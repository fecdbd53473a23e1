//! The rows, indexes, and queries for identity providers.

use super::State;
use super::index::operations::Label;
use super::limits::PROVIDER_LOGOUT_RETENTION_MS;
use super::rows::StateTables;
use super::table::Record;
use curfew_model::codec::Since;
use curfew_model::domain::{
    AttemptHistory, EndReason, LogIndex, PROVIDER_LEEWAY_MS, Provider, ProviderLink,
    ProviderLogout, RevocationDetails, Session, SessionStatus, StreamStatus, Subject, Timestamp,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of sessions to scan for logins that are not linked to an identity provider.
const UNLINKED_SCAN_MAX: usize = 1_000;

// Key space 30: providers, keyed by the log index of their creation. Updated on every logout.

/// A registered identity provider and its status.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ProviderRecord {
    /// The index of the entry that added the provider.
    pub index: LogIndex,
    pub created_at: Timestamp,
    pub provider: Arc<Provider>,
    /// The results of recent token deliveries from the provider.
    pub attempts: AttemptHistory,
    /// True until a logout revokes a session. Reset when the provider's URLs change.
    #[serde(with = "Since::<22>")]
    pub(crate) is_untested: bool,
    /// When the last logout arrived, if it matched no session.
    #[serde(with = "Since::<22>")]
    pub unmatched_logout_at: Option<Timestamp>,
    /// The last status reported by the provider's signal stream.
    #[serde(with = "Since::<22>")]
    pub stream: StreamStatus,
    /// When the last logout token was accepted.
    #[serde(with = "Since::<22>")]
    pub logout_at: Option<Timestamp>,
    /// When the last revocation signal was accepted.
    #[serde(with = "Since::<22>")]
    pub signal_at: Option<Timestamp>,
    /// When the last logout token or signal arrived. Changing the provider's settings does not
    /// reset this.
    #[serde(with = "Since::<23>")]
    pub received_at: Option<Timestamp>,
    /// When a logout or signal last revoked a session.
    #[serde(with = "Since::<23>")]
    pub revoked_at: Option<Timestamp>,
}

impl ProviderRecord {
    /// Returns whether the cluster is still waiting for a first logout to confirm that the provider
    /// can reach it.
    pub fn is_awaiting_first_logout(&self) -> bool {
        // Rows written before format level 22 lack the first two fields, so check `attempts` too.
        self.is_untested && self.unmatched_logout_at.is_none()
            || self.attempts.succeeded_at.is_none()
    }

    /// Whether logouts have arrived but none has revoked a session.
    pub fn has_only_unmatched_logouts(&self) -> bool {
        self.is_untested && self.unmatched_logout_at.is_some()
    }
}

impl Record for ProviderRecord {
    const TAG: u8 = 30;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 31: each session's provider login, keyed by `rev`. Removed when the session ends.

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct LinkedSession {
    pub(crate) rev: LogIndex,
    pub(crate) link: ProviderLink,
}

impl LinkedSession {
    pub(crate) fn label_key(&self) -> (Label, LogIndex) {
        (Label::from_provider(self.link.client), self.rev)
    }
}

impl Record for LinkedSession {
    const TAG: u8 = 31;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.rev
    }
}

// Key space 32: provider logouts, keyed by log index. Removed in order after an hour.

/// An identity provider's logout, retained to block earlier logins that reach Curfew late.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct LogoutRecord {
    pub(crate) index: LogIndex,
    pub(crate) at: Timestamp,
    /// The name recorded as the author of the revocation, in place of an API key name.
    pub(crate) by: String,
    pub(crate) logout: ProviderLogout,
    /// The `rev` at which to resume scanning the sessions that are not linked to a provider login.
    /// `None` once the logout is complete.
    pub(crate) resume_from: Option<LogIndex>,
}

impl LogoutRecord {
    pub(crate) fn revocation_details(&self) -> RevocationDetails {
        RevocationDetails {
            by: self.by.clone(),
            reason: Some(EndReason::from_stored(self.logout.reason.clone())),
        }
    }

    fn index_keys(&self) -> impl Iterator<Item = SubjectKey> {
        let subjects = self.logout.subjects.iter();
        subjects.map(|subject| (*subject, self.logout.issued_at, self.index))
    }
}

impl Record for LogoutRecord {
    const TAG: u8 = 32;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

/// A subject, a timestamp from the provider's clock, and a row key.
type SubjectKey = (Subject, Timestamp, LogIndex);

#[derive(Clone, Default, PartialEq)]
pub(crate) struct ProviderIndex {
    by_name: BTreeMap<String, LogIndex>,
    by_application: BTreeMap<String, Arc<[Arc<Provider>]>>,
    links: BTreeSet<SubjectKey>,
    links_by_client: BTreeMap<Subject, u64>,
    logouts: BTreeSet<SubjectKey>,
    /// The logouts that still have sessions to revoke.
    pub(crate) unfinished: BTreeSet<LogIndex>,
}

impl ProviderIndex {
    pub(crate) fn build(tables: &StateTables) -> Self {
        let mut index = Self::default();
        index.set_providers(tables);
        tables.links.range(..).for_each(|row| index.add_link(&row));
        tables
            .logouts
            .values()
            .for_each(|record| index.put_logout(record));
        index
    }

    pub(crate) fn set_providers(&mut self, tables: &StateTables) {
        let mut lists = BTreeMap::<String, Vec<_>>::new();
        self.by_name.clear();
        for record in tables.providers.values() {
            let provider = &record.provider;
            self.by_name.insert(provider.name.clone(), record.index);
            let list = lists.entry(provider.application.clone()).or_default();
            list.push(provider.clone());
        }
        let lists = lists.into_iter();
        self.by_application = lists.map(|(name, list)| (name, list.into())).collect();
    }

    pub(crate) fn add_link(&mut self, LinkedSession { rev, link }: &LinkedSession) {
        let keys = link
            .subjects()
            .map(|subject| (subject, link.issued_at, *rev));
        self.links.extend(keys);
        *self.links_by_client.entry(link.client).or_default() += 1;
    }

    pub(crate) fn remove_link(&mut self, LinkedSession { rev, link }: &LinkedSession) {
        for subject in link.subjects() {
            self.links.remove(&(subject, link.issued_at, *rev));
        }
        let count = self.links_by_client.get_mut(&link.client);
        let count = count.expect("each link is counted");
        *count -= 1;
        if *count == 0 {
            self.links_by_client.remove(&link.client);
        }
    }

    pub(crate) fn put_logout(&mut self, record: &LogoutRecord) {
        self.logouts.extend(record.index_keys());
        match record.resume_from {
            Some(_) => self.unfinished.insert(record.index),
            None => self.unfinished.remove(&record.index),
        };
    }

    pub(crate) fn remove_logout(&mut self, record: &LogoutRecord) {
        for key in record.index_keys() {
            self.logouts.remove(&key);
        }
    }

    /// Returns the `rev` of each session whose provider login is ended by `logout`. `index` is the
    /// logout's log index.
    pub(crate) fn covered_sessions(
        &self,
        logout: &ProviderLogout,
        index: LogIndex,
    ) -> impl Iterator<Item = LogIndex> {
        let at = logout.issued_at;
        let between = |subject: &Subject, from, to| {
            let range = (*subject, from, 0)..=(*subject, to, LogIndex::MAX);
            self.links.range(range).map(|(.., rev)| *rev)
        };
        let subjects = logout.subjects.iter();
        let older = subjects.flat_map(move |subject| between(subject, Timestamp(0), at));
        let newer = (logout.sid.iter()).flat_map(move |subject| {
            between(subject, at.plus_ms(1), at.plus_ms(PROVIDER_LEEWAY_MS))
        });
        older.chain(newer.filter(move |rev| *rev < index))
    }

    /// Finds the subject's first logout issued at or after `from`, by the provider's clock.
    fn first_logout_since(&self, subject: Subject, from: Timestamp) -> Option<LogIndex> {
        let range = (subject, from, 0)..=(subject, Timestamp(u64::MAX), LogIndex::MAX);
        self.logouts.range(range).next().map(|(.., index)| *index)
    }
}

impl State {
    pub fn provider(&self, name: &str) -> Option<&Arc<ProviderRecord>> {
        let index = self.indexes.providers.by_name.get(name)?;
        self.tables.providers.get(*index)
    }

    /// Returns all providers, oldest first.
    pub fn providers(&self) -> impl Iterator<Item = &Arc<ProviderRecord>> {
        self.tables.providers.values()
    }

    /// Returns an application's providers, oldest first, or `None` if it has none.
    pub fn application_providers(&self, application: &str) -> Option<&Arc<[Arc<Provider>]>> {
        self.indexes.providers.by_application.get(application)
    }

    pub fn linked_session_count(&self, provider: &Provider) -> u64 {
        let counts = &self.indexes.providers.links_by_client;
        counts.get(&provider.client_subject()).copied().unwrap_or(0)
    }

    /// Returns the applications with a recent login that is not linked to a provider.
    pub fn applications_with_unlinked_logins(&self, now: Timestamp) -> BTreeSet<String> {
        let newest = self.indexes.live.newest_first().take(UNLINKED_SCAN_MAX);
        let unlinked = newest.filter(|rev| self.link(*rev).is_none());
        (unlinked.filter_map(|rev| self.session_by_rev(rev)))
            .filter(|session| session.user_id.is_some() && session.actor.is_none())
            .filter(|session| self.session_status(session, now) == SessionStatus::Active)
            .map(|session| session.client_id.clone())
            .collect()
    }

    pub fn has_linked_session(&self, subject: Subject) -> bool {
        let range = (subject, Timestamp(0), 0)..=(subject, Timestamp(u64::MAX), LogIndex::MAX);
        self.indexes.providers.links.range(range).next().is_some()
    }

    /// Returns the identity provider login of the session created at log index `rev`.
    pub fn link(&self, rev: LogIndex) -> Option<ProviderLink> {
        self.tables.links.get(rev).map(|row| row.link)
    }

    /// Returns when a linked session reaches its provider's maximum lifetime, if one is set.
    pub(crate) fn provider_deadline(&self, session: &Session) -> Option<Timestamp> {
        self.application_providers(&session.client_id)?
            .iter()
            .find_map(|provider| {
                let lifetime_ms = provider.max_session_lifetime_ms?;
                let link = self
                    .link(session.rev)
                    .filter(|link| link.client == provider.client_subject())?;
                // Measure the lifetime from the provider login, because one login can span several
                // sessions, for example if the application changes the session key.
                let logged_in_at = session
                    .started_at
                    .min(link.issued_at.plus_ms(PROVIDER_LEEWAY_MS));
                Some(
                    logged_in_at
                        .plus_ms(lifetime_ms)
                        .max(session.started_at.plus_ms(1_000)),
                )
            })
    }

    /// Whether this logout, or a later one for the same subjects, is already recorded.
    pub fn has_logout(&self, logout: &ProviderLogout) -> bool {
        let index = &self.indexes.providers;
        let mut subjects = logout.subjects.iter();
        subjects.all(|subject| {
            index
                .first_logout_since(*subject, logout.issued_at)
                .is_some()
        })
    }

    pub fn has_unfinished_logouts(&self) -> bool {
        !self.indexes.providers.unfinished.is_empty()
    }

    /// Finds a recorded provider logout that ends this login.
    pub(crate) fn find_logout(&self, link: &ProviderLink) -> Option<&Arc<LogoutRecord>> {
        let index = &self.indexes.providers;
        let mut subjects = link.subjects().into_iter();
        let logout_index =
            subjects.find_map(|subject| index.first_logout_since(subject, link.issued_at))?;
        self.tables.logouts.get(logout_index)
    }

    /// Returns the oldest logout if it is safe to delete. No logout is deleted during an import or
    /// reindex, because either could discover more sessions that the logout must revoke.
    pub(crate) fn prunable_logout(&self, now: Timestamp) -> Option<LogIndex> {
        let oldest = self.tables.logouts.first()?;
        let is_expired = now.ms_since(oldest.at) > PROVIDER_LOGOUT_RETENTION_MS || oldest.at > now;
        (is_expired && oldest.resume_from.is_none() && !self.needs_exclusions())
            .then_some(oldest.index)
    }
}
