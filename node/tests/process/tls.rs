//! Tests HTTPS on the API and admin listeners: certificates, client trust, and idle connections.

use crate::node::{CommandExt as _, curfew, curfew_after};
use curfew_verifier::{Fact, Loss, TlsFault, Verifier};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;
use std::fs::{self, Permissions};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, mpsc};
use test_support::http::HttpConnection;
use test_support::{DEADLINE, Process, ServeProcess, free_address, wait_until};

/// A directory with a CA and the certificate that it issued.
pub(crate) struct TestAuthority {
    dir: tempfile::TempDir,
    ca: Issuer<'static, KeyPair>,
    ca_pem: String,
}

impl TestAuthority {
    /// Creates a CA and a certificate for 127.0.0.1.
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let (ca, ca_pem) = new_ca();
        let home = Self { dir, ca, ca_pem };
        fs::write(home.path("ca.pem"), &home.ca_pem).expect("written");
        home.issue("127.0.0.1", 2100);
        home
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Issues a new certificate and renames its files into place, as ACME clients do.
    pub(crate) fn issue(&self, name: &str, until_year: i32) {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.not_after = date_time_ymd(until_year, 1, 1);
        self.issue_with(&params);
    }

    pub(crate) fn issue_with(&self, params: &CertificateParams) {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.ca).expect("signed");
        self.replace("server.pem", &certificate.pem());
        self.replace("server.key", &key.serialize_pem());
    }

    fn replace(&self, name: &str, content: &str) {
        let part = self.path("part");
        fs::write(&part, content).expect("written");
        fs::set_permissions(&part, Permissions::from_mode(0o600)).expect("closed to others");
        fs::rename(part, self.path(name)).expect("replaced");
    }

    /// Starts a node with TLS on the API listener only.
    pub(crate) fn start(&self, mut command: Command) -> ServeProcess {
        command
            .env("CURFEW__API__CERTIFICATE_FILE", self.path("server.pem"))
            .env("CURFEW__API__PRIVATE_KEY_FILE", self.path("server.key"));
        command.env("CURFEW__ADMIN__METRICS_PUBLIC", "true");
        ServeProcess::start(&mut command, &self.path("data"))
    }

    /// Runs `curfew session start` against this address. Returns its output or its error.
    fn start_session(&self, url: &str, ca_file: Option<&Path>) -> Result<Value, String> {
        let mut command = curfew();
        command
            .args([
                "session",
                "start",
                "ada",
                "--json",
                "--url",
                url,
                "--key-file",
            ])
            .arg(self.path("data/root.key"));
        if let Some(file) = ca_file {
            command.arg("--ca-file").arg(file);
        }
        let output = command.run();
        let said: Value = serde_json::from_slice(if output.status.success() {
            &output.stdout
        } else {
            &output.stderr
        })
        .expect("JSON");
        if output.status.success() {
            Ok(said)
        } else {
            Err(said["detail"].as_str().expect("a sentence").to_owned())
        }
    }
}

pub(crate) fn new_ca() -> (Issuer<'static, KeyPair>, String) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pem = params.self_signed(&key).expect("signed").pem();
    (Issuer::new(params, key), pem)
}

fn connect(home: &TestAuthority, to: SocketAddr) -> StreamOwned<ClientConnection, TcpStream> {
    handshake(to, &home.ca_pem).expect("a handshake")
}

/// Opens a TLS connection and completes its handshake.
pub(crate) fn handshake(
    to: SocketAddr,
    ca_pem: &str,
) -> std::io::Result<StreamOwned<ClientConnection, TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(ca_pem.as_bytes()).expect("PEM"))
        .expect("a CA");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions");
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let mut session =
        ClientConnection::new(Arc::new(config), ServerName::from(to.ip())).expect("a session");
    let mut socket = test_support::connect(to)?;
    session.complete_io(&mut socket)?;
    Ok(StreamOwned::new(session, socket))
}

#[test]
fn command_line_names_each_fault_of_tls() {
    let home = TestAuthority::new();
    let node = home.start(curfew());
    let (https, ca) = (format!("https://{}", node.api), home.path("ca.pem"));
    assert!(home.start_session(&https, Some(&ca)).expect("a session")["session_jwt"].is_string());

    let other_ca = home.path("other.pem");
    fs::write(&other_ca, new_ca().1).expect("written");
    for (url, ca_file, expected) in [
        (
            https.clone(),
            Some(&other_ca),
            "the CA in --ca-file did not issue its certificate",
        ),
        (
            https.replace("127.0.0.1", "localhost"),
            Some(&ca),
            "its certificate is for 127.0.0.1, not for localhost",
        ),
        (
            format!("https://{}", node.admin),
            Some(&ca),
            "it speaks plain HTTP on this port: use an address that begins with http://",
        ),
        (
            format!("http://{}", node.api),
            None,
            "this port speaks https: use an address that begins with https://",
        ),
        (
            https.clone(),
            Some(&home.path("server.key")),
            "contains no certificate, only a section \"PRIVATE KEY\"",
        ),
    ] {
        let error = home
            .start_session(&url, ca_file.map(PathBuf::as_path))
            .expect_err(expected);
        assert!(error.contains(expected), "{url}: {error}");
    }
}

