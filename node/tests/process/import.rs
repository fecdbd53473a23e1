//! Tests `curfew import` against real `redis-server` processes: standalone, Cluster, and Sentinel.

use crate::node::{CommandExt as _, curfew};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use test_support::redis::RedisClient;
use test_support::{Process, ServeProcess, free_address, wait_until};

#[test]
fn cluster_is_followed_through_migration_and_failover() {
    let Some(site) = Site::start() else { return };
    let [first, second, replica, added] = &site.cluster("");
    replica.ask(&format!("CLUSTER REPLICATE {}", second.ask("CLUSTER MYID")));
    for n in 0..60 {
        let stored = [first, second].map(|it| it.ask(&set(n)));
        assert!(stored.contains(&"OK".to_owned()), "{stored:?}");
    }

    // Migrate one session to a master that owns no slots yet, then import via a replica's address.
    let moving = first.ask("RANDOMKEY");
    let slot = first.ask(&format!("CLUSTER KEYSLOT {moving}"));
    let [from, to] = [first, added].map(|it| it.ask("CLUSTER MYID"));
    added.must(&format!("CLUSTER SETSLOT {slot} IMPORTING {from}"));
    first.must(&format!("CLUSTER SETSLOT {slot} MIGRATING {to}"));
    first.must(&format!(
        "MIGRATE 127.0.0.1 {} {moving} 0 120000",
        added.at.port()
    ));
    assert_eq!(site.import(&replica.url(), &[])["stored"], 60);

    // A second import, through a different node, detects a logout since the first.
    let key = second.ask("RANDOMKEY");
    second.ask(&format!("DEL {key}"));
    assert_eq!(site.import(&first.url(), &[])["removed"], 1);

    // While `--follow` is running, finish the slot migration and kill a master.
    let _import = site.follow(&second.url());
    site.log_out(second, &second.ask("RANDOMKEY"));
    for master in [added, first] {
        master.must(&format!("CLUSTER SETSLOT {slot} NODE {to}"));
    }
    wait_until("the replica has all", || replica.has_copy_of(second));
    second.ask("SHUTDOWN NOSAVE");
    replica.must("CLUSTER FAILOVER TAKEOVER");
    site.log_out(replica, &replica.ask("RANDOMKEY"));
    assert_eq!(site.sessions.ask("DBSIZE"), "57");

    added.ask("SHUTDOWN NOSAVE");
    site.fails(
        &first.url(),
        &[],
        &format!("slot {slot} has no reachable master"),
    );
}

#[test]
fn sentinels_are_followed_through_failover() {
    let Some(site) = Site::start() else { return };
    let master = site.redis("", &[]);
    let replica = site.redis(&format!("replicaof 127.0.0.1 {}", master.at.port()), &[]);
    master.fill(3);
    wait_until("the replica has all", || replica.has_copy_of(&master));
    let monitor = format!("sentinel monitor shop 127.0.0.1 {} 1", master.at.port());
    let sentinel = site.redis(&monitor, &["--sentinel"]);
    site.fails(&format!("{}/1", sentinel.url()), &[], "redis+sentinel://");
    let (_, _, said) = site.run(&replica.url(), &["--match", "none:*"]);
    assert!(said.contains("is a replica and may be missing"), "{said}");
    assert!(said.contains("no key in Redis matches"), "{said}");

    sentinel.must("ACL SETUSER watcher on >hush +@all");
    fs::write(site.dir.path().join("password"), "hush\n").expect("written");
    let url = format!("redis+sentinel://{},{}/shop", free_address(), sentinel.at);
    site.fails(&url, &["--sentinel-user", "watcher"], "WRONGPASS");
    let login = [
        "--sentinel-user",
        "watcher",
        "--sentinel-password-file",
        "password",
    ];
    assert_eq!(site.import(&url, &login)["stored"], 3);

    let _import = site.follow(&url);
    site.log_out(&master, &key(0));
    wait_until("the replica has all", || replica.has_copy_of(&master));
    wait_until("the failover begins", || {
        sentinel.ask("SENTINEL FAILOVER shop") == "OK"
    });
    wait_until("the replica is the master", || replica.ask(&set(3)) == "OK");
    site.log_out(&replica, &key(1));
    assert_eq!(site.sessions.ask("DBSIZE"), "2");

    let orphan = site.redis(
        &format!("replicaof 127.0.0.1 {}", free_address().port()),
        &[],
    );
    site.fails(&orphan.url(), &[], "has lost its master");
}

