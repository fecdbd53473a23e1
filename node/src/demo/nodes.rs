//! The demo's three nodes. Each runs this binary in a separate process, as it would on a real
//! machine.

use super::DemoError;
use curfew_crypto::secret::hex;
use curfew_http::types::{ApiKeyShown, NewKeyRequest, ProblemDocument, Readiness};
use curfew_platform::clock::wait;
use curfew_platform::faults;
use curfew_platform::random;
use reqwest::Client;
use reqwest::header::CONTENT_TYPE;
use serde_json::Value;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(super) const COUNT: usize = 3;
/// The nodes share the machine with a browser. These timeouts keep its load from triggering
/// elections.
const ELECTIONS: &str = "[raft]\nelection_min_ms = 500\nelection_max_ms = 750\n";
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const READY_MAX: Duration = Duration::from_secs(2);
const KEY_MAX: Duration = Duration::from_secs(15);
const KEY_ATTEMPTS: u32 = 20;
const KEY_RETRY: Duration = Duration::from_millis(500);
/// Shorter than the shop's 5 s keep-alive timeout.
const IDLE_MAX: Duration = Duration::from_secs(3);

pub(super) struct DemoNodes {
    processes: [Mutex<Option<Child>>; COUNT],
    /// Each node's `api`, `admin`, and `peer` ports.
    ports: [[u16; 3]; COUNT],
    /// For each node, the ports of the relays through which it reaches the others.
    relay_ports: [[u16; COUNT]; COUNT],
    program: PathBuf,
    /// Sends requests to the nodes and to the shop.
    pub(super) client: Client,
    folder: Folder,
}

#[derive(Default)]
pub(super) struct NodeHealth {
    pub(super) is_ready: bool,
    /// The leader's ID, as seen by this node.
    pub(super) leader: Option<usize>,
}

/// A private temporary directory that is deleted on drop.
struct Folder(PathBuf);

impl Folder {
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

impl Drop for Folder {
    fn drop(&mut self) {
        self.delete();
    }
}

impl DemoNodes {
    /// Starts the nodes, which form a cluster automatically.
    pub(super) fn start(relay_ports: [[u16; COUNT]; COUNT]) -> Result<Self, DemoError> {
        let failed = |what| move |error| DemoError::Io(what, error);
        let folder = Folder::create().map_err(failed("create its directory"))?;
        let nodes = Self {
            processes: Default::default(),
            ports: free_ports().map_err(failed("find free ports"))?,
            relay_ports,
            program: std::env::current_exe().map_err(failed("find its own binary"))?,
            // Do not load the CAs of the operating system: it may have none.
            client: Client::builder()
                .no_proxy()
                .tls_certs_only([])
                .pool_idle_timeout(IDLE_MAX)
                .build()
                .map_err(|error| DemoError::Answer(error.to_string()))?,
            folder,
        };
        nodes
            .write_settings()
            .map_err(failed("write the settings of the nodes"))?;
        (0..COUNT)
            .try_for_each(|at| nodes.run(at))
            .map_err(failed("start a node"))?;
        Ok(nodes)
    }

    fn write_settings(&self) -> io::Result<()> {
        for name in ["cluster.secret", "root.key"] {
            self.folder.write(name, &hex(&random::token_bytes()))?;
        }
        // A JSON string is also a valid TOML string.
        let quoted = |path: &Path| Value::from(path.to_string_lossy()).to_string();
        let in_folder = |name: &str| quoted(&self.folder.0.join(name));
        let peer = |at: usize| {
            let [api, _, peer] = self.ports[at];
            format!(
                "{{ id = {}, peer = \"127.0.0.1:{peer}\", api = \"127.0.0.1:{api}\" }}",
                at + 1
            )
        };
        let peers = (0..COUNT).map(peer).collect::<Vec<_>>().join(", ");
        for (at, [api, admin, peer]) in self.ports.iter().enumerate() {
            let settings = format!(
                "[node]\nid = {}\ndata_dir = {}\n\
                 [api]\nlisten = \"127.0.0.1:{api}\"\n[admin]\nlisten = \"127.0.0.1:{admin}\"\n\
                 [peer]\nlisten = \"127.0.0.1:{peer}\"\n\
                 [cluster]\nissuer = \"{}\"\nsecret_file = {}\nroot_key_file = {}\npeers = [{peers}]\n{ELECTIONS}",
                at + 1,
                in_folder(&format!("data-{}", at + 1)),
                self.issuer(),
                in_folder("cluster.secret"),
                in_folder("root.key"),
            );
            self.folder
                .write(&format!("node-{}.toml", at + 1), &settings)?;
        }
        Ok(())
    }

