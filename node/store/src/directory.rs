//! Creates, locks, and identifies the data directory.
//!
//! ```text
//! LOCK        held by the process that uses the directory
//! FORMAT      curfew-store / format 4 / store <uuid>; written last, so a store with this file is complete
//! history     the starts of the node, and what it remembers about other disks (history.rs)
//! cluster     the cluster id, eight hexadecimal digits; written when the node forms or joins a cluster
//! marker      what this disk has promised (marker.rs); marker.part is the spare file for the next write
//! log/ tables/  two sled databases; tables.part/ and tables.old/ exist while the tables are replaced
//! log/segments/  <number>.seg, the entries of the log; a store of format 3 has them in log/ (log/files.rs)
//! snapshots/  <index>.snap
//! ballast     a file to delete when the disk is full (maintenance.rs)
//! ```
//! While a store is being created, its header is in `FORMAT.part`. A directory with `FORMAT.part`
//! but without `FORMAT` was never used, and its store is created again.

use super::aside::{ASIDE, undo_interrupted};
use super::database::Database;
use super::error::{OpenError, StoreError};
use super::marker::Marker;
use super::own_files::{DirectoryLock, OWN, OWN_WHEN_MADE, lock};
use super::{DataSettings, disk};
use curfew_model::domain::{ClusterId, StoreUuid};
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tracing::info;

const LOG_TARGET: &str = "curfew_consensus::store::directory";

const FORMAT_VERSION: u16 = 4;
/// The format that predates log segments and table blocks.
const EARLIER_FORMAT: u16 = 3;
const MAGIC_LINE: &str = "curfew-store";
/// Files that may exist before the store is created: provisioned secrets, metadata from a deleted
/// store, ext4's `lost+found`, and an archived store.
const NEIGHBOURS: [&str; 9] = [
    ".key",
    ".secret",
    "ca.pem",
    "joined.toml",
    "flags.toml",
    "formed.json",
    "restored.json",
    "lost+found",
    ASIDE,
];

/// A locked data directory. The lock is released when the last clone is dropped.
#[derive(Clone)]
pub struct Directory(Arc<Locked>);

struct Locked {
    path: PathBuf,
    has_newest_format: AtomicBool,
    _lock: DirectoryLock,
}

/// The result of `Directory::open`.
pub struct OpenDirectory {
    pub(crate) directory: Directory,
    pub(crate) store: StoreUuid,
    pub(crate) resumed: bool,
}

impl Directory {
    /// Locks the data directory, and creates a store in it if there is none.
    pub fn open(settings: &DataSettings, fresh: StoreUuid) -> Result<OpenDirectory, OpenError> {
        let path = &settings.data_dir;
        make_private_dir(path)?;
        undo_interrupted(path)?;
        refuse_shared(path)?;
        refuse_foreign(path)?;
        let directory = Self(Arc::new(Locked {
            path: path.clone(),
            has_newest_format: AtomicBool::new(true),
            _lock: lock(path)?,
        }));
        let found = read_format(&directory.format())?;
        if found.is_some_and(|(format, _)| format != FORMAT_VERSION) {
            directory
                .0
                .has_newest_format
                .store(false, Ordering::Relaxed);
        }
        directory.make_private()?;
        match found {
            Some((_, store)) => Ok(OpenDirectory {
                directory,
                store,
                resumed: true,
            }),
            None => {
                directory.create(settings, fresh)?;
                directory.complete()?;
                Ok(OpenDirectory {
                    directory,
                    store: fresh,
                    resumed: false,
                })
            }
        }
    }

    /// Locks a directory that has no store yet.
    pub(crate) fn vacant(path: &Path) -> Result<Self, OpenError> {
        make_private_dir(path)?;
        check_vacant(path)?;
        let directory = Self(Arc::new(Locked {
            path: path.to_owned(),
            has_newest_format: AtomicBool::new(true),
            _lock: lock(path)?,
        }));
        directory.make_private()?;
        Ok(directory)
    }

