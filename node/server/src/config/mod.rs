//! Loads and validates a node's settings.
//!
//! Flags override `CURFEW__SECTION__KEY`, which overrides the file, which overrides the defaults.
//! Every error includes the key, its source, and the allowed values. `configs/reference.toml`
//! documents every key, and a test compares it with the defaults. This module never opens ports,
//! and writes files only on request.

mod address;
mod certificates;
mod document;
mod error;
mod interval;
mod limits;
mod load;
mod local_node;
mod log_format;
mod node_config;
mod persistence;
mod policy;
mod secrets;
mod sections;
mod settings_file;
mod text_file;
mod tls;
mod unknown_settings;
mod validation;

pub use address::{ListenAddress, NodeAddress};
pub use certificates::{ListenerCertificates, decode_certificate_pem, read_public_file};
pub use curfew_telemetry::{LogFormat, LogSettings};
pub use document::SettingsDocument;
pub use error::{ConfigError, SettingProblem};
pub use interval::Interval;
pub use limits::{CONFIG_FILE_MAX_BYTES, MEMBERS_MAX, ROOT_KEY_MIN_CHARS, SECRET_FILE_MAX_BYTES};
pub use load::Flags;
pub use local_node::{LocalListener, LocalNode, SYSTEM_FILE};
pub use node_config::Config;
pub use persistence::cluster_metadata::{ClusterMetadata, JoinSettings};
pub use persistence::flags::SavedFlags;
pub use persistence::member_file::MemberFile;
pub use policy::PolicySettings;
pub use secrets::parse_api_key;
pub(crate) use secrets::secret_file::read_request;
pub use secrets::secret_file::{read_saved_secret, restrict_permissions};
pub use secrets::secret_value::Secret;
pub use secrets::secret_writer::{SecretWriter, create_secret_file, replace_secret_file};
pub use secrets::{CLUSTER_SECRET_FILE, CLUSTER_SECRET_VARIABLE, NodeSecrets, ROOT_KEY_FILE};
pub use sections::{
    ActorsSettings, AdminSettings, ApiSettings, BackupSettings, ClusterSettings, FeedSettings,
    MemberAddresses, NodeSettings, OutboundSettings, PeerSettings, RaftSettings, RedisSettings,
    SentinelSettings, StoreSettings,
};
pub use settings_file::read_config_file;
pub use text_file::{clean_value, decode, line_number};
pub use tls::{CA_FILE, CertificateSource};
pub use unknown_settings::variable_warnings;
