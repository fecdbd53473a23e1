//! Rebuilds a cluster's latest state, or an earlier one, from its archive.

use super::files::{Archive, ArchiveError, into_backup_error, none_if_lost};
use super::layout::{ArchiveFile, segment_chain};
use super::rows::ChangedRow;
use crate::format::{BackupError, BackupReader};
use curfew_crypto::secret::hex;
use curfew_model::digest::{Digest, DigestAlgorithm};
use curfew_model::domain::{HistoryPoint, HistoryTime, LogIndex, Timestamp};
use curfew_state::{LoadError, Loader, State};
use curfew_store::{StoreError, read_snapshot};
use std::collections::BTreeMap;
use std::io;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

/// Number of segments to download in parallel, to hide object storage latency.
const CONCURRENT_READS: usize = 16;
/// Maximum number of unusable files to list in an error message.
const LISTED_ERRORS_MAX: usize = 3;
/// If this many snapshots all lead to an invalid state, the last segment is assumed to be at fault.
const INVALID_STARTS_MAX: usize = 3;
/// How many segments a restore may drop from the end of the archive. A node with a corrupt state
/// may have written them before it was stopped.
const INVALID_SEGMENTS_MAX: usize = 3;

/// How to handle missing or damaged files before the end of the archive. An I/O error or a missing
/// secret is never treated as a gap, because the file may be intact.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GapPolicy {
    /// Return an error.
    Reject,
    /// Return the state before the gap, with the revocations of the later segments applied.
    Accept,
}

/// A state that was rebuilt from an archive.
pub struct ArchivedState {
    pub state: State,
    /// The state contains every write that was acknowledged before this time.
    pub until: Timestamp,
    /// Whether later changes were lost in a gap.
    pub has_gap: bool,
    /// Warnings about gaps and unusable files.
    pub warnings: Vec<String>,
}

/// A full snapshot that a restore starts from. At the same log index, the archive's own snapshot
/// (`Base`) is preferred to a standalone backup.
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

/// The progress of one attempt to find files that form a valid state.
struct Search {
    /// The files that have not proven unusable, in order.
    files: Vec<ArchiveFile>,
    /// The index to reach.
    end: Option<LogIndex>,
    /// Where the archive ends. A newer backup without this point is from a rolled-back cluster.
    tip: Option<HistoryPoint>,
    errors: Vec<ArchiveError>,
}

impl Search {
    /// Fails if the search skipped a file that may be intact.
    fn check_readable(&mut self) -> Result<(), ArchiveError> {
        let unreadable = self
            .errors
            .iter()
            .position(|error| error.is_io() || error.needs_secret());
        unreadable.map_or(Ok(()), |position| Err(self.errors.remove(position)))
    }

    fn describe_errors(&self) -> Vec<String> {
        let errors = self.errors.iter().take(LISTED_ERRORS_MAX);
        let mut lines: Vec<_> = errors.map(ToString::to_string).collect();
        let omitted_count = self.errors.len() - lines.len();
        lines.extend((omitted_count > 0).then(|| format!("other unusable files: {omitted_count}")));
        lines
    }
}

type Rows = Box<dyn Iterator<Item = Result<ChangedRow, ArchiveError>>>;

impl Archive {
    /// Rebuilds the latest state from the newest intact snapshot and the changes archived after it.
    /// Verifies the digest of the result. The snapshot may come from the archive or from `backups`,
    /// which lists the cluster's full backups by log index.
    pub fn load(
        &self,
        backups: &[(LogIndex, PathBuf)],
        gap_policy: GapPolicy,
    ) -> Result<ArchivedState, ArchiveError> {
        // Read `head` first, because a running cluster may be adding files.
        let head = match self.head() {
            Err(error) if error.is_io() => return Err(error),
            Err(error) => Err(error.to_string()),
            Ok(head) => head.ok_or_else(|| "the archive has no head file".to_owned()),
        };
        let mut loaded = self.load_files(self.files()?, backups, gap_policy)?;
        let index = loaded.state.last_applied();
        match head {
            Ok((head, _)) if head.index == index => loaded.until = loaded.until.max(head.at),
            Ok((head, _)) if head.index > index && !loaded.has_gap => loaded.warnings.push(format!(
                "the archive ends early: its last segment is from {}, but the cluster kept writing until {}. \
                 This is normal for a copy of a destination that was in use. If you have a newer copy, use that instead",
                loaded.until, head.at
            )),
            // Ignore an older `head`, because cluster time may have been set back since then.
            Ok(_) => {}
            Err(reason) => loaded.warnings.push(reason),
        }
        Ok(loaded)
    }

