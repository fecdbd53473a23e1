//! The jobs that a session actor runs, and the message that carries them.

use super::error::ActError;
use super::seen::Posted;
use super::turn::QueuedUpdate;
use actix::Message;
use curfew_crypto::tokens::Minted;
use curfew_model::domain::{Session, Timestamp};
use std::sync::Arc;
use tokio::sync::oneshot;

/// A job for a session actor.
pub(super) enum SessionJob {
    /// Return a JWT for this record.
    Mint {
        session: Arc<Session>,
        now: Timestamp,
        reply: oneshot::Sender<Result<Minted, ActError>>,
    },
    /// Remember a JWT that another node made, so that readers on this node know it too.
    Keep {
        session: Arc<Session>,
        now: Timestamp,
        minted: Minted,
    },
    /// Run a change of the session.
    Turn(QueuedUpdate),
}

/// A job as a message.
pub(super) struct PostedJob {
    pub(super) job: SessionJob,
    pub(super) posted: Posted,
}

impl Message for PostedJob {
    type Result = ();
}
