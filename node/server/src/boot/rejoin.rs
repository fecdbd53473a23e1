//! Restarts a node that needs a new ID, because openraft cannot change the ID of a running node.

use super::Node;
use super::error::fail;
use crate::config::{ClusterMetadata, JoinSettings, MEMBERS_MAX};
use curfew_consensus::raft::Restart;
use curfew_store::{REJOIN_DIR, retire_store};
use curfew_telemetry::{FlushOnDrop, log_format};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Stops the node, and prepares its data directory for the next start.
pub(super) async fn prepare(node: Node, restart: Restart) -> Result<(), String> {
    let path = node.data_dir.path.clone();
    let (node_id, members) = match &restart {
        Restart::Admitted(grant) => {
            tracing::info!(
                node = grant.node_id,
                "the cluster has admitted this node under a new id; the node is restarting"
            );
            (grant.node_id, &grant.members)
        }
        Restart::Replaced(members) => {
            tracing::warn!(old_data = %path.join(REJOIN_DIR).display(), "the cluster removed this node while it was unreachable; it is moving its data aside and joining again");
            (node.cluster.node_id(), members)
        }
    };
    let members = members.iter().filter_map(|member| member.parse().ok());
    let settings = JoinSettings {
        node_id,
        members: members.take(MEMBERS_MAX).collect(),
        advertise: JoinSettings::saved_advertise(&path),
    };
    node.stop().await?;
    // The settings come first, because they keep an empty node from forming a new cluster.
    let mut result = ClusterMetadata::remove(&path).and_then(|()| settings.save(&path));
    if matches!(restart, Restart::Replaced(_)) {
        result = result.and_then(|()| retire_store(&path));
    }
    let path = path.display();
    result.map_err(|error| format!("{path} cannot be prepared for a new id: {error}"))
}

/// Replaces this process with the same command. Returns only on failure.
pub(super) fn execute_again() -> u8 {
    drop(FlushOnDrop::new(log_format()));
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program)
            .args(std::env::args_os().skip(1))
            .exec(),
        Err(error) => error,
    };
    fail(
        1,
        &format!("the node could not restart ({error}): start it manually"),
    )
}
