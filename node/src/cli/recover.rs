//! `curfew recover clock` corrects cluster time. `curfew recover quorum` forms a new cluster from
//! one node, either after quorum loss or from just before a log entry that crashes every node.

use super::Console;
use super::args::{RecoverArgs, RecoverClockArgs, RecoverCommand, RecoverQuorumArgs, SetAsideArgs};
use super::error::CliError;
use super::interrupt::{self, HangupAction};
use super::restore::{
    report_non_session_values, report_paused_webhooks, report_suspended_keys, root_key_hint,
    start_instructions, warn_about_undecryptable_data,
};
use super::terminal::{prompt, render};
use curfew_model::command::PeriodicTask;
use curfew_model::domain::{LogIndex, NodeId, Timestamp};
use curfew_platform::clock::{Clock, WALL_FLOOR_MS, wait};
use curfew_server::boot::{
    self, BootError, ClockAction, DroppedEntries, RECOVER_CLOCK_FILE, RecoverClockRequest,
    RecoveryPlan, SurvivorReport, inspect_survivor,
};
use curfew_server::config::{Config, JoinSettings};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// How long to wait for a running node to respond before canceling the request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn run(console: &mut Console<'_>, args: RecoverArgs) -> Result<(), CliError> {
    let args = match args.command {
        RecoverCommand::Clock(args) => args,
        RecoverCommand::Quorum(args) => return recover_quorum(console, &args),
        RecoverCommand::SetAside(args) => return set_aside(console, &args),
    };
    let config = args.serve.load_file_config()?;
    recover_clock(
        console,
        &args,
        &config.node.data_dir,
        Clock::system().wall_ms(),
        RESPONSE_TIMEOUT,
        || interrupt::listen("the command was interrupted", HangupAction::Interrupt),
    )
}

fn set_aside(console: &mut Console<'_>, args: &SetAsideArgs) -> Result<(), CliError> {
    let data_dir: PathBuf = args.data_dir.components().collect();
    let now = Timestamp(Clock::system().wall_ms()).to_string();
    let mut target = data_dir.clone().into_os_string();
    target.push(format!("-before-{}", now.replace([':', '.'], "")));
    let replacement = args.replace_with.as_deref();
    let existed = curfew_store::set_aside(&data_dir, target.as_ref(), replacement);
    console.print(&if existed.map_err(BootError::from)? {
        format!("moved {} to {}", data_dir.display(), target.display())
    } else {
        format!("{} did not exist", data_dir.display())
    })?;
    replacement.map_or(Ok(()), |replacement| {
        let (from, to) = (replacement.display(), data_dir.display());
        console.print(&format!("moved {from} to {to}"))
    })
}

fn recover_clock(
    console: &mut Console<'_>,
    args: &RecoverClockArgs,
    data_dir: &Path,
    wall_ms: u64,
    timeout: Duration,
    listen_for_interrupts: impl FnOnce() -> Result<Receiver<()>, CliError>,
) -> Result<(), CliError> {
    if !data_dir.is_dir() {
        return Err(CliError::Usage(format!(
            "{} is not a data directory; specify one with --data-dir",
            data_dir.display()
        )));
    }
    curfew_store::check_owner(data_dir).map_err(BootError::from)?;
    if wall_ms < WALL_FLOOR_MS {
        let wall_time = Timestamp(wall_ms);
        return Err(CliError::Failed(format!(
            "this machine's clock shows {wall_time}, which is before this release was built: correct the clock first"
        )));
    }
    let action = if args.accept {
        ClockAction::Accept
    } else {
        ClockAction::SetBack
    };
    if action == ClockAction::SetBack && !args.yes {
        let prompt = format!(
            "This sets cluster time back to this machine's clock, {}.\n\
             It revokes EVERY session and withdraws every signing key, so all users must log in \
             again.",
            Timestamp(wall_ms)
        );
        prompt::confirm(console, &prompt)?;
    }
    let io_error = |operation: &str, error: std::io::Error| {
        CliError::Failed(format!(
            "{operation} in {} failed: {error}",
            data_dir.display()
        ))
    };
    let interrupts = listen_for_interrupts()?;
    let mut wait_description = format!("within {} s", timeout.as_secs());
    let request = RecoverClockRequest::submit(data_dir, action, wall_ms)
        .map_err(|error| io_error("writing the request", error))?;
    for _ in 0..=timeout.as_millis() / POLL_INTERVAL.as_millis() {
        match request
            .take_response()
            .map_err(|error| io_error("reading the response", error))?
        {
            Some(Ok(message)) => return console.print(&message),
            Some(Err(reason)) => return Err(CliError::Rejected(reason)),
            None if curfew_store::is_in_use(data_dir) => {
                if wait::recv_timeout(&interrupts, POLL_INTERVAL).is_ok() {
                    wait_description = "yet".to_owned();
                    break;
                }
            }
            None => {
                console.eprint(&format!(
                    "the node has not handled the request yet: it will once it is running and its \
                     cluster has a leader, provided that happens within an hour. Check its log to \
                     see whether the request was rejected. To withdraw the request, delete {}",
                    data_dir.join(RECOVER_CLOCK_FILE).display()
                ));
                return Ok(());
            }
        }
    }
    // Cancel the request so that it can't unexpectedly revoke all sessions later.
    request
        .cancel()
        .map_err(|error| io_error("withdrawing the request", error))?;
    Err(CliError::Failed(format!(
        "the node has not responded {wait_description}, so the request is withdrawn. If the node already proposed the change, it can still take effect when the quorum is restored"
    )))
}

