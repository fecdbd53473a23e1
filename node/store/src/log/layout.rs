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

use super::super::codec::{self, CHUNK_BYTES, FieldReader};
use super::super::database::{Batch, Database};
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use std::ops::Range;
use std::path::Path;

const VOTE_KEY: &[u8] = b"mvote";
const COMMITTED_KEY: &[u8] = b"mcommitted";
const PURGED_KEY: &[u8] = b"mpurged";
/// The exclusive upper bound of all entry keys.
const ENTRIES_END_KEY: &[u8] = b"f";
const ENTRY_KEY_LEN: usize = 9;
const LENGTH_PREFIX_BYTES: usize = 4;

/// Packs consecutive entries into runs.
#[derive(Default)]
pub(super) struct RunBuilder {
    first_index: u64,
    next_index: u64,
    bytes: Vec<u8>,
}

impl RunBuilder {
    /// Adds an entry, first flushing the current run to `batch` if the entry doesn't fit.
    pub(super) fn push(&mut self, entry: &LogEntry, batch: &mut Batch) {
        let len = entry.encoded_len();
        // After a flush, the next entry must start a new run under its own key.
        if self.bytes.is_empty()
            || self.next_index != entry.pos.index
            || self.bytes.len() + LENGTH_PREFIX_BYTES + len > CHUNK_BYTES
        {
            self.flush(batch);
            self.first_index = entry.pos.index;
        }
        append_entry(&mut self.bytes, entry);
        self.next_index = entry.pos.index.saturating_add(1);
    }

    pub(super) fn flush(&mut self, batch: &mut Batch) {
        if self.bytes.is_empty() {
            return;
        }
        let key = entry_key(self.first_index);
        let (head, rest) = codec::split(&self.bytes);
        batch.insert(&key, head);
        for (chunk_index, chunk) in rest {
            batch.insert(&codec::continuation_key(key.to_vec(), chunk_index), chunk);
        }
        self.bytes.clear();
    }
}

pub(super) fn append_entry(run: &mut Vec<u8>, entry: &LogEntry) {
    let len = u32::try_from(entry.encoded_len()).expect("an entry is at most 16 MiB");
    run.extend_from_slice(&len.to_be_bytes());
    entry.encode_to(run);
}

/// Returns the number of entries in a run, or `None` if the last one is incomplete.
pub(super) fn count_entries(run: &[u8]) -> Option<u64> {
    let (count, end) = records(run).fold((0, 0), |(count, _), (_, end)| (count + 1, end));
    (end == run.len()).then_some(count)
}

/// Iterates over a run's complete records and their end offsets.
fn records(run: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    let mut reader = FieldReader(run);
    std::iter::from_fn(move || {
        let len = usize::try_from(reader.u32()?).ok()?;
        let record = reader.bytes(len)?;
        Some((record, run.len() - reader.0.len()))
    })
}

/// Returns the number of entries in a run, given its first chunk.
fn count_entries_in_head(head: &[u8]) -> u64 {
    // If the first chunk has no complete record, the run is a single large entry.
    records(head).count().max(1) as u64
}

/// Returns the start of the last run that begins at or before `index`.
fn find_run_start(db: &Database, index: u64) -> Result<Option<u64>, StoreError> {
    let end = index
        .checked_add(1)
        .map_or(ENTRIES_END_KEY.to_vec(), |end| entry_key(end).to_vec());
    let Some(pair) = db.range(&entry_key(0), &end).next_back() else {
        return Ok(None);
    };
    parse_entry_key(db, &pair?.0).map(Some)
}

pub(super) fn put_vote(batch: &mut Batch, vote: Vote) {
    batch.insert_with_checksum(VOTE_KEY, &vote.to_bytes());
}

pub(super) fn put_purged(batch: &mut Batch, purged: LogPos) {
    batch.insert_with_checksum(PURGED_KEY, &purged.to_bytes());
}

pub(super) fn put_committed(batch: &mut Batch, committed: Option<LogPos>) {
    match committed {
        Some(committed) => batch.insert_with_checksum(COMMITTED_KEY, &committed.to_bytes()),
        None => batch.remove(COMMITTED_KEY),
    }
}

