//! `curfew recover quorum`: turns a node that survived the loss of quorum into the only member of a
//! new cluster.
//!
//! The node cannot know which writes the lost members had, so the same rule applies as for a
//! restore: every session is revoked unless the operator decides otherwise.
//!
//! With `--before`, the new cluster starts just before an entry that no member could apply. A write
//! is acknowledged only after it is applied, so the state contains every acknowledged write and the
//! sessions are kept (G5).

use super::restore::{KeptState, Origin, Restored, begin_cluster};
use crate::boot::BootError;
use crate::boot::settings::store_settings;
use crate::config::Config;
use curfew_consensus::raft::{self, RecoveryRefusal, Survivor};
use curfew_model::command::PeriodicTask;
use curfew_model::domain::{ClusterId, LogIndex, NodeId, Timestamp};
use curfew_platform::random;
use curfew_state::Census;
use curfew_store::{
    LogPos, OpenError, SetAside, Store, belongs_to_cluster, check_owner, is_in_use,
    undo_interrupted,
};
use std::path::PathBuf;

/// The operator's options for a quorum recovery.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryPlan {
    /// Drops this entry and all later ones.
    pub before: Option<LogIndex>,
    /// Keeps the sessions, although this disk may lack acknowledged revocations.
    pub accepts_resurrection: bool,
}

/// The log entries that the recovery discards.
pub struct DroppedEntries {
    /// The index of the entry that cannot be applied.
    pub first: LogIndex,
    /// The periodic tasks that would propose that entry again.
    pub tasks: &'static [PeriodicTask],
    /// The index and description of each dropped revocation. Descriptions contain user IDs.
    pub revocations: Vec<(LogIndex, String)>,
}

/// The data and membership found on a surviving node's disk.
pub struct Remains {
    plan: RecoveryPlan,
    survivor: Survivor,
    /// See [`Origin::replaces`].
    replaces: Vec<ClusterId>,
    pub node_id: NodeId,
    pub last: LogPos,
    /// Active session counts.
    pub sessions: Census,
    /// The other members and their peer addresses.
    pub others: Vec<(NodeId, String)>,
    /// The entries that `--before` discards.
    pub dropped: Option<DroppedEntries>,
}

/// Reads a stopped node's data. The only side effect is opening and closing the store, as in a
/// normal start.
///
/// # Errors
/// Fails if the store is missing, in use, or corrupt, or if `--before` is rejected.
pub fn examine(config: &Config, plan: RecoveryPlan) -> Result<Remains, BootError> {
    let mut remains = read_remains(config, plan)?;
    SetAside::check_place(&config.node.data_dir)?;
    let Survivor { state, dropped, .. } = &remains.survivor;
    if let Some(first) = dropped.first() {
        let failed = first.must_fail(state).map_err(refused)?;
        let revocations = dropped.iter().flat_map(|entry| {
            let texts = entry.describe_revocations(state).into_iter();
            texts.map(|text| (entry.index(), text))
        });
        remains.dropped = Some(DroppedEntries {
            first: failed.index,
            tasks: failed.tasks(),
            revocations: revocations.collect(),
        });
    }
    Ok(remains)
}

fn refused(refusal: RecoveryRefusal) -> BootError {
    BootError::Store(refusal.to_string())
}

fn read_remains(config: &Config, plan: RecoveryPlan) -> Result<Remains, BootError> {
    let data_dir = &config.node.data_dir;
    let refuse = |why: &str| BootError::Restore(format!("{} {why}", data_dir.display()));
    check_owner(data_dir)?;
    if is_in_use(data_dir) {
        return Err(OpenError::Locked(data_dir.clone()).into());
    }
    undo_interrupted(data_dir)?;
    if !belongs_to_cluster(data_dir) {
        return Err(refuse(
            "contains no cluster data; use --data-dir or --config to specify the data directory of the surviving node",
        ));
    }
    let opened = Store::open(&store_settings(config), random::store_uuid())?;
    let survivor = match plan.before {
        Some(index) => {
            raft::recover_before(&opened, index, plan.accepts_resurrection).map_err(refused)?
        }
        None => raft::recover_with_log(&opened).map_err(BootError::Store)?,
    };
    let own = opened.identity.store_uuid();
    let Some((node_id, _)) = survivor
        .members
        .iter()
        .find(|(_, member)| member.store_uuid == own)
    else {
        return Err(refuse(
            "does not belong to a current member: the node was removed or had not finished joining",
        ));
    };
    let (node_id, last) = (*node_id, survivor.last);
    if node_id != config.node.id {
        return Err(refuse(&format!(
            "contains the data of node {node_id}, but node.id is {}: use the settings of that node",
            config.node.id
        )));
    }
    let others: Vec<_> = survivor
        .members
        .iter()
        .filter(|(id, _)| *id != node_id)
        .map(|(id, member)| (*id, member.peer.clone()))
        .collect();
    let history = opened.history.read();
    if others.is_empty() && plan.before.is_none() && history.contradiction.is_none() {
        return Err(refuse(
            "belongs to a cluster with a single node, which does not need quorum recovery: start the node",
        ));
    }
    Ok(Remains {
        plan,
        replaces: history.replaces,
        dropped: None,
        node_id,
        last,
        sessions: survivor.state.active_census(),
        others,
        survivor,
    })
}

/// Makes the node the only member of a new cluster. Returns a summary and the path of the old data.
///
/// # Errors
/// Fails if the new store cannot be written, leaving the old one unchanged.
pub fn recover_quorum(
    config: &Config,
    remains: &Remains,
) -> Result<(Restored, PathBuf), BootError> {
    let data_dir = &config.node.data_dir;
    // Read the store again in case the node ran while the operator was confirming.
    let remains = match read_remains(config, remains.plan)? {
        now if now.last == remains.last => now,
        _ => {
            return Err(BootError::Restore(format!(
                "the node in {} has run since the confirmation prompt was shown; run this command again",
                data_dir.display()
            )));
        }
    };
    let Survivor { state, dropped, .. } = remains.survivor;
    let (node, last) = (remains.node_id, remains.last);
    let kept = match remains.plan {
        RecoveryPlan {
            accepts_resurrection: true,
            ..
        } => KeptState::Everything,
        RecoveryPlan { before: None, .. } => KeptState::Nothing,
        // If this clock is slow, sessions that have expired must not become active again.
        RecoveryPlan {
            before: Some(_), ..
        } => {
            let stamps = dropped.iter().filter_map(|entry| entry.time(&state));
            KeptState::Applied(stamps.fold(state.last_at(), Timestamp::max))
        }
    };
    let origin = Origin {
        command: "curfew recover quorum",
        from: match remains.plan.before {
            Some(index) => format!("node {node}, before entry {index}"),
            None => format!("node {node}, entry {} of term {}", last.index, last.term),
        },
        made_at: state.last_at().to_string(),
        is_drill: state.is_drill(),
        replaces: remains.replaces,
    };
    let found = config.secrets()?;
    let old = SetAside::begin(data_dir)?;
    let restored = begin_cluster(config, found, state, origin, kept, &|_| Ok(()))?;
    Ok((restored, old.keep()))
}
