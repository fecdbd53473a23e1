//! Counts user sessions and anonymous sessions separately, without iterating over them.

use crate::State;
use curfew_model::domain::Session;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SessionTotals {
    /// The number of sessions, including anonymous ones.
    pub sessions: u64,
    pub anonymous: u64,
}

impl SessionTotals {
    pub fn user_sessions(self) -> u64 {
        self.sessions.saturating_sub(self.anonymous)
    }
}

/// Formats as `7`, or `7 (2 with a user, 5 anonymous)` if any are anonymous.
impl fmt::Display for SessionTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.sessions)?;
        if self.anonymous > 0 {
            let users = self.user_sessions();
            let anonymous = self.anonymous;
            write!(f, " ({users} with a user, {anonymous} anonymous)")?;
        }
        Ok(())
    }
}

/// Session counts by `client_id`, including tombstones.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct TotalsByApplication(BTreeMap<String, SessionTotals>);

impl TotalsByApplication {
    pub(crate) fn application_names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn contains(&self, application: &str) -> bool {
        self.0.contains_key(application)
    }

    pub(crate) fn add(&mut self, session: &Session) {
        let delta = SessionTotals {
            sessions: 1,
            anonymous: session.user_id.is_none().into(),
        };
        if let Some(totals) = self.0.get_mut(&session.client_id) {
            totals.sessions += delta.sessions;
            totals.anonymous += delta.anonymous;
        } else {
            self.0.insert(session.client_id.clone(), delta);
        }
    }

    pub(crate) fn remove(&mut self, session: &Session) {
        let totals = (self.0.get_mut(&session.client_id)).expect("each record is counted");
        totals.sessions = totals.sessions.strict_sub(1);
        totals.anonymous = totals
            .anonymous
            .strict_sub(session.user_id.is_none().into());
        if totals.sessions == 0 {
            self.0.remove(&session.client_id);
        }
    }

    pub(crate) fn update(&mut self, old: &Session, new: &Session) {
        if old.user_id.is_none() != new.user_id.is_none() || old.client_id != new.client_id {
            self.add(new);
            self.remove(old);
        }
    }
}

impl State {
    pub fn active_session_totals(&self) -> SessionTotals {
        SessionTotals {
            sessions: self.active_session_count(),
            anonymous: self.indexes.count_active_anonymous(),
        }
    }

    /// Counts an application's sessions, including tombstones.
    pub fn application_session_totals(&self, name: &str) -> SessionTotals {
        let totals = self.indexes.records.0.get(name);
        totals.copied().unwrap_or_default()
    }
}
