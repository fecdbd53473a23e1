//! G1, G10: nobody is logged out when machines fail.
//!
//! 1. A browser reloads a page. Each load reads the session from a follower and increments its
//!    visit count.
//! 2. The leader is killed. A load may fail temporarily, but it never finds the session missing or
//!    loses an acknowledged visit.
//! 3. All nodes are killed and restarted, and the last acknowledged visit survives.

use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::redis_client::{RedisClient, RedisReply};
use std::io;

const SESSION_KEY: &str = "sess:reloading-browser-0001";
/// The number of page loads before, and again after, the leader is killed.
const PAGE_LOADS: u64 = 20;

struct Browser {
    address: std::net::SocketAddr,
    api_key: String,
    acknowledged_visits: u64,
}

impl Browser {
    fn load_page_with_retry(&mut self) {
        wait_until("a page", || {
            self.load_page().map_err(|error| error.to_string())
        });
    }

    /// Reads the session and increments its visit count.
    fn load_page(&mut self) -> io::Result<()> {
        let mut client = RedisClient::connect(self.address, &self.api_key)?;
        let session = client.get(SESSION_KEY)?;
        let visits = session.as_deref().map_or(0, parse_visits);
        assert!(
            visits >= self.acknowledged_visits,
            "{} visits were acknowledged, and the page found {session:?}",
            self.acknowledged_visits
        );
        let value = format!(
            r#"{{"cookie":{{"originalMaxAge":null,"expires":null,"httpOnly":true,"path":"/"}},"visits":{},"passport":{{"user":"ann"}}}}"#,
            visits + 1
        );
        match client.request(&["SET", SESSION_KEY, &value, "EX", "86400"])? {
            RedisReply::Simple(_) => {
                self.acknowledged_visits = visits + 1;
                Ok(())
            }
            other => Err(io::Error::other(format!("{other:?}"))),
        }
    }
}

fn parse_visits(value: &str) -> u64 {
    let value: serde_json::Value = serde_json::from_str(value).expect("the value that was saved");
    value["visits"].as_u64().expect("a number of visits")
}

#[test]
fn session_survives_failover_and_full_restart() {
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("pages_without_a_leader", 3).redis(&[]));
    let leader = cluster.wait_leader();
    let mut browser = Browser {
        address: cluster.redis(cluster.any_follower()),
        api_key: cluster.root_key().to_owned(),
        acknowledged_visits: 0,
    };
    for _ in 0..PAGE_LOADS {
        browser.load_page_with_retry();
    }
    cluster.kill(leader);
    for _ in 0..PAGE_LOADS {
        browser.load_page_with_retry();
    }
    assert!(browser.acknowledged_visits >= 2 * PAGE_LOADS);
    cluster.start(leader);
    cluster.wait_all_fresh();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    cluster.wait_all_fresh();
    browser.load_page_with_retry();
    conditions::check_final_state(&cluster);
}
