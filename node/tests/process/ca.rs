//! Tests the cluster's CA with strict clients and across CA rotation, restart, secret rotation,
//! compromise, and restore.

use crate::node::{ApiClient, CommandExt as _, TestFolders, curfew, text};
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

const OLD: &str = "the-old-cluster-secret-of-these-tests";
const NEW: &str = "the-new-cluster-secret-of-these-tests";
const ROOT: &str = "the-root-api-key-of-these-tests-0123";
/// Text near the end of the startup banner.
const READY: &str = "root API key";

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
    fn new(home: &TestFolders, name: &str) -> Self {
        let [api, admin, peer, redis, sentinel] = [0; 5].map(|_| free_address());
        let data_dir = home.path(name);
        let settings = [
            ("CURFEW_CLUSTER_SECRET", OLD.to_owned()),
            ("CURFEW_ROOT_KEY", ROOT.to_owned()),
            ("CURFEW__NODE__TLS", "true".to_owned()),
            ("CURFEW__NODE__DATA_DIR", text(&data_dir).to_owned()),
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
    fn three(home: &TestFolders) -> [Self; 3] {
        let mut nodes = ["1", "2", "3"].map(|name| Self::new(home, name));
        let peers: Vec<_> = (1..)
            .zip(&nodes)
            .map(|(id, it)| format!("{{id={id},peer=\"{}\",api=\"{}\"}}", it.peer, it.api))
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

    fn printed(&self, text: &str) {
        self.process
            .as_ref()
            .expect("it runs")
            .wait_for_stdout(text);
    }

    fn logged(&self, text: &str) {
        self.process
            .as_ref()
            .expect("it runs")
            .wait_for_stderr(text);
    }

    /// Starts or restarts the node.
    fn start(&mut self) {
        self.spawn();
        self.printed(READY);
    }

    fn kill(&mut self) {
        self.process = None;
    }

    #[track_caller]
    fn run(&self, args: &[&str]) -> String {
        self.command(args).printed(true)
    }

    #[track_caller]
    fn refuses(&self, args: &[&str], words: &str) {
        let error = self.command(args).printed(false);
        assert!(error.contains(words), "{error}");
    }

    fn ca(&self) -> String {
        self.run(&["ca", "show", "--pem"])
    }

    /// Sends a GET request to the API listener, trusting only `ca`.
    fn get(&self, ca: &str, path: &str) -> io::Result<HttpResponse> {
        get(self.api, ca, path)
    }

    /// Waits until a client that trusts `ca` can connect and `ca.pem` contains it.
    fn shows(&self, ca: &str) {
        wait_until("the node shows a certificate of the CA", || {
            let kept = fs::read_to_string(self.data_dir.join("ca.pem")).ok()?;
            self.get(ca, "/livez").ok().filter(|_| kept == ca)
        });
    }

    /// Waits until a client that trusts `ca` rejects the node's certificate.
    fn drops(&self, ca: &str) {
        wait_until("the CA is out of the chain", || {
            let error = self.get(ca, "/livez").err()?;
            error.to_string().contains("UnknownIssuer").then_some(())
        });
    }

    /// Waits until the node presents a certificate issued by the current signing CA.
    fn follows_the_signer(&self) {
        let list: Value = serde_json::from_str(&self.run(&["ca", "show", "--json"])).expect("JSON");
        let name = list["cas"][0]["name"].as_str().expect("a name");
        wait_until("the signing CA has issued the certificate", || {
            let stream = handshake(self.api, list["cas"][0]["pem"].as_str()?).ok()?;
            let own = stream.conn.peer_certificates()?.first()?;
            String::from_utf8_lossy(own).contains(name).then_some(())
        });
    }
}

fn get(to: SocketAddr, ca: &str, path: &str) -> io::Result<HttpResponse> {
    HttpConnection::new(handshake(to, ca)?).request("GET", path, b"")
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
fn assert_clients(home: &TestFolders, node: &Node, ca: &str, connect: bool) {
    let file = home.path("trusted.pem");
    fs::write(&file, ca).expect("written");
    let (file, api) = (text(&file), node.api.to_string());
    let [port, redis, sentinel] =
        [node.api, node.redis, node.sentinel].map(|it| it.port().to_string());
    let url = format!("https://{api}/livez");
    let strict = [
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
        [&openssl[..], &strict].concat(),
        vec!["node", "-e", NODE_CLIENT, &port, file],
        vec!["python3", "-c", PYTHON_CLIENT, &port, file],
    ];
    for command in commands {
        let printed = Command::new(command[0])
            .args(&command[1..])
            .printed(connect);
        assert!(
            connect || printed.contains("certificate"),
            "{command:?}: {printed}"
        );
    }
}

#[test]
fn strict_clients_accept_every_chain() {
    if test_support::skip_unless_installed(&CLIENTS) {
        return;
    }
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.start();
    let old = node.ca();
    assert_clients(&home, &node, &old, true);
    node.run(&["ca", "add"]);
    let new = node.ca();
    node.shows(&new);
    assert_clients(&home, &node, &old, true);
    assert_clients(&home, &node, &new, true);
    node.run(&["ca", "activate"]);
    node.follows_the_signer();
    assert_clients(&home, &node, &old, true);
    assert_clients(&home, &node, &new, true);
    node.run(&["ca", "retire", "--yes"]);
    node.drops(&old);
    assert_clients(&home, &node, &old, false);
    assert_clients(&home, &node, &new, true);
}

#[test]
fn existing_cluster_gets_a_ca_and_keeps_it() {
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.set("CURFEW__NODE__TLS", "false");
    node.start();
    node.refuses(&["ca", "show"], "the cluster has no CA");
    node.refuses(&["ca", "add"], "the cluster has no CA");
    assert_eq!(HttpConnection::open(node.api).get("/ca.pem").status, 404);

    node.set("CURFEW__NODE__TLS", "true");
    let check = node.run(&["config", "check"]);
    assert!(check.contains("for 127.0.0.1, ::1, localhost"), "{check}");
    node.start();
    node.printed(&format!("api    https://{}", node.api));
    let ca = fs::read_to_string(node.data_dir.join("ca.pem")).expect("the file");
    assert!(node.get(&ca, "/ca.pem").expect("TLS").text == ca);
    let mut admin = HttpConnection::open(node.admin);
    assert_eq!(admin.get("/ca.pem").text, ca);
    let metrics = admin.get("/metrics").text;
    let days_left = |name: &str| {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name));
        let end: u64 = value.expect(name).trim().parse().expect("a number");
        (end - curfew_platform::clock::Clock::system().wall_ms() / 1_000 + 3_600) / 86_400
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
        let own = String::from_utf8_lossy(stream.conn.peer_certificates()?.first()?);
        own.contains("sessions.example").then_some(())
    });
}

