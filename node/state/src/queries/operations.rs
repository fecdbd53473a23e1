//! Finds the sessions that a selection matches, and the operations that select a session.

use crate::capacity::share::Share;
use crate::index::live_sessions::UserHash;
use crate::index::operations::Label;
use crate::limits::REVOCATION_HEADROOM_PER_SESSION;
use crate::rows::OperationRecord;
use crate::{REQUEST_DURATION_MAX_MS, REVOCATIONS_MAX, State};
use curfew_model::command::{
    Action, LISTED_SESSIONS_MAX, Reach, Rejection, Selection, Selector, UserSelector,
};
use curfew_model::domain::{
    CLAIMS_MAX_BYTES, LogIndex, Session, SessionStatus, Subject, Timestamp, merge_patch,
    to_canonical_string,
};
use curfew_model::paging::page_size;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of sessions or operations that one call reads, because it blocks writers.
pub(super) const SCAN_MAX: usize = 2_000;
/// Other writes wait while a batch is applied, so batches have this size unless they are behind schedule.
const BATCH_MIN: u64 = 50;
/// The schedule of an operation.
const SESSIONS_PER_MS: u64 = 5;

/// Some of the selected sessions, oldest first, and the `rev` from which to look for more.
pub(crate) type SelectedPage = (Vec<Arc<Session>>, Option<LogIndex>);

/// What a selection looks at in a session, which may not exist yet.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) user_id: Option<&'a str>,
    pub(crate) tags: &'a [String],
    pub(crate) provider: Option<Subject>,
    pub(crate) application: &'a str,
    /// `None` for a login, which counts as issued when its request began.
    pub(crate) started_at: Option<Timestamp>,
}

impl Candidate<'_> {
    pub(super) fn labels(self) -> impl Iterator<Item = Label> {
        let texts = (self.user_id.into_iter()).chain(self.tags.iter().map(String::as_str));
        (texts.map(Label::from_text))
            .chain(self.provider.map(Label::from_provider))
            .chain(self.user_id.map(|_| Label::EVERY_LOGIN))
    }
}

impl State {
    /// Returns up to `limit` active sessions with a `rev` in `revs`. A page can be short although
    /// more sessions follow.
    pub fn select_sessions(
        &self,
        selection: &Selection,
        revs: Range<LogIndex>,
        limit: usize,
        now: Timestamp,
    ) -> SelectedPage {
        let candidates: Box<dyn Iterator<Item = LogIndex>> = match selection.user_id.as_deref() {
            user @ Some(_) => Box::new(
                self.indexes
                    .active_revs(UserHash::for_user(user), revs.start),
            ),
            None => {
                let keys = Label::from_selection(selection).keys_from(revs.start);
                Box::new(self.indexes.by_label.range(keys).map(|((_, rev), ())| *rev))
            }
        };
        let mut sessions = Vec::new();
        for (scanned, rev) in candidates.take_while(|rev| *rev < revs.end).enumerate() {
            let selected = self.session_by_rev(rev).filter(|session| {
                self.selects(selection, session)
                    && self.session_status(session, now) == SessionStatus::Active
            });
            if scanned == SCAN_MAX || selected.is_some() && sessions.len() == limit {
                return (sessions, Some(rev));
            }
            sessions.extend(selected);
        }
        (sessions, None)
    }

    /// Whether the selection matches this session, regardless of its status.
    pub fn selects(&self, selection: &Selection, session: &Session) -> bool {
        selection.except_session_id != Some(session.id)
            && (session.login())
                .is_none_or(|login| self.excepted_login(selection) != Some(login.key))
            && self.matches_candidate(selection, self.candidate(session))
    }

    /// Whether the selection can match sessions of this application.
    pub fn selects_application(&self, selection: &Selection, application: &str) -> bool {
        let shares_users = |name: &str| self.in_same_user_group(name, application);
        let is_within_reach = match &selection.reach {
            Reach::All => true,
            Reach::Application(name) => name == application,
            Reach::UserGroup(name) => shares_users(name),
        };
        is_within_reach && selection.application.as_deref().is_none_or(shares_users)
    }

