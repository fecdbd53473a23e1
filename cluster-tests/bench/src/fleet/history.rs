//! Tracks verifier events. Timestamps come from the monotonic clock, which all processes share.

use curfew_verifier::Fact;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KillEvent {
    pub(crate) url: String,
    pub(crate) at_us: u64,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FleetStatus {
    /// Verifiers that are fresh and connected to a live node.
    pub(crate) ready: u64,
    /// Verifiers that became stale after the kill.
    pub(crate) went_stale: u64,
    /// The time by which all of the killed node's verifiers had failed over.
    pub(crate) last_moved_us: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// The time and node of each connection.
    streams: Vec<(u64, Arc<str>)>,
    current_node: Option<Arc<str>>,
    is_fresh: bool,
    last_stale_us: Option<u64>,
}

impl FleetStatus {
    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            ready: self.ready + other.ready,
            went_stale: self.went_stale + other.went_stale,
            last_moved_us: self.last_moved_us.max(other.last_moved_us),
        }
    }
}

impl History {
    pub(super) fn record(&mut self, event: &Fact, now_us: u64) {
        match event {
            Fact::Connected { node } => {
                self.streams.push((now_us, node.clone()));
                self.current_node = Some(node.clone());
            }
            Fact::Lost { .. } => self.current_node = None,
            Fact::Fresh => self.is_fresh = true,
            Fact::Stale => {
                self.is_fresh = false;
                self.last_stale_us = Some(now_us);
            }
            _ => {}
        }
    }

    pub(super) fn status(&self, kill: Option<&KillEvent>) -> FleetStatus {
        let is_alive = |node: &str| kill.is_none_or(|kill| kill.url != node);
        let went_stale = kill.is_some_and(|kill| self.last_stale_us >= Some(kill.at_us));
        FleetStatus {
            ready: u64::from(self.is_fresh && self.current_node.as_deref().is_some_and(is_alive)),
            went_stale: u64::from(went_stale),
            last_moved_us: kill.and_then(|kill| self.failover_time_us(kill)),
        }
    }

    fn failover_time_us(&self, kill: &KillEvent) -> Option<u64> {
        let last_index = self
            .streams
            .iter()
            .rposition(|stream| *stream.1 == kill.url)?;
        let (moved_us, _) = self.streams.get(last_index + 1)?;
        (*moved_us >= kill.at_us).then_some(*moved_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replays one event per microsecond, starting at 1. Node `a` is killed at 4.
    fn replay(events: &[Fact]) -> (u64, u64, Option<u64>) {
        let mut history = History::default();
        (1..)
            .zip(events)
            .for_each(|(time_us, event)| history.record(event, time_us));
        let status = history.status(Some(&KillEvent {
            url: "a".to_owned(),
            at_us: 4,
        }));
        (status.ready, status.went_stale, status.last_moved_us)
    }

    #[test]
    fn events_before_the_kill_are_ignored() {
        use Fact::{Fresh, Stale};
        let connected = |node: &str| Fact::Connected { node: node.into() };
        assert_eq!(replay(&[connected("a"), Fresh]), (0, 0, None));
        assert_eq!(
            replay(&[connected("a"), Stale, connected("b"), Fresh]),
            (1, 0, None)
        );
        assert_eq!(
            replay(&[
                Stale,
                connected("a"),
                Fresh,
                Stale,
                connected("b"),
                Fresh,
                connected("c")
            ]),
            (1, 1, Some(5))
        );
    }
}
