//! Errors from operations on a session.

use curfew_consensus::propose::{NotDone, ProposeError};
use curfew_crypto::tokens::MintError;

/// Why an operation failed. The messages are intended for operators.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ActError {
    /// The session ended in the meantime.
    #[error("the session ended during the request")]
    Ended,
    /// This node has no keys: its cluster has not formed.
    #[error("this node has no signing keys yet")]
    NoSigningKeys,
    /// No JWT could be made.
    #[error("the JWT could not be issued: {0}")]
    Mint(#[from] MintError),
    /// A write that had to be committed first failed, or its outcome is unknown. Or a limit is
    /// reached.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl From<NotDone> for ActError {
    fn from(cause: NotDone) -> Self {
        Self::Propose(cause.into())
    }
}
