//! Refresh token rotation on three nodes. Reuse revokes a session everywhere, whereas replication
//! lag and restores never log out an honest client.
//!
//! The tests backdate a token instead of waiting 10 minutes for it to rotate.

use crate::common::proxied_verifier::ProxiedVerifier;
use cluster_bench::backdate_token;
use cluster_tests::client::{ReadLevel, RecordingClient, StartedSession};
use cluster_tests::cluster::{ClusterPlan, LONG_TIMEOUT_SETTINGS, TestCluster};
use cluster_tests::conditions;
use cluster_tests::http::HttpResponse;
use cluster_tests::mock::{ALLOW_LOOPBACK, MockReceiver};
use cluster_tests::proxy::LinkState;
use curfew_verifier::Refused;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::thread;
use test_support::wait_until;

const NODES: [u64; 3] = [1, 2, 3];
const USER: &str = "ada";

#[test]
fn lagging_follower_accepts_a_newly_rotated_token() {
    let plan = ClusterPlan::new("refresh_lag", 3).settings(LONG_TIMEOUT_SETTINGS);
    let cluster = TestCluster::launch_with(plan);
    let backend = Backend::new(&cluster);
    let applied_index = |node| {
        wait_until("a node reports its index", || {
            cluster.status(node)?.node.applied_index
        })
    };
    // An election can interrupt an attempt, but no attempt may get a 401.
    wait_until(
        "a follower serves a refresh that arrived while it lagged",
        || {
            let leader = cluster.wait_all_fresh();
            let follower = leader % 3 + 1;
            let token = backend.rotate(leader, &backend.login(leader).token);
            cluster.wait_applied(follower, applied_index(leader));

            // The follower misses this rotation, so in its state the successor looks reused.
            cluster.set_link(leader, follower, LinkState::Hold);
            let successor = backend.rotate(leader, &token);
            let rotated_at = applied_index(leader);
            let (response, has_lagged) = thread::scope(|scope| {
                let request = scope.spawn(|| backend.try_refresh(follower, &successor));
                wait_until("the follower contacts the leader or responds", || {
                    applied_index(leader) > rotated_at || request.is_finished()
                });
                let has_lagged = applied_index(follower) < rotated_at;
                cluster.heal();
                (request.join().expect("the request completes"), has_lagged)
            });
            backend.rotate(follower, &successor);
            let response = response.inspect(|response| assert_eq!(response.verdict(), "200"));
            response.is_ok() && has_lagged
        },
    );
    conditions::assert_equal_digests(&cluster);
}

#[test]
fn rotation_racing_a_confirmed_user_revocation_yields_no_usable_jwt() {
    let cluster = TestCluster::launch("refresh_race", 3);
    let backend = Backend::new(&cluster);
    let verifier = ProxiedVerifier::start(&cluster, 1);
    let operator = cluster.client("operator").confirm_everywhere();
    for revoking_node in NODES {
        let sessions = NODES.map(|node| (node, backend.login(node)));
        thread::scope(|scope| {
            let backend = &backend;
            let clients = sessions.each_ref().map(|(node, session)| {
                (
                    session,
                    scope.spawn(move || backend.rotate_until_revoked(*node, session)),
                )
            });
            // Let some rotations commit first, so that the revocation lands among them.
            cluster.wait_applied(revoking_node, sessions[2].1.index + 6);
            wait_until("the revocation is confirmed", || {
                operator.revoke_user(revoking_node, USER, None).ok()
            });
            for (session, client) in clients {
                for jwt in client.join().expect("the client sees the revocation") {
                    let session = StartedSession {
                        jwt,
                        ..session.clone()
                    };
                    backend.assert_revoked(&session, ReadLevel::Local);
                    assert_eq!(verify(&verifier, &session), Err(Refused::Revoked));
                }
            }
        });
    }
    conditions::assert_equal_digests(&cluster);
}

