//! The leader's periodic tasks: expiring sessions, finalizing revocations, deleting old records,
//! rotating and retiring signing keys, and deleting unused private keys.

use crate::actors::keys::successor;
use crate::actors::proposer::Proposer;
use curfew_consensus::propose::ProposeError;
use curfew_crypto::secret::SecretRing;
use curfew_model::command::{
    Command, DeleteExpired, DisabledTasks, Expire, FinalizeEndings, Outcome, PeriodicTask, Refusal,
    RetireSigningKeys, RewrapSigningKeys, RotateSigningKey, SWEEP_ENTRY_MAX,
};
use curfew_platform::clock::wait::Deadline;
use curfew_platform::random;
use curfew_telemetry::names;
use std::sync::Arc;
use std::time::Duration;

const LOG_TARGET: &str = "curfew_api::actors::duties";

/// Maximum number of commands per task in one round. See [`Backlog`] for leftover work.
const PER_ROUND_MAX: usize = 20;

/// Builds a task's next command for a given batch size, or returns `None` if there is nothing to
/// do.
type Next = fn(&dyn Proposer, u64) -> Option<Command>;

/// The tasks in execution order, each with the urgency of its leftover work.
const KINDS: [(PeriodicTask, Next, DutyBacklog); 6] = [
    (
        PeriodicTask::ContinueLogouts,
        continue_logout,
        DutyBacklog::CanWait,
    ),
    (PeriodicTask::Expire, expire, DutyBacklog::Grows),
    (PeriodicTask::FinalizeEndings, reap, DutyBacklog::CanWait),
    (PeriodicTask::DeleteExpired, trim, DutyBacklog::Grows),
    (
        PeriodicTask::RetireSigningKeys,
        retire,
        DutyBacklog::CanWait,
    ),
    (
        PeriodicTask::DeletePrivateKeys,
        delete_private,
        DutyBacklog::CanWait,
    ),
];

/// The urgency of the work left over after a round.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum DutyBacklog {
    /// No work remains, or it does not grow with load, so the next round can run on schedule.
    CanWait,
    /// The next round must start immediately. Otherwise, expired sessions could pile up under load
    /// until no new session can start.
    Grows,
}

/// The minimum and initial number of sessions per command. Smaller batches are no faster on a slow
/// disk.
const LEAST_MAX: u64 = 250;
/// Applying a command blocks other writes, so the batch size shrinks if one takes longer than this.
const SLOW: Duration = Duration::from_millis(50);

/// Why a round stopped early. The messages are intended for operators.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DutyError {
    /// The command was not applied, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("the cluster rejected a periodic command: {0:?}")]
    Refused(Refusal),
}

/// Runs each enabled task, proposing one command at a time.
///
/// # Errors
/// Stops at the first command that fails.
pub(crate) async fn round(
    proposer: &dyn Proposer,
    ring: &Arc<SecretRing>,
    before: DutyBacklog,
    disabled: DisabledTasks,
) -> Result<DutyBacklog, DutyError> {
    let mut backlog = DutyBacklog::CanWait;
    for (task, next, rest) in KINDS {
        if disabled.contains(task) {
            continue;
        }
        // Under load, every command is slow because it queues behind session starts. Shrinking the
        // batches would then make expiry fall behind.
        let least = match before.min(rest) {
            DutyBacklog::CanWait => LEAST_MAX,
            DutyBacklog::Grows => SWEEP_ENTRY_MAX,
        };
        let mut max = least;
        for number in 1..=PER_ROUND_MAX {
            if !proposer.is_leader() {
                return Ok(DutyBacklog::CanWait);
            }
            let Some(command) = next(proposer, max) else {
                break;
            };
            let expires = matches!(command, Command::Expire(_));
            let slow = Deadline::after(SLOW);
            let done = proposer.propose(random::command_id(), command).await?;
            max = next_max(max, slow.has_passed()).max(least);
            match done.outcome {
                Outcome::Count(0) => break,
                Outcome::Count(ended) if expires => {
                    metrics::counter!(names::SESSIONS_EXPIRED_TOTAL).increment(ended)
                }
                Outcome::Refused(refusal) => return Err(DutyError::Refused(refusal)),
                Outcome::Done(())
                | Outcome::Session(_)
                | Outcome::Count(_)
                | Outcome::Replayed(_) => {}
            }
            if number == PER_ROUND_MAX {
                backlog = backlog.max(rest);
            }
        }
    }
    if !disabled.contains(PeriodicTask::RotateSigningKeys)
        && proposer.is_leader()
        && proposer.view().read().rotation_due(proposer.now())
    {
        rotate(proposer, ring).await?;
    }
    Ok(backlog)
}

