//! The demo's three nodes. Each runs this binary in a separate process, as it would on a real
//! machine.

use super::DemoError;
use curfew_crypto::secret::hex;
use curfew_http::types::{ApiKeySecretResponse, NewKeyRequest, ProblemDocument, Readiness};
use curfew_platform::clock::wait;
use curfew_platform::faults;
use curfew_platform::random;
use parking_lot::{Mutex, MutexGuard};
use reqwest::Client;
use reqwest::header::CONTENT_TYPE;
use serde_json::Value;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

pub(super) const NODE_COUNT: usize = 3;
/// The nodes share the machine with a browser. These timeouts keep its load from triggering
/// elections.
const RAFT_SETTINGS: &str = "[raft]\nelection_min_ms = 500\nelection_max_ms = 750\n";
const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(50);
const READINESS_TIMEOUT: Duration = Duration::from_secs(2);
const CREATE_KEY_TIMEOUT: Duration = Duration::from_secs(15);
const CREATE_KEY_ATTEMPTS: u32 = 20;
const CREATE_KEY_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Shorter than the shop's 5 s keep-alive timeout.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct DemoNodes {
    processes: [Mutex<Option<Child>>; NODE_COUNT],
    /// Each node's `api`, `admin`, and `peer` ports.
    ports: [[u16; 3]; NODE_COUNT],
    /// For each node, the ports of the relays through which it reaches the others.
    relay_ports: [[u16; NODE_COUNT]; NODE_COUNT],
    binary: PathBuf,
    /// Sends requests to the nodes and to the shop.
    pub(super) client: Client,
    dir: TempDir,
}

#[derive(Default)]
pub(super) struct NodeHealth {
    pub(super) is_ready: bool,
    /// The leader's ID, as seen by this node.
    pub(super) leader: Option<usize>,
}

/// A private temporary directory that is deleted on drop.
struct TempDir(PathBuf);

impl TempDir {
    fn create() -> io::Result<Self> {
        let path = std::env::temp_dir().join(format!("curfew-demo-{}", hex(&random::bytes::<8>())));
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    fn delete(&self) {
        let _ = fs::remove_dir_all(&self.0);
    }

    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(self.0.join(name))?
            .write_all(text.as_bytes())
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        self.delete();
    }
}

impl DemoNodes {
    /// Starts the nodes, which form a cluster automatically.
    pub(super) fn start(relay_ports: [[u16; NODE_COUNT]; NODE_COUNT]) -> Result<Self, DemoError> {
        let io_error = |action| move |error| DemoError::Io(action, error);
        let dir = TempDir::create().map_err(io_error("create its directory"))?;
        let nodes = Self {
            processes: Default::default(),
            ports: find_free_ports().map_err(io_error("find free ports"))?,
            relay_ports,
            binary: std::env::current_exe().map_err(io_error("find its own binary"))?,
            // Do not load the CAs of the operating system: it may have none.
            client: Client::builder()
                .no_proxy()
                .tls_certs_only([])
                .pool_idle_timeout(POOL_IDLE_TIMEOUT)
                .build()
                .map_err(|error| DemoError::UnexpectedResponse(error.to_string()))?,
            dir,
        };
        nodes
            .write_settings()
            .map_err(io_error("write the settings of the nodes"))?;
        (0..NODE_COUNT)
            .try_for_each(|index| nodes.start_node(index))
            .map_err(io_error("start a node"))?;
        Ok(nodes)
    }

