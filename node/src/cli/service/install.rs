//! Plans an installation. To minimize downtime, every step that can run while the node is up comes
//! before the node is stopped.

use super::discovery::ExistingNode;
use super::install_record::{InstallRecord, RECORD_FILE};
use super::layout::{
    self, BINARY, DATA_DIR, PACKAGE_BINARY, PACKAGE_UNIT_FILE, PATHS_FILE, REPLACED_DATA_DIR,
    UNIT_FILE, USER,
};
use super::settings::SettingsPlanner;
use super::steps::{FileSpec, Owner, Plan, ROOT, Step};
use super::{relocate, system};
use crate::cli::args::InstallArgs;
use crate::cli::error::CliError;
use crate::cli::files::{OwnerIds, file_owner};
use curfew_backup::bucket::is_s3;
use curfew_server::config::{Flags, MemberFile, SYSTEM_FILE, SettingsDocument};
use curfew_store::{belongs_to_cluster, is_in_use};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Lower UIDs belong to system users.
const FIRST_REGULAR_UID: u32 = 1_000;

pub(super) fn plan(node: &ExistingNode, args: &InstallArgs) -> Result<Plan, CliError> {
    let read_error = |error| {
        CliError::Failed(format!(
            "{} cannot be read: {error}",
            node.data_dir.display()
        ))
    };
    let owner = file_owner(&node.data_dir).map_err(read_error)?;
    // Starting the data left by a failed `curfew join` would form a separate cluster.
    if node.pid.is_none() && !node.uses_service_config && !belongs_to_cluster(&node.data_dir) {
        return Err(CliError::Rejected(format!(
            "the node in {} has not joined a cluster yet: start it manually, and run this command again once it is ready",
            node.data_dir.display()
        )));
    }
    // An absolute path suggests that the data is on a dedicated disk.
    let is_absolute = node
        .settings
        .get_str("node.data_dir")
        .is_some_and(|path| path.starts_with('/'));
    let stays_in_place =
        node.data_dir == Path::new(DATA_DIR) || is_absolute && service_can_access(&node.data_dir);
    let data_dir = if stays_in_place {
        &node.data_dir
    } else {
        Path::new(DATA_DIR)
    };
    let replaces_other_node = check_other_node(node, data_dir, args.replace)?;
    let destination = backup_destination(node, args, data_dir)?;
    let backup_dir = destination.as_deref().filter(|path| !is_s3(path));

    let mut plan = Plan::default();
    let shared_uid = backup_dir
        .map(|path| check_backup_dir(path, owner))
        .transpose()?
        .flatten();
    if let Some(backup_dir) = backup_dir.filter(|path| device_id(path) == device_id(data_dir)) {
        let reason = "is on the same disk as the data and would be lost with it. Check the path, and mount its volume";
        plan.warnings
            .push(format!("{} {reason}", backup_dir.display()));
    }
    if system::service_user().is_none() {
        plan.steps.push(Step::AddUser(shared_uid));
    }
    plan_unit(&mut plan)?;
    let planner = SettingsPlanner {
        node,
        settings: node.settings.clone(),
        plan: &mut plan,
    };
    let earlier_settings = planner.plan(data_dir, destination.as_deref())?;
    let owned_backup_dir = backup_dir.filter(|path| Owner::Ids(owner).owns(path));
    if !node.uses_service_config {
        let data_dir = node.data_dir.clone();
        let start = node.start_command.clone();
        let record = InstallRecord {
            data_dir,
            owner,
            start,
            backups: owned_backup_dir.map(Path::to_owned),
            earlier_settings,
        };
        let bytes =
            serde_json::to_vec(&record).map_err(|error| CliError::Usage(error.to_string()))?;
        plan.write(
            FileSpec {
                path: RECORD_FILE.into(),
                bytes,
                mode: 0o644,
                owner: ROOT,
            },
            None,
        );
    }
    let member_file = member_file(data_dir)?;
    let writable: Vec<_> = [data_dir, &member_file]
        .into_iter()
        .chain(backup_dir)
        .map(Path::to_owned)
        .collect();
    let bytes = layout::render_paths_drop_in(data_dir, &writable).into_bytes();
    let description = format!(
        "allow the service to write only to its data{}",
        if backup_dir.is_some() {
            " and its backups"
        } else {
            ""
        }
    );
    plan.write(
        FileSpec {
            path: PATHS_FILE.into(),
            bytes,
            mode: 0o644,
            owner: ROOT,
        },
        Some(description),
    );
    if let Some(backup_dir) = backup_dir.filter(|_| shared_uid.is_none()) {
        plan.chown(backup_dir, Owner::Service);
    }

    let is_started = system::is_started();
    let is_enabled = system::is_enabled();
    let is_running = system::unit_property("ActiveState") == "active" && is_enabled;
    plan.success_message = format!(
        "the node runs as the service curfew, now and after each boot\n  settings  {SYSTEM_FILE}\n  data      {}\n  log       journalctl -u curfew\nnext: `sudo curfew doctor`",
        data_dir.display()
    );
    if plan.steps.is_empty()
        && is_running
        && stays_in_place
        && node.pid.is_none()
        && !has_newer_settings()
    {
        return Ok(plan);
    }
    plan.final_rollback_steps
        .extend(is_started.then_some(Step::Systemctl("start")));
    plan.final_rollback_steps.push(Step::DaemonReload);
    plan.steps.push(Step::CheckSettings(node.data_dir.clone()));
    // This is the last step before the node stops, because another node may fail during the prompt.
    if is_in_use(&node.data_dir) {
        plan.steps.push(Step::CheckQuorum(node.data_dir.clone()));
    }
    plan.steps
        .extend(is_started.then_some(Step::Systemctl("stop")));
    let from = node.data_dir.clone();
    let start_command = node.start_command.clone();
    plan.steps.extend(node.pid.map(|pid| Step::StopProcess {
        pid,
        data_dir: from,
        start_command,
    }));
    plan.steps
        .extend(replaces_other_node.then(|| Step::Move(DATA_DIR.into(), REPLACED_DATA_DIR.into())));
    if stays_in_place {
        plan.chown(data_dir, Owner::Service);
    } else {
        plan_move(&mut plan, &node.data_dir, owner)?;
    }
    let bytes = fs::read(&member_file).unwrap_or_default();
    plan.write(
        FileSpec {
            path: member_file,
            bytes,
            mode: 0o600,
            owner: Owner::Service,
        },
        None,
    );
    plan.steps.push(Step::DaemonReload);
    plan.steps
        .extend((!is_enabled).then_some(Step::Systemctl("enable")));
    plan.steps
        .extend([Step::Systemctl("start"), Step::WaitForService]);
    Ok(plan)
}

