//! Simulated snapshots. Only the newest one is retained.

use super::{Disk, index};
use crate::rng;
use curfew_model::codec;
use curfew_model::domain::Blob;
use curfew_store::{SnapshotMeta, StoreError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The last byte of an intact file. It replaces the real file's checksum.
const TRAILER: u8 = 0xaa;
/// The free space that an installation needs in addition to the file.
const INSTALL_MARGIN_BYTES: u64 = 16 << 20;

type KeyValue = (Vec<u8>, Vec<u8>);
type SnapshotContent = (SnapshotMeta, Vec<(Blob, Blob)>);

#[derive(Clone, Debug)]
pub struct SnapshotFile {
    content: Arc<SnapshotContent>,
    bytes: Arc<[u8]>,
    is_damaged: Arc<AtomicBool>,
    reads: Arc<AtomicU64>,
}

impl SnapshotFile {
    pub fn meta(&self) -> &SnapshotMeta {
        &self.content.0
    }

    #[expect(clippy::len_without_is_empty, reason = "only its size matters")]
    pub fn len(&self) -> u64 {
        self.bytes.len() as u64
    }

    pub fn is_oversized(&self, _: u64) -> bool {
        false
    }

    /// Randomly returns a short chunk, so that even small snapshots take several steps to transfer.
    pub fn read_chunk(&self, offset: u64, max: usize) -> Result<Vec<u8>, StoreError> {
        let rest = &self.bytes[offset as usize..];
        let max = max.min(1 + self.bytes.len() / rng::uniform(1..=3) as usize);
        let mut chunk = rest[..rest.len().min(max)].to_vec();
        if chunk.len() == rest.len() && self.is_damaged.load(Ordering::Relaxed) {
            chunk[rest.len() - 1] = !TRAILER;
        }
        self.reads.fetch_add(1, Ordering::Relaxed);
        Ok(chunk)
    }

    pub fn verify_checksum(&self) -> Result<(), StoreError> {
        if self.is_damaged.load(Ordering::Relaxed) {
            Err(checksum_error())
        } else {
            Ok(())
        }
    }

    pub(super) fn damage(&self) {
        self.is_damaged.store(true, Ordering::Relaxed);
    }

    pub fn rows(&self) -> impl Iterator<Item = Result<KeyValue, StoreError>> {
        let rows = self.content.1.iter();
        rows.map(|(key, value)| Ok((key.0.to_vec(), value.0.to_vec())))
    }
}

#[derive(Clone)]
pub struct Snapshots(pub(super) Disk);

impl Snapshots {
    pub fn newest(&self) -> Option<SnapshotFile> {
        self.0.state().snapshot.clone()
    }

    pub fn create(
        &self,
        mut meta: SnapshotMeta,
        rows: impl Iterator<Item = KeyValue>,
    ) -> Result<SnapshotFile, StoreError> {
        let to_blobs = |(key, value): KeyValue| (Blob(key.into()), Blob(value.into()));
        let rows: Vec<_> = rows.map(to_blobs).collect();
        meta.row_count = rows.len() as u64;
        let content = (meta, rows);
        Ok(self.commit(codec::encode(&content), content))
    }

    pub fn receive(&self, _: &str) -> Result<SnapshotReceiver, StoreError> {
        Ok(SnapshotReceiver {
            bytes: Vec::new(),
            snapshots: self.clone(),
        })
    }

    pub fn space_shortfall(&self, total_bytes: u64, received_bytes: u64) -> u64 {
        let needed = total_bytes.saturating_sub(received_bytes) + INSTALL_MARGIN_BYTES;
        needed.saturating_sub(self.0.state().free_bytes)
    }

    pub fn remove_before(&self, _: u64) {}

    fn commit(&self, mut bytes: Vec<u8>, content: SnapshotContent) -> SnapshotFile {
        bytes.push(TRAILER);
        let file = SnapshotFile {
            content: Arc::new(content),
            bytes: bytes.into(),
            is_damaged: Arc::default(),
            reads: self.0.state().snapshot_reads.clone(),
        };
        let last_index = |file: &SnapshotFile| index(file.meta().last);
        let newest = &mut self.0.state().snapshot;
        if newest.as_ref().and_then(last_index) <= last_index(&file) {
            *newest = Some(file.clone());
        }
        file
    }
}

pub struct SnapshotReceiver {
    bytes: Vec<u8>,
    snapshots: Snapshots,
}

impl SnapshotReceiver {
    pub fn write_at(&mut self, offset: u64, chunk: &[u8]) -> Result<(), StoreError> {
        assert_eq!(offset, self.bytes.len() as u64, "a chunk is missing");
        self.bytes.extend(chunk);
        Ok(())
    }

    pub fn finish(mut self) -> Result<SnapshotFile, StoreError> {
        if self.bytes.pop() != Some(TRAILER) {
            return Err(checksum_error());
        }
        let content = codec::decode(&self.bytes).expect("valid snapshot");
        Ok(self.snapshots.commit(self.bytes, content))
    }
}

fn checksum_error() -> StoreError {
    StoreError::Damaged {
        path: "snapshot".into(),
        reason: "the checksum does not match".to_owned(),
    }
}
