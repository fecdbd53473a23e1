//! An attacker obtains a node's data and the cluster secret. `curfew secret replace --leaked`
//! revokes everything the attacker could use.
//!
//! 1. Three nodes hold sessions, one of which was created with an `Idempotency-Key`. A verifier and
//!    a sidecar follow the nodes. Node 1's data directory is copied.
//! 2. The attacker starts the copy as a separate cluster on node 4. It signs a JWT that the
//!    verifier and sidecar accept, and reveals the token of the session created with an
//!    `Idempotency-Key`.
//! 3. Nodes 1 and 2 get a new secret. The command fails and identifies node 3. Once node 3 also has
//!    the secret, the command succeeds while the verifier and sidecar keep running.
//! 4. The nodes, verifier, and sidecar reject the forged JWT. No node accepts the session tokens or
//!    the old root key. Every node purges the log entries that contain the old keys.
//! 5. A second run reports the earlier result and makes no changes.
//! 6. The nodes restart with only the new secret and create sessions. With only the old secret,
//!    node 3 is rejected.

use cluster_tests::binary;
use cluster_tests::client::{ReadLevel, StartedSession};
use cluster_tests::cluster::{ClusterPlan, INITIAL_SECRET, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::service::ServiceProcess;
use curfew_verifier::{Refused, Verifier};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Stdio};

const OLD_SECRET: &str = INITIAL_SECRET;
const NEW_SECRET: &str = "another-cluster-secret-0123456789abcdef0123456789abcdef";
/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";
const ATTACKER_NODE: u64 = 4;
const IDEMPOTENCY_KEY: &str = "login-8e03978e";

