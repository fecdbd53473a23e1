//! `curfew recover quorum`: makes a node that has survived the loss of a majority the only member
//! of a new cluster.
//!
//! The node cannot know which writes the lost members had. So the new cluster follows the same rule
//! as a restore: unless the operator decides otherwise, every session ends.

use super::restore::{KeptState, Origin, Restored, begin_cluster};
use crate::boot::BootError;
use crate::boot::settings::store_settings;
use crate::config::Config;
use curfew_base::dice;
use curfew_consensus::raft::{self, Survivor};
use curfew_core::domain::NodeId;
use curfew_state::Census;
use curfew_store::{
    LogPos, OpenError, SetAside, Store, belongs_to_cluster, check_owner, is_in_use,
    undo_interrupted,
};
use std::path::PathBuf;

/// What a surviving node has, and which members it lacks.
pub struct Remains {
    survivor: Survivor,
    /// The id of the node.
    pub node_id: NodeId,
    /// The last entry of its log.
    pub last: LogPos,
    /// How many sessions are active.
    pub sessions: Census,
    /// The other members, with the addresses of their peer listeners.
    pub others: Vec<(NodeId, String)>,
}

/// Reads everything that a stopped node has on its disk. Changes nothing that matters: the store is
/// opened and closed as at a start of the node.
///
/// # Errors
/// The directory has no store of a cluster, a node uses it, or the store is damaged.
pub fn examine(config: &Config) -> Result<Remains, BootError> {
    let data_dir = &config.node.data_dir;
    let refuse = |why: &str| BootError::Restore(format!("{} {why}", data_dir.display()));
    check_owner(data_dir)?;
    if is_in_use(data_dir) {
        return Err(OpenError::Locked(data_dir.clone()).into());
    }
    undo_interrupted(data_dir)?;
    if !belongs_to_cluster(data_dir) {
        return Err(refuse(
            "has no data of a cluster; --data-dir or --config names the data of the surviving node",
        ));
    }
    let opened = Store::open(&store_settings(config), dice::store_uuid())?;
    let survivor = raft::recover_with_log(&opened).map_err(BootError::Store)?;
    let own = opened.identity.store_uuid();
    let Some((node_id, _)) = survivor
        .members
        .iter()
        .find(|(_, member)| member.store_uuid == own)
    else {
        return Err(refuse(
            "is not the data of a present member: the node was removed, or had not joined completely",
        ));
    };
    let (node_id, last) = (*node_id, survivor.last);
    if node_id != config.node.id {
        return Err(refuse(&format!(
            "is the data of node {node_id}, but node.id is {}: use the settings of that node",
            config.node.id
        )));
    }
    let others: Vec<_> = survivor
        .members
        .iter()
        .filter(|(id, _)| *id != node_id)
        .map(|(id, member)| (*id, member.peer.clone()))
        .collect();
    if others.is_empty() {
        return Err(refuse(
            "is the data of a cluster with a single node, which needs no other: start the node",
        ));
    }
    Ok(Remains {
        node_id,
        last,
        sessions: survivor.state.active_census(),
        others,
        survivor,
    })
}

/// Makes the node the only member of a new cluster. Returns the new cluster, and where the old data
/// is.
///
/// # Errors
/// The new store cannot be written. Then the old one is unchanged.
pub fn recover_quorum(
    config: &Config,
    remains: &Remains,
    keeps_sessions: bool,
) -> Result<(Restored, PathBuf), BootError> {
    let data_dir = &config.node.data_dir;
    // The operator may have taken long to confirm.
    let remains = match examine(config)? {
        now if now.last == remains.last => now,
        _ => {
            return Err(BootError::Restore(format!(
                "the node in {} has run since you were asked; run this command again",
                data_dir.display()
            )));
        }
    };
    let state = remains.survivor.state;
    let made_at = state.last_at().to_string();
    let kept = if keeps_sessions {
        KeptState::Everything
    } else {
        KeptState::Nothing
    };
    let command = "curfew recover quorum";
    let origin = Origin {
        command,
        from: format!(
            "node {}, entry {} of term {}",
            remains.node_id, remains.last.index, remains.last.term
        ),
        made_at,
    };
    let found = config.secrets()?;
    let old = SetAside::begin(data_dir)?;
    let restored = begin_cluster(config, found, state, origin, kept)?;
    Ok((restored, old.keep()))
}