#[test]
fn reuse_revokes_the_session_on_nodes_verifiers_and_webhooks() {
    let cluster =
        TestCluster::launch_with(ClusterPlan::new("refresh_reuse", 3).settings(ALLOW_LOOPBACK));
    let backend = Backend::new(&cluster);
    let verifier = ProxiedVerifier::start(&cluster, 1);
    let receiver = MockReceiver::start(Some(204));
    let webhook = json!({"name": "crm", "url": receiver.url()});
    backend
        .client
        .admin_write(1, "POST", "/admin/v1/webhooks", Some(&webhook))
        .expect_applied("adding the webhook");

    let mut session = backend.login(1);
    let other_device = backend.login(2);
    // The attacker exchanges a copy of the first token, and then the owner rotates twice.
    let stolen = backend.rotate(1, &session.token);
    session.token = backend.rotate(2, &session.token);
    session.token = backend.rotate(3, &session.token);
    assert_eq!(verify(&verifier, &session), Ok(()));

    let reuse = backend.refresh(cluster.any_follower(), &backdate_token(&stolen));
    assert_eq!(reuse.verdict(), "401 refresh_token_reused");
    backend.assert_revoked(&session, ReadLevel::Strict);
    wait_until("the verifier rejects the JWT", || {
        verifier.verify(&session) == Err(Refused::Revoked)
    });
    let message = wait_until("the webhook is delivered", || receiver.messages().pop());
    let message: Value = serde_json::from_str(&message.body).expect("the message is JSON");
    let revocation = &message["data"]["revocations"][0];
    assert_eq!(revocation["session_id"], session.id, "{message}");
    assert_eq!(revocation["reason"], "refresh token reused", "{message}");

    backend.rotate(3, &other_device.token);
    assert_eq!(verify(&verifier, &other_device), Ok(()));
    conditions::assert_equal_digests(&cluster);
}

#[test]
fn restore_does_not_trigger_false_reuse_detection() {
    let cluster = TestCluster::launch("refresh_restore", 3);
    let backend = Backend::new(&cluster);
    let tokens = [1, 2].map(|node| backend.rotate(1, &backend.login(node).token));
    let backup = cluster.scratch_path("backup");
    cluster.run_command(&["backup", "--out", &backup]);
    // The backup lacks these rotations. Each of the browser's tabs gets a different successor.
    let [phone, browser] = tokens.map(|token| backend.rotate(2, &token));
    let siblings = backend.rotate_concurrently(&browser);

    restore(&cluster, &backup);

    backend.rotate(3, &backend.rotate(2, &phone));
    // If the first sibling to arrive became the anchor, the others would look reused.
    backend.assert_accepted(&siblings);
    let successors = backend.rotate_concurrently(&siblings[0]);
    backend.assert_accepted(&successors);
    backend.rotate(1, &successors[2]);

    let reuse = backend.refresh(1, &backdate_token(&browser));
    assert_eq!(
        reuse.verdict(),
        "401 refresh_token_reused",
        "detection resumes"
    );
    conditions::assert_equal_digests(&cluster);
}

/// An application's backend, which relays its clients' requests to the nodes.
struct Backend<'a> {
    cluster: &'a TestCluster,
    client: RecordingClient,
}

impl<'a> Backend<'a> {
    fn new(cluster: &'a TestCluster) -> Self {
        let client = cluster.client("backend");
        Self { cluster, client }
    }

    /// Sends a request once, and returns an error if it should be retried.
    fn post(&self, node: u64, path: &str, body: &Value) -> Result<HttpResponse, String> {
        let client = self.client.clone().without_retries();
        let response = client
            .request(node, "POST", path, Some(body))
            .map_err(|error| error.to_string())?;
        if let Some(token) = response.body["refresh_token"].as_str() {
            self.cluster.recorder().secrets.add(token);
        }
        match response.status {
            408 | 503 | 504 => Err(response.verdict()),
            _ => Ok(response),
        }
    }

    fn try_login(&self, node: u64) -> HttpResponse {
        let body = json!({"user_id": USER, "rotation": true});
        wait_until("a login completes", || {
            self.post(node, "/v1/sessions", &body)
        })
    }