#[test]
fn replacing_leaked_secret_revokes_exposed_credentials() {
    let mut cluster = TestCluster::prepare(ClusterPlan::new("after_a_theft", 3).spares(1));
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let session = client.start_with_retry(2, "ada");
    let login = json!({"user_id": "eve"});
    let original = client
        .request_with(
            1,
            "POST",
            "/v1/sessions",
            Some(&login),
            &[("Idempotency-Key", IDEMPOTENCY_KEY)],
        )
        .expect("a response");
    assert_eq!(original.status, 201, "{original:?}");
    cluster.wait_all_fresh();
    let feed_key = create_feed_key(&cluster);
    let verifier = start_verifier(&cluster, &feed_key);
    let sidecar = start_sidecar(&cluster, &feed_key);

    start_attacker_cluster(&cluster);
    let replayed = client
        .request_with(
            ATTACKER_NODE,
            "POST",
            "/v1/sessions",
            Some(&login),
            &[("Idempotency-Key", IDEMPOTENCY_KEY)],
        )
        .expect("a response");
    assert_eq!(
        replayed.body["session_token"], original.body["session_token"],
        "the response was encrypted with the old secret"
    );
    let forged = client
        .request(
            ATTACKER_NODE,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "root"})),
        )
        .expect("a response");
    let forged = forged.body["session_jwt"]
        .as_str()
        .expect("a JWT")
        .to_owned();
    cluster.kill(ATTACKER_NODE);
    wait_until("the verifier accepts the forged JWT", || {
        verifier
            .verify(&forged)
            .map_err(|error| format!("{error:?}"))
    });
    sidecar.wait_for_verdict("200", |sidecar| {
        sidecar.post("/verify", &json!({"jwt": forged}))
    });

    let old_root_key = cluster.root_key().to_owned();
    let dir = tempfile::tempdir().expect("a directory");
    let root_key_file = dir.path().join("new-root.key");
    restart_with_secrets(&cluster, 1, &[NEW_SECRET, OLD_SECRET]);
    restart_with_secrets(&cluster, 2, &[NEW_SECRET, OLD_SECRET]);
    let (success, output) = replace_secret(&cluster, &root_key_file);
    assert!(
        !success && output.contains("node 3 has not announced that it holds cluster secret"),
        "{output}"
    );
    assert!(
        !root_key_file.exists(),
        "an invalid root API key was left behind"
    );
    restart_with_secrets(&cluster, 3, &[NEW_SECRET, OLD_SECRET]);
    let (success, output) = replace_secret(&cluster, &root_key_file);
    assert!(success, "{output}");
    let report: Value = output
        .lines()
        .find_map(|line| serde_json::from_str(line).ok())
        .unwrap_or_else(|| panic!("no JSON: {output}"));
    assert_eq!(
        (
            &report["by_this_request"],
            &report["ended"]["sessions"],
            &report["ended"]["signing_keys"]
        ),
        (&json!(true), &json!(2), &json!(2))
    );
    let index = report["index"].as_u64().expect("an index");
    let new_root_key = std::fs::read_to_string(&root_key_file)
        .expect("the new root key")
        .trim()
        .to_owned();
    cluster.set_root_key(&new_root_key);

    (1..=3).for_each(|node| cluster.wait_applied(node, index));
    wait_until("the verifier rejects the forged JWT", || {
        match verifier.verify(&forged) {
            Err(Refused::KeyWithdrawn | Refused::UnknownKey) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    sidecar.wait_for_verdict("401 token_invalid", |sidecar| {
        sidecar.post("/verify", &json!({"jwt": forged}))
    });
    let exposed_credentials = [
        &json!({"session_jwt": forged}),
        &json!({"session_token": session.token}),
        &json!({"session_token": original.body["session_token"]}),
    ];
    assert_rejected_everywhere(&cluster, &old_root_key, &exposed_credentials);
    wait_for_purge(&cluster, index);
    let new_session = cluster.client("test").start_with_retry(1, "ada");
    wait_until("the verifier accepts a JWT of the new key", || {
        verifier
            .verify(&new_session.jwt)
            .map_err(|error| format!("{error:?}"))
    });

    let (success, output) = replace_secret(&cluster, &dir.path().join("never"));
    assert!(
        success
            && output.contains("already completed at")
            && output.contains(&report["position"].as_str().expect("a position").to_owned()),
        "{output}"
    );
    assert!(!dir.path().join("never").exists());

    (1..=3).for_each(|node| restart_with_secrets(&cluster, node, &[NEW_SECRET]));
    assert_accepted_everywhere(&cluster, &new_session);
    assert_rejected_everywhere(&cluster, &old_root_key, &exposed_credentials);
    cluster.terminate(3);
    cluster.set_secrets(3, &[OLD_SECRET]);
    cluster.start(3);
    wait_until("node 3 is rejected", || {
        let log = cluster.log(3);
        if log.contains("no cluster secret in common") {
            Ok(())
        } else {
            Err(log)
        }
    });
    restart_with_secrets(&cluster, 3, &[NEW_SECRET]);
    assert_accepted_everywhere(&cluster, &new_session);
    cluster.wipe(ATTACKER_NODE);
    conditions::assert_equal_digests(&cluster);
}

fn restart_with_secrets(cluster: &TestCluster, node: u64, secrets: &[&str]) {
    cluster.terminate(node);
    cluster.set_secrets(node, secrets);
    cluster.start(node);
    cluster.wait_all_fresh();
}

/// Creates an API key that can only read the feed, without using an `Idempotency-Key`.
fn create_feed_key(cluster: &TestCluster) -> String {
    let body = json!({"name": "verifiers", "scopes": ["revocations:read"]});
    let response = cluster
        .client("keys")
        .admin_write(1, "POST", "/admin/v1/api-keys", Some(&body))
        .expect_applied("an API key");
    (1..=3).for_each(|node| {
        cluster.wait_applied(node, response.index().expect("a write has a position"))
    });
    response.body["key"].as_str().expect("a key").to_owned()
}

fn start_verifier(cluster: &TestCluster, key: &str) -> Verifier {
    let nodes = (1..=3).map(|node| format!("http://{}", cluster.api(node)));
    Verifier::builder()
        .nodes(nodes)
        .api_key(key)
        .issuer(ISSUER)
        .start()
        .expect("a verifier")
}

fn start_sidecar(cluster: &TestCluster, key: &str) -> ServiceProcess {
    let nodes =
        (1..=3).flat_map(|node| ["--node".to_owned(), format!("http://{}", cluster.api(node))]);
    let args = ["verifier", "--listen", "127.0.0.1:0", "--issuer", ISSUER].map(str::to_owned);
    ServiceProcess::start(
        cluster,
        "sidecar",
        binary::with_faults(),
        &args.into_iter().chain(nodes).collect::<Vec<_>>(),
        &[("CURFEW_API_KEY", key)],
    )
}

/// Starts a copy of node 1's data as a separate single-node cluster with the old secret.
fn start_attacker_cluster(cluster: &TestCluster) {
    cluster.terminate(1);
    copy_dir(cluster.data_dir(1), cluster.data_dir(ATTACKER_NODE));
    cluster.start(1);
    cluster.wait_all_fresh();
    let mut settings = std::fs::read_to_string(cluster.config_file(1))
        .expect("the settings of node 1")
        .replace("/node-1/", "/node-4/");
    for (address, attacker_address) in [
        (cluster.api(1), cluster.api(ATTACKER_NODE)),
        (cluster.admin(1), cluster.admin(ATTACKER_NODE)),
        (cluster.peer(1), cluster.peer(ATTACKER_NODE)),
    ] {
        settings = settings.replace(
            &format!("\"{address}\""),
            &format!("\"{attacker_address}\""),
        );
    }
    let lines_without_peers: Vec<&str> = settings
        .lines()
        .filter(|line| !line.starts_with("peers = "))
        .collect();
    std::fs::write(
        cluster.config_file(ATTACKER_NODE),
        lines_without_peers.join("\n"),
    )
    .expect("the settings are writable");
    let mut recover = Command::new(binary::with_faults());
    recover
        .args([
            "recover",
            "quorum",
            "--accept-resurrection",
            "--yes",
            "--config",
        ])
        .arg(cluster.config_file(ATTACKER_NODE));
    let (success, output) = run(recover
        .arg("--data-dir")
        .arg(cluster.data_dir(ATTACKER_NODE)));
    assert!(success, "{output}");
    cluster.start(ATTACKER_NODE);
    wait_until("the attacker's cluster is ready", || {
        let ready = cluster
            .readyz(ATTACKER_NODE)
            .ok_or_else(|| cluster.log(ATTACKER_NODE))?;
        if ready.status == 200 {
            Ok(())
        } else {
            Err(ready.text)
        }
    });
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from)
        .expect("the data of a node")
        .map(|entry| entry.expect("a file"))
    {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("a copy");
        }
    }
}

