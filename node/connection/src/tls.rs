//! TLS for a listener: the handshake, and reloading the certificate while the node is running.

use super::certificate::Certificate;
use super::rejection::reject_connection;
use arc_swap::ArcSwapOption;
use curfew_model::domain::{FailedHandshakes, Timestamp};
use curfew_platform::clock::{Clock, wait};
use curfew_telemetry::names;
use metrics::{counter, gauge};
use parking_lot::{Mutex, MutexGuard};
use rustls::ServerConfig;
use std::io;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// How often to check the certificate files for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The library buffers this much of an unfinished handshake.
const HANDSHAKE_MAX_BYTES: usize = 64 << 10;
/// A TLS record with the fatal alert `internal_error` (RFC 8446, section 6). Alerts cannot carry an
/// error message.
const NO_CERTIFICATE_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 80];

/// The source of a listener's certificate.
pub enum ListenerTls {
    Files {
        /// The certificate loaded at startup.
        certificate: Certificate,
        reload: ReloadFn,
    },
    /// The certificate is issued by the cluster's CA.
    Issued(IssuedCertificate),
}

/// Reloads the certificate files, or returns `None` if they have not changed since the last call.
/// May block.
pub(crate) type ReloadFn = Box<dyn FnMut() -> Option<Result<Certificate, String>> + Send>;

/// The certificate that the cluster's CA has issued to this node. All clones share it.
#[derive(Clone, Default)]
pub struct IssuedCertificate(Arc<Mutex<IssuedCertificateState>>);

#[derive(Default)]
struct IssuedCertificateState {
    current: Option<Certificate>,
    servers: Vec<Weak<TlsServer>>,
}

impl IssuedCertificate {
    /// Installs `certificate` on every listener that uses the cluster's CA. Existing connections
    /// are unaffected.
    pub fn install(&self, certificate: &Certificate) {
        let mut state = self.lock();
        for server in state.servers.iter().filter_map(Weak::upgrade) {
            server.set_certificate(certificate.clone());
        }
        state.current = Some(certificate.clone());
    }

    pub fn current(&self) -> Option<Certificate> {
        self.lock().current.clone()
    }

    fn subscribe(&self, server: &Arc<TlsServer>) {
        let mut state = self.lock();
        state.servers.push(Arc::downgrade(server));
        match state.current.clone() {
            Some(certificate) => server.set_certificate(certificate),
            None => server.report_expiry(None),
        }
    }

    fn lock(&self) -> MutexGuard<'_, IssuedCertificateState> {
        self.0.lock()
    }
}

/// Given the first byte from a client, returns the error response if the client is not using TLS.
pub type PlaintextResponse = fn(u8) -> Option<String>;

/// A shared record of a listener's failed handshakes. These are the only sign that a client does
/// not trust the certificate.
#[derive(Clone, Default)]
pub struct HandshakeFailures(Arc<Mutex<Option<FailedHandshakes>>>);

impl HandshakeFailures {
    pub fn get(&self) -> Option<FailedHandshakes> {
        self.0.lock().clone()
    }

    fn record(&self, last_error: String) {
        let mut failures = self.0.lock();
        *failures = Some(FailedHandshakes {
            count: failures.as_ref().map_or(0, |previous| previous.count) + 1,
            last_at: Timestamp(Clock::system().wall_ms()),
            last_error,
        });
    }
}

/// Accepts TLS connections for a listener.
pub struct TlsServer {
    listener: &'static str,
    plaintext_response: PlaintextResponse,
    /// Empty until the node has a certificate.
    config: ArcSwapOption<ServerConfig>,
    no_certificate_warning: Once,
    failures: HandshakeFailures,
}

impl TlsServer {
    /// Creates the server, which picks up new certificates until it is dropped.
    pub fn start(
        listener: &'static str,
        tls: ListenerTls,
        plaintext_response: PlaintextResponse,
        failures: HandshakeFailures,
    ) -> io::Result<Arc<Self>> {
        let server = Arc::new(Self {
            listener,
            plaintext_response,
            config: ArcSwapOption::empty(),
            no_certificate_warning: Once::new(),
            failures,
        });
        counter!(names::HANDSHAKES_FAILED_TOTAL, "listener" => listener).increment(0);
        match tls {
            ListenerTls::Issued(issued) => issued.subscribe(&server),
            ListenerTls::Files {
                certificate,
                reload,
            } => {
                server.set_certificate(certificate);
                let weak = Arc::downgrade(&server);
                let reloader = CertificateReloader {
                    reload,
                    pending_error: None,
                };
                // Use a dedicated thread, because reads can hang if the files are on a network
                // drive.
                std::thread::Builder::new()
                    .name("certificate".to_owned())
                    .spawn(move || run_reload_loop(&weak, reloader))?;
            }
        }
        Ok(server)
    }

    fn report_expiry(&self, unix_seconds: Option<u64>) {
        // An `f64` represents any realistic expiration time exactly.
        #[allow(clippy::cast_precision_loss)]
        gauge!(names::CERTIFICATE_EXPIRATION_TIMESTAMP_SECONDS, "listener" => self.listener)
            .set(unix_seconds.unwrap_or(0) as f64);
    }

    /// Uses `certificate` for new connections. Earlier TLS sessions cannot be resumed, because each
    /// configuration has its own session cache.
    fn set_certificate(&self, certificate: Certificate) {
        self.report_expiry(certificate.expires_at);
        if let Some(warning) = certificate.validity_warning(Timestamp(Clock::system().wall_ms())) {
            tracing::warn!(listener = self.listener, "the certificate {warning}");
        }
        self.config.store(Some(certificate.server_config));
    }

