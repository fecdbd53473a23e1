//! Validates the addresses: which combinations are allowed, and which require TLS.

use super::{MIB, Validator};
use crate::config::limits::MEMBERS_MAX;
use crate::config::persistence::cluster_metadata::is_join_settings_file;
use crate::config::{Config, ListenAddress};
use curfew_platform::open_files::WORKERS_MAX;
use std::collections::BTreeSet;

const USER_FIELDS_MAX: usize = 16;
const USER_FIELD_MAX_BYTES: usize = 128;
const SENTINEL_NAMES_MAX: usize = 16;

impl Validator<'_> {
    pub(super) fn check_listeners(&mut self, config: &Config) {
        let api = &config.api;
        let admin = &config.admin;
        let has_certificate = self.check_certificate_pair(
            "api",
            api.certificate_file.is_some(),
            api.private_key_file.is_some(),
        );
        let is_encrypted = has_certificate || api.behind_tls_proxy || config.node.tls;
        self.check_tls("api", api.listen, is_encrypted);
        let has_certificate = self.check_certificate_pair(
            "admin",
            admin.certificate_file.is_some(),
            admin.private_key_file.is_some(),
        );
        self.check_tls(
            "admin",
            admin.listen,
            has_certificate || admin.behind_tls_proxy || config.node.tls,
        );
        self.check_redis(config);
        self.check_sentinel(config);
        if config.api.listen.0.ip().is_unspecified()
            && config.api_address() == config.api.listen.into()
        {
            self.reject(
                "api.advertise",
                format!(
                    "must be set when api.listen is {}: clients cannot connect to that address",
                    config.api.listen
                ),
            );
        }
        let redis = config.redis.listen.map(|listen| ("redis.listen", listen));
        let listeners: Vec<_> = [
            ("api.listen", config.api.listen),
            ("admin.listen", config.admin.listen),
            ("peer.listen", config.peer_listen()),
        ]
        .into_iter()
        .chain(redis)
        .chain(
            config
                .sentinel
                .listen
                .map(|listen| ("sentinel.listen", listen)),
        )
        .collect();
        for (index, (key, listen)) in listeners.iter().enumerate() {
            let duplicate = listeners[..index]
                .iter()
                .find(|(_, other)| other.0 == listen.0 && listen.0.port() != 0);
            if let Some((other_key, _)) = duplicate {
                self.reject(
                    key,
                    format!(
                        "{listen} is also the value of {other_key}: each listener needs its own port"
                    ),
                );
            }
        }
        self.check_range(
            "api.body_max_bytes",
            config.api.body_max_bytes,
            1_024..=16 * MIB,
        );
        self.check_range("api.workers", config.api.workers, 1..=WORKERS_MAX);
    }

    fn check_redis(&mut self, config: &Config) {
        let redis = &config.redis;
        let has_certificate = self.check_certificate_pair(
            "redis",
            redis.certificate_file.is_some(),
            redis.private_key_file.is_some(),
        );
        if let Some(listen) = redis.listen {
            let is_encrypted = has_certificate || redis.behind_tls_proxy || config.node.tls;
            self.check_tls("redis", listen, is_encrypted);
        }
        self.check_range("redis.workers", redis.workers, 1..=WORKERS_MAX);
        let is_valid_name = |name: &String| {
            (1..=USER_FIELD_MAX_BYTES).contains(&name.len())
                && name.bytes().all(|b| b.is_ascii_graphic())
        };
        if redis.user_fields.len() > USER_FIELDS_MAX || !redis.user_fields.iter().all(is_valid_name)
        {
            self.reject(
                "redis.user_fields",
                format!("must be at most {USER_FIELDS_MAX} names, each of 1 to {USER_FIELD_MAX_BYTES} visible ASCII characters"),
            );
        }
    }

    fn check_sentinel(&mut self, config: &Config) {
        let redis = &config.redis;
        let sentinel = &config.sentinel;
        let Some(listen) = sentinel.listen else {
            return;
        };
        let Some(redis_listen) = redis.listen else {
            return self.reject(
                "redis.listen",
                "must be set together with sentinel.listen: the Sentinel directs clients to that address"
                    .to_owned(),
            );
        };
        if !listen.is_loopback() && config.redis_certificate().is_none() && !redis.behind_tls_proxy
        {
            let remedy = "set node.tls = true, or set redis.certificate_file and redis.private_key_file, or put a TLS proxy in front and set redis.behind_tls_proxy = true";
            self.reject(
                "sentinel.listen",
                format!("{listen} is not loopback, and its traffic is not encrypted: {remedy}"),
            );
        }
        for (key, bound, advertise) in [
            ("redis.advertise", redis_listen, &redis.advertise),
            ("sentinel.advertise", listen, &sentinel.advertise),
        ] {
            let address = config.address_for_clients(bound, advertise.as_ref());
            if address.is_unspecified()
                || advertise.is_none() && address.is_loopback() && !listen.is_loopback()
            {
                self.reject(key, format!("must be an address at which clients can reach this machine: the Sentinel would send them to {address}"));
            }
        }
        let is_valid_name =
            |name: &String| !name.is_empty() && name.bytes().all(|b| b.is_ascii_graphic());
        if !(1..=SENTINEL_NAMES_MAX).contains(&sentinel.names.len())
            || !sentinel.names.iter().all(is_valid_name)
        {
            self.reject(
                "sentinel.names",
                format!("must be 1 to {SENTINEL_NAMES_MAX} names of visible ASCII characters"),
            );
        }
    }

    /// Checks that the certificate and key are set together. Returns whether either is set.
    fn check_certificate_pair(
        &mut self,
        section: &str,
        has_certificate: bool,
        has_private_key: bool,
    ) -> bool {
        if has_certificate != has_private_key {
            let (set, missing) = if has_certificate {
                ("certificate_file", "private_key_file")
            } else {
                ("private_key_file", "certificate_file")
            };
            self.reject(
                &format!("{section}.{missing}"),
                format!("must be set together with {section}.{set}: TLS needs both"),
            );
        }
        has_certificate || has_private_key
    }

    fn check_tls(&mut self, section: &str, listen: ListenAddress, is_encrypted: bool) {
        if !listen.is_loopback() && !is_encrypted {
            let message = format!(
                "{listen} is not loopback, and its traffic is not encrypted: set node.tls = true, or set {section}.certificate_file and {section}.private_key_file, or \
                 put a TLS proxy in front and set {section}.behind_tls_proxy = true"
            );
            self.reject(&format!("{section}.listen"), message);
        }
    }

    pub(super) fn check_peer_addresses(&mut self, config: &Config) {
        if let Some(address) = config
            .node
            .advertise
            .as_ref()
            .filter(|address| address.is_unspecified())
        {
            self.reject(
                "node.advertise",
                format!("other nodes cannot connect to {address}: set an address of this machine"),
            );
        }
        let listen = config.peer_listen();
        let advertised = config.peer_address();
        if listen.0.ip().is_unspecified() && advertised == listen.into() {
            self.reject("peer.advertise", format!("must be set when peer.listen is {listen}: the other nodes need an address of this machine"));
        }
        if listen.is_loopback() && !advertised.is_loopback() {
            self.reject("peer.listen", format!("{listen} is loopback, but the other nodes connect to {advertised}: remove or correct peer.listen"));
        }
        let other_peers = config
            .cluster
            .peers
            .iter()
            .filter(|member| member.id != config.node.id)
            .map(|member| ("cluster.peers", &member.peer));
        let join_addresses = config
            .cluster
            .join
            .iter()
            .map(|address| ("cluster.join", address));
        if let Some((key, other)) = other_peers
            .chain(join_addresses)
            .find(|(_, other)| other.is_loopback() != advertised.is_loopback())
        {
            let (loopback, remote) = if advertised.is_loopback() {
                (&advertised, other)
            } else {
                (other, &advertised)
            };
            self.reject(key, format!("{loopback} is loopback, and {remote} is not: a node on another machine cannot reach {loopback}"));
        }
    }

    pub(super) fn check_members(&mut self, config: &Config) {
        let peers = &config.cluster.peers;
        if peers.is_empty() {
            return;
        }
        if peers.len() > MEMBERS_MAX {
            self.reject(
                "cluster.peers",
                format!(
                    "lists {} members, but at most {MEMBERS_MAX} are allowed",
                    peers.len()
                ),
            );
        }
        let mut ids = BTreeSet::new();
        let mut addresses = BTreeSet::new();
        for member in peers {
            if member.id == 0 || !ids.insert(member.id) {
                self.reject(
                    "cluster.peers",
                    format!(
                        "id {} is zero or listed twice: every member needs a unique id of 1 or higher",
                        member.id
                    ),
                );
            }
            // Two members on different machines can both have a loopback `api` address.
            let api =
                Some(&member.api).filter(|api| !api.is_loopback() || member.peer.is_loopback());
            for address in [Some(&member.peer), api].into_iter().flatten() {
                if !addresses.insert(address) {
                    self.reject(
                        "cluster.peers",
                        format!("{address} is listed twice: every listener needs its own address"),
                    );
                }
            }
        }
        self.check_local_member(config);
    }

    fn check_local_member(&mut self, config: &Config) {
        let Some(local) = config.cluster.member(config.node.id) else {
            // This node joins the cluster that the listed ones form.
            if !config.cluster.join.is_empty() {
                return;
            }
            let ids: Vec<_> = config
                .cluster
                .peers
                .iter()
                .map(|member| member.id.to_string())
                .collect();
            self.reject(
                "cluster.peers",
                format!(
                    "lists the members {} but not this node, whose node.id is {}: add this node, or correct node.id",
                    ids.join(", "),
                    config.node.id
                ),
            );
            return;
        };
        for (key, advertise, listed) in [
            ("peer.advertise", &config.peer.advertise, &local.peer),
            ("api.advertise", &config.api.advertise, &local.api),
        ] {
            if let Some(advertise) = advertise.as_ref().filter(|advertise| *advertise != listed) {
                self.reject(key, format!("{advertise} is not the address of this node in cluster.peers, {listed}: use the same address in both"));
            }
        }
    }

    pub(super) fn check_join(&mut self, config: &Config) {
        let cluster = &config.cluster;
        if cluster.join.len() > MEMBERS_MAX {
            self.reject(
                "cluster.join",
                format!(
                    "lists {} addresses, but at most {MEMBERS_MAX} are allowed",
                    cluster.join.len()
                ),
            );
        }
        // The list may include this node if all machines share it, or if this node took over
        // another member's address.
        let lists_only_self = !cluster.join.is_empty()
            && cluster
                .join
                .iter()
                .all(|address| *address == config.peer_address());
        if lists_only_self && !is_join_settings_file(&(self.key_source)("cluster.join")) {
            self.reject(
                "cluster.join",
                format!(
                    "includes this node's own address, {}: list other members only",
                    config.peer_address()
                ),
            );
        }
    }
}
