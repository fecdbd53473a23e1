//! Starts this node's consensus components.

use super::core::{ClusterCore, MakeInit};
use super::handle::Cluster;
use super::leadership::watch_leader;
use super::members::announce;
use super::members::forming::form_or_wait;
use super::upkeep::{self, keep_disk_history};
use super::writes::lease_renewal::keep_write_lease;
use super::{pings, timers};
use crate::feed::Hub;
use crate::machine::{self, BoundListener};
use crate::raft::engine::Raft;
use crate::raft::engine::log_storage::LogStorage;
use crate::raft::engine::member_history::MemberHistory;
use crate::raft::engine::recovered::Recovered;
use crate::raft::engine::state_machine::{AppliedIndex, Listener, StateMachine};
use crate::raft::engine::types::{decode_membership, member_ids};
use crate::raft::peers::calls::Calls;
use crate::raft::peers::comparison;
use crate::raft::peers::local::{ConsensusSettings, Local};
use crate::raft::peers::network::Network;
use crate::raft::peers::server::{self, PeerServer};
use crate::raft::peers::tls::{NodeKey, Tls};
use curfew_crypto::secret::SecretRing;
use curfew_platform::clock::{Clock, ClusterClock};
use curfew_platform::random;
use curfew_store::Opened;
use futures::future::BoxFuture;
use openraft::{Config, SnapshotPolicy};
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Maximum number of entries per append request. The frame size limit also applies.
const APPEND_ENTRIES_MAX: usize = 300;

/// The arguments to [`Cluster::start`].
pub struct Parts {
    pub settings: ConsensusSettings,
    pub opened: Opened,
    /// The state that [`recover`](crate::raft::recover) loaded from the store.
    pub recovered: Recovered,
    pub secret: Arc<SecretRing>,
    pub node_key: NodeKey,
    pub clock: Clock,
    pub time: ClusterClock,
    /// Receives the events of applied entries.
    pub listener: Arc<dyn Listener>,
    /// This node's revocation feed.
    pub hub: Hub,
    /// Called if this node becomes the leader of an uninitialized cluster.
    pub init: MakeInit,
    pub peer_listener: BoundListener,
    /// The runtime for peer handshakes. Anyone can open a connection, so this work must not be able
    /// to block Raft.
    pub handshakes: Handle,
}

impl Cluster {
    /// Starts consensus on this node. Must be called on the runtime that is reserved for Raft and
    /// its store.
    ///
    /// # Errors
    /// Returns a message for the operator if startup fails.
    pub fn start(parts: Parts) -> BoxFuture<'static, Result<Self, String>> {
        // Boxing instantiates openraft's generics in this crate rather than in the caller's, which
        // is unoptimized in test builds.
        Box::pin(Self::start_tasks(parts))
    }

    async fn start_tasks(parts: Parts) -> Result<Self, String> {
        let Parts {
            settings,
            opened,
            recovered,
            secret,
            node_key,
            clock,
            time,
            listener,
            hub,
            init,
            peer_listener,
            handshakes,
        } = parts;
        restore_time(&time, &recovered);
        let local = Arc::new(Local::new(
            settings,
            opened,
            secret,
            Tls::new(&node_key)?,
            recovered.view.clone(),
            clock,
            time,
        ));
        let calls = Arc::new(Calls::new(local.clone()));
        let (machine, applied, member_history) = state_machine(&local, recovered, listener)?;
        match local.contradiction.why() {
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
        serve_peers(&core, peer_listener, &handshakes)?;
        if local.contradiction.why().is_none() {
            tokio::spawn(form_or_wait(core.forming.clone()));
        }
        tokio::spawn(keep_disk_history(local.clone(), core.reads.clone()));
        tokio::spawn(watch_leader(core.changes.leadership.clone()));
        tokio::spawn(timers::run(local.clone(), core.changes.leadership.clone()));
        tokio::spawn(keep_write_lease(local.clone(), core.writes.clone()));
        tokio::spawn(comparison::run(local.clone(), calls.clone()));
        tokio::spawn(comparison::save_disputes(local.clone()));
        tokio::spawn(pings::run(local, calls));
        tokio::spawn(announce::run(core.changes.announcer.clone()));
        tokio::spawn(upkeep::record_when_due(core.clone()));
        tokio::spawn(upkeep::run(core.clone(), init));
        Ok(Self(core))
    }
}

