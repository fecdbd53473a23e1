//! Issues the listeners' certificate from the cluster's CA, and renews it when it ages or the CAs
//! change. Asks the leader to create a CA if the cluster has none.
//!
//! Every start issues a new certificate, so its names always match the current settings. Until the
//! state is loaded, the listeners use the previous certificate from the data directory.

use crate::config::{CA_FILE, Config, Secret, replace_secret_file};
use curfew_connection::certificate::Certificate;
use curfew_connection::tls::IssuedCertificate;
use curfew_consensus::raft::Cluster;
use curfew_crypto::ca::{self, NodeCertificate};
use curfew_crypto::secret::SecretRing;
use curfew_model::command::{Command, Outcome};
use curfew_model::domain::{CaChange, CaRing, NodeId, Timestamp};
use curfew_platform::clock::wait;
use curfew_platform::random;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Stores the latest certificate, its chain, and its private key in the data directory.
const CERTIFICATE_FILE: &str = "tls.key";
/// How often to check whether the certificate needs renewal.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Installs the certificate saved before the restart, if any. Blocks.
pub(crate) fn install_saved_certificate(data_dir: &Path, listeners: &IssuedCertificate) {
    let path = data_dir.join(CERTIFICATE_FILE);
    let saved_pem = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        result => result.map_err(|error| error.to_string()),
    };
    match saved_pem.and_then(|pem| parse(&pem)) {
        Ok(certificate) => listeners.install(&certificate),
        Err(error) => {
            tracing::warn!(
                error,
                path = %path.display(),
                "the previous certificate cannot be used; the node will issue a new one after loading its state"
            );
        }
    }
}

fn parse(pem: &str) -> Result<Certificate, String> {
    Certificate::from_pem(pem, pem).map_err(|error| format!("the certificate {error}"))
}

/// Issues and renews this node's certificate.
pub(crate) struct CertificateIssuer {
    secrets: Arc<SecretRing>,
    node_id: NodeId,
    hosts: Vec<String>,
    data_dir: PathBuf,
    listeners: IssuedCertificate,
    /// The current certificate and the CA ring that issued it.
    current: Option<(NodeCertificate, CaRing)>,
    /// Whether `current` has been written to the data directory.
    is_saved: bool,
}

