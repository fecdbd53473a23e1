//! `curfew recover clock` corrects cluster time. `curfew recover quorum` forms a new cluster from
//! one node, either after quorum loss or from just before a log entry that crashes every node.

use super::Console;
use super::args::{RecoverArgs, RecoverClockArgs, RecoverQuorumArgs, RecoverVerb};
use super::error::CliError;
use super::interrupt::{self, HangUp};
use super::restore::{next_start, root_key_is, tell_of_paused, tell_of_plain, warn_of_unreadable};
use super::terminal::{ask, show};
use curfew_model::command::PeriodicTask;
use curfew_model::domain::{LogIndex, NodeId, Timestamp};
use curfew_platform::clock::{Clock, WALL_FLOOR_MS, wait};
use curfew_server::boot::{
    self, BootError, ClockRequest, DroppedEntries, RECOVER_CLOCK_FILE, RecoverClockRequest,
    RecoveryPlan, Remains, examine,
};
use curfew_server::config::{Config, Joined};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::mpsc::Receiver;
use std::time::Duration;

/// How long to wait for a running node to respond before canceling the request.
const WAIT: Duration = Duration::from_secs(15);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const CONNECT_MAX: Duration = Duration::from_secs(1);

pub(super) fn run(console: &mut Console<'_>, args: RecoverArgs) -> Result<(), CliError> {
    let args = match args.verb {
        RecoverVerb::Clock(args) => args,
        RecoverVerb::Quorum(args) => return recover_quorum(console, &args),
    };
    let config = args.serve.load_local()?;
    recover_clock(
        console,
        &args,
        &config.node.data_dir,
        Clock::system().wall_ms(),
        WAIT,
        || interrupt::listen("the command was interrupted", HangUp::Interrupts),
    )
}

