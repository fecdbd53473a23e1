//! The certificate and private key of a listener.

use curfew_model::domain::{Timestamp, Validity};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{Error, ServerConfig};
use std::fmt;
use std::sync::Arc;
use x509_parser::time::ASN1Time;

/// The protocol that TLS clients can negotiate (ALPN).
const HTTP_1: &[u8] = b"http/1.1";

/// Warnings begin this long before a certificate expires, milliseconds: 14 days, like the alert.
pub const EXPIRES_SOON_MS: u64 = 14 * 86_400_000;

/// The cryptography provider of all TLS connections.
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// A certificate with its chain, ready to be shown to clients, and its private key.
#[derive(Clone)]
pub struct Certificate {
    pub server: Arc<ServerConfig>,
    /// Unix time in seconds.
    valid_from: Option<u64>,
    /// Unix time in seconds.
    pub expires_at: Option<u64>,
}

/// Why a certificate cannot be used, by the file that needs fixing. Messages never quote the files.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CertificateError {
    /// The certificate file is wrong.
    #[error("{0}")]
    Certificate(String),
    /// The private key file is wrong.
    #[error("{0}")]
    PrivateKey(String),
}

impl Certificate {
    /// Parses a PEM certificate chain, with the server's own certificate first, and a PEM private
    /// key.
    ///
    /// # Errors
    /// If the certificate or key is damaged, TLS does not support its type, or the key belongs to a
    /// different certificate.
    pub fn from_pem(certificates: &str, private_key: &str) -> Result<Self, CertificateError> {
        let damaged = "contains damaged PEM data: copy the whole file again";
        let chain: Vec<_> = CertificateDer::pem_slice_iter(certificates.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| CertificateError::Certificate(damaged.to_owned()))?;
        // Do not pass on the library's error: it may quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(private_key.as_bytes())
            .map_err(|_| CertificateError::PrivateKey(damaged.to_owned()))?;
        let (valid_from, expires_at) = chain.first().map_or((None, None), validity);
        let builder = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| refusal(&error))?;
        let mut server = builder
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(|error| refusal(&error))?;
        server.alpn_protocols = vec![HTTP_1.to_vec()];
        Ok(Self {
            server: Arc::new(server),
            valid_from,
            expires_at,
        })
    }

    /// When the certificate expires, if that can be read.
    #[must_use]
    pub fn expires_at(&self) -> Option<Timestamp> {
        self.expires_at.map(moment_of)
    }

    /// When clients accept the certificate.
    pub(crate) fn validity(&self) -> Validity {
        Validity {
            from: self.valid_from.map(moment_of),
            until: self.expires_at(),
        }
    }

    /// Why clients refuse the certificate at `now`, or will soon; and what to do.
    #[must_use]
    pub fn doubt(&self, now: Timestamp) -> Option<String> {
        let (from, end) = (
            self.valid_from.map(moment_of),
            self.expires_at.map(moment_of),
        );
        if let Some(from) = from.filter(|from| now < *from) {
            return Some(format!(
                "is not valid before {from}: correct this machine's clock, or replace the certificate"
            ));
        }
        match end? {
            end if end <= now => Some(format!(
                "expired at {end}, and clients reject it: replace the certificate"
            )),
            end if end.ms_since(now) < EXPIRES_SOON_MS => {
                Some(format!("expires soon, at {end}: replace the certificate"))
            }
            _ => None,
        }
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate")
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}

fn refusal(error: &Error) -> CertificateError {
    match error {
        Error::InconsistentKeys(_) => {
            let remedy = "use the private key that matches the certificate, and put the server's own certificate first in the certificate file";
            CertificateError::PrivateKey(format!("does not belong to the certificate: {remedy}"))
        }
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented => {
            CertificateError::Certificate(
                "contains a certificate that cannot be read: create a new one".to_owned(),
            )
        }
        other => CertificateError::PrivateKey(format!(
            "cannot be used for TLS: {other}. Use RSA with at least 2048 bits, ECDSA or Ed25519"
        )),
    }
}

fn moment_of(unix_seconds: u64) -> Timestamp {
    Timestamp(unix_seconds.saturating_mul(1_000))
}

/// Returns the start and end of the validity period in Unix seconds.
fn validity(certificate: &CertificateDer<'_>) -> (Option<u64>, Option<u64>) {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
        return (None, None);
    };
    let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).ok();
    let period = parsed.validity();
    (seconds(period.not_before), seconds(period.not_after))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    /// 2031-02-03 00:00:00 UTC.
    const END: u64 = 1_927_843_200;

    fn made(change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_after = date_time_ymd(2031, 2, 3);
        change(&mut params);
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    #[test]
    fn end_of_validity_is_read() {
        let (certificate, key) = made(|_| {});
        assert_eq!(
            Certificate::from_pem(&certificate, &key)
                .unwrap()
                .expires_at,
            Some(END)
        );
        let (ca, key) = made(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
        assert_eq!(
            Certificate::from_pem(&ca, &key).unwrap().expires_at,
            Some(END)
        );
    }

    #[test]
    fn certificate_outside_its_validity_is_doubted() {
        const DAY: u64 = 86_400;
        let (certificate, key) = made(|params| params.not_before = date_time_ymd(2030, 1, 1));
        let certificate = Certificate::from_pem(&certificate, &key).unwrap();
        let doubt = |seconds: u64| certificate.doubt(moment_of(seconds)).unwrap_or_default();
        assert!(
            doubt(END - 400 * DAY).starts_with("is not valid before 2030-01-01T00:00:00.000Z"),
            "{}",
            doubt(END - 400 * DAY)
        );
        assert_eq!(doubt(END - 15 * DAY), "");
        assert!(doubt(END - 13 * DAY).starts_with("expires soon, at 2031-02-03"));
        assert!(doubt(END).starts_with("expired at 2031-02-03"));
    }

    #[test]
    fn mistakes_are_found_in_the_right_file() {
        let ((certificate, key), (_, other_key)) = (made(|_| {}), made(|_| {}));
        let refused =
            |certificate: &str, key: &str| Certificate::from_pem(certificate, key).unwrap_err();
        assert!(
            matches!(refused(&certificate, &other_key), CertificateError::PrivateKey(why) if why.contains("does not belong to the certificate"))
        );
        let cut = |text: &str| text[..text.len() / 2].to_owned();
        assert!(
            matches!(refused(&cut(&certificate), &key), CertificateError::Certificate(why) if why.contains("damaged"))
        );
        assert!(
            matches!(refused(&certificate, &cut(&key)), CertificateError::PrivateKey(why) if why.contains("damaged"))
        );
        let nonsense =
            |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        assert!(matches!(
            refused(&nonsense("CERTIFICATE"), &key),
            CertificateError::Certificate(_)
        ));
        assert!(matches!(
            refused(&certificate, &nonsense("PRIVATE KEY")),
            CertificateError::PrivateKey(_)
        ));
    }
}
