//! Tracks which process holds each member's identity, so that a copy of its data directory can't
//! displace it while it is alive (G1).
//!
//! The holder is the process that answers this node's pings. A process that exits closes its
//! connections, so a restarted node doesn't have to wait.
//!
//! `consensus/src/raft/peers/handshake/copy_check.rs` refuses the copy, and
//! `backup/src/tasks/ownership.rs` keeps it from writing to the backup destination.

use curfew_model::domain::NodeId;
use curfew_platform::clock::BootTime;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// How long a silent holder keeps its identity. A machine takes longer than this to reboot.
const SILENCE_MAX_MS: u64 = 3_000;
/// How long this node still counts as serving after it was last fresh. This covers an election.
const SERVING_GRACE_MS: u64 = 10_000;
/// How long a refused copy is reported.
const REPORT_DURATION_MS: u64 = 600_000;
const CHALLENGERS_MAX: usize = 16;

/// A random value that a process chooses when it starts.
pub(crate) type ProcessId = [u8; 8];

/// The process at the other end of a connection.
#[derive(Default)]
pub(crate) struct RemoteProcess {
    /// `None` if its release doesn't identify processes.
    pub(crate) id: Option<ProcessId>,
    pub(crate) has_disconnected: AtomicBool,
}

/// Whether a process may use the identity that it claims.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Claim {
    Uncontested,
    /// Another process held the identity a moment ago, and may still be alive.
    Contested,
    /// The holder has answered a request that was sent after this process appeared.
    Copied,
}

struct Holder {
    process: Arc<RemoteProcess>,
    /// When the last request that it answered was sent.
    alive_at: BootTime,
    /// When each other process first claimed the identity.
    challengers: BTreeMap<ProcessId, BootTime>,
}

#[derive(Default)]
pub(crate) struct Holders(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    holders: BTreeMap<NodeId, Holder>,
    fresh_at: Option<BootTime>,
    refused_copy: Option<(BootTime, String)>,
}

impl Holders {
    /// Records that `process` answered a request to member `id` that was sent at `sent_at`.
    pub(crate) fn record_answer(&self, id: NodeId, process: Arc<RemoteProcess>, sent_at: BootTime) {
        let holders = &mut self.0.lock().holders;
        let previous = holders
            .remove(&id)
            .filter(|holder| holder.process.id == process.id);
        let challengers = previous
            .map(|holder| holder.challengers)
            .unwrap_or_default();
        holders.insert(
            id,
            Holder {
                process,
                alive_at: sent_at,
                challengers,
            },
        );
    }

    pub(crate) fn check_claim(&self, id: NodeId, process: ProcessId, now: BootTime) -> Claim {
        let holders = &mut self.0.lock().holders;
        let Some(holder) = holders.get_mut(&id).filter(|holder| {
            holder.process.id != Some(process)
                && !holder.process.has_disconnected.load(Ordering::Relaxed)
                && now.ms_since(holder.alive_at) < SILENCE_MAX_MS
        }) else {
            return Claim::Uncontested;
        };
        if holder.challengers.len() >= CHALLENGERS_MAX {
            holder.challengers.clear();
        }
        if holder.alive_at > *holder.challengers.entry(process).or_insert(now) {
            Claim::Copied
        } else {
            Claim::Contested
        }
    }

    pub(crate) fn record_fresh(&self, now: BootTime) {
        self.0.lock().fresh_at = Some(now);
    }

    /// Whether this process is part of a live majority.
    pub(crate) fn is_serving(&self, now: BootTime) -> bool {
        self.0
            .lock()
            .fresh_at
            .is_some_and(|at| now.ms_since(at) < SERVING_GRACE_MS)
    }

    pub(crate) fn record_refused_copy(&self, description: String, now: BootTime) {
        self.0.lock().refused_copy = Some((now, description));
    }

    /// Describes the last copy that this node refused, if that was recent.
    pub(crate) fn refused_copy(&self, now: BootTime) -> Option<String> {
        let (at, description) = self.0.lock().refused_copy.clone()?;
        (now.ms_since(at) < REPORT_DURATION_MS).then_some(description)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLDER: ProcessId = [1; 8];
    const NEWCOMER: ProcessId = [2; 8];

    fn at(ms: u64) -> BootTime {
        BootTime(0).plus_ms(ms)
    }

    fn with_holder() -> (Holders, Arc<RemoteProcess>) {
        let process = Arc::new(RemoteProcess {
            id: Some(HOLDER),
            ..RemoteProcess::default()
        });
        let holders = Holders::default();
        holders.record_answer(2, process.clone(), at(0));
        (holders, process)
    }

    #[test]
    fn only_an_answer_to_a_later_request_proves_a_copy() {
        let (holders, holder) = with_holder();
        assert_eq!(holders.check_claim(2, NEWCOMER, at(100)), Claim::Contested);
        holders.record_answer(2, holder.clone(), at(99));
        assert_eq!(holders.check_claim(2, NEWCOMER, at(200)), Claim::Contested);
        holders.record_answer(2, holder, at(101));
        assert_eq!(holders.check_claim(2, NEWCOMER, at(300)), Claim::Copied);
        assert_eq!(holders.check_claim(2, HOLDER, at(300)), Claim::Uncontested);
    }

    #[test]
    fn identity_is_free_once_its_holder_exits_or_stays_silent() {
        let (holders, holder) = with_holder();
        assert_eq!(
            holders.check_claim(2, NEWCOMER, at(SILENCE_MAX_MS)),
            Claim::Uncontested
        );
        holder.has_disconnected.store(true, Ordering::Relaxed);
        assert_eq!(holders.check_claim(2, NEWCOMER, at(1)), Claim::Uncontested);
    }
}
