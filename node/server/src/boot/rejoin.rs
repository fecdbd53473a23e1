//! Restarts an empty node that the cluster has admitted under a new ID, because openraft cannot
//! change the ID of a running node.

use super::Node;
use super::error::fail;
use crate::config::{JoinSettings, MEMBERS_MAX};
use curfew_consensus::raft::JoinGrant;
use curfew_telemetry::{FlushOnDrop, log_format};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

const LOG_TARGET: &str = "curfew_node::boot::rejoin";

/// Saves the new ID, stops the node, and re-executes the current command. Returns only on failure.
pub(super) async fn restart_with_new_id(node: Node, admission: JoinGrant) -> u8 {
    let JoinGrant {
        node_id, members, ..
    } = admission;
    tracing::info!(
        target: LOG_TARGET,
        node = node_id,
        "the cluster has admitted this node under a new id; the node is restarting"
    );
    let members = members
        .iter()
        .filter_map(|member| member.parse().ok())
        .take(MEMBERS_MAX)
        .collect();
    let path = node.data_dir.path.clone();
    if let Err(error) = (JoinSettings {
        node_id,
        members,
        advertise: None,
    })
    .save(&path)
    {
        return fail(
            1,
            &format!(
                "the new id of this node cannot be written to {}: {error}",
                path.display()
            ),
        );
    }
    if let Err(reason) = node.stop().await {
        return fail(1, &reason);
    }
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
