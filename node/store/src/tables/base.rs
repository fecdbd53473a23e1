//! The base: all rows as of the database's creation. Later changes are stored in runs (see
//! sorted_runs.rs).
//!
//! - `r` + key: a row (row.rs).
//! - `b` + key: a block of rows (blocks.rs). A row under its own key takes precedence.
//! - `x` + key + chunk u32: the continuation of a large row.
//! - `c` or `s` + a byte: an empty padding record (bulk_loader.rs).

use super::super::codec::{self, CHUNK_BYTES};
use super::super::database::Database;
use super::super::error::StoreError;
use super::super::row;
use super::blocks::{self, BLOCK_KEY_RANGE, Block, BlockBuilder};
use super::bulk_loader::BulkLoader;

const ROW_KEY_RANGE: (&[u8], &[u8]) = (b"r", b"s");
const CONTINUATION_PREFIX: &[u8] = b"x";
/// A new database is synced in steps of this size. One large sync would stall the log, because both
/// share the file system's journal.
const UNSYNCED_BYTES_MAX: usize = 2 << 20;

/// A callback that receives each row's key and value.
pub(super) type RowVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), StoreError> + 'a;

/// Fills a new database with rows that are sorted by key. Returns their count and total size.
pub(super) fn write(
    db: &Database,
    produce_rows: impl FnOnce(&mut RowVisitor<'_>) -> Result<(), StoreError>,
) -> Result<(usize, u64), StoreError> {
    let mut loader = BulkLoader::new(db, UNSYNCED_BYTES_MAX);
    let mut block = BlockBuilder::default();
    loader.pad_range_end(BLOCK_KEY_RANGE.1)?;
    loader.pad_range_end(ROW_KEY_RANGE.1)?;
    let mut count = 0;
    let mut bytes = 0;
    let mut last_key = Vec::new();
    produce_rows(&mut |key, value| {
        if count > 0 && *key <= *last_key {
            return Err(db.corruption_error("its rows are not in key order"));
        }
        key.clone_into(&mut last_key);
        count += 1;
        bytes += row::stored_size(key, value.len());
        if value.len() <= blocks::VALUE_BYTES_MAX {
            return block.add(&mut loader, key, value);
        }
        let record = row::encode_row(key, value);
        let (head, mut rest) = codec::split(&record);
        loader.put([ROW_KEY_RANGE.0, key].concat(), head.to_vec())?;
        rest.try_for_each(|(chunk_index, chunk)| {
            loader.put(continuation_key(key, chunk_index), chunk.to_vec())
        })
    })?;
    block.flush(&mut loader)?;
    loader.finish()?;
    Ok((count, bytes))
}

/// Verifies and visits every row in key order.
pub(super) fn for_each_row(db: &Database, visit: &mut RowVisitor<'_>) -> Result<(), StoreError> {
    let mut standalone_rows = db.range(ROW_KEY_RANGE.0, ROW_KEY_RANGE.1).peekable();
    for block in Block::read_all(db) {
        for (key, value) in block?.rows(db)? {
            let mut is_replaced = false;
            while let Some(pair) = standalone_rows
                .next_if(|pair| !pair.as_ref().is_ok_and(|(db_key, _)| db_key[1..] > *key))
            {
                let (db_key, head) = pair?;
                is_replaced = db_key[1..] == *key;
                visit_standalone_row(db, &db_key[1..], &head, visit)?;
            }
            if !is_replaced {
                visit(key, value)?;
            }
        }
    }
    standalone_rows.try_for_each(|pair| {
        pair.and_then(|(db_key, head)| visit_standalone_row(db, &db_key[1..], &head, visit))
    })
}

/// Visits a row that is not in a block, given its first chunk.
fn visit_standalone_row(
    db: &Database,
    key: &[u8],
    head: &[u8],
    visit: &mut RowVisitor<'_>,
) -> Result<(), StoreError> {
    if head.len() < CHUNK_BYTES {
        visit(key, verify_row(db, key, head)?)
    } else {
        visit(key, verify_row(db, key, &read_full_record(db, key, head)?)?)
    }
}

fn read_full_record(db: &Database, key: &[u8], head: &[u8]) -> Result<Vec<u8>, StoreError> {
    let mut record = head.to_vec();
    for chunk_index in 1.. {
        let Some(chunk) = db.get(&continuation_key(key, chunk_index))? else {
            break;
        };
        record.extend_from_slice(&chunk);
    }
    Ok(record)
}

fn verify_row<'a>(db: &Database, key: &[u8], record: &'a [u8]) -> Result<&'a [u8], StoreError> {
    row::decode_row(key, record).ok_or_else(|| {
        let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        db.corruption_error(format!("row {key} has a wrong checksum"))
    })
}

fn continuation_key(key: &[u8], chunk_index: u32) -> Vec<u8> {
    codec::continuation_key([CONTINUATION_PREFIX, key].concat(), chunk_index)
}
