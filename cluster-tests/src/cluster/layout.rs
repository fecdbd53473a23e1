//! Prepares what the nodes need before they start: addresses, proxies, settings files and secrets.

use super::timers;
use crate::client::NodeAddresses;
use crate::history::Recorder;
use crate::proxy::ProxyLink;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use tempfile::TempDir;
use toml_edit::DocumentMut;

/// The number of nodes in a cluster, and their settings.
#[derive(Debug, Clone)]
pub struct ClusterPlan {
    scenario: String,
    members: u64,
    spares: u64,
    settings: Vec<String>,
    pub(super) has_production_timers: bool,
    /// The session fields that identify the user, or `None` to disable the `redis` listener.
    redis_user_fields: Option<Vec<String>>,
    has_sentinels: bool,
    peer_overrides: Vec<(u64, Vec<u64>)>,
    /// If `None`, the cluster uses the fault-injecting binary and a proxy on every link.
    release_binary: Option<PathBuf>,
    has_relays: bool,
    parent_dir: Option<PathBuf>,
}

impl ClusterPlan {
    /// Creates a plan for a cluster of `members` nodes. `scenario` is the test name.
    pub fn new(scenario: &str, members: u64) -> Self {
        Self {
            scenario: scenario.to_owned(),
            members,
            spares: 0,
            settings: Vec::new(),
            has_production_timers: false,
            redis_user_fields: None,
            has_sentinels: false,
            peer_overrides: Vec::new(),
            release_binary: None,
            has_relays: false,
            parent_dir: None,
        }
    }

    /// Uses the given binary, which has no fault injection. The nodes connect to each other
    /// directly, so a test cannot manipulate their links or clocks.
    #[must_use]
    pub fn release_binary(mut self, binary: &Path) -> Self {
        self.release_binary = Some(binary.to_owned());
        self
    }

    /// Routes each node's incoming peer traffic through one proxy. Requires
    /// [`Self::release_binary`].
    #[must_use]
    pub fn behind_relays(mut self) -> Self {
        self.has_relays = true;
        self
    }

    /// Creates the cluster's directory in `dir` instead of the system's temporary directory. The
    /// caller must remove it.
    #[must_use]
    pub fn parent_dir(mut self, dir: &Path) -> Self {
        self.parent_dir = Some(dir.to_owned());
        self
    }

    fn create_dir(&self) -> TempDir {
        let mut builder = tempfile::Builder::new();
        builder
            .prefix("curfew-")
            .disable_cleanup(self.parent_dir.is_some());
        let dir = self
            .parent_dir
            .as_ref()
            .map_or_else(|| builder.tempdir(), |parent| builder.tempdir_in(parent));
        dir.expect("a temporary directory")
    }

    /// Adds `spares` nodes, numbered after the members. They start empty, and join through the
    /// members.
    #[must_use]
    pub fn spares(mut self, spares: u64) -> Self {
        self.spares = spares;
        self
    }

    /// Adds TOML settings for every node, which override the timers and earlier settings. They must
    /// not contain a table that the harness writes itself, such as `[node]`.
    #[must_use]
    pub fn settings(mut self, toml: &str) -> Self {
        self.settings.push(toml.to_owned());
        self
    }

    /// Uses the default timers of a production node instead of relaxed ones, and turns off client
    /// retries. This is for tests that measure time, and for tests that tolerate an election at
    /// any moment.
    #[must_use]
    pub fn production_timers(mut self) -> Self {
        self.has_production_timers = true;
        self
    }

    pub(super) fn all_settings(&self) -> DocumentMut {
        let relaxed = (!self.has_production_timers).then(timers::relaxed_settings);
        timers::merge(relaxed.iter().chain(&self.settings))
    }

    /// Enables the Sentinel listener on every node. Requires [`Self::redis`].
    #[must_use]
    pub fn sentinels(mut self) -> Self {
        self.has_sentinels = true;
        self
    }

