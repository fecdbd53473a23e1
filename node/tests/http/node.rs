//! An in-process node that the tests share. Each test uses different users.

use crate::client::send;
use crate::log_scanner;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_server::config::{Config, ListenAddress};
use curfew_state::View;
use curfew_telemetry::Telemetry;
use serde_json::Value;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{OnceLock, mpsc};
use test_support::http::HttpResponse;
use test_support::redis::RedisClient;
use test_support::{DEADLINE, wait_until};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

pub(crate) const ROOT_KEY: &str = "a-root-key-for-the-stories-of-http";

const CLUSTER_SECRET: &str = "a-cluster-secret-for-the-stories-of-http";

/// The addresses of a running node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HttpNode {
    pub(crate) api: SocketAddr,
    pub(crate) admin: SocketAddr,
    /// `None` if the Redis listener is disabled.
    pub(crate) redis: Option<SocketAddr>,
}

/// Returns the shared node, starting it on first use.
pub(crate) fn node() -> HttpNode {
    static NODE: OnceLock<HttpNode> = OnceLock::new();
    *NODE.get_or_init(|| start_shared("http", |_| {}))
}

/// Starts a node that lives as long as the process.
pub(crate) fn start_shared(name: &str, configure: impl FnOnce(&mut Config)) -> HttpNode {
    let (node, stopper) = start_node_with(name, configure);
    std::mem::forget(stopper);
    node
}

thread_local! {
    /// Keeps a test's nodes running until its thread exits.
    static STOP_SENDERS: RefCell<Vec<UnboundedSender<()>>> = RefCell::default();
}

/// Stops a node explicitly. Otherwise, the node stops when its test finishes.
pub(crate) struct StopHandle {
    stop_tx: UnboundedSender<()>,
    result_rx: mpsc::Receiver<Result<(), String>>,
}

impl StopHandle {
    pub(crate) fn stop(self) -> Result<(), String> {
        self.stop_tx.send(()).expect("the node is running");
        self.result_rx
            .recv_timeout(DEADLINE)
            .expect("the node stopped")
    }
}

/// Starts a node on free ports, with an empty data directory called `name`.
pub(crate) fn start_node(name: &str) -> (HttpNode, StopHandle) {
    start_node_with(name, |_| {})
}

/// Like [`start_node`], but with the default timers. On a new node, a confirmed revocation waits
/// for `max_staleness_ms`, which is five times longer with the relaxed timers.
pub(crate) fn start_with_default_timers(name: &str) -> (HttpNode, StopHandle) {
    start_node_with(name, |config| {
        let default = Config::default();
        config.raft = default.raft;
        config.policy = default.policy;
    })
}

/// Like [`start_node`], but with custom settings.
pub(crate) fn start_node_with(
    name: &str,
    configure: impl FnOnce(&mut Config),
) -> (HttpNode, StopHandle) {
    log_scanner::init();
    let mut config = config(&fresh_dir(name));
    let log_offset = log_scanner::current_offset();
    configure(&mut config);
    let (node, view, stopper) = run(config);
    log_scanner::register_secrets(
        private_keys(&view)
            .iter()
            .map(String::as_str)
            .chain([ROOT_KEY, CLUSTER_SECRET]),
        log_offset,
    );
    (node, stopper)
}

/// Starts a node and waits until it is ready.
pub(crate) fn run(config: Config) -> (HttpNode, View, StopHandle) {
    let (started_tx, started_rx) = mpsc::channel();
    let (stop_tx, mut stop_rx) = unbounded_channel();
    STOP_SENDERS.with_borrow_mut(|senders| senders.push(stop_tx.clone()));
    let (result_tx, result_rx) = mpsc::channel();
    std::thread::spawn(move || {
        actix_web::rt::System::new().block_on(async move {
            let telemetry = Telemetry::metrics_only().expect("the only recorder of this process");
            let node = curfew_server::boot::Node::start(config, telemetry)
                .await
                .expect("the node starts");
            started_tx
                .send((node.addresses(), node.cluster().view().clone()))
                .expect("the test is waiting");
            stop_rx.recv().await;
            let _ = result_tx.send(node.stop().await);
        });
    });
    let (addresses, view) = started_rx.recv_timeout(DEADLINE).expect("the node started");
    let node = HttpNode {
        api: addresses.api,
        admin: addresses.admin,
        redis: addresses.redis,
    };
    wait_until("the node is ready", || {
        send(node.api, "GET", "/readyz", &[], b"").status == 200
    });
    (node, view, StopHandle { stop_tx, result_rx })
}