/// Returns the device ID of `path` or its nearest existing ancestor.
fn device_id(path: &Path) -> Option<u64> {
    path.ancestors()
        .find_map(|ancestor| Some(fs::metadata(ancestor).ok()?.dev()))
}

/// Whether the service's files have changed since it started, such as after an interrupted
/// installation.
fn has_newer_settings() -> bool {
    let proc_dir = system::unit_property("MainPID")
        .parse()
        .map(system::proc_dir);
    let modified_at = |path: &Path| {
        fs::metadata(path)
            .and_then(|metadata| metadata.modified())
            .ok()
    };
    system::unit_property("NeedDaemonReload") == "yes"
        || modified_at(Path::new(SYSTEM_FILE)) > proc_dir.ok().and_then(|path| modified_at(&path))
}

fn plan_move(plan: &mut Plan, from: &Path, owner: OwnerIds) -> Result<(), CliError> {
    let contents =
        format!("this machine runs its node as the service curfew, with the data in {DATA_DIR}\n");
    let marker = FileSpec {
        path: member_file(from)?,
        bytes: contents.into_bytes(),
        mode: 0o644,
        owner: Owner::Ids(owner),
    };
    let description = format!(
        "record in {} that a new cluster must not form there",
        marker.path.display()
    );
    plan.steps.push(Step::Write(marker, Some(description)));
    plan.steps
        .push(Step::Move(from.to_owned(), DATA_DIR.into()));
    plan.steps
        .push(Step::Chown(DATA_DIR.into(), Owner::Service));
    Ok(())
}

pub(super) fn member_file(data_dir: &Path) -> Result<PathBuf, CliError> {
    let file = MemberFile::for_data_dir(data_dir).map(|file| file.path().to_owned());
    file.ok_or_else(|| CliError::Usage("the data directory cannot be /".to_owned()))
}

/// Installs the binary and unit, unless the package or an administrator has provided a unit.
fn plan_unit(plan: &mut Plan) -> Result<(), CliError> {
    let has_other_unit = Path::new(UNIT_FILE).exists() || Path::new(PACKAGE_UNIT_FILE).exists();
    if has_other_unit && !layout::is_generated(UNIT_FILE) {
        return Ok(());
    }
    let read_error = |error| CliError::Failed(format!("the curfew binary cannot be read: {error}"));
    let current_exe = std::env::current_exe().map_err(read_error)?;
    let binary = if current_exe == Path::new(PACKAGE_BINARY) {
        PACKAGE_BINARY
    } else {
        BINARY
    };
    let copy = FileSpec {
        path: binary.into(),
        bytes: fs::read(&current_exe).map_err(read_error)?,
        mode: 0o755,
        owner: ROOT,
    };
    plan.write(copy, Some(format!("copy this binary to {binary}")));
    let unit = FileSpec {
        path: UNIT_FILE.into(),
        bytes: layout::render_unit(binary).into_bytes(),
        mode: 0o644,
        owner: ROOT,
    };
    plan.write(unit, Some(format!("write the hardened unit {UNIT_FILE}")));
    Ok(())
}

