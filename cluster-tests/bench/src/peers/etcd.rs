//! Runs a three-node etcd cluster with default settings. Requests use its JSON gateway, so both
//! durability and protocol overhead are comparable to Curfew's.

use crate::NoFigure;
use crate::program::{self, Program};
use crate::requests::succeed;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::load::wire::{Wire, post};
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
    clients: Vec<SocketAddr>,
    programs: Vec<Program>,
    // Declared last so that it is dropped after the nodes exit.
    _data: TempDir,
}

impl Etcd {
    /// Starts the nodes, and waits until they have a leader.
    pub(crate) fn start(folder: &Path) -> Result<Self, NoFigure> {
        program::require("etcd", "etcd-server")?;
        let data = tempfile::tempdir_in(folder)?;
        let mut clients = program::free_addresses(NODES * 2)?;
        let peers = clients.split_off(NODES);
        let mut programs = Vec::new();
        for (nth, client) in clients.iter().enumerate() {
            let mut command = command(nth, *client, &peers);
            command.current_dir(&data);
            programs.push(Program::start(&name(nth), folder, &mut command)?);
        }
        for (program, client) in programs.iter_mut().zip(&clients) {
            program.wait_until(|| is_leader(*client).is_some())?;
        }
        Ok(Self {
            clients,
            programs,
            _data: data,
        })
    }

    pub(crate) fn leader(&self) -> Result<SocketAddr, NoFigure> {
        self.find(true)
    }

    pub(crate) fn follower(&self) -> Result<SocketAddr, NoFigure> {
        self.find(false)
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.programs.iter().map(Program::pid).collect()
    }

    fn find(&self, leads: bool) -> Result<SocketAddr, NoFigure> {
        let mut clients = self.clients.iter().copied();
        let found = clients.find(|at| is_leader(*at) == Some(leads));
        found.ok_or(NoFigure::because("the nodes of etcd have no leader"))
    }
}

/// The key must be valid Base64: alphanumeric, with a length that is a multiple of four.
pub(crate) fn put(at: SocketAddr, key: &str) -> Vec<u8> {
    let body = json!({"key": key, "value": STANDARD.encode([b'v'; VALUE_BYTES])});
    post(at, "/v3/kv/put", None, &body.to_string())
}

/// Builds a read request, which is linearizable by default.
pub(crate) fn range(at: SocketAddr, key: &str) -> Vec<u8> {
    post(at, "/v3/kv/range", None, &json!({"key": key}).to_string())
}

fn name(nth: usize) -> String {
    format!("etcd-{nth}")
}

fn command(nth: usize, client: SocketAddr, peers: &[SocketAddr]) -> Command {
    let member = |(nth, peer)| format!("{}=http://{peer}", name(nth));
    let members: Vec<String> = peers.iter().enumerate().map(member).collect();
    let (client, peer) = (format!("http://{client}"), format!("http://{}", peers[nth]));
    let mut command = Command::new("etcd");
    command
        .args(["--name", &name(nth), "--data-dir", &name(nth)])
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
fn is_leader(at: SocketAddr) -> Option<bool> {
    let request = post(at, "/v3/maintenance/status", None, "{}");
    let reply = succeed(&mut Wire::open(at).ok()?, &request).ok()?;
    let status: Value = serde_json::from_str(&reply.body).ok()?;
    let leader = status["leader"].as_str().filter(|id| *id != "0")?;
    Some(status["header"]["member_id"] == leader)
}
