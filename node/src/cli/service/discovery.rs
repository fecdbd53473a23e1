//! Finds the node to convert into a service, and the settings that it runs with.

use super::install_record::InstallRecord;
use super::layout::{DATA_DIR, UNIT};
use super::relocate;
use super::system::{self, proc_dir};
use crate::cli::args::{Args, CurfewCommand, InstallArgs, ServeArgs, shell_quote};
use crate::cli::error::CliError;
use crate::cli::files::{file_owner, sudo_user};
use clap::Parser as _;
use curfew_server::config::{Flags, NodeSettings, SYSTEM_FILE, SettingsDocument};
use curfew_store::is_in_use;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

pub(super) struct ExistingNode {
    /// Set if the node is running and was started manually.
    pub(super) pid: Option<i32>,
    pub(super) working_dir: PathBuf,
    pub(super) data_dir: PathBuf,
    pub(super) environment: Vec<(OsString, OsString)>,
    pub(super) settings: SettingsDocument,
    /// Whether `settings` already come from the service's configuration file.
    pub(super) uses_service_config: bool,
    /// Human-readable instructions for starting the node manually.
    pub(super) start_command: String,
}

/// A running `curfew serve` or `curfew join` process.
struct NodeProcess {
    pid: i32,
    working_dir: PathBuf,
    data_dir: PathBuf,
    environment: Vec<(OsString, OsString)>,
    args: ServeArgs,
}

