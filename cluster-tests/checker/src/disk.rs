//! Checks that a leader with a full disk rejects writes that add data, but still accepts
//! revocations and deletions.

use crate::history::{Call, History, Request};
use crate::probes::{DiskChange, Probes};
use crate::report::{Report, Violation};
use crate::rules::*;

pub(crate) fn check(history: &History, report: &mut Report) {
    let probes = &history.probes;
    for call in &history.calls {
        match call.request {
            // The simulator's values all have the same length, so no save shrinks a value.
            Request::Start(_)
            | Request::Change(_)
            | Request::ChangeTag(_)
            | Request::Save(_)
            | Request::Move(..)
            | Request::Increment
            | Request::Lock => check_growth(probes, call, report),
            Request::Other(_) if probes.ttl_writes.contains_key(&call.number) => {
                check_growth(probes, call, report);
            }
            Request::Revoke(_) | Request::Remove(_) | Request::Unlock => {
                let is_rejected = probes.disk_rejections.contains(&call.number);
                report.require(!is_rejected, FULL_DISK_BLOCKED_REMOVAL, &[call]);
            }
            Request::Confirm(_)
            | Request::Read { .. }
            | Request::List(_)
            | Request::Verify(_)
            | Request::Load(_)
            | Request::Other(_) => {}
        }
    }
}

fn check_growth(probes: &Probes, call: &Call, report: &mut Report) {
    if let Some(DiskChange { node, at_ms, .. }) = find_disk_full_event(probes, call) {
        let message =
            format!("node {node} proposed the entry, but its disk filled up at {at_ms} ms");
        report.violations.push(Violation {
            rule: FULL_DISK_ACCEPTED_WRITE,
            evidence: vec![call.to_string(), message],
        });
    }
}

/// Returns the event that filled the proposing leader's disk, if the disk stayed full for the
/// entire call. The leader may have admitted the write at any point during the call.
fn find_disk_full_event(probes: &Probes, call: &Call) -> Option<DiskChange> {
    let leader = *probes.leaders.get(probes.terms.get(&call.index()?)?)?;
    (probes.disk_changes.iter().copied().rev())
        .filter(|change| change.node == leader && change.at_ms <= call.ended_at.ms())
        .take_while(|change| change.is_full)
        .find(|change| change.at_ms < call.started_at.ms())
}
