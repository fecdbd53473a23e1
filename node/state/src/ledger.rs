//! Every row change passes through the ledger, so the digest, the rows to persist, and the events
//! always match the in-memory state.

use aws_lc_rs::digest::{Context, SHA256};
use curfew_model::command::Event;
use curfew_model::domain::RevocationEntry;
use std::sync::Arc;

/// One changed row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Row {
    /// A tag byte for the kind of row, then the key that orders it, big-endian.
    pub key: Vec<u8>,
    /// The new value; `None` if the row was removed.
    pub value: Option<Arc<[u8]>>,
    /// The length of the value before; `None` if the row is new.
    pub old_len: Option<usize>,
}

/// The current digest, and the changes of the current entry.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    digest: Digest,
    rows: Vec<Row>,
    events: Vec<Event>,
}

impl Ledger {
    pub(crate) fn starting_with(digest: Digest) -> Self {
        Self {
            digest,
            ..Self::default()
        }
    }

    pub(crate) fn digest(&self) -> Digest {
        self.digest
    }

    /// Records that a row changed from `old` to `new`. Ignores a row that stays the same.
    pub(crate) fn write(&mut self, key: Vec<u8>, old: Option<&[u8]>, new: Option<Arc<[u8]>>) {
        if old == new.as_deref() {
            return;
        }
        if let Some(old) = old {
            self.digest.remove(&key, old);
        }
        if let Some(new) = &new {
            self.digest.add(&key, new);
        }
        self.rows.push(Row {
            key,
            value: new,
            old_len: old.map(<[u8]>::len),
        });
    }

    pub(crate) fn tell(&mut self, event: Event) {
        self.events.push(event);
    }

    /// As [`Self::tell`], but an entry reports the event only once.
    pub(crate) fn tell_once(&mut self, event: Event) {
        if !self.events.contains(&event) {
            self.tell(event);
        }
    }

    /// Reports revocations. An entry has one event with all of them, so this replaces an earlier one.
    pub(crate) fn tell_revoked(&mut self, reported: Arc<RevocationEntry>) {
        let earlier = |event: &&mut Event| matches!(event, Event::Revoked(_));
        match self.events.iter_mut().find(earlier) {
            Some(event) => *event = Event::Revoked(reported),
            None => self.tell(Event::Revoked(reported)),
        }
    }

    /// Returns the changes of the entry and clears them for the next one.
    pub(crate) fn take(&mut self) -> (Vec<Row>, Vec<Event>) {
        (
            std::mem::take(&mut self.rows),
            std::mem::take(&mut self.events),
        )
    }
}

/// The digest of the state: a sum of row hashes that does not depend on their order, in four
/// wrapping numbers of 64 bits. A changed row costs two hashes, however large the state is.
///
/// The digest finds nodes whose states differ. It does not protect against an attacker who crafts
/// rows.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digest([u64; 4]);

impl Digest {
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        for (lane, part) in self.0.iter_mut().zip(row_hash(key, value)) {
            *lane = lane.wrapping_add(part);
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8], value: &[u8]) {
        for (lane, part) in self.0.iter_mut().zip(row_hash(key, value)) {
            *lane = lane.wrapping_sub(part);
        }
    }

    pub(crate) fn to_bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        for (place, lane) in bytes.chunks_exact_mut(8).zip(self.0) {
            place.copy_from_slice(&lane.to_be_bytes());
        }
        bytes
    }
}

/// Computes the digest of these rows from scratch. The result is equal to [`super::State::digest`]
/// of the state that holds them.
pub fn digest_of<K: AsRef<[u8]>, V: AsRef<[u8]>>(
    rows: impl IntoIterator<Item = (K, V)>,
) -> [u8; 32] {
    let mut digest = Digest::default();
    for (key, value) in rows {
        digest.add(key.as_ref(), value.as_ref());
    }
    digest.to_bytes()
}

/// The hash includes the length of the key, so that the border between key and value matters.
fn row_hash(key: &[u8], value: &[u8]) -> [u64; 4] {
    let mut context = Context::new(&SHA256);
    context.update(&(key.len() as u64).to_be_bytes());
    context.update(key);
    context.update(value);
    let hash = context.finish();
    let mut lanes = [0; 4];
    for (lane, bytes) in lanes.iter_mut().zip(hash.as_ref().chunks_exact(8)) {
        *lane = u64::from_be_bytes(bytes.try_into().expect("a chunk has eight bytes"));
    }
    lanes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_ignores_the_order_of_rows() {
        let forth = digest_of([("a", "1"), ("b", "2")]);
        assert_eq!(forth, digest_of([("b", "2"), ("a", "1")]));
        assert_ne!(forth, digest_of([("a", "2"), ("b", "1")]));
        assert_ne!(digest_of([("ab", "c")]), digest_of([("a", "bc")]));
    }

    #[test]
    fn removed_row_leaves_no_trace_in_the_digest() {
        let mut digest = Digest::default();
        digest.add(b"a", b"1");
        digest.add(b"b", b"2");
        digest.remove(b"a", b"1");
        assert_eq!(digest.to_bytes(), digest_of([("b", "2")]));
    }
}