    fn write_settings(&self) -> io::Result<()> {
        for name in ["cluster.secret", "root.key"] {
            self.dir.write(name, &hex(&random::token_bytes()))?;
        }
        // A JSON string is also a valid TOML string.
        let quoted = |path: &Path| Value::from(path.to_string_lossy()).to_string();
        let quoted_path = |name: &str| quoted(&self.dir.0.join(name));
        let peer = |index: usize| {
            let [api, _, peer] = self.ports[index];
            format!(
                "{{ id = {}, peer = \"127.0.0.1:{peer}\", api = \"127.0.0.1:{api}\" }}",
                index + 1
            )
        };
        let peers = (0..NODE_COUNT).map(peer).collect::<Vec<_>>().join(", ");
        for (index, [api, admin, peer]) in self.ports.iter().enumerate() {
            let settings = format!(
                "[node]\nid = {}\ndata_dir = {}\n\
                 [api]\nlisten = \"127.0.0.1:{api}\"\n[admin]\nlisten = \"127.0.0.1:{admin}\"\n\
                 [peer]\nlisten = \"127.0.0.1:{peer}\"\n\
                 [cluster]\nissuer = \"{}\"\nsecret_file = {}\nroot_key_file = {}\npeers = [{peers}]\n{RAFT_SETTINGS}",
                index + 1,
                quoted_path(&format!("data-{}", index + 1)),
                self.issuer(),
                quoted_path("cluster.secret"),
                quoted_path("root.key"),
            );
            self.dir
                .write(&format!("node-{}.toml", index + 1), &settings)?;
        }
        Ok(())
    }

    /// Starts a node unless it is already running.
    pub(super) fn start_node(&self, index: usize) -> io::Result<()> {
        let mut process = self.process(index);
        if process
            .as_mut()
            .is_some_and(|child| matches!(child.try_wait(), Ok(None)))
        {
            return Ok(());
        }
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(self.log_file(index))?;
        let mut command = Command::new(&self.binary);
        // The settings of the user's own cluster must not reach the demo.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"CURFEW"))
        {
            command.env_remove(name);
        }
        command
            .args(["demo", "--node"])
            .arg(self.dir.0.join(format!("node-{}.toml", index + 1)))
            .arg("--relays")
            .args(self.relay_ports[index].map(|port| port.to_string()));
        *process = Some(
            command
                .stdin(Stdio::piped())
                .stdout(log.try_clone()?)
                .stderr(log)
                .spawn()?,
        );
        Ok(())
    }

