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
use cluster_tests::cluster::{ClusterPlan, FIRST_SECRET, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::service::ServiceProcess;
use curfew_verifier::{Refused, Verifier};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Stdio};

const OLD: &str = FIRST_SECRET;
const NEW: &str = "another-cluster-secret-0123456789abcdef0123456789abcdef";
/// The default issuer.
const ISSUER: &str = "http://127.0.0.1:7400";
const THIEF: u64 = 4;
const KEY: &str = "login-8e03978e";

#[test]
fn stolen_data_is_worthless_after_the_replacement() {
    let mut cluster = TestCluster::planned(ClusterPlan::new("after_a_theft", 3).spares(1));
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("test");
    let session = client.start_with_retry(2, "ada");
    let login = json!({"user_id": "eve"});
    let keyed = client
        .ask_with(
            1,
            "POST",
            "/v1/sessions",
            Some(&login),
            &[("Idempotency-Key", KEY)],
        )
        .expect("an answer");
    assert_eq!(keyed.status, 201, "{keyed:?}");
    cluster.all_fresh();
    let feed_key = feed_key(&cluster);
    let verifier = verifier(&cluster, &feed_key);
    let sidecar = sidecar(&cluster, &feed_key);

    steal(&cluster);
    let stolen = client
        .ask_with(
            THIEF,
            "POST",
            "/v1/sessions",
            Some(&login),
            &[("Idempotency-Key", KEY)],
        )
        .expect("an answer");
    assert_eq!(
        stolen.body["session_token"], keyed.body["session_token"],
        "the answer was sealed with the old secret"
    );
    let forged = client
        .ask(
            THIEF,
            "POST",
            "/v1/sessions",
            Some(&json!({"user_id": "root"})),
        )
        .expect("an answer");
    let forged = forged.body["session_jwt"]
        .as_str()
        .expect("a JWT")
        .to_owned();
    cluster.kill(THIEF);
    wait_until("the verifier accepts the forged JWT", || {
        verifier.verify(&forged).map_err(|why| format!("{why:?}"))
    });
    sidecar.wait("200", |it| it.post("/verify", &json!({"jwt": forged})));

    let old_root_key = cluster.root_key().to_owned();
    let folder = tempfile::tempdir().expect("a directory");
    let new_file = folder.path().join("new-root.key");
    restart(&cluster, 1, &[NEW, OLD]);
    restart(&cluster, 2, &[NEW, OLD]);
    let (done, said) = replace(&cluster, &new_file);
    assert!(
        !done && said.contains("node 3 has not announced that it holds cluster secret"),
        "{said}"
    );
    assert!(
        !new_file.exists(),
        "no root API key is left that is not valid"
    );
    restart(&cluster, 3, &[NEW, OLD]);
    let (done, said) = replace(&cluster, &new_file);
    assert!(done, "{said}");
    let answer: Value = said
        .lines()
        .find_map(|line| serde_json::from_str(line).ok())
        .unwrap_or_else(|| panic!("no JSON: {said}"));
    assert_eq!(
        (
            &answer["by_this_request"],
            &answer["ended"]["sessions"],
            &answer["ended"]["signing_keys"]
        ),
        (&json!(true), &json!(2), &json!(2))
    );
    let index = answer["index"].as_u64().expect("an index");
    let new_root_key = std::fs::read_to_string(&new_file)
        .expect("the new root key")
        .trim()
        .to_owned();
    cluster.use_root_key(&new_root_key);

    (1..=3).for_each(|node| cluster.applied(node, index));
    wait_until("the verifier refuses the forged JWT", || {
        match verifier.verify(&forged) {
            Err(Refused::KeyWithdrawn | Refused::UnknownKey) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    sidecar.wait("401 token_invalid", |it| {
        it.post("/verify", &json!({"jwt": forged}))
    });
    let sessions = [
        &json!({"session_jwt": forged}),
        &json!({"session_token": session.token}),
        &json!({"session_token": keyed.body["session_token"]}),
    ];
    refused_everywhere(&cluster, &old_root_key, &sessions);
    purged(&cluster, index);
    let young = cluster.client("test").start_with_retry(1, "ada");
    wait_until("the verifier accepts a JWT of the new key", || {
        verifier
            .verify(&young.jwt)
            .map_err(|why| format!("{why:?}"))
    });

    let (done, said) = replace(&cluster, &folder.path().join("never"));
    assert!(
        done && said.contains("already completed at")
            && said.contains(&answer["position"].as_str().expect("a position").to_owned()),
        "{said}"
    );
    assert!(!folder.path().join("never").exists());

    (1..=3).for_each(|node| restart(&cluster, node, &[NEW]));
    accepted_everywhere(&cluster, &young);
    refused_everywhere(&cluster, &old_root_key, &sessions);
    cluster.terminate(3);
    cluster.give_secrets(3, &[OLD]);
    cluster.start(3);
    wait_until("node 3 is refused", || {
        let log = cluster.log(3);
        if log.contains("no cluster secret in common") {
            Ok(())
        } else {
            Err(log)
        }
    });
    restart(&cluster, 3, &[NEW]);
    accepted_everywhere(&cluster, &young);
    cluster.wipe(THIEF);
    facts::equal_digests(&cluster);
}

fn restart(cluster: &TestCluster, node: u64, secrets: &[&str]) {
    cluster.terminate(node);
    cluster.give_secrets(node, secrets);
    cluster.start(node);
    cluster.all_fresh();
}

/// Creates an API key that can only read the feed, without using an `Idempotency-Key`.
fn feed_key(cluster: &TestCluster) -> String {
    let body = json!({"name": "verifiers", "scopes": ["revocations:read"]});
    let made = cluster
        .client("keys")
        .admin(1, "POST", "/admin/v1/api-keys", Some(&body))
        .done("an API key");
    (1..=3).for_each(|node| cluster.applied(node, made.index().expect("a write has a position")));
    made.body["key"].as_str().expect("a key").to_owned()
}

fn verifier(cluster: &TestCluster, key: &str) -> Verifier {
    let nodes = (1..=3).map(|node| format!("http://{}", cluster.api(node)));
    Verifier::builder()
        .nodes(nodes)
        .api_key(key)
        .issuer(ISSUER)
        .start()
        .expect("a verifier")
}

fn sidecar(cluster: &TestCluster, key: &str) -> ServiceProcess {
    let nodes =
        (1..=3).flat_map(|node| ["--node".to_owned(), format!("http://{}", cluster.api(node))]);
    let more = ["verifier", "--listen", "127.0.0.1:0", "--issuer", ISSUER].map(str::to_owned);
    ServiceProcess::start(
        cluster,
        "sidecar",
        binary::with_faults(),
        &more.into_iter().chain(nodes).collect::<Vec<_>>(),
        &[("CURFEW_API_KEY", key)],
    )
}

/// Starts a copy of node 1's data as a separate single-node cluster with the old secret.
fn steal(cluster: &TestCluster) {
    cluster.terminate(1);
    copy(cluster.data_dir(1), cluster.data_dir(THIEF));
    cluster.start(1);
    cluster.all_fresh();
    let mut settings = std::fs::read_to_string(cluster.config_file(1))
        .expect("the settings of node 1")
        .replace("/node-1/", "/node-4/");
    for (of, thief) in [
        (cluster.api(1), cluster.api(THIEF)),
        (cluster.admin(1), cluster.admin(THIEF)),
        (cluster.peer(1), cluster.peer(THIEF)),
    ] {
        settings = settings.replace(&format!("\"{of}\""), &format!("\"{thief}\""));
    }
    let alone: Vec<&str> = settings
        .lines()
        .filter(|line| !line.starts_with("peers = "))
        .collect();
    std::fs::write(cluster.config_file(THIEF), alone.join("\n"))
        .expect("the thief can write his settings");
    let mut recover = Command::new(binary::with_faults());
    recover
        .args([
            "recover",
            "quorum",
            "--accept-resurrection",
            "--yes",
            "--config",
        ])
        .arg(cluster.config_file(THIEF));
    let (done, said) = run(recover.arg("--data-dir").arg(cluster.data_dir(THIEF)));
    assert!(done, "{said}");
    cluster.start(THIEF);
    wait_until("the thief has a cluster", || {
        let ready = cluster.readyz(THIEF).ok_or_else(|| cluster.log(THIEF))?;
        if ready.status == 200 {
            Ok(())
        } else {
            Err(ready.text)
        }
    });
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from)
        .expect("the data of a node")
        .map(|entry| entry.expect("a file"))
    {
        let copy_of = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &copy_of);
        } else {
            std::fs::copy(entry.path(), copy_of).expect("a copy");
        }
    }
}

