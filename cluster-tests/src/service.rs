//! A process that runs alongside the cluster, such as a sidecar or a verifier example. It prints
//! its listen address in its first lines of output. At the end of the test, all of its output is
//! scanned for secrets.

use crate::cluster::TestCluster;
use crate::facts::wait_for;
use crate::http::{HttpAnswer, answer_of, http_client};
use crate::secrets::SeenSecrets;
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
    folder: TempDir,
    address: SocketAddr,
    secrets: SeenSecrets,
    agent: ureq::Agent,
}

impl ServiceProcess {
    /// Starts a service with the cluster's root key in `CURFEW_API_KEY`, and waits until it prints
    /// its listen address.
    #[track_caller]
    #[must_use]
    pub fn start(
        cluster: &TestCluster,
        name: &str,
        program: &Path,
        arguments: &[String],
        environment: &[(&str, &str)],
    ) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let log = folder.path().join("log");
        let mut command = clean_command(program);
        command
            .args(arguments)
            .env("CURFEW_API_KEY", cluster.root_key())
            .envs(environment.iter().copied());
        let turn = crate::binary::no_start();
        let process = Process::spawn_with_log(&mut command, &log)
            .unwrap_or_else(|error| panic!("{name} cannot be started: {error}"));
        drop(turn);
        let address = wait_for(&format!("{name} says where it listens"), || {
            address_in(&std::fs::read_to_string(&log).ok()?)
        });
        let secrets = cluster.recorder().secrets.clone();
        secrets.learn(cluster.root_key());
        Self {
            name: name.to_owned(),
            process,
            folder,
            address,
            secrets,
            agent: http_client(DEADLINE),
        }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    #[track_caller]
    #[must_use]
    pub fn get(&self, path: &str, headers: &[(&str, &str)]) -> HttpAnswer {
        let request = headers.iter().fold(
            self.agent.get(format!("http://{}{path}", self.address)),
            |request, (name, value)| request.header(*name, *value),
        );
        self.reply(request.call())
    }

    #[track_caller]
    #[must_use]
    pub fn post(&self, path: &str, body: &Value) -> HttpAnswer {
        self.reply(
            self.agent
                .post(format!("http://{}{path}", self.address))
                .send_json(body),
        )
    }

    #[track_caller]
    fn reply(&self, answer: Result<ureq::http::Response<ureq::Body>, ureq::Error>) -> HttpAnswer {
        answer_of(answer).unwrap_or_else(|error| {
            panic!("{} does not answer: {error}\n{}", self.name, self.log())
        })
    }

    /// Repeats `request` until the response matches `verdict`, such as `401 session_revoked`.
    #[track_caller]
    pub fn wait(&self, verdict: &str, mut ask: impl FnMut(&Self) -> HttpAnswer) -> HttpAnswer {
        crate::facts::wait_until(&format!("{} answers {verdict}", self.name), || {
            let reply = ask(self);
            if reply.verdict() == verdict {
                Ok(reply)
            } else {
                Err(format!("{reply:?}"))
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
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }
}

impl Drop for ServiceProcess {
    fn drop(&mut self) {
        self.process.kill();
        if !std::thread::panicking() {
            let leaks = self.secrets.leaks(&[self.folder.path().join("log")]);
            assert!(
                leaks.is_empty(),
                "{} has written down what must not be: {leaks:?}",
                self.name
            );
        } else {
            eprintln!("== {}:\n{}", self.name, self.log());
        }
    }
}

/// Finds the address in a line such as `listening on http://127.0.0.1:8080`.
fn address_in(log: &str) -> Option<SocketAddr> {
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
    fn an_address_is_read_from_a_whole_line() {
        assert_eq!(
            address_in("curfew 0.1.0 verifier\n  listen http://127.0.0.1:74"),
            None
        );
        let address = Some("127.0.0.1:7404".parse().expect("an address"));
        assert_eq!(
            address_in(
                "info following http://127.0.0.1:1\n  listen http://127.0.0.1:7404\n  nodes  http://127.0.0.1:2\n"
            ),
            address
        );
        assert_eq!(address_in("listening on http://127.0.0.1:7404\n"), address);
    }
}
