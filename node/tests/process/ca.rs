//! Tests the cluster's CA with strict clients and across CA rotation, restart, secret rotation,
//! compromise, and restore.

use crate::node::{ApiClient, CommandExt as _, TestDir, curfew, path_str};
use crate::tls::handshake;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_platform::clock::wait;
use serde_json::{Value, json};
use std::fs;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use test_support::http::{self, HttpConnection, HttpResponse};
use test_support::{Process, free_address, wait_until};

const OLD_SECRET: &str = "the-old-cluster-secret-of-these-tests";
const NEW_SECRET: &str = "the-new-cluster-secret-of-these-tests";
const ROOT_KEY: &str = "the-root-api-key-of-these-tests-0123";
/// Text near the end of the startup banner.
const READY_MARKER: &str = "root API key";

/// A node whose ports stay the same across restarts. Commands find it through environment
/// variables.
struct Node {
    settings: Vec<(&'static str, String)>,
    data_dir: PathBuf,
    api: SocketAddr,
    admin: SocketAddr,
    peer: SocketAddr,
    redis: SocketAddr,
    sentinel: SocketAddr,
    process: Option<Process>,
}

impl Node {
    fn new(dir: &TestDir, name: &str) -> Self {
        let [api, admin, peer, redis, sentinel] = [0; 5].map(|_| free_address());
        let data_dir = dir.path(name);
        let settings = [
            ("CURFEW_CLUSTER_SECRET", OLD_SECRET.to_owned()),
            ("CURFEW_ROOT_KEY", ROOT_KEY.to_owned()),
            ("CURFEW__NODE__TLS", "true".to_owned()),
            ("CURFEW__NODE__DATA_DIR", path_str(&data_dir).to_owned()),
            ("CURFEW__STORE__BALLAST_BYTES", "0".to_owned()),
            ("CURFEW__ADMIN__METRICS_PUBLIC", "true".to_owned()),
            ("CURFEW__API__LISTEN", api.to_string()),
            ("CURFEW__ADMIN__LISTEN", admin.to_string()),
            ("CURFEW__PEER__LISTEN", peer.to_string()),
            ("CURFEW__REDIS__LISTEN", redis.to_string()),
            ("CURFEW__SENTINEL__LISTEN", sentinel.to_string()),
        ];
        Self {
            settings: settings.into(),
            data_dir,
            api,
            admin,
            peer,
            redis,
            sentinel,
            process: None,
        }
    }

    /// Configures a three-node cluster without starting it.
    fn new_cluster(dir: &TestDir) -> [Self; 3] {
        let mut nodes = ["1", "2", "3"].map(|name| Self::new(dir, name));
        let peers: Vec<_> = (1..)
            .zip(&nodes)
            .map(|(id, node)| format!("{{id={id},peer=\"{}\",api=\"{}\"}}", node.peer, node.api))
            .collect();
        for (id, node) in (1..).zip(&mut nodes) {
            node.set("CURFEW__NODE__ID", &format!("{id}"));
            node.set("CURFEW__CLUSTER__PEERS", &format!("[{}]", peers.join(",")));
        }
        nodes
    }

    fn set(&mut self, name: &'static str, value: &str) {
        self.settings.push((name, value.to_owned()));
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = curfew();
        command.args(args).envs(self.settings.iter().cloned());
        command
    }

    fn spawn(&mut self) {
        self.kill();
        self.process = Some(Process::spawn(&mut self.command(&["serve"])));
    }

    fn wait_for_stdout(&self, text: &str) {
        self.process
            .as_ref()
            .expect("node is running")
            .wait_for_stdout(text);
    }

    fn wait_for_log(&self, text: &str) {
        self.process
            .as_ref()
            .expect("node is running")
            .wait_for_stderr(text);
    }

    /// Starts or restarts the node.
    fn start(&mut self) {
        self.spawn();
        self.wait_for_stdout(READY_MARKER);
    }

    fn kill(&mut self) {
        self.process = None;
    }

    #[track_caller]
    fn run(&self, args: &[&str]) -> String {
        self.command(args).run_checked(true)
    }

