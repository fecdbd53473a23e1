//! Errors from operations on a session.

use curfew_consensus::propose::{NotApplied, ProposeError};
use curfew_crypto::tokens::MintError;

/// Why an operation failed. The messages are intended for operators.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ActorError {
    #[error("the session ended during the request")]
    SessionEnded,
    #[error("this node has no signing keys yet")]
    NoSigningKeys,
    #[error("the JWT could not be issued: {0}")]
    Mint(#[from] MintError),
    /// A required write failed or has an unknown outcome, or a limit was reached.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl From<NotApplied> for ActorError {
    fn from(cause: NotApplied) -> Self {
        Self::Propose(cause.into())
    }
}
