//! Reads and writes the individual files of one cluster's archive.
//!
//! Every file uses the encrypted backup container. Its content begins with one line of JSON, the
//! [`Manifest`]. The header and the manifest are authenticated, but the name is not, so readers
//! check that all three agree.

use super::layout::{ARCHIVE_DIRECTORY, ArchiveFile};
use super::rows::{ChangedRow, RowEncoder, read_row};
use crate::format::{BackupError, BackupHeader, BackupKey, BackupKeySource, BackupReader};
use curfew_crypto::secret::{SecretRing, hex};
use curfew_model::digest::DigestAlgorithm;
use curfew_model::domain::{ClusterId, HistoryPoint, LogIndex, NodeId, Timestamp};
use curfew_platform::random;
use curfew_state::Lineage;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const HEAD_FILE: &str = "head";
const FENCE_MARKER_FILE: &str = "replaced";
const COPY_MARKER_FILE: &str = "copied";
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// A callback that writes a file's contents.
pub type WriteContent<'a> = dyn FnMut(&mut dyn Write) -> io::Result<()> + 'a;

/// A storage backend, such as a local directory or an object storage bucket.
pub trait Storage: Send + Sync {
    /// Lists the name and size of each file in a directory. A missing directory is treated as
    /// empty.
    fn list(&self, directory: &Path) -> io::Result<Vec<(String, u64)>>;
    /// Lists the names of a directory's subdirectories.
    fn subdirectories(&self, directory: &Path) -> io::Result<Vec<String>>;
    /// Opens a file, or returns [`io::ErrorKind::NotFound`] if it does not exist.
    fn read(&self, path: &Path) -> io::Result<Box<dyn Read + Send>>;
    /// Creates or replaces a file, atomically and durably.
    fn write(&self, path: &Path, content: &mut WriteContent<'_>) -> io::Result<()>;
    /// Deletes a file if it exists.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Returns whether space is running out, so that older restore points must be given up.
    fn is_low_on_space(&self, directory: &Path) -> bool;
    /// Returns whether a write has stopped making progress and can't be canceled.
    fn has_stalled_write(&self) -> bool {
        false
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("{} {}", .0.display(), .1)]
    File(PathBuf, BackupError),
    /// The rebuilt state is invalid or does not match the archived digest.
    #[error("the state rebuilt from {} is invalid: {}", .0.display(), .1)]
    InvalidState(PathBuf, String),
    #[error("old archive files cannot be deleted: {0}")]
    Prune(io::Error),
    #[error(
        "the archive has changes that this node lacks, so the node writes nothing to it. See \"The \
         disks were rolled back\" in docs/run/disaster-recovery.md"
    )]
    AheadOfCluster,
    /// Files needed to restore the latest state are missing or unusable.
    #[error("{0}")]
    Incomplete(String),
}

/// The contents of the `head` file. The file's header records the last archived index, and the time
/// up to which all acknowledged writes are archived.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Head {
    /// The node that writes segments, or `None` if it has shut down.
    pub writer: Option<NodeId>,
    /// The number of active sessions.
    pub sessions: u64,
    /// The cluster and its ancestors.
    pub lineage: Lineage,
    /// The time up to which a restore discarded the history of related clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discarded_until: Option<Timestamp>,
    /// Identifies the writer's data directory until its machine reboots. A copy has another value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Manifest {
    /// A full snapshot or a set of changes. The state's key-value rows follow this JSON line.
    Rows {
        #[serde(default)]
        algorithm: DigestAlgorithm,
        #[serde(alias = "sha256")]
        digest: String,
    },
    Head(Head),
    Replaced {
        by: ClusterId,
    },
    Copied,
}

/// The point in the cluster's history where the archive ends, according to one file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tip {
    pub point: HistoryPoint,
    /// `false` if this node lacks the secret to authenticate the file. The file could then be
    /// forged, so it can block archiving but never makes the cluster stop serving.
    pub is_authentic: bool,
}

impl Tip {
    pub(super) fn authentic(header: &BackupHeader) -> Self {
        Self {
            point: header.history_point(),
            is_authentic: true,
        }
    }
}

type DecryptingReader = BufReader<BackupReader<Box<dyn Read + Send>>>;

/// Iterates over the rows of a base or segment.
pub(crate) struct RowReader {
    pub(crate) header: BackupHeader,
    /// The algorithm and the hexadecimal digest of the state at the file's index.
    pub(crate) digest: (DigestAlgorithm, String),
    path: PathBuf,
    content: DecryptingReader,
}