    #[track_caller]
    fn assert_fails(&self, args: &[&str], expected: &str) {
        let error = self.command(args).run_checked(false);
        assert!(error.contains(expected), "{error}");
    }

    fn ca(&self) -> String {
        self.run(&["ca", "show", "--pem"])
    }

    /// Sends a GET request to the API listener, trusting only `ca`.
    fn get(&self, ca: &str, path: &str) -> io::Result<HttpResponse> {
        get(self.api, ca, path)
    }

    /// Waits until a client that trusts `ca` can connect and `ca.pem` contains it.
    fn wait_for_ca(&self, ca: &str) {
        wait_until("the node presents a certificate from the CA", || {
            let stored = fs::read_to_string(self.data_dir.join("ca.pem")).ok()?;
            self.get(ca, "/livez").ok().filter(|_| stored == ca)
        });
    }

    /// Waits until a client that trusts `ca` rejects the node's certificate.
    fn wait_for_ca_removal(&self, ca: &str) {
        wait_until("the CA is out of the chain", || {
            let error = self.get(ca, "/livez").err()?;
            error.to_string().contains("UnknownIssuer").then_some(())
        });
    }

    /// Waits until the node presents a certificate issued by the current signing CA.
    fn wait_for_reissued_certificate(&self) {
        let list: Value = serde_json::from_str(&self.run(&["ca", "show", "--json"])).expect("JSON");
        let name = list["cas"][0]["name"].as_str().expect("a name");
        wait_until("the signing CA has issued the certificate", || {
            let stream = handshake(self.api, list["cas"][0]["pem"].as_str()?).ok()?;
            let leaf = stream.conn.peer_certificates()?.first()?;
            String::from_utf8_lossy(leaf).contains(name).then_some(())
        });
    }
}

fn get(address: SocketAddr, ca: &str, path: &str) -> io::Result<HttpResponse> {
    HttpConnection::new(handshake(address, ca)?).request("GET", path, b"")
}

const CLIENTS: [&str; 5] = ["curl", "redis-cli", "openssl", "node", "python3"];

const NODE_CLIENT: &str = "const [port, file] = process.argv.slice(1);
const socket = require('node:tls').connect({host: '127.0.0.1', port, ca: require('node:fs').readFileSync(file)}, () => socket.end());";

/// `VERIFY_X509_STRICT` is the default since Python 3.13.
const PYTHON_CLIENT: &str = "import socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[2])
context.verify_flags |= ssl.VERIFY_X509_STRICT
context.wrap_socket(socket.create_connection(('127.0.0.1', int(sys.argv[1]))), server_hostname='localhost').close()";

/// Runs every client with `ca` and asserts that they all connect or all reject the certificate.
#[track_caller]
fn assert_clients(dir: &TestDir, node: &Node, ca: &str, should_connect: bool) {
    let file = dir.path("trusted.pem");
    fs::write(&file, ca).expect("write file");
    let file = path_str(&file);
    let api = node.api.to_string();
    let [port, redis, sentinel] =
        [node.api, node.redis, node.sentinel].map(|address| address.port().to_string());
    let url = format!("https://{api}/livez");
    let strict_flags = [
        "-x509_strict",
        "-verify_return_error",
        "-verify_ip",
        "127.0.0.1",
    ];
    let openssl = ["openssl", "s_client", "-connect", &api, "-CAfile", file];
    let redis_cli = [
        "redis-cli",
        "--tls",
        "--cacert",
        file,
        "-h",
        "127.0.0.1",
        "-p",
    ];
    let commands = [
        vec!["curl", "-fsS", "--noproxy", "*", "--cacert", file, &url],
        [&redis_cli[..], &[&redis, "QUIT"]].concat(),
        [&redis_cli[..], &[&sentinel, "PING"]].concat(),
        [&openssl[..], &strict_flags].concat(),
        vec!["node", "-e", NODE_CLIENT, &port, file],
        vec!["python3", "-c", PYTHON_CLIENT, &port, file],
    ];
    for command in commands {
        let output = Command::new(command[0])
            .args(&command[1..])
            .run_checked(should_connect);
        assert!(
            should_connect || output.contains("certificate"),
            "{command:?}: {output}"
        );
    }
}

#[test]
fn strict_clients_connect_throughout_ca_rotation() {
    if test_support::skip_unless_installed(&CLIENTS) {
        return;
    }
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.start();
    let old_ca = node.ca();
    assert_clients(&dir, &node, &old_ca, true);
    node.run(&["ca", "add"]);
    let new_ca = node.ca();
    node.wait_for_ca(&new_ca);
    assert_clients(&dir, &node, &old_ca, true);
    assert_clients(&dir, &node, &new_ca, true);
    node.run(&["ca", "activate"]);
    node.wait_for_reissued_certificate();
    assert_clients(&dir, &node, &old_ca, true);
    assert_clients(&dir, &node, &new_ca, true);
    node.run(&["ca", "retire", "--yes"]);
    node.wait_for_ca_removal(&old_ca);
    assert_clients(&dir, &node, &old_ca, false);
    assert_clients(&dir, &node, &new_ca, true);
}

#[test]
fn enabling_tls_creates_persistent_ca() {
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.set("CURFEW__NODE__TLS", "false");
    node.start();
    node.assert_fails(&["ca", "show"], "the cluster has no CA");
    node.assert_fails(&["ca", "add"], "the cluster has no CA");
    assert_eq!(HttpConnection::open(node.api).get("/ca.pem").status, 404);

    node.set("CURFEW__NODE__TLS", "true");
    let check = node.run(&["config", "check"]);
    assert!(check.contains("for 127.0.0.1, ::1, localhost"), "{check}");
    node.start();
    node.wait_for_stdout(&format!("api    https://{}", node.api));
    let ca = fs::read_to_string(node.data_dir.join("ca.pem")).expect("the file");
    assert!(node.get(&ca, "/ca.pem").expect("TLS").text == ca);
    let mut admin = HttpConnection::open(node.admin);
    assert_eq!(admin.get("/ca.pem").text, ca);
    let metrics = admin.get("/metrics").text;
    let days_left = |name: &str| {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name));
        let expires_at: u64 = value.expect(name).trim().parse().expect("a number");
        (expires_at - curfew_platform::clock::Clock::system().wall_ms() / 1_000 + 3_600) / 86_400
    };
    for listener in ["api", "redis"] {
        let name = "curfew_certificate_expiration_timestamp_seconds";
        assert_eq!(days_left(&format!("{name}{{listener=\"{listener}\"}}")), 90);
    }
    assert_eq!(days_left("curfew_ca_expiration_timestamp_seconds"), 3_650);
    node.run(&["session", "start", "ada"]);

    node.set("CURFEW__REDIS__ADVERTISE", "sessions.example:6379");
    node.start();
    assert_eq!(node.ca(), ca);
    wait_until("the certificate has the new name", || {
        let stream = handshake(node.redis, &ca).expect("the same CA");
        let leaf = String::from_utf8_lossy(stream.conn.peer_certificates()?.first()?);
        leaf.contains("sessions.example").then_some(())
    });
}

