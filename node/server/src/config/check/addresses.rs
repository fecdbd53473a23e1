//! Validates the addresses: which combinations are allowed, and which require TLS.

use super::{ConfigCheck, MIB};
use crate::config::kept::formed::is_joined_file;
use crate::config::limits::MEMBERS_MAX;
use crate::config::{Config, Listen};
use curfew_platform::open_files::WORKERS_MAX;
use std::collections::BTreeSet;

const USER_FIELDS_MAX: usize = 16;
const USER_FIELD_MAX_BYTES: usize = 128;
const SENTINEL_NAMES_MAX: usize = 16;

impl ConfigCheck<'_> {
    pub(super) fn listeners(&mut self, config: &Config) {
        let (api, admin) = (&config.api, &config.admin);
        let has_certificate = self.certificate(
            "api",
            api.certificate_file.is_some(),
            api.private_key_file.is_some(),
        );
        let is_encrypted = has_certificate || api.behind_tls_proxy || config.node.tls;
        self.tls("api", api.listen, is_encrypted);
        let has_certificate = self.certificate(
            "admin",
            admin.certificate_file.is_some(),
            admin.private_key_file.is_some(),
        );
        self.tls(
            "admin",
            admin.listen,
            has_certificate || admin.behind_tls_proxy || config.node.tls,
        );
        self.redis(config);
        self.sentinel(config);
        if config.api.listen.0.ip().is_unspecified()
            && config.api_address() == config.api.listen.into()
        {
            self.refuse(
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
        for (at, (key, listen)) in listeners.iter().enumerate() {
            let twin = listeners[..at]
                .iter()
                .find(|(_, other)| other.0 == listen.0 && listen.0.port() != 0);
            if let Some((other, _)) = twin {
                self.refuse(
                    key,
                    format!(
                        "{listen} is also the value of {other}: each listener needs its own port"
                    ),
                );
            }
        }
        self.within(
            "api.body_max_bytes",
            config.api.body_max_bytes,
            1_024..=16 * MIB,
        );
        self.within("api.workers", config.api.workers, 1..=WORKERS_MAX);
    }

    fn redis(&mut self, config: &Config) {
        let redis = &config.redis;
        let has_certificate = self.certificate(
            "redis",
            redis.certificate_file.is_some(),
            redis.private_key_file.is_some(),
        );
        if let Some(listen) = redis.listen {
            let is_encrypted = has_certificate || redis.behind_tls_proxy || config.node.tls;
            self.tls("redis", listen, is_encrypted);
        }
        self.within("redis.workers", redis.workers, 1..=WORKERS_MAX);
        let is_name = |name: &String| {
            (1..=USER_FIELD_MAX_BYTES).contains(&name.len())
                && name.bytes().all(|b| b.is_ascii_graphic())
        };
        if redis.user_fields.len() > USER_FIELDS_MAX || !redis.user_fields.iter().all(is_name) {
            self.refuse(
                "redis.user_fields",
                format!("must be at most {USER_FIELDS_MAX} names, each of 1 to {USER_FIELD_MAX_BYTES} visible ASCII characters"),
            );
        }
    }

    fn sentinel(&mut self, config: &Config) {
        let (redis, sentinel) = (&config.redis, &config.sentinel);
        let Some(listen) = sentinel.listen else {
            return;
        };
        let Some(redis_listen) = redis.listen else {
            return self.refuse(
                "redis.listen",
                "must be set together with sentinel.listen: the Sentinel directs clients to that address"
                    .to_owned(),
            );
        };
        if !listen.is_loopback() && config.redis_certificate().is_none() && !redis.behind_tls_proxy
        {
            let remedy = "set node.tls = true, or set redis.certificate_file and redis.private_key_file, or put a TLS proxy in front and set redis.behind_tls_proxy = true";
            self.refuse(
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
                self.refuse(key, format!("must be an address at which clients can reach this machine: the Sentinel would send them to {address}"));
            }
        }
        let is_name =
            |name: &String| !name.is_empty() && name.bytes().all(|b| b.is_ascii_graphic());
        if !(1..=SENTINEL_NAMES_MAX).contains(&sentinel.names.len())
            || !sentinel.names.iter().all(is_name)
        {
            self.refuse(
                "sentinel.names",
                format!("must be 1 to {SENTINEL_NAMES_MAX} names of visible ASCII characters"),
            );
        }
    }

    /// Checks that the certificate and key are set together. Returns whether either is set.
    fn certificate(&mut self, section: &str, certificate: bool, private_key: bool) -> bool {
        if certificate != private_key {
            let (set, missing) = if certificate {
                ("certificate_file", "private_key_file")
            } else {
                ("private_key_file", "certificate_file")
            };
            self.refuse(
                &format!("{section}.{missing}"),
                format!("must be set together with {section}.{set}: TLS needs both"),
            );
        }
        certificate || private_key
    }

    fn tls(&mut self, section: &str, listen: Listen, is_encrypted: bool) {
        if !listen.is_loopback() && !is_encrypted {
            let message = format!(
                "{listen} is not loopback, and its traffic is not encrypted: set node.tls = true, or set {section}.certificate_file and {section}.private_key_file, or \
                 put a TLS proxy in front and set {section}.behind_tls_proxy = true"
            );
            self.refuse(&format!("{section}.listen"), message);
        }
    }

    pub(super) fn peer_addresses(&mut self, config: &Config) {
        if let Some(address) = config
            .node
            .advertise
            .as_ref()
            .filter(|address| address.is_unspecified())
        {
            self.refuse(
                "node.advertise",
                format!("other nodes cannot connect to {address}: set an address of this machine"),
            );
        }
        let (listen, reported) = (config.peer_listen(), config.peer_address());
        if listen.0.ip().is_unspecified() && reported == listen.into() {
            self.refuse("peer.advertise", format!("must be set when peer.listen is {listen}: the other nodes need an address of this machine"));
        }
        if listen.is_loopback() && !reported.is_loopback() {
            self.refuse("peer.listen", format!("{listen} is loopback, but the other nodes connect to {reported}: remove or correct peer.listen"));
        }
        let others = config
            .cluster
            .peers
            .iter()
            .filter(|member| member.id != config.node.id)
            .map(|member| ("cluster.peers", &member.peer));
        let joined = config
            .cluster
            .join
            .iter()
            .map(|address| ("cluster.join", address));
        if let Some((key, other)) = others
            .chain(joined)
            .find(|(_, other)| other.is_loopback() != reported.is_loopback())
        {
            let (near, far) = if reported.is_loopback() {
                (&reported, other)
            } else {
                (other, &reported)
            };
            self.refuse(key, format!("{near} is loopback, and {far} is not: a node on another machine cannot reach {near}"));
        }
    }

    pub(super) fn members(&mut self, config: &Config) {
        let peers = &config.cluster.peers;
        if peers.is_empty() {
            return;
        }
        if peers.len() > MEMBERS_MAX {
            self.refuse(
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
                self.refuse(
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
                    self.refuse(
                        "cluster.peers",
                        format!("{address} is listed twice: every listener needs its own address"),
                    );
                }
            }
        }
        self.own_entry(config);
    }

    fn own_entry(&mut self, config: &Config) {
        let Some(own) = config.cluster.member(config.node.id) else {
            let ids: Vec<_> = config
                .cluster
                .peers
                .iter()
                .map(|member| member.id.to_string())
                .collect();
            self.refuse(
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
            ("peer.advertise", &config.peer.advertise, &own.peer),
            ("api.advertise", &config.api.advertise, &own.api),
        ] {
            if let Some(advertise) = advertise.as_ref().filter(|advertise| *advertise != listed) {
                self.refuse(key, format!("{advertise} is not the address of this node in cluster.peers, {listed}: use the same address in both"));
            }
        }
    }

    pub(super) fn join(&mut self, config: &Config) {
        let cluster = &config.cluster;
        if !cluster.join.is_empty() && !cluster.peers.is_empty() {
            self.refuse("cluster.join", "cannot be set together with cluster.peers: a node either forms a cluster or joins one");
        }
        if cluster.join.len() > MEMBERS_MAX {
            self.refuse(
                "cluster.join",
                format!(
                    "lists {} addresses, but at most {MEMBERS_MAX} are allowed",
                    cluster.join.len()
                ),
            );
        }
        // The list may include this node if all machines share it, or if this node took over
        // another member's address.
        let names_only_this = !cluster.join.is_empty()
            && cluster
                .join
                .iter()
                .all(|address| *address == config.peer_address());
        if names_only_this && !is_joined_file(&(self.source_of)("cluster.join")) {
            self.refuse(
                "cluster.join",
                format!(
                    "includes this node's own address, {}: list other members only",
                    config.peer_address()
                ),
            );
        }
    }
}
