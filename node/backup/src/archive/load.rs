//! Rebuilds a cluster's latest state from its archive.

use super::files::{Archive, ArchiveError};
use super::layout::{ArchiveFile, segment_chain};
use super::rows::ChangedRow;
use crate::format::{BackupError, BackupReader};
use curfew_crypto::secret::hex;
use curfew_model::digest::{Digest, DigestAlgorithm};
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_state::{LoadError, Loader, State};
use curfew_store::{StoreError, read_snapshot};
use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};

/// Number of segments to download in parallel, to hide object storage latency.
const CONCURRENT_READS: usize = 16;
/// Maximum number of unusable files to list in an error message.
const LISTED_ERRORS_MAX: usize = 3;

/// How to handle missing or unusable files that prevent a complete restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GapPolicy {
    /// Return an error.
    Reject,
    /// Return the state before the gap, with a warning.
    Accept,
}

/// A state that was rebuilt from an archive.
pub struct ArchivedState {
    pub state: State,
    /// The state contains every write that was acknowledged before this time.
    pub until: Timestamp,
    /// Warnings about gaps and unusable files.
    pub warnings: Vec<String>,
}

/// A complete state that segments can be applied to. At the same index, a base is preferred.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StartingPoint<'a> {
    Backup(&'a Path),
    Base(ArchiveFile),
}

/// The combined effect of a chain of segments.
#[derive(Default)]
struct Overlay {
    rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The time and digest of the last segment.
    last: Option<(Timestamp, (DigestAlgorithm, String))>,
}

type Rows = Box<dyn Iterator<Item = Result<ChangedRow, ArchiveError>>>;

impl Archive {
    /// Applies the segments to the newest intact base, and verifies the digest of the result.
    /// `backups` lists the cluster's full backups with their indexes, which can also serve as bases.
    ///
    /// # Errors
    /// Fails if a file is missing or unusable and no other file contains its changes.
    pub fn load(
        &self,
        backups: &[(LogIndex, PathBuf)],
        gap_policy: GapPolicy,
    ) -> Result<ArchivedState, ArchiveError> {
        let mut warnings = Vec::new();
        // Read `head` first, because a running cluster may be adding files.
        let head = match self.head() {
            Err(error) if error.is_io() && gap_policy == GapPolicy::Reject => return Err(error),
            Err(error) => Err(error.to_string()),
            Ok(head) => head.ok_or_else(|| "the archive has no head file".to_owned()),
        };
        let head = head
            .inspect_err(|reason| warnings.push(reason.clone()))
            .ok();
        let head = head.map(|(header, _)| (header.index, header.at));
        let mut files = self.files()?;
        let end = files
            .last()
            .map(|file| file.index)
            .max(head.map(|(index, _)| index));
        let bases = files.iter().filter(|file| file.is_base());
        let mut starts: Vec<_> = bases
            .map(|base| (base.index, StartingPoint::Base(*base)))
            .collect();
        starts.extend(
            backups
                .iter()
                .map(|(index, path)| (*index, StartingPoint::Backup(path))),
        );
        starts.sort();

        let mut problem = "has no usable base".to_owned();
        while let Some(&(from, start)) = starts.last() {
            let (segments, last_index) = segment_chain(&files, from);
            let gap = end.filter(|end| last_index < *end).map(|end| {
                format!("has a gap: it ends at log index {end}, but can be restored only up to {last_index}")
            });
            if let (Some(gap), GapPolicy::Reject) = (&gap, gap_policy) {
                problem.clone_from(gap);
                break;
            }
            let result = match self.read_segments(&segments) {
                Ok(overlay) => self.merge(start, overlay, last_index).inspect_err(|_| {
                    starts.pop();
                }),
                Err((segment, error)) => {
                    files.retain(|file| *file != segment);
                    Err(error)
                }
            };
            match result {
                Ok((state, until)) => {
                    // Ignore the timestamp of an older `head`, which may predate a clock recovery.
                    let head = head.filter(|(index, _)| *index == last_index);
                    let until = head.map_or(until, |(_, at)| at.max(until));
                    warnings.extend(gap.map(|gap| format!("the archive {gap}")));
                    return Ok(ArchivedState {
                        state,
                        until,
                        warnings,
                    });
                }
                Err(error) => warnings.push(error.to_string()),
            }
        }
        let mut lines = vec![format!(
            "the archive in {} {problem}",
            self.directory.display()
        )];
        let omitted_count = warnings.len().saturating_sub(LISTED_ERRORS_MAX);
        lines.extend(warnings.into_iter().take(LISTED_ERRORS_MAX));
        lines.extend((omitted_count > 0).then(|| format!("other unusable files: {omitted_count}")));
        Err(ArchiveError::Incomplete(lines.join("\n  ")))
    }

