//! Creates, locks, and identifies the data directory.
//!
//! ```text
//! LOCK        held by the process that uses the directory
//! FORMAT      curfew-store / format 5 / store <uuid>; written last, so a store with this file is complete
//! history     this node's startups, and what it knows about other disks (history.rs)
//! cluster     the cluster id, eight hexadecimal digits; written when the node forms or joins a cluster
//! marker      what this disk must contain (marker.rs); marker.part is the spare file for the next write
//! log/ tables/  two sled databases; tables.part/ and tables.old/ exist while the tables are replaced
//! log/segments/  <number>.seg, the log entries
//! snapshots/  <index>.snap
//! ballast     a file to delete when the disk is full (maintenance.rs)
//! ```
//! While a store is being created, its header is in `FORMAT.part`. A directory with `FORMAT.part`
//! but without `FORMAT` was never used, and its store is created again.

mod rejoin;

pub use rejoin::{REJOIN_DIR, retire_store};

use super::archive::{ARCHIVE_DIR, undo_interrupted_recovery};
use super::database::Database;
use super::error::{OpenError, StoreError};
use super::files::{DirectoryLock, HEADER_FILES, STORE_FILES, lock};
use super::marker::Marker;
use super::{DataSettings, disk};
use curfew_model::domain::{ClusterId, StoreUuid};
use parking_lot::Mutex;
use rejoin::{has_retired_store, move_retired_store};
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tracing::info;

const FORMAT_VERSION: u16 = 5;
/// The same layout, which the previous release opens. A directory keeps this format for as long as
/// its node can be rolled back.
const PREVIOUS_FORMAT_VERSION: u16 = 4;
/// The format that `log/old_formats.rs` converts.
const OLD_FORMAT_VERSION: u16 = 3;
const MAGIC_LINE: &str = "curfew-store";
/// Files that may exist before the store is created: provisioned secrets, metadata from a deleted
/// store, ext4's `lost+found`, and an archived store.
const ALLOWED_FILE_SUFFIXES: [&str; 10] = [
    ".key",
    ".secret",
    "ca.pem",
    "joined.toml",
    "flags.toml",
    "formed.json",
    "restored.json",
    "lost+found",
    ARCHIVE_DIR,
    REJOIN_DIR,
];

/// A locked data directory. The lock is released when the last clone is dropped.
#[derive(Clone)]
pub struct Directory(Arc<DirectoryInner>);

struct DirectoryInner {
    path: PathBuf,
    _lock: DirectoryLock,
}

/// The result of `Directory::open`.
pub struct OpenDirectory {
    pub(crate) directory: Directory,
    pub(crate) store_id: StoreUuid,
    pub(crate) already_existed: bool,
    pub(crate) has_old_format: bool,
}

impl Directory {
    /// Locks the data directory, and creates a store in it if there is none.
    pub fn open(settings: &DataSettings, new_id: StoreUuid) -> Result<OpenDirectory, OpenError> {
        let path = &settings.data_dir;
        create_private_dir(path)?;
        undo_interrupted_recovery(path)?;
        check_not_shared(path)?;
        if !has_retired_store(path) {
            check_no_unrelated_files(path)?;
        }
        let directory = Self(Arc::new(DirectoryInner {
            path: path.clone(),
            _lock: lock(path)?,
        }));
        move_retired_store(path).map_err(|error| {
            OpenError::io("move the old store to", &path.join(REJOIN_DIR), error)
        })?;
        let header = read_header(&directory.format_path())?;
        directory.make_private()?;
        match header {
            Some((format, store_id)) => Ok(OpenDirectory {
                directory,
                store_id,
                already_existed: true,
                has_old_format: format == OLD_FORMAT_VERSION,
            }),
            None => {
                directory.create_store(settings, new_id)?;
                directory.commit()?;
                Ok(OpenDirectory {
                    directory,
                    store_id: new_id,
                    already_existed: false,
                    has_old_format: false,
                })
            }
        }
    }

