//! A cluster of real node processes on loopback. Each node has its own directory, log and ports.
//! Dropping the cluster removes them.

mod commands;
mod layout;
mod node;
mod status;
mod timers;

pub use layout::reserve_addresses;
pub use layout::{ClusterPlan, INITIAL_SECRET};
pub use status::{Leader, MemberStatus, NodeReport, StateDigest, StatusResponse};
pub(crate) use timers::relaxed_environment;
pub use timers::{MAX_STALENESS_MS, PRODUCTION_STALENESS_MS};

use crate::client::RecordingClient;
use crate::conditions::wait_until;
use crate::feed::{FeedSubscriber, StalledSubscriber};
use crate::history::Recorder;
use crate::http::HttpResponse;
use crate::proxy::LinkState;
use layout::Layout;
use node::NodeProcess;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitStatus;

/// Settings that keep the leader stable and the nodes fresh while a browser saturates every CPU for
/// several seconds.
pub const LONG_TIMEOUT_SETTINGS: &str =
    "[raft]\nelection_min_ms = 2000\nelection_max_ms = 3000\n[policy]\nmax_staleness_ms = 20000\n";

/// The format level and peer protocol of the previous release.
pub const PREVIOUS_LEVEL: u64 = 27;

/// The nodes, their links, and the history of their clients.
#[derive(Debug)]
pub struct TestCluster {
    layout: Layout,
    nodes: Mutex<BTreeMap<u64, NodeProcess>>,
    recorder: Recorder,
}

impl TestCluster {
    /// Starts a cluster of `nodes` nodes, and waits until all are fresh.
    pub fn launch(scenario: &str, nodes: u64) -> Self {
        Self::launch_with(ClusterPlan::new(scenario, nodes))
    }

    /// Starts all non-spare nodes in `plan`, and waits until they are fresh.
    pub fn launch_with(plan: ClusterPlan) -> Self {
        let cluster = Self::prepare(plan);
        cluster.start_all();
        cluster.wait_all_fresh();
        cluster
    }

    /// Creates the directories and configuration files without starting any nodes.
    pub fn prepare(plan: ClusterPlan) -> Self {
        let layout = Layout::create(plan);
        let nodes = layout
            .ids()
            .map(|id| (id, NodeProcess::new(layout.node(id))))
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
        self.with_node(id, NodeProcess::start);
    }

    /// Makes the node speak the previous release's peer protocol from its next start.
    pub fn use_previous_protocol(&self, id: u64) {
        self.limit_protocol(id, PREVIOUS_LEVEL);
    }

    /// Waits until a leader has logged that it raised the format level.
    pub fn wait_for_raised_level(&self) {
        test_support::wait_until("the format level is raised", || self.has_raised_level());
    }

    pub fn has_raised_level(&self) -> bool {
        (self.layout.members()).any(|id| self.log(id).contains("uses a newer format level"))
    }

    /// Caps the node's peer protocol version from its next start, to simulate a different release.
    pub fn limit_protocol(&self, id: u64, protocol: u64) {
        self.with_node(id, |node| {
            node.set_environment("CURFEW_FAULT_PROTOCOL", &protocol.to_string())
        });
    }

    /// Removes the protocol version cap, effective at the node's next start.
    pub fn clear_protocol_limit(&self, id: u64) {
        self.with_node(id, |node| node.unset_environment("CURFEW_FAULT_PROTOCOL"));
    }

    /// Sets an environment variable, effective at the node's next start.
    pub fn set_env(&self, id: u64, name: &str, value: &str) {
        self.with_node(id, |node| node.set_environment(name, value));
    }

    /// Gives a node a wrong root API key for its next start, so that it can't join by itself.
    pub fn withhold_root_key(&self, id: u64) {
        self.set_env(
            id,
            "CURFEW_ROOT_KEY",
            "not-the-root-key-0123456789abcdef0123456789abcdef",
        );
    }

