//! Reads the revocation log that version 0.2.0 stored alongside its backups. Later versions only
//! read and delete it. Each file covers a range of log indexes, and ranges from different nodes overlap.
//!
//! A file is named `revocations/CLUSTER-NODE-INDEX.ended` and begins after that index. It uses the
//! backup file format, with the end of its range in the header and one JSON record per line.

use super::files::BackupFiles;
use crate::format::{BackupError, BackupHeader, BackupReader, ExistingApiKey, ExportPart};
use curfew_crypto::secret::SecretRing;
use curfew_model::domain::{
    ApiKey, ApiKeyId, ClusterId, Fingerprint, LogIndex, NodeId, Position, SessionId,
};
use curfew_model::serde_string::AsText;
use serde::Deserialize;
use std::collections::HashMap;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

const DIRECTORY: &str = "revocations";
const SUFFIX: &str = ".ended";

/// Metadata parsed from a revocation log file's name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RevocationLogFile {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) after: LogIndex,
    /// The start of the same node's next file, which is an upper bound for this file's end.
    pub(crate) next_after: Option<LogIndex>,
    pub(crate) path: PathBuf,
}

impl RevocationLogFile {
    /// Deletes the file and any partial rewrite left by a crash.
    pub(crate) fn remove(&self, files: &BackupFiles) -> io::Result<()> {
        if !crate::bucket::is_s3(&self.path) {
            files.remove(&self.path.with_added_extension("part"))?;
        }
        files.remove(&self.path)
    }
}

#[cfg(test)]
pub(crate) fn path(destination: &Path, node: NodeId, after: Position) -> PathBuf {
    let Position { cluster, index } = after;
    destination
        .join(DIRECTORY)
        .join(format!("{cluster}-{node}-{index:020}{SUFFIX}"))
}

/// Lists the log files of all clusters and nodes.
pub(crate) fn list(files: &BackupFiles, destination: &Path) -> io::Result<Vec<RevocationLogFile>> {
    let dir = destination.join(DIRECTORY);
    let names = match files.list(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        result => result?,
    };
    let parse = |(name, _): (String, u64)| {
        let (cluster, rest) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let (node, after) = rest.split_once('-')?;
        Some(RevocationLogFile {
            cluster: cluster.parse().ok()?,
            node: node.parse().ok()?,
            after: after.parse().ok()?,
            next_after: None,
            path: dir.join(&name),
        })
    };
    let mut log_files: Vec<_> = names.into_iter().filter_map(parse).collect();
    log_files.sort();
    for index in 1..log_files.len() {
        let previous = &log_files[index - 1];
        let next = &log_files[index];
        if (previous.cluster, previous.node) == (next.cluster, next.node) {
            log_files[index - 1].next_after = Some(next.after);
        }
    }
    Ok(log_files)
}

/// Returns the files that may contain entries after `backup`, sorted by start index.
pub(crate) fn files_after(
    mut log_files: Vec<RevocationLogFile>,
    backup: Position,
) -> Vec<RevocationLogFile> {
    log_files.retain(|file| {
        file.cluster == backup.cluster && file.next_after.is_none_or(|next| next > backup.index)
    });
    log_files.sort_by_key(|file| file.after);
    log_files
}

/// A range of indexes that no file covers, with an exclusive start and an inclusive end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Gap(pub(crate) LogIndex, pub(crate) LogIndex);

/// Returns the last index that the sorted files cover contiguously, starting at `from`. `read`
/// returns a file's last index, or `None` if the file is unreadable.
pub(crate) fn contiguous_end(
    log_files: &[RevocationLogFile],
    from: LogIndex,
    mut read: impl FnMut(&RevocationLogFile) -> Option<LogIndex>,
) -> Result<LogIndex, Gap> {
    log_files.iter().try_fold(from, |end, file| {
        if file.after > end {
            Err(Gap(end, file.after))
        } else {
            Ok(read(file).unwrap_or(0).max(end))
        }
    })
}