    /// Loads the newest archived state that contains no write after `time`. Returns `None` if the
    /// archive begins later.
    pub fn load_until(
        &self,
        backups: &[(LogIndex, PathBuf)],
        gap_policy: GapPolicy,
        time: Timestamp,
    ) -> Result<Option<ArchivedState>, ArchiveError> {
        let all_files = self.files()?;
        let mut files = all_files[..self.count_files_until(&all_files, time)?].to_vec();
        while let Some(last) = files
            .last()
            .copied()
            .filter(|_| files.iter().any(ArchiveFile::is_base))
        {
            let mut backups = backups.to_vec();
            backups.retain(|(index, _)| *index <= last.index);
            let mut loaded = self.load_files(files.clone(), &backups, gap_policy)?;
            if loaded.state.last_applied_at() <= time {
                loaded.until = loaded.until.min(time);
                let is_newest = all_files.iter().all(|file| file.index <= last.index);
                if !is_newest && segment_chain(&all_files, last.index).0.is_empty() {
                    loaded.warnings.push(format!(
                        "the archive has no segments for the time between {} and {time}",
                        loaded.until
                    ));
                }
                return Ok(Some(loaded));
            }
            // The time in a header from version 0.3.0 can be earlier than the file's last write.
            files.retain(|file| file.index < last.index);
        }
        Ok(None)
    }

    /// Counts the files up to the newest one whose last write is not after `time`.
    ///
    /// Time increases only between clock recoveries, so each of those periods gets its own binary
    /// search, starting with the newest.
    pub(super) fn count_files_until(
        &self,
        mut files: &[ArchiveFile],
        time: Timestamp,
    ) -> Result<usize, ArchiveError> {
        while let Some((recoveries, _)) = self.first_intact_time(files.iter().rev())? {
            let mut is_found = false;
            let mut range = 0..files.len();
            while !range.is_empty() {
                let middle = range.start.midpoint(range.end);
                match self.first_intact_time(files[middle..].iter())? {
                    Some((period, at)) if (period, at) <= (recoveries, time) => {
                        range.start = middle + 1;
                        is_found = at <= time;
                    }
                    _ => range.end = middle,
                }
            }
            if is_found {
                return Ok(range.start);
            }
            files = &files[..range.start.min(files.len() - 1)];
        }
        Ok(0)
    }

