//! Runs the bare actix-web server of `examples/bare.rs`. It shows what HTTP and JSON cost without
//! Curfew.

use crate::NoFigure;
use crate::program::{self, Program};
use crate::requests::succeed;
use cluster_tests::load::wire::Wire;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// How much the lengths of the two responses may differ.
const LENGTH_DIFFERENCE_BYTES_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct BareServer {
    pub(crate) at: SocketAddr,
    pub(crate) program: Program,
}

impl BareServer {
    /// Starts a server that answers every request as `node` answers `request`.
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
