//! Groups sessions by application, so that one application's sessions can be counted and listed
//! without reading the others.

use super::session_bitmap::SessionBitmap;
use curfew_model::domain::{LogIndex, Session};
use std::collections::BTreeMap;
use std::ops::Range;

/// One application's sessions. Each is in exactly one of the sets. A session is *live* until its
/// record is marked as ended.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct SessionSets {
    with_user: SessionBitmap,
    anonymous: SessionBitmap,
    ended: SessionBitmap,
}

impl SessionSets {
    fn set_for(&mut self, session: &Session) -> &mut SessionBitmap {
        match (&session.ended, &session.user_id) {
            (Some(_), _) => &mut self.ended,
            (None, Some(_)) => &mut self.with_user,
            (None, None) => &mut self.anonymous,
        }
    }

    pub(crate) fn is_live(&self, rev: LogIndex) -> bool {
        self.with_user.contains(rev) || self.anonymous.contains(rev)
    }

    pub(crate) fn count_live(&self, revs: Range<LogIndex>) -> u64 {
        self.with_user.count_range(revs.start, revs.end) + self.count_live_anonymous(revs)
    }

    pub(crate) fn count_live_anonymous(&self, revs: Range<LogIndex>) -> u64 {
        self.anonymous.count_range(revs.start, revs.end)
    }

    /// Returns the live sessions in `revs`, oldest first.
    pub(crate) fn live(&self, revs: Range<LogIndex>) -> impl Iterator<Item = LogIndex> {
        merge(
            self.with_user.range(revs.start, revs.end),
            self.anonymous.range(revs.start, revs.end),
        )
    }
}

fn merge(
    left: impl Iterator<Item = LogIndex>,
    right: impl Iterator<Item = LogIndex>,
) -> impl Iterator<Item = LogIndex> {
    let mut left = left.peekable();
    let mut right = right.peekable();
    std::iter::from_fn(move || {
        left.next_if(|rev| right.peek().is_none_or(|other| rev < other))
            .or_else(|| right.next())
    })
}

/// The sessions of each `client_id`.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct ApplicationSessions {
    by_name: BTreeMap<String, SessionSets>,
    empty: SessionSets,
}

impl ApplicationSessions {
    pub(crate) fn get(&self, name: &str) -> &SessionSets {
        self.by_name.get(name).unwrap_or(&self.empty)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    pub(crate) fn add(&mut self, session: &Session) {
        let sets = match self.by_name.get_mut(&session.client_id) {
            Some(sets) => sets,
            None => self.by_name.entry(session.client_id.clone()).or_default(),
        };
        sets.set_for(session).insert(session.rev);
    }

    pub(crate) fn remove(&mut self, session: &Session) {
        let sets = self.by_name.get_mut(&session.client_id);
        let sets = sets.expect("every session is indexed");
        sets.set_for(session).remove(session.rev);
        if *sets == self.empty {
            self.by_name.remove(&session.client_id);
        }
    }

    pub(crate) fn update(&mut self, old: &Session, new: &Session) {
        let kind = |session: &Session| (session.ended.is_some(), session.user_id.is_some());
        if kind(old) != kind(new) {
            self.remove(old);
            self.add(new);
        }
    }
}
