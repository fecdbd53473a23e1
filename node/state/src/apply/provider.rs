//! Adds and removes identity providers, links sessions to provider logins, and revokes them at
//! logout.

use super::Entry;
use super::deduplication::CommandResult;
use super::sessions::session::session_revocation;
use crate::State;
use crate::index::live_sessions::UserHash;
use crate::limits::{PROVIDER_LOGOUTS_MAX, PROVIDERS_MAX};
use crate::providers::{LinkedSession, LogoutRecord, ProviderRecord};
use crate::rows::StoredOutcome;
use curfew_model::command::{
    Event, ExclusionTarget, LISTED_SESSIONS_MAX, NoteProvider, Outcome, Rejection,
};
use curfew_model::domain::{
    AttemptHistory, EndCause, LogIndex, Provider, ProviderLink, ProviderLogout, Session,
    SessionEnd, StateLimit, StreamStatus, Timestamp,
};
use curfew_model::paging::page_size;
use std::collections::BTreeSet;
use std::sync::Arc;

impl State {
    /// Adds a provider. One with the same name and OAuth client is updated in place, because
    /// removing and re-adding it could miss a logout.
    pub(super) fn add_provider(
        &mut self,
        entry: Entry,
        provider: Provider,
    ) -> Result<CommandResult, Rejection> {
        let is_same_client = |other: &Provider| {
            (&other.issuer, &other.client_id, &other.application)
                == (&provider.issuer, &provider.client_id, &provider.application)
        };
        let is_same_name = |other: &Provider| other.name == provider.name;
        let existing = (self.providers())
            .find(|record| is_same_name(&record.provider) || is_same_client(&record.provider));
        let old = match existing {
            Some(old) if is_same_name(&old.provider) && is_same_client(&old.provider) => {
                Some(old.clone())
            }
            Some(other) => return Err(Rejection::ProviderExists(other.provider.name.clone())),
            None if self.tables.providers.len() >= PROVIDERS_MAX => {
                return Err(Rejection::Overloaded(StateLimit::Providers));
            }
            None => None,
        };
        // Existing sessions and in-flight writes may contain this provider's ID tokens, so both
        // must be parsed again.
        self.update_store(entry, &provider.application, |store| {
            store.fields_version = entry.index;
        })?;
        self.begin_reindex();
        let old = old.as_deref();
        let is_untested = old.is_none_or(|old| {
            old.is_untested || old.is_awaiting_first_logout() || old.provider.urls != provider.urls
        });
        let record = ProviderRecord {
            index: old.map_or(self.tables.providers.next_key(entry.index), |old| old.index),
            created_at: old.map_or(entry.at, |old| old.created_at),
            provider: Arc::new(provider),
            attempts: old.map_or_else(AttemptHistory::default, |old| old.attempts.clone()),
            is_untested: is_untested && self.monitors_provider_logouts(),
            unmatched_logout_at: None,
            stream: StreamStatus::default(),
            logout_at: None,
            signal_at: None,
            received_at: old.and_then(|old| old.received_at),
            revoked_at: old.and_then(|old| old.revoked_at),
        };
        self.tables.providers.put(record, &mut self.ledger);
        self.indexes.providers.set_providers(&self.tables);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn remove_provider(&mut self, name: &str) -> Result<CommandResult, Rejection> {
        let record = self.provider(name).ok_or(Rejection::UnknownProvider)?;
        self.tables.providers.remove(record.index, &mut self.ledger);
        self.disown("providers", name);
        self.indexes.providers.set_providers(&self.tables);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn record_provider_status(
        &mut self,
        entry: Entry,
        command: NoteProvider,
    ) -> Outcome {
        let updated = self.update_provider(command.provider, |record| {
            record.attempts.record(entry.at, command.error);
            let newer = command
                .stream
                .filter(|status| status.issued_at >= record.stream.issued_at);
            record.stream = newer.unwrap_or(record.stream);
        });
        updated.map_or(Outcome::Rejected(Rejection::UnknownProvider), |()| {
            Outcome::Done
        })
    }

    fn update_provider(
        &mut self,
        index: LogIndex,
        update: impl FnOnce(&mut ProviderRecord),
    ) -> Option<()> {
        let mut record = ProviderRecord::clone(self.tables.providers.get(index)?);
        update(&mut record);
        self.tables.providers.put(record, &mut self.ledger);
        Some(())
    }

    /// Links an active session to a provider login, and revokes it if the provider has already
    /// reported a logout. The caller must check revocation capacity first.
    pub(super) fn link_session(&mut self, entry: Entry, rev: LogIndex, new: ProviderLink) {
        if !self.indexes.live.contains(rev) {
            return;
        }
        let old = self.link(rev);
        let link = old.map_or(new, |old| old.merge(new));
        if old != Some(link) {
            self.remove_link(rev);
            let row = LinkedSession { rev, link };
            self.indexes.providers.add_link(&row);
            self.indexes.by_label.insert(row.label_key(), ());
            self.tables.links.put(&row, &mut self.ledger);
            self.cap_lifetime(rev);
        }
        if let Some(record) = self.find_logout(&link).cloned() {
            self.revoke_for_provider(entry, &record, BTreeSet::from([rev]));
        }
    }

    fn cap_lifetime(&mut self, rev: LogIndex) {
        if let Some(old) = self.session_by_rev(rev)
            && let Some(expires_at) = self.provider_deadline(&old)
            && expires_at < old.expires_at
        {
            self.update_session(
                &old,
                Session {
                    expires_at,
                    ..Session::clone(&old)
                },
            );
            self.ledger.emit(Event::Changed(rev));
        }
    }

    pub(super) fn remove_link(&mut self, rev: LogIndex) {
        if let Some(row) = self.tables.links.remove(rev, &mut self.ledger) {
            self.indexes.providers.remove_link(&row);
            self.indexes.by_label.remove(row.label_key());
        }
    }

    /// Applies a provider logout and returns the number of sessions revoked. Duplicates are
    /// ignored.
    pub(super) fn apply_provider_logout(
        &mut self,
        entry: Entry,
        logout: ProviderLogout,
    ) -> Result<u64, Rejection> {
        let provider = self.tables.providers.get(logout.provider);
        let by = format!(
            "provider {}",
            provider.ok_or(Rejection::UnknownProvider)?.provider.name
        );
        if self.has_logout(&logout) {
            return Ok(0);
        }
        self.check_revocation_capacity()?;
        if self.tables.logouts.len() >= PROVIDER_LOGOUTS_MAX {
            let oldest = self
                .tables
                .logouts
                .first()
                .filter(|oldest| oldest.resume_from.is_none());
            let oldest = oldest.ok_or(Rejection::Overloaded(StateLimit::ProviderLogouts))?;
            self.remove_logout(oldest.index);
        }
        let provider = logout.provider;
        let is_signal = logout.is_signal;
        if let Some(unlinked) = &logout.unlinked {
            // An import may still add sessions for this user.
            let user = ExclusionTarget::User(unlinked.user_id.clone());
            self.add_exclusion(Some(&unlinked.application), &user, 0);
        }
        let logout_record = LogoutRecord {
            index: entry.index,
            at: entry.at,
            by,
            logout,
            resume_from: Some(0),
        };
        let revoked_count = self.revoke_next_batch(entry, logout_record);
        let at = self.monitors_provider_logouts().then_some(entry.at);
        let received_at = at.filter(|_| self.records_logout_arrivals());
        self.update_provider(provider, |record| {
            record.attempts.record(entry.at, None);
            record.received_at = received_at;
            if revoked_count > 0 {
                record.revoked_at = received_at;
            }
            if is_signal {
                record.signal_at = at
            } else {
                record.logout_at = at
            }
            let stream = record.provider.signals.as_ref();
            if !(is_signal && stream.is_some_and(|stream| stream.has_back_channel)) {
                record.unmatched_logout_at = at.filter(|_| revoked_count == 0);
                record.is_untested &= record.unmatched_logout_at.is_some();
            }
        });
        Ok(revoked_count)
    }

    /// Continues the oldest logout that still has sessions to revoke.
    pub(super) fn continue_logout(&mut self, entry: Entry) -> Result<u64, Rejection> {
        let index = self.indexes.providers.unfinished.first();
        let Some(record) = index.and_then(|index| self.tables.logouts.get(*index)) else {
            return Ok(0);
        };
        self.check_revocation_capacity()?;
        Ok(self.revoke_next_batch(entry, LogoutRecord::clone(record)))
    }

    /// Revokes as many sessions as fit in one feed event, and saves the progress.
    fn revoke_next_batch(&mut self, entry: Entry, mut record: LogoutRecord) -> u64 {
        let linked = self
            .indexes
            .providers
            .covered_sessions(&record.logout, record.index);
        let max = page_size(LISTED_SESSIONS_MAX);
        let mut revs: BTreeSet<LogIndex> = linked.take(max).collect();
        if revs.len() < max {
            let (unlinked, next) = self.find_unlinked_sessions(&record, max - revs.len());
            revs.extend(unlinked);
            record.resume_from = next;
        }
        let revoked_count = self.revoke_for_provider(entry, &record, revs);
        if self
            .indexes
            .providers
            .covered_sessions(&record.logout, record.index)
            .next()
            .is_some()
        {
            record.resume_from.get_or_insert(record.index);
        }
        self.indexes.providers.put_logout(&record);
        self.tables.logouts.put(record, &mut self.ledger);
        revoked_count
    }

    /// Finds sessions that the logout covers but that have no recorded provider login. Scans at
    /// most `max` of the user's sessions, and also returns where to resume.
    fn find_unlinked_sessions(
        &self,
        record: &LogoutRecord,
        max: usize,
    ) -> (Vec<LogIndex>, Option<LogIndex>) {
        let Some((unlinked, from)) = record.logout.unlinked.as_ref().zip(record.resume_from) else {
            return (Vec::new(), None);
        };
        let user = UserHash::for_user(Some(&unlinked.user_id));
        let revs = self.indexes.active_revs(user, from);
        let mut revs = revs.take_while(|rev| *rev < record.index);
        let is_match = |session: Arc<Session>| {
            session.client_id == unlinked.application
                && session.started_at <= unlinked.started_at_max
                && self.link(session.rev).is_none()
        };
        let scanned = revs.by_ref().take(max);
        let matches = scanned.filter(|rev| self.session_by_rev(*rev).is_some_and(is_match));
        (matches.collect(), revs.next())
    }

    /// Revokes the active sessions in `revs` and returns their count. A session that is already
    /// expired or revoked is only marked as ended, which detaches it from its provider login.
    fn revoke_for_provider(
        &mut self,
        entry: Entry,
        record: &LogoutRecord,
        revs: BTreeSet<LogIndex>,
    ) -> u64 {
        let mut active = Vec::new();
        for rev in revs {
            if !self.finalize_session(entry, rev) {
                active.extend(self.session_by_rev(rev));
            }
        }
        let reason = || Some(record.logout.reason.clone());
        let revocations = active
            .iter()
            .filter_map(|session| session_revocation(session, reason()));
        self.publish_revocations(entry, revocations.collect());
        for session in &active {
            let end = SessionEnd {
                at: entry.at,
                index: entry.index,
                cause: EndCause::Revoked(record.revocation_details()),
            };
            self.mark_ended(session, end);
        }
        active.len() as u64
    }

    pub(super) fn prune_logouts(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        while pruned < max as u64
            && let Some(index) = self.prunable_logout(now)
        {
            self.remove_logout(index);
            pruned += 1;
        }
        pruned
    }

    pub(super) fn remove_logout(&mut self, index: LogIndex) {
        if let Some(record) = self.tables.logouts.remove(index, &mut self.ledger) {
            self.indexes.providers.remove_logout(&record);
        }
    }
}
