//! A run contains one checkpoint's changes in key order. Later runs override earlier ones, and all
//! runs override the base.
//!
//! A run is `[key length u16][value length u32][key][value]` for each change, terminated by the
//! maximum key length. The maximum value length marks a deleted row. These bytes are stored in
//! checksummed chunks under `y` + run u32 + chunk u32.

use super::super::codec::add_checksum;
use super::super::database::Database;
use super::super::error::StoreError;
use super::backlog::RowChange;
use super::base::{self, RowVisitor};
use super::bulk_loader::BulkLoader;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

const RUN_CHUNK_BYTES: usize = 4_000;
const END_OF_RUN: u16 = u16::MAX;
const DELETED_ROW: u32 = u32::MAX;
/// sled reuses a page's space as soon as it has relocated the page. A power failure can persist the
/// overwrite but lose the relocated copy at the end of the file, which makes sled panic on open. To
/// prevent that, unsynced data is limited to half a sled segment.
const UNSYNCED_BYTES_MAX: usize = 256 * 1024;

/// Writes a run, overwriting any unfinished one. It takes effect only once the manifest includes
/// it.
pub(super) fn write<'a>(
    db: &Database,
    run: u32,
    changes: impl Iterator<Item = RowChange<'a>>,
) -> Result<(), StoreError> {
    let mut loader = BulkLoader::new(db, UNSYNCED_BYTES_MAX);
    let mut chunk_index = 0;
    let mut write_chunk = |chunk: &[u8]| {
        let key = chunk_key(run, chunk_index);
        chunk_index += 1;
        let record = add_checksum(&key, chunk);
        loader.put(key, record)
    };
    let mut bytes = Vec::new();
    for (key, value) in changes {
        let key_len = u16::try_from(key.len()).expect("key size was validated");
        let value_len = value.map_or(Ok(DELETED_ROW), |value| u32::try_from(value.len()));
        let value_len = value_len.expect("value size was validated");
        bytes.extend_from_slice(&key_len.to_be_bytes());
        bytes.extend_from_slice(&value_len.to_be_bytes());
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value.unwrap_or_default());
        for chunk in bytes.as_chunks::<RUN_CHUNK_BYTES>().0 {
            write_chunk(chunk)?;
        }
        bytes.drain(..bytes.len() / RUN_CHUNK_BYTES * RUN_CHUNK_BYTES);
    }
    bytes.extend_from_slice(&END_OF_RUN.to_be_bytes());
    write_chunk(&bytes)?;
    loader.finish()
}

/// Visits every row in key order, merging the base, the first `run_count` runs, and the `pending`
/// changes.
pub(super) fn for_each_row<'a>(
    db: &'a Database,
    run_count: u32,
    pending: impl Iterator<Item = RowChange<'a>> + 'a,
    visit: &mut RowVisitor<'_>,
) -> Result<(), StoreError> {
    let mut merge = MergedRuns {
        readers: (0..run_count).map(|run| RunReader::new(db, run)).collect(),
        pending: Box::new(pending),
        heads: BinaryHeap::new(),
    };
    for run in 0..=merge.readers.len() {
        let head = merge.read_head(run)?;
        merge.heads.extend(head);
    }
    base::for_each_row(db, &mut |key, value| {
        let is_changed = merge.visit_up_to(Some(key), visit)?;
        if is_changed {
            Ok(())
        } else {
            visit(key, value)
        }
    })?;
    merge.visit_up_to(None, visit).map(drop)
}

type OwnedChange = (Vec<u8>, Option<Vec<u8>>);

/// A run's next change, ordered so that a max-heap yields the lowest key first and breaks ties by
/// the latest run.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RunHead {
    key: Reverse<Vec<u8>>,
    run: usize,
    value: Option<Vec<u8>>,
}

struct MergedRuns<'a> {
    readers: Vec<RunReader<'a>>,
    /// In-memory changes, treated as the latest run.
    pending: Box<dyn Iterator<Item = RowChange<'a>> + 'a>,
    heads: BinaryHeap<RunHead>,
}

impl MergedRuns<'_> {
    /// Visits the changed rows up to `upto`, or all of them for `None`. Returns whether the key
    /// `upto` itself was changed.
    fn visit_up_to(
        &mut self,
        upto: Option<&[u8]>,
        visit: &mut RowVisitor<'_>,
    ) -> Result<bool, StoreError> {
        let mut is_changed = false;
        while let Some(head) = self.pop_if(|key| upto.is_none_or(|upto| key <= upto))? {
            let key = &head.key.0[..];
            while self.pop_if(|next_key| next_key == key)?.is_some() {}
            is_changed = upto == Some(key);
            if let Some(value) = &head.value {
                visit(key, value)?;
            }
        }
        Ok(is_changed)
    }

    fn pop_if(&mut self, predicate: impl Fn(&[u8]) -> bool) -> Result<Option<RunHead>, StoreError> {
        let head = self.heads.peek().filter(|head| predicate(&head.key.0));
        let Some(run) = head.map(|head| head.run) else {
            return Ok(None);
        };
        // Consecutive rows are usually in the same run, so replacing the top rarely moves anything.
        Ok(match self.read_head(run)? {
            Some(next) => (self.heads.peek_mut()).map(|mut top| std::mem::replace(&mut *top, next)),
            None => self.heads.pop(),
        })
    }

    fn read_head(&mut self, run: usize) -> Result<Option<RunHead>, StoreError> {
        let change = match self.readers.get_mut(run) {
            Some(reader) => reader.next_change()?,
            None => {
                (self.pending.next()).map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec)))
            }
        };
        Ok(change.map(|(key, value)| RunHead {
            key: Reverse(key),
            run,
            value,
        }))
    }
}

struct RunReader<'a> {
    db: &'a Database,
    run: u32,
    next_chunk: u32,
    buffer: Vec<u8>,
    /// The read position in `buffer`.
    offset: usize,
}

impl<'a> RunReader<'a> {
    fn new(db: &'a Database, run: u32) -> Self {
        Self {
            db,
            run,
            next_chunk: 0,
            buffer: Vec::new(),
            offset: 0,
        }
    }

    fn next_change(&mut self) -> Result<Option<OwnedChange>, StoreError> {
        let key_len = u16::from_be_bytes(self.read_array()?);
        if key_len == END_OF_RUN {
            return Ok(None);
        }
        let value_len = u32::from_be_bytes(self.read_array()?);
        let key = self.read_bytes(key_len.into())?.to_vec();
        let value = match value_len {
            DELETED_ROW => None,
            len => Some(self.read_bytes(len as usize)?.to_vec()),
        };
        Ok(Some((key, value)))
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        Ok(self.read_bytes(N)?.try_into().expect("slice has length N"))
    }

    fn read_bytes(&mut self, len: usize) -> Result<&[u8], StoreError> {
        while self.buffer.len() - self.offset < len {
            let run = self.run;
            let chunk_index = self.next_chunk;
            let missing_error = || {
                self.db
                    .corruption_error(format!("piece {chunk_index} of run {run} is missing"))
            };
            let chunk = self
                .db
                .get_verified(&chunk_key(run, chunk_index))?
                .ok_or_else(missing_error)?;
            self.buffer.drain(..self.offset);
            self.buffer.extend_from_slice(&chunk);
            self.offset = 0;
            self.next_chunk = chunk_index + 1;
        }
        self.offset += len;
        Ok(&self.buffer[self.offset - len..self.offset])
    }
}

fn chunk_key(run: u32, chunk_index: u32) -> Vec<u8> {
    [&b"y"[..], &run.to_be_bytes(), &chunk_index.to_be_bytes()].concat()
}
