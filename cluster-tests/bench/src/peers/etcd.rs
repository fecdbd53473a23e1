//! Runs a three-node etcd cluster with default settings. Requests use its JSON gateway, so both
//! durability and protocol overhead are comparable to Curfew's.

use crate::BenchError;
use crate::child_process::{self, ChildProcess};
use crate::requests::send_checked;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::load::raw_http::{RawConnection, encode_post};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const NODES: usize = 3;
/// About the length of an encoded session.
const VALUE_BYTES: usize = 200;

#[derive(Debug)]
pub(crate) struct Etcd {
    client_addresses: Vec<SocketAddr>,
    processes: Vec<ChildProcess>,
    // Declared last so that it is dropped after the nodes exit.
    _data: TempDir,
}

impl Etcd {
    /// Starts the nodes, and waits until they have a leader.
    pub(crate) fn start(dir: &Path) -> Result<Self, BenchError> {
        child_process::require("etcd", "etcd-server")?;
        let data = tempfile::tempdir_in(dir)?;
        let mut client_addresses = child_process::free_addresses(NODES * 2)?;
        let peers = client_addresses.split_off(NODES);
        let mut processes = Vec::new();
        for (index, client) in client_addresses.iter().enumerate() {
            let mut command = command(index, *client, &peers);
            command.current_dir(&data);
            processes.push(ChildProcess::start(&node_name(index), dir, &mut command)?);
        }
        for (process, client) in processes.iter_mut().zip(&client_addresses) {
            process.wait_until(|| is_leader(*client).is_some())?;
        }
        Ok(Self {
            client_addresses,
            processes,
            _data: data,
        })
    }

    pub(crate) fn leader(&self) -> Result<SocketAddr, BenchError> {
        self.find_node(true)
    }

    pub(crate) fn follower(&self) -> Result<SocketAddr, BenchError> {
        self.find_node(false)
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(ChildProcess::pid).collect()
    }

    fn find_node(&self, want_leader: bool) -> Result<SocketAddr, BenchError> {
        let mut clients = self.client_addresses.iter().copied();
        let node = clients.find(|address| is_leader(*address) == Some(want_leader));
        node.ok_or(BenchError::failed("the nodes of etcd have no leader"))
    }
}

/// The key must be valid Base64: alphanumeric, with a length that is a multiple of four.
pub(crate) fn put_request(address: SocketAddr, key: &str) -> Vec<u8> {
    let body = json!({"key": key, "value": STANDARD.encode([b'v'; VALUE_BYTES])});
    encode_post(address, "/v3/kv/put", None, &body.to_string())
}

/// Builds a read request, which is linearizable by default.
pub(crate) fn range_request(address: SocketAddr, key: &str) -> Vec<u8> {
    encode_post(
        address,
        "/v3/kv/range",
        None,
        &json!({"key": key}).to_string(),
    )
}

fn node_name(index: usize) -> String {
    format!("etcd-{index}")
}

fn command(index: usize, client: SocketAddr, peers: &[SocketAddr]) -> Command {
    let member = |(index, peer)| format!("{}=http://{peer}", node_name(index));
    let members: Vec<String> = peers.iter().enumerate().map(member).collect();
    let client = format!("http://{client}");
    let peer = format!("http://{}", peers[index]);
    let mut command = Command::new("etcd");
    command
        .args(["--name", &node_name(index), "--data-dir", &node_name(index)])
        .args(["--listen-client-urls", &client])
        .args(["--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer])
        .args(["--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &members.join(",")]);
    for (variable, _) in std::env::vars_os() {
        if variable.to_string_lossy().starts_with("ETCD") {
            command.env_remove(variable);
        }
    }
    command
}

/// Returns `None` if the node is unreachable or has no leader.
fn is_leader(address: SocketAddr) -> Option<bool> {
    let request = encode_post(address, "/v3/maintenance/status", None, "{}");
    let response = send_checked(&mut RawConnection::open(address).ok()?, &request).ok()?;
    let status: Value = serde_json::from_str(&response.body).ok()?;
    let leader = status["leader"].as_str().filter(|id| *id != "0")?;
    Some(status["header"]["member_id"] == leader)
}