#[test]
fn second_run_sees_logouts_and_guards_masses() {
    let Some(site) = Site::start() else { return };
    let redis = site.redis("", &[]);
    redis.fill(110);
    assert_eq!(site.import(&redis.url(), &[])["stored"], 110);

    redis.ask(&format!("DEL {}", key(0)));
    site.sessions.ask(&format!("DEL {}", key(1)));
    let counts = site.import(&redis.url(), &[]);
    assert_eq!([&counts["removed"], &counts["ended_here"]], [1, 1]);

    // Each Redis database is a separate source.
    let counts = site.import(&format!("{}/1", redis.url()), &["--anew"]);
    assert_eq!([&counts["removed"], &counts["not_checked"]], [0, 108]);

    redis.must("FLUSHALL");
    site.fails(&redis.url(), &[], "108 of 108 sessions have disappeared");
    assert_eq!(
        site.import(&redis.url(), &["--vanished", "keep"])["removed"],
        0
    );
    assert_eq!(
        site.import(&redis.url(), &["--vanished", "end"])["removed"],
        108
    );
}

#[test]
fn logout_counts_after_a_change_and_expiry_does_not() {
    let Some(site) = Site::start() else { return };
    let redis = site.redis("", &[]);
    let login = |n, views| {
        let value = json!({"cookie": {}, "passport": {"user": "ann"}, "views": views});
        format!("SET {} {value}", key(n))
    };
    let is_here = |n| site.sessions.ask(&format!("EXISTS {}", key(n))) == "1";
    (0..4).for_each(|n| redis.must(&login(n, 0)));
    assert_eq!(site.import(&redis.url(), &[])["stored"], 4);

    (0..3).for_each(|n| site.sessions.must(&login(n, 1)));
    redis.ask(&format!("DEL {}", key(0)));
    redis.must(&format!("SET {} {}", key(1), json!({"cookie": {}})));
    site.sessions.ask(&format!("PEXPIRE {} 1", key(3)));
    wait_until("the copy expires", || !is_here(3));
    let counts = site.import(&redis.url(), &[]);
    assert_eq!([0, 1, 2, 3].map(is_here), [false, false, true, true]);
    let names = ["removed", "ended_here", "changed_here", "stored"];
    assert_eq!(names.map(|name| &counts[name]), [1; 4]);
}

#[test]
fn interrupted_import_prints_its_counts() {
    let Some(site) = Site::start() else { return };
    let redis = site.redis("", &[]);
    redis.fill(3);
    let import = site.follow(&redis.url());
    wait_until("the sessions arrive", || site.sessions.ask("DBSIZE") == "3");
    site.log_out(&redis, &key(0));

    import.signal(Signal::INT);
    assert_eq!(import.wait().code(), Some(1));
    let counts: Value = serde_json::from_str(&import.stdout()).expect("the counts");
    assert_eq!([&counts["stored"], &counts["removed"]], [3, 1]);
}

#[test]
fn second_interrupt_ends_an_import_that_waits() {
    let Some(site) = Site::start() else { return };
    let redis = site.redis("", &[]);
    redis.fill(1);
    let import = site.follow(&redis.url());
    wait_until("the session arrives", || site.sessions.ask("DBSIZE") == "1");
    redis.ask("SHUTDOWN NOSAVE");

    // Interrupt once the import is retrying, and again once it acknowledges the first signal.
    for note in ["trying again", "stop after this pass"] {
        import.wait_for_stderr(note);
        import.signal(Signal::INT);
    }
    assert_eq!(import.wait().code(), Some(130));
}

#[test]
fn missing_right_is_named() {
    let Some(site) = Site::start() else { return };
    let redis = site.redis("", &[]);
    redis.fill(1);
    redis.ask("HSET sess:hash a b");
    redis.must("ACL SETUSER reader on nopass ~*");
    let url = format!("redis://reader@{}", redis.at);
    for command in ["SCAN", "GET", "PTTL", "TYPE"] {
        redis.must(&format!(
            "ACL SETUSER reader +scan +get +pttl +type -{command}"
        ));
        site.fails(&url, &[], &format!("rejected {command}: NOPERM"));
    }
    assert_eq!(site.sessions.ask("DBSIZE"), "0");
    redis.must("ACL SETUSER reader +type");
    assert_eq!(site.import(&url, &[])["other_types"], json!({"hash": 1}));
    redis.must("ACL SETUSER reader +hlen +hgetall");
    redis.ask("RPUSH sess:list a");
    assert_eq!(site.import(&url, &[])["other_types"], json!({"list": 1}));
    assert_eq!(site.sessions.ask("HGET sess:hash a"), "b");
}

