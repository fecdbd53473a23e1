//! Runs Redis with `appendfsync always`.

use crate::NoFigure;
use crate::program::{self, Program};
use cluster_tests::redis_client::{RedisAnswer, RedisClient};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

#[derive(Debug)]
pub(crate) struct Redis {
    pub(crate) at: SocketAddr,
    pub(crate) program: Program,
}

impl Redis {
    pub(crate) fn start(folder: &Path, password: &str) -> Result<Self, NoFigure> {
        let at = program::free_addresses(1)?[0];
        let name = format!("redis-{}", at.port());
        std::fs::create_dir(folder.join(&name))?;
        let mut command = Command::new("redis-server");
        command
            .current_dir(folder.join(&name))
            .args(["--bind", &at.ip().to_string()])
            .args(["--port", &at.port().to_string()])
            .args(["--requirepass", password, "--masterauth", password])
            .args(["--save", "", "--repl-diskless-sync-delay", "0"])
            .args(["--appendonly", "yes", "--appendfsync", "always"]);
        let mut program = Program::start(&name, folder, &mut command)?;
        program.wait_until(|| RedisClient::connect(at, password).is_ok())?;
        Ok(Self { at, program })
    }

    /// Starts a replica and waits for its initial sync.
    pub(crate) fn replica(&self, folder: &Path, password: &str) -> Result<Self, NoFigure> {
        let mut replica = Self::start(folder, password)?;
        let (at, ip, port) = (replica.at, self.at.ip(), self.at.port());
        let ask = |words: &[&str]| RedisClient::connect(at, password)?.ask(words);
        ask(&["REPLICAOF", &ip.to_string(), &port.to_string()])?;
        replica.program.wait_until(|| {
            matches!(ask(&["INFO", "replication"]), Ok(RedisAnswer::Value(Some(text)))
                if String::from_utf8_lossy(&text).contains("master_link_status:up"))
        })?;
        Ok(replica)
    }
}
