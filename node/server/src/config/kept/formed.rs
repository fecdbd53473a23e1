//! Cluster metadata files in the data directory.
//!
//! `formed.json` contains the cluster's properties. It lets `curfew config check` validate the
//! settings while the node is running, and tells a restarted node the releases of members that are
//! down.
//!
//! `joined.toml`, written by `curfew join`, contains the settings that the node received when it
//! joined. The operator's settings override them, except for the node ID, because a data directory
//! belongs to one ID.

use crate::config::address::advertised;
use crate::config::error::{ConfigError, SettingProblem};
use crate::config::settings_file::text_of;
use crate::config::{Config, MEMBERS_MAX, NodeAddress, Secret, keep_secret_again, text_file};
use curfew_consensus::raft::is_loopback;
use curfew_model::domain::NodeId;
use curfew_store::belongs_to_cluster;
use figment::providers::{Format as _, Toml};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const FORMED_FILE: &str = "formed.json";

/// Properties of an existing cluster that settings cannot override.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Formed {
    /// The node that owns the data directory.
    pub node_id: NodeId,
    /// The current JWT issuer, followed by earlier ones.
    pub issuers: Vec<String>,
    /// The JWT `aud` for sessions that do not specify an audience.
    pub default_audience: String,
    /// The newest peer protocol that each other member has announced. Missing in files from earlier
    /// releases.
    #[serde(default)]
    pub member_protocols: BTreeMap<NodeId, u32>,
    /// Each member's peer address. Missing in files from earlier releases.
    #[serde(default)]
    pub member_addresses: BTreeMap<NodeId, String>,
}

impl Formed {
    /// Writes the cluster's properties to the data directory if they have changed. On a node that
    /// joined, it also updates the saved settings with the current addresses.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn keep(&self, data_dir: &Path) -> io::Result<()> {
        if Self::read(data_dir).as_ref() != Some(self) {
            keep_secret_again(
                &data_dir.join(FORMED_FILE),
                &Secret::new(serde_json::to_string(self)?),
            )?;
        }
        if !Joined::is_in(data_dir) {
            return Ok(());
        }
        let kept = std::fs::read_to_string(data_dir.join(JOINED_FILE))?;
        match self
            .joined(kept.contains("\nadvertise = "))
            .filter(|joined| joined.to_text() != kept.trim_end())
        {
            Some(joined) => joined.keep(data_dir),
            None => Ok(()),
        }
    }

    /// Returns the settings that this node would receive if it joined now, or `None` if it is the
    /// only member.
    fn joined(&self, with_own_address: bool) -> Option<Joined> {
        let advertise: NodeAddress = self.member_addresses.get(&self.node_id)?.parse().ok()?;
        // Loopback and non-loopback addresses cannot be mixed.
        let others = self.member_addresses.iter().filter(|(id, address)| {
            **id != self.node_id && is_loopback(address) == advertise.is_loopback()
        });
        let members: Vec<_> = others
            .filter_map(|(_, address)| address.parse().ok())
            .take(MEMBERS_MAX)
            .collect();
        (!members.is_empty()).then_some(Joined {
            node_id: self.node_id,
            advertise: with_own_address.then_some(advertise),
            members,
        })
    }

    /// Finds a remote member that cannot reach this node because `local_address` is loopback.
    fn out_of_reach(&self, own: &NodeAddress) -> Option<(&NodeId, &String)> {
        self.member_addresses.iter().find(|(id, address)| {
            **id != self.node_id && own.is_loopback() && !is_loopback(address)
        })
    }

    /// Returns `None` if the file is missing or unreadable.
    #[must_use]
    pub fn read(data_dir: &Path) -> Option<Self> {
        serde_json::from_str(
            &text_file::decode(&std::fs::read(data_dir.join(FORMED_FILE)).ok()?).ok()?,
        )
        .ok()
    }
}

