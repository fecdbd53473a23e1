//! A single `curfew serve` process on free loopback ports.

use crate::{Process, free_address};
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A running node. If its test fails, its log is printed.
#[derive(Debug)]
pub struct ServeProcess {
    process: Process,
    pub api: SocketAddr,
    pub admin: SocketAddr,
    pub peer: SocketAddr,
    pub data_dir: PathBuf,
}

impl ServeProcess {
    /// Starts a node and waits until it is ready. `command` specifies the binary and any settings.
    #[track_caller]
    pub fn start(command: &mut Command, data_dir: &Path) -> Self {
        let node = Self::spawn(command, data_dir);
        node.wait_for_stdout("is ready");
        node
    }

    /// Like [`Self::start`], but does not wait.
    #[track_caller]
    pub fn spawn(command: &mut Command, data_dir: &Path) -> Self {
        let [api, admin, peer] = [(); 3].map(|()| free_address());
        for (listener, address) in [("API", api), ("ADMIN", admin), ("PEER", peer)] {
            command.env(format!("CURFEW__{listener}__LISTEN"), address.to_string());
        }
        command.env("CURFEW__STORE__BALLAST_BYTES", "0");
        Self {
            process: Process::spawn(command.args(["serve", "--data-dir"]).arg(data_dir)),
            api,
            admin,
            peer,
            data_dir: data_dir.to_owned(),
        }
    }

    /// Reads the root API key from the data directory.
    #[track_caller]
    pub fn root_key(&self) -> String {
        let key = std::fs::read_to_string(self.data_dir.join("root.key"));
        key.expect("the root key").trim().to_owned()
    }
}

impl Deref for ServeProcess {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl Drop for ServeProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("log of the node at {}:\n{}", self.api, self.stderr());
        }
    }
}
