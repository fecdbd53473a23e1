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

mod banner;
mod data_dir;
mod error;
mod join;
mod listeners;
mod ports;
pub(crate) mod recovery;
mod rejoin;
mod runtimes;
mod secrets;
pub mod serve;
mod settings;

pub use error::BootError;
pub use join::detect_peer_address;
pub use ports::ListenAddresses;
pub use recovery::recover_clock::{ClockAction, RECOVER_CLOCK_FILE, RecoverClockRequest};
pub use recovery::recover_quorum::{
    DroppedEntries, RecoveryPlan, SurvivorReport, inspect_survivor, recover_quorum,
};
pub use recovery::reset_root::ResetRootRequest;
pub use recovery::restore::{
    RestorePurpose, RestoreSummary, RestoredCa, RetainedState, check_restore_target,
    count_encrypted, open_destination, read_backup, restore,
};

use crate::config::{Config, ListenerCertificates};
use crate::tasks::event_listener::{EventListener, SigningKeyWatcher};
use crate::tasks::{certificate_issuer, memory, metrics, production_readiness, voters_file};
use arc_swap::ArcSwapOption;
use curfew_backup::tasks::BackupTasks;
use curfew_connection::certificate_tracker::CertificateTracker;
use curfew_connection::tls::IssuedCertificate;
use curfew_consensus::feed::Hub;
use curfew_consensus::raft::{Cluster, ClusterParams, InitFactory};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens;
use curfew_http::{ApiDeps, ListenerDeps};
use curfew_model::command::Init;
use curfew_model::domain::{ClusterId, Timestamp};
use curfew_platform::clock::{Clock, ClusterClock, wait};
use curfew_platform::open_files::ConnectionLimits;
use curfew_platform::random;
use curfew_service::actors::Actors;
use curfew_service::service::SigningKeySource;
use curfew_state::View;
use curfew_store::{Health, Identity, Log};
use curfew_telemetry::{Telemetry, silence_raft};
use data_dir::{DataDir, recover};
use listeners::Listeners;
use ports::Ports;
use runtimes::{DedicatedRuntime, run_on_thread};
use settings::{
    actor_settings, api_settings, check_cluster_settings, effective_address, feed_settings,
    log_setting_mismatches, persist_cluster_metadata, raft_settings, redis_listener, worker_counts,
};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long `/readyz` fails before the listeners stop accepting connections.
const DRAIN_NOTICE_MS: u64 = 300;
/// How long shutdown waits for pending audit log entries.
const AUDIT_TIMEOUT_SECONDS: u64 = 2;
/// How long shutdown waits for Raft and the store.
const STOP_TIMEOUT_SECONDS: u64 = 3;
/// How often a failed node checks whether its commit index is durable.
const COMMIT_POLL_INTERVAL_MS: u64 = 20;

/// A running node.
pub struct Node {
    cluster: Cluster,
    actors: Actors,
    listeners: Listeners,
    backups: BackupTasks,
    runtimes: [DedicatedRuntime; 2],
    addresses: ListenAddresses,
    data_dir: DataDir,
    resumed: bool,
    shutdown_delay: Duration,
    fatal_error: oneshot::Receiver<String>,
}

