//! The paginated list of revocations that are still relevant. A verifier loads it at startup.

use super::frame::ListedRevocation;
use super::freshness_fields::FreshnessFields;
use super::hub::Hub;
use super::stream::PAGE_ENTRIES;
use crate::machine::page_size;
use curfew_model::domain::{LogIndex, Position, RevocationEntry, Timestamp, UserGroup};
use std::sync::Arc;

/// A page of the list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RevocationPage {
    /// In log order; revocations of one log entry are always on the same page.
    pub revocations: Vec<ListedRevocation>,
    /// After the last page, the list contains everything up to this position, and a stream that
    /// starts here has no gap.
    pub position: Position,
    /// The node's freshness before it read the list; an anchor if the response echoes a nonce.
    pub freshness_fields: FreshnessFields,
    /// The `after` parameter for the next page, if there is one.
    pub next_after: Option<LogIndex>,
}

impl Hub {
    /// Returns the revocations after an index that a verifier must still know at the current
    /// cluster time: about `limit` of them, but at least one complete log entry. `None` if the
    /// cluster has not formed. `changes`: whether the caller knows revocations that end only the
    /// older JWTs of a session. `users`: the users that the caller may know; `None`: all.
    #[must_use]
    pub fn list(
        &self,
        after: Option<LogIndex>,
        limit: usize,
        changes: bool,
        users: Option<UserGroup>,
    ) -> Option<RevocationPage> {
        let freshness_fields = self.freshness_fields();
        let position = self.position(freshness_fields.index)?;
        let kept_ms = self
            .view()
            .read()
            .revocation_retention_ms(freshness_fields.now.0);
        let mut page = Page {
            revocations: Vec::new(),
            limit,
            now: freshness_fields.now.0,
            kept_ms,
            changes,
            users,
        };
        let next_after = self.fill(&mut page, after.unwrap_or(0), freshness_fields.index);
        Some(RevocationPage {
            revocations: page.revocations,
            position,
            freshness_fields,
            next_after,
        })
    }

    /// Fills the page. Returns the start of the next page, or `None` if everything up to `reported` was
    /// read.
    fn fill(&self, page: &mut Page, mut after: LogIndex, reported: LogIndex) -> Option<LogIndex> {
        loop {
            let entries =
                self.view()
                    .read()
                    .revocations_after(after, reported, page_size(PAGE_ENTRIES));
            for entry in &entries {
                if !page.take(entry) {
                    return Some(after);
                }
                after = entry.index;
            }
            if entries.len() < page_size(PAGE_ENTRIES) {
                return None;
            }
        }
    }
}

struct Page {
    revocations: Vec<ListedRevocation>,
    limit: usize,
    now: Timestamp,
    /// How long a new revocation is kept.
    kept_ms: u64,
    /// Whether to list changes too.
    changes: bool,
    users: Option<UserGroup>,
}

impl Page {
    /// Adds an entry; returns whether there was room. An empty page accepts any entry, so that
    /// every page makes progress.
    fn take(&mut self, entry: &Arc<RevocationEntry>) -> bool {
        // If the policy has become longer since, earlier revocations are kept longer too.
        let until = entry.until.max(entry.at.plus_ms(self.kept_ms));
        if until < self.now || entry.is_change() && !self.changes {
            return true;
        }
        let seen = self.users.map(|users| Arc::new(entry.seen_by(users)));
        let entry = seen.as_ref().unwrap_or(entry);
        if !self.revocations.is_empty()
            && self.revocations.len() + entry.revocations.len() > self.limit
        {
            return false;
        }
        let shown = if until == entry.until {
            entry.clone()
        } else {
            Arc::new(RevocationEntry {
                until,
                ..RevocationEntry::clone(entry)
            })
        };
        self.revocations.extend(ListedRevocation::all(&shown));
        true
    }
}
