//! G1, G5: an operator follows docs/run/failed-entry.md to recover from a log entry that crashes
//! every node.
//!
//! When a periodic task writes the entry:
//! 1. A session expires, and the `Expire` entry panics. The nodes exit with the documented log
//!    line, and do so again on restart.
//! 2. The documented command rejects incorrect indexes and makes no changes without confirmation.
//! 3. After confirmation, the node runs with the documented setting. Sessions and JWTs remain
//!    valid, and the revoked and expired sessions stay ended. Two empty nodes join, and the
//!    findings identify the task.
//!
//! When a request writes the entry:
//! 1. While the followers are paused, the leader appends a revocation, the failing entry, and
//!    another revocation, so it applies all three in one batch.
//! 2. The new cluster contains the first revocation. The command lists the remaining entries.
//! 3. The old nodes are started by mistake with a fixed release. They stop serving, and both
//!    clusters report it. They serve again only after their fences are lifted.
//!
//! A single node that cannot decode the entry recovers the same way. Recovery is rejected on a
//! leader that lost its followers before the commit, because another leader may have replaced its
//! entries. Killing the command loses no data, and disabled tasks write no entries.

use cluster_tests::binary;
use cluster_tests::client::{ReadLevel, ReadOutcome, StartedSession};
use cluster_tests::cluster::{ClusterPlan, LONG_TIMEOUT_SETTINGS, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for, wait_for};
use serde_json::json;
use std::io::Write as _;
use std::net::TcpListener;
use std::process::{Child, Stdio};
use std::time::Duration;

const RUNBOOK: &str = include_str!("../../../../docs/run/failed-entry.md");
const TASK_REFERENCE: &str = include_str!("../../../../docs/reference/tasks.md");
/// The log index used in the runbook's examples.
const EXAMPLE_INDEX: &str = "4711";
const PANIC_FAULT: &str = "CURFEW_FAULT_PANIC";

fn find_runbook_line(prefix: &str) -> &'static str {
    let mut lines = RUNBOOK.lines().map(str::trim);
    let line = lines.find(|line| line.starts_with(prefix));
    line.unwrap_or_else(|| panic!("the page has no line with {prefix:?}"))
}

/// A cluster with an injected bug.
struct Scenario {
    cluster: TestCluster,
    /// The fault's environment variable and the command type that triggers it.
    fault: (&'static str, &'static str),
}

impl Scenario {
    fn new(plan: ClusterPlan, nodes: u64, fault: (&'static str, &'static str)) -> Self {
        let cluster = TestCluster::prepare(plan);
        (1..=nodes).for_each(|node| cluster.set_env(node, fault.0, fault.1));
        Self { cluster, fault }
    }

    /// Disables the tasks that run in a new cluster, so that the test controls every new entry.
    fn disable_background_writes(&self) {
        let tasks = "[audit, touch, note_api_keys, raise_level, share_audit_log, record_memory]";
        for node in 1..=3 {
            self.cluster
                .set_env(node, "CURFEW__NODE__DISABLED_TASKS", tasks);
        }
    }

    fn start_cluster(&self) -> u64 {
        self.cluster.start_all();
        self.cluster.wait_all_fresh()
    }

    /// Waits for the node to exit. Returns its last log line and the index of the failed entry.
    #[track_caller]
    fn wait_for_crash(&self, node: u64, exit_code: i32) -> (String, u64) {
        let status = self.cluster.wait_for_exit(node);
        let log = self.cluster.log(node);
        assert_eq!(status.code(), Some(exit_code), "{log}");
        let line = log.lines().last().expect("a log line");
        let rest = line.strip_prefix("curfew: log entry ");
        let index = rest.and_then(|rest| rest.split(' ').next()?.parse().ok());
        (line.to_owned(), index.unwrap_or_else(|| panic!("{log}")))
    }

