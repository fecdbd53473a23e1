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

/// How many times a change is tried if other nodes' changes are applied first. Of several
/// conflicting changes, one always succeeds. So this limits how many other changes may come first,
/// not how long that takes.
const TRIES_MAX: usize = 64;
/// How long a change is tried, milliseconds. Without this limit, a node that applies its own writes
/// late could try for minutes, and the session's other changes would wait.
const TRIES_MS_MAX: u64 = 10_000;

/// Why a change was not made. `E` is the caller's own reason.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum PatchError<E> {
    /// The caller does not want the change after it saw the current record.
    #[error("the change cannot be applied to the session's current record")]
    Unwanted(E),
    /// The change could not be proposed, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// The work of a turn. Once started, it runs to its end. If it never starts, nothing was changed.
pub(super) type QueuedUpdate = BoxFuture<'static, ()>;

/// Waits for the result of a turn.
pub(super) struct UpdateResult<T> {
    ending: oneshot::Receiver<T>,
    begun: Arc<AtomicBool>,
}

impl<T> UpdateResult<T> {
    /// The result of the turn. Without one, the error says whether the turn had started.
    pub(super) async fn ending(self) -> Result<T, bool> {
        self.ending
            .await
            .map_err(|_| self.begun.load(Ordering::SeqCst))
    }
}

/// Makes a turn that sends its result to the waiting caller. It runs in the caller's span.
pub(super) fn turn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> (QueuedUpdate, UpdateResult<T>) {
    let (tell, ending) = oneshot::channel();
    let begun = Arc::new(AtomicBool::new(false));
    let begins = begun.clone();
    let turn = async move {
        begins.store(true, Ordering::SeqCst);
        // The caller may have stopped waiting. The change is made anyway.
        let _ = tell.send(work.await);
    };
    (
        Box::pin(turn.in_current_span()),
        UpdateResult { ending, begun },
    )
}

/// Computes a change from the current record and proposes it. Does both again if another change
/// came first. Each try has a new command id, because the refusal before it was certain, and the
/// same idempotency key.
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