    /// Enables the `redis` listener. `user_fields` are the session fields that identify the user in
    /// applications without a login library.
    #[must_use]
    pub fn redis(mut self, user_fields: &[&str]) -> Self {
        self.redis_user_fields = Some(user_fields.iter().map(|&field| field.to_owned()).collect());
        self
    }

    /// Overrides the peer list of node `id`, to test misconfiguration.
    #[must_use]
    pub fn override_peers(mut self, id: u64, peers: &[u64]) -> Self {
        self.peer_overrides.push((id, peers.to_vec()));
        self
    }
}

pub const INITIAL_SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// The placeholder source ID of a relay link, which all nodes share.
pub(super) const ANY_NODE: u64 = 0;

/// The addresses and files of one node.
#[derive(Debug, Clone)]
pub(super) struct NodeLayout {
    pub(super) id: u64,
    pub(super) binary: PathBuf,
    pub(super) api: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) redis: SocketAddr,
    pub(super) sentinel: SocketAddr,
    pub(super) config_file: PathBuf,
    pub(super) data_dir: PathBuf,
    pub(super) log_file: PathBuf,
    pub(super) environment: Vec<(String, String)>,
}

/// All nodes of a cluster with their files, and the links between them.
#[derive(Debug)]
pub(super) struct Layout {
    plan: ClusterPlan,
    dir: Option<TempDir>,
    nodes: Vec<NodeLayout>,
    links: Vec<((u64, u64), ProxyLink)>,
    pub(super) root_key: String,
}

impl Layout {
    pub(super) fn create(plan: ClusterPlan) -> Self {
        let dir = plan.create_dir();
        let root_key = format!(
            "root-key-of-{}-0123456789abcdef0123456789abcdef",
            plan.scenario
        );
        write_secret(&dir.path().join("root.key"), &root_key);
        let binary = plan
            .release_binary
            .clone()
            .unwrap_or_else(|| crate::binary::with_faults().to_owned());
        let guard = crate::binary::spawn_lock();
        let listeners = reserve_addresses(
            usize::try_from((plan.members + plan.spares) * 5).expect("a few nodes"),
        );
        let addresses: Vec<SocketAddr> = listeners
            .iter()
            .map(|listener| {
                listener
                    .local_addr()
                    .expect("a bound listener has an address")
            })
            .collect();
        let mut nodes: Vec<NodeLayout> = (1..=plan.members + plan.spares)
            .zip(addresses.chunks(5))
            .map(|(id, addresses)| create_node_layout(dir.path(), &binary, id, addresses))
            .collect();
        let links = if plan.release_binary.is_none() {
            enable_fault_injection(dir.path(), &mut nodes)
        } else {
            let relayed_nodes = nodes.iter().filter(|_| plan.has_relays);
            let open =
                |target: SocketAddr| ProxyLink::open(SocketAddr::new(target.ip(), 0), target);
            relayed_nodes
                .map(|node| ((ANY_NODE, node.id), open(node.peer)))
                .collect()
        };
        // Release the ports only after the proxies are bound, so that no proxy takes a node's port.
        drop(listeners);
        drop(guard);
        let layout = Self {
            plan,
            dir: Some(dir),
            nodes,
            links,
            root_key,
        };
        layout.ids().for_each(|id| layout.write_settings(id, false));
        layout
            .ids()
            .for_each(|id| layout.write_cluster_secrets(id, &[INITIAL_SECRET]));
        layout
    }

    pub(super) fn plan(&self) -> &ClusterPlan {
        &self.plan
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        1..=self.plan.members + self.plan.spares
    }

    pub(super) fn has_redis(&self) -> bool {
        self.plan.redis_user_fields.is_some()
    }

    pub(super) fn members(&self) -> impl Iterator<Item = u64> {
        1..=self.plan.members
    }

    pub(super) fn node(&self, id: u64) -> &NodeLayout {
        self.nodes
            .iter()
            .find(|node| node.id == id)
            .unwrap_or_else(|| panic!("there is no node {id}"))
    }

    pub(super) fn addresses(&self) -> Vec<NodeAddresses> {
        self.nodes
            .iter()
            .map(|node| NodeAddresses {
                id: node.id,
                api: node.api,
                admin: node.admin,
            })
            .collect()
    }

