//! Determines which server certificates the client trusts.

use super::own_certificate::only_certificate;
use crate::cli::error::CliError;
use curfew_server::config::{certificates_in, read_public_file};
use curfew_verifier::ca_certificates;
use reqwest::ClientBuilder;
use std::path::Path;
use std::sync::Arc;

/// What makes a certificate valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ServerTrust {
    /// A CA of the operating system issued it, for the host in the URL.
    #[default]
    System,
    /// A CA in this PEM text issued it, for the host in the URL.
    Cas(Arc<str>),
    /// It is the first certificate in this PEM text, which belongs to the node on this machine. The
    /// host that it names does not matter.
    Only(Arc<str>),
}

impl ServerTrust {
    /// Reads a file of CAs, or trusts those of the operating system. `name` is the flag or the
    /// variable with the file.
    pub(crate) fn in_cas(name: &str, file: Option<&Path>) -> Result<Self, CliError> {
        file.map_or_else(
            || Ok(Self::System),
            |file| {
                pem_in(file)
                    .map(Self::Cas)
                    .map_err(|why| CliError::Usage(format!("{name} {why}")))
            },
        )
    }

    /// Trusts the cluster's CA, which the node on this machine keeps in this file.
    pub(crate) fn in_own_ca(file: &Path) -> Result<Self, CliError> {
        if matches!(file.try_exists(), Ok(false)) {
            return Err(CliError::NotSent(format!(
                "the node has no certificate yet: it writes {} once it is in a cluster that has a leader and a CA. Check its log to see what it is waiting for",
                file.display()
            )));
        }
        pem_in(file).map(Self::Cas).map_err(|why| {
            CliError::Usage(format!(
                "{why}; run the command with sudo, or set --ca-file"
            ))
        })
    }

    /// Trusts only the certificate of the node on this machine.
    ///
    /// # Errors
    /// Why the file cannot be read.
    pub(crate) fn in_certificate(file: &Path) -> Result<Self, String> {
        pem_in(file).map(Self::Only)
    }

    /// The given CAs.
    pub(crate) fn ca_pem(&self) -> Option<&str> {
        if let Self::Cas(pem) = self {
            Some(pem)
        } else {
            None
        }
    }

    /// Makes an HTTP client connect only to servers with such a certificate.
    pub(crate) fn apply(&self, client: ClientBuilder, url: &str) -> ClientBuilder {
        match self {
            Self::System if url.starts_with("https:") => client,
            // Do not read the CAs of the operating system: a container may have none.
            Self::System => client.tls_certs_only([]),
            Self::Cas(pem) => {
                client.tls_certs_only(ca_certificates(pem.as_bytes()).unwrap_or_default())
            }
            Self::Only(pem) => client.tls_backend_preconfigured(only_certificate(pem)),
        }
    }
}

fn pem_in(file: &Path) -> Result<Arc<str>, String> {
    let text = read_public_file(file).and_then(|bytes| certificates_in(&bytes));
    text.map(Arc::from)
        .map_err(|why| format!("{} {why}", file.display()))
}
