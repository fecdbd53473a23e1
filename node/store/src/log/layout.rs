//! The layout of the log database. Only format 3 stores entries and the committed position in it
//! (see files.rs), but segments use the same run encoding.
//!
//! - `e` + index: a run of consecutive entries starting at that index, each stored as
//!   `[length u32][entry (entry.rs)]`. A run exceeds `CHUNK_BYTES` only if it is a single large
//!   entry.
//! - `e` + index + chunk u32: the continuation of a large entry (codec.rs).
//! - `mvote`, `mcommitted`, `mpurged`: the vote and the committed and purged positions, with
//!   checksums.
//!
//! sled has a fixed cost per key, so entries that are synced together share as few keys as
//! possible. Purged entries may remain in the database until their runs are removed.

use super::super::database::{Batch, Database};
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use super::super::fields::{self, FieldReader, PART_BYTES};
use std::ops::Range;
use std::path::Path;

const VOTE: &[u8] = b"mvote";
const COMMITTED: &[u8] = b"mcommitted";
const PURGED: &[u8] = b"mpurged";
/// The exclusive upper bound of all entry keys.
const END: &[u8] = b"f";
const HEAD_LEN: usize = 9;
const LENGTH_BYTES: usize = 4;

/// Packs consecutive entries into runs.
#[derive(Default)]
pub(super) struct RunBuilder {
    first: u64,
    next: u64,
    bytes: Vec<u8>,
}

impl RunBuilder {
    /// Adds an entry, first flushing the current run to `batch` if the entry doesn't fit.
    pub(super) fn push(&mut self, entry: &LogEntry, batch: &mut Batch) {
        let len = entry.encoded_len();
        // After a flush, the next entry must start a new run under its own key.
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

pub(super) fn put_record(run: &mut Vec<u8>, entry: &LogEntry) {
    let len = u32::try_from(entry.encoded_len()).expect("an entry has at most 16 MiB");
    run.extend_from_slice(&len.to_be_bytes());
    entry.encode_to(run);
}

/// Returns the number of entries in a run, or `None` if the last one is incomplete.
pub(super) fn count_whole(run: &[u8]) -> Option<u64> {
    let (count, end) = records(run).fold((0, 0), |(count, _), (_, end)| (count + 1, end));
    (end == run.len()).then_some(count)
}

/// Iterates over a run's complete records and their end offsets.
fn records(run: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    let mut fields = FieldReader(run);
    std::iter::from_fn(move || {
        let len = usize::try_from(fields.u32()?).ok()?;
        let record = fields.bytes(len)?;
        Some((record, run.len() - fields.0.len()))
    })
}

/// Returns the number of entries in a run, given its first chunk.
fn entries_in(head: &[u8]) -> u64 {
    // If the first chunk has no complete record, the run is a single large entry.
    records(head).count().max(1) as u64
}

/// Returns the start of the last run that begins at or before `index`.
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

/// Reads and verifies the entries in `range`.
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

pub(super) fn one_by_one(
    read: Result<Vec<LogEntry>, StoreError>,
) -> Vec<Result<LogEntry, StoreError>> {
    read.map_or_else(
        |error| vec![Err(error)],
        |entries| entries.into_iter().map(Ok).collect(),
    )
}

/// Iterates over the runs from `start` onward, yielding each run's first index and reassembled
/// bytes.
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

/// Decodes the entries of `run` that fall within `range`. `path` is used in errors.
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

pub(super) struct Removal {
    pub(super) batch: Batch,
    pub(super) entries: usize,
    /// The index at which the next step starts, or `None` if the purge is complete.
    pub(super) next: Option<u64>,
}

/// Builds a batch that removes the oldest runs up to `upto`. It stops at the first run boundary
/// after `keys_max` keys.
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
            // Keep the last run until all of its entries are purged.
            if first.saturating_add(entries - 1) > upto {
                break;
            }
            removal.entries += usize::try_from(entries).unwrap_or(usize::MAX);
        }
        removal.batch.remove(&key);
    }
    Ok(removal)
}

/// Builds a batch of about `keys_max` keys that removes whole entries from the end of the log, down
/// to `from`. An empty batch means that the truncation is complete.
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

/// Truncates the run that straddles `from`, if there is one.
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
        // The runs are [0, 1], [2], [3] (four chunks), [4], and [9].
        assert_eq!(batch.len(), 8);
    }
}