    /// Returns the time of the last write in the first file that isn't damaged.
    fn first_intact_time<'a>(
        &self,
        mut files: impl Iterator<Item = &'a ArchiveFile>,
    ) -> Result<Option<HistoryTime>, ArchiveError> {
        let header =
            files.find_map(|file| none_if_lost(self.read_header(&file.name())).transpose());
        Ok(header
            .transpose()?
            .map(|header| header.history_point().time.unwrap_or((0, header.at))))
    }

    fn load_files(
        &self,
        files: Vec<ArchiveFile>,
        backups: &[(LogIndex, PathBuf)],
        gap_policy: GapPolicy,
    ) -> Result<ArchivedState, ArchiveError> {
        let mut search = Search {
            end: files.last().map(|file| file.index),
            tip: self.newest_tip(&files)?.map(|tip| tip.point),
            files: files.clone(),
            errors: Vec::new(),
        };
        let mut loaded = self.find_valid_state(&mut search, backups, gap_policy)?;
        for _ in 0..INVALID_SEGMENTS_MAX {
            let is_invalid = |error: &ArchiveError| matches!(error, ArchiveError::InvalidState(..));
            if loaded.is_none()
                && search.errors.iter().any(is_invalid)
                && search.files.pop_if(|file| !file.is_base()).is_some()
            {
                loaded = self.find_valid_state(&mut search, backups, gap_policy)?;
            }
        }
        let Some((mut state, until)) = loaded else {
            search.check_readable()?;
            return Err(self.incomplete("has no usable base", &search));
        };
        let index = state.last_applied();
        let gap = describe_gap(&search, index);
        if gap.is_some() {
            let later = files
                .into_iter()
                .filter(|file| file.index > index && !file.is_base());
            self.replay_revocations(&mut state, &later.collect::<Vec<_>>(), &mut search)?;
            search.check_readable()?;
        }
        let has_gap = gap.is_some();
        let mut warnings = search.describe_errors();
        warnings.extend(gap.map(|gap| {
            format!("the archive {gap}. Revocations in the later intact segments are applied, but other later changes are lost")
        }));
        Ok(ArchivedState {
            state,
            until,
            has_gap,
            warnings,
        })
    }

    /// Tries each snapshot, newest first, until applying the later changes yields a valid state.
    fn find_valid_state(
        &self,
        search: &mut Search,
        backups: &[(LogIndex, PathBuf)],
        gap_policy: GapPolicy,
    ) -> Result<Option<(State, Timestamp)>, ArchiveError> {
        let bases = search.files.iter().filter(|file| file.is_base());
        let mut starts: Vec<_> = bases
            .map(|base| (base.index, StartingPoint::Base(*base)))
            .collect();
        starts.extend(
            backups
                .iter()
                .map(|(index, path)| (*index, StartingPoint::Backup(path))),
        );
        starts.sort();
        // The log index reached by each attempt that produced an invalid state.
        let mut invalid = Vec::new();
        while let Some(&(from, start)) = starts.last() {
            let (segments, last_index) = segment_chain(&search.files, from);
            if invalid.len() == INVALID_STARTS_MAX || invalid.last() > Some(&last_index) {
                break;
            }
            if let Some(gap) = describe_gap(search, last_index) {
                search.check_readable()?;
                if gap_policy == GapPolicy::Reject {
                    return Err(self.incomplete(&gap, search));
                }
            }
            let mut overlay = Overlay::default();
            let is_intact = self.read_segments(&segments, search, |segment| {
                overlay.rows.extend(segment.rows);
                overlay.last = segment.last;
                Ok(())
            })?;
            if !is_intact {
                continue;
            }
            let tip = search.tip.filter(|tip| tip.index <= last_index);
            let error = match (self.merge(start, overlay, last_index), start) {
                (Ok((state, _)), StartingPoint::Backup(path))
                    if tip.is_some_and(|tip| !state.history_contains(tip)) =>
                {
                    ArchiveError::File(path.to_owned(), BackupError::RolledBack)
                }
                (Ok(loaded), _) => return Ok(Some(loaded)),
                (Err(error), _) => error,
            };
            if matches!(error, ArchiveError::InvalidState(..)) && !segments.is_empty() {
                invalid.push(last_index);
            }
            search.errors.push(error);
            starts.pop();
        }
        Ok(None)
    }

    fn replay_revocations(
        &self,
        state: &mut State,
        segments: &[ArchiveFile],
        search: &mut Search,
    ) -> Result<(), ArchiveError> {
        let replay = |segment: Overlay| {
            let mut rows = segment.rows.iter();
            rows.try_for_each(|(key, value)| state.replay_row_revocation(key, value.as_deref()))
                .map_err(|error| {
                    ArchiveError::InvalidState(self.directory.clone(), error.to_string())
                })
        };
        self.read_segments(segments, search, replay).map(drop)
    }

    fn incomplete(&self, problem: &str, search: &Search) -> ArchiveError {
        let mut lines = vec![format!(
            "the archive in {} {problem}",
            self.directory.display()
        )];
        lines.extend(search.describe_errors());
        ArchiveError::Incomplete(lines.join("\n  "))
    }

    /// Visits the intact segments in order, and removes the others from the search. Returns whether
    /// all were intact.
    fn read_segments(
        &self,
        segments: &[ArchiveFile],
        search: &mut Search,
        mut visit: impl FnMut(Overlay) -> Result<(), ArchiveError>,
    ) -> Result<bool, ArchiveError> {
        let read = |segment: ArchiveFile| -> Result<Overlay, ArchiveError> {
            let mut reader = self.read_rows(segment)?;
            let rows = reader.by_ref().collect::<Result<_, _>>()?;
            let last = Some((reader.header.at, reader.digest));
            Ok(Overlay { rows, last })
        };
        let errors_before = search.errors.len();
        for batch in segments.chunks(CONCURRENT_READS) {
            std::thread::scope(|scope| {
                let threads: Vec<_> = batch
                    .iter()
                    .map(|segment| scope.spawn(|| read(*segment)))
                    .collect();
                for (segment, thread) in batch.iter().zip(threads) {
                    match thread.join().unwrap_or_else(|panic| resume_unwind(panic)) {
                        Ok(overlay) => visit(overlay)?,
                        Err(error) if error.is_io() => return Err(error),
                        Err(error) => {
                            if let Ok(position) = search.files.binary_search(segment) {
                                search.files.remove(position);
                                search.errors.push(error);
                            }
                        }
                    }
                }
                Ok(())
            })?;
        }
        Ok(search.errors.len() == errors_before)
    }

    /// Merges a snapshot's rows with the later changes in `overlay`, which take precedence.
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
                let base_metadata = Some((reader.header.at, reader.digest.clone()));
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

        // Timestamps follow log order, so every later write was acknowledged after this time.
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
        let (errors, read_errors) = mpsc::channel();
        let file = path.to_owned();
        let classify = move |error: StoreError| match read_errors.try_recv() {
            Ok(cause) => ArchiveError::File(file.clone(), into_backup_error(cause)),
            Err(_) => ArchiveError::InvalidState(file.clone(), error.to_string()),
        };
        let (_, rows) =
            read_snapshot(ErrorReporter { content, errors }, path).map_err(&classify)?;
        Ok(Box::new(rows.map(move |row| {
            row.map(|(key, value)| (key, Some(value)))
                .map_err(&classify)
        })))
    }
}

/// Preserves read errors, because the snapshot parser doesn't distinguish unreadable from damaged.
struct ErrorReporter<R> {
    content: R,
    errors: mpsc::Sender<io::Error>,
}

impl<R: io::Read> io::Read for ErrorReporter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.content.read(buffer).map_err(|error| {
            let kind = error.kind();
            let _ = self.errors.send(error);
            kind.into()
        })
    }
}

fn describe_gap(search: &Search, last_index: LogIndex) -> Option<String> {
    let end = search.end.filter(|end| last_index < *end)?;
    let problem = if search.errors.is_empty() {
        "has a gap, because a segment is missing"
    } else {
        "has damaged files"
    };
    Some(format!(
        "{problem}: it ends at log index {end}, but can be restored only up to {last_index}"
    ))
}
