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
use cluster_tests::facts::{self, wait_until};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use test_support::DEADLINE;

/// Selects the interpreter, which needs `httpx` and `cryptography`.
const PYTHON: &str = "CURFEW_PYTHON";

#[test]
fn python_verifier_survives_leader_kills() {
    if let Some(why) = python_is_missing() {
        return test_support::skip(&why);
    }
    let vectors = folder("verifier/tests/vectors");
    let passed = binary::start(
        python("curfew.vectors")
            .arg(&vectors)
            .stdout(Stdio::piped()),
    )
    .and_then(Child::wait_with_output)
    .expect("python3 runs");
    let said = String::from_utf8_lossy(&passed.stdout);
    assert!(
        passed.status.success() && said.contains("passed start\n"),
        "{said}"
    );

    let cluster =
        TestCluster::formed_as(ClusterPlan::new("python_verifier", 3).production_timers());
    let client = cluster.client("test");
    let sessions: Vec<StartedSession> = (1..=3)
        .map(|node| client.start_with_retry(node, "ada"))
        .collect();
    let spared = client.start_with_retry(1, "eve");
    let mut verifier = PythonVerifier::follow(&cluster, &[1, 2, 3]);
    verifier.comes_to("accepted", &spared);
    sessions
        .iter()
        .for_each(|session| verifier.comes_to("accepted", session));
    for (session, round) in sessions.iter().zip(0..) {
        if round > 0 {
            let leader = cluster.wait_leader();
            cluster.kill(leader);
            verifier.refused_in_time(&client, leader % 3 + 1, session);
            cluster.start(leader);
            cluster.all_fresh();
        } else {
            verifier.refused_in_time(&client, 2, session);
        }
        verifier.comes_to("accepted", &spared);
    }
    sessions
        .iter()
        .for_each(|session| verifier.comes_to("session_revoked", session));
    facts::check_final_state(&cluster);

    let leader = cluster.wait_leader();
    let leaver = 1 + leader % 3;
    facts::remove_member(&client, leader, leaver);
    wait_until("it is not fresh", || match cluster.readyz(leaver) {
        Some(answer) if answer.status == 503 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    PythonVerifier::follow(&cluster, &[leaver, leader]).comes_to("accepted", &spared);
}

/// A Python subprocess that reads JWTs and prints a verdict for each.
struct PythonVerifier {
    process: Child,
    questions: ChildStdin,
    verdicts: Receiver<String>,
}

impl PythonVerifier {
    fn follow(cluster: &TestCluster, nodes: &[u64]) -> Self {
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
        let mut process = binary::start(&mut command).expect("python3 runs");
        let (questions, answers) = (
            process.stdin.take().expect("it is piped"),
            process.stdout.take().expect("it is piped"),
        );
        let (sender, verdicts) = channel();
        std::thread::spawn(move || {
            BufReader::new(answers)
                .lines()
                .map_while(Result::ok)
                .all(|verdict| sender.send(verdict).is_ok())
        });
        Self {
            process,
            questions,
            verdicts,
        }
    }

    fn ask(&mut self, session: &StartedSession) -> String {
        writeln!(self.questions, "{}", session.jwt).expect("the verifier reads");
        self.verdicts
            .recv_timeout(DEADLINE)
            .expect("the verifier answers")
    }

    #[track_caller]
    fn comes_to(&mut self, verdict: &str, session: &StartedSession) {
        wait_until(&format!("the verifier says {verdict}"), || {
            let said = self.ask(session);
            if said == verdict { Ok(()) } else { Err(said) }
        });
    }

    /// Revokes a session, and asserts that the verifier stops accepting it within `max_staleness`.
    #[track_caller]
    fn refused_in_time(&mut self, client: &RecordingClient, node: u64, session: &StartedSession) {
        let acknowledged = client.revoke_with_retry(node, session).t1;
        wait_until("the verifier says that the session was revoked", || {
            let begun = now_us();
            let said = self.ask(session);
            let late_ms = begun.saturating_sub(acknowledged) / 1000;
            assert!(
                said != "accepted" || late_ms < PRODUCTION_STALENESS_MS,
                "accepted {late_ms} ms after the revocation was acknowledged"
            );
            if said == "session_revoked" {
                Ok(())
            } else {
                Err(said)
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

fn folder(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}

fn interpreter() -> Command {
    Command::new(std::env::var_os(PYTHON).unwrap_or_else(|| "python3".into()))
}

/// Builds a command that runs an SDK module.
fn python(module: &str) -> Command {
    let mut command = interpreter();
    command
        .args(["-B", "-m", module])
        .env("PYTHONPATH", folder("clients/python/src"));
    command
}

/// Returns a reason if the SDK can't run on this machine.
fn python_is_missing() -> Option<String> {
    let mut check = interpreter();
    check.args(["-c", "import sys, cryptography, httpx; sys.exit(None if sys.version_info >= (3, 10) else 'it is older than 3.10')"]);
    match binary::start(check.stdout(Stdio::null()).stderr(Stdio::piped()))
        .and_then(Child::wait_with_output)
    {
        Ok(done) if done.status.success() => None,
        Ok(done) => Some(format!(
            "{PYTHON}, or else python3, cannot run the package: {}",
            String::from_utf8_lossy(&done.stderr).trim_end()
        )),
        Err(error) => Some(format!("there is no python3: {error}")),
    }
}
