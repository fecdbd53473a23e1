//! The steps of an installation or removal. Each step records how to undo it.

use super::layout::{DATA_DIR, UNIT, USER};
use super::{moving, quorum, ready, system};
use crate::cli::Console;
use crate::cli::files::{self, OwnerIds};
use curfew_server::boot::BackupFiles;
use curfew_server::bucket::is_s3;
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
    pub(super) last_undo: Vec<Step>,
    pub(super) warnings: Vec<String>,
    pub(super) result: String,
}

/// A file owner, resolved lazily because the service user may not exist at planning time.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    Ids(OwnerIds),
    Service,
    RootAndGroup,
}

pub(super) const ROOT: Owner = Owner::Ids((0, 0));

#[derive(Clone)]
pub(super) struct NewFile {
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
    Write(NewFile, Option<String>),
    /// Deletes a file, or a directory if it is empty.
    Remove(PathBuf),
    /// Changes a directory's owner, creating the directory if needed.
    Give(PathBuf, Owner),
    /// Validates the new settings against this data directory.
    CheckSettings(PathBuf),
    /// Fails if the cluster's quorum depends on the running node that has this data directory.
    CheckQuorum(PathBuf),
    StopProcess {
        pid: i32,
        data_dir: PathBuf,
        start: String,
    },
    Move(PathBuf, PathBuf),
    Reload,
    /// Runs `systemctl` on the unit with this verb.
    Service(&'static str),
    WaitForService,
    Say(String),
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
            Self::RootAndGroup => service().map(|(_, group)| (0, group)),
        }
    }

    pub(super) fn owns(self, path: &Path) -> bool {
        files::owner_of(path).is_ok_and(|found| self.ids().is_ok_and(|ids| ids.0 == found.0))
    }
}

impl NewFile {
    /// Captures an existing file's contents, mode, and owner.
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let found = fs::metadata(path)?;
        let owner = Owner::Ids((found.uid(), found.gid()));
        Ok(Self {
            path: path.to_owned(),
            bytes: fs::read(path)?,
            mode: found.mode() & 0o777,
            owner,
        })
    }
}

impl Plan {
    /// Adds a write step, unless the file already has these contents and owner.
    pub(super) fn write(&mut self, file: NewFile, text: Option<String>) {
        let is_same =
            |old: NewFile| old.bytes == file.bytes && old.owner.ids().ok() == file.owner.ids().ok();
        if !NewFile::read(&file.path).is_ok_and(is_same) {
            self.steps.push(Step::Write(file, text));
        }
    }

    pub(super) fn give(&mut self, path: &Path, owner: Owner) {
        if !owner.owns(path) {
            self.steps.push(Step::Give(path.to_owned(), owner));
        }
    }
}

impl Step {
    pub(super) fn describe(&self) -> Option<String> {
        Some(match self {
            Self::AddUser(_) => format!("create the user {USER}"),
            Self::Write(_, text) => text.clone()?,
            Self::Remove(path) => format!("delete {}", path.display()),
            Self::Give(path, Owner::Ids((uid, _))) => {
                format!("change the owner of {} to user ID {uid}", path.display())
            }
            Self::Give(path, _) if !path.exists() && path != Path::new(DATA_DIR) => {
                format!("create {}", path.display())
            }
            Self::Give(path, _) => format!("change the owner of {} to {USER}", path.display()),
            Self::CheckQuorum(_) => "check that the cluster can tolerate the restart".to_owned(),
            Self::StopProcess { pid, .. } => format!("stop the node that runs as process {pid}"),
            Self::Move(from, to) => format!("move {} to {}", from.display(), to.display()),
            Self::Service("enable") => "enable the service to start at boot".to_owned(),
            Self::Service(verb) => format!("{verb} the service"),
            Self::CheckSettings(_) | Self::Reload | Self::WaitForService | Self::Say(_) => {
                return None;
            }
        })
    }

