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
    "t10", "t11", "t12", "t13", "t14", "t15", "t20", "t23", "t32", "t33", "t34", "t36", "t40",
    "t41", "t42", "t43", "t48", "t50", "t52", "t60", "t64", "t70", "t71", "t75w", "t80", "t81",
    "t88", "t91",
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
