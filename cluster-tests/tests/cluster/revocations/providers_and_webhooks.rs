//! Provider logouts revoke sessions, and webhooks report every revocation, while leaders crash.
//!
//! 1. Three nodes are configured with a provider, a working receiver, and a failing receiver.
//! 2. Sessions are revoked over HTTP, by `DEL`, by user, tag, and provider, by a logout token, and
//!    by a signal. The leader is killed twice.
//! 3. After the second kill, a follower receives a logout from a provider that does not wait for
//!    the response. The session is still revoked.
//! 4. The working receiver gets every revocation, signed, with first deliveries in order. The
//!    failing receiver gets the same after it recovers.
//! 5. A node receives 300 tokens with unknown key IDs and 300 replays. It fetches the keys at most
//!    every 10 s, and the log barely grows.
//! 6. A 410 response pauses one webhook while the other continues.
//! 7. After a rewrap, both webhooks work with only the new cluster secret.
//!
//! A second test checks that a link survives `RENAME`, that an ID token is not treated as a
//! provider error, and that a node without a quorum reports this to the provider. In other tests, a
//! node cannot fetch keys: a logout waits for them, forged tokens do not block other providers, and
//! the error clears on the next successful fetch. In the last test, a receiver is notified that a
//! restore may have lost messages. `findings.rs` covers what an operator sees.

mod findings;

use cluster_tests::client::{RecordingClient, TransportError};
use cluster_tests::cluster::{ClusterPlan, INITIAL_SECRET, TestCluster};
use cluster_tests::conditions::{self, assert_holds_for, wait_until};
use cluster_tests::http::HttpResponse;
use cluster_tests::mock::{ALLOW_LOOPBACK, MockProvider, MockReceiver, ProviderKey};
use cluster_tests::proxy::LinkState;
use cluster_tests::redis_client::{RedisClient, RedisReply};
use cluster_tests::stored_sessions::{login_value, new_key};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use test_support::DEADLINE;

/// Used as the application name, provider name, client ID, and signals audience.
const SHOP: &str = "shop";
/// The scenario name for tests that put no load on their nodes.
const IDLE_SCENARIO: &str = "waiting_provider";
const NEW_SECRET: &str = "another-cluster-secret-0123456789abcdef0123456789abcdef";
const BAD_TOKENS: u32 = 300;
/// Enough 15 KiB tokens to overflow a node's queue of tokens waiting for keys.
const FLOOD_MAX: u32 = 3_000;
/// The most log entries that an idle cluster writes in 10 s.
const IDLE_ENTRIES_MAX: u64 = 10;
/// Longer than a webhook's first retry delay of 1 s.
const RETRY_WINDOW: Duration = Duration::from_millis(1_500);

#[test]
fn webhooks_deliver_every_revocation_across_failovers() {
    let mut shop = Shop::launch();
    let healthy = shop.add_webhook("live", Some(200));
    let failing = shop.add_webhook("dead", None);

    let leader = shop.cluster.wait_all_fresh();
    shop.revoke_with_each_method();
    shop.cluster.kill(leader);
    shop.revoke_with_each_method();
    shop.cluster.start(leader);
    shop.cluster.wait_all_fresh();
    shop.revoke_with_each_method();
    let killed = shop.log_out_during_failover();
    shop.revoke_with_each_method();
    shop.cluster.start(killed);
    shop.cluster.wait_all_fresh();

    let messages = healthy.wait_for_revocations(&shop.revoked_users);
    shop.wait_for_webhook_state(&failing, |state| {
        state["is_failing"] == true && state["backlog"] == messages.len()
    });
    shop.wait_for_metric(1, "curfew_webhook_backlog", messages.len());
    shop.resume_webhook(&failing);
    assert_eq!(failing.wait_for_revocations(&shop.revoked_users), messages);
    for webhook in [&healthy, &failing] {
        shop.wait_for_webhook_state(webhook, |state| state["backlog"] == 0);
    }

    shop.assert_bad_tokens_are_throttled();

    failing.receiver.respond_with(Some(410));
    shop.revoke_with_each_method();
    shop.wait_for_webhook_state(&failing, |state| state["paused"] == "gone");
    shop.wait_for_metric(2, "curfew_webhook_paused", 1);
    let attempts = failing.receiver.messages().len();
    shop.revoke_with_each_method();
    healthy.wait_for_revocations(&shop.revoked_users);
    assert_holds_for("a paused webhook is silent", RETRY_WINDOW, || {
        failing.receiver.messages().len() == attempts
    });

    shop.rotate_cluster_secret();
    assert_eq!(failing.receiver.messages().len(), attempts);
    shop.revoke_with_each_method();
    shop.resume_webhook(&failing);
    assert_eq!(
        healthy.wait_for_revocations(&shop.revoked_users),
        failing.wait_for_revocations(&shop.revoked_users)
    );
    conditions::assert_equal_digests(&shop.cluster);
}

