//! G1, G10: nobody is logged out when machines fail.
//!
//! 1. A browser reloads a page. Each load reads the session from a follower and increments its
//!    visit count.
//! 2. The leader is killed. A load may fail temporarily, but it never finds the session missing or
//!    loses an acknowledged visit.
//! 3. All nodes are killed and restarted, and the last acknowledged visit survives.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use std::io;

const KEY: &str = "sess:reloading-browser-0001";
/// The number of page loads before, and again after, the leader is killed.
const PAGES: u64 = 20;

struct Browser {
    at: std::net::SocketAddr,
    key: String,
    acknowledged: u64,
}

impl Browser {
    fn page_soon(&mut self) {
        wait_until("a page", || self.page().map_err(|error| error.to_string()));
    }

    /// Reads the session and increments its visit count.
    fn page(&mut self) -> io::Result<()> {
        let mut client = RedisClient::connect(self.at, &self.key)?;
        let found = client.get(KEY)?;
        let visits = found.as_deref().map_or(0, visits_of);
        assert!(
            visits >= self.acknowledged,
            "{} visits were acknowledged, and the page found {found:?}",
            self.acknowledged
        );
        let value = format!(
            r#"{{"cookie":{{"originalMaxAge":null,"expires":null,"httpOnly":true,"path":"/"}},"visits":{},"passport":{{"user":"ann"}}}}"#,
            visits + 1
        );
        match client.ask(&["SET", KEY, &value, "EX", "86400"])? {
            RedisAnswer::Word(_) => {
                self.acknowledged = visits + 1;
                Ok(())
            }
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }
}

fn visits_of(value: &str) -> u64 {
    let value: serde_json::Value = serde_json::from_str(value).expect("the value that was saved");
    value["visits"].as_u64().expect("a number of visits")
}

#[test]
fn no_page_finds_the_session_gone() {
    let cluster = TestCluster::formed_as(ClusterPlan::new("pages_without_a_leader", 3).redis(&[]));
    let leader = cluster.wait_leader();
    let mut browser = Browser {
        at: cluster.redis(cluster.a_follower()),
        key: cluster.root_key().to_owned(),
        acknowledged: 0,
    };
    for _ in 0..PAGES {
        browser.page_soon();
    }
    cluster.kill(leader);
    for _ in 0..PAGES {
        browser.page_soon();
    }
    assert!(browser.acknowledged >= 2 * PAGES);
    cluster.start(leader);
    cluster.all_fresh();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    cluster.all_fresh();
    browser.page_soon();
    facts::check_final_state(&cluster);
}