/// Runs `curfew secret replace` against node 1, retrying while the cluster has no leader.
fn replace(cluster: &TestCluster, out: &Path) -> (bool, String) {
    wait_until("the nodes answer the command", || {
        let (done, said) = replace_once(cluster, out);
        if said.contains("\"status\":503") {
            Err(said)
        } else {
            Ok((done, said))
        }
    })
}

fn replace_once(cluster: &TestCluster, out: &Path) -> (bool, String) {
    let mut command = Command::new(binary::with_faults());
    binary::without_settings(&mut command)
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
    let output = binary::start(command)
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
fn refused_everywhere(cluster: &TestCluster, old_root_key: &str, credentials: &[&Value]) {
    let (client, thief) = (
        cluster.client("test"),
        cluster.client("thief").with_key(old_root_key),
    );
    for node in 1..=3 {
        for credential in credentials {
            let refused = client
                .ask(node, "POST", "/v1/sessions/authenticate", Some(credential))
                .expect("an answer");
            assert_eq!(refused.status, 401, "node {node}: {refused:?}");
        }
        let refused = thief
            .ask_admin(node, "GET", "/admin/v1/keys", None)
            .expect("an answer");
        assert_eq!(
            (refused.status, refused.code()),
            (401, "api_key_invalid".to_owned()),
            "node {node}"
        );
    }
}

#[track_caller]
fn accepted_everywhere(cluster: &TestCluster, session: &StartedSession) {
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
fn purged(cluster: &TestCluster, index: u64) {
    for node in 1..=3 {
        wait_until(
            &format!("node {node} has purged its log up to {index}"),
            || {
                let purged = cluster.metric(node, "curfew_raft_purged_index");
                if purged >= index as f64 {
                    Ok(())
                } else {
                    Err(format!("it is at {purged}"))
                }
            },
        );
        let snapshots = cluster.data_dir(node).join("snapshots");
        let old = std::fs::read_dir(&snapshots)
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
                .is_some_and(|at| at < index)
        };
        assert_eq!(
            old.filter(is_old).collect::<Vec<_>>(),
            Vec::<String>::new(),
            "node {node} has old snapshots"
        );
    }
}