pub(super) fn read_vote(db: &Database) -> Result<Option<Vote>, StoreError> {
    db.get_decoded(VOTE_KEY, Vote::from_bytes)
}

pub(super) fn read_committed(db: &Database) -> Result<Option<LogPos>, StoreError> {
    db.get_decoded(COMMITTED_KEY, LogPos::from_bytes)
}

pub(super) fn read_purged(db: &Database) -> Result<Option<LogPos>, StoreError> {
    db.get_decoded(PURGED_KEY, LogPos::from_bytes)
}

/// Reads and verifies the entries in `range`.
pub(super) fn read_entries(
    db: &Database,
    range: Range<u64>,
) -> Result<impl Iterator<Item = Result<LogEntry, StoreError>> + '_, StoreError> {
    let start = find_run_start(db, range.start)?.unwrap_or(range.start);
    Ok(
        read_runs(db, start, &entry_key(range.end)).flat_map(move |run| {
            transpose_entries(
                run.and_then(|(first_index, run)| decode_run(db.dir(), first_index, &run, &range)),
            )
        }),
    )
}

pub(super) fn transpose_entries(
    result: Result<Vec<LogEntry>, StoreError>,
) -> Vec<Result<LogEntry, StoreError>> {
    result.map_or_else(
        |error| vec![Err(error)],
        |entries| entries.into_iter().map(Ok).collect(),
    )
}

/// Iterates over the runs from `start` onward, yielding each run's first index and reassembled
/// bytes.
fn read_runs<'a>(
    db: &'a Database,
    start: u64,
    end: &[u8],
) -> impl Iterator<Item = Result<(u64, Vec<u8>), StoreError>> + use<'a> {
    let mut pairs = db.range(&entry_key(start), end).peekable();
    std::iter::from_fn(move || {
        let head = match pairs.next()? {
            Ok((key, head)) => {
                parse_entry_key(db, &key).map(|first_index| (first_index, head.to_vec()))
            }
            Err(error) => Err(error),
        };
        let (first_index, mut run) = match head {
            Ok(head) => head,
            Err(error) => return Some(Err(error)),
        };
        let is_continuation =
            |key: &[u8]| key.len() > ENTRY_KEY_LEN && key.starts_with(&entry_key(first_index));
        while let Some(Ok((_, chunk))) =
            pairs.next_if(|pair| pair.as_ref().is_ok_and(|(key, _)| is_continuation(key)))
        {
            run.extend_from_slice(&chunk);
        }
        Some(Ok((first_index, run)))
    })
}

/// Decodes the entries of `run` that fall within `range`. `path` is used in errors.
pub(super) fn decode_run(
    path: &Path,
    first_index: u64,
    run: &[u8],
    range: &Range<u64>,
) -> Result<Vec<LogEntry>, StoreError> {
    let mut entries = Vec::new();
    let mut index = first_index;
    let mut bytes_read = 0;
    for (record, end) in records(run) {
        if range.contains(&index) {
            entries
                .push(LogEntry::decode(index, record).ok_or_else(|| checksum_error(path, index))?);
        }
        index = index.saturating_add(1);
        bytes_read = end;
    }
    if bytes_read == run.len() {
        Ok(entries)
    } else {
        Err(checksum_error(path, index))
    }
}

fn checksum_error(path: &Path, index: u64) -> StoreError {
    StoreError::damaged(path, format!("entry {index} has a wrong checksum"))
}

pub(super) struct PurgeStep {
    pub(super) batch: Batch,
    pub(super) entry_count: usize,
    /// The index at which the next step starts, or `None` if the purge is complete.
    pub(super) next_index: Option<u64>,
}

