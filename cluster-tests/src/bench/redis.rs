//! Runs one Redis that syncs every write, and has no replica.

use super::NoFigure;
use super::program::{self, Program};
use crate::redis_client::RedisClient;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

#[derive(Debug)]
pub(super) struct Redis {
    pub(super) at: SocketAddr,
    pub(super) program: Program,
}

impl Redis {
    pub(super) fn start(folder: &Path, password: &str) -> Result<Self, NoFigure> {
        let at = program::free_addresses(1)?[0];
        let mut command = Command::new("redis-server");
        command
            .current_dir(folder)
            .args(["--bind", &at.ip().to_string()])
            .args(["--port", &at.port().to_string()])
            .args(["--requirepass", password, "--save", ""])
            .args(["--appendonly", "yes", "--appendfsync", "always"]);
        let mut program = Program::start("redis", folder, &mut command)?;
        program.wait_until(|| RedisClient::connect(at, password).is_ok())?;
        Ok(Self { at, program })
    }
}
