//! The error for a bucket that cannot be used.

/// Why a bucket cannot be used. The text is for the operator.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct BucketError(String);

impl BucketError {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

impl From<BucketError> for std::io::Error {
    fn from(error: BucketError) -> Self {
        Self::other(error)
    }
}
