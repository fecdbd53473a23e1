//! Tests for connections between members.

use crate::raft::cluster::backup::only_member;
use crate::raft::engine::types::{from_entry, from_vote, log_id};
use crate::raft::peers::handshake::{dial_member, known};
use crate::raft::peers::wire::{ConnectionKind, WireError};
use crate::raft::testing::{HANG_TIMEOUT, Plan, TestNode, wait_for};
use curfew_model::command::{Command, RetireNode};
use curfew_platform::clock::wait::{Deadline, sleep};
use curfew_store::{LogEntry, LogPos, Payload, Vote};
use openraft::raft::AppendEntriesRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const CALLS: ConnectionKind = ConnectionKind::Calls(());
const ROUND_TRIP: Duration = Duration::from_millis(400);

/// Proxies one connection, delaying each response.
async fn relay(listener: TcpListener, to: String, delays: Arc<AtomicU32>) -> std::io::Result<()> {
    let (mut from_near, mut to_near) = listener.accept().await?.0.into_split();
    let (mut from_far, mut to_far) = TcpStream::connect(to).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_near, &mut to_far).await });
    let mut bytes = vec![0; 1 << 16];
    while from_far.peek(&mut bytes).await? > 0 {
        sleep(ROUND_TRIP).await;
        delays.fetch_add(1, Ordering::SeqCst);
        let count = from_far.read(&mut bytes).await?;
        to_near.write_all(&bytes[..count]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_has_moved_far_away_is_reached() {
    let nodes = TestNode::together(vec![Plan::new(1), Plan::new(2)]).await;
    let local = &nodes[0].cluster.0.local;
    let hang = Deadline::after(HANG_TIMEOUT);
    // A slow machine can add enough delay to exceed even the timeout for distant nodes. With the
    // timeout for a LAN, however, no attempt could succeed.
    let delays = loop {
        // Record an outdated, LAN-like round-trip time for node 2.
        local.round_trips.note(2, 100);
        let delays = Arc::new(AtomicU32::new(0));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let far = listener.local_addr().expect("an address").to_string();
        tokio::spawn(relay(listener, nodes[1].peer.clone(), delays.clone()));
        match dial_member(local, 2, &far, CALLS).await {
            Ok(_) => break delays.load(Ordering::SeqCst),
            Err(WireError::TimedOut(_) | WireError::BackingOff(_)) if !hang.has_passed() => {
                sleep(ROUND_TRIP).await;
            }
            Err(error) => panic!("no connection: {error}"),
        }
    };
    assert!(
        delays >= 3,
        "the handshake would have met the timeout for a LAN"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_node_hears_so_during_the_pause_too() {
    let node = TestNode::alone(Plan::new(1)).await;
    let local = &node.cluster.0.local;
    let removed = WireError::Removed("removed".to_owned());
    // Nothing can listen on port 0, so an attempt after the backoff fails with a different error.
    let in_the_pause = loop {
        local.known_peers.note_dialled(2, Some(&removed));
        local.backoff.note_failure(2, removed.to_string());
        match dial_member(local, 2, "127.0.0.1:0", CALLS).await {
            Err(error @ (WireError::Removed(_) | WireError::BackingOff(_))) => break error,
            other => assert!(other.is_err()),
        }
    };
    assert!(
        matches!(in_the_pause, WireError::Removed(_)),
        "{in_the_pause}"
    );
}

/// The removal could still be overwritten, and the member could then become the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_is_accepted_until_its_removal_is_committed() {
    let leader = TestNode::alone(Plan::new(1)).await;
    let observer = TestNode::joining(Plan::new(2), &leader).await;
    let removed = TestNode::joining(Plan::new(3), &leader).await;
    leader.add_learner(&observer).await;
    leader.add_learner(&removed).await;
    let retire = Command::RetireNode(RetireNode {
        node_id: 3,
        store_uuid: removed.cluster.local().store_uuid(),
    });
    leader.propose(retire).await.expect("a committed entry");
    let local = observer.cluster.local();
    wait_for("node 3 is retired", || {
        local.view.read().retired(3).is_some()
    })
    .await;
    leader.cluster.shutdown().await.expect("the leader stops");

    // From here on, the test acts as a later leader.
    let term = 1_000;
    let append = async |prev: Option<LogPos>, entries, committed: Option<LogPos>| {
        let request = AppendEntriesRequest {
            vote: from_vote(Vote {
                term,
                node: 1,
                committed: true,
            }),
            prev_log_id: prev.map(log_id),
            entries,
            leader_commit: committed.map(log_id),
        };
        let response = local.raft().unwrap().append_entries(request).await;
        response.unwrap().expect("the append is accepted");
    };
    append(None, vec![], None).await;
    let last = local.store.log.state().last.unwrap();
    let at = LogPos {
        term,
        index: last.index + 1,
    };
    let remaining = leader.cluster.local();
    let members = only_member(
        1,
        remaining.settings.advertised.clone(),
        remaining.store_uuid(),
    );
    let payload = Payload::Membership(members);
    append(
        Some(last),
        vec![from_entry(LogEntry { at, payload }).unwrap()],
        None,
    )
    .await;
    wait_for("the removal is in the log", || local.member(3).is_none()).await;
    assert!(!known(local, 3).retired);

    append(Some(at), vec![], Some(at)).await;
    wait_for("node 3 is rejected", || known(local, 3).retired).await;
}
