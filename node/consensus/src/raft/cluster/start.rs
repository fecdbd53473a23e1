//! Starts this node's consensus components.

use super::core::{ClusterCore, InitFactory};
use super::handle::Cluster;
use super::leadership::watch_leader;
use super::maintenance::{self, persist_disk_history};
use super::members::bootstrap::run_bootstrap;
use super::members::{announce, rejoin};
use super::writes::lease_renewal::run_lease_renewal;
use super::{election_timer, pings};
use crate::feed::Hub;
use crate::machine::{self, BoundListener};
use crate::raft::engine::Raft;
use crate::raft::engine::log_storage::LogStorage;
use crate::raft::engine::member_history::MemberHistory;
use crate::raft::engine::recovery::RecoveredState;
use crate::raft::engine::state_machine::{AppliedIndex, Listener, StateMachine};
use crate::raft::engine::types::{decode_membership, member_ids};
use crate::raft::lifecycle_error::{EngineError, StartError};
use crate::raft::peers::local_node::{ConsensusSettings, LocalNode};
use crate::raft::peers::network::Network;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::server::{self, PeerServer};
use crate::raft::peers::state_comparison;
use crate::raft::peers::tls::{NodeKey, Tls};
use curfew_crypto::secret::SecretRing;
use curfew_platform::clock::{Clock, ClusterClock};
use curfew_platform::random;
use curfew_store::OpenStore;
use futures::future::BoxFuture;
use openraft::{Config, SnapshotPolicy};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Maximum number of entries per append request. The frame size limit also applies.
const APPEND_ENTRIES_MAX: usize = 300;

/// The arguments to [`Cluster::start`].
pub struct ClusterParams {
    pub settings: ConsensusSettings,
    pub store: OpenStore,
    /// The state that [`recover`](crate::raft::recover) loaded from the store.
    pub recovered: RecoveredState,
    pub secret: Arc<SecretRing>,
    pub node_key: NodeKey,
    pub clock: Clock,
    pub time: ClusterClock,
    /// Receives the events of applied entries.
    pub listener: Arc<dyn Listener>,
    /// This node's revocation feed.
    pub hub: Hub,
    /// Called if this node becomes the leader of an uninitialized cluster.
    pub init: InitFactory,
    pub peer_listener: BoundListener,
    /// The runtime for peer handshakes. Anyone can open a connection, so this work must not be able
    /// to block Raft.
    pub handshake_runtime: Handle,
}

impl Cluster {
    /// Starts consensus on this node. Must be called on the runtime that is reserved for Raft and
    /// its store.
    pub fn start(params: ClusterParams) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxing instantiates openraft's generics in this crate rather than in the caller's, which
        // is unoptimized in test builds.
        Box::pin(Self::start_tasks(params))
    }

    async fn start_tasks(params: ClusterParams) -> Result<Self, StartError> {
        let ClusterParams {
            settings,
            store,
            recovered,
            secret,
            node_key,
            clock,
            time,
            listener,
            hub,
            init,
            peer_listener,
            handshake_runtime,
        } = params;
        restore_time(&time, &recovered);
        let local = Arc::new(LocalNode::new(
            settings,
            store,
            secret,
            Tls::new(&node_key)?,
            recovered.view.clone(),
            clock,
            time,
        ));
        let calls = Arc::new(PeerCalls::new(local.clone()));
        let membership = decode_membership(&recovered.membership.1)?;
        let recorded = membership.get_node(&local.node_id()).cloned();
        let (machine, applied, member_history) = build_state_machine(&local, recovered, listener)?;
        match local.consistency.stop_reason() {
            Some(reason) => {
                tracing::error!(reason, "this node is not participating in the cluster")
            }
            None => start_engine(&local, &calls, machine).await?,
        }
        let core = Arc::new(ClusterCore::start(
            &local,
            &calls,
            hub,
            &applied,
            member_history,
        ));
        serve_peers(&core, peer_listener, &handshake_runtime)?;
        if local.consistency.stop_reason().is_none() {
            tokio::spawn(run_bootstrap(core.bootstrap.clone()));
            tokio::spawn(rejoin::watch_join_addresses(local.clone()));
            if let Some(member) = recorded {
                tokio::spawn(announce::look_for_original(local.clone(), member.peer));
            }
        }
        tokio::spawn(persist_disk_history(local.clone(), core.reads.clone()));
        tokio::spawn(watch_leader(core.changes.leadership.clone()));
        tokio::spawn(election_timer::run(
            local.clone(),
            core.changes.leadership.clone(),
        ));
        tokio::spawn(run_lease_renewal(local.clone(), core.writes.clone()));
        tokio::spawn(state_comparison::run(local.clone(), calls.clone()));
        tokio::spawn(state_comparison::save_disputes(local.clone()));
        tokio::spawn(pings::run(local, calls));
        tokio::spawn(announce::run(core.changes.announcer.clone()));
        tokio::spawn(maintenance::run_periodic_writes(core.clone()));
        tokio::spawn(maintenance::run(core.clone(), init));
        Ok(Self(core))
    }
}