    /// Locks a directory that has no store yet.
    pub(crate) fn lock_vacant(path: &Path) -> Result<Self, OpenError> {
        create_private_dir(path)?;
        check_vacant(path)?;
        let directory = Self(Arc::new(DirectoryInner {
            path: path.to_owned(),
            _lock: lock(path)?,
        }));
        directory.make_private()?;
        Ok(directory)
    }

    /// Creates an empty store, which remains incomplete until [`Self::commit`] publishes its
    /// header.
    pub fn create_store(
        &self,
        settings: &DataSettings,
        store_id: StoreUuid,
    ) -> Result<(), OpenError> {
        let format_path = self.format_path();
        let temp_path = disk::temp_path(&format_path);
        let create_error = |path: &Path| {
            let path = path.to_owned();
            move |error| OpenError::io("create", &path, error)
        };
        disk::write_and_sync(&temp_path, encode_header(store_id).as_bytes())
            .and_then(|()| disk::sync_parent(&temp_path))
            .map_err(create_error(&temp_path))?;
        for leftover in [
            self.log_dir(),
            self.tables_dir(),
            self.snapshots_dir(),
            self.cluster_id_path(),
            self.history_path(),
            self.fence_path(),
        ] {
            disk::remove(&leftover).map_err(create_error(&leftover))?;
        }
        Database::create(&self.log_dir(), settings.log_cache_bytes, store_id)?;
        disk::create_empty_dir(&self.segments_dir()).map_err(create_error(&self.segments_dir()))?;
        Database::create(&self.tables_dir(), settings.tables_cache_bytes, store_id)?;
        disk::clean_up_replaced_dir(&self.tables_dir())
            .map_err(create_error(&self.tables_dir()))?;
        DirBuilder::new()
            .mode(0o700)
            .create(self.snapshots_dir())
            .map_err(create_error(&self.snapshots_dir()))?;
        Marker::create(self.marker_path(), store_id).map_err(create_error(&self.marker_path()))
    }

    pub(crate) fn write_current_format(&self, store_id: StoreUuid) -> Result<(), StoreError> {
        let format_path = self.format_path();
        disk::replace(&format_path, encode_header(store_id).as_bytes())
            .map_err(|error| StoreError::io("write", &format_path, error))
    }

    /// Marks the store as complete by renaming its header into place.
    pub(crate) fn commit(&self) -> Result<(), OpenError> {
        let format_path = self.format_path();
        disk::rename(&disk::temp_path(&format_path), &format_path)
            .map_err(|error| OpenError::io("create", &format_path, error))
    }

    pub(crate) fn remove_incomplete_store(&self) -> io::Result<()> {
        // Remove `FORMAT.part` last, so that the directory is still usable if this is interrupted.
        let (header, rest): (Vec<&str>, Vec<&str>) =
            STORE_FILES.iter().partition(|name| **name == "FORMAT.part");
        rest.into_iter()
            .chain(header)
            .try_for_each(|name| disk::remove(&self.path().join(name)))
    }

    /// Restricts the directory and the store's files to their owner. The caller must have verified
    /// that this is a data directory.
    fn make_private(&self) -> Result<(), OpenError> {
        let path = self.path();
        let to_error = |error| OpenError::io("restrict access to", path, error);
        let mode = fs::metadata(path).map_err(to_error)?.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(to_error)?;
            info!(
                path = %path.display(),
                mode = %format_args!("{mode:03o}"),
                "the node removed other users' access to the data directory"
            );
        }
        STORE_FILES
            .iter()
            .chain(&HEADER_FILES)
            .try_for_each(|name| disk::make_private(&path.join(name)))
            .map_err(to_error)
    }

    pub fn path(&self) -> &Path {
        &self.0.path
    }

    fn format_path(&self) -> PathBuf {
        self.path().join("FORMAT")
    }

    fn cluster_id_path(&self) -> PathBuf {
        self.path().join("cluster")
    }

    pub(crate) fn write_cluster_id(&self, id: ClusterId) -> io::Result<()> {
        disk::replace(&self.cluster_id_path(), format!("{id}\n").as_bytes())
    }

    pub(crate) fn history_path(&self) -> PathBuf {
        self.path().join("history")
    }

    pub(crate) fn fence_path(&self) -> PathBuf {
        self.path().join("fenced")
    }

    pub(crate) fn marker_path(&self) -> PathBuf {
        self.path().join("marker")
    }

    pub(crate) fn log_dir(&self) -> PathBuf {
        self.path().join("log")
    }

    pub(crate) fn segments_dir(&self) -> PathBuf {
        self.log_dir().join("segments")
    }

    pub(crate) fn tables_dir(&self) -> PathBuf {
        self.path().join("tables")
    }

    pub(crate) fn snapshots_dir(&self) -> PathBuf {
        self.path().join("snapshots")
    }
}

