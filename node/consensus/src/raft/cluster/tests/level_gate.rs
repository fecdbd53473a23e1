//! A cluster with an old format level serves nothing until its leader has raised the level.

use crate::propose::{NotApplied, ProposeError};
use crate::raft::peers::known_peers::PeerInfo;
use crate::raft::peers::wire::{NOT_APPLIED_NO_LEADER, PeerResponse, ProposalResult};
use crate::raft::testing::{NodeOptions, TestNode, init_factory, start_session_command, wait_for};
use curfew_model::codec::{self, OLDEST_SERVED_LEVEL};
use curfew_model::command::{Command, DisabledTasks, Init, PeriodicTask, Request};
use curfew_platform::random;
use futures::future::join_all;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// Forms a three-node cluster one level too low. It stays there until the guards are dropped.
async fn start_old_cluster(tasks: DisabledTasks) -> (Vec<TestNode>, Vec<OwnedMutexGuard<()>>) {
    let options = [1, 2, 3].map(|id| {
        let options = NodeOptions::new(id).disabled_tasks(tasks);
        options.can_init(Arc::default())
    });
    let nodes = TestNode::start_nodes(options.into()).await;
    let memberships = nodes.iter().map(|node| &node.cluster.0.changes.membership);
    let guards = join_all(memberships.map(|membership| membership.hold_format_level())).await;
    let cluster = &nodes[0].cluster;
    wait_for("there is a leader", || cluster.freshness().fresh).await;
    let build = init_factory(cluster.local().secret.clone(), 1, Arc::new(true.into()));
    let init = Init {
        format_level: OLDEST_SERVED_LEVEL - 1,
        ..build(cluster.cluster_id().unwrap(), cluster.now()).unwrap()
    };
    nodes[0].propose(Command::Init(init)).await.unwrap();
    let is_gated = |node: &TestNode| node.cluster.level_problem().is_some();
    wait_for("all nodes have applied Init", || nodes.iter().all(is_gated)).await;
    (nodes, guards)
}

async fn assert_serves_at_previous_level(nodes: &[TestNode]) {
    for node in nodes {
        wait_for("the node is fresh", || node.cluster.freshness().fresh).await;
        node.start_session().await.unwrap();
        let state = node.cluster.view().read();
        assert_eq!(state.cluster().unwrap().format_level, OLDEST_SERVED_LEVEL);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_served_until_the_level_rises_despite_the_disabled_task() {
    let tasks = DisabledTasks::new(&[PeriodicTask::RaiseLevel]);
    let (nodes, guards) = start_old_cluster(tasks).await;
    let assert_gated = async |node: &TestNode| {
        let cluster = &node.cluster;
        assert!(!cluster.freshness().fresh && cluster.barrier().await.is_err());
        let command = start_session_command(None);
        let result = cluster.propose(random::command_id(), command.clone()).await;
        assert_eq!(result.err(), Some(ProposeError::from(NotApplied::NoLeader)));
        // The previous release forwards writes at any level.
        let request = codec::encode(&Request {
            id: random::command_id(),
            created_at: cluster.now(),
            command,
            idempotency: None,
            sequence_id: None,
        });
        let writes = &cluster.0.writes;
        let response = writes.propose_forwarded(vec![request.into()], OLDEST_SERVED_LEVEL);
        let PeerResponse::Propose(response) = response.await else {
            panic!("not the response to a proposal");
        };
        let rejection = ProposalResult::NotApplied(NOT_APPLIED_NO_LEADER);
        assert_eq!(response.results, [rejection]);
    };
    join_all(nodes.iter().map(assert_gated)).await;
    drop(guards);
    assert_serves_at_previous_level(&nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn absent_member_of_an_old_release_does_not_delay_the_level() {
    let (mut nodes, guards) = start_old_cluster(DisabledTasks::NONE).await;
    let follower = nodes.iter().position(|node| !node.cluster.is_leader());
    let absent = nodes.remove(follower.unwrap());
    absent.cluster.drain().await;
    absent.cluster.shutdown().await.unwrap();
    // A node that has stopped serving completes no handshake, which would correct its version.
    let stopped = absent.cluster.local();
    stopped.consistency.report_rollback("the test stops it");
    for node in &nodes {
        let info = PeerInfo {
            protocol: OLDEST_SERVED_LEVEL - 1,
            ..stopped.peer_info(stopped.node_id()).unwrap()
        };
        let known_peers = &node.cluster.local().known_peers;
        known_peers.record_info(stopped.node_id(), info);
    }
    drop(guards);
    assert_serves_at_previous_level(&nodes).await;
}
