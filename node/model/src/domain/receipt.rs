//! The receipt of a confirmed revocation: what it revoked, and when each node began rejecting it.

use super::{
    Cause, ClusterId, Ending, LogIndex, NodeId, Position, Revoked, Session, SessionId, Timestamp,
};
use crate::tagged;
use serde::{Deserialize, Serialize};

/// The receipt of a revocation with `confirm=everywhere`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// The cluster that made the revocation. A cluster that is restored from a backup has another
    /// id, and the receipt keeps its position.
    pub cluster: ClusterId,
    /// The index of the revocation's last entry.
    pub index: LogIndex,
    /// The index of its first entry. Only a revocation that lists its sessions has several.
    pub first_index: LogIndex,
    /// When the revocation was made, by cluster time.
    pub at: Timestamp,
    /// The node that waited for the confirmation.
    pub node_id: NodeId,
    /// Whether the call came on the `admin` listener. Each listener has its own share of receipts.
    pub is_of_admin: bool,
    /// Who revoked, and why.
    pub revoked: Revoked,
    /// How many sessions ended.
    pub sessions: u64,
    /// What the caller selected.
    pub scope: ReceiptScope,
    /// The user of all those sessions, if the scope has only one.
    pub user_id: Option<String>,
    /// The application of all those sessions, if the scope has only one.
    pub application: Option<String>,
    /// For one session: its device.
    pub device: Option<ReceiptDevice>,
    /// The time from the request to the confirmation, milliseconds.
    pub elapsed_ms: u64,
    /// The member `confirmed` of the response, as JSON.
    pub confirmed: String,
    /// The member `nodes` of the response, as JSON.
    pub nodes: String,
}

tagged! {
    /// What the caller of a revocation selected.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ReceiptScope {
        /// One session.
        1 => Session(()) since 20,
        /// Sessions of one user.
        2 => User(()) since 20,
        /// The sessions of all users.
        3 => All(()) since 20,
        /// The sessions of one application.
        4 => Application(()) since 20,
    }
}

/// A copy of what the session said about its device. A receipt outlives the session's record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReceiptDevice {
    /// The id of the session.
    pub session_id: SessionId,
    /// The name of the machine.
    pub name: Option<String>,
    /// The browser or app.
    pub browser: Option<String>,
    /// The operating system.
    pub system: Option<String>,
    /// The address of the client.
    pub ip_address: Option<String>,
    /// Where the client was.
    pub place: Option<String>,
}

impl Receipt {
    /// The position of the revocation. It names the receipt.
    #[must_use]
    pub fn position(&self) -> Position {
        Position {
            cluster: self.cluster,
            index: self.index,
        }
    }

    /// Whether this revocation has caused the ending of a session.
    pub fn has_ended(&self, session: &Session, ending: &Ending) -> bool {
        let Cause::Revoked(revoked) = &ending.cause else {
            return false;
        };
        // Other revocations may lie between the entries of this one.
        let is_selected = || {
            *revoked == self.revoked
                && (self.user_id.is_none() || self.user_id == session.user_id)
                && self
                    .application
                    .as_ref()
                    .is_none_or(|it| *it == session.client_id)
        };
        ending.index == self.index
            || ((self.first_index..self.index).contains(&ending.index) && is_selected())
    }
}
