//! Every row change passes through the ledger, so the digest, the rows to persist, and the events
//! always match the in-memory state.

use crate::capacity::memory::row_memory;
use curfew_model::command::Event;
use curfew_model::digest::Digest;
use curfew_model::domain::RevocationEntry;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Row {
    /// A tag byte identifying the table, followed by the big-endian row key.
    pub key: Vec<u8>,
    /// The new value; `None` if the row was removed.
    pub value: Option<Arc<[u8]>>,
    /// The length of the previous value; `None` if the row is new.
    pub old_len: Option<usize>,
}

/// The running digest and the changes made by the current entry.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    pub(crate) digest: Digest,
    /// The estimated memory of all rows.
    pub(crate) memory_bytes: u64,
    rows: Vec<Row>,
    events: Vec<Event>,
}

impl Ledger {
    pub(crate) fn new(digest: Digest, memory_bytes: u64) -> Self {
        Self {
            digest,
            memory_bytes,
            ..Self::default()
        }
    }

    /// Records that a row changed from `old` to `new`. Does nothing if they are equal.
    pub(crate) fn write(&mut self, key: Vec<u8>, old: Option<&[u8]>, new: Option<Arc<[u8]>>) {
        if old == new.as_deref() {
            return;
        }
        if let Some(old) = old {
            self.digest.remove(&key, old);
            self.memory_bytes = self.memory_bytes.strict_sub(row_memory(&key, old));
        }
        if let Some(new) = &new {
            self.digest.add(&key, new);
            self.memory_bytes += row_memory(&key, new);
        }
        self.rows.push(Row {
            key,
            value: new,
            old_len: old.map(<[u8]>::len),
        });
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.events.push(event);
    }

    pub(crate) fn emit_once(&mut self, event: Event) {
        if !self.events.contains(&event) {
            self.emit(event);
        }
    }

    /// Emits the event listing all of the current entry's revocations, replacing any previous
    /// version.
    pub(crate) fn emit_revocations(&mut self, revocations: Arc<RevocationEntry>) {
        let is_revocation = |event: &&mut Event| matches!(event, Event::Revoked(_));
        match self.events.iter_mut().find(is_revocation) {
            Some(event) => *event = Event::Revoked(revocations),
            None => self.emit(Event::Revoked(revocations)),
        }
    }

    /// Returns and clears the current entry's changes.
    pub(crate) fn take(&mut self) -> (Vec<Row>, Vec<Event>) {
        (
            std::mem::take(&mut self.rows),
            std::mem::take(&mut self.events),
        )
    }
}
