//! Targets for the files that a node reads. Under `scripts/test fuzz`, the store ignores checksums.

use crate::{chunk_size, seeds};
use curfew_backup::format::BackupReader;
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_model::domain::StoreUuid;
use curfew_state::Loader;
use curfew_store::{read_segments, read_snapshot};
use std::fs;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::sync::LazyLock;

/// The ID of the store in the `level-25` sample.
const STORE_ID: StoreUuid = StoreUuid(0x6436_9eeb_fd05_270a_1b89_d170_0cb0_c840_u128.to_be_bytes());

/// A reader that returns only a few bytes at a time.
struct SlowReader(Cursor<Vec<u8>>, usize);

impl Read for SlowReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(self.1);
        self.0.read(&mut buffer[..length])
    }
}

/// The entries that are read have ascending indexes. An installed snapshot can leave a gap, so the
/// store looks for missing entries only after the last purged one.
pub(crate) fn segment(input: &[u8]) -> bool {
    let directory = tempfile::tempdir().expect("create a directory");
    fs::write(directory.path().join(format!("{:020}.seg", 0)), input).expect("write the segment");
    let entries = read_segments(directory.path(), STORE_ID).unwrap_or_default();
    assert!(entries.is_sorted_by(|left, right| left.pos.index < right.pos.index));
    !entries.is_empty()
}

/// A state that loads from a snapshot can be saved and loaded again without a change.
pub(crate) fn snapshot(input: &[u8]) -> bool {
    let load = |rows: Vec<(Vec<u8>, Vec<u8>)>| {
        let mut loader = Loader::new();
        rows.iter()
            .try_for_each(|(key, value)| loader.add_row(key, value))
            .ok()?;
        Some(loader.finish(1 << 40).ok()?.rows().collect::<Vec<_>>())
    };
    let source = SlowReader(Cursor::new(input.to_vec()), chunk_size(input));
    let rows = read_snapshot(source, Path::new("snapshot")).and_then(|(_, rows)| rows.collect());
    let saved = rows.ok().and_then(load);
    assert_eq!(saved.clone().and_then(load), saved);
    saved.is_some()
}

/// Without the key, no change to a backup can change its content.
pub(crate) fn backup(input: &[u8]) -> bool {
    static RING: LazyLock<SecretRing> = LazyLock::new(|| {
        let secrets = ["format-3", "level-21", "level-23-backups"].map(|sample| {
            let path = seeds::path(seeds::RELEASED)
                .join(sample)
                .join("cluster.secret");
            let secret = fs::read(path).expect("read the secret");
            ClusterSecret::from_bytes(secret.trim_ascii()).expect("a valid secret")
        });
        SecretRing::new(secrets.into()).expect("valid secrets")
    });
    static ORIGINALS: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
        seeds::backups()
            .iter()
            .filter_map(|seed| decrypt(seed))
            .collect()
    });
    fn decrypt(input: &[u8]) -> Option<Vec<u8>> {
        let source = SlowReader(Cursor::new(input.to_vec()), 100 * chunk_size(input));
        let mut content = Vec::new();
        let mut reader = BackupReader::decrypt(source, Some(&RING)).ok()?;
        reader.read_to_end(&mut content).ok().map(|_| content)
    }
    let content = decrypt(input);
    assert!(
        content
            .as_ref()
            .is_none_or(|content| ORIGINALS.contains(content))
    );
    content.is_some()
}
