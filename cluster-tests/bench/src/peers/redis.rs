//! Runs Redis with `appendfsync always`.

use crate::BenchError;
use crate::child_process::{self, ChildProcess};
use cluster_tests::redis_client::{RedisClient, RedisReply};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

#[derive(Debug)]
pub(crate) struct Redis {
    pub(crate) address: SocketAddr,
    pub(crate) process: ChildProcess,
    // Declared last so that it is dropped after the server exits.
    _data: TempDir,
}

impl Redis {
    pub(crate) fn start(dir: &Path, password: &str) -> Result<Self, BenchError> {
        let address = child_process::free_addresses(1)?[0];
        let name = format!("redis-{}", address.port());
        let data = tempfile::tempdir_in(dir)?;
        let mut command = Command::new("redis-server");
        command
            .current_dir(&data)
            .args(["--bind", &address.ip().to_string()])
            .args(["--port", &address.port().to_string()])
            .args(["--requirepass", password, "--masterauth", password])
            .args(["--save", "", "--repl-diskless-sync-delay", "0"])
            // At the default of 64 MB, Redis would rewrite this small data set every few seconds.
            .args(["--auto-aof-rewrite-min-size", "1gb"])
            .args(["--appendonly", "yes", "--appendfsync", "always"]);
        let mut process = ChildProcess::start(&name, dir, &mut command)?;
        process.wait_until(|| RedisClient::connect(address, password).is_ok())?;
        Ok(Self {
            address,
            process,
            _data: data,
        })
    }

    pub(crate) fn set_appendfsync(&self, password: &str, mode: &str) -> Result<(), BenchError> {
        let mut client = RedisClient::connect(self.address, password)?;
        match client.request(&["CONFIG", "SET", "appendfsync", mode])? {
            RedisReply::Simple(_) => Ok(()),
            other => Err(BenchError::failed(format!("CONFIG SET returned {other:?}"))),
        }
    }

    /// Starts a replica and waits for its initial sync.
    pub(crate) fn start_replica(&self, dir: &Path, password: &str) -> Result<Self, BenchError> {
        let mut replica = Self::start(dir, password)?;
        let address = replica.address;
        let ip = self.address.ip();
        let port = self.address.port();
        let send = |args: &[&str]| RedisClient::connect(address, password)?.request(args);
        send(&["REPLICAOF", &ip.to_string(), &port.to_string()])?;
        replica.process.wait_until(|| {
            matches!(send(&["INFO", "replication"]), Ok(RedisReply::Bulk(Some(text)))
                if String::from_utf8_lossy(&text).contains("master_link_status:up"))
        })?;
        Ok(replica)
    }
}