#[test]
fn verifier_beside_the_node_needs_no_flag() {
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.start();
    let listen = free_address();

    let mut command = node.command(&["verifier", "--listen", &listen.to_string()]);
    let formed = node.data_dir.join("formed.json");
    wait_until("the node has noted its issuer", || {
        formed.exists().then_some(())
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
fn publish(key: &Ed25519KeyPair) -> String {
    let x = URL_SAFE_NO_PAD.encode(key.public_key());
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]});
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = io::BufRead::lines(io::BufReader::new(&stream)).map_while(Result::ok);
            head.take_while(|it| !it.is_empty()).for_each(drop);
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{keys}");
        }
    });
    url
}

#[test]
fn provider_that_distrusts_the_ca_is_reported() {
    let (home, key) = (
        TestFolders::new(),
        Ed25519KeyPair::generate().expect("a key"),
    );
    let (mut node, url) = (Node::new(&home, "1"), publish(&key));
    node.set("CURFEW__OUTBOUND__ALLOW_NETWORKS", "[\"127.0.0.1\"]");
    node.start();
    let ca = node.ca();
    node.shows(&ca);
    let added = node.run(&[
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
    assert!(added.contains("curfew ca show --pem"), "{added}");
    let is_reported = || {
        node.run(&["cluster", "status", "--json"])
            .contains("handshakes_failing")
    };
    drop(TcpStream::connect(node.api).expect("a connection"));
    assert!(!is_reported());
    let other = rcgen::generate_simple_self_signed([]).expect("a certificate");
    wait_until("the failed handshake is reported", || {
        node.get(&other.cert.pem(), "/livez").expect_err("no TLS");
        is_reported().then_some(())
    });

    let events = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
    wait_until("a logout has ended the finding", || {
        let now = jiff::Timestamp::now();
        let sub = now.to_string();
        let claims = json!({"iss": url, "aud": "root", "iat": now.as_second(), "sub": sub, "events": events});
        let signed = [json!({"alg": "EdDSA"}), claims]
            .map(|it| URL_SAFE_NO_PAD.encode(it.to_string()))
            .join(".");
        let form = format!(
            "logout_token={signed}.{}",
            URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()))
        );
        let mut connection = HttpConnection::new(handshake(node.api, &ca).expect("TLS"));
        let response = connection.request("POST", "/v1/providers/id/logout", form.as_bytes());
        response.expect("a response").expect(200, "");
        !is_reported()
    });
}

