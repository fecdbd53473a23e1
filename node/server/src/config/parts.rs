//! The sections of the settings: `[node]` and `[cluster]`, the listeners, and the components
//! of this node.

use super::address::{deserialize_advertised, deserialize_members};
use super::interval::Interval;
use super::{Listen, NodeAddress};
use crate::bucket::S3Settings;
use curfew_model::command::PeriodicTask;
use curfew_model::domain::NodeId;
use curfew_platform::open_files::default_workers;
use curfew_service::outbound::network::IpNetwork;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `[raft]`: elections, freshness and snapshots.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RaftSettings {
    /// Interval between the leader's heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// The minimum election timeout: how long a follower waits without hearing from a leader before
    /// it starts an election, in milliseconds.
    pub election_min_ms: u64,
    /// The maximum election timeout, in milliseconds. A node that has had a leader first waits this
    /// long.
    pub election_max_ms: u64,
    /// The leader transfers the leadership to a voter with a higher value.
    pub leader_priority: u64,
    /// Interval between the checks that the node is fresh, milliseconds.
    pub refresh_interval_ms: u64,
    /// Minimum number of new log entries before a snapshot.
    pub snapshot_min_entries: u64,
    /// The same minimum as a percentage of the rows in the state. The larger of the two counts.
    pub snapshot_state_share_percent: u64,
    /// Number of log entries to keep below the last snapshot, so that a node that was briefly away
    /// needs no snapshot.
    pub purge_keep_entries: u64,
}

impl Default for RaftSettings {
    fn default() -> Self {
        Self {
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            leader_priority: 0,
            refresh_interval_ms: 100,
            snapshot_min_entries: 50_000,
            snapshot_state_share_percent: 50,
            purge_keep_entries: 10_000,
        }
    }
}

impl RaftSettings {
    /// Whether both election timeouts have their default values.
    #[must_use]
    pub fn has_default_elections(&self) -> bool {
        let default = Self::default();
        self.election_min_ms == default.election_min_ms
            && self.election_max_ms == default.election_max_ms
    }

    /// The longest time that a change of leader can take on a healthy network, milliseconds: the
    /// lease, an election and a margin.
    #[must_use]
    pub fn leader_change_ms(&self) -> u64 {
        self.election_max_ms.saturating_mul(2).saturating_add(100)
    }
}

/// `[feed]`: the revocation feed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FeedSettings {
    /// Interval between the heartbeats of each stream, milliseconds.
    pub heartbeat_ms: u64,
    /// Number of frames in the ring that all streams share. A stream that falls further behind
    /// reads the retained revocations.
    pub subscriber_queue_max: u64,
    /// Maximum number of streams on this node; more are refused with 503.
    pub subscribers_max: u64,
    /// Maximum number of streams per API key on this node; more are refused with 429.
    pub streams_per_key_max: u64,
}

impl Default for FeedSettings {
    fn default() -> Self {
        Self {
            heartbeat_ms: 250,
            subscriber_queue_max: 1_024,
            subscribers_max: 20_000,
            streams_per_key_max: 10_000,
        }
    }
}

/// `[actors]`: session actors.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ActorsSettings {
    /// Number of threads that run session actors.
    pub workers: u64,
    /// Maximum number of live session actors on this node; beyond that, the actor that was idle
    /// longest is stopped.
    pub live_max: u64,
    /// How long a session must be unused on this node before its actor stops.
    pub dormant_after_seconds: u64,
    /// Maximum number of messages waiting for one actor; more requests are refused with 503.
    pub mailbox_max: u64,
}

impl Default for ActorsSettings {
    fn default() -> Self {
        Self {
            workers: default_workers(),
            live_max: 100_000,
            dormant_after_seconds: 300,
            mailbox_max: 1_024,
        }
    }
}

/// `[store]`: disk and caches.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreSettings {
    /// Size of the page cache for the log database.
    pub log_cache_bytes: u64,
    /// Size of the page cache for the tables database.
    pub tables_cache_bytes: u64,
    /// Size of a reserve file, which the node deletes when the disk is full.
    pub ballast_bytes: u64,
    /// Minimum free disk space; below it, writes are refused with 503 `disk_full`.
    pub free_space_floor_bytes: u64,
    /// Number of recent log entries to keep in memory.
    pub log_tail_entries: u64,
    /// Number of recent snapshots to keep.
    pub snapshots_kept: u64,
}

const MIB: u64 = 1024 * 1024;

impl Default for StoreSettings {
    fn default() -> Self {
        Self {
            log_cache_bytes: 64 * MIB,
            tables_cache_bytes: 4 * MIB,
            ballast_bytes: 16 * MIB,
            free_space_floor_bytes: 64 * MIB,
            log_tail_entries: 4_000,
            snapshots_kept: 2,
        }
    }
}