#[test]
fn colocated_verifier_trusts_ca_automatically() {
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.start();
    let listen = free_address();

    let mut command = node.command(&["verifier", "--listen", &listen.to_string()]);
    let formed_file = node.data_dir.join("formed.json");
    wait_until("the node has recorded its issuer", || {
        formed_file.exists().then_some(())
    });
    let _verifier = Process::spawn(&mut command);
    wait_until("the verifier is fresh", || {
        HttpConnection::open(listen).get("/readyz").status == 200
    });
    let session = node.run(&["session", "start", "ada", "--json"]);
    let session: Value = serde_json::from_str(&session).expect("JSON");
    let body = json!({"jwt": session["session_jwt"]});
    ApiClient::new(listen, "")
        .post("/verify", &body)
        .expect(200, "");
}

/// Serves the key as a JWKS until the test process exits, and returns the URL.
fn serve_jwks(key: &Ed25519KeyPair) -> String {
    let x = URL_SAFE_NO_PAD.encode(key.public_key());
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]});
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = io::BufRead::lines(io::BufReader::new(&stream)).map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{keys}");
        }
    });
    url
}

#[test]
fn provider_that_distrusts_the_ca_is_reported() {
    let dir = TestDir::new();
    let key = Ed25519KeyPair::generate().expect("a key");
    let mut node = Node::new(&dir, "1");
    let url = serve_jwks(&key);
    node.set("CURFEW__OUTBOUND__ALLOW_NETWORKS", "[\"127.0.0.1\"]");
    node.start();
    let ca = node.ca();
    node.wait_for_ca(&ca);
    let output = node.run(&[
        "providers",
        "add",
        "id",
        "--issuer",
        &url,
        "--keys-url",
        &url,
        "--client-id",
        "root",
    ]);
    assert!(output.contains("curfew ca show --pem"), "{output}");
    let is_reported = || {
        node.run(&["cluster", "status", "--json"])
            .contains("handshakes_failing")
    };
    drop(TcpStream::connect(node.api).expect("a connection"));
    assert!(!is_reported());
    let unrelated_ca = rcgen::generate_simple_self_signed([]).expect("a certificate");
    wait_until("the failed handshake is reported", || {
        node.get(&unrelated_ca.cert.pem(), "/livez")
            .expect_err("no TLS");
        is_reported().then_some(())
    });

    let events = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
    wait_until("a logout clears the finding", || {
        let now = jiff::Timestamp::now();
        let sub = now.to_string();
        let claims = json!({"iss": url, "aud": "root", "iat": now.as_second(), "sub": sub, "events": events});
        let signing_input = [json!({"alg": "EdDSA"}), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let form = format!(
            "logout_token={signing_input}.{}",
            URL_SAFE_NO_PAD.encode(key.sign(signing_input.as_bytes()))
        );
        let mut connection = HttpConnection::new(handshake(node.api, &ca).expect("TLS"));
        let response = connection.request("POST", "/v1/providers/id/logout", form.as_bytes());
        response.expect("a response").expect(200, "");
        !is_reported()
    });
}

#[test]
fn node_without_certificate_rejects_clients_with_clear_error() {
    let dir = TestDir::new();
    let [mut node, ..] = Node::new_cluster(&dir);
    node.spawn();
    node.wait_for_stdout("ca.pem");
    let unrelated_ca = rcgen::generate_simple_self_signed([]).expect("a certificate");
    let error = node
        .get(&unrelated_ca.cert.pem(), "/livez")
        .expect_err("no TLS");
    assert!(error.to_string().contains("InternalError"), "{error}");
    node.wait_for_log("the node has no certificate yet");
    let response = http::send_once(node.api, "GET", "/livez", &[], b"");
    assert!(response.status == 400 && response.text.contains("this port speaks https"));
    node.assert_fails(&["session", "start", "ada"], "no certificate yet");
}

#[test]
fn cached_certificate_is_served_during_startup() {
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.start();
    let ca = node.ca();
    node.kill();
    // Replace the store header with a FIFO, so that startup blocks.
    let header = node.data_dir.join("FORMAT");
    fs::remove_file(&header).expect("removed");
    Command::new("mkfifo").arg(&header).run_checked(true);
    node.spawn();
    wait_until("the node listens", || TcpStream::connect(node.api).ok());
    let [live, ready] = ["/livez", "/readyz"].map(|path| node.get(&ca, path).expect("TLS"));
    assert_eq!((live.status, ready.status), (200, 503));
}

/// Asserts that new connections to each node succeed with each CA before, during, and after `step`.
fn assert_available_during(nodes: &[SocketAddr], cas: &[&str], step: impl FnOnce()) {
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let stopped = AtomicBool::new(false);
    let rounds = AtomicU64::new(0);
    let round = || {
        for (address, ca) in nodes
            .iter()
            .flat_map(|address| cas.iter().map(move |ca| (address, ca)))
        {
            let response = get(*address, ca, "/livez").expect("every client connects");
            response.expect(200, "");
        }
        rounds.fetch_add(1, Ordering::SeqCst);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stopped.load(Ordering::SeqCst) {
                round();
                // Leave CPU time for the nodes.
                wait::sleep_thread(Duration::from_millis(5));
            }
            round();
        });
        let _stop = StopOnDrop(&stopped);
        wait_until("requests run", || rounds.load(Ordering::SeqCst) > 0);
        step();
    });
}

