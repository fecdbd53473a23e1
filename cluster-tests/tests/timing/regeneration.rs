//! The maximum age follows a PHP login, although each connection reaches a different node.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::wait_for;
use cluster_tests::redis_client::RedisClient;
use serde_json::json;

fn login(user: &str, counter: u64) -> String {
    format!(r#"__id|s:3:"{user}";__authKey|N;counter|i:{counter};"#)
}

#[test]
fn regenerated_id_keeps_its_age_and_new_login_starts_its_own() {
    let cluster = TestCluster::launch_with(ClusterPlan::new("regeneration", 3).redis(&[]));
    let operator = cluster.client("operator");
    let set_max_age = |seconds: u64| {
        let body = json!({"session_max_age_seconds": seconds});
        let outcome = operator.admin_write(1, "PATCH", "/admin/v1/policy", Some(&body));
        outcome.expect_applied("the policy change");
    };
    let [mut first, mut second, mut phone] =
        [1, 2, 3].map(|node| RedisClient::log_in(cluster.redis(node), cluster.root_key()));
    set_max_age(600);
    for user in ["ada", "bob", "cyd", "dan", "eve"] {
        first.request_with_retry(&["SETEX", user, "86400", &login(user, 0)]);
    }
    // Only a new authentication gets the higher value.
    set_max_age(7_200);
    let is_uncertain = || {
        let findings = operator.request(1, "GET", "/v1/findings", None);
        findings.is_ok_and(|response| response.text.contains("max_age_uncertain"))
    };
    // Each command of the old connection comes just before the new connection reads the new key.
    let mut keeps_age = |user: &str, commands: &[String], counter: u64| {
        for command in commands {
            let is_old = command.split(' ').nth(1) == Some(user);
            let client = if is_old { &mut first } else { &mut phone };
            client.request_with_retry(&command.split(' ').collect::<Vec<_>>());
        }
        let key = format!("{user}-new");
        second.request_with_retry(&["GET", &key]);
        second.request_with_retry(&["SETEX", &key, "86400", &login(user, counter)]);
        let ttl = second.run(&format!("TTL {key}"));
        ttl[1..].trim().parse::<u64>().expect("the key exists") <= 600
    };
    let save = |user: &str, counter| format!("SETEX {user} 86400 {}", login(user, counter));
    let login_page = |key: &str| ["GET", "DEL"].map(|command| format!("{command} {key}"));

    assert!(keeps_age("ada", &["DEL ada".to_owned()], 1));
    assert!(keeps_age("bob", &[save("bob", 0)], 0));
    assert!(keeps_age("cyd", &[save("cyd", 1)], 1));
    let logout_and_login = [&["DEL dan".to_owned()][..], &login_page("visitor")].concat();
    assert!(!keeps_age("dan", &logout_and_login, 0));
    assert!(!is_uncertain());

    let [open, close] = login_page("phone");
    assert!(!keeps_age("eve", &[open, save("eve", 1), close], 0));
    wait_for("the finding", || is_uncertain().then_some(()));
}