impl Iterator for RowReader {
    type Item = Result<ChangedRow, ArchiveError>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = read_row(&mut self.content).transpose()?;
        Some(row.map_err(|error| ArchiveError::File(self.path.clone(), into_backup_error(error))))
    }
}

pub(super) fn into_backup_error(error: io::Error) -> BackupError {
    error.downcast().unwrap_or_else(BackupError::from)
}

/// The archive of one cluster.
#[derive(Clone)]
pub struct Archive {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) directory: PathBuf,
    pub(crate) cluster: ClusterId,
    pub(crate) secrets: Option<Arc<SecretRing>>,
}

impl Archive {
    /// Creates a handle to the archive. Without `secrets`, only file names and headers can be read.
    pub fn new(
        storage: Arc<dyn Storage>,
        destination: &Path,
        cluster: ClusterId,
        secrets: Option<Arc<SecretRing>>,
    ) -> Self {
        let directory = destination
            .join(ARCHIVE_DIRECTORY)
            .join(cluster.to_string());
        Self {
            storage,
            directory,
            cluster,
            secrets,
        }
    }

    /// Lists the bases and segments, ordered by their last log index.
    pub fn files(&self) -> Result<Vec<ArchiveFile>, ArchiveError> {
        let entries = self.list()?;
        let parsed = entries
            .iter()
            .filter_map(|(name, _)| ArchiveFile::parse(name));
        let mut files: Vec<_> = parsed.collect();
        files.sort();
        Ok(files)
    }

    /// Reads the header of the `head` file without authenticating it. Falls back to the newest
    /// intact file if `head` is missing or damaged. Returns `None` if the archive is empty.
    pub fn latest_header(&self) -> Result<Option<BackupHeader>, ArchiveError> {
        if let Some(head) = none_if_lost(self.read_header(HEAD_FILE))? {
            return Ok(Some(head));
        }
        let files = self.files()?;
        for file in files.iter().rev() {
            if let Some(header) = none_if_lost(self.read_header(&file.name()))? {
                return Ok(Some(header));
            }
        }
        let last = files.last().map_or(HEAD_FILE.to_owned(), ArchiveFile::name);
        none_if_not_found(self.read_header(&last))
    }

    /// Returns the earliest time that a restore can return to.
    pub fn restorable_from(&self) -> Result<Option<Timestamp>, ArchiveError> {
        for base in self.files()?.into_iter().filter(ArchiveFile::is_base) {
            if let Some(header) = none_if_lost(self.read_header(&base.name()))? {
                return Ok(Some(header.last_write_at()));
            }
        }
        Ok(None)
    }

    /// Returns where the archive ends, according to `head` and to the newest intact data file. A
    /// cluster may change the archive only if its history includes both points.
    pub fn tips(&self) -> Result<Vec<Tip>, ArchiveError> {
        let tips = [self.head_tip()?, self.newest_tip(&self.files()?)?];
        Ok(tips.into_iter().flatten().collect())
    }

    pub(crate) fn head_tip(&self) -> Result<Option<Tip>, ArchiveError> {
        self.read_tip(HEAD_FILE)
    }

    /// `files` must be sorted.
    pub(super) fn newest_tip(&self, files: &[ArchiveFile]) -> Result<Option<Tip>, ArchiveError> {
        let mut newest_first = files.iter().rev();
        newest_first
            .find_map(|file| self.read_tip(&file.name()).transpose())
            .transpose()
    }

    fn read_tip(&self, name: &str) -> Result<Option<Tip>, ArchiveError> {
        match self.open(name) {
            Err(ArchiveError::File(_, BackupError::UnknownSecret(_))) => Ok(Some(Tip {
                point: self.read_header(name)?.history_point(),
                is_authentic: false,
            })),
            result => none_if_lost(result.map(|(header, ..)| Tip::authentic(&header))),
        }
    }

    /// Reads a file's header without authenticating it.
    pub(super) fn read_header(&self, name: &str) -> Result<BackupHeader, ArchiveError> {
        let file = self.storage.read(&self.directory.join(name));
        let header = file
            .map_err(BackupError::Io)
            .and_then(BackupHeader::read_from);
        header.map_err(|error| self.file_error(name, error))
    }

    /// Reads a base or segment to its end, and returns its header if it is intact.
    pub(super) fn verify(&self, file: ArchiveFile) -> Result<BackupHeader, ArchiveError> {
        let mut rows = self.read_rows(file)?;
        rows.try_for_each(|row| row.map(drop)).map(|()| rows.header)
    }

