//! In these tests, hostnames resolve from a fixed list, and connections go only to the tests' own
//! loopback servers.

use super::*;
use futures::FutureExt as _;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// Creates a client whose DNS lookups return `addresses` in order, repeating the last one.
fn client(listed: &[&str], addresses: &[&str]) -> Outbound {
    let rules = OutboundRules {
        allow_networks: listed.iter().map(|it| it.parse().unwrap()).collect(),
        ca_pem: None,
    };
    let addresses = addresses.iter().rev().map(|it| it.parse().unwrap());
    let addresses = Mutex::new(addresses.collect::<Vec<IpAddr>>());
    let look_up = move |_| {
        let mut left = addresses.lock().unwrap();
        let next = if left.len() > 1 {
            left.pop()
        } else {
            left.last().copied()
        };
        std::future::ready(Ok(next.into_iter().collect())).boxed()
    };
    Outbound {
        look_up: Arc::new(look_up),
        document_timeout: Duration::from_secs(120),
        ..Outbound::new(rules)
    }
}

/// Starts a server that sends `response` and keeps each connection open. Returns its port and a
/// connection counter.
async fn server(response: String) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, count) = (
        listener.local_addr().unwrap().port(),
        Arc::<AtomicUsize>::default(),
    );
    let counted = count.clone();
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::SeqCst);
            let _ = stream.read(&mut [0; 4096]).await;
            let _ = stream.write_all(response.as_bytes()).await;
            open.push(stream);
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
    let evaluated = |url: String| client.parse(&url).map(drop);
    let internal = "0 127.1 0x7f000001 2130706433 10.2.0.1 100.100.0.1 169.254.1.1 172.31.0.1 \
        192.168.0.1 224.0.0.1 255.255.255.255 [::] [::1] [::ffff:127.0.0.1] [::127.0.0.1] \
        [64:ff9b::10.2.0.1] [64:ff9b:1::1] [2002:7f00:1::] [2001::1] [fd00::1] [fe80::1] [ff02::1]";
    for host in internal.split(' ') {
        assert_eq!(
            evaluated(format!("https://{host}/")),
            Err(CallError::Internal),
            "{host}"
        );
    }
    for host in ["11.0.0.1", "172.32.0.1", "[2600::1]", "[64:ff9b::11.0.0.1]"] {
        assert_eq!(evaluated(format!("https://{host}/")), Ok(()), "{host}");
        assert_eq!(
            evaluated(format!("http://{host}/")),
            Err(CallError::NotEncrypted),
            "{host}"
        );
    }
    assert_eq!(evaluated("http://10.1.2.3/".to_owned()), Ok(()));
    for url in [
        "",
        "crm",
        "ftp://crm.test/",
        "https://a:b@crm.test/",
        "https://crm.test/#a",
    ] {
        assert_eq!(evaluated(url.to_owned()), Err(CallError::Url), "{url}");
    }
}

#[actix_rt::test]
async fn name_is_judged_again_at_each_call() {
    let (port, connections) = server(response("200 OK", "\u{feff}7")).await;
    let url = format!("http://crm.test:{port}/");
    let moving = client(&["127.0.0.2"], &["127.0.0.2", "127.0.0.1"]);
    assert!(moving.check(&url).await.is_ok());
    assert_eq!(moving.get(&url).await, Err(CallError::Internal));
    assert_eq!(
        moving.post(&url, &[], String::new()).await,
        Err(CallError::Internal)
    );
    assert_eq!(moving.check(&url).await, Err(CallError::Internal));
    assert_eq!(connections.load(Ordering::SeqCst), 0);
    assert_eq!(
        client(&["127.0.0.1"], &["127.0.0.1"]).get(&url).await,
        Ok(7.into())
    );
}

#[actix_rt::test]
async fn responses_are_bounded_and_never_followed() {
    let client = client(&["127.0.0.1"], &[]);
    let (target, connections) = server(response("200 OK", "{}")).await;
    let moved = format!("302 Found\r\nLocation: http://127.0.0.1:{target}/");
    let unfinished = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{".to_owned();
    for (sent, error) in [
        (response(&moved, ""), CallError::Redirect(302)),
        (response("500 secret", "secret"), CallError::Status(500)),
        (
            response("429 Slow\r\nRetry-After: 7", ""),
            CallError::RetryAfter {
                status: 429,
                seconds: 7,
            },
        ),
        (
            response("503 Down\r\nRetry-After: soon", ""),
            CallError::Status(503),
        ),
        (response("200 OK", "secret"), CallError::NotJson),
        (
            response("200 OK", &" ".repeat(DOCUMENT_MAX_BYTES + 1)),
            CallError::TooLarge,
        ),
    ] {
        let url = format!("http://127.0.0.1:{}/", server(sent).await.0);
        assert_eq!(client.get(&url).await, Err(error));
    }
    assert_eq!(connections.load(Ordering::SeqCst), 0);

    let production = Outbound::new(OutboundRules::default());
    assert_eq!(production.document_timeout, Duration::from_secs(5));
    let impatient = Outbound {
        document_timeout: Duration::from_secs(1),
        ..client
    };
    let url = format!("http://127.0.0.1:{}/", server(unfinished).await.0);
    assert_eq!(impatient.get(&url).await, Err(CallError::TimedOut(1)));
}

#[actix_rt::test]
async fn https_needs_a_trusted_certificate_for_the_name() {
    let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "CA");
    let ca = CertifiedIssuer::self_signed(ca, ca_key).unwrap();
    let own = CertificateParams::new(["crm.test".to_owned()]).unwrap();
    let chain = vec![own.signed_by(&key, &ca).unwrap().der().clone()];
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
        let got = client.get(&format!("https://{name}:{port}/")).await;
        got.map_err(|error| error.to_string())
    };
    assert_eq!(get("crm.test", Some(ca.pem())).await, Ok(7.into()));
    let untrusted = get("crm.test", None).await.unwrap_err();
    assert!(untrusted.contains("outbound.ca_file"), "{untrusted}");
    let misnamed = get("erp.test", Some(ca.pem())).await.unwrap_err();
    assert!(misnamed.contains("not valid for name"), "{misnamed}");
}
