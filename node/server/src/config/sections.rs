//! The sections of the configuration file.

use super::address::{deserialize_advertised, deserialize_members};
use super::interval::Interval;
use super::{ListenAddress, NodeAddress};
use curfew_backup::bucket::S3Settings;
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
    /// Interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Minimum time a follower waits for a leader before starting an election.
    pub election_min_ms: u64,
    /// Maximum election timeout. A node that recently had a leader waits this long first.
    pub election_max_ms: u64,
    /// Leadership is transferred to a voter with a higher priority.
    pub leader_priority: u64,
    /// Interval between freshness checks.
    pub refresh_interval_ms: u64,
    /// Minimum number of new log entries before a snapshot.
    pub snapshot_min_entries: u64,
    /// Snapshot threshold as a percentage of the state's rows. Applies if it exceeds
    /// `snapshot_min_entries`.
    pub snapshot_state_share_percent: u64,
    /// Log entries retained behind the last snapshot, so that a node can catch up from a brief
    /// outage without a snapshot.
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
    pub fn has_default_election_timeouts(&self) -> bool {
        let default = Self::default();
        self.election_min_ms == default.election_min_ms
            && self.election_max_ms == default.election_max_ms
    }

    /// Returns the worst-case failover time on a healthy network: the leader lease, an election,
    /// and a margin.
    pub fn leader_change_ms(&self) -> u64 {
        self.election_max_ms.saturating_mul(2).saturating_add(100)
    }
}

/// `[feed]`: the revocation feed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FeedSettings {
    /// Interval between heartbeats on each stream.
    pub heartbeat_ms: u64,
    /// Capacity of the shared ring buffer, in frames. A stream that falls further behind catches up
    /// from the retained revocations.
    pub subscriber_queue_max: u64,
    /// Maximum number of streams on this node. Additional streams get a 503.
    pub subscribers_max: u64,
    /// Maximum number of streams per API key on this node. Additional streams get a 429.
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
    /// Maximum number of live actors on this node. The least recently used actor is stopped first.
    pub live_max: u64,
    /// How long a session must be unused on this node before its actor stops.
    pub dormant_after_seconds: u64,
    /// Maximum number of queued messages per actor. Additional requests get a 503.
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
    /// Writes fail with 503 `disk_full` when free space drops below this.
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

/// `[backup]`: scheduled backups and archiving.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BackupSettings {
    /// A directory or `s3://bucket/prefix` address. `None` disables automatic backups.
    pub directory: Option<PathBuf>,
    /// Interval between backups.
    pub every: Interval,
    /// How many of the newest backups to keep.
    pub keep: u64,
    /// Whether to archive changes continuously, so that a restore can keep active sessions.
    pub revocations: bool,
    /// The S3 provider's URL.
    pub s3_endpoint: Option<String>,
    pub s3_region: Option<String>,
    /// Whether to allow an unencrypted endpoint.
    pub s3_allow_http: bool,
    pub s3_credentials_file: Option<PathBuf>,
}

impl BackupSettings {
    pub fn s3(&self) -> S3Settings {
        S3Settings {
            reporter: None,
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

/// `[node]`: the node's ID and data directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeSettings {
    /// The node's ID in its cluster. IDs start at 1 and are never reused.
    pub id: NodeId,
    /// Relative paths are resolved against the working directory.
    pub data_dir: PathBuf,
    /// The address that other nodes use to reach this machine. Also determines the default peer
    /// listen address.
    #[serde(deserialize_with = "deserialize_advertised")]
    pub advertise: Option<NodeAddress>,
    /// The availability zone or rack of this machine.
    pub zone: Option<String>,
    /// The machine on which this node's container or virtual machine runs.
    pub host: Option<String>,
    /// Overrides the detected memory limit.
    pub memory_bytes: Option<u64>,
    /// Enables the Redis and Sentinel listeners even without an explicit `listen`.
    pub redis: bool,
    /// Whether the cluster's CA issues this node's certificates.
    pub tls: bool,
    /// How long the node keeps serving after a shutdown signal, while `/readyz` fails.
    pub shutdown_delay_seconds: u64,
    /// Declares that a supervisor restarts this node, for supervisors that cannot be detected.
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
            zone: None,
            host: None,
            memory_bytes: None,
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
    /// Peer addresses of an existing cluster. A new node waits to join it, and a member uses them
    /// to find nodes that have moved.
    #[serde(deserialize_with = "deserialize_members")]
    pub join: Vec<NodeAddress>,
    /// The first issuer (`iss`) of a new cluster. Later, the value must match the current issuer or
    /// an earlier one.
    pub issuer: Option<String>,
    /// The JWT `aud` for sessions that do not specify an audience. Fixed when the cluster forms.
    pub default_audience: Option<String>,
    /// A file containing one cluster secret per line. The first encrypts, and any of them can
    /// decrypt.
    pub secret_file: Option<PathBuf>,
    pub root_key_file: Option<PathBuf>,
    /// A file with the intended number of voters, which the leader copies to the policy.
    pub voters_file: Option<PathBuf>,
}

/// An entry in `cluster.peers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberAddresses {
    pub id: NodeId,
    pub peer: NodeAddress,
    pub api: NodeAddress,
}

const DEFAULT_AUDIENCE: &str = "curfew";

impl ClusterSettings {
    /// Looks up a member in `peers`.
    pub fn member(&self, id: NodeId) -> Option<&MemberAddresses> {
        self.peers.iter().find(|member| member.id == id)
    }

