//! The jobs that a session actor runs, and the message that carries them.

use super::error::ActError;
use super::seen::Posted;
use super::turn::QueuedUpdate;
use actix::Message;
use curfew_crypto::tokens::Minted;
use curfew_model::domain::{Session, Timestamp};
use std::sync::Arc;
use tokio::sync::oneshot;

pub(super) enum SessionJob {
    /// Return a JWT for the session.
    Mint {
        session: Arc<Session>,
        now: Timestamp,
        reply: oneshot::Sender<Result<Minted, ActError>>,
    },
    /// Cache a JWT that another node issued, so that this node can reuse it.
    Keep {
        session: Arc<Session>,
        now: Timestamp,
        minted: Minted,
    },
    Turn(QueuedUpdate),
}

pub(super) struct PostedJob {
    pub(super) job: SessionJob,
    pub(super) posted: Posted,
}

impl Message for PostedJob {
    type Result = ();
}
