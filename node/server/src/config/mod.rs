//! Loads and validates a node's settings.
//!
//! Flags override `CURFEW__SECTION__KEY`, which overrides the file, which overrides the defaults.
//! Every error includes the key, its source, and the allowed values. `configs/reference.toml`
//! documents every key, and a test compares it with the defaults. This module never opens ports,
//! and writes files only on request.

mod address;
mod certificates;
mod check;
mod document;
mod error;
mod interval;
mod kept;
mod limits;
mod load;
mod local_node;
mod log_format;
mod node_config;
mod parts;
mod policy;
mod secrets;
mod settings_file;
mod text_file;
mod tls;
mod unknown;

pub use address::{Listen, NodeAddress};
pub use certificates::{TlsOfListeners, certificates_in, read_public_file};
pub use curfew_telemetry::{LogFormat, LogSettings};
pub use document::SettingsDocument;
pub use error::{ConfigError, SettingProblem};
pub use interval::Interval;
pub use kept::flags::KeptFlags;
pub use kept::formed::{Formed, Joined};
pub use kept::member_file::MemberFile;
pub use limits::{CONFIG_FILE_MAX_BYTES, MEMBERS_MAX, ROOT_KEY_MIN_CHARS, SECRET_FILE_MAX_BYTES};
pub use load::Flags;
pub use local_node::{LocalListener, LocalNode, SYSTEM_FILE};
pub use node_config::Config;
pub use parts::{
    ActorsSettings, AdminSettings, ApiSettings, BackupSettings, ClusterSettings, FeedSettings,
    MemberAddresses, NodeSettings, OutboundSettings, PeerSettings, RaftSettings, RedisSettings,
    SentinelSettings, StoreSettings,
};
pub use policy::PolicySettings;
pub use secrets::api_key_in;
pub(crate) use secrets::secret_file::read_request;
pub use secrets::secret_file::{close_to_others, read_kept_secret};
pub use secrets::secret_value::Secret;
pub use secrets::secret_writer::{SecretWriter, keep_secret, keep_secret_again};
pub use secrets::{CLUSTER_SECRET_FILE, CLUSTER_SECRET_VARIABLE, NodeSecrets, ROOT_KEY_FILE};
pub use text_file::{bare, decode};
pub use tls::{CA_FILE, CertificateSource};
