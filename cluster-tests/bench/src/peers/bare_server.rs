//! Runs `examples/bare.rs`, which measures the cost of HTTP and JSON alone.

use crate::BenchError;
use crate::child_process::{self, ChildProcess};
use crate::requests::send_checked;
use cluster_tests::load::raw_http::RawConnection;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// The allowed size difference between the node's response and this server's.
const LENGTH_DIFFERENCE_BYTES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct BareServer {
    pub(crate) address: SocketAddr,
    pub(crate) process: ChildProcess,
}

impl BareServer {
    /// Starts a server that always returns `node`'s response to `request`.
    pub(crate) fn start(dir: &Path, node: SocketAddr, request: &[u8]) -> Result<Self, BenchError> {
        let send = |address| {
            send_checked(&mut RawConnection::open(address)?, request)
                .map(|response| response.to_wire_format())
        };
        let response = send(node)?;
        let response_file = dir.join("bare.response");
        std::fs::write(&response_file, &response)?;
        let address = child_process::free_addresses(1)?[0];
        let mut command = Command::new(std::env::current_exe()?.with_file_name("bare"));
        command.arg(address.to_string()).arg(response_file);
        let mut process = ChildProcess::start("bare", dir, &mut command)?;
        process.wait_until(|| RawConnection::open(address).is_ok())?;
        let node_bytes = response.len();
        let bare_bytes = send(address)?.len();
        if node_bytes.abs_diff(bare_bytes) > LENGTH_DIFFERENCE_BYTES_MAX {
            return Err(BenchError::failed(format!(
                "the bare server answers with {bare_bytes} bytes, but the node with {node_bytes}"
            )));
        }
        Ok(Self { address, process })
    }
}
