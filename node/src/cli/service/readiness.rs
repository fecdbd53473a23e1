//! Waits for a node's process to exit, or for the service to become ready.

use super::layout::UNIT;
use super::system::{self, locked_data_dir, unit_property};
use crate::cli::client::http::NodeClient;
use crate::cli::client::target::TargetResolver;
use curfew_platform::clock::wait::{self, Deadline};
use curfew_server::config::SYSTEM_FILE;
use curfew_store::is_in_use;
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A node stops within 10 s after its `shutdown_delay_seconds`, unless sessions are locked.
const STOP_TIMEOUT: Duration = Duration::from_secs(630);
/// Exceeding this is not an error, because a large node loads slowly and a node without a quorum
/// never becomes ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn stop_process(pid: i32, data_dir: &Path) -> Result<(), String> {
    // The node may have exited in the meantime, and its PID may have been reused.
    if let Some(process) =
        Pid::from_raw(pid).filter(|_| locked_data_dir(pid).as_deref() == Some(data_dir))
    {
        kill_process(process, Signal::TERM)
            .map_err(|error| format!("process {pid} cannot be stopped: {error}"))?;
    }
    let deadline = Deadline::after(STOP_TIMEOUT);
    // Once the process has no open file descriptors, its ports are free too.
    let has_open_fds = || {
        std::fs::read_dir(system::proc_dir(pid).join("fd"))
            .is_ok_and(|mut fds| fds.next().is_some())
    };
    while has_open_fds() || is_in_use(data_dir) {
        if deadline.has_passed() {
            return Err(format!(
                "{} is still in use after {} s",
                data_dir.display(),
                STOP_TIMEOUT.as_secs()
            ));
        }
        wait::sleep_thread(CHECK_INTERVAL);
    }
    Ok(())
}

/// Returns whether the node became ready, or an error if its process exited.
pub(super) fn wait_for_service() -> Result<bool, String> {
    let deadline = Deadline::after(READY_TIMEOUT);
    let pid = unit_property("MainPID");
    loop {
        // Another node could be responding on the same port. An open data directory proves that
        // this process has bound its ports.
        let is_ready = pid.parse().ok().and_then(locked_data_dir).is_some() && probe_readiness();
        if pid == "0" || unit_property("MainPID") != pid {
            let _ = system::run("journalctl", &["--sync"]);
            let log = system::run(
                "journalctl",
                &["--no-pager", "--output=cat", "--lines=8", "--unit", UNIT],
            );
            return Err(format!(
                "the service failed to start. Its log ends with:\n{}",
                log.unwrap_or_else(|error| error)
            ));
        }
        if is_ready || deadline.has_passed() {
            return Ok(is_ready);
        }
        wait::sleep_thread(CHECK_INTERVAL);
    }
}

fn probe_readiness() -> bool {
    let resolver = TargetResolver {
        config: Some(Path::new(SYSTEM_FILE)),
        ca_file: None,
    };
    let client = resolver
        .admin(None)
        .map(|admin| NodeClient::without_key(Duration::from_secs(2), admin));
    client.is_ok_and(|client| matches!(client.get_text("/readyz"), Ok((200, _))))
}