    /// Starts a rotating session, whose `token` is the refresh token.
    #[track_caller]
    fn login(&self, node: u64) -> StartedSession {
        let response = self.try_login(node);
        StartedSession {
            id: string_field(&response, "/session/session_id"),
            user: USER.to_owned(),
            token: string_field(&response, "/refresh_token"),
            jwt: string_field(&response, "/session_jwt"),
            index: response.index().expect("a write has a position"),
            position: response.position.unwrap_or_default(),
        }
    }

    fn try_refresh(&self, node: u64, token: &str) -> Result<HttpResponse, String> {
        self.post(
            node,
            "/v1/sessions/refresh",
            &json!({"refresh_token": token}),
        )
    }

    fn refresh(&self, node: u64, token: &str) -> HttpResponse {
        wait_until("a refresh completes", || self.try_refresh(node, token))
    }

    /// Returns the token's successor, or panics if the token is rejected.
    #[track_caller]
    fn rotate(&self, node: u64, token: &str) -> String {
        string_field(
            &self.refresh(node, &backdate_token(token)),
            "/refresh_token",
        )
    }

    /// Sends the same token to all nodes at once, as racing tabs do.
    fn rotate_concurrently(&self, token: &str) -> [String; 3] {
        thread::scope(|scope| {
            let tabs = NODES.map(|node| scope.spawn(move || self.rotate(node, token)));
            tabs.map(|tab| tab.join().expect("every tab gets a successor"))
        })
    }

    /// Returns every JWT that the client obtained.
    fn rotate_until_revoked(&self, node: u64, session: &StartedSession) -> BTreeSet<String> {
        let mut token = session.token.clone();
        let mut jwts = BTreeSet::from([session.jwt.clone()]);
        let rejection = wait_until("a refresh is rejected", || {
            let response = self.refresh(node, &backdate_token(&token));
            if response.status != 200 {
                return Some(response);
            }
            token = string_field(&response, "/refresh_token");
            jwts.insert(string_field(&response, "/session_jwt"));
            None
        });
        assert_eq!(rejection.verdict(), "401 session_revoked");
        jwts
    }

    #[track_caller]
    fn assert_accepted(&self, tokens: &[String]) {
        for token in tokens {
            for node in NODES {
                assert_eq!(self.refresh(node, token).verdict(), "200", "node {node}");
            }
        }
    }

    /// Asserts that every node rejects both the JWT and the refresh token.
    #[track_caller]
    fn assert_revoked(&self, session: &StartedSession, level: ReadLevel) {
        for node in NODES {
            let outcome = self.client.authenticate_jwt(node, session, level);
            assert!(
                outcome.is_rejected_with("session_revoked"),
                "node {node}: {outcome:?}"
            );
            let response = self.refresh(node, &session.token);
            assert_eq!(response.verdict(), "401 session_revoked", "node {node}");
        }
    }
}

/// Destroys the cluster, and rebuilds all three nodes from a backup.
fn restore(cluster: &TestCluster, backup: &str) {
    for node in NODES {
        cluster.kill(node);
        cluster.wipe(node);
    }
    let data_dir = cluster.data_dir(1).display().to_string();
    cluster.run_command(&[
        "restore",
        backup,
        "--accept-resurrection",
        "--data-dir",
        &data_dir,
    ]);
    cluster.start_all();
    cluster.wait_fresh(&[1]);
    for node in ["2", "3"] {
        cluster.run_command(&["cluster", "admit", node]);
    }
    cluster.wait_all_fresh();
}

/// Verifies the session's JWT, retrying while the verifier is stale.
fn verify(verifier: &ProxiedVerifier<'_>, session: &StartedSession) -> Result<(), Refused> {
    wait_until("the verifier is fresh", || {
        Some(verifier.verify(session))
            .filter(|result| !matches!(result, Err(Refused::Stale { .. })))
    })
}

#[track_caller]
fn string_field(response: &HttpResponse, pointer: &str) -> String {
    match response.body.pointer(pointer).and_then(Value::as_str) {
        Some(value) => value.to_owned(),
        None => panic!("the response ({}) has no {pointer}", response.verdict()),
    }
}