    /// Uses the given binary from the node's next start. It must be built with fault injection.
    pub fn set_binary(&self, id: u64, binary: &Path) {
        self.with_node(id, |node| node.set_binary(binary));
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&self, id: u64) {
        self.with_node(id, NodeProcess::kill);
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub fn terminate(&self, id: u64) -> ExitStatus {
        self.with_node(id, NodeProcess::terminate);
        self.wait_for_exit(id)
    }

    pub fn wait_for_exit(&self, id: u64) -> ExitStatus {
        crate::conditions::wait_for(&format!("the exit of node {id}"), || {
            self.with_node(id, NodeProcess::try_wait)
        })
    }

    /// Sends SIGSTOP.
    pub fn pause(&self, id: u64) {
        self.with_node(id, NodeProcess::pause);
    }

    /// Sends SIGCONT.
    pub fn resume(&self, id: u64) {
        self.with_node(id, NodeProcess::resume);
    }

    pub fn pid(&self, id: u64) -> u32 {
        self.with_node(id, |node| node.pid())
    }

    /// Removes the data directory of a stopped node.
    pub fn wipe(&self, id: u64) {
        self.with_node(id, |node| node.wipe());
    }

    pub fn data_dir(&self, id: u64) -> &Path {
        &self.layout.node(id).data_dir
    }

    /// Undoes [`ClusterPlan::override_peers`], effective at the node's next start.
    pub fn reset_peers(&self, id: u64) {
        self.layout.write_settings(id, true);
    }

    /// Replaces a node's cluster secrets, effective at its next start. The first secret is used to
    /// wrap keys.
    pub fn set_secrets(&self, id: u64, secrets: &[&str]) {
        secrets
            .iter()
            .for_each(|secret| self.recorder.secrets.add(secret));
        self.layout.write_cluster_secrets(id, secrets);
    }

    pub fn config_file(&self, id: u64) -> &Path {
        &self.layout.node(id).config_file
    }

    pub fn log_file(&self, id: u64) -> &Path {
        &self.layout.node(id).log_file
    }

    pub fn log(&self, id: u64) -> String {
        std::fs::read_to_string(self.log_file(id)).unwrap_or_default()
    }

    /// Returns the IDs of the nodes that are running and not paused.
    pub fn running(&self) -> Vec<u64> {
        let mut nodes = self.nodes.lock();
        nodes
            .iter_mut()
            .filter_map(|(id, node)| node.is_running().then_some(*id))
            .collect()
    }

    /// Returns the address of a node's `api` listener.
    pub fn api(&self, id: u64) -> String {
        self.layout.node(id).api.to_string()
    }

    /// Returns the address of a node's `admin` listener.
    pub fn admin(&self, id: u64) -> String {
        self.layout.node(id).admin.to_string()
    }

    /// Returns the address of a node's `peer` listener, bypassing the proxies.
    pub fn peer(&self, id: u64) -> String {
        self.layout.node(id).peer.to_string()
    }

    /// Returns the address reserved for a node's `redis` listener.
    pub fn redis(&self, id: u64) -> SocketAddr {
        self.layout.node(id).redis
    }

    /// Returns the address reserved for a node's Sentinel listener.
    pub fn sentinel(&self, id: u64) -> SocketAddr {
        self.layout.node(id).sentinel
    }

    pub fn has_redis(&self) -> bool {
        self.layout.has_redis()
    }

    pub fn root_key(&self) -> &str {
        &self.layout.root_key
    }

    /// Sets the root API key for new clients. Call this after rotating the key.
    pub fn set_root_key(&mut self, key: &str) {
        self.recorder.secrets.add(&self.layout.root_key);
        key.clone_into(&mut self.layout.root_key);
    }

    /// Sets the offset of a node's wall clock from the machine's, in milliseconds. The kernel
    /// reports the clock as unsynchronized.
    pub fn step_wall_clock(&self, id: u64, offset_ms: i64) {
        self.layout.write_wall_offset(id, offset_ms, false);
    }

    /// Like [`Self::step_wall_clock`], but the kernel reports the clock as synchronized.
    pub fn synchronize_wall_clock(&self, id: u64, offset_ms: i64) {
        self.layout.write_wall_offset(id, offset_ms, true);
    }

    /// Creates a client that records its operations in the history. It retries requests that were
    /// not applied, unless the cluster uses [production timers](ClusterPlan::production_timers).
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
    pub fn max_staleness_ms(&self) -> u64 {
        timers::max_staleness_ms(&self.layout.plan().all_settings())
    }

    /// Subscribes to the feed on node `id`, failing over to other nodes if the connection breaks.
    /// `query` is a query string without the leading `?`.
    pub fn subscribe(&self, id: u64, after: Option<&str>, query: &str) -> FeedSubscriber {
        let mut addresses = self.layout.addresses();
        let first = addresses
            .iter()
            .position(|node| node.id == id)
            .expect("a node of this cluster");
        addresses.rotate_left(first);
        FeedSubscriber::open(addresses, &self.layout.root_key, after, query)
    }

    /// Like [`Self::subscribe`], but always reconnects to the same node.
    pub fn subscribe_pinned(&self, id: u64, after: Option<&str>) -> FeedSubscriber {
        let addresses = self
            .layout
            .addresses()
            .into_iter()
            .filter(|node| node.id == id)
            .collect();
        FeedSubscriber::open(addresses, &self.layout.root_key, after, "")
    }

    /// Like [`Self::subscribe_pinned`], but uses the given API key.
    pub fn subscribe_with_key(&self, id: u64, key: &str) -> FeedSubscriber {
        let addresses = self
            .layout
            .addresses()
            .into_iter()
            .filter(|node| node.id == id)
            .collect();
        FeedSubscriber::open(addresses, key, None, "")
    }

    /// Subscribes to the feed on node `id`, but stops reading after the first event.
    #[track_caller]
    pub fn subscribe_stalled(&self, id: u64, after: Option<&str>) -> StalledSubscriber {
        let address = self
            .layout
            .addresses()
            .into_iter()
            .find(|node| node.id == id)
            .expect("a node of this cluster");
        StalledSubscriber::open(&address, &self.layout.root_key, after)
    }

    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Fetches a node's view of the cluster, or returns `None` if the request fails.
    pub fn status(&self, id: u64) -> Option<StatusResponse> {
        let response = self
            .client("status")
            .without_retries()
            .admin_request(id, "GET", "/admin/v1/cluster", None)
            .ok()?;
        (response.status == 200).then(|| {
            serde_json::from_value(response.body.clone()).unwrap_or_else(|e| {
                panic!("node {id} returned an invalid status: {e}: {response:?}")
            })
        })
    }

    /// Returns the response to `/readyz?verbose` on a node's `api` listener.
    pub fn readyz(&self, id: u64) -> Option<HttpResponse> {
        self.client("readyz")
            .without_retries()
            .request(id, "GET", "/readyz?verbose", None)
            .ok()
    }

    /// Returns the value of a node's metric, summed over all labels.
    ///
    /// # Panics
    /// If the node does not respond or has no such metric.
    pub fn metric(&self, id: u64, name: &str) -> f64 {
        let response = self
            .client("metrics")
            .without_retries()
            .admin_request(id, "GET", "/metrics", None)
            .unwrap_or_else(|e| panic!("no metrics from node {id}: {e}"));
        let values: Vec<f64> = response
            .text
            .lines()
            .filter_map(|line| metric_value(line, name))
            .collect();
        assert!(
            !values.is_empty(),
            "node {id} has no metric {name}:\n{}",
            response.text
        );
        values.iter().sum()
    }

    /// Returns the leader if all running nodes agree on one.
    pub fn leader(&self) -> Option<u64> {
        self.leader_among(&self.running())
    }

    /// Returns the leader if all `nodes` agree on one and it is among them.
    pub fn leader_among(&self, nodes: &[u64]) -> Option<u64> {
        let leaders: Option<Vec<u64>> = nodes
            .iter()
            .map(|id| Some(self.status(*id)?.leader?.node_id))
            .collect();
        let leaders = leaders?;
        let first = leaders.first()?;
        (nodes.contains(first) && leaders.iter().all(|id| id == first)).then_some(*first)
    }

    /// Waits until all running nodes agree on a running leader.
    #[track_caller]
    pub fn wait_leader(&self) -> u64 {
        crate::conditions::wait_for("all running nodes agree on a leader", || self.leader())
    }

    #[track_caller]
    pub fn any_follower(&self) -> u64 {
        let leader = self.wait_leader();
        self.running()
            .into_iter()
            .find(|id| *id != leader)
            .expect("a cluster of more than one node has a follower")
    }

    /// Waits until all running nodes are ready and fresh, and agree on a leader. Returns the
    /// leader.
    #[track_caller]
    pub fn wait_all_fresh(&self) -> u64 {
        self.wait_fresh(&self.running())
    }

    /// Waits until these nodes are ready and fresh, and agree on one of them as the leader. Returns
    /// the leader.
    #[track_caller]
    pub fn wait_fresh(&self, nodes: &[u64]) -> u64 {
        wait_until(&format!("nodes {nodes:?} fresh under one leader"), || {
            for id in nodes {
                let response = self.readyz(*id).ok_or_else(|| {
                    format!(
                        "node {id} did not respond to /readyz{}",
                        self.exit_summary(*id)
                    )
                })?;
                if response.status != 200 {
                    return Err(format!(
                        "node {id}: /readyz is {} {}",
                        response.status, response.text
                    ));
                }
                if !self.status(*id).is_some_and(|status| status.node.fresh) {
                    return Err(format!("node {id} is not fresh"));
                }
            }
            self.leader_among(nodes)
                .ok_or_else(|| "the nodes do not agree on a leader".to_owned())
        })
    }

    #[track_caller]
    pub fn wait_applied(&self, id: u64, index: u64) {
        wait_until(&format!("node {id} has applied {index}"), || {
            let applied_index = self.status(id).ok_or("no status")?.node.applied_index;
            if applied_index.is_some_and(|applied| applied >= index) {
                Ok(())
            } else {
                Err(format!("applied index is {applied_index:?}"))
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
    pub fn set_link(&self, source: u64, target: u64, state: LinkState) {
        self.layout
            .links(|from, to| (from, to) == (source, target))
            .for_each(|link| link.set(state));
    }

    /// Like [`Self::set_link`], but affects only existing connections.
    pub fn set_open_connections(&self, source: u64, target: u64, state: LinkState) {
        self.layout
            .links(|from, to| (from, to) == (source, target))
            .for_each(|link| link.set_existing(state));
    }

    /// Sets the state of the relay in front of a node. See [`ClusterPlan::behind_relays`].
    pub fn set_relay(&self, id: u64, state: LinkState) {
        self.set_link(layout::ANY_NODE, id, state);
    }

    /// Sets the state of all links to and from a node.
    pub fn set_node_links(&self, id: u64, state: LinkState) {
        self.layout
            .links(|from, to| from == id || to == id)
            .for_each(|link| link.set(state));
    }

    /// Partitions a node from all others.
    pub fn isolate(&self, id: u64) {
        self.set_node_links(id, LinkState::Cut);
    }

    /// Heals all links.
    pub fn heal(&self) {
        self.layout
            .links(|_, _| true)
            .for_each(|link| link.set(LinkState::Pass));
    }

    fn with_node<T>(&self, id: u64, f: impl FnOnce(&mut NodeProcess) -> T) -> T {
        let mut nodes = self.nodes.lock();
        f(nodes
            .get_mut(&id)
            .unwrap_or_else(|| panic!("there is no node {id}")))
    }

    /// Returns the exit status and last log lines of a node that has exited, for use in error
    /// messages.
    fn exit_summary(&self, id: u64) -> String {
        match self.with_node(id, NodeProcess::try_wait) {
            Some(status) => format!(" (exited: {status}: {})", tail(&self.log(id), 3)),
            None => String::new(),
        }
    }
}

impl TestCluster {
    /// Scans logs and data directories for client secrets, the root key, and the initial cluster
    /// secret.
    fn find_leaks(&self) -> Vec<String> {
        let secrets = &self.recorder.secrets;
        [&self.layout.root_key, INITIAL_SECRET]
            .into_iter()
            .for_each(|secret| secrets.add(secret));
        let paths = self
            .layout
            .ids()
            .map(|id| self.layout.node(id))
            .flat_map(|node| [node.log_file.clone(), node.data_dir.clone()]);
        secrets.find_leaks(&paths.collect::<Vec<_>>())
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        let nodes = self.nodes.get_mut();
        nodes.values_mut().for_each(NodeProcess::kill);
        let leaks = self.find_leaks();
        if std::thread::panicking() || !leaks.is_empty() {
            for id in self.layout.ids() {
                eprintln!("--- node {id} log tail:\n{}", tail(&self.log(id), 25));
            }
            eprintln!(
                "--- directories, logs and history are kept in {}",
                self.layout.persist(&self.recorder).display()
            );
        }
        if !std::thread::panicking() {
            assert!(leaks.is_empty(), "secrets were found: {leaks:#?}");
        }
    }
}

fn tail(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

/// Parses the value from a Prometheus text line if the line belongs to metric `name`.
pub fn metric_value(line: &str, name: &str) -> Option<f64> {
    let rest = line.strip_prefix(name)?;
    if !rest.starts_with(['{', ' ']) {
        return None;
    }
    rest.rsplit(' ').next()?.parse().ok()
}
