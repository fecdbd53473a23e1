//! Finds the node to convert into a service, and the settings that it runs with.

use super::layout::{DATA_DIR, UNIT};
use super::moving;
use super::record::Record;
use super::system::{self, process_folder};
use crate::cli::args::{Args, CurfewCommand, InstallArgs, ServeArgs, quoted};
use crate::cli::error::CliError;
use crate::cli::files::{caller_of_sudo, owner_of};
use clap::Parser as _;
use curfew_server::config::{Flags, NodeSettings, SYSTEM_FILE, SettingsDocument};
use curfew_store::is_in_use;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

pub(super) struct FoundNode {
    /// Set if the node is running and was started manually.
    pub(super) pid: Option<i32>,
    pub(super) directory: PathBuf,
    pub(super) data_dir: PathBuf,
    pub(super) environment: Vec<(OsString, OsString)>,
    pub(super) settings: SettingsDocument,
    /// Whether `settings` already come from the service's configuration file.
    pub(super) is_taken: bool,
    /// Human-readable instructions for starting the node manually.
    pub(super) start: String,
}

/// A running `curfew serve` or `curfew join` process.
struct NodeProcess {
    pid: i32,
    directory: PathBuf,
    data_dir: PathBuf,
    environment: Vec<(OsString, OsString)>,
    args: ServeArgs,
}