#[test]
fn revoking_a_provider_spares_other_logins() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 1);
    let linked = [shop.start_session(1), shop.start_session(1)];
    let user = linked[0].user.clone();
    let response = shop.post_api(1, "/v1/sessions", &json!({"user_id": user}), 201);
    let token = expect_string(&response["session_token"]);
    let response = shop.post_api(1, "/v1/sessions/revoke", &json!({"provider": SHOP}), 200);
    assert_eq!(response["revoked"], 2);
    (linked.iter()).for_each(|login| shop.authenticate(1, login, 401));
    shop.authenticate(1, &Login { user, token }, 200);
}

#[test]
fn provider_gets_503_when_logout_cannot_be_committed() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 3);
    let user = new_user();
    let old_key = new_key();
    let token = new_key();
    let mut value = login_value(&user, 0);
    value["id_token"] = json!(shop.provider.id_token(SHOP, &user, &user));
    shop.redis_command(1, &["SET", &old_key, &value.to_string()]);
    shop.redis_command(1, &["SET", &old_key, &login_value(&user, 1).to_string()]);
    shop.redis_command(1, &["RENAME", &old_key, &token]);
    let renamed_login = Login { user, token };
    shop.authenticate(1, &renamed_login, 200);
    shop.push_logout(1, &shop.logout_token(&renamed_login), 200);
    shop.authenticate(1, &renamed_login, 401);

    let token_count = || shop.cluster.metric(1, "curfew_provider_tokens_total");
    let before = token_count();
    shop.push_logout(1, &shop.provider.id_token(SHOP, "eve", "eve"), 400);
    conditions::wait_for("the token is checked", || {
        (token_count() > before).then_some(())
    });
    let operator = shop.cluster.client("operator");
    let list = expect_status(200, || {
        operator.admin_request(1, "GET", "/admin/v1/providers", None)
    });
    assert_eq!(list["providers"][0]["is_failing"], false, "{list}");

    let login = shop.start_session(1);
    [2, 3].into_iter().for_each(|node| shop.cluster.kill(node));
    let mut response = String::new();
    let mut stream = shop.send_logout(1, &login, DEADLINE);
    stream.read_to_string(&mut response).expect("a response");
    assert!(
        response.starts_with("HTTP/1.1 503") && response.contains("Send it again"),
        "{response}"
    );
    conditions::wait_for("the log names the login", || {
        shop.has_abandoned_logout(1, &login).then_some(())
    });
    shop.cluster.start(2);
    shop.push_logout(1, &shop.logout_token(&login), 200);
    shop.authenticate(2, &login, 401);
}

#[test]
fn lagging_node_confirms_a_logout_only_after_its_last_batch() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 3);
    let leader = shop.cluster.wait_all_fresh();
    let follower = 1 + leader % 3;
    // One log entry revokes up to 250 sessions.
    let id_token = shop.provider.id_token(SHOP, "ada", "ada");
    for _ in 0..251 {
        let body = json!({"user_id": new_user(), "id_token": id_token});
        shop.post_api(leader, "/v1/sessions", &body, 201);
    }
    // Replication is delayed, but the replies to the follower's own writes are not.
    shop.cluster
        .set_link(leader, follower, LinkState::Delay(200));
    shop.push_logout(
        follower,
        &shop.provider.logout_token(SHOP, "ada", None),
        200,
    );
    let remaining = shop.post_api(
        leader,
        "/v1/sessions/revoke",
        &json!({"application": SHOP, "dry_run": true}),
        200,
    );
    assert_eq!(remaining["revoked"], 0, "{remaining}");
}

