//! The layout of the log's records.
//!
//! - The database contains `mvote` and `mpurged`: the vote and the purged position, with checksums.
//! - A frame in a segment contains a run: consecutive entries, each stored as
//!   `[length u32][entry (entry.rs)]`.

use super::super::codec::FieldReader;
use super::super::database::{Batch, Database};
use super::super::entry::{LogEntry, LogPos, Vote};
use super::super::error::StoreError;
use std::ops::Range;
use std::path::Path;

const VOTE_KEY: &[u8] = b"mvote";
const PURGED_KEY: &[u8] = b"mpurged";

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

pub(super) fn put_vote(batch: &mut Batch, vote: Vote) {
    batch.insert_with_checksum(VOTE_KEY, &vote.to_bytes());
}

pub(super) fn put_purged(batch: &mut Batch, purged: LogPos) {
    batch.insert_with_checksum(PURGED_KEY, &purged.to_bytes());
}

pub(super) fn read_vote(db: &Database) -> Result<Option<Vote>, StoreError> {
    db.get_decoded(VOTE_KEY, Vote::from_bytes)
}

pub(super) fn read_purged(db: &Database) -> Result<Option<LogPos>, StoreError> {
    db.get_decoded(PURGED_KEY, LogPos::from_bytes)
}

pub(super) fn transpose_entries(
    result: Result<Vec<LogEntry>, StoreError>,
) -> Vec<Result<LogEntry, StoreError>> {
    result.map_or_else(
        |error| vec![Err(error)],
        |entries| entries.into_iter().map(Ok).collect(),
    )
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

#[cfg(test)]
mod tests {
    use super::super::super::codec::hex;
    use super::super::super::entry::Payload;
    use super::*;

    #[test]
    fn run_encoding_is_stable() {
        let mut run = Vec::new();
        for (payload, index) in [&b"start"[..], b""].into_iter().zip(4711..) {
            let entry = LogEntry {
                pos: LogPos { term: 3, index },
                payload: Payload::Command(payload.into()),
            };
            append_entry(&mut run, &entry);
        }
        assert_eq!(
            hex(&run),
            "00000012577a81d100000000000000030173746172740000000d0fac283c000000000000000301"
        );
        assert_eq!(count_entries(&run), Some(2));
        assert_eq!(
            records(&run).map(|(_, end)| end).collect::<Vec<_>>(),
            [22, 39]
        );
    }
}
