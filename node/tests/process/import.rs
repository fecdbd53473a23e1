//! Tests `curfew import` against real `redis-server` processes: standalone, Cluster, and Sentinel.

use crate::node::{CommandExt as _, curfew};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use test_support::redis::RedisClient;
use test_support::{Process, ServeProcess, free_address, wait_until};

#[test]
fn import_follows_redis_cluster_through_migration_and_failover() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    let [first, second, replica, new_master] = &fixture.start_redis_cluster("");
    replica.call(&format!(
        "CLUSTER REPLICATE {}",
        second.call("CLUSTER MYID")
    ));
    for n in 0..60 {
        let replies = [first, second].map(|server| server.call(&set_command(n)));
        assert!(replies.contains(&"OK".to_owned()), "{replies:?}");
    }

    // Migrate one session to a master that owns no slots yet, then import via a replica's address.
    let migrating_key = first.call("RANDOMKEY");
    let slot = first.call(&format!("CLUSTER KEYSLOT {migrating_key}"));
    let [from, to] = [first, new_master].map(|server| server.call("CLUSTER MYID"));
    new_master.call_ok(&format!("CLUSTER SETSLOT {slot} IMPORTING {from}"));
    first.call_ok(&format!("CLUSTER SETSLOT {slot} MIGRATING {to}"));
    first.call_ok(&format!(
        "MIGRATE 127.0.0.1 {} {migrating_key} 0 120000",
        new_master.address.port()
    ));
    assert_eq!(fixture.import(&replica.url(), &[])["stored"], 60);

    // A second import, through a different node, detects a logout since the first.
    let key = second.call("RANDOMKEY");
    second.call(&format!("DEL {key}"));
    assert_eq!(fixture.import(&first.url(), &[])["removed"], 1);

    // While `--follow` is running, finish the slot migration and kill a master.
    let _import = fixture.follow(&second.url());
    fixture.log_out(second, &second.call("RANDOMKEY"));
    for master in [new_master, first] {
        master.call_ok(&format!("CLUSTER SETSLOT {slot} NODE {to}"));
    }
    wait_until("the replica is in sync", || replica.is_in_sync(second));
    second.call("SHUTDOWN NOSAVE");
    replica.call_ok("CLUSTER FAILOVER TAKEOVER");
    fixture.log_out(replica, &replica.call("RANDOMKEY"));
    assert_eq!(fixture.endpoint.call("DBSIZE"), "57");

    new_master.call("SHUTDOWN NOSAVE");
    fixture.assert_import_fails(
        &first.url(),
        &[],
        &format!("slot {slot} has no reachable master"),
    );
}

#[test]
fn import_follows_sentinel_failover() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    let master = fixture.start_redis("", &[]);
    let replica = fixture.start_redis(
        &format!("replicaof 127.0.0.1 {}", master.address.port()),
        &[],
    );
    master.add_sessions(3);
    wait_until("the replica is in sync", || replica.is_in_sync(&master));
    let monitor = format!(
        "sentinel monitor shop 127.0.0.1 {} 1",
        master.address.port()
    );
    let sentinel = fixture.start_redis(&monitor, &["--sentinel"]);
    fixture.assert_import_fails(&format!("{}/1", sentinel.url()), &[], "redis+sentinel://");
    let (_, _, stderr) = fixture.run(&replica.url(), &["--match", "none:*"]);
    assert!(
        stderr.contains("is a replica and may be missing"),
        "{stderr}"
    );
    assert!(stderr.contains("no key in Redis matches"), "{stderr}");

    sentinel.call_ok("ACL SETUSER watcher on >hush +@all");
    fs::write(fixture.dir.path().join("password"), "hush\n").expect("write file");
    let url = format!(
        "redis+sentinel://{},{}/shop",
        free_address(),
        sentinel.address
    );
    fixture.assert_import_fails(&url, &["--sentinel-user", "watcher"], "WRONGPASS");
    let login = [
        "--sentinel-user",
        "watcher",
        "--sentinel-password-file",
        "password",
    ];
    assert_eq!(fixture.import(&url, &login)["stored"], 3);

    let _import = fixture.follow(&url);
    fixture.log_out(&master, &key(0));
    wait_until("the replica is in sync", || replica.is_in_sync(&master));
    wait_until("the failover begins", || {
        sentinel.call("SENTINEL FAILOVER shop") == "OK"
    });
    wait_until("the replica is the master", || {
        replica.call(&set_command(3)) == "OK"
    });
    fixture.log_out(&replica, &key(1));
    assert_eq!(fixture.endpoint.call("DBSIZE"), "2");

    let orphan = fixture.start_redis(
        &format!("replicaof 127.0.0.1 {}", free_address().port()),
        &[],
    );
    fixture.assert_import_fails(&orphan.url(), &[], "has lost its master");
}