fn next_max(max: u64, was_slow: bool) -> u64 {
    if was_slow {
        (max / 2).max(LEAST_MAX)
    } else {
        (max * 2).min(SWEEP_ENTRY_MAX)
    }
}

/// Rotates the signing key. It is not an error if another leader or an operator rotated it first.
async fn rotate(proposer: &dyn Proposer, ring: &Arc<SecretRing>) -> Result<(), DutyError> {
    let made = successor(proposer, ring.clone())
        .await
        .map_err(ProposeError::from)?;
    let signs = made.keyring.next().map(|next| next.kid.clone());
    let command = Command::RotateSigningKey(RotateSigningKey {
        generation: made.keyring.generation,
        force: false,
        next: made.next,
    });
    match proposer
        .propose(random::command_id(), command)
        .await?
        .outcome
    {
        Outcome::Done(()) => {
            metrics::counter!(names::KEYS_ROTATED_TOTAL).increment(1);
            tracing::info!(target: LOG_TARGET, signs, "the signing key was rotated");
            Ok(())
        }
        Outcome::Refused(Refusal::KeyringChanged(_) | Refusal::NextKeyTooYoung(_)) => Ok(()),
        Outcome::Refused(refusal) => Err(DutyError::Refused(refusal)),
        Outcome::Session(_) | Outcome::Count(_) | Outcome::Replayed(_) => Ok(()),
    }
}

/// Resumes a provider logout, in case the receiving node failed before revoking all its sessions.
fn continue_logout(proposer: &dyn Proposer, _max: u64) -> Option<Command> {
    let is_unfinished = proposer.view().read().has_unfinished_logouts();
    is_unfinished.then_some(Command::ContinueLogout(()))
}

fn expire(proposer: &dyn Proposer, max: u64) -> Option<Command> {
    let now = proposer.now();
    let max = usize::try_from(max).unwrap_or(usize::MAX);
    let due = proposer.view().read().due(now, max);
    (!due.is_empty()).then_some(Command::Expire(Expire { due }))
}

fn reap(proposer: &dyn Proposer, max: u64) -> Option<Command> {
    (proposer.view().read().endings_to_finalize() > 0)
        .then_some(Command::FinalizeEndings(FinalizeEndings { max }))
}

fn trim(proposer: &dyn Proposer, max: u64) -> Option<Command> {
    let now = proposer.now();
    proposer
        .view()
        .read()
        .has_expired_records(now)
        .then_some(Command::DeleteExpired(DeleteExpired { max }))
}

fn retire(proposer: &dyn Proposer, _max: u64) -> Option<Command> {
    let now = proposer.now();
    let state = proposer.view().read();
    state.retirement_due(now).then(|| {
        Command::RetireSigningKeys(RetireSigningKeys {
            generation: state.keyring().generation,
        })
    })
}

fn delete_private(proposer: &dyn Proposer, _max: u64) -> Option<Command> {
    let now = proposer.now();
    let state = proposer.view().read();
    let wrapped = state.unused_private_keys(now);
    (!wrapped.is_empty()).then(|| {
        Command::RewrapSigningKeys(RewrapSigningKeys {
            generation: state.keyring().generation,
            wrapped,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_commands_get_smaller() {
        assert_eq!(next_max(SWEEP_ENTRY_MAX, true), SWEEP_ENTRY_MAX / 2);
        assert_eq!(next_max(LEAST_MAX, true), LEAST_MAX);
        assert_eq!(next_max(LEAST_MAX, false), 2 * LEAST_MAX);
        assert_eq!(next_max(SWEEP_ENTRY_MAX, false), SWEEP_ENTRY_MAX);
    }
}
