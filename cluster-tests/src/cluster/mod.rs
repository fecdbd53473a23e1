//! A cluster of real node processes on loopback. Each node has its own directory, log and ports.
//! Dropping the cluster removes them.

mod commands;
mod files;
mod node;
mod status;
mod timers;

pub use files::hold_addresses;
pub use files::{ClusterPlan, FIRST_SECRET};
pub use status::{Leader, NodeReport, ReportedMember, StateDigest, StatusResponse};
pub(crate) use timers::relaxed_environment;
pub use timers::{MAX_STALENESS_MS, PRODUCTION_STALENESS_MS};

use crate::client::RecordingClient;
use crate::facts::wait_until;
use crate::feed::{FeedSubscriber, Stalled};
use crate::history::Recorder;
use crate::http::HttpAnswer;
use crate::proxy::LinkState;
use files::Layout;
use node::NodeProcess;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::Mutex;

/// Settings that keep the leader stable and the nodes fresh while a browser saturates every CPU for
/// several seconds.
pub const LONG_TIMEOUT_SETTINGS: &str =
    "[raft]\nelection_min_ms = 2000\nelection_max_ms = 3000\n[policy]\nmax_staleness_ms = 20000\n";

/// The nodes, their links, and the history of their clients.
#[derive(Debug)]
pub struct TestCluster {
    layout: Layout,
    nodes: Mutex<BTreeMap<u64, NodeProcess>>,
    recorder: Recorder,
}

impl TestCluster {
    /// Starts a cluster of `nodes` nodes, and waits until all are fresh.
    #[must_use]
    pub fn formed(scenario: &str, nodes: u64) -> Self {
        Self::formed_as(ClusterPlan::new(scenario, nodes))
    }

    /// Starts all non-spare nodes in `plan`, and waits until they are fresh.
    #[must_use]
    pub fn formed_as(plan: ClusterPlan) -> Self {
        let cluster = Self::planned(plan);
        cluster.start_all();
        cluster.all_fresh();
        cluster
    }

    /// Creates the directories and configuration files without starting any nodes.
    #[must_use]
    pub fn planned(plan: ClusterPlan) -> Self {
        let layout = Layout::arrange(plan);
        let nodes = layout
            .ids()
            .map(|id| (id, NodeProcess::new(layout.seat(id))))
            .collect();
        Self {
            layout,
            nodes: Mutex::new(nodes),
            recorder: Recorder::default(),
        }
    }

    /// Starts every node that is not a spare.
    pub fn start_all(&self) {
        self.layout.members().for_each(|id| self.start(id));
    }

    /// Starts a node without waiting for it to become ready.
    pub fn start(&self, id: u64) {
        self.with(id, NodeProcess::start);
    }

    /// Caps the node's peer protocol version from its next start, to simulate a different release.
    pub fn speaks(&self, id: u64, protocol: u64) {
        self.with(id, |node| {
            node.set_environment("CURFEW_FAULT_PROTOCOL", &protocol.to_string())
        });
    }

    /// Removes the protocol version cap, effective at the node's next start.
    pub fn speaks_newest(&self, id: u64) {
        self.with(id, |node| node.unset_environment("CURFEW_FAULT_PROTOCOL"));
    }

    /// Sets an environment variable, effective at the node's next start.
    pub fn sets(&self, id: u64, name: &str, value: &str) {
        self.with(id, |node| node.set_environment(name, value));
    }