/// Returns the node's private keys in every encoding that could appear in a log.
fn private_keys(view: &View) -> Vec<String> {
    let ring = SecretRing::new(vec![
        ClusterSecret::from_bytes(CLUSTER_SECRET.as_bytes()).expect("long enough"),
    ])
    .expect("one secret");
    let keyring = view.read().keyring().clone();
    assert!(keyring.keys.len() >= 2, "a signing key and the next one");
    let unwrapped = keyring.keys.iter().map(|key| {
        ring.unwrap(&key.kid, &key.wrapped)
            .expect("the key is wrapped with this ring")
    });
    unwrapped.flat_map(|pkcs8| encodings(&pkcs8)).collect()
}

/// Encodes a private key as Base64, hexadecimal, and a list of numbers.
///
/// Base64 output depends on alignment, so all three offsets are included. The PKCS #8 prefix is
/// skipped, because it is the same for every key.
fn encodings(pkcs8: &[u8]) -> Vec<String> {
    const PREFIX_LEN: usize = 36;
    let secret = &pkcs8[PREFIX_LEN..PREFIX_LEN + 30];
    let mut encodings: Vec<String> = (0..3)
        .flat_map(|offset| {
            [
                STANDARD_NO_PAD.encode(&secret[offset..offset + 27]),
                URL_SAFE_NO_PAD.encode(&secret[offset..offset + 27]),
            ]
        })
        .collect();
    let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let numbers: Vec<String> = secret.iter().map(u8::to_string).collect();
    encodings.extend([hex.to_uppercase(), hex, numbers.join(", ")]);
    encodings
}

fn config(dir: &Path) -> Config {
    let key_file = dir.join("root.key");
    std::fs::write(&key_file, ROOT_KEY).expect("the key is written");
    std::fs::set_permissions(&key_file, std::fs::Permissions::from_mode(0o600))
        .expect("permissions are set");
    let mut config = Config::default();
    config.node.data_dir = dir.join("data");
    config.cluster.root_key_file = Some(key_file);
    let secret_file = dir.join("cluster.secret");
    std::fs::write(&secret_file, CLUSTER_SECRET).expect("the secret is written");
    std::fs::set_permissions(&secret_file, std::fs::Permissions::from_mode(0o600))
        .expect("permissions are set");
    config.cluster.secret_file = Some(secret_file);
    for listen in [&mut config.api.listen, &mut config.admin.listen] {
        *listen = ListenAddress::loopback(0);
    }
    config.peer.listen = Some(ListenAddress::loopback(0));
    config.store.ballast_bytes = 0;
    // Tests know the issuer without asking, whatever port the node got.
    config.cluster.issuer = Some("http://127.0.0.1:7400".to_owned());
    // With relaxed timers, a node on a busy machine stays fresh.
    config.raft.heartbeat_ms = 250;
    config.raft.election_min_ms = 2_000;
    config.raft.election_max_ms = 3_000;
    config.raft.refresh_interval_ms = 500;
    let policy = &mut config.policy.0;
    policy.set_number("max_staleness_ms", Some(10_000));
    config
}

/// Creates an empty directory, removing any leftovers from an earlier run.
pub(crate) fn fresh_dir(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).expect("a directory");
    dir
}

