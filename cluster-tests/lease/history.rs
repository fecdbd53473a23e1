//! The ground truth, in true time: the cluster's log, and the deadline by which each revocation
//! must be known everywhere.

use crate::clocks::TrueTime;
use curfew_model::domain::{ActivePolicy, LogIndex, NodeId, Policy, Timestamp};
use std::collections::BTreeSet;

pub(crate) struct CommittedEntry {
    pub(crate) committed_at: TrueTime,
    pub(crate) effect: EntryEffect,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EntryEffect {
    /// Revokes the session whose ID is this entry's index.
    Revocation {
        acknowledged_at: Option<TrueTime>,
        confirmed_at: Option<TrueTime>,
        bound_us: TrueTime,
    },
    /// Sets the policy's `max_staleness_ms` from this entry on.
    Policy(u64),
    /// Removes the node from the cluster.
    Removal(usize),
}

/// The committed log. Every node starts with the first entry, at index 1.
pub(crate) struct History(Vec<CommittedEntry>);

impl History {
    pub(crate) fn new(now: TrueTime, max_staleness_ms: u64) -> Self {
        Self(vec![CommittedEntry {
            committed_at: now,
            effect: EntryEffect::Policy(max_staleness_ms),
        }])
    }

    pub(crate) fn last_index(&self) -> LogIndex {
        self.0.len() as LogIndex
    }

    pub(crate) fn effect(&self, index: LogIndex) -> EntryEffect {
        self.0[index as usize - 1].effect
    }

    /// Commits a revocation. Its bound is the largest `max_staleness`, current or earlier, under
    /// which a lease may still be valid.
    pub(crate) fn revoke(&mut self, now: TrueTime) -> LogIndex {
        let bound_us = self.bound_us(now);
        self.commit(
            now,
            EntryEffect::Revocation {
                acknowledged_at: None,
                confirmed_at: None,
                bound_us,
            },
        )
    }

    pub(crate) fn commit(&mut self, now: TrueTime, effect: EntryEffect) -> LogIndex {
        self.0.push(CommittedEntry {
            committed_at: now,
            effect,
        });
        self.last_index()
    }

    fn bound_us(&self, now: TrueTime) -> TrueTime {
        let mut policies = self.0.iter().filter_map(|entry| {
            if let EntryEffect::Policy(ms) = entry.effect {
                Some((entry.committed_at, ms * 1000))
            } else {
                None
            }
        });
        let mut current = policies.next().expect("the first entry is a policy").1;
        let mut largest = 0;
        for (replaced_at, next) in policies {
            largest = if now <= replaced_at + current {
                current.max(largest)
            } else {
                largest
            };
            current = next;
        }
        largest.max(current)
    }

    /// Returns the bound in effect at log index `applied`.
    pub(crate) fn max_staleness_ms(&self, applied: LogIndex) -> u64 {
        let entries = self.0[..applied as usize].iter().rev();
        entries
            .filter_map(|entry| {
                if let EntryEffect::Policy(ms) = entry.effect {
                    Some(ms)
                } else {
                    None
                }
            })
            .next()
            .expect("the first entry is a policy")
    }

    pub(crate) fn acknowledge(&mut self, index: LogIndex, now: TrueTime) {
        if let EntryEffect::Revocation {
            acknowledged_at, ..
        } = &mut self.0[index as usize - 1].effect
        {
            *acknowledged_at = Some(now);
        }
    }

    /// Records a confirmation, after which no node or verifier may accept the session.
    pub(crate) fn confirm(&mut self, index: LogIndex, now: TrueTime) {
        if let EntryEffect::Revocation { confirmed_at, .. } = &mut self.0[index as usize - 1].effect
        {
            *confirmed_at = Some(now);
        }
    }

    /// Returns the stored policy at log index `applied`, treating true time as cluster time.
    pub(crate) fn active_policy(&self, applied: LogIndex) -> ActivePolicy {
        let policy = |ms| Policy {
            max_staleness_ms: ms,
            ..Policy::default()
        };
        let mut policies = self.0[..applied as usize].iter().filter_map(|entry| {
            if let EntryEffect::Policy(ms) = entry.effect {
                Some((entry.committed_at, ms))
            } else {
                None
            }
        });
        let first = policies.next().expect("the first entry is a policy");
        policies.fold(
            ActivePolicy::initial(policy(first.1), to_timestamp(first.0)),
            |active, (at, ms)| active.next_version(policy(ms), to_timestamp(at), 300),
        )
    }

    /// Returns the members at log index `applied`.
    pub(crate) fn members(&self, applied: LogIndex, initial_count: usize) -> BTreeSet<NodeId> {
        let mut members: BTreeSet<NodeId> = (0..initial_count as NodeId).collect();
        for entry in &self.0[..applied as usize] {
            if let EntryEffect::Removal(node) = entry.effect {
                members.remove(&(node as NodeId));
            }
        }
        members
    }

    /// Describes the violation, if any, of accepting the session revoked at `index` in a request
    /// started at `started_at`.
    pub(crate) fn violation_if_accepted(
        &self,
        index: LogIndex,
        started_at: TrueTime,
    ) -> Option<String> {
        let EntryEffect::Revocation {
            acknowledged_at,
            confirmed_at,
            bound_us,
        } = self.effect(index)
        else {
            return None;
        };
        if let Some(at) = confirmed_at.filter(|at| started_at > *at) {
            return Some(format!("{} us after its confirmation", started_at - at));
        }
        let at = acknowledged_at.filter(|at| started_at > *at + bound_us)?;
        Some(format!(
            "{} us after its acknowledgement, where the bound is {bound_us}",
            started_at - at
        ))
    }

    /// Returns the revocations after index `after`, newest first.
    pub(crate) fn revocations_after(&self, after: LogIndex) -> impl Iterator<Item = LogIndex> + '_ {
        (after + 1..=self.last_index())
            .rev()
            .filter(|index| self.is_revocation(*index))
    }

    pub(crate) fn is_revocation(&self, index: LogIndex) -> bool {
        matches!(self.effect(index), EntryEffect::Revocation { .. })
    }
}

pub(crate) fn to_timestamp(now: TrueTime) -> Timestamp {
    Timestamp(now / 1000)
}