    pub fn head(&self) -> Result<Option<(BackupHeader, Head)>, ArchiveError> {
        match none_if_not_found(self.open(HEAD_FILE))? {
            None => Ok(None),
            Some((header, Manifest::Head(head), _)) => Ok(Some((header, head))),
            Some(_) => Err(self.file_error(HEAD_FILE, BackupError::NameMismatch)),
        }
    }

    /// Reads the heads of the destination's other archives. Omits those that are damaged, or that
    /// this node isn't permitted to read or can't decrypt.
    pub(super) fn other_heads(&self) -> Result<Vec<Head>, ArchiveError> {
        let parent = self.directory.parent().unwrap_or(&self.directory);
        let names = self
            .storage
            .subdirectories(parent)
            .map_err(|error| ArchiveError::File(parent.to_owned(), BackupError::Io(error)))?;
        let clusters = names
            .iter()
            .filter_map(|name| name.parse::<ClusterId>().ok());
        let mut heads = Vec::new();
        for cluster in clusters.filter(|cluster| *cluster != self.cluster) {
            let other = Self {
                directory: parent.join(cluster.to_string()),
                cluster,
                ..self.clone()
            };
            match other.head() {
                Err(ArchiveError::File(_, BackupError::Io(error)))
                    if error.kind() == io::ErrorKind::PermissionDenied => {}
                result => heads.extend(none_if_lost(result)?.flatten().map(|(_, head)| head)),
            }
        }
        Ok(heads)
    }

    /// Returns the cluster that replaced this one in a restore, from the authenticated marker file.
    pub fn replaced_by(&self) -> Result<Option<ClusterId>, ArchiveError> {
        match none_if_not_found(self.open(FENCE_MARKER_FILE))? {
            None => Ok(None),
            Some((_, Manifest::Replaced { by }, _)) => Ok(Some(by)),
            Some(_) => Err(self.file_error(FENCE_MARKER_FILE, BackupError::NameMismatch)),
        }
    }

    pub fn fence_marker_path(&self) -> PathBuf {
        self.directory.join(FENCE_MARKER_FILE)
    }

    /// Writes the marker file that makes a replaced cluster stop serving. The marker uses the same
    /// secret as `latest`, that cluster's newest header, so that its nodes can decrypt it.
    pub fn mark_replaced(
        &self,
        successor: ClusterId,
        latest: &BackupHeader,
    ) -> Result<(), ArchiveError> {
        let mut header = self.new_header(None, latest.history_point(), latest.at);
        if let BackupKeySource::ClusterSecret(_) = latest.key_source {
            header.key_source = latest.key_source;
        }
        self.write(
            FENCE_MARKER_FILE,
            &header,
            &Manifest::Replaced { by: successor },
            io::empty(),
        )
    }

    /// Tells the archive's cluster that a copy of it was started. `head` is its latest header.
    pub(crate) fn mark_copied(&self, head: &BackupHeader) -> Result<(), ArchiveError> {
        let header = self.new_header(None, head.history_point(), head.at);
        self.write(COPY_MARKER_FILE, &header, &Manifest::Copied, io::empty())
    }

    /// Returns when [`Self::mark_copied`] was last called, if the marker is readable.
    pub(crate) fn copied_at(&self) -> Option<Timestamp> {
        let (header, manifest, _) = self.open(COPY_MARKER_FILE).ok()?;
        matches!(manifest, Manifest::Copied).then_some(header.at)
    }

    /// Deletes the archive, except for the `replaced` marker. `head` is deleted last, so that a
    /// restore can detect an interrupted deletion.
    pub fn delete(&self) -> Result<(), ArchiveError> {
        let mut names: Vec<_> = self.list()?.into_iter().map(|(name, _)| name).collect();
        names.retain(|name| {
            name == COPY_MARKER_FILE || ArchiveFile::parse_including_temp(name).is_some()
        });
        names.push(HEAD_FILE.to_owned());
        names.iter().try_for_each(|name| self.remove(name))
    }

    pub(crate) fn list(&self) -> Result<Vec<(String, u64)>, ArchiveError> {
        let result = self.storage.list(&self.directory);
        result.map_err(|error| self.file_error("", BackupError::Io(error)))
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), ArchiveError> {
        let result = self.storage.remove(&self.directory.join(name));
        result.map_err(ArchiveError::Prune)
    }

    /// Returns the key source for new files. If no secret is configured, returns a placeholder that
    /// makes writes fail.
    pub(crate) fn key_source(&self) -> BackupKeySource {
        BackupKeySource::ClusterSecret(self.secrets.as_ref().map_or([0; 8], |ring| ring.first_id()))
    }

