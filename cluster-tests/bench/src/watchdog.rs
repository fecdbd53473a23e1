//! Kills all of the benchmark's processes when the time limit is reached or the parent script
//! exits.

use cluster_tests::clock::{now_us, park};
use rustix::process::{Signal, getpgrp, getpid, getppid, kill_process_group};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// `scripts/bench` makes this process a group leader, so that one signal reaches all of its
/// children.
#[must_use]
pub fn leads_its_group() -> bool {
    getpgrp() == getpid()
}

/// Spawns a thread that kills the entire process group after `timeout` or when the parent exits.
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
            // Nothing more can be done if this fails.
            let _ = kill_process_group(getpgrp(), Signal::KILL);
        }
    });
}