/// The IDs of a store and of the cluster it belongs to.
#[derive(Clone)]
pub struct Identity(Arc<IdentityInner>);

struct IdentityInner {
    directory: Directory,
    store_id: StoreUuid,
    cluster_id: Mutex<Option<ClusterId>>,
}

impl Identity {
    pub(crate) fn open(directory: Directory, store_id: StoreUuid) -> Result<Self, OpenError> {
        let path = directory.cluster_id_path();
        let cluster = match fs::read_to_string(&path) {
            Ok(text) => {
                let id = text.trim_end_matches('\n').parse();
                Some(id.map_err(|_| OpenError::damaged(&path, "it contains no cluster id"))?)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(OpenError::io("read", &path, error)),
        };
        Ok(Self(Arc::new(IdentityInner {
            directory,
            store_id,
            cluster_id: Mutex::new(cluster),
        })))
    }

    /// Returns the random ID that was generated when the store was created.
    pub fn store_uuid(&self) -> StoreUuid {
        self.0.store_id
    }

    /// Makes the previous release refuse this directory before it writes anything. Blocking.
    pub fn exclude_previous_release(&self) -> Result<(), StoreError> {
        let IdentityInner {
            directory,
            store_id,
            ..
        } = &*self.0;
        match read_header(&directory.format_path()) {
            Ok(Some((FORMAT_VERSION, _))) => Ok(()),
            _ => directory.write_current_format(*store_id),
        }
    }

    /// Returns the cluster ID, or `None` if the node has not formed or joined a cluster yet.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        *self.0.cluster_id.lock()
    }

    /// Persists the cluster ID, which can't be changed afterward. Blocking.
    pub fn set_cluster_id(&self, id: ClusterId) -> io::Result<()> {
        let mut cluster_id = self.0.cluster_id.lock();
        match *cluster_id {
            Some(current) if current == id => Ok(()),
            Some(current) => Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                format!("this data directory belongs to the cluster {current}, not to {id}"),
            )),
            None => {
                self.0.directory.write_cluster_id(id)?;
                *cluster_id = Some(id);
                Ok(())
            }
        }
    }
}

fn create_private_dir(path: &Path) -> Result<(), OpenError> {
    let to_error = |error| OpenError::io("create", path, error);
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(to_error)?;
    }
    DirBuilder::new()
        .mode(0o700)
        .create(path)
        .map_err(to_error)?;
    disk::sync_parent(path).map_err(to_error)
}

/// Rejects a directory that is writable by other users, unless `make_private` can fix its
/// permissions.
fn check_not_shared(path: &Path) -> Result<(), OpenError> {
    let meta = fs::metadata(path).map_err(|error| OpenError::io("inspect", path, error))?;
    let mode = meta.permissions().mode() & 0o7777;
    if !is_permanently_shared(mode, meta.uid(), rustix::process::geteuid().as_raw()) {
        return Ok(());
    }
    let reason = format!(
        "other users can write to it (mode {mode:04o}), which is common for the root of a mounted volume; set node.data_dir to {}, which the node will create",
        path.join("curfew").display()
    );
    Err(OpenError::io(
        "use",
        path,
        io::Error::new(io::ErrorKind::PermissionDenied, reason),
    ))
}