    /// Creates an empty store, which remains incomplete until [`Self::commit`] publishes its
    /// header.
    pub fn create(&self, settings: &DataSettings, store: StoreUuid) -> Result<(), OpenError> {
        let format = self.format();
        let part = disk::part_of(&format);
        let at = |path: &Path| {
            let path = path.to_owned();
            move |error| OpenError::failed("create", &path, error)
        };
        disk::write_synced(&part, format_text(store).as_bytes())
            .and_then(|()| disk::sync_parent(&part))
            .map_err(at(&part))?;
        for left in [
            self.log(),
            self.tables(),
            self.snapshots(),
            self.cluster(),
            self.history(),
        ] {
            disk::remove(&left).map_err(at(&left))?;
        }
        Database::create(&self.log(), settings.log_cache_bytes, store)?;
        self.create_segments().map_err(at(&self.segments()))?;
        Database::create(&self.tables(), settings.tables_cache_bytes, store)?;
        disk::settle_dir(&self.tables()).map_err(at(&self.tables()))?;
        DirBuilder::new()
            .mode(0o700)
            .create(self.snapshots())
            .map_err(at(&self.snapshots()))?;
        Marker::create(self.marker(), store).map_err(at(&self.marker()))
    }

    pub(crate) fn has_newest_format(&self) -> bool {
        self.0.has_newest_format.load(Ordering::Relaxed)
    }

    /// Upgrades a format 3 store to the latest format.
    pub fn upgrade_format(&self, store: StoreUuid) -> Result<(), StoreError> {
        let (segments, format) = (self.segments(), self.format());
        self.create_segments()
            .map_err(|error| StoreError::failed("create", &segments, error))?;
        disk::replace(&format, format_text(store).as_bytes())
            .map_err(|error| StoreError::failed("write", &format, error))?;
        self.0.has_newest_format.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn create_segments(&self) -> io::Result<()> {
        let segments = self.segments();
        disk::remove(&segments)?;
        DirBuilder::new().mode(0o700).create(&segments)?;
        disk::sync_parent(&segments)
    }

    /// Marks the store as complete by renaming its header into place.
    pub(crate) fn complete(&self) -> Result<(), OpenError> {
        let format = self.format();
        disk::rename(&disk::part_of(&format), &format)
            .map_err(|error| OpenError::failed("create", &format, error))
    }

    pub(crate) fn remove_incomplete(&self) -> io::Result<()> {
        // Remove `FORMAT.part` last, so that the directory is still usable if this is interrupted.
        let (marks, rest): (Vec<&str>, Vec<&str>) =
            OWN.iter().partition(|name| **name == "FORMAT.part");
        rest.into_iter()
            .chain(marks)
            .try_for_each(|name| disk::remove(&self.path().join(name)))
    }

    /// Restricts the directory and the store's files to their owner. The caller must have verified
    /// that this is a data directory.
    fn make_private(&self) -> Result<(), OpenError> {
        let path = self.path();
        let failed = |error| OpenError::failed("restrict access to", path, error);
        let mode = fs::metadata(path).map_err(failed)?.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(failed)?;
            info!(
                target: LOG_TARGET,
                path = %path.display(),
                mode = %format_args!("{mode:03o}"),
                "the node removed other users' access to the data directory"
            );
        }
        OWN.iter()
            .chain(&OWN_WHEN_MADE)
            .try_for_each(|name| disk::make_private(&path.join(name)))
            .map_err(failed)
    }

    pub fn path(&self) -> &Path {
        &self.0.path
    }

    fn format(&self) -> PathBuf {
        self.path().join("FORMAT")
    }

    fn cluster(&self) -> PathBuf {
        self.path().join("cluster")
    }

    pub(crate) fn set_cluster(&self, id: ClusterId) -> io::Result<()> {
        disk::replace(&self.cluster(), format!("{id}\n").as_bytes())
    }

