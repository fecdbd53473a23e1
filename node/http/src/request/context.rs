//! The node components and settings that all requests share.

use super::kept_responses::KeptResponses;
use super::receipt_quota::ReceiptQuota;
use curfew_connection::shown::ShownCertificates;
use curfew_consensus::feed::Hub;
use curfew_consensus::raft::Cluster;
use curfew_crypto::secret::{LogKey, SecretRing};
use curfew_model::domain::{NodeTiming, SecretHash};
use curfew_platform::clock::{Clock, wait};
use curfew_service::actors::Actors;
use curfew_service::node::{Service, SigningKeySource};
use curfew_service::outbound::network::IpNetwork;
use curfew_service::outbound::{Outbound, OutboundRules};
use curfew_service::refusals::RefusalCounts;
use curfew_telemetry::Telemetry;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The maximum number of requests with an unknown API key that can wait for a barrier. Any more are
/// rejected.
const UNKNOWN_KEYS_MAX: usize = 1_024;
/// The maximum number of concurrent scans of all sessions. Additional searches wait.
const SCANS_MAX: usize = 2;

/// The settings of the HTTP API.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// Threads of the `api` listener.
    pub workers: usize,
    /// The most bytes that a body may have.
    pub body_max_bytes: usize,
    /// Whether `/metrics` needs no key.
    pub metrics_public: bool,
    /// Whether a proxy on this machine passes on requests of other machines to the `api` listener.
    pub api_is_proxied: bool,
    /// The same for the `admin` listener.
    pub admin_is_proxied: bool,
    /// The proxies in front of the `api` listener that are trusted to report the address of a
    /// client.
    pub api_trusted_proxies: Vec<IpNetwork>,
    /// The same for the `admin` listener.
    pub admin_trusted_proxies: Vec<IpNetwork>,
    /// Whether browsers reach the `admin` listener with HTTPS: it has a certificate, or a TLS proxy
    /// in front.
    pub admin_has_tls: bool,
    /// The time settings of this node, against which a new policy is checked.
    pub timing: NodeTiming,
    /// The names of the fields in which applications keep the id of the user.
    pub user_fields: Arc<[String]>,
}

/// What the HTTP API needs from a complete node.
pub struct ApiDeps {
    /// The replicated state, and the way to change it.
    pub cluster: Cluster,
    /// The session actors.
    pub actors: Actors,
    /// The feed of revocations.
    pub hub: Hub,
    /// The signing keys.
    pub keys: SigningKeySource,
    /// The boot clock.
    pub clock: Clock,
    /// The key that hashes ids before they are logged.
    pub log_key: LogKey,
    /// The cluster secrets. They encrypt what a response shows only once, so that the response to a
    /// retry can show it again.
    pub secrets: Arc<SecretRing>,
    /// The hash of the root key in this node's settings. It is valid until the cluster has formed.
    pub own_root: Option<SecretHash>,
    /// Where the node may call providers and the receivers of webhooks.
    pub outbound: OutboundRules,
    /// The source of the metrics.
    pub telemetry: Telemetry,
    /// The settings.
    pub settings: HttpSettings,
}

/// What all requests share.
pub(crate) struct ApiContext {
    pub(crate) service: Arc<Service>,
    pub(crate) hub: Hub,
    pub(crate) log_key: LogKey,
    pub(crate) telemetry: Telemetry,
    pub(crate) settings: HttpSettings,
    /// Responses of `authenticate` that can be sent again.
    pub(crate) kept_responses: KeptResponses,
    /// Limits the searches that visit all sessions.
    pub(crate) scans: Arc<Semaphore>,
    /// Limits the writes of receipts.
    pub(crate) receipt_quota: ReceiptQuota,
    /// The certificates of the listeners.
    pub(crate) shown: Arc<ShownCertificates>,
    /// When a client that cannot fail over last used this node's own address, or 0 if none has.
    pub(crate) used_directly_at: AtomicU64,
}

impl Deref for ApiContext {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}

impl ApiContext {
    pub(crate) fn new(deps: ApiDeps, shown: Arc<ShownCertificates>) -> Self {
        Self {
            service: Arc::new(Service {
                cluster: deps.cluster,
                actors: deps.actors,
                keys: deps.keys,
                clock: deps.clock,
                secrets: deps.secrets,
                own_root: deps.own_root,
                user_fields: deps.settings.user_fields.clone(),
                unknown_keys: Semaphore::new(UNKNOWN_KEYS_MAX),
                reported_cuts: Mutex::default(),
                refusals: RefusalCounts::default(),
                key_locks: Default::default(),
                outbound: Outbound::new(deps.outbound),
                provider_keys: Default::default(),
                provider_limits: Default::default(),
                draining: AtomicBool::new(false),
            }),
            hub: deps.hub,
            log_key: deps.log_key,
            telemetry: deps.telemetry,
            settings: deps.settings,
            kept_responses: KeptResponses::default(),
            scans: Arc::new(Semaphore::new(SCANS_MAX)),
            receipt_quota: ReceiptQuota::default(),
            shown,
            used_directly_at: AtomicU64::new(0),
        }
    }
}

/// Runs until the node has stopped.
pub(crate) async fn sweep_responses(node: Weak<ApiContext>) {
    for part in 0.. {
        let Some(node) = node.upgrade() else { return };
        node.kept_responses.sweep(part, node.cluster.now());
        drop(node);
        wait::sleep(Duration::from_secs(1)).await;
    }
}
