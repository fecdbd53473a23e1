//! Request size limits.

use curfew_service::node::Service;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestLimits {
    pub(crate) word_max_bytes: usize,
    /// Includes the length headers.
    pub(crate) request_max_bytes: usize,
    /// Includes the command name.
    pub(crate) words_max: usize,
}

/// The space allowed in a request in addition to one value. It must fit the keys of all sessions
/// when an application counts or deletes them.
const KEYS_MAX_BYTES: usize = 8 * 1024 * 1024;

impl RequestLimits {
    pub(crate) const WITHOUT_KEY: Self = Self {
        word_max_bytes: 1024,
        request_max_bytes: 4096,
        words_max: 16,
    };

    pub(crate) fn for_values(value_max_bytes: usize) -> Self {
        Self {
            // Keys and options must fit even if the policy allows only tiny values.
            word_max_bytes: value_max_bytes.max(Self::WITHOUT_KEY.word_max_bytes),
            request_max_bytes: value_max_bytes + KEYS_MAX_BYTES,
            words_max: 100_000,
        }
    }
}

/// Returns the policy's maximum value size.
pub(crate) fn value_max_bytes(node: &Service) -> usize {
    let max = node.cluster.view().read().policy().session_data_max_bytes;
    usize::try_from(max).unwrap_or(usize::MAX / 2)
}