/// Resumes cluster time from the last applied entry.
fn restore_time(time: &ClusterClock, recovered: &RecoveredState) {
    if recovered.last_applied.is_some() {
        let (last_applied_at, recoveries) = {
            let state = recovered.view.read();
            (state.last_applied_at(), state.clock_recoveries())
        };
        time.record_applied(last_applied_at, recoveries);
    }
}

/// Builds the state machine, along with handles to the applied index and member history that it
/// updates.
fn build_state_machine(
    local: &LocalNode,
    recovered: RecoveredState,
    listener: Arc<dyn Listener>,
) -> Result<(StateMachine, AppliedIndex, Arc<Mutex<MemberHistory>>), StartError> {
    let RecoveredState {
        view,
        changes,
        writer,
        last_applied,
        membership,
    } = recovered;
    local.consistency.reset_digests(
        last_applied.map_or(0, |last| last.index),
        view.read().digest(),
    );
    let members = member_ids(&decode_membership(&membership.1)?);
    let member_history = Arc::new(Mutex::new(MemberHistory::new(members, local.started_at)));
    let (applied, applied_rx) = watch::channel(last_applied.map_or(0, |last| last.index));
    let machine = StateMachine {
        state: writer,
        changes,
        tables: local.store.tables.clone(),
        snapshots: local.store.snapshots.clone(),
        disk: local.store.health.clone(),
        time: local.time.clone(),
        listener,
        applied,
        last_applied,
        membership,
        member_history: member_history.clone(),
        clock: local.clock.clone(),
        consistency: local.consistency.clone(),
        pending_writes: local.pending_writes.clone(),
        #[cfg(test)]
        gaps_allowed: false,
    };
    Ok((machine, AppliedIndex(applied_rx), member_history))
}

async fn start_engine(
    local: &Arc<LocalNode>,
    calls: &Arc<PeerCalls>,
    machine: StateMachine,
) -> Result<(), StartError> {
    let config = Arc::new(engine_config(&local.settings)?);
    let network = Network {
        local: local.clone(),
        calls: calls.clone(),
    };
    let log = LogStorage::new(local.store.log.clone(), local.consistency.clone());
    let task_local = local.clone();
    let task = machine::spawn_blocking(move || {
        task_local
            .disks
            .record_start(u64::from_le_bytes(random::bytes()))
    });
    task.await.map_err(EngineError::new)?;
    let raft = Raft::new(local.node_id(), config, network, log, machine)
        .await
        .map_err(EngineError::new)?;
    check_node_identity(local, &raft).await?;
    local.set_raft(raft.clone());
    let contradiction = local.consistency.clone();
    tokio::spawn(async move {
        contradiction.wait_until_stopped().await;
        // A node whose data contradicts the cluster must neither vote nor lead.
        let _ = raft.shutdown().await;
    });
    Ok(())
}

fn engine_config(settings: &ConsensusSettings) -> Result<Config, StartError> {
    let config = Config {
        cluster_name: "curfew".to_owned(),
        max_payload_entries: curfew_model::paging::page_size(APPEND_ENTRIES_MAX) as u64,
        snapshot_policy: SnapshotPolicy::Never,
        // Disable openraft's log purging, because the `purge` module handles it.
        max_in_snapshot_log_to_keep: u64::MAX,
        // A restarted leader would campaign immediately, without a pre-vote, and before any member
        // could report that its disk was rolled back.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        ..election_timer::timer_config(settings)
    };
    Ok(config.validate().map_err(EngineError::new)?)
}

/// Checks that the node ID and the data directory belong to the same member.
async fn check_node_identity(local: &LocalNode, raft: &Raft) -> Result<(), StartError> {
    let id = local.node_id();
    let local_store = local.store_uuid();
    // Read openraft's state directly, because its metrics may lag during startup.
    let members = raft.with_raft_state(|state| {
        let effective = state.membership_state.effective();
        effective
            .nodes()
            .map(|(id, member)| (*id, member.store_uuid))
            .collect::<Vec<_>>()
    });
    for (member, store) in members.await.map_err(EngineError::new)? {
        if store == local_store && member != id {
            return Err(StartError::WrongNodeId {
                owner: member,
                configured: id,
            });
        }
        if member == id && store != local_store {
            return Err(StartError::WrongStore {
                id,
                registered: store,
                found: local_store,
            });
        }
    }
    Ok(())
}

fn serve_peers(
    core: &Arc<ClusterCore>,
    listener: BoundListener,
    handshake_runtime: &Handle,
) -> Result<(), StartError> {
    listener.set_nonblocking(true)?;
    let server = PeerServer {
        local: core.local.clone(),
        handler: core.clone(),
        runtime: core.runtime.clone(),
    };
    handshake_runtime.spawn(server::serve(Arc::new(server), listener));
    Ok(())
}
