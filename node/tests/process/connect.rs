//! An application is connected with the lines that `curfew applications add` prints.

use crate::node::{KeptConnection, PATIENCE, ServeProcess};
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use test_support::free_address;

/// A command with the ports that the system chooses for Redis clients.
fn curfew(folder: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_curfew"));
    command
        .current_dir(folder)
        .env("CURFEW__API__LISTEN", "127.0.0.1:0")
        .env("CURFEW__ADMIN__LISTEN", "127.0.0.1:0")
        .env("CURFEW__PEER__LISTEN", "127.0.0.1:0")
        .env("CURFEW__STORE__BALLAST_BYTES", "0");
    command
}

/// Returns standard output and standard error.
fn run(command: &mut Command, line: &str) -> [String; 2] {
    let output = command.args(line.split(' ')).output().expect("it runs");
    assert!(output.status.success(), "{line}: {output:?}");
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"))
}

fn variables(lines: &str) -> BTreeMap<&str, &str> {
    let pairs = lines.lines().map(|line| line.split_once('='));
    pairs.map(|pair| pair.expect("only variables")).collect()
}

/// A process that is killed when it is dropped, and what it has printed at its start.
struct Started(Child, String);

impl Started {
    fn until(command: &mut Command, line: &str, last: &str) -> Self {
        let spawned = command
            .args(line.split(' '))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let mut started = Self(spawned.expect("it starts"), String::new());
        let mut output = BufReader::new(started.0.stdout.as_mut().expect("a pipe"));
        while !started.1.contains(last) {
            let read = output.read_line(&mut started.1).expect("text");
            assert!(read > 0, "`{line}` never said {last:?}: {}", started.1);
        }
        started
    }

    /// The address of a listener in the banner.
    fn listener(&self, name: &str) -> Option<&str> {
        let mut rows = self.1.lines().map(str::split_whitespace);
        rows.find_map(|mut words| (words.next()? == name).then(|| words.next())?)
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn webhook_is_added_without_an_admin_url() {
    let folder = tempfile::tempdir().expect("a folder");
    let admin = free_address().to_string();
    let curfew = || {
        let mut command = curfew(folder.path());
        command.env("CURFEW__ADMIN__LISTEN", &admin);
        command.env("CURFEW__OUTBOUND__ALLOW_NETWORKS", "[\"127.0.0.0/8\"]");
        command
    };
    let _node = Started::until(&mut curfew(), "serve", "next: ");
    let url = format!("https://{}/curfew", free_address());
    run(&mut curfew(), &format!("webhooks add crm --url {url}"));
    let [listed, _] = run(&mut curfew(), "webhooks list");
    assert!(listed.contains(&url), "{listed}");
}

#[test]
fn joined_node_inherits_and_keeps_redis() {
    let folder = tempfile::tempdir().expect("a folder");
    let curfew = || curfew(folder.path());
    let first = Started::until(&mut curfew(), "serve --redis", "next: ");
    assert!(first.1.contains("applications add"), "{}", first.1);
    let admin = first.listener("admin").expect("it is on");
    let ask = |line: &str| run(curfew().env("CURFEW_ADMIN_URL", admin), line);
    let [invitation, _] = ask("cluster invite");
    // The Sentinel takes the IP address of `redis`, at which no other test has its port.
    let peer = free_address().to_string();
    let second_node = |line: &str| {
        let mut command = curfew();
        command
            .env("CURFEW_INVITATION", &invitation)
            .env("CURFEW__PEER__LISTEN", &peer)
            .env("CURFEW__API__LISTEN", free_address().to_string())
            .env("CURFEW__REDIS__LISTEN", "127.0.0.2:0")
            .env("CURFEW__SENTINEL__ADVERTISE", "second.example:7407");
        Started::until(
            &mut command,
            &format!("{line} --data-dir second"),
            "is ready",
        )
    };
    let second = second_node("join");
    assert!(second.listener("sentinel").is_some(), "{}", second.1);

    let [lines, notes] = ask("applications add shop");
    let shop = variables(&lines);
    let sentinels = format!(
        "{},second.example:7407",
        first.listener("sentinel").expect("it is on")
    );
    assert_eq!(shop["REDIS_SENTINELS"], sentinels);
    assert_eq!(shop["CURFEW_URL"].split(',').count(), 2, "{lines}");
    assert!(
        notes.contains("nodes 1, 2: a loopback") && notes.contains("and has 2"),
        "{notes}"
    );
    let (password, address) = shop["REDIS_URL"]
        .strip_prefix("redis://:")
        .and_then(|rest| rest.split_once('@'))
        .expect("a URL with a password");
    let mut redis = TcpStream::connect(address).expect("the listener is on");
    redis.set_read_timeout(Some(PATIENCE)).expect("a time-out");
    write!(
        redis,
        "*2\r\n$4\r\nAUTH\r\n${}\r\n{password}\r\n",
        password.len()
    )
    .expect("sent");
    let reply = BufReader::new(redis).lines().next().expect("a reply");
    assert_eq!(reply.expect("text"), "+OK");
    let [shown, _] = ask("applications show shop");
    assert!(
        shown.ends_with(&lines.replace(password, "YOUR_API_KEY")),
        "{shown}"
    );

    drop(second);
    let [_, notes] = ask("applications show shop");
    assert!(notes.contains("node 2: no answer"), "{notes}");
    assert!(second_node("serve").listener("sentinel").is_some());
    assert_eq!(
        second_node("serve --redis=false").listener("sentinel"),
        None
    );
    assert_eq!(second_node("serve").listener("sentinel"), None);
}

#[test]
fn verifier_and_commands_take_the_lines() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut command = Command::new(env!("CARGO_BIN_EXE_curfew"));
    command.env("CURFEW__CLUSTER__ISSUER", "https://id.example");
    let mut node = ServeProcess::start_by(command, &folder.path().join("curfew-data"));
    node.wait_for("is ready");
    let curfew = || curfew(folder.path());
    let add = format!("applications add shop --admin-url http://{}", node.admin);
    let [lines, _] = run(&mut curfew(), &add);
    std::fs::write(folder.path().join("shop.env"), &lines).expect("written");
    let start = format!(
        "session start ada --json --key-file shop.env --url http://{}",
        node.api
    );
    let [started, _] = run(&mut curfew(), &start);
    let started: serde_json::Value = serde_json::from_str(&started).expect("JSON");
    let jwt = started["session_jwt"].as_str().expect("a JWT");

    let address = free_address();
    let line = format!("verifier --listen {address}");
    let _verifier = Started::until(curfew().envs(variables(&lines)), &line, "nodes");
    let mut connection = KeptConnection::open(address);
    let deadline = curfew_platform::clock::wait::Deadline::after(PATIENCE);
    while !connection.ask("GET", "/readyz").0.contains(" 200 ") {
        assert!(!deadline.has_passed(), "the verifier is not ready");
    }
    ureq::post(format!("http://{address}/verify"))
        .send_json(serde_json::json!({"jwt": jwt}))
        .expect("the verifier has the issuer and the audience");
}
