//! The layout of the tables in their database.
//!
//! - `r` + key: a row (row.rs).
//! - `b` + key: a block of rows (blocks.rs). A row under its own key takes precedence.
//! - `x` + key + part u32: the rest of a long row.
//! - `mapplied`: the position of the last applied entry.
//! - `mmembership`: the last membership.
//! - `mloading`: the metadata of a snapshot, as long as that snapshot replaces the rows.
//! - `minstalled`: the position of the last snapshot that has replaced the rows.

use super::super::database::{Batch, Database};
use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::fields::{self, PART_BYTES};
use super::super::row::{self, SnapshotMeta, TablesMeta};
use super::blocks::{BLOCKS, Block, RowBytes};
use bytes::Bytes;
use std::collections::HashMap;

const APPLIED: &[u8] = b"mapplied";
const INSTALLED: &[u8] = b"minstalled";
const LOADING: &[u8] = b"mloading";
const MEMBERSHIP: &[u8] = b"mmembership";
const ROWS: (&[u8], &[u8]) = (b"r", b"s");
const CONTINUATIONS: (&[u8], &[u8]) = (b"x", b"y");

/// How many continuations each long row has. Most rows are short and not in this map.
pub(super) type Wide = HashMap<Vec<u8>, u32>;

/// Adds the change of a row to the batch. If the row had more continuations before, the batch
/// removes them.
pub(super) fn put_row(batch: &mut Batch, wide: &mut Wide, key: &[u8], value: Option<&[u8]>) {
    let before = if wide.is_empty() {
        0
    } else {
        wide.remove(key).unwrap_or(0)
    };
    let Some(value) = value else {
        batch.remove(&row_key(key));
        (1..=before).for_each(|part| batch.remove(&rest_key(key, part)));
        return;
    };
    let record = row::encode_row(key, value);
    let (head, rest) = fields::split(&record);
    batch.insert(&row_key(key), head);
    for (part, piece) in rest {
        batch.insert(&rest_key(key, part), piece);
    }
    let now = fields::continuations(record.len());
    (now + 1..=before).for_each(|part| batch.remove(&rest_key(key, part)));
    if now > 0 {
        wide.insert(key.to_vec(), now);
    }
}

/// Counts the continuations of each row in the database.
pub(super) fn wide(db: &Database) -> Result<Wide, StoreError> {
    let mut wide = Wide::new();
    for pair in db.range(CONTINUATIONS.0, CONTINUATIONS.1) {
        let (key, _) = pair?;
        let (key, part) = key[1..]
            .split_last_chunk::<4>()
            .ok_or_else(|| db.damaged("it holds a key that belongs to no row"))?;
        let parts = wide.entry(key.to_vec()).or_default();
        *parts = u32::from_be_bytes(*part).max(*parts);
    }
    Ok(wide)
}

/// Returns the highest key of this kind among the single rows and the blocks. The result is empty if
/// the tables have no row of this kind.
pub(super) fn highest_key(db: &Database, kind: u8) -> Result<Vec<u8>, StoreError> {
    let mut highest = Vec::new();
    for (first, end) in [ROWS, BLOCKS] {
        let end = kind
            .checked_add(1)
            .map_or(end.to_vec(), |next| [first, &[next]].concat());
        if let Some(pair) = db.range(&[first, &[kind]].concat(), &end).next_back() {
            highest = highest.max(pair?.0[1..].to_vec());
        }
    }
    Ok(highest)
}

/// The rows of a block that are not stored under their own keys too.
pub(super) fn without_own_key<'a>(
    db: &Database,
    rows: Vec<RowBytes<'a>>,
) -> Result<Vec<RowBytes<'a>>, StoreError> {
    let mut without = Vec::new();
    for (key, value) in rows {
        if db.get(&row_key(key))?.is_none() {
            without.push((key, value));
        }
    }
    Ok(without)
}

