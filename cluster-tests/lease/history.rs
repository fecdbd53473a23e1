//! The ground truth, in true time: the cluster's log, and the deadline by which each revocation
//! must be known everywhere.

use crate::machine::TrueTime;
use curfew_model::domain::{LogIndex, NodeId, Policy, PolicyInForce, Timestamp};
use std::collections::BTreeSet;

pub(crate) struct CommittedEntry {
    pub(crate) committed: TrueTime,
    pub(crate) what: EntryEffect,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EntryEffect {
    /// Revokes the session whose ID is this entry's index.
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

/// The committed log. Every node starts with the first entry, at index 1.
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

    /// Commits a revocation. Its bound is the largest `max_staleness`, current or earlier, under
    /// which a lease may still be valid.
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

    /// Returns the bound in effect at log index `applied`.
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

    /// Records a confirmation, after which no node or verifier may accept the session.
    pub(crate) fn confirm(&mut self, index: LogIndex, now: TrueTime) {
        if let EntryEffect::Revocation { confirmed, .. } = &mut self.0[index as usize - 1].what {
            *confirmed = Some(now);
        }
    }

    /// Returns the stored policy at log index `applied`, treating true time as cluster time.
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

    /// Returns the members at log index `applied`.
    pub(crate) fn members(&self, applied: LogIndex, nodes: usize) -> BTreeSet<NodeId> {
        let mut members: BTreeSet<NodeId> = (0..nodes as NodeId).collect();
        for entry in &self.0[..applied as usize] {
            if let EntryEffect::Removal(node) = entry.what {
                members.remove(&(node as NodeId));
            }
        }
        members
    }

    /// Describes the violation, if any, of accepting the session revoked at `index` in a request
    /// started at `started_at`.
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

    /// Returns the revocations after index `after`, newest first.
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
