//! The layout of the log in its database. Only a store of format 3 writes entries and the committed
//! position there (files.rs). The segments use the same runs.
//!
//! - `e` + index: a run of consecutive entries, the first of which has this index. Each entry is
//!   stored as `[length u32][entry (entry.rs)]`. A run has at most `PART_BYTES` bytes, unless it is
//!   one long entry.
//! - `e` + index + part u32: the rest of a run that is one long entry (fields.rs).
//! - `mvote`, `mcommitted`, `mpurged`: sealed records of a vote and of two positions.
//!
//! sled has a fixed cost per key, so the entries of one sync share as few keys as possible. Entries
//! up to the purged position may remain in the database until their runs are removed in chunks.

use super::super::database::{Batch, Database};
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::super::fields::{self, FieldReader, PART_BYTES};
use std::ops::Range;
use std::path::Path;

const VOTE: &[u8] = b"mvote";
const COMMITTED: &[u8] = b"mcommitted";
const PURGED: &[u8] = b"mpurged";
/// The first key after all entries.
const END: &[u8] = b"f";
const HEAD_LEN: usize = 9;
/// The length of the length field in front of each entry, in bytes.
const LENGTH_BYTES: usize = 4;

/// A run that is being built.
#[derive(Default)]
pub(super) struct RunBuilder {
    first: u64,
    /// The index that the next entry of this run must have.
    next: u64,
    bytes: Vec<u8>,
}

impl RunBuilder {
    /// Adds an entry. If it does not fit into the current run, that run goes into the batch first.
    pub(super) fn push(&mut self, entry: &LogEntry, batch: &mut Batch) {
        let len = entry.encoded_len();
        // An empty run has no first index yet: its earlier entries are in the batch, under their
        // own key.
        if self.bytes.is_empty()
            || self.next != entry.at.index
            || self.bytes.len() + LENGTH_BYTES + len > PART_BYTES
        {
            self.put(batch);
            self.first = entry.at.index;
        }
        put_record(&mut self.bytes, entry);
        self.next = entry.at.index.saturating_add(1);
    }

    /// Moves the run into the batch.
    pub(super) fn put(&mut self, batch: &mut Batch) {
        if self.bytes.is_empty() {
            return;
        }
        let key = entry_key(self.first);
        let (head, rest) = fields::split(&self.bytes);
        batch.insert(&key, head);
        for (part, piece) in rest {
            batch.insert(&fields::continuation_key(key.to_vec(), part), piece);
        }
        self.bytes.clear();
    }
}

/// Adds an entry to a run.
pub(super) fn put_record(run: &mut Vec<u8>, entry: &LogEntry) {
    let len = u32::try_from(entry.encoded_len()).expect("an entry has at most 16 MiB");
    run.extend_from_slice(&len.to_be_bytes());
    entry.encode_to(run);
}

/// How many entries a run has. `None` if it ends within a record.
pub(super) fn count_whole(run: &[u8]) -> Option<u64> {
    let (count, end) = records(run).fold((0, 0), |(count, _), (_, end)| (count + 1, end));
    (end == run.len()).then_some(count)
}

/// The complete records of a run in order, each with the offset at which it ends. The first piece
/// of a long entry holds none.
fn records(run: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    let mut fields = FieldReader(run);
    std::iter::from_fn(move || {
        let len = usize::try_from(fields.u32()?).ok()?;
        let record = fields.bytes(len)?;
        Some((record, run.len() - fields.0.len()))
    })
}

/// How many entries a run has. `head` is its first piece.
fn entries_in(head: &[u8]) -> u64 {
    // A long entry is alone in its run. Its first piece holds no complete record, but counts as
    // one.
    records(head).count().max(1) as u64
}

/// The first index of the last run that begins at `index` or before.
fn run_at(db: &Database, index: u64) -> Result<Option<u64>, StoreError> {
    let end = index
        .checked_add(1)
        .map_or(END.to_vec(), |end| entry_key(end).to_vec());
    let Some(pair) = db.range(&entry_key(0), &end).next_back() else {
        return Ok(None);
    };
    first_of(db, &pair?.0).map(Some)
}

pub(super) fn put_vote(batch: &mut Batch, vote: Vote) {
    batch.seal(VOTE, &vote.to_bytes());
}

