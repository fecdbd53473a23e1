//! All of a node's settings, and the addresses derived from them.

use super::address::{ListenAddress, NodeAddress, PEER_PORT};
use super::policy::PolicySettings;
use super::sections::{
    ActorsSettings, AdminSettings, ApiSettings, BackupSettings, ClusterSettings, FeedSettings,
    NodeSettings, OutboundSettings, PeerSettings, RaftSettings, RedisSettings, SentinelSettings,
    StoreSettings,
};
use curfew_consensus::raft::is_loopback;
use curfew_model::command::DisabledTasks;
use curfew_model::domain::NodeTiming;
use curfew_telemetry::LogSettings;
use serde::{Deserialize, Serialize};

/// The Redis and Sentinel ports when the peer port is the default.
const REDIS_PORT: u16 = 7406;
const SENTINEL_PORT: u16 = 7407;

/// A node's settings, as returned by [`Config::load`].
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The node's ID and data directory.
    pub node: NodeSettings,
    /// The listener for applications, verifiers and proxies.
    pub api: ApiSettings,
    /// The listener for operators.
    pub admin: AdminSettings,
    /// The Redis-compatible listener.
    pub redis: RedisSettings,
    /// The listener that directs Redis clients to a node.
    pub sentinel: SentinelSettings,
    /// The listener for the other nodes.
    pub peer: PeerSettings,
    pub cluster: ClusterSettings,
    /// Elections, freshness and snapshots.
    pub raft: RaftSettings,
    /// The initial policy if this node forms a cluster.
    pub policy: PolicySettings,
    /// The revocation feed.
    pub feed: FeedSettings,
    /// Session actors.
    pub actors: ActorsSettings,
    /// Disk and caches.
    pub store: StoreSettings,
    /// Scheduled backups and archiving.
    pub backup: BackupSettings,
    /// Requests to login providers and webhook endpoints.
    pub outbound: OutboundSettings,
    /// Logging to standard error.
    pub log: LogSettings,
}

impl Config {
    /// Returns the `curfew policy set` arguments for the settings that have no effect.
    pub(crate) fn ignored_settings(&self, state: &curfew_state::State) -> Vec<String> {
        self.policy
            .ignored_settings(self.cluster.issuer.as_deref(), state)
    }

    /// The address at which other nodes reach the peer listener. In order of precedence:
    /// `peer.advertise`, this node's entry in `cluster.peers`, `node.advertise`, and
    /// [`Self::peer_listen`].
    pub fn peer_address(&self) -> NodeAddress {
        self.configured_peer_address()
            .unwrap_or_else(|| self.peer_listen().into())
    }

    /// Whether a peer address is explicitly configured.
    pub fn has_peer_address(&self) -> bool {
        self.configured_peer_address().is_some() || self.peer.listen.is_some()
    }

    fn configured_peer_address(&self) -> Option<NodeAddress> {
        self.explicit_peer_address()
            .or_else(|| self.node.advertise.clone())
    }

    fn explicit_peer_address(&self) -> Option<NodeAddress> {
        let from_peer_list = self
            .cluster
            .member(self.node.id)
            .map(|member| member.peer.clone());
        self.peer.advertise.clone().or(from_peer_list)
    }

    /// Returns `peer.listen` if set. Otherwise, a node with a non-loopback advertised address binds
    /// that port on all interfaces, and any other node binds loopback with the `node.advertise`
    /// port or 7402.
    pub fn peer_listen(&self) -> ListenAddress {
        let from_advertised = match self.explicit_peer_address() {
            Some(address) if address.is_loopback() => None,
            Some(address) => Some(address.to_listen_address()),
            None => self
                .node
                .advertise
                .as_ref()
                .map(NodeAddress::to_listen_address),
        };
        self.peer
            .listen
            .or(from_advertised)
            .unwrap_or(ListenAddress::loopback(PEER_PORT))
    }

    /// Binds `api` and `admin` to all interfaces if `node.advertise` is not loopback and their
    /// traffic is encrypted. A TLS proxy is not enough for `admin`, because the listener itself would
    /// accept plain HTTP. Explicit listen addresses are left unchanged.
    pub(super) fn expose_listeners(&mut self, is_default: impl Fn(&str) -> bool) {
        let Some(advertise) = self
            .node
            .advertise
            .as_ref()
            .filter(|address| !address.is_loopback())
        else {
            return;
        };
        if (self.api.behind_tls_proxy || self.api.certificate_file.is_some() || self.node.tls)
            && is_default("api.listen")
        {
            self.api.listen = advertise
                .with_port(self.api.listen.0.port())
                .to_listen_address();
        }
        if self.admin.certificate_file.is_some() && is_default("admin.listen") {
            self.admin.listen = advertise
                .with_port(self.admin.listen.0.port())
                .to_listen_address();
        }
    }

