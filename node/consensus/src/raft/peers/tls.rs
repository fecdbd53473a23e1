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
const JOIN: &[u8] = b"curfew-join/1";
/// The first byte of every TLS connection (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: u8 = 22;

/// The private key that identifies a node to the cluster.
#[derive(Clone)]
pub struct NodeKey([u8; 32]);

impl NodeKey {
    #[must_use]
    pub fn generate() -> Self {
        Self(random::bytes())
    }

    /// Encodes the key for storage.
    #[must_use]
    pub fn to_text(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.0)
    }

    /// Decodes a stored key, or returns `None` if it is malformed.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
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

pub(crate) struct Secured {
    pub(crate) stream: TlsStream<TcpStream>,
    pub(crate) key: NodeKeyHash,
    /// The channel binding, which only the two ends of this connection know.
    pub(crate) binding: [u8; 32],
    /// Whether the join protocol was negotiated.
    pub(crate) is_join: bool,
}

/// Adds TLS to the connections between nodes.
pub(crate) struct Tls {
    key: NodeKeyHash,
    connector: TlsConnector,
    join_connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Tls {
    pub(crate) fn new(key: &NodeKey) -> Result<Self, String> {
        let text =
            |error: &dyn fmt::Display| format!("the key of this node cannot be used: {error}");
        let pair = Ed25519KeyPair::from_seed_unchecked(&key.0).map_err(|error| text(&error))?;
        let pkcs8 = pair.to_pkcs8v1().map_err(|error| text(&error))?;
        let signer = provider::sign::any_eddsa_type(&PrivatePkcs8KeyDer::from(pkcs8.as_ref()))
            .map_err(|error| text(&error))?;
        let public = signer
            .public_key()
            .ok_or_else(|| text(&"it has no public part"))?;
        let hash = hash_of(public.as_ref());
        let shown = Arc::new(CertifiedKey::new(
            vec![CertificateDer::from(public.as_ref().to_vec())],
            signer,
        ));
        let any = Arc::new(AnyNode(Arc::new(provider::default_provider())));
        let mut client = ClientConfig::builder_with_provider(any.0.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| text(&error))?
            .dangerous()
            .with_custom_certificate_verifier(any.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                shown.clone(),
            )));
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        let mut server = ServerConfig::builder_with_provider(any.0.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| text(&error))?
            .with_client_cert_verifier(any)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(shown)));
        server.send_tls13_tickets = 0;
        server.alpn_protocols = vec![JOIN.to_vec()];
        let mut joining = client.clone();
        joining.alpn_protocols = vec![JOIN.to_vec()];
        Ok(Self {
            key: hash,
            connector: TlsConnector::from(Arc::new(client)),
            join_connector: TlsConnector::from(Arc::new(joining)),
            acceptor: TlsAcceptor::from(Arc::new(server)),
        })
    }

    /// Returns the hash of this node's public key.
    pub(crate) fn key(&self) -> NodeKeyHash {
        self.key
    }

    pub(crate) async fn connect(&self, stream: TcpStream) -> Result<Secured, WireError> {
        connect(&self.connector, stream).await
    }

    /// Like [`Self::connect`], for a node that is not a member yet.
    pub(crate) async fn connect_to_join(&self, stream: TcpStream) -> Result<Secured, WireError> {
        connect(&self.join_connector, stream).await
    }

    pub(crate) async fn accept(&self, stream: TcpStream) -> Result<Secured, WireError> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first != [HANDSHAKE_RECORD] {
            let why = "a connection to the peer port does not speak TLS: if it comes from a node of an earlier release, upgrade that node too";
            return Err(WireError::Refused(why.to_owned()));
        }
        secured(TlsStream::Server(
            self.acceptor.accept(stream).await.map_err(WireError::Tls)?,
        ))
    }
}