#[test]
fn logout_is_applied_once_provider_keys_are_available() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 3);
    let key = ProviderKey::generate("second");
    let pending = shop.start_session(1);
    let abandoned = shop.start_session(2);
    shop.provider.publish(None);
    for (node, login) in [(1, &pending), (2, &abandoned)] {
        let api = shop.cluster.api(node);
        let token = shop.logout_signed_by(&key, login);
        let response = MockProvider::push_logout(&api, SHOP, &token).expect("a response");
        assert_eq!(response.verdict(), "503 provider_keys_missing");
    }
    shop.cluster.terminate(2);
    assert!(
        shop.has_abandoned_logout(2, &abandoned),
        "{}",
        shop.cluster.log(2)
    );
    shop.authenticate(3, &pending, 200);
    shop.wait_for_metric(3, "curfew_provider_failing", 1);

    shop.provider.publish(Some(&key));
    shop.wait_until_revoked(3, &pending);
    assert!(!shop.has_abandoned_logout(1, &pending));
    shop.wait_for_metric(3, "curfew_provider_failing", 0);
}

#[test]
fn token_flood_for_one_provider_does_not_block_another() {
    let shop = Shop::launch();
    let other = MockProvider::start();
    let body =
        json!({"name": "other", "issuer": other.issuer(), "client_id": SHOP, "application": SHOP});
    shop.post_admin("providers", &body, 201);
    other.publish(None);
    // Node 1 now caches the first key and won't refresh it for an hour.
    shop.revoke_by_logout(1);

    let api = shop.cluster.api(1);
    let unknown_key = ProviderKey::generate("invented");
    for padding in [11_000, 0] {
        let mut claims = other.logout_claims(SHOP, "eve", None);
        claims["padding"] = json!("x".repeat(padding));
        let token = unknown_key.sign("logout+jwt", &claims);
        let push = |_| MockProvider::push_logout(&api, "other", &token).expect("a response");
        let mut verdicts = (0..FLOOD_MAX).map(push).map(|response| response.verdict());
        let rejection = verdicts.find(|verdict| verdict != "503 provider_keys_missing");
        assert_eq!(rejection.as_deref(), Some("503 overloaded"));
    }

    // A forged token triggers a key fetch, which delays the next fetch by 10 s.
    let login = shop.start_session(1);
    let key = ProviderKey::generate("second");
    let push = |key| {
        let token = shop.logout_signed_by(key, &login);
        let response = MockProvider::push_logout(&api, SHOP, &token).expect("a response");
        response.status
    };
    assert_eq!(push(&unknown_key), 400);
    shop.provider.publish(Some(&key));
    assert_ne!(push(&key), 503);
    shop.wait_until_revoked(2, &login);

    shop.cluster.terminate(1);
    let log = shop.cluster.log(1);
    let logged_count = log.matches("abandoned a logout").count();
    // Over 700 logouts were abandoned, but at most 100 are logged per minute.
    assert!((100..=300).contains(&logged_count), "{logged_count} lines");
    assert!(log.contains("will not log any others"));
}

#[test]
fn provider_error_clears_without_another_logout() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 3);
    // Make every node cache the keys, so that none refreshes them for an hour.
    for node in 1..=3 {
        shop.revoke_by_logout(node);
        shop.revoke_by_signal(node);
    }
    shop.provider.publish(None);
    let forged = shop.logout_signed_by(&ProviderKey::generate("invented"), &shop.start_session(1));
    MockProvider::push_logout(&shop.cluster.api(1), SHOP, &forged).expect("a response");
    shop.wait_for_metric(2, "curfew_provider_failing", 1);
    shop.provider.publish(Some(shop.provider.key()));
    shop.wait_for_metric(2, "curfew_provider_failing", 0);
}

