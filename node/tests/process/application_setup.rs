//! Tests connecting an application with the environment variables that `curfew applications add`
//! prints.

mod apply;

use crate::node::{ApiClient, CommandExt as _, curfew};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use test_support::http::HttpConnection;
use test_support::redis::RedisClient;
use test_support::{Process, ServeProcess, free_address, wait_until};

/// Builds a command that runs in `dir` and listens on OS-assigned ports.
fn curfew_in_dir(dir: &Path) -> Command {
    let mut command = curfew();
    command
        .current_dir(dir)
        .env("CURFEW__API__LISTEN", "127.0.0.1:0")
        .env("CURFEW__ADMIN__LISTEN", "127.0.0.1:0")
        .env("CURFEW__PEER__LISTEN", "127.0.0.1:0")
        .env("CURFEW__STORE__BALLAST_BYTES", "0");
    command
}

/// Returns standard output and standard error.
fn run(command: &mut Command, line: &str) -> [String; 2] {
    let output = command.args(line.split(' ')).run();
    assert!(output.status.success(), "{line}: {output:?}");
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("valid UTF-8"))
}

fn parse_env(env_file: &str) -> BTreeMap<&str, &str> {
    let pairs = env_file.lines().map(|line| line.split_once('='));
    pairs.map(|pair| pair.expect("only variables")).collect()
}

struct RunningProcess {
    _process: Process,
    banner: String,
}

impl RunningProcess {
    fn start(command: &mut Command, line: &str, ready_marker: &str) -> Self {
        let process = Process::spawn(command.args(line.split(' ')));
        Self {
            banner: process.wait_for_stdout(ready_marker),
            _process: process,
        }
    }

    /// Returns a listener's address from the startup banner.
    fn listener(&self, name: &str) -> Option<&str> {
        let mut rows = self.banner.lines().map(str::split_whitespace);
        rows.find_map(|mut words| (words.next()? == name).then(|| words.next())?)
    }
}

#[test]
fn webhook_is_added_without_an_admin_url() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let admin = free_address().to_string();
    let curfew = || {
        let mut command = curfew_in_dir(dir.path());
        command.env("CURFEW__ADMIN__LISTEN", &admin);
        command.env("CURFEW__OUTBOUND__ALLOW_NETWORKS", "[\"127.0.0.0/8\"]");
        command
    };
    let _node = RunningProcess::start(&mut curfew(), "serve", "next: ");
    let url = format!("https://{}/curfew", free_address());
    run(&mut curfew(), &format!("webhooks add crm --url {url}"));
    let [output, _] = run(&mut curfew(), "webhooks list");
    assert!(output.contains(&url), "{output}");
}

