//! Collects this machine's production readiness information, so that `curfew doctor` can report
//! what is missing.

use crate::config::{Config, ROOT_KEY_FILE};
use curfew_consensus::raft::Cluster;

/// Records the readiness information. Whatever can change is checked again for each report.
pub(crate) fn register(cluster: &Cluster, config: &Config) {
    let is_supervised = config.node.supervised || has_known_supervisor();
    cluster.with_readiness(|readiness| readiness.is_supervised = is_supervised);
    let root_key_path = config.node.data_dir.join(ROOT_KEY_FILE);
    let view = cluster.view().clone();
    let config = config.clone();
    cluster.set_readiness_probe(move |readiness| {
        readiness.has_root_key_file = root_key_path.exists();
        readiness.ignored_settings = config.ignored_settings(&view.read());
    });
}

/// Detects systemd, supervisord, or a container runtime. Process IDs are checked too, because a
/// shell may inherit systemd's variables.
fn has_known_supervisor() -> bool {
    let pid = std::process::id();
    let parent = std::os::unix::process::parent_id();
    let env_var = |name| std::env::var(name).ok();
    let is_under_systemd = match env_var("SYSTEMD_EXEC_PID") {
        Some(exec_pid) => exec_pid == pid.to_string(),
        None => parent == 1 && env_var("INVOCATION_ID").is_some(),
    };
    is_under_systemd || pid == 1 || env_var("SUPERVISOR_ENABLED").is_some()
}
