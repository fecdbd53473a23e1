//! Request size limits.

use curfew_service::service::Service;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestLimits {
    pub(crate) arg_max_bytes: usize,
    /// Includes the length headers.
    pub(crate) request_max_bytes: usize,
    /// Includes the command name.
    pub(crate) args_max: usize,
}

/// The space allowed in a request in addition to one value. It must fit the keys of all sessions
/// when an application counts or deletes them.
const KEYS_MAX_BYTES: usize = 8 * 1024 * 1024;
/// The largest value that is read. It exceeds every policy's limit, which the session service
/// enforces, because an oversized value may be a logout.
pub(crate) const VALUE_MAX_BYTES: usize = (1024 + 64) * 1024;

impl RequestLimits {
    pub(crate) const UNAUTHENTICATED: Self = Self {
        arg_max_bytes: 1024,
        request_max_bytes: 4096,
        args_max: 16,
    };

    pub(crate) fn for_value_size(value_max_bytes: usize) -> Self {
        Self {
            // Keys and options must fit even if the policy allows only tiny values.
            arg_max_bytes: value_max_bytes.max(Self::UNAUTHENTICATED.arg_max_bytes),
            request_max_bytes: value_max_bytes + KEYS_MAX_BYTES,
            args_max: 100_000,
        }
    }
}

/// Returns the policy's maximum value size.
pub(crate) fn value_max_bytes(node: &Service) -> usize {
    let max = node.cluster.view().read().policy().session_data_max_bytes;
    usize::try_from(max).unwrap_or(usize::MAX / 2)
}
