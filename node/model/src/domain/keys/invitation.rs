//! Invitations, which allow a new node to join the cluster.

use crate::domain::basic::ids::public_id;
use crate::domain::{LogIndex, SecretHash, StoreUuid, Timestamp};
use serde::{Deserialize, Serialize};

/// The prefix of every invitation's id.
const INVITATION_ID_PREFIX: &str = "inv_";

/// The public name of an invitation: 96 random bits, independent of its secret.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InvitationId(pub [u8; 12]);

public_id!(
    InvitationId,
    INVITATION_ID_PREFIX,
    "an invitation ID must be inv_ followed by 16 base64url characters"
);

/// An invitation in the replicated state. The state holds only the hash of its secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Invitation {
    /// The log index of the entry that created this invitation. The state stores the invitation
    /// under this index.
    pub index: LogIndex,
    /// Its public name.
    pub id: InvitationId,
    /// The hash of the secret that a new node must show.
    pub hash: SecretHash,
    /// How many nodes may join with it.
    pub uses: u64,
    /// The data directories of the nodes that have joined with it. Each of them may repeat its
    /// request.
    pub used_by: Vec<StoreUuid>,
    /// When it was created.
    pub created_at: Timestamp,
    /// From when no new node may join with it.
    pub expires_at: Timestamp,
    /// The name of the API key that created it.
    pub created_by: String,
}

impl Invitation {
    /// Why the node with this data directory may not join at `now`; `None` if it may.
    #[must_use]
    pub fn refusal(&self, store_uuid: StoreUuid, now: Timestamp) -> Option<InvitationRefusal> {
        if self.used_by.contains(&store_uuid) {
            None
        } else if now >= self.expires_at {
            Some(InvitationRefusal::Expired)
        } else if self.used_by.len() as u64 >= self.uses {
            Some(InvitationRefusal::Used)
        } else {
            None
        }
    }
}

/// Why a node may not join with an invitation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvitationRefusal {
    /// The invitation has expired.
    #[error("the invitation has expired: create a new one with `curfew cluster invite`")]
    Expired,
    /// The allowed number of nodes has joined with it.
    #[error("the invitation has been used: create a new one with `curfew cluster invite`")]
    Used,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invitation_id_has_one_spelling() {
        let id = InvitationId([7; 12]);
        assert_eq!(id.to_string().parse(), Ok(id));
        for wrong in [
            "",
            "inv_",
            "key_BwcHBwcHBwcHBwcH",
            "inv_BwcHBwcHBwcHBwc",
            "inv_BwcHBwcHBwcHBwcHA",
        ] {
            assert!(wrong.parse::<InvitationId>().is_err(), "{wrong:?}");
        }
    }
}