/// Builds a batch that removes the oldest runs up to `upto`. It stops at the first run boundary
/// after `keys_max` keys.
pub(super) fn build_purge_step(
    db: &Database,
    from: u64,
    upto: u64,
    keys_max: usize,
) -> Result<PurgeStep, StoreError> {
    let start = find_run_start(db, from)?.unwrap_or(from);
    let end = upto
        .checked_add(1)
        .map_or(ENTRIES_END_KEY.to_vec(), |end| entry_key(end).to_vec());
    let mut step = PurgeStep {
        batch: Batch::default(),
        entry_count: 0,
        next_index: None,
    };
    for pair in db.range(&entry_key(start), &end) {
        let (key, value) = pair?;
        if key.len() == ENTRY_KEY_LEN {
            let first_index = parse_entry_key(db, &key)?;
            let entry_count = count_entries_in_head(&value);
            if step.batch.len() >= keys_max {
                step.next_index = Some(first_index);
                break;
            }
            // Keep the last run until all of its entries are purged.
            if first_index.saturating_add(entry_count - 1) > upto {
                break;
            }
            step.entry_count += usize::try_from(entry_count).unwrap_or(usize::MAX);
        }
        step.batch.remove(&key);
    }
    Ok(step)
}

/// Builds a batch of about `keys_max` keys that removes whole entries from the end of the log, down
/// to `from`. An empty batch means that the truncation is complete.
pub(super) fn build_truncate_batch(
    db: &Database,
    from: u64,
    keys_max: usize,
) -> Result<Batch, StoreError> {
    let mut batch = Batch::default();
    for pair in db.range(&entry_key(from), ENTRIES_END_KEY).rev() {
        let (key, _) = pair?;
        batch.remove(&key);
        if batch.len() >= keys_max && key.len() == ENTRY_KEY_LEN {
            return Ok(batch);
        }
    }
    truncate_run(db, from, &mut batch)?;
    Ok(batch)
}

/// Truncates the run that straddles `from`, if there is one.
fn truncate_run(db: &Database, from: u64, batch: &mut Batch) -> Result<(), StoreError> {
    let Some(last_index) = from.checked_sub(1) else {
        return Ok(());
    };
    let Some(first_index) = find_run_start(db, last_index)? else {
        return Ok(());
    };
    let Some(run) = db.get(&entry_key(first_index))? else {
        return Ok(());
    };
    let last_record = usize::try_from(last_index - first_index)
        .ok()
        .and_then(|last| records(&run).nth(last));
    if let Some((_, end)) = last_record
        && end < run.len()
    {
        batch.insert(&entry_key(first_index), &run[..end]);
    }
    Ok(())
}

fn entry_key(index: u64) -> [u8; ENTRY_KEY_LEN] {
    let mut key = [b'e'; ENTRY_KEY_LEN];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

fn parse_entry_key(db: &Database, key: &[u8]) -> Result<u64, StoreError> {
    let first_index = key
        .get(1..ENTRY_KEY_LEN)
        .and_then(|bytes| Some(u64::from_be_bytes(bytes.try_into().ok()?)));
    first_index.ok_or_else(|| db.corruption_error("it holds a key that belongs to no entry"))
}

#[cfg(test)]
mod tests {
    use super::super::super::codec::hex;
    use super::super::super::entry::Payload;
    use super::*;

    fn build_run(payloads: &[&'static [u8]]) -> RunBuilder {
        let mut run = RunBuilder {
            next_index: 4711,
            ..RunBuilder::default()
        };
        let mut batch = Batch::default();
        for (payload, index) in payloads.iter().zip(4711..) {
            run.push(
                &LogEntry {
                    pos: LogPos { term: 3, index },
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
        let run = build_run(&[b"start", b""]);
        assert_eq!(
            hex(&run.bytes),
            "00000012577a81d100000000000000030173746172740000000d0fac283c000000000000000301"
        );
        assert_eq!(count_entries_in_head(&run.bytes), 2);
        assert_eq!(
            records(&run.bytes).map(|(_, end)| end).collect::<Vec<_>>(),
            [22, 39]
        );
    }

    #[test]
    fn entries_are_packed_and_split_by_chunk_size() {
        let mut run = RunBuilder::default();
        let mut batch = Batch::default();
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
                    pos: LogPos { term: 1, index },
                    payload: Payload::Command(vec![0; len].into()),
                },
                &mut batch,
            );
        }
        run.flush(&mut batch);
        // The runs are [0, 1], [2], [3] (four chunks), [4], and [9].
        assert_eq!(batch.len(), 8);
    }
}