impl CertificateIssuer {
    pub(crate) fn new(
        config: &Config,
        secrets: Arc<SecretRing>,
        listeners: IssuedCertificate,
    ) -> Self {
        Self {
            secrets,
            node_id: config.node.id,
            hosts: config.certificate_hosts(),
            data_dir: config.node.data_dir.clone(),
            listeners,
            current: None,
            is_saved: false,
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self, cluster: Cluster) {
        let mut last_failure = None;
        loop {
            let ca_ring = cluster.view().read().ca_ring().cloned();
            let now = estimate_client_time(&cluster);
            let failure = match ca_ring {
                // While catching up, the state may contain CAs older than the current
                // certificate's.
                Some(_) if !cluster.freshness().fresh && self.can_defer_renewal(now) => None,
                Some(ca_ring) => self.renew(ca_ring, now).await.err(),
                None => self.propose_new_ca(&cluster).await.err(),
            };
            if let Some(error) = failure.as_ref().filter(|_| failure != last_failure) {
                tracing::error!(
                    error,
                    "the node cannot update its certificate; it will retry"
                );
            }
            let delay = failure.as_ref().map_or(CHECK_INTERVAL, |_| RETRY_INTERVAL);
            last_failure = failure;
            wait::sleep(delay).await;
        }
    }

    /// Whether the current certificate remains valid for several more weeks.
    fn can_defer_renewal(&self, now: Timestamp) -> bool {
        let current = self.listeners.current();
        current.is_some_and(|certificate| certificate.validity_warning(now).is_none())
    }

    async fn propose_new_ca(&self, cluster: &Cluster) -> Result<(), String> {
        let secret_id = cluster.view().read().common_secret_id();
        let Some(secret_id) = secret_id.filter(|_| cluster.freshness().fresh) else {
            return Ok(());
        };
        let ca = ca::create(&self.secrets, secret_id, cluster.now())
            .map_err(|error| error.to_string())?;
        let name = ca.name.clone();
        let command = Command::ChangeCa(CaChange::Create(ca));
        let result = cluster.propose(random::command_id(), command).await;
        let response =
            result.map_err(|error| format!("the cluster cannot create its CA: {error}"))?;
        // A rejection means that another node created the CA first.
        if !matches!(response.outcome, Outcome::Rejected(_)) {
            tracing::info!(ca = name, "the cluster has a new CA");
        }
        Ok(())
    }

    async fn renew(&mut self, ca_ring: CaRing, now: Timestamp) -> Result<(), String> {
        let current = self.current.as_ref();
        if current.is_none_or(|(certificate, issued_by)| {
            certificate.needs_renewal(now) || *issued_by != ca_ring
        }) {
            let issued = ca::issue(&self.secrets, &ca_ring, self.node_id, &self.hosts, now)
                .map_err(|error| error.to_string())?;
            let certificate = parse(&issued.pem)?;
            let name = ca_ring.signing.name.clone();
            self.current = Some((issued, ca_ring));
            self.is_saved = false;
            // The first certificate makes the node ready, and the CLI then needs `ca.pem`, so save
            // it first. Later certificates can be installed first because they also validate
            // against the old `ca.pem`. A failed save is reported below.
            if self.listeners.current().is_none() {
                let _ = self.save().await;
            }
            self.listeners.install(&certificate);
            tracing::info!(
                ca = name,
                hosts = self.hosts.join(" "),
                "the node has issued its certificate"
            );
        }
        self.save().await
    }

    async fn save(&mut self) -> Result<(), String> {
        let Some((certificate, ca_ring)) = self.current.as_ref().filter(|_| !self.is_saved) else {
            return Ok(());
        };
        let files = [
            (CERTIFICATE_FILE, &certificate.pem),
            (CA_FILE, &ca_ring.trusted().pem),
        ];
        for (name, pem) in files {
            let path = self.data_dir.join(name);
            let text = pem.trim_end().to_owned();
            let write = move || {
                replace_secret_file(&path, &Secret::new(text))
                    .map_err(|error| format!("{} cannot be written: {error}", path.display()))
            };
            let result = tokio::task::spawn_blocking(write).await;
            result.map_err(|error| error.to_string())??;
        }
        self.is_saved = true;
        Ok(())
    }
}

/// Returns the time that clients will validate certificates against. This is the local wall clock,
/// unless it has jumped and the other members disagree with it.
fn estimate_client_time(cluster: &Cluster) -> Timestamp {
    let wall = Timestamp(cluster.clock().wall_ms());
    if cluster.clock_rejection().is_some() && cluster.check_clock_agreement().is_err() {
        return cluster.now();
    }
    wall
}

/// Whether the trusted CA has been written to the data directory, which implies that the listeners
/// have a matching certificate.
pub(crate) fn is_ca_published(cluster: &Cluster, data_dir: &Path) -> bool {
    let ca_ring = cluster.view().read().ca_ring().cloned();
    let saved_pem = std::fs::read_to_string(data_dir.join(CA_FILE));
    ca_ring
        .is_some_and(|ca_ring| saved_pem.is_ok_and(|saved_pem| saved_pem == ca_ring.trusted().pem))
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_crypto::secret::ClusterSecret;

    const DAY_MS: u64 = 86_400_000;
    /// 2030-01-01.
    const START_MS: u64 = 1_893_456_000_000;

    #[test]
    fn ca_created_with_slow_clock_is_still_valid() {
        let secret = ClusterSecret::from_bytes(&[7; 32]).unwrap();
        let secrets = SecretRing::new(vec![secret]).unwrap();
        let ca = ca::create(&secrets, secrets.first_id(), Timestamp(DAY_MS)).unwrap();
        assert!(ca.expires_at > Timestamp(START_MS));
    }

    /// Runs a renewal check on each of `days`, and returns the certificate's expiry day after each.
    async fn simulate_renewals<const N: usize>(days: [u64; N], data_dir: &Path) -> [u64; N] {
        let secret = ClusterSecret::from_bytes(&[7; 32]).unwrap();
        let secrets = Arc::new(SecretRing::new(vec![secret]).unwrap());
        let ca_ring =
            CaRing::new(ca::create(&secrets, secrets.first_id(), Timestamp(START_MS)).unwrap());
        let mut config = Config::default();
        config.node.data_dir = data_dir.to_owned();
        let listeners = IssuedCertificate::default();
        let mut issuer = CertificateIssuer::new(&config, secrets, listeners.clone());
        let mut expiry_days = [0; N];
        for (day, expiry_day) in days.into_iter().zip(&mut expiry_days) {
            let now = Timestamp(START_MS + day * DAY_MS);
            let result = issuer.renew(ca_ring.clone(), now).await;
            assert_eq!(result.is_ok(), data_dir.exists(), "{result:?}");
            *expiry_day =
                (listeners.current().unwrap().expires_at().unwrap().0 - START_MS) / DAY_MS;
        }
        expiry_days
    }

    #[tokio::test]
    async fn certificate_is_renewed_after_thirty_days() {
        let dir = tempfile::tempdir().unwrap();
        let expiry_days = simulate_renewals([0, 29, 30, 59, 60], dir.path()).await;
        assert_eq!(expiry_days, [90, 90, 120, 120, 150]);
        let restarted = IssuedCertificate::default();
        install_saved_certificate(dir.path(), &restarted);
        let saved_expiry = restarted.current().unwrap().expires_at();
        assert_eq!(saved_expiry, Some(Timestamp(START_MS + 150 * DAY_MS)));
    }

    #[tokio::test]
    async fn expiry_follows_clock_and_is_capped_by_ca() {
        let dir = tempfile::tempdir().unwrap();
        let expiry_days = simulate_renewals([500, 10, 3_600, 4_000], dir.path()).await;
        assert_eq!(expiry_days, [590, 100, 3_650, 3_650]);
    }

    #[tokio::test]
    async fn unwritable_directory_does_not_block_renewal() {
        let dir = tempfile::tempdir().unwrap();
        let expiry_days = simulate_renewals([0, 1, 30], &dir.path().join("missing")).await;
        assert_eq!(expiry_days, [90, 90, 120]);
    }
}
