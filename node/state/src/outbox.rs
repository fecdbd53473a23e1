//! Rows, indexes, and queries for webhooks and their outbox.

use super::State;
use super::bounds::OUTBOX_LIFE_MS;
use super::rows::StateTables;
use super::table::Record;
use curfew_model::domain::{LogIndex, RevocationEntry, Timestamp, Webhook};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

// Key space 33: webhooks, keyed by the log index of their creation. Updated whenever the cursor
// advances.

impl Record for Webhook {
    const TAG: u8 = 33;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

// Key space 34: the outbox, keyed by log index. A row exists until every matching webhook has
// delivered it.

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct OutboxEntry(pub(crate) RevocationEntry);

impl OutboxEntry {
    /// Returns the number of listed sessions, counting at least one per revocation.
    fn size(&self) -> usize {
        let revocations = self.0.revocations.iter();
        revocations.map(|it| it.sessions.len().max(1)).sum()
    }
}

impl Record for OutboxEntry {
    const TAG: u8 = 34;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.0.index
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct OutboxIndex {
    /// The undelivered entries of each webhook.
    pub(crate) backlogs: BTreeMap<LogIndex, BTreeSet<LogIndex>>,
    /// The sum of [`OutboxEntry::size`].
    pub(crate) size: usize,
}

impl OutboxIndex {
    pub(crate) fn rebuilt(tables: &StateTables) -> Self {
        let webhooks = tables.webhooks.values();
        let mut index = Self {
            backlogs: webhooks.map(|it| (it.index, BTreeSet::new())).collect(),
            size: 0,
        };
        tables.outbox.values().for_each(|it| index.add(tables, it));
        index
    }

    pub(crate) fn add(&mut self, tables: &StateTables, row: &OutboxEntry) {
        self.size += row.size();
        for webhook in tables.webhooks.values() {
            if row.0.index > webhook.cursor && webhook.hears(&row.0) {
                let backlog = self.backlogs.entry(webhook.index).or_default();
                backlog.insert(row.0.index);
            }
        }
    }

    /// Removes a row and returns the webhooks that had not delivered it yet.
    pub(crate) fn remove(&mut self, row: &OutboxEntry) -> Vec<LogIndex> {
        self.size -= row.size();
        let backlogs = self.backlogs.iter_mut();
        backlogs
            .filter_map(|(webhook, backlog)| backlog.remove(&row.0.index).then_some(*webhook))
            .collect()
    }

    pub(crate) fn is_awaited(&self, index: LogIndex) -> bool {
        self.backlogs.values().any(|it| it.contains(&index))
    }
}

/// A summary of a webhook's undelivered messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backlog {
    pub messages: u64,
    /// The timestamp of the oldest message.
    pub since: Option<Timestamp>,
}

impl State {
    /// Returns all webhooks, oldest first.
    pub fn webhooks(&self) -> impl Iterator<Item = &Arc<Webhook>> {
        self.tables.webhooks.values()
    }

    #[must_use]
    pub fn webhook(&self, name: &str) -> Option<&Arc<Webhook>> {
        self.webhooks().find(|it| it.name == name)
    }

    #[must_use]
    pub fn backlog(&self, webhook: &Webhook) -> Backlog {
        let waiting = self.indexes.outbox.backlogs.get(&webhook.index);
        let oldest = waiting.and_then(|it| self.tables.outbox.get(*it.first()?));
        Backlog {
            messages: waiting.map_or(0, |it| it.len() as u64),
            since: oldest.map(|it| it.0.at),
        }
    }

    /// Returns the webhook's first undelivered message after index `after`.
    #[must_use]
    pub fn next_message(&self, webhook: &Webhook, after: LogIndex) -> Option<RevocationEntry> {
        let waiting = self.indexes.outbox.backlogs.get(&webhook.index)?;
        let later = (Bound::Excluded(after), Bound::Unbounded);
        let row = self.tables.outbox.get(*waiting.range(later).next()?)?;
        Some(webhook.heard(&row.0))
    }

    /// Returns the oldest outbox entry if it has expired or no webhook needs it anymore.
    pub(crate) fn old_outbox_entry(&self, now: Timestamp) -> Option<LogIndex> {
        let oldest = &self.tables.outbox.first()?.0;
        let is_old = now.ms_since(oldest.at) > OUTBOX_LIFE_MS;
        (is_old || !self.indexes.outbox.is_awaited(oldest.index)).then_some(oldest.index)
    }
}
