//! Kills all of the benchmark's processes when the time limit is reached or the parent script
//! exits.

use cluster_tests::clock::{now_us, sleep};
use rustix::process::{Signal, getpgrp, getpid, getppid, kill_process_group};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// `scripts/bench` makes this process a group leader, so that one signal reaches all of its
/// children.
pub fn is_process_group_leader() -> bool {
    getpgrp() == getpid()
}

/// Spawns a thread that kills the entire process group after `timeout` or when the parent exits.
pub fn spawn(timeout: Duration) {
    let parent = getppid();
    let deadline_us =
        now_us() + u64::try_from(timeout.as_micros()).expect("the timeout fits in a u64");
    std::thread::spawn(move || {
        loop {
            sleep(CHECK_INTERVAL);
            if now_us() > deadline_us {
                eprintln!(
                    "bench: not done within {} s, which cannot be: everything is stopped",
                    timeout.as_secs()
                );
            } else if getppid() == parent {
                continue;
            }
            // Nothing more can be done if this fails.
            let _ = kill_process_group(getpgrp(), Signal::KILL);
        }
    });
}