/// Only the owner can change the permissions of a directory. A directory with the sticky bit, such
/// as `/tmp`, is shared on purpose.
fn is_permanently_shared(mode: u32, owner_uid: u32, process_uid: u32) -> bool {
    mode & 0o022 != 0 && (owner_uid != process_uid || mode & 0o1000 != 0)
}

/// Rejects a directory that has no store header but contains unrelated files. Leftovers from an
/// interrupted creation are allowed.
fn check_no_unrelated_files(path: &Path) -> Result<(), OpenError> {
    let to_error = |error| OpenError::io("read", path, error);
    if path.join("FORMAT").exists() {
        return Ok(());
    }
    let is_unfinished = path.join("FORMAT.part").exists();
    for entry in fs::read_dir(path).map_err(to_error)? {
        let name = entry.map_err(to_error)?.file_name();
        let name = name.to_string_lossy();
        let is_allowed = ALLOWED_FILE_SUFFIXES
            .iter()
            .any(|suffix| name.ends_with(suffix));
        let is_store_file = name == "LOCK" || (is_unfinished && STORE_FILES.contains(&&*name));
        if !is_allowed && !is_store_file {
            return Err(OpenError::NotDataDirectory(path.to_owned()));
        }
    }
    Ok(())
}

/// Checks that a store can be created in `data_dir`, which need not exist.
///
/// # Errors
/// Returns [`OpenError::AlreadyExists`] if it contains a store. See
/// [`Store::open`](super::Store::open) for other errors.
pub fn check_vacant(data_dir: &Path) -> Result<(), OpenError> {
    if !data_dir.exists() {
        return Ok(());
    }
    if data_dir.join("FORMAT").exists() {
        return Err(OpenError::AlreadyExists(data_dir.to_owned()));
    }
    check_not_shared(data_dir)?;
    check_no_unrelated_files(data_dir)
}

/// Renames a data directory that no node is using, and puts `replacement` in its place. Returns
/// whether there was a directory to rename.
pub fn set_aside(
    data_dir: &Path,
    target: &Path,
    replacement: Option<&Path>,
) -> Result<bool, OpenError> {
    if let Some(replacement) = replacement {
        let header = replacement.join("FORMAT");
        (header.metadata()).map_err(|error| OpenError::io("read", &header, error))?;
    }
    let rename = |from: &Path, to: &Path| {
        let _lock = lock(from)?;
        // A rename would replace an empty directory, but never one that contains data.
        let result = disk::rename(from, to).and_then(|()| disk::sync_parent(to));
        result.map_err(|error| OpenError::io("move the data directory to", to, error))
    };
    let exists = data_dir.exists();
    if exists {
        rename(data_dir, target)?;
    }
    replacement.map_or(Ok(()), |replacement| rename(replacement, data_dir))?;
    Ok(exists)
}

pub fn belongs_to_cluster(data_dir: &Path) -> bool {
    data_dir.join("cluster").exists()
}

/// Checks that the current user owns the directory, if it exists. The node runs as the owner and
/// couldn't read files written by another user.
pub fn check_owner(path: &Path) -> Result<(), OpenError> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.uid() != rustix::process::geteuid().as_raw() => {
            Err(OpenError::NotOwner {
                path: path.to_owned(),
                owner: metadata.uid(),
            })
        }
        _ => Ok(()),
    }
}

fn encode_header(store_id: StoreUuid) -> String {
    format!("{MAGIC_LINE}\nformat {FORMAT_VERSION}\nstore {store_id}\n")
}