impl HttpNode {
    /// Sends a request with the root key and an optional JSON body.
    pub(crate) fn request(&self, method: &str, target: &str, body: Option<&Value>) -> HttpResponse {
        self.request_with_headers(method, target, &[], body)
    }

    pub(crate) fn request_with_headers(
        &self,
        method: &str,
        target: &str,
        extra_headers: &[(&str, &str)],
        body: Option<&Value>,
    ) -> HttpResponse {
        self.send_json(ROOT_KEY, method, target, extra_headers, body)
    }

    /// Like `request`, but authenticates with `key`.
    pub(crate) fn request_as(
        &self,
        key: &str,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> HttpResponse {
        self.send_json(key, method, target, &[], body)
    }

    fn send_json(
        &self,
        key: &str,
        method: &str,
        target: &str,
        extra_headers: &[(&str, &str)],
        body: Option<&Value>,
    ) -> HttpResponse {
        let address = if ["/admin", "/metrics", "/console"]
            .iter()
            .any(|prefix| target.starts_with(prefix))
        {
            self.admin
        } else {
            self.api
        };
        let bearer = format!("Bearer {key}");
        let mut headers = vec![("Authorization", bearer.as_str())];
        let text = body.map(Value::to_string).unwrap_or_default();
        if body.is_some()
            && !extra_headers
                .iter()
                .any(|(name, _)| name.eq_ignore_ascii_case("content-type"))
        {
            headers.push(("Content-Type", "application/json"));
        }
        headers.extend_from_slice(extra_headers);
        send(address, method, target, &headers, text.as_bytes())
    }

    pub(crate) fn post(&self, target: &str, body: &Value) -> HttpResponse {
        self.request("POST", target, Some(body))
    }

    pub(crate) fn get(&self, target: &str) -> HttpResponse {
        self.request("GET", target, None)
    }

    /// Connects to the `redis` listener without logging in.
    pub(crate) fn anonymous_redis(&self) -> RedisClient {
        RedisClient::open(self.redis.expect("the listener is on"))
    }

    /// Connects to the `redis` listener and authenticates with `key`.
    #[track_caller]
    pub(crate) fn redis_as(&self, key: &str) -> RedisClient {
        RedisClient::log_in(self.redis.expect("the listener is on"), key)
    }

    #[track_caller]
    pub(crate) fn create_api_key(&self, name: &str, scopes: &[&str]) -> NewApiKey {
        let response = self
            .post(
                "/admin/v1/api-keys",
                &serde_json::json!({"name": name, "scopes": scopes}),
            )
            .expect(201, "");
        NewApiKey {
            id: response.json_string("/api_key/id"),
            key: response.json_string("/key"),
        }
    }

    #[track_caller]
    pub(crate) fn create_session(&self, user: &str) -> HttpSession {
        self.create_session_with(&serde_json::json!({ "user_id": user }))
    }

    #[track_caller]
    pub(crate) fn create_session_with(&self, body: &Value) -> HttpSession {
        let response = self.post("/v1/sessions", body).expect(201, "");
        let position = response
            .header("curfew-position")
            .expect("a write returns its position")
            .to_owned();
        HttpSession {
            id: response.json_string("/session/session_id"),
            token: response.json_string("/session_token"),
            jwt: response.json_string("/session_jwt"),
            position,
        }
    }

    pub(crate) fn authenticate(&self, body: &Value) -> HttpResponse {
        self.post("/v1/sessions/authenticate", body)
    }
}

#[derive(Debug)]
pub(crate) struct HttpSession {
    pub(crate) id: String,
    pub(crate) token: String,
    pub(crate) jwt: String,
    pub(crate) position: String,
}

#[derive(Clone, Debug)]
pub(crate) struct NewApiKey {
    pub(crate) id: String,
    pub(crate) key: String,
}

impl NewApiKey {
    /// Returns the key's URL path.
    pub(crate) fn path(&self) -> String {
        format!("/admin/v1/api-keys/{}", self.id)
    }
}
