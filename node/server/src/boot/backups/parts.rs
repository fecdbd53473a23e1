//! The revocation log that version 0.2.0 stored alongside its backups. Later versions only read and
//! delete it. Each file covers a range of log indexes, and ranges from different nodes overlap.
//!
//! A file is named `revocations/CLUSTER-NODE-INDEX.ended` and begins after that index. Its header
//! specifies where it ends.

use super::files::BackupFiles;
use curfew_model::domain::{ClusterId, LogIndex, NodeId, Position};
use std::io;
use std::path::{Path, PathBuf};

const FOLDER: &str = "revocations";
const ENDING: &str = ".ended";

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
    pub(super) fn remove(&self, files: &BackupFiles) -> io::Result<()> {
        if !crate::bucket::is_s3(&self.path) {
            files.remove(&self.path.with_added_extension("part"))?;
        }
        files.remove(&self.path)
    }
}

#[cfg(test)]
pub(super) fn path(destination: &Path, node: NodeId, after: Position) -> PathBuf {
    let Position { cluster, index } = after;
    destination
        .join(FOLDER)
        .join(format!("{cluster}-{node}-{index:020}{ENDING}"))
}

/// Lists the log files of all clusters and nodes.
pub(crate) fn list(files: &BackupFiles, destination: &Path) -> io::Result<Vec<RevocationLogFile>> {
    let folder = destination.join(FOLDER);
    let names = match files.list(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed?,
    };
    let parse = |(name, _): (String, u64)| {
        let (cluster, rest) = name.strip_suffix(ENDING)?.split_once('-')?;
        let (node, after) = rest.split_once('-')?;
        Some(RevocationLogFile {
            cluster: cluster.parse().ok()?,
            node: node.parse().ok()?,
            after: after.parse().ok()?,
            next_after: None,
            path: folder.join(&name),
        })
    };
    let mut parts: Vec<_> = names.into_iter().filter_map(parse).collect();
    parts.sort();
    for at in 1..parts.len() {
        let (before, next) = (&parts[at - 1], &parts[at]);
        if (before.cluster, before.node) == (next.cluster, next.node) {
            parts[at - 1].next_after = Some(next.after);
        }
    }
    Ok(parts)
}

/// Returns the files that may contain entries after `backup`, sorted by start index.
pub(crate) fn after(mut parts: Vec<RevocationLogFile>, backup: Position) -> Vec<RevocationLogFile> {
    parts.retain(|it| {
        it.cluster == backup.cluster && it.next_after.is_none_or(|next| next > backup.index)
    });
    parts.sort_by_key(|it| it.after);
    parts
}

/// A range of indexes that no file covers, with an exclusive start and an inclusive end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Gap(pub(crate) LogIndex, pub(crate) LogIndex);

/// Returns the last index that the sorted files cover contiguously, starting at `from`. `read`
/// returns a file's last index, or `None` if the file is unreadable.
pub(crate) fn join(
    parts: &[RevocationLogFile],
    from: LogIndex,
    mut read: impl FnMut(&RevocationLogFile) -> Option<LogIndex>,
) -> Result<LogIndex, Gap> {
    parts
        .iter()
        .try_fold(from, |reached, part| match part.after > reached {
            true => Err(Gap(reached, part.after)),
            false => Ok(read(part).unwrap_or(0).max(reached)),
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::HashMap;
    use std::fs;

    const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);

    fn at(index: LogIndex) -> Position {
        Position {
            cluster: CLUSTER,
            index,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Each node writes revocation log files sequentially, with downtime between some of them.
        #[test]
        fn every_missing_index_is_a_gap(
            nodes in prop::collection::vec(prop::collection::vec((0..3_u64, 1..6_u64), 0..6), 1..4),
            backup in 0..20_u64,
        ) {
            let destination = tempfile::tempdir().unwrap();
            fs::create_dir(destination.path().join(FOLDER)).unwrap();
            let mut ranges = HashMap::new();
            for (node, lengths) in (1..).zip(nodes) {
                let mut end = 0;
                for (pause, length) in lengths {
                    let file = path(destination.path(), node, at(end + pause));
                    fs::write(&file, "").unwrap();
                    ranges.insert(file, (end + pause, end + pause + length));
                    end += pause + length;
                }
            }
            let parts = after(list(&BackupFiles::default(), destination.path()).unwrap(), at(backup));
            let joined = join(&parts, backup, |part| Some(ranges[&part.path].1));

            let last = ranges.values().map(|it| it.1).fold(backup, u64::max);
            let is_covered = |index| ranges.values().any(|(after, end)| *after < index && index <= *end);
            let missing = (backup + 1..=last).find(|index| !is_covered(*index));
            prop_assert_eq!(joined.map_err(|Gap(reached, _)| reached + 1), missing.map_or(Ok(last), Err));
        }
    }
}
