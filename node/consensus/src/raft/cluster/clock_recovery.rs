//! Coordinates with the other members when an operator confirms that a wall clock is correct.

use super::handle::Cluster;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::{Answered, CallRefusal, PeerRequest, REFUSED_CLOCK};
use curfew_model::domain::{Stamp, Timestamp};
use curfew_platform::clock::{SET_BACK_COMMAND, STEP_MS};

/// How long to wait for the leader to accept or reject a wall clock.
const ACCEPT_TIMEOUT_MS: u64 = 500;
const STEP_AWAY_MS: i64 = STEP_MS.cast_signed();

/// The reason a clock recovery request failed, with a message for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecoveryBlocked {
    /// A retry may succeed.
    Passing(String),
    /// An operator must fix the problem first.
    Lasting(String),
}

impl Cluster {
    /// Advances cluster time to this node's wall clock, which an operator has confirmed is correct.
    /// The leader's wall clock must agree, unless the leader has lost track of time after an
    /// outage.
    ///
    /// Returns how many milliseconds the wall clock was ahead of cluster time, or `None` if they
    /// already matched.
    ///
    /// # Errors
    /// See [`ClockRecoveryError`].
    pub async fn accept_clock(&self) -> Result<Option<i64>, RecoveryBlocked> {
        let local = &self.0.local;
        let time = &local.time;
        let after_outage = time.outage().is_some();
        if !time.is_settled() && !after_outage {
            return Err(RecoveryBlocked::Passing(
                "this node does not know the cluster time yet".to_owned(),
            ));
        }
        let away_ms = time.offset_ms();
        if away_ms < -STEP_AWAY_MS {
            return Err(RecoveryBlocked::Lasting(format!(
                "cluster time is {} s ahead of this clock: if this clock is wrong, correct it; if it is correct, run `{SET_BACK_COMMAND}`, which revokes every session",
                away_ms.unsigned_abs() / 1000
            )));
        }
        if !after_outage && time.disbelief().is_none() && away_ms <= STEP_AWAY_MS {
            return Ok(None);
        }
        self.leader_accepts_clock().await?;
        let _ = time.accept();
        self.0
            .writes
            .carry_time()
            .await
            .map_err(|error| RecoveryBlocked::Passing(error.to_string()))?;
        let last_at = local.view.read().last_at();
        if Timestamp(local.clock.wall_ms()).ms_since(last_at) > STEP_MS {
            return Err(RecoveryBlocked::Passing(
                "the cluster has not adopted this time yet".to_owned(),
            ));
        }
        Ok(Some(away_ms))
    }

    /// Asks the leader to accept this node's time, because the leader timestamps log entries.
    async fn leader_accepts_clock(&self) -> Result<(), RecoveryBlocked> {
        let local = &self.0.local;
        let leader = local
            .leader()
            .ok_or_else(|| RecoveryBlocked::Passing("no leader is known".to_owned()))?;
        if leader == local.node_id() {
            return Ok(());
        }
        match self
            .0
            .calls
            .ask(
                leader,
                PeerRequest::AcceptClock(local.clock.wall_ms()),
                ACCEPT_TIMEOUT_MS,
            )
            .await
        {
            Ok(Answered::ClockAccepted(())) => Ok(()),
            Ok(Answered::Refused(CallRefusal {
                code: REFUSED_CLOCK,
                detail,
            })) => Err(RecoveryBlocked::Lasting(format!(
                "the leader, node {leader}, does not accept this time: {detail}"
            ))),
            Ok(_) | Err(_) => Err(RecoveryBlocked::Passing(format!(
                "the leader, node {leader}, did not respond"
            ))),
        }
    }

    /// Checks that a majority of the members, including this node, are within 5 s of this node's
    /// wall clock. Only readings from the last second are used.
    ///
    /// Comparing against the lower median would not work: with two clocks, the one that is behind
    /// would be compared with itself.
    ///
    /// # Errors
    /// See [`ClockRecoveryError`].
    pub fn members_agree_with_this_wall(&self) -> Result<(), RecoveryBlocked> {
        let local = &self.0.local;
        majority_agrees(local.members().len().max(1), &local.time.walls_ahead_ms())
    }
}

/// Handles an operator's confirmation that another member's wall clock (`wall_ms`) is correct. The
/// leader accepts its own wall clock if the two match. If it has lost track of time after an
/// outage, it adopts `wall_ms` instead.
pub(crate) fn respond(local: &Local, wall_ms: u64) -> Answered {
    if local.time.outage().is_some() {
        let at = Timestamp(wall_ms);
        let recoveries = local.time.reported().recoveries;
        local.time.resume_from(Stamp { recoveries, at });
        tracing::warn!(
            by = "operator",
            time = %at,
            "audit: the cluster continues from the clock of another member, which its operator has confirmed"
        );
        return Answered::ClockAccepted(());
    }
    let own_ms = local.clock.wall_ms();
    if own_ms.abs_diff(wall_ms) > STEP_MS {
        let detail = format!(
            "its clock shows {}, but the clock of this machine {}: first correct the one that is wrong",
            Timestamp(own_ms),
            Timestamp(wall_ms)
        );
        return Answered::Refused(CallRefusal {
            code: REFUSED_CLOCK,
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
    Answered::ClockAccepted(())
}

fn majority_agrees(members: usize, ahead_ms: &[i64]) -> Result<(), RecoveryBlocked> {
    // A minority of the members may be down or partitioned.
    let least = members / 2 + 1;
    if ahead_ms.len() < least {
        let why = format!(
            "fewer than {least} of {members} members have reported their clocks in the last second"
        );
        return Err(RecoveryBlocked::Passing(why));
    }
    let (agreeing, other): (Vec<i64>, Vec<i64>) = ahead_ms
        .iter()
        .partition(|ahead| ahead.unsigned_abs() <= STEP_MS);
    if agreeing.len() >= least {
        return Ok(());
    }
    let differences: Vec<String> = other
        .iter()
        .map(|ahead| format!("{} s", ahead / 1000))
        .collect();
    Err(RecoveryBlocked::Lasting(format!(
        "only {} of {members} members agree with this machine's clock, and the others are ahead of it by {}: correct the clocks of all machines first",
        agreeing.len(),
        differences.join(" and ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DECADE_MS: i64 = 315_360_000_000;

    #[test]
    fn clock_without_a_majority_is_refused() {
        let refused = |members, ahead: &[i64]| match majority_agrees(members, ahead) {
            Err(RecoveryBlocked::Lasting(why)) => why,
            other => panic!("a majority does not agree: {other:?}"),
        };
        assert!(
            refused(3, &[DECADE_MS, 0]).contains("correct the clocks of all machines first"),
            "a new leader has heard one other only"
        );
        assert!(refused(3, &[-DECADE_MS, 0]).contains("clocks of all machines first"));
        assert!(refused(5, &[DECADE_MS, DECADE_MS, 0, 3]).contains("only 2 of 5"));
    }

    #[test]
    fn unheard_clocks_do_not_count_as_disagreement() {
        let early = |members, ahead: &[i64]| {
            matches!(
                majority_agrees(members, ahead),
                Err(RecoveryBlocked::Passing(_))
            )
        };
        assert!(early(3, &[0]) && early(1, &[]) && early(5, &[0, DECADE_MS]));
    }

    #[test]
    fn agreeing_majority_is_enough() {
        assert_eq!(majority_agrees(1, &[0]), Ok(()));
        assert_eq!(majority_agrees(3, &[5_000, 0]), Ok(()));
        assert_eq!(majority_agrees(3, &[0, -4_000, DECADE_MS]), Ok(()));
    }
}
