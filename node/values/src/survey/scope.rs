//! Prevents a proposed user path from matching records that are not sessions. Otherwise, a
//! revocation would delete those records along with the user's sessions.

use std::collections::BTreeSet;

use super::key_groups::{KeyGroup, KeySample};
use super::pattern;
use super::user_paths::UserProposal;
use crate::{Writer, check_path};

/// The surveyed keys, partitioned into sessions and other records.
pub(super) struct Scope<'s> {
    sessions: Vec<KeyGroup<'s>>,
    others: Vec<KeyGroup<'s>>,
}

impl<'s> Scope<'s> {
    pub(super) fn new(groups: &[KeyGroup<'s>], is_non_session: &[bool]) -> Self {
        let subgroups = groups.iter().zip(is_non_session);
        let subgroups = subgroups.flat_map(|(group, is_non_session)| {
            group
                .subgroups()
                .map(|subgroup| (subgroup, *is_non_session))
        });
        let subgroups: Vec<_> = subgroups.collect();
        let candidates = || {
            subgroups
                .iter()
                .filter(|(_, is_non_session)| !is_non_session)
                .map(|(group, _)| group)
        };
        // Guess which key groups are sessions, strongest evidence first. Each of these fallback
        // heuristics is used only if it matches exactly one group.
        let heuristics: [fn(&KeyGroup) -> bool; 2] = [
            |group| has_users(group) && group.any(|sample| sample.writer != Writer::Unknown),
            |group| has_users(group) && !group.any(|sample| !sample.has_ttl),
        ];
        let is_session: fn(&KeyGroup) -> bool = if subgroups.len() == 1 {
            |group| !group.any(|key| key.is_cache_entry)
        } else if candidates().any(KeyGroup::has_sessions) {
            |group| group.has_sessions()
        } else {
            let is_decisive = |heuristic: &fn(&KeyGroup) -> bool| {
                candidates().filter(|group| heuristic(group)).count() == 1
            };
            heuristics
                .into_iter()
                .find(is_decisive)
                .unwrap_or(|_| false)
        };
        let is_single = subgroups.len() == 1;
        let mut sessions = Vec::new();
        let mut others = Vec::new();
        for (group, is_non_session) in subgroups {
            if (is_single || !is_non_session) && is_session(&group) {
                sessions.push(group);
            } else {
                others.push(group);
            }
        }
        Self { sessions, others }
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = &'s KeySample> {
        self.sessions
            .iter()
            .flat_map(|group| group.keys.iter().copied())
    }

    /// Returns settings that restrict a path to session keys, or none if no key prefix can do so.
    pub(super) fn restrict(&self, user: &UserProposal, settings_max: usize) -> Vec<String> {
        let path = &user.setting;
        // Records that are stored later may also have a field with a name as common as `id`.
        if self.others.is_empty() && user.path != "id" {
            return vec![path.to_owned()];
        }
        let has_path = |sample: &KeySample| {
            sample
                .candidates
                .iter()
                .any(|field| field.path == user.path)
        };
        let groups = self.sessions.iter().filter(|group| group.any(has_path));
        let prefixes: BTreeSet<_> = groups
            .map(|group| pattern::prefix(&group.pattern))
            .collect();
        let others = self.others.iter().flat_map(|group| &group.keys);
        let at_risk: Vec<_> = others.filter(|sample| has_path(sample)).collect();
        (prefixes.into_iter().take(settings_max))
            .filter(|prefix| {
                !at_risk
                    .iter()
                    .any(|sample| sample.key.starts_with(prefix.as_bytes()))
            })
            .map(|prefix| match prefix {
                "" => path.to_owned(),
                _ => format!("{prefix}*={path}"),
            })
            .filter(|setting| check_path(setting).is_ok())
            .collect()
    }
}

fn has_users(group: &KeyGroup) -> bool {
    group.any(|sample| sample.user.is_some())
}
