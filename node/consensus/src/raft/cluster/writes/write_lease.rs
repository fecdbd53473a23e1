//! Lets a leader with distant followers wait until openraft accepts writes again.
//!
//! openraft accepts writes for one lease period after sending a message that a majority
//! acknowledged. It sends each voter one heartbeat at a time, so with a round-trip time above about
//! 200 ms, the lease expires between responses.

use crate::raft::engine::Raft;
use crate::raft::peers::local_node::LocalNode;
use curfew_platform::clock::wait::timeout;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use std::time::Duration;

/// A safety margin that lets a write reach openraft before the lease expires.
const MARGIN_MS: u64 = 10;

/// Returns how long the leader may write after sending a message that a quorum acknowledged.
pub(super) fn lease_ms(raft: &Raft) -> u64 {
    raft.config().election_timeout_max.saturating_sub(MARGIN_MS)
}

/// Waits for at most two heartbeat round trips, which is negligible on a LAN.
///
/// If a forwarded write were rejected instead, its retry would arrive one round trip later, just in
/// time for the next gap.
pub(super) async fn wait_for_write_lease(local: &LocalNode, raft: &Raft) {
    let lease = Duration::from_millis(lease_ms(raft));
    let metrics = raft.metrics();
    let is_expired = || {
        let acked = metrics.borrow_watched().last_quorum_acked;
        acked.is_some_and(|at| at.elapsed() >= lease)
    };
    if !is_expired() {
        return;
    }
    let time_limit = Duration::from_millis(2 * local.max_voter_rtt_ms());
    let mut changes = raft.metrics();
    let renewed = async { while is_expired() && changes.changed().await.is_ok() {} };
    let _ = timeout(time_limit, renewed).await;
}