/// The revocations between two reads of the state. Empty records are not written.
#[derive(Deserialize)]
pub(crate) struct RevocationLogRecord {
    /// The data that a revocation export would also contain.
    pub(crate) export: ExportPart,
    /// The anonymous sessions that ended, or `None` if the node did not have a complete list.
    pub(crate) without_user: Option<Vec<AsText<SessionId>>>,
    /// Logouts reported by identity providers, in the state's storage encoding.
    pub(crate) provider_logouts: Vec<Vec<u8>>,
}

pub(crate) struct LogFileContents {
    pub(crate) header: BackupHeader,
    pub(crate) records: Vec<RevocationLogRecord>,
    after: LogIndex,
    /// The API keys at the end of the file, or `None` if they didn't change.
    api_keys: Option<HashMap<ApiKeyId, Fingerprint>>,
}

impl LogFileContents {
    pub(crate) fn read(
        files: &BackupFiles,
        file: &RevocationLogFile,
        ring: Option<&SecretRing>,
    ) -> Result<Self, BackupError> {
        let mut content = BackupReader::decrypt(files.reader(&file.path)?, ring)?;
        let mut lines = Vec::new();
        let header = content.header().clone();
        // The file name isn't authenticated, so check it against the header. Otherwise, a renamed
        // file could hide a gap.
        if (header.cluster, header.after) != (file.cluster, Some(file.after)) {
            return Err(BackupError::Damaged);
        }
        content.read_to_end(&mut lines)?;
        let records = serde_json::Deserializer::from_slice(&lines).into_iter();
        let records: Result<Vec<RevocationLogRecord>, _> = records.collect();
        let records = records.map_err(|_| BackupError::Damaged)?;
        let latest_keys = records
            .iter()
            .rev()
            .find_map(|record| record.export.api_keys.as_deref());
        Ok(Self {
            api_keys: latest_keys.map(ExistingApiKey::fingerprints),
            after: file.after,
            header,
            records,
        })
    }

    /// Whether `key` was revoked by the end of this file. A key created and revoked between two
    /// records leaves the key list unchanged, but a backup may still contain that key.
    pub(crate) fn is_key_revoked(&self, key: &ApiKey) -> bool {
        let is_absent = match &self.api_keys {
            Some(existing) => !existing.contains_key(&key.id),
            None => key.index > self.after,
        };
        key.index <= self.header.index && is_absent
    }

    pub(crate) fn is_key_rotated(&self, key: &ApiKey) -> bool {
        let listed = self.api_keys.as_ref().and_then(|keys| keys.get(&key.id));
        listed.is_some_and(|fingerprint| *fingerprint != Fingerprint::from_api_key(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::fs;

    const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);

    fn position(index: LogIndex) -> Position {
        Position {
            cluster: CLUSTER,
            index,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Each node writes revocation log files sequentially, with downtime between some of them.
        #[test]
        fn missing_index_is_reported_as_gap(
            nodes in prop::collection::vec(prop::collection::vec((0..3_u64, 1..6_u64), 0..6), 1..4),
            backup in 0..20_u64,
        ) {
            let destination = tempfile::tempdir().unwrap();
            fs::create_dir(destination.path().join(DIRECTORY)).unwrap();
            let mut ranges = HashMap::new();
            for (node, lengths) in (1..).zip(nodes) {
                let mut end = 0;
                for (pause, length) in lengths {
                    let file = path(destination.path(), node, position(end + pause));
                    fs::write(&file, "").unwrap();
                    ranges.insert(file, (end + pause, end + pause + length));
                    end += pause + length;
                }
            }
            let log_files = files_after(list(&BackupFiles::default(), destination.path()).unwrap(), position(backup));
            let result = contiguous_end(&log_files, backup, |file| Some(ranges[&file.path].1));

            let last = ranges.values().map(|range| range.1).fold(backup, u64::max);
            let is_covered = |index| ranges.values().any(|(after, end)| *after < index && index <= *end);
            let missing = (backup + 1..=last).find(|index| !is_covered(*index));
            prop_assert_eq!(result.map_err(|Gap(reached, _)| reached + 1), missing.map_or(Ok(last), Err));
        }
    }
}
