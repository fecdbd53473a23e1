//! Keeps the policy's `voters` equal to the number in `cluster.voters_file`, so that a deployment
//! can change its size without credentials and without restarting a node.

use crate::config::{clean_value, decode};
use curfew_consensus::raft::Cluster;
use curfew_model::codec::required_level;
use curfew_model::command::{Command, Outcome, SetPolicy};
use curfew_model::domain::{NodeTiming, Policy};
use curfew_platform::clock::wait::sleep;
use curfew_platform::random;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FILE_MAX_BYTES: u64 = 1_024;

/// Runs until the node stops.
pub(crate) async fn watch(cluster: Cluster, path: PathBuf, timing: NodeTiming) {
    let mut last_result = Ok(());
    loop {
        sleep(CHECK_INTERVAL).await;
        if cluster.is_leader() {
            let result = update_policy(&cluster, path.clone(), &timing).await;
            if let Err(reason) = &result
                && result != last_result
            {
                tracing::warn!(path = %path.display(), reason, "cluster.voters_file was not applied; the leader will retry");
            }
            last_result = result;
        }
    }
}

async fn update_policy(
    cluster: &Cluster,
    path: PathBuf,
    timing: &NodeTiming,
) -> Result<(), String> {
    let read = tokio::task::spawn_blocking(move || read_number(&path)).await;
    let voters = Some(read.map_err(|error| error.to_string())??);
    let command = {
        let state = cluster.view().read();
        if state.policy().voters == voters {
            return Ok(());
        }
        let policy = Policy {
            voters,
            ..Policy::clone(state.policy())
        };
        let mut violations = policy.violations(None, timing).into_iter();
        if let Some(violation) = violations.find(|violation| violation.setting == "voters") {
            return Err(format!("the number {}", violation.message));
        }
        let expected_version = state.active_policy().version;
        let command = Command::SetPolicy(SetPolicy {
            expected_version,
            policy,
            next: None,
        });
        // The cluster is still forming, or an upgrade is in progress.
        if !state.has_level(required_level(&command)) {
            return Ok(());
        }
        command
    };
    let write = cluster.propose(random::command_id(), command).await;
    if let Outcome::Rejected(rejection) = write.map_err(|error| error.to_string())?.outcome {
        return Err(format!("the cluster rejected the change: {rejection:?}"));
    }
    tracing::info!(
        voters,
        "cluster.voters_file has changed the intended number of voters"
    );
    Ok(())
}

fn read_number(path: &Path) -> Result<u64, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_MAX_BYTES).read_to_end(&mut bytes));
    read.map_err(|error| error.to_string())?;
    let text = decode(&bytes).map_err(|error| error.to_string())?;
    clean_value(&text)
        .value
        .parse()
        .map_err(|_| "the file must contain only a whole number".to_owned())
}
