//! G10: a slightly lagging node must not reject a request just because it has yet to apply a change
//! that another node acknowledged.
//!
//! In each round, the leader acknowledges a change and a follower is queried immediately, without a
//! position:
//!
//! 1. The policy changes. The follower applies the new default and maximum lifetimes.
//! 2. A session gains a factor. The follower accepts the session for the resulting higher `acr`.
//! 3. A session is updated. The follower accepts an `If-Match` for the new version.

use cluster_tests::client::{NoAnswer, RecordingClient};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::http::HttpAnswer;
use serde_json::{Value, json};

/// Without a read barrier, a follower wrongly rejects about one request in eight, so this many
/// rounds reliably catch a regression.
const ROUNDS: usize = 60;

#[test]
fn lagging_follower_gives_no_wrong_refusal() {
    let cluster = TestCluster::planned(ClusterPlan::new("behind_by_a_moment", 3));
    cluster.start_all();
    let leader = cluster.all_fresh();
    let scenario = LateFollower {
        client: cluster.client("test"),
        leader,
        follower: cluster.a_follower(),
    };
    for round in 0..ROUNDS {
        scenario.a_policy(round % 2 == 0);
        scenario.a_factor();
        scenario.a_version();
    }
    facts::check_final_state(&cluster);
}

struct LateFollower {
    client: RecordingClient,
    leader: u64,
    follower: u64,
}

impl LateFollower {
    fn a_policy(&self, short: bool) {
        let (preset, longest) = if short {
            ("aal3", 12 * 3_600)
        } else {
            ("aal1", 30 * 86_400)
        };
        let made = good(|| {
            self.client.ask_admin(
                self.leader,
                "PUT",
                "/admin/v1/policy",
                Some(&json!({ "preset": preset })),
            )
        });
        let started = self.start(&json!({"user_id": "joe"}));
        let longer = self.start(&json!({"user_id": "joe", "ttl_seconds": longest}));
        let shown = good(|| {
            self.client
                .ask_admin(self.follower, "GET", "/admin/v1/policy", None)
        });
        assert_eq!(shown["version"], made["version"]);
        for answer in [started, longer] {
            // Of these two presets, only aal3 has an idle timeout.
            assert_eq!(
                answer["session"]["idle_expires_at"].is_null(),
                !short,
                "{preset}: {answer}"
            );
        }
    }

    fn a_factor(&self) {
        let factor = |method: &str| json!({"method": method});
        let body = json!({"user_id": "ann", "factors": [factor("pwd")]});
        let started = good(|| {
            self.client
                .ask(self.leader, "POST", "/v1/sessions", Some(&body))
        });
        let changed = good(|| {
            self.client.ask(
                self.leader,
                "PATCH",
                &path_of(&started),
                Some(&json!({"add_factor": factor("otp")})),
            )
        });
        let by_token = json!({"session_token": changed["session_token"]});
        let jwt = good(|| {
            self.client.ask(
                self.leader,
                "POST",
                "/v1/sessions/authenticate",
                Some(&by_token),
            )
        })["session_jwt"]
            .clone();
        let demand = json!({"session_jwt": jwt, "required_acr": "aal2"});
        good(|| {
            self.client.ask(
                self.follower,
                "POST",
                "/v1/sessions/authenticate",
                Some(&demand),
            )
        });
    }

    fn a_version(&self) {
        let started = self.start(&json!({"user_id": "eve"}));
        let path = path_of(&started);
        let changed = good(|| {
            self.client.ask(
                self.leader,
                "PATCH",
                &path,
                Some(&json!({"claims": {"role": "admin"}})),
            )
        });
        let version = format!("\"{}\"", changed["session"]["version"]);
        let body = json!({"claims": {"team": "blue"}});
        let again = good(|| {
            self.client.ask_with(
                self.follower,
                "PATCH",
                &path,
                Some(&body),
                &[("If-Match", &version)],
            )
        });
        let shown = good(|| self.client.ask(self.leader, "GET", &path, None));
        for answer in [again, shown] {
            assert_eq!(
                answer["session"]["claims"],
                json!({"role": "admin", "team": "blue"})
            );
        }
    }

    fn start(&self, body: &Value) -> Value {
        good(|| {
            self.client
                .ask(self.follower, "POST", "/v1/sessions", Some(body))
        })
    }
}

/// Retries a request while it returns 503, which means that it was not applied (for example, during
/// an election).
#[track_caller]
fn good(ask: impl Fn() -> Result<HttpAnswer, NoAnswer>) -> Value {
    wait_until("an answer other than 503", || {
        match ask().expect("an answer") {
            answer if answer.status == 503 => Err(answer.text),
            answer => {
                assert!(matches!(answer.status, 200 | 201), "{answer:?}");
                Ok(answer.body)
            }
        }
    })
}

fn path_of(started: &Value) -> String {
    format!(
        "/v1/sessions/{}",
        started["session"]["session_id"].as_str().expect("an id")
    )
}
