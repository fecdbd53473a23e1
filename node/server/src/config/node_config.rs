//! All of a node's settings, and the addresses derived from them.

use super::address::{Listen, NodeAddress, PEER_PORT};
use super::parts::{
    ActorsSettings, AdminSettings, ApiSettings, BackupSettings, ClusterSettings, FeedSettings,
    ISSUER, NodeSettings, OutboundSettings, PeerSettings, RaftSettings, RedisSettings,
    SentinelSettings, StoreSettings,
};
use super::policy::PolicySettings;
use curfew_model::command::DisabledTasks;
use curfew_model::domain::NodeTiming;
use curfew_telemetry::LogSettings;
use serde::{Deserialize, Serialize};

/// The `redis` and Sentinel ports that go with the default peer port.
const REDIS_PORT: u16 = 7406;
const SENTINEL_PORT: u16 = 7407;

/// All settings of a node. [`Config::load`] creates them; the default is what a node without a
/// configuration file uses.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The id of this node and the place of its data.
    pub node: NodeSettings,
    /// The listener for applications, verifiers and proxies.
    pub api: ApiSettings,
    /// The listener for operators.
    pub admin: AdminSettings,
    /// The listener for applications that keep their sessions in Redis.
    pub redis: RedisSettings,
    /// The listener that tells these applications which node to use.
    pub sentinel: SentinelSettings,
    /// The listener for the other nodes.
    pub peer: PeerSettings,
    /// The cluster that this node is part of.
    pub cluster: ClusterSettings,
    /// Elections, freshness and snapshots.
    pub raft: RaftSettings,
    /// The policy of a cluster that this node forms.
    pub policy: PolicySettings,
    /// The revocation feed.
    pub feed: FeedSettings,
    /// Session actors.
    pub actors: ActorsSettings,
    /// Disk and caches.
    pub store: StoreSettings,
    /// Backups that this node makes by itself.
    pub backup: BackupSettings,
    /// Calls to login providers and the receivers of webhooks.
    pub outbound: OutboundSettings,
    /// The log on standard error.
    pub log: LogSettings,
}

impl Config {
    /// The address at which other nodes reach the peer listener. In order of precedence:
    /// `peer.advertise`, this node's entry in `cluster.peers`, `node.advertise`, and
    /// [`Self::peer_listen`].
    #[must_use]
    pub fn peer_address(&self) -> NodeAddress {
        self.configured_peer_address()
            .unwrap_or_else(|| self.peer_listen().into())
    }

    /// Whether the settings contain an address at which other nodes reach the peer listener.
    #[must_use]
    pub fn tells_peer_address(&self) -> bool {
        self.configured_peer_address().is_some() || self.peer.listen.is_some()
    }

    fn configured_peer_address(&self) -> Option<NodeAddress> {
        self.peer_entry().or_else(|| self.node.advertise.clone())
    }

    fn peer_entry(&self) -> Option<NodeAddress> {
        let own = self
            .cluster
            .member(self.node.id)
            .map(|member| member.peer.clone());
        self.peer.advertise.clone().or(own)
    }

    /// The address of the peer listener: `peer.listen` if set. Otherwise, if the other nodes get an
    /// address that is not loopback, the port of that address on all interfaces. Otherwise a
    /// loopback address, with the port of `node.advertise` or 7402.
    #[must_use]
    pub fn peer_listen(&self) -> Listen {
        let of_address = match self.peer_entry() {
            Some(address) if address.is_loopback() => None,
            Some(address) => Some(address.listener()),
            None => self.node.advertise.as_ref().map(NodeAddress::listener),
        };
        self.peer
            .listen
            .or(of_address)
            .unwrap_or(Listen::loopback(PEER_PORT))
    }