/// Returns the format version and store ID, or `None` if the header doesn't exist.
fn read_header(path: &Path) -> Result<Option<(u16, StoreUuid)>, OpenError> {
    let text = match fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::io("read", path, error)),
    };
    let mut lines = text.lines();
    if lines.next() != Some(MAGIC_LINE) {
        return Err(OpenError::NotDataDirectory(
            path.parent().unwrap_or(path).to_owned(),
        ));
    }
    let found = lines
        .next()
        .and_then(|line| line.strip_prefix("format "))
        .unwrap_or_default()
        .to_owned();
    let supported = [OLD_FORMAT_VERSION, PREVIOUS_FORMAT_VERSION, FORMAT_VERSION];
    let Some(format) = supported
        .into_iter()
        .find(|version| found == version.to_string())
    else {
        return Err(OpenError::UnknownFormat {
            path: path.to_owned(),
            found,
            supported: FORMAT_VERSION,
        });
    };
    let store_id = lines
        .next()
        .and_then(|line| line.strip_prefix("store "))
        .and_then(|uuid| uuid.parse().ok());
    match (store_id, lines.next()) {
        (Some(store_id), None) => Ok(Some((format, store_id))),
        _ => Err(OpenError::damaged(path, "it contains no store uuid")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::is_in_use;

    const STORE_ID: StoreUuid = StoreUuid([0xab; 16]);

    fn settings(dir: &Path) -> DataSettings {
        DataSettings {
            data_dir: dir.join("data"),
            ballast_bytes: 0,
            ..DataSettings::default()
        }
    }

    #[test]
    fn store_is_created_once_in_a_private_directory() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        let first_open = Directory::open(&settings, STORE_ID).unwrap();
        assert!(!first_open.already_existed);
        assert_eq!(
            fs::metadata(&settings.data_dir)
                .unwrap()
                .permissions()
                .mode()
                & 0o777,
            0o700
        );
        assert_eq!(
            fs::read_to_string(settings.data_dir.join("FORMAT")).unwrap(),
            "curfew-store\nformat 5\nstore abababab-abab-abab-abab-abababababab\n"
        );
        drop(first_open);
        let second_open = Directory::open(&settings, StoreUuid([1; 16])).unwrap();
        assert!(second_open.already_existed);
        assert_eq!(second_open.store_id, STORE_ID);
    }

    #[test]
    fn locked_directory_cannot_be_opened() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        let open_dir = Directory::open(&settings, STORE_ID).unwrap();
        assert!(matches!(
            Directory::open(&settings, STORE_ID),
            Err(OpenError::Locked(_))
        ));
        assert!(is_in_use(&settings.data_dir));
        drop(open_dir);
        assert!(Directory::open(&settings, STORE_ID).is_ok());
    }

    #[test]
    fn directory_with_unrelated_files_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        fs::create_dir(&settings.data_dir).unwrap();
        fs::write(settings.data_dir.join("thesis.txt"), "years of work").unwrap();
        let Err(error) = Directory::open(&settings, STORE_ID) else {
            panic!("a directory with unrelated files was accepted")
        };
        assert!(matches!(error, OpenError::NotDataDirectory(_)), "{error}");
        assert!(
            error.to_string().contains("choose an empty directory"),
            "{error}"
        );
        assert_eq!(fs::read_dir(&settings.data_dir).unwrap().count(), 1);
    }

    #[test]
    fn existing_secret_files_do_not_prevent_creation() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        fs::create_dir(&settings.data_dir).unwrap();
        fs::write(settings.data_dir.join("root.key"), "key").unwrap();
        fs::write(settings.data_dir.join("cluster.secret"), "secret").unwrap();
        assert!(
            !Directory::open(&settings, STORE_ID)
                .unwrap()
                .already_existed
        );
    }

    #[test]
    fn invalid_header_is_reported_and_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        drop(Directory::open(&settings, STORE_ID).unwrap());
        let header = settings.data_dir.join("FORMAT");
        for (text, expected) in [
            ("curfew-store\nformat 7\nanything\n", "\"7\""),
            ("something else\n", "not a curfew data directory"),
            ("", "not a curfew data directory"),
            ("curfew-store\nformat 3\nstore nobody\n", "no store uuid"),
        ] {
            fs::write(&header, text).unwrap();
            let Err(error) = Directory::open(&settings, STORE_ID) else {
                panic!("{text:?} was accepted as a header")
            };
            assert!(
                error.to_string().contains(expected),
                "{text:?} gave: {error}"
            );
            assert_eq!(fs::read_to_string(&header).unwrap(), text);
        }
    }

    #[test]
    fn unfinished_store_is_recreated() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        drop(Directory::open(&settings, STORE_ID).unwrap());
        fs::rename(
            settings.data_dir.join("FORMAT"),
            settings.data_dir.join("FORMAT.part"),
        )
        .unwrap();
        fs::remove_file(settings.data_dir.join("log/conf")).unwrap();
        let open_dir = Directory::open(&settings, StoreUuid([2; 16])).unwrap();
        assert!(!open_dir.already_existed);
        assert_eq!(open_dir.store_id, StoreUuid([2; 16]));
    }

    #[test]
    fn store_without_header_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        drop(Directory::open(&settings, STORE_ID).unwrap());
        fs::remove_file(settings.data_dir.join("FORMAT")).unwrap();
        assert!(matches!(
            Directory::open(&settings, STORE_ID),
            Err(OpenError::NotDataDirectory(_))
        ));
    }

    #[test]
    fn open_restricts_directory_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        fs::create_dir(&settings.data_dir).unwrap();
        // The modes of a Kubernetes volume with `fsGroup`, and of an `emptyDir`.
        for mode in [0o2775, 0o2770, 0o777] {
            fs::set_permissions(&settings.data_dir, fs::Permissions::from_mode(mode)).unwrap();
            drop(Directory::open(&settings, STORE_ID).unwrap());
            assert_eq!(
                fs::metadata(&settings.data_dir)
                    .unwrap()
                    .permissions()
                    .mode()
                    & 0o777,
                0o700,
                "{mode:o}"
            );
        }
    }

    #[test]
    fn shared_directory_error_suggests_subdirectory() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        fs::create_dir(&settings.data_dir).unwrap();
        fs::set_permissions(&settings.data_dir, fs::Permissions::from_mode(0o1777)).unwrap();
        let Err(error) = Directory::open(&settings, STORE_ID) else {
            panic!("a shared directory was accepted")
        };
        assert!(
            error.to_string().contains("1777") && error.to_string().contains("data/curfew"),
            "{error}"
        );
        for (mode, owner, expected) in [
            (0o2775, 0, true),
            (0o2777, 0, true),
            (0o755, 0, false),
            (0o2775, 1000, false),
            (0o1777, 1000, true),
        ] {
            assert_eq!(
                is_permanently_shared(mode, owner, 1000),
                expected,
                "{mode:o} {owner}"
            );
        }
    }

    #[test]
    fn owner_check_accepts_owned_or_missing_directory() {
        let dir = tempfile::tempdir().unwrap();
        check_owner(&dir.path().join("missing")).unwrap();
        check_owner(dir.path()).unwrap();
    }

    #[test]
    fn cluster_id_cannot_be_changed() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        let open = || {
            let open_dir = Directory::open(&settings, STORE_ID).unwrap();
            Identity::open(open_dir.directory, open_dir.store_id)
        };
        let identity = open().unwrap();
        assert_eq!(identity.cluster_id(), None);
        identity.set_cluster_id(ClusterId(0x7f3a_c210)).unwrap();
        identity.set_cluster_id(ClusterId(0x7f3a_c210)).unwrap();
        assert_eq!(
            identity.set_cluster_id(ClusterId(1)).unwrap_err().kind(),
            io::ErrorKind::AlreadyExists
        );
        drop(identity);
        assert_eq!(open().unwrap().cluster_id(), Some(ClusterId(0x7f3a_c210)));
        fs::write(settings.data_dir.join("cluster"), "7f3ac21").unwrap();
        assert!(matches!(open(), Err(OpenError::Damaged { .. })));
    }
}