fn recover_quorum(console: &mut Console<'_>, args: &RecoverQuorumArgs) -> Result<(), CliError> {
    let config = args.serve.load_file_config()?;
    let plan = RecoveryPlan {
        before: args.before,
        accepts_resurrection: args.accept_resurrection,
    };
    let survivor = inspect_survivor(&config, plan)?;
    let node = survivor.node_id;
    console.print(&describe_survivor(&survivor))?;
    let mut has_running_member = false;
    if let Some(dropped) = &survivor.dropped {
        console.print(&describe_dropped_entries(
            dropped,
            survivor.last_entry.index,
        ))?;
        for (id, peer) in survivor
            .other_members
            .iter()
            .filter(|(_, peer)| is_listening(peer))
        {
            has_running_member = true;
            console.eprint(&format!(
                "warning: node {id} appears to be running at {peer}, so --yes is ignored. Do not \
                 continue if you have already recovered that node: join its cluster instead. Also \
                 do not continue if it has applied entry {}, because that would undo its \
                 revocations",
                dropped.first
            ));
        }
    }
    if has_running_member {
        prompt::confirm(console, &confirmation_prompt(node, plan)).map_err(|_| {
            CliError::Rejected(
                "no changes were made: stop the other members, or type yes".to_owned(),
            )
        })?;
    } else if !args.yes {
        prompt::confirm(console, &confirmation_prompt(node, plan))?;
    }
    let instructions = rejoin_instructions(&config);
    let (summary, old_data_dir) = boot::recover_quorum(&config, &survivor)?;
    console.print(&format!(
        "node {node} is the only member of the new cluster {}",
        summary.cluster
    ))?;
    if let Some(dropped) = &survivor.dropped {
        report_dropped_entries(console, dropped, &config);
    } else if !args.accept_resurrection {
        console.eprint("every session has been revoked: all users must log in again");
    }
    report_suspended_keys(console, &summary.suspended_keys);
    warn_about_undecryptable_data(console, &summary.encrypted, &summary.ca);
    report_paused_webhooks(console, &summary.webhooks);
    report_non_session_values(console, summary.non_session_values);
    let flags = args.serve.for_local_node()?.to_shell_args();
    console.eprint(&root_key_hint(summary.root_key, &flags));
    console.eprint(&format!(
        "the old data is in {}; move it elsewhere once the new cluster is working",
        old_data_dir.display()
    ));
    if !args.no_next_steps {
        console.eprint(&format!("{}\n{instructions}", start_instructions(&flags)));
    }
    Ok(())
}

fn is_listening(address: &str) -> bool {
    let mut addrs = address.to_socket_addrs().into_iter().flatten();
    addrs.any(|addr| TcpStream::connect_timeout(&addr, CONNECT_TIMEOUT).is_ok())
}

fn rejoin_instructions(config: &Config) -> &'static str {
    if !config.cluster.join.is_empty() && !JoinSettings::has_joined(&config.node.data_dir) {
        "then move the other nodes' data directories aside, and start those nodes with cluster.join set to this node; run `curfew cluster admit ID` for each\n\
         warning: remove cluster.peers from their settings first, or they form a second cluster"
    } else if config.cluster.peers.len() > 1 {
        "then move the other nodes' data directories aside, and start those nodes; run `curfew cluster admit ID` for each"
    } else {
        "then other machines can join after you move their data directories aside: `curfew cluster invite`"
    }
}

