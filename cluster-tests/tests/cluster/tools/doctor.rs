//! `curfew cluster status` and `curfew doctor` diagnose problems on any member.
//!
//! 1. An application configured with three nodes gets no warnings, and the log does not grow. With
//!    only one node, it is warned that it has no failover.
//! 2. Node 2's backup fails, and node 3's clock jumps. Node 1 reports both.
//! 3. Two nodes crash. The former leader lists them and reports that there is no leader. An
//!    unauthenticated caller gets the same report without addresses.
//! 4. In another cluster, node 3's peer port is temporarily closed.

use cluster_tests::binary::{self, without_settings};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::wait_until;
use cluster_tests::machines::said_by;
use cluster_tests::proxy::LinkState;
use serde_json::{Value, json};
use std::fs;
use std::process::{Command, Output, Stdio};
use test_support::redis::RedisClient;

/// The default session limit would trigger a low-memory finding on small machines.
const SMALL: &str = "[policy]\nsessions_max = 10000";

type Environment = Vec<(&'static str, String)>;

fn curfew(args: &[&str], environment: &Environment) -> Output {
    let mut command = Command::new(binary::plain());
    without_settings(&mut command).env_remove("REDIS_URL");
    command.args(args).envs(environment.clone());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = binary::start(&mut command).expect("the program starts");
    child.wait_with_output().expect("the program ends")
}

/// Returns the environment of a shell on the node's host, without an API key.
fn beside(cluster: &TestCluster, node: u64) -> Environment {
    vec![(
        "CURFEW_ADMIN_URL",
        format!("http://{}", cluster.admin(node)),
    )]
}

fn operator(cluster: &TestCluster, node: u64) -> Environment {
    [
        beside(cluster, node),
        vec![("CURFEW_API_KEY", cluster.root_key().to_owned())],
    ]
    .concat()
}

/// Reruns a command until it exits with `code` and reports exactly the `expected` problems. Returns
/// the JSON report.
#[track_caller]
fn finds(args: &[&str], environment: &Environment, code: i32, expected: &[&str]) -> Value {
    wait_until(&format!("{args:?} finds {expected:?}"), || {
        let output = curfew(&[args, &["--json"]].concat(), environment);
        let report: Value = serde_json::from_slice(&output.stdout).map_err(|_| said_by(&output))?;
        let findings = report["findings"].as_array().expect("findings").iter();
        let names: Vec<_> = findings
            .filter(|it| it["level"] != "ok")
            .filter_map(|it| it["name"].as_str())
            .collect();
        if names == expected && output.status.code() == Some(code) {
            Ok(report)
        } else {
            Err(said_by(&output))
        }
    })
}

const STATUS: &[&str] = &["cluster", "status"];
const DOCTOR: &[&str] = &["doctor"];

#[test]
fn one_node_reports_on_all() {
    let cluster = TestCluster::planned(
        ClusterPlan::new("doctor", 3)
            .settings(SMALL)
            .redis(&[])
            .sentinels(),
    );
    let backups = cluster.config_file(2).with_file_name("doctor-backups");
    fs::create_dir(&backups).expect("a folder");
    cluster.sets(2, "CURFEW__BACKUP__DIRECTORY", &backups.to_string_lossy());
    cluster.sets(2, "CURFEW__BACKUP__REVOCATIONS", "false");
    cluster.start_all();
    cluster.all_fresh();
    let client = cluster.client("test");
    let key = wait_until("the application is added", || {
        let body = json!({"name": "shop"});
        let answer = client.ask_admin(1, "POST", "/admin/v1/applications", Some(&body));
        let answer = answer.map_err(|error| error.to_string())?;
        answer.body["key"]
            .as_str()
            .map(str::to_owned)
            .ok_or(answer.text)
    });
    let list = |nodes: &[u64], at: &dyn Fn(u64) -> String| {
        nodes.iter().map(|id| at(*id)).collect::<Vec<_>>().join(",")
    };
    let shop = |urls: &[u64], sentinels: &[u64]| {
        vec![
            (
                "CURFEW_URL",
                list(urls, &|id| format!("http://{}", cluster.api(id))),
            ),
            ("CURFEW_API_KEY", key.clone()),
            ("CURFEW_AUDIENCE", "shop".to_owned()),
            ("REDIS_URL", format!("redis://:{key}@{}", cluster.redis(1))),
            ("REDIS_SENTINEL_NAME", "curfew".to_owned()),
            (
                "REDIS_SENTINELS",
                list(sentinels, &|id| cluster.sentinel(id).to_string()),
            ),
        ]
    };
    let all = shop(&[1, 2, 3], &[1, 2, 3]);
    finds(DOCTOR, &all, 0, &["logins_missing"]);
    let login = r#"{"cookie":{"originalMaxAge":1,"path":"/"},"passport":{"user":7}}"#;
    let saved =
        RedisClient::log_in(cluster.redis(1), &key).call(&["SETEX", "sess:1", "3600", login]);
    assert_eq!(saved, "+OK\r\n");

    let for_operators = ["service_missing", "backup_ends_sessions", "not_checked"];
    for (environment, lacks) in [(&all, &[][..]), (&beside(&cluster, 3), &for_operators)] {
        let report = finds(DOCTOR, environment, 0, lacks).to_string();
        assert_eq!(report.matches("address_works").count(), 9, "{report}");
    }
    // Retry, because a key's first use appends a log entry and other entries may be in flight.
    wait_until("a check leaves the log as it is", || {
        let logged = || cluster.metric(1, "curfew_raft_last_log_index");
        let before = logged();
        finds(DOCTOR, &all, 0, &[]);
        if logged() == before {
            Ok(())
        } else {
            Err(format!("it has grown from {before}"))
        }
    });
    finds(
        DOCTOR,
        &shop(&[1], &[]),
        0,
        &["nodes_missing", "no_sentinels"],
    );
    finds(
        DOCTOR,
        &shop(&[1, 2], &[3]),
        0,
        &["nodes_missing", "nodes_missing"],
    );
    let with_tls = format!("rediss://:{key}@{}", cluster.redis(1));
    let mixed_up = [shop(&[1, 2, 3], &[]), vec![("REDIS_URL", with_tls)]].concat();
    finds(DOCTOR, &mixed_up, 1, &["scheme_wrong", "no_sentinels"]);

    cluster.kill(2);
    fs::remove_dir_all(&backups).expect("removed");
    finds(STATUS, &operator(&cluster, 1), 0, &["node_down"]);
    cluster.start(2);
    cluster.all_fresh();
    cluster.step_wall_clock(3, 3_600_000);
    let troubles = ["clock_wrong", "backup_failed"];
    let of_operator = finds(STATUS, &operator(&cluster, 1), 0, &troubles).to_string();
    let of_shop = finds(DOCTOR, &all, 0, &troubles).to_string();
    assert!(
        of_operator.contains("doctor-backups") && !of_shop.contains("doctor-backups"),
        "{of_shop}"
    );
    cluster.step_wall_clock(3, 0);
    finds(STATUS, &operator(&cluster, 1), 0, &["backup_failed"]);
    fs::create_dir(&backups).expect("a folder");
    cluster.kill(2);
    cluster.start(2);
    finds(STATUS, &operator(&cluster, 1), 0, &[]);

    let left = cluster.all_fresh();
    let dead: Vec<u64> = (1..=3).filter(|id| *id != left).collect();
    let stranger = || {
        let request = ureq::get(format!("http://{}/verdict", cluster.admin(left)))
            .header("X-Forwarded-For", "192.0.2.1");
        request
            .call()
            .map(|mut it| it.body_mut().read_to_string().expect("text"))
    };
    assert!(matches!(stranger(), Err(ureq::Error::StatusCode(401))));
    dead.iter().for_each(|id| cluster.kill(*id));
    let said = wait_until("the node has no leader", || {
        let output = curfew(STATUS, &operator(&cluster, left));
        let said = said_by(&output)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        if said.contains("leader none") && output.status.code() == Some(1) {
            Ok(said)
        } else {
            Err(said)
        }
    });
    let silent = format!("nodes {} and {} are not responding", dead[0], dead[1]);
    assert!(
        said.contains(&silent) && said.contains("curfew recover quorum"),
        "{said}"
    );
    assert_eq!(said.matches("leader").count(), 1, "{said}");
    let status = curfew(&["cluster", "status", "--json"], &operator(&cluster, left));
    let status: Value = serde_json::from_slice(&status.stdout).expect("JSON");
    for member in status["members"].as_array().expect("members") {
        assert_eq!(member["reachable"], member["node_id"] == left, "{status}");
    }
    let received = stranger().expect("the verdict");
    assert!(
        received.contains(&silent) && !received.contains("127.0.0."),
        "{received}"
    );
    for environment in [&all, &beside(&cluster, left)] {
        let output = curfew(DOCTOR, environment);
        assert!(
            output.status.code() == Some(1) && said_by(&output).contains(&silent),
            "{}",
            said_by(&output)
        );
    }
    dead.iter().for_each(|id| cluster.start(*id));
    finds(STATUS, &operator(&cluster, left), 0, &[]);
}

#[test]
fn plain_jwt_library_that_depends_on_one_node_is_reported() {
    let cluster = TestCluster::formed("doctor-issuer", 3);
    let client = cluster.client("test");
    let is_reported =
        || said_by(&curfew(DOCTOR, &operator(&cluster, 1))).contains("issuer_at_one_node");
    let fetch = |path| {
        assert_eq!(
            client.ask(2, "GET", path, None).expect("a response").status,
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
fn closed_port_is_found_until_it_opens() {
    let cluster = TestCluster::formed_as(
        ClusterPlan::new("doctor-port", 3)
            .released(&binary::plain())
            .behind_relays(),
    );
    let closed = cluster.a_follower();
    wait_until("the cluster has recorded the address", || {
        let log = cluster.log(closed);
        log.contains("the cluster can reach this node at its address")
            .then_some(())
            .ok_or(log)
    });
    cluster.kill(closed);
    cluster.set_relay(closed, LinkState::Reset);
    cluster.start(closed);
    wait_until("the node says that it is not reached", || {
        let said = said_by(&curfew(DOCTOR, &beside(&cluster, closed)));
        (said.contains("is not reachable at its address") && said.contains("node_not_reached"))
            .then_some(())
            .ok_or(said)
    });
    cluster.set_relay(closed, LinkState::Pass);
    finds(STATUS, &operator(&cluster, closed), 0, &[]);
}
