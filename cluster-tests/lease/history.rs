//! The ground truth, in true time: the cluster's log, and the deadline by which each revocation
//! must be known everywhere.

use crate::machine::TrueTime;
use curfew_model::domain::{LogIndex, NodeId, Policy, PolicyInForce, Timestamp};
use std::collections::BTreeSet;

/// One committed entry.
pub(crate) struct CommittedEntry {
    pub(crate) committed: TrueTime,
    pub(crate) what: EntryEffect,
}

/// What an entry does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EntryEffect {
    /// Ends the session whose id is the index of this entry.
    Revocation {
        acknowledged: Option<TrueTime>,
        confirmed: Option<TrueTime>,
        bound_us: TrueTime,
    },
    /// Sets the policy's `max_staleness_ms` from this entry on.
    Policy(u64),
    /// Removes the node from the cluster.
    Removal(usize),
}

/// The committed log. The first entry has index 1, and every node has it from the beginning.
pub(crate) struct History(Vec<CommittedEntry>);

impl History {
    pub(crate) fn new(now: TrueTime, max_staleness_ms: u64) -> Self {
        Self(vec![CommittedEntry {
            committed: now,
            what: EntryEffect::Policy(max_staleness_ms),
        }])
    }

    pub(crate) fn last(&self) -> LogIndex {
        self.0.len() as LogIndex
    }

    pub(crate) fn what(&self, index: LogIndex) -> EntryEffect {
        self.0[index as usize - 1].what
    }

    /// Commits a revocation. Its bound is the largest `max_staleness` on which a node may still
    /// rely. That is the current value, or an earlier one. An earlier value counts while a lease
    /// under it may still be valid.
    pub(crate) fn revoke(&mut self, now: TrueTime) -> LogIndex {
        let bound_us = self.bound_us(now);
        self.commit(
            now,
            EntryEffect::Revocation {
                acknowledged: None,
                confirmed: None,
                bound_us,
            },
        )
    }

    pub(crate) fn commit(&mut self, now: TrueTime, what: EntryEffect) -> LogIndex {
        self.0.push(CommittedEntry {
            committed: now,
            what,
        });
        self.last()
    }

    fn bound_us(&self, now: TrueTime) -> TrueTime {
        let mut policies = self.0.iter().filter_map(|it| {
            if let EntryEffect::Policy(ms) = it.what {
                Some((it.committed, ms * 1000))
            } else {
                None
            }
        });
        let mut present = policies.next().expect("the first entry is a policy").1;
        let mut widest = 0;
        for (replaced, next) in policies {
            widest = if now <= replaced + present {
                present.max(widest)
            } else {
                widest
            };
            present = next;
        }
        widest.max(present)
    }

    /// The `max_staleness_ms` that a node knows when it has applied the log up to `applied`.
    pub(crate) fn policy_ms(&self, applied: LogIndex) -> u64 {
        let upto = self.0[..applied as usize].iter().rev();
        upto.filter_map(|it| {
            if let EntryEffect::Policy(ms) = it.what {
                Some(ms)
            } else {
                None
            }
        })
        .next()
        .expect("the first entry is a policy")
    }

    pub(crate) fn acknowledge(&mut self, index: LogIndex, now: TrueTime) {
        if let EntryEffect::Revocation { acknowledged, .. } = &mut self.0[index as usize - 1].what {
            *acknowledged = Some(now);
        }
    }

    /// Notes that a node has confirmed the revocation: no node and no verifier accepts the session
    /// any more.
    pub(crate) fn confirm(&mut self, index: LogIndex, now: TrueTime) {
        if let EntryEffect::Revocation { confirmed, .. } = &mut self.0[index as usize - 1].what {
            *confirmed = Some(now);
        }
    }

    /// The policy's row in the state of a node that has applied the log up to `applied`. Cluster
    /// time is true time here.
    pub(crate) fn policy_row(&self, applied: LogIndex) -> PolicyInForce {
        let policy = |ms| Policy {
            max_staleness_ms: ms,
            ..Policy::default()
        };
        let mut policies = self.0[..applied as usize].iter().filter_map(|it| {
            if let EntryEffect::Policy(ms) = it.what {
                Some((it.committed, ms))
            } else {
                None
            }
        });
        let first = policies.next().expect("the first entry is a policy");
        policies.fold(
            PolicyInForce::first(policy(first.1), moment(first.0)),
            |row, (at, ms)| row.replaced_by(policy(ms), moment(at), 300),
        )
    }

    /// The members after the log was applied up to `applied`. At first there were `nodes` members.
    pub(crate) fn members(&self, applied: LogIndex, nodes: usize) -> BTreeSet<NodeId> {
        let mut members: BTreeSet<NodeId> = (0..nodes as NodeId).collect();
        for entry in &self.0[..applied as usize] {
            if let EntryEffect::Removal(node) = entry.what {
                members.remove(&(node as NodeId));
            }
        }
        members
    }

    /// The reason why a request that began at `began` must not accept the session that this entry
    /// has ended. `None` if it may accept it.
    pub(crate) fn forbids(&self, index: LogIndex, began: TrueTime) -> Option<String> {
        let EntryEffect::Revocation {
            acknowledged,
            confirmed,
            bound_us,
        } = self.what(index)
        else {
            return None;
        };
        if let Some(at) = confirmed.filter(|at| began > *at) {
            return Some(format!("{} us after its confirmation", began - at));
        }
        let at = acknowledged.filter(|at| began > *at + bound_us)?;
        Some(format!(
            "{} us after its acknowledgement, where the bound is {bound_us}",
            began - at
        ))
    }

    /// The revocations above `known`, newest first.
    pub(crate) fn revocations(&self, known: LogIndex) -> impl Iterator<Item = LogIndex> + '_ {
        (known + 1..=self.last())
            .rev()
            .filter(|index| self.is_revocation(*index))
    }

    pub(crate) fn is_revocation(&self, index: LogIndex) -> bool {
        matches!(self.what(index), EntryEffect::Revocation { .. })
    }
}

pub(crate) fn moment(now: TrueTime) -> Timestamp {
    Timestamp(now / 1000)
}