#[test]
fn old_ca_keeps_working_until_retired() {
    let dir = TestDir::new();
    let mut nodes = Node::new_cluster(&dir);
    nodes.iter_mut().for_each(Node::spawn);
    for node in &nodes {
        node.wait_for_stdout(READY_MARKER);
    }
    let old_ca = nodes[0].ca();
    nodes.iter().for_each(|node| node.wait_for_ca(&old_ca));
    let addresses = nodes.each_ref().map(|node| node.api);
    let [first, second, third] = &mut nodes;
    first.assert_fails(&["ca", "activate"], "The next step is `curfew ca add`");

    assert_available_during(&addresses, &[&old_ca], || {
        first.run(&["ca", "add"]);
        let new_ca = first.ca();
        [&*first, second, third]
            .iter()
            .for_each(|node| node.wait_for_ca(&new_ca));
    });
    let new_ca = second.ca();
    assert_ne!(new_ca, old_ca);
    second.assert_fails(&["ca", "add"], "The next step is `curfew ca activate`");
    second.assert_fails(&["ca", "retire", "--yes"], "has not been activated yet");

    third.kill();
    wait_until("two nodes have a leader", || {
        second
            .command(&["session", "start", "ada"])
            .run()
            .status
            .success()
    });
    assert_available_during(&addresses[..2], &[&old_ca, &new_ca], || {
        second.run(&["ca", "activate"]);
        first.wait_for_reissued_certificate();
        second.wait_for_reissued_certificate();
    });
    first.assert_fails(&["ca", "retire"], "add --yes");
    assert_available_during(&addresses[..2], &[&new_ca], || {
        first.run(&["ca", "retire", "--yes"]);
        first.wait_for_ca_removal(&old_ca);
        second.wait_for_ca_removal(&old_ca);
    });

    third.spawn();
    wait_until("the node listens", || TcpStream::connect(third.api).ok());
    assert_available_during(&addresses, &[&new_ca], || {
        third.wait_for_ca_removal(&old_ca)
    });
    wait_until("all nodes have the same state", || {
        let digests = [&*first, second, third].map(|node| {
            let status = node.run(&["cluster", "status", "--json"]);
            let status: Value = serde_json::from_str(&status).expect("JSON");
            status["node"]["digest"]["sha256"]
                .as_str()
                .expect("a digest")
                .to_owned()
        });
        digests
            .iter()
            .all(|digest| *digest == digests[0])
            .then_some(())
    });
    wait_until("the audit log has the steps", || {
        let log = second.run(&["audit", "list", "--json"]);
        let is_logged = |step| log.contains(&format!("/admin/v1/ca/{step}"));
        ["add", "retire"].into_iter().all(is_logged) && log.contains("Curfew CA")
    });
}

