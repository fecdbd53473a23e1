//! Tests HTTPS on the API and admin listeners: certificates, client trust, and idle connections.

use crate::node::{CommandExt as _, curfew, curfew_with_shell_setup};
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
pub(crate) struct TestPki {
    dir: tempfile::TempDir,
    ca: Issuer<'static, KeyPair>,
    ca_pem: String,
}

impl TestPki {
    /// Creates a CA and a certificate for 127.0.0.1.
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let (ca, ca_pem) = new_ca();
        let pki = Self { dir, ca, ca_pem };
        fs::write(pki.path("ca.pem"), &pki.ca_pem).expect("write file");
        pki.issue("127.0.0.1", 2100);
        pki
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Issues a new certificate and renames its files into place, as ACME clients do.
    pub(crate) fn issue(&self, name: &str, expiry_year: i32) {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.not_after = date_time_ymd(expiry_year, 1, 1);
        self.issue_from_params(&params);
    }

    pub(crate) fn issue_from_params(&self, params: &CertificateParams) {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.ca).expect("signed");
        self.replace_file("server.pem", &certificate.pem());
        self.replace_file("server.key", &key.serialize_pem());
    }

    fn replace_file(&self, name: &str, content: &str) {
        let temp_path = self.path("part");
        fs::write(&temp_path, content).expect("write file");
        fs::set_permissions(&temp_path, Permissions::from_mode(0o600))
            .expect("permissions are set");
        fs::rename(temp_path, self.path(name)).expect("replaced");
    }

    /// Starts a node with TLS on the API listener only.
    pub(crate) fn start_node(&self, mut command: Command) -> ServeProcess {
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
        let body: Value = serde_json::from_slice(if output.status.success() {
            &output.stdout
        } else {
            &output.stderr
        })
        .expect("JSON");
        if output.status.success() {
            Ok(body)
        } else {
            Err(body["detail"].as_str().expect("error detail").to_owned())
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

fn connect(pki: &TestPki, address: SocketAddr) -> StreamOwned<ClientConnection, TcpStream> {
    handshake(address, &pki.ca_pem).expect("a handshake")
}

/// Opens a TLS connection and completes its handshake.
pub(crate) fn handshake(
    address: SocketAddr,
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
        ClientConnection::new(Arc::new(config), ServerName::from(address.ip())).expect("a session");
    let mut socket = test_support::connect(address)?;
    session.complete_io(&mut socket)?;
    Ok(StreamOwned::new(session, socket))
}

#[test]
fn cli_explains_each_tls_error() {
    let pki = TestPki::new();
    let node = pki.start_node(curfew());
    let https = format!("https://{}", node.api);
    let ca = pki.path("ca.pem");
    assert!(pki.start_session(&https, Some(&ca)).expect("a session")["session_jwt"].is_string());

    let other_ca = pki.path("other.pem");
    fs::write(&other_ca, new_ca().1).expect("write file");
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
            Some(&pki.path("server.key")),
            "contains no certificate, only a section \"PRIVATE KEY\"",
        ),
    ] {
        let error = pki
            .start_session(&url, ca_file.map(PathBuf::as_path))
            .expect_err(expected);
        assert!(error.contains(expected), "{url}: {error}");
    }
}