#[test]
fn webhook_reports_dropped_events_after_restore() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 1);
    let cluster = &shop.cluster;
    let crm = shop.add_webhook("crm", Some(200));
    let backup = cluster.scratch_path("backup");
    let data_dir = cluster.data_dir(1).display().to_string();
    cluster.run_command(&["backup", "--out", &backup]);
    cluster.terminate(1);
    cluster.wipe(1);
    cluster.run_command(&["restore", "--data-dir", &data_dir, &backup]);
    cluster.start(1);
    cluster.wait_all_fresh();
    cluster.run_command(&["api-keys", "resume", SHOP]);

    let login = shop.revoke_by_logout(1);
    shop.wait_for_webhook_state(&crm, |state| state["paused"] == "restored");
    assert!(crm.receiver.messages().is_empty());
    shop.resume_webhook(&crm);
    let messages = conditions::wait_for("the receiver has the logout", || {
        let messages = crm.receiver.messages();
        let last = messages.last()?;
        last.body.contains(&login.user).then_some(messages)
    });
    assert!(
        messages
            .iter()
            .all(|message| message.is_signed_with(&crm.secret))
    );
    let first: Value = serde_json::from_str(&messages[0].body).expect("JSON");
    assert_eq!(first["type"], "events.dropped");
    assert!(first["data"]["through_index"].is_u64(), "{first}");
}

struct Webhook {
    name: &'static str,
    receiver: MockReceiver,
    secret: String,
}

impl Webhook {
    /// Waits until the receiver has accepted revocations for exactly these users, in order. Returns
    /// the deduplicated messages.
    #[track_caller]
    fn wait_for_revocations(&self, revoked_users: &[String]) -> Vec<Value> {
        wait_until(
            &format!("{} has received every revocation", self.name),
            || {
                let messages = self.unique_messages();
                let revocations = messages.iter().flat_map(|message| {
                    message["data"]["revocations"]
                        .as_array()
                        .expect("revocations")
                });
                let mut users: Vec<_> = revocations
                    .map(|revocation| expect_string(&revocation["user_id"]))
                    .collect();
                // After an unknown outcome, a retry may have revoked a user again.
                users.dedup();
                assert!(
                    revoked_users.starts_with(&users),
                    "{users:?}, not {revoked_users:?}"
                );
                if users == revoked_users {
                    Ok(messages)
                } else {
                    Err(format!("{users:?} of {revoked_users:?}"))
                }
            },
        )
    }

    /// Verifies every delivery's signature and returns the accepted messages without duplicates.
    #[track_caller]
    fn unique_messages(&self) -> Vec<Value> {
        let mut bodies = BTreeMap::new();
        let mut messages = Vec::<Value>::new();
        for message in self.receiver.messages() {
            assert!(message.is_signed_with(&self.secret), "{message:?}");
            if !message.is_accepted {
                continue;
            }
            match bodies.insert(message.id, message.body.clone()) {
                Some(earlier) => assert_eq!(earlier, message.body),
                None => messages.push(serde_json::from_str(&message.body).expect("JSON")),
            }
        }
        let index = |message: &Value| message["data"]["index"].as_u64().expect("an index");
        assert!(
            messages
                .iter()
                .all(|message| message["type"] == "session.revoked")
                && messages.is_sorted_by(|a, b| index(a) < index(b)),
            "{messages:?}"
        );
        messages
    }
}

/// A new user's session. The user ID is also its `sub` and `sid` at the provider.
struct Login {
    user: String,
    token: String,
}

struct Shop {
    cluster: TestCluster,
    provider: MockProvider,
    api_key: String,
    /// In order of revocation.
    revoked_users: Vec<String>,
}

impl Shop {
    fn launch() -> Self {
        Self::launch_with("providers_and_webhooks", 3)
    }

