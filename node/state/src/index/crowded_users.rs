//! Indexes the live sessions of users who have very many, by application. A login in one application
//! can then skip the user's sessions in all the others. Ordinary users need no memory here.

use super::live_sessions::{UserHash, UserIndex};
use crate::collections::application_sessions::ApplicationSessions;
use curfew_model::domain::{LogIndex, Session};
use std::collections::{BTreeMap, BTreeSet};

/// A user with more live sessions than this is indexed.
const ORDINARY_MAX: usize = if cfg!(test) { 2 } else { 64 };

type RevsByApplication = BTreeMap<String, BTreeSet<LogIndex>>;

#[derive(Clone, Default, PartialEq)]
pub(crate) struct CrowdedUsers(BTreeMap<UserHash, RevsByApplication>);

impl CrowdedUsers {
    pub(crate) fn build(users: &UserIndex, applications: &ApplicationSessions) -> Self {
        let anonymous = UserHash::for_user(None);
        let crowded = users.with_more_than(ORDINARY_MAX);
        let crowded = crowded.filter(|user| *user != anonymous);
        let grouped = crowded.map(|user| (user, group(user, users, applications)));
        Self(grouped.collect())
    }

    /// Call this after a session has become live or stopped being live for its user, once the other
    /// two indexes show that.
    pub(crate) fn update(
        &mut self,
        session: &Session,
        users: &UserIndex,
        applications: &ApplicationSessions,
    ) {
        let Some(user) = session.user_id.as_deref() else {
            return;
        };
        let user = UserHash::for_user(Some(user));
        if users.live_revs(user, 0).nth(ORDINARY_MAX).is_none() {
            self.0.remove(&user);
            return;
        }
        let groups = (self.0.entry(user)).or_insert_with(|| group(user, users, applications));
        let revs = groups.entry(session.client_id.clone()).or_default();
        if users.live_revs(user, session.rev).next() == Some(session.rev) {
            revs.insert(session.rev);
        } else {
            revs.remove(&session.rev);
        }
        if revs.is_empty() {
            groups.remove(&session.client_id);
        }
    }

    /// Returns the user's live sessions in the matching applications, oldest first, or `None` for an
    /// ordinary user.
    pub(crate) fn live_revs(
        &self,
        user: UserHash,
        matches: impl Fn(&str) -> bool,
    ) -> Option<impl Iterator<Item = LogIndex>> {
        let groups = self.0.get(&user)?.iter().filter(|(name, _)| matches(name));
        let mut groups: Vec<_> = groups.map(|(_, revs)| revs.iter().peekable()).collect();
        Some(std::iter::from_fn(move || {
            let heads = (groups.iter_mut()).filter_map(|revs| Some((**revs.peek()?, revs)));
            heads.min_by_key(|(rev, _)| *rev)?.1.next().copied()
        }))
    }
}

fn group(
    user: UserHash,
    users: &UserIndex,
    applications: &ApplicationSessions,
) -> RevsByApplication {
    let mut groups = RevsByApplication::new();
    for rev in users.live_revs(user, 0) {
        let mut names = applications.names();
        let name = names.find(|name| applications.get(name).is_live(rev));
        let name = name.expect("a live session has an application");
        groups.entry(name.to_owned()).or_default().insert(rev);
    }
    groups
}
