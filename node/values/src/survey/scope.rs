//! Prevents a proposed user path from matching records that are not sessions. Otherwise, a
//! revocation would delete those records along with the user's sessions.

use std::collections::BTreeSet;

use super::pattern;
use super::shapes::{Sampled, Shape};
use super::users::UserProposal;
use crate::{Writer, check_path};

/// The surveyed keys, partitioned into sessions and other records.
pub(super) struct Scope<'s> {
    sessions: Vec<Shape<'s>>,
    others: Vec<Shape<'s>>,
}

impl<'s> Scope<'s> {
    pub(super) fn new(shapes: &[Shape<'s>], is_plain: &[bool]) -> Self {
        let kinds = shapes.iter().zip(is_plain);
        let kinds = kinds.flat_map(|(shape, is_plain)| shape.kinds().map(|it| (it, *is_plain)));
        let kinds: Vec<_> = kinds.collect();
        let open = || {
            kinds
                .iter()
                .filter(|(_, is_plain)| !is_plain)
                .map(|(it, _)| it)
        };
        // Use the strongest evidence available. A heuristic applies only if it selects exactly one
        // group.
        let weak_signs: [fn(&Shape) -> bool; 2] = [
            |it| has_users(it) && it.any(|it| it.writer != Writer::Unknown),
            |it| has_users(it) && !it.any(|it| !it.has_lifetime),
        ];
        let is_session: fn(&Shape) -> bool = if kinds.len() == 1 {
            |shape| !shape.any(|key| key.is_cache_entry)
        } else if open().any(Shape::has_sessions) {
            |it| it.has_sessions()
        } else {
            let is_clear = |sign: &fn(&Shape) -> bool| open().filter(|it| sign(it)).count() == 1;
            weak_signs.into_iter().find(is_clear).unwrap_or(|_| false)
        };
        let is_single = kinds.len() == 1;
        let (mut sessions, mut others) = (Vec::new(), Vec::new());
        for (kind, is_plain) in kinds {
            if (is_single || !is_plain) && is_session(&kind) {
                sessions.push(kind);
            } else {
                others.push(kind);
            }
        }
        Self { sessions, others }
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = &'s Sampled> {
        self.sessions.iter().flat_map(|it| it.keys.iter().copied())
    }

    /// Returns settings that restrict a path to session keys, or none if no key prefix can do so.
    pub(super) fn restrict(&self, user: &UserProposal, settings_max: usize) -> Vec<String> {
        let path = &user.setting;
        // Records that are stored later may also have a field with a name as common as `id`.
        if self.others.is_empty() && user.path != "id" {
            return vec![path.to_owned()];
        }
        let has_path = |it: &Sampled| it.candidates.iter().any(|field| field.path == user.path);
        let shapes = self.sessions.iter().filter(|it| it.any(has_path));
        let prefixes: BTreeSet<_> = shapes.map(|it| pattern::prefix(&it.pattern)).collect();
        let others = self.others.iter().flat_map(|it| &it.keys);
        let at_risk: Vec<_> = others.filter(|it| has_path(it)).collect();
        (prefixes.into_iter().take(settings_max))
            .filter(|prefix| {
                !at_risk
                    .iter()
                    .any(|it| it.key.starts_with(prefix.as_bytes()))
            })
            .map(|prefix| match prefix {
                "" => path.to_owned(),
                _ => format!("{prefix}*={path}"),
            })
            .filter(|it| check_path(it).is_ok())
            .collect()
    }
}

fn has_users(shape: &Shape) -> bool {
    shape.any(|it| it.user.is_some())
}
