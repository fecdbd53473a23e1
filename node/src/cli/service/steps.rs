//! The steps of an installation or removal. Each step records how to undo it.

use super::layout::{DATA_DIR, UNIT, USER};
use super::{quorum, readiness, relocate, system};
use crate::cli::Console;
use crate::cli::files::{self, OwnerIds};
use curfew_backup::bucket::is_s3;
use curfew_backup::destination::BackupFiles;
use curfew_server::config::{Config, Flags, SYSTEM_FILE};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// Steps that run at the end of a rollback, in reverse order.
    pub(super) final_rollback_steps: Vec<Step>,
    pub(super) warnings: Vec<String>,
    pub(super) success_message: String,
}

/// A file owner, resolved lazily because the service user may not exist at planning time.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    Ids(OwnerIds),
    Service,
    RootWithServiceGroup,
}

pub(super) const ROOT: Owner = Owner::Ids((0, 0));

#[derive(Clone)]
pub(super) struct FileSpec {
    pub(super) path: PathBuf,
    pub(super) bytes: Vec<u8>,
    pub(super) mode: u32,
    pub(super) owner: Owner,
}

#[derive(Clone)]
pub(super) enum Step {
    /// Creates the service user, optionally with a specific UID.
    AddUser(Option<u32>),
    /// Writes a file. The description, if any, appears in the printed plan.
    Write(FileSpec, Option<String>),
    /// Deletes a file, or a directory if it is empty.
    Remove(PathBuf),
    /// Changes a directory's owner, creating the directory if needed.
    Chown(PathBuf, Owner),
    /// Validates the new settings against this data directory.
    CheckSettings(PathBuf),
    /// Fails if the cluster's quorum depends on the running node that has this data directory.
    CheckQuorum(PathBuf),
    StopProcess {
        pid: i32,
        data_dir: PathBuf,
        start_command: String,
    },
    Move(PathBuf, PathBuf),
    DaemonReload,
    /// Runs `systemctl` on the unit with this verb.
    Systemctl(&'static str),
    WaitForService,
    Print(String),
}

impl Owner {
    pub(super) fn ids(self) -> io::Result<OwnerIds> {
        let service = || {
            system::service_user()
                .ok_or_else(|| io::Error::other(format!("there is no user {USER}")))
        };
        match self {
            Self::Ids(ids) => Ok(ids),
            Self::Service => service(),
            Self::RootWithServiceGroup => service().map(|(_, group)| (0, group)),
        }
    }

    pub(super) fn owns(self, path: &Path) -> bool {
        files::file_owner(path).is_ok_and(|actual| self.ids().is_ok_and(|ids| ids.0 == actual.0))
    }
}

impl FileSpec {
    /// Captures an existing file's contents, mode, and owner.
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let metadata = fs::metadata(path)?;
        let owner = Owner::Ids((metadata.uid(), metadata.gid()));
        Ok(Self {
            path: path.to_owned(),
            bytes: fs::read(path)?,
            mode: metadata.mode() & 0o777,
            owner,
        })
    }
}

impl Plan {
    /// Adds a write step, unless the file already has these contents and owner.
    pub(super) fn write(&mut self, file: FileSpec, description: Option<String>) {
        let is_same = |old: FileSpec| {
            old.bytes == file.bytes && old.owner.ids().ok() == file.owner.ids().ok()
        };
        if !FileSpec::read(&file.path).is_ok_and(is_same) {
            self.steps.push(Step::Write(file, description));
        }
    }

    pub(super) fn chown(&mut self, path: &Path, owner: Owner) {
        if !owner.owns(path) {
            self.steps.push(Step::Chown(path.to_owned(), owner));
        }
    }
}

impl Step {
    pub(super) fn describe(&self) -> Option<String> {
        Some(match self {
            Self::AddUser(_) => format!("create the user {USER}"),
            Self::Write(_, description) => description.clone()?,
            Self::Remove(path) => format!("delete {}", path.display()),
            Self::Chown(path, Owner::Ids((uid, _))) => {
                format!("change the owner of {} to user ID {uid}", path.display())
            }
            Self::Chown(path, _) if !path.exists() && path != Path::new(DATA_DIR) => {
                format!("create {}", path.display())
            }
            Self::Chown(path, _) => format!("change the owner of {} to {USER}", path.display()),
            Self::CheckQuorum(_) => "check that the cluster can tolerate the restart".to_owned(),
            Self::StopProcess { pid, .. } => format!("stop the node that runs as process {pid}"),
            Self::Move(from, to) => format!("move {} to {}", from.display(), to.display()),
            Self::Systemctl("enable") => "enable the service to start at boot".to_owned(),
            Self::Systemctl(verb) => format!("{verb} the service"),
            Self::CheckSettings(_) | Self::DaemonReload | Self::WaitForService | Self::Print(_) => {
                return None;
            }
        })
    }