/// The certificate covers only the URL's host name, although the nodes announce IP addresses.
#[test]
fn cluster_with_tls_gets_the_client_certificate() {
    let Some(site) = Site::start() else { return };
    write_certificates(site.dir.path());
    let [first, second] = &site.cluster(
        "tls-cert-file own.pem\ntls-key-file own.key\ntls-ca-cert-file ca.pem\ntls-cluster yes",
    );
    for n in 0..10 {
        first.ask(&set(n));
        second.ask(&set(n));
    }
    let port = first.ask("CONFIG GET tls-port").replace("tls-port ", "");
    let url = format!("rediss://localhost:{port}");
    let flags = [
        "--redis-ca-file",
        "ca.pem",
        "--redis-certificate-file",
        "own.pem",
        "--redis-private-key-file",
        "own.key",
    ];
    site.fails(&url, &flags[..2], "--redis-certificate-file");
    site.fails(
        &format!("rediss://127.0.0.1:{port}"),
        &flags,
        "not valid for name",
    );
    assert_eq!(site.import(&url, &flags)["stored"], 10);
}

#[test]
fn earlier_release_gets_no_new_members() {
    let Some(mut site) = Site::start() else {
        return;
    };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    site.node.admin = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(answer_as_earlier_release)
    });
    let redis = site.redis("", &[]);
    redis.fill(1);
    let (is_done, counts, said) = site.run(&redis.url(), &["--anew"]);
    assert!(is_done && said.contains("earlier release"), "{said}");
    assert_eq!(counts["stored"], 1);
}

/// A node with the application `shop`, and a working directory for all processes.
struct Site {
    node: ServeProcess,
    /// The node's Redis-compatible endpoint.
    sessions: Server,
    dir: tempfile::TempDir,
}

struct Server {
    at: SocketAddr,
    password: Option<String>,
    _process: Option<Process>,
}

impl Site {
    fn start() -> Option<Self> {
        if test_support::skip_unless_installed(&["redis-server"]) {
            return None;
        }
        let (dir, at) = (tempfile::tempdir().expect("a directory"), free_address());
        let mut command = curfew();
        command.env("CURFEW__REDIS__LISTEN", at.to_string());
        let node = ServeProcess::start(&mut command, &dir.path().join("curfew-data"));
        let sessions = Server {
            at,
            password: None,
            _process: None,
        };
        let mut site = Self {
            node,
            sessions,
            dir,
        };
        let added = site
            .curfew(&["applications", "add", "shop", "--out", "shop.key"])
            .run();
        let key = fs::read_to_string(site.dir.path().join("shop.key"));
        site.sessions.password = Some(
            key.unwrap_or_else(|_| panic!("{added:?}"))
                .trim()
                .to_owned(),
        );
        Some(site)
    }

    fn redis(&self, settings: &str, flags: &[&str]) -> Server {
        let at = free_address();
        let port = at.port();
        let file = self.dir.path().join(format!("{port}.conf"));
        let common = format!(
            "bind 127.0.0.1\nport {port}\ndbfilename {port}.rdb\nsave \"\"\nrepl-diskless-sync-delay 0"
        );
        fs::write(&file, format!("{common}\n{settings}\n")).expect("written");
        let process = Process::spawn(
            Command::new("redis-server")
                .arg(file)
                .args(flags)
                .current_dir(&self.dir),
        );
        wait_until("the Redis listens", || TcpStream::connect(at).is_ok());
        Server {
            at,
            password: None,
            _process: Some(process),
        }
    }

    /// Starts a Redis Cluster whose first two nodes own all the slots.
    fn cluster<const N: usize>(&self, tls: &str) -> [Server; N] {
        let mut meet = String::new();
        let nodes: [_; N] = std::array::from_fn(|n| {
            let bus = free_address().port();
            let tls_port = if tls.is_empty() {
                0
            } else {
                free_address().port()
            };
            let node = self.redis(
                &format!(
                    "cluster-enabled yes\ncluster-port {bus}\ncluster-config-file {bus}.nodes\n\
                     cluster-allow-replica-migration no\ntls-port {tls_port}\n{tls}"
                ),
                &[],
            );
            node.must(&format!("CLUSTER SET-CONFIG-EPOCH {}", n + 1));
            if n < 2 {
                node.must(&format!(
                    "CLUSTER ADDSLOTSRANGE {} {}",
                    n * 8192,
                    n * 8192 + 8191
                ));
            }
            meet.lines().for_each(|other| node.must(other));
            meet += &format!("CLUSTER MEET 127.0.0.1 {} {bus}\n", node.at.port());
            node
        });
        wait_until("the nodes know each other", || {
            nodes.iter().all(|node| {
                node.ask("CLUSTER INFO").contains("cluster_state:ok")
                    && node.ask("CLUSTER NODES").matches("master").count() == N
            })
        });
        nodes
    }

