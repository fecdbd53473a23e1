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

/// One browser of an application with PHP's `rediscluster` handler, which picks a node for each key.
struct PhpBrowser<'a> {
    cluster: &'a TestCluster,
    user: String,
}

impl PhpBrowser<'_> {
    fn key(&self, number: u64) -> String {
        format!("PHPREDIS_SESSION:{}k{number}", self.user)
    }

    /// Connects and reads a key, as a request does when it starts or regenerates its ID.
    fn open(&self, node: u64, number: u64) -> Result<RedisClient, String> {
        let mut request = connect(self.cluster, node)?;
        send(&mut request, &["CLUSTER", "SLOTS"])?;
        get(&mut request, &self.key(number)).map(|_| request)
    }

    /// Saves the login, and returns whether the node accepted the command.
    fn save(&self, mut request: RedisClient, number: u64) -> Result<bool, String> {
        let value = Application::Php.value(&self.user, 1);
        match send(
            &mut request,
            &["SET", &self.key(number), &value, "EX", "86400"],
        )? {
            RedisReply::Simple(_) => Ok(true),
            RedisReply::Error(error) if error.starts_with("LATESAVE") => Ok(false),
            other => panic!("SET returned {other:?}"),
        }
    }

    fn delete(&self, mut request: RedisClient, number: u64) -> Result<(), String> {
        send(&mut request, &["DEL", &self.key(number)]).map(drop)
    }

    fn revoke(&self) {
        revoke(self.cluster, 1, &self.user, &self.key(0));
    }

    /// The browser returns with its first key, and logs in, which regenerates a new key.
    fn log_in_again(&self, page_node: u64, login_node: u64) -> Result<bool, String> {
        self.open(page_node, 0)?;
        self.delete(self.open(page_node, 8)?, 8)?;
        self.save(self.open(login_node, 9)?, 9)
    }
}

/// Logs a new browser in under its key 0, and asserts that the steps return true, whichever nodes
/// they use. If a node doesn't reply, another browser starts over.
fn assert_on_any_nodes(name: &str, steps: impl Fn(&PhpBrowser, [u64; 3]) -> Result<bool, String>) {
    let cluster = TestCluster::launch_with(ClusterPlan::new(name, 3).redis(&["user_id"]));
    let mut browsers = 0;
    for nodes in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
        let holds = wait_until("every step has a reply", || {
            browsers += 1;
            let user = format!("user{browsers}");
            let browser = PhpBrowser {
                cluster: &cluster,
                user,
            };
            assert!(browser.save(browser.open(nodes[0], 0)?, 0)?);
            steps(&browser, nodes)
        });
        assert!(holds, "on the nodes {nodes:?}");
    }
    conditions::check_final_state(&cluster);
}

#[test]
fn real_login_follows_a_late_save_on_any_node() {
    assert_on_any_nodes("late_login", |browser, [first, second, third]| {
        let late_request = browser.open(first, 0)?;
        browser.revoke();
        browser.save(late_request, 0)?;
        browser.log_in_again(second, third)
    });
}

#[test]
fn unchanged_login_cannot_escape_to_another_node() {
    assert_on_any_nodes("late_copy", |browser, [first, second, _]| {
        let request = browser.open(first, 0)?;
        browser.save(request, 0)?;
        // Another visitor logs in meanwhile.
        browser.delete(browser.open(second, 7)?, 7)?;
        let request = browser.open(second, 1)?;
        browser.revoke();
        Ok(!browser.save(request, 1)?)
    });
}

#[test]
fn logout_spares_another_device_that_moves_to_another_node() {
    assert_on_any_nodes("late_device", |browser, [first, second, third]| {
        browser.save(browser.open(first, 5)?, 5)?;
        browser.save(browser.open(first, 0)?, 0)?;
        let request = browser.open(second, 1)?;
        browser.delete(browser.open(third, 5)?, 5)?;
        browser.save(request, 1)
    });
}

#[test]
fn deleted_login_cannot_escape_to_another_node() {
    assert_on_any_nodes("late_deleted", |browser, [first, second, _]| {
        browser.delete(browser.open(first, 0)?, 0)?;
        let request = browser.open(second, 1)?;
        browser.revoke();
        Ok(!browser.save(request, 1)?)
    });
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
