//! Translates the node's settings into each module's settings, and checks them against the
//! cluster's fixed properties.

use super::secrets::LocalRootKey;
use super::{BootError, ListenAddresses};
use crate::config::{
    CertificateSource, ClusterMetadata, Config, ListenAddress, MemberFile, NodeAddress,
};
use curfew_connection::tls::ListenerTls;
use curfew_consensus::feed;
use curfew_consensus::raft::{
    self, AdvertisedAddresses, ClientEndpoints, Cluster, Encryption, Endpoint, InheritedSettings,
    SentinelEndpoint,
};
use curfew_model::domain::{ClusterId, NodeId};
use curfew_platform::clock::wait;
use curfew_platform::open_files::{ConnectionLimits, WorkerCounts};
use curfew_redis::listener::{RedisListener, SentinelListener};
use curfew_service::actors;
use curfew_state::State;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(super) fn store_settings(config: &Config) -> curfew_store::DataSettings {
    let section = &config.store;
    curfew_store::DataSettings {
        log_cache_bytes: section.log_cache_bytes,
        tables_cache_bytes: section.tables_cache_bytes,
        ballast_bytes: section.ballast_bytes,
        free_space_floor_bytes: section.free_space_floor_bytes,
        log_tail_entries: to_usize(section.log_tail_entries),
        snapshots_kept: to_usize(section.snapshots_kept),
        data_dir: config.node.data_dir.clone(),
        ..curfew_store::DataSettings::default()
    }
}

/// Returns `None` if backups are disabled.
pub(super) fn backup_settings(config: &Config) -> Option<curfew_backup::tasks::TaskSettings> {
    Some(curfew_backup::tasks::TaskSettings {
        destination: config.backup.directory.clone()?,
        s3: config.backup.s3(),
        interval_seconds: config.backup.every.seconds(),
        keep: usize::try_from(config.backup.keep).unwrap_or(usize::MAX),
        data_dir: config.node.data_dir.clone(),
    })
}

pub(super) fn feed_settings(
    config: &Config,
    connection_limits: ConnectionLimits,
) -> feed::FeedSettings {
    let section = &config.feed;
    feed::FeedSettings {
        node_id: config.node.id,
        heartbeat_ms: section.heartbeat_ms,
        subscriber_queue_max: to_usize(section.subscriber_queue_max),
        // Streams are never evicted, so reserve a quarter of the connections for other clients.
        subscribers_max: to_usize(section.subscribers_max).min(connection_limits.api / 4 * 3),
        streams_per_key_max: to_usize(section.streams_per_key_max),
    }
}

pub(super) fn api_settings(config: &Config) -> curfew_http::HttpSettings {
    curfew_http::HttpSettings {
        workers: to_usize(config.api.workers),
        body_max_bytes: to_usize(config.api.body_max_bytes),
        metrics_public: config.admin.metrics_public,
        api_is_proxied: config.api.behind_tls_proxy,
        has_external_supervisor: config.node.supervised || std::process::id() == 1,
        has_voters_file: config.cluster.voters_file.is_some(),
        admin_is_proxied: config.admin.behind_tls_proxy,
        api_trusted_proxies: config.api.trusted_proxies.clone(),
        admin_trusted_proxies: config.admin.trusted_proxies.clone(),
        admin_has_tls: config.admin_certificate().is_some() || config.admin.behind_tls_proxy,
        timing: config.node_timing(),
        user_fields: config.redis.user_fields.clone().into(),
    }
}

/// Builds the Redis listener and its Sentinel, if enabled.
pub(super) fn redis_listener(
    config: &Config,
    (redis, sentinel): (Option<TcpListener>, Option<TcpListener>),
    tls: Option<ListenerTls>,
) -> Option<RedisListener> {
    // Use the bound address, because the configured port may be 0.
    let advertised = |socket: &TcpListener, address: &Option<NodeAddress>| {
        let bound = ListenAddress(socket.local_addr().ok()?);
        Some(
            config
                .address_for_clients(bound, address.as_ref())
                .to_string(),
        )
    };
    let sentinel = sentinel.and_then(|socket| {
        Some(SentinelListener {
            advertised_address: advertised(&socket, &config.sentinel.advertise)?,
            socket,
            names: config.sentinel.names.clone(),
        })
    });
    let socket = redis?;
    Some(RedisListener {
        advertised_address: advertised(&socket, &config.redis.advertise)?,
        socket,
        tls,
        workers: to_usize(config.redis.workers),
        sentinel,
    })
}

/// Counts the worker threads, each of which needs file descriptors.
pub(super) fn worker_counts(config: &Config) -> WorkerCounts {
    let sentinel = usize::from(config.sentinel.listen.is_some());
    let redis = config
        .redis
        .listen
        .map(|_| to_usize(config.redis.workers) + sentinel);
    WorkerCounts {
        api: to_usize(config.api.workers),
        redis: redis.unwrap_or(0),
        actors: to_usize(config.actors.workers),
    }
}

