//! Translates the node's settings into each module's settings, and checks them against the
//! cluster's fixed properties.

use super::secrets::OwnRootKey;
use super::{BootError, ListenAddresses};
use crate::config::{CertificateSource, Config, Formed, Listen, MemberFile, NodeAddress};
use curfew_connection::tls::ListenerTls;
use curfew_consensus::feed;
use curfew_consensus::raft::{
    self, Advertised, ClientEndpoints, Cluster, Encryption, Endpoint, Inherited, SentinelEndpoint,
};
use curfew_model::domain::{ClusterId, NodeId};
use curfew_platform::clock::wait;
use curfew_platform::open_files::{Shares, Workers};
use curfew_redis::listener::{RedisListener, SentinelListener};
use curfew_service::actors;
use curfew_state::State;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const LOG_TARGET: &str = "curfew_node::boot::settings";

pub(super) fn store_settings(config: &Config) -> curfew_store::DataSettings {
    let from = &config.store;
    curfew_store::DataSettings {
        log_cache_bytes: from.log_cache_bytes,
        tables_cache_bytes: from.tables_cache_bytes,
        ballast_bytes: from.ballast_bytes,
        free_space_floor_bytes: from.free_space_floor_bytes,
        log_tail_entries: count(from.log_tail_entries),
        snapshots_kept: count(from.snapshots_kept),
        data_dir: config.node.data_dir.clone(),
        ..curfew_store::DataSettings::default()
    }
}

pub(super) fn feed_settings(config: &Config, shares: Shares) -> feed::FeedLimits {
    let from = &config.feed;
    feed::FeedLimits {
        node_id: config.node.id,
        heartbeat_ms: from.heartbeat_ms,
        subscriber_queue_max: count(from.subscriber_queue_max),
        // Streams are never evicted, so reserve a quarter of the connections for other clients.
        subscribers_max: count(from.subscribers_max).min(shares.api / 4 * 3),
        streams_per_key_max: count(from.streams_per_key_max),
    }
}

pub(super) fn api_settings(config: &Config) -> curfew_http::HttpSettings {
    curfew_http::HttpSettings {
        workers: count(config.api.workers),
        body_max_bytes: count(config.api.body_max_bytes),
        metrics_public: config.admin.metrics_public,
        api_is_proxied: config.api.behind_tls_proxy,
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
        let bound = Listen(socket.local_addr().ok()?);
        Some(
            config
                .address_for_clients(bound, address.as_ref())
                .to_string(),
        )
    };
    let sentinel = sentinel.and_then(|socket| {
        Some(SentinelListener {
            advertised: advertised(&socket, &config.sentinel.advertise)?,
            socket,
            names: config.sentinel.names.clone(),
        })
    });
    let socket = redis?;
    Some(RedisListener {
        advertised: advertised(&socket, &config.redis.advertise)?,
        socket,
        tls,
        workers: count(config.redis.workers),
        sentinel,
    })
}

/// Counts the worker threads, each of which needs file descriptors.
pub(super) fn workers(config: &Config) -> Workers {
    let sentinel = usize::from(config.sentinel.listen.is_some());
    let redis = config
        .redis
        .listen
        .map(|_| count(config.redis.workers) + sentinel);
    Workers {
        api: count(config.api.workers),
        redis: redis.unwrap_or(0),
        actors: count(config.actors.workers),
    }
}

pub(super) fn actors_settings(config: &Config) -> actors::ActorSettings {
    let from = &config.actors;
    actors::ActorSettings {
        workers: count(from.workers),
        live_max: count(from.live_max),
        dormant_after: Duration::from_secs(from.dormant_after_seconds),
        mailbox_max: count(from.mailbox_max),
        disabled_tasks: config.disabled_tasks(),
    }
}

pub(super) fn raft_settings(
    config: &Config,
    bound: ListenAddresses,
) -> Result<raft::ConsensusSettings, BootError> {
    // If the configured port is 0, advertise the port that the OS assigned.
    let real = |advertised: String, bound: SocketAddr| {
        if advertised.ends_with(":0") {
            bound.to_string()
        } else {
            advertised
        }
    };
    let api = real(config.api_address().to_string(), bound.api);
    let from = &config.raft;
    let peers = config.cluster.peers.iter().map(|member| raft::Peer {
        node_id: member.id,
        peer: member.peer.to_string(),
        api: member.api.to_string(),
    });
    Ok(raft::ConsensusSettings {
        node_id: config.node.id,
        commit: env!("CURFEW_COMMIT"),
        endpoints: client_endpoints(config, api.clone(), bound),
        inherited: Inherited {
            tls: config.node.tls,
            redis: config.node.redis,
        },
        advertised: Advertised {
            peer: real(config.peer_address().to_string(), bound.peer),
            api,
        },
        peers: peers.collect(),
        listening_ms: listening_ms(config),
        join: config
            .cluster
            .join
            .iter()
            .map(ToString::to_string)
            .collect(),
        heartbeat_ms: from.heartbeat_ms,
        election_min_ms: from.election_min_ms,
        election_max_ms: from.election_max_ms,
        elections_follow_distance: from.has_default_elections(),
        leader_priority: from.leader_priority,
        refresh_interval_ms: from.refresh_interval_ms,
        snapshot_min_entries: from.snapshot_min_entries,
        snapshot_state_share_percent: from.snapshot_state_share_percent,
        log_keep_entries: from.purge_keep_entries,
        disabled_tasks: config.disabled_tasks(),
        recorded_protocols: Formed::read(&config.node.data_dir)
            .map_or_else(BTreeMap::new, |formed| formed.member_protocols),
    })
}