    /// Assigns default Redis and Sentinel addresses if `node.redis` is set. The ports are offset
    /// from the peer port so that nodes on the same machine don't collide.
    pub(super) fn apply_redis_defaults(&mut self) {
        if !self.node.redis {
            return;
        }
        let peer_port = self.peer_listen().0.port();
        let offset_port = |default_port: u16| match peer_port {
            0 => 0,
            port => port.saturating_add(default_port - PEER_PORT),
        };
        let is_encrypted = self.redis_certificate().is_some() || self.redis.behind_tls_proxy;
        let default_listen = match &self.node.advertise {
            Some(address) if is_encrypted && !address.is_loopback() => address
                .with_port(offset_port(REDIS_PORT))
                .to_listen_address(),
            _ => ListenAddress::loopback(offset_port(REDIS_PORT)),
        };
        let mut sentinel = *self.redis.listen.get_or_insert(default_listen);
        sentinel.0.set_port(offset_port(SENTINEL_PORT));
        self.sentinel.listen.get_or_insert(sentinel);
    }

    /// Returns the issuer for a new cluster: `cluster.issuer`, or else the advertised API address.
    pub fn initial_issuer(&self) -> String {
        self.issuer_at(&self.api_address().to_string())
    }

    /// Like [`Self::initial_issuer`], once a listener on port 0 has its real `address`.
    pub(crate) fn issuer_at(&self, address: &str) -> String {
        let from_address = || {
            let has_ca = self.node.tls && self.api.certificate_file.is_none();
            if is_loopback(address) && (!has_ca || self.api.behind_tls_proxy) {
                format!("http://{}", address.replace("localhost", "127.0.0.1"))
            } else {
                format!("https://{}", address.trim_end_matches(":443"))
            }
        };
        self.cluster.issuer.clone().unwrap_or_else(from_address)
    }

    /// Returns the Redis or Sentinel address to give clients: `advertise` if set, otherwise
    /// `listen`. A wildcard host is replaced with the API or peer host.
    pub fn address_for_clients(
        &self,
        listen: ListenAddress,
        advertise: Option<&NodeAddress>,
    ) -> NodeAddress {
        let machine_address = || {
            let api = Some(self.api_address()).filter(|address| !address.is_loopback());
            api.unwrap_or_else(|| self.peer_address())
                .with_port(listen.0.port())
        };
        let default = || listen.0.ip().is_unspecified().then(machine_address);
        advertise
            .cloned()
            .or_else(default)
            .unwrap_or_else(|| listen.into())
    }

    /// Returns a warning for each path in `redis.user_fields` that cannot identify a user.
    pub fn user_field_warnings(&self) -> impl Iterator<Item = String> {
        self.redis.user_fields.iter().filter_map(|path| {
            let error = curfew_values::check_path(path).err()?;
            Some(format!(
                "redis.user_fields: {path:?} is unlikely to identify a user: {error}"
            ))
        })
    }

    pub fn disabled_tasks(&self) -> DisabledTasks {
        DisabledTasks::new(&self.node.disabled_tasks)
    }

    /// Returns the timing settings that constrain which policies this node can support.
    pub fn node_timing(&self) -> NodeTiming {
        NodeTiming {
            refresh_interval_ms: self.raft.refresh_interval_ms,
            feed_heartbeat_ms: self.feed.heartbeat_ms,
            leader_change_ms: self.raft.leader_change_ms(),
        }
    }

    /// The address at which clients reach the `api` listener. In order of precedence:
    /// `api.advertise`, this node's entry in `cluster.peers`, the host of `node.advertise` if
    /// `api.listen` is not loopback, and `api.listen`.
    pub fn api_address(&self) -> NodeAddress {
        let from_peer_list = self
            .cluster
            .member(self.node.id)
            .map(|member| member.api.clone());
        let from_node_address = || {
            self.node
                .advertise
                .as_ref()
                .filter(|_| !self.api.listen.is_loopback())
                .map(|node| node.with_port(self.api.listen.0.port()))
        };
        self.api
            .advertise
            .clone()
            .or(from_peer_list)
            .or_else(from_node_address)
            .unwrap_or_else(|| self.api.listen.into())
    }
}
