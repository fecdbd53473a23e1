//! Configures the trusted CAs for connections to nodes, and classifies TLS failures.

use crate::{BuildError, TlsFault};
use reqwest::{Certificate, ClientBuilder};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{CertificateError, Error, InvalidMessage, RootCertStore};
use std::io;
use std::sync::Arc;

/// The maximum number of certificate names listed in an error.
const NAMES_MAX: usize = 5;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The trusted CAs as PEM, or `None` to use the operating system's CAs.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Trust(Option<Vec<u8>>);

impl Trust {
    pub(crate) fn from_pem(ca_pem: Vec<u8>) -> Self {
        Self(Some(ca_pem))
    }

    /// Returns `None` if `ca_pem` has no usable certificate.
    pub(super) fn parse(ca_pem: String) -> Option<Self> {
        ca_certificates(ca_pem.as_bytes()).map(|_| Self::from_pem(ca_pem.into()))
    }

    pub(super) fn apply(
        &self,
        client: ClientBuilder,
        nodes: &[Arc<str>],
    ) -> Result<ClientBuilder, BuildError> {
        match &self.0 {
            Some(pem) => Ok(client.tls_certs_only(ca_certificates(pem).ok_or(BuildError::Ca)?)),
            None if nodes.iter().any(|node| node.starts_with("https:")) => Ok(client),
            // Skip loading the system CAs, because a container may have none and each verifier
            // would hold a copy.
            None => Ok(client.tls_certs_only([])),
        }
    }
}

/// Returns the usable certificates in `pem`, or `None` if there are none.
pub fn ca_certificates(pem: &[u8]) -> Option<Vec<Certificate>> {
    // Strip any byte order mark. Otherwise the parser would not recognize the first line and would
    // skip the first certificate.
    let pem = pem.strip_prefix(BYTE_ORDER_MARK).unwrap_or(pem);
    let certificates: Vec<CertificateDer<'_>> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .ok()?;
    // Filter out corrupt certificates, which the HTTP client would reject with an unhelpful error.
    let is_usable =
        |certificate: &CertificateDer<'_>| RootCertStore::empty().add(certificate.clone()).is_ok();
    let usable = certificates
        .iter()
        .filter(|certificate| is_usable(certificate))
        .filter_map(|certificate| Certificate::from_der(certificate).ok());
    Some(usable.collect()).filter(|usable: &Vec<_>| !usable.is_empty())
}

/// Returns the TLS failure that caused an HTTP client error, if any.
pub fn tls_fault(error: &(dyn std::error::Error + 'static)) -> Option<TlsFault> {
    find_rustls_error(error).map(|error| match error {
        Error::InvalidCertificate(error) => classify_certificate_error(error),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => TlsFault::PlainHttp,
        Error::General(message) if message.starts_with("No CA certificates") => {
            TlsFault::NoSystemCa
        }
        Error::General(message) => TlsFault::Other(message.clone()),
        other => TlsFault::Other(other.to_string()),
    })
}

fn find_rustls_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Error> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(tls_error) = error.downcast_ref() {
            return Some(tls_error);
        }
        // `io::Error::source` skips the wrapped error, so use `get_ref` instead.
        next = match error
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref)
        {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}

fn classify_certificate_error(error: &CertificateError) -> TlsFault {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => TlsFault::UnknownCa,
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => TlsFault::OtherName {
            asked: expected.to_str().into_owned(),
            names: presented
                .iter()
                .filter_map(|name| extract_host_name(name))
                .take(NAMES_MAX)
                .collect(),
        },
        CertificateError::ExpiredContext { not_after, .. } => TlsFault::Expired {
            at: format_timestamp(not_after.as_secs()),
        },
        CertificateError::NotValidYetContext { not_before, .. } => TlsFault::NotYetValid {
            from: format_timestamp(not_before.as_secs()),
        },
        other if other.to_string().contains("CaUsedAsEndEntity") => TlsFault::CaAsServer,
        other => TlsFault::Other(other.to_string()),
    }
}

/// Extracts `localhost` from rustls's `DnsName("localhost")` format. Returns `None` if the name
/// contains control characters.
fn extract_host_name(name: &str) -> Option<String> {
    let name = name
        .split_once('(')?
        .1
        .trim_end_matches(')')
        .trim_matches('"');
    name.bytes()
        .all(|byte| byte.is_ascii_graphic())
        .then(|| name.to_owned())
}

fn format_timestamp(unix_seconds: u64) -> String {
    let timestamp = i64::try_from(unix_seconds)
        .ok()
        .and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    timestamp.map_or_else(
        || "an unknown time".to_owned(),
        |timestamp| timestamp.to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls::pki_types::{ServerName, UnixTime};
    use std::time::Duration;

    #[test]
    fn tls_error_is_found_in_nested_errors() {
        let inner = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                Error::InvalidCertificate(CertificateError::UnknownIssuer),
            )
        };
        assert_eq!(tls_fault(&inner()), Some(TlsFault::UnknownCa));
        assert_eq!(
            tls_fault(&io::Error::other(inner())),
            Some(TlsFault::UnknownCa)
        );
        assert_eq!(
            tls_fault(&io::Error::from(io::ErrorKind::ConnectionRefused)),
            None
        );
    }

    #[test]
    fn ca_used_as_server_certificate_is_detected() {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        let error = verifier
            .verify_server_cert(certificate.der(), &[], &name, &[], now)
            .unwrap_err();
        assert_eq!(tls_fault(&error), Some(TlsFault::CaAsServer));
    }

    #[test]
    fn host_names_with_control_characters_are_omitted() {
        assert_eq!(
            extract_host_name("DnsName(\"localhost\")").as_deref(),
            Some("localhost")
        );
        assert_eq!(
            extract_host_name("IpAddress(127.0.0.1)").as_deref(),
            Some("127.0.0.1")
        );
        assert_eq!(
            (
                extract_host_name("DnsName(\"a\u{1b}[2J\")"),
                extract_host_name("DirectoryName")
            ),
            (None, None)
        );
    }

    #[test]
    fn corrupt_ca_certificates_are_skipped() {
        let valid = rcgen::generate_simple_self_signed(["x".to_owned()])
            .unwrap()
            .cert
            .pem();
        let corrupt = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert_eq!(
            ca_certificates(format!("\u{feff}{valid}{corrupt}{valid}").as_bytes())
                .unwrap()
                .len(),
            2
        );
        for invalid in ["", corrupt, &valid[..60]] {
            assert!(ca_certificates(invalid.as_bytes()).is_none(), "{invalid}");
        }
    }
}