    /// Starts a node unless it is already running.
    pub(super) fn run(&self, at: usize) -> io::Result<()> {
        let mut process = self.process(at);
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
            .open(self.log_file(at))?;
        let mut command = Command::new(&self.program);
        // The settings of the user's own cluster must not reach the demo.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"CURFEW"))
        {
            command.env_remove(name);
        }
        command
            .args(["demo", "--node"])
            .arg(self.folder.0.join(format!("node-{}.toml", at + 1)))
            .arg("--relays")
            .args(self.relay_ports[at].map(|port| port.to_string()));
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
    pub(super) fn kill(&self, at: usize) {
        if let Some(mut child) = self.process(at).take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Kills all nodes and deletes their data.
    pub(super) fn end(&self) {
        (0..COUNT).for_each(|at| self.kill(at));
        self.folder.delete();
    }

    pub(super) async fn all_ready(&self) -> Result<(), DemoError> {
        loop {
            for at in 0..COUNT {
                if self
                    .process(at)
                    .as_mut()
                    .is_some_and(|child| !matches!(child.try_wait(), Ok(None)))
                {
                    return Err(DemoError::Node(at + 1, self.last_words(at)));
                }
            }
            if self.are_ready().await.iter().all(|ready| *ready) {
                return Ok(());
            }
            wait::sleep(CHECK_INTERVAL).await;
        }
    }

    pub(super) fn why_not_ready(&self) -> DemoError {
        DemoError::Node(
            1,
            format!("the cluster was not ready in time; {}", self.last_words(0)),
        )
    }

    pub(super) async fn are_ready(&self) -> Vec<bool> {
        let health = self.health().await;
        health.iter().map(|node| node.is_ready).collect()
    }

    pub(super) async fn health(&self) -> Vec<NodeHealth> {
        let urls = self.api_urls();
        let looks = urls
            .iter()
            .map(async |url| self.health_at(url).await.unwrap_or_default());
        futures::future::join_all(looks).await
    }

    async fn health_at(&self, url: &str) -> Option<NodeHealth> {
        let request = self.client.get(format!("{url}/readyz?verbose"));
        let answer = request.timeout(READY_MAX).send().await.ok()?;
        let is_ready = answer.status() == 200;
        let body: Readiness = serde_json::from_slice(&answer.bytes().await.ok()?).ok()?;
        let leader = body.conditions?.into_iter().find(|it| it.name == "leader");
        let leader = leader.and_then(|it| it.detail.strip_prefix("node ")?.parse().ok());
        Some(NodeHealth { is_ready, leader })
    }

    /// Returns each node's PID, or `None` if it is not running.
    pub(super) fn process_ids(&self) -> [Option<u32>; COUNT] {
        std::array::from_fn(|at| {
            let mut process = self.process(at);
            let child = process.as_mut()?;
            matches!(child.try_wait(), Ok(None)).then(|| child.id())
        })
    }

    pub(super) fn peer_port(&self, at: usize) -> u16 {
        self.ports[at][2]
    }

    pub(super) fn console_url(&self, at: usize) -> String {
        format!("http://127.0.0.1:{}/console", self.ports[at][1])
    }

    /// Creates an API key, as an operator does with `curfew api-keys create`.
    pub(super) async fn create_api_key(
        &self,
        name: &str,
        scopes: &[&str],
    ) -> Result<String, DemoError> {
        let root_key = fs::read_to_string(self.folder.0.join("root.key"))
            .map_err(|error| DemoError::Io("read the root API key", error))?;
        let url = format!("http://127.0.0.1:{}/admin/v1/api-keys", self.ports[0][1]);
        let body = NewKeyRequest {
            name: name.to_owned(),
            scopes: scopes.iter().map(|&scope| scope.to_owned()).collect(),
            ..NewKeyRequest::default()
        };
        let failed = |error: reqwest::Error| DemoError::Answer(error.to_string());
        // Retry, because a busy machine can trigger a leader election.
        let mut attempts = 1..KEY_ATTEMPTS;
        let answer = loop {
            let request = self.client.post(&url).bearer_auth(&root_key);
            let answer = request
                .header(CONTENT_TYPE, "application/json")
                .header("Idempotency-Key", format!("demo-key-{name}"))
                .timeout(KEY_MAX)
                .body(serde_json::to_string(&body).expect("a request is JSON"))
                .send()
                .await
                .map_err(failed)?;
            if !matches!(answer.status().as_u16(), 503 | 504) || attempts.next().is_none() {
                break answer;
            }
            wait::sleep(KEY_RETRY).await;
        };
        let text = answer.bytes().await.map_err(failed)?;
        let shown = serde_json::from_slice::<ApiKeyShown>(&text).ok();
        shown.and_then(|shown| shown.key).ok_or_else(|| {
            let problem: ProblemDocument = serde_json::from_slice(&text).unwrap_or_default();
            DemoError::Answer(problem.detail)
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

    fn process(&self, at: usize) -> MutexGuard<'_, Option<Child>> {
        self.processes[at]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn log_file(&self, at: usize) -> PathBuf {
        self.folder.0.join(format!("node-{}.log", at + 1))
    }

    fn last_words(&self, at: usize) -> String {
        let log = fs::read_to_string(self.log_file(at)).unwrap_or_default();
        log.lines()
            .next_back()
            .unwrap_or("it has logged nothing")
            .to_owned()
    }
}

fn free_ports() -> io::Result<[[u16; 3]; COUNT]> {
    // Keep every socket open until the end, so that no port is assigned twice.
    let mut sockets = Vec::new();
    let mut ports = [[0; 3]; COUNT];
    for port in ports.as_flattened_mut() {
        let socket = TcpListener::bind("127.0.0.1:0")?;
        *port = socket.local_addr()?.port();
        sockets.push(socket);
    }
    Ok(ports)
}

/// Prepares this process to run as a demo node. `relays` lists the relay port for each node in ID
/// order, or 0 for no relay.
pub fn become_node(relays: &[u16]) {
    let relays = (1..).zip(relays.iter().copied());
    faults::use_relays(relays.filter(|(_, port)| *port != 0));
    stop_with_parent();
}

/// Exits when standard input closes, which happens even if the parent process is killed.
fn stop_with_parent() {
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ =
            rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    });
}