    fn read_segments(
        &self,
        segments: &[ArchiveFile],
    ) -> Result<Overlay, (ArchiveFile, ArchiveError)> {
        let read = |segment: ArchiveFile| {
            let mut reader = self.read_rows(segment)?;
            let rows: Vec<_> = reader.by_ref().collect::<Result<_, ArchiveError>>()?;
            Ok((rows, (reader.until, reader.digest)))
        };
        let mut overlay = Overlay::default();
        for batch in segments.chunks(CONCURRENT_READS) {
            std::thread::scope(|scope| {
                let threads: Vec<_> = batch
                    .iter()
                    .map(|segment| scope.spawn(|| read(*segment)))
                    .collect();
                for (segment, thread) in batch.iter().zip(threads) {
                    let result = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
                    let (rows, last) = result.map_err(|error: ArchiveError| (*segment, error))?;
                    overlay.rows.extend(rows);
                    overlay.last = Some(last);
                }
                Ok(())
            })?;
        }
        Ok(overlay)
    }

    /// Merges the base rows with the overlay in key order. Overlay rows take precedence.
    fn merge(
        &self,
        start: StartingPoint<'_>,
        overlay: Overlay,
        index: LogIndex,
    ) -> Result<(State, Timestamp), ArchiveError> {
        let (path, base_metadata, rows): (_, _, Rows) = match start {
            StartingPoint::Backup(path) => (path.to_owned(), None, self.read_backup(path)?),
            StartingPoint::Base(base) => {
                let reader = self.read_rows(base)?;
                let base_metadata = Some((reader.until, reader.digest.clone()));
                (
                    self.directory.join(base.name()),
                    base_metadata,
                    Box::new(reader),
                )
            }
        };
        let invalid_state =
            |error: LoadError| ArchiveError::InvalidState(path.clone(), error.to_string());
        let mut loader = Loader::parallel(curfew_platform::threads::join);
        let mut add = |(key, value): ChangedRow| {
            value.map_or(Ok(()), |value| {
                loader.add_row(&key, &value).map_err(invalid_state)
            })
        };
        let mut changes = overlay.rows.into_iter().peekable();
        for row in rows {
            let row = row?;
            while let Some(change) = changes.next_if(|(key, _)| *key < row.0) {
                add(change)?;
            }
            let replacement = changes.next_if(|(key, _)| *key == row.0);
            add(replacement.unwrap_or(row))?;
        }
        changes.try_for_each(add)?;
        let state = loader.finish(index).map_err(invalid_state)?;

        // Entries are timestamped in log order, so every later write was acknowledged after this
        // time.
        let mut until = state.last_applied_at();
        if let Some((archived_until, (algorithm, digest))) = overlay.last.or(base_metadata) {
            let actual = match algorithm {
                DigestAlgorithm::Sha256 => Digest::default().with_rows(state.rows()).to_bytes(),
                DigestAlgorithm::Xxh3 => state.digest(),
            };
            if digest != hex(&actual) {
                let reason = "its digest differs from the digest in the archive".to_owned();
                return Err(ArchiveError::InvalidState(path, reason));
            }
            until = until.max(archived_until);
        }
        Ok((state, until))
    }

    fn read_backup(&self, path: &Path) -> Result<Rows, ArchiveError> {
        let file = self.storage.read(path).map_err(BackupError::Io);
        let content = file
            .and_then(|file| BackupReader::decrypt(file, self.secrets.as_deref()))
            .map_err(|error| ArchiveError::File(path.to_owned(), error))?;
        let file = path.to_owned();
        let invalid_state =
            move |error: StoreError| ArchiveError::InvalidState(file.clone(), error.to_string());
        let (_, rows) = read_snapshot(content, path).map_err(&invalid_state)?;
        Ok(Box::new(rows.map(move |row| {
            row.map(|(key, value)| (key, Some(value)))
                .map_err(&invalid_state)
        })))
    }
}