pub(super) fn actor_settings(config: &Config) -> actors::ActorSettings {
    let section = &config.actors;
    actors::ActorSettings {
        workers: to_usize(section.workers),
        live_max: curfew_platform::memory::scale(to_usize(section.live_max)),
        dormant_after: Duration::from_secs(section.dormant_after_seconds),
        mailbox_max: to_usize(section.mailbox_max),
        disabled_tasks: config.disabled_tasks(),
    }
}

/// Replaces an address on port 0 with the one that the listener got.
pub(super) fn effective_address(advertised: String, bound: SocketAddr) -> String {
    if advertised.ends_with(":0") {
        bound.to_string()
    } else {
        advertised
    }
}

pub(super) fn raft_settings(
    config: &Config,
    bound: ListenAddresses,
    root_key: &LocalRootKey,
) -> Result<raft::ConsensusSettings, BootError> {
    let api = effective_address(config.api_address().to_string(), bound.api);
    let section = &config.raft;
    let peers = config.cluster.peers.iter().map(|member| raft::Peer {
        node_id: member.id,
        peer: member.peer.to_string(),
        api: member.api.to_string(),
    });
    Ok(raft::ConsensusSettings {
        node_id: config.node.id,
        commit: env!("CURFEW_COMMIT"),
        endpoints: client_endpoints(config, api.clone(), bound),
        inherited: InheritedSettings {
            tls: config.node.tls,
            redis: config.node.redis,
        },
        advertised: AdvertisedAddresses {
            peer: effective_address(config.peer_address().to_string(), bound.peer),
            api,
        },
        peers: peers.collect(),
        root_key: root_key.for_joining(),
        initial_voters: config.policy.policy().voters,
        has_voters_file: config.cluster.voters_file.is_some(),
        zone: config.node.zone.clone().filter(|zone| !zone.is_empty()),
        host: config.node.host.clone().filter(|host| !host.is_empty()),
        discovery_timeout_ms: discovery_wait_ms(config),
        has_backup_destination: config.backup.directory.is_some(),
        join: config
            .cluster
            .join
            .iter()
            .map(ToString::to_string)
            .collect(),
        heartbeat_ms: section.heartbeat_ms,
        election_min_ms: section.election_min_ms,
        election_max_ms: section.election_max_ms,
        adaptive_election_timeouts: section.has_default_election_timeouts(),
        leader_priority: section.leader_priority,
        refresh_interval_ms: section.refresh_interval_ms,
        snapshot_min_entries: section.snapshot_min_entries,
        snapshot_state_share_percent: section.snapshot_state_share_percent,
        log_keep_entries: section.purge_keep_entries,
        disabled_tasks: config.disabled_tasks(),
        recorded_protocols: ClusterMetadata::read(&config.node.data_dir)
            .map_or_else(BTreeMap::new, |metadata| metadata.member_protocols),
    })
}

fn client_endpoints(config: &Config, api: String, bound: ListenAddresses) -> ClientEndpoints {
    let encryption = |certificate, is_proxied| match (certificate, is_proxied) {
        (Some(CertificateSource::Ca), _) => Encryption::ClusterCa,
        (Some(CertificateSource::Files), _) => Encryption::CertificateFiles,
        (None, true) => Encryption::Proxy,
        (None, false) => Encryption::Plain,
    };
    let advertised = |bound, address: &Option<NodeAddress>| {
        let address = config.address_for_clients(ListenAddress(bound), address.as_ref());
        address.to_string()
    };
    let redis = &config.redis;
    let sentinel = &config.sentinel;
    ClientEndpoints {
        api: Endpoint {
            address: api,
            encryption: encryption(config.api_certificate(), config.api.behind_tls_proxy),
        },
        redis: bound.redis.map(|bound| Endpoint {
            address: advertised(bound, &redis.advertise),
            encryption: encryption(config.redis_certificate(), redis.behind_tls_proxy),
        }),
        sentinel: bound.sentinel.map(|bound| SentinelEndpoint {
            address: advertised(bound, &sentinel.advertise),
            name: sentinel.names.first().cloned().unwrap_or_default(),
        }),
    }
}

/// Returns how long an empty node waits to be contacted by an existing cluster. A leader retries an
/// unresponsive member every 100 ms, and an attempt can take 500 ms if the machine was off.
fn discovery_wait_ms(config: &Config) -> u64 {
    let address = config.peer_address();
    match config.has_peer_address() && !address.as_str().ends_with(":0") {
        false => 0,
        true if address.is_loopback() && config.cluster.peers.len() <= 1 => 300,
        true => 700,
    }
}