#[test]
fn reimport_applies_logouts_but_guards_against_mass_deletion() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    let redis = fixture.start_redis("", &[]);
    redis.add_sessions(110);
    assert_eq!(fixture.import(&redis.url(), &[])["stored"], 110);

    redis.call(&format!("DEL {}", key(0)));
    fixture.endpoint.call(&format!("DEL {}", key(1)));
    let counts = fixture.import(&redis.url(), &[]);
    assert_eq!([&counts["removed"], &counts["ended_here"]], [1, 1]);

    // Each Redis database is a separate source.
    let counts = fixture.import(&format!("{}/1", redis.url()), &["--anew"]);
    assert_eq!([&counts["removed"], &counts["not_checked"]], [0, 108]);

    redis.call_ok("FLUSHALL");
    fixture.assert_import_fails(&redis.url(), &[], "108 of 108 sessions have disappeared");
    assert_eq!(
        fixture.import(&redis.url(), &["--vanished", "keep"])["removed"],
        0
    );
    assert_eq!(
        fixture.import(&redis.url(), &["--vanished", "end"])["removed"],
        108
    );
}

#[test]
fn reimport_logs_out_modified_sessions_and_restores_expired_ones() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    let redis = fixture.start_redis("", &[]);
    let login = |n, views| {
        let value = json!({"cookie": {}, "passport": {"user": "ann"}, "views": views});
        format!("SET {} {value}", key(n))
    };
    let exists_in_curfew = |n| fixture.endpoint.call(&format!("EXISTS {}", key(n))) == "1";
    (0..4).for_each(|n| redis.call_ok(&login(n, 0)));
    assert_eq!(fixture.import(&redis.url(), &[])["stored"], 4);

    (0..3).for_each(|n| fixture.endpoint.call_ok(&login(n, 1)));
    redis.call(&format!("DEL {}", key(0)));
    redis.call_ok(&format!("SET {} {}", key(1), json!({"cookie": {}})));
    fixture.endpoint.call(&format!("PEXPIRE {} 1", key(3)));
    wait_until("the copy expires", || !exists_in_curfew(3));
    let counts = fixture.import(&redis.url(), &[]);
    assert_eq!(
        [0, 1, 2, 3].map(exists_in_curfew),
        [false, false, true, true]
    );
    let names = ["removed", "ended_here", "changed_here", "stored"];
    assert_eq!(names.map(|name| &counts[name]), [1; 4]);
}

#[test]
fn interrupted_import_prints_its_counts() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    let redis = fixture.start_redis("", &[]);
    redis.add_sessions(3);
    let import = fixture.follow(&redis.url());
    wait_until("the sessions arrive", || {
        fixture.endpoint.call("DBSIZE") == "3"
    });
    fixture.log_out(&redis, &key(0));

    import.signal(Signal::INT);
    assert_eq!(import.wait().code(), Some(1));
    let counts: Value = serde_json::from_str(&import.stdout()).expect("the counts");
    assert_eq!([&counts["stored"], &counts["removed"]], [3, 1]);
}

#[test]
fn second_interrupt_aborts_blocked_import() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    let redis = fixture.start_redis("", &[]);
    redis.add_sessions(1);
    let import = fixture.follow(&redis.url());
    wait_until("the session arrives", || {
        fixture.endpoint.call("DBSIZE") == "1"
    });
    redis.call("SHUTDOWN NOSAVE");

    // Interrupt once the import is retrying, and again once it acknowledges the first signal.
    for message in ["trying again", "stop after this pass"] {
        import.wait_for_stderr(message);
        import.signal(Signal::INT);
    }
    assert_eq!(import.wait().code(), Some(130));
}

#[test]
fn missing_acl_permission_is_reported() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    let redis = fixture.start_redis("", &[]);
    redis.add_sessions(1);
    redis.call("HSET sess:hash a b");
    redis.call_ok("ACL SETUSER reader on nopass ~*");
    let url = format!("redis://reader@{}", redis.address);
    for command in ["SCAN", "GET", "PTTL", "TYPE"] {
        redis.call_ok(&format!(
            "ACL SETUSER reader +scan +get +pttl +type -{command}"
        ));
        fixture.assert_import_fails(&url, &[], &format!("rejected {command}: NOPERM"));
    }
    assert_eq!(fixture.endpoint.call("DBSIZE"), "0");
    redis.call_ok("ACL SETUSER reader +type");
    assert_eq!(fixture.import(&url, &[])["other_types"], json!({"hash": 1}));
    redis.call_ok("ACL SETUSER reader +hlen +hgetall");
    redis.call("RPUSH sess:list a");
    assert_eq!(fixture.import(&url, &[])["other_types"], json!({"list": 1}));
    assert_eq!(fixture.endpoint.call("HGET sess:hash a"), "b");
}

