//! Runs `examples/bare.rs`, which measures the cost of HTTP and JSON alone.

use crate::NoFigure;
use crate::program::{self, Program};
use crate::requests::succeed;
use cluster_tests::load::wire::Wire;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// The allowed size difference between the node's response and this server's.
const LENGTH_DIFFERENCE_BYTES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct BareServer {
    pub(crate) at: SocketAddr,
    pub(crate) program: Program,
}

impl BareServer {
    /// Starts a server that always returns `node`'s response to `request`.
    pub(crate) fn start(folder: &Path, node: SocketAddr, request: &[u8]) -> Result<Self, NoFigure> {
        let ask = |at| succeed(&mut Wire::open(at)?, request).map(|it| it.on_the_wire());
        let (response, response_file) = (ask(node)?, folder.join("bare.response"));
        std::fs::write(&response_file, &response)?;
        let at = program::free_addresses(1)?[0];
        let mut command = Command::new(std::env::current_exe()?.with_file_name("bare"));
        command.arg(at.to_string()).arg(response_file);
        let mut program = Program::start("bare", folder, &mut command)?;
        program.wait_until(|| Wire::open(at).is_ok())?;
        let (node_bytes, bare_bytes) = (response.len(), ask(at)?.len());
        if node_bytes.abs_diff(bare_bytes) > LENGTH_DIFFERENCE_BYTES_MAX {
            return Err(NoFigure::because(format!(
                "the bare server answers with {bare_bytes} bytes, but the node with {node_bytes}"
            )));
        }
        Ok(Self { at, program })
    }
}
