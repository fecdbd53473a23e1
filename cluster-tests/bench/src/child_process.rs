//! Child processes that are killed on drop. As a fallback, `scripts/bench` kills the whole process
//! group.

use super::BenchError;
use cluster_tests::clock::{now_us, sleep};
use rustix::process::{Resource, getrlimit, setrlimit};
use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(10);
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) struct ChildProcess {
    child: Child,
    name: String,
    log_file: PathBuf,
}

impl ChildProcess {
    /// Starts the process, writing its output to `<dir>/<name>.log`.
    pub(crate) fn start(name: &str, dir: &Path, command: &mut Command) -> Result<Self, BenchError> {
        let log_file = dir.join(format!("{name}.log"));
        let log = File::create(&log_file)?;
        command
            .stdin(Stdio::null())
            .stderr(log.try_clone()?)
            .stdout(log);
        let child = cluster_tests::binary::spawn(command)
            .map_err(|error| BenchError::failed(format!("{name} cannot be started: {error}")))?;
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
    pub(crate) fn wait_until(&mut self, is_up: impl Fn() -> bool) -> Result<(), BenchError> {
        let start_us = now_us();
        while !is_up() {
            if let Some(status) = self.child.try_wait()? {
                return Err(self.failure(&format!("ended with {status}")));
            }
            self.sleep_or_time_out(start_us, STARTUP_TIMEOUT)?;
        }
        Ok(())
    }

    /// Waits for the process to exit successfully, and returns its output.
    pub(crate) fn wait_for_output(mut self, timeout: Duration) -> Result<String, BenchError> {
        let start_us = now_us();
        loop {
            match self.child.try_wait()? {
                Some(status) if status.success() => return Ok(self.output()),
                Some(status) => return Err(self.failure(&format!("ended with {status}"))),
                None => self.sleep_or_time_out(start_us, timeout)?,
            }
        }
    }

    fn sleep_or_time_out(&self, start_us: u64, timeout: Duration) -> Result<(), BenchError> {
        if Duration::from_micros(now_us() - start_us) > timeout {
            return Err(self.failure(&format!("took more than {timeout:?}")));
        }
        sleep(CHECK_INTERVAL);
        Ok(())
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.log_file).unwrap_or_default()
    }

    fn failure(&self, problem: &str) -> BenchError {
        let output = self.output();
        let last_line = output.trim_end().lines().last().unwrap_or("no output");
        BenchError::failed(format!("{} {problem}: {last_line}", self.name))
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // The process may have already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(program).is_file())
}

/// Skips the benchmark if `program` is not on `PATH`. `package` is its Debian package.
pub(crate) fn require(program: &str, package: &str) -> Result<(), BenchError> {
    if is_installed(program) {
        return Ok(());
    }
    Err(BenchError::Skipped(format!(
        "{program} is not installed; install the package {package}"
    )))
}

/// Returns unused loopback addresses.
pub(crate) fn free_addresses(count: usize) -> std::io::Result<Vec<SocketAddr>> {
    let _guard = cluster_tests::binary::spawn_lock();
    let listeners = cluster_tests::cluster::reserve_addresses(count);
    listeners.iter().map(TcpListener::local_addr).collect()
}

/// Raises the soft limit to the hard limit, and returns the new value.
pub(crate) fn raise_open_file_limit() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Ignore errors, because the current limit may be sufficient.
    let _ = setrlimit(Resource::Nofile, limit);
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(dir: &Path, script: &str) -> ChildProcess {
        ChildProcess::start("sh", dir, Command::new("sh").args(["-c", script])).unwrap()
    }

    #[test]
    fn output_is_returned_only_on_success() {
        let dir = tempfile::tempdir().unwrap();
        let finish = |script, timeout| shell(dir.path(), script).wait_for_output(timeout);
        assert_eq!(
            finish("echo done", STARTUP_TIMEOUT),
            Ok("done\n".to_owned())
        );
        assert_eq!(
            finish("echo no luck >&2; exit 3", STARTUP_TIMEOUT),
            Err(BenchError::failed("sh ended with exit status: 3: no luck"))
        );
        assert_eq!(
            finish("exec sleep 60", CHECK_INTERVAL),
            Err(BenchError::failed("sh took more than 10ms: no output"))
        );
    }

    #[test]
    fn early_exit_error_includes_last_log_line() {
        let dir = tempfile::tempdir().unwrap();
        let result = shell(dir.path(), "echo port taken").wait_until(|| false);
        assert!(result.unwrap_err().to_string().ends_with("port taken"));
    }

    #[test]
    fn missing_program_skips_the_benchmark() {
        assert_eq!(require("sh", "dash"), Ok(()));
        let missing = require("no-such-program", "none");
        assert!(matches!(missing, Err(BenchError::Skipped(_))));
    }
}
