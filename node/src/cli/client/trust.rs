//! Determines which server certificates the client trusts.

use super::pinned_certificate::pinned_client_config;
use crate::cli::error::CliError;
use curfew_server::config::{decode_certificate_pem, read_public_file};
use curfew_verifier::ca_certificates;
use reqwest::ClientBuilder;
use std::path::Path;
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ServerTrust {
    /// Trusts the operating system's CAs.
    #[default]
    System,
    /// Trusts the CAs in this PEM bundle.
    CaBundle(Arc<str>),
    /// Trusts only the first certificate in this PEM text, regardless of hostname.
    Pinned(Arc<str>),
}

impl ServerTrust {
    /// Loads a CA file, or falls back to the system's CAs. `name` is the flag or variable to
    /// mention in errors.
    pub(crate) fn from_ca_file(name: &str, file: Option<&Path>) -> Result<Self, CliError> {
        file.map_or_else(
            || Ok(Self::System),
            |file| {
                read_pem(file)
                    .map(Self::CaBundle)
                    .map_err(|reason| CliError::Usage(format!("{name} {reason}")))
            },
        )
    }

    /// Loads the local node's copy of the cluster's CA certificate.
    pub(crate) fn from_cluster_ca(file: &Path) -> Result<Self, CliError> {
        if matches!(file.try_exists(), Ok(false)) {
            return Err(CliError::NotSent(format!(
                "the node has no certificate yet: it writes {} once it is in a cluster that has a leader and a CA. Check its log to see what it is waiting for",
                file.display()
            )));
        }
        read_pem(file).map(Self::CaBundle).map_err(|reason| {
            CliError::Usage(format!(
                "{reason}; run the command with sudo, or set --ca-file"
            ))
        })
    }

    /// Pins the local node's certificate.
    pub(crate) fn pin_certificate(file: &Path) -> Result<Self, String> {
        read_pem(file).map(Self::Pinned)
    }

    pub(crate) fn ca_pem(&self) -> Option<&str> {
        if let Self::CaBundle(pem) = self {
            Some(pem)
        } else {
            None
        }
    }

    /// Configures the client's certificate verification.
    pub(crate) fn apply(&self, client: ClientBuilder, url: &str) -> ClientBuilder {
        match self {
            Self::System if url.starts_with("https:") => client,
            // Do not read the CAs of the operating system: a container may have none.
            Self::System => client.tls_certs_only([]),
            Self::CaBundle(pem) => {
                client.tls_certs_only(ca_certificates(pem.as_bytes()).unwrap_or_default())
            }
            Self::Pinned(pem) => client.tls_backend_preconfigured(pinned_client_config(pem)),
        }
    }
}

fn read_pem(file: &Path) -> Result<Arc<str>, String> {
    let text = read_public_file(file).and_then(|bytes| decode_certificate_pem(&bytes));
    text.map(Arc::from)
        .map_err(|reason| format!("{} {reason}", file.display()))
}