    fn curfew(&self, args: &[&str]) -> Command {
        let mut command = curfew();
        command
            .args(args)
            .args(["--admin-url", &format!("http://{}", self.node.admin)])
            .current_dir(&self.dir);
        command
    }

    fn command(&self, url: &str, flags: &[&str]) -> Command {
        let mut command = self.curfew(&["import", url, "--application", "shop", "--json"]);
        if !flags.contains(&"--match") {
            command.args(["--match", "sess:*"]);
        }
        command.args(flags);
        command
    }

    /// Runs an import and returns whether it succeeded, its counts, and its stderr.
    fn run(&self, url: &str, flags: &[&str]) -> (bool, Value, String) {
        let output = self.command(url, flags).run();
        let counts = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (
            output.status.success(),
            counts,
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    }

    #[track_caller]
    fn import(&self, url: &str, flags: &[&str]) -> Value {
        let (is_done, counts, said) = self.run(url, flags);
        assert!(is_done, "{said}");
        counts
    }

    #[track_caller]
    fn fails(&self, url: &str, flags: &[&str], with: &str) {
        let (is_done, _, said) = self.run(url, flags);
        assert!(!is_done && said.contains(with), "{said}");
    }

    fn follow(&self, url: &str) -> Process {
        Process::spawn(&mut self.command(url, &["--follow"]))
    }

    /// Deletes a key in Redis and waits until Curfew ends its session.
    #[track_caller]
    fn log_out(&self, redis: &Server, key: &str) {
        assert_eq!(redis.ask(&format!("DEL {key}")), "1");
        wait_until("the session ends", || {
            self.sessions.ask(&format!("EXISTS {key}")) == "0"
        });
    }
}

impl Server {
    fn url(&self) -> String {
        format!("redis://{}", self.at)
    }

    /// Returns the reply as text, or an empty string if the server closes the connection.
    fn ask(&self, command: &str) -> String {
        let words: Vec<_> = command.split(' ').collect();
        match &self.password {
            Some(key) => RedisClient::log_in(self.at, key)
                .ask_until_applied(&words)
                .text(),
            None => RedisClient::open(self.at)
                .ask(&words)
                .map(|reply| reply.text())
                .unwrap_or_default(),
        }
    }

    #[track_caller]
    fn must(&self, command: &str) {
        assert_eq!(self.ask(command), "OK", "{command}");
    }

    fn fill(&self, sessions: usize) {
        (0..sessions).for_each(|n| self.must(&set(n)));
    }

    fn has_copy_of(&self, master: &Self) -> bool {
        self.ask("INFO replication")
            .contains("master_link_status:up")
            && self.ask("DBSIZE") == master.ask("DBSIZE")
    }
}

fn key(n: usize) -> String {
    format!("sess:0123456789-0123456789-{n}")
}

fn set(n: usize) -> String {
    let value = json!({"cookie": {"path": "/"}, "passport": {"user": format!("user-{n}")}});
    format!("SET {} {value} EX 3600", key(n))
}

/// Writes `ca.pem`, and one certificate for servers and clients.
fn write_certificates(dir: &Path) {
    let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(rcgen::DnType::CommonName, "CA");
    let ca_pem = ca.self_signed(&ca_key).expect("signed").pem();
    let own = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let own = own
        .signed_by(&key, &Issuer::new(ca, ca_key))
        .expect("signed");
    for (name, pem) in [
        ("ca.pem", ca_pem),
        ("own.pem", own.pem()),
        ("own.key", key.serialize_pem()),
    ] {
        fs::write(dir.join(name), pem).expect("written");
    }
}

/// Mimics an older release, which has only the import route and rejects newer fields.
fn answer_as_earlier_release(mut stream: TcpStream) {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head = lines.take_while(|line| !line.is_empty());
    let length = head.filter_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.last().unwrap_or(0)];
    reader.read_exact(&mut body).expect("the whole body");
    let request: Value = serde_json::from_slice(&body).unwrap_or_default();
    let is_known = ["source", "database", "anew"]
        .iter()
        .all(|it| request.get(it).is_none());
    let (status, answer) = match request["sessions"].as_array() {
        Some(sessions) if is_known => (
            200,
            json!({"sessions": vec!["stored"; sessions.len()], "removed": 0, "position": "7f3ac210.1"}),
        ),
        Some(_) => (400, json!({"status": 400, "detail": "unknown field"})),
        None => (404, json!({"status": 404, "detail": "no such route"})),
    };
    write!(
        stream,
        "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{answer}"
    )
    .expect("sent");
}
