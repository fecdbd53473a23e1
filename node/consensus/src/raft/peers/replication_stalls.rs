//! Records why a member can't catch up, for the log, `/readyz`, and `curfew doctor`.

use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::Deadline;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// A failure that doesn't recur within this time is no longer reported.
const REPORT_DURATION: Duration = Duration::from_secs(40);

/// The latest replication failure for each member that is behind, which may be this node.
#[derive(Default)]
pub(crate) struct ReplicationStalls(Mutex<BTreeMap<NodeId, (String, Deadline)>>);

impl ReplicationStalls {
    pub(crate) fn record(&self, member: NodeId, reason: String) {
        let expiry = Deadline::after(REPORT_DURATION);
        self.0.lock().insert(member, (reason, expiry));
    }

    pub(crate) fn clear(&self, member: NodeId) {
        self.0.lock().remove(&member);
    }

    /// Prunes expired and irrelevant stalls, and describes the rest.
    pub(crate) fn describe(&self, is_relevant: impl Fn(NodeId) -> bool) -> Option<String> {
        let mut stalls = self.0.lock();
        stalls.retain(|member, (_, expiry)| !expiry.has_passed() && is_relevant(*member));
        let reasons: Vec<_> = stalls.values().map(|(reason, _)| reason.as_str()).collect();
        (!reasons.is_empty()).then(|| reasons.join(". "))
    }
}
