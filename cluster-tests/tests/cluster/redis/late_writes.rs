//! G5: a request that was under way does not bring a revoked session back.
//!
//! 1. Users log in to an application that keeps its sessions in the cluster. A page reads the
//!    session at one node.
//! 2. The page is saved at a second node while the user's sessions are revoked at a third. When both
//!    are done, no node has the login, whichever came first.
//! 3. The same browser logs in again at once. An application like Express uses a new key, one like
//!    PHP the old one. Every node has the new login.

use cluster_tests::chance::Chance;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use serde_json::json;
use std::thread;
use std::time::Duration;

/// Logins of each of the two kinds.
const LOGINS: u64 = 25;

/// How an application stores its sessions.
#[derive(Clone, Copy)]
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
    let mut chance = Chance::of_this_run("late_writes");
    let cluster = TestCluster::formed_as(ClusterPlan::new("late_writes", 3).redis(&["user_id"]));
    for application in [Application::Express, Application::Php] {
        for browser in 0..LOGINS {
            let nodes = [(); 3].map(|()| 1 + chance.below(3));
            revoked_while_saved(&cluster, application, browser, nodes);
        }
    }
    facts::happy_end(&cluster);
}

fn connect(cluster: &TestCluster, node: u64) -> RedisClient {
    RedisClient::connect(cluster.redis(node), cluster.root_key()).expect("a redis listener")
}

fn save(client: &mut RedisClient, key: &str, value: &str) {
    let saved = client.ask_surely(&["SET", key, value, "EX", "86400"]);
    assert_eq!(saved, RedisAnswer::Word("OK".to_owned()));
}

fn read(client: &mut RedisClient, key: &str) -> Option<String> {
    match client.ask_surely(&["GET", key]) {
        RedisAnswer::Value(value) => {
            value.map(|value| String::from_utf8_lossy(&value).into_owned())
        }
        other => panic!("{other:?} is no value"),
    }
}

fn revoked_while_saved(
    cluster: &TestCluster,
    application: Application,
    browser: u64,
    [reads, saves, revokes]: [u64; 3],
) {
    let user = format!("user-{browser}");
    let key = application.key(browser, 1);
    // A PHP process reads and saves on one connection, other applications on any.
    let mut page = connect(cluster, reads);
    read(&mut page, &key);
    save(&mut page, &key, &application.value(&user, 1));
    assert!(read(&mut page, &key).is_some());
    let mut page = match application {
        Application::Express => connect(cluster, saves),
        Application::Php => page,
    };

    thread::scope(|scope| {
        scope.spawn(|| save(&mut page, &key, &application.value(&user, 2)));
        let (client, body) = (cluster.client("story"), json!({"user_id": user}));
        wait_until("a revocation", Duration::from_secs(30), || {
            let revoked = client.ask(revokes, "POST", "/v1/sessions/revoke", Some(&body));
            match revoked {
                Ok(answer) if answer.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    });
    for node in 1..=3 {
        let left = read(&mut connect(cluster, node), &key);
        assert_eq!(left, None, "node {node} has the login of {user} again");
    }

    let key = application.key(browser, 2);
    let mut login = connect(cluster, saves);
    assert_eq!(read(&mut login, &key), None);
    save(&mut login, &key, &application.value(&user, 3));
    for node in 1..=3 {
        let found = read(&mut connect(cluster, node), &key);
        assert_eq!(found, Some(application.value(&user, 3)), "at node {node}");
    }
}
