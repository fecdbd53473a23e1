//! Tests for connections between members.

use crate::raft::cluster::backup::single_node_membership;
use crate::raft::engine::types::{to_log_id, to_raft_entry, to_raft_vote};
use crate::raft::peers::handshake::{dial_member, lookup_member};
use crate::raft::peers::wire::{ConnectionKind, WireError};
use crate::raft::testing::{HANG_TIMEOUT, NodeOptions, TestNode, wait_for};
use curfew_model::command::{Command, RetireNode};
use curfew_platform::clock::wait::{Deadline, sleep};
use curfew_store::{LogEntry, LogPos, Payload, Vote};
use openraft::raft::AppendEntriesRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const CALLS: ConnectionKind = ConnectionKind::Calls;
const ROUND_TRIP: Duration = Duration::from_millis(400);

/// Proxies one connection, delaying each response.
async fn run_slow_proxy(
    listener: TcpListener,
    upstream: String,
    delays: Arc<AtomicU32>,
) -> std::io::Result<()> {
    let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(upstream).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
    let mut buffer = vec![0; 1 << 16];
    while from_server.peek(&mut buffer).await? > 0 {
        sleep(ROUND_TRIP).await;
        delays.fetch_add(1, Ordering::SeqCst);
        let count = from_server.read(&mut buffer).await?;
        to_client.write_all(&buffer[..count]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connects_to_member_whose_latency_has_increased() {
    let nodes = TestNode::start_cluster(vec![NodeOptions::new(1), NodeOptions::new(2)]).await;
    let local = &nodes[0].cluster.0.local;
    let deadline = Deadline::after(HANG_TIMEOUT);
    // A slow machine can add enough delay to exceed even the timeout for distant nodes. With the
    // timeout for a LAN, however, no attempt could succeed.
    let delays = loop {
        // Record an outdated, LAN-like round-trip time for node 2.
        local.round_trips.record(2, 100);
        let delays = Arc::new(AtomicU32::new(0));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy_address = listener.local_addr().expect("an address").to_string();
        tokio::spawn(run_slow_proxy(
            listener,
            nodes[1].peer.clone(),
            delays.clone(),
        ));
        match dial_member(local, 2, &proxy_address, CALLS).await {
            Ok(_) => break delays.load(Ordering::SeqCst),
            Err(WireError::TimedOut(_) | WireError::BackingOff(_)) if !deadline.has_passed() => {
                sleep(ROUND_TRIP).await;
            }
            Err(error) => panic!("no connection: {error}"),
        }
    };
    assert!(
        delays >= 3,
        "the handshake must take longer than the LAN timeout"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_is_reported_during_backoff() {
    let node = TestNode::start_single(NodeOptions::new(1)).await;
    let local = &node.cluster.0.local;
    let removed = WireError::Removed("removed".to_owned());
    // Nothing can listen on port 0, so an attempt after the backoff fails with a different error.
    let backoff_error = loop {
        local.known_peers.record_dial_result(2, Some(&removed));
        local.backoff.record_failure(2, removed.to_string());
        match dial_member(local, 2, "127.0.0.1:0", CALLS).await {
            Err(error @ (WireError::Removed(_) | WireError::BackingOff(_))) => break error,
            other => assert!(other.is_err()),
        }
    };
    assert!(
        matches!(backoff_error, WireError::Removed(_)),
        "{backoff_error}"
    );
}

/// The removal could still be overwritten, and the member could then become the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_is_accepted_until_its_removal_is_committed() {
    let leader = TestNode::start_single(NodeOptions::new(1)).await;
    let observer = TestNode::start_joining(NodeOptions::new(2), &leader).await;
    let removed = TestNode::start_joining(NodeOptions::new(3), &leader).await;
    leader.add_learner(&observer).await;
    leader.add_learner(&removed).await;
    // The leader removes a retired learner by itself, unless the membership is locked.
    let _lock = leader
        .cluster
        .0
        .changes
        .membership
        .hold_format_level()
        .await;
    let retire = Command::RetireNode(RetireNode {
        node_id: 3,
        store_uuid: removed.cluster.local().store_uuid(),
    });
    leader.propose(retire).await.expect("a committed entry");
    let local = observer.cluster.local();
    wait_for("node 3 is retired", || {
        local.view.read().retired_store_uuid(3).is_some()
    })
    .await;
    leader.cluster.shutdown().await.expect("the leader stops");

    // From here on, the test acts as a later leader.
    let term = 1_000;
    let append = async |prev: Option<LogPos>, entries, committed: Option<LogPos>| {
        let request = AppendEntriesRequest {
            vote: to_raft_vote(Vote {
                term,
                node: 1,
                committed: true,
            }),
            prev_log_id: prev.map(to_log_id),
            entries,
            leader_commit: committed.map(to_log_id),
        };
        let response = local.raft().unwrap().append_entries(request).await;
        response.unwrap().expect("the append is accepted");
    };
    append(None, vec![], None).await;
    let last = local.store.log.bounds().last.unwrap();
    let pos = LogPos {
        term,
        index: last.index + 1,
    };
    let remaining = leader.cluster.local();
    let members = single_node_membership(
        1,
        remaining.settings.advertised.clone(),
        remaining.store_uuid(),
    );
    let payload = Payload::Membership(members);
    append(
        Some(last),
        vec![to_raft_entry(LogEntry { pos, payload }).unwrap()],
        None,
    )
    .await;
    wait_for("the removal is in the log", || local.member(3).is_none()).await;
    assert!(!lookup_member(local, 3).is_retired);

    append(Some(pos), vec![], Some(pos)).await;
    wait_for("node 3 is rejected", || lookup_member(local, 3).is_retired).await;
}