/// Runs a command with the node's own environment variables.
fn beside(
    home: &TestAuthority,
    node: &ServeProcess,
    args: &[&str],
    more: &[(&str, &str)],
) -> (Option<i32>, String) {
    let mut command = curfew();
    command
        .args(args)
        .env("CURFEW__NODE__DATA_DIR", home.path("data"));
    for (section, address) in [("API", node.api), ("ADMIN", node.admin)] {
        command.env(format!("CURFEW__{section}__LISTEN"), address.to_string());
        command.env(
            format!("CURFEW__{section}__CERTIFICATE_FILE"),
            home.path("server.pem"),
        );
        command.env(
            format!("CURFEW__{section}__PRIVATE_KEY_FILE"),
            home.path("server.key"),
        );
    }
    let output = command.envs(more.iter().copied()).run();
    (
        output.status.code(),
        String::from_utf8_lossy(if output.status.success() {
            &output.stdout
        } else {
            &output.stderr
        })
        .into_owned(),
    )
}

#[test]
fn commands_find_the_node_by_its_settings() {
    let home = TestAuthority::new();
    // The certificate does not cover the loopback address that local commands use.
    home.issue("node-1.example.org", 2100);
    let mut command = curfew();
    command
        .env("CURFEW__ADMIN__CERTIFICATE_FILE", home.path("server.pem"))
        .env("CURFEW__ADMIN__PRIVATE_KEY_FILE", home.path("server.key"));
    let node = home.start(command);
    let run = |args: &[&str], more: &[(&str, &str)]| beside(&home, &node, args, more);
    assert_eq!(
        run(&["health"], &[]),
        (Some(0), "the node is ready\n".to_owned())
    );
    for args in [
        &["cluster", "status"][..],
        &["session", "start", "ada"],
        &["revocations", "export", "--once", "--out", "/dev/null"],
    ] {
        let (code, said) = run(args, &[]);
        assert!(
            code == Some(0) || said.contains("/dev/null"),
            "{args:?}: {said}"
        );
    }

    let (ca, other) = (
        home.path("ca.pem").display().to_string(),
        &*format!("https://{}", free_address()),
    );
    let (code, said) = run(&["health"], &[("CURFEW__ADMIN__CERTIFICATE_FILE", &ca)]);
    assert!(
        code == Some(1) && said.contains("does not match the one in the local node's settings"),
        "{said}"
    );
    // Flags override environment variables, which override the node's settings.
    let (code, said) = run(&["health"], &[("CURFEW_ADMIN_URL", other)]);
    assert!(
        code == Some(1) && said.contains(other) && said.contains("CURFEW_ADMIN_URL"),
        "{said}"
    );
    let url = format!("https://{}", node.admin);
    let (_, said) = run(
        &["health", "--admin-url", &url],
        &[("CURFEW_ADMIN_URL", other), ("CURFEW_CA_FILE", &ca)],
    );
    assert!(
        said.contains("its certificate is for node-1.example.org, not for 127.0.0.1"),
        "{said}"
    );
}

#[test]
fn new_certificate_is_used_without_a_restart() {
    let home = TestAuthority::new();
    let node = home.start(curfew());
    let (https, ca) = (format!("https://{}", node.api), home.path("ca.pem"));
    let open = connect(&home, node.api);
    home.issue("127.0.0.1", 2020);
    let error = wait_until("the new certificate is shown", || {
        home.start_session(&https, Some(&ca)).err()
    });
    assert!(
        error.contains("its certificate expired at 2020-01-01T00:00:00Z"),
        "{error}"
    );
    let metrics = HttpConnection::open(node.admin).get("/metrics").text;
    assert!(
        metrics.contains(
            "curfew_certificate_expiration_timestamp_seconds{listener=\"api\"} 1577836800\n"
        ),
        "{metrics}"
    );
    // Existing connections keep working.
    HttpConnection::new(open).get("/livez").expect(200, "");
}

#[test]
fn verifier_follows_a_node_over_https() {
    let home = TestAuthority::new();
    let node = home.start(curfew());
    let https = format!("https://{}", node.api);
    let root_key = node.root_key();
    let builder = || {
        Verifier::builder()
            .nodes([&https])
            .api_key(&root_key)
            .issuer("http://127.0.0.1:7400")
    };
    let verifier = builder()
        .ca_pem(home.ca_pem.as_str())
        .start()
        .expect("a verifier");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    assert!(runtime.block_on(verifier.ready()));
    let session = home
        .start_session(&https, Some(&home.path("ca.pem")))
        .expect("a session");
    let jwt = session["session_jwt"].as_str().expect("a JWT");
    // On a busy machine the verifier may be stale for a moment.
    let verified = wait_until("the JWT is accepted", || verifier.verify(jwt).ok());
    assert_eq!(verified.claims().user_id, "ada");

    let (tell, reported) = mpsc::channel();
    let _stranger = builder()
        .ca_pem(new_ca().1)
        .observer(move |fact| drop(tell.send(fact.clone())))
        .start()
        .expect("a verifier");
    // Other events, such as missing keys, may arrive first.
    wait_until("the CA is named", || {
        let fact = reported.recv_timeout(DEADLINE).expect("a fact");
        matches!(
            fact,
            Fact::Lost {
                why: Loss::Tls(TlsFault::UnknownCa),
                ..
            }
        )
    });
}

