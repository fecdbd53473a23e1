//! Provider logouts revoke sessions, and webhooks report every revocation, while leaders crash.
//!
//! 1. Three nodes are configured with a provider, a working receiver, and a failing receiver.
//! 2. Sessions are revoked over HTTP, by `DEL`, by user, by a logout token, and by a signal. The
//!    leader is killed twice.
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

use cluster_tests::client::{NoAnswer, RecordingClient};
use cluster_tests::cluster::{ClusterPlan, FIRST_SECRET, TestCluster};
use cluster_tests::facts::{self, holds_for, wait_until};
use cluster_tests::http::HttpAnswer;
use cluster_tests::mock::{ALLOW_LOOPBACK, MockProvider, MockReceiver, ProviderKey};
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use cluster_tests::stored::{login_value, new_key};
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
const WAITING: &str = "waiting_provider";
const NEW_SECRET: &str = "another-cluster-secret-0123456789abcdef0123456789abcdef";
const BAD_TOKENS: u32 = 300;
/// Enough 15 KiB tokens to overflow a node's queue of tokens waiting for keys.
const FLOOD_MAX: u32 = 3_000;
/// The most log entries that an idle cluster writes in 10 s.
const IDLE_ENTRIES_MAX: u64 = 10;
/// Longer than a webhook's first retry delay of 1 s.
const LONGER_THAN_A_RETRY: Duration = Duration::from_millis(1_500);

#[test]
fn webhooks_hear_each_revocation_despite_kills() {
    let mut shop = Shop::open();
    let (live, dead) = (
        shop.add_webhook("live", Some(200)),
        shop.add_webhook("dead", None),
    );

    let leader = shop.cluster.all_fresh();
    shop.end_by_each_way();
    shop.cluster.kill(leader);
    shop.end_by_each_way();
    shop.cluster.start(leader);
    shop.cluster.all_fresh();
    shop.end_by_each_way();
    let killed = shop.log_out_while_the_leader_dies();
    shop.end_by_each_way();
    shop.cluster.start(killed);
    shop.cluster.all_fresh();

    let heard = live.wait_for(&shop.ended);
    shop.wait_for_state(&dead, |it| {
        it["is_failing"] == true && it["backlog"] == heard.len()
    });
    shop.wait_for_metric(1, "curfew_webhook_backlog", heard.len());
    shop.repair(&dead);
    assert_eq!(dead.wait_for(&shop.ended), heard);
    for webhook in [&live, &dead] {
        shop.wait_for_state(webhook, |it| it["backlog"] == 0);
    }

    shop.bad_tokens_cost_little();

    dead.receiver.respond_with(Some(410));
    shop.end_by_each_way();
    shop.wait_for_state(&dead, |it| it["paused"] == "gone");
    shop.wait_for_metric(2, "curfew_webhook_paused", 1);
    let attempts = dead.receiver.messages().len();
    shop.end_by_each_way();
    live.wait_for(&shop.ended);
    holds_for("a paused webhook is silent", LONGER_THAN_A_RETRY, || {
        dead.receiver.messages().len() == attempts
    });

    shop.change_the_secret();
    assert_eq!(dead.receiver.messages().len(), attempts);
    shop.end_by_each_way();
    shop.repair(&dead);
    assert_eq!(live.wait_for(&shop.ended), dead.wait_for(&shop.ended));
    facts::equal_digests(&shop.cluster);
}

#[test]
fn provider_learns_that_a_logout_is_not_stored() {
    let shop = Shop::open_as(WAITING, 3);
    let (user, old, token) = (new_user(), new_key(), new_key());
    let mut value = login_value(&user, 0);
    value["id_token"] = json!(shop.provider.id_token(SHOP, &user, &user));
    shop.command(1, &["SET", &old, &value.to_string()]);
    shop.command(1, &["SET", &old, &login_value(&user, 1).to_string()]);
    shop.command(1, &["RENAME", &old, &token]);
    let moved = Login { user, token };
    shop.authenticate(1, &moved, 200);
    shop.push_logout(1, &shop.logout_token(&moved), 200);
    shop.authenticate(1, &moved, 401);

    let evaluated = || shop.cluster.metric(1, "curfew_provider_tokens_total");
    let before = evaluated();
    shop.push_logout(1, &shop.provider.id_token(SHOP, "eve", "eve"), 400);
    facts::wait_for("the token is judged", || {
        (evaluated() > before).then_some(())
    });
    let operator = shop.cluster.client("operator");
    let list = settled(200, || {
        operator.ask_admin(1, "GET", "/admin/v1/providers", None)
    });
    assert_eq!(list["providers"][0]["is_failing"], false, "{list}");

    let login = shop.start(1);
    [2, 3].into_iter().for_each(|node| shop.cluster.kill(node));
    let mut response = String::new();
    let mut stream = shop.send_logout(1, &login, DEADLINE);
    stream.read_to_string(&mut response).expect("a response");
    assert!(
        response.starts_with("HTTP/1.1 503") && response.contains("Send it again"),
        "{response}"
    );
    facts::wait_for("the log names the login", || {
        shop.has_given_up(1, &login).then_some(())
    });
    shop.cluster.start(2);
    shop.push_logout(1, &shop.logout_token(&login), 200);
    shop.authenticate(2, &login, 401);
}