impl Node {
    /// Starts a node. Must be called on an actix system. The listeners are started before anything
    /// is written to disk.
    ///
    /// # Errors
    /// See [`BootError`]. After an error, no part of the node is left running.
    pub async fn start(config: Config, telemetry: Telemetry) -> Result<Self, BootError> {
        let issued_certificate = IssuedCertificate::default();
        let tls = read_certificates(config.clone(), issued_certificate.clone()).await?;
        // If a system service now runs this node, report that instead of the port conflict.
        let ports = Ports::bind(&config).or_else(|error| {
            config
                .check_for_data_loss()
                .map_err(BootError::from)
                .and(Err(error))
        })?;
        let addresses = ports.addresses()?;
        let connection_limits = ConnectionLimits::for_current_process(worker_counts(&config));
        let mut certificates = CertificateTracker::default();
        let api_tls = certificates.track("api", tls.api);
        let admin_tls = certificates.track("admin", tls.admin);
        let redis_tls = certificates.track("redis", tls.redis.filter(|_| ports.redis.is_some()));
        let redis = redis_listener(&config, (ports.redis, ports.sentinel), redis_tls);
        let disabled_tasks_warning = config.disabled_tasks().warning();
        let variables = crate::config::variable_warnings(std::env::vars_os());
        let warnings = config.user_field_warnings().chain(variables);
        for warning in warnings.chain(disabled_tasks_warning) {
            tracing::warn!("{warning}");
        }
        let settings = api_settings(&config);
        let clock = Clock::system();
        let metrics = telemetry.clone();
        let http = ListenerDeps {
            api: ports.api,
            admin: ports.admin,
            api_tls,
            admin_tls,
            certificates,
            connection_limits,
            settings,
            clock,
            telemetry: metrics,
        };
        let listeners =
            Listeners::start(http, redis).map_err(|error| BootError::Runtime(error.to_string()))?;
        // Boxed, because the compiler limits how deep futures may nest.
        let result = Box::pin(Self::start_components(
            listeners.clone(),
            ports.peer,
            addresses,
            connection_limits,
            config,
            issued_certificate,
            telemetry,
        ))
        .await;
        if result.is_err() {
            listeners.abort().await;
        }
        result
    }

    /// Starts the remaining components and connects them to the running listeners.
    async fn start_components(
        listeners: Listeners,
        peer_listener: TcpListener,
        addresses: ListenAddresses,
        connection_limits: ConnectionLimits,
        config: Config,
        issued_certificate: IssuedCertificate,
        telemetry: Telemetry,
    ) -> Result<Self, BootError> {
        let progress = listeners.progress();
        let outbound = curfew_service::outbound::OutboundRules {
            allow_networks: config.outbound.allow_networks.clone(),
            ca_pem: config.outbound_cas()?,
        };
        progress.set("opening the store");
        config.check_for_data_loss()?;
        let (data_dir, store) = DataDir::open(&config).await?;
        let resumed = store.already_existed;
        let disk = store.health.clone();
        let log = store.log.clone();
        #[cfg(target_os = "linux")]
        tokio::spawn(crate::tasks::huge_pages::enable_for_large_state(
            disk.clone(),
        ));
        progress.set(disk.load_progress());
        let (store, recovered) = recover(store, &config).await?;
        let changes = recovered.changes.clone();
        check_cluster_settings(&config, &recovered.view.read())?;
        config.check_against_data_dir()?;
        let clock = Clock::system();
        let hub = Hub::new(
            recovered.view.clone(),
            clock.clone(),
            feed_settings(&config, connection_limits),
        );
        let (keys, event_listener) = load_signing_keys(
            &recovered.view,
            &data_dir.ring,
            &hub,
            &clock,
            store.identity.clone(),
        );
        progress.set("starting Raft");
        let raft = DedicatedRuntime::new("raft")?;
        let handshakes = DedicatedRuntime::new("handshakes")?;
        let parts = ClusterParams {
            settings: raft_settings(&config, addresses, &data_dir.root_key)?,
            store,
            recovered,
            secret: data_dir.ring.clone(),
            node_key: data_dir.node_key.clone(),
            clock: clock.clone(),
            time: ClusterClock::new(clock.clone()),
            listener: event_listener.clone(),
            hub: hub.clone(),
            init: make_init(&config, addresses, &data_dir),
            peer_listener,
            handshake_runtime: handshakes.runtime().handle().clone(),
        };
        let cluster = start_cluster(&raft, parts).await?;
        // Log a restore only after Raft has started. If startup fails earlier, the next start logs
        // it.
        recovery::restore::log_audit_message(&data_dir.path, cluster.cluster_id());
        let actors = Actors::start(
            cluster.clone(),
            keys.clone(),
            data_dir.ring.clone(),
            actor_settings(&config),
        );
        event_listener.set_actors(actors.clone());
        metrics::register(&telemetry, &cluster, &hub, &actors, disk.clone());
        if config.uses_ca() {
            let issuer = certificate_issuer::CertificateIssuer::new(
                &config,
                data_dir.ring.clone(),
                issued_certificate,
            );
            raft.spawn(issuer.run(cluster.clone()));
        }
        let backups = BackupTasks::start(
            raft.runtime().handle(),
            &cluster,
            settings::backup_settings(&config),
            &data_dir.ring,
            changes,
        )
        .await;
        start_tasks(&raft, &cluster, &hub, &config, &data_dir).await;
        let shutdown_delay = Duration::from_secs(config.node.shutdown_delay_seconds);
        let fatal_error = watch_failures(&raft, &cluster, disk, log);
        listeners.open(ApiDeps {
            cluster: cluster.clone(),
            actors: actors.clone(),
            store: event_listener.store.clone(),
            hub,
            keys,
            clock,
            log_key: data_dir.ring.log_key(),
            secrets: data_dir.ring.clone(),
            configured_root_key: data_dir.root_key.hash_if_known(),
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
            fatal_error,
        })
    }

