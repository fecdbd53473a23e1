//! A process that runs alongside the cluster, such as a sidecar or a verifier example. It prints
//! its listen address in its first lines of output. At the end of the test, all of its output is
//! scanned for secrets.

use crate::cluster::TestCluster;
use crate::conditions::wait_for;
use crate::http::{HttpResponse, http_client, read_response};
use crate::secrets::SecretTracker;
use rustix::process::Signal;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitStatus;
use tempfile::TempDir;
use test_support::DEADLINE;
use test_support::{Process, clean_command};

/// A running service, which is killed on drop.
#[derive(Debug)]
pub struct ServiceProcess {
    name: String,
    process: Process,
    dir: TempDir,
    address: SocketAddr,
    secrets: SecretTracker,
    agent: ureq::Agent,
}

impl ServiceProcess {
    /// Starts a service with the cluster's root key in `CURFEW_API_KEY`, and waits until it prints
    /// its listen address.
    #[track_caller]
    pub fn start(
        cluster: &TestCluster,
        name: &str,
        program: &Path,
        arguments: &[String],
        environment: &[(&str, &str)],
    ) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let log = dir.path().join("log");
        let mut command = clean_command(program);
        command
            .args(arguments)
            .env("CURFEW_API_KEY", cluster.root_key())
            .envs(environment.iter().copied());
        let guard = crate::binary::spawn_lock();
        let process = Process::spawn_with_log(&mut command, &log)
            .unwrap_or_else(|error| panic!("{name} cannot be started: {error}"));
        drop(guard);
        let address = wait_for(&format!("{name} prints its address"), || {
            parse_listen_address(&std::fs::read_to_string(&log).ok()?)
        });
        let secrets = cluster.recorder().secrets.clone();
        secrets.add(cluster.root_key());
        Self {
            name: name.to_owned(),
            process,
            dir,
            address,
            secrets,
            agent: http_client(DEADLINE),
        }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    #[track_caller]
    pub fn get(&self, path: &str, headers: &[(&str, &str)]) -> HttpResponse {
        let request = headers.iter().fold(
            self.agent.get(format!("http://{}{path}", self.address)),
            |request, (name, value)| request.header(*name, *value),
        );
        self.expect_response(request.call())
    }

    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.expect_response(
            self.agent
                .post(format!("http://{}{path}", self.address))
                .send_json(body),
        )
    }

    #[track_caller]
    fn expect_response(
        &self,
        result: Result<ureq::http::Response<ureq::Body>, ureq::Error>,
    ) -> HttpResponse {
        read_response(result).unwrap_or_else(|error| {
            panic!("{} did not respond: {error}\n{}", self.name, self.log())
        })
    }

    /// Repeats `request` until the response matches `verdict`, such as `401 session_revoked`.
    #[track_caller]
    pub fn wait_for_verdict(
        &self,
        verdict: &str,
        mut request: impl FnMut(&Self) -> HttpResponse,
    ) -> HttpResponse {
        crate::conditions::wait_until(&format!("{} returns {verdict}", self.name), || {
            let response = request(self);
            if response.verdict() == verdict {
                Ok(response)
            } else {
                Err(format!("{response:?}"))
            }
        })
    }

    /// Sends SIGTERM and waits for the process to exit.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.process.terminate()
    }

    /// Pauses the process with SIGSTOP.
    pub fn pause(&self) {
        self.process.signal(Signal::STOP);
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) {
        self.process.signal(Signal::CONT);
    }

    /// Returns the output of the process so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

impl Drop for ServiceProcess {
    fn drop(&mut self) {
        self.process.kill();
        if !std::thread::panicking() {
            let leaks = self.secrets.find_leaks(&[self.dir.path().join("log")]);
            assert!(leaks.is_empty(), "{} leaked secrets: {leaks:?}", self.name);
        } else {
            eprintln!("== {}:\n{}", self.name, self.log());
        }
    }
}

/// Finds the address in a line such as `listening on http://127.0.0.1:8080`.
fn parse_listen_address(log: &str) -> Option<SocketAddr> {
    let lines = log
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n') && line.trim_start().starts_with("listen"));
    lines
        .filter_map(|line| line.trim_end().split_once("http://")?.1.parse().ok())
        .next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_address_is_parsed_only_from_complete_lines() {
        assert_eq!(
            parse_listen_address("curfew 0.1.0 verifier\n  listen http://127.0.0.1:74"),
            None
        );
        let address = Some("127.0.0.1:7404".parse().expect("an address"));
        assert_eq!(
            parse_listen_address(
                "info following http://127.0.0.1:1\n  listen http://127.0.0.1:7404\n  nodes  http://127.0.0.1:2\n"
            ),
            address
        );
        assert_eq!(
            parse_listen_address("listening on http://127.0.0.1:7404\n"),
            address
        );
    }
}