#[test]
fn node_without_a_certificate_refuses_and_says_why() {
    let home = TestFolders::new();
    let [mut alone, ..] = Node::three(&home);
    alone.spawn();
    alone.printed("ca.pem");
    let other = rcgen::generate_simple_self_signed([]).expect("a certificate");
    let error = alone.get(&other.cert.pem(), "/livez").expect_err("no TLS");
    assert!(error.to_string().contains("InternalError"), "{error}");
    alone.logged("the node has no certificate yet");
    let plain = http::send_once(alone.api, "GET", "/livez", &[], b"");
    assert!(plain.status == 400 && plain.text.contains("this port speaks https"));
    alone.refuses(&["session", "start", "ada"], "no certificate yet");
}

#[test]
fn last_certificate_is_shown_while_the_node_loads() {
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.start();
    let ca = node.ca();
    node.kill();
    // Replace the store header with a FIFO, so that startup blocks.
    let header = node.data_dir.join("FORMAT");
    fs::remove_file(&header).expect("removed");
    Command::new("mkfifo").arg(&header).printed(true);
    node.spawn();
    wait_until("the node listens", || TcpStream::connect(node.api).ok());
    let [live, ready] = ["/livez", "/readyz"].map(|path| node.get(&ca, path).expect("TLS"));
    assert_eq!((live.status, ready.status), (200, 503));
}

