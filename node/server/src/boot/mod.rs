//! Starts a node from validated settings and stops it on a signal. This is the only module that
//! wires a node's components together.
//!
//! A node has three runtimes so that they cannot starve each other. HTTP and the actors use the
//! actix runtime, Raft and the store use a single-threaded runtime, and peer handshakes use a
//! third.
//!
//! Raft is single-threaded because its tasks constantly wait for each other. With two threads, each
//! handoff would wake a thread, and batches would be smaller. Long-running work must run elsewhere,
//! or it would block heartbeats.

mod backups;
mod banner;
mod data_dir;
mod error;
#[cfg(target_os = "linux")]
mod huge_pages;
mod issuing;
mod join;
mod listener;
mod listeners;
mod metrics;
mod ports;
mod provision;
pub(crate) mod recovery;
mod rejoin;
mod runtimes;
mod secrets;
pub mod serve;
mod settings;

pub use backups::directory::check_backup_directory;
pub use backups::files::{BackupFiles, NewBackup};
pub use backups::inventory::{Destination, Inventory, StoredCluster};
pub use error::BootError;
pub use join::address_for_members;
pub use ports::ListenAddresses;
pub use recovery::ended::Exported;
pub use recovery::recover_clock::{ClockRequest, RECOVER_CLOCK_FILE, RecoverClockRequest};
pub use recovery::recover_quorum::{
    DroppedEntries, RecoveryPlan, Remains, examine, recover_quorum,
};
pub use recovery::reset_root::ResetRootRequest;
pub use recovery::restore::{
    KeptState, Restored, RestoredCa, can_restore, count_encrypted, read_backup, restore,
};
pub use recovery::restore_point::RestorePoint;

use crate::config::{Config, TlsOfListeners};
use arc_swap::ArcSwapOption;
use backups::tasks::BackupTasks;
use curfew_connection::shown::ShownCertificates;
use curfew_connection::tls::IssuedCertificate;
use curfew_consensus::feed::Hub;
use curfew_consensus::raft::{Cluster, MakeInit, Parts};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens;
use curfew_http::{ApiDeps, ListenerDeps};
use curfew_model::command::Init;
use curfew_model::domain::{ClusterId, Timestamp};
use curfew_platform::clock::{Clock, ClusterClock, wait};
use curfew_platform::open_files::Shares;
use curfew_platform::random;
use curfew_service::actors::Actors;
use curfew_service::node::SigningKeySource;
use curfew_state::View;
use curfew_store::{Health, Log};
use curfew_telemetry::{Telemetry, silence_raft};
use data_dir::{DataDir, recover};
use listener::{EventListener, SigningKeyWatch};
use listeners::Listeners;
use ports::Ports;
use runtimes::{OwnRuntime, aside};
use settings::{
    actors_settings, api_settings, check_cluster_settings, feed_settings, note_formed,
    raft_settings, redis_listener, watch_identity, workers,
};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

const LOG_TARGET: &str = "curfew_node::boot";

/// How long `/readyz` fails before the listeners stop accepting connections.
const DRAIN_NOTICE_MS: u64 = 300;
/// How long shutdown waits for pending audit log entries.
const AUDIT_SECONDS: u64 = 2;
/// How long shutdown waits for Raft and the store.
const STOP_SECONDS: u64 = 3;
/// How often a failed node checks whether its commit index is durable.
const COMMIT_MARK_CHECK_MS: u64 = 20;

/// A running node.
pub struct Node {
    cluster: Cluster,
    actors: Actors,
    listeners: Listeners,
    backups: BackupTasks,
    runtimes: [OwnRuntime; 2],
    addresses: ListenAddresses,
    data_dir: DataDir,
    resumed: bool,
    shutdown_delay: Duration,
    died: oneshot::Receiver<String>,
}

