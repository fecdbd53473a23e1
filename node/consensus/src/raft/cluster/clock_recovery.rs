//! Coordinates with the other members when an operator confirms that a wall clock is correct.

use super::handle::Cluster;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::{CallRejection, PeerRequest, PeerResponse, REJECTED_CLOCK};
use curfew_model::domain::{Stamp, Timestamp};
use curfew_platform::clock::{SET_BACK_COMMAND, STEP_MS};

/// How long to wait for the leader to accept or reject a wall clock.
const ACCEPT_TIMEOUT_MS: u64 = 500;
const SIGNED_STEP_MS: i64 = STEP_MS.cast_signed();

/// The reason a clock recovery request failed, with a message for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClockRecoveryError {
    /// A retry may succeed.
    Transient(String),
    /// An operator must fix the problem first.
    Permanent(String),
}

impl Cluster {
    /// Advances cluster time to this node's wall clock, which an operator has confirmed is correct.
    /// The leader's wall clock must agree, unless the leader has lost track of time after an
    /// outage.
    ///
    /// Returns how many milliseconds the wall clock was ahead of cluster time, or `None` if they
    /// already matched.
    pub async fn accept_clock(&self) -> Result<Option<i64>, ClockRecoveryError> {
        let local = &self.0.local;
        let time = &local.time;
        let after_outage = time.outage().is_some();
        if !time.is_settled() && !after_outage {
            return Err(ClockRecoveryError::Transient(
                "this node does not know the cluster time yet".to_owned(),
            ));
        }
        let offset_ms = time.offset_ms();
        if offset_ms < -SIGNED_STEP_MS {
            return Err(ClockRecoveryError::Permanent(format!(
                "cluster time is {} s ahead of this clock: if this clock is wrong, correct it; if it is correct, run `{SET_BACK_COMMAND}`, which revokes every session",
                offset_ms.unsigned_abs() / 1000
            )));
        }
        if !after_outage && time.rejection().is_none() && offset_ms <= SIGNED_STEP_MS {
            return Ok(None);
        }
        self.confirm_clock_with_leader().await?;
        let _ = time.accept();
        self.0
            .writes
            .propagate_time()
            .await
            .map_err(|error| ClockRecoveryError::Transient(error.to_string()))?;
        let last_applied_at = local.view.read().last_applied_at();
        if Timestamp(local.clock.wall_ms()).ms_since(last_applied_at) > STEP_MS {
            return Err(ClockRecoveryError::Transient(
                "the cluster has not adopted this time yet".to_owned(),
            ));
        }
        Ok(Some(offset_ms))
    }

    /// Asks the leader to accept this node's time, because the leader timestamps log entries.
    async fn confirm_clock_with_leader(&self) -> Result<(), ClockRecoveryError> {
        let local = &self.0.local;
        let leader = local
            .leader()
            .ok_or_else(|| ClockRecoveryError::Transient("no leader is known".to_owned()))?;
        if leader == local.node_id() {
            return Ok(());
        }
        match self
            .0
            .calls
            .request(
                leader,
                PeerRequest::AcceptClock(local.clock.wall_ms()),
                ACCEPT_TIMEOUT_MS,
            )
            .await
        {
            Ok(PeerResponse::ClockAccepted) => Ok(()),
            Ok(PeerResponse::Rejected(CallRejection {
                code: REJECTED_CLOCK,
                detail,
            })) => Err(ClockRecoveryError::Permanent(format!(
                "the leader, node {leader}, does not accept this time: {detail}"
            ))),
            Ok(_) | Err(_) => Err(ClockRecoveryError::Transient(format!(
                "the leader, node {leader}, did not respond"
            ))),
        }
    }

    /// Checks that a majority of the members, including this node, are within 5 s of this node's
    /// wall clock. Only readings from the last second are used.
    ///
    /// Comparing against the lower median would not work: with two clocks, the one that is behind
    /// would be compared with itself.
    pub fn check_clock_agreement(&self) -> Result<(), ClockRecoveryError> {
        let local = &self.0.local;
        check_majority_agrees(
            local.members().len().max(1),
            &local.time.member_offsets_ms(),
        )
    }
}

