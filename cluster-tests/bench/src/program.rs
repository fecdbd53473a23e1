//! Child processes that are killed on drop. As a fallback, `scripts/bench` kills the whole process
//! group.

use super::NoFigure;
use cluster_tests::clock::{now_us, park};
use rustix::process::{Resource, getrlimit, setrlimit};
use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(10);
const UP_WITHIN: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) struct Program {
    child: Child,
    name: String,
    log_file: PathBuf,
}

impl Program {
    /// Starts the process, writing its output to `<dir>/<name>.log`.
    pub(crate) fn start(
        name: &str,
        folder: &Path,
        command: &mut Command,
    ) -> Result<Self, NoFigure> {
        let log_file = folder.join(format!("{name}.log"));
        let log = File::create(&log_file)?;
        command
            .stdin(Stdio::null())
            .stderr(log.try_clone()?)
            .stdout(log);
        let child = cluster_tests::binary::start(command)
            .map_err(|error| NoFigure::because(format!("{name} cannot be started: {error}")))?;
        Ok(Self {
            child,
            name: name.to_owned(),
            log_file,
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until a server is up.
    pub(crate) fn wait_until(&mut self, is_up: impl Fn() -> bool) -> Result<(), NoFigure> {
        let began_us = now_us();
        while !is_up() {
            if let Some(status) = self.child.try_wait()? {
                return Err(self.failure(&format!("ended with {status}")));
            }
            self.pause(began_us, UP_WITHIN)?;
        }
        Ok(())
    }

    /// Waits for the process to exit successfully, and returns its output.
    pub(crate) fn finish(mut self, within: Duration) -> Result<String, NoFigure> {
        let began_us = now_us();
        loop {
            match self.child.try_wait()? {
                Some(status) if status.success() => return Ok(self.output()),
                Some(status) => return Err(self.failure(&format!("ended with {status}"))),
                None => self.pause(began_us, within)?,
            }
        }
    }

    fn pause(&self, began_us: u64, within: Duration) -> Result<(), NoFigure> {
        if Duration::from_micros(now_us() - began_us) > within {
            return Err(self.failure(&format!("took more than {within:?}")));
        }
        park(CHECK_INTERVAL);
        Ok(())
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.log_file).unwrap_or_default()
    }

    fn failure(&self, what: &str) -> NoFigure {
        let output = self.output();
        let last_line = output.trim_end().lines().last().unwrap_or("no output");
        NoFigure::because(format!("{} {what}: {last_line}", self.name))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The process may have already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Skips the benchmark if `program` is not on `PATH`. `package` is its Debian package.
pub(crate) fn require(program: &str, package: &str) -> Result<(), NoFigure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|folder| folder.join(program).is_file()) {
        return Ok(());
    }
    Err(NoFigure::Skipped(format!(
        "{program} is not installed; install the package {package}"
    )))
}

/// Returns unused loopback addresses.
pub(crate) fn free_addresses(count: usize) -> std::io::Result<Vec<SocketAddr>> {
    let _turn = cluster_tests::binary::no_start();
    let listeners = cluster_tests::cluster::hold_addresses(count);
    listeners.iter().map(TcpListener::local_addr).collect()
}

/// Raises the soft limit to the hard limit, and returns the new value.
pub(crate) fn allow_many_files() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Ignore errors, because the current limit may be sufficient.
    let _ = setrlimit(Resource::Nofile, limit);
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(folder: &Path, script: &str) -> Program {
        Program::start("sh", folder, Command::new("sh").args(["-c", script])).unwrap()
    }

    #[test]
    fn only_a_successful_program_gives_output() {
        let folder = tempfile::tempdir().unwrap();
        let finish = |script, within| shell(folder.path(), script).finish(within);
        assert_eq!(finish("echo done", UP_WITHIN), Ok("done\n".to_owned()));
        assert_eq!(
            finish("echo no luck >&2; exit 3", UP_WITHIN),
            Err(NoFigure::because("sh ended with exit status: 3: no luck"))
        );
        assert_eq!(
            finish("exec sleep 60", CHECK_INTERVAL),
            Err(NoFigure::because("sh took more than 10ms: no output"))
        );
    }

    #[test]
    fn server_that_ends_says_why() {
        let folder = tempfile::tempdir().unwrap();
        let waited = shell(folder.path(), "echo port taken").wait_until(|| false);
        assert!(waited.unwrap_err().to_string().ends_with("port taken"));
    }

    #[test]
    fn missing_program_skips_the_row() {
        assert_eq!(require("sh", "dash"), Ok(()));
        let missing = require("no-such-program", "none");
        assert!(matches!(missing, Err(NoFigure::Skipped(_))));
    }
}