/// `[backup]`: backups that this node makes by itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupSettings {
    /// The directory for the backups, or an address such as `s3://bucket/prefix`. `None`: the node
    /// makes none by itself.
    pub directory: Option<PathBuf>,
    /// The time from one backup to the next.
    pub every: Interval,
    /// How many of the newest backups to keep.
    pub keep: u64,
    /// Whether to store a revocation log alongside the backups, so that a restore can keep active
    /// sessions.
    pub revocations: bool,
    /// The URL of the provider of S3-compatible storage.
    pub s3_endpoint: Option<String>,
    /// The region of the bucket.
    pub s3_region: Option<String>,
    /// Whether the endpoint may be plain http.
    pub s3_allow_http: bool,
    /// A file with credentials for the bucket.
    pub s3_credentials_file: Option<PathBuf>,
}

impl BackupSettings {
    /// How to reach S3-compatible storage.
    #[must_use]
    pub fn s3(&self) -> S3Settings {
        S3Settings {
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            allow_http: self.s3_allow_http,
            credentials_file: self.s3_credentials_file.clone(),
        }
    }
}

impl Default for BackupSettings {
    fn default() -> Self {
        Self {
            directory: None,
            every: Interval::DAY,
            keep: 7,
            revocations: true,
            s3_endpoint: None,
            s3_region: None,
            s3_allow_http: false,
            s3_credentials_file: None,
        }
    }
}

/// `[node]`: the id of this node and the place of its data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeSettings {
    /// The id of the node in its cluster, from 1; ids are never reused.
    pub id: NodeId,
    /// The data directory; a relative path is relative to the working directory.
    pub data_dir: PathBuf,
    /// The address of this machine for the other nodes. If set, the peer listener accepts
    /// connections at it.
    #[serde(deserialize_with = "deserialize_advertised")]
    pub advertise: Option<NodeAddress>,
    /// Whether the `redis` listener and the Sentinel are on, also without a `listen` of their own.
    pub redis: bool,
    /// Whether the cluster's CA gives this node its certificates.
    pub tls: bool,
    /// How long the node still answers requests after the signal to stop, while `/readyz` fails.
    pub shutdown_delay_seconds: u64,
    /// Whether a supervisor that the node cannot detect restarts it after a crash or a reboot.
    pub supervised: bool,
    /// The periodic tasks that this node does not run.
    pub disabled_tasks: Vec<PeriodicTask>,
}

impl Default for NodeSettings {
    fn default() -> Self {
        Self {
            id: 1,
            data_dir: PathBuf::from("./curfew-data"),
            advertise: None,
            redis: false,
            tls: false,
            shutdown_delay_seconds: 0,
            supervised: false,
            disabled_tasks: Vec::new(),
        }
    }
}

/// `[cluster]`: the cluster that this node is part of.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterSettings {
    /// The members that form the cluster, including this node. The list must be the same on all of
    /// them. If it is empty, this node forms a single-node cluster.
    pub peers: Vec<MemberAddresses>,
    /// Peer addresses of members of an existing cluster. A new node waits to join that cluster; a
    /// member looks there for nodes that have moved.
    #[serde(deserialize_with = "deserialize_members")]
    pub join: Vec<NodeAddress>,
    /// The first issuer (`iss`) of a new cluster. Later, the value must match the current issuer or
    /// an earlier one.
    pub issuer: Option<String>,
    /// The JWT `aud` for sessions that do not specify an audience. Fixed when the cluster forms.
    pub default_audience: Option<String>,
    /// The file with the cluster secrets, one per line. The first one encrypts; all of them
    /// decrypt.
    pub secret_file: Option<PathBuf>,
    /// The file with the root API key.
    pub root_key_file: Option<PathBuf>,
}

/// A member and its addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberAddresses {
    /// The id of the member.
    pub id: NodeId,
    /// The address of its peer listener.
    pub peer: NodeAddress,
    /// The address of its `api` listener.
    pub api: NodeAddress,
}

/// The default issuer of a cluster whose `api` address is loopback.
pub(super) const ISSUER: &str = "http://127.0.0.1:7400";
/// The default audience of a cluster without one in its settings.
const DEFAULT_AUDIENCE: &str = "curfew";

impl ClusterSettings {
    /// The member with this id, if `peers` contains it.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&MemberAddresses> {
        self.peers.iter().find(|member| member.id == id)
    }

    /// Whether this node forms a single-node cluster without contacting other nodes.
    #[must_use]
    pub fn alone(&self) -> bool {
        self.peers.is_empty() && self.join.is_empty()
    }

    /// The default audience if this node forms the cluster.
    #[must_use]
    pub fn default_audience_at_init(&self) -> &str {
        self.default_audience.as_deref().unwrap_or(DEFAULT_AUDIENCE)
    }
}

