//! Decides which changed rows go into blocks, and dissolves the blocks that lose a row (blocks.rs).

use super::super::database::{Batch, Database};
use super::super::error::StoreError;
use super::blocks::{self, Block, RowBytes};
use super::layout::{self, Wide};
use std::collections::HashMap;

/// The most bytes that dissolved blocks add to one batch. Further ones are written and synced apart, to
/// keep the unsynced part of the database small (writer.rs).
const DISSOLVED_BYTES_MAX: usize = 64 * 1024;

/// The key of a row, and its new value. `None`: the row is removed.
pub(super) type RowChange<'a> = (&'a [u8], Option<&'a [u8]>);

/// What the writer must know about the stored rows.
#[derive(Default)]
pub(super) struct Placement {
    wide: Wide,
    /// For each kind that was written: a key that no stored row of this kind is above.
    highest: HashMap<u8, Vec<u8>>,
}

impl Placement {
    pub(super) fn read(db: &Database) -> Result<Self, StoreError> {
        Ok(Self {
            wide: layout::wide(db)?,
            highest: HashMap::new(),
        })
    }

    /// The batch that makes these changes. They must be in key order, each key once. The caller must
    /// apply the batch before it calls this again.
    pub(super) fn batch(
        &mut self,
        db: &Database,
        changes: &[RowChange<'_>],
        may_use_blocks: bool,
    ) -> Result<Batch, StoreError> {
        let mut batch = Batch::default();
        self.dissolve(db, changes, &mut batch)?;
        for of_kind in changes.chunk_by(|(one, _), (next, _)| one.first() == next.first()) {
            let new = self.take_new(db, of_kind)?;
            let mut short = Vec::new();
            for (at, (key, value)) in of_kind.iter().enumerate() {
                match value {
                    Some(value)
                        if may_use_blocks
                            && at >= new
                            && value.len() <= blocks::VALUE_BYTES_MAX =>
                    {
                        short.push((*key, *value));
                    }
                    _ => layout::put_row(&mut batch, &mut self.wide, key, *value),
                }
            }
            let few = blocks::put(&mut batch, &short);
            self.put_rows(&mut batch, few);
        }
        Ok(batch)
    }

    /// Where the keys begin that are above all stored keys of their kind. From now on they count as
    /// stored.
    fn take_new(&mut self, db: &Database, of_kind: &[RowChange<'_>]) -> Result<usize, StoreError> {
        let Some((last @ [kind, ..], _)) = of_kind.last() else {
            return Ok(of_kind.len());
        };
        let highest = match self.highest.remove(kind) {
            Some(highest) => highest,
            None => layout::highest_key(db, *kind)?,
        };
        let new = of_kind.partition_point(|(key, _)| *key <= &highest[..]);
        self.highest.insert(*kind, highest.max(last.to_vec()));
        Ok(new)
    }

    /// Removes each block that has a row which `changes` remove. Its other rows get keys of their own.
    fn dissolve(
        &mut self,
        db: &Database,
        changes: &[RowChange<'_>],
        batch: &mut Batch,
    ) -> Result<(), StoreError> {
        let change_of = |key: &[u8]| {
            let at = changes.binary_search_by_key(&key, |(key, _)| key).ok()?;
            Some(changes[at].1)
        };
        let removed = changes.iter().filter(|(_, value)| value.is_none());
        let mut removed = removed.map(|(key, _)| *key).peekable();
        let (mut apart, mut bytes, mut apart_bytes) = (Batch::default(), 0, 0);
        while let Some(key) = removed.next() {
            let Some(block) = Block::all_from(db, key).next().transpose()? else {
                break;
            };
            while removed.next_if(|key| *key <= block.last_key()).is_some() {}
            let rows = block.rows(db)?;
            if !rows.iter().any(|(key, _)| change_of(key) == Some(None)) {
                continue;
            }
            let mut only_here = layout::without_own_key(db, rows)?;
            if bytes < DISSOLVED_BYTES_MAX {
                only_here.retain(|(key, _)| change_of(key).is_none());
                bytes += self.put_rows(batch, &only_here);
                block.remove(batch);
                continue;
            }
            // This batch changes no row, so it is right with or without the other one.
            apart_bytes += self.put_rows(&mut apart, &only_here);
            block.remove(&mut apart);
            if apart_bytes >= DISSOLVED_BYTES_MAX {
                apart_bytes = 0;
                write_apart(db, &mut apart)?;
            }
        }
        write_apart(db, &mut apart)
    }

    /// Gives each row a key of its own. Returns their bytes.
    fn put_rows(&mut self, batch: &mut Batch, rows: &[RowBytes<'_>]) -> usize {
        for (key, value) in rows {
            layout::put_row(batch, &mut self.wide, key, Some(value));
        }
        rows.iter()
            .map(|(key, value)| key.len() + value.len())
            .sum()
    }
}

fn write_apart(db: &Database, batch: &mut Batch) -> Result<(), StoreError> {
    if batch.len() == 0 {
        return Ok(());
    }
    db.apply(std::mem::take(batch))?;
    db.sync()
}
