//! `curfew recover quorum`: turns a node that survived the loss of quorum into the only member of a
//! new cluster.
//!
//! The node cannot know which writes the lost members had, so the same rule applies as for a
//! restore: every session is revoked, every API key is suspended, and the root API key is replaced,
//! unless the operator decides otherwise.
//!
//! With `--before`, the new cluster starts just before an entry that no member could apply. A write
//! is acknowledged only after it is applied, so the state contains every acknowledged write and the
//! sessions are kept (G5).

use super::restore::{Origin, RestoreSummary, RetainedState, ancestors, create_cluster_from_state};
use crate::boot::BootError;
use crate::boot::settings::store_settings;
use crate::config::{Config, ROOT_KEY_FILE, Secret, replace_secret_file};
use curfew_consensus::raft::{self, RecoveryError, SalvagedState};
use curfew_crypto::tokens::encode_api_key;
use curfew_model::command::PeriodicTask;
use curfew_model::domain::{ClusterId, LogIndex, NodeId, Timestamp};
use curfew_platform::random;
use curfew_state::SessionTotals;
use curfew_store::{
    ArchivedStore, LogPos, OpenError, Store, belongs_to_cluster, check_owner, is_in_use,
    undo_interrupted_recovery,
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
pub struct SurvivorReport {
    plan: RecoveryPlan,
    survivor: SalvagedState,
    /// See [`Origin::replaces`].
    replaces: Vec<ClusterId>,
    pub node_id: NodeId,
    pub last_entry: LogPos,
    /// Active session counts.
    pub sessions: SessionTotals,
    /// The other members and their peer addresses.
    pub other_members: Vec<(NodeId, String)>,
    /// The entries that `--before` discards.
    pub dropped: Option<DroppedEntries>,
}

/// Reads a stopped node's data. The only side effect is opening and closing the store, as in a
/// normal start.
pub fn inspect_survivor(config: &Config, plan: RecoveryPlan) -> Result<SurvivorReport, BootError> {
    let mut report = read_survivor(config, plan)?;
    ArchivedStore::check_destination(&config.node.data_dir)?;
    let SalvagedState { state, dropped, .. } = &report.survivor;
    if let Some(first) = dropped.first() {
        let failed_entry = first.reproduce_failure(state).map_err(to_boot_error)?;
        let revocations = dropped.iter().flat_map(|entry| {
            let descriptions = entry.describe_revocations(state).into_iter();
            descriptions.map(|text| (entry.index(), text))
        });
        report.dropped = Some(DroppedEntries {
            first: failed_entry.index,
            tasks: failed_entry.tasks(),
            revocations: revocations.collect(),
        });
    }
    Ok(report)
}

fn to_boot_error(rejection: RecoveryError) -> BootError {
    BootError::Store(rejection.to_string())
}

fn read_survivor(config: &Config, plan: RecoveryPlan) -> Result<SurvivorReport, BootError> {
    let data_dir = &config.node.data_dir;
    let restore_error =
        |reason: &str| BootError::Restore(format!("{} {reason}", data_dir.display()));
    check_owner(data_dir)?;
    if is_in_use(data_dir) {
        return Err(OpenError::Locked(data_dir.clone()).into());
    }
    undo_interrupted_recovery(data_dir)?;
    if !belongs_to_cluster(data_dir) {
        return Err(restore_error(
            "contains no cluster data; use --data-dir or --config to specify the data directory of the surviving node",
        ));
    }
    let store = Store::open(&store_settings(config), random::store_uuid())?;
    let survivor = match plan.before {
        Some(index) => {
            raft::recover_before(&store, index, plan.accepts_resurrection).map_err(to_boot_error)?
        }
        None => raft::recover_entire_log(&store).map_err(to_boot_error)?,
    };
    let store_uuid = store.identity.store_uuid();
    let Some((node_id, _)) = survivor
        .members
        .iter()
        .find(|(_, member)| member.store_uuid == store_uuid)
    else {
        return Err(restore_error(
            "does not belong to a current member: the node was removed or had not finished joining",
        ));
    };
    let node_id = *node_id;
    let last_entry = survivor.last;
    if node_id != config.node.id {
        return Err(restore_error(&format!(
            "contains the data of node {node_id}, but node.id is {}: use the settings of that node",
            config.node.id
        )));
    }
    let other_members: Vec<_> = survivor
        .members
        .iter()
        .filter(|(id, _)| *id != node_id)
        .map(|(id, member)| (*id, member.peer.clone()))
        .collect();
    let history = store.history.read();
    if other_members.is_empty() && plan.before.is_none() && history.contradiction.is_none() {
        return Err(restore_error(
            "belongs to a cluster with a single node, which does not need quorum recovery: start the node",
        ));
    }
    Ok(SurvivorReport {
        plan,
        replaces: history.replaces,
        dropped: None,
        node_id,
        last_entry,
        sessions: survivor.state.active_session_totals(),
        other_members,
        survivor,
    })
}

/// Makes the node the only member of a new cluster. Returns a summary and the path of the old data.
///
/// # Errors
/// Fails if the new store cannot be written, leaving the old one unchanged.
pub fn recover_quorum(
    config: &Config,
    report: &SurvivorReport,
) -> Result<(RestoreSummary, PathBuf), BootError> {
    let data_dir = &config.node.data_dir;
    // Read the store again in case the node ran while the operator was confirming.
    let report = match read_survivor(config, report.plan)? {
        current if current.last_entry == report.last_entry => current,
        _ => {
            return Err(BootError::Restore(format!(
                "the node in {} has run since the confirmation prompt was shown; run this command again",
                data_dir.display()
            )));
        }
    };
    let SalvagedState { state, dropped, .. } = report.survivor;
    let node = report.node_id;
    let last_entry = report.last_entry;
    let retained = match report.plan {
        RecoveryPlan {
            accepts_resurrection: true,
            ..
        } => RetainedState::Everything,
        RecoveryPlan { before: None, .. } => RetainedState::Nothing,
        // If this clock is slow, sessions that have expired must not become active again.
        RecoveryPlan {
            before: Some(_), ..
        } => {
            let timestamps = dropped.iter().filter_map(|entry| entry.time(&state));
            RetainedState::Applied(timestamps.fold(state.last_applied_at(), Timestamp::max))
        }
    };
    let origin = Origin {
        command: "curfew recover quorum",
        from: match report.plan.before {
            Some(index) => format!("node {node}, before entry {index}"),
            None => format!(
                "node {node}, entry {} of term {}",
                last_entry.index, last_entry.term
            ),
        },
        made_at: state.last_applied_at().to_string(),
        is_drill: state.is_drill(),
        replaces: report
            .replaces
            .into_iter()
            .chain(ancestors(&state).filter(|_| !state.is_drill()))
            .collect(),
    };
    let mut node_secrets = config.secrets()?;
    // The key that a node once generated is not a configured one, and may have been reset since.
    let key_file = data_dir.join(ROOT_KEY_FILE);
    let is_configured = std::env::var_os("CURFEW_ROOT_KEY").is_some()
        || (config.cluster.root_key_file.as_ref()).is_some_and(|file| *file != key_file);
    let new_root_key = (retained == RetainedState::Nothing && !is_configured)
        .then(|| Secret::new(encode_api_key(random::token_bytes())));
    node_secrets.root_key = new_root_key.clone().or(node_secrets.root_key);
    let old_store = ArchivedStore::create(data_dir)?;
    let summary =
        create_cluster_from_state(config, node_secrets, state, origin, retained, &|_| Ok(()))?;
    let old_data_dir = old_store.commit();
    if let Some(key) = new_root_key {
        replace_secret_file(&key_file, &key).map_err(|error| {
            BootError::Restore(format!(
                "the cluster was recovered, but {} cannot be written: {error}. Start the node, and run `curfew api-keys reset-root`",
                key_file.display()
            ))
        })?;
    }
    Ok((summary, old_data_dir))
}
