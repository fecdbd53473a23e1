//! The paginated list of revocations that are still relevant. A verifier loads it at startup.

use super::frame::ListedRevocation;
use super::freshness::FreshnessFields;
use super::hub::Hub;
use super::stream::PAGE_ENTRIES;
use curfew_model::domain::{LogIndex, Position, RevocationEntry, Timestamp, UserGroup};
use curfew_model::paging::page_size;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RevocationPage {
    /// The revocations in log order. A log entry is never split across pages.
    pub revocations: Vec<ListedRevocation>,
    /// The position from which a stream can resume without a gap once the last page has been read.
    pub position: Position,
    /// The node's freshness, sampled before reading the list. If the response echoes the client's
    /// nonce, the client can use these fields to relate the node's clock to its own.
    pub freshness_fields: FreshnessFields,
    /// The `after` parameter for the next page, if there is one.
    pub next_after: Option<LogIndex>,
}

impl Hub {
    /// Returns a page of unexpired revocations, or `None` if the cluster has not formed. A page
    /// exceeds `limit` only if a single log entry does. `include_changes` adds revocations that
    /// affect only a session's older JWTs. If `users` is set, other users are redacted.
    #[must_use]
    pub fn list(
        &self,
        after: Option<LogIndex>,
        limit: usize,
        include_changes: bool,
        users: Option<UserGroup>,
    ) -> Option<RevocationPage> {
        let freshness_fields = self.freshness_fields();
        let position = self.position(freshness_fields.index)?;
        let retention_ms = self
            .view()
            .read()
            .revocation_retention_ms(freshness_fields.now.0);
        let mut page = PageBuilder {
            revocations: Vec::new(),
            limit,
            now: freshness_fields.now.0,
            retention_ms,
            include_changes,
            users,
        };
        let next_after = self.fill_page(&mut page, after.unwrap_or(0), freshness_fields.index);
        Some(RevocationPage {
            revocations: page.revocations,
            position,
            freshness_fields,
            next_after,
        })
    }

    /// Fills the page and returns the cursor for the next one, or `None` on reaching
    /// `last_published`.
    fn fill_page(
        &self,
        page: &mut PageBuilder,
        mut after: LogIndex,
        last_published: LogIndex,
    ) -> Option<LogIndex> {
        loop {
            let entries = self.view().read().revocations_after(
                after,
                last_published,
                page_size(PAGE_ENTRIES),
            );
            for entry in &entries {
                if !page.try_push(entry) {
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

struct PageBuilder {
    revocations: Vec<ListedRevocation>,
    limit: usize,
    now: Timestamp,
    /// The retention period under the current policy.
    retention_ms: u64,
    include_changes: bool,
    users: Option<UserGroup>,
}

impl PageBuilder {
    /// Adds an entry, or returns `false` if it does not fit. An empty page accepts any entry, so
    /// that pagination always makes progress.
    fn try_push(&mut self, entry: &Arc<RevocationEntry>) -> bool {
        // An increase in the retention period also applies to existing revocations.
        let until = entry.until.max(entry.at.plus_ms(self.retention_ms));
        if until < self.now || entry.is_change() && !self.include_changes {
            return true;
        }
        let redacted = self.users.map(|users| Arc::new(entry.redact(users)));
        let entry = redacted.as_ref().unwrap_or(entry);
        if !self.revocations.is_empty()
            && self.revocations.len() + entry.revocations.len() > self.limit
        {
            return false;
        }
        let listed_entry = if until == entry.until {
            entry.clone()
        } else {
            Arc::new(RevocationEntry {
                until,
                ..RevocationEntry::clone(entry)
            })
        };
        self.revocations
            .extend(ListedRevocation::from_entry(&listed_entry));
        true
    }
}