    pub(super) fn links(
        &self,
        filter: impl Fn(u64, u64) -> bool,
    ) -> impl Iterator<Item = &ProxyLink> {
        self.links
            .iter()
            .filter(move |((from, to), _)| filter(*from, *to))
            .map(|(_, link)| link)
    }

    pub(super) fn write_settings(&self, id: u64, ignore_overrides: bool) {
        let node = self.node(id);
        std::fs::write(
            &node.config_file,
            self.render_settings(node, ignore_overrides),
        )
        .expect("the settings can be written");
    }

    /// Writes the cluster secrets for a node's next start. The first secret is used to wrap keys.
    pub(super) fn write_cluster_secrets(&self, id: u64, secrets: &[&str]) {
        let file = self.secret_file(id);
        let _ = std::fs::remove_file(&file);
        write_secret(&file, &secrets.join("\n"));
    }

    fn secret_file(&self, id: u64) -> PathBuf {
        self.dir().join(format!("node-{id}")).join("cluster.secret")
    }

    pub(super) fn write_wall_offset(&self, id: u64, offset_ms: i64, is_synchronized: bool) {
        // Write and rename, so that the node never reads a partial file.
        let file = self.dir().join(format!("wall-offset-{id}"));
        let temp_file = file.with_extension("part");
        let status = if is_synchronized {
            "synchronised"
        } else {
            "unsynchronised"
        };
        std::fs::write(&temp_file, format!("{offset_ms} {status}"))
            .and_then(|()| std::fs::rename(&temp_file, &file))
            .expect("the wall offset can be written");
    }

    /// Keeps the directory after the test, and writes the history into it.
    pub(super) fn persist(&mut self, recorder: &Recorder) -> PathBuf {
        let lines: Vec<String> = recorder
            .entries()
            .iter()
            .filter_map(|entry| serde_json::to_string(entry).ok())
            .collect();
        // Ignore write errors, which would hide the original test failure.
        let _ = std::fs::write(self.dir().join("history.jsonl"), lines.join("\n"));
        self.dir.take().map(TempDir::keep).unwrap_or_default()
    }

    fn dir(&self) -> &Path {
        self.dir
            .as_ref()
            .expect("the directory is only taken on drop")
            .path()
    }

    fn render_settings(&self, node: &NodeLayout, ignore_overrides: bool) -> String {
        let mut toml = String::new();
        let mut add = |line: String| writeln!(toml, "{line}").expect("infallible");
        add(format!("[node]\nid = {}", node.id));
        add(format!("[api]\nlisten = \"{}\"", node.api));
        if !self.plan.has_production_timers {
            // Many clusters run at once, so don't start a thread per core in each node.
            add("workers = 2".to_owned());
        }
        add(format!("[admin]\nlisten = \"{}\"", node.admin));
        add(format!("[peer]\nlisten = \"{}\"", node.peer));
        if let Some(fields) = &self.plan.redis_user_fields {
            add(format!(
                "[redis]\nlisten = \"{}\"\nuser_fields = {fields:?}",
                node.redis
            ));
        }
        if self.plan.has_sentinels {
            add(format!("[sentinel]\nlisten = \"{}\"", node.sentinel));
        }
        add("[cluster]".to_owned());
        // Tests know the issuer without asking, whatever ports the nodes got.
        add("issuer = \"http://127.0.0.1:7400\"".to_owned());
        add(format!(
            "secret_file = {:?}\nroot_key_file = {:?}",
            self.secret_file(node.id),
            self.dir().join("root.key")
        ));
        if node.id <= self.plan.members {
            let peer_ids = self
                .plan
                .peer_overrides
                .iter()
                .find(|entry| entry.0 == node.id && !ignore_overrides)
                .map_or_else(|| self.members().collect(), |entry| entry.1.clone());
            let peers: Vec<String> = peer_ids
                .iter()
                .map(|id| self.node(*id))
                .map(|member| {
                    let relay = self
                        .links
                        .iter()
                        .find(|link| link.0 == (ANY_NODE, member.id));
                    let peer = relay.map_or(member.peer, |link| link.1.address());
                    format!(
                        "{{ id = {}, peer = \"{peer}\", api = \"{}\" }}",
                        member.id, member.api
                    )
                })
                .collect();
            if self.plan.members > 1 {
                add(format!("peers = [{}]", peers.join(", ")));
            }
        } else {
            let peers: Vec<String> = self
                .members()
                .map(|id| format!("\"{}\"", self.node(id).peer))
                .collect();
            add(format!("join = [{}]", peers.join(", ")));
        }
        toml + &self.plan.all_settings().to_string()
    }
}