    pub(crate) fn history(&self) -> PathBuf {
        self.path().join("history")
    }

    pub(crate) fn marker(&self) -> PathBuf {
        self.path().join("marker")
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.path().join("log")
    }

    pub(crate) fn segments(&self) -> PathBuf {
        self.log().join("segments")
    }

    pub(crate) fn tables(&self) -> PathBuf {
        self.path().join("tables")
    }

    pub(crate) fn snapshots(&self) -> PathBuf {
        self.path().join("snapshots")
    }
}

/// The IDs of a store and of the cluster it belongs to.
#[derive(Clone)]
pub struct Identity(Arc<KnownDirectory>);

struct KnownDirectory {
    directory: Directory,
    store: StoreUuid,
    cluster: Mutex<Option<ClusterId>>,
}

impl Identity {
    pub(crate) fn open(directory: Directory, store: StoreUuid) -> Result<Self, OpenError> {
        let path = directory.cluster();
        let cluster = match fs::read_to_string(&path) {
            Ok(text) => {
                let id = text.trim_end_matches('\n').parse();
                Some(id.map_err(|_| OpenError::damaged(&path, "it contains no cluster id"))?)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(OpenError::failed("read", &path, error)),
        };
        Ok(Self(Arc::new(KnownDirectory {
            directory,
            store,
            cluster: Mutex::new(cluster),
        })))
    }

    /// Returns the random ID that was generated when the store was created.
    #[must_use]
    pub fn store_uuid(&self) -> StoreUuid {
        self.0.store
    }

    /// Returns the cluster ID, or `None` if the node has not formed or joined a cluster yet.
    #[must_use]
    pub fn cluster_id(&self) -> Option<ClusterId> {
        *self
            .0
            .cluster
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Persists the cluster ID, which can't be changed afterward. Blocking.
    ///
    /// # Errors
    /// Returns `AlreadyExists` if the store belongs to another cluster, or an I/O error if the
    /// write fails.
    pub fn set_cluster_id(&self, id: ClusterId) -> io::Result<()> {
        let mut known = self
            .0
            .cluster
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        match *known {
            Some(own) if own == id => Ok(()),
            Some(own) => Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                format!("this data directory belongs to the cluster {own}, not to {id}"),
            )),
            None => {
                self.0.directory.set_cluster(id)?;
                *known = Some(id);
                Ok(())
            }
        }
    }
}

fn make_private_dir(path: &Path) -> Result<(), OpenError> {
    let failed = |error| OpenError::failed("create", path, error);
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(failed)?;
    }
    DirBuilder::new().mode(0o700).create(path).map_err(failed)?;
    disk::sync_parent(path).map_err(failed)
}

/// Rejects a directory that is writable by other users, unless `make_private` can fix its
/// permissions.
fn refuse_shared(path: &Path) -> Result<(), OpenError> {
    let meta = fs::metadata(path).map_err(|error| OpenError::failed("inspect", path, error))?;
    let mode = meta.permissions().mode() & 0o7777;
    if !stays_shared(mode, meta.uid(), rustix::process::geteuid().as_raw()) {
        return Ok(());
    }
    let why = format!(
        "other users can write to it (mode {mode:04o}), which is common for the root of a mounted volume; set node.data_dir to {}, which the node will create",
        path.join("curfew").display()
    );
    Err(OpenError::failed(
        "use",
        path,
        io::Error::new(io::ErrorKind::PermissionDenied, why),
    ))
}

/// Only the owner can change the permissions of a directory. A directory with the sticky bit, such
/// as `/tmp`, is shared on purpose.
fn stays_shared(mode: u32, owner: u32, process_user: u32) -> bool {
    mode & 0o022 != 0 && (owner != process_user || mode & 0o1000 != 0)
}