    /// Starts the runbook's recovery command for `node` and enters `input` at the prompt.
    fn start_recovery(&self, node: u64, index: u64, input: &str, extra_args: &[&str]) -> Child {
        let index = index.to_string();
        let data_dir = self.cluster.data_dir(node);
        let args = find_runbook_line("curfew recover quorum")
            .split(' ')
            .skip(1);
        let args = args.map(|arg| match arg {
            EXAMPLE_INDEX => &index,
            "/var/lib/curfew" => data_dir.to_str().expect("a UTF-8 path"),
            arg => arg,
        });
        let mut command = self.cluster.command(&args.collect::<Vec<_>>());
        command
            .args(extra_args)
            .env("CURFEW_CONFIG", self.cluster.config_file(node))
            .env(self.fault.0, self.fault.1)
            .stdin(Stdio::piped());
        let mut child = binary::spawn(&mut command).expect("the command can be run");
        // The command may exit without reading its input.
        let _ = (child.stdin.take().expect("a pipe")).write_all(input.as_bytes());
        child
    }

    /// Returns whether the command succeeded, along with its output.
    fn recover(&self, node: u64, index: u64, input: &str, extra_args: &[&str]) -> (bool, String) {
        let child = self.start_recovery(node, index, input, extra_args);
        let output = child.wait_with_output().expect("a child process");
        let bytes = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        (output.status.success(), text)
    }

    #[track_caller]
    fn assert_recovery_fails(&self, node: u64, index: u64, input: &str, reason: &str) {
        let (success, output) = self.recover(node, index, input, &[]);
        assert!(!success && output.contains(reason), "{output}");
        assert!(!self.cluster.data_dir(node).join("before-recovery").exists());
    }

    /// Returns whether `node` accepts the session's token and its original JWT.
    fn accepts(&self, node: u64, session: &StartedSession) -> [bool; 2] {
        let client = self.cluster.client("reader");
        [
            client.authenticate(node, session, ReadLevel::Strict),
            client.authenticate_jwt(node, session, ReadLevel::Strict),
        ]
        .map(|outcome| outcome.is_active())
    }

    /// Creates an API key and returns its ID and secret.
    fn create_key(&self, node: u64) -> (String, String) {
        let body = json!({"name": "billing", "scopes": ["sessions:read"]});
        let client = self.cluster.client("keys");
        let response = client.admin_write(node, "POST", "/admin/v1/api-keys", Some(&body));
        let response = response.expect_applied("a new API key").body;
        let text = |value: &serde_json::Value| value.as_str().expect("a string").to_owned();
        (text(&response["api_key"]["id"]), text(&response["key"]))
    }
}

