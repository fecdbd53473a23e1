//! State shared by the follower's tasks.

use super::chance;
use super::http::Http;
use crate::common::Common;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

#[derive(Clone)]
pub(super) struct Shared {
    pub(super) common: Arc<Common>,
    pub(super) http: Http,
    /// Notified when the key set must be fetched.
    pub(super) keys_wanted: Arc<Notify>,
    /// Set once the verifier is fresh and has keys.
    pub(super) ready: Arc<watch::Sender<bool>>,
}

impl Shared {
    /// Checks freshness and wakes callers that are waiting for readiness.
    pub(super) fn look(&self) {
        if self.common.note_freshness()
            && !*self.ready.borrow()
            && !self.common.core.keys().is_empty()
        {
            self.ready.send_replace(true);
        }
    }

    pub(super) fn look_for_keys(&self) {
        if self.common.core.keys_wanted() {
            self.keys_wanted.notify_one();
            // Check more often until the keys have arrived, because callers may wait for them.
            self.common.call_follower();
        }
    }

    /// Returns the followed node first, then the others starting at a random offset.
    pub(super) fn order<'a>(&self, nodes: &'a [Arc<str>]) -> impl Iterator<Item = &'a Arc<str>> {
        let followed = self.common.board.shown().node;
        let first = followed.and_then(|followed| nodes.iter().find(|node| **node == followed));
        let others = nodes
            .iter()
            .cycle()
            .skip(chance::below(nodes.len()))
            .take(nodes.len());
        first
            .into_iter()
            .chain(others.filter(move |node| Some(*node) != first))
    }
}
