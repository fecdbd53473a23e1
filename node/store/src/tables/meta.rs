//! Metadata records that describe the contents of the tables.
//!
//! - `mapplied`, `mmembership`: the last entry and the last membership of the base.
//! - `mruns`: `[number of runs u32][last entry of the base][last entry of the runs][their membership]`.
//! - `mloading`: present while the base is incomplete.
//! - `minstalled`: the position of the last installed snapshot.
//!
//! Releases before level 22 read only the base. They get the rest from the log or a snapshot, and
//! they modify the base. The runs are therefore valid only while the base ends at the entry
//! recorded in `mruns`.

use super::super::database::{Batch, Database};
use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::fields::FieldReader;
use super::super::row::{self, SnapshotMeta, TablesMeta};

const APPLIED: &[u8] = b"mapplied";
const INSTALLED: &[u8] = b"minstalled";
const LOADING: &[u8] = b"mloading";
const MEMBERSHIP: &[u8] = b"mmembership";
const RUNS: &[u8] = b"mruns";

/// Describes the contents of a table database.
#[derive(Clone, Default)]
pub(super) struct Contents {
    /// The last entry and membership, including all runs.
    pub(super) end: TablesMeta,
    pub(super) runs: u32,
    base_applied: Option<LogPos>,
    pub(super) installed: Option<LogPos>,
    pub(super) is_incomplete: bool,
}

impl Contents {
    /// Returns the manifest for a base without runs.
    pub(super) fn of_base(end: TablesMeta, installed: Option<LogPos>) -> Self {
        Self {
            base_applied: end.last_applied,
            end,
            installed,
            ..Self::default()
        }
    }

    /// Returns a manifest that forces the tables to be reloaded from a snapshot.
    pub(super) fn incomplete() -> Self {
        Self {
            is_incomplete: true,
            ..Self::default()
        }
    }

    pub(super) fn read(db: &Database) -> Result<Self, StoreError> {
        let base = TablesMeta {
            last_applied: db.record(APPLIED, LogPos::from_bytes)?,
            membership: db.record(MEMBERSHIP, row::decode_membership)?,
        };
        let mut contents = Self::of_base(base, db.record(INSTALLED, LogPos::from_bytes)?);
        contents.is_incomplete = db.sealed(LOADING)?.is_some();
        if let Some((runs, base_applied, end)) = db.record(RUNS, decode_runs)?
            && base_applied == contents.base_applied
        {
            (contents.runs, contents.end) = (runs, end);
        }
        Ok(contents)
    }

    /// Writes the metadata for a new database's base.
    pub(super) fn write_base(&self, db: &Database) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        for (key, pos) in [(APPLIED, self.base_applied), (INSTALLED, self.installed)] {
            if let Some(pos) = pos {
                batch.seal(key, &pos.to_bytes());
            }
        }
        if let Some((at, membership)) = &self.end.membership {
            batch.seal(MEMBERSHIP, &row::encode_membership(*at, membership));
        }
        if self.is_incomplete {
            batch.seal(LOADING, &SnapshotMeta::default().encode());
        } else {
            batch.remove(LOADING);
        }
        db.apply(batch)
    }

    /// Commits the runs by writing their metadata.
    pub(super) fn write_runs(&self, db: &Database) -> Result<(), StoreError> {
        let mut body = self.runs.to_be_bytes().to_vec();
        row::put_pos(&mut body, self.base_applied);
        row::put_pos(&mut body, self.end.last_applied);
        if let Some((at, membership)) = &self.end.membership {
            body.extend(row::encode_membership(*at, membership));
        }
        let mut batch = Batch::default();
        batch.seal(RUNS, &body);
        db.apply(batch)
    }
}

fn decode_runs(body: &[u8]) -> Option<(u32, Option<LogPos>, TablesMeta)> {
    let mut fields = FieldReader(body);
    let (runs, base_applied) = (fields.u32()?, row::take_pos(&mut fields)?);
    let end = TablesMeta {
        last_applied: row::take_pos(&mut fields)?,
        membership: match fields.0 {
            [] => None,
            rest => Some(row::decode_membership(rest)?),
        },
    };
    Some((runs, base_applied, end))
}