/// Runs `curfew secret replace` against node 1, retrying while the cluster has no leader.
fn replace_secret(cluster: &TestCluster, out: &Path) -> (bool, String) {
    wait_until("the cluster is available", || {
        let (success, output) = try_replace_secret(cluster, out);
        if output.contains("\"status\":503") {
            Err(output)
        } else {
            Ok((success, output))
        }
    })
}

fn try_replace_secret(cluster: &TestCluster, out: &Path) -> (bool, String) {
    let mut command = Command::new(binary::with_faults());
    binary::clear_curfew_env(&mut command)
        .args([
            "secret",
            "replace",
            "--leaked",
            "--keep-api-keys",
            "--yes",
            "--json",
            "--out",
        ])
        .arg(out);
    run(command
        .args(["--admin-url", &format!("http://{}", cluster.admin(1))])
        .env("CURFEW_API_KEY", cluster.root_key()))
}

/// Runs a command and returns whether it succeeded, along with its output.
fn run(command: &mut Command) -> (bool, String) {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let output = binary::spawn(command)
        .and_then(std::process::Child::wait_with_output)
        .expect("the command can be run");
    (
        output.status.success(),
        format!(
            "{}\n{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        ),
    )
}

#[track_caller]
fn assert_rejected_everywhere(cluster: &TestCluster, old_root_key: &str, credentials: &[&Value]) {
    let client = cluster.client("test");
    let attacker = cluster.client("thief").with_key(old_root_key);
    for node in 1..=3 {
        for credential in credentials {
            let response = client
                .request(node, "POST", "/v1/sessions/authenticate", Some(credential))
                .expect("a response");
            assert_eq!(response.status, 401, "node {node}: {response:?}");
        }
        let response = attacker
            .admin_request(node, "GET", "/admin/v1/keys", None)
            .expect("a response");
        assert_eq!(
            (response.status, response.code()),
            (401, "api_key_invalid".to_owned()),
            "node {node}"
        );
    }
}

#[track_caller]
fn assert_accepted_everywhere(cluster: &TestCluster, session: &StartedSession) {
    let client = cluster.client("test");
    (1..=3).for_each(|node| {
        assert!(
            client
                .authenticate(node, session, ReadLevel::Strict)
                .is_active(),
            "node {node}"
        )
    });
}

/// Waits until every node has purged its log up to `index`, despite the retention setting.
#[track_caller]
#[expect(
    clippy::cast_precision_loss,
    reason = "log indexes in tests are small, and metrics are floats"
)]
fn wait_for_purge(cluster: &TestCluster, index: u64) {
    for node in 1..=3 {
        wait_until(
            &format!("node {node} has purged its log up to {index}"),
            || {
                let purged = cluster.metric(node, "curfew_raft_purged_index");
                if purged >= index as f64 {
                    Ok(())
                } else {
                    Err(format!("purged up to {purged}"))
                }
            },
        );
        let snapshots = cluster.data_dir(node).join("snapshots");
        let file_names = std::fs::read_dir(&snapshots)
            .expect("snapshots")
            .map(|file| {
                file.expect("a file")
                    .file_name()
                    .into_string()
                    .expect("ASCII")
            });
        let is_old = |name: &String| {
            name.split('.')
                .next()
                .and_then(|name| name.parse::<u64>().ok())
                .is_some_and(|snapshot_index| snapshot_index < index)
        };
        assert_eq!(
            file_names.filter(is_old).collect::<Vec<_>>(),
            Vec::<String>::new(),
            "node {node} has old snapshots"
        );
    }
}
