//! Orders the logins, logouts, and data writes of one browser. A browser keeps whichever cookie
//! arrives last, so only the log can tell which of its sessions are current.

use crate::State;
use crate::apply::Entry;
use crate::apply::deduplication::CommandResult;
use crate::collections::prefix_index::key_prefix;
use crate::limits::{REPEATED_LOGINS_MAX, RETIRED_BROWSERS_MAX};
use crate::rows::RetiredBrowsers;
use curfew_model::command::{BrowserLogout, DroppedItem, Event, Rejection, Start};
use curfew_model::domain::{
    Blob, BrowserHash, LogIndex, RevocationDetails, Session, SessionStatus, Timestamp,
};
use curfew_model::paging::page_size;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How long a browser's request or its response may be in transit.
const TRANSIT_MS: u64 = 60_000;

/// What a login takes from its browser.
pub(super) struct BrowserLogin {
    /// The sessions that end, in addition to those that the request presents.
    pub(super) replaced: Vec<Arc<Session>>,
    pub(super) data: Option<Blob>,
}

/// Whether the response to a login or a step-up may still be in transit.
fn is_recent_login(session: &Session, now: Timestamp) -> bool {
    let at = session.started_at.max(session.authenticated_at());
    session.user_id.is_some() && now.ms_since(at) < TRANSIT_MS
}

impl RetiredBrowsers {
    /// After a clock recovery, `at` can be in the future.
    fn is_in_effect(&self, now: Timestamp) -> bool {
        (self.at..self.at.plus_ms(TRANSIT_MS)).contains(&now)
    }
}

impl State {
    /// Returns a browser's active sessions, newest first.
    fn browser_sessions(
        &self,
        browser: BrowserHash,
        now: Timestamp,
    ) -> impl Iterator<Item = Arc<Session>> {
        let prefix = key_prefix(&browser.0);
        let candidates = (prefix, 0)..=(prefix, LogIndex::MAX);
        let revs = self.indexes.by_browser.range(candidates).rev();
        revs.filter_map(|(_, rev)| self.session_by_rev(*rev))
            .filter(move |session| {
                session.browser == Some(browser)
                    && self.session_status(session, now) == SessionStatus::Active
            })
    }

    /// Returns the only session that a browser ID can reach by itself.
    pub fn anonymous_session(&self, browser: BrowserHash, now: Timestamp) -> Option<Arc<Session>> {
        self.browser_sessions(browser, now)
            .find(|session| session.user_id.is_none())
    }

    /// Checks that the browser's ID can be used for a login or a write.
    pub fn check_browser(&self, browser: BrowserHash, now: Timestamp) -> Result<(), Rejection> {
        let logouts = (browser, 0)..=(browser, LogIndex::MAX);
        let latest = self.indexes.retired_browsers.range(logouts).next_back();
        match latest.and_then(|(_, index)| self.tables.retired_browsers.get(*index)) {
            Some(row) if row.is_in_effect(now) => Err(Rejection::BrowserLoggedOut),
            _ => Ok(()),
        }
    }

    /// Checks that a session can start in its browser. For a login, also decides what it replaces.
    /// `previous` and `anonymous` are the active sessions whose tokens the request presents.
    pub(super) fn enter_browser(
        &self,
        entry: Entry,
        start: &Start,
        previous: Option<&Arc<Session>>,
        anonymous: Option<&Arc<Session>>,
    ) -> Result<Option<BrowserLogin>, Rejection> {
        let Some(browser) = start.browser else {
            return Ok(None);
        };
        self.check_browser(browser, entry.at)?;
        let (logins, visits): (Vec<_>, Vec<_>) = self
            .browser_sessions(browser, entry.at)
            .partition(|session| session.user_id.is_some());
        let is_recent = |login: &Arc<Session>| is_recent_login(login, entry.at);
        match &start.user_id {
            None if !visits.is_empty() => return Err(Rejection::AlreadyInUse),
            None if logins.iter().any(is_recent) => return Err(Rejection::BrowserLoggedIn),
            None => return Ok(None),
            Some(_) if start.actor.is_some() => return Ok(None),
            Some(_) => {}
        }
        // A token from before a step-up may revoke its session, but must not reveal the data.
        let token = start.previous_login.as_ref().map(|request| request.token);
        let presented = previous.filter(|session| Some(session.token) == token);
        let is_repeated = |login: &&Arc<Session>| {
            presented.is_none() && login.user_id == start.user_id && is_recent(login)
        };
        let repeated: Vec<_> = logins.iter().filter(is_repeated).collect();
        let login = repeated.first().copied().or(logins.first());
        let source = presented
            .or(anonymous)
            .or(visits.first())
            .or(login.filter(|login| has_all_factors(start, login)))
            .filter(|source| may_inherit(start, source));
        let inherited = source.and_then(|source| self.session_data(source.rev));

        let kept = repeated.into_iter().take(REPEATED_LOGINS_MAX);
        let skipped: BTreeSet<_> = kept
            .chain(previous)
            .chain(anonymous)
            .map(|session| session.rev)
            .collect();
        let others = logins.iter().chain(&visits);
        let replaced: Vec<_> = others
            .filter(|session| !skipped.contains(&session.rev))
            .cloned()
            .collect();
        if start.restrictions.cannot_revoke
            && replaced.iter().any(|session| session.user_id.is_some())
        {
            return Err(Rejection::EvictionDenied);
        }
        Ok(Some(BrowserLogin {
            replaced,
            data: start.data.clone().or(inherited.map(|row| row.data)),
        }))
    }

