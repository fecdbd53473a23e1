//! Runs three etcd nodes on loopback, and uses them through their JSON gateway. So they write as
//! durably as Curfew does, and also answer over HTTP.

use super::NoFigure;
use super::process::{self, ServerProcess};
use super::wire::{Wire, WireReply, post};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The route of a write.
pub const PUT: &str = "/v3/kv/put";
/// The route of a read, which is linearizable by default.
pub const RANGE: &str = "/v3/kv/range";
/// The length of a value: about the length of an encoded session.
pub const VALUE_BYTES: usize = 200;

/// The settings that decide about durability, for the notes of the report.
pub const SETTINGS_IN_WORDS: &str = "Durability: etcd and Curfew have their default settings; only names, addresses and directories are set, and \
    ETCD_* is removed from the environment. Both acknowledge a write after two of three nodes have synced their log to the same disk.";

const NODES: usize = 3;
const UP_WITHIN: Duration = Duration::from_secs(20);

/// The path of the installed etcd.
///
/// # Errors
/// When etcd is not installed.
pub fn installed() -> Result<PathBuf, NoFigure> {
    process::find("etcd").ok_or_else(|| NoFigure::not_installed("etcd", "etcd-server"))
}

/// Three running nodes.
#[derive(Debug)]
pub struct Etcd {
    nodes: Vec<(SocketAddr, ServerProcess)>,
}

impl Etcd {
    /// Starts three nodes with their data in `folder`, and waits until they have a leader.
    ///
    /// # Errors
    /// When etcd is not installed, or does not start in time.
    pub fn start(folder: &Path) -> Result<Self, NoFigure> {
        let program = installed()?;
        let addresses = process::free_addresses(NODES * 2)?;
        let (clients, peers) = addresses.split_at(NODES);
        let cluster: Vec<String> = peers
            .iter()
            .enumerate()
            .map(|(n, peer)| format!("n{n}=http://{peer}"))
            .collect();
        let mut nodes = Vec::new();
        for (n, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let command = &mut Command::new(&program);
            settings(command, folder, n, *client, *peer, &cluster.join(","));
            nodes.push((
                *client,
                ServerProcess::start(&format!("etcd-{n}"), folder, command)?,
            ));
        }
        let mut etcd = Self { nodes };
        etcd.until_led()?;
        Ok(etcd)
    }

    fn until_led(&mut self) -> Result<(), NoFigure> {
        for at in 0..self.nodes.len() {
            let (client, server) = &mut self.nodes[at];
            server.until_up(UP_WITHIN, || {
                status(*client).is_some_and(|it| it["leader"].as_str().is_some_and(|id| id != "0"))
            })?;
        }
        Ok(())
    }

    /// The address of the leader.
    ///
    /// # Errors
    /// When no node says that it leads.
    pub fn leader(&self) -> Result<SocketAddr, NoFigure> {
        self.find(true)
    }

    /// The address of a follower.
    ///
    /// # Errors
    /// When no node says that it follows.
    pub fn follower(&self) -> Result<SocketAddr, NoFigure> {
        self.find(false)
    }

    fn find(&self, leads: bool) -> Result<SocketAddr, NoFigure> {
        let found = self.nodes.iter().find(|(at, _)| {
            status(*at).is_some_and(|it| (it["leader"] == it["header"]["member_id"]) == leads)
        });
        found
            .map(|it| it.0)
            .ok_or_else(|| NoFigure::because("no node of etcd says that it is the one asked for"))
    }

    /// The process ids.
    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|it| it.1.pid()).collect()
    }
}

fn settings(
    command: &mut Command,
    folder: &Path,
    n: usize,
    client: SocketAddr,
    peer: SocketAddr,
    cluster: &str,
) {
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCD"))
    {
        command.env_remove(name);
    }
    command
        .arg("--name")
        .arg(format!("n{n}"))
        .arg("--data-dir")
        .arg(folder.join(format!("etcd-{n}")));
    for (flag, at) in [
        ("--listen-client-urls", client),
        ("--advertise-client-urls", client),
        ("--listen-peer-urls", peer),
        ("--initial-advertise-peer-urls", peer),
    ] {
        command.arg(flag).arg(format!("http://{at}"));
    }
    command.args([
        "--initial-cluster",
        cluster,
        "--initial-cluster-state",
        "new",
        "--initial-cluster-token",
        "bench",
    ]);
}

fn status(at: SocketAddr) -> Option<Value> {
    let reply = Wire::open(at)
        .ok()?
        .ask(&post(at, "/v3/maintenance/status", None, "{}"))
        .ok()?;
    if reply.status == 200 {
        serde_json::from_str(&reply.body).ok()
    } else {
        None
    }
}

/// A request that writes a value. The key must already be valid base64, for example letters and
/// digits with a length that is a multiple of four.
#[must_use]
pub fn put(at: SocketAddr, key: &str) -> Vec<u8> {
    let value = STANDARD.encode([b'v'; VALUE_BYTES]);
    post(
        at,
        PUT,
        None,
        &json!({"key": key, "value": value}).to_string(),
    )
}

/// A linearizable request that reads a key.
#[must_use]
pub fn range(at: SocketAddr, key: &str) -> Vec<u8> {
    post(at, RANGE, None, &json!({"key": key}).to_string())
}

/// Whether the response to [`range`] contains the key.
#[must_use]
pub fn found(reply: &WireReply) -> bool {
    serde_json::from_str::<Value>(&reply.body).is_ok_and(|it| it["count"] == "1")
}
