//! The components of the `cluster` module and how they are wired together.

use super::confirm::Confirmations;
use super::followers::{Acks, FollowerCounts};
use super::leadership::Leadership;
use super::members::admission::Admission;
use super::members::announce::Announcer;
use super::members::changes::Changes;
use super::members::forming::Forming;
use super::members::membership::Membership;
use super::monitor::MemberMonitor;
use super::reads::Reads;
use super::reads::read_index::ReadIndexRounds;
use super::status::StatusReporter;
use super::writes::Writes;
use crate::feed::Hub;
use crate::raft::engine::member_history::MemberHistory;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::peers::calls::Calls;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::RedisEndpoint;
use arc_swap::ArcSwapOption;
use curfew_model::command::Init;
use curfew_model::domain::{ClusterId, Timestamp};
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;

/// Builds the `Init` command for a new cluster.
pub type MakeInit = Arc<dyn Fn(ClusterId, Timestamp) -> Result<Init, String> + Send + Sync>;

/// The components shared by all `Cluster` handles.
pub(crate) struct ClusterCore {
    pub(crate) local: Arc<Local>,
    pub(crate) calls: Arc<Calls>,
    /// The runtime that runs openraft and this module's tasks.
    pub(crate) runtime: Handle,
    pub(crate) writes: Arc<Writes>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) monitor: Arc<MemberMonitor>,
    pub(crate) confirmations: Arc<Confirmations>,
    pub(crate) acks: Arc<Acks>,
    pub(crate) changes: Arc<Changes>,
    pub(crate) forming: Arc<Forming>,
    pub(crate) status: Arc<StatusReporter>,
    pub(crate) member_history: Arc<Mutex<MemberHistory>>,
    /// This node's Redis-compatible endpoint, if it has one.
    pub(crate) redis: ArcSwapOption<RedisEndpoint>,
}

impl ClusterCore {
    /// Builds the components and spawns the read and write tasks. Must be called on the Raft
    /// runtime.
    pub(crate) fn start(
        local: &Arc<Local>,
        calls: &Arc<Calls>,
        hub: Hub,
        applied: &AppliedIndex,
        member_history: Arc<Mutex<MemberHistory>>,
    ) -> Self {
        let monitor = Arc::new(MemberMonitor::new(local.clone(), calls.clone()));
        let followers = Arc::new(FollowerCounts::new(hub.clone(), local.started));
        let writes = Arc::new(Writes::start(
            local.clone(),
            calls.clone(),
            hub.clone(),
            applied.clone(),
        ));
        let reads = Reads::start(ReadIndexRounds {
            local: local.clone(),
            calls: calls.clone(),
            applied: applied.clone(),
            monitor: monitor.clone(),
            followers: followers.clone(),
            writes: writes.clone(),
            compared: Mutex::default(),
            comparing: tokio::sync::Mutex::default(),
        });
        let confirmations = Confirmations::new(
            local.clone(),
            calls.clone(),
            hub.clone(),
            applied.clone(),
            followers.clone(),
            member_history.clone(),
        );
        let membership = Arc::new(Membership::new(
            local.clone(),
            writes.clone(),
            applied.clone(),
            monitor.clone(),
        ));
        let announcer = Arc::new(Announcer::new(
            local.clone(),
            calls.clone(),
            membership.clone(),
            reads.clone(),
        ));
        let changes = Changes {
            local: local.clone(),
            calls: calls.clone(),
            admission: Admission::new(
                local.clone(),
                reads.clone(),
                writes.clone(),
                membership.clone(),
            ),
            membership,
            announcer: announcer.clone(),
            leadership: Arc::new(Leadership::new(
                local.clone(),
                calls.clone(),
                monitor.clone(),
                reads.clone(),
            )),
        };
        let forming = Arc::new(Forming::new(local.clone()));
        let status = StatusReporter {
            local: local.clone(),
            calls: calls.clone(),
            reads: reads.clone(),
            monitor: monitor.clone(),
            forming: forming.clone(),
            leadership: changes.leadership.clone(),
            announcer,
            followers,
            provision: Mutex::default(),
            backups: Mutex::default(),
            health: std::sync::OnceLock::new(),
        };
        Self {
            local: local.clone(),
            calls: calls.clone(),
            runtime: Handle::current(),
            writes,
            reads,
            monitor,
            confirmations: Arc::new(confirmations),
            acks: Arc::new(Acks {
                node_id: local.node_id(),
                calls: calls.clone(),
                hub,
            }),
            changes: Arc::new(changes),
            forming,
            status: Arc::new(status),
            member_history,
            redis: ArcSwapOption::empty(),
        }
    }
}
