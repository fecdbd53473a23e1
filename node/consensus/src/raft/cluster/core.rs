//! The components of the `cluster` module and how they are wired together.

use super::confirm::ConfirmCoordinator;
use super::leadership::Leadership;
use super::members::admission::Admission;
use super::members::announce::Announcer;
use super::members::bootstrap::Bootstrap;
use super::members::changes::ChangeDispatcher;
use super::members::membership::MembershipManager;
use super::monitor::MemberMonitor;
use super::reads::Reads;
use super::reads::read_index::ReadIndexRounds;
use super::status::StatusReporter;
use super::verifiers::{AckRouter, VerifierTracker};
use super::writes::Writes;
use crate::feed::Hub;
use crate::raft::engine::member_history::MemberHistory;
use crate::raft::engine::state_machine::AppliedIndex;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::wire::RedisEndpoint;
use arc_swap::ArcSwapOption;
use curfew_model::command::Init;
use curfew_model::domain::{ClusterId, Timestamp};
use parking_lot::Mutex;
use std::error::Error;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Builds the `Init` command for a new cluster.
pub type InitFactory =
    Arc<dyn Fn(ClusterId, Timestamp) -> Result<Init, Box<dyn Error + Send + Sync>> + Send + Sync>;

/// The components shared by all `Cluster` handles.
pub(crate) struct ClusterCore {
    pub(crate) local: Arc<LocalNode>,
    pub(crate) calls: Arc<PeerCalls>,
    /// The runtime that runs openraft and this module's tasks.
    pub(crate) runtime: Handle,
    pub(crate) writes: Arc<Writes>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) monitor: Arc<MemberMonitor>,
    pub(crate) confirmations: Arc<ConfirmCoordinator>,
    pub(crate) acks: Arc<AckRouter>,
    pub(crate) changes: Arc<ChangeDispatcher>,
    pub(crate) bootstrap: Arc<Bootstrap>,
    pub(crate) status: Arc<StatusReporter>,
    pub(crate) member_history: Arc<Mutex<MemberHistory>>,
    /// This node's Redis-compatible endpoint, if it has one.
    pub(crate) redis: ArcSwapOption<RedisEndpoint>,
}

impl ClusterCore {
    /// Builds the components and spawns the read and write tasks. Must be called on the Raft
    /// runtime.
    pub(crate) fn start(
        local: &Arc<LocalNode>,
        calls: &Arc<PeerCalls>,
        hub: Hub,
        applied: &AppliedIndex,
        member_history: Arc<Mutex<MemberHistory>>,
    ) -> Self {
        let monitor = Arc::new(MemberMonitor::new(local.clone(), calls.clone()));
        let verifier_tracker = Arc::new(VerifierTracker::new(hub.clone(), local.started_at));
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
            verifier_tracker: verifier_tracker.clone(),
            writes: writes.clone(),
            last_comparison: Mutex::default(),
            comparison_lock: tokio::sync::Mutex::default(),
            has_archive_checks: false.into(),
        });
        let confirmations = ConfirmCoordinator::new(
            local.clone(),
            calls.clone(),
            hub.clone(),
            applied.clone(),
            verifier_tracker.clone(),
            member_history.clone(),
        );
        let membership = Arc::new(MembershipManager::new(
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
        let changes = ChangeDispatcher {
            local: local.clone(),
            calls: calls.clone(),
            admission: Admission::new(
                local.clone(),
                reads.clone(),
                writes.clone(),
                membership.clone(),
            ),
            reads: reads.clone(),
            membership,
            announcer: announcer.clone(),
            leadership: Arc::new(Leadership::new(
                local.clone(),
                calls.clone(),
                monitor.clone(),
                reads.clone(),
            )),
        };
        let bootstrap = Arc::new(Bootstrap::new(local.clone()));
        let status = StatusReporter {
            local: local.clone(),
            calls: calls.clone(),
            reads: reads.clone(),
            monitor: monitor.clone(),
            forming: bootstrap.clone(),
            leadership: changes.leadership.clone(),
            announcer,
            verifier_tracker,
            production_readiness: Mutex::default(),
            readiness_probe: std::sync::OnceLock::new(),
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
            acks: Arc::new(AckRouter {
                node_id: local.node_id(),
                calls: calls.clone(),
                hub,
            }),
            changes: Arc::new(changes),
            bootstrap,
            status: Arc::new(status),
            member_history,
            redis: ArcSwapOption::empty(),
        }
    }
}
