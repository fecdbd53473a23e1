//! G5: an in-flight request cannot revive a revoked session.
//!
//! 1. Users log in to an application that stores sessions in the cluster. A request reads the
//!    session from one node.
//! 2. The request saves the session to a second node while the user's sessions are revoked on a
//!    third. Regardless of order, no node has the login afterward.
//! 3. The same browser logs in again, with a new key (like Express) or the old key
//!    (like PHP). Every node has the new login.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::redis_client::{RedisClient, RedisReply};
use cluster_tests::rng::Rng;
use serde_json::json;
use std::thread;

const LOGINS_PER_APPLICATION: u64 = 25;

/// How an application stores its sessions.
#[derive(Clone, Copy, Debug)]
enum Application {
    Express,
    Php,
}

impl Application {
    fn key(self, browser: u64, login: u64) -> String {
        match self {
            Self::Express => format!("sess:browser-{browser}-login-{login}"),
            Self::Php => format!("PHPREDIS_SESSION:browser{browser}"),
        }
    }

    fn value(self, user: &str, visits: u64) -> String {
        match self {
            Self::Express => {
                let cookie =
                    json!({"originalMaxAge": null, "expires": null, "httpOnly": true, "path": "/"});
                json!({"cookie": cookie, "visits": visits, "passport": {"user": user}}).to_string()
            }
            Self::Php => format!("visits|i:{visits};user_id|s:{}:\"{user}\";", user.len()),
        }
    }
}

#[test]
fn late_write_does_not_revive_a_session() {
    let mut rng = Rng::from_env("late_writes");
    let cluster = TestCluster::launch_with(ClusterPlan::new("late_writes", 3).redis(&["user_id"]));
    for application in [Application::Express, Application::Php] {
        for browser in 0..LOGINS_PER_APPLICATION {
            let nodes = [(); 3].map(|()| 1 + rng.below(3));
            revoke_during_save(&cluster, application, browser, nodes);
        }
        for browser in 0..LOGINS_PER_APPLICATION {
            log_in_again(&cluster, application, browser, 1 + rng.below(3));
        }
    }
    conditions::check_final_state(&cluster);
}

/// PHP's `rediscluster` handler picks a node for each key, so each step uses a different one.
#[test]
fn real_login_follows_a_late_save_on_any_node() {
    let cluster = TestCluster::launch_with(ClusterPlan::new("late_login", 3).redis(&["user_id"]));
    let mut browser = 0;
    for [save_node, page_node, login_node] in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
        let reply = wait_until("every step has a reply", || {
            browser += 1;
            let user = format!("user-{browser}");
            let value = Application::Php.value(&user, 1);
            let [old, unused, new] = [1, 2, 3].map(|n| format!("PHPREDIS_SESSION:b{browser}k{n}"));
            let open = |node, key: &str| {
                let mut connection = connect(&cluster, node)?;
                get(&mut connection, key).map(|_| connection)
            };
            set(&mut open(save_node, &old)?, &old, &value)?;
            let mut late_request = open(save_node, &old)?;
            revoke(&cluster, save_node, &user, &old);
            set(&mut late_request, &old, &value)?;
            // The browser returns, gets a new key, and logs in, which regenerates that key.
            open(page_node, &old)?;
            send(&mut open(page_node, &unused)?, &["DEL", &unused])?;
            let login = ["SET", &new, &value, "EX", "86400"];
            send(&mut open(login_node, &new)?, &login)
        });
        assert_eq!(reply, RedisReply::Simple("OK".to_owned()));
    }
    conditions::check_final_state(&cluster);
}