/// `[api]`: the listener for applications, verifiers and proxies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ApiSettings {
    /// The address to listen on.
    pub listen: Listen,
    /// The address that other nodes and the CLI get for this listener; see
    /// [`Config::api_address`](super::Config::api_address) for the default.
    pub advertise: Option<NodeAddress>,
    /// The largest request body, bytes; a larger one is refused with 413.
    pub body_max_bytes: u64,
    /// The certificate with its chain (PEM). With a certificate and a private key, the listener
    /// uses https.
    pub certificate_file: Option<PathBuf>,
    /// The private key of the certificate (PEM).
    pub private_key_file: Option<PathBuf>,
    /// Whether a proxy in front of the node terminates TLS. Without a proxy or a certificate, only
    /// a loopback address is allowed.
    pub behind_tls_proxy: bool,
    /// Proxies in front of the node: their addresses and networks. If a request comes from such a
    /// proxy, the node takes the address of the client from a header.
    pub trusted_proxies: Vec<IpNetwork>,
    /// Number of threads that handle HTTP requests.
    pub workers: u64,
}

impl Default for ApiSettings {
    fn default() -> Self {
        Self {
            listen: Listen::loopback(7400),
            advertise: None,
            body_max_bytes: 65_536,
            certificate_file: None,
            private_key_file: None,
            behind_tls_proxy: false,
            trusted_proxies: Vec::new(),
            workers: default_workers(),
        }
    }
}

/// `[admin]`: the listener for operators, the CLI and Prometheus.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminSettings {
    /// The address to listen on.
    pub listen: Listen,
    /// The certificate with its chain (PEM). With a certificate and a private key, the listener
    /// uses https.
    pub certificate_file: Option<PathBuf>,
    /// The private key of the certificate (PEM).
    pub private_key_file: Option<PathBuf>,
    /// Whether a proxy in front of the node terminates TLS. Without a proxy or a certificate, only
    /// a loopback address is allowed.
    pub behind_tls_proxy: bool,
    /// Like [`ApiSettings::trusted_proxies`], for this listener.
    pub trusted_proxies: Vec<IpNetwork>,
    /// Whether `/metrics` needs no API key.
    pub metrics_public: bool,
}

impl Default for AdminSettings {
    fn default() -> Self {
        Self {
            listen: Listen::loopback(7401),
            certificate_file: None,
            private_key_file: None,
            behind_tls_proxy: false,
            trusted_proxies: Vec::new(),
            metrics_public: false,
        }
    }
}

/// `[outbound]`: calls to login providers and the receivers of webhooks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OutboundSettings {
    /// Internal networks that the node may call, also without HTTPS.
    pub allow_networks: Vec<IpNetwork>,
    /// CAs that the node trusts besides those of the operating system.
    pub ca_file: Option<PathBuf>,
}

/// `[redis]`: the listener for applications that keep their sessions in Redis.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RedisSettings {
    /// The address to listen on. `None`: the listener is off.
    pub listen: Option<Listen>,
    /// The address that clients get for this listener; see
    /// [`Config::address_for_clients`](super::Config::address_for_clients) for the default.
    pub advertise: Option<NodeAddress>,
    /// The certificate with its chain (PEM). With a certificate and a private key, clients must use
    /// TLS.
    pub certificate_file: Option<PathBuf>,
    /// The private key of the certificate (PEM).
    pub private_key_file: Option<PathBuf>,
    /// Whether a proxy in front of the node terminates TLS. Without a proxy or a certificate, only
    /// a loopback address is allowed.
    pub behind_tls_proxy: bool,
    /// Number of threads that run commands.
    pub workers: u64,
    /// Names under which the application keeps the user in a session, besides those that frameworks
    /// use.
    pub user_fields: Vec<String>,
}

impl Default for RedisSettings {
    fn default() -> Self {
        Self {
            listen: None,
            advertise: None,
            certificate_file: None,
            private_key_file: None,
            behind_tls_proxy: false,
            workers: default_workers(),
            user_fields: Vec::new(),
        }
    }
}

/// `[sentinel]`: the listener that tells Redis clients which node to use. It has the certificate of
/// `[redis]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SentinelSettings {
    /// The address to listen on. `None`: the listener is off.
    pub listen: Option<Listen>,
    /// The address that clients get for this listener, like `redis.advertise`.
    pub advertise: Option<NodeAddress>,
    /// The names under which the Sentinel lists the cluster.
    pub names: Vec<String>,
}

impl Default for SentinelSettings {
    fn default() -> Self {
        Self {
            listen: None,
            advertise: None,
            names: vec!["curfew".to_owned(), "mymaster".to_owned()],
        }
    }
}

/// `[peer]`: the listener for the other nodes.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PeerSettings {
    /// The address to listen on; see [`Config::peer_listen`](super::Config::peer_listen) for the
    /// default.
    pub listen: Option<Listen>,
    /// The address that the other nodes get for this listener; see
    /// [`Config::peer_address`](super::Config::peer_address) for the default.
    pub advertise: Option<NodeAddress>,
}
