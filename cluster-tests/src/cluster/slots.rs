//! Limits how many clusters run at a time, across threads and test programs: two busy ones, or more
//! that mostly wait. It uses locked files.

use crate::clock::park;
use std::fs::File;
use std::time::Duration;

const SLOTS: usize = 4;
/// How many slots a cluster takes, unless its story is in [`MOSTLY_WAITING`].
const SLOTS_OF_A_BUSY_CLUSTER: usize = 2;

/// The stories that put no load on their nodes, run no browser, and measure no time. Each takes one
/// slot.
const MOSTLY_WAITING: &[&str] = &[
    "start_anywhere",
    "sessions_per_user",
    "parallel_refreshes",
    "keyed_starts",
    "retried_start_revives_nothing",
    "wiped_disk",
    "damaged_directory",
    "lost_majority",
    "disk_copies",
    "paused_node",
    "minority",
    "paused_streams",
    "far_apart",
    "ack_on_any_node",
    "first_start",
    "wrong_wall_clocks",
    "clock_steps",
    "recover_clock",
    "waiting_provider",
    "no_faults_in_a_release",
    "sync_is_real",
    "receipts_and_activity",
    "withdrawal",
];

/// The right to run a cluster. It is given back when this value is dropped, or when the process
/// ends for any reason.
#[derive(Debug)]
pub(crate) struct ClusterSlot {
    _locked: Vec<File>,
}

impl ClusterSlot {
    /// Waits until there is room for the cluster of a story.
    pub(crate) fn take(story: &str) -> Self {
        let is_waiting = MOSTLY_WAITING.iter().any(|it| story.starts_with(it));
        let wanted = if is_waiting {
            1
        } else {
            SLOTS_OF_A_BUSY_CLUSTER
        };
        let folder = crate::binary::target_dir().join("cluster-slots");
        std::fs::create_dir_all(&folder).expect("the target directory can be written");
        let open = |slot| {
            File::create(folder.join(format!("{slot}.lock")))
                .expect("the target directory can be written")
        };
        loop {
            let free = (0..SLOTS).map(open).filter(|file| file.try_lock().is_ok());
            let locked: Vec<File> = free.take(wanted).collect();
            if locked.len() == wanted {
                return Self { _locked: locked };
            }
            // Two clusters that each kept a part of their slots could wait for each other.
            drop(locked);
            park(Duration::from_millis(50));
        }
    }
}
