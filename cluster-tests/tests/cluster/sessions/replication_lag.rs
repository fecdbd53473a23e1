//! G10: a slightly lagging node must not reject a request just because it has yet to apply a change
//! that another node acknowledged.
//!
//! In each round, the leader acknowledges a change and a follower is queried immediately, without a
//! position:
//!
//! 1. The policy changes. The follower applies the new default and maximum lifetimes.
//! 2. A session gains a factor. The follower accepts the session for the resulting higher `acr`.
//! 3. A session is updated. The follower accepts an `If-Match` for the new version.

use cluster_tests::client::{RecordingClient, TransportError};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::http::HttpResponse;
use serde_json::{Value, json};

/// Without a read barrier, a follower wrongly rejects about one request in eight, so this many
/// rounds reliably catch a regression.
const ROUNDS: usize = 60;

#[test]
fn lagging_follower_does_not_reject_valid_requests() {
    let cluster = TestCluster::prepare(ClusterPlan::new("replication_lag", 3));
    cluster.start_all();
    let leader = cluster.wait_all_fresh();
    let scenario = LagScenario {
        client: cluster.client("test"),
        leader,
        follower: cluster.any_follower(),
    };
    for round in 0..ROUNDS {
        scenario.check_policy_change(round % 2 == 0);
        scenario.check_added_factor();
        scenario.check_conditional_update();
    }
    conditions::check_final_state(&cluster);
}

struct LagScenario {
    client: RecordingClient,
    leader: u64,
    follower: u64,
}

impl LagScenario {
    fn check_policy_change(&self, is_strict: bool) {
        let (preset, ttl_max) = if is_strict {
            ("aal3", 12 * 3_600)
        } else {
            ("aal1", 30 * 86_400)
        };
        let updated = expect_success(|| {
            self.client.admin_request(
                self.leader,
                "PATCH",
                "/admin/v1/policy",
                Some(&json!({ "preset": preset })),
            )
        });
        let default_session = self.start_session(&json!({"user_id": "joe"}));
        let longest_session =
            self.start_session(&json!({"user_id": "joe", "ttl_seconds": ttl_max}));
        let fetched = expect_success(|| {
            self.client
                .admin_request(self.follower, "GET", "/admin/v1/policy", None)
        });
        assert_eq!(fetched["version"], updated["version"]);
        for response in [default_session, longest_session] {
            // Of these two presets, only aal3 has an idle timeout.
            assert_eq!(
                response["session"]["idle_expires_at"].is_null(),
                !is_strict,
                "{preset}: {response}"
            );
        }
    }

    fn check_added_factor(&self) {
        let factor = |method: &str| json!({"method": method});
        let body = json!({"user_id": "ann", "factors": [factor("pwd")]});
        let created = expect_success(|| {
            self.client
                .request(self.leader, "POST", "/v1/sessions", Some(&body))
        });
        let updated = expect_success(|| {
            self.client.request(
                self.leader,
                "PATCH",
                &session_path(&created),
                Some(&json!({"add_factor": factor("otp")})),
            )
        });
        let token_request = json!({"session_token": updated["session_token"]});
        let jwt = expect_success(|| {
            self.client.request(
                self.leader,
                "POST",
                "/v1/sessions/authenticate",
                Some(&token_request),
            )
        })["session_jwt"]
            .clone();
        let aal2_request = json!({"session_jwt": jwt, "required_acr": "aal2"});
        expect_success(|| {
            self.client.request(
                self.follower,
                "POST",
                "/v1/sessions/authenticate",
                Some(&aal2_request),
            )
        });
    }

    fn check_conditional_update(&self) {
        let created = self.start_session(&json!({"user_id": "eve"}));
        let path = session_path(&created);
        let updated = expect_success(|| {
            self.client.request(
                self.leader,
                "PATCH",
                &path,
                Some(&json!({"claims": {"role": "admin"}})),
            )
        });
        let version = format!("\"{}\"", updated["session"]["version"]);
        let body = json!({"claims": {"team": "blue"}});
        let second_update = expect_success(|| {
            self.client.request_with(
                self.follower,
                "PATCH",
                &path,
                Some(&body),
                &[("If-Match", &version)],
            )
        });
        let fetched = expect_success(|| self.client.request(self.leader, "GET", &path, None));
        for response in [second_update, fetched] {
            assert_eq!(
                response["session"]["claims"],
                json!({"role": "admin", "team": "blue"})
            );
        }
    }

    fn start_session(&self, body: &Value) -> Value {
        expect_success(|| {
            self.client
                .request(self.follower, "POST", "/v1/sessions", Some(body))
        })
    }
}

/// Retries a request while it returns 503, which means that it was not applied (for example, during
/// an election).
#[track_caller]
fn expect_success(send: impl Fn() -> Result<HttpResponse, TransportError>) -> Value {
    wait_until("a response other than 503", || {
        match send().expect("a response") {
            response if response.status == 503 => Err(response.text),
            response => {
                assert!(matches!(response.status, 200 | 201), "{response:?}");
                Ok(response.body)
            }
        }
    })
}

fn session_path(response: &Value) -> String {
    format!(
        "/v1/sessions/{}",
        response["session"]["session_id"].as_str().expect("an id")
    )
}