/// Returns `None` if called from the package installer while no node is running.
pub(super) fn find(args: &InstallArgs) -> Result<Option<FoundNode>, CliError> {
    let here = std::env::current_dir().unwrap_or_else(|_| "/".into());
    let mut running: Vec<_> = system::processes()
        .into_iter()
        .filter_map(read_process)
        .collect();
    let places = |all: &[NodeProcess]| {
        all.iter()
            .map(|it| it.data_dir.display().to_string())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let everywhere = places(&running);
    let named = args.serve.flags();
    if !args.from_package {
        let data_dir = data_dir(&SettingsDocument::gather(&named, &[], &here)?, &here);
        let is_named = named.data_dir.is_some() || named.config.is_some();
        running.retain(|it| it.data_dir == data_dir || !is_named && it.directory == here);
    }
    match &running[..] {
        [] if args.from_package => Ok(None),
        [] => stopped(args, &here, &everywhere).map(Some),
        [process] => from_process(process, args).map(Some),
        _ => Err(CliError::Usage(format!(
            "several nodes are running here, with data in {}: choose one with --data-dir",
            places(&running)
        ))),
    }
}

/// Returns `None` unless the process is a node running outside the service.
fn read_process(pid: i32) -> Option<NodeProcess> {
    let folder = process_folder(pid);
    let words = |name: &str| {
        let bytes = fs::read(folder.join(name)).ok()?;
        let words = bytes.strip_suffix(&[0])?.split(|byte| *byte == 0);
        Some(
            words
                .map(|it| OsStr::from_bytes(it).to_owned())
                .collect::<Vec<_>>(),
        )
    };
    let (data_dir, groups) = (
        system::data_dir_of(pid)?,
        fs::read_to_string(folder.join("cgroup")).ok()?,
    );
    let args = match Args::try_parse_from(words("cmdline")?).ok()? {
        _ if groups
            .lines()
            .any(|it| it.ends_with(&format!("/system.slice/{UNIT}"))) =>
        {
            return None;
        }
        Args {
            command: Some(CurfewCommand::Join(join)),
            ..
        } => join.serve,
        Args {
            command: Some(CurfewCommand::Serve(serve)),
            ..
        }
        | Args {
            command: None,
            serve,
        } => serve,
        _ => return None,
    };
    let variable = |word: OsString| {
        let (name, value) = word
            .as_bytes()
            .split_at(word.as_bytes().iter().position(|it| *it == b'=')?);
        Some((
            OsStr::from_bytes(name).to_owned(),
            OsStr::from_bytes(&value[1..]).to_owned(),
        ))
    };
    let environment = words("environ")
        .into_iter()
        .flatten()
        .filter_map(variable)
        .collect();
    Some(NodeProcess {
        pid,
        directory: fs::read_link(folder.join("cwd")).ok()?,
        data_dir,
        environment,
        args,
    })
}

fn from_process(process: &NodeProcess, args: &InstallArgs) -> Result<FoundNode, CliError> {
    let NodeProcess {
        pid,
        directory,
        data_dir,
        environment,
        ..
    } = process;
    let refuse = |why: &str| {
        Err(CliError::Refused(format!(
            "the node in {} (process {pid}) {why}",
            data_dir.display()
        )))
    };
    let has = |name: &str, value: &str| environment.iter().any(|it| it.0 == name && it.1 == value);
    if has("SYSTEMD_EXEC_PID", &pid.to_string()) && is_restarted(*pid)
        || has("SUPERVISOR_ENABLED", "1")
    {
        return refuse(
            "is run by a service manager that would restart it: disable and stop it there, then run this command again with the node's flags",
        );
    }
    // Root copies the files that the settings refer to, so the settings must come from a trusted
    // user.
    let user = owner_of(&process_folder(*pid)).ok().map(|it| it.0);
    let trusted = [Some((0, 0)), caller_of_sudo(), system::service_user()];
    if args.from_package && !trusted.iter().flatten().any(|it| Some(it.0) == user) {
        return refuse("belongs to another user");
    }
    let (given, own) = (args.serve.flags(), process.args.flags());
    let flags = Flags {
        advertise: given.advertise.or(own.advertise),
        members: if given.members.is_empty() {
            own.members
        } else {
            given.members
        },
        tls: given.tls.or(own.tls),
        redis: given.redis.or(own.redis),
        ..own
    };
    Ok(FoundNode {
        pid: Some(*pid),
        directory: directory.clone(),
        data_dir: data_dir.clone(),
        environment: environment.clone(),
        settings: SettingsDocument::gather(&flags, environment, directory)?,
        is_taken: false,
        start: start_text(directory, &process.args, environment),
    })
}

/// Whether systemd would start the process again, now or at the next boot.
fn is_restarted(pid: i32) -> bool {
    let groups = fs::read_to_string(process_folder(pid).join("cgroup")).unwrap_or_default();
    let unit = groups
        .lines()
        .filter_map(|it| it.rsplit('/').next())
        .find(|it| it.ends_with(".service"));
    let is_transient = |unit| {
        system::run(
            "systemctl",
            &["show", "--value", "--property", "Transient", unit],
        )
    };
    unit.is_some_and(|unit| is_transient(unit).as_deref() != Ok("yes"))
}

/// Finds a node that is stopped or already runs as the service.
fn stopped(args: &InstallArgs, here: &Path, running: &str) -> Result<FoundNode, CliError> {
    let serve = args.serve.of_local_node()?;
    let (mut flags, mut environment) = (serve.flags(), std::env::vars_os().collect::<Vec<_>>());
    let data_dir = data_dir(&SettingsDocument::gather(&flags, &environment, here)?, here);
    let record = Record::read().map_err(CliError::Failed)?;
    let has_system_file = flags.config.as_deref() == Some(Path::new(SYSTEM_FILE));
    // After an interrupted installation, the system file holds the only copy of the node's flags.
    let was_interrupted =
        record.iter().any(|it| it.data_dir == data_dir) && Path::new(SYSTEM_FILE).exists();
    if was_interrupted {
        flags.config = Some(SYSTEM_FILE.into());
    }
    for place in record
        .iter()
        .map(|it| &*it.data_dir)
        .chain([Path::new(DATA_DIR)])
    {
        moving::recover(place).map_err(|error| {
            CliError::Failed(format!("{} cannot be used: {error}", place.display()))
        })?;
    }
    // An interrupted installation may already have moved the data.
    let has_arrived = was_interrupted && !moving::has_store(&data_dir);
    let data_dir = if has_arrived {
        DATA_DIR.into()
    } else {
        data_dir
    };
    if !moving::has_store(&data_dir) {
        let others = match running {
            "" => String::new(),
            _ => format!(". Running nodes have their data in {running}"),
        };
        return Err(CliError::Usage(format!(
            "no node runs in this directory, and {} has no data: run this command in a node's directory, or specify the data directory with --data-dir{others}",
            data_dir.display()
        )));
    }
    let of_service = system::property("MainPID")
        .parse()
        .ok()
        .and_then(system::data_dir_of);
    if of_service.as_ref() != Some(&data_dir) && is_in_use(&data_dir) {
        let why = "is used by a process that this command cannot take over, such as one in a container: stop that process first";
        return Err(CliError::Refused(format!("{} {why}", data_dir.display())));
    }
    let is_taken = has_system_file || was_interrupted;
    environment.retain(|(name, _)| !is_taken || !name.as_bytes().starts_with(b"CURFEW_"));
    Ok(FoundNode {
        pid: None,
        directory: here.to_owned(),
        settings: SettingsDocument::gather(&flags, &environment, here)?,
        start: start_text(here, &serve, &environment),
        data_dir,
        environment,
        is_taken,
    })
}

fn data_dir(settings: &SettingsDocument, directory: &Path) -> PathBuf {
    let named = settings.text("node.data_dir").map(PathBuf::from);
    let path = directory.join(named.unwrap_or(NodeSettings::default().data_dir));
    path.canonicalize()
        .unwrap_or_else(|_| path.components().collect())
}

fn start_text(directory: &Path, args: &ServeArgs, environment: &[(OsString, OsString)]) -> String {
    let has_variables = environment
        .iter()
        .any(|(name, _)| name.as_bytes().starts_with(b"CURFEW_"));
    let variables = if has_variables {
        ", with the same environment variables"
    } else {
        ""
    };
    format!(
        "`cd {} && curfew serve{}`{variables}",
        quoted(&directory.to_string_lossy()),
        args.typed()
    )
}
