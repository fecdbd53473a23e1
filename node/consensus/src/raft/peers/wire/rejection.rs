//! Why one node rejects another in a handshake or a join. Decisions use only the code.

use curfew_model::tagged;
use serde::{Deserialize, Serialize};

/// These strings must not change, because releases before 0.6.0 match on them instead of a code.
pub(crate) const REMOVED_TEXT: &str = "was removed from the cluster";
pub(crate) const REPLACED_TEXT: &str = "was replaced after an entry that no member could apply";
pub(crate) const NO_CLUSTER_TEXT: &str = "no cluster yet";
pub(crate) const SAME_ID_TEXT: &str = "both nodes have the id";
/// This names no node, because the copy has the ID of a healthy one.
pub(crate) const STOPPED_COPY_TEXT: &str = "the node at this address is a copy and has stopped serving: on that machine, move the data directory aside and join as a new node";

tagged! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub(crate) enum RejectionCode {
        /// The receiver only reports the message.
        1 => Other,
        /// The receiver's ID and store are retired.
        2 => Removed,
        /// The sender's cluster replaces the receiver's.
        3 => ClusterReplaced,
        4 => SenderIsStoppedCopy,
        5 => SenderHasNoCluster,
        /// Both nodes have the same ID, which is normal while one of them is empty.
        6 => SameId,
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub(crate) struct PeerRejection {
    pub(crate) code: RejectionCode,
    pub(crate) message: String,
}

impl RejectionCode {
    pub(crate) fn with(self, message: impl Into<String>) -> PeerRejection {
        PeerRejection {
            code: self,
            message: message.into(),
        }
    }
}

impl PeerRejection {
    /// Translates a rejection from a release that sends no codes.
    pub(crate) fn from_earlier_release(message: String) -> Self {
        let markers = [
            (REPLACED_TEXT, RejectionCode::ClusterReplaced),
            (REMOVED_TEXT, RejectionCode::Removed),
            (STOPPED_COPY_TEXT, RejectionCode::SenderIsStoppedCopy),
            (NO_CLUSTER_TEXT, RejectionCode::SenderHasNoCluster),
            (SAME_ID_TEXT, RejectionCode::SameId),
        ];
        let known = markers.into_iter().find(|(text, _)| message.contains(text));
        known
            .map_or(RejectionCode::Other, |(_, code)| code)
            .with(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_earlier_releases_are_translated() {
        for (message, code) in [
            (
                "node 3 was removed from the cluster; an id is never used again",
                RejectionCode::Removed,
            ),
            (
                "the cluster 7f was replaced by a restore or a recovery, or was replaced after an entry that no member could apply",
                RejectionCode::ClusterReplaced,
            ),
            (
                "node 1 belongs to no cluster yet, and the invitation is from cluster 7f",
                RejectionCode::SenderHasNoCluster,
            ),
            ("both nodes have the id 3", RejectionCode::SameId),
            ("node 2 lacks cluster secret 17", RejectionCode::Other),
        ] {
            assert_eq!(
                PeerRejection::from_earlier_release(message.to_owned()).code,
                code
            );
        }
    }
}
