//! `curfew join`: requests admission to a cluster and saves the returned secrets and settings. The
//! node then starts normally.

use super::ports::{Ports, bind};
use super::runtimes::run_on_thread;
use super::settings::{store_settings, update_member_file};
use super::{BootError, secrets};
use crate::config::{
    CLUSTER_SECRET_FILE, CLUSTER_SECRET_VARIABLE, Config, Flags, JoinSettings, ListenAddress,
    MEMBERS_MAX, NodeAddress, SavedFlags, Secret, replace_secret_file,
};
use curfew_connection::tls::IssuedCertificate;
use curfew_consensus::raft::{
    self, InheritedSettings, InvitationCode, JoinGrant, JoinPreview, NewNode,
};
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_platform::random;
use curfew_store::{Identity, Store};
use nix::ifaddrs::getifaddrs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FOREIGN_SECRET: &str = "the cluster secret in the settings does not belong to this cluster: remove it \
    from the settings, because the cluster provides the correct one";

/// Joins the inviting cluster and returns the reloaded settings. `config` must have been loaded
/// with `flags`.
pub(super) async fn join(
    config: Config,
    flags: &Flags,
    code: InvitationCode,
) -> Result<Config, BootError> {
    let listener = bind("peer.listen", "CURFEW__PEER__LISTEN", &config.peer_listen())?;
    check_can_start(config.clone())?;
    let data_dir =
        std::path::absolute(&config.node.data_dir).unwrap_or_else(|_| config.node.data_dir.clone());
    let settings = store_settings(&config);
    let identity =
        run_on_thread(move || Ok(Store::open_identity(&settings, random::store_uuid())?)).await?;
    if let Some(local_cluster) = identity
        .cluster_id()
        .filter(|local_cluster| *local_cluster != code.cluster)
    {
        return Err(BootError::Join(format!(
            "the data directory {} belongs to cluster {local_cluster}, but the invitation is from cluster {}: choose an empty directory with --data-dir",
            data_dir.display(),
            code.cluster
        )));
    }
    let peer = config.peer_address();
    let api = config.api_address();
    let preflight = {
        let flags = flags.clone();
        move |preview: &JoinPreview| Ok(check_can_join(&flags, preview)?)
    };
    let node = NewNode {
        preflight: Some(Arc::new(preflight)),
        key: secrets::load_node_key(&data_dir)?,
        store_uuid: identity.store_uuid(),
        peer: peer.to_string(),
        api: api.to_string(),
    };
    tracing::info!(
        members = code.addresses.join(", "),
        peer = %peer,
        "asking the cluster to admit this node"
    );
    let admission = raft::join(&code, &node, listener)
        .await
        .map_err(|error| BootError::Join(error.to_string()))?;
    let node_id = admission.node_id;
    let local_flags = flags.to_saved();
    run_on_thread(move || {
        save_admission(&data_dir, &identity, peer, &local_flags, &code, admission)
    })
    .await?;
    tracing::info!(node = node_id, "the cluster has admitted this node");
    let config = Config::load(flags)?;
    check_secrets(&config)?;
    Ok(config)
}

/// Checks the ports and files that the node needs, except the peer port, which is already bound.
fn check_can_start(mut config: Config) -> Result<(), BootError> {
    config.secrets()?;
    config.outbound_cas()?;
    config.certificates(&IssuedCertificate::default())?;
    let mut any_port = config.peer_listen().0;
    any_port.set_port(0);
    config.peer.listen = Some(ListenAddress(any_port));
    Ports::bind(&config).map(drop)
}

/// Checks that the node can start with the settings that it would inherit.
fn check_can_join(flags: &Flags, preview: &JoinPreview) -> Result<(), BootError> {
    let config = Config::load(flags)?;
    let has_own_secret =
        config.cluster.secret_file.is_some() || std::env::var_os(CLUSTER_SECRET_VARIABLE).is_some();
    let is_shared = |secret: &Secret| {
        let secret = ClusterSecret::from_bytes(secret.reveal().as_bytes());
        let ring = secret.and_then(|secret| SecretRing::new(vec![secret]));
        ring.is_ok_and(|ring| preview.secret_ids.contains(&ring.first_id()))
    };
    if has_own_secret && !config.secrets()?.cluster.iter().any(is_shared) {
        return Err(BootError::Join(FOREIGN_SECRET.to_owned()));
    }
    save_flags(&config.node.data_dir, &flags.to_saved(), preview.inherited)?;
    let advertise = Some(config.peer_address().to_string());
    check_can_start(Config::load(&Flags {
        advertise,
        ..flags.clone()
    })?)
}

fn save_flags(
    data_dir: &Path,
    local: &SavedFlags,
    inherited: InheritedSettings,
) -> Result<(), BootError> {
    let flags = SavedFlags {
        tls: local.tls.or(Some(inherited.tls)),
        redis: local.redis.or(Some(inherited.redis)),
        advertise: None,
    };
    flags
        .save(data_dir)
        .map_err(|error| write_error(data_dir.to_owned(), error))
}

fn write_error(path: PathBuf, error: std::io::Error) -> BootError {
    BootError::Join(format!(
        "{} cannot be written: {error}; fix the problem, then run `curfew join` again with the same data directory",
        path.display()
    ))
}