/// Rejects a directory that has no store header but contains unrelated files. Leftovers from an
/// interrupted creation are allowed.
fn refuse_foreign(path: &Path) -> Result<(), OpenError> {
    let failed = |error| OpenError::failed("read", path, error);
    if path.join("FORMAT").exists() {
        return Ok(());
    }
    let unfinished = path.join("FORMAT.part").exists();
    for entry in fs::read_dir(path).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let name = name.to_string_lossy();
        let neighbour = NEIGHBOURS.iter().any(|end| name.ends_with(end));
        let own = name == "LOCK" || (unfinished && OWN.contains(&&*name));
        if !neighbour && !own {
            return Err(OpenError::Foreign(path.to_owned()));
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
        return Err(OpenError::Taken(data_dir.to_owned()));
    }
    refuse_shared(data_dir)?;
    refuse_foreign(data_dir)
}

#[must_use]
pub fn belongs_to_cluster(data_dir: &Path) -> bool {
    data_dir.join("cluster").exists()
}

/// Checks that the current user owns the directory, if it exists. The node runs as the owner and
/// couldn't read files written by another user.
pub fn check_owner(path: &Path) -> Result<(), OpenError> {
    match fs::metadata(path) {
        Ok(found) if found.uid() != rustix::process::geteuid().as_raw() => {
            Err(OpenError::NotOwner {
                path: path.to_owned(),
                owner: found.uid(),
            })
        }
        _ => Ok(()),
    }
}

fn format_text(store: StoreUuid) -> String {
    format!("{MAGIC_LINE}\nformat {FORMAT_VERSION}\nstore {store}\n")
}