impl Config {
    /// Warns if the issuer is a loopback HTTP URL while clients use HTTPS, because services could
    /// not fetch the public keys. `issuer` is `None` until the cluster has formed.
    #[must_use]
    pub fn issuer_warning(&self, issuer: Option<&str>) -> Option<String> {
        let has_tls = self.api_certificate().is_some() || self.api.behind_tls_proxy;
        // A joining node inherits its cluster's issuer.
        if !has_tls || (issuer.is_none() && !self.cluster.join.is_empty()) {
            return None;
        }
        let remedy = if issuer.is_some() {
            "run `curfew policy set issuer=URL`"
        } else {
            "set cluster.issuer"
        };
        let issuer = issuer.map_or_else(|| self.issuer_at_init(), str::to_owned);
        // Containers use this issuer deliberately, and set `behind_tls_proxy` for a port that only
        // the host can reach.
        if self.api_certificate().is_none() && self.cluster.issuer.as_ref() == Some(&issuer) {
            return None;
        }
        let host = issuer.strip_prefix("http://")?.split('/').next()?;
        advertised(host).ok().filter(NodeAddress::is_loopback)?;
        Some(format!(
            "the JWT issuer is {issuer}, but clients reach `api` over HTTPS, so other machines \
             cannot fetch the public keys from the issuer: {remedy} with the https URL of `api`, \
             then give each application the new CURFEW_ISSUER"
        ))
    }

    /// Like [`Self::issuer_warning`], for the cluster that the data directory belongs to.
    #[must_use]
    pub fn issuer_warning_here(&self) -> Option<String> {
        let formed = Formed::read(&self.node.data_dir);
        self.issuer_warning(
            formed
                .as_ref()
                .and_then(|formed| formed.issuers.first())
                .map(String::as_str),
        )
    }

    /// Checks the settings against the metadata in the data directory.
    ///
    /// # Errors
    /// Returns each setting that would prevent the node from starting or rejoining its cluster.
    pub fn fits_data_dir(&self) -> Result<(), ConfigError> {
        let Some(formed) = Formed::read(&self.node.data_dir) else {
            return Ok(());
        };
        let source = format!("data directory {}", self.node.data_dir.display());
        let mut problems = Vec::new();
        let mut refuse = |key: &str, message: String| {
            problems.push(SettingProblem {
                key: key.to_owned(),
                source: source.clone(),
                message,
            })
        };
        if self.node.id != formed.node_id {
            refuse(
                "node.id",
                format!(
                    "this data directory belongs to node {0}, but node.id is {1}: set node.id to {0}",
                    formed.node_id, self.node.id
                ),
            );
        }
        let audience = std::slice::from_ref(&formed.default_audience);
        for (key, own, theirs) in [
            ("cluster.issuer", &self.cluster.issuer, &*formed.issuers),
            (
                "cluster.default_audience",
                &self.cluster.default_audience,
                audience,
            ),
        ] {
            if let Some(own) = own.as_ref().filter(|own| !theirs.contains(own)) {
                let theirs = theirs.first().map_or("", String::as_str);
                refuse(
                    key,
                    format!(
                        "is \"{own}\" in the settings, but \"{theirs}\" in the cluster: use the cluster's value, or remove the setting"
                    ),
                );
            }
        }
        let own = self.peer_address();
        if let Some((id, address)) = formed.out_of_reach(&own) {
            let example = formed
                .member_addresses
                .get(&formed.node_id)
                .filter(|known| !is_loopback(known))
                .map(|known| format!(", such as {known}"));
            refuse(
                "node.advertise",
                format!(
                    "the other nodes cannot reach this one at {own}, which is loopback: node {id} is on another machine, at {address}. Set \
                     node.advertise to the address of this machine{}",
                    example.unwrap_or_default()
                ),
            );
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(ConfigError { problems })
        }
    }
}

const JOINED_FILE: &str = "joined.toml";

/// The ID and addresses that a node received when it joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joined {
    pub node_id: NodeId,
    /// This node's peer address, or `None` if it is configured elsewhere.
    pub advertise: Option<NodeAddress>,
    /// The peer addresses of other members.
    pub members: Vec<NodeAddress>,
}

impl Joined {
    /// Whether the node with this data directory has joined. If its store was deleted, it must join
    /// again.
    #[must_use]
    pub fn is_in(data_dir: &Path) -> bool {
        data_dir.join(JOINED_FILE).exists() && belongs_to_cluster(data_dir)
    }