    /// Uses the given binary from the node's next start. It must be built with fault injection.
    pub fn runs(&self, id: u64, binary: &Path) {
        self.with(id, |node| node.set_binary(binary));
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&self, id: u64) {
        self.with(id, NodeProcess::kill);
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(&self, id: u64) -> ExitStatus {
        self.with(id, NodeProcess::terminate);
        self.exit(id)
    }

    pub fn exit(&self, id: u64) -> ExitStatus {
        crate::facts::wait_for(&format!("the end of node {id}"), || {
            self.with(id, NodeProcess::exited)
        })
    }

    /// Sends SIGSTOP.
    pub fn pause(&self, id: u64) {
        self.with(id, NodeProcess::pause);
    }

    /// Sends SIGCONT.
    pub fn resume(&self, id: u64) {
        self.with(id, NodeProcess::resume);
    }

    #[must_use]
    pub fn pid(&self, id: u64) -> u32 {
        self.with(id, |node| node.pid())
    }

    /// Removes the data directory of a stopped node.
    pub fn wipe(&self, id: u64) {
        self.with(id, |node| node.wipe());
    }

    #[must_use]
    pub fn data_dir(&self, id: u64) -> &Path {
        &self.layout.seat(id).data_dir
    }

    /// Undoes [`ClusterPlan::override_peers`], effective at the node's next start.
    pub fn correct_peers(&self, id: u64) {
        self.layout.write_settings(id, true);
    }

    /// Replaces a node's cluster secrets, effective at its next start. The first secret is used to
    /// wrap keys.
    pub fn give_secrets(&self, id: u64, secrets: &[&str]) {
        secrets
            .iter()
            .for_each(|secret| self.recorder.secrets.learn(secret));
        self.layout.write_cluster_secrets(id, secrets);
    }

    #[must_use]
    pub fn config_file(&self, id: u64) -> &Path {
        &self.layout.seat(id).config_file
    }

    #[must_use]
    pub fn log_file(&self, id: u64) -> &Path {
        &self.layout.seat(id).log_file
    }

    #[must_use]
    pub fn log(&self, id: u64) -> String {
        std::fs::read_to_string(self.log_file(id)).unwrap_or_default()
    }

    /// Returns the IDs of the nodes that are running and not paused.
    #[must_use]
    pub fn running(&self) -> Vec<u64> {
        let mut nodes = self
            .nodes
            .lock()
            .expect("no test holds this lock when it fails");
        nodes
            .iter_mut()
            .filter_map(|(id, node)| node.runs().then_some(*id))
            .collect()
    }

    /// Returns the address of a node's `api` listener.
    #[must_use]
    pub fn api(&self, id: u64) -> String {
        self.layout.seat(id).api.to_string()
    }

    /// Returns the address of a node's `admin` listener.
    #[must_use]
    pub fn admin(&self, id: u64) -> String {
        self.layout.seat(id).admin.to_string()
    }

    /// Returns the address of a node's `peer` listener, bypassing the proxies.
    #[must_use]
    pub fn peer(&self, id: u64) -> String {
        self.layout.seat(id).peer.to_string()
    }

    /// Returns the address reserved for a node's `redis` listener.
    #[must_use]
    pub fn redis(&self, id: u64) -> SocketAddr {
        self.layout.seat(id).redis
    }

    /// Returns the address reserved for a node's Sentinel listener.
    #[must_use]
    pub fn sentinel(&self, id: u64) -> SocketAddr {
        self.layout.seat(id).sentinel
    }

    #[must_use]
    pub fn has_redis(&self) -> bool {
        self.layout.has_redis()
    }

    #[must_use]
    pub fn root_key(&self) -> &str {
        &self.layout.root_key
    }

    /// Sets the root API key for new clients. Call this after rotating the key.
    pub fn use_root_key(&mut self, key: &str) {
        self.recorder.secrets.learn(&self.layout.root_key);
        key.clone_into(&mut self.layout.root_key);
    }

    /// Sets the offset of a node's wall clock from the machine's, in milliseconds. The kernel
    /// reports the clock as unsynchronized.
    pub fn step_wall_clock(&self, id: u64, offset_ms: i64) {
        self.layout.write_wall_offset(id, offset_ms, false);
    }

    /// Like [`Self::step_wall_clock`], but the kernel reports the clock as synchronized.
    pub fn synchronise_wall_clock(&self, id: u64, offset_ms: i64) {
        self.layout.write_wall_offset(id, offset_ms, true);
    }

    /// Creates a client that records its operations in the history. It retries requests that were
    /// not applied, unless the cluster uses [production timers](ClusterPlan::production_timers).
    #[must_use]
    pub fn client(&self, name: &str) -> RecordingClient {
        let client = RecordingClient::new(
            name,
            self.layout.addresses(),
            &self.layout.root_key,
            self.recorder.clone(),
        );
        if self.layout.plan().has_production_timers {
            client.without_retries()
        } else {
            client
        }
    }

    /// Returns the cluster's initial `max_staleness_ms`.
    #[must_use]
    pub fn max_staleness_ms(&self) -> u64 {
        timers::max_staleness_ms(&self.layout.plan().all_settings())
    }

    /// Subscribes to the feed on node `id`, failing over to other nodes if the connection breaks.
    /// `query` is a query string without the leading `?`.
    #[must_use]
    pub fn follow(&self, on: u64, after: Option<&str>, query: &str) -> FeedSubscriber {
        let mut addresses = self.layout.addresses();
        let first = addresses
            .iter()
            .position(|it| it.id == on)
            .expect("a node of this cluster");
        addresses.rotate_left(first);
        FeedSubscriber::open(addresses, &self.layout.root_key, after, query)
    }

    /// Like [`Self::subscribe`], but always reconnects to the same node.
    #[must_use]
    pub fn follow_only(&self, on: u64, after: Option<&str>) -> FeedSubscriber {
        let addresses = self
            .layout
            .addresses()
            .into_iter()
            .filter(|it| it.id == on)
            .collect();
        FeedSubscriber::open(addresses, &self.layout.root_key, after, "")
    }

    /// Like [`Self::subscribe_pinned`], but uses the given API key.
    #[must_use]
    pub fn follow_with_key(&self, on: u64, key: &str) -> FeedSubscriber {
        let addresses = self
            .layout
            .addresses()
            .into_iter()
            .filter(|it| it.id == on)
            .collect();
        FeedSubscriber::open(addresses, key, None, "")
    }

    /// Subscribes to the feed on node `id`, but stops reading after the first event.
    #[must_use]
    #[track_caller]
    pub fn stall(&self, on: u64, after: Option<&str>) -> Stalled {
        let address = self
            .layout
            .addresses()
            .into_iter()
            .find(|it| it.id == on)
            .expect("a node of this cluster");
        Stalled::open(&address, &self.layout.root_key, after)
    }

    #[must_use]
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Fetches a node's view of the cluster, or returns `None` if the request fails.
    #[must_use]
    pub fn status(&self, id: u64) -> Option<StatusResponse> {
        let answer = self
            .client("status")
            .without_retries()
            .ask_admin(id, "GET", "/admin/v1/cluster", None)
            .ok()?;
        (answer.status == 200).then(|| {
            serde_json::from_value(answer.body.clone())
                .unwrap_or_else(|e| panic!("node {id} returned an invalid status: {e}: {answer:?}"))
        })
    }

    /// Returns the response to `/readyz?verbose` on a node's `api` listener.
    #[must_use]
    pub fn readyz(&self, id: u64) -> Option<HttpAnswer> {
        self.client("readyz")
            .without_retries()
            .ask(id, "GET", "/readyz?verbose", None)
            .ok()
    }

    /// Returns the value of a node's metric, summed over all labels.
    ///
    /// # Panics
    /// If the node does not respond or has no such metric.
    #[must_use]
    pub fn metric(&self, id: u64, name: &str) -> f64 {
        let answer = self
            .client("metrics")
            .without_retries()
            .ask_admin(id, "GET", "/metrics", None)
            .unwrap_or_else(|e| panic!("no metrics from node {id}: {e}"));
        let values: Vec<f64> = answer
            .text
            .lines()
            .filter_map(|line| metric_value(line, name))
            .collect();
        assert!(
            !values.is_empty(),
            "node {id} has no metric {name}:\n{}",
            answer.text
        );
        values.iter().sum()
    }

    /// Returns the leader if all running nodes agree on one.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.leader_among(&self.running())
    }