pub(super) fn to_usize(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

const METADATA_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Logs once if a setting that applies only to a new cluster differs from the cluster's value.
pub(super) async fn log_setting_mismatches(
    cluster: Cluster,
    config: Config,
    root_key: Arc<LocalRootKey>,
) {
    while cluster.view().read().cluster().is_none() {
        wait::sleep(Duration::from_millis(100)).await;
    }
    if let Err(error) = check_cluster_settings(&config, &cluster.view().read()) {
        tracing::error!(%error, "the settings of this node do not match its cluster");
    }
    if let Some(warning) = config.issuer_warning(cluster.view().read().issuer()) {
        tracing::warn!("{warning}");
    }
    let cluster_hash = cluster.view().read().root_key().copied();
    if let (Some(local_hash), Some(cluster_hash)) = (root_key.hash_if_known(), cluster_hash)
        && local_hash != cluster_hash
    {
        tracing::warn!(
            "this node has a root API key that the cluster does not accept; if the correct key is lost, run `curfew api-keys reset-root`"
        );
    }
    while !cluster.freshness().fresh {
        wait::sleep(Duration::from_millis(100)).await;
    }
    let ignored = config.ignored_settings(&cluster.view().read()).join(" ");
    if !ignored.is_empty() {
        tracing::warn!(
            "some configured settings have no effect, because they apply only to a new cluster; to apply them, run `curfew policy set {ignored}`"
        );
    }
    let members = cluster.member_addresses();
    for peer in config
        .cluster
        .peers
        .iter()
        .filter(|peer| !members.contains_key(&peer.id))
        // A node that joined again has another ID.
        .filter(|peer| {
            members
                .values()
                .all(|address| address != peer.peer.as_str())
        })
    {
        tracing::warn!(
            node = peer.id,
            "cluster.peers lists a node that is not a member; if it is not about to join, remove the entry, or add the node with `curfew cluster invite`"
        );
    }
}

/// Keeps the metadata that `curfew config check` reads up to date, retrying failed writes. Also
/// records whether this machine belongs to a multi-node cluster.
pub(super) async fn persist_cluster_metadata(cluster: Cluster, data_dir: PathBuf) {
    let mut last_saved = None;
    let mut has_warned = false;
    let mut had_peers = None;
    loop {
        let has_peers = cluster.has_other_members();
        if has_peers.is_some() && has_peers != had_peers {
            let data_dir = data_dir.clone();
            let member = cluster
                .cluster_id()
                .filter(|_| has_peers == Some(true))
                .map(|id| (cluster.node_id(), id));
            let _ =
                tokio::task::spawn_blocking(move || update_member_file(&data_dir, member)).await;
            had_peers = has_peers;
        }
        let metadata = {
            let state = cluster.view().read();
            let issuers = state
                .issuer()
                .into_iter()
                .chain(state.previous_issuers())
                .map(str::to_owned)
                .collect();
            let default_audience = state.cluster().map(|info| info.default_audience.clone());
            default_audience.map(|default_audience| {
                let node_id = cluster.node_id();
                let member_protocols = cluster.member_protocols();
                let member_addresses = cluster.member_addresses();
                ClusterMetadata {
                    node_id,
                    issuers,
                    default_audience,
                    member_protocols,
                    member_addresses,
                }
            })
        };
        if let Some(metadata) = metadata.filter(|metadata| last_saved.as_ref() != Some(metadata)) {
            let new_metadata = metadata.clone();
            let data_dir = data_dir.clone();
            match tokio::task::spawn_blocking(move || new_metadata.save(&data_dir)).await {
                Ok(Err(error)) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(
                        %error,
                        "the node cannot write the file that `curfew config check` reads from the data directory; it will retry"
                    );
                }
                Ok(Err(_)) => {}
                _ => {
                    last_saved = Some(metadata);
                    has_warned = false;
                }
            }
        }
        wait::sleep(METADATA_CHECK_INTERVAL).await;
    }
}

/// Records this machine's cluster in a file next to the data directory. This is best effort: in a
/// container, for example, only the volume may be writable.
pub(super) fn update_member_file(data_dir: &Path, member: Option<(NodeId, ClusterId)>) {
    if let Some(file) = MemberFile::for_data_dir(data_dir)
        && let Err(error) = file.update(member)
    {
        tracing::debug!(%error, "the node cannot write the member file next to its data directory");
    }
}

/// Checks the settings against the cluster's fixed properties.
pub(super) fn check_cluster_settings(config: &Config, state: &State) -> Result<(), BootError> {
    let Some(info) = state.cluster() else {
        return Ok(());
    };
    let check_matches =
        |key: &'static str, local_value: &Option<String>, cluster_value: &str| match local_value {
            Some(local_value) if local_value != cluster_value => Err(BootError::SettingMismatch {
                key,
                local_value: local_value.clone(),
                cluster_value: cluster_value.to_owned(),
            }),
            _ => Ok(()),
        };
    let is_former_issuer =
        |local_value: &String| state.previous_issuers().any(|former| former == local_value);
    let issuer = config
        .cluster
        .issuer
        .clone()
        .filter(|local_value| !is_former_issuer(local_value));
    check_matches(
        "cluster.issuer",
        &issuer,
        state.issuer().unwrap_or_default(),
    )?;
    check_matches(
        "cluster.default_audience",
        &config.cluster.default_audience,
        &info.default_audience,
    )
}