/// Returns the format version and store ID, or `None` if the header doesn't exist.
fn read_format(path: &Path) -> Result<Option<(u16, StoreUuid)>, OpenError> {
    let text = match fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OpenError::failed("read", path, error)),
    };
    let mut lines = text.lines();
    if lines.next() != Some(MAGIC_LINE) {
        return Err(OpenError::Foreign(path.parent().unwrap_or(path).to_owned()));
    }
    let found = lines
        .next()
        .and_then(|line| line.strip_prefix("format "))
        .unwrap_or_default()
        .to_owned();
    let known = [EARLIER_FORMAT, FORMAT_VERSION];
    let Some(format) = known.into_iter().find(|known| found == known.to_string()) else {
        return Err(OpenError::UnknownFormat {
            path: path.to_owned(),
            found,
            known: FORMAT_VERSION,
        });
    };
    let store = lines
        .next()
        .and_then(|line| line.strip_prefix("store "))
        .and_then(|uuid| uuid.parse().ok());
    match (store, lines.next()) {
        (Some(store), None) => Ok(Some((format, store))),
        _ => Err(OpenError::damaged(path, "it contains no store uuid")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::is_in_use;

    const STORE: StoreUuid = StoreUuid([0xab; 16]);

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
        let made = Directory::open(&settings, STORE).unwrap();
        assert!(!made.resumed);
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
            "curfew-store\nformat 4\nstore abababab-abab-abab-abab-abababababab\n"
        );
        drop(made);
        let found = Directory::open(&settings, StoreUuid([1; 16])).unwrap();
        assert!(found.resumed);
        assert_eq!(found.store, STORE);
    }

    #[test]
    fn second_process_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        let held = Directory::open(&settings, STORE).unwrap();
        assert!(matches!(
            Directory::open(&settings, STORE),
            Err(OpenError::Locked(_))
        ));
        assert!(is_in_use(&settings.data_dir));
        drop(held);
        assert!(Directory::open(&settings, STORE).is_ok());
    }

    #[test]
    fn a_foreign_directory_is_refused_and_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        fs::create_dir(&settings.data_dir).unwrap();
        fs::write(settings.data_dir.join("thesis.txt"), "years of work").unwrap();
        let Err(refused) = Directory::open(&settings, STORE) else {
            panic!("a foreign directory was taken")
        };
        assert!(matches!(refused, OpenError::Foreign(_)), "{refused}");
        assert!(
            refused.to_string().contains("choose an empty directory"),
            "{refused}"
        );
        assert_eq!(fs::read_dir(&settings.data_dir).unwrap().count(), 1);
    }

    #[test]
    fn secrets_may_be_there_before_the_store() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        fs::create_dir(&settings.data_dir).unwrap();
        fs::write(settings.data_dir.join("root.key"), "key").unwrap();
        fs::write(settings.data_dir.join("cluster.secret"), "secret").unwrap();
        assert!(!Directory::open(&settings, STORE).unwrap().resumed);
    }

    #[test]
    fn an_unknown_format_is_named_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        drop(Directory::open(&settings, STORE).unwrap());
        let header = settings.data_dir.join("FORMAT");
        for (text, part) in [
            ("curfew-store\nformat 7\nanything\n", "\"7\""),
            ("something else\n", "not a curfew data directory"),
            ("", "not a curfew data directory"),
            ("curfew-store\nformat 3\nstore nobody\n", "no store uuid"),
        ] {
            fs::write(&header, text).unwrap();
            let Err(refused) = Directory::open(&settings, STORE) else {
                panic!("{text:?} was taken for a header")
            };
            assert!(
                refused.to_string().contains(part),
                "{text:?} gave: {refused}"
            );
            assert_eq!(fs::read_to_string(&header).unwrap(), text);
        }
    }

    #[test]
    fn unfinished_store_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        drop(Directory::open(&settings, STORE).unwrap());
        fs::rename(
            settings.data_dir.join("FORMAT"),
            settings.data_dir.join("FORMAT.part"),
        )
        .unwrap();
        fs::remove_file(settings.data_dir.join("log/conf")).unwrap();
        let again = Directory::open(&settings, StoreUuid([2; 16])).unwrap();
        assert!(!again.resumed);
        assert_eq!(again.store, StoreUuid([2; 16]));
    }

    #[test]
    fn store_without_its_header_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        drop(Directory::open(&settings, STORE).unwrap());
        fs::remove_file(settings.data_dir.join("FORMAT")).unwrap();
        assert!(matches!(
            Directory::open(&settings, STORE),
            Err(OpenError::Foreign(_))
        ));
    }

    #[test]
    fn own_shared_directory_becomes_private() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        fs::create_dir(&settings.data_dir).unwrap();
        // The modes of a Kubernetes volume with `fsGroup`, and of an `emptyDir`.
        for mode in [0o2775, 0o2770, 0o777] {
            fs::set_permissions(&settings.data_dir, fs::Permissions::from_mode(mode)).unwrap();
            drop(Directory::open(&settings, STORE).unwrap());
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
    fn foreign_shared_directory_is_refused_with_advice() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        fs::create_dir(&settings.data_dir).unwrap();
        fs::set_permissions(&settings.data_dir, fs::Permissions::from_mode(0o1777)).unwrap();
        let Err(refused) = Directory::open(&settings, STORE) else {
            panic!("a shared directory was taken")
        };
        assert!(
            refused.to_string().contains("1777") && refused.to_string().contains("data/curfew"),
            "{refused}"
        );
        for (mode, owner, expected) in [
            (0o2775, 0, true),
            (0o2777, 0, true),
            (0o755, 0, false),
            (0o2775, 1000, false),
            (0o1777, 1000, true),
        ] {
            assert_eq!(
                stays_shared(mode, owner, 1000),
                expected,
                "{mode:o} {owner}"
            );
        }
    }

    #[test]
    fn own_or_missing_directory_passes_the_owner_check() {
        let dir = tempfile::tempdir().unwrap();
        check_owner(&dir.path().join("missing")).unwrap();
        check_owner(dir.path()).unwrap();
    }

    #[test]
    fn a_disk_belongs_to_one_cluster_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path());
        let open = || {
            let found = Directory::open(&settings, STORE).unwrap();
            Identity::open(found.directory, found.store)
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
