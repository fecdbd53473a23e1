//! Plans an installation. To minimize downtime, every step that can run while the node is up comes
//! before the node is stopped.

use super::found::FoundNode;
use super::layout::{
    self, DATA_DIR, PACKAGE_PROGRAM, PACKAGE_UNIT_FILE, PATHS_FILE, PROGRAM, REPLACED_DATA_DIR,
    UNIT_FILE, USER,
};
use super::record::{RECORD_FILE, Record};
use super::settings::SettingsPlanner;
use super::steps::{NewFile, Owner, Plan, ROOT, Step};
use super::{moving, system};
use crate::cli::args::InstallArgs;
use crate::cli::error::CliError;
use crate::cli::files::{OwnerIds, owner_of};
use curfew_server::bucket::is_s3;
use curfew_server::config::{Flags, MemberFile, SYSTEM_FILE, SettingsDocument};
use curfew_store::{belongs_to_cluster, is_in_use};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Lower UIDs belong to system users.
const FIRST_PERSON_UID: u32 = 1_000;

pub(super) fn plan(node: &FoundNode, args: &InstallArgs) -> Result<Plan, CliError> {
    let unreadable = |error| {
        CliError::Failed(format!(
            "{} cannot be read: {error}",
            node.data_dir.display()
        ))
    };
    let owner = owner_of(&node.data_dir).map_err(unreadable)?;
    // Starting the data left by a failed `curfew join` would form a separate cluster.
    if node.pid.is_none() && !node.is_taken && !belongs_to_cluster(&node.data_dir) {
        return Err(CliError::Refused(format!(
            "the node in {} has not joined a cluster yet: start it manually, and run this command again once it is ready",
            node.data_dir.display()
        )));
    }
    // An absolute path suggests that the data is on a dedicated disk.
    let is_placed = node
        .settings
        .text("node.data_dir")
        .is_some_and(|it| it.starts_with('/'));
    let stays = node.data_dir == Path::new(DATA_DIR) || is_placed && is_reachable(&node.data_dir);
    let data_dir = if stays {
        &node.data_dir
    } else {
        Path::new(DATA_DIR)
    };
    let replaces = check_other_node(node, data_dir, args.replace)?;
    let backups = backup_place(node, args, data_dir)?;
    let folder = backups.as_deref().filter(|it| !is_s3(it));

    let mut plan = Plan::default();
    let shared_uid = folder
        .map(|it| check_backup_folder(it, owner))
        .transpose()?
        .flatten();
    if let Some(folder) = folder.filter(|it| device_of(it) == device_of(data_dir)) {
        let why = "is on the same disk as the data and would be lost with it. Check the path, and mount its volume";
        plan.warnings.push(format!("{} {why}", folder.display()));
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
    let earlier_settings = planner.plan(data_dir, backups.as_deref())?;
    let own_backups = folder.filter(|it| Owner::Ids(owner).owns(it));
    if !node.is_taken {
        let (data_dir, start) = (node.data_dir.clone(), node.start.clone());
        let record = Record {
            data_dir,
            owner,
            start,
            backups: own_backups.map(Path::to_owned),
            earlier_settings,
        };
        let bytes =
            serde_json::to_vec(&record).map_err(|error| CliError::Usage(error.to_string()))?;
        plan.write(
            NewFile {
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
        .chain(folder)
        .map(Path::to_owned)
        .collect();
    let bytes = layout::paths_text(data_dir, &writable).into_bytes();
    let text = format!(
        "allow the service to write only to its data{}",
        if folder.is_some() {
            " and its backups"
        } else {
            ""
        }
    );
    plan.write(
        NewFile {
            path: PATHS_FILE.into(),
            bytes,
            mode: 0o644,
            owner: ROOT,
        },
        Some(text),
    );
    if let Some(folder) = folder.filter(|_| shared_uid.is_none()) {
        plan.give(folder, Owner::Service);
    }

    let (is_started, is_enabled) = (system::is_started(), system::is_enabled());
    let runs = system::property("ActiveState") == "active" && is_enabled;
    plan.result = format!(
        "the node runs as the service curfew, now and after each boot\n  settings  {SYSTEM_FILE}\n  data      {}\n  log       journalctl -u curfew\nnext: `sudo curfew doctor`",
        data_dir.display()
    );
    if plan.steps.is_empty() && runs && stays && node.pid.is_none() && !has_newer_settings() {
        return Ok(plan);
    }
    plan.last_undo
        .extend(is_started.then_some(Step::Service("start")));
    plan.last_undo.push(Step::Reload);
    plan.steps.push(Step::CheckSettings(node.data_dir.clone()));
    // This is the last step before the node stops, because another node may fail during the prompt.
    if is_in_use(&node.data_dir) {
        plan.steps.push(Step::CheckQuorum(node.data_dir.clone()));
    }
    plan.steps
        .extend(is_started.then_some(Step::Service("stop")));
    let (from, start) = (node.data_dir.clone(), node.start.clone());
    plan.steps.extend(node.pid.map(|pid| Step::StopProcess {
        pid,
        data_dir: from,
        start,
    }));
    plan.steps
        .extend(replaces.then(|| Step::Move(DATA_DIR.into(), REPLACED_DATA_DIR.into())));
    if stays {
        plan.give(data_dir, Owner::Service);
    } else {
        plan_move(&mut plan, &node.data_dir, owner)?;
    }
    let bytes = fs::read(&member_file).unwrap_or_default();
    plan.write(
        NewFile {
            path: member_file,
            bytes,
            mode: 0o600,
            owner: Owner::Service,
        },
        None,
    );
    plan.steps.push(Step::Reload);
    plan.steps
        .extend((!is_enabled).then_some(Step::Service("enable")));
    plan.steps
        .extend([Step::Service("start"), Step::WaitForService]);
    Ok(plan)
}

/// Returns the device ID of `path` or its nearest existing ancestor.
fn device_of(path: &Path) -> Option<u64> {
    path.ancestors()
        .find_map(|it| Some(fs::metadata(it).ok()?.dev()))
}

/// Whether the service's files have changed since it started, such as after an interrupted
/// installation.
fn has_newer_settings() -> bool {
    let started = system::property("MainPID")
        .parse()
        .map(system::process_folder);
    let changed = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
    system::property("NeedDaemonReload") == "yes"
        || changed(Path::new(SYSTEM_FILE)) > started.ok().and_then(|it| changed(&it))
}

fn plan_move(plan: &mut Plan, from: &Path, owner: OwnerIds) -> Result<(), CliError> {
    let text =
        format!("this machine runs its node as the service curfew, with the data in {DATA_DIR}\n");
    let note = NewFile {
        path: member_file(from)?,
        bytes: text.into_bytes(),
        mode: 0o644,
        owner: Owner::Ids(owner),
    };
    let text = format!(
        "record in {} that a new cluster must not form there",
        note.path.display()
    );
    plan.steps.push(Step::Write(note, Some(text)));
    plan.steps
        .push(Step::Move(from.to_owned(), DATA_DIR.into()));
    plan.steps.push(Step::Give(DATA_DIR.into(), Owner::Service));
    Ok(())
}

pub(super) fn member_file(data_dir: &Path) -> Result<PathBuf, CliError> {
    let file = MemberFile::in_data_dir(data_dir).map(|it| it.path().to_owned());
    file.ok_or_else(|| CliError::Usage("the data directory cannot be /".to_owned()))
}

/// Installs the binary and unit, unless the package or an administrator has provided a unit.
fn plan_unit(plan: &mut Plan) -> Result<(), CliError> {
    let has_other_unit = Path::new(UNIT_FILE).exists() || Path::new(PACKAGE_UNIT_FILE).exists();
    if has_other_unit && !layout::is_marked(UNIT_FILE) {
        return Ok(());
    }
    let failed = |error| CliError::Failed(format!("the curfew binary cannot be read: {error}"));
    let own = std::env::current_exe().map_err(failed)?;
    let program = if own == Path::new(PACKAGE_PROGRAM) {
        PACKAGE_PROGRAM
    } else {
        PROGRAM
    };
    let copy = NewFile {
        path: program.into(),
        bytes: fs::read(&own).map_err(failed)?,
        mode: 0o755,
        owner: ROOT,
    };
    plan.write(copy, Some(format!("copy this binary to {program}")));
    let unit = NewFile {
        path: UNIT_FILE.into(),
        bytes: layout::unit_text(program).into_bytes(),
        mode: 0o644,
        owner: ROOT,
    };
    plan.write(unit, Some(format!("write the hardened unit {UNIT_FILE}")));
    Ok(())
}

/// Returns whether another node's data must be moved aside.
fn check_other_node(
    node: &FoundNode,
    data_dir: &Path,
    may_replace: bool,
) -> Result<bool, CliError> {
    let is_in_the_way = data_dir != node.data_dir && !moving::is_free(data_dir);
    let flags = Flags {
        config: Some(SYSTEM_FILE.into()),
        ..Flags::default()
    };
    let present = SettingsDocument::gather(&flags, &[], Path::new("/")).ok();
    let present = present.and_then(|it| Path::new(it.text("node.data_dir")?).canonicalize().ok());
    let other = present.filter(|it| *it != node.data_dir && moving::has_store(it));
    match other.or(is_in_the_way.then(|| data_dir.to_owned())) {
        Some(other) if !may_replace => Err(CliError::Refused(format!(
            "{} contains another node's files: add --replace to replace it with the node in {}. Nothing is deleted",
            other.display(),
            node.data_dir.display()
        ))),
        _ if is_in_the_way && !moving::is_free(Path::new(REPLACED_DATA_DIR)) => {
            Err(CliError::Refused(format!(
                "{REPLACED_DATA_DIR} contains a previously replaced node: move or delete it"
            )))
        }
        _ => Ok(is_in_the_way),
    }
}

fn is_reachable(path: &Path) -> bool {
    let is_open = |folder: &Path| {
        fs::metadata(folder).is_ok_and(|it| it.mode() & 0o001 != 0) || Owner::Service.owns(folder)
    };
    !layout::is_hidden(path) && path.ancestors().skip(1).all(is_open)
}

fn backup_place(
    node: &FoundNode,
    args: &InstallArgs,
    data_dir: &Path,
) -> Result<Option<PathBuf>, CliError> {
    let (named, directory) = match (&args.backup, node.settings.text("backup.directory")) {
        (Some(place), _) => (Path::new(place), PathBuf::from(".")),
        (None, Some(place)) => (Path::new(place), node.directory.clone()),
        (None, None) => return Ok(None),
    };
    if is_s3(named) {
        return Ok(Some(named.to_owned()));
    }
    let path = directory.join(named);
    let path = path
        .canonicalize()
        .or_else(|_| std::path::absolute(&path))
        .unwrap_or(path);
    let why = if named.to_string_lossy().contains("://") {
        "is neither a directory nor an address such as s3://bucket/prefix"
    } else if layout::is_hidden(&path) {
        "is hidden from the service, like all home and temporary directories"
    } else if path.starts_with(data_dir) || path.starts_with(&node.data_dir) {
        "is in the data directory"
    } else {
        return Ok(Some(path.components().collect()));
    };
    Err(CliError::Usage(format!(
        "the backup destination {} {why}: specify a different one with --backup",
        named.display()
    )))
}

/// Checks that the service can take ownership of the backup directory. If other machines share it,
/// returns the UID that the service user must have.
fn check_backup_folder(folder: &Path, node_owner: OwnerIds) -> Result<Option<u32>, CliError> {
    let Ok((uid, _)) = owner_of(folder) else {
        return Ok(None);
    };
    let refuse = |why: String| Err(CliError::Usage(format!("{} {why}", folder.display())));
    let Ok(entries) = fs::read_dir(folder) else {
        return refuse("is not a directory that root can read".to_owned());
    };
    let is_ours = |name: &str| {
        name.starts_with("curfew") || ["changes", "revocations", "lost+found"].contains(&name)
    };
    if Owner::Service.owns(folder) {
        Ok(None)
    } else if uid != 0
        && uid < FIRST_PERSON_UID
        && !system::has_user(uid)
        && system::service_user().is_none()
    {
        Ok(Some(uid))
    } else if uid != 0 && uid != node_owner.0 {
        refuse(format!(
            "belongs to user ID {uid}. If several machines share it, the {USER} user must have that ID on each of them. Alternatively, give each node a separate directory"
        ))
    } else if !entries
        .flatten()
        .all(|it| is_ours(&it.file_name().to_string_lossy()))
    {
        refuse(format!(
            "contains other files: specify a subdirectory, as in --backup {}",
            folder.join("curfew").display()
        ))
    } else {
        Ok(None)
    }
}