#[test]
fn logout_waits_until_the_keys_are_back() {
    let (shop, key) = (Shop::open_as(WAITING, 3), ProviderKey::generate("second"));
    let (kept, lost) = (shop.start(1), shop.start(2));
    shop.provider.publish(None);
    for (node, login) in [(1, &kept), (2, &lost)] {
        let (api, token) = (shop.cluster.api(node), shop.logout_signed_by(&key, login));
        let answer = MockProvider::push_logout(&api, SHOP, &token).expect("a response");
        assert_eq!(answer.verdict(), "503 provider_keys_missing");
    }
    shop.cluster.terminate(2);
    assert!(shop.has_given_up(2, &lost), "{}", shop.cluster.log(2));
    shop.authenticate(3, &kept, 200);
    shop.wait_for_metric(3, "curfew_provider_failing", 1);

    shop.provider.publish(Some(&key));
    shop.wait_for_the_end(3, &kept);
    assert!(!shop.has_given_up(1, &kept));
    shop.wait_for_metric(3, "curfew_provider_failing", 0);
}

#[test]
fn flood_for_another_provider_blocks_no_logout() {
    let (shop, other) = (Shop::open(), MockProvider::start());
    let body =
        json!({"name": "other", "issuer": other.issuer(), "client_id": SHOP, "application": SHOP});
    shop.admin("providers", &body, 201);
    other.publish(None);
    // Node 1 now caches the first key and won't refresh it for an hour.
    shop.end_by_logout(1);

    let (api, invented) = (shop.cluster.api(1), ProviderKey::generate("invented"));
    for padding in [11_000, 0] {
        let mut claims = other.logout_claims(SHOP, "eve", None);
        claims["padding"] = json!("x".repeat(padding));
        let token = invented.sign("logout+jwt", &claims);
        let push = |_| MockProvider::push_logout(&api, "other", &token).expect("a response");
        let mut verdicts = (0..FLOOD_MAX).map(push).map(|it| it.verdict());
        let refusal = verdicts.find(|it| it != "503 provider_keys_missing");
        assert_eq!(refusal.as_deref(), Some("503 overloaded"));
    }

    // A forged token triggers a key fetch, which delays the next fetch by 10 s.
    let (login, key) = (shop.start(1), ProviderKey::generate("second"));
    let push = |key| {
        let token = shop.logout_signed_by(key, &login);
        let answer = MockProvider::push_logout(&api, SHOP, &token).expect("a response");
        answer.status
    };
    assert_eq!(push(&invented), 400);
    shop.provider.publish(Some(&key));
    assert_ne!(push(&key), 503);
    shop.wait_for_the_end(2, &login);

    shop.cluster.terminate(1);
    let log = shop.cluster.log(1);
    let named = log.matches("abandoned a logout").count();
    // Over 700 logouts were abandoned, but at most 100 are logged per minute.
    assert!((100..=300).contains(&named), "{named} lines");
    assert!(log.contains("will not log any others"));
}

#[test]
fn provider_recovers_without_a_logout() {
    let shop = Shop::open_as(WAITING, 3);
    // Make every node cache the keys, so that none refreshes them for an hour.
    for node in 1..=3 {
        shop.end_by_logout(node);
        shop.end_by_signal(node);
    }
    shop.provider.publish(None);
    let forged = shop.logout_signed_by(&ProviderKey::generate("invented"), &shop.start(1));
    MockProvider::push_logout(&shop.cluster.api(1), SHOP, &forged).expect("a response");
    shop.wait_for_metric(2, "curfew_provider_failing", 1);
    shop.provider.publish(Some(shop.provider.key()));
    shop.wait_for_metric(2, "curfew_provider_failing", 0);
}