/// Resumes cluster time from the last applied entry.
fn restore_time(time: &ClusterClock, recovered: &Recovered) {
    if recovered.last.is_some() {
        let (last_at, recoveries) = {
            let state = recovered.view.read();
            (state.last_at(), state.recoveries())
        };
        time.applied(last_at, recoveries);
    }
}

/// Builds the state machine, along with handles to the applied index and member history that it
/// updates.
fn state_machine(
    local: &Local,
    recovered: Recovered,
    listener: Arc<dyn Listener>,
) -> Result<(StateMachine, AppliedIndex, Arc<Mutex<MemberHistory>>), String> {
    let Recovered {
        view,
        changes,
        writer,
        last,
        membership,
    } = recovered;
    local
        .contradiction
        .start_again(last.map_or(0, |last| last.index), view.read().digest());
    let members = member_ids(&decode_membership(&membership.1)?);
    let member_history = Arc::new(Mutex::new(MemberHistory::new(members, local.started)));
    let (applied, follow_applied) = watch::channel(last.map_or(0, |last| last.index));
    let machine = StateMachine {
        state: writer,
        changes,
        tables: local.store.tables.clone(),
        snapshots: local.store.snapshots.clone(),
        disk: local.store.health.clone(),
        time: local.time.clone(),
        listener,
        applied,
        last,
        membership,
        member_history: member_history.clone(),
        clock: local.clock.clone(),
        contradiction: local.contradiction.clone(),
        open_writes: local.open_writes.clone(),
        #[cfg(test)]
        gaps_allowed: false,
    };
    Ok((machine, AppliedIndex(follow_applied), member_history))
}

async fn start_engine(
    local: &Arc<Local>,
    calls: &Arc<Calls>,
    machine: StateMachine,
) -> Result<(), String> {
    let config = Arc::new(engine_config(&local.settings)?);
    let network = Network {
        local: local.clone(),
        calls: calls.clone(),
    };
    let log = LogStorage::new(local.store.log.clone(), local.contradiction.clone());
    let starting = local.clone();
    let begun =
        machine::spawn_blocking(move || starting.disks.begin(u64::from_le_bytes(random::bytes())));
    begun.await.map_err(|error| error.to_string())?;
    let raft = Raft::new(local.node_id(), config, network, log, machine)
        .await
        .map_err(|error| error.to_string())?;
    check_seat(local, &raft).await?;
    local.set_raft(raft.clone());
    let contradiction = local.contradiction.clone();
    tokio::spawn(async move {
        contradiction.appeared().await;
        // A node whose data contradicts the cluster must neither vote nor lead.
        let _ = raft.shutdown().await;
    });
    Ok(())
}

fn engine_config(settings: &ConsensusSettings) -> Result<Config, String> {
    let config = Config {
        cluster_name: "curfew".to_owned(),
        max_payload_entries: machine::page_size(APPEND_ENTRIES_MAX) as u64,
        snapshot_policy: SnapshotPolicy::Never,
        // Disable openraft's log purging, because the `purge` module handles it.
        max_in_snapshot_log_to_keep: u64::MAX,
        // A restarted leader would campaign immediately, without a pre-vote, and before any member
        // could report that its disk was rolled back.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        ..timers::engine_timers(settings)
    };
    config.validate().map_err(|error| error.to_string())
}

/// Checks that the node ID and the data directory belong to the same member.
async fn check_seat(local: &Local, raft: &Raft) -> Result<(), String> {
    let (id, disk) = (local.node_id(), local.store_uuid());
    // Read openraft's state directly, because its metrics may lag during startup.
    let members = raft.with_raft_state(|state| {
        let effective = state.membership_state.effective();
        effective
            .nodes()
            .map(|(id, member)| (*id, member.store_uuid))
            .collect::<Vec<_>>()
    });
    for (member, store) in members.await.map_err(|error| error.to_string())? {
        if store == disk && member != id {
            return Err(format!(
                "this data directory belongs to node {member}, but node.id is {id}: start it as node {member}"
            ));
        }
        if member == id && store != disk {
            return Err(format!(
                "the cluster has node {id} registered with store {store}, but this data directory contains store {disk}: start the node with its own data directory"
            ));
        }
    }
    Ok(())
}

fn serve_peers(
    core: &Arc<ClusterCore>,
    listener: BoundListener,
    handshakes: &Handle,
) -> Result<(), String> {
    listener
        .set_nonblocking(true)
        .map_err(|error| error.to_string())?;
    let server = PeerServer {
        local: core.local.clone(),
        handler: core.clone(),
        runtime: core.runtime.clone(),
    };
    handshakes.spawn(server::serve(Arc::new(server), listener));
    Ok(())
}
