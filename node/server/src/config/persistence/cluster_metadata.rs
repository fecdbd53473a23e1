//! Cluster metadata files in the data directory.
//!
//! `formed.json` contains the cluster's properties. It lets `curfew config check` validate the
//! settings while the node is running, and tells a restarted node the releases of members that are
//! down.
//!
//! `joined.toml`, written by `curfew join`, contains the settings that the node received when it
//! joined. The operator's settings override them, except for the node ID, because a data directory
//! belongs to one ID.

use crate::config::address::parse_peer_address;
use crate::config::error::{ConfigError, SettingProblem};
use crate::config::settings_file::read_config_file;
use crate::config::{Config, MEMBERS_MAX, NodeAddress, Secret, replace_secret_file, text_file};
use curfew_consensus::raft::is_loopback;
use curfew_model::domain::NodeId;
use curfew_store::{REJOIN_DIR, belongs_to_cluster};
use figment::providers::{Format as _, Toml};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const METADATA_FILE: &str = "formed.json";

/// Properties of an existing cluster that settings cannot override.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterMetadata {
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

impl ClusterMetadata {
    /// Writes the cluster's properties to the data directory if they have changed. On a node that
    /// joined, it also updates the saved settings with the current addresses.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        if Self::read(data_dir).as_ref() != Some(self) {
            replace_secret_file(
                &data_dir.join(METADATA_FILE),
                &Secret::new(serde_json::to_string(self)?),
            )?;
        }
        if !JoinSettings::has_joined(data_dir) {
            return Ok(());
        }
        let saved_toml = std::fs::read_to_string(data_dir.join(JOIN_SETTINGS_FILE))?;
        match self
            .to_join_settings(saved_toml.contains("\nadvertise = "))
            .filter(|join_settings| join_settings.to_toml() != saved_toml.trim_end())
        {
            Some(join_settings) => join_settings.save(data_dir),
            None => Ok(()),
        }
    }

    /// Returns the settings that this node would receive if it joined now, or `None` if it is the
    /// only member.
    fn to_join_settings(&self, include_advertise: bool) -> Option<JoinSettings> {
        let advertise: NodeAddress = self.member_addresses.get(&self.node_id)?.parse().ok()?;
        // Loopback and non-loopback addresses cannot be mixed.
        let others = self.member_addresses.iter().filter(|(id, address)| {
            **id != self.node_id && is_loopback(address) == advertise.is_loopback()
        });
        let members: Vec<_> = others
            .filter_map(|(_, address)| address.parse().ok())
            .take(MEMBERS_MAX)
            .collect();
        (!members.is_empty()).then_some(JoinSettings {
            node_id: self.node_id,
            advertise: include_advertise.then_some(advertise),
            members,
        })
    }

    /// Finds a remote member that cannot reach this node because `local_address` is loopback.
    fn find_disconnected_member(&self, local_address: &NodeAddress) -> Option<(&NodeId, &String)> {
        self.member_addresses.iter().find(|(id, address)| {
            **id != self.node_id && local_address.is_loopback() && !is_loopback(address)
        })
    }

    /// Forgets the properties of a member that the data directory no longer belongs to.
    pub(crate) fn remove(data_dir: &Path) -> io::Result<()> {
        match std::fs::remove_file(data_dir.join(METADATA_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Returns `None` if the file is missing or unreadable.
    pub fn read(data_dir: &Path) -> Option<Self> {
        serde_json::from_str(
            &text_file::decode(&std::fs::read(data_dir.join(METADATA_FILE)).ok()?).ok()?,
        )
        .ok()
    }
}

impl Config {
    /// Warns if the issuer is a loopback HTTP URL while clients use HTTPS, because services could
    /// not fetch the public keys. `issuer` is `None` until the cluster has formed.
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
        let issuer = issuer.map_or_else(|| self.initial_issuer(), str::to_owned);
        // Containers use this issuer deliberately, and set `behind_tls_proxy` for a port that only
        // the host can reach.
        if self.api_certificate().is_none() && self.cluster.issuer.as_ref() == Some(&issuer) {
            return None;
        }
        let host = issuer.strip_prefix("http://")?.split('/').next()?;
        parse_peer_address(host)
            .ok()
            .filter(NodeAddress::is_loopback)?;
        Some(format!(
            "the JWT issuer is {issuer}, but clients reach `api` over HTTPS, so other machines \
             cannot fetch the public keys from the issuer: {remedy} with the https URL of `api`, \
             then give each application the new CURFEW_ISSUER"
        ))
    }

    /// Like [`Self::issuer_warning`], for the cluster that the data directory belongs to.
    pub fn stored_issuer_warning(&self) -> Option<String> {
        let metadata = ClusterMetadata::read(&self.node.data_dir);
        self.issuer_warning(
            metadata
                .as_ref()
                .and_then(|metadata| metadata.issuers.first())
                .map(String::as_str),
        )
    }

    /// Checks the settings against the metadata in the data directory.
    pub fn check_against_data_dir(&self) -> Result<(), ConfigError> {
        let Some(metadata) = ClusterMetadata::read(&self.node.data_dir) else {
            return Ok(());
        };
        let source = format!("data directory {}", self.node.data_dir.display());
        let mut problems = Vec::new();
        let mut reject = |key: &str, message: String| {
            problems.push(SettingProblem {
                key: key.to_owned(),
                source: source.clone(),
                message,
            })
        };
        if self.node.id != metadata.node_id {
            reject(
                "node.id",
                format!(
                    "this data directory belongs to node {0}, but node.id is {1}: set node.id to {0}",
                    metadata.node_id, self.node.id
                ),
            );
        }
        let audience = std::slice::from_ref(&metadata.default_audience);
        for (key, local_value, cluster_values) in [
            ("cluster.issuer", &self.cluster.issuer, &*metadata.issuers),
            (
                "cluster.default_audience",
                &self.cluster.default_audience,
                audience,
            ),
        ] {
            if let Some(local_value) = local_value
                .as_ref()
                .filter(|local_value| !cluster_values.contains(local_value))
            {
                let cluster_value = cluster_values.first().map_or("", String::as_str);
                reject(
                    key,
                    format!(
                        "is \"{local_value}\" in the settings, but \"{cluster_value}\" in the cluster: use the cluster's value, or remove the setting"
                    ),
                );
            }
        }
        let local_address = self.peer_address();
        if let Some((id, address)) = metadata.find_disconnected_member(&local_address) {
            let example = metadata
                .member_addresses
                .get(&metadata.node_id)
                .filter(|saved_address| !is_loopback(saved_address))
                .map(|saved_address| format!(", such as {saved_address}"));
            reject(
                "node.advertise",
                format!(
                    "the other nodes cannot reach this one at {local_address}, which is loopback: node {id} is on another machine, at {address}. Set \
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

const JOIN_SETTINGS_FILE: &str = "joined.toml";

/// The ID and addresses that a node received when it joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinSettings {
    pub node_id: NodeId,
    /// This node's peer address, or `None` if it is configured elsewhere.
    pub advertise: Option<NodeAddress>,
    /// The peer addresses of other members.
    pub members: Vec<NodeAddress>,
}

impl JoinSettings {
    /// Whether the node with this data directory has joined. If its store was deleted, it must join
    /// again.
    pub fn has_joined(data_dir: &Path) -> bool {
        data_dir.join(JOIN_SETTINGS_FILE).exists() && belongs_to_cluster(data_dir)
    }

    /// Whether the node has moved its store aside in order to join again without an invitation.
    pub fn is_rejoining(data_dir: &Path) -> bool {
        data_dir.join(REJOIN_DIR).exists()
    }

    /// Returns the peer address that `curfew join` saved, if any.
    pub(crate) fn saved_advertise(data_dir: &Path) -> Option<NodeAddress> {
        let (_, toml) = read_join_layer(data_dir).ok()??;
        figment::Figment::from(toml)
            .extract_inner("node.advertise")
            .ok()
    }

    /// Writes the settings to the data directory, durably and atomically.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        replace_secret_file(
            &data_dir.join(JOIN_SETTINGS_FILE),
            &Secret::new(self.to_toml()),
        )
    }

    fn to_toml(&self) -> String {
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
pub(in crate::config) fn is_join_settings_file(source: &str) -> bool {
    source.ends_with(&format!("/{JOIN_SETTINGS_FILE}"))
}

/// Reads the join settings, if any.
pub(in crate::config) fn read_join_layer(
    data_dir: &Path,
) -> Result<Option<(PathBuf, figment::providers::Data<Toml>)>, ConfigError> {
    let path = data_dir.join(JOIN_SETTINGS_FILE);
    if !path.exists() {
        return Ok(None);
    }
    Ok(Some((
        path.clone(),
        Toml::string(&read_config_file(&path)?),
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Flags;

    #[test]
    fn mismatched_node_id_and_issuer_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data_dir = dir.path().to_owned();
        config.check_against_data_dir().unwrap();
        let metadata = ClusterMetadata {
            node_id: 1,
            issuers: vec!["https://id.example".to_owned()],
            default_audience: "curfew".to_owned(),
            member_protocols: BTreeMap::from([(2, 10)]),
            member_addresses: BTreeMap::new(),
        };
        metadata.save(dir.path()).unwrap();
        assert_eq!(ClusterMetadata::read(dir.path()), Some(metadata));
        config.check_against_data_dir().unwrap();
        config.node.id = 2;
        config.cluster.issuer = Some("https://other.example".to_owned());
        let message = config.check_against_data_dir().unwrap_err().to_string();
        assert!(
            message.contains("belongs to node 1")
                && message.contains("but \"https://id.example\" in the cluster"),
            "{message}"
        );
    }

    #[test]
    fn warns_about_loopback_issuer_behind_https() {
        let mut config = Config::default();
        assert_eq!(config.issuer_warning(None), None);
        config.api.behind_tls_proxy = true;
        assert!(
            config
                .issuer_warning(None)
                .unwrap()
                .contains("set cluster.issuer")
        );
        for (issuer, should_warn) in [
            ("http://127.0.0.1:7400", true),
            ("http://localhost", true),
            ("http://[::1]:7400/auth", true),
            ("https://127.0.0.1:7400", false),
            ("http://id.example", false),
        ] {
            let warning = config.issuer_warning(Some(issuer));
            assert_eq!(
                warning.is_some_and(|warning| warning.contains("curfew policy set issuer=URL")),
                should_warn,
                "{issuer}"
            );
        }
        config.cluster.issuer = Some("https://id.example".to_owned());
        assert_eq!(config.issuer_warning(None), None);
    }

    fn metadata_with_members(addresses: [&str; 2]) -> ClusterMetadata {
        let member_addresses = (1..).zip(addresses.map(str::to_owned)).collect();
        ClusterMetadata {
            node_id: 1,
            issuers: vec![],
            default_audience: "curfew".to_owned(),
            member_protocols: BTreeMap::new(),
            member_addresses,
        }
    }

    #[test]
    fn loopback_address_is_rejected_with_remote_members() {
        let dir = tempfile::tempdir().unwrap();
        metadata_with_members(["10.0.0.1:7402", "10.0.0.2:7402"])
            .save(dir.path())
            .unwrap();
        let message = load(dir.path(), "")
            .check_against_data_dir()
            .unwrap_err()
            .to_string();
        assert!(
            message.contains("node.advertise") && message.contains("such as 10.0.0.1:7402"),
            "{message}"
        );
        load(dir.path(), "[node]\nadvertise = '10.0.0.1'")
            .check_against_data_dir()
            .unwrap();
        metadata_with_members(["127.0.0.1:7402", "127.0.0.1:7412"])
            .save(dir.path())
            .unwrap();
        load(dir.path(), "").check_against_data_dir().unwrap();
    }

    #[test]
    fn join_settings_track_address_changes() {
        let dir = tempfile::tempdir().unwrap();
        let join_settings = JoinSettings {
            node_id: 1,
            advertise: "10.0.0.1:7402".parse().ok(),
            members: vec!["10.0.0.2:7402".parse().unwrap()],
        };
        join_settings.save(dir.path()).unwrap();
        std::fs::write(dir.path().join("cluster"), "7f3ac210\n").unwrap();
        metadata_with_members(["10.0.1.1:7402", "10.0.1.2:7402"])
            .save(dir.path())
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
    fn command_without_the_node_environment_can_ignore_saved_members() {
        let dir = tempfile::tempdir().unwrap();
        let settings = JoinSettings {
            node_id: 2,
            advertise: None,
            members: vec!["10.0.0.1:7402".parse().unwrap()],
        };
        settings.save(dir.path()).unwrap();
        for ignores_saved_members in [false, true] {
            let flags = Flags {
                data_dir: Some(dir.path().to_owned()),
                ignores_saved_members,
                ..Flags::default()
            };
            let result = Config::load_with(&flags, std::iter::empty());
            assert_eq!(result.is_ok(), ignores_saved_members);
        }
    }

    #[test]
    fn readmitted_node_keeps_the_addresses_in_its_settings() {
        let dir = tempfile::tempdir().unwrap();
        let peers = [1, 2, 3]
            .map(|id| format!("{{ id = {id}, peer = 'node-{id}:7402', api = 'node-{id}:7400' }}"))
            .join(", ");
        let settings = format!("[node]\nid = 3\n[cluster]\npeers = [{peers}]");
        assert_eq!(load(dir.path(), &settings).cluster.peers.len(), 3);
        JoinSettings {
            node_id: 4,
            advertise: None,
            members: vec!["node-1:7402".parse().unwrap()],
        }
        .save(dir.path())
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
    fn join_settings_restore_node_id_and_addresses() {
        let dir = tempfile::tempdir().unwrap();
        let advertise = "10.0.0.2:7402".parse::<NodeAddress>().unwrap();
        let members = vec!["10.0.0.1:7402".parse().unwrap()];
        let join_settings = JoinSettings {
            node_id: 2,
            advertise: Some(advertise.clone()),
            members: members.clone(),
        };
        assert!(!JoinSettings::has_joined(dir.path()));
        join_settings.save(dir.path()).unwrap();
        assert!(
            !JoinSettings::has_joined(dir.path()),
            "the store does not exist yet"
        );
        std::fs::write(dir.path().join("cluster"), "7f3ac210\n").unwrap();
        assert!(JoinSettings::has_joined(dir.path()));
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