fn client_endpoints(config: &Config, api: String, bound: ListenAddresses) -> ClientEndpoints {
    let encryption = |certificate, is_proxied| match (certificate, is_proxied) {
        (Some(CertificateSource::Ca), _) => Encryption::ClusterCa(()),
        (Some(CertificateSource::Files), _) => Encryption::CertificateFiles(()),
        (None, true) => Encryption::Proxy(()),
        (None, false) => Encryption::Plain(()),
    };
    let advertised = |bound, address: &Option<NodeAddress>| {
        let address = config.address_for_clients(Listen(bound), address.as_ref());
        address.to_string()
    };
    let (redis, sentinel) = (&config.redis, &config.sentinel);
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
fn listening_ms(config: &Config) -> u64 {
    let address = config.peer_address();
    match config.tells_peer_address() && !address.as_str().ends_with(":0") {
        false => 0,
        true if address.is_loopback() => 300,
        true => 700,
    }
}

pub(super) fn count(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

const FORMED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Logs once if this node's issuer, audience, or root key differs from the cluster's.
pub(super) async fn watch_identity(cluster: Cluster, config: Config, root_key: Arc<OwnRootKey>) {
    while cluster.view().read().cluster().is_none() {
        wait::sleep(Duration::from_millis(100)).await;
    }
    if let Err(error) = check_cluster_settings(&config, &cluster.view().read()) {
        tracing::error!(target: LOG_TARGET, %error, "the settings of this node do not match its cluster");
    }
    if let Some(warning) = config.issuer_warning(cluster.view().read().issuer()) {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    let theirs = cluster.view().read().root_key().copied();
    if let (Some(own), Some(theirs)) = (root_key.hash_if_known(), theirs)
        && own != theirs
    {
        tracing::warn!(
            target: LOG_TARGET,
            "this node has a root API key that the cluster does not accept; if the correct key is lost, run `curfew api-keys reset-root`"
        );
    }
}

/// Keeps the metadata that `curfew config check` reads up to date, retrying failed writes. Also
/// records whether this machine belongs to a multi-node cluster.
pub(super) async fn note_formed(cluster: Cluster, data_dir: PathBuf) {
    let (mut noted, mut has_warned, mut had_others) = (None, false, None);
    loop {
        let has_others = cluster.has_other_members();
        if has_others.is_some() && has_others != had_others {
            let (data_dir, member) = (
                data_dir.clone(),
                cluster
                    .cluster_id()
                    .filter(|_| has_others == Some(true))
                    .map(|id| (cluster.node_id(), id)),
            );
            let _ = tokio::task::spawn_blocking(move || note_member(&data_dir, member)).await;
            had_others = has_others;
        }
        let formed = {
            let state = cluster.view().read();
            let issuers = state
                .issuer()
                .into_iter()
                .chain(state.earlier_issuers())
                .map(str::to_owned)
                .collect();
            let default_audience = state.cluster().map(|facts| facts.default_audience.clone());
            default_audience.map(|default_audience| {
                let (node_id, member_protocols, member_addresses) = (
                    cluster.node_id(),
                    cluster.member_protocols(),
                    cluster.member_addresses(),
                );
                Formed {
                    node_id,
                    issuers,
                    default_audience,
                    member_protocols,
                    member_addresses,
                }
            })
        };
        if let Some(formed) = formed.filter(|formed| noted.as_ref() != Some(formed)) {
            let (new, data_dir) = (formed.clone(), data_dir.clone());
            match tokio::task::spawn_blocking(move || new.keep(&data_dir)).await {
                Ok(Err(error)) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(
                        target: LOG_TARGET,
                        %error,
                        "the node cannot write the file that `curfew config check` reads from the data directory; it will retry"
                    );
                }
                Ok(Err(_)) => {}
                _ => (noted, has_warned) = (Some(formed), false),
            }
        }
        wait::sleep(FORMED_CHECK_INTERVAL).await;
    }
}

/// Records this machine's cluster in a file next to the data directory. This is best effort: in a
/// container, for example, only the volume may be writable.
pub(super) fn note_member(data_dir: &Path, member: Option<(NodeId, ClusterId)>) {
    if let Some(file) = MemberFile::in_data_dir(data_dir)
        && let Err(error) = file.note(member)
    {
        tracing::debug!(target: LOG_TARGET, %error, "the node cannot write the member file next to its data directory");
    }
}

/// Checks the settings against the cluster's fixed properties.
pub(super) fn check_cluster_settings(config: &Config, state: &State) -> Result<(), BootError> {
    let Some(facts) = state.cluster() else {
        return Ok(());
    };
    let differs = |key: &'static str, own: &Option<String>, theirs: &str| match own {
        Some(own) if own != theirs => Err(BootError::OtherCluster {
            key,
            own: own.clone(),
            theirs: theirs.to_owned(),
        }),
        _ => Ok(()),
    };
    let has_been = |own: &String| state.earlier_issuers().any(|earlier| earlier == own);
    let issuer = config.cluster.issuer.clone().filter(|own| !has_been(own));
    differs(
        "cluster.issuer",
        &issuer,
        state.issuer().unwrap_or_default(),
    )?;
    differs(
        "cluster.default_audience",
        &config.cluster.default_audience,
        &facts.default_audience,
    )
}
