//! `curfew cluster status` and `curfew doctor` diagnose problems on any member.
//!
//! 1. An application configured with three nodes gets no warnings, and the log does not grow. With
//!    only one node, it is warned that it has no failover.
//! 2. Node 2's backup fails, and node 3's clock jumps. Node 1 reports both.
//! 3. Two nodes crash. The former leader lists them and reports that there is no leader. An
//!    unauthenticated caller gets the same report without addresses.
//! 4. In another cluster, node 3's peer port is temporarily closed.

use cluster_tests::binary::{self, clear_curfew_env};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_until;
use cluster_tests::machines::combined_output;
use cluster_tests::proxy::LinkState;
use serde_json::{Value, json};
use std::fs;
use std::process::{Command, Output, Stdio};
use test_support::redis::RedisClient;

/// The default session limit would trigger a low-memory finding on small machines.
const LOW_SESSION_LIMIT: &str = "[policy]\nsessions_max = 10000";

type Environment = Vec<(&'static str, String)>;

fn run_curfew(args: &[&str], environment: &Environment) -> Output {
    let mut command = Command::new(binary::without_faults());
    clear_curfew_env(&mut command).env_remove("REDIS_URL");
    command.args(args).envs(environment.clone());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = binary::spawn(&mut command).expect("the binary starts");
    child.wait_with_output().expect("the process exits")
}

/// Returns the environment of a shell on the node's host, without an API key.
fn node_env(cluster: &TestCluster, node: u64) -> Environment {
    vec![(
        "CURFEW_ADMIN_URL",
        format!("http://{}", cluster.admin(node)),
    )]
}

fn operator_env(cluster: &TestCluster, node: u64) -> Environment {
    [
        node_env(cluster, node),
        vec![("CURFEW_API_KEY", cluster.root_key().to_owned())],
    ]
    .concat()
}

/// Reruns a command until it exits with `code` and reports exactly the `expected` problems. Returns
/// the JSON report.
#[track_caller]
fn wait_for_findings(
    args: &[&str],
    environment: &Environment,
    code: i32,
    expected: &[&str],
) -> Value {
    wait_until(&format!("{args:?} finds {expected:?}"), || {
        let output = run_curfew(&[args, &["--json"]].concat(), environment);
        let report: Value =
            serde_json::from_slice(&output.stdout).map_err(|_| combined_output(&output))?;
        let findings = report["findings"].as_array().expect("findings").iter();
        let names: Vec<_> = findings
            .filter(|finding| finding["level"] != "ok")
            .filter_map(|finding| finding["name"].as_str())
            .collect();
        if names == expected && output.status.code() == Some(code) {
            Ok(report)
        } else {
            Err(combined_output(&output))
        }
    })
}

const STATUS: &[&str] = &["cluster", "status"];
const DOCTOR: &[&str] = &["doctor"];

#[test]
fn any_node_reports_problems_across_the_cluster() {
    let cluster = TestCluster::prepare(
        ClusterPlan::new("doctor", 3)
            .settings(LOW_SESSION_LIMIT)
            .redis(&[])
            .sentinels(),
    );
    let backups = cluster.config_file(2).with_file_name("doctor-backups");
    fs::create_dir(&backups).expect("the directory is created");
    cluster.set_env(2, "CURFEW__BACKUP__DIRECTORY", &backups.to_string_lossy());
    cluster.set_env(2, "CURFEW__BACKUP__REVOCATIONS", "false");
    cluster.start_all();
    cluster.wait_all_fresh();
    let client = cluster.client("test");
    let key = wait_until("the application is added", || {
        let body = json!({"name": "shop"});
        let response = client.admin_request(1, "POST", "/admin/v1/applications", Some(&body));
        let response = response.map_err(|error| error.to_string())?;
        response.body["key"]
            .as_str()
            .map(str::to_owned)
            .ok_or(response.text)
    });
    let join_addresses = |nodes: &[u64], address: &dyn Fn(u64) -> String| {
        nodes
            .iter()
            .map(|id| address(*id))
            .collect::<Vec<_>>()
            .join(",")
    };
    let app_env = |urls: &[u64], sentinels: &[u64]| {
        vec![
            (
                "CURFEW_URL",
                join_addresses(urls, &|id| format!("http://{}", cluster.api(id))),
            ),
            ("CURFEW_API_KEY", key.clone()),
            ("CURFEW_AUDIENCE", "shop".to_owned()),
            ("REDIS_URL", format!("redis://:{key}@{}", cluster.redis(1))),
            ("REDIS_SENTINEL_NAME", "curfew".to_owned()),
            (
                "REDIS_SENTINELS",
                join_addresses(sentinels, &|id| cluster.sentinel(id).to_string()),
            ),
        ]
    };
    let full_env = app_env(&[1, 2, 3], &[1, 2, 3]);
    wait_for_findings(DOCTOR, &full_env, 0, &["logins_missing"]);
    let login = r#"{"cookie":{"originalMaxAge":1,"path":"/"},"passport":{"user":7}}"#;
    let reply =
        RedisClient::log_in(cluster.redis(1), &key).call(&["SETEX", "sess:1", "3600", login]);
    assert_eq!(reply, "+OK\r\n");

    let operator_findings = ["service_missing", "backup_ends_sessions", "not_checked"];
    for (environment, expected) in [
        (&full_env, &[][..]),
        (&node_env(&cluster, 3), &operator_findings),
    ] {
        let report = wait_for_findings(DOCTOR, environment, 0, expected).to_string();
        assert_eq!(report.matches("address_works").count(), 9, "{report}");
    }
    // Retry, because a key's first use appends a log entry and other entries may be in flight.
    wait_until("doctor appends nothing to the log", || {
        let last_log_index = || cluster.metric(1, "curfew_raft_last_log_index");
        let before = last_log_index();
        wait_for_findings(DOCTOR, &full_env, 0, &[]);
        if last_log_index() == before {
            Ok(())
        } else {
            Err(format!("the log grew from {before}"))
        }
    });
    wait_for_findings(
        DOCTOR,
        &app_env(&[1], &[]),
        0,
        &["nodes_missing", "no_sentinels"],
    );
    wait_for_findings(
        DOCTOR,
        &app_env(&[1, 2], &[3]),
        0,
        &["nodes_missing", "nodes_missing"],
    );
    let tls_url = format!("rediss://:{key}@{}", cluster.redis(1));
    let wrong_scheme_env = [app_env(&[1, 2, 3], &[]), vec![("REDIS_URL", tls_url)]].concat();
    wait_for_findings(
        DOCTOR,
        &wrong_scheme_env,
        1,
        &["scheme_wrong", "no_sentinels"],
    );

    cluster.kill(2);
    fs::remove_dir_all(&backups).expect("the directory is removed");
    wait_for_findings(STATUS, &operator_env(&cluster, 1), 0, &["node_down"]);
    cluster.start(2);
    cluster.wait_all_fresh();
    cluster.step_wall_clock(3, 3_600_000);
    let problems = ["clock_wrong", "backup_failed"];
    let operator_report =
        wait_for_findings(STATUS, &operator_env(&cluster, 1), 0, &problems).to_string();
    let app_report = wait_for_findings(DOCTOR, &full_env, 0, &problems).to_string();
    assert!(
        operator_report.contains("doctor-backups") && !app_report.contains("doctor-backups"),
        "{app_report}"
    );
    cluster.step_wall_clock(3, 0);
    wait_for_findings(STATUS, &operator_env(&cluster, 1), 0, &["backup_failed"]);
    fs::create_dir(&backups).expect("the directory is created");
    cluster.kill(2);
    cluster.start(2);
    wait_for_findings(STATUS, &operator_env(&cluster, 1), 0, &[]);

    let survivor = cluster.wait_all_fresh();
    let dead: Vec<u64> = (1..=3).filter(|id| *id != survivor).collect();
    let fetch_anonymously = || {
        let request = ureq::get(format!("http://{}/verdict", cluster.admin(survivor)))
            .header("X-Forwarded-For", "192.0.2.1");
        request
            .call()
            .map(|mut response| response.body_mut().read_to_string().expect("text"))
    };
    assert!(matches!(
        fetch_anonymously(),
        Err(ureq::Error::StatusCode(401))
    ));
    dead.iter().for_each(|id| cluster.kill(*id));
    let text = wait_until("the node has no leader", || {
        let output = run_curfew(STATUS, &operator_env(&cluster, survivor));
        let text = combined_output(&output)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        if text.contains("leader none") && output.status.code() == Some(1) {
            Ok(text)
        } else {
            Err(text)
        }
    });
    let outage_message = format!("nodes {} and {} are not responding", dead[0], dead[1]);
    assert!(
        text.contains(&outage_message) && text.contains("curfew recover quorum"),
        "{text}"
    );
    assert_eq!(text.matches("leader").count(), 1, "{text}");
    let status = run_curfew(
        &["cluster", "status", "--json"],
        &operator_env(&cluster, survivor),
    );
    let status: Value = serde_json::from_slice(&status.stdout).expect("JSON");
    for member in status["members"].as_array().expect("members") {
        assert_eq!(
            member["reachable"],
            member["node_id"] == survivor,
            "{status}"
        );
    }
    let public_report = fetch_anonymously().expect("the verdict");
    assert!(
        public_report.contains(&outage_message) && !public_report.contains("127.0.0."),
        "{public_report}"
    );
    for environment in [&full_env, &node_env(&cluster, survivor)] {
        let output = run_curfew(DOCTOR, environment);
        assert!(
            output.status.code() == Some(1) && combined_output(&output).contains(&outage_message),
            "{}",
            combined_output(&output)
        );
    }
    dead.iter().for_each(|id| cluster.start(*id));
    wait_for_findings(STATUS, &operator_env(&cluster, survivor), 0, &[]);
}

#[test]
fn doctor_warns_when_jwks_clients_depend_on_one_node() {
    let cluster = TestCluster::launch("doctor-issuer", 3);
    let client = cluster.client("test");
    let is_reported = || {
        combined_output(&run_curfew(DOCTOR, &operator_env(&cluster, 1)))
            .contains("issuer_at_one_node")
    };
    let fetch = |path| {
        assert_eq!(
            client
                .request(2, "GET", path, None)
                .expect("a response")
                .status,
            200
        )
    };
    // Key fetches by Curfew's verifiers or by `doctor` itself must not trigger the warning.
    fetch("/.well-known/jwks.json?alg=all");
    assert_eq!([is_reported(), is_reported()], [false; 2]);
    fetch("/.well-known/jwks.json");
    wait_until("doctor warns", || {
        is_reported().then_some(()).ok_or("no warning".to_owned())
    });
}

#[test]
fn closed_peer_port_is_reported_until_reopened() {
    let cluster = TestCluster::launch_with(
        ClusterPlan::new("doctor-port", 3)
            .release_binary(&binary::without_faults())
            .behind_relays(),
    );
    let node = cluster.any_follower();
    wait_until("the cluster has recorded the address", || {
        let log = cluster.log(node);
        log.contains("the cluster can reach this node at its address")
            .then_some(())
            .ok_or(log)
    });
    cluster.kill(node);
    cluster.set_relay(node, LinkState::Reset);
    cluster.start(node);
    wait_until("the node reports that it is unreachable", || {
        let text = combined_output(&run_curfew(DOCTOR, &node_env(&cluster, node)));
        (text.contains("is not reachable at its address") && text.contains("node_not_reached"))
            .then_some(())
            .ok_or(text)
    });
    cluster.set_relay(node, LinkState::Pass);
    wait_for_findings(STATUS, &operator_env(&cluster, node), 0, &[]);
}
