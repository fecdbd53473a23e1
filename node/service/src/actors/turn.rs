//! A queued update to a session, which is computed from the current record and then proposed. This
//! node's other updates to the session wait until it completes.

use super::proposer::Proposer;
use curfew_consensus::propose::{Done, ProposeError};
use curfew_model::command::{Command, Outcome, Patch, Refusal};
use curfew_model::domain::{Idempotency, LogIndex, Session};
use curfew_platform::random;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;
use tracing::Instrument as _;

/// Maximum number of attempts on version conflicts. One of the conflicting updates always succeeds,
/// so this limits how many competing updates can go first.
const TRIES_MAX: usize = 64;
/// Time limit for retries. Without it, a lagging node could retry for minutes and block the
/// session's other updates.
const TRIES_MS_MAX: u64 = 10_000;

/// Why an update failed. `E` is the caller's error type.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum PatchError<E> {
    /// The caller aborted the update after seeing the current record.
    #[error("the change cannot be applied to the session's current record")]
    Unwanted(E),
    /// The update could not be proposed, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// An update that runs to completion once started, and has no effect if dropped before that.
pub(super) type QueuedUpdate = BoxFuture<'static, ()>;

pub(super) struct UpdateResult<T> {
    ending: oneshot::Receiver<T>,
    begun: Arc<AtomicBool>,
}

impl<T> UpdateResult<T> {
    /// Waits for the result. If the update was dropped, the error indicates whether it had started.
    pub(super) async fn ending(self) -> Result<T, bool> {
        self.ending
            .await
            .map_err(|_| self.begun.load(Ordering::SeqCst))
    }
}

/// Wraps `work` in an update that runs in the caller's span, and returns a handle to its result.
pub(super) fn turn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> (QueuedUpdate, UpdateResult<T>) {
    let (tell, ending) = oneshot::channel();
    let begun = Arc::new(AtomicBool::new(false));
    let begins = begun.clone();
    let turn = async move {
        begins.store(true, Ordering::SeqCst);
        // The update runs even if the caller has stopped waiting.
        let _ = tell.send(work.await);
    };
    (
        Box::pin(turn.in_current_span()),
        UpdateResult { ending, begun },
    )
}

/// Builds a patch from the current record and proposes it, retrying on version conflicts. Each
/// attempt keeps the idempotency key but uses a new command ID, because the previous attempt was
/// definitely rejected.
pub(super) async fn change<E>(
    proposer: Arc<dyn Proposer>,
    session: Arc<Session>,
    idempotency: Option<Idempotency>,
    mut wish: impl FnMut(&Session) -> Result<Patch, E> + Send,
) -> Result<Done, PatchError<E>> {
    let mut present = session;
    let (mut tries, began) = (1, proposer.now());
    loop {
        present = current_session(&*proposer, present.rev).unwrap_or(present);
        let patch = wish(&present).map_err(PatchError::Unwanted)?;
        let done = proposer
            .propose_keyed(
                random::command_id(),
                Command::Patch(patch),
                idempotency.clone(),
            )
            .await?;
        let overtaken = matches!(done.outcome, Outcome::Refused(Refusal::VersionConflict(_)));
        if !overtaken || tries == TRIES_MAX || proposer.now().ms_since(began) > TRIES_MS_MAX {
            return Ok(done);
        }
        tries += 1;
    }
}

fn current_session(proposer: &dyn Proposer, rev: LogIndex) -> Option<Arc<Session>> {
    proposer.view().read().session_by_rev(rev)
}