    fn launch_with(scenario: &str, nodes: u64) -> Self {
        let plan = ClusterPlan::new(scenario, nodes).redis(&[]);
        let mut shop = Self {
            cluster: TestCluster::launch_with(plan.settings(ALLOW_LOOPBACK)),
            provider: MockProvider::start(),
            api_key: String::new(),
            revoked_users: Vec::new(),
        };
        shop.api_key =
            expect_string(&shop.post_admin("applications", &json!({"name": SHOP}), 201)["key"]);
        let provider = json!({
            "name": SHOP, "issuer": shop.provider.issuer(), "client_id": SHOP, "signals_audience": SHOP,
        });
        shop.post_admin("providers", &provider, 201);
        shop
    }

    fn add_webhook(&self, name: &'static str, status: Option<u16>) -> Webhook {
        let receiver = MockReceiver::start(status);
        let body = json!({"name": name, "url": receiver.url(), "application": SHOP});
        let secret = expect_string(&self.post_admin("webhooks", &body, 201)["secret"]);
        self.cluster.recorder().secrets.add(&secret);
        Webhook {
            name,
            receiver,
            secret,
        }
    }

    fn resume_webhook(&self, webhook: &Webhook) {
        webhook.receiver.respond_with(Some(200));
        let path = format!("webhooks/{}/resume", webhook.name);
        self.post_admin(&path, &json!({}), 200);
    }

    #[track_caller]
    fn wait_for_webhook_state(&self, webhook: &Webhook, predicate: impl Fn(&Value) -> bool) {
        let client = self.cluster.client("operator");
        wait_until(&format!("the state of {}", webhook.name), || {
            let list = expect_status(200, || {
                client.admin_request(1, "GET", "/admin/v1/webhooks", None)
            });
            let mut webhooks = list["webhooks"].as_array().expect("webhooks").iter();
            webhooks
                .any(|state| state["name"] == webhook.name && predicate(state))
                .then_some(())
                .ok_or(list.to_string())
        });
    }

    /// Waits until a gauge, summed over its labels, equals `expected`.
    #[track_caller]
    fn wait_for_metric(&self, node: u64, name: &str, expected: usize) {
        wait_until(&format!("{name} is {expected}"), || {
            let sum = self.cluster.metric(node, name).to_string();
            (sum == expected.to_string()).then_some(()).ok_or(sum)
        });
    }

    /// Revokes one session with each method, cycling through the running nodes.
    fn revoke_with_each_method(&mut self) {
        let methods: [fn(&Self, u64) -> Login; 7] = [
            Self::revoke_by_token,
            Self::revoke_by_del,
            Self::revoke_by_user,
            Self::revoke_by_tag,
            Self::revoke_by_provider,
            Self::revoke_by_logout,
            Self::revoke_by_signal,
        ];
        let nodes = self.cluster.running().into_iter().cycle();
        for (revoke, node) in methods.into_iter().zip(nodes) {
            let login = revoke(self, node);
            self.authenticate(node, &login, 401);
            self.revoked_users.push(login.user);
        }
    }

    fn revoke_by_token(&self, node: u64) -> Login {
        let login = self.start_session(node);
        let body = json!({"session_token": login.token});
        self.post_api(node, "/v1/sessions/revoke", &body, 200);
        login
    }

    fn revoke_by_del(&self, node: u64) -> Login {
        let user = new_user();
        let token = new_key();
        self.redis_command(node, &["SET", &token, &login_value(&user, 0).to_string()]);
        self.redis_command(node, &["DEL", &token]);
        Login { user, token }
    }

    fn revoke_by_user(&self, node: u64) -> Login {
        let login = self.start_session(node);
        let body = json!({"user_id": login.user});
        self.post_api(node, "/v1/sessions/revoke", &body, 200);
        login
    }

    fn revoke_by_tag(&self, node: u64) -> Login {
        let login = self.start_session(node);
        let body = json!({"tag": format!("team:{}", login.user)});
        self.post_api(node, "/v1/sessions/revoke", &body, 200);
        login
    }

    fn revoke_by_provider(&self, node: u64) -> Login {
        let login = self.start_session(node);
        let body = json!({"provider": SHOP, "user_id": login.user});
        self.post_api(node, "/v1/sessions/revoke", &body, 200);
        login
    }

