//! Fixed limits on configuration input.

pub const CONFIG_FILE_MAX_BYTES: u64 = 1024 * 1024;
pub const SECRET_FILE_MAX_BYTES: u64 = 16 * 1024;
pub const ROOT_KEY_MIN_CHARS: usize = curfew_service::auth::API_KEY_MIN_BYTES;
pub(super) const ROOT_KEY_MAX_CHARS: usize = 512;
/// Maximum number of entries in `cluster.peers` or `cluster.join`.
pub const MEMBERS_MAX: usize = 9;
pub(super) const AUDIENCE_MAX_BYTES: usize = 255;
/// About four times the size of a bundle of all public CAs.
pub(super) const CERTIFICATE_FILE_MAX_BYTES: u64 = 1024 * 1024;