#[test]
fn joining_node_inherits_and_persists_redis_setting() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let curfew = || curfew_in_dir(dir.path());
    let first = RunningProcess::start(&mut curfew(), "serve --redis", "next: ");
    assert!(
        first.banner.contains("applications add"),
        "{}",
        first.banner
    );
    let admin = first.listener("admin").expect("listener is enabled");
    let run_admin = |line: &str| run(curfew().env("CURFEW_ADMIN_URL", admin), line);
    let [invitation, _] = run_admin("cluster invite");
    // Sentinel binds to the Redis listener's IP address, so use one that no other test uses.
    let peer = free_address().to_string();
    let second_node = || {
        let mut command = curfew();
        command
            .env("CURFEW_INVITATION", &invitation)
            .env("CURFEW__PEER__LISTEN", &peer)
            .env("CURFEW__API__LISTEN", free_address().to_string())
            .env("CURFEW__REDIS__LISTEN", "127.0.0.2:0")
            .env("CURFEW__SENTINEL__ADVERTISE", "second.example:7407");
        command
    };
    // Local failures must leave the single-use invitation for the last attempt. The Sentinel port
    // matters only because of the inherited setting.
    let peer_port = peer
        .parse::<std::net::SocketAddr>()
        .expect("an address")
        .port();
    let sentinel = format!("127.0.0.3:{}", peer_port + 5);
    let occupied = std::net::TcpListener::bind(&sentinel).expect("a free port");
    for (variable, value, reason) in [
        ("CURFEW__ADMIN__LISTEN", sentinel.as_str(), "admin.listen"),
        ("CURFEW__REDIS__LISTEN", "127.0.0.3:0", "sentinel.listen"),
        (
            "CURFEW_CLUSTER_SECRET",
            "the-secret-of-another-cluster-0123456789abcdef",
            "does not belong",
        ),
    ] {
        let output = second_node()
            .env(variable, value)
            .args(["join", "--data-dir", variable])
            .output()
            .expect("the command runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && stderr.contains(reason),
            "{stderr}"
        );
    }
    drop(occupied);
    let start_second_node = |line: &str| {
        RunningProcess::start(
            &mut second_node(),
            &format!("{line} --data-dir second"),
            "is ready",
        )
    };
    let second = start_second_node("join");
    assert!(second.listener("sentinel").is_some(), "{}", second.banner);

    let [env_file, stderr] = run_admin("applications add shop");
    let shop = parse_env(&env_file);
    let sentinels = format!(
        "{},second.example:7407",
        first.listener("sentinel").expect("listener is enabled")
    );
    assert_eq!(shop["REDIS_SENTINELS"], sentinels);
    assert_eq!(shop["CURFEW_URL"].split(',').count(), 2, "{env_file}");
    assert!(
        stderr.contains("nodes 1, 2: a loopback") && stderr.contains("but has 2"),
        "{stderr}"
    );
    let (password, address) = shop["REDIS_URL"]
        .strip_prefix("redis://:")
        .and_then(|rest| rest.split_once('@'))
        .expect("a URL with a password");
    let mut redis = RedisClient::open(address.parse().expect("an address"));
    assert_eq!(redis.call(&["AUTH", password]), "+OK\r\n");
    let [output, _] = run_admin("applications show shop");
    assert!(
        output.ends_with(&env_file.replace(password, "YOUR_API_KEY")),
        "{output}"
    );

    drop(second);
    let [_, stderr] = run_admin("applications show shop");
    assert!(stderr.contains("node 2: not responding"), "{stderr}");
    assert!(start_second_node("serve").listener("sentinel").is_some());
    assert_eq!(
        start_second_node("serve --redis=false").listener("sentinel"),
        None
    );
    assert_eq!(start_second_node("serve").listener("sentinel"), None);
}

#[test]
fn verifier_and_cli_accept_generated_env_file() {
    let dir = tempfile::tempdir().expect("create temp directory");
    let mut command = curfew();
    command.env("CURFEW__CLUSTER__ISSUER", "https://id.example");
    let node = ServeProcess::start(&mut command, &dir.path().join("curfew-data"));
    let curfew = || curfew_in_dir(dir.path());
    let add = format!("applications add shop --admin-url http://{}", node.admin);
    let [env_file, _] = run(&mut curfew(), &add);
    std::fs::write(dir.path().join("shop.env"), &env_file).expect("write file");
    let start = format!(
        "session start ada --json --key-file shop.env --url http://{}",
        node.api
    );
    let [output, _] = run(&mut curfew(), &start);
    let session: serde_json::Value = serde_json::from_str(&output).expect("JSON");
    let jwt = session["session_jwt"].as_str().expect("a JWT");

    let address = free_address();
    let line = format!("verifier --listen {address}");
    let _verifier = RunningProcess::start(curfew().envs(parse_env(&env_file)), &line, "nodes");
    let mut connection = HttpConnection::open(address);
    wait_until("the verifier is ready", || {
        connection.get("/readyz").status == 200
    });
    // The verifier accepts the JWT only if it has the issuer and the audience.
    ApiClient::new(address, "")
        .post("/verify", &serde_json::json!({"jwt": jwt}))
        .expect(200, "");
}