    /// Returns the leader if all `nodes` agree on one and it is among them.
    #[must_use]
    pub fn leader_among(&self, nodes: &[u64]) -> Option<u64> {
        let named: Option<Vec<u64>> = nodes
            .iter()
            .map(|id| Some(self.status(*id)?.leader?.node_id))
            .collect();
        let named = named?;
        let first = named.first()?;
        (nodes.contains(first) && named.iter().all(|it| it == first)).then_some(*first)
    }

    /// Waits until all running nodes agree on a running leader.
    #[track_caller]
    pub fn wait_leader(&self) -> u64 {
        crate::facts::wait_for("a leader that every running node names", || self.leader())
    }

    #[track_caller]
    pub fn a_follower(&self) -> u64 {
        let leader = self.wait_leader();
        self.running()
            .into_iter()
            .find(|it| *it != leader)
            .expect("a cluster of more than one node has a follower")
    }

    /// Waits until all running nodes are ready and fresh, and agree on a leader. Returns the
    /// leader.
    #[track_caller]
    pub fn all_fresh(&self) -> u64 {
        self.fresh(&self.running())
    }

    /// Waits until these nodes are ready and fresh, and agree on one of them as the leader. Returns
    /// the leader.
    #[track_caller]
    pub fn fresh(&self, nodes: &[u64]) -> u64 {
        wait_until(&format!("nodes {nodes:?} fresh under one leader"), || {
            for id in nodes {
                let answer = self
                    .readyz(*id)
                    .ok_or_else(|| format!("node {id} gives no /readyz{}", self.last_words(*id)))?;
                if answer.status != 200 {
                    return Err(format!(
                        "node {id}: /readyz is {} {}",
                        answer.status, answer.text
                    ));
                }
                if !self.status(*id).is_some_and(|it| it.node.fresh) {
                    return Err(format!("node {id} is not fresh"));
                }
            }
            self.leader_among(nodes)
                .ok_or_else(|| "they do not agree on a leader".to_owned())
        })
    }

