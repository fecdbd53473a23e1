//! Rules for writes that are based on an earlier read: a late save must be dropped, and a
//! transaction must fail if its watched key has changed.

use crate::history::{Call, History, Request, Response, RevokeScope, StoredKey};
use crate::report::Report;
use crate::rules::*;
use crate::values::may_remove;
use std::collections::BTreeSet;

/// Checks that a save never restores a session that ended after the caller read it, unless the login
/// has only changed its key, and that only such late saves are dropped.
pub(crate) fn check_late_saves(history: &History, report: &mut Report) {
    let writes = possibly_applied_writes(history);
    let observed_saves = history.calls.iter().filter_map(|call| match call.response {
        Response::Value(save) => save,
        _ => None,
    });
    let observed_saves: BTreeSet<_> = observed_saves.collect();
    for (number, read) in &history.probes.save_reads {
        let save = &history.calls[*number];
        let (Request::Save(key) | Request::Move(_, key)) = save.request else {
            continue;
        };
        let may_be_stored = may_have_changed_key(key, read.index, save, &writes);
        let key = Key::Stored(key);
        let version = match (save.request, save.response) {
            (Request::Save(_), Response::Applied { count, .. }) => Some(count),
            _ => None,
        };
        if version == Some(0) {
            let has_cause = key.may_be_cleared_between(read.index, save, &writes, history);
            report.require(has_cause, SAVE_DROPPED_WITHOUT_CAUSE, &[save]);
        }
        if read.was_present
            && !may_be_stored
            && (key.is_set_by(save) || observed_saves.contains(number))
        {
            match writes_between(read.index, save, &writes).find(|write| key.is_cleared_by(write)) {
                Some(removal) => report.require(false, LATE_SAVE_APPLIED, &[removal, save]),
                // Version 1 starts a new session, so the one that the caller read must have ended.
                None => report.require(version != Some(1), LATE_SAVE_APPLIED, &[save]),
            }
        }
    }
}

/// Returns whether the application may have deleted the key before any revocation, and then logged its
/// user in again, between the entry `read` and `save`.
fn may_have_changed_key(key: StoredKey, read: u64, save: &Call, writes: &[&Call]) -> bool {
    let is_in = |write: &Call, after: u64, before: Option<u64>| {
        let is_between = |index| after < index && before.is_none_or(|before| index < before);
        !std::ptr::eq(write, save) && write.index().is_none_or(is_between)
    };
    let revoked_at = writes_between(read, save, writes)
        .filter(|write| {
            matches!(write.request, Request::Revoke(_)) && Key::Stored(key).is_cleared_by(write)
        })
        .filter_map(Call::index)
        .min();
    let deleted_at = (writes.iter())
        .filter(|write| matches!(write.request, Request::Remove(from) | Request::Move(from, _) if from == key))
        .filter(|write| is_in(write, read, revoked_at.or(save.index())))
        .map(|write| write.index().unwrap_or(read + 1))
        .min();
    let is_login = |write: &Call| match write.request {
        Request::Save(to) | Request::Move(_, to) => to.user == key.user,
        Request::Start(session) => session.user == Some(key.user),
        _ => false,
    };
    deleted_at.is_some_and(|deleted_at| {
        (writes.iter()).any(|write| is_login(write) && is_in(write, deleted_at - 1, save.index()))
    })
}

/// Checks that transactions fail if their watched key changed. An absent key has no version, so
/// setting and then clearing it is not a change.
pub(crate) fn check_transactions(history: &History, report: &mut Report) {
    let writes = possibly_applied_writes(history);
    for (number, read) in &history.probes.watches {
        let transaction = &history.calls[*number];
        let key = match transaction.request {
            Request::Move(from, _) => Key::Stored(from),
            Request::Unlock => Key::Lock,
            _ => continue,
        };
        let stays_set = |index| !key.may_be_cleared_between(index, transaction, &writes, history);
        let conflict = writes_between(read.index, transaction, &writes).find(|write| {
            if read.was_present {
                key.is_set_by(write) || key.is_cleared_by(write)
            } else {
                key.is_set_by(write) && write.index().is_some_and(stays_set)
            }
        });
        if let Some(conflict) = conflict {
            report.require(false, CONFLICT_IGNORED, &[transaction, conflict]);
        }
    }
}

#[derive(Clone, Copy)]
enum Key {
    Stored(StoredKey),
    Lock,
}

impl Key {
    /// Returns whether `write` definitely stored a value under this key.
    fn is_set_by(self, write: &Call) -> bool {
        let request = match self {
            Self::Stored(key) => Request::Save(key),
            Self::Lock => Request::Lock,
        };
        write.request == request && matches!(write.response, Response::Applied { count: 1.., .. })
    }

    /// Returns whether `write` definitely cleared this key. Cutoffs are excluded because the
    /// session may be newer than the cutoff.
    fn is_cleared_by(self, write: &Call) -> bool {
        let is_cutoff = matches!(write.request, Request::Revoke(RevokeScope::Before(_)));
        self.may_be_cleared_by(write) && write.is_acknowledged() && !is_cutoff
    }

    fn may_be_cleared_by(self, write: &Call) -> bool {
        match self {
            Self::Stored(key) => may_remove(write, key),
            Self::Lock => write.request == Request::Unlock,
        }
    }

    /// Returns whether the key may have been cleared after log entry `index` and before `last`.
    fn may_be_cleared_between(
        self,
        index: u64,
        last: &Call,
        writes: &[&Call],
        history: &History,
    ) -> bool {
        let unindexed_writes = writes
            .iter()
            .copied()
            .filter(|write| write.index().is_none() && write.started_at <= last.ended_at);
        let mut candidates = writes_between(index, last, writes).chain(unindexed_writes);
        let may_be_evicted = history.allows_eviction && matches!(self, Self::Stored(_));
        may_be_evicted || candidates.any(|write| self.may_be_cleared_by(write))
    }
}

fn possibly_applied_writes(history: &History) -> Vec<&Call> {
    let writes = history.calls.iter().filter(|call| call.request.is_write());
    writes.filter(|write| write.may_be_applied()).collect()
}

/// Returns the writes known to be after `index` and before `last` in the log.
fn writes_between<'a>(
    index: u64,
    last: &Call,
    writes: &[&'a Call],
) -> impl Iterator<Item = &'a Call> {
    let writes = writes.iter().copied();
    writes.filter(move |write| Some(index) < write.index() && write.index() < last.index())
}
