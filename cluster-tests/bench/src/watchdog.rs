//! Kills all of the benchmark's processes when the time limit is reached or the parent script
//! exits.

use cluster_tests::clock::{now_us, park};
use rustix::process::{Signal, getpgrp, getpid, getppid, kill_process_group};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Whether this process leads its own process group, as it does when `scripts/bench` starts it.
/// Then a signal to the group reaches every program that was started.
#[must_use]
pub fn leads_its_group() -> bool {
    getpgrp() == getpid()
}

/// Starts a thread that kills the process group, this process included, after `bound` or when the
/// parent process is gone.
pub fn watch(bound: Duration) {
    let (parent, until) = (
        getppid(),
        now_us() + u64::try_from(bound.as_micros()).expect("a bound within reason"),
    );
    std::thread::spawn(move || {
        loop {
            park(CHECK_INTERVAL);
            if now_us() > until {
                eprintln!(
                    "bench: not done within {} s, which cannot be: everything is stopped",
                    bound.as_secs()
                );
            } else if getppid() == parent {
                continue;
            }
            // Ignore an error: no process is left that could handle it.
            let _ = kill_process_group(getpgrp(), Signal::KILL);
        }
    });
}
