//! Receipts for confirmed revocations. A receipt records which sessions were revoked and when each
//! node began rejecting them.

use super::{
    ClusterId, EndCause, LogIndex, NodeId, Position, RevocationDetails, Session, SessionEnd,
    SessionId, Timestamp,
};
use crate::codec::Since;
use crate::tagged;
use serde::{Deserialize, Serialize};

/// The receipt of a revocation with `confirm=everywhere`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// The cluster that performed the revocation. It is stored so that the receipt's position
    /// survives a restore, which changes the cluster ID.
    pub cluster: ClusterId,
    /// The index of the revocation's last entry.
    pub index: LogIndex,
    /// The index of the revocation's first entry.
    pub first_index: LogIndex,
    /// The cluster time of the revocation.
    pub at: Timestamp,
    /// The node that waited for the confirmation.
    pub node_id: NodeId,
    /// Whether the request arrived on the `admin` listener. Each listener has its own receipt
    /// quota.
    pub is_admin: bool,
    pub details: RevocationDetails,
    /// The number of revoked sessions.
    pub sessions: u64,
    pub scope: ReceiptScope,
    /// Set if the revocation is limited to one user.
    pub user_id: Option<String>,
    /// Set if the revocation is limited to one application.
    pub application: Option<String>,
    /// The session's device, if a single session was revoked.
    pub device: Option<ReceiptDevice>,
    /// The time from the request to the confirmation.
    pub elapsed_ms: u64,
    /// The response's `confirmed` field, as JSON.
    pub confirmed: String,
    /// The response's `nodes` field, as JSON.
    pub nodes: String,
    /// Set if the revocation is limited to one tag.
    #[serde(with = "Since::<27>")]
    pub tag: Option<String>,
    /// Set if the revocation is limited to one identity provider.
    #[serde(with = "Since::<27>")]
    pub provider: Option<String>,
}

tagged! {
    /// The set of sessions that a revocation targeted.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ReceiptScope {
        1 => Session since 20,
        2 => User since 20,
        3 => All since 20,
        4 => Application since 20,
        5 => Tag since 27,
        6 => Provider since 27,
    }
}

/// A session's device information. It is copied because the receipt outlives the session record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReceiptDevice {
    pub session_id: SessionId,
    /// The name of the machine.
    pub name: Option<String>,
    /// The browser or app.
    pub browser: Option<String>,
    /// The operating system.
    pub system: Option<String>,
    pub ip_address: Option<String>,
    /// The client's geographic location.
    pub location: Option<String>,
}

impl Receipt {
    /// Returns the revocation's log position, which identifies the receipt.
    pub fn position(&self) -> Position {
        Position {
            cluster: self.cluster,
            index: self.index,
        }
    }

    /// Returns whether this revocation is the one that ended the session.
    pub fn covers(&self, session: &Session, end: &SessionEnd) -> bool {
        let EndCause::Revoked(details) = &end.cause else {
            return false;
        };
        // Entries of other revocations may be interleaved with this one's.
        let is_selected = || {
            *details == self.details
                && (self.user_id.is_none() || self.user_id == session.user_id)
                && self
                    .tag
                    .as_ref()
                    .is_none_or(|tag| session.tags.contains(tag))
                && self
                    .application
                    .as_ref()
                    .is_none_or(|application| *application == session.client_id)
        };
        end.index == self.index
            || ((self.first_index..self.index).contains(&end.index) && is_selected())
    }
}