/// Calls `each` for every row in key order. The CRC of each row is checked.
pub(super) fn each_row(
    db: &Database,
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut own_rows = db.range(ROWS.0, ROWS.1).peekable();
    for block in Block::all_from(db, &[]) {
        for (key, value) in block?.rows(db)? {
            let mut is_replaced = false;
            while let Some(pair) =
                own_rows.next_if(|pair| !pair.as_ref().is_ok_and(|(own, _)| own[1..] > *key))
            {
                let (own, head) = pair?;
                is_replaced = own[1..] == *key;
                own_row(db, &own[1..], &head, &mut each)?;
            }
            if !is_replaced {
                each(key, value)?;
            }
        }
    }
    own_rows
        .try_for_each(|pair| pair.and_then(|(own, head)| own_row(db, &own[1..], &head, &mut each)))
}

/// Calls `each` for the row whose record begins with `head`.
fn own_row(
    db: &Database,
    key: &[u8],
    head: &[u8],
    each: &mut impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    if head.len() < PART_BYTES {
        each(key, checked(db, key, head)?)
    } else {
        each(key, checked(db, key, &whole(db, key, head)?)?)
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

fn checked<'a>(db: &Database, key: &[u8], record: &'a [u8]) -> Result<&'a [u8], StoreError> {
    row::decode_row(key, record).ok_or_else(|| {
        let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        db.damaged(format!("row {key} has a wrong checksum"))
    })
}

/// Prepares the removal of at most `max` rows, blocks or continuations. The batch is empty when none is
/// left.
pub(super) fn remove_some(db: &Database, max: usize) -> Result<Batch, StoreError> {
    let mut batch = Batch::default();
    for pair in db
        .range(ROWS.0, ROWS.1)
        .chain(db.range(BLOCKS.0, BLOCKS.1))
        .chain(db.range(CONTINUATIONS.0, CONTINUATIONS.1))
        .take(max)
    {
        batch.remove(&pair?.0);
    }
    Ok(batch)
}

pub(super) fn put_applied(batch: &mut Batch, applied: LogPos) {
    batch.seal(APPLIED, &applied.to_bytes());
}

pub(super) fn put_membership(batch: &mut Batch, at: Option<LogPos>, membership: &[u8]) {
    batch.seal(MEMBERSHIP, &row::encode_membership(at, membership));
}

/// Records that a snapshot is replacing the rows.
pub(super) fn put_loading(batch: &mut Batch, snapshot: &SnapshotMeta) {
    batch.seal(LOADING, &snapshot.encode());
}

/// Records that a snapshot has replaced all rows.
pub(super) fn put_installed(batch: &mut Batch, snapshot: &SnapshotMeta) {
    batch.remove(LOADING);
    match snapshot.last {
        Some(last) => {
            put_applied(batch, last);
            batch.seal(INSTALLED, &last.to_bytes());
        }
        None => {
            batch.remove(APPLIED);
            batch.remove(INSTALLED);
        }
    }
    if snapshot.membership.is_empty() && snapshot.membership_at.is_none() {
        batch.remove(MEMBERSHIP);
    } else {
        put_membership(batch, snapshot.membership_at, &snapshot.membership);
    }
}

pub(super) fn meta(db: &Database) -> Result<TablesMeta, StoreError> {
    Ok(TablesMeta {
        last_applied: position(db, APPLIED)?,
        membership: membership(db)?,
    })
}

pub(super) fn installed(db: &Database) -> Result<Option<LogPos>, StoreError> {
    position(db, INSTALLED)
}

/// The snapshot that was replacing the rows when the process ended, if one was.
pub(super) fn loading(db: &Database) -> Result<Option<SnapshotMeta>, StoreError> {
    db.record(LOADING, SnapshotMeta::decode)
}

fn membership(db: &Database) -> Result<Option<(Option<LogPos>, Bytes)>, StoreError> {
    db.record(MEMBERSHIP, row::decode_membership)
}

fn position(db: &Database, key: &[u8]) -> Result<Option<LogPos>, StoreError> {
    db.record(key, LogPos::from_bytes)
}

fn row_key(key: &[u8]) -> Vec<u8> {
    [ROWS.0, key].concat()
}

fn rest_key(key: &[u8], part: u32) -> Vec<u8> {
    fields::continuation_key([CONTINUATIONS.0, key].concat(), part)
}