    pub(super) fn run(
        &self,
        console: &mut Console<'_>,
        undo: &mut Vec<Self>,
    ) -> Result<(), String> {
        let change_error = |path: &Path, error: io::Error| {
            format!("{} cannot be changed: {error}", path.display())
        };
        match self {
            Self::AddUser(uid) => add_user(*uid)?,
            Self::Write(file, _) => write_file(file, undo).map_err(|error| change_error(&file.path, error))?,
            Self::Remove(path) if path.is_dir() => drop(fs::remove_dir(path)),
            Self::Remove(path) => {
                undo.extend(FileSpec::read(path).ok().map(|old| Self::Write(old, None)));
                files::remove(path).map_err(|error| change_error(path, error))?;
            }
            Self::Chown(path, owner) => {
                chown_dir(path, *owner, undo).map_err(|error| change_error(path, error))?
            }
            Self::CheckSettings(data_dir) => check_settings(data_dir)?,
            Self::CheckQuorum(data_dir) => {
                if let Some(warning) = quorum::check(Path::new(SYSTEM_FILE), data_dir)? {
                    console.eprint(&format!("warning: {warning}"));
                }
            }
            Self::StopProcess {
                pid,
                data_dir,
                start_command,
            } => {
                undo.push(Self::Print(format!(
                    "the node is stopped. To start it as before, run {start_command}"
                )));
                readiness::stop_process(*pid, data_dir)?;
            }
            Self::Move(from, to) => move_data(from, to, undo).map_err(|error| {
                format!(
                    "{} cannot be moved to {}: {error}",
                    from.display(),
                    to.display()
                )
            })?,
            Self::DaemonReload => drop(system::run("systemctl", &["daemon-reload"])?),
            Self::Systemctl(verb) => {
                let opposites = [("start", "stop"), ("enable", "disable")];
                undo.extend(
                    opposites
                        .iter()
                        .filter(|pair| pair.0 == *verb)
                        .map(|pair| Self::Systemctl(pair.1)),
                );
                system::run("systemctl", &[verb, UNIT])?;
            }
            Self::WaitForService if readiness::wait_for_service()? => {}
            Self::WaitForService => console.eprint(
                "warning: the node is running but is not ready yet; run `sudo curfew health` to see why",
            ),
            Self::Print(text) => console.eprint(text),
        }
        Ok(())
    }
}

fn add_user(uid: Option<u32>) -> Result<(), String> {
    let uid = uid.map(|uid| format!("--uid={uid}"));
    let group = match system::run("getent", &["group", USER]) {
        Ok(_) => format!("--gid={USER}"),
        Err(_) => "--user-group".to_owned(),
    };
    let base_args = [
        "--system",
        &group,
        "--home-dir",
        DATA_DIR,
        "--no-create-home",
        "--shell",
        "/usr/sbin/nologin",
        USER,
    ];
    system::run(
        "useradd",
        &uid.as_deref()
            .into_iter()
            .chain(base_args)
            .collect::<Vec<_>>(),
    )
    .map(drop)
}

fn write_file(file: &FileSpec, undo: &mut Vec<Step>) -> io::Result<()> {
    file.path
        .parent()
        .map_or(Ok(()), |dir| create_dirs(dir, undo))?;
    let old = match FileSpec::read(&file.path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Step::Remove(file.path.clone()),
        old => Step::Write(old?, None),
    };
    files::replace(&file.path, &file.bytes, file.mode, Some(file.owner.ids()?))?;
    undo.push(old);
    Ok(())
}

/// Creates missing directories with mode 0755 regardless of the umask, so that the service can
/// traverse them.
fn create_dirs(path: &Path, undo: &mut Vec<Step>) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent()
        .map_or(Ok(()), |parent| create_dirs(parent, undo))?;
    fs::create_dir(path)?;
    undo.push(Step::Remove(path.to_owned()));
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

fn chown_dir(path: &Path, owner: Owner, undo: &mut Vec<Step>) -> io::Result<()> {
    if !path.exists() {
        create_dirs(path, undo)?;
    }
    let previous_owner = files::file_owner(path)?;
    // Try the directory alone first, so that a failure leaves nothing to undo.
    let (uid, gid) = owner.ids()?;
    std::os::unix::fs::lchown(path, None, Some(gid))?;
    undo.push(Step::Chown(path.to_owned(), Owner::Ids(previous_owner)));
    files::chown_recursive(path, (uid, gid))
}

fn move_data(from: &Path, to: &Path, undo: &mut Vec<Step>) -> io::Result<()> {
    let owner = files::file_owner(from)?;
    relocate::move_data(from, to).inspect_err(|_| drop(relocate::recover(from)))?;
    undo.push(Step::Move(to.to_owned(), from.to_owned()));
    // A move across file systems leaves the files owned by root.
    files::chown_recursive(to, owner)
}

/// Catches configuration errors before the node is stopped.
fn check_settings(data_dir: &Path) -> Result<(), String> {
    let flags = Flags {
        config: Some(SYSTEM_FILE.into()),
        data_dir: Some(data_dir.to_owned()),
        ..Flags::default()
    };
    let config =
        Config::load_with(&flags, std::iter::empty()).map_err(|error| error.to_string())?;
    config
        .check_against_data_dir()
        .map_err(|error| error.to_string())?;
    let Some(destination) = &config.backup.directory else {
        return Ok(());
    };
    if is_s3(destination) {
        let listing = BackupFiles::new(config.backup.s3()).list(destination);
        return listing
            .map(drop)
            .map_err(|error| match std::env::var_os("AWS_ACCESS_KEY_ID") {
                Some(_) => error.to_string(),
                None => {
                    format!("{error}. sudo passes on the AWS_ variables only with --preserve-env")
                }
            });
    }
    let (uid, gid) = Owner::Service.ids().map_err(|error| error.to_string())?;
    let result = Command::new("test")
        .arg("-w")
        .arg(destination)
        .current_dir("/")
        .uid(uid)
        .gid(gid)
        .status();
    if result.is_ok_and(|status| status.success()) {
        Ok(())
    } else {
        Err(format!(
            "the user {USER} cannot write to {}: check the permissions of the directory and its parents",
            destination.display()
        ))
    }
}