    #[track_caller]
    pub fn applied(&self, id: u64, index: u64) {
        wait_until(&format!("node {id} has applied {index}"), || {
            let at = self.status(id).ok_or("no status")?.node.applied_index;
            if at.is_some_and(|it| it >= index) {
                Ok(())
            } else {
                Err(format!("it is at {at:?}"))
            }
        });
    }

    /// Sets the state of the links between two nodes, in both directions.
    pub fn set_links(&self, a: u64, b: u64, state: LinkState) {
        self.layout
            .links(|from, to| (from, to) == (a, b) || (from, to) == (b, a))
            .for_each(|link| link.set(state));
    }

    /// Sets the state of the link for connections that `source` opens to `target`.
    pub fn set_link(&self, dials: u64, dialled: u64, state: LinkState) {
        self.layout
            .links(|from, to| (from, to) == (dials, dialled))
            .for_each(|link| link.set(state));
    }

    /// Like [`Self::set_link`], but affects only existing connections.
    pub fn set_open_connections(&self, dials: u64, dialled: u64, state: LinkState) {
        self.layout
            .links(|from, to| (from, to) == (dials, dialled))
            .for_each(|link| link.set_open(state));
    }

    /// Sets the state of the relay in front of a node. See [`ClusterPlan::behind_relays`].
    pub fn set_relay(&self, id: u64, state: LinkState) {
        self.set_link(files::ANY_NODE, id, state);
    }

    /// Sets the state of all links to and from a node.
    pub fn set_links_of(&self, id: u64, state: LinkState) {
        self.layout
            .links(|from, to| from == id || to == id)
            .for_each(|link| link.set(state));
    }

    /// Partitions a node from all others.
    pub fn cut_off(&self, id: u64) {
        self.set_links_of(id, LinkState::Cut);
    }

    /// Heals all links.
    pub fn heal(&self) {
        self.layout
            .links(|_, _| true)
            .for_each(|link| link.set(LinkState::Pass));
    }

    fn with<T>(&self, id: u64, f: impl FnOnce(&mut NodeProcess) -> T) -> T {
        let mut nodes = self
            .nodes
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        f(nodes
            .get_mut(&id)
            .unwrap_or_else(|| panic!("there is no node {id}")))
    }

    /// Returns the exit status and last log lines of a node that has exited, for use in error
    /// messages.
    fn last_words(&self, id: u64) -> String {
        match self.with(id, NodeProcess::exited) {
            Some(status) => format!(" (it ended: {status}: {})", tail(&self.log(id), 3)),
            None => String::new(),
        }
    }
}

impl TestCluster {
    /// Scans logs and data directories for client secrets, the root key, and the initial cluster
    /// secret.
    fn leaks(&self) -> Vec<String> {
        let secrets = &self.recorder.secrets;
        [&self.layout.root_key, FIRST_SECRET]
            .into_iter()
            .for_each(|secret| secrets.learn(secret));
        let places = self
            .layout
            .ids()
            .map(|id| self.layout.seat(id))
            .flat_map(|seat| [seat.log_file.clone(), seat.data_dir.clone()]);
        secrets.leaks(&places.collect::<Vec<_>>())
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let nodes = self
            .nodes
            .get_mut()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        nodes.values_mut().for_each(NodeProcess::kill);
        let leaks = self.leaks();
        if std::thread::panicking() || !leaks.is_empty() {
            for id in self.layout.ids() {
                eprintln!("--- node {id} said last:\n{}", tail(&self.log(id), 25));
            }
            eprintln!(
                "--- directories, logs and history are kept in {}",
                self.layout.keep(&self.recorder).display()
            );
        }
        if !std::thread::panicking() {
            assert!(leaks.is_empty(), "secrets were found: {leaks:#?}");
        }
    }
}

fn tail(text: &str, lines: usize) -> String {
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// Parses the value from a Prometheus text line if the line belongs to metric `name`.
pub fn metric_value(line: &str, name: &str) -> Option<f64> {
    let rest = line.strip_prefix(name)?;
    if !rest.starts_with(['{', ' ']) {
        return None;
    }
    rest.rsplit(' ').next()?.parse().ok()
}
