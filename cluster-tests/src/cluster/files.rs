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
    peers_seen_by: Vec<(u64, Vec<u64>)>,
    /// If `None`, the cluster uses the fault-injecting binary and a proxy on every link.
    released: Option<PathBuf>,
    has_relays: bool,
    under: Option<PathBuf>,
}

impl ClusterPlan {
    /// Creates a plan for a cluster of `members` nodes. `scenario` is the test name.
    #[must_use]
    pub fn new(scenario: &str, members: u64) -> Self {
        Self {
            scenario: scenario.to_owned(),
            members,
            spares: 0,
            settings: Vec::new(),
            has_production_timers: false,
            redis_user_fields: None,
            has_sentinels: false,
            peers_seen_by: Vec::new(),
            released: None,
            has_relays: false,
            under: None,
        }
    }

    /// Uses the given binary, which has no fault injection. The nodes connect to each other
    /// directly, so a test cannot manipulate their links or clocks.
    #[must_use]
    pub fn released(mut self, binary: &Path) -> Self {
        self.released = Some(binary.to_owned());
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
    pub fn under(mut self, folder: &Path) -> Self {
        self.under = Some(folder.to_owned());
        self
    }

    fn new_folder(&self) -> TempDir {
        let mut new = tempfile::Builder::new();
        new.prefix("curfew-").disable_cleanup(self.under.is_some());
        let folder = self
            .under
            .as_ref()
            .map_or_else(|| new.tempdir(), |under| new.tempdir_in(under));
        folder.expect("a temporary directory")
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
        let relaxed = (!self.has_production_timers).then(timers::relaxed);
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
    pub fn peers_seen_by(mut self, id: u64, peers: &[u64]) -> Self {
        self.peers_seen_by.push((id, peers.to_vec()));
        self
    }
}

pub const FIRST_SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// The placeholder source ID of a relay link, which all nodes share.
pub(super) const ANY_NODE: u64 = 0;

/// The addresses and files of one node.
#[derive(Debug, Clone)]
pub(super) struct Seat {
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
    folder: Option<TempDir>,
    seats: Vec<Seat>,
    links: Vec<((u64, u64), ProxyLink)>,
    pub(super) root_key: String,
}

impl Layout {
    pub(super) fn arrange(plan: ClusterPlan) -> Self {
        let folder = plan.new_folder();
        let root_key = format!(
            "root-key-of-{}-0123456789abcdef0123456789abcdef",
            plan.scenario
        );
        write_secret(&folder.path().join("root.key"), &root_key);
        let binary = plan
            .released
            .clone()
            .unwrap_or_else(|| crate::binary::with_faults().to_owned());
        let turn = crate::binary::no_start();
        let held =
            hold_addresses(usize::try_from((plan.members + plan.spares) * 5).expect("a few nodes"));
        let addresses: Vec<SocketAddr> = held
            .iter()
            .map(|it| it.local_addr().expect("a bound listener has an address"))
            .collect();
        let mut seats: Vec<Seat> = (1..=plan.members + plan.spares)
            .zip(addresses.chunks(5))
            .map(|(id, it)| seat(folder.path(), &binary, id, it))
            .collect();
        let links = if plan.released.is_none() {
            open_to_faults(folder.path(), &mut seats)
        } else {
            let relayed = seats.iter().filter(|_| plan.has_relays);
            let open = |to: SocketAddr| ProxyLink::open(SocketAddr::new(to.ip(), 0), to);
            relayed
                .map(|it| ((ANY_NODE, it.id), open(it.peer)))
                .collect()
        };
        // Release the ports only after the proxies are bound, so that no proxy takes a node's port.
        drop(held);
        drop(turn);
        let layout = Self {
            plan,
            folder: Some(folder),
            seats,
            links,
            root_key,
        };
        layout.ids().for_each(|id| layout.write_settings(id, false));
        layout
            .ids()
            .for_each(|id| layout.write_cluster_secrets(id, &[FIRST_SECRET]));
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

    pub(super) fn seat(&self, id: u64) -> &Seat {
        self.seats
            .iter()
            .find(|it| it.id == id)
            .unwrap_or_else(|| panic!("there is no node {id}"))
    }

    pub(super) fn addresses(&self) -> Vec<NodeAddresses> {
        self.seats
            .iter()
            .map(|it| NodeAddresses {
                id: it.id,
                api: it.api,
                admin: it.admin,
            })
            .collect()
    }

    pub(super) fn links(&self, of: impl Fn(u64, u64) -> bool) -> impl Iterator<Item = &ProxyLink> {
        self.links
            .iter()
            .filter(move |((from, to), _)| of(*from, *to))
            .map(|(_, link)| link)
    }

    pub(super) fn write_settings(&self, id: u64, right_peers: bool) {
        let seat = self.seat(id);
        std::fs::write(&seat.config_file, self.settings_of(seat, right_peers))
            .expect("the settings can be written");
    }

    /// Writes the cluster secrets for a node's next start. The first secret is used to wrap keys.
    pub(super) fn write_cluster_secrets(&self, id: u64, secrets: &[&str]) {
        let file = self.secret_file(id);
        let _ = std::fs::remove_file(&file);
        write_secret(&file, &secrets.join("\n"));
    }

    fn secret_file(&self, id: u64) -> PathBuf {
        self.folder()
            .join(format!("node-{id}"))
            .join("cluster.secret")
    }

    pub(super) fn write_wall_offset(&self, id: u64, offset_ms: i64, synchronised: bool) {
        // Write and rename, so that the node never reads a partial file.
        let file = self.folder().join(format!("wall-offset-{id}"));
        let part = file.with_extension("part");
        let word = if synchronised {
            "synchronised"
        } else {
            "unsynchronised"
        };
        std::fs::write(&part, format!("{offset_ms} {word}"))
            .and_then(|()| std::fs::rename(&part, &file))
            .expect("the wall offset can be written");
    }

    /// Keeps the directory after the test, and writes the history into it.
    pub(super) fn keep(&mut self, recorder: &Recorder) -> PathBuf {
        let lines: Vec<String> = recorder
            .lines()
            .iter()
            .filter_map(|it| serde_json::to_string(it).ok())
            .collect();
        // Ignore write errors, which would hide the original test failure.
        let _ = std::fs::write(self.folder().join("history.jsonl"), lines.join("\n"));
        self.folder.take().map(TempDir::keep).unwrap_or_default()
    }

    fn folder(&self) -> &Path {
        self.folder
            .as_ref()
            .expect("kept only when the cluster is dropped")
            .path()
    }

    fn settings_of(&self, seat: &Seat, right_peers: bool) -> String {
        let mut toml = String::new();
        let mut add = |line: String| writeln!(toml, "{line}").expect("a string grows");
        add(format!("[node]\nid = {}", seat.id));
        add(format!("[api]\nlisten = \"{}\"", seat.api));
        if !self.plan.has_production_timers {
            // Many clusters run at once, so don't start a thread per core in each node.
            add("workers = 2".to_owned());
        }
        add(format!("[admin]\nlisten = \"{}\"", seat.admin));
        add(format!("[peer]\nlisten = \"{}\"", seat.peer));
        if let Some(fields) = &self.plan.redis_user_fields {
            add(format!(
                "[redis]\nlisten = \"{}\"\nuser_fields = {fields:?}",
                seat.redis
            ));
        }
        if self.plan.has_sentinels {
            add(format!("[sentinel]\nlisten = \"{}\"", seat.sentinel));
        }
        add("[cluster]".to_owned());
        add(format!(
            "secret_file = {:?}\nroot_key_file = {:?}",
            self.secret_file(seat.id),
            self.folder().join("root.key")
        ));
        if seat.id <= self.plan.members {
            let seen = self
                .plan
                .peers_seen_by
                .iter()
                .find(|it| it.0 == seat.id && !right_peers)
                .map_or_else(|| self.members().collect(), |it| it.1.clone());
            let peers: Vec<String> = seen
                .iter()
                .map(|id| self.seat(*id))
                .map(|it| {
                    let relay = self.links.iter().find(|link| link.0 == (ANY_NODE, it.id));
                    let peer = relay.map_or(it.peer, |link| link.1.address());
                    format!(
                        "{{ id = {}, peer = \"{peer}\", api = \"{}\" }}",
                        it.id, it.api
                    )
                })
                .collect();
            if self.plan.members > 1 {
                add(format!("peers = [{}]", peers.join(", ")));
            }
        } else {
            let peers: Vec<String> = self
                .members()
                .map(|id| format!("\"{}\"", self.seat(id).peer))
                .collect();
            add(format!("join = [{}]", peers.join(", ")));
        }
        toml + &self.plan.all_settings().to_string()
    }
}

fn seat(folder: &Path, binary: &Path, id: u64, addresses: &[SocketAddr]) -> Seat {
    let home = folder.join(format!("node-{id}"));
    std::fs::create_dir(&home).expect("a temporary directory can be written");
    let (api, admin, peer, redis) = (addresses[0], addresses[1], addresses[2], addresses[3]);
    let (config_file, data_dir, log_file) = (
        home.join("curfew.toml"),
        home.join("data"),
        home.join("log"),
    );
    Seat {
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
fn open_to_faults(folder: &Path, seats: &mut [Seat]) -> Vec<((u64, u64), ProxyLink)> {
    for seat in seats.iter_mut() {
        let offset_file = folder
            .join(format!("wall-offset-{}", seat.id))
            .display()
            .to_string();
        seat.environment
            .push(("CURFEW_FAULT_WALL_OFFSET_FILE".to_owned(), offset_file));
    }
    open_links(seats)
}

/// Opens a proxy for each ordered pair of nodes, and adds the proxy addresses to each node's
/// environment.
fn open_links(seats: &mut [Seat]) -> Vec<((u64, u64), ProxyLink)> {
    let peers: Vec<(u64, SocketAddr)> = seats.iter().map(|it| (it.id, it.peer)).collect();
    let mut links = Vec::new();
    for seat in seats {
        let others = peers.iter().filter(|it| it.0 != seat.id);
        let mine: Vec<_> = others
            .map(|(to, address)| {
                (
                    (seat.id, *to),
                    ProxyLink::open(SocketAddr::new(address.ip(), 0), *address),
                )
            })
            .collect();
        let map: Vec<String> = mine
            .iter()
            .map(|((_, to), link)| format!("{to}={}", link.address()))
            .collect();
        seat.environment
            .push(("CURFEW_FAULT_PEERS".to_owned(), map.join(",")));
        links.extend(mine);
    }
    links
}

/// Reserves free addresses by binding them. On Linux, each cluster gets a dedicated loopback IP
/// that outgoing connections never use, so a killed node's ports stay free until it restarts.
pub fn hold_addresses(count: usize) -> Vec<TcpListener> {
    static CLUSTERS: AtomicU16 = AtomicU16::new(1);
    let ip = if cfg!(target_os = "linux") {
        let [high, low] = u16::try_from(std::process::id() & 0xffff)
            .expect("sixteen bits")
            .to_be_bytes();
        let cluster = CLUSTERS.fetch_add(1, Ordering::Relaxed).to_be_bytes()[1];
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
