//! G3: the verifier in the Python SDK (`clients/python`).
//!
//! 1. It passes the test vectors.
//! 2. It follows a three-node cluster and accepts the JWTs of three sessions.
//! 3. One session is revoked. A check that starts more than `max_staleness` after the
//!    acknowledgement never returns "accepted", and checks soon return "session_revoked".
//! 4. The leader is killed and restarted, and then so is the next leader. While each is down, a
//!    session is revoked, with the same result. The verifier may be stale in between, but recovers.
//! 5. The JWT of a session that was not revoked is still accepted at the end.
//! 6. A node is removed. Its process keeps running but never becomes fresh again. A verifier that
//!    starts on that node fails over to another one.

use cluster_tests::binary;
use cluster_tests::client::{RecordingClient, StartedSession};
use cluster_tests::clock::now_us;
use cluster_tests::cluster::TestCluster;
use cluster_tests::cluster::{ClusterPlan, PRODUCTION_STALENESS_MS};
use cluster_tests::conditions::{self, wait_until};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use test_support::DEADLINE;

/// Selects the interpreter, which needs `aiohttp` and `cryptography`.
const PYTHON_ENV_VAR: &str = "CURFEW_PYTHON";

#[test]
fn python_verifier_survives_leader_kills() {
    if let Some(reason) = skip_reason() {
        return test_support::skip(&reason);
    }
    let vectors = repo_path("verifier/tests/vectors");
    let output = binary::spawn(
        python("curfew.vectors")
            .arg(&vectors)
            .stdout(Stdio::piped()),
    )
    .and_then(Child::wait_with_output)
    .expect("python3 runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && stdout.contains("passed start\n"),
        "{stdout}"
    );

    let cluster =
        TestCluster::launch_with(ClusterPlan::new("python_verifier", 3).production_timers());
    let client = cluster.client("test");
    let sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "ada"))
        .collect();
    let active = client.start_with_retry(1, "eve");
    let mut verifier = PythonVerifier::start(&cluster, &[1, 2, 3]);
    verifier.wait_for_verdict("accepted", &active);
    sessions
        .iter()
        .for_each(|session| verifier.wait_for_verdict("accepted", session));
    for (session, round) in sessions.iter().zip(0..) {
        if round > 0 {
            let leader = cluster.wait_leader();
            cluster.kill(leader);
            verifier.assert_revocation_propagates(&client, leader % 3 + 1, session);
            cluster.start(leader);
            cluster.wait_all_fresh();
        } else {
            verifier.assert_revocation_propagates(&client, 2, session);
        }
        verifier.wait_for_verdict("accepted", &active);
    }
    sessions
        .iter()
        .for_each(|session| verifier.wait_for_verdict("session_revoked", session));
    conditions::check_final_state(&cluster);

    let leader = cluster.wait_leader();
    let removed_node = 1 + leader % 3;
    conditions::remove_member(&client, leader, removed_node);
    wait_until("the removed node is stale", || {
        match cluster.readyz(removed_node) {
            Some(response) if response.status == 503 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    PythonVerifier::start(&cluster, &[removed_node, leader]).wait_for_verdict("accepted", &active);
}

/// A Python subprocess that reads JWTs and prints a verdict for each.
struct PythonVerifier {
    process: Child,
    stdin: ChildStdin,
    verdicts: Receiver<String>,
}

impl PythonVerifier {
    fn start(cluster: &TestCluster, nodes: &[u64]) -> Self {
        let urls: Vec<String> = nodes
            .iter()
            .map(|node| format!("http://{}", cluster.api(*node)))
            .collect();
        let mut command = python("curfew.verify");
        command
            .env("CURFEW_URL", urls.join(" "))
            .env("CURFEW_API_KEY", cluster.root_key())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = binary::spawn(&mut command).expect("python3 runs");
        let stdin = process.stdin.take().expect("stdin is piped");
        let stdout = process.stdout.take().expect("stdout is piped");
        let (sender, verdicts) = channel();
        std::thread::spawn(move || {
            BufReader::new(stdout)
                .lines()
                .map_while(Result::ok)
                .all(|verdict| sender.send(verdict).is_ok())
        });
        Self {
            process,
            stdin,
            verdicts,
        }
    }

    fn verify(&mut self, session: &StartedSession) -> String {
        writeln!(self.stdin, "{}", session.jwt).expect("the verifier reads");
        self.verdicts
            .recv_timeout(DEADLINE)
            .expect("the verifier responds")
    }

    #[track_caller]
    fn wait_for_verdict(&mut self, expected: &str, session: &StartedSession) {
        wait_until(&format!("the verifier says {expected}"), || {
            let verdict = self.verify(session);
            if verdict == expected {
                Ok(())
            } else {
                Err(verdict)
            }
        });
    }

    /// Revokes a session, and asserts that the verifier stops accepting it within `max_staleness`.
    #[track_caller]
    fn assert_revocation_propagates(
        &mut self,
        client: &RecordingClient,
        node: u64,
        session: &StartedSession,
    ) {
        let acked_us = client.revoke_with_retry(node, session).t1;
        wait_until("the verifier says that the session was revoked", || {
            let start_us = now_us();
            let verdict = self.verify(session);
            let elapsed_ms = start_us.saturating_sub(acked_us) / 1000;
            assert!(
                verdict != "accepted" || elapsed_ms < PRODUCTION_STALENESS_MS,
                "accepted {elapsed_ms} ms after the revocation was acknowledged"
            );
            if verdict == "session_revoked" {
                Ok(())
            } else {
                Err(verdict)
            }
        });
    }
}

impl Drop for PythonVerifier {
    fn drop(&mut self) {
        // The process may have already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn repo_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}

fn interpreter() -> Command {
    Command::new(std::env::var_os(PYTHON_ENV_VAR).unwrap_or_else(|| "python3".into()))
}

/// Builds a command that runs an SDK module.
fn python(module: &str) -> Command {
    let mut command = interpreter();
    command
        .args(["-B", "-m", module])
        .env("PYTHONPATH", repo_path("clients/python/src"));
    command
}

/// Returns a reason if the SDK can't run on this machine.
fn skip_reason() -> Option<String> {
    let mut check = interpreter();
    check.args(["-c", "import sys, aiohttp, cryptography; sys.exit(None if sys.version_info >= (3, 15) else 'it is older than 3.15')"]);
    match binary::spawn(check.stdout(Stdio::null()).stderr(Stdio::piped()))
        .and_then(Child::wait_with_output)
    {
        Ok(output) if output.status.success() => None,
        Ok(output) => Some(format!(
            "{PYTHON_ENV_VAR}, or else python3, cannot run the package: {}",
            String::from_utf8_lossy(&output.stderr).trim_end()
        )),
        Err(error) => Some(format!("there is no python3: {error}")),
    }
}
