//! Limits on what a node reads at its start; they are not configurable.

/// The largest configuration file, bytes; a larger one is refused.
pub const CONFIG_FILE_MAX_BYTES: u64 = 1024 * 1024;
/// The largest file of secrets or keys, bytes; a larger one is refused.
pub const SECRET_FILE_MAX_BYTES: u64 = 16 * 1024;
/// The shortest root API key, characters.
pub const ROOT_KEY_MIN_CHARS: usize = 32;
/// The longest root API key, characters.
pub(super) const ROOT_KEY_MAX_CHARS: usize = 512;
/// The maximum number of members in `cluster.peers`, and of addresses in `cluster.join`; more are
/// refused.
pub const MEMBERS_MAX: usize = 9;
/// The longest default audience, bytes.
pub(super) const AUDIENCE_MAX_BYTES: usize = 255;
/// The largest file of certificates, bytes. The certificates of all public CAs need a quarter of
/// it.
pub(super) const CERTIFICATE_FILE_MAX_BYTES: u64 = 1024 * 1024;