pub(super) fn put_purged(batch: &mut Batch, purged: LogPos) {
    batch.seal(PURGED, &purged.to_bytes());
}

pub(super) fn put_committed(batch: &mut Batch, committed: Option<LogPos>) {
    match committed {
        Some(committed) => batch.seal(COMMITTED, &committed.to_bytes()),
        None => batch.remove(COMMITTED),
    }
}

pub(super) fn vote(db: &Database) -> Result<Option<Vote>, StoreError> {
    db.record(VOTE, Vote::from_bytes)
}

pub(super) fn committed(db: &Database) -> Result<Option<LogPos>, StoreError> {
    db.record(COMMITTED, LogPos::from_bytes)
}

pub(super) fn purged(db: &Database) -> Result<Option<LogPos>, StoreError> {
    db.record(PURGED, LogPos::from_bytes)
}

/// The entries of `wanted`, in order. The CRC of each is checked.
pub(super) fn entries(
    db: &Database,
    wanted: Range<u64>,
) -> Result<impl Iterator<Item = Result<LogEntry, StoreError>> + '_, StoreError> {
    let begin = run_at(db, wanted.start)?.unwrap_or(wanted.start);
    Ok(
        runs(db, begin, &entry_key(wanted.end)).flat_map(move |run| {
            one_by_one(run.and_then(|(first, run)| entries_of(db.dir(), first, &run, &wanted)))
        }),
    )
}

/// The entries of a read as single results, or its error as the only result.
pub(super) fn one_by_one(
    read: Result<Vec<LogEntry>, StoreError>,
) -> Vec<Result<LogEntry, StoreError>> {
    read.map_or_else(
        |error| vec![Err(error)],
        |entries| entries.into_iter().map(Ok).collect(),
    )
}

/// The runs from the index `begin` on, each with its first index. The pieces of a long run are put
/// together.
fn runs<'a>(
    db: &'a Database,
    begin: u64,
    end: &[u8],
) -> impl Iterator<Item = Result<(u64, Vec<u8>), StoreError>> + use<'a> {
    let mut pairs = db.range(&entry_key(begin), end).peekable();
    std::iter::from_fn(move || {
        let head = match pairs.next()? {
            Ok((key, head)) => first_of(db, &key).map(|first| (first, head.to_vec())),
            Err(error) => Err(error),
        };
        let (first, mut run) = match head {
            Ok(head) => head,
            Err(error) => return Some(Err(error)),
        };
        let is_more = |key: &[u8]| key.len() > HEAD_LEN && key.starts_with(&entry_key(first));
        while let Some(Ok((_, piece))) =
            pairs.next_if(|pair| pair.as_ref().is_ok_and(|(key, _)| is_more(key)))
        {
            run.extend_from_slice(&piece);
        }
        Some(Ok((first, run)))
    })
}

/// Decodes the entries of `wanted` in a run that begins with the index `first`. An error names `path`.
pub(super) fn entries_of(
    path: &Path,
    first: u64,
    run: &[u8],
    wanted: &Range<u64>,
) -> Result<Vec<LogEntry>, StoreError> {
    let (mut entries, mut index, mut read) = (Vec::new(), first, 0);
    for (record, end) in records(run) {
        if wanted.contains(&index) {
            entries.push(LogEntry::decode(index, record).ok_or_else(|| damaged(path, index))?);
        }
        (index, read) = (index.saturating_add(1), end);
    }
    if read == run.len() {
        Ok(entries)
    } else {
        Err(damaged(path, index))
    }
}

fn damaged(path: &Path, index: u64) -> StoreError {
    StoreError::damaged(path, format!("entry {index} has a wrong checksum"))
}

/// One step of a purge.
pub(super) struct Removal {
    pub(super) batch: Batch,
    /// How many entries this step removes.
    pub(super) entries: usize,
    /// The first index of the next step; `None` if nothing is left to remove.
    pub(super) next: Option<u64>,
}

