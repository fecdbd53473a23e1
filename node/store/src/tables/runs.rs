//! A run contains one checkpoint's changes in key order. Later runs override earlier ones, and all
//! runs override the base.
//!
//! A run is `[key length u16][value length u32][key][value]` for each change, terminated by the
//! maximum key length. The maximum value length marks a deleted row. These bytes are stored in
//! checksummed chunks under `y` + run u32 + chunk u32.

use super::super::database::Database;
use super::super::error::StoreError;
use super::super::fields::seal;
use super::backlog::RowChange;
use super::base::{self, EachRow};
use super::filler::Filler;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

const PIECE_BYTES: usize = 4_000;
const END: u16 = u16::MAX;
const REMOVED: u32 = u32::MAX;
/// sled reuses a page's space as soon as it has relocated the page. A power failure can persist the
/// overwrite but lose the relocated copy at the end of the file, which makes sled panic on open. To
/// prevent that, unsynced data is limited to half a sled segment.
const UNSYNCED_BYTES_MAX: usize = 256 * 1024;

/// Writes a run, overwriting any unfinished one. It takes effect only once the manifest includes
/// it.
pub(super) fn write(db: &Database, run: u32, changes: &[RowChange<'_>]) -> Result<(), StoreError> {
    let (mut filler, mut pieces) = (Filler::new(db, UNSYNCED_BYTES_MAX), 0);
    let mut put = |piece: &[u8]| {
        let key = piece_key(run, pieces);
        pieces += 1;
        let record = seal(&key, piece);
        filler.put(key, record)
    };
    let mut bytes = Vec::new();
    for (key, value) in changes {
        let key_len = u16::try_from(key.len()).expect("the length of the key was checked");
        let value_len = value.map_or(Ok(REMOVED), |value| u32::try_from(value.len()));
        let value_len = value_len.expect("the length of the value was checked");
        bytes.extend_from_slice(&key_len.to_be_bytes());
        bytes.extend_from_slice(&value_len.to_be_bytes());
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value.unwrap_or_default());
        bytes.chunks_exact(PIECE_BYTES).try_for_each(&mut put)?;
        bytes.drain(..bytes.len() / PIECE_BYTES * PIECE_BYTES);
    }
    bytes.extend_from_slice(&END.to_be_bytes());
    put(&bytes)?;
    filler.finish()
}

/// Visits every row in key order, merging the base, the first `run_count` runs, and the `pending`
/// changes.
pub(super) fn each_row(
    db: &Database,
    runs: u32,
    newest: &[RowChange<'_>],
    each: &mut EachRow<'_>,
) -> Result<(), StoreError> {
    let mut merge = MergedRuns {
        readers: (0..runs).map(|run| RunReader::new(db, run)).collect(),
        newest,
        heads: BinaryHeap::new(),
    };
    for run in 0..=merge.readers.len() {
        let head = merge.read_head(run)?;
        merge.heads.extend(head);
    }
    base::each_row(db, &mut |key, value| {
        let is_changed = merge.pass(Some(key), each)?;
        if is_changed { Ok(()) } else { each(key, value) }
    })?;
    merge.pass(None, each).map(drop)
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
    newest: &'a [RowChange<'a>],
    heads: BinaryHeap<RunHead>,
}

impl MergedRuns<'_> {
    /// Visits the changed rows up to `upto`, or all of them for `None`. Returns whether the key
    /// `upto` itself was changed.
    fn pass(&mut self, upto: Option<&[u8]>, each: &mut EachRow<'_>) -> Result<bool, StoreError> {
        let mut is_changed = false;
        while let Some(head) = self.take_if(|key| upto.is_none_or(|upto| key <= upto))? {
            let key = &head.key.0[..];
            while self.take_if(|outdated| outdated == key)?.is_some() {}
            is_changed = upto == Some(key);
            if let Some(value) = &head.value {
                each(key, value)?;
            }
        }
        Ok(is_changed)
    }

    fn take_if(&mut self, is_due: impl Fn(&[u8]) -> bool) -> Result<Option<RunHead>, StoreError> {
        let head = self.heads.peek().filter(|head| is_due(&head.key.0));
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
            None => (self.newest.split_off_first())
                .map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))),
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
    next_piece: u32,
    bytes: Vec<u8>,
    /// The read position in `buffer`.
    used: usize,
}

impl<'a> RunReader<'a> {
    fn new(db: &'a Database, run: u32) -> Self {
        Self {
            db,
            run,
            next_piece: 0,
            bytes: Vec::new(),
            used: 0,
        }
    }

    fn next_change(&mut self) -> Result<Option<OwnedChange>, StoreError> {
        let key_len = u16::from_be_bytes(self.array()?);
        if key_len == END {
            return Ok(None);
        }
        let value_len = u32::from_be_bytes(self.array()?);
        let key = self.take(key_len.into())?.to_vec();
        let value = match value_len {
            REMOVED => None,
            len => Some(self.take(len as usize)?.to_vec()),
        };
        Ok(Some((key, value)))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], StoreError> {
        Ok(self.take(N)?.try_into().expect("N bytes were taken"))
    }

    fn take(&mut self, len: usize) -> Result<&[u8], StoreError> {
        while self.bytes.len() - self.used < len {
            let (run, number) = (self.run, self.next_piece);
            let missing = || {
                self.db
                    .damaged(format!("piece {number} of run {run} is missing"))
            };
            let piece = self
                .db
                .sealed(&piece_key(run, number))?
                .ok_or_else(missing)?;
            self.bytes.drain(..self.used);
            self.bytes.extend_from_slice(&piece);
            (self.used, self.next_piece) = (0, number + 1);
        }
        self.used += len;
        Ok(&self.bytes[self.used - len..self.used])
    }
}

fn piece_key(run: u32, piece: u32) -> Vec<u8> {
    [&b"y"[..], &run.to_be_bytes(), &piece.to_be_bytes()].concat()
}
