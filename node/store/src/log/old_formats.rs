//! Moves the log of an earlier release from the database into segments when the store is opened.
//!
//! Format 3 stored the entries and the committed position in the database. Releases up to 0.6.0
//! left them there when they upgraded to format 4, and continued the log in segments. The first
//! frame then replaces all entries of the database from its index onward.
//!
//! - `e` + index: a run (layout.rs) that starts at that index.
//! - `e` + index + chunk u32: the continuation of a large run (codec.rs).
//! - `mcommitted`: the committed position, unless a frame exists.
//!
//! The whole log is copied to a new directory, which replaces the segments in one step. The old
//! keys are deleted last, so after a crash, the next start finds them and finishes the job.

use super::super::database::{Batch, Database};
use super::super::disk;
use super::super::entry::{LogEntry, LogPos};
use super::super::error::{OpenError, StoreError};
use super::files::LogFiles;
use super::layout;
use super::recovery::next_index;
use super::segments::{SegmentScan, SegmentWriter, Segments};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

const COMMITTED_KEY: &[u8] = b"mcommitted";
const ENTRY_KEYS: (&[u8], &[u8]) = (b"e", b"f");
/// The length of a run's key. Continuation keys are longer.
const RUN_KEY_LEN: usize = 9;
/// The size at which a frame of copied entries is written.
const FRAME_BYTES: usize = 1 << 20;
const DELETE_BATCH_KEYS: usize = 1_000;

/// Leaves the store in the current format, with the whole log in its segments.
pub(crate) fn migrate(files: &LogFiles, is_format_3: bool) -> Result<(), OpenError> {
    let db = &files.db;
    let old_committed = db.get_decoded(COMMITTED_KEY, LogPos::from_bytes)?;
    let has_entries = db.range(ENTRY_KEYS.0, ENTRY_KEYS.1).next().is_some();
    if !is_format_3 && !has_entries && old_committed.is_none() {
        return Ok(());
    }
    let dir = files.directory.segments_dir();
    let io_error = |error| OpenError::io("replace", &dir, error);
    disk::clean_up_replaced_dir(&dir).map_err(io_error)?;
    if is_format_3 {
        // The old release may have run since an interrupted migration wrote these segments.
        disk::create_empty_dir(&dir).map_err(io_error)?;
    }
    let segments = Segments::empty(dir.clone());
    let committed = SegmentScan::scan(&segments, files.store_id)?.committed_or(old_committed);
    let first = next_index(layout::read_purged(db)?);
    let in_database = first..segments.first_index().unwrap_or(u64::MAX);
    if !in_database.is_empty() {
        let new_dir = disk::temp_path(&dir);
        disk::create_empty_dir(&new_dir).map_err(io_error)?;
        let entries = read_entries(db, in_database).chain(segments.entries(first..u64::MAX));
        write_segments(files, &new_dir, first, entries, committed)?;
        disk::replace_dir(&dir).map_err(io_error)?;
        disk::clean_up_replaced_dir(&dir).map_err(io_error)?;
    }
    if is_format_3 {
        files.directory.write_current_format(files.store_id)?;
    }
    delete_old_keys(db)?;
    tracing::info!("the log was converted to the newest format");
    Ok(())
}

/// Reads and verifies the database's entries in `range`.
fn read_entries(
    db: &Database,
    range: Range<u64>,
) -> impl Iterator<Item = Result<LogEntry, StoreError>> + '_ {
    let mut pairs = db.range(ENTRY_KEYS.0, ENTRY_KEYS.1).peekable();
    let runs = std::iter::from_fn(move || {
        let entries = pairs.next()?.and_then(|(key, head)| {
            let first_index = (key.get(1..RUN_KEY_LEN))
                .and_then(|bytes| Some(u64::from_be_bytes(bytes.try_into().ok()?)))
                .ok_or_else(|| db.corruption_error("it holds a key that belongs to no entry"))?;
            let mut run = head.to_vec();
            while let Some(Ok((_, chunk))) = pairs.next_if(|pair| {
                (pair.as_ref()).is_ok_and(|(next, _)| next.starts_with(&key[..RUN_KEY_LEN]))
            }) {
                run.extend_from_slice(&chunk);
            }
            match layout::decode_run(db.dir(), first_index, &run, &range) {
                // A purged or replaced run is irrelevant. If it does contain a needed entry, that
                // entry is reported as missing.
                Err(_) if !range.contains(&first_index) => Ok(Vec::new()),
                result => result,
            }
        });
        Some(entries)
    });
    runs.flat_map(layout::transpose_entries)
}

/// Durably writes the entries, which must be consecutive from `first`, to the empty `dir`.
fn write_segments(
    files: &LogFiles,
    dir: &Path,
    first: u64,
    entries: impl Iterator<Item = Result<LogEntry, StoreError>>,
    committed: Option<LogPos>,
) -> Result<(), StoreError> {
    let mut writer = SegmentWriter::resume(
        Segments::empty(dir.to_owned()),
        SegmentScan::empty(),
        files.store_id,
        Arc::clone(&files.syncer),
        first,
        None,
    )?;
    // This also makes an empty log write a frame.
    writer.set_committed(committed);
    let mut frame_bytes = 0;
    for (entry, index) in entries.zip(first..=u64::MAX) {
        let entry = entry?;
        if entry.pos.index != index {
            return Err((files.db).corruption_error(format!("entry {index} is missing")));
        }
        writer.append(&entry)?;
        frame_bytes += entry.encoded_len();
        if frame_bytes >= FRAME_BYTES {
            writer.sync()?;
            frame_bytes = 0;
        }
    }
    writer.sync().map(drop)
}

fn delete_old_keys(db: &Database) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    for pair in db.range(ENTRY_KEYS.0, ENTRY_KEYS.1) {
        batch.remove(&pair?.0);
        if batch.len() == DELETE_BATCH_KEYS {
            db.apply(std::mem::take(&mut batch))?;
            db.sync()?;
        }
    }
    batch.remove(COMMITTED_KEY);
    db.apply(batch)?;
    db.sync()
}
