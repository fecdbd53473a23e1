//! Waits for a node's process to exit, or for the service to become ready.

use super::layout::UNIT;
use super::system::{self, data_dir_of, property};
use crate::cli::client::http::NodeClient;
use crate::cli::client::target::Sources;
use curfew_platform::clock::wait::{self, Deadline};
use curfew_server::config::SYSTEM_FILE;
use curfew_store::is_in_use;
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A node stops within 10 s after its `shutdown_delay_seconds`.
const STOP_MAX: Duration = Duration::from_secs(120);
/// A large node loads for longer, and one without a majority is never ready. Both count as started.
const READY_MAX: Duration = Duration::from_secs(30);

pub(super) fn stop_process(pid: i32, data_dir: &Path) -> Result<(), String> {
    // The operator may have stopped it meanwhile, and another program may have its id.
    if let Some(process) =
        Pid::from_raw(pid).filter(|_| data_dir_of(pid).as_deref() == Some(data_dir))
    {
        kill_process(process, Signal::TERM)
            .map_err(|error| format!("process {pid} cannot be stopped: {error}"))?;
    }
    let deadline = Deadline::after(STOP_MAX);
    // The last file that a process closes shows that its ports are free too.
    let has_files = || {
        std::fs::read_dir(system::process_folder(pid).join("fd"))
            .is_ok_and(|mut it| it.next().is_some())
    };
    while has_files() || is_in_use(data_dir) {
        if deadline.has_passed() {
            return Err(format!(
                "{} is still in use after {} s",
                data_dir.display(),
                STOP_MAX.as_secs()
            ));
        }
        wait::sleep_thread(CHECK_INTERVAL);
    }
    Ok(())
}

/// Returns whether the node is ready. It is an error if its process has ended.
pub(super) fn wait_for_service() -> Result<bool, String> {
    let (deadline, pid) = (Deadline::after(READY_MAX), property("MainPID"));
    loop {
        // Another node may answer at the same port. This one opens its data only when it has its ports.
        let is_ready = pid.parse().ok().and_then(data_dir_of).is_some() && answers_ready();
        if pid == "0" || property("MainPID") != pid {
            let _ = system::run("journalctl", &["--sync"]);
            let log = system::run(
                "journalctl",
                &["--no-pager", "--output=cat", "--lines=8", "--unit", UNIT],
            );
            return Err(format!(
                "the service failed to start. Its log ends with:\n{}",
                log.unwrap_or_else(|why| why)
            ));
        }
        if is_ready || deadline.has_passed() {
            return Ok(is_ready);
        }
        wait::sleep_thread(CHECK_INTERVAL);
    }
}

fn answers_ready() -> bool {
    let sources = Sources {
        config: Some(Path::new(SYSTEM_FILE)),
        ca_file: None,
    };
    let client = sources
        .admin(None)
        .map(|admin| NodeClient::without_key(Duration::from_secs(2), admin));
    client.is_ok_and(|client| matches!(client.get_text("/readyz"), Ok((200, _))))
}