    /// Returns the browsers whose IDs a logout retires, and the active sessions that it revokes.
    pub(crate) fn select_for_logout(
        &self,
        logout: &BrowserLogout,
        now: Timestamp,
    ) -> (BTreeSet<BrowserHash>, Vec<LogIndex>) {
        let presented = (logout.session_id.and_then(|id| self.session(&id)))
            .or_else(|| self.session_to_revoke(&logout.token?))
            .filter(|session| self.session_status(session, now) == SessionStatus::Active);
        let mut browsers = BTreeSet::from([logout.browser]);
        browsers.extend(presented.as_ref().and_then(|session| session.browser));
        let others = browsers
            .iter()
            .flat_map(|browser| self.browser_sessions(*browser, now));
        let revs: BTreeSet<_> = others.chain(presented).map(|session| session.rev).collect();
        (browsers, revs.into_iter().collect())
    }

    pub(super) fn log_out_browser(
        &mut self,
        entry: Entry,
        logout: &BrowserLogout,
        revoked: RevocationDetails,
    ) -> Result<CommandResult, Rejection> {
        let (browsers, revs) = self.select_for_logout(logout, entry.at);
        let result = self.revoke_listed(entry, &revs, revoked)?;
        self.prune_retired_browsers(entry.at, 2);
        if self.tables.retired_browsers.len() >= page_size(RETIRED_BROWSERS_MAX) {
            self.remove_oldest_retired_browsers();
            self.ledger
                .emit(Event::DroppedAtLogout(DroppedItem::RetiredBrowser));
        }
        let row = RetiredBrowsers {
            index: entry.index,
            at: entry.at,
            browsers: browsers.into_iter().collect(),
        };
        self.indexes.retired_browsers.extend(row.index_keys());
        self.tables.retired_browsers.put(row, &mut self.ledger);
        Ok(result)
    }

    /// Deletes up to `max` rows that no longer have an effect. Returns the number deleted.
    pub(super) fn prune_retired_browsers(&mut self, now: Timestamp, max: usize) -> u64 {
        let rows = self.tables.retired_browsers.values().take(max);
        let count = rows.take_while(|row| !row.is_in_effect(now)).count();
        (0..count).for_each(|_| self.remove_oldest_retired_browsers());
        count as u64
    }

    fn remove_oldest_retired_browsers(&mut self) {
        if let Some(row) = self.tables.retired_browsers.first().cloned() {
            self.tables
                .retired_browsers
                .remove(row.index, &mut self.ledger);
            for key in row.index_keys() {
                self.indexes.retired_browsers.remove(&key);
            }
        }
    }
}

/// Whether the login may receive the data of this session.
pub(super) fn may_inherit(start: &Start, source: &Session) -> bool {
    source.client_id == start.client_id
        && source.actor.is_none()
        && (source.user_id.is_none() || source.user_id == start.user_id)
}

/// Whether the new login has verified every method that the earlier one has.
fn has_all_factors(start: &Start, earlier: &Session) -> bool {
    let is_verified = |method| start.factors.iter().any(|factor| factor.method == method);
    earlier
        .factors
        .iter()
        .all(|factor| is_verified(factor.method.as_str()))
}
