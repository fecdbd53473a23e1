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

use super::super::codec::FieldReader;
use super::super::database::{Batch, Database};
use super::super::entry::LogPos;
use super::super::error::StoreError;
use super::super::row::{self, SnapshotMeta, TablesMeta};

const APPLIED_KEY: &[u8] = b"mapplied";
const INSTALLED_KEY: &[u8] = b"minstalled";
const LOADING_KEY: &[u8] = b"mloading";
const MEMBERSHIP_KEY: &[u8] = b"mmembership";
const RUNS_KEY: &[u8] = b"mruns";

/// Describes the contents of a table database.
#[derive(Clone, Default)]
pub(super) struct Manifest {
    /// The last entry and membership, including all runs.
    pub(super) meta: TablesMeta,
    pub(super) run_count: u32,
    base_applied: Option<LogPos>,
    pub(super) installed_snapshot: Option<LogPos>,
    pub(super) is_incomplete: bool,
}

impl Manifest {
    /// Returns the manifest for a base without runs.
    pub(super) fn for_base(meta: TablesMeta, installed_snapshot: Option<LogPos>) -> Self {
        Self {
            base_applied: meta.last_applied,
            meta,
            installed_snapshot,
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
            last_applied: db.get_decoded(APPLIED_KEY, LogPos::from_bytes)?,
            membership: db.get_decoded(MEMBERSHIP_KEY, row::decode_membership)?,
        };
        let mut manifest = Self::for_base(base, db.get_decoded(INSTALLED_KEY, LogPos::from_bytes)?);
        manifest.is_incomplete = db.get_verified(LOADING_KEY)?.is_some();
        if let Some((run_count, base_applied, meta)) = db.get_decoded(RUNS_KEY, decode_runs)?
            && base_applied == manifest.base_applied
        {
            manifest.run_count = run_count;
            manifest.meta = meta;
        }
        Ok(manifest)
    }

    /// Writes the metadata for a new database's base.
    pub(super) fn write_base(&self, db: &Database) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        for (key, pos) in [
            (APPLIED_KEY, self.base_applied),
            (INSTALLED_KEY, self.installed_snapshot),
        ] {
            if let Some(pos) = pos {
                batch.insert_with_checksum(key, &pos.to_bytes());
            }
        }
        if let Some((pos, membership)) = &self.meta.membership {
            batch.insert_with_checksum(MEMBERSHIP_KEY, &row::encode_membership(*pos, membership));
        }
        if self.is_incomplete {
            batch.insert_with_checksum(LOADING_KEY, &SnapshotMeta::default().encode());
        } else {
            batch.remove(LOADING_KEY);
        }
        db.apply(batch)
    }

    /// Commits the runs by writing their metadata.
    pub(super) fn commit_runs(&self, db: &Database) -> Result<(), StoreError> {
        let mut body = self.run_count.to_be_bytes().to_vec();
        row::write_pos(&mut body, self.base_applied);
        row::write_pos(&mut body, self.meta.last_applied);
        if let Some((pos, membership)) = &self.meta.membership {
            body.extend(row::encode_membership(*pos, membership));
        }
        let mut batch = Batch::default();
        batch.insert_with_checksum(RUNS_KEY, &body);
        db.apply(batch)
    }
}

fn decode_runs(body: &[u8]) -> Option<(u32, Option<LogPos>, TablesMeta)> {
    let mut reader = FieldReader(body);
    let run_count = reader.u32()?;
    let base_applied = row::read_pos(&mut reader)?;
    let meta = TablesMeta {
        last_applied: row::read_pos(&mut reader)?,
        membership: match reader.0 {
            [] => None,
            rest => Some(row::decode_membership(rest)?),
        },
    };
    Some((run_count, base_applied, meta))
}