/// Asserts that new connections to each node succeed with each CA before, during, and after `step`.
fn under_requests(nodes: &[SocketAddr], cas: &[&str], step: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let (stopped, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    let round = || {
        for (to, ca) in nodes
            .iter()
            .flat_map(|to| cas.iter().map(move |ca| (to, ca)))
        {
            let response = get(*to, ca, "/livez").expect("every client connects");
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
        let _stop = Stop(&stopped);
        wait_until("requests run", || rounds.load(Ordering::SeqCst) > 0);
        step();
    });
}

#[test]
fn replacement_refuses_no_client_until_the_retirement() {
    let home = TestFolders::new();
    let mut nodes = Node::three(&home);
    nodes.iter_mut().for_each(Node::spawn);
    for node in &nodes {
        node.printed(READY);
    }
    let old = nodes[0].ca();
    nodes.iter().for_each(|node| node.shows(&old));
    let all = nodes.each_ref().map(|node| node.api);
    let [first, second, third] = &mut nodes;
    first.refuses(&["ca", "activate"], "The next step is `curfew ca add`");

    under_requests(&all, &[&old], || {
        first.run(&["ca", "add"]);
        let new = first.ca();
        [&*first, second, third]
            .iter()
            .for_each(|node| node.shows(&new));
    });
    let new = second.ca();
    assert_ne!(new, old);
    second.refuses(&["ca", "add"], "The next step is `curfew ca activate`");
    second.refuses(&["ca", "retire", "--yes"], "has not been activated yet");

    third.kill();
    wait_until("two nodes have a leader", || {
        second
            .command(&["session", "start", "ada"])
            .run()
            .status
            .success()
    });
    under_requests(&all[..2], &[&old, &new], || {
        second.run(&["ca", "activate"]);
        first.follows_the_signer();
        second.follows_the_signer();
    });
    first.refuses(&["ca", "retire"], "add --yes");
    under_requests(&all[..2], &[&new], || {
        first.run(&["ca", "retire", "--yes"]);
        first.drops(&old);
        second.drops(&old);
    });

    third.spawn();
    wait_until("the node listens", || TcpStream::connect(third.api).ok());
    under_requests(&all, &[&new], || third.drops(&old));
    wait_until("all nodes have the same state", || {
        let digests = [&*first, second, third].map(|node| {
            let status = node.run(&["cluster", "status", "--json"]);
            let status: Value = serde_json::from_str(&status).expect("JSON");
            status["node"]["digest"]["sha256"]
                .as_str()
                .expect("a digest")
                .to_owned()
        });
        digests.iter().all(|it| *it == digests[0]).then_some(())
    });
    wait_until("the audit log has the steps", || {
        let log = second.run(&["audit", "list", "--json"]);
        let has = |step| log.contains(&format!("/admin/v1/ca/{step}"));
        ["add", "retire"].into_iter().all(has) && log.contains("Curfew CA")
    });
}

#[test]
fn ca_survives_a_change_of_the_secret() {
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.start();
    let old = node.ca();
    node.run(&["ca", "add"]);
    node.set("CURFEW_CLUSTER_SECRET", &format!("{NEW} {OLD}"));
    node.start();
    node.run(&["secret", "rewrap"]);
    node.kill();
    fs::remove_file(node.data_dir.join("tls.key")).expect("the last certificate");
    node.set("CURFEW_CLUSTER_SECRET", NEW);
    node.start();
    node.follows_the_signer();
    node.run(&["ca", "activate"]);
    node.follows_the_signer();
    node.get(&old, "/livez").expect("the old file works");
}

#[test]
fn lost_secret_is_reported_and_a_reset_helps() {
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.start();
    let old = node.ca();
    node.set("CURFEW_CLUSTER_SECRET", NEW);
    node.start();
    node.logged("run `curfew ca reset`");
    node.get(&old, "/livez").expect("the last certificate");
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
    node.drops(&old);
    node.shows(&node.ca());
}

/// Replaces a compromised secret and switches to the new root API key. Returns the command's
/// output.
fn replace_secret(home: &TestFolders, node: &mut Node, flags: &[&str]) -> String {
    let key = home.path("root.key");
    let said = node.run(
        &[
            &[
                "secret",
                "replace",
                "--leaked",
                "--yes",
                "--out",
                text(&key),
            ],
            flags,
        ]
        .concat(),
    );
    node.set(
        "CURFEW_API_KEY",
        fs::read_to_string(key).expect("the key").trim(),
    );
    said
}

#[test]
fn theft_ends_the_ca_even_after_a_rewrap() {
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.start();
    let stolen = node.ca();
    node.set("CURFEW_CLUSTER_SECRET", &format!("{NEW} {OLD}"));
    node.start();
    node.run(&["secret", "rewrap"]);
    let said = replace_secret(&home, &mut node, &["--rewrapped"]);
    assert!(
        said.contains("1 CA,") && said.contains("1. replace every client's CA file"),
        "{said}"
    );
    node.drops(&stolen);
    node.shows(&node.ca());
}

#[test]
fn ca_of_the_new_secret_survives_a_theft() {
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.start();
    let stolen = node.ca();
    node.set("CURFEW_CLUSTER_SECRET", &format!("{NEW} {OLD}"));
    node.start();
    node.run(&["ca", "add"]);
    let new = node.ca();
    node.shows(&new);
    under_requests(&[node.api], &[&new], || {
        replace_secret(&home, &mut node, &[]);
        node.drops(&stolen);
    });
    assert_eq!(node.ca(), new);
}

#[test]
fn restore_keeps_the_ca_or_says_so() {
    let home = TestFolders::new();
    let mut node = Node::new(&home, "data");
    node.start();
    let (ca, backup, passphrase) = (node.ca(), home.path("backup"), home.path("passphrase"));
    fs::write(&passphrase, "a passphrase of some length").expect("a file");
    let (backup, passphrase) = (text(&backup), text(&passphrase));
    node.run(&["backup", "--out", backup, "--passphrase-file", passphrase]);
    node.kill();
    let restore = ["restore", backup, "--passphrase-file", passphrase];

    let mut same = Node::new(&home, "same");
    same.set("CURFEW_CLUSTER_SECRET", &format!("{NEW} {OLD}"));
    assert!(same.run(&restore).contains("the CA is that of the backup"));
    same.set("CURFEW_CLUSTER_SECRET", NEW);
    same.start();
    same.shows(&ca);

    let mut other = Node::new(&home, "other");
    other.set("CURFEW_CLUSTER_SECRET", NEW);
    assert!(other.run(&restore).contains("do not decrypt the CA"));
    other.start();
    other.drops(&ca);
    other.shows(&other.ca());
}
