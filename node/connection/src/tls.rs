//! TLS for a listener: the handshake, and reloading the certificate while the node is running.

use super::certificate::Certificate;
use super::refusal::refuse;
use arc_swap::ArcSwapOption;
use curfew_model::domain::{FailedHandshakes, Timestamp};
use curfew_platform::clock::{Clock, wait};
use curfew_telemetry::names;
use metrics::{counter, gauge};
use rustls::ServerConfig;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

const LOG_TARGET: &str = "curfew_api::connection::tls";

/// How often to check the certificate files for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(5);
/// A TLS record with the fatal alert `internal_error` (RFC 8446, section 6). Alerts cannot carry an
/// error message.
const NO_CERTIFICATE_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 80];

/// The source of a listener's certificate.
pub enum ListenerTls {
    Files {
        /// The certificate loaded at startup.
        certificate: Certificate,
        read_again: ReadAgain,
    },
    /// The certificate is issued by the cluster's CA.
    Issued(IssuedCertificate),
}

/// Reloads the certificate files, or returns `None` if they have not changed since the last call.
/// May block.
pub(crate) type ReadAgain = Box<dyn FnMut() -> Option<Result<Certificate, String>> + Send>;

/// The certificate that the cluster's CA has issued to this node. All clones share it.
#[derive(Clone, Default)]
pub struct IssuedCertificate(Arc<Mutex<Subscribers>>);

#[derive(Default)]
struct Subscribers {
    current: Option<Certificate>,
    servers: Vec<Weak<TlsServer>>,
}

impl IssuedCertificate {
    /// Installs `certificate` on every listener that uses the cluster's CA. Existing connections
    /// are unaffected.
    pub fn show(&self, certificate: &Certificate) {
        let mut subscribers = self.lock();
        for server in subscribers.servers.iter().filter_map(Weak::upgrade) {
            server.show(certificate.clone());
        }
        subscribers.current = Some(certificate.clone());
    }

    #[must_use]
    pub fn current(&self) -> Option<Certificate> {
        self.lock().current.clone()
    }