#[test]
fn cluster_recovers_with_failing_task_disabled() {
    let plan = ClusterPlan::new("failed_task", 3).spares(2);
    let scenario = Scenario::new(plan, 5, (PANIC_FAULT, "Expire"));
    let node = scenario.start_cluster();
    let cluster = &scenario.cluster;
    let client = cluster.client("test");
    let [active, revoked] = ["ada", "bob"].map(|user| client.start_with_retry(node, user));
    let revocation_index = client.revoke_with_retry(node, &revoked).index;
    let expiring = client.start_with(node, "eve", json!({"ttl_seconds": 1}));
    let expiring = expiring.expect_applied("a short session");

    // The leader commits the entry, so it crashes first. The followers may not learn of the commit.
    let (line, index) = scenario.wait_for_crash(node, 1);
    let expected =
        find_runbook_line("curfew: log entry").replace(EXAMPLE_INDEX, &index.to_string());
    assert_eq!(line, expected);
    wait_for("a majority has crashed", || {
        (cluster.running().len() <= 1).then_some(())
    });
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start(node);
    assert_eq!(scenario.wait_for_crash(node, 2), (expected, index));

    scenario.assert_recovery_fails(node, index + 1_000, "yes\n", "has no entry");
    let (success, output) = scenario.recover(node, revocation_index, "yes\n", &[]);
    let causes = ["has applied entry", "this release can apply entry"];
    assert!(
        !success && causes.iter().any(|cause| output.contains(cause)),
        "{output}"
    );
    scenario.assert_recovery_fails(node, index, "no\n", "NO member has applied");
    scenario.assert_recovery_fails(node, index, "", "--yes");
    let fake_member =
        TcpListener::bind(cluster.peer(node % 3 + 1)).expect("the member's port is free");
    let (success, output) = scenario.recover(node, index, "", &["--yes"]);
    assert!(
        !success && output.contains("stop the other members"),
        "{output}"
    );
    drop(fake_member);
    let (success, output) = scenario.recover(node, index, "yes\n", &[]);
    assert!(
        success && output.contains("dropped revocations: 0"),
        "{output}"
    );
    assert!(
        output.contains("add \"expire\" to node.disabled_tasks"),
        "{output}"
    );

    for node in [node, 4, 5] {
        let file = cluster.config_file(node);
        let settings = std::fs::read_to_string(file).expect("the settings");
        let section = format!("[node]\n{}\n", find_runbook_line("disabled_tasks ="));
        std::fs::write(file, settings.replace("[node]\n", &section))
            .expect("the settings are writable");
    }
    cluster.start(node);
    cluster.wait_fresh(&[node]);
    for spare in [4, 5] {
        cluster.start(spare);
        cluster_tests::conditions::add_member(cluster, node, spare);
    }
    cluster.wait_fresh(&[node, 4, 5]);
    for node in [node, 4, 5] {
        assert_eq!(scenario.accepts(node, &active), [true; 2]);
        assert_eq!(scenario.accepts(node, &revoked), [false; 2]);
        assert_eq!(scenario.accepts(node, &expiring), [false; 2]);
    }
    // The leader writes these tombstones after expiring sessions, in the same maintenance round.
    client.start_with_retry(4, "joe");
    let revocation = client
        .revoke_user(4, "joe", None)
        .expect_applied("a revocation");
    cluster.wait_applied(node, revocation.index);
    wait_for("the leader has done a round of its tasks", || {
        (cluster.metric(node, "curfew_sessions_tombstones") >= 2.0).then_some(())
    });
    conditions::assert_equal_digests(cluster);

    let log = cluster.log(node);
    assert!(
        log.contains("without an entry that could not be applied"),
        "{log}"
    );
    assert!(
        log.contains("node.disabled_tasks turns off expire"),
        "{log}"
    );
    let status = client.admin_request(4, "GET", "/admin/v1/cluster", None);
    let status = status.expect("a response").text;
    assert!(status.contains("tasks_disabled"), "{status}");
}

