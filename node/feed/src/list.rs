//! The paginated list of revocations that are still relevant. A verifier loads it at startup.

use super::encoded_list::EncodedList;
use super::freshness::FreshnessFields;
use super::hub::Hub;
use super::page_cache::PageKey;
use super::scopes::{self, SupportedScopes};
use super::stream::PAGE_ENTRIES;
use curfew_model::domain::{
    ApplicationScope, LogIndex, Position, RevocationEntry, Timestamp, UserGroup,
};
use curfew_model::paging::page_size;

#[derive(Clone, Debug)]
pub struct RevocationPage {
    /// The revocations in log order. Only an expanded application is split across pages.
    pub revocations: EncodedList,
    /// The position from which a stream can resume without a gap once the last page has been read.
    pub position: Position,
    /// The node's freshness, sampled before reading the list. If the response echoes the client's
    /// nonce, the client can use these fields to relate the node's clock to its own.
    pub freshness_fields: FreshnessFields,
    /// The start of the next page, if there is one.
    pub next_cursor: Option<ListCursor>,
}

/// The point in the list at which a page starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ListCursor {
    /// The earlier pages contain all entries up to this index.
    pub after: LogIndex,
    /// If the entry at the next index is being expanded, the `rev` to resume from. Otherwise, 0.
    pub expand_from: LogIndex,
}

impl ListCursor {
    #[must_use]
    pub fn after(after: LogIndex) -> Self {
        Self {
            after,
            expand_from: 0,
        }
    }
}

impl Hub {
    /// Returns a page of unexpired revocations, or `None` if the cluster has not formed. A page
    /// exceeds `limit` only if a single log entry does. If `users` is set, other users are
    /// redacted.
    #[must_use]
    pub fn list(
        &self,
        cursor: Option<ListCursor>,
        limit: usize,
        scopes: SupportedScopes,
        users: Option<UserGroup>,
    ) -> Option<RevocationPage> {
        let freshness_fields = self.freshness_fields();
        let position = self.position(freshness_fields.index)?;
        let retention_ms = self
            .view()
            .read()
            .revocation_retention_ms(freshness_fields.now.0);
        let mut page = PageBuilder {
            revocations: EncodedList::default(),
            limit,
            now: freshness_fields.now.0,
            retention_ms,
            scopes,
            users,
        };
        let next_cursor = self.fill_page(
            &mut page,
            cursor.unwrap_or_default(),
            freshness_fields.index,
        );
        Some(RevocationPage {
            revocations: page.revocations,
            position,
            freshness_fields,
            next_cursor,
        })
    }

    /// Fills the page and returns the cursor for the next one, or `None` on reaching
    /// `last_published`.
    fn fill_page(
        &self,
        page: &mut PageBuilder,
        cursor: ListCursor,
        last_published: LogIndex,
    ) -> Option<ListCursor> {
        let mut after = cursor.after;
        loop {
            let entries = self.view().read().revocations_after(
                after,
                last_published,
                page_size(PAGE_ENTRIES),
            );
            for entry in &entries {
                let until = page.retained_until(entry);
                if until < page.now || entry.is_change() && !page.scopes.change {
                    // The subscriber doesn't need this entry.
                } else if let Some(scope) = page.scopes.application_to_expand(entry) {
                    let is_resumed = entry.index - 1 == cursor.after;
                    let from = if is_resumed { cursor.expand_from } else { 0 };
                    let (part, next) = self.expand_part(page, entry, scope, from);
                    if !page.try_push(part) {
                        return Some(ListCursor::after(after));
                    }
                    if let Some(expand_from) = next {
                        return Some(ListCursor {
                            after: entry.index - 1,
                            expand_from,
                        });
                    }
                } else if !page.try_push(page.encode(entry)) {
                    return Some(ListCursor::after(after));
                }
                after = entry.index;
            }
            if entries.len() < page_size(PAGE_ENTRIES) {
                return None;
            }
        }
    }

    /// Returns one part of an entry, with the revocation of its application replaced by a page of
    /// sessions. `from` is 0 for the first part. Also returns the `from` of the next part, if any.
    fn expand_part(
        &self,
        page: &PageBuilder,
        entry: &RevocationEntry,
        scope: &ApplicationScope,
        from: LogIndex,
    ) -> (EncodedList, Option<LogIndex>) {
        let is_redacted = page.users.is_some_and(|users| users != scope.users);
        let until = page.retained_until(entry);
        let key = PageKey {
            index: entry.index,
            from,
            limit: page.limit,
            is_redacted,
            until,
        };
        let (sessions, next) = self.pages().get_or_build(key, || {
            let (sessions, next) = self
                .view()
                .read()
                .list_revoked_sessions(scope, from, page.limit, false);
            let encoded = EncodedList::from_sessions(entry, until, &sessions, is_redacted);
            (encoded.into(), next)
        });
        let mut part = match from {
            0 => page.encode(&scopes::without_sessions(entry, scope)),
            _ => EncodedList::default(),
        };
        part.extend(&sessions);
        (part, next)
    }
}

struct PageBuilder {
    revocations: EncodedList,
    limit: usize,
    now: Timestamp,
    /// The retention period under the current policy.
    retention_ms: u64,
    scopes: SupportedScopes,
    users: Option<UserGroup>,
}

impl PageBuilder {
    /// An increase in the retention period also applies to existing revocations.
    fn retained_until(&self, entry: &RevocationEntry) -> Timestamp {
        entry.until.max(entry.at.plus_ms(self.retention_ms))
    }

    fn encode(&self, entry: &RevocationEntry) -> EncodedList {
        let filtered = (!self.scopes.change)
            .then(|| entry.without_changes())
            .flatten();
        let entry = filtered.as_ref().unwrap_or(entry);
        let redacted = self.users.map(|users| entry.redact(users));
        EncodedList::from_entry(
            redacted.as_ref().unwrap_or(entry),
            self.retained_until(entry),
        )
    }

    /// Adds an entry, or returns `false` if it does not fit. An empty page accepts any entry, so
    /// that pagination always makes progress.
    fn try_push(&mut self, entry: EncodedList) -> bool {
        let fits =
            self.revocations.is_empty() || self.revocations.len() + entry.len() <= self.limit;
        if fits {
            self.revocations.extend(&entry);
        }
        fits
    }
}