#[test]
fn receiver_hears_of_the_gap_after_a_restore() {
    let shop = Shop::open_as(WAITING, 1);
    let (cluster, crm) = (&shop.cluster, shop.add_webhook("crm", Some(200)));
    let (backup, data_dir) = (
        cluster.spare_file("backup"),
        cluster.data_dir(1).display().to_string(),
    );
    cluster.run_command(&["backup", "--out", &backup]);
    cluster.terminate(1);
    cluster.wipe(1);
    cluster.run_command(&["restore", "--data-dir", &data_dir, &backup]);
    cluster.start(1);
    cluster.all_fresh();

    let login = shop.end_by_logout(1);
    shop.wait_for_state(&crm, |it| it["paused"] == "restored");
    assert!(crm.receiver.messages().is_empty());
    shop.repair(&crm);
    let messages = facts::wait_for("the receiver has the logout", || {
        let messages = crm.receiver.messages();
        let last = messages.last()?;
        last.body.contains(&login.user).then_some(messages)
    });
    assert!(messages.iter().all(|it| it.is_signed_with(&crm.secret)));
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
    fn wait_for(&self, ended: &[String]) -> Vec<Value> {
        wait_until(&format!("{} has heard all", self.name), || {
            let messages = self.first_copies();
            let revocations = messages
                .iter()
                .flat_map(|it| it["data"]["revocations"].as_array().expect("revocations"));
            let mut users: Vec<_> = revocations.map(|it| text(&it["user_id"])).collect();
            // After an unknown outcome, a retry may have revoked a user again.
            users.dedup();
            assert!(ended.starts_with(&users), "{users:?}, not {ended:?}");
            if users == ended {
                Ok(messages)
            } else {
                Err(format!("{users:?} of {ended:?}"))
            }
        })
    }

    /// Verifies every delivery's signature and returns the accepted messages without duplicates.
    #[track_caller]
    fn first_copies(&self) -> Vec<Value> {
        let (mut bodies, mut first) = (BTreeMap::new(), Vec::<Value>::new());
        for message in self.receiver.messages() {
            assert!(message.is_signed_with(&self.secret), "{message:?}");
            if !message.is_accepted {
                continue;
            }
            match bodies.insert(message.id, message.body.clone()) {
                Some(earlier) => assert_eq!(earlier, message.body),
                None => first.push(serde_json::from_str(&message.body).expect("JSON")),
            }
        }
        let index = |it: &Value| it["data"]["index"].as_u64().expect("an index");
        assert!(
            first.iter().all(|it| it["type"] == "session.revoked")
                && first.is_sorted_by(|a, b| index(a) < index(b)),
            "{first:?}"
        );
        first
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
    key: String,
    /// In order of revocation.
    ended: Vec<String>,
}

impl Shop {
    fn open() -> Self {
        Self::open_as("providers_and_webhooks", 3)
    }

    fn open_as(scenario: &str, nodes: u64) -> Self {
        let plan = ClusterPlan::new(scenario, nodes).redis(&[]);
        let mut shop = Self {
            cluster: TestCluster::formed_as(plan.settings(ALLOW_LOOPBACK)),
            provider: MockProvider::start(),
            key: String::new(),
            ended: Vec::new(),
        };
        shop.key = text(&shop.admin("applications", &json!({"name": SHOP}), 201)["key"]);
        let provider = json!({
            "name": SHOP, "issuer": shop.provider.issuer(), "client_id": SHOP, "signals_audience": SHOP,
        });
        shop.admin("providers", &provider, 201);
        shop
    }

    fn add_webhook(&self, name: &'static str, status: Option<u16>) -> Webhook {
        let receiver = MockReceiver::start(status);
        let body = json!({"name": name, "url": receiver.url(), "application": SHOP});
        let secret = text(&self.admin("webhooks", &body, 201)["secret"]);
        self.cluster.recorder().secrets.learn(&secret);
        Webhook {
            name,
            receiver,
            secret,
        }
    }

    fn repair(&self, webhook: &Webhook) {
        webhook.receiver.respond_with(Some(200));
        let path = format!("webhooks/{}/resume", webhook.name);
        self.admin(&path, &json!({}), 200);
    }

    #[track_caller]
    fn wait_for_state(&self, webhook: &Webhook, is_wanted: impl Fn(&Value) -> bool) {
        let client = self.cluster.client("operator");
        wait_until(&format!("the state of {}", webhook.name), || {
            let list = settled(200, || {
                client.ask_admin(1, "GET", "/admin/v1/webhooks", None)
            });
            let mut all = list["webhooks"].as_array().expect("webhooks").iter();
            all.any(|it| it["name"] == webhook.name && is_wanted(it))
                .then_some(())
                .ok_or(list.to_string())
        });
    }

    /// Waits until a gauge, summed over its labels, equals `expected`.
    #[track_caller]
    fn wait_for_metric(&self, node: u64, name: &str, wanted: usize) {
        wait_until(&format!("{name} is {wanted}"), || {
            let sum = self.cluster.metric(node, name).to_string();
            (sum == wanted.to_string()).then_some(()).ok_or(sum)
        });
    }

    /// Revokes one session with each method, cycling through the running nodes.
    fn end_by_each_way(&mut self) {
        let ways: [fn(&Self, u64) -> Login; 5] = [
            Self::end_by_token,
            Self::end_by_del,
            Self::end_by_user,
            Self::end_by_logout,
            Self::end_by_signal,
        ];
        let nodes = self.cluster.running().into_iter().cycle();
        for (way, node) in ways.into_iter().zip(nodes) {
            let login = way(self, node);
            self.authenticate(node, &login, 401);
            self.ended.push(login.user);
        }
    }

    fn end_by_token(&self, node: u64) -> Login {
        let login = self.start(node);
        let body = json!({"session_token": login.token});
        self.api(node, "/v1/sessions/revoke", &body, 200);
        login
    }

    fn end_by_del(&self, node: u64) -> Login {
        let (user, token) = (new_user(), new_key());
        self.command(node, &["SET", &token, &login_value(&user, 0).to_string()]);
        self.command(node, &["DEL", &token]);
        Login { user, token }
    }

    fn end_by_user(&self, node: u64) -> Login {
        let login = self.start(node);
        let body = json!({"user_id": login.user});
        self.api(node, "/v1/sessions/revoke", &body, 200);
        login
    }

    fn end_by_logout(&self, node: u64) -> Login {
        let login = self.start(node);
        self.push_logout(node, &self.logout_token(&login), 200);
        login
    }

    fn end_by_signal(&self, node: u64) -> Login {
        let (login, api) = (self.start(node), self.cluster.api(node));
        let token = self.provider.account_disabled(SHOP, &login.user);
        settled(202, || MockProvider::push_signal(&api, SHOP, &token));
        login
    }

    /// Pauses the third node so that no leader is elected until the provider disconnects. Returns
    /// the killed leader.
    fn log_out_while_the_leader_dies(&mut self) -> u64 {
        let login = self.start(1);
        let leader = self.cluster.all_fresh();
        let (follower, third) = (1 + leader % 3, 1 + (leader + 1) % 3);
        self.authenticate(follower, &login, 200);
        self.cluster.kill(leader);
        self.cluster.pause(third);
        let mut stream = self.send_logout(follower, &login, Duration::from_millis(500));
        let read = stream.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(read, Err(ErrorKind::WouldBlock), "no response is due yet");
        drop(stream);
        self.cluster.resume(third);

        self.wait_for_the_end(third, &login);
        self.ended.push(login.user);
        leader
    }

    #[track_caller]
    fn wait_for_the_end(&self, node: u64, login: &Login) {
        wait_until("the session has ended", || {
            match self.try_authenticate(node, login) {
                Ok(answer) if answer.verdict() == "401 session_revoked" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn has_given_up(&self, node: u64, login: &Login) -> bool {
        let sub = format!("sub {} ", login.user);
        let names_the_login = |it: &str| it.contains("abandoned a logout") && it.contains(&sub);
        self.cluster.log(node).lines().any(names_the_login)
    }

    /// Sends a logout and returns the connection without reading the response.
    fn send_logout(&self, node: u64, login: &Login, wait: Duration) -> TcpStream {
        let (api, token) = (self.cluster.api(node), self.logout_token(login));
        let form = format!("logout_token={token}");
        let request = format!(
            "POST /v1/providers/{SHOP}/logout HTTP/1.1\r\nHost: {api}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        );
        let mut stream = TcpStream::connect(api).expect("a connection");
        stream
            .set_read_timeout(Some(wait))
            .and_then(|()| stream.write_all(request.as_bytes()))
            .expect("the request is sent");
        stream
    }

    fn bad_tokens_cost_little(&self) {
        let node = self.cluster.a_follower();
        let login = self.start(node);
        let good = self.provider.logout_token(SHOP, "gone", None);
        // Make every node cache the keys, so that none refreshes them for an hour.
        (1..=3).for_each(|node| self.push_logout(node, &good, 200));
        let evaluated = || self.cluster.metric(node, "curfew_provider_tokens_total");
        let index = || {
            let status = self.cluster.status(node).expect("a status");
            status.node.last_log_index.expect("a log")
        };
        let (evaluated_before, fetches_before, index_before) =
            (evaluated(), self.provider.key_fetches(), index());

        let began_us = cluster_tests::clock::now_us();
        let claims = self.provider.logout_claims(SHOP, &login.user, None);
        for number in 0..BAD_TOKENS {
            let key = ProviderKey::generate(&format!("invented-{number}"));
            self.push_logout(node, &key.sign("logout+jwt", &claims), 400);
        }
        (0..BAD_TOKENS).for_each(|_| self.push_logout(node, &good, 200));
        // Rejected tokens are counted only after the next key fetch, when the node rechecks them.
        wait_until("the node has judged all tokens", || {
            let count = evaluated() - evaluated_before;
            (count >= f64::from(2 * BAD_TOKENS))
                .then_some(())
                .ok_or(format!("{count} are judged"))
        });
        let (fetches, entries) = (
            self.provider.key_fetches() - fetches_before,
            index() - index_before,
        );
        println!(
            "the bad tokens have caused {fetches} fetches; the log has {entries} more entries"
        );
        let took_us = cluster_tests::clock::now_us() - began_us;
        let (allowed, idle_entries) = (
            1 + took_us / 10_000_000,
            IDLE_ENTRIES_MAX * took_us / 10_000_000,
        );
        assert!((1..=allowed).contains(&fetches), "{fetches} fetches");
        assert!(
            entries <= idle_entries.max(IDLE_ENTRIES_MAX),
            "{entries} entries"
        );
        self.authenticate(node, &login, 200);
    }

    fn change_the_secret(&self) {
        self.restart_with(&[NEW_SECRET, FIRST_SECRET]);
        let rewrapped = self.admin("secrets/rewrap", &json!({}), 200);
        assert_eq!(rewrapped["complete"], true, "{rewrapped}");
        self.restart_with(&[NEW_SECRET]);
    }

    fn restart_with(&self, secrets: &[&str]) {
        for node in 1..=3 {
            self.cluster.terminate(node);
            self.cluster.give_secrets(node, secrets);
            self.cluster.start(node);
            self.cluster.all_fresh();
        }
    }

    fn start(&self, node: u64) -> Login {
        let user = new_user();
        let id_token = self.provider.id_token(SHOP, &user, &user);
        let body = json!({"user_id": user, "id_token": id_token});
        let token = text(&self.api(node, "/v1/sessions", &body, 201)["session_token"]);
        Login { user, token }
    }

    fn try_authenticate(&self, node: u64, login: &Login) -> Result<HttpAnswer, NoAnswer> {
        let body = json!({"session_token": login.token, "consistency": "strict"});
        self.client()
            .ask(node, "POST", "/v1/sessions/authenticate", Some(&body))
    }

    #[track_caller]
    fn authenticate(&self, node: u64, login: &Login, status: u16) {
        settled(status, || self.try_authenticate(node, login));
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
        settled(status, || MockProvider::push_logout(&api, SHOP, token));
    }

    #[track_caller]
    fn command(&self, node: u64, words: &[&str]) {
        wait_until(words[0], || {
            let redis = RedisClient::connect(self.cluster.redis(node), &self.key);
            match redis.and_then(|mut it| it.ask(words)) {
                Ok(RedisAnswer::Word(_) | RedisAnswer::Number(_)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn client(&self) -> RecordingClient {
        self.cluster.client(SHOP).with_key(&self.key)
    }

    #[track_caller]
    fn api(&self, node: u64, path: &str, body: &Value, status: u16) -> Value {
        settled(status, || self.client().ask(node, "POST", path, Some(body)))
    }

    #[track_caller]
    fn admin(&self, path: &str, body: &Value, status: u16) -> Value {
        let client = self.cluster.client("operator");
        let path = format!("/admin/v1/{path}");
        settled(status, || client.ask_admin(1, "POST", &path, Some(body)))
    }
}

fn new_user() -> String {
    static LAST: AtomicU64 = AtomicU64::new(0);
    format!("user-{}", LAST.fetch_add(1, Ordering::Relaxed))
}

/// Retries a request until its response is final, asserts the status, and returns the body.
#[track_caller]
fn settled<E: std::fmt::Debug>(status: u16, ask: impl Fn() -> Result<HttpAnswer, E>) -> Value {
    let answer = wait_until("a final response", || match ask() {
        Ok(answer) if !matches!(answer.status, 503 | 504) => Ok(answer),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(answer.status, status, "{answer:?}");
    answer.body
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}