    pub(super) fn run(
        &self,
        console: &mut Console<'_>,
        undo: &mut Vec<Self>,
    ) -> Result<(), String> {
        let failed = |path: &Path, error: io::Error| {
            format!("{} cannot be changed: {error}", path.display())
        };
        match self {
            Self::AddUser(uid) => add_user(*uid)?,
            Self::Write(file, _) => write(file, undo).map_err(|error| failed(&file.path, error))?,
            Self::Remove(path) if path.is_dir() => drop(fs::remove_dir(path)),
            Self::Remove(path) => {
                undo.extend(NewFile::read(path).ok().map(|old| Self::Write(old, None)));
                files::remove(path).map_err(|error| failed(path, error))?;
            }
            Self::Give(path, owner) => {
                give(path, *owner, undo).map_err(|error| failed(path, error))?
            }
            Self::CheckSettings(data_dir) => check_settings(data_dir)?,
            Self::CheckQuorum(data_dir) => {
                if let Some(warning) = quorum::check(Path::new(SYSTEM_FILE), data_dir)? {
                    console.note(&format!("warning: {warning}"));
                }
            }
            Self::StopProcess {
                pid,
                data_dir,
                start,
            } => {
                undo.push(Self::Say(format!(
                    "the node is stopped. To start it as before, run {start}"
                )));
                ready::stop_process(*pid, data_dir)?;
            }
            Self::Move(from, to) => move_data(from, to, undo).map_err(|error| {
                format!(
                    "{} cannot be moved to {}: {error}",
                    from.display(),
                    to.display()
                )
            })?,
            Self::Reload => drop(system::run("systemctl", &["daemon-reload"])?),
            Self::Service(verb) => {
                let opposites = [("start", "stop"), ("enable", "disable")];
                undo.extend(
                    opposites
                        .iter()
                        .filter(|it| it.0 == *verb)
                        .map(|it| Self::Service(it.1)),
                );
                system::run("systemctl", &[verb, UNIT])?;
            }
            Self::WaitForService if ready::wait_for_service()? => {}
            Self::WaitForService => console.note(
                "warning: the node is running but is not ready yet; run `sudo curfew health` to see why",
            ),
            Self::Say(text) => console.note(text),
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
    let usual = [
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
        &uid.as_deref().into_iter().chain(usual).collect::<Vec<_>>(),
    )
    .map(drop)
}

fn write(file: &NewFile, undo: &mut Vec<Step>) -> io::Result<()> {
    file.path
        .parent()
        .map_or(Ok(()), |folder| create_folder(folder, undo))?;
    let old = match NewFile::read(&file.path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Step::Remove(file.path.clone()),
        old => Step::Write(old?, None),
    };
    files::replace(&file.path, &file.bytes, file.mode, Some(file.owner.ids()?))?;
    undo.push(old);
    Ok(())
}

/// Creates missing directories with mode 0755 regardless of the umask, so that the service can
/// traverse them.
fn create_folder(path: &Path, undo: &mut Vec<Step>) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent()
        .map_or(Ok(()), |parent| create_folder(parent, undo))?;
    fs::create_dir(path)?;
    undo.push(Step::Remove(path.to_owned()));
    fs::set_permissions(path, Permissions::from_mode(0o755))
}

fn give(path: &Path, owner: Owner, undo: &mut Vec<Step>) -> io::Result<()> {
    if !path.exists() {
        create_folder(path, undo)?;
    }
    let before = files::owner_of(path)?;
    // Try the directory alone first, so that a failure leaves nothing to undo.
    let (uid, gid) = owner.ids()?;
    std::os::unix::fs::lchown(path, None, Some(gid))?;
    undo.push(Step::Give(path.to_owned(), Owner::Ids(before)));
    files::give(path, (uid, gid))
}

fn move_data(from: &Path, to: &Path, undo: &mut Vec<Step>) -> io::Result<()> {
    let owner = files::owner_of(from)?;
    moving::move_data(from, to).inspect_err(|_| drop(moving::recover(from)))?;
    undo.push(Step::Move(to.to_owned(), from.to_owned()));
    // A move across file systems leaves the files owned by root.
    files::give(to, owner)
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
    config.fits_data_dir().map_err(|error| error.to_string())?;
    let Some(place) = &config.backup.directory else {
        return Ok(());
    };
    if is_s3(place) {
        let listed = BackupFiles::new(config.backup.s3()).list(place);
        return listed
            .map(drop)
            .map_err(|error| match std::env::var_os("AWS_ACCESS_KEY_ID") {
                Some(_) => error.to_string(),
                None => {
                    format!("{error}. sudo passes on the AWS_ variables only with --preserve-env")
                }
            });
    }
    let (uid, gid) = Owner::Service.ids().map_err(|error| error.to_string())?;
    let tried = Command::new("test")
        .arg("-w")
        .arg(place)
        .current_dir("/")
        .uid(uid)
        .gid(gid)
        .status();
    match tried.is_ok_and(|it| it.success()) {
        true => Ok(()),
        false => Err(format!(
            "the user {USER} cannot write to {}: check the permissions of the directory and its parents",
            place.display()
        )),
    }
}
