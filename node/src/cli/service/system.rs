//! Queries the operating system for users, services, and processes.

use super::layout::{UNIT, USER};
use crate::cli::files::OwnerIds;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Runs a command and returns its trimmed standard output.
pub(super) fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let to_error = |reason: &str| format!("`{program} {}` failed: {reason}", arguments.join(" "));
    let output = Command::new(program)
        .args(arguments)
        // Under `su`, PATH may lack the sbin directories.
        .env(
            "PATH",
            "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        )
        .stdin(Stdio::null())
        .output()
        .map_err(|error| to_error(&error.to_string()))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        Err(to_error(String::from_utf8_lossy(&output.stderr).trim()))
    }
}

/// Returns an empty string if the query fails.
pub(super) fn unit_property(name: &str) -> String {
    run("systemctl", &["show", "--value", "--property", name, UNIT]).unwrap_or_default()
}

/// Whether the service is running or starting.
pub(super) fn is_started() -> bool {
    matches!(&*unit_property("ActiveState"), "active" | "activating")
}

pub(super) fn is_enabled() -> bool {
    unit_property("UnitFileState") == "enabled"
}

/// Returns `None` if the service user does not exist yet.
pub(super) fn service_user() -> Option<OwnerIds> {
    let id = |flag| run("id", &[flag, USER]).ok()?.parse().ok();
    id("-u").zip(id("-g"))
}

pub(super) fn has_user(uid: u32) -> bool {
    run("getent", &["passwd", &uid.to_string()]).is_ok()
}

pub(super) fn proc_dir(pid: i32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

/// Lists processes that share this one's root directory and network namespace, which excludes
/// containers.
pub(super) fn host_processes() -> Vec<i32> {
    let namespace_ids = |dir: &Path| {
        ["root/", "ns/net"].map(|name| {
            fs::metadata(dir.join(name))
                .map(|metadata| (metadata.dev(), metadata.ino()))
                .ok()
        })
    };
    let current = namespace_ids(Path::new("/proc/self"));
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| namespace_ids(&proc_dir(*pid)) == current)
        .collect()
}

/// Returns the data directory whose lock file the process has open.
pub(super) fn locked_data_dir(pid: i32) -> Option<PathBuf> {
    let fds = fs::read_dir(proc_dir(pid).join("fd")).ok()?.flatten();
    let mut files = fds.filter_map(|entry| fs::read_link(entry.path()).ok());
    let lock =
        files.find(|path| path.ends_with("LOCK") && path.with_file_name("marker").exists())?;
    lock.parent().map(Path::to_owned)
}