/// Prepares the removal of the first runs that end at `upto` or before: at least one, and no further
/// ones after `max` keys. A long entry has many keys.
pub(super) fn remove_first(
    db: &Database,
    from: u64,
    upto: u64,
    max: usize,
) -> Result<Removal, StoreError> {
    let begin = run_at(db, from)?.unwrap_or(from);
    let end = upto
        .checked_add(1)
        .map_or(END.to_vec(), |end| entry_key(end).to_vec());
    let mut removal = Removal {
        batch: Batch::default(),
        entries: 0,
        next: None,
    };
    for pair in db.range(&entry_key(begin), &end) {
        let (key, value) = pair?;
        if key.len() == HEAD_LEN {
            let (first, entries) = (first_of(db, &key)?, entries_in(&value));
            if removal.batch.len() >= max {
                removal.next = Some(first);
                break;
            }
            // The last run may go beyond the purged position: it stays until all of it is purged.
            if first.saturating_add(entries - 1) > upto {
                break;
            }
            removal.entries += usize::try_from(entries).unwrap_or(usize::MAX);
        }
        removal.batch.remove(&key);
    }
    Ok(removal)
}

/// Prepares the removal of the last entries, down to the index `from`. A batch removes whole
/// entries only, and about `max` keys. It is empty when nothing is left to remove.
pub(super) fn remove_last(db: &Database, from: u64, max: usize) -> Result<Batch, StoreError> {
    let mut batch = Batch::default();
    for pair in db.range(&entry_key(from), END).rev() {
        let (key, _) = pair?;
        batch.remove(&key);
        if batch.len() >= max && key.len() == HEAD_LEN {
            return Ok(batch);
        }
    }
    cut_run(db, from, &mut batch)?;
    Ok(batch)
}

/// Removes the entries from the index `from` on out of the run that begins before `from`, if it
/// goes that far.
fn cut_run(db: &Database, from: u64, batch: &mut Batch) -> Result<(), StoreError> {
    let Some(before) = from.checked_sub(1) else {
        return Ok(());
    };
    let Some(first) = run_at(db, before)? else {
        return Ok(());
    };
    let Some(run) = db.get(&entry_key(first))? else {
        return Ok(());
    };
    let kept = usize::try_from(before - first)
        .ok()
        .and_then(|last| records(&run).nth(last));
    if let Some((_, end)) = kept
        && end < run.len()
    {
        batch.insert(&entry_key(first), &run[..end]);
    }
    Ok(())
}

fn entry_key(index: u64) -> [u8; HEAD_LEN] {
    let mut key = [b'e'; HEAD_LEN];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

/// The first index of the run to which a key belongs.
fn first_of(db: &Database, key: &[u8]) -> Result<u64, StoreError> {
    let first = key
        .get(1..HEAD_LEN)
        .and_then(|bytes| Some(u64::from_be_bytes(bytes.try_into().ok()?)));
    first.ok_or_else(|| db.damaged("it holds a key that belongs to no entry"))
}

#[cfg(test)]
mod tests {
    use super::super::super::entry::Payload;
    use super::super::super::fields::hex;
    use super::*;

    fn run(payloads: &[&'static [u8]]) -> RunBuilder {
        let (mut run, mut batch) = (
            RunBuilder {
                next: 4711,
                ..RunBuilder::default()
            },
            Batch::default(),
        );
        for (payload, index) in payloads.iter().zip(4711..) {
            run.push(
                &LogEntry {
                    at: LogPos { term: 3, index },
                    payload: Payload::Command((*payload).into()),
                },
                &mut batch,
            );
        }
        assert_eq!(batch.len(), 0);
        run
    }

    #[test]
    fn run_encoding_is_stable() {
        let run = run(&[b"start", b""]);
        assert_eq!(
            hex(&run.bytes),
            "00000012577a81d100000000000000030173746172740000000d0fac283c000000000000000301"
        );
        assert_eq!(entries_in(&run.bytes), 2);
        assert_eq!(
            records(&run.bytes).map(|(_, end)| end).collect::<Vec<_>>(),
            [22, 39]
        );
    }

    #[test]
    fn only_one_long_entry_exceeds_a_piece() {
        let (mut run, mut batch) = (RunBuilder::default(), Batch::default());
        for (index, len) in [
            (0, 3_000),
            (1, 3_000),
            (2, 3_000),
            (3, 20_000),
            (4, 1),
            (9, 1),
        ] {
            run.push(
                &LogEntry {
                    at: LogPos { term: 1, index },
                    payload: Payload::Command(vec![0; len].into()),
                },
                &mut batch,
            );
        }
        run.put(&mut batch);
        // The runs are: 0 and 1; 2; 3 in four pieces; 4; 9.
        assert_eq!(batch.len(), 8);
    }
}
