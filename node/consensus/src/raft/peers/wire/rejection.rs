//! Why one node rejects another in a handshake or a join. Decisions use only the code.

use curfew_model::tagged;
use serde::{Deserialize, Serialize};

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
