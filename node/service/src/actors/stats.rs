//! Statistics about the actors.

use schemars::JsonSchema;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Statistics about this node's actors.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "ActorsSeen")]
pub struct ActorStatsView {
    /// Session actors that are currently running.
    pub live: u64,
    /// The maximum number of session actors that can run at once.
    pub(crate) live_max: u64,
    /// Session actors that were started.
    pub woken: u64,
    /// Session actors that stopped because their session was not in use, or to make room for
    /// another one.
    pub slept: u64,
    /// Session actors that ended with their session.
    pub ended: u64,
    /// Operations that ran without an actor because the node had no capacity for one.
    pub(crate) alone: u64,
    /// Messages that are currently waiting in mailboxes.
    pub mailbox_depth: u64,
    /// The highest number of messages that were waiting at the same time.
    pub mailbox_depth_max: u64,
    /// JWTs that were issued.
    pub minted: u64,
    /// Requests that waited for a new JWT and received one that was issued for another request.
    pub shared: u64,
    /// Last-seen times that were committed.
    pub touches_sent: u64,
    /// Last-seen times that have not been committed yet.
    pub(crate) touches_pending: u64,
    /// Last-seen times that were dropped because the queue was full. The next use of the session
    /// replaces them.
    pub(crate) touches_dropped: u64,
}

/// The counters for [`ActorStatsView`].
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) live: AtomicU64,
    pub(super) started: AtomicU64,
    pub(super) stopped_idle: AtomicU64,
    pub(super) ended: AtomicU64,
    pub(super) jobs_without_actor: AtomicU64,
    depth: AtomicU64,
    depth_max: AtomicU64,
    pub(super) minted: AtomicU64,
    pub(super) jwts_shared: AtomicU64,
    pub(super) touches_sent: AtomicU64,
    pub(super) touches_pending: AtomicU64,
    pub(super) touches_dropped: AtomicU64,
}

impl Counters {
    pub(super) fn snapshot(&self, live_max: usize) -> ActorStatsView {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ActorStatsView {
            live: load(&self.live),
            live_max: live_max as u64,
            woken: load(&self.started),
            slept: load(&self.stopped_idle),
            ended: load(&self.ended),
            alone: load(&self.jobs_without_actor),
            mailbox_depth: load(&self.depth),
            mailbox_depth_max: load(&self.depth_max),
            minted: load(&self.minted),
            shared: load(&self.jwts_shared),
            touches_sent: load(&self.touches_sent),
            touches_pending: load(&self.touches_pending),
            touches_dropped: load(&self.touches_dropped),
        }
    }
}

pub(super) fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// Counts a message toward the mailbox depth until dropped.
#[derive(Debug)]
pub(super) struct MailboxDepthGuard(Arc<Counters>);

impl MailboxDepthGuard {
    pub(super) fn new(counters: &Arc<Counters>) -> Self {
        let depth = counters.depth.fetch_add(1, Ordering::Relaxed) + 1;
        counters.depth_max.fetch_max(depth, Ordering::Relaxed);
        Self(counters.clone())
    }
}

impl Drop for MailboxDepthGuard {
    fn drop(&mut self) {
        self.0.depth.fetch_sub(1, Ordering::Relaxed);
    }
}
