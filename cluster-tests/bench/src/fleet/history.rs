//! Tracks verifier events. Timestamps come from the monotonic clock, which all processes share.

use curfew_verifier::Fact;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Kill {
    pub(crate) url: String,
    pub(crate) at_us: u64,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Census {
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
    following: Option<Arc<str>>,
    is_fresh: bool,
    last_stale_us: Option<u64>,
}

impl Census {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            ready: self.ready + other.ready,
            went_stale: self.went_stale + other.went_stale,
            last_moved_us: self.last_moved_us.max(other.last_moved_us),
        }
    }
}

impl History {
    pub(super) fn record(&mut self, fact: &Fact, now_us: u64) {
        match fact {
            Fact::Connected { node } => {
                self.streams.push((now_us, node.clone()));
                self.following = Some(node.clone());
            }
            Fact::Lost { .. } => self.following = None,
            Fact::Fresh => self.is_fresh = true,
            Fact::Stale => (self.is_fresh, self.last_stale_us) = (false, Some(now_us)),
            _ => {}
        }
    }

    pub(super) fn census(&self, kill: Option<&Kill>) -> Census {
        let is_alive = |node: &str| kill.is_none_or(|kill| kill.url != node);
        let went_stale = kill.is_some_and(|kill| self.last_stale_us >= Some(kill.at_us));
        Census {
            ready: u64::from(self.is_fresh && self.following.as_deref().is_some_and(is_alive)),
            went_stale: u64::from(went_stale),
            last_moved_us: kill.and_then(|kill| self.moved_us(kill)),
        }
    }

    fn moved_us(&self, kill: &Kill) -> Option<u64> {
        let last_there = self.streams.iter().rposition(|it| *it.1 == kill.url)?;
        let (moved_us, _) = self.streams.get(last_there + 1)?;
        (*moved_us >= kill.at_us).then_some(*moved_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replays one event per microsecond, starting at 1. Node `a` is killed at 4.
    fn census(facts: &[Fact]) -> (u64, u64, Option<u64>) {
        let mut history = History::default();
        (1..).zip(facts).for_each(|(at, it)| history.record(it, at));
        let census = history.census(Some(&Kill {
            url: "a".to_owned(),
            at_us: 4,
        }));
        (census.ready, census.went_stale, census.last_moved_us)
    }

    #[test]
    fn only_events_after_the_kill_count() {
        use Fact::{Fresh, Stale};
        let at = |node: &str| Fact::Connected { node: node.into() };
        assert_eq!(census(&[at("a"), Fresh]), (0, 0, None));
        assert_eq!(census(&[at("a"), Stale, at("b"), Fresh]), (1, 0, None));
        assert_eq!(
            census(&[Stale, at("a"), Fresh, Stale, at("b"), Fresh, at("c")]),
            (1, 1, Some(5))
        );
    }
}