fn confirmation_prompt(node: NodeId, plan: RecoveryPlan) -> String {
    if let Some(index) = plan.before {
        let resurrection_warning = if plan.accepts_resurrection {
            "\nThis disk may also be missing earlier revocations. If so, those sessions become active again."
        } else {
            ""
        };
        return format!(
            "This makes node {node} the only member of a new cluster, discarding entry {index} and \
             all later ones. The sessions stay active.\n\
             Run this on ONE node only: otherwise, each node becomes a separate cluster.\n\
             Confirm that NO member has applied entry {index}. If one has, acknowledged writes are \
             lost, and revoked sessions\n\
             become active again. If the entry has failed only since an upgrade, start the earlier \
             release instead.{resurrection_warning}"
        );
    }
    let consequence = if plan.accepts_resurrection {
        "Sessions whose revocation reached only those members become active again."
    } else {
        "They may include revocations, so EVERY session is revoked: all users must log in again."
    };
    format!(
        "This makes node {node} the only member of a new cluster. Writes that reached only the \
         lost members are discarded.\n\
         {consequence}\n\
         If another member survived, first run this command there without confirming. Then \
         continue on the node\n\
         whose last entry has the higher term, or the higher index in the same term."
    )
}

fn describe_dropped_entries(dropped: &DroppedEntries, last: LogIndex) -> String {
    let first = dropped.first;
    let count = dropped.revocations.len();
    let mut lines = vec![format!(
        "dropped entries: {first} to {last}\ndropped revocations: {count}"
    )];
    for (index, text) in &dropped.revocations {
        lines.push(format!("  entry {index}: {}", render::escape_text(text)));
    }
    lines.join("\n")
}

fn report_dropped_entries(console: &mut Console<'_>, dropped: &DroppedEntries, config: &Config) {
    let first = dropped.first;
    let revocations = &dropped.revocations;
    console.eprint("the sessions stay active");
    if revocations.iter().any(|(index, _)| *index == first) {
        console.eprint(&format!(
            "warning: entry {first} is the failing entry, so do not repeat its request; select its sessions in a different way: by user instead of by ID, or vice versa"
        ));
    }
    if revocations.iter().any(|(index, _)| *index != first) {
        console.eprint(&format!(
            "after starting the node, repeat the dropped revocations that follow entry {first}"
        ));
    }
    let is_enabled = |task: &&PeriodicTask| !config.disabled_tasks().contains(**task);
    for task in dropped.tasks.iter().filter(is_enabled) {
        console.eprint(&format!(
            "a periodic task may write the entry again: before starting, add \"{}\" to node.disabled_tasks on every node",
            task.name()
        ));
    }
}

