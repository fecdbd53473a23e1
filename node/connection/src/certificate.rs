//! The certificate and private key of a listener.

use curfew_model::domain::{Timestamp, Validity};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{Error, ServerConfig};
use std::fmt;
use std::sync::Arc;
use x509_parser::time::ASN1Time;

/// The only protocol offered through ALPN.
const HTTP_1: &[u8] = b"http/1.1";

/// How long before expiry to start warning about a certificate. This matches the 14-day alert
/// threshold.
pub const EXPIRY_WARNING_MS: u64 = 14 * 86_400_000;

/// Returns the crypto provider used for all TLS connections.
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// A certificate chain and private key, loaded into a TLS server configuration.
#[derive(Clone)]
pub struct Certificate {
    pub server_config: Arc<ServerConfig>,
    /// Unix time in seconds.
    valid_from: Option<u64>,
    /// Unix time in seconds.
    pub expires_at: Option<u64>,
}

/// An error in a certificate or private key file. Messages never quote the file's contents.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("{0}")]
    Certificate(String),
    #[error("{0}")]
    PrivateKey(String),
}

impl Certificate {
    /// Parses a PEM certificate chain, with the server's own certificate first, and a PEM private
    /// key.
    pub fn from_pem(certificates: &str, private_key: &str) -> Result<Self, CertificateError> {
        let invalid_pem = "contains damaged PEM data: copy the whole file again";
        let chain: Vec<_> = CertificateDer::pem_slice_iter(certificates.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| CertificateError::Certificate(invalid_pem.to_owned()))?;
        // Discard the parser's error, because it may quote a line of the key.
        let key = PrivateKeyDer::from_pem_slice(private_key.as_bytes())
            .map_err(|_| CertificateError::PrivateKey(invalid_pem.to_owned()))?;
        let (valid_from, expires_at) = chain.first().map_or((None, None), validity_period);
        let builder = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| map_rustls_error(&error))?;
        let mut server = builder
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(|error| map_rustls_error(&error))?;
        server.alpn_protocols = vec![HTTP_1.to_vec()];
        Ok(Self {
            server_config: Arc::new(server),
            valid_from,
            expires_at,
        })
    }

    /// Returns the expiration time, if it could be determined.
    pub fn expires_at(&self) -> Option<Timestamp> {
        self.expires_at.map(timestamp_from_seconds)
    }

    pub(crate) fn validity(&self) -> Validity {
        Validity {
            from: self.valid_from.map(timestamp_from_seconds),
            until: self.expires_at(),
        }
    }

    /// Returns a warning and a suggested fix if the certificate is not yet valid, has expired, or
    /// expires soon.
    pub fn validity_warning(&self, now: Timestamp) -> Option<String> {
        let valid_from = self.valid_from.map(timestamp_from_seconds);
        let expires_at = self.expires_at.map(timestamp_from_seconds);
        if let Some(valid_from) = valid_from.filter(|valid_from| now < *valid_from) {
            return Some(format!(
                "is not valid before {valid_from}: correct this machine's clock, or replace the certificate"
            ));
        }
        match expires_at? {
            expires_at if expires_at <= now => Some(format!(
                "expired at {expires_at}, and clients reject it: replace the certificate"
            )),
            expires_at if expires_at.ms_since(now) < EXPIRY_WARNING_MS => Some(format!(
                "expires soon, at {expires_at}: replace the certificate"
            )),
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

fn map_rustls_error(error: &Error) -> CertificateError {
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

fn timestamp_from_seconds(unix_seconds: u64) -> Timestamp {
    Timestamp(unix_seconds.saturating_mul(1_000))
}

/// Returns the start and end of the validity period in Unix seconds.
fn validity_period(certificate: &CertificateDer<'_>) -> (Option<u64>, Option<u64>) {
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
    const EXPIRES_AT: u64 = 1_927_843_200;

    fn generate_certificate(customize: impl FnOnce(&mut CertificateParams)) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_after = date_time_ymd(2031, 2, 3);
        customize(&mut params);
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    #[test]
    fn parses_expiration_time() {
        let (certificate, key) = generate_certificate(|_| {});
        assert_eq!(
            Certificate::from_pem(&certificate, &key)
                .unwrap()
                .expires_at,
            Some(EXPIRES_AT)
        );
        let (ca, key) =
            generate_certificate(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
        assert_eq!(
            Certificate::from_pem(&ca, &key).unwrap().expires_at,
            Some(EXPIRES_AT)
        );
    }

    #[test]
    fn warns_if_not_yet_valid_expiring_or_expired() {
        const DAY: u64 = 86_400;
        let (certificate, key) =
            generate_certificate(|params| params.not_before = date_time_ymd(2030, 1, 1));
        let certificate = Certificate::from_pem(&certificate, &key).unwrap();
        let warning_at = |seconds: u64| {
            certificate
                .validity_warning(timestamp_from_seconds(seconds))
                .unwrap_or_default()
        };
        assert!(
            warning_at(EXPIRES_AT - 400 * DAY)
                .starts_with("is not valid before 2030-01-01T00:00:00.000Z"),
            "{}",
            warning_at(EXPIRES_AT - 400 * DAY)
        );
        assert_eq!(warning_at(EXPIRES_AT - 15 * DAY), "");
        assert!(warning_at(EXPIRES_AT - 13 * DAY).starts_with("expires soon, at 2031-02-03"));
        assert!(warning_at(EXPIRES_AT).starts_with("expired at 2031-02-03"));
    }

    #[test]
    fn error_identifies_the_invalid_file() {
        let (certificate, key) = generate_certificate(|_| {});
        let (_, other_key) = generate_certificate(|_| {});
        let parse_error =
            |certificate: &str, key: &str| Certificate::from_pem(certificate, key).unwrap_err();
        assert!(
            matches!(parse_error(&certificate, &other_key), CertificateError::PrivateKey(message) if message.contains("does not belong to the certificate"))
        );
        let truncate = |text: &str| text[..text.len() / 2].to_owned();
        assert!(
            matches!(parse_error(&truncate(&certificate), &key), CertificateError::Certificate(message) if message.contains("damaged"))
        );
        assert!(
            matches!(parse_error(&certificate, &truncate(&key)), CertificateError::PrivateKey(message) if message.contains("damaged"))
        );
        let invalid_pem =
            |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        assert!(matches!(
            parse_error(&invalid_pem("CERTIFICATE"), &key),
            CertificateError::Certificate(_)
        ));
        assert!(matches!(
            parse_error(&certificate, &invalid_pem("PRIVATE KEY")),
            CertificateError::PrivateKey(_)
        ));
    }
}