#[test]
fn ca_survives_secret_rotation() {
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.start();
    let old_ca = node.ca();
    node.run(&["ca", "add"]);
    node.set(
        "CURFEW_CLUSTER_SECRET",
        &format!("{NEW_SECRET} {OLD_SECRET}"),
    );
    node.start();
    node.run(&["secret", "rewrap"]);
    node.kill();
    fs::remove_file(node.data_dir.join("tls.key")).expect("the last certificate");
    node.set("CURFEW_CLUSTER_SECRET", NEW_SECRET);
    node.start();
    node.wait_for_reissued_certificate();
    node.run(&["ca", "activate"]);
    node.wait_for_reissued_certificate();
    node.get(&old_ca, "/livez").expect("the old file works");
}

#[test]
fn ca_reset_recovers_from_lost_secret() {
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.start();
    let old_ca = node.ca();
    node.set("CURFEW_CLUSTER_SECRET", NEW_SECRET);
    node.start();
    node.wait_for_log("run `curfew ca reset`");
    node.get(&old_ca, "/livez").expect("the last certificate");
    for _ in 0..2 {
        let list: Value =
            serde_json::from_str(&node.run(&["keys", "list", "--json"])).expect("JSON");
        let mut keys = list["keys"].as_array().expect("keys").iter();
        let signer = keys
            .find(|key| key["state"] == "signing")
            .expect("a signer");
        node.run(&[
            "keys",
            "withdraw",
            "--yes",
            "--",
            signer["kid"].as_str().expect("a kid"),
        ]);
    }
    node.run(&["ca", "reset", "--yes"]);
    node.wait_for_ca_removal(&old_ca);
    node.wait_for_ca(&node.ca());
}