    pub(crate) fn candidate<'a>(&self, session: &'a Session) -> Candidate<'a> {
        Candidate {
            user_id: session.user_id.as_deref(),
            tags: &session.tags,
            provider: self.link(session.rev).map(|link| link.client),
            application: &session.client_id,
            started_at: Some(session.logged_in_at()),
        }
    }

    /// Ignores the selection's exception.
    pub(crate) fn matches_candidate(
        &self,
        selection: &Selection,
        candidate: Candidate<'_>,
    ) -> bool {
        (selection.user_id.as_deref()).is_none_or(|user| candidate.user_id == Some(user))
            && (selection.tag.as_ref()).is_none_or(|tag| candidate.tags.contains(tag))
            && (selection.provider).is_none_or(|provider| candidate.provider == Some(provider))
            && (selection.issued_before).is_none_or(|time| candidate.started_at < Some(time))
            && self.selects_application(selection, candidate.application)
    }

    /// Returns the user if a single cutoff can revoke the selection. A cutoff applies to JWTs in every
    /// application, and above [`LISTED_SESSIONS_MAX`] sessions, the feed can't hide the user from the
    /// other applications.
    pub fn as_user_cutoff(&self, selection: &Selection, now: Timestamp) -> Option<UserSelector> {
        let user = UserSelector {
            user_id: selection.whole_user()?.to_owned(),
            except_session_id: selection.except_session_id,
        };
        let count = || self.count_revocable(&Selector::User(user.clone()), now);
        let fits = selection.reach == Reach::All
            && selection.application.is_none()
            && selection.issued_before.is_none()
            && self.excepted_login(selection).is_none()
            && (!self.has_applications() || count() <= page_size(LISTED_SESSIONS_MAX) as u64);
        fits.then_some(user)
    }

    /// Returns the operation that started at this log index, while it is retained.
    pub fn operation(&self, index: LogIndex) -> Option<&Arc<OperationRecord>> {
        self.tables.operations.get(index)
    }

    /// Returns the index of an unfinished operation that isn't paused.
    pub fn operation_to_continue(&self, now: Timestamp) -> Option<LogIndex> {
        let unfinished = self.indexes.operations.unfinished.iter();
        // Different operations get a turn, so that a paused one doesn't block the others.
        let turn = (now.unix_seconds() as usize).checked_rem(unfinished.len())?;
        let record = self.operation(unfinished.map(|(_, index)| *index).nth(turn)?)?;
        self.next_batch(record, now).ok().map(|_| record.index)
    }

    /// Returns the operation's next sessions. Fails if their revocations would leave too little room
    /// for ordinary logouts.
    pub(crate) fn next_batch(
        &self,
        record: &OperationRecord,
        now: Timestamp,
    ) -> Result<SelectedPage, Rejection> {
        let revs = record.resume_from..record.index;
        let scheduled = now.ms_since(record.at).saturating_mul(SESSIONS_PER_MS);
        let due = scheduled.saturating_sub(record.totals.sessions());
        // A large first batch makes most operations atomic.
        let size = match record.resume_from {
            0 => LISTED_SESSIONS_MAX,
            _ => due.clamp(BATCH_MIN, LISTED_SESSIONS_MAX as u64) as usize,
        };
        let page = self.select_sessions(&record.selection, revs, page_size(size), now);
        if let Some((first, others)) = page.0.split_first() {
            let headroom = others.len() * REVOCATION_HEADROOM_PER_SESSION;
            self.check_revocation_limit(REVOCATIONS_MAX - headroom)?;
            let share = match record.action {
                Action::Revoke(_) => Share::Logout,
                Action::Change(_) => Share::Normal,
            };
            self.check_revocation_share(&first.client_id, share)?;
        }
        Ok(page)
    }

    /// Returns the unfinished operations that have yet to handle this session, in log order. A session
    /// that started or changed after an operation is not its concern.
    pub(crate) fn pending_operations(&self, session: &Session) -> BTreeSet<LogIndex> {
        let unfinished = &self.indexes.operations.unfinished;
        if unfinished.is_empty() {
            return BTreeSet::new();
        }
        let from = session.rev.max(session.changed_at) + 1;
        (self.candidate(session).labels())
            .flat_map(|label| unfinished.range(label.keys_from(from)))
            .filter_map(|(_, index)| self.operation(*index))
            .filter(|record| self.selects(&record.selection, session))
            .map(|record| record.index)
            .collect()
    }

    /// Applies a merge patch to a session's claims. Returns `None` if that would make them too large.
    pub(crate) fn merge_claims(
        &self,
        attributes: &str,
        claims: &str,
        patch: &str,
    ) -> Option<String> {
        let mut merged = serde_json::from_str(claims).unwrap_or_default();
        merge_patch(&mut merged, serde_json::from_str(patch).unwrap_or_default());
        let merged = to_canonical_string(&merged);
        let fits = merged.len() <= CLAIMS_MAX_BYTES
            && Session::data_bytes_of(attributes, &merged) <= self.policy().session_data_max_bytes;
        (fits || merged.len() <= claims.len()).then_some(merged)
    }

    /// Whether the session's claims stay within their limits if this merge patch is applied.
    pub fn can_merge_claims(&self, session: &Session, patch: &str) -> bool {
        // Most sessions are far below the limits, so their claims need not be parsed.
        let bytes_max = session.attributes.len() + session.claims.len() + patch.len();
        bytes_max as u64 <= (self.policy().session_data_max_bytes).min(CLAIMS_MAX_BYTES as u64)
            || (self.merge_claims(&session.attributes, &session.claims, patch)).is_some()
    }

    pub(crate) fn oldest_finished_operation(&self) -> Option<(LogIndex, Timestamp)> {
        let mut records = self.tables.operations.values();
        records.find_map(|record| record.finished.map(|(_, at)| (record.index, at)))
    }

    /// Returns an operation that no request can overlap anymore.
    pub(crate) fn prunable_operation(&self, now: Timestamp) -> Option<LogIndex> {
        let (index, finished_at) = self.oldest_finished_operation()?;
        let retention_ms = match self.tables.logins.len() {
            0 => REQUEST_DURATION_MAX_MS,
            _ => self.login_retention_ms(),
        };
        (now.ms_since(finished_at) > retention_ms || finished_at > now).then_some(index)
    }

    /// Returns the retained operations that began at the index `from` or later and match the login.
    pub(crate) fn operations_on<'a>(
        &'a self,
        login: Candidate<'a>,
        from: LogIndex,
    ) -> impl Iterator<Item = &'a Arc<OperationRecord>> {
        let retained = &self.indexes.operations.retained;
        (login.labels())
            .flat_map(move |label| retained.range(label.keys_from(from)).rev().take(SCAN_MAX))
            .filter_map(|(_, index)| self.operation(*index))
            .filter(move |record| self.matches_candidate(&record.selection, login))
    }
}
