//! TLS 1.3 between nodes, without any configuration.
//!
//! A node presents a raw public key instead of a certificate (RFC 7250), so there are no expiration
//! dates, authorities, or renewals. TLS proves that the peer holds the private key, but not whose
//! key it is, so the `handshake` module compares the key with the membership. It also binds the
//! proof of the cluster secret to [`TlsConnection::binding`], which defeats a relay that terminates
//! TLS on both sides.

use super::wire::WireError;
use crate::machine::TcpStream;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::Ed25519KeyPair;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::NodeKeyHash;
use curfew_platform::random;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, aws_lc_rs as provider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
};
use std::fmt;
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The exporter label for the channel binding of a connection (RFC 9266).
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";
/// The ALPN protocol that a joining node requests (RFC 7301). Members don't use ALPN.
const JOIN_ALPN: &[u8] = b"curfew-join/1";
/// The first byte of every TLS connection (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: u8 = 22;

/// The private key that identifies a node to the cluster.
#[derive(Clone)]
pub struct NodeKey([u8; 32]);

impl NodeKey {
    pub fn generate() -> Self {
        Self(random::bytes())
    }

    /// Encodes the key for storage.
    pub fn to_base64(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.0)
    }

    /// Decodes a stored key, or returns `None` if it is malformed.
    pub fn from_base64(text: &str) -> Option<Self> {
        URL_SAFE_NO_PAD
            .decode(text.trim())
            .ok()?
            .try_into()
            .ok()
            .map(Self)
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(..)")
    }
}

pub(crate) struct TlsConnection {
    pub(crate) stream: TlsStream<TcpStream>,
    pub(crate) peer_key_hash: NodeKeyHash,
    /// The channel binding, which only the two ends of this connection know.
    pub(crate) binding: [u8; 32],
    /// Whether the join protocol was negotiated.
    pub(crate) is_join: bool,
}

/// Adds TLS to the connections between nodes.
pub(crate) struct Tls {
    key_hash: NodeKeyHash,
    connector: TlsConnector,
    join_connector: TlsConnector,
    acceptor: TlsAcceptor,
}

#[derive(Debug, thiserror::Error)]
#[error("the key of this node cannot be used: {0}")]
pub struct InvalidNodeKey(String);

impl Tls {
    pub(crate) fn new(key: &NodeKey) -> Result<Self, InvalidNodeKey> {
        let key_error = |error: &dyn fmt::Display| InvalidNodeKey(error.to_string());
        let pair =
            Ed25519KeyPair::from_seed_unchecked(&key.0).map_err(|error| key_error(&error))?;
        let pkcs8 = pair.to_pkcs8v1().map_err(|error| key_error(&error))?;
        let signer = provider::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(pkcs8.as_ref()))
            .map_err(|error| key_error(&error))?;
        let public_key = signer
            .public_key()
            .ok_or_else(|| key_error(&"it has no public part"))?;
        let hash = hash_public_key(public_key.as_ref());
        let certified_key = Arc::new(CertifiedKey::new(
            vec![CertificateDer::from(public_key.as_ref().to_vec())],
            signer,
        ));
        let verifier = Arc::new(AnyKeyVerifier(Arc::new(provider::default_provider())));
        let mut client = ClientConfig::builder_with_provider(verifier.0.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| key_error(&error))?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                certified_key.clone(),
            )));
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        let mut server = ServerConfig::builder_with_provider(verifier.0.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| key_error(&error))?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(
                certified_key,
            )));
        server.send_tls13_tickets = 0;
        server.alpn_protocols = vec![JOIN_ALPN.to_vec()];
        let mut join_client = client.clone();
        join_client.alpn_protocols = vec![JOIN_ALPN.to_vec()];
        Ok(Self {
            key_hash: hash,
            connector: TlsConnector::from(Arc::new(client)),
            join_connector: TlsConnector::from(Arc::new(join_client)),
            acceptor: TlsAcceptor::from(Arc::new(server)),
        })
    }

    /// Returns the hash of this node's public key.
    pub(crate) fn key_hash(&self) -> NodeKeyHash {
        self.key_hash
    }

    pub(crate) async fn connect(&self, stream: TcpStream) -> Result<TlsConnection, WireError> {
        connect(&self.connector, stream).await
    }

    /// Like [`Self::connect`], for a node that is not a member yet.
    pub(crate) async fn connect_to_join(
        &self,
        stream: TcpStream,
    ) -> Result<TlsConnection, WireError> {
        connect(&self.join_connector, stream).await
    }

    pub(crate) async fn accept(&self, stream: TcpStream) -> Result<TlsConnection, WireError> {
        let mut first_byte = [0];
        if stream.peek(&mut first_byte).await? == 1 && first_byte != [HANDSHAKE_RECORD] {
            let reason = "a connection to the peer port does not speak TLS: if it comes from a node of an earlier release, upgrade that node too";
            return Err(WireError::Rejected(reason.to_owned()));
        }
        finish_connection(TlsStream::Server(
            self.acceptor.accept(stream).await.map_err(WireError::Tls)?,
        ))
    }
}

