//! The error type for S3 operations.

use std::io;

/// An S3 error with a message for the operator.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct BucketError {
    message: String,
    kind: io::ErrorKind,
}

impl BucketError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self::with_kind(io::ErrorKind::Other, message.into())
    }

    pub(super) fn with_kind(kind: io::ErrorKind, message: String) -> Self {
        Self { message, kind }
    }
}

impl From<BucketError> for io::Error {
    fn from(error: BucketError) -> Self {
        Self::new(error.kind, error)
    }
}