#[test]
fn recovery_keeps_entries_before_the_failed_entry() {
    let plan = ClusterPlan::new("failed_request", 3).settings(LONG_TIMEOUT_SETTINGS);
    let scenario = Scenario::new(plan, 3, (PANIC_FAULT, "RevokeApiKey"));
    let cluster = &scenario.cluster;
    scenario.disable_background_writes();
    let leader = scenario.start_cluster();
    let client = cluster.client("test");
    let [before, after] = ["ada", "ann"].map(|user| client.start_with_retry(leader, user));
    let (key_id, secret) = scenario.create_key(leader);
    let path = format!("/admin/v1/api-keys/{key_id}");

    let followers: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let log_end = || cluster.metric(leader, "curfew_raft_last_log_index");
    followers.iter().for_each(|node| cluster.pause(*node));
    std::thread::scope(|scope| {
        let writes: [Box<dyn Fn() -> bool + Send>; 3] = [
            Box::new(|| client.revoke(leader, &before).ok().is_some()),
            Box::new(|| {
                client
                    .admin_write(leader, "DELETE", &path, None)
                    .ok()
                    .is_some()
            }),
            Box::new(|| client.revoke_user(leader, "ann", None).ok().is_some()),
        ];
        let [_, failing, later] = writes.map(|write| {
            let end = log_end();
            let handle = scope.spawn(write);
            wait_for("the leader has appended the write", || {
                (log_end() > end).then_some(())
            });
            handle
        });
        followers.iter().for_each(|node| cluster.resume(*node));
        for write in [failing, later] {
            assert!(
                !write.join().expect("no panic"),
                "the write was acknowledged"
            );
        }
    });
    let (line, index) = scenario.wait_for_crash(leader, 1);
    assert!(
        line.contains("(RevokeApiKey)") && !line.contains("disabled_tasks"),
        "{line}"
    );
    followers.iter().for_each(|node| cluster.kill(*node));

    let (success, output) =
        scenario.recover(leader, index + 1, "yes\n", &["--accept-resurrection"]);
    assert!(
        !success && output.contains(&format!("log entry {index} ")),
        "{output}"
    );
    let (success, output) = scenario.recover(leader, index, "", &["--yes"]);
    let expected_list = format!(
        "dropped revocations: 2\n  entry {index}: revocation of the API key {key_id} (billing)\n  entry {}: revocation of all sessions of user ann\n",
        index + 1
    );
    assert!(
        success && output.contains(&expected_list) && !output.contains(&secret),
        "{output}"
    );
    let warning = format!("entry {index} is the failing entry, so do not repeat");
    assert!(output.contains(&warning), "{output}");
    assert!(output.contains("`curfew cluster admit ID`"), "{output}");
    cluster.start(leader);
    cluster.wait_fresh(&[leader]);
    assert_eq!(scenario.accepts(leader, &before), [false; 2]);
    assert_eq!(scenario.accepts(leader, &after), [true; 2]);
    client
        .revoke_user(leader, "ann", None)
        .expect_applied("the repeated revocation");
    assert_eq!(scenario.accepts(leader, &after), [false; 2]);

    for old_node in &followers {
        cluster.set_env(*old_node, PANIC_FAULT, "");
        cluster.start(*old_node);
    }
    let reports = |node, text| {
        let response = client.admin_request(node, "GET", "/admin/v1/cluster", None);
        response.ok().map(|response| response.text.contains(text))
    };
    let sees_other_cluster = |node| reports(node, "other_cluster_runs");
    wait_for("the new cluster reports the old one", || {
        sees_other_cluster(leader)?.then_some(())
    });
    for old_node in &followers {
        wait_for("the old node has stopped serving", || {
            reports(*old_node, "has replaced this cluster")?.then_some(())
        });
    }
    wait_for("the finding has cleared", || {
        (sees_other_cluster(leader) == Some(false)).then_some(())
    });
    cluster.kill(leader);
    for old_node in &followers {
        let read =
            client
                .clone()
                .without_retries()
                .authenticate(*old_node, &after, ReadLevel::Local);
        assert!(matches!(read, ReadOutcome::Unavailable(_)), "{read:?}");
        let fence = cluster.data_dir(*old_node).join("fenced");
        wait_for("the fence is saved", || fence.exists().then_some(()));
        cluster.kill(*old_node);
        std::fs::remove_file(fence).expect("the fence is lifted");
    }
    followers
        .iter()
        .for_each(|old_node| cluster.start(*old_node));
    cluster.wait_fresh(&followers);
}

#[test]
fn single_node_recovers_from_undecodable_entry() {
    let fault = ("CURFEW_FAULT_UNDECODABLE", "RevokeApiKey");
    let plan = ClusterPlan::new("undecodable_entry", 1).settings(crate::SHORT_LOG);
    let scenario = Scenario::new(plan, 1, fault);
    let node = scenario.start_cluster();
    let cluster = &scenario.cluster;
    let client = cluster.client("test");
    let session = client.start_with_retry(node, "ada");
    crate::snapshot_and_purge(cluster, &[node]);
    let path = format!("/admin/v1/api-keys/{}", scenario.create_key(node).0);
    assert!(
        client
            .admin_write(node, "DELETE", &path, None)
            .ok()
            .is_none()
    );

    let (line, index) = scenario.wait_for_crash(node, 1);
    assert!(line.contains("Start the release that wrote it"), "{line}");
    cluster.start(node);
    assert_eq!(scenario.wait_for_crash(node, 2), (line, index));

    scenario.assert_recovery_fails(node, session.index, "yes\n", "has applied entry");
    let (success, output) = scenario.recover(node, index, "yes\n", &[]);
    assert!(
        success && output.contains(&format!("entry {index}: unknown")),
        "{output}"
    );
    cluster.start(node);
    cluster.wait_fresh(&[node]);
    assert_eq!(scenario.accepts(node, &session), [true; 2]);
}

