//! TLS for Redis connections: server certificate validation and the optional client certificate.

use super::super::args::ImportArgs;
use super::super::error::CliError;
use super::address::RedisAddress;
use crate::cli::client::trust::ServerTrust;
use curfew_connection::certificate::crypto_provider;
use curfew_server::config::read_public_file;
use rustls::client::WantsClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, ConfigBuilder, RootCertStore, StreamOwned};
use rustls_platform_verifier::BuilderVerifierExt as _;
use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

#[derive(Clone)]
pub(in crate::cli) struct TlsConnector {
    config: Arc<ClientConfig>,
    /// The hosts in the Redis URL. Redis announces IP addresses, which certificates often lack, so
    /// a certificate for one of these hosts is accepted from any server.
    configured_hosts: Vec<String>,
}

impl TlsConnector {
    /// Returns `None` if the address does not use TLS.
    pub(super) fn for_address(
        address: &RedisAddress,
        args: &ImportArgs,
    ) -> Result<Option<Self>, CliError> {
        if address.has_tls {
            return Ok(Some(Self {
                config: Arc::new(client_config(args)?),
                configured_hosts: address
                    .endpoints
                    .iter()
                    .map(|endpoint| endpoint.host.clone())
                    .collect(),
            }));
        }
        if args.redis_ca_file.is_some() || args.redis_certificate_file.is_some() {
            return Err(CliError::Usage(
                "--redis-ca-file and --redis-certificate-file need TLS; begin the address with rediss".to_owned(),
            ));
        }
        Ok(None)
    }

    /// Creates a connector without a client certificate. Returns `None` if the system's CAs are
    /// unavailable.
    pub(in crate::cli) fn with_trust(trust: &ServerTrust) -> Option<Self> {
        Some(Self {
            config: Arc::new(config_builder(trust).ok()?.with_no_client_auth()),
            configured_hosts: Vec::new(),
        })
    }

    /// Tries each name that the certificate may be valid for, using a new connection each time.
    pub(super) fn connect(
        &self,
        host: &str,
        hostname: Option<&str>,
        open: impl Fn() -> io::Result<TcpStream>,
    ) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let configured = self.configured_hosts.iter().map(String::as_str);
        let fallback_names = hostname
            .into_iter()
            .chain(configured)
            .filter(|name| *name != host);
        let error = match self.handshake(open()?, host) {
            Ok(stream) => return Ok(stream),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => error,
            Err(error) => return Err(error),
        };
        for name in fallback_names {
            if let Ok(stream) = self.handshake(open()?, name) {
                return Ok(stream);
            }
        }
        Err(io::Error::other(format!(
            "{error}; check the host in the address, and --redis-ca-file"
        )))
    }

    pub(super) fn handshake(
        &self,
        mut stream: TcpStream,
        name: &str,
    ) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let mut connection =
            ClientConnection::new(self.config.clone(), name).map_err(io::Error::other)?;
        connection.complete_io(&mut stream)?;
        Ok(StreamOwned::new(connection, stream))
    }
}

fn config_builder(
    trust: &ServerTrust,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has the default versions");
    let Some(pem) = trust.ca_pem() else {
        return builder.with_platform_verifier();
    };
    let mut roots = RootCertStore::empty();
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    roots.add_parsable_certificates(certificates.filter_map(Result::ok));
    Ok(builder.with_root_certificates(roots))
}

fn client_config(args: &ImportArgs) -> Result<ClientConfig, CliError> {
    let trust = ServerTrust::from_ca_file("--redis-ca-file", args.redis_ca_file.as_deref())?;
    let builder = config_builder(&trust).map_err(|error| {
        CliError::Usage(format!(
            "the system trust store cannot be used: {error}; set --redis-ca-file"
        ))
    })?;
    let (Some(chain), Some(key)) = (&args.redis_certificate_file, &args.redis_private_key_file)
    else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = read_pem_file("--redis-certificate-file", chain, "certificate", |pem| {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
        chain.ok().filter(|chain| !chain.is_empty())
    })?;
    let key = read_pem_file(
        "--redis-private-key-file",
        key,
        "unencrypted private key",
        |pem| PrivateKeyDer::from_pem_slice(pem).ok(),
    )?;
    builder.with_client_auth_cert(chain, key).map_err(|error| {
        CliError::Usage(format!(
            "the client certificate cannot be used: {error}; it must be an X.509 version 3 \
             certificate that matches --redis-private-key-file"
        ))
    })
}

/// The error never quotes the file, which may hold a private key.
fn read_pem_file<T>(
    flag: &str,
    file: &Path,
    description: &str,
    parse: impl FnOnce(&[u8]) -> Option<T>,
) -> Result<T, CliError> {
    read_public_file(file)
        .and_then(|pem| parse(&pem).ok_or_else(|| format!("has no {description} in PEM format")))
        .map_err(|reason| CliError::Usage(format!("{flag} {} {reason}", file.display())))
}
