//! The base: all rows as of the database's creation. Later changes are stored in runs (see
//! sorted_runs.rs).
//!
//! - `r` + key: a row (row.rs).
//! - `b` + key: a block of rows (blocks.rs). A row under its own key takes precedence.
//! - `x` + key + chunk u32: the continuation of a large row.
//! - `c` or `s` + a byte: an empty padding record (bulk_loader.rs).

use super::super::database::Database;
use super::super::error::StoreError;
use super::super::fields::{self, PART_BYTES};
use super::super::row;
use super::blocks::{self, BLOCKS, Block, OpenBlock};
use super::filler::Filler;

const ROWS: (&[u8], &[u8]) = (b"r", b"s");
const CONTINUATIONS: &[u8] = b"x";
/// A new database is synced in steps of this size. One large sync would stall the log, because both
/// share the file system's journal.
const UNSYNCED_BYTES_MAX: usize = 2 << 20;

/// A callback that receives each row's key and value.
pub(super) type EachRow<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), StoreError> + 'a;

/// Fills a new database with rows that are sorted by key. Returns their count and total size.
pub(super) fn write(
    db: &Database,
    may_use_blocks: bool,
    rows: impl FnOnce(&mut EachRow<'_>) -> Result<(), StoreError>,
) -> Result<(usize, u64), StoreError> {
    let (mut filler, mut block) = (Filler::new(db, UNSYNCED_BYTES_MAX), OpenBlock::default());
    filler.fence(BLOCKS.1)?;
    filler.fence(ROWS.1)?;
    let (mut count, mut bytes, mut last) = (0, 0, Vec::new());
    rows(&mut |key, value| {
        if count > 0 && *key <= *last {
            return Err(db.damaged("its rows are not in key order"));
        }
        key.clone_into(&mut last);
        (count, bytes) = (count + 1, bytes + row::stored_bytes(key, value.len()));
        if may_use_blocks && value.len() <= blocks::VALUE_BYTES_MAX {
            return block.add(&mut filler, key, value);
        }
        let record = row::encode_row(key, value);
        let (head, mut rest) = fields::split(&record);
        filler.put([ROWS.0, key].concat(), head.to_vec())?;
        rest.try_for_each(|(part, piece)| filler.put(rest_key(key, part), piece.to_vec()))
    })?;
    block.close(&mut filler)?;
    filler.finish()?;
    Ok((count, bytes))
}

/// Verifies and visits every row in key order.
pub(super) fn each_row(db: &Database, each: &mut EachRow<'_>) -> Result<(), StoreError> {
    let mut own_rows = db.range(ROWS.0, ROWS.1).peekable();
    for block in Block::all(db) {
        for (key, value) in block?.rows(db)? {
            let mut is_replaced = false;
            while let Some(pair) =
                own_rows.next_if(|pair| !pair.as_ref().is_ok_and(|(own, _)| own[1..] > *key))
            {
                let (own, head) = pair?;
                is_replaced = own[1..] == *key;
                own_row(db, &own[1..], &head, each)?;
            }
            if !is_replaced {
                each(key, value)?;
            }
        }
    }
    own_rows.try_for_each(|pair| pair.and_then(|(own, head)| own_row(db, &own[1..], &head, each)))
}

/// Visits a row that is not in a block, given its first chunk.
fn own_row(
    db: &Database,
    key: &[u8],
    head: &[u8],
    each: &mut EachRow<'_>,
) -> Result<(), StoreError> {
    if head.len() < PART_BYTES {
        each(key, checked_record(db, key, head)?)
    } else {
        each(key, checked_record(db, key, &whole(db, key, head)?)?)
    }
}

fn whole(db: &Database, key: &[u8], head: &[u8]) -> Result<Vec<u8>, StoreError> {
    let mut record = head.to_vec();
    for part in 1.. {
        let Some(piece) = db.get(&rest_key(key, part))? else {
            break;
        };
        record.extend_from_slice(&piece);
    }
    Ok(record)
}

fn checked_record<'a>(db: &Database, key: &[u8], record: &'a [u8]) -> Result<&'a [u8], StoreError> {
    row::decode_row(key, record).ok_or_else(|| {
        let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        db.damaged(format!("row {key} has a wrong checksum"))
    })
}

fn rest_key(key: &[u8], part: u32) -> Vec<u8> {
    fields::continuation_key([CONTINUATIONS, key].concat(), part)
}