    /// Makes `api` and `admin` listen on all interfaces too, if `node.advertise` names an address
    /// for other machines and the traffic is encrypted. A listener with an explicit address does
    /// not change.
    pub(super) fn open_listeners(&mut self, is_default: impl Fn(&str) -> bool) {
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
            self.api.listen = advertise.with_port(self.api.listen.0.port()).listener();
        }
        if (self.admin.behind_tls_proxy || self.admin.certificate_file.is_some())
            && is_default("admin.listen")
        {
            self.admin.listen = advertise.with_port(self.admin.listen.0.port()).listener();
        }
    }

    /// With `node.redis`, gives `redis` and the Sentinel an address if they have none. Their ports
    /// follow the peer port, so that several nodes on one machine get different ones.
    pub(super) fn switch_on_redis(&mut self) {
        if !self.node.redis {
            return;
        }
        let peer_port = self.peer_listen().0.port();
        let port_like = |usual: u16| match peer_port {
            0 => 0,
            port => port.saturating_add(usual - PEER_PORT),
        };
        let is_encrypted = self.redis_certificate().is_some() || self.redis.behind_tls_proxy;
        let usual = match &self.node.advertise {
            Some(address) if is_encrypted && !address.is_loopback() => {
                address.with_port(port_like(REDIS_PORT)).listener()
            }
            _ => Listen::loopback(port_like(REDIS_PORT)),
        };
        let mut sentinel = *self.redis.listen.get_or_insert(usual);
        sentinel.0.set_port(port_like(SENTINEL_PORT));
        self.sentinel.listen.get_or_insert(sentinel);
    }

    /// The issuer of a cluster that this node forms: `cluster.issuer` if set, otherwise the address
    /// at which other machines reach the `api` listener.
    #[must_use]
    pub fn issuer_at_init(&self) -> String {
        let address = self.api_address();
        let of_address = || {
            let has_ca = self.node.tls && self.api.certificate_file.is_none();
            if address.is_loopback() && (!has_ca || self.api.behind_tls_proxy) {
                ISSUER.to_owned()
            } else {
                format!("https://{}", address.as_str().trim_end_matches(":443"))
            }
        };
        self.cluster.issuer.clone().unwrap_or_else(of_address)
    }

    /// The address at which clients reach the `redis` listener or the Sentinel: its `advertise`, else
    /// `listen`. For all interfaces, the host is that of the `api` listener or of the peer listener.
    #[must_use]
    pub fn address_for_clients(
        &self,
        listen: Listen,
        advertise: Option<&NodeAddress>,
    ) -> NodeAddress {
        let of_machine = || {
            let api = Some(self.api_address()).filter(|it| !it.is_loopback());
            api.unwrap_or_else(|| self.peer_address())
                .with_port(listen.0.port())
        };
        let default = || listen.0.ip().is_unspecified().then(of_machine);
        advertise
            .cloned()
            .or_else(default)
            .unwrap_or_else(|| listen.into())
    }

    /// A warning for each path in `redis.user_fields` that can find no user.
    pub fn field_warnings(&self) -> impl Iterator<Item = String> {
        self.redis.user_fields.iter().filter_map(|path| {
            let error = curfew_values::check_path(path).err()?;
            Some(format!(
                "redis.user_fields: {path:?} is unlikely to identify a user: {error}"
            ))
        })
    }

    /// The periodic tasks that this node does not run.
    #[must_use]
    pub fn disabled_tasks(&self) -> DisabledTasks {
        DisabledTasks::new(&self.node.disabled_tasks)
    }

    /// The timing of this node, which limits the policies that it can follow.
    #[must_use]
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
    #[must_use]
    pub fn api_address(&self) -> NodeAddress {
        let own = self
            .cluster
            .member(self.node.id)
            .map(|member| member.api.clone());
        let of_node = || {
            self.node
                .advertise
                .as_ref()
                .filter(|_| !self.api.listen.is_loopback())
                .map(|node| node.with_port(self.api.listen.0.port()))
        };
        self.api
            .advertise
            .clone()
            .or(own)
            .or_else(of_node)
            .unwrap_or_else(|| self.api.listen.into())
    }
}