fn recover_clock(
    console: &mut Console<'_>,
    args: &RecoverClockArgs,
    data_dir: &Path,
    wall_ms: u64,
    wait: Duration,
    listen: impl FnOnce() -> Result<Receiver<()>, CliError>,
) -> Result<(), CliError> {
    if !data_dir.is_dir() {
        return Err(CliError::Usage(format!(
            "{} is not a data directory; specify one with --data-dir",
            data_dir.display()
        )));
    }
    curfew_store::check_owner(data_dir).map_err(BootError::from)?;
    if wall_ms < WALL_FLOOR_MS {
        let wall = Timestamp(wall_ms);
        return Err(CliError::Failed(format!(
            "this machine's clock shows {wall}, which is before this release was built: correct the clock first"
        )));
    }
    let wanted = if args.accept {
        ClockRequest::Accept
    } else {
        ClockRequest::SetBack
    };
    if wanted == ClockRequest::SetBack && !args.yes {
        let what = format!(
            "This sets cluster time back to this machine's clock, {}.\n\
             It revokes EVERY session and withdraws every signing key, so all users must log in \
             again.",
            Timestamp(wall_ms)
        );
        ask::confirm(console, &what)?;
    }
    let fail = |what: &str, error: std::io::Error| {
        CliError::Failed(format!("{what} in {} failed: {error}", data_dir.display()))
    };
    let interrupts = listen()?;
    let mut waited = format!("within {} s", wait.as_secs());
    let request = RecoverClockRequest::leave(data_dir, wanted, wall_ms)
        .map_err(|error| fail("writing the request", error))?;
    for _ in 0..=wait.as_millis() / CHECK_INTERVAL.as_millis() {
        match request
            .take_answer()
            .map_err(|error| fail("reading the response", error))?
        {
            Some(Ok(done)) => return console.print(&done),
            Some(Err(why)) => return Err(CliError::Refused(why)),
            None if curfew_store::is_in_use(data_dir) => {
                if wait::receive(&interrupts, CHECK_INTERVAL).is_ok() {
                    waited = "yet".to_owned();
                    break;
                }
            }
            None => {
                console.note(&format!(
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
        .withdraw()
        .map_err(|error| fail("withdrawing the request", error))?;
    Err(CliError::Failed(format!(
        "the node has not responded {waited}, so the request is withdrawn. If the node already proposed the change, it can still take effect when the quorum is restored"
    )))
}

fn recover_quorum(console: &mut Console<'_>, args: &RecoverQuorumArgs) -> Result<(), CliError> {
    let config = args.serve.load_local()?;
    let plan = RecoveryPlan {
        before: args.before,
        accepts_resurrection: args.accept_resurrection,
    };
    let remains = examine(&config, plan)?;
    let node = remains.node_id;
    console.print(&describe(&remains))?;
    let mut has_running_member = false;
    if let Some(dropped) = &remains.dropped {
        console.print(&describe_dropped(dropped, remains.last.index))?;
        for (id, peer) in remains.others.iter().filter(|(_, peer)| is_listening(peer)) {
            has_running_member = true;
            console.note(&format!(
                "warning: node {id} appears to be running at {peer}, so --yes is ignored. Do not \
                 continue if you have already recovered that node: join its cluster instead. Also \
                 do not continue if it has applied entry {}, because that would undo its \
                 revocations",
                dropped.first
            ));
        }
    }
    if has_running_member {
        ask::confirm(console, &question(node, plan)).map_err(|_| {
            CliError::Refused(
                "no changes were made: stop the other members, or type yes".to_owned(),
            )
        })?;
    } else if !args.yes {
        ask::confirm(console, &question(node, plan))?;
    }
    let how_others_join = how_others_join(&config);
    let (restored, old) = boot::recover_quorum(&config, &remains)?;
    console.print(&format!(
        "node {node} is the only member of the new cluster {}",
        restored.cluster
    ))?;
    if let Some(dropped) = &remains.dropped {
        tell_of_dropped(console, dropped, &config);
    } else if !args.accept_resurrection {
        console.note("every session has been revoked: all users must log in again");
    }
    warn_of_unreadable(console, &restored.encrypted, &restored.ca);
    tell_of_paused(console, &restored.webhooks);
    tell_of_plain(console, restored.plain_values);
    let flags = args.serve.of_local_node()?.typed();
    console.note(&root_key_is(restored.root_key, &flags));
    console.note(&format!(
        "the old data is in {}; move it elsewhere once the new cluster is working\n{}\n{}",
        old.display(),
        next_start(&flags),
        how_others_join
    ));
    Ok(())
}

fn is_listening(address: &str) -> bool {
    let mut found = address.to_socket_addrs().into_iter().flatten();
    found.any(|it| TcpStream::connect_timeout(&it, CONNECT_MAX).is_ok())
}

fn how_others_join(config: &Config) -> &'static str {
    if !config.cluster.join.is_empty() && !Joined::is_in(&config.node.data_dir) {
        "then move the other nodes' data directories aside, and start those nodes with cluster.join set to this node; run `curfew cluster admit ID` for each\n\
         warning: remove cluster.peers from their settings first, or they form a second cluster"
    } else if config.cluster.peers.len() > 1 {
        "then move the other nodes' data directories aside, and start those nodes; run `curfew cluster admit ID` for each"
    } else {
        "then other machines can join after you move their data directories aside: `curfew cluster invite`"
    }
}

fn question(node: NodeId, plan: RecoveryPlan) -> String {
    if let Some(index) = plan.before {
        let unchecked = match plan.accepts_resurrection {
            true => {
                "\nThis disk may also be missing earlier revocations. If so, those sessions become active again."
            }
            false => "",
        };
        return format!(
            "This makes node {node} the only member of a new cluster, discarding entry {index} and \
             all later ones. The sessions stay active.\n\
             Run this on ONE node only: otherwise, each node becomes a separate cluster.\n\
             Confirm that NO member has applied entry {index}. If one has, acknowledged writes are \
             lost, and revoked sessions\n\
             become active again. If the entry has failed only since an upgrade, start the earlier \
             release instead.{unchecked}"
        );
    }
    let ends = if plan.accepts_resurrection {
        "Sessions whose revocation reached only those members become active again."
    } else {
        "They may include revocations, so EVERY session is revoked: all users must log in again."
    };
    format!(
        "This makes node {node} the only member of a new cluster. Writes that reached only the \
         lost members are discarded.\n\
         {ends}\n\
         If another member survived, first run this command there without confirming. Then \
         continue on the node\n\
         whose last entry has the higher term, or the higher index in the same term."
    )
}

fn describe_dropped(dropped: &DroppedEntries, last: LogIndex) -> String {
    let (first, count) = (dropped.first, dropped.revocations.len());
    let mut lines = vec![format!(
        "dropped entries: {first} to {last}\ndropped revocations: {count}"
    )];
    for (index, text) in &dropped.revocations {
        lines.push(format!("  entry {index}: {}", show::clean(text)));
    }
    lines.join("\n")
}

fn tell_of_dropped(console: &mut Console<'_>, dropped: &DroppedEntries, config: &Config) {
    let (first, revocations) = (dropped.first, &dropped.revocations);
    console.note("the sessions stay active");
    if revocations.iter().any(|(index, _)| *index == first) {
        console.note(&format!(
            "warning: entry {first} is the failing entry, so do not repeat its request; select its sessions in a different way: by user instead of by ID, or vice versa"
        ));
    }
    if revocations.iter().any(|(index, _)| *index != first) {
        console.note(&format!(
            "after starting the node, repeat the dropped revocations that follow entry {first}"
        ));
    }
    let is_on = |task: &&PeriodicTask| !config.disabled_tasks().contains(**task);
    for task in dropped.tasks.iter().filter(is_on) {
        console.note(&format!(
            "a periodic task may write the entry again: before starting, add \"{}\" to node.disabled_tasks on every node",
            task.name()
        ));
    }
}

fn describe(remains: &Remains) -> String {
    let Remains {
        node_id,
        last,
        sessions,
        others,
        ..
    } = remains;
    let others: Vec<String> = others
        .iter()
        .map(|(id, peer)| format!("node {id} ({peer})"))
        .collect();
    format!(
        "node {node_id}: last entry {} of term {}, active sessions {sessions}\nother members: {}",
        last.index,
        last.term,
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

    const WALL: u64 = 1_795_000_000_000;

    fn run(
        data_dir: &Path,
        accept: bool,
        yes: bool,
        wall_ms: u64,
        wait: Duration,
    ) -> (Result<(), CliError>, String) {
        run_answered(data_dir, accept, yes, wall_ms, wait, "")
    }

    fn run_answered(
        data_dir: &Path,
        accept: bool,
        yes: bool,
        wall_ms: u64,
        wait: Duration,
        answer: &str,
    ) -> (Result<(), CliError>, String) {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let args = RecoverClockArgs {
            accept,
            yes,
            serve: ServeArgs::default(),
        };
        let mut console = Console {
            out: &mut out,
            err: &mut err,
            input: &mut answer.as_bytes(),
            is_terminal: false,
        };
        let (_signals, interrupts) = std::sync::mpsc::channel();
        let done = recover_clock(&mut console, &args, data_dir, wall_ms, wait, || {
            Ok(interrupts)
        });
        out.extend(err);
        (done, String::from_utf8(out).unwrap())
    }

    /// Spawns a fake node that responds to one request.
    fn node(
        dir: &Path,
        answer: Result<String, String>,
    ) -> std::thread::JoinHandle<RecoverClockRequest> {
        let dir = dir.to_owned();
        let lock = std::fs::File::create(dir.join("LOCK")).unwrap();
        lock.lock().unwrap();
        std::thread::spawn(move || {
            let _lock = lock;
            loop {
                if let Ok(Some(request)) = RecoverClockRequest::find(&dir) {
                    request.clone().answer(&answer).unwrap();
                    return request;
                }
                wait::sleep_thread(Duration::from_millis(1));
            }
        })
    }

    #[test]
    fn answer_is_printed_and_refusal_fails() {
        let dir = tempfile::tempdir().unwrap();
        let node_says = node(dir.path(), Ok("the wall clock is followed".to_owned()));
        let (done, said) = run(dir.path(), true, false, WALL, HANG_TIMEOUT);
        done.unwrap();
        let left = node_says.join().unwrap();
        assert_eq!(
            (left.wanted, left.wall_ms, said.as_str()),
            (ClockRequest::Accept, WALL, "the wall clock is followed\n")
        );

        let node_says = node(dir.path(), Err("there is nothing to repair".to_owned()));
        let (done, _) = run(dir.path(), false, true, WALL, HANG_TIMEOUT);
        assert!(matches!(done, Err(CliError::Refused(why)) if why == "there is nothing to repair"));
        assert_eq!(node_says.join().unwrap().wanted, ClockRequest::SetBack);
    }

    #[test]
    fn ending_every_session_needs_a_yes() {
        let dir = tempfile::tempdir().unwrap();
        for (answer, why) in [
            ("", "--yes"),
            ("\n", "no changes were made"),
            ("no\n", "no changes were made"),
        ] {
            let (done, said) = run_answered(dir.path(), false, false, WALL, Duration::ZERO, answer);
            assert!(
                said.contains("EVERY session") && done.unwrap_err().to_string().contains(why),
                "{said}"
            );
            assert!(!dir.path().join(RECOVER_CLOCK_FILE).exists());
        }
        run_answered(dir.path(), false, false, WALL, Duration::ZERO, "yes\n")
            .0
            .unwrap();
        assert_eq!(
            RecoverClockRequest::find(dir.path())
                .unwrap()
                .unwrap()
                .wanted,
            ClockRequest::SetBack
        );
    }

    #[test]
    fn old_clock_and_wrong_directory_are_refused() {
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
                WALL,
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
    fn request_that_a_running_node_leaves_is_withdrawn() {
        let dir = tempfile::tempdir().unwrap();
        let lock = std::fs::File::create(dir.path().join("LOCK")).unwrap();
        lock.lock().unwrap();
        let (done, _) = run(dir.path(), false, true, WALL, Duration::ZERO);
        assert!(done.unwrap_err().to_string().contains("is withdrawn"));
        assert_eq!(RecoverClockRequest::find(dir.path()).unwrap(), None);
    }

    #[test]
    fn running_member_is_noticed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addresses = [listener.local_addr().unwrap(), test_support::free_address()];
        assert_eq!(
            addresses.map(|it| is_listening(&it.to_string())),
            [true, false]
        );
    }

    #[test]
    fn stopped_node_takes_the_request_up_later() {
        let dir = tempfile::tempdir().unwrap();
        let (done, said) = run(dir.path(), true, false, WALL, Duration::from_secs(86_400));
        done.unwrap();
        assert!(
            said.contains("the node has not handled the request yet"),
            "it is said at once: {said}"
        );
        assert!(RecoverClockRequest::find(dir.path()).unwrap().is_some());
    }
}
