//! The jobs that a session actor runs, and the message that carries them.

use super::error::ActorError;
use super::stats::MailboxDepthGuard;
use super::update::QueuedUpdate;
use actix::Message;
use curfew_crypto::tokens::MintedJwt;
use curfew_model::domain::{Session, Timestamp};
use std::sync::Arc;
use tokio::sync::oneshot;

pub(super) enum SessionJob {
    /// Return a JWT for the session.
    Mint {
        session: Arc<Session>,
        now: Timestamp,
        reply: oneshot::Sender<Result<MintedJwt, ActorError>>,
    },
    /// Cache a JWT that another node issued, so that this node can reuse it.
    CacheJwt {
        session: Arc<Session>,
        now: Timestamp,
        minted: MintedJwt,
    },
    Update(QueuedUpdate),
}

pub(super) struct JobMessage {
    pub(super) job: SessionJob,
    pub(super) depth_guard: MailboxDepthGuard,
}

impl Message for JobMessage {
    type Result = ();
}