#[test]
fn recovery_rejects_uncommitted_entry() {
    let plan = ClusterPlan::new("uncommitted_entry", 3).settings(LONG_TIMEOUT_SETTINGS);
    let scenario = Scenario::new(plan, 3, (PANIC_FAULT, "Start"));
    let cluster = &scenario.cluster;
    scenario.disable_background_writes();
    let leader = scenario.start_cluster();
    let log_end = || cluster.metric(leader, "curfew_raft_last_log_index") as u64;
    // A leader's first write also begins its timeline, which takes another entry.
    scenario.create_key(leader);
    let index = log_end() + 1;
    (1..=3)
        .filter(|node| *node != leader)
        .for_each(|node| cluster.kill(node));
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.client("test").start(leader, "ada"));
        wait_for("the leader has appended the login", || {
            (log_end() >= index).then_some(())
        });
        cluster.terminate(leader);
    });
    scenario.assert_recovery_fails(leader, index, "yes\n", "is committed");
    let (success, output) = scenario.recover(leader, index, "yes\n", &["--accept-resurrection"]);
    assert!(
        success && output.contains("may also be missing earlier revocations"),
        "{output}"
    );
}

#[test]
fn interrupted_recovery_loses_no_data() {
    let plan = ClusterPlan::new("killed_recovery", 1);
    let scenario = Scenario::new(plan, 1, (PANIC_FAULT, "RevokeApiKey"));
    let node = scenario.start_cluster();
    let cluster = &scenario.cluster;
    let client = cluster.client("test");
    let [active, revoked] = ["ada", "bob"].map(|user| client.start_with_retry(node, user));
    client.revoke_with_retry(node, &revoked);
    let path = format!("/admin/v1/api-keys/{}", scenario.create_key(node).0);
    assert!(
        client
            .admin_write(node, "DELETE", &path, None)
            .ok()
            .is_none()
    );
    let (_, index) = scenario.wait_for_crash(node, 1);

    // These paths appear in order while the old store is moved aside. If the kill comes too late,
    // the new cluster already exists and the next command is rejected.
    let old_store = cluster.data_dir(node).join("before-recovery");
    for step in [old_store.clone(), old_store.join("FORMAT")] {
        let mut child = scenario.start_recovery(node, index, "", &["--yes"]);
        while !step.exists() && child.try_wait().expect("a child process").is_none() {
            std::thread::yield_now();
        }
        child.kill().expect("a child process");
        child.wait().expect("a child process");
    }
    let (success, output) = scenario.recover(node, index, "", &["--yes"]);
    assert!(success || output.contains("has applied entry"), "{output}");
    cluster.start(node);
    cluster.wait_fresh(&[node]);
    assert_eq!(scenario.accepts(node, &active), [true; 2]);
    assert_eq!(scenario.accepts(node, &revoked), [false; 2]);
}

#[test]
fn disabled_tasks_write_nothing() {
    let rows = TASK_REFERENCE
        .lines()
        .skip_while(|line| !line.starts_with("| Task |"));
    let rows = rows.skip(2).map_while(|row| {
        let mut names = row.split('`').skip(1).step_by(2);
        names.next().zip(names.next())
    });
    let (tasks, commands): (Vec<_>, Vec<_>) = rows.unzip();
    assert!(tasks.contains(&"expire"), "{tasks:?}");
    let cluster = TestCluster::prepare(ClusterPlan::new("disabled_tasks", 1));
    let tasks = format!("[{}]", tasks.join(", "));
    cluster.set_env(1, "CURFEW__NODE__DISABLED_TASKS", &tasks);
    cluster.set_env(1, PANIC_FAULT, &commands.join(","));
    cluster.start_all();
    cluster.wait_all_fresh();

    // Give each task work to do: key and session activity, an expiry, a user revocation, and its
    // audit record.
    let client = cluster.client("test");
    let idle = client.start_with(1, "ada", json!({"idle_timeout_seconds": 2}));
    let idle = idle.expect_applied("a login");
    client.start_with_retry(1, "bob");
    let index = client
        .revoke_user(1, "bob", None)
        .expect_applied("a logout")
        .index;
    wait_for("the session times out", || {
        let outcome = client.authenticate(1, &idle, ReadLevel::Local);
        outcome.is_rejected_with("session_expired").then_some(())
    });
    assert_holds_for("the log has no new entry", Duration::from_secs(3), || {
        cluster.metric(1, "curfew_raft_last_log_index") as u64 == index
    });
}