/// Saves the admission, writing [`JoinSettings`] last to mark completion. A node that crashes
/// before then repeats its request and gets the same response.
fn save_admission(
    data_dir: &Path,
    identity: &Identity,
    advertise: NodeAddress,
    local_flags: &SavedFlags,
    code: &InvitationCode,
    admission: JoinGrant,
) -> Result<(), BootError> {
    let JoinGrant {
        node_id,
        secrets,
        members,
        inherited,
    } = admission;
    let secrets: Vec<_> = secrets
        .iter()
        .map(|secret| String::from_utf8_lossy(secret).into_owned())
        .collect();
    let path = data_dir.join(CLUSTER_SECRET_FILE);
    replace_secret_file(&path, &Secret::new(secrets.join("\n")))
        .map_err(|error| write_error(path, error))?;
    identity
        .set_cluster_id(code.cluster)
        .map_err(|error| write_error(data_dir.join("cluster"), error))?;
    save_flags(data_dir, local_flags, inherited)?;
    // A former member may have used this machine's address.
    let other_members = members
        .iter()
        .filter_map(|member| member.parse().ok())
        .filter(|member| *member != advertise);
    let join_settings = JoinSettings {
        node_id,
        members: other_members.take(MEMBERS_MAX).collect(),
        advertise: Some(advertise),
    };
    join_settings
        .save(data_dir)
        .map_err(|error| write_error(data_dir.to_owned(), error))?;
    update_member_file(data_dir, Some((node_id, code.cluster)));
    Ok(())
}

/// Checks that the configured cluster secret matches the one received from the cluster, because the
/// configured one takes precedence.
fn check_secrets(config: &Config) -> Result<(), BootError> {
    let received_secrets =
        std::fs::read_to_string(config.node.data_dir.join(CLUSTER_SECRET_FILE)).unwrap_or_default();
    let configured_secrets = config.secrets()?.cluster;
    if configured_secrets
        .iter()
        .any(|secret| received_secrets.lines().any(|line| line == secret.reveal()))
    {
        return Ok(());
    }
    Err(BootError::Join(FOREIGN_SECRET.to_owned()))
}

/// Detects the peer address to advertise. Returns `None` if one is configured or the whole cluster
/// runs on this machine.
pub fn detect_peer_address(
    config: &Config,
    code: &InvitationCode,
) -> Result<Option<NodeAddress>, BootError> {
    let is_local_cluster = code.addresses.iter().all(|address| {
        address
            .parse::<NodeAddress>()
            .is_ok_and(|address| address.is_loopback())
    });
    if config.has_peer_address() || is_local_cluster {
        return Ok(None);
    }
    let addresses = machine_addresses().map_err(|error| {
        BootError::Join(format!("the addresses of this machine cannot be read: {error}; set the address of this node with --advertise"))
    })?;
    let route = code
        .addresses
        .iter()
        .find_map(|member| raft::outbound_ip(member));
    choose_address(&addresses, route).map(Some)
}

fn choose_address(addresses: &[IpAddr], route: Option<IpAddr>) -> Result<NodeAddress, BootError> {
    let fail = |message: String| Err(BootError::Join(message));
    match addresses {
        [] => {
            fail("this machine has only loopback addresses: connect it to a network, or set the address of this node with --advertise".to_owned())
        }
        [address] => Ok(NodeAddress::with_default_peer_port(*address)),
        candidates => {
            let example = route.filter(|route| candidates.contains(route)).unwrap_or(candidates[0]);
            let list: Vec<_> = candidates.iter().map(ToString::to_string).collect();
            fail(format!(
                "this machine has several addresses ({}): choose one that the other nodes can reach, for example with --advertise {example}",
                list.join(", ")
            ))
        }
    }
}

/// Returns this machine's routable IPv4 addresses, or its IPv6 addresses if there are none.
fn machine_addresses() -> std::io::Result<Vec<IpAddr>> {
    let mut addresses: Vec<IpAddr> = (getifaddrs().map_err(std::io::Error::from)?)
        .filter_map(|interface| {
            let address = interface.address?;
            let v4 = address
                .as_sockaddr_in()
                .map(|address| IpAddr::V4(address.ip()));
            v4.or_else(|| {
                address
                    .as_sockaddr_in6()
                    .map(|address| IpAddr::V6(address.ip()))
            })
        })
        .filter(|ip| !ip.is_loopback() && !is_link_local(*ip))
        .collect();
    addresses.sort_unstable();
    addresses.dedup();
    if addresses.iter().any(IpAddr::is_ipv4) {
        addresses.retain(IpAddr::is_ipv4);
    }
    Ok(addresses)
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_needs_exactly_one_machine_address() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        assert_eq!(
            choose_address(&[ip("10.0.0.2")], None).unwrap().as_str(),
            "10.0.0.2:7402"
        );
        assert_eq!(
            choose_address(&[ip("fd00::2")], None).unwrap().as_str(),
            "[fd00::2]:7402"
        );
        let message = choose_address(&[ip("10.0.0.2"), ip("172.17.0.1")], Some(ip("172.17.0.1")))
            .unwrap_err()
            .to_string();
        assert!(
            message.contains("10.0.0.2, 172.17.0.1") && message.contains("--advertise 172.17.0.1"),
            "{message}"
        );
        assert!(
            choose_address(&[], None)
                .unwrap_err()
                .to_string()
                .contains("--advertise")
        );
    }
}
