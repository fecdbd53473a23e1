//! Detects cluster rollbacks by checking whether a previously seen state is part of the current
//! history.
//!
//! A *timeline* is a run of log entries with a random ID. Each process starts one before proposing
//! anything as the leader. If disks are rolled back, reused log indexes thus get a new timeline ID.
//!
//! If memory is rolled back too, the ID may stay the same. The archive writer therefore commits
//! `ConfirmArchive` before each upload, and only if its history contains the archive. A rolled-back
//! cluster can't do so, so its last confirmation stays behind the archive's. Changes that were
//! archived without a quorum have no confirmation, and differ only in their timestamps.
//!
//! `backup/src/tasks/history.rs` runs the check against the archive.

use crate::State;
use crate::rows::{ClusterMetadata, ClusterTime};
use curfew_model::command::Outcome;
use curfew_model::domain::{HistoryPoint, HistoryTime, LogIndex};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

const TIMELINES_MAX: usize = 1_024;
/// The number of recent timestamps to retain. They are at least a millisecond apart, so this covers
/// more than a minute.
const RECENT_TIMES_MAX: usize = 65_536;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Timeline {
    id: u64,
    first_index: LogIndex,
    /// The time of the previous timeline's last command. Indexes alone cannot show where that
    /// timeline ended, because empty entries may reuse the indexes of commands lost in a rollback.
    previous_end: HistoryTime,
}

/// Recent changes of cluster time, each with its log index, oldest first. Not replicated.
pub(crate) type RecentTimes = VecDeque<(LogIndex, HistoryTime)>;

impl State {
    pub fn history_point(&self) -> HistoryPoint {
        let time = self.tables.time.singleton();
        HistoryPoint {
            index: self.last_applied,
            timeline: self.timelines().last().map(|timeline| timeline.id),
            time: Some(self.history_time()),
            confirmed_index: time.and_then(|time| time.confirmed_index),
        }
    }

    /// Returns whether `point` is this state or an earlier one. A point that predates all retained
    /// timelines is assumed to belong to one that was dropped.
    pub fn history_contains(&self, point: HistoryPoint) -> bool {
        let timelines = self.timelines();
        let started = timelines.partition_point(|timeline| timeline.first_index <= point.index);
        let (earlier, later) = timelines.split_at(started);
        let is_same_timeline = later.len() == TIMELINES_MAX
            || earlier.last().map(|timeline| timeline.id) == point.timeline;
        let end = later
            .first()
            .map_or(self.history_time(), |next| next.previous_end);
        let times = self.recent_time_at(point.index).zip(point.time);
        point.index <= self.last_applied
            && is_same_timeline
            && point.confirmed_index <= self.history_point().confirmed_index
            && point.time <= Some(end)
            && times.is_none_or(|(local, other)| local == other)
    }

    pub(crate) fn begin_timeline(&mut self, id: u64) -> Outcome {
        if let Some(cluster) = self.cluster()
            && self.history_point().timeline != Some(id)
        {
            let mut cluster = ClusterMetadata::clone(cluster);
            if cluster.timelines.len() == TIMELINES_MAX {
                cluster.timelines.remove(0);
            }
            cluster.timelines.push(Timeline {
                id,
                first_index: self.last_applied,
                previous_end: self.history_time(),
            });
            self.tables.cluster.put(cluster, &mut self.ledger);
        }
        Outcome::Done
    }

    pub(crate) fn confirm_archive(&mut self) -> Outcome {
        if let Some(time) = self.tables.time.singleton() {
            let mut time = ClusterTime::clone(time);
            time.confirmed_index = Some(self.last_applied);
            self.tables.time.put(time, &mut self.ledger);
        }
        Outcome::Done
    }

    pub(crate) fn record_recent_time(&mut self, time: HistoryTime) {
        if self
            .recent_times
            .back()
            .is_none_or(|(_, last)| *last != time)
        {
            if self.recent_times.len() == RECENT_TIMES_MAX {
                self.recent_times.pop_front();
            }
            self.recent_times.push_back((self.last_applied, time));
        }
    }

    pub(crate) fn history_time(&self) -> HistoryTime {
        (self.clock_recoveries(), self.last_applied_at())
    }

    fn recent_time_at(&self, index: LogIndex) -> Option<HistoryTime> {
        let count = self
            .recent_times
            .partition_point(|(from, _)| *from <= index);
        Some(self.recent_times[count.checked_sub(1)?].1)
    }

    fn timelines(&self) -> &[Timeline] {
        self.cluster().map_or(&[], |cluster| &cluster.timelines)
    }
}