#[test]
fn sidecar_follows_a_node_over_https() {
    let home = TestAuthority::new();
    let node = home.start(curfew());
    let address = free_address();
    let mut command = curfew();
    command
        .args([
            "verifier",
            "--node",
            &format!("https://{}", node.api),
            "--listen",
            &address.to_string(),
            "--ca-file",
        ])
        .arg(home.path("ca.pem"));
    let _sidecar = Process::spawn(command.arg("--key-file").arg(home.path("data/root.key")));
    let mut connection = HttpConnection::open(address);
    wait_until("the sidecar is ready", || {
        connection.get("/readyz").status == 200
    });
}

#[test]
fn idle_tls_connections_give_way() {
    const FILES: usize = 256;
    let home = TestAuthority::new();
    let node = home.start(curfew_after(&format!("ulimit -n {FILES}")));
    let mut first = connect(&home, node.api);
    // The node runs out of file descriptors unless it closes idle connections.
    let _idle: Vec<_> = (0..FILES).map(|_| connect(&home, node.api)).collect();
    // On a slow machine, the first connection may time out before it is evicted.
    let mut received = String::new();
    let _ = first.read_to_string(&mut received);
    assert!(
        received.is_empty() || received.starts_with("HTTP/1.1 408"),
        "an idle connection was answered: {received}"
    );
    HttpConnection::new(connect(&home, node.api))
        .get("/readyz")
        .expect(200, "");
}

#[test]
fn client_without_a_handshake_is_let_go() {
    let home = TestAuthority::new();
    let node = home.start(curfew());
    let mut silent = test_support::connect(node.api).expect("the node listens");
    assert_eq!(
        silent
            .read(&mut [0])
            .expect("the node closes the connection"),
        0
    );
}

#[test]
fn stop_ends_tls_connections_cleanly() {
    let home = TestAuthority::new();
    let node = home.start(curfew());

    let (mut stream, mut idle) = (connect(&home, node.api), connect(&home, node.api));
    let _without_handshake = TcpStream::connect(node.api).expect("the node listens");
    write!(
        stream,
        "GET /v1/revocations/stream HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {}\r\n\r\n",
        node.root_key()
    )
    .expect("sent");
    let mut head = [0; 12];
    stream.read_exact(&mut head).expect("the stream is open");
    let ends = std::thread::spawn(move || {
        let (mut streamed, mut nothing) = (String::new(), String::new());
        // These reads fail unless the node sends `close_notify`.
        stream.read_to_string(&mut streamed).expect("a clean end");
        idle.read_to_string(&mut nothing).expect("a clean end");
        (streamed, nothing)
    });
    assert!(node.terminate().success());
    let (streamed, nothing) = ends.join().expect("both have ended");
    assert!(
        streamed.ends_with("\r\n0\r\n\r\n") && nothing.is_empty(),
        "{streamed:?} {nothing:?}"
    );
}

#[test]
fn check_warns_of_an_expired_certificate() {
    let home = TestAuthority::new();
    let check = || {
        let mut command = curfew();
        command
            .args(["config", "check", "--data-dir"])
            .arg(home.path("data"));
        command
            .env("CURFEW__API__CERTIFICATE_FILE", home.path("server.pem"))
            .env("CURFEW__API__PRIVATE_KEY_FILE", home.path("server.key"));
        command.env("CURFEW__CLUSTER__ISSUER", "https://id.example.com");
        let output = command.run();
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    assert_eq!(
        check(),
        (true, "a node can start with these settings\n".to_owned())
    );
    home.issue("127.0.0.1", 2020);
    let (can_start, said) = check();
    assert!(
        can_start
            && said.contains(
                "warning: api.certificate_file: the certificate expired at 2020-01-01T00:00:00.000Z"
            ),
        "{said}"
    );
}

#[test]
fn wrong_certificate_is_named_by_check_and_start() {
    let home = TestAuthority::new();
    home.replace(
        "server.key",
        &KeyPair::generate().expect("a key").serialize_pem(),
    );
    for verb in [&["config", "check"][..], &["serve"]] {
        let mut command = curfew();
        command.args(verb).arg("--data-dir").arg(home.path("data"));
        command
            .env("CURFEW__API__CERTIFICATE_FILE", home.path("server.pem"))
            .env("CURFEW__API__PRIVATE_KEY_FILE", home.path("server.key"));
        let output = command.run();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(
            said.contains("api.private_key_file (file /")
                && said.contains("does not belong to the certificate"),
            "{said}"
        );
    }
    assert!(
        !home.path("data").exists(),
        "a start that fails writes nothing"
    );
}