    pub(crate) fn write_head(
        &self,
        point: HistoryPoint,
        until: Timestamp,
        head: Head,
    ) -> Result<(), ArchiveError> {
        let header = self.new_header(None, point, until);
        self.write(HEAD_FILE, &header, &Manifest::Head(head), io::empty())
    }

    pub(crate) fn write_rows(
        &self,
        file: ArchiveFile,
        point: HistoryPoint,
        until: Timestamp,
        (algorithm, digest): (DigestAlgorithm, [u8; 32]),
        rows: impl Iterator<Item = (Vec<u8>, Option<impl AsRef<[u8]>>)>,
    ) -> Result<(), ArchiveError> {
        let header = self.new_header(file.after, point, until);
        let manifest = Manifest::Rows {
            algorithm,
            digest: hex(&digest),
        };
        self.write(&file.name(), &header, &manifest, RowEncoder::new(rows))
    }

    pub(crate) fn read_rows(&self, file: ArchiveFile) -> Result<RowReader, ArchiveError> {
        let name = file.name();
        let (header, manifest, content) = self.open(&name)?;
        let matches_name = (header.after, header.index) == (file.after.or(Some(0)), file.index);
        match manifest {
            Manifest::Rows { algorithm, digest } if matches_name => Ok(RowReader {
                header,
                digest: (algorithm, digest),
                path: self.directory.join(name),
                content,
            }),
            _ => Err(self.file_error(&name, BackupError::NameMismatch)),
        }
    }

    fn open(&self, name: &str) -> Result<(BackupHeader, Manifest, DecryptingReader), ArchiveError> {
        let open = || {
            let file = self.storage.read(&self.directory.join(name))?;
            let content = BackupReader::decrypt(file, self.secrets.as_deref())?;
            let header = content.header().clone();
            let mut content = BufReader::new(content);
            let mut line = Vec::new();
            let result = content
                .by_ref()
                .take(MANIFEST_BYTES_MAX)
                .read_until(b'\n', &mut line);
            result.map_err(into_backup_error)?;
            match serde_json::from_slice(&line) {
                Ok(manifest) if header.cluster == self.cluster => Ok((header, manifest, content)),
                _ => Err(BackupError::NameMismatch),
            }
        };
        open().map_err(|error| self.file_error(name, error))
    }

    fn write(
        &self,
        name: &str,
        header: &BackupHeader,
        manifest: &Manifest,
        mut rows: impl Read,
    ) -> Result<(), ArchiveError> {
        let key = BackupKey::derive(header, self.secrets.as_deref(), None)
            .map_err(|error| self.file_error(name, error))?;
        let result = self
            .storage
            .write(&self.directory.join(name), &mut |writer| {
                let line = serde_json::to_string(manifest)? + "\n";
                crate::format::write(line.as_bytes().chain(&mut rows), header, &key, writer)
            });
        // Report the directory, so that repeated failures have the same message.
        result.map_err(|error| self.file_error("", BackupError::Write(error)))
    }

    fn new_header(
        &self,
        after: Option<LogIndex>,
        point: HistoryPoint,
        at: Timestamp,
    ) -> BackupHeader {
        BackupHeader {
            cluster: self.cluster,
            index: point.index,
            history: Some(point),
            // Only full backups omit `after`.
            after: after.or(Some(0)),
            at,
            config_fingerprint: None,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            content_bytes: 0,
            key_source: self.key_source(),
            salt: random::bytes(),
        }
    }

    fn file_error(&self, name: &str, error: BackupError) -> ArchiveError {
        ArchiveError::File(self.directory.join(name), error)
    }
}

impl ArchiveError {
    /// Returns whether the storage failed, as opposed to a file being missing or damaged.
    pub fn is_io(&self) -> bool {
        matches!(self, Self::File(_, BackupError::Io(error)) if error.kind() != io::ErrorKind::NotFound)
    }

    pub(super) fn needs_secret(&self) -> bool {
        matches!(self, Self::File(_, BackupError::UnknownSecret(_)))
    }
}

/// Maps a missing or unusable file to `None`, and keeps only failures of the storage as errors.
pub(crate) fn none_if_lost<T>(result: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
    match result {
        Err(error) if error.is_io() => Err(error),
        result => Ok(result.ok()),
    }
}

fn none_if_not_found<T>(result: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
    match result {
        Err(ArchiveError::File(_, BackupError::Io(error)))
            if error.kind() == io::ErrorKind::NotFound =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}
