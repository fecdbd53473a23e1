//! A queued update to a session, which is computed from the current record and then proposed. This
//! node's other updates to the session wait until it completes.

use super::proposer::Proposer;
use curfew_consensus::propose::{CommittedWrite, ProposeError};
use curfew_model::command::{Command, Outcome, Rejection};
use curfew_model::domain::{Idempotency, LogIndex, Session};
use curfew_platform::random;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;
use tracing::Instrument as _;

/// Maximum number of attempts on version conflicts. One of the conflicting updates always succeeds,
/// so this limits how many competing updates can go first.
const ATTEMPTS_MAX: usize = 64;
/// Time limit for retries. Without it, a lagging node could retry for minutes and block the
/// session's other updates.
const RETRY_TIMEOUT_MS: u64 = 10_000;

/// Why an update failed. `E` is the caller's error type.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum PatchError<E> {
    /// The caller aborted the update after seeing the current record.
    #[error("the change cannot be applied to the session's current record")]
    Aborted(E),
    /// The update could not be proposed, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// An update that runs to completion once started, and has no effect if dropped before that.
pub(super) type QueuedUpdate = BoxFuture<'static, ()>;

pub(super) struct UpdateHandle<T> {
    receiver: oneshot::Receiver<T>,
    started: Arc<AtomicBool>,
}

impl<T> UpdateHandle<T> {
    /// Waits for the result. If the update was dropped, the error indicates whether it had started.
    pub(super) async fn wait(self) -> Result<T, bool> {
        self.receiver
            .await
            .map_err(|_| self.started.load(Ordering::SeqCst))
    }
}

/// Wraps `work` in an update that runs in the caller's span, and returns a handle to its result.
pub(super) fn with_handle<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> (QueuedUpdate, UpdateHandle<T>) {
    let (sender, receiver) = oneshot::channel();
    let started = Arc::new(AtomicBool::new(false));
    let started_flag = started.clone();
    let update = async move {
        started_flag.store(true, Ordering::SeqCst);
        // The update runs even if the caller has stopped waiting.
        let _ = sender.send(work.await);
    };
    (
        Box::pin(update.in_current_span()),
        UpdateHandle { receiver, started },
    )
}

/// Builds a command from the current record and proposes it, retrying on version conflicts. Each
/// attempt keeps the idempotency key but uses a new command ID, because the previous attempt was
/// definitely rejected.
pub(super) async fn propose_with_retry<E>(
    proposer: Arc<dyn Proposer>,
    session: Arc<Session>,
    idempotency: Option<Idempotency>,
    mut build: impl FnMut(&Session) -> Result<Command, E> + Send,
) -> Result<CommittedWrite, PatchError<E>> {
    let mut current = session;
    let mut attempts = 1;
    let started_at = proposer.now();
    loop {
        current = current_session(&*proposer, current.rev).unwrap_or(current);
        let command = build(&current).map_err(PatchError::Aborted)?;
        let applied = proposer
            .propose_idempotent(random::command_id(), command, idempotency.clone())
            .await?;
        let is_conflict = matches!(
            applied.outcome,
            Outcome::Rejected(Rejection::VersionConflict(_))
        );
        if !is_conflict
            || attempts == ATTEMPTS_MAX
            || proposer.now().ms_since(started_at) > RETRY_TIMEOUT_MS
        {
            return Ok(applied);
        }
        attempts += 1;
    }
}

fn current_session(proposer: &dyn Proposer, rev: LogIndex) -> Option<Arc<Session>> {
    proposer.view().read().session_by_rev(rev)
}