impl Node {
    /// Starts a node. Must be called on an actix system. The listeners are started before anything
    /// is written to disk.
    ///
    /// # Errors
    /// See [`BootError`]. After an error, no part of the node is left running.
    pub async fn start(config: Config, telemetry: Telemetry) -> Result<Self, BootError> {
        let issued = IssuedCertificate::default();
        let tls = read_certificates(config.clone(), issued.clone()).await?;
        // If a system service now runs this node, report that instead of the port conflict.
        let ports = Ports::bind(&config).or_else(|error| {
            config
                .keeps_its_cluster()
                .map_err(BootError::from)
                .and(Err(error))
        })?;
        let addresses = ports.addresses()?;
        let shares = Shares::now(workers(&config));
        let mut shown = ShownCertificates::default();
        let api_tls = shown.follow("api", tls.api);
        let admin_tls = shown.follow("admin", tls.admin);
        let redis_tls = shown.follow("redis", tls.redis.filter(|_| ports.redis.is_some()));
        let redis = redis_listener(&config, (ports.redis, ports.sentinel), redis_tls);
        let disabled = config.disabled_tasks().warning();
        for warning in config.field_warnings().chain(disabled) {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
        let (settings, clock, metrics) =
            (api_settings(&config), Clock::system(), telemetry.clone());
        let http = ListenerDeps {
            api: ports.api,
            admin: ports.admin,
            api_tls,
            admin_tls,
            shown,
            shares,
            settings,
            clock,
            telemetry: metrics,
        };
        let listeners =
            Listeners::start(http, redis).map_err(|error| BootError::Runtime(error.to_string()))?;
        // Boxed, because the compiler limits how deep futures may nest.
        let started = Box::pin(Self::start_behind(
            listeners.clone(),
            ports.peer,
            addresses,
            shares,
            config,
            issued,
            telemetry,
        ))
        .await;
        if started.is_err() {
            listeners.abort().await;
        }
        started
    }

    /// Starts the remaining components and connects them to the running listeners.
    async fn start_behind(
        listeners: Listeners,
        peer_listener: TcpListener,
        addresses: ListenAddresses,
        shares: Shares,
        config: Config,
        issued: IssuedCertificate,
        telemetry: Telemetry,
    ) -> Result<Self, BootError> {
        let progress = listeners.progress();
        let outbound = curfew_service::outbound::OutboundRules {
            allow_networks: config.outbound.allow_networks.clone(),
            ca_pem: config.outbound_cas()?,
        };
        progress.set("opening the store");
        config.keeps_its_cluster()?;
        let (data_dir, opened) = DataDir::open(&config).await?;
        let (resumed, disk, log) = (opened.resumed, opened.health.clone(), opened.log.clone());
        #[cfg(target_os = "linux")]
        tokio::spawn(huge_pages::allow_while_large(disk.clone()));
        progress.set(disk.load_progress());
        let (opened, recovered) = recover(opened, &config).await?;
        let changes = recovered.changes.clone();
        check_cluster_settings(&config, &recovered.view.read())?;
        config.fits_data_dir()?;
        let clock = Clock::system();
        let hub = Hub::new(
            recovered.view.clone(),
            clock.clone(),
            feed_settings(&config, shares),
        );
        let (keys, facts) = open_signing_keys(&recovered.view, &data_dir.ring, &hub);
        progress.set("starting Raft");
        let (raft, handshakes) = (OwnRuntime::new("raft")?, OwnRuntime::new("handshakes")?);
        let parts = Parts {
            settings: raft_settings(&config, addresses)?,
            opened,
            recovered,
            secret: data_dir.ring.clone(),
            node_key: data_dir.node_key.clone(),
            clock: clock.clone(),
            time: ClusterClock::new(clock.clone()),
            listener: facts.clone(),
            hub: hub.clone(),
            init: make_init(&config, &data_dir),
            peer_listener,
            handshakes: handshakes.runtime().handle().clone(),
        };
        let cluster = start_cluster(&raft, parts).await?;
        // Log a restore only after Raft has started. If startup fails earlier, the next start logs
        // it.
        recovery::restore::audit(&data_dir.path, cluster.cluster_id());
        let actors = Actors::start_up(
            cluster.clone(),
            keys.clone(),
            data_dir.ring.clone(),
            actors_settings(&config),
        );
        facts.set_actors(actors.clone());
        metrics::register(&telemetry, &cluster, &hub, &actors, disk.clone());
        if config.uses_ca() {
            let issuer = issuing::Issuer::new(&config, data_dir.ring.clone(), issued);
            raft.spawn(issuer.run(cluster.clone()));
        }
        let backups = BackupTasks::start(&raft, &cluster, &config, &data_dir.ring, changes).await;
        start_tasks(&raft, &cluster, &hub, &config, &data_dir).await;
        let shutdown_delay = Duration::from_secs(config.node.shutdown_delay_seconds);
        let died = watch_failures(&raft, &cluster, disk, log);
        listeners.open(ApiDeps {
            cluster: cluster.clone(),
            actors: actors.clone(),
            hub,
            keys,
            clock,
            log_key: data_dir.ring.log_key(),
            secrets: data_dir.ring.clone(),
            own_root: data_dir.root_key.hash_if_known(),
            outbound,
            telemetry,
            settings: api_settings(&config),
        });
        Ok(Self {
            cluster,
            actors,
            listeners,
            backups,
            runtimes: [raft, handshakes],
            addresses,
            data_dir,
            resumed,
            shutdown_delay,
            died,
        })
    }

    #[must_use]
    pub fn addresses(&self) -> ListenAddresses {
        self.addresses
    }

    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Keeps serving for the configured delay while `/readyz` fails, so that load balancers switch
    /// to another node before this one refuses connections.
    async fn serve_on(&self) {
        if !self.shutdown_delay.is_zero() {
            self.listeners.drain();
            wait::sleep(self.shutdown_delay).await;
        }
    }

    /// Shuts down gracefully: fails `/readyz`, transfers leadership, finishes in-flight requests,
    /// and syncs the store.
    ///
    /// # Errors
    /// Fails if the store cannot be synced.
    pub async fn stop(self) -> Result<(), String> {
        self.listeners.drain();
        // Flush pending last-seen updates while the cluster still accepts them from this node.
        self.actors.hurry();
        tokio::join!(
            self.cluster.drain(),
            wait::sleep(Duration::from_millis(DRAIN_NOTICE_MS))
        );
        self.listeners.hand_over().await;
        self.listeners.stop().await;
        if wait::timeout(
            Duration::from_secs(AUDIT_SECONDS),
            self.actors.finish_audit(),
        )
        .await
            != Ok(true)
        {
            tracing::warn!(
                target: LOG_TARGET,
                "the most recent requests are missing from the audit log because the cluster did not accept their entries in time"
            );
        }
        silence_raft();
        let stopped =
            wait::timeout(Duration::from_secs(STOP_SECONDS), self.cluster.shutdown()).await;
        // Use the Raft runtime, because a hung upload on the current one would block process exit.
        let [raft, _] = &self.runtimes;
        let _ = raft.spawn(self.backups.flush()).await;
        stopped.unwrap_or_else(|_| {
            Err(format!(
                "Raft and the store did not stop within {STOP_SECONDS} s"
            ))
        })
    }
}

/// Loads the listeners' initial certificates.
async fn read_certificates(
    config: Config,
    issued: IssuedCertificate,
) -> Result<TlsOfListeners, BootError> {
    aside(move || {
        if config.uses_ca() {
            issuing::show_kept(&config.node.data_dir, &issued);
        }
        Ok(config.certificates(&issued)?)
    })
    .await
}

/// Decrypts the signing keys. Also returns a listener that reloads them when the keyring changes.
fn open_signing_keys(
    view: &View,
    ring: &Arc<SecretRing>,
    hub: &Hub,
) -> (SigningKeySource, Arc<EventListener>) {
    let keys: SigningKeySource = Arc::new(ArcSwapOption::empty());
    let watch = SigningKeyWatch::new(view.clone(), ring.clone(), keys.clone());
    watch.reload();
    (keys, Arc::new(EventListener::new(hub.clone(), watch)))
}

async fn start_cluster(runtime: &OwnRuntime, parts: Parts) -> Result<Cluster, BootError> {
    let started = runtime.spawn(Cluster::start(parts)).await;
    started
        .map_err(|error| BootError::Runtime(error.to_string()))?
        .map_err(BootError::Raft)
}

/// Spawns the background tasks. If a clock recovery request is pending, waits up to a few seconds
/// for it to complete.
async fn start_tasks(
    runtime: &OwnRuntime,
    cluster: &Cluster,
    hub: &Hub,
    config: &Config,
    data_dir: &DataDir,
) {
    runtime.spawn(cluster.clone().beat(hub.clone()));
    let (ring, path) = (data_dir.ring.clone(), data_dir.path.clone());
    recovery::recover_clock::start(runtime, cluster.clone(), ring, path.clone()).await;
    runtime.spawn(recovery::reset_root::watch(cluster.clone(), path.clone()));
    runtime.spawn(provision::watch(cluster.clone(), config));
    runtime.spawn(note_formed(cluster.clone(), path));
    runtime.spawn(watch_identity(
        cluster.clone(),
        config.clone(),
        data_dir.root_key.clone(),
    ));
}

/// Returns a channel that receives the error if openraft or the store fails.
fn watch_failures(
    runtime: &OwnRuntime,
    cluster: &Cluster,
    disk: Health,
    log: Log,
) -> oneshot::Receiver<String> {
    let (tell, died) = oneshot::channel();
    let cluster = cluster.clone();
    runtime.spawn(async move {
        let raft_died = async {
            let why = cluster.died().await;
            wait_for_commit_mark(&log).await;
            why
        };
        let why = tokio::select! {
            why = raft_died => why,
            error = disk.fatal() => error.to_string(),
        };
        let _ = tell.send(why);
    });
    died
}

/// Waits until the commit index is durable. The store persists it twice a second, and
/// `recover quorum --before` needs it to drop an entry that crashed the node.
async fn wait_for_commit_mark(log: &Log) {
    let written = async {
        while log.promised() < log.committed() {
            wait::sleep(Duration::from_millis(COMMIT_MARK_CHECK_MS)).await;
        }
    };
    let _ = wait::timeout(Duration::from_secs(STOP_SECONDS), written).await;
}

/// Returns a function that builds a new cluster's `Init` command.
fn make_init(config: &Config, data_dir: &DataDir) -> MakeInit {
    let (ring, root_key) = (data_dir.ring.clone(), data_dir.root_key.clone());
    let issuer = config.issuer_at_init();
    let default_audience = config.cluster.default_audience_at_init().to_owned();
    let policy = config.policy.policy();
    Arc::new(move |cluster_id: ClusterId, now: Timestamp| {
        let root = root_key.for_init()?;
        let keyring =
            tokens::first_keyring(&ring, now, &policy, [random::bytes(), random::bytes()]);
        let (issuer, default_audience, policy) =
            (issuer.clone(), default_audience.clone(), policy.clone());
        Ok(Init {
            cluster_id,
            issuer,
            default_audience,
            format_level: 1,
            policy,
            keyring,
            root_key: root,
        })
    })
}