fn create_node_layout(dir: &Path, binary: &Path, id: u64, addresses: &[SocketAddr]) -> NodeLayout {
    let node_dir = dir.join(format!("node-{id}"));
    std::fs::create_dir(&node_dir).expect("a temporary directory can be written");
    let api = addresses[0];
    let admin = addresses[1];
    let peer = addresses[2];
    let redis = addresses[3];
    let config_file = node_dir.join("curfew.toml");
    let data_dir = node_dir.join("data");
    let log_file = node_dir.join("log");
    NodeLayout {
        id,
        binary: binary.to_owned(),
        api,
        admin,
        peer,
        redis,
        sentinel: addresses[4],
        config_file,
        data_dir,
        log_file,
        environment: Vec::new(),
    }
}

/// Configures each node with a clock offset file and with proxies to its peers.
fn enable_fault_injection(dir: &Path, nodes: &mut [NodeLayout]) -> Vec<((u64, u64), ProxyLink)> {
    for node in nodes.iter_mut() {
        let offset_file = dir
            .join(format!("wall-offset-{}", node.id))
            .display()
            .to_string();
        node.environment
            .push(("CURFEW_FAULT_WALL_OFFSET_FILE".to_owned(), offset_file));
    }
    open_links(nodes)
}

/// Opens a proxy for each ordered pair of nodes, and adds the proxy addresses to each node's
/// environment.
fn open_links(nodes: &mut [NodeLayout]) -> Vec<((u64, u64), ProxyLink)> {
    let peers: Vec<(u64, SocketAddr)> = nodes.iter().map(|node| (node.id, node.peer)).collect();
    let mut links = Vec::new();
    for node in nodes {
        let others = peers.iter().filter(|peer| peer.0 != node.id);
        let outgoing: Vec<_> = others
            .map(|(to, address)| {
                (
                    (node.id, *to),
                    ProxyLink::open(SocketAddr::new(address.ip(), 0), *address),
                )
            })
            .collect();
        let routes: Vec<String> = outgoing
            .iter()
            .map(|((_, to), link)| format!("{to}={}", link.address()))
            .collect();
        node.environment
            .push(("CURFEW_FAULT_PEERS".to_owned(), routes.join(",")));
        links.extend(outgoing);
    }
    links
}

/// Reserves free addresses by binding them. On Linux, each cluster gets a dedicated loopback IP
/// that outgoing connections never use, so a killed node's ports stay free until it restarts.
pub fn reserve_addresses(count: usize) -> Vec<TcpListener> {
    static NEXT_CLUSTER: AtomicU16 = AtomicU16::new(1);
    let ip = if cfg!(target_os = "linux") {
        let [high, low] = u16::try_from(std::process::id() & 0xffff)
            .expect("sixteen bits")
            .to_be_bytes();
        let cluster = NEXT_CLUSTER.fetch_add(1, Ordering::Relaxed).to_be_bytes()[1];
        Ipv4Addr::new(127, 64 | (high & 0x3f), low.max(1), cluster.clamp(1, 254))
    } else {
        Ipv4Addr::LOCALHOST
    };
    (0..count)
        .map(|_| TcpListener::bind((IpAddr::V4(ip), 0)).expect("loopback has a free port"))
        .collect()
}

fn write_secret(path: &Path, secret: &str) {
    use std::io::Write as _;
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .expect("a secret can be written");
    file.write_all(secret.as_bytes())
        .expect("a secret can be written");
}