    fn revoke_by_logout(&self, node: u64) -> Login {
        let login = self.start_session(node);
        self.push_logout(node, &self.logout_token(&login), 200);
        login
    }

    fn revoke_by_signal(&self, node: u64) -> Login {
        let login = self.start_session(node);
        let api = self.cluster.api(node);
        let token = self.provider.account_disabled_token(SHOP, &login.user);
        expect_status(202, || MockProvider::push_signal(&api, SHOP, &token));
        login
    }

    /// Pauses the third node so that no leader is elected until the provider disconnects. Returns
    /// the killed leader.
    fn log_out_during_failover(&mut self) -> u64 {
        let login = self.start_session(1);
        let leader = self.cluster.wait_all_fresh();
        let follower = 1 + leader % 3;
        let third = 1 + (leader + 1) % 3;
        self.authenticate(follower, &login, 200);
        self.cluster.kill(leader);
        self.cluster.pause(third);
        let mut stream = self.send_logout(follower, &login, Duration::from_millis(500));
        let read = stream.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(read, Err(ErrorKind::WouldBlock), "no response is due yet");
        drop(stream);
        self.cluster.resume(third);

        self.wait_until_revoked(third, &login);
        self.revoked_users.push(login.user);
        leader
    }

    #[track_caller]
    fn wait_until_revoked(&self, node: u64, login: &Login) {
        wait_until("the session has ended", || {
            match self.try_authenticate(node, login) {
                Ok(response) if response.verdict() == "401 session_revoked" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn has_abandoned_logout(&self, node: u64, login: &Login) -> bool {
        let sub = format!("sub {} ", login.user);
        let mentions_login =
            |line: &str| line.contains("abandoned a logout") && line.contains(&sub);
        self.cluster.log(node).lines().any(mentions_login)
    }

    /// Sends a logout and returns the connection without reading the response.
    fn send_logout(&self, node: u64, login: &Login, read_timeout: Duration) -> TcpStream {
        let api = self.cluster.api(node);
        let token = self.logout_token(login);
        let form = format!("logout_token={token}");
        let request = format!(
            "POST /v1/providers/{SHOP}/logout HTTP/1.1\r\nHost: {api}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        let mut stream = TcpStream::connect(api).expect("a connection");
        stream
            .set_read_timeout(Some(read_timeout))
            .and_then(|()| stream.write_all(request.as_bytes()))
            .expect("the request is sent");
        stream
    }

    fn assert_bad_tokens_are_throttled(&self) {
        let node = self.cluster.any_follower();
        let login = self.start_session(node);
        let valid_token = self.provider.logout_token(SHOP, "gone", None);
        // Make every node cache the keys, so that none refreshes them for an hour.
        (1..=3).for_each(|node| self.push_logout(node, &valid_token, 200));
        let token_count = || self.cluster.metric(node, "curfew_provider_tokens_total");
        let index = || {
            let status = self.cluster.status(node).expect("a status");
            status.node.last_log_index.expect("a log")
        };
        let tokens_before = token_count();
        let fetches_before = self.provider.key_fetches();
        let index_before = index();

        let start_us = cluster_tests::clock::now_us();
        let claims = self.provider.logout_claims(SHOP, &login.user, None);
        for number in 0..BAD_TOKENS {
            let key = ProviderKey::generate(&format!("invented-{number}"));
            self.push_logout(node, &key.sign("logout+jwt", &claims), 400);
        }
        (0..BAD_TOKENS).for_each(|_| self.push_logout(node, &valid_token, 200));
        // Rejected tokens are counted only after the next key fetch, when the node rechecks them.
        wait_until("the node has checked all tokens", || {
            let count = token_count() - tokens_before;
            (count >= f64::from(2 * BAD_TOKENS))
                .then_some(())
                .ok_or(format!("{count} checked"))
        });
        let fetches = self.provider.key_fetches() - fetches_before;
        let entries = index() - index_before;
        println!(
            "the bad tokens have caused {fetches} fetches; the log has {entries} more entries"
        );
        let elapsed_us = cluster_tests::clock::now_us() - start_us;
        let fetches_max = 1 + elapsed_us / 10_000_000;
        let idle_entries = IDLE_ENTRIES_MAX * elapsed_us / 10_000_000;
        assert!((1..=fetches_max).contains(&fetches), "{fetches} fetches");
        assert!(
            entries <= idle_entries.max(IDLE_ENTRIES_MAX),
            "{entries} entries"
        );
        self.authenticate(node, &login, 200);
    }

    fn rotate_cluster_secret(&self) {
        self.restart_with_secrets(&[NEW_SECRET, INITIAL_SECRET]);
        let rewrapped = self.post_admin("secrets/rewrap", &json!({}), 200);
        assert_eq!(rewrapped["complete"], true, "{rewrapped}");
        self.restart_with_secrets(&[NEW_SECRET]);
    }

    fn restart_with_secrets(&self, secrets: &[&str]) {
        for node in 1..=3 {
            self.cluster.terminate(node);
            self.cluster.set_secrets(node, secrets);
            self.cluster.start(node);
            self.cluster.wait_all_fresh();
        }
    }

    fn start_session(&self, node: u64) -> Login {
        let user = new_user();
        let id_token = self.provider.id_token(SHOP, &user, &user);
        let body = json!({"user_id": user, "id_token": id_token, "tags": [format!("team:{user}")]});
        let token =
            expect_string(&self.post_api(node, "/v1/sessions", &body, 201)["session_token"]);
        Login { user, token }
    }

    fn try_authenticate(&self, node: u64, login: &Login) -> Result<HttpResponse, TransportError> {
        let body = json!({"session_token": login.token, "consistency": "strict"});
        self.client()
            .request(node, "POST", "/v1/sessions/authenticate", Some(&body))
    }

    #[track_caller]
    fn authenticate(&self, node: u64, login: &Login, status: u16) {
        expect_status(status, || self.try_authenticate(node, login));
    }

    fn logout_token(&self, Login { user, .. }: &Login) -> String {
        self.provider.logout_token(SHOP, user, Some(user))
    }

    fn logout_signed_by(&self, key: &ProviderKey, Login { user, .. }: &Login) -> String {
        let claims = self.provider.logout_claims(SHOP, user, Some(user));
        key.sign("logout+jwt", &claims)
    }

    #[track_caller]
    fn push_logout(&self, node: u64, token: &str, status: u16) {
        let api = self.cluster.api(node);
        expect_status(status, || MockProvider::push_logout(&api, SHOP, token));
    }

    #[track_caller]
    fn redis_command(&self, node: u64, args: &[&str]) {
        wait_until(args[0], || {
            let redis = RedisClient::connect(self.cluster.redis(node), &self.api_key);
            match redis.and_then(|mut client| client.request(args)) {
                Ok(RedisReply::Simple(_) | RedisReply::Integer(_)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn client(&self) -> RecordingClient {
        self.cluster.client(SHOP).with_key(&self.api_key)
    }

    #[track_caller]
    fn post_api(&self, node: u64, path: &str, body: &Value, status: u16) -> Value {
        expect_status(status, || {
            self.client().request(node, "POST", path, Some(body))
        })
    }

    #[track_caller]
    fn post_admin(&self, path: &str, body: &Value, status: u16) -> Value {
        let client = self.cluster.client("operator");
        let path = format!("/admin/v1/{path}");
        expect_status(status, || {
            client.admin_request(1, "POST", &path, Some(body))
        })
    }
}

fn new_user() -> String {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    format!("user-{}", NEXT_ID.fetch_add(1, Ordering::Relaxed))
}

/// Retries a request until its response is final, asserts the status, and returns the body.
#[track_caller]
fn expect_status<E: std::fmt::Debug>(
    status: u16,
    send: impl Fn() -> Result<HttpResponse, E>,
) -> Value {
    let response = wait_until("a final response", || match send() {
        Ok(response) if !matches!(response.status, 503 | 504) => Ok(response),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(response.status, status, "{response:?}");
    response.body
}

#[track_caller]
fn expect_string(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}