    /// Kills the process of a node, as if its machine had lost power.
    pub(super) fn kill(&self, index: usize) {
        if let Some(mut child) = self.process(index).take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Kills all nodes and deletes their data.
    pub(super) fn shutdown(&self) {
        (0..NODE_COUNT).for_each(|index| self.kill(index));
        self.dir.delete();
    }

    pub(super) async fn wait_until_ready(&self) -> Result<(), DemoError> {
        loop {
            for index in 0..NODE_COUNT {
                if self
                    .process(index)
                    .as_mut()
                    .is_some_and(|child| !matches!(child.try_wait(), Ok(None)))
                {
                    return Err(DemoError::Node(index + 1, self.last_log_line(index)));
                }
            }
            if self.readiness().await.iter().all(|ready| *ready) {
                return Ok(());
            }
            wait::sleep(READINESS_POLL_INTERVAL).await;
        }
    }

    pub(super) fn startup_timeout_error(&self) -> DemoError {
        DemoError::Node(
            1,
            format!(
                "the cluster was not ready in time; {}",
                self.last_log_line(0)
            ),
        )
    }

    pub(super) async fn readiness(&self) -> Vec<bool> {
        let health = self.health().await;
        health.iter().map(|node| node.is_ready).collect()
    }

    pub(super) async fn health(&self) -> Vec<NodeHealth> {
        let urls = self.api_urls();
        let checks = urls
            .iter()
            .map(async |url| self.fetch_health(url).await.unwrap_or_default());
        futures::future::join_all(checks).await
    }

    async fn fetch_health(&self, url: &str) -> Option<NodeHealth> {
        let request = self.client.get(format!("{url}/readyz?verbose"));
        let response = request.timeout(READINESS_TIMEOUT).send().await.ok()?;
        let is_ready = response.status() == 200;
        let body: Readiness = serde_json::from_slice(&response.bytes().await.ok()?).ok()?;
        let leader = body
            .conditions?
            .into_iter()
            .find(|condition| condition.name == "leader");
        let leader =
            leader.and_then(|condition| condition.detail.strip_prefix("node ")?.parse().ok());
        Some(NodeHealth { is_ready, leader })
    }

    /// Returns each node's PID, or `None` if it is not running.
    pub(super) fn process_ids(&self) -> [Option<u32>; NODE_COUNT] {
        std::array::from_fn(|index| {
            let mut process = self.process(index);
            let child = process.as_mut()?;
            matches!(child.try_wait(), Ok(None)).then(|| child.id())
        })
    }

    pub(super) fn peer_port(&self, index: usize) -> u16 {
        self.ports[index][2]
    }

    pub(super) fn console_url(&self, index: usize) -> String {
        format!("http://127.0.0.1:{}/console", self.ports[index][1])
    }

    /// Creates an API key, as an operator does with `curfew api-keys create`.
    pub(super) async fn create_api_key(
        &self,
        name: &str,
        scopes: &[&str],
    ) -> Result<String, DemoError> {
        let root_key = fs::read_to_string(self.dir.0.join("root.key"))
            .map_err(|error| DemoError::Io("read the root API key", error))?;
        let url = format!("http://127.0.0.1:{}/admin/v1/api-keys", self.ports[0][1]);
        let body = NewKeyRequest {
            name: name.to_owned(),
            scopes: scopes.iter().map(|&scope| scope.to_owned()).collect(),
            ..NewKeyRequest::default()
        };
        let to_error = |error: reqwest::Error| DemoError::UnexpectedResponse(error.to_string());
        // Retry, because a busy machine can trigger a leader election.
        let mut attempts = 1..CREATE_KEY_ATTEMPTS;
        let response = loop {
            let request = self.client.post(&url).bearer_auth(&root_key);
            let response = request
                .header(CONTENT_TYPE, "application/json")
                .header("Idempotency-Key", format!("demo-key-{name}"))
                .timeout(CREATE_KEY_TIMEOUT)
                .body(serde_json::to_string(&body).expect("a request is JSON"))
                .send()
                .await
                .map_err(to_error)?;
            if !matches!(response.status().as_u16(), 503 | 504) || attempts.next().is_none() {
                break response;
            }
            wait::sleep(CREATE_KEY_RETRY_DELAY).await;
        };
        let text = response.bytes().await.map_err(to_error)?;
        let created_key = serde_json::from_slice::<ApiKeySecretResponse>(&text).ok();
        created_key
            .and_then(|created_key| created_key.key)
            .ok_or_else(|| {
                let problem: ProblemDocument = serde_json::from_slice(&text).unwrap_or_default();
                DemoError::UnexpectedResponse(problem.detail)
            })
    }

    pub(super) fn api_urls(&self) -> Vec<String> {
        self.ports
            .iter()
            .map(|[api, ..]| format!("http://127.0.0.1:{api}"))
            .collect()
    }

    pub(super) fn issuer(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[0][0])
    }

    fn process(&self, index: usize) -> MutexGuard<'_, Option<Child>> {
        self.processes[index].lock()
    }

    fn log_file(&self, index: usize) -> PathBuf {
        self.dir.0.join(format!("node-{}.log", index + 1))
    }

    fn last_log_line(&self, index: usize) -> String {
        let log = fs::read_to_string(self.log_file(index)).unwrap_or_default();
        log.lines()
            .next_back()
            .unwrap_or("it has logged nothing")
            .to_owned()
    }
}

fn find_free_ports() -> io::Result<[[u16; 3]; NODE_COUNT]> {
    // Keep every socket open until the end, so that no port is assigned twice.
    let mut sockets = Vec::new();
    let mut ports = [[0; 3]; NODE_COUNT];
    for port in ports.as_flattened_mut() {
        let socket = TcpListener::bind("127.0.0.1:0")?;
        *port = socket.local_addr()?.port();
        sockets.push(socket);
    }
    Ok(ports)
}

/// Prepares this process to run as a demo node. `relays` lists the relay port for each node in ID
/// order, or 0 for no relay.
pub fn init_node_process(relays: &[u16]) {
    let relays = (1..).zip(relays.iter().copied());
    faults::use_relays(relays.filter(|(_, port)| *port != 0));
    exit_with_parent();
}

/// Exits when standard input closes, which happens even if the parent process is killed.
fn exit_with_parent() {
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ =
            rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    });
}