/// Returns `None` if called from the package installer while no node is running.
pub(super) fn find(args: &InstallArgs) -> Result<Option<ExistingNode>, CliError> {
    let current_dir = std::env::current_dir().unwrap_or_else(|_| "/".into());
    let mut running: Vec<_> = system::host_processes()
        .into_iter()
        .filter_map(read_process)
        .collect();
    let list_data_dirs = |processes: &[NodeProcess]| {
        processes
            .iter()
            .map(|process| process.data_dir.display().to_string())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let running_dirs = list_data_dirs(&running);
    let flags = args.serve.flags();
    if !args.from_package {
        let data_dir = resolve_data_dir(
            &SettingsDocument::from_sources(&flags, &[], &current_dir)?,
            &current_dir,
        );
        let is_explicit = flags.data_dir.is_some() || flags.config.is_some();
        running.retain(|process| {
            process.data_dir == data_dir || !is_explicit && process.working_dir == current_dir
        });
    }
    match &running[..] {
        [] if args.from_package => Ok(None),
        [] => find_on_disk(args, &current_dir, &running_dirs).map(Some),
        [process] => from_process(process, args).map(Some),
        _ => Err(CliError::Usage(format!(
            "several nodes are running here, with data in {}: choose one with --data-dir",
            list_data_dirs(&running)
        ))),
    }
}

/// Returns `None` unless the process is a node running outside the service.
fn read_process(pid: i32) -> Option<NodeProcess> {
    let dir = proc_dir(pid);
    let read_nul_separated = |name: &str| {
        let bytes = fs::read(dir.join(name)).ok()?;
        let entries = bytes.strip_suffix(&[0])?.split(|byte| *byte == 0);
        Some(
            entries
                .map(|entry| OsStr::from_bytes(entry).to_owned())
                .collect::<Vec<_>>(),
        )
    };
    let data_dir = system::locked_data_dir(pid)?;
    let cgroups = fs::read_to_string(dir.join("cgroup")).ok()?;
    let args = match Args::try_parse_from(read_nul_separated("cmdline")?).ok()? {
        _ if cgroups
            .lines()
            .any(|line| line.ends_with(&format!("/system.slice/{UNIT}"))) =>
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
    let parse_variable = |entry: OsString| {
        let (name, value) = entry
            .as_bytes()
            .split_at(entry.as_bytes().iter().position(|byte| *byte == b'=')?);
        Some((
            OsStr::from_bytes(name).to_owned(),
            OsStr::from_bytes(&value[1..]).to_owned(),
        ))
    };
    let environment = read_nul_separated("environ")
        .into_iter()
        .flatten()
        .filter_map(parse_variable)
        .collect();
    Some(NodeProcess {
        pid,
        working_dir: fs::read_link(dir.join("cwd")).ok()?,
        data_dir,
        environment,
        args,
    })
}

fn from_process(process: &NodeProcess, args: &InstallArgs) -> Result<ExistingNode, CliError> {
    let NodeProcess {
        pid,
        working_dir,
        data_dir,
        environment,
        ..
    } = process;
    let reject = |reason: &str| {
        Err(CliError::Rejected(format!(
            "the node in {} (process {pid}) {reason}",
            data_dir.display()
        )))
    };
    let has_variable = |name: &str, value: &str| {
        environment
            .iter()
            .any(|variable| variable.0 == name && variable.1 == value)
    };
    if has_variable("SYSTEMD_EXEC_PID", &pid.to_string()) && would_be_restarted(*pid)
        || has_variable("SUPERVISOR_ENABLED", "1")
    {
        return reject(
            "is run by a service manager that would restart it: disable and stop it there, then run this command again with the node's flags",
        );
    }
    // Root copies the files that the settings refer to, so the settings must come from a trusted
    // user.
    let user = file_owner(&proc_dir(*pid)).ok().map(|ids| ids.0);
    let trusted = [Some((0, 0)), sudo_user(), system::service_user()];
    if args.from_package && !trusted.iter().flatten().any(|ids| Some(ids.0) == user) {
        return reject("belongs to another user");
    }
    let overrides = args.serve.flags();
    let process_flags = process.args.flags();
    let flags = Flags {
        advertise: overrides.advertise.or(process_flags.advertise),
        members: if overrides.members.is_empty() {
            process_flags.members
        } else {
            overrides.members
        },
        tls: overrides.tls.or(process_flags.tls),
        redis: overrides.redis.or(process_flags.redis),
        ..process_flags
    };
    Ok(ExistingNode {
        pid: Some(*pid),
        working_dir: working_dir.clone(),
        data_dir: data_dir.clone(),
        environment: environment.clone(),
        settings: SettingsDocument::from_sources(&flags, environment, working_dir)?,
        uses_service_config: false,
        start_command: format_start_command(working_dir, &process.args, environment),
    })
}

/// Whether systemd would start the process again, now or at the next boot.
fn would_be_restarted(pid: i32) -> bool {
    let cgroups = fs::read_to_string(proc_dir(pid).join("cgroup")).unwrap_or_default();
    let unit = cgroups
        .lines()
        .filter_map(|line| line.rsplit('/').next())
        .find(|name| name.ends_with(".service"));
    let is_transient = |unit| {
        system::run(
            "systemctl",
            &["show", "--value", "--property", "Transient", unit],
        )
    };
    unit.is_some_and(|unit| is_transient(unit).as_deref() != Ok("yes"))
}

/// Finds a node that is stopped or already runs as the service.
fn find_on_disk(
    args: &InstallArgs,
    current_dir: &Path,
    running_dirs: &str,
) -> Result<ExistingNode, CliError> {
    let serve = args.serve.for_local_node()?;
    let mut flags = serve.flags();
    let mut environment = std::env::vars_os().collect::<Vec<_>>();
    let data_dir = resolve_data_dir(
        &SettingsDocument::from_sources(&flags, &environment, current_dir)?,
        current_dir,
    );
    let record = InstallRecord::read().map_err(CliError::Failed)?;
    let has_system_file = flags.config.as_deref() == Some(Path::new(SYSTEM_FILE));
    // After an interrupted installation, the system file holds the only copy of the node's flags.
    let was_interrupted =
        record.iter().any(|record| record.data_dir == data_dir) && Path::new(SYSTEM_FILE).exists();
    if was_interrupted {
        flags.config = Some(SYSTEM_FILE.into());
    }
    for dir in record
        .iter()
        .map(|record| &*record.data_dir)
        .chain([Path::new(DATA_DIR)])
    {
        relocate::recover(dir).map_err(|error| {
            CliError::Failed(format!("{} cannot be used: {error}", dir.display()))
        })?;
    }
    // An interrupted installation may already have moved the data.
    let was_moved = was_interrupted && !relocate::has_store(&data_dir);
    let data_dir = if was_moved { DATA_DIR.into() } else { data_dir };
    if !relocate::has_store(&data_dir) {
        let others = match running_dirs {
            "" => String::new(),
            _ => format!(". Running nodes have their data in {running_dirs}"),
        };
        return Err(CliError::Usage(format!(
            "no node runs in this directory, and {} has no data: run this command in a node's directory, or specify the data directory with --data-dir{others}",
            data_dir.display()
        )));
    }
    let service_data_dir = system::unit_property("MainPID")
        .parse()
        .ok()
        .and_then(system::locked_data_dir);
    if service_data_dir.as_ref() != Some(&data_dir) && is_in_use(&data_dir) {
        let reason = "is used by a process that this command cannot take over, such as one in a container: stop that process first";
        return Err(CliError::Rejected(format!(
            "{} {reason}",
            data_dir.display()
        )));
    }
    let uses_service_config = has_system_file || was_interrupted;
    environment
        .retain(|(name, _)| !uses_service_config || !name.as_bytes().starts_with(b"CURFEW_"));
    Ok(ExistingNode {
        pid: None,
        working_dir: current_dir.to_owned(),
        settings: SettingsDocument::from_sources(&flags, &environment, current_dir)?,
        start_command: format_start_command(current_dir, &serve, &environment),
        data_dir,
        environment,
        uses_service_config,
    })
}

fn resolve_data_dir(settings: &SettingsDocument, directory: &Path) -> PathBuf {
    let configured = settings.get_str("node.data_dir").map(PathBuf::from);
    let path = directory.join(configured.unwrap_or(NodeSettings::default().data_dir));
    path.canonicalize()
        .unwrap_or_else(|_| path.components().collect())
}

fn format_start_command(
    directory: &Path,
    args: &ServeArgs,
    environment: &[(OsString, OsString)],
) -> String {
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
        shell_quote(&directory.to_string_lossy()),
        args.to_shell_args()
    )
}