/// Handles an operator's confirmation that another member's wall clock (`wall_ms`) is correct. The
/// leader accepts its own wall clock if the two match. If it has lost track of time after an
/// outage, it adopts `wall_ms` instead.
pub(crate) fn handle_accept_clock(local: &LocalNode, wall_ms: u64) -> PeerResponse {
    if local.time.outage().is_some() {
        let at = Timestamp(wall_ms);
        let recoveries = local.time.current_stamp().recoveries;
        local.time.resume_from_member(Stamp { recoveries, at });
        tracing::warn!(
            by = "operator",
            time = %at,
            "audit: the cluster continues from the clock of another member, which its operator has confirmed"
        );
        return PeerResponse::ClockAccepted;
    }
    let local_ms = local.clock.wall_ms();
    if local_ms.abs_diff(wall_ms) > STEP_MS {
        let detail = format!(
            "its clock shows {}, but the clock of this machine {}: first correct the one that is wrong",
            Timestamp(local_ms),
            Timestamp(wall_ms)
        );
        return PeerResponse::Rejected(CallRejection {
            code: REJECTED_CLOCK,
            detail,
        });
    }
    if let Some(moved_ms) = local.time.accept() {
        tracing::warn!(
            by = "operator",
            moved_ms,
            "audit: the wall clock of this node was accepted, because the operator of another member has confirmed its time"
        );
    }
    PeerResponse::ClockAccepted
}

fn check_majority_agrees(
    member_count: usize,
    offsets_ms: &[i64],
) -> Result<(), ClockRecoveryError> {
    // A minority of the members may be down or partitioned.
    let quorum = member_count / 2 + 1;
    if offsets_ms.len() < quorum {
        let message = format!(
            "fewer than {quorum} of {member_count} members have reported their clocks in the last second"
        );
        return Err(ClockRecoveryError::Transient(message));
    }
    let (agreeing, disagreeing): (Vec<i64>, Vec<i64>) = offsets_ms
        .iter()
        .partition(|offset_ms| offset_ms.unsigned_abs() <= STEP_MS);
    if agreeing.len() >= quorum {
        return Ok(());
    }
    let differences: Vec<String> = disagreeing
        .iter()
        .map(|offset_ms| format!("{} s", offset_ms / 1000))
        .collect();
    Err(ClockRecoveryError::Permanent(format!(
        "only {} of {member_count} members agree with this machine's clock, and the others are ahead of it by {}: correct the clocks of all machines first",
        agreeing.len(),
        differences.join(" and ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DECADE_MS: i64 = 315_360_000_000;

    #[test]
    fn clock_is_rejected_unless_majority_agrees() {
        let rejection =
            |members, offsets_ms: &[i64]| match check_majority_agrees(members, offsets_ms) {
                Err(ClockRecoveryError::Permanent(message)) => message,
                other => panic!("expected a permanent error: {other:?}"),
            };
        assert!(
            rejection(3, &[DECADE_MS, 0]).contains("correct the clocks of all machines first"),
            "a new leader may have only one other member's reading"
        );
        assert!(rejection(3, &[-DECADE_MS, 0]).contains("clocks of all machines first"));
        assert!(rejection(5, &[DECADE_MS, DECADE_MS, 0, 3]).contains("only 2 of 5"));
    }

    #[test]
    fn missing_clock_readings_cause_transient_error() {
        let is_transient = |members, offsets_ms: &[i64]| {
            matches!(
                check_majority_agrees(members, offsets_ms),
                Err(ClockRecoveryError::Transient(_))
            )
        };
        assert!(is_transient(3, &[0]) && is_transient(1, &[]) && is_transient(5, &[0, DECADE_MS]));
    }

    #[test]
    fn clock_is_accepted_if_majority_agrees() {
        assert_eq!(check_majority_agrees(1, &[0]), Ok(()));
        assert_eq!(check_majority_agrees(3, &[5_000, 0]), Ok(()));
        assert_eq!(check_majority_agrees(3, &[0, -4_000, DECADE_MS]), Ok(()));
    }
}