fn describe_survivor(survivor: &SurvivorReport) -> String {
    let SurvivorReport {
        node_id,
        last_entry,
        sessions,
        other_members,
        ..
    } = survivor;
    let others: Vec<String> = other_members
        .iter()
        .map(|(id, peer)| format!("node {id} ({peer})"))
        .collect();
    format!(
        "node {node_id}: last entry {} of term {}, active sessions {sessions}\nother members: {}",
        last_entry.index,
        last_entry.term,
        if others.is_empty() {
            "none".to_owned()
        } else {
            others.join(", ")
        }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::ServeArgs;

    const HANG_TIMEOUT: Duration = Duration::from_secs(120);

    const WALL_MS: u64 = 1_795_000_000_000;

    fn run(
        data_dir: &Path,
        accept: bool,
        yes: bool,
        wall_ms: u64,
        timeout: Duration,
    ) -> (Result<(), CliError>, String) {
        run_with_input(data_dir, accept, yes, wall_ms, timeout, "")
    }

    fn run_with_input(
        data_dir: &Path,
        accept: bool,
        yes: bool,
        wall_ms: u64,
        timeout: Duration,
        input: &str,
    ) -> (Result<(), CliError>, String) {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let args = RecoverClockArgs {
            accept,
            yes,
            serve: ServeArgs::default(),
        };
        let mut console = Console {
            out: &mut out,
            err: &mut err,
            input: &mut input.as_bytes(),
            is_terminal: false,
        };
        let (_signals, interrupts) = std::sync::mpsc::channel();
        let result = recover_clock(&mut console, &args, data_dir, wall_ms, timeout, || {
            Ok(interrupts)
        });
        out.extend(err);
        (result, String::from_utf8(out).unwrap())
    }

    /// Spawns a fake node that responds to one request.
    fn spawn_fake_node(
        dir: &Path,
        response: Result<String, String>,
    ) -> std::thread::JoinHandle<RecoverClockRequest> {
        let dir = dir.to_owned();
        let lock = std::fs::File::create(dir.join("LOCK")).unwrap();
        lock.lock().unwrap();
        std::thread::spawn(move || {
            let _lock = lock;
            loop {
                if let Ok(Some(request)) = RecoverClockRequest::find(&dir) {
                    request.clone().respond(&response).unwrap();
                    return request;
                }
                wait::sleep_thread(Duration::from_millis(1));
            }
        })
    }

    #[test]
    fn prints_node_response_and_fails_on_rejection() {
        let dir = tempfile::tempdir().unwrap();
        let node = spawn_fake_node(dir.path(), Ok("the wall clock is followed".to_owned()));
        let (result, output) = run(dir.path(), true, false, WALL_MS, HANG_TIMEOUT);
        result.unwrap();
        let request = node.join().unwrap();
        assert_eq!(
            (request.action, request.wall_ms, output.as_str()),
            (ClockAction::Accept, WALL_MS, "the wall clock is followed\n")
        );

        let node = spawn_fake_node(dir.path(), Err("there is nothing to repair".to_owned()));
        let (result, _) = run(dir.path(), false, true, WALL_MS, HANG_TIMEOUT);
        assert!(
            matches!(result, Err(CliError::Rejected(reason)) if reason == "there is nothing to repair")
        );
        assert_eq!(node.join().unwrap().action, ClockAction::SetBack);
    }

    #[test]
    fn setting_clock_back_requires_confirmation() {
        let dir = tempfile::tempdir().unwrap();
        for (input, expected_error) in [
            ("", "--yes"),
            ("\n", "no changes were made"),
            ("no\n", "no changes were made"),
        ] {
            let (result, output) =
                run_with_input(dir.path(), false, false, WALL_MS, Duration::ZERO, input);
            assert!(
                output.contains("EVERY session")
                    && result.unwrap_err().to_string().contains(expected_error),
                "{output}"
            );
            assert!(!dir.path().join(RECOVER_CLOCK_FILE).exists());
        }
        run_with_input(dir.path(), false, false, WALL_MS, Duration::ZERO, "yes\n")
            .0
            .unwrap();
        assert_eq!(
            RecoverClockRequest::find(dir.path())
                .unwrap()
                .unwrap()
                .action,
            ClockAction::SetBack
        );
    }

    #[test]
    fn rejects_outdated_clock_and_missing_data_dir() {
        let dir = tempfile::tempdir().unwrap();
        assert!(
            run(dir.path(), true, true, WALL_FLOOR_MS - 1, Duration::ZERO)
                .0
                .unwrap_err()
                .to_string()
                .contains("before this release")
        );
        assert!(
            run(
                &dir.path().join("missing"),
                true,
                true,
                WALL_MS,
                Duration::ZERO
            )
            .0
            .unwrap_err()
            .to_string()
            .contains("is not a data directory")
        );
        assert!(!dir.path().join(RECOVER_CLOCK_FILE).exists());
    }

    #[test]
    fn request_is_canceled_if_running_node_does_not_respond() {
        let dir = tempfile::tempdir().unwrap();
        let lock = std::fs::File::create(dir.path().join("LOCK")).unwrap();
        lock.lock().unwrap();
        let (result, _) = run(dir.path(), false, true, WALL_MS, Duration::ZERO);
        assert!(result.unwrap_err().to_string().contains("is withdrawn"));
        assert_eq!(RecoverClockRequest::find(dir.path()).unwrap(), None);
    }

    #[test]
    fn detects_running_member() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addresses = [listener.local_addr().unwrap(), test_support::free_address()];
        assert_eq!(
            addresses.map(|addr| is_listening(&addr.to_string())),
            [true, false]
        );
    }

    #[test]
    fn request_stays_pending_if_node_is_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let (result, output) = run(
            dir.path(),
            true,
            false,
            WALL_MS,
            Duration::from_secs(86_400),
        );
        result.unwrap();
        assert!(
            output.contains("the node has not handled the request yet"),
            "expected an immediate notice: {output}"
        );
        assert!(RecoverClockRequest::find(dir.path()).unwrap().is_some());
    }
}