async fn connect(connector: &TlsConnector, stream: TcpStream) -> Result<Secured, WireError> {
    // TLS needs a name, but nodes are identified by their keys.
    let name = ServerName::IpAddress(std::net::Ipv4Addr::LOCALHOST.into());
    secured(TlsStream::Client(
        connector
            .connect(name, stream)
            .await
            .map_err(WireError::Tls)?,
    ))
}

fn secured(stream: TlsStream<TcpStream>) -> Result<Secured, WireError> {
    let (key, is_join, binding) = {
        let (_, session) = stream.get_ref();
        let key = session
            .peer_certificates()
            .and_then(<[_]>::first)
            .map(|key| hash_of(key));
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
        (key, session.alpn_protocol() == Some(JOIN), binding)
    };
    let refused = |why: &dyn fmt::Display| {
        WireError::Refused(format!("the TLS connection cannot be used: {why}"))
    };
    let key = key.ok_or_else(|| refused(&"the peer sent no key"))?;
    Ok(Secured {
        stream,
        key,
        binding: binding.map_err(|error| refused(&error))?,
        is_join,
    })
}

fn hash_of(public_key: &[u8]) -> NodeKeyHash {
    NodeKeyHash(
        digest(&SHA256, public_key)
            .as_ref()
            .try_into()
            .expect("SHA-256 has 32 bytes"),
    )
}

/// Accepts any public key, provided that the peer holds the matching private key.
#[derive(Debug)]
struct AnyNode(Arc<CryptoProvider>);

impl AnyNode {
    fn check(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(key.as_ref());
        verify_tls13_signature_with_raw_key(
            message,
            &key,
            signed,
            &self.0.signature_verification_algorithms,
        )
    }
}

const TLS12: &str = "nodes speak TLS 1.3 only";

impl ServerCertVerifier for AnyNode {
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
        Err(Error::General(TLS12.to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check(message, key, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for AnyNode {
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
        Err(Error::General(TLS12.to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check(message, key, signed)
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

    async fn connected(from: &Tls, to: &Tls) -> (Secured, Secured) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let dialling = TcpStream::connect(listener.local_addr().expect("bound"))
            .await
            .expect("connected");
        let accepted = listener.accept().await.expect("accepted").0;
        tokio::try_join!(from.connect(dialling), to.accept(accepted)).expect("a TLS connection")
    }

    #[tokio::test]
    async fn both_ends_know_the_keys_and_one_binding() {
        let (one, other) = (tls(), tls());
        let (mut near, mut far) = connected(&one, &other).await;
        assert_eq!((near.key, far.key), (other.key(), one.key()));
        assert_eq!(near.binding, far.binding);
        near.stream.write_all(b"hello").await.expect("written");
        near.stream.flush().await.expect("sent");
        let mut heard = [0; 5];
        far.stream.read_exact(&mut heard).await.expect("read");
        assert_eq!(&heard, b"hello");
        // A relay that terminates TLS has two connections, and each has its own binding.
        let (again, _) = connected(&one, &other).await;
        assert_ne!(again.binding, near.binding);
    }

    #[tokio::test]
    async fn connection_without_tls_is_refused_by_name() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut dialling = TcpStream::connect(listener.local_addr().expect("bound"))
            .await
            .expect("connected");
        dialling.write_all(&[0, 0, 1, 0]).await.expect("written");
        let accepted = listener.accept().await.expect("accepted").0;
        let refused = tls()
            .accept(accepted)
            .await
            .err()
            .expect("refused")
            .to_string();
        assert!(
            refused.contains("does not speak TLS") && refused.contains("earlier release"),
            "{refused}"
        );
    }

    #[test]
    fn node_key_comes_back_from_its_text() {
        let key = NodeKey::generate();
        let read = NodeKey::from_text(&format!("{}\n", key.to_text())).expect("a key");
        assert_eq!(
            Tls::new(&key).expect("a key").key(),
            Tls::new(&read).expect("a key").key()
        );
        assert!(NodeKey::from_text("").is_none() && NodeKey::from_text("AAAA").is_none());
        assert_eq!(format!("{key:?}"), "NodeKey(..)");
    }
}