    pub fn addresses(&self) -> ListenAddresses {
        self.addresses
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Keeps serving for the configured delay while `/readyz` fails, so that load balancers switch
    /// to another node before this one refuses connections. Then waits for session locks.
    async fn delay_shutdown(&self) {
        if !self.shutdown_delay.is_zero() {
            self.listeners.drain();
            tokio::join!(self.cluster.hand_over(), wait::sleep(self.shutdown_delay));
        }
        let notice = Duration::from_millis(DRAIN_NOTICE_MS);
        self.listeners.wait_for_session_locks(notice).await;
    }

    /// Shuts down gracefully: fails `/readyz`, hands over its leadership and its vote, finishes
    /// in-flight requests, and syncs the store.
    pub async fn stop(self) -> Result<(), String> {
        self.listeners.drain();
        // Flush pending last-seen updates while the cluster still accepts them from this node.
        self.actors.trigger_maintenance();
        tokio::join!(
            self.cluster.drain(),
            wait::sleep(Duration::from_millis(DRAIN_NOTICE_MS))
        );
        self.listeners.hand_over().await;
        self.listeners.stop().await;
        if wait::timeout(
            Duration::from_secs(AUDIT_TIMEOUT_SECONDS),
            self.actors.flush_audit(),
        )
        .await
            != Ok(true)
        {
            tracing::warn!(
                "the most recent requests are missing from the audit log because the cluster did not accept their entries in time"
            );
        }
        silence_raft();
        let result = wait::timeout(
            Duration::from_secs(STOP_TIMEOUT_SECONDS),
            self.cluster.shutdown(),
        )
        .await;
        // Use the Raft runtime, because a hung upload on the current one would block process exit.
        let [raft, _] = &self.runtimes;
        let _ = raft.spawn(self.backups.flush()).await;
        result
            .map_err(|_| {
                format!("Raft and the store did not stop within {STOP_TIMEOUT_SECONDS} s")
            })?
            .map_err(|error| error.to_string())
    }
}

/// Loads the listeners' initial certificates.
async fn read_certificates(
    config: Config,
    issued_certificate: IssuedCertificate,
) -> Result<ListenerCertificates, BootError> {
    run_on_thread(move || {
        if config.uses_ca() {
            certificate_issuer::install_saved_certificate(
                &config.node.data_dir,
                &issued_certificate,
            );
        }
        Ok(config.certificates(&issued_certificate)?)
    })
    .await
}

/// Decrypts the signing keys. Also returns a listener that reloads them when the keyring changes.
fn load_signing_keys(
    view: &View,
    ring: &Arc<SecretRing>,
    hub: &Hub,
    clock: &Clock,
    identity: Identity,
) -> (SigningKeySource, Arc<EventListener>) {
    let keys: SigningKeySource = Arc::new(ArcSwapOption::empty());
    let watch = SigningKeyWatcher::new(view.clone(), ring.clone(), keys.clone());
    watch.reload();
    (
        keys,
        Arc::new(EventListener::new(
            hub.clone(),
            watch,
            clock.clone(),
            identity,
        )),
    )
}

async fn start_cluster(
    runtime: &DedicatedRuntime,
    parts: ClusterParams,
) -> Result<Cluster, BootError> {
    let result = runtime.spawn(Cluster::start(parts)).await;
    result
        .map_err(|error| BootError::Runtime(error.to_string()))?
        .map_err(|error| BootError::Raft(error.to_string()))
}

/// Spawns the background tasks. If a clock recovery request is pending, waits up to a few seconds
/// for it to complete.
async fn start_tasks(
    runtime: &DedicatedRuntime,
    cluster: &Cluster,
    hub: &Hub,
    config: &Config,
    data_dir: &DataDir,
) {
    runtime.spawn(cluster.clone().run_feed_heartbeats(hub.clone()));
    runtime.spawn(memory::watch(cluster.clone()));
    let ring = data_dir.ring.clone();
    let path = data_dir.path.clone();
    recovery::recover_clock::start(runtime, cluster.clone(), ring, path.clone()).await;
    runtime.spawn(recovery::reset_root::watch(cluster.clone(), path.clone()));
    production_readiness::register(cluster, config);
    if let Some(file) = config.cluster.voters_file.clone() {
        runtime.spawn(voters_file::watch(
            cluster.clone(),
            file,
            config.node_timing(),
        ));
    }
    runtime.spawn(persist_cluster_metadata(cluster.clone(), path));
    runtime.spawn(log_setting_mismatches(
        cluster.clone(),
        config.clone(),
        data_dir.root_key.clone(),
    ));
}

/// Returns a channel that receives the error if openraft or the store fails.
fn watch_failures(
    runtime: &DedicatedRuntime,
    cluster: &Cluster,
    disk: Health,
    log: Log,
) -> oneshot::Receiver<String> {
    let (sender, receiver) = oneshot::channel();
    let cluster = cluster.clone();
    runtime.spawn(async move {
        let raft_failure = async {
            let reason = cluster.wait_for_fatal_error().await;
            wait_for_durable_commit(&log).await;
            reason
        };
        let reason = tokio::select! {
            reason = raft_failure => reason,
            error = disk.wait_for_failure() => error.to_string(),
        };
        let _ = sender.send(reason);
    });
    receiver
}

/// Waits until the commit index is durable. The store persists it twice a second, and
/// `recover quorum --before` needs it to drop an entry that crashed the node.
async fn wait_for_durable_commit(log: &Log) {
    let until_durable = async {
        while log.durable_committed() < log.committed() {
            wait::sleep(Duration::from_millis(COMMIT_POLL_INTERVAL_MS)).await;
        }
    };
    let _ = wait::timeout(Duration::from_secs(STOP_TIMEOUT_SECONDS), until_durable).await;
}

/// Returns a function that builds a new cluster's `Init` command.
fn make_init(config: &Config, bound: ListenAddresses, data_dir: &DataDir) -> InitFactory {
    let ring = data_dir.ring.clone();
    let root_key = data_dir.root_key.clone();
    let issuer = config.issuer_at(&effective_address(
        config.api_address().to_string(),
        bound.api,
    ));
    let default_audience = config.cluster.initial_default_audience().to_owned();
    let policy = config.policy.policy();
    Arc::new(move |cluster_id: ClusterId, now: Timestamp| {
        let root = root_key.hash_or_generate()?;
        let keyring =
            tokens::initial_keyring(&ring, now, &policy, [random::bytes(), random::bytes()]);
        let issuer = issuer.clone();
        let default_audience = default_audience.clone();
        let policy = policy.clone();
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
