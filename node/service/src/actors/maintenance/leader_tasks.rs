//! The leader's periodic tasks: expiring sessions, finalizing revocations, deleting old records,
//! rotating and retiring signing keys, and deleting unused private keys.

use crate::actors::keys::generate_next_key;
use crate::actors::proposer::Proposer;
use curfew_consensus::propose::ProposeError;
use curfew_crypto::secret::SecretRing;
use curfew_model::command::{
    Command, DeleteExpired, DisabledTasks, Expire, FinalizeEndings, Outcome, PeriodicTask,
    Rejection, RetireSigningKeys, RewrapSigningKeys, RotateSigningKey, SWEEP_ENTRY_MAX,
};
use curfew_platform::clock::wait::Deadline;
use curfew_platform::random;
use curfew_telemetry::names;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of commands per task in one round. See [`Backlog`] for leftover work.
const COMMANDS_PER_ROUND_MAX: usize = 20;

/// Builds a task's next command for a given batch size, or returns `None` if there is nothing to
/// do.
type CommandBuilder = fn(&dyn Proposer, u64) -> Option<Command>;

/// The tasks in execution order, each with the urgency of its leftover work.
const TASKS: [(PeriodicTask, CommandBuilder, Backlog); 7] = [
    (
        PeriodicTask::ContinueLogouts,
        continue_operation,
        Backlog::CanWait,
    ),
    (
        PeriodicTask::ContinueLogouts,
        continue_logout,
        Backlog::CanWait,
    ),
    (PeriodicTask::Expire, expire_sessions, Backlog::Urgent),
    (
        PeriodicTask::FinalizeEndings,
        finalize_revocations,
        Backlog::CanWait,
    ),
    (
        PeriodicTask::DeleteExpired,
        delete_expired_records,
        Backlog::Urgent,
    ),
    (
        PeriodicTask::RetireSigningKeys,
        retire_signing_keys,
        Backlog::CanWait,
    ),
    (
        PeriodicTask::DeletePrivateKeys,
        delete_unused_private_keys,
        Backlog::CanWait,
    ),
];

/// The urgency of the work left over after a round.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Backlog {
    /// No work remains, or it does not grow with load, so the next round can run on schedule.
    CanWait,
    /// The next round must start immediately. Otherwise, expired sessions could pile up under load
    /// until no new session can start.
    Urgent,
}

/// The minimum and initial number of sessions per command. Smaller batches don't help on a slow
/// disk.
const BATCH_SIZE_MIN: u64 = 250;
/// Applying a command blocks other writes, so the batch size shrinks if one takes longer than this.
const SLOW_COMMAND_THRESHOLD: Duration = Duration::from_millis(50);

/// Why a round stopped early. The messages are intended for operators.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaderTaskError {
    /// The command was not applied, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("the cluster rejected a periodic command: {0:?}")]
    Rejected(Rejection),
}

/// Runs each enabled task, proposing one command at a time.
pub(crate) async fn run_round(
    proposer: &dyn Proposer,
    ring: &Arc<SecretRing>,
    previous_backlog: Backlog,
    disabled: DisabledTasks,
) -> Result<Backlog, LeaderTaskError> {
    let mut backlog = Backlog::CanWait;
    for (task, build_command, task_backlog) in TASKS {
        if disabled.contains(task) {
            continue;
        }
        // Under load, every command is slow because it queues behind session starts. Shrinking the
        // batches would then make expiry fall behind.
        let batch_size_min = match previous_backlog.min(task_backlog) {
            Backlog::CanWait => BATCH_SIZE_MIN,
            Backlog::Urgent => SWEEP_ENTRY_MAX,
        };
        let mut batch_size = batch_size_min;
        for command_count in 1..=COMMANDS_PER_ROUND_MAX {
            if !proposer.is_leader() {
                return Ok(Backlog::CanWait);
            }
            let Some(command) = build_command(proposer, batch_size) else {
                break;
            };
            let is_expire = matches!(command, Command::Expire(_));
            let slow_deadline = Deadline::after(SLOW_COMMAND_THRESHOLD);
            let applied = proposer.propose(random::command_id(), command).await?;
            batch_size =
                next_batch_size(batch_size, slow_deadline.has_passed()).max(batch_size_min);
            match applied.outcome {
                Outcome::Count(0) => break,
                Outcome::Count(expired_count) if is_expire => {
                    metrics::counter!(names::SESSIONS_EXPIRED_TOTAL).increment(expired_count)
                }
                Outcome::Rejected(rejection) => return Err(LeaderTaskError::Rejected(rejection)),
                Outcome::Done
                | Outcome::Session(_)
                | Outcome::Count(_)
                | Outcome::Replayed(_)
                | Outcome::Rebased(_) => {}
            }
            if command_count == COMMANDS_PER_ROUND_MAX {
                backlog = backlog.max(task_backlog);
            }
        }
    }
    if !disabled.contains(PeriodicTask::RotateSigningKeys)
        && proposer.is_leader()
        && proposer.view().read().is_rotation_due(proposer.now())
    {
        rotate_signing_key(proposer, ring).await?;
    }
    Ok(backlog)
}