/// Runs a command with the node's own environment variables.
fn run_on_node_host(
    pki: &TestPki,
    node: &ServeProcess,
    args: &[&str],
    extra_env: &[(&str, &str)],
) -> (Option<i32>, String) {
    let mut command = curfew();
    command
        .args(args)
        .env("CURFEW__NODE__DATA_DIR", pki.path("data"));
    for (section, address) in [("API", node.api), ("ADMIN", node.admin)] {
        command.env(format!("CURFEW__{section}__LISTEN"), address.to_string());
        command.env(
            format!("CURFEW__{section}__CERTIFICATE_FILE"),
            pki.path("server.pem"),
        );
        command.env(
            format!("CURFEW__{section}__PRIVATE_KEY_FILE"),
            pki.path("server.key"),
        );
    }
    let output = command.envs(extra_env.iter().copied()).run();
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
fn cli_locates_node_from_local_settings() {
    let pki = TestPki::new();
    // The certificate does not cover the loopback address that local commands use.
    pki.issue("node-1.example.org", 2100);
    let mut command = curfew();
    command
        .env("CURFEW__ADMIN__CERTIFICATE_FILE", pki.path("server.pem"))
        .env("CURFEW__ADMIN__PRIVATE_KEY_FILE", pki.path("server.key"));
    let node = pki.start_node(command);
    let run =
        |args: &[&str], extra_env: &[(&str, &str)]| run_on_node_host(&pki, &node, args, extra_env);
    assert_eq!(
        run(&["health"], &[]),
        (Some(0), "the node is ready\n".to_owned())
    );
    for args in [
        &["cluster", "status"][..],
        &["session", "start", "ada"],
        &["revocations", "export", "--once", "--out", "/dev/null"],
    ] {
        let (code, output) = run(args, &[]);
        assert!(
            code == Some(0) || output.contains("/dev/null"),
            "{args:?}: {output}"
        );
    }

    let ca = pki.path("ca.pem").display().to_string();
    let unused_url = &*format!("https://{}", free_address());
    let (code, output) = run(&["health"], &[("CURFEW__ADMIN__CERTIFICATE_FILE", &ca)]);
    assert!(
        code == Some(1) && output.contains("does not match the one in the local node's settings"),
        "{output}"
    );
    // Flags override environment variables, which override the node's settings.
    let (code, output) = run(&["health"], &[("CURFEW_ADMIN_URL", unused_url)]);
    assert!(
        code == Some(1) && output.contains(unused_url) && output.contains("CURFEW_ADMIN_URL"),
        "{output}"
    );
    let url = format!("https://{}", node.admin);
    let (_, output) = run(
        &["health", "--admin-url", &url],
        &[("CURFEW_ADMIN_URL", unused_url), ("CURFEW_CA_FILE", &ca)],
    );
    assert!(
        output.contains("its certificate is for node-1.example.org, not for 127.0.0.1"),
        "{output}"
    );
}

#[test]
fn new_certificate_is_used_without_a_restart() {
    let pki = TestPki::new();
    let node = pki.start_node(curfew());
    let https = format!("https://{}", node.api);
    let ca = pki.path("ca.pem");
    let connection = connect(&pki, node.api);
    pki.issue("127.0.0.1", 2020);
    let error = wait_until("the new certificate is served", || {
        pki.start_session(&https, Some(&ca)).err()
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
    HttpConnection::new(connection)
        .get("/livez")
        .expect(200, "");
}

#[test]
fn verifier_connects_over_https() {
    let pki = TestPki::new();
    let node = pki.start_node(curfew());
    let https = format!("https://{}", node.api);
    let root_key = node.root_key();
    let builder = || {
        Verifier::builder()
            .nodes([&https])
            .api_key(&root_key)
            .issuer(format!("http://{}", node.api))
    };
    let verifier = builder()
        .ca_pem(pki.ca_pem.as_str())
        .start()
        .expect("a verifier");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    assert!(runtime.block_on(verifier.ready()));
    let session = pki
        .start_session(&https, Some(&pki.path("ca.pem")))
        .expect("a session");
    let jwt = session["session_jwt"].as_str().expect("a JWT");
    // On a busy machine the verifier may be stale for a moment.
    let verified = wait_until("the JWT is accepted", || verifier.verify(jwt).ok());
    assert_eq!(verified.claims().user_id, "ada");

    let (events_tx, events_rx) = mpsc::channel();
    let _wrong_ca_verifier = builder()
        .ca_pem(new_ca().1)
        .observer(move |event| drop(events_tx.send(event.clone())))
        .start()
        .expect("a verifier");
    // Other events, such as missing keys, may arrive first.
    wait_until("the unknown CA is reported", || {
        let event = events_rx.recv_timeout(DEADLINE).expect("an event");
        matches!(
            event,
            Fact::Lost {
                why: Loss::Tls(TlsFault::UnknownCa),
                ..
            }
        )
    });
}

#[test]
fn sidecar_connects_over_https() {
    let pki = TestPki::new();
    let node = pki.start_node(curfew());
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
        .arg(pki.path("ca.pem"));
    let _sidecar = Process::spawn(command.arg("--key-file").arg(pki.path("data/root.key")));
    let mut connection = HttpConnection::open(address);
    wait_until("the sidecar is ready", || {
        connection.get("/readyz").status == 200
    });
}

#[test]
fn idle_tls_connections_are_evicted_at_file_limit() {
    const OPEN_FILES_MAX: usize = 256;
    let pki = TestPki::new();
    let node = pki.start_node(curfew_with_shell_setup(&format!(
        "ulimit -n {OPEN_FILES_MAX}"
    )));
    let mut first = connect(&pki, node.api);
    // The node runs out of file descriptors unless it closes idle connections.
    let _idle: Vec<_> = (0..OPEN_FILES_MAX)
        .map(|_| connect(&pki, node.api))
        .collect();
    // On a slow machine, the first connection may time out before it is evicted.
    let mut received = String::new();
    let _ = first.read_to_string(&mut received);
    assert!(
        received.is_empty() || received.starts_with("HTTP/1.1 408"),
        "an idle connection got a response: {received}"
    );
    HttpConnection::new(connect(&pki, node.api))
        .get("/readyz")
        .expect(200, "");
}

#[test]
fn connection_without_handshake_times_out() {
    let pki = TestPki::new();
    let node = pki.start_node(curfew());
    let mut socket = test_support::connect(node.api).expect("the node listens");
    assert_eq!(
        socket
            .read(&mut [0])
            .expect("the node closes the connection"),
        0
    );
}

#[test]
fn shutdown_closes_tls_connections_cleanly() {
    let pki = TestPki::new();
    let node = pki.start_node(curfew());

    let mut stream = connect(&pki, node.api);
    let mut idle = connect(&pki, node.api);
    let _without_handshake = TcpStream::connect(node.api).expect("the node listens");
    write!(
        stream,
        "GET /v1/revocations/stream HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {}\r\n\r\n",
        node.root_key()
    )
    .expect("sent");
    let mut head = [0; 12];
    stream.read_exact(&mut head).expect("the stream is open");
    let reader = std::thread::spawn(move || {
        let mut stream_output = String::new();
        let mut idle_output = String::new();
        // These reads fail unless the node sends `close_notify`.
        stream
            .read_to_string(&mut stream_output)
            .expect("clean close");
        idle.read_to_string(&mut idle_output).expect("clean close");
        (stream_output, idle_output)
    });
    assert!(node.terminate().success());
    let (stream_output, idle_output) = reader.join().expect("reader thread succeeds");
    assert!(
        stream_output.ends_with("\r\n0\r\n\r\n") && idle_output.is_empty(),
        "{stream_output:?} {idle_output:?}"
    );
}

#[test]
fn config_check_warns_about_expired_certificate() {
    let pki = TestPki::new();
    let check = || {
        let mut command = curfew();
        command
            .args(["config", "check", "--data-dir"])
            .arg(pki.path("data"));
        command
            .env("CURFEW__API__CERTIFICATE_FILE", pki.path("server.pem"))
            .env("CURFEW__API__PRIVATE_KEY_FILE", pki.path("server.key"));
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
    pki.issue("127.0.0.1", 2020);
    let (can_start, stderr) = check();
    assert!(
        can_start
            && stderr.contains(
                "warning: api.certificate_file: the certificate expired at 2020-01-01T00:00:00.000Z"
            ),
        "{stderr}"
    );
}

#[test]
fn mismatched_private_key_fails_config_check_and_startup() {
    let pki = TestPki::new();
    pki.replace_file(
        "server.key",
        &KeyPair::generate().expect("a key").serialize_pem(),
    );
    for subcommand in [&["config", "check"][..], &["serve"]] {
        let mut command = curfew();
        command
            .args(subcommand)
            .arg("--data-dir")
            .arg(pki.path("data"));
        command
            .env("CURFEW__API__CERTIFICATE_FILE", pki.path("server.pem"))
            .env("CURFEW__API__PRIVATE_KEY_FILE", pki.path("server.key"));
        let output = command.run();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{stderr}");
        assert!(
            stderr.contains("api.private_key_file (file /")
                && stderr.contains("does not belong to the certificate"),
            "{stderr}"
        );
    }
    assert!(
        !pki.path("data").exists(),
        "a failed startup must not write anything"
    );
}
