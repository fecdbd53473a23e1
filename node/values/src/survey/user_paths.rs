//! Chooses the user paths to propose. A proposal must not find a user in an anonymous session.

use std::collections::{BTreeMap, BTreeSet};

use super::candidates::UserCandidate;
use super::common_fields::UserRank;
use super::key_groups::KeySample;
use crate::{check_path, looks_encrypted};

pub(super) struct UserProposal<'s> {
    pub(super) path: &'s str,
    /// The path with its condition, if it needs one.
    pub(super) setting: String,
    rank: UserRank,
    logins: usize,
    /// Whether this is the best candidate in at least one session.
    is_needed: bool,
}

/// Returns the best path first, followed by the paths that other sessions use instead.
pub(super) fn propose<'s>(sessions: impl Iterator<Item = &'s KeySample>) -> Vec<UserProposal<'s>> {
    let mut by_path = BTreeMap::<_, Vec<_>>::new();
    let mut has_logins = false;
    for session in sessions {
        has_logins |= session.has_login;
        for field in &session.candidates {
            by_path
                .entry(&field.path)
                .or_default()
                .push((session, field));
        }
    }
    let mut proposals: Vec<_> = by_path
        .values()
        .filter_map(|occurrences| evaluate(occurrences))
        .collect();
    // If built-in logins exist, a username on its own is probably left over from a login form.
    proposals.retain(|proposal| !(has_logins && (proposal.rank.is_guess || proposal.rank.is_name)));
    let max_logins = proposals
        .iter()
        .map(|proposal| proposal.logins)
        .max()
        .unwrap_or(0);
    proposals.sort_by_key(|proposal| {
        (
            proposal.rank.is_guess,
            proposal.rank.is_name,
            proposal.logins * 2 < max_logins,
            proposal.rank,
            proposal.path.len(),
        )
    });
    let mut proposals = proposals.into_iter();
    let first = proposals.next();
    let others = proposals
        .filter(|proposal| proposal.is_needed && !proposal.rank.is_name && !proposal.rank.is_guess);
    first.into_iter().chain(others).collect()
}

/// Returns `None` unless the path, with a condition if necessary, selects only logins.
fn evaluate<'s>(occurrences: &[(&'s KeySample, &'s UserCandidate)]) -> Option<UserProposal<'s>> {
    let UserCandidate { path, rank, .. } = occurrences.first()?.1;
    let flags = occurrences
        .iter()
        .filter_map(|(_, field)| field.flag.as_ref());
    let flag = flags.max_by_key(|(_, is_set)| *is_set);
    // Moodle's `USER.id` is 0 for anonymous users, whether or not the sample includes one.
    let has_zero = path == "USER.id" || occurrences.iter().any(|(_, field)| field.id == "0");
    let condition = flag.map(|(name, _)| name).or(has_zero.then_some(path));
    let setting = condition.map_or_else(|| path.clone(), |name| format!("{path} if {name}"));
    let logins = occurrences.iter().filter(|(_, field)| match flag {
        Some((_, is_set)) => *is_set && field.flag.as_ref() == flag,
        None => !rank.needs_flag && field.id != "0",
    });
    let logins: Vec<_> = logins.collect();
    // If the framework already stores the user, this field is redundant or may survive a logout.
    let is_unsafe =
        (logins.iter()).any(|(session, field)| session.has_login || field.is_placeholder);
    let ids: BTreeSet<_> = logins.iter().map(|(_, field)| &field.id).collect();
    let is_encrypted =
        ids.len() > 1 && ids.len() == logins.len() && ids.iter().all(|id| looks_encrypted(id));
    (!is_unsafe && !is_encrypted && !logins.is_empty() && check_path(&setting).is_ok()).then(|| {
        UserProposal {
            path,
            setting,
            rank: *rank,
            logins: logins.len(),
            is_needed: (logins.iter()).any(|(session, _)| session.candidates[0].path == *path),
        }
    })
}