/// Replaces a compromised secret and switches to the new root API key. Returns the command's
/// output.
fn replace_secret(dir: &TestDir, node: &mut Node, flags: &[&str]) -> String {
    let key = dir.path("root.key");
    let output = node.run(
        &[
            &[
                "secret",
                "replace",
                "--leaked",
                "--yes",
                "--out",
                path_str(&key),
            ],
            flags,
        ]
        .concat(),
    );
    node.set(
        "CURFEW_API_KEY",
        fs::read_to_string(key).expect("the key").trim(),
    );
    output
}

#[test]
fn compromise_recovery_replaces_ca_even_after_rewrap() {
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.start();
    let compromised_ca = node.ca();
    node.set(
        "CURFEW_CLUSTER_SECRET",
        &format!("{NEW_SECRET} {OLD_SECRET}"),
    );
    node.start();
    node.run(&["secret", "rewrap"]);
    let output = replace_secret(&dir, &mut node, &["--rewrapped"]);
    assert!(
        output.contains("1 CA,") && output.contains("1. replace every client's CA file"),
        "{output}"
    );
    node.wait_for_ca_removal(&compromised_ca);
    node.wait_for_ca(&node.ca());
}

#[test]
fn ca_created_under_new_secret_survives_compromise_recovery() {
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.start();
    let compromised_ca = node.ca();
    node.set(
        "CURFEW_CLUSTER_SECRET",
        &format!("{NEW_SECRET} {OLD_SECRET}"),
    );
    node.start();
    node.run(&["ca", "add"]);
    let new_ca = node.ca();
    node.wait_for_ca(&new_ca);
    assert_available_during(&[node.api], &[&new_ca], || {
        replace_secret(&dir, &mut node, &[]);
        node.wait_for_ca_removal(&compromised_ca);
    });
    assert_eq!(node.ca(), new_ca);
}

#[test]
fn restore_keeps_ca_only_if_it_can_be_decrypted() {
    let dir = TestDir::new();
    let mut node = Node::new(&dir, "data");
    node.start();
    let ca = node.ca();
    let backup = dir.path("backup");
    let passphrase = dir.path("passphrase");
    fs::write(&passphrase, "a passphrase of some length").expect("a file");
    let backup = path_str(&backup);
    let passphrase = path_str(&passphrase);
    node.run(&["backup", "--out", backup, "--passphrase-file", passphrase]);
    node.kill();
    let restore = ["restore", backup, "--passphrase-file", passphrase];

    let mut with_old_secret = Node::new(&dir, "same");
    with_old_secret.set(
        "CURFEW_CLUSTER_SECRET",
        &format!("{NEW_SECRET} {OLD_SECRET}"),
    );
    assert!(
        with_old_secret
            .run(&restore)
            .contains("the CA is that of the backup")
    );
    with_old_secret.set("CURFEW_CLUSTER_SECRET", NEW_SECRET);
    with_old_secret.start();
    with_old_secret.wait_for_ca(&ca);

    let mut without_old_secret = Node::new(&dir, "other");
    without_old_secret.set("CURFEW_CLUSTER_SECRET", NEW_SECRET);
    assert!(
        without_old_secret
            .run(&restore)
            .contains("do not decrypt the CA")
    );
    without_old_secret.start();
    without_old_secret.wait_for_ca_removal(&ca);
    without_old_secret.wait_for_ca(&without_old_secret.ca());
}
