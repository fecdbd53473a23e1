//! Rows, indexes, and queries for webhooks and the outbox, which queues revocations for delivery.

use super::State;
use super::limits::OUTBOX_RETENTION_MS;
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
    /// The sum of [`RevocationEntry::record_count`].
    pub(crate) size: usize,
}

impl OutboxIndex {
    pub(crate) fn build(tables: &StateTables) -> Self {
        let webhooks = tables.webhooks.values();
        let mut index = Self {
            backlogs: webhooks
                .map(|webhook| (webhook.index, BTreeSet::new()))
                .collect(),
            size: 0,
        };
        tables
            .outbox
            .values()
            .for_each(|row| index.add(tables, row));
        index
    }

    pub(crate) fn add(&mut self, tables: &StateTables, row: &OutboxEntry) {
        self.size += row.0.record_count();
        for webhook in tables.webhooks.values() {
            if row.0.index > webhook.cursor && webhook.should_deliver(&row.0) {
                let backlog = self.backlogs.entry(webhook.index).or_default();
                backlog.insert(row.0.index);
            }
        }
    }

    /// Removes a row and returns the webhooks that had not delivered it yet.
    pub(crate) fn remove(&mut self, row: &OutboxEntry) -> Vec<LogIndex> {
        self.size -= row.0.record_count();
        let backlogs = self.backlogs.iter_mut();
        backlogs
            .filter_map(|(webhook, backlog)| backlog.remove(&row.0.index).then_some(*webhook))
            .collect()
    }

    pub(crate) fn is_pending(&self, index: LogIndex) -> bool {
        self.backlogs
            .values()
            .any(|backlog| backlog.contains(&index))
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

    pub fn webhook(&self, name: &str) -> Option<&Arc<Webhook>> {
        self.webhooks().find(|webhook| webhook.name == name)
    }

    pub fn backlog(&self, webhook: &Webhook) -> Backlog {
        let pending = self.indexes.outbox.backlogs.get(&webhook.index);
        let oldest = pending.and_then(|backlog| self.tables.outbox.get(*backlog.first()?));
        Backlog {
            messages: pending.map_or(0, |backlog| backlog.len() as u64),
            since: oldest.map(|row| row.0.at),
        }
    }

    /// Returns the webhook's first undelivered message after index `after`.
    pub fn next_message(&self, webhook: &Webhook, after: LogIndex) -> Option<RevocationEntry> {
        let pending = self.indexes.outbox.backlogs.get(&webhook.index)?;
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let row = self.tables.outbox.get(*pending.range(range).next()?)?;
        Some(webhook.filter_entry(&row.0))
    }

    /// Returns the oldest outbox entry if it has expired or no webhook needs it anymore.
    pub(crate) fn prunable_outbox_entry(&self, now: Timestamp) -> Option<LogIndex> {
        let oldest = &self.tables.outbox.first()?.0;
        let is_expired = now.ms_since(oldest.at) > OUTBOX_RETENTION_MS;
        (is_expired || !self.indexes.outbox.is_pending(oldest.index)).then_some(oldest.index)
    }
}