/// Returns whether another node's data must be moved aside.
fn check_other_node(
    node: &ExistingNode,
    data_dir: &Path,
    may_replace: bool,
) -> Result<bool, CliError> {
    let is_occupied = data_dir != node.data_dir && !relocate::is_available(data_dir);
    let flags = Flags {
        config: Some(SYSTEM_FILE.into()),
        ..Flags::default()
    };
    let system_settings = SettingsDocument::from_sources(&flags, &[], Path::new("/")).ok();
    let system_data_dir = system_settings.and_then(|settings| {
        Path::new(settings.get_str("node.data_dir")?)
            .canonicalize()
            .ok()
    });
    let other = system_data_dir.filter(|path| *path != node.data_dir && relocate::has_store(path));
    match other.or(is_occupied.then(|| data_dir.to_owned())) {
        Some(other) if !may_replace => Err(CliError::Rejected(format!(
            "{} contains another node's files: add --replace to replace it with the node in {}. Nothing is deleted",
            other.display(),
            node.data_dir.display()
        ))),
        _ if is_occupied && !relocate::is_available(Path::new(REPLACED_DATA_DIR)) => {
            Err(CliError::Rejected(format!(
                "{REPLACED_DATA_DIR} contains a previously replaced node: move or delete it"
            )))
        }
        _ => Ok(is_occupied),
    }
}

fn service_can_access(path: &Path) -> bool {
    let is_traversable = |dir: &Path| {
        fs::metadata(dir).is_ok_and(|metadata| metadata.mode() & 0o001 != 0)
            || Owner::Service.owns(dir)
    };
    !layout::is_hidden(path) && path.ancestors().skip(1).all(is_traversable)
}

fn backup_destination(
    node: &ExistingNode,
    args: &InstallArgs,
    data_dir: &Path,
) -> Result<Option<PathBuf>, CliError> {
    let (configured, directory) = match (&args.backup, node.settings.get_str("backup.directory")) {
        (Some(destination), _) => (Path::new(destination), PathBuf::from(".")),
        (None, Some(destination)) => (Path::new(destination), node.working_dir.clone()),
        (None, None) => return Ok(None),
    };
    if is_s3(configured) {
        return Ok(Some(configured.to_owned()));
    }
    let path = directory.join(configured);
    let path = path
        .canonicalize()
        .or_else(|_| std::path::absolute(&path))
        .unwrap_or(path);
    let reason = if configured.to_string_lossy().contains("://") {
        "is neither a directory nor an address such as s3://bucket/prefix"
    } else if layout::is_hidden(&path) {
        "is hidden from the service, like all home and temporary directories"
    } else if path.starts_with(data_dir) || path.starts_with(&node.data_dir) {
        "is in the data directory"
    } else {
        return Ok(Some(path.components().collect()));
    };
    Err(CliError::Usage(format!(
        "the backup destination {} {reason}: specify a different one with --backup",
        configured.display()
    )))
}

/// Checks that the service can take ownership of the backup directory. If other machines share it,
/// returns the UID that the service user must have.
fn check_backup_dir(backup_dir: &Path, node_owner: OwnerIds) -> Result<Option<u32>, CliError> {
    let Ok((uid, _)) = file_owner(backup_dir) else {
        return Ok(None);
    };
    let reject = |reason: String| {
        Err(CliError::Usage(format!(
            "{} {reason}",
            backup_dir.display()
        )))
    };
    let Ok(entries) = fs::read_dir(backup_dir) else {
        return reject("is not a directory that root can read".to_owned());
    };
    let is_expected_entry = |name: &str| {
        name.starts_with("curfew") || ["changes", "revocations", "lost+found"].contains(&name)
    };
    if Owner::Service.owns(backup_dir) {
        Ok(None)
    } else if uid != 0
        && uid < FIRST_REGULAR_UID
        && !system::has_user(uid)
        && system::service_user().is_none()
    {
        Ok(Some(uid))
    } else if uid != 0 && uid != node_owner.0 {
        reject(format!(
            "belongs to user ID {uid}. If several machines share it, the {USER} user must have that ID on each of them. Alternatively, give each node a separate directory"
        ))
    } else if !entries
        .flatten()
        .all(|entry| is_expected_entry(&entry.file_name().to_string_lossy()))
    {
        reject(format!(
            "contains other files: specify a subdirectory, as in --backup {}",
            backup_dir.join("curfew").display()
        ))
    } else {
        Ok(None)
    }
}