    /// Like `accept`, but abandons the handshake when `stopped` resolves, so that it does not delay
    /// shutdown.
    pub async fn accept_until(
        self: Arc<Self>,
        stream: TcpStream,
        stopped: impl Future<Output = ()>,
    ) -> Option<TlsStream<TcpStream>> {
        tokio::select! {
            accepted = self.accept(stream) => accepted,
            () = stopped => None,
        }
    }

    /// Performs the TLS handshake. Returns `None` if it fails or the client sends nothing.
    async fn accept(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        let deadline = wait::Deadline::after(HANDSHAKE_TIMEOUT);
        let mut first_byte = [0];
        let client_ip = stream.peer_addr().ok()?.ip();
        // A load balancer's port check sends nothing, and doesn't count as a failed handshake.
        let peeked = wait::timeout_at(deadline, stream.peek(&mut first_byte)).await;
        peeked.ok()?.ok().filter(|bytes| *bytes == 1)?;
        let error = match wait::timeout_at(deadline, self.handshake(stream, first_byte[0])).await {
            Ok(Ok(stream)) => return stream,
            Ok(Err(error)) => error.to_string(),
            Err(timed_out) => timed_out.to_string(),
        };
        tracing::debug!(listener = self.listener, error, "a TLS handshake failed");
        counter!(names::HANDSHAKES_FAILED_TOTAL, "listener" => self.listener).increment(1);
        self.failures.record(format!("from {client_ip}: {error}"));
        None
    }

    async fn handshake(
        &self,
        stream: TcpStream,
        first_byte: u8,
    ) -> io::Result<Option<TlsStream<TcpStream>>> {
        if let Some(response) = (self.plaintext_response)(first_byte) {
            reject_connection(stream, &[], &response).await?;
            return Err(io::Error::other("the client is not using TLS"));
        }
        let Some(config) = self.config.load_full() else {
            self.no_certificate_warning.call_once(|| {
                tracing::warn!(
                    listener = self.listener,
                    "the listener is rejecting TLS handshakes because the node has no certificate yet; the node issues one once it is in a cluster that has a leader and a CA"
                );
            });
            reject_connection(stream, &NO_CERTIFICATE_ALERT, "").await?;
            return Ok(None);
        };
        let mut buffers = super::connections::charge();
        // A logout may need this connection, so keep trying until the handshake times out.
        while !buffers.raise(HANDSHAKE_MAX_BYTES).await {}
        TlsAcceptor::from(config).accept(stream).await.map(Some)
    }
}

fn run_reload_loop(tls: &Weak<TlsServer>, mut reloader: CertificateReloader) {
    loop {
        wait::sleep_thread(RELOAD_INTERVAL);
        let Some(tls) = tls.upgrade() else { return };
        match reloader.poll() {
            ReloadOutcome::Unchanged => {}
            ReloadOutcome::Reloaded(certificate) => {
                tracing::info!(listener = tls.listener, "a new certificate is in use");
                tls.set_certificate(certificate);
            }
            ReloadOutcome::Invalid(error) => {
                tracing::error!(
                    listener = tls.listener,
                    error,
                    "the new certificate cannot be used: the previous certificate remains in use"
                );
            }
        }
    }
}

/// Polls the certificate files for changes.
struct CertificateReloader {
    reload: ReloadFn,
    /// The error from the previous check. The two files are replaced one at a time, so the next
    /// check may find a valid pair.
    pending_error: Option<String>,
}

enum ReloadOutcome {
    Unchanged,
    Reloaded(Certificate),
    /// The files were invalid and had not been fixed by the next check.
    Invalid(String),
}

impl CertificateReloader {
    fn poll(&mut self) -> ReloadOutcome {
        match (self.reload)() {
            None => self
                .pending_error
                .take()
                .map_or(ReloadOutcome::Unchanged, ReloadOutcome::Invalid),
            Some(Ok(certificate)) => {
                self.pending_error = None;
                ReloadOutcome::Reloaded(certificate)
            }
            Some(Err(error)) => {
                self.pending_error = Some(error);
                ReloadOutcome::Unchanged
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_certificate_is_reported_once() {
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = rcgen::CertificateParams::new(["x".to_owned()])
            .unwrap()
            .self_signed(&key)
            .unwrap()
            .pem();
        let valid = || {
            Some(Ok(
                Certificate::from_pem(&pem, &key.serialize_pem()).unwrap()
            ))
        };
        let invalid = || Some(Err("wrong".to_owned()));
        // Simulate a half-replaced key pair that is then completed, followed by a pair that stays
        // invalid until it is replaced.
        let mut reloads = vec![
            None,
            invalid(),
            valid(),
            None,
            invalid(),
            None,
            None,
            valid(),
        ]
        .into_iter();
        let mut reloader = CertificateReloader {
            reload: Box::new(move || reloads.next().flatten()),
            pending_error: None,
        };
        let outcomes = [0; 8].map(|_| match reloader.poll() {
            ReloadOutcome::Unchanged => "-",
            ReloadOutcome::Reloaded(_) => "new",
            ReloadOutcome::Invalid(_) => "wrong",
        });
        assert_eq!(outcomes, ["-", "-", "new", "-", "-", "wrong", "-", "new"]);
    }
}
