//! Keeps the state's memory limit equal to that of the smallest voter.

use crate::raft::cluster::core::ClusterCore;
use curfew_model::command::Command;
use curfew_platform::random;

/// On the leader, records the memory of the smallest voter if it has changed.
pub(super) async fn record_voter_memory(core: &ClusterCore) {
    let local = &core.local;
    if !local.is_leader() || local.view.read().cluster().is_none() {
        return;
    }
    let recorded = local.view.read().voter_memory();
    let reports = local
        .other_voters()
        .into_iter()
        .map(|id| local.known_peers.report(id));
    let limits = reports
        .chain([Some(local.report())])
        .map(|report| report.map(|report| report.memory_bytes));
    let smallest = smallest_memory(limits, recorded);
    if let Some(bytes) = smallest.filter(|_| smallest != recorded)
        && let Err(error) = core
            .writes
            .propose(random::command_id(), Command::SetMemory(bytes))
            .await
    {
        let message = "the cluster could not record its memory limit; the leader will retry";
        local.warn_throttled("", &error.to_string(), message);
    }
}

/// Each item is `None` if the voter hasn't reported yet. Such a voter may be the one whose memory was
/// recorded, so the limit can't rise without it.
fn smallest_memory(
    limits: impl Iterator<Item = Option<Option<u64>>>,
    recorded: Option<u64>,
) -> Option<u64> {
    limits.filter_map(|limit| limit.unwrap_or(recorded)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_rises_only_when_every_voter_has_reported() {
        let smallest =
            |limits: &[Option<Option<u64>>]| smallest_memory(limits.iter().copied(), Some(5));
        assert_eq!(smallest(&[Some(Some(9)), None]), Some(5));
        assert_eq!(smallest(&[Some(Some(3)), None]), Some(3));
        assert_eq!(
            smallest(&[Some(Some(9)), Some(Some(7)), Some(None)]),
            Some(7)
        );
    }
}