fn revoke_during_save(
    cluster: &TestCluster,
    application: Application,
    browser: u64,
    [read_node, save_node, revoke_node]: [u64; 3],
) {
    println!(
        "{application:?} browser {browser}: read on {read_node}, save on {save_node}, revoke on {revoke_node}"
    );
    let user = format!("user-{browser}");
    let key = application.key(browser, 1);
    let first_value = application.value(&user, 1);
    let connection = wait_until("a page has read the session", || {
        let mut connection = connect(cluster, read_node)?;
        get(&mut connection, &key)?;
        set(&mut connection, &key, &first_value)?;
        assert_eq!(get(&mut connection, &key)?.as_ref(), Some(&first_value));
        // A PHP process reads and saves on one connection. Other applications use a pool.
        match application {
            Application::Express => connect(cluster, save_node),
            Application::Php => Ok(connection),
        }
    });

    let save_result = thread::scope(|scope| {
        // The session must stay revoked whether this save is applied, rejected, or unacknowledged.
        let save_thread =
            scope.spawn(|| set(&mut { connection }, &key, &application.value(&user, 2)));
        revoke(cluster, revoke_node, &user, &key);
        save_thread.join().expect("the save does not panic")
    });
    println!("the concurrent save returned {save_result:?}");
    assert_value_everywhere(cluster, &key, None);
}

fn log_in_again(cluster: &TestCluster, application: Application, browser: u64, save_node: u64) {
    let user = format!("user-{browser}");
    let key = application.key(browser, 2);
    let value = application.value(&user, 3);
    wait_until("the user has logged in again", || {
        let mut connection = connect(cluster, save_node)?;
        // An earlier attempt with an unknown outcome may have been applied.
        let stored = get(&mut connection, &key)?;
        assert!(
            stored.as_ref().is_none_or(|stored| *stored == value),
            "{stored:?}"
        );
        set(&mut connection, &key, &value)
    });
    assert_value_everywhere(cluster, &key, Some(&value));
}

/// The idempotency key keeps a delayed first attempt from revoking the next login.
fn revoke(cluster: &TestCluster, node: u64, user: &str, key: &str) {
    let client = cluster.client("test");
    let body = json!({"user_id": user});
    let idempotency_key = format!("revoke-{key}");
    let headers = [("Idempotency-Key", idempotency_key.as_str())];
    wait_until("a revocation", || {
        let response =
            client.request_with(node, "POST", "/v1/sessions/revoke", Some(&body), &headers);
        let response = response.map_err(|error| error.to_string())?;
        println!(
            "the revocation returned {} {}",
            response.status, response.text
        );
        (response.status == 200).then_some(()).ok_or(response.text)
    });
}

#[track_caller]
fn assert_value_everywhere(cluster: &TestCluster, key: &str, expected: Option<&str>) {
    let stored =
        [1, 2, 3].map(|node| wait_until("a read", || get(&mut connect(cluster, node)?, key)));
    assert_eq!(
        stored.each_ref().map(Option::as_deref),
        [expected; 3],
        "{key} on nodes 1, 2, and 3"
    );
}

// A node replies `LOADING` if it did not apply a command, and closes the connection if the outcome
// is unknown. Both are normal on a slow machine, so these functions return them as errors.

fn connect(cluster: &TestCluster, node: u64) -> Result<RedisClient, String> {
    RedisClient::connect(cluster.redis(node), cluster.root_key()).map_err(|error| error.to_string())
}

fn get(client: &mut RedisClient, key: &str) -> Result<Option<String>, String> {
    client.get(key).map_err(|error| error.to_string())
}

fn set(client: &mut RedisClient, key: &str, value: &str) -> Result<(), String> {
    match send(client, &["SET", key, value, "EX", "86400"])? {
        RedisReply::Simple(status) if status == "OK" => Ok(()),
        // The key is still in quarantine.
        RedisReply::Error(error) if error.starts_with("LATESAVE") => Err(error),
        other => panic!("SET returned {other:?}"),
    }
}

fn send(client: &mut RedisClient, command: &[&str]) -> Result<RedisReply, String> {
    match client.request(command) {
        Ok(RedisReply::Error(error)) if error.starts_with("LOADING") => Err(error),
        reply => reply.map_err(|error| format!("unknown outcome: {error}")),
    }
}
