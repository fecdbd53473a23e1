//! The node components and settings that all requests share.

use super::receipt_quota::ReceiptQuota;
use super::response_cache::ResponseCache;
use curfew_connection::certificate_tracker::CertificateTracker;
use curfew_consensus::feed::Hub;
use curfew_consensus::raft::Cluster;
use curfew_crypto::secret::{LogKey, SecretRing};
use curfew_findings::check::Finding;
use curfew_model::domain::{NodeTiming, SecretHash};
use curfew_platform::clock::{Clock, wait};
use curfew_service::actors::Actors;
use curfew_service::outbound::network::IpNetwork;
use curfew_service::outbound::{OutboundClient, OutboundRules};
use curfew_service::rejections::RejectionCounts;
use curfew_service::service::{Service, SigningKeySource};
use curfew_stored::Store;
use curfew_telemetry::Telemetry;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The maximum number of requests with an unknown API key that can wait for a barrier. Any more are
/// rejected.
const UNKNOWN_KEYS_MAX: usize = 1_024;
/// The maximum number of concurrent scans of all sessions. Additional searches wait.
const SCANS_MAX: usize = 2;

#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// The number of threads for the `api` listener.
    pub workers: usize,
    pub body_max_bytes: usize,
    /// Whether `/metrics` is served without an API key.
    pub metrics_public: bool,
    /// Whether a local proxy forwards remote requests to the `api` listener.
    pub api_is_proxied: bool,
    /// Whether a local proxy forwards remote requests to the `admin` listener.
    pub admin_is_proxied: bool,
    /// Proxies trusted to report client addresses to the `api` listener.
    pub api_trusted_proxies: Vec<IpNetwork>,
    /// Proxies trusted to report client addresses to the `admin` listener.
    pub admin_trusted_proxies: Vec<IpNetwork>,
    /// Whether browsers reach the `admin` listener over HTTPS, directly or through a TLS proxy.
    pub admin_has_tls: bool,
    /// Whether a container runtime or another supervisor takes the place of `curfew service`.
    pub has_external_supervisor: bool,
    /// Whether `cluster.voters_file` is set.
    pub has_voters_file: bool,
    /// This node's timing settings, used to validate policy changes.
    pub timing: NodeTiming,
    /// The fields in which applications store the user ID.
    pub user_fields: Arc<[String]>,
}

/// The components of a running node that the HTTP API depends on.
pub struct ApiDeps {
    pub cluster: Cluster,
    pub actors: Actors,
    pub store: Arc<Store>,
    /// The revocation feed.
    pub hub: Hub,
    pub keys: SigningKeySource,
    pub clock: Clock,
    /// The key for hashing IDs before they are logged.
    pub log_key: LogKey,
    /// The cluster secrets, used to encrypt newly issued credentials so that a retry can return
    /// them again.
    pub secrets: Arc<SecretRing>,
    /// The hash of the root key in this node's settings. It is valid until the cluster has formed.
    pub configured_root_key: Option<SecretHash>,
    /// Restricts outbound requests to identity providers and webhook receivers.
    pub outbound: OutboundRules,
    pub telemetry: Telemetry,
    pub settings: HttpSettings,
}

#[derive(Clone, Copy)]
pub(crate) struct BoundListener {
    pub(crate) address: SocketAddr,
    /// Whether clients use HTTPS, directly or through a TLS proxy.
    pub(crate) has_tls: bool,
}

/// What the `curfew_findings` gauge keeps between scrapes.
#[derive(Default)]
pub(crate) struct ExportedFindings {
    /// The counts by name and level. A finding that clears is kept at 0, so that its alert resolves.
    pub(crate) counts: BTreeMap<(String, &'static str), u32>,
    pub(crate) stored_sessions: Vec<Finding>,
    pub(crate) next_sample: Option<wait::Deadline>,
}

/// State shared by all requests.
pub(crate) struct ApiContext {
    pub(crate) service: Arc<Service>,
    pub(crate) store: Arc<Store>,
    pub(crate) hub: Hub,
    pub(crate) log_key: LogKey,
    pub(crate) telemetry: Telemetry,
    pub(crate) settings: HttpSettings,
    pub(crate) response_cache: ResponseCache,
    /// Limits concurrent scans of all sessions.
    pub(crate) scan_permits: Arc<Semaphore>,
    pub(crate) receipt_quota: ReceiptQuota,
    pub(crate) certificates: Arc<CertificateTracker>,
    /// The `api` and `admin` listeners, in that order.
    pub(crate) listeners: [BoundListener; 2],
    /// When a client that cannot fail over last used this node's own address, or 0 if none has.
    pub(crate) used_directly_at: AtomicU64,
    pub(crate) exported_findings: tokio::sync::Mutex<ExportedFindings>,
}

impl Deref for ApiContext {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}

impl ApiContext {
    pub(crate) fn new(
        deps: ApiDeps,
        certificates: Arc<CertificateTracker>,
        listeners: [BoundListener; 2],
    ) -> Self {
        Self {
            service: Arc::new(Service {
                cluster: deps.cluster,
                actors: deps.actors,
                keys: deps.keys,
                fairness: curfew_service::fairness::Fairness::new(deps.clock.clone()),
                clock: deps.clock,
                secrets: deps.secrets,
                configured_root_key: deps.configured_root_key,
                user_fields: deps.settings.user_fields.clone(),
                timing: deps.settings.timing,
                has_voters_file: deps.settings.has_voters_file,
                configuration_retries: Default::default(),
                unknown_key_permits: Semaphore::new(UNKNOWN_KEYS_MAX),
                rejections: RejectionCounts::default(),
                stored_values: deps.store.clone(),
                outbound: OutboundClient::new(deps.outbound),
                provider_keys: Default::default(),
                provider_limits: Default::default(),
                draining: AtomicBool::new(false),
            }),
            store: deps.store,
            hub: deps.hub,
            log_key: deps.log_key,
            telemetry: deps.telemetry,
            settings: deps.settings,
            response_cache: ResponseCache::default(),
            scan_permits: Arc::new(Semaphore::new(SCANS_MAX)),
            receipt_quota: ReceiptQuota::default(),
            certificates,
            listeners,
            used_directly_at: AtomicU64::new(0),
            exported_findings: Default::default(),
        }
    }
}

/// Evicts expired responses from one cache shard per second until the node stops.
pub(crate) async fn sweep_response_cache(node: Weak<ApiContext>) {
    for shard in 0.. {
        let Some(node) = node.upgrade() else { return };
        node.response_cache.sweep(shard, node.cluster.now());
        drop(node);
        wait::sleep(Duration::from_secs(1)).await;
    }
}