    fn subscribe(&self, server: &Arc<TlsServer>) {
        let mut subscribers = self.lock();
        subscribers.servers.push(Arc::downgrade(server));
        match subscribers.current.clone() {
            Some(certificate) => server.show(certificate),
            None => server.report_expiry(None),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Subscribers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Given the first byte from a client, returns the error response if the client is not using TLS.
pub type PlaintextResponse = fn(u8) -> Option<String>;

/// A shared record of a listener's failed handshakes. These are the only sign that a client does
/// not trust the certificate.
#[derive(Clone, Default)]
pub struct HandshakeFailures(Arc<Mutex<Option<FailedHandshakes>>>);

impl HandshakeFailures {
    #[must_use]
    pub fn get(&self) -> Option<FailedHandshakes> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn note(&self, last_error: String) {
        let mut failed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *failed = Some(FailedHandshakes {
            count: failed.as_ref().map_or(0, |it| it.count) + 1,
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
    server: ArcSwapOption<ServerConfig>,
    first_refusal: Once,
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
            server: ArcSwapOption::empty(),
            first_refusal: Once::new(),
            failures,
        });
        counter!(names::HANDSHAKES_FAILED_TOTAL, "listener" => listener).increment(0);
        match tls {
            ListenerTls::Issued(issued) => issued.subscribe(&server),
            ListenerTls::Files {
                certificate,
                read_again,
            } => {
                server.show(certificate);
                let weak = Arc::downgrade(&server);
                let renewal = Renewal {
                    read_again,
                    unusable: None,
                };
                // Use a dedicated thread, because reads can hang if the files are on a network
                // drive.
                std::thread::Builder::new()
                    .name("certificate".to_owned())
                    .spawn(move || renew(&weak, renewal))?;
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
    fn show(&self, certificate: Certificate) {
        self.report_expiry(certificate.expires_at);
        if let Some(doubt) = certificate.doubt(Timestamp(Clock::system().wall_ms())) {
            tracing::warn!(target: LOG_TARGET, listener = self.listener, "the certificate {doubt}");
        }
        self.server.store(Some(certificate.server));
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
        let (deadline, mut first) = (wait::Deadline::after(HANDSHAKE_WAIT_MAX), [0]);
        let client = stream.peer_addr().ok()?.ip();
        // A load balancer's port check sends nothing, and doesn't count as a failed handshake.
        let peeked = wait::timeout_at(deadline, stream.peek(&mut first)).await;
        peeked.ok()?.ok().filter(|bytes| *bytes == 1)?;
        let error = match wait::timeout_at(deadline, self.handshake(stream, first[0])).await {
            Ok(Ok(stream)) => return stream,
            Ok(Err(error)) => error.to_string(),
            Err(timed_out) => timed_out.to_string(),
        };
        tracing::debug!(target: LOG_TARGET, listener = self.listener, error, "a TLS handshake failed");
        counter!(names::HANDSHAKES_FAILED_TOTAL, "listener" => self.listener).increment(1);
        self.failures.note(format!("from {client}: {error}"));
        None
    }

    async fn handshake(
        &self,
        stream: TcpStream,
        first_byte: u8,
    ) -> io::Result<Option<TlsStream<TcpStream>>> {
        if let Some(refusal) = (self.plaintext_response)(first_byte) {
            refuse(stream, &[], &refusal).await?;
            return Err(io::Error::other("the client is not using TLS"));
        }
        let Some(server) = self.server.load_full() else {
            self.first_refusal.call_once(|| {
                tracing::warn!(
                    target: LOG_TARGET,
                    listener = self.listener,
                    "the listener is rejecting TLS handshakes because the node has no certificate yet; the node issues one once it is in a cluster that has a leader and a CA"
                );
            });
            refuse(stream, &NO_CERTIFICATE_ALERT, "").await?;
            return Ok(None);
        };
        TlsAcceptor::from(server).accept(stream).await.map(Some)
    }
}

fn renew(tls: &Weak<TlsServer>, mut renewal: Renewal) {
    loop {
        wait::sleep_thread(CHECK_INTERVAL);
        let Some(tls) = tls.upgrade() else { return };
        match renewal.try_renewal() {
            RenewalResult::Nothing => {}
            RenewalResult::Certificate(certificate) => {
                tracing::info!(target: LOG_TARGET, listener = tls.listener, "a new certificate is in use");
                tls.show(certificate);
            }
            RenewalResult::Unusable(error) => {
                tracing::error!(
                    target: LOG_TARGET,
                    listener = tls.listener,
                    error,
                    "the new certificate cannot be used: the previous certificate remains in use"
                );
            }
        }
    }
}

/// Polls the certificate files for changes.
struct Renewal {
    read_again: ReadAgain,
    /// The error from the previous check. The two files are replaced one at a time, so the next
    /// check may find a valid pair.
    unusable: Option<String>,
}

enum RenewalResult {
    Nothing,
    Certificate(Certificate),
    /// The files were invalid and had not been fixed by the next check.
    Unusable(String),
}

impl Renewal {
    fn try_renewal(&mut self) -> RenewalResult {
        match (self.read_again)() {
            None => self
                .unusable
                .take()
                .map_or(RenewalResult::Nothing, RenewalResult::Unusable),
            Some(Ok(certificate)) => {
                self.unusable = None;
                RenewalResult::Certificate(certificate)
            }
            Some(Err(why)) => {
                self.unusable = Some(why);
                RenewalResult::Nothing
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_certificate_is_reported_once() {
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = rcgen::CertificateParams::new(["x".to_owned()])
            .unwrap()
            .self_signed(&key)
            .unwrap()
            .pem();
        let good = || {
            Some(Ok(
                Certificate::from_pem(&pem, &key.serialize_pem()).unwrap()
            ))
        };
        let bad = || Some(Err("wrong".to_owned()));
        // Simulate a half-replaced key pair that is then completed, followed by a pair that stays
        // invalid until it is replaced.
        let mut looks = vec![None, bad(), good(), None, bad(), None, None, good()].into_iter();
        let mut renewal = Renewal {
            read_again: Box::new(move || looks.next().flatten()),
            unusable: None,
        };
        let found = [0; 8].map(|_| match renewal.try_renewal() {
            RenewalResult::Nothing => "-",
            RenewalResult::Certificate(_) => "new",
            RenewalResult::Unusable(_) => "wrong",
        });
        assert_eq!(found, ["-", "-", "new", "-", "-", "wrong", "-", "new"]);
    }
}
