//! State shared by the follower's tasks.

use super::http::HttpClient;
use super::random;
use crate::state::VerifierState;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

#[derive(Clone)]
pub(super) struct FollowerContext {
    pub(super) state: Arc<VerifierState>,
    pub(super) http: HttpClient,
    /// Notified when the key set must be fetched.
    pub(super) key_fetch_requested: Arc<Notify>,
    /// Set once the verifier is fresh and has keys.
    pub(super) ready: Arc<watch::Sender<bool>>,
}

impl FollowerContext {
    /// Checks freshness and wakes callers that are waiting for readiness.
    pub(super) fn update_readiness(&self) {
        if self.state.update_freshness()
            && !*self.ready.borrow()
            && !self.state.core.keys().is_empty()
        {
            self.ready.send_replace(true);
        }
    }

    pub(super) fn fetch_keys_if_needed(&self) {
        if self.state.core.keys_wanted() {
            self.key_fetch_requested.notify_one();
            // Check more often until the keys have arrived, because callers may wait for them.
            self.state.request_check();
        }
    }

    /// Returns the followed node first, then the others starting at a random offset.
    pub(super) fn nodes_by_preference<'a>(
        &self,
        nodes: &'a [Arc<str>],
    ) -> impl Iterator<Item = &'a Arc<str>> {
        let followed = self.state.feed_status.snapshot().node;
        let first = followed.and_then(|followed| nodes.iter().find(|node| **node == followed));
        let others = nodes
            .iter()
            .cycle()
            .skip(random::number_below(nodes.len()))
            .take(nodes.len());
        first
            .into_iter()
            .chain(others.filter(move |node| Some(*node) != first))
    }
}