async fn connect(connector: &TlsConnector, stream: TcpStream) -> Result<TlsConnection, WireError> {
    // TLS needs a name, but nodes are identified by their keys.
    let name = ServerName::IpAddress(std::net::Ipv4Addr::LOCALHOST.into());
    finish_connection(TlsStream::Client(
        connector
            .connect(name, stream)
            .await
            .map_err(WireError::Tls)?,
    ))
}

fn finish_connection(stream: TlsStream<TcpStream>) -> Result<TlsConnection, WireError> {
    let (key, is_join, binding) = {
        let (_, session) = stream.get_ref();
        let key = session
            .peer_certificates()
            .and_then(<[_]>::first)
            .map(|key| hash_public_key(key));
        let binding = match &stream {
            TlsStream::Client(client) => {
                client
                    .get_ref()
                    .1
                    .export_keying_material([0; 32], BINDING_LABEL, Some(&[]))
            }
            TlsStream::Server(server) => {
                server
                    .get_ref()
                    .1
                    .export_keying_material([0; 32], BINDING_LABEL, Some(&[]))
            }
        };
        (key, session.alpn_protocol() == Some(JOIN_ALPN), binding)
    };
    let reject = |reason: &dyn fmt::Display| {
        WireError::Rejected(format!("the TLS connection cannot be used: {reason}"))
    };
    let peer_key_hash = key.ok_or_else(|| reject(&"the peer sent no key"))?;
    Ok(TlsConnection {
        stream,
        peer_key_hash,
        binding: binding.map_err(|error| reject(&error))?,
        is_join,
    })
}

fn hash_public_key(public_key: &[u8]) -> NodeKeyHash {
    NodeKeyHash(
        digest(&SHA256, public_key)
            .as_ref()
            .try_into()
            .expect("SHA-256 has 32 bytes"),
    )
}

/// Accepts any public key, provided that the peer holds the matching private key.
#[derive(Debug)]
struct AnyKeyVerifier(Arc<CryptoProvider>);

impl AnyKeyVerifier {
    fn verify_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(key.as_ref());
        verify_tls13_signature_with_raw_key(
            message,
            &key,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }
}

const TLS12_UNSUPPORTED: &str = "nodes speak TLS 1.3 only";

impl ServerCertVerifier for AnyKeyVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General(TLS12_UNSUPPORTED.to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for AnyKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General(TLS12_UNSUPPORTED.to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    fn tls() -> Tls {
        Tls::new(&NodeKey::generate()).expect("a key")
    }

    async fn connect_pair(client: &Tls, server: &Tls) -> (TlsConnection, TlsConnection) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let client_stream = TcpStream::connect(listener.local_addr().expect("bound"))
            .await
            .expect("connected");
        let server_stream = listener.accept().await.expect("accepted").0;
        tokio::try_join!(client.connect(client_stream), server.accept(server_stream))
            .expect("a TLS connection")
    }

    #[tokio::test]
    async fn handshake_yields_peer_keys_and_a_unique_channel_binding() {
        let client_tls = tls();
        let server_tls = tls();
        let (mut client, mut server) = connect_pair(&client_tls, &server_tls).await;
        assert_eq!(
            (client.peer_key_hash, server.peer_key_hash),
            (server_tls.key_hash(), client_tls.key_hash())
        );
        assert_eq!(client.binding, server.binding);
        client.stream.write_all(b"hello").await.expect("written");
        client.stream.flush().await.expect("sent");
        let mut received = [0; 5];
        server.stream.read_exact(&mut received).await.expect("read");
        assert_eq!(&received, b"hello");
        // A relay that terminates TLS has two connections, and each has its own binding.
        let (second, _) = connect_pair(&client_tls, &server_tls).await;
        assert_ne!(second.binding, client.binding);
    }

    #[tokio::test]
    async fn plaintext_connection_is_rejected_with_upgrade_hint() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut client_stream = TcpStream::connect(listener.local_addr().expect("bound"))
            .await
            .expect("connected");
        client_stream
            .write_all(&[0, 0, 1, 0])
            .await
            .expect("written");
        let server_stream = listener.accept().await.expect("accepted").0;
        let error = tls()
            .accept(server_stream)
            .await
            .err()
            .expect("an error")
            .to_string();
        assert!(
            error.contains("does not speak TLS") && error.contains("earlier release"),
            "{error}"
        );
    }

    #[test]
    fn node_key_round_trips_through_base64() {
        let key = NodeKey::generate();
        let decoded = NodeKey::from_base64(&format!("{}\n", key.to_base64())).expect("a key");
        assert_eq!(
            Tls::new(&key).expect("a key").key_hash(),
            Tls::new(&decoded).expect("a key").key_hash()
        );
        assert!(NodeKey::from_base64("").is_none() && NodeKey::from_base64("AAAA").is_none());
        assert_eq!(format!("{key:?}"), "NodeKey(..)");
    }
}