/// The certificate covers only the URL's host name, although the nodes announce IP addresses.
#[test]
fn imports_from_cluster_with_mutual_tls() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    write_certificates(fixture.dir.path());
    let [first, second] = &fixture.start_redis_cluster(
        "tls-cert-file own.pem\ntls-key-file own.key\ntls-ca-cert-file ca.pem\ntls-cluster yes",
    );
    for n in 0..10 {
        first.call(&set_command(n));
        second.call(&set_command(n));
    }
    let port = first.call("CONFIG GET tls-port").replace("tls-port ", "");
    let url = format!("rediss://localhost:{port}");
    let flags = [
        "--redis-ca-file",
        "ca.pem",
        "--redis-certificate-file",
        "own.pem",
        "--redis-private-key-file",
        "own.key",
    ];
    fixture.assert_import_fails(&url, &flags[..2], "--redis-certificate-file");
    fixture.assert_import_fails(
        &format!("rediss://127.0.0.1:{port}"),
        &flags,
        "not valid for name",
    );
    assert_eq!(fixture.import(&url, &flags)["stored"], 10);
}

#[test]
fn oversized_values_are_skipped_and_binary_values_are_kept() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    let redis = fixture.start_redis("", &[]);
    redis.add_sessions(1);
    redis.call("SETRANGE sess:long 2000000 x");
    redis.call("EVAL for\tn=1,10000\tdo\tredis.call('HSET','sess:wide',n,n)\tend 0");
    redis.call(
        "EVAL redis.call('SET','sess:0123456789-0123456789-\\255','\\255\\r\\n\\0','EX',3600) 0",
    );
    assert_eq!(redis.call("DBSIZE"), "4");
    let (_, counts, stderr) = fixture.run(&redis.url(), &[]);
    assert_eq!(
        [&counts["stored"], &counts["too_long"]],
        [2, 2],
        "{counts} {stderr}"
    );
}

#[test]
fn password_never_appears_in_errors() {
    let Some(fixture) = Fixture::start() else {
        return;
    };
    for (settings, expected) in [
        ("requirepass other", "rejected AUTH: WRONGPASS"),
        // Redis echoes the arguments of an unknown command.
        ("rename-command AUTH \"\"", "unknown command 'AUTH'"),
    ] {
        let redis = fixture.start_redis(settings, &[]);
        let (succeeded, _, stderr) = fixture.run(&format!("redis://:hush@{}", redis.address), &[]);
        assert!(
            !succeeded && stderr.contains(expected) && !stderr.contains("hush"),
            "{stderr}"
        );
    }
}

/// A node with the application `shop`, and a working directory for all processes.
struct Fixture {
    node: ServeProcess,
    /// The node's Redis-compatible endpoint.
    endpoint: RedisServer,
    dir: tempfile::TempDir,
}

struct RedisServer {
    address: SocketAddr,
    password: Option<String>,
    _process: Option<Process>,
}