    /// Writes the settings to the data directory, durably and atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn keep(&self, data_dir: &Path) -> io::Result<()> {
        keep_secret_again(&data_dir.join(JOINED_FILE), &Secret::new(self.to_text()))
    }

    fn to_text(&self) -> String {
        let members: Vec<_> = self
            .members
            .iter()
            .map(|member| format!("\"{member}\""))
            .collect();
        let advertise = self.advertise.as_ref().map_or_else(String::new, |address| {
            format!("advertise = \"{address}\"\n")
        });
        format!(
            "# Written when this node joined. Other settings override these, except the id.\n[node]\nid = {}\n{advertise}\n[cluster]\njoin = [{}]",
            self.node_id,
            members.join(", ")
        )
    }
}

/// Whether a source of settings is the file that `curfew join` wrote.
pub(in crate::config) fn is_joined_file(source: &str) -> bool {
    source.ends_with(&format!("/{JOINED_FILE}"))
}

/// Reads the join settings, if any.
pub(in crate::config) fn layer(
    data_dir: &Path,
) -> Result<Option<(PathBuf, figment::providers::Data<Toml>)>, ConfigError> {
    let path = data_dir.join(JOINED_FILE);
    if !path.exists() {
        return Ok(None);
    }
    Ok(Some((path.clone(), Toml::string(&text_of(&path)?))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Flags;

    #[test]
    fn settings_of_another_node_or_cluster_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data_dir = dir.path().to_owned();
        config.fits_data_dir().unwrap();
        let formed = Formed {
            node_id: 1,
            issuers: vec!["https://id.example".to_owned()],
            default_audience: "curfew".to_owned(),
            member_protocols: BTreeMap::from([(2, 10)]),
            member_addresses: BTreeMap::new(),
        };
        formed.keep(dir.path()).unwrap();
        assert_eq!(Formed::read(dir.path()), Some(formed));
        config.fits_data_dir().unwrap();
        config.node.id = 2;
        config.cluster.issuer = Some("https://other.example".to_owned());
        let refused = config.fits_data_dir().unwrap_err().to_string();
        assert!(
            refused.contains("belongs to node 1")
                && refused.contains("but \"https://id.example\" in the cluster"),
            "{refused}"
        );
    }

    #[test]
    fn loopback_issuer_behind_https_is_noticed() {
        let mut config = Config::default();
        assert_eq!(config.issuer_warning(None), None);
        config.api.behind_tls_proxy = true;
        assert!(
            config
                .issuer_warning(None)
                .unwrap()
                .contains("set cluster.issuer")
        );
        for (issuer, is_noticed) in [
            ("http://127.0.0.1:7400", true),
            ("http://localhost", true),
            ("http://[::1]:7400/auth", true),
            ("https://127.0.0.1:7400", false),
            ("http://id.example", false),
        ] {
            let warning = config.issuer_warning(Some(issuer));
            assert_eq!(
                warning.is_some_and(|warning| warning.contains("curfew policy set issuer=URL")),
                is_noticed,
                "{issuer}"
            );
        }
        config.cluster.issuer = Some("https://id.example".to_owned());
        assert_eq!(config.issuer_warning(None), None);
    }

    fn formed_at(addresses: [&str; 2]) -> Formed {
        let member_addresses = (1..).zip(addresses.map(str::to_owned)).collect();
        Formed {
            node_id: 1,
            issuers: vec![],
            default_audience: "curfew".to_owned(),
            member_protocols: BTreeMap::new(),
            member_addresses,
        }
    }

    #[test]
    fn loopback_is_refused_between_machines() {
        let dir = tempfile::tempdir().unwrap();
        formed_at(["10.0.0.1:7402", "10.0.0.2:7402"])
            .keep(dir.path())
            .unwrap();
        let refused = load(dir.path(), "")
            .fits_data_dir()
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("node.advertise") && refused.contains("such as 10.0.0.1:7402"),
            "{refused}"
        );
        load(dir.path(), "[node]\nadvertise = '10.0.0.1'")
            .fits_data_dir()
            .unwrap();
        formed_at(["127.0.0.1:7402", "127.0.0.1:7412"])
            .keep(dir.path())
            .unwrap();
        load(dir.path(), "").fits_data_dir().unwrap();
    }

    #[test]
    fn joined_node_keeps_new_addresses() {
        let dir = tempfile::tempdir().unwrap();
        let joined = Joined {
            node_id: 1,
            advertise: "10.0.0.1:7402".parse().ok(),
            members: vec!["10.0.0.2:7402".parse().unwrap()],
        };
        joined.keep(dir.path()).unwrap();
        std::fs::write(dir.path().join("cluster"), "7f3ac210\n").unwrap();
        formed_at(["10.0.1.1:7402", "10.0.1.2:7402"])
            .keep(dir.path())
            .unwrap();
        let config = load(dir.path(), "");
        assert_eq!(
            (
                config.peer_address().as_str(),
                config.cluster.join[0].as_str()
            ),
            ("10.0.1.1:7402", "10.0.1.2:7402")
        );
        // `cluster.peers` overrides the saved member addresses.
        let peer =
            |id| format!("{{ id = {id}, peer = '10.0.2.{id}:7402', api = '127.0.0.1:7400' }}");
        let config = load(
            dir.path(),
            &format!("[cluster]\npeers = [{}, {}]", peer(1), peer(2)),
        );
        assert_eq!(
            (
                config.peer_address().as_str(),
                config.cluster.join[0].as_str()
            ),
            ("10.0.2.1:7402", "10.0.2.2:7402")
        );
        // This machine has taken over the other member's address.
        assert_eq!(
            load(dir.path(), "[node]\nadvertise = '10.0.1.2'")
                .peer_address()
                .as_str(),
            "10.0.1.2:7402"
        );
    }

    fn load(data_dir: &Path, file: &str) -> Config {
        let path = data_dir.join("curfew.toml");
        std::fs::write(&path, format!("# settings\n{file}")).unwrap();
        let flags = Flags {
            config: Some(path),
            data_dir: Some(data_dir.to_owned()),
            ..Flags::default()
        };
        Config::load_with(&flags, std::iter::empty()).unwrap()
    }

    #[test]
    fn readmitted_node_keeps_the_addresses_in_its_settings() {
        let dir = tempfile::tempdir().unwrap();
        let peers = [1, 2, 3]
            .map(|id| format!("{{ id = {id}, peer = 'node-{id}:7402', api = 'node-{id}:7400' }}"))
            .join(", ");
        let settings = format!("[node]\nid = 3\n[cluster]\npeers = [{peers}]");
        assert_eq!(load(dir.path(), &settings).cluster.peers.len(), 3);
        Joined {
            node_id: 4,
            advertise: None,
            members: vec!["node-1:7402".parse().unwrap()],
        }
        .keep(dir.path())
        .unwrap();
        let config = load(dir.path(), &settings);
        assert_eq!((config.node.id, config.cluster.peers.len()), (4, 0));
        assert_eq!(
            config.cluster.join,
            ["node-1:7402", "node-2:7402"].map(|address| address.parse().unwrap())
        );
        assert_eq!(
            (
                config.peer_address().as_str(),
                config.api_address().as_str()
            ),
            ("node-3:7402", "node-3:7400")
        );
        assert_eq!(config.peer_listen().to_string(), "0.0.0.0:7402");
    }

    #[test]
    fn joined_node_keeps_its_place() {
        let dir = tempfile::tempdir().unwrap();
        let (advertise, members) = (
            "10.0.0.2:7402".parse::<NodeAddress>().unwrap(),
            vec!["10.0.0.1:7402".parse().unwrap()],
        );
        let joined = Joined {
            node_id: 2,
            advertise: Some(advertise.clone()),
            members: members.clone(),
        };
        assert!(!Joined::is_in(dir.path()));
        joined.keep(dir.path()).unwrap();
        assert!(!Joined::is_in(dir.path()), "there is no store of a cluster");
        std::fs::write(dir.path().join("cluster"), "7f3ac210\n").unwrap();
        assert!(Joined::is_in(dir.path()));
        let config = load(dir.path(), "");
        assert_eq!(
            (config.node.id, config.peer_address(), &config.cluster.join),
            (2, advertise, &members)
        );
        let config = load(dir.path(), "[node]\nid = 1\nadvertise = 'node-2.example'");
        assert_eq!(
            (config.node.id, config.peer_address().as_str()),
            (2, "node-2.example:7402"),
            "the id belongs to the directory"
        );
    }
}
