//! Adds and removes identity providers, links sessions to provider logins, and revokes them at
//! logout.

use super::Entry;
use super::remember::CommandResult;
use super::sessions::session::of_session;
use crate::State;
use crate::bounds::{PROVIDER_LOGOUTS_MAX, PROVIDERS_MAX};
use crate::index::live::UserHash;
use crate::providers::{AddedProvider, KeptLogout, LinkedSession};
use crate::rows::StoredOutcome;
use curfew_model::codec::{QUARANTINE_LEVEL, WATCHED_LOGOUTS_LEVEL};
use curfew_model::command::{Event, Excluded, LISTED_MAX, NoteProvider, Outcome, Refusal};
use curfew_model::domain::{
    Attempts, Cause, Ending, Link, LogIndex, Provider, ProviderLogout, Session, StateLimit,
    StreamStatus, Timestamp,
};
use std::collections::BTreeSet;
use std::sync::Arc;

impl State {
    /// Adds a provider. If one with the same name and client exists, it is updated in place so that
    /// no logout is missed.
    pub(super) fn add_provider(
        &mut self,
        entry: Entry,
        provider: Provider,
    ) -> Result<CommandResult, Refusal> {
        let is_twin = |other: &Provider| {
            (&other.issuer, &other.client_id, &other.application)
                == (&provider.issuer, &provider.client_id, &provider.application)
        };
        let has_name = |other: &Provider| other.name == provider.name;
        let other = (self.providers()).find(|it| has_name(&it.provider) || is_twin(&it.provider));
        let old = match other {
            Some(old) if has_name(&old.provider) && is_twin(&old.provider) => Some(old.clone()),
            Some(other) => return Err(Refusal::ProviderExists(other.provider.name.clone())),
            None if self.tables.providers.len() >= PROVIDERS_MAX => {
                return Err(Refusal::Overloaded(StateLimit::Providers));
            }
            None => None,
        };
        // Existing sessions and in-flight writes may contain this provider's ID tokens.
        self.change_store(entry, &provider.application, |store| {
            store.fields_version = entry.index;
        })?;
        self.begin_reindex();
        let old = old.as_deref();
        let is_untried = old.is_none_or(|it| {
            it.is_untried || it.awaits_logout() || it.provider.urls != provider.urls
        });
        let added = AddedProvider {
            index: old.map_or(entry.index, |it| it.index),
            created_at: old.map_or(entry.at, |it| it.created_at),
            provider: Arc::new(provider),
            attempts: old.map_or_else(Attempts::default, |it| it.attempts.clone()),
            is_untried: is_untried && self.has_level(WATCHED_LOGOUTS_LEVEL),
            missed_at: None,
            stream: StreamStatus::default(),
            logout_at: None,
            signal_at: None,
            received_at: old.and_then(|old| old.received_at),
            revoked_at: old.and_then(|old| old.revoked_at),
        };
        self.tables.providers.put(added, &mut self.ledger);
        self.indexes.providers.set_providers(&self.tables);
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn remove_provider(&mut self, name: &str) -> Result<CommandResult, Refusal> {
        let added = self.provider(name).ok_or(Refusal::UnknownProvider(()))?;
        self.tables.providers.remove(added.index, &mut self.ledger);
        self.indexes.providers.set_providers(&self.tables);
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn note_provider(&mut self, entry: Entry, note: NoteProvider) -> Outcome {
        let changed = self.change_provider(note.provider, |added| {
            added.attempts.note(entry.at, note.error);
            let newer = note
                .stream
                .filter(|it| it.issued_at >= added.stream.issued_at);
            added.stream = newer.unwrap_or(added.stream);
        });
        changed.map_or(
            Outcome::Refused(Refusal::UnknownProvider(())),
            Outcome::Done,
        )
    }

    fn change_provider(
        &mut self,
        index: LogIndex,
        change: impl FnOnce(&mut AddedProvider),
    ) -> Option<()> {
        let mut added = AddedProvider::clone(self.tables.providers.get(index)?);
        change(&mut added);
        self.tables.providers.put(added, &mut self.ledger);
        Some(())
    }

    /// Links an active session to a provider login, and revokes it if the provider has already
    /// reported a logout. The caller must check revocation capacity first.
    pub(super) fn link_session(&mut self, entry: Entry, rev: LogIndex, new: Link) {
        if !self.indexes.live.contains(rev) {
            return;
        }
        let old = self.link(rev);
        let link = old.map_or(new, |old| old.replaced_by(new));
        if old != Some(link) {
            self.remove_link(rev);
            let row = LinkedSession { rev, link };
            self.indexes.providers.add_link(&row);
            self.tables.links.put(&row, &mut self.ledger);
            self.cap_lifetime(rev);
        }
        if let Some(kept) = self.logout_of(&link).cloned() {
            self.end_for_provider(entry, &kept, BTreeSet::from([rev]));
        }
    }

    fn cap_lifetime(&mut self, rev: LogIndex) {
        if let Some(old) = self.session_by_rev(rev)
            && let Some(expires_at) = self.provider_deadline(&old)
            && expires_at < old.expires_at
        {
            self.put_session(
                &old,
                Session {
                    expires_at,
                    ..Session::clone(&old)
                },
            );
            self.ledger.tell(Event::Changed(rev));
        }
    }

    pub(super) fn remove_link(&mut self, rev: LogIndex) {
        if let Some(row) = self.tables.links.remove(rev, &mut self.ledger) {
            self.indexes.providers.remove_link(&row);
        }
    }

    /// Applies a provider logout and returns the number of sessions revoked. Duplicates are
    /// ignored.
    pub(super) fn log_out(&mut self, entry: Entry, logout: ProviderLogout) -> Result<u64, Refusal> {
        let added = self.tables.providers.get(logout.provider);
        let by = format!(
            "provider {}",
            added.ok_or(Refusal::UnknownProvider(()))?.provider.name
        );
        if self.has_logout(&logout) {
            return Ok(0);
        }
        self.has_room_for_a_revocation()?;
        if self.tables.logouts.len() >= PROVIDER_LOGOUTS_MAX {
            let oldest = self.tables.logouts.first().filter(|it| it.next.is_none());
            let oldest = oldest.ok_or(Refusal::Overloaded(StateLimit::ProviderLogouts))?;
            self.forget_logout(oldest.index);
        }
        let (provider, is_signal) = (logout.provider, logout.is_signal);
        if let Some(unlinked) = &logout.unlinked {
            // An import may still add sessions for this user.
            let user = Excluded::User(unlinked.user_id.clone());
            self.exclude(Some(&unlinked.application), &user, 0);
        }
        let kept = KeptLogout {
            index: entry.index,
            at: entry.at,
            by,
            logout,
            next: Some(0),
        };
        let ended = self.end_next(entry, kept);
        let at = self.has_level(WATCHED_LOGOUTS_LEVEL).then_some(entry.at);
        let received_at = at.filter(|_| self.has_level(QUARANTINE_LEVEL));
        self.change_provider(provider, |added| {
            added.attempts.note(entry.at, None);
            added.received_at = received_at;
            if ended > 0 {
                added.revoked_at = received_at;
            }
            match is_signal {
                true => added.signal_at = at,
                false => added.logout_at = at,
            }
            let stream = added.provider.signals.as_ref();
            if !(is_signal && stream.is_some_and(|it| it.has_back_channel)) {
                added.missed_at = at.filter(|_| ended == 0);
                added.is_untried &= added.missed_at.is_some();
            }
        });
        Ok(ended)
    }

    /// Continues the oldest logout that still has sessions to revoke.
    pub(super) fn continue_logout(&mut self, entry: Entry) -> Result<u64, Refusal> {
        let index = self.indexes.providers.unfinished.first();
        let Some(kept) = index.and_then(|index| self.tables.logouts.get(*index)) else {
            return Ok(0);
        };
        self.has_room_for_a_revocation()?;
        Ok(self.end_next(entry, KeptLogout::clone(kept)))
    }

    /// Revokes as many sessions as fit in one feed event, and saves the progress.
    fn end_next(&mut self, entry: Entry, mut kept: KeptLogout) -> u64 {
        let linked = self.indexes.providers.linked(&kept.logout, kept.index);
        let mut revs: BTreeSet<LogIndex> = linked.take(LISTED_MAX).collect();
        if revs.len() < LISTED_MAX {
            let (unlinked, next) = self.unlinked(&kept, LISTED_MAX - revs.len());
            revs.extend(unlinked);
            kept.next = next;
        }
        let ended = self.end_for_provider(entry, &kept, revs);
        if self
            .indexes
            .providers
            .linked(&kept.logout, kept.index)
            .next()
            .is_some()
        {
            kept.next.get_or_insert(kept.index);
        }
        self.indexes.providers.put_logout(&kept);
        self.tables.logouts.put(kept, &mut self.ledger);
        ended
    }

    /// Examines at most `max` of the user's sessions. Returns those to revoke, and where to resume.
    fn unlinked(&self, kept: &KeptLogout, max: usize) -> (Vec<LogIndex>, Option<LogIndex>) {
        let Some((unlinked, from)) = kept.logout.unlinked.as_ref().zip(kept.next) else {
            return (Vec::new(), None);
        };
        let user = UserHash::for_user(Some(&unlinked.user_id));
        let revs = self.indexes.active_revs(user, from);
        let mut revs = revs.take_while(|rev| *rev < kept.index);
        let is_meant = |session: Arc<Session>| {
            session.client_id == unlinked.application
                && session.started_at <= unlinked.started_by
                && self.link(session.rev).is_none()
        };
        let visited = revs.by_ref().take(max);
        let meant = visited.filter(|rev| self.session_by_rev(*rev).is_some_and(is_meant));
        (meant.collect(), revs.next())
    }

    /// Revokes the given sessions. Any that have already ended are finalized instead, which also
    /// removes their links.
    fn end_for_provider(
        &mut self,
        entry: Entry,
        kept: &KeptLogout,
        revs: BTreeSet<LogIndex>,
    ) -> u64 {
        let mut active = Vec::new();
        for rev in revs {
            if !self.finalize_one(entry, rev) {
                active.extend(self.session_by_rev(rev));
            }
        }
        let reason = || Some(kept.logout.reason.clone());
        let reported = active.iter().filter_map(|it| of_session(it, reason()));
        self.tell_revoked(entry, reported.collect());
        for session in &active {
            let ending = Ending {
                at: entry.at,
                index: entry.index,
                cause: Cause::Revoked(kept.revoked()),
            };
            self.end(session, ending);
        }
        active.len() as u64
    }

    pub(super) fn forget_logouts(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut forgotten = 0;
        while forgotten < max as u64
            && let Some(index) = self.old_logout(now)
        {
            self.forget_logout(index);
            forgotten += 1;
        }
        forgotten
    }

    pub(super) fn forget_logout(&mut self, index: LogIndex) {
        if let Some(kept) = self.tables.logouts.remove(index, &mut self.ledger) {
            self.indexes.providers.remove_logout(&kept);
        }
    }
}
