//! Counts user sessions and anonymous sessions separately, without iterating over them.

use crate::State;
use curfew_model::domain::Session;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Census {
    /// The number of sessions, including anonymous ones.
    pub sessions: u64,
    pub visitors: u64,
}

impl Census {
    #[must_use]
    pub fn with_user(self) -> u64 {
        self.sessions.saturating_sub(self.visitors)
    }
}

/// Formats as `7`, or `7 (2 with a user, 5 anonymous)` if any are anonymous.
impl fmt::Display for Census {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.sessions)?;
        if self.visitors > 0 {
            let (users, visitors) = (self.with_user(), self.visitors);
            write!(out, " ({users} with a user, {visitors} anonymous)")?;
        }
        Ok(())
    }
}

/// Session counts by `client_id`, including tombstones.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct RecordsByApplication(BTreeMap<String, Census>);

impl RecordsByApplication {
    pub(crate) fn add(&mut self, session: &Session) {
        let one = Census {
            sessions: 1,
            visitors: session.user_id.is_none().into(),
        };
        if let Some(census) = self.0.get_mut(&session.client_id) {
            census.sessions += one.sessions;
            census.visitors += one.visitors;
        } else {
            self.0.insert(session.client_id.clone(), one);
        }
    }

    pub(crate) fn remove(&mut self, session: &Session) {
        let census = (self.0.get_mut(&session.client_id)).expect("each record is counted");
        census.sessions = census.sessions.strict_sub(1);
        census.visitors = census.visitors.strict_sub(session.user_id.is_none().into());
        if census.sessions == 0 {
            self.0.remove(&session.client_id);
        }
    }

    pub(crate) fn change(&mut self, old: &Session, new: &Session) {
        if old.user_id.is_none() != new.user_id.is_none() || old.client_id != new.client_id {
            self.add(new);
            self.remove(old);
        }
    }
}

impl State {
    #[must_use]
    pub fn active_census(&self) -> Census {
        Census {
            sessions: self.active_sessions(),
            visitors: self.indexes.active_visitors(),
        }
    }

    /// Counts an application's sessions, including tombstones.
    #[must_use]
    pub fn records_of_application(&self, name: &str) -> Census {
        let census = self.indexes.records.0.get(name);
        census.copied().unwrap_or_default()
    }
}