fn next_batch_size(batch_size: u64, was_slow: bool) -> u64 {
    if was_slow {
        (batch_size / 2).max(BATCH_SIZE_MIN)
    } else {
        (batch_size * 2).min(SWEEP_ENTRY_MAX)
    }
}

/// Rotates the signing key. It is not an error if another leader or an operator rotated it first.
async fn rotate_signing_key(
    proposer: &dyn Proposer,
    ring: &Arc<SecretRing>,
) -> Result<(), LeaderTaskError> {
    let generated = generate_next_key(proposer, ring.clone())
        .await
        .map_err(ProposeError::from)?;
    let signing_kid = generated.keyring.next().map(|next| next.kid.clone());
    let command = Command::RotateSigningKey(RotateSigningKey {
        generation: generated.keyring.generation,
        force: false,
        next: generated.key,
    });
    match proposer
        .propose(random::command_id(), command)
        .await?
        .outcome
    {
        Outcome::Done => {
            metrics::counter!(names::KEYS_ROTATED_TOTAL).increment(1);
            tracing::info!(signs = signing_kid, "the signing key was rotated");
            Ok(())
        }
        Outcome::Rejected(Rejection::KeyringChanged(_) | Rejection::NextKeyTooYoung(_)) => Ok(()),
        Outcome::Rejected(rejection) => Err(LeaderTaskError::Rejected(rejection)),
        Outcome::Session(_) | Outcome::Count(_) | Outcome::Replayed(_) | Outcome::Rebased(_) => {
            Ok(())
        }
    }
}

/// Continues an operation, whose caller may have stopped waiting.
fn continue_operation(proposer: &dyn Proposer, _max: u64) -> Option<Command> {
    let now = proposer.now();
    let index = proposer.view().read().operation_to_continue(now);
    index.map(Command::ContinueOperation)
}

/// Resumes a provider logout, in case the receiving node failed before revoking all its sessions.
fn continue_logout(proposer: &dyn Proposer, _max: u64) -> Option<Command> {
    let is_unfinished = proposer.view().read().has_unfinished_logouts();
    is_unfinished.then_some(Command::ContinueLogout)
}

fn expire_sessions(proposer: &dyn Proposer, max: u64) -> Option<Command> {
    let now = proposer.now();
    let max = usize::try_from(max).unwrap_or(usize::MAX);
    let due = proposer.view().read().overdue_sessions(now, max);
    (!due.is_empty()).then_some(Command::Expire(Expire { due }))
}

fn finalize_revocations(proposer: &dyn Proposer, max: u64) -> Option<Command> {
    (proposer.view().read().unfinalized_session_count() > 0)
        .then_some(Command::FinalizeEndings(FinalizeEndings { max }))
}

fn delete_expired_records(proposer: &dyn Proposer, max: u64) -> Option<Command> {
    let now = proposer.now();
    proposer
        .view()
        .read()
        .has_expired_records(now)
        .then_some(Command::DeleteExpired(DeleteExpired { max }))
}

fn retire_signing_keys(proposer: &dyn Proposer, _max: u64) -> Option<Command> {
    let now = proposer.now();
    let state = proposer.view().read();
    state.is_retirement_due(now).then(|| {
        Command::RetireSigningKeys(RetireSigningKeys {
            generation: state.keyring().generation,
        })
    })
}

fn delete_unused_private_keys(proposer: &dyn Proposer, _max: u64) -> Option<Command> {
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
    fn batch_size_adapts_to_command_latency() {
        assert_eq!(next_batch_size(SWEEP_ENTRY_MAX, true), SWEEP_ENTRY_MAX / 2);
        assert_eq!(next_batch_size(BATCH_SIZE_MIN, true), BATCH_SIZE_MIN);
        assert_eq!(next_batch_size(BATCH_SIZE_MIN, false), 2 * BATCH_SIZE_MIN);
        assert_eq!(next_batch_size(SWEEP_ENTRY_MAX, false), SWEEP_ENTRY_MAX);
    }
}