    /// Whether this node forms a single-node cluster without contacting other nodes.
    pub fn is_standalone(&self) -> bool {
        self.peers.is_empty() && self.join.is_empty()
    }

    /// The default audience if this node forms the cluster.
    pub fn initial_default_audience(&self) -> &str {
        self.default_audience.as_deref().unwrap_or(DEFAULT_AUDIENCE)
    }
}

/// `[api]`: the listener for applications, verifiers and proxies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ApiSettings {
    pub listen: ListenAddress,
    /// The address advertised to other nodes and the CLI. See
    /// [`Config::api_address`](super::Config::api_address) for the default.
    pub advertise: Option<NodeAddress>,
    /// Larger request bodies are rejected with 413.
    pub body_max_bytes: u64,
    /// The PEM certificate chain. Together with a private key, it enables HTTPS.
    pub certificate_file: Option<PathBuf>,
    /// The PEM private key.
    pub private_key_file: Option<PathBuf>,
    /// Whether a proxy in front of the node terminates TLS. Without a proxy or a certificate, only
    /// a loopback address is allowed.
    pub behind_tls_proxy: bool,
    /// Addresses and networks of proxies that are trusted to report the client address in a header.
    pub trusted_proxies: Vec<IpNetwork>,
    /// Number of threads that handle HTTP requests.
    pub workers: u64,
}

impl Default for ApiSettings {
    fn default() -> Self {
        Self {
            listen: ListenAddress::loopback(7400),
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
    pub listen: ListenAddress,
    /// The PEM certificate chain. Together with a private key, it enables HTTPS.
    pub certificate_file: Option<PathBuf>,
    /// The PEM private key.
    pub private_key_file: Option<PathBuf>,
    /// Whether a proxy in front of the node terminates TLS. Without a proxy or a certificate, only
    /// a loopback address is allowed.
    pub behind_tls_proxy: bool,
    /// Like [`ApiSettings::trusted_proxies`], for this listener.
    pub trusted_proxies: Vec<IpNetwork>,
    /// Whether `/metrics` is accessible without an API key.
    pub metrics_public: bool,
}

impl Default for AdminSettings {
    fn default() -> Self {
        Self {
            listen: ListenAddress::loopback(7401),
            certificate_file: None,
            private_key_file: None,
            behind_tls_proxy: false,
            trusted_proxies: Vec::new(),
            metrics_public: false,
        }
    }
}

/// `[outbound]`: requests to login providers and webhook endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OutboundSettings {
    /// Internal networks that the node may connect to, even without HTTPS.
    pub allow_networks: Vec<IpNetwork>,
    /// CAs to trust in addition to the system roots.
    pub ca_file: Option<PathBuf>,
}

/// `[redis]`: the Redis-compatible listener.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RedisSettings {
    /// `None` disables the listener.
    pub listen: Option<ListenAddress>,
    /// The address advertised to clients. See
    /// [`Config::address_for_clients`](super::Config::address_for_clients) for the default.
    pub advertise: Option<NodeAddress>,
    /// The PEM certificate chain. Together with a private key, it makes TLS mandatory.
    pub certificate_file: Option<PathBuf>,
    /// The PEM private key.
    pub private_key_file: Option<PathBuf>,
    /// Whether a proxy in front of the node terminates TLS. Without a proxy or a certificate, only
    /// a loopback address is allowed.
    pub behind_tls_proxy: bool,
    /// Number of threads that run commands.
    pub workers: u64,
    /// Session fields that identify the user, in addition to those of known frameworks.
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

/// `[sentinel]`: the listener that directs Redis clients to a node. It uses the `[redis]`
/// certificate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SentinelSettings {
    /// `None` disables the listener.
    pub listen: Option<ListenAddress>,
    /// The address advertised to clients, like `redis.advertise`.
    pub advertise: Option<NodeAddress>,
    /// The master names that the Sentinel reports.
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
    pub listen: Option<ListenAddress>,
    /// The address advertised to other nodes. See
    /// [`Config::peer_address`](super::Config::peer_address) for the default.
    pub advertise: Option<NodeAddress>,
}
