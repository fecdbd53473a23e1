//! In these tests, hostnames resolve from a fixed list, and connections go only to the tests' own
//! loopback servers.

use super::*;
use futures::FutureExt as _;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// Creates a client whose DNS lookups return `addresses` in order, repeating the last one.
fn client(allowlist: &[&str], addresses: &[&str]) -> OutboundClient {
    let rules = OutboundRules {
        allow_networks: allowlist
            .iter()
            .map(|network| network.parse().unwrap())
            .collect(),
        ca_pem: None,
    };
    let addresses = addresses
        .iter()
        .rev()
        .map(|address| address.parse().unwrap());
    let addresses = Mutex::new(addresses.collect::<Vec<IpAddr>>());
    let dns_lookup = move |_| {
        let mut remaining = addresses.lock();
        let next = if remaining.len() > 1 {
            remaining.pop()
        } else {
            remaining.last().copied()
        };
        std::future::ready(Ok(next.into_iter().collect())).boxed()
    };
    OutboundClient {
        dns_lookup: Arc::new(dns_lookup),
        document_timeout: Duration::from_secs(120),
        ..OutboundClient::new(rules)
    }
}

/// Starts a server that sends `response` and keeps each connection open. Returns its port and a
/// connection counter.
async fn start_server(response: String) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let count = Arc::<AtomicUsize>::default();
    let counter = count.clone();
    tokio::spawn(async move {
        let mut open_streams = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            counter.fetch_add(1, Ordering::SeqCst);
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(response.as_bytes()).await;
            open_streams.push(stream);
        }
    });
    (port, count)
}

fn response(head: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}")
}

#[test]
fn only_global_addresses_with_https_are_allowed() {
    let client = client(&["10.1.0.0/16"], &[]);
    let check = |url: String| client.parse_url(&url).map(drop);
    let internal = "0 127.1 0x7f000001 2130706433 10.2.0.1 100.100.0.1 169.254.1.1 172.31.0.1 \
        192.168.0.1 224.0.0.1 255.255.255.255 [::] [::1] [::ffff:127.0.0.1] [::127.0.0.1] \
        [64:ff9b::10.2.0.1] [64:ff9b:1::1] [2002:7f00:1::] [2001::1] [fd00::1] [fe80::1] [ff02::1]";
    for host in internal.split(' ') {
        assert_eq!(
            check(format!("https://{host}/")),
            Err(OutboundError::InternalAddress),
            "{host}"
        );
    }
    for host in ["11.0.0.1", "172.32.0.1", "[2600::1]", "[64:ff9b::11.0.0.1]"] {
        assert_eq!(check(format!("https://{host}/")), Ok(()), "{host}");
        assert_eq!(
            check(format!("http://{host}/")),
            Err(OutboundError::NotEncrypted),
            "{host}"
        );
    }
    assert_eq!(check("http://10.1.2.3/".to_owned()), Ok(()));
    for url in [
        "",
        "crm",
        "ftp://crm.test/",
        "https://a:b@crm.test/",
        "https://crm.test/#a",
    ] {
        assert_eq!(
            check(url.to_owned()),
            Err(OutboundError::InvalidUrl),
            "{url}"
        );
    }
}

#[actix_rt::test]
async fn hostname_is_rechecked_on_every_request() {
    let (port, connections) = start_server(response("200 OK", "\u{feff}7")).await;
    let url = format!("http://crm.test:{port}/");
    let rebinding_client = client(&["127.0.0.2"], &["127.0.0.2", "127.0.0.1"]);
    assert!(rebinding_client.check_url(&url).await.is_ok());
    assert_eq!(
        rebinding_client.get(&url).await,
        Err(OutboundError::InternalAddress)
    );
    assert_eq!(
        rebinding_client.post(&url, &[], String::new()).await,
        Err(OutboundError::InternalAddress)
    );
    assert_eq!(
        rebinding_client.check_url(&url).await,
        Err(OutboundError::InternalAddress)
    );
    assert_eq!(connections.load(Ordering::SeqCst), 0);
    assert_eq!(
        client(&["127.0.0.1"], &["127.0.0.1"]).get(&url).await,
        Ok(7.into())
    );
}

#[actix_rt::test]
async fn responses_are_limited_and_redirects_are_not_followed() {
    let client = client(&["127.0.0.1"], &[]);
    let (target, connections) = start_server(response("200 OK", "{}")).await;
    let redirect_head = format!("302 Found\r\nLocation: http://127.0.0.1:{target}/");
    let truncated = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{".to_owned();
    for (raw_response, error) in [
        (response(&redirect_head, ""), OutboundError::Redirect(302)),
        (response("500 secret", "secret"), OutboundError::Status(500)),
        (
            response("429 Slow\r\nRetry-After: 7", ""),
            OutboundError::RetryAfter {
                status: 429,
                seconds: 7,
            },
        ),
        (
            response("503 Down\r\nRetry-After: soon", ""),
            OutboundError::Status(503),
        ),
        (response("200 OK", "secret"), OutboundError::NotJson),
        (
            response("200 OK", &" ".repeat(DOCUMENT_MAX_BYTES + 1)),
            OutboundError::TooLarge,
        ),
    ] {
        let url = format!("http://127.0.0.1:{}/", start_server(raw_response).await.0);
        assert_eq!(client.get(&url).await, Err(error));
    }
    assert_eq!(connections.load(Ordering::SeqCst), 0);

    let production = OutboundClient::new(OutboundRules::default());
    assert_eq!(production.document_timeout, Duration::from_secs(5));
    let short_timeout_client = OutboundClient {
        document_timeout: Duration::from_secs(1),
        ..client
    };
    let url = format!("http://127.0.0.1:{}/", start_server(truncated).await.0);
    assert_eq!(
        short_timeout_client.get(&url).await,
        Err(OutboundError::TimedOut(1))
    );
}

#[actix_rt::test]
async fn https_requires_trusted_certificate_matching_hostname() {
    let ca_key = KeyPair::generate().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "CA");
    let ca = CertifiedIssuer::self_signed(ca, ca_key).unwrap();
    let server_params = CertificateParams::new(["crm.test".to_owned()]).unwrap();
    let chain = vec![server_params.signed_by(&key, &ca).unwrap().der().clone()];
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let config = rustls::ServerConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("a supported version")
        .with_no_client_auth();
    let config = config.with_single_cert(chain, key.serialize_der().try_into().unwrap());
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(response("200 OK", "7").as_bytes()).await;
                let _ = stream.shutdown().await;
            }
        }
    });

    let get = async |name: &str, ca_pem: Option<String>| {
        let mut client = client(&["127.0.0.1"], &["127.0.0.1"]);
        client.rules.ca_pem = ca_pem;
        let result = client.get(&format!("https://{name}:{port}/")).await;
        result.map_err(|error| error.to_string())
    };
    assert_eq!(get("crm.test", Some(ca.pem())).await, Ok(7.into()));
    let ca_error = get("crm.test", None).await.unwrap_err();
    assert!(ca_error.contains("outbound.ca_file"), "{ca_error}");
    let hostname_error = get("erp.test", Some(ca.pem())).await.unwrap_err();
    assert!(
        hostname_error.contains("not valid for name"),
        "{hostname_error}"
    );
}
