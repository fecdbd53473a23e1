//! The paginated list of revocations that are still relevant. A verifier loads it at startup.

use super::frame::RevocationView;
use super::freshness::FreshnessFields;
use super::hub::Hub;
use super::stream::PAGE_ENTRIES;
use curfew_model::domain::{LogIndex, Position, RevocationEntry, Timestamp, UserGroup};
use curfew_model::paging::page_size;
use curfew_model::serde_string::AsText;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct RevocationPage {
    /// The entries in log order, each with the end of its retention.
    entries: Vec<(Arc<RevocationEntry>, Timestamp)>,
    /// The position from which a stream can resume without a gap once the last page has been read.
    pub position: Position,
    /// The node's freshness, sampled before reading the list. If the response echoes the client's
    /// nonce, the client can use these fields to relate the node's clock to its own.
    pub freshness_fields: FreshnessFields,
    /// The index after which the next page starts, if there is one.
    pub next_cursor: Option<LogIndex>,
}

impl RevocationPage {
    pub fn revocations(&self) -> impl Iterator<Item = RevocationView<'_>> {
        self.entries.iter().flat_map(|(entry, until)| {
            entry.revocations.iter().map(|revocation| RevocationView {
                until: AsText(*until),
                ..RevocationView::new(entry, revocation)
            })
        })
    }
}

impl Hub {
    /// Returns a page of unexpired revocations, or `None` if the cluster has not formed. A page
    /// exceeds `limit` only if a single log entry does. If `users` is set, other users are
    /// redacted.
    pub fn list(
        &self,
        after: Option<LogIndex>,
        limit: usize,
        users: Option<UserGroup>,
    ) -> Option<RevocationPage> {
        let freshness_fields = self.freshness_fields();
        let (now, last_published) = (freshness_fields.now.0, freshness_fields.index);
        let retention_ms = self.view().read().revocation_retention_ms(now);
        let mut page = RevocationPage {
            entries: Vec::new(),
            position: self.position(last_published)?,
            freshness_fields,
            next_cursor: None,
        };
        let (mut after, mut count) = (after.unwrap_or(0), 0);
        loop {
            let entries = (self.view().read()).revocations_after(
                after,
                last_published,
                page_size(PAGE_ENTRIES),
            );
            let is_last = entries.len() < page_size(PAGE_ENTRIES);
            for entry in entries {
                let index = entry.index;
                // An increase in the retention period also applies to existing revocations.
                let until = entry.until.max(entry.at.plus_ms(retention_ms));
                if until >= now {
                    let entry = users
                        .map(|users| entry.redact(users).into())
                        .unwrap_or(entry);
                    count += entry.revocations.len();
                    if count > limit && !page.entries.is_empty() {
                        page.next_cursor = Some(after);
                        return Some(page);
                    }
                    page.entries.push((entry, until));
                }
                after = index;
            }
            if is_last {
                return Some(page);
            }
        }
    }
}
