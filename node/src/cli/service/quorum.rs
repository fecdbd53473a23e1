//! Asks a running node whether the cluster would keep its quorum while that node restarts.

use crate::cli::client::http::NodeClient;
use crate::cli::client::target::TargetResolver;
use curfew_http::types::{Check, Checkup, Finding};
use curfew_server::config::{CA_FILE, ROOT_KEY_FILE};
use std::path::Path;
use std::time::Duration;

/// A node takes longer to respond while it waits for a member that is down.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns an error if the node must keep running. Otherwise, returns a warning if there is one.
pub(super) fn check(config: &Path, data_dir: &Path) -> Result<Option<&'static str>, String> {
    let Some(Checkup {
        findings, nodes, ..
    }) = fetch_checkup(config, data_dir)
    else {
        return Ok(Some(
            "the quorum was not checked, because the node did not respond or requires an API key with the admin:read scope in CURFEW_API_KEY",
        ));
    };
    let blocks_restart = |finding: &&Finding| {
        let is_check = |check: Check| finding.name == check.name();
        finding.forbids_restart()
            || nodes.len() > 1 && is_check(Check::NoLeader)
            || nodes.len() == 3 && is_check(Check::NodeStopping)
    };
    if let Some(finding) = findings.iter().find(blocks_restart) {
        return Err(format!(
            "the node was not restarted, because the cluster would lose its quorum. {}. Run `curfew doctor`, fix that problem, and run this command again. To accept an outage instead, stop the node first.",
            finding.title
        ));
    }
    let has_few_voters = findings
        .iter()
        .any(|finding| finding.name == Check::FewVoters.name());
    Ok(has_few_voters.then_some(
        "the cluster has fewer than three voters, so it is unavailable while a voter restarts",
    ))
}

/// `config` may specify the future data directory, so the CA and the key come from `data_dir`.
fn fetch_checkup(config: &Path, data_dir: &Path) -> Option<Checkup> {
    let existing = |name| Some(data_dir.join(name)).filter(|file| file.exists());
    let ca_file = existing(CA_FILE);
    let resolver = TargetResolver {
        config: Some(config),
        ca_file: ca_file.as_deref(),
    };
    let admin = resolver.admin(None).ok()?;
    let client = match resolver.api_key(existing(ROOT_KEY_FILE).as_deref()) {
        Ok(key) => NodeClient::with_timeout(TIMEOUT, admin, key),
        Err(_) => NodeClient::without_key(TIMEOUT, admin),
    };
    let (_, body) = client.diagnostic_get("/verdict").ok()?;
    serde_json::from_str(&body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    /// Runs the check against a fake node that returns this body.
    fn check_response(body: &Value) -> Result<Option<&'static str>, String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("curfew.toml");
        let address = listener.local_addr().unwrap();
        std::fs::write(&config, format!("[admin]\nlisten = \"{address}\"\n")).unwrap();
        std::fs::write(dir.path().join(ROOT_KEY_FILE), "cfk_test").unwrap();
        let body = body.to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            assert!(head.starts_with("GET /verdict ") && head.contains("Bearer cfk_test"));
            write!(
                stream,
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
        });
        check(&config, dir.path())
    }

    fn check_cluster(members: usize, finding: &Finding) -> Result<Option<&'static str>, String> {
        let node = json!({"node_id": 1, "api": "n1:7400", "is_on_same_machine": false});
        let now = "2026-01-01T10:00:00.000Z";
        let nodes = vec![node; members];
        check_response(&json!({"node_id": 1, "now": now, "findings": [finding], "nodes": nodes}))
    }

    #[test]
    fn rejects_restart_that_would_lose_quorum() {
        let finding_for = |check: Check| check.finding("The cause", "");
        for (members, finding) in [
            (3, finding_for(Check::NodeDown).step(Finding::NO_RESTART)),
            (3, finding_for(Check::NodeStopping)),
            (3, finding_for(Check::NoLeader)),
            (5, finding_for(Check::NodeDown).step(Finding::NO_RESTART)),
        ] {
            assert!(
                check_cluster(members, &finding)
                    .unwrap_err()
                    .contains("The cause")
            );
        }
    }

    #[test]
    fn allows_restart_that_does_not_affect_quorum() {
        for (members, check) in [
            (3, Check::Healthy),
            (5, Check::NodeDown),
            (3, Check::NoMajority),
        ] {
            assert_eq!(check_cluster(members, &check.finding("", "")), Ok(None));
        }
    }

    #[test]
    fn warns_if_cluster_is_small_or_quorum_is_unknown() {
        let small = check_cluster(1, &Check::FewVoters.finding("", ""));
        assert!(small.unwrap().unwrap().contains("fewer than three voters"));
        let unknown = check_response(&json!({"code": "api_key_invalid"}));
        assert!(unknown.unwrap().unwrap().contains("not checked"));
    }
}
