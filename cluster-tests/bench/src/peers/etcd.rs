//! Runs a three-node etcd cluster with its default durability, which matches Curfew's.

use crate::BenchError;
use crate::child_process::{self, ChildProcess};
use crate::requests::send_checked;
use cluster_tests::load::raw_http::{RawConnection, encode_request};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const NODES: usize = 3;

#[derive(Debug)]
pub(crate) struct Etcd {
    pub(crate) grpc_addresses: Vec<SocketAddr>,
    processes: Vec<ChildProcess>,
    // Declared last so that it is dropped after the nodes exit.
    _data: TempDir,
}

impl Etcd {
    /// Starts the nodes, and waits until they have a leader.
    pub(crate) fn start(dir: &Path) -> Result<Self, BenchError> {
        let data = tempfile::tempdir_in(dir)?;
        let mut grpc_addresses = child_process::free_addresses(NODES * 3)?;
        let http_addresses = grpc_addresses.split_off(NODES * 2);
        let peers = grpc_addresses.split_off(NODES);
        let mut processes = Vec::new();
        for (index, client) in grpc_addresses.iter().enumerate() {
            let mut command = command(index, *client, http_addresses[index], &peers);
            command.current_dir(&data);
            processes.push(ChildProcess::start(&node_name(index), dir, &mut command)?);
        }
        for (process, address) in processes.iter_mut().zip(http_addresses) {
            process.wait_until(|| is_healthy(address))?;
        }
        Ok(Self {
            grpc_addresses,
            processes,
            _data: data,
        })
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(ChildProcess::pid).collect()
    }
}

fn node_name(index: usize) -> String {
    format!("etcd-{index}")
}

fn command(index: usize, client: SocketAddr, http: SocketAddr, peers: &[SocketAddr]) -> Command {
    let member = |(index, peer)| format!("{}=http://{peer}", node_name(index));
    let members: Vec<String> = peers.iter().enumerate().map(member).collect();
    let client = format!("http://{client}");
    let peer = format!("http://{}", peers[index]);
    let mut command = Command::new("etcd");
    command
        .args(["--name", &node_name(index), "--data-dir", &node_name(index)])
        .args(["--listen-client-urls", &client])
        // etcd recommends a separate HTTP port in production, so that gRPC has its own server.
        .args(["--listen-client-http-urls", &format!("http://{http}")])
        // On a saturated machine, etcd would spend time on warnings about slow requests.
        .args(["--log-level", "error"])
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

fn is_healthy(address: SocketAddr) -> bool {
    let request = encode_request("GET", address, "/health", None, "");
    RawConnection::open(address)
        .is_ok_and(|mut connection| send_checked(&mut connection, &request).is_ok())
}