impl Fixture {
    fn start() -> Option<Self> {
        if test_support::skip_unless_installed(&["redis-server"]) {
            return None;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let address = free_address();
        let mut command = curfew();
        command.env("CURFEW__REDIS__LISTEN", address.to_string());
        let node = ServeProcess::start(&mut command, &dir.path().join("curfew-data"));
        let endpoint = RedisServer {
            address,
            password: None,
            _process: None,
        };
        let mut fixture = Self {
            node,
            endpoint,
            dir,
        };
        let output = fixture
            .curfew(&["applications", "add", "shop", "--out", "shop.key"])
            .run();
        let key = fs::read_to_string(fixture.dir.path().join("shop.key"));
        fixture.endpoint.password = Some(
            key.unwrap_or_else(|_| panic!("{output:?}"))
                .trim()
                .to_owned(),
        );
        Some(fixture)
    }

    fn start_redis(&self, settings: &str, flags: &[&str]) -> RedisServer {
        let address = free_address();
        let port = address.port();
        let file = self.dir.path().join(format!("{port}.conf"));
        let common = format!(
            "bind 127.0.0.1\nport {port}\ndbfilename {port}.rdb\nsave \"\"\nrepl-diskless-sync-delay 0"
        );
        fs::write(&file, format!("{common}\n{settings}\n")).expect("write file");
        let process = Process::spawn(
            Command::new("redis-server")
                .arg(file)
                .args(flags)
                .current_dir(&self.dir),
        );
        wait_until("Redis is listening", || TcpStream::connect(address).is_ok());
        RedisServer {
            address,
            password: None,
            _process: Some(process),
        }
    }

    /// Starts a Redis Cluster whose first two nodes own all the slots.
    fn start_redis_cluster<const N: usize>(&self, tls: &str) -> [RedisServer; N] {
        let mut meet_commands = String::new();
        let nodes: [_; N] = std::array::from_fn(|n| {
            let bus_port = free_address().port();
            let tls_port = if tls.is_empty() {
                0
            } else {
                free_address().port()
            };
            let node = self.start_redis(
                &format!(
                    "cluster-enabled yes\ncluster-port {bus_port}\ncluster-config-file {bus_port}.nodes\n\
                     cluster-allow-replica-migration no\ntls-port {tls_port}\n{tls}"
                ),
                &[],
            );
            node.call_ok(&format!("CLUSTER SET-CONFIG-EPOCH {}", n + 1));
            if n < 2 {
                node.call_ok(&format!(
                    "CLUSTER ADDSLOTSRANGE {} {}",
                    n * 8192,
                    n * 8192 + 8191
                ));
            }
            meet_commands
                .lines()
                .for_each(|command| node.call_ok(command));
            meet_commands += &format!(
                "CLUSTER MEET 127.0.0.1 {} {bus_port}\n",
                node.address.port()
            );
            node
        });
        wait_until("the nodes know each other", || {
            nodes.iter().all(|node| {
                node.call("CLUSTER INFO").contains("cluster_state:ok")
                    && node.call("CLUSTER NODES").matches("master").count() == N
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

    fn import_command(&self, url: &str, flags: &[&str]) -> Command {
        let mut command = self.curfew(&["import", url, "--application", "shop", "--json"]);
        if !flags.contains(&"--match") {
            command.args(["--match", "sess:*"]);
        }
        command.args(flags);
        command
    }

    /// Runs an import and returns whether it succeeded, its counts, and its stderr.
    fn run(&self, url: &str, flags: &[&str]) -> (bool, Value, String) {
        let output = self.import_command(url, flags).run();
        let counts = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (
            output.status.success(),
            counts,
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    }

    #[track_caller]
    fn import(&self, url: &str, flags: &[&str]) -> Value {
        let (succeeded, counts, stderr) = self.run(url, flags);
        assert!(succeeded, "{stderr}");
        counts
    }

    #[track_caller]
    fn assert_import_fails(&self, url: &str, flags: &[&str], expected: &str) {
        let (succeeded, _, stderr) = self.run(url, flags);
        assert!(!succeeded && stderr.contains(expected), "{stderr}");
    }

    fn follow(&self, url: &str) -> Process {
        Process::spawn(&mut self.import_command(url, &["--follow"]))
    }

    /// Deletes a key in Redis and waits until Curfew ends its session.
    #[track_caller]
    fn log_out(&self, redis: &RedisServer, key: &str) {
        assert_eq!(redis.call(&format!("DEL {key}")), "1");
        wait_until("the session ends", || {
            self.endpoint.call(&format!("EXISTS {key}")) == "0"
        });
    }
}

impl RedisServer {
    fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    /// Returns the reply as text, or an empty string if the server closes the connection.
    fn call(&self, command: &str) -> String {
        let words: Vec<_> = command.split(' ').collect();
        match &self.password {
            Some(key) => RedisClient::log_in(self.address, key)
                .request_with_retry(&words)
                .text(),
            None => RedisClient::open(self.address)
                .request(&words)
                .map(|reply| reply.text())
                .unwrap_or_default(),
        }
    }

    #[track_caller]
    fn call_ok(&self, command: &str) {
        assert_eq!(self.call(command), "OK", "{command}");
    }

    fn add_sessions(&self, count: usize) {
        (0..count).for_each(|n| self.call_ok(&set_command(n)));
    }

    fn is_in_sync(&self, master: &Self) -> bool {
        self.call("INFO replication")
            .contains("master_link_status:up")
            && self.call("DBSIZE") == master.call("DBSIZE")
    }
}

fn key(n: usize) -> String {
    format!("sess:0123456789-0123456789-{n}")
}

fn set_command(n: usize) -> String {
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
    let params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let leaf = params
        .signed_by(&key, &Issuer::new(ca, ca_key))
        .expect("signed");
    for (name, pem) in [
        ("ca.pem", ca_pem),
        ("own.pem", leaf.pem()),
        ("own.key", key.serialize_pem()),
    ] {
        fs::write(dir.join(name), pem).expect("write file");
    }
}
