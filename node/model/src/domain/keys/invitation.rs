//! Invitations, which allow a new node to join the cluster.

use crate::domain::basic::ids::public_id;
use crate::domain::{LogIndex, SecretHash, StoreUuid, Timestamp};
use serde::{Deserialize, Serialize};

const INVITATION_ID_PREFIX: &str = "inv_";

/// The public identifier of an invitation: 96 random bits, unrelated to its secret.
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
    pub id: InvitationId,
    /// The hash of the secret that a new node must present.
    pub hash: SecretHash,
    /// The maximum number of nodes that can use the invitation.
    pub uses: u64,
    /// The data directories of the nodes that have used the invitation. These nodes may retry their
    /// join request.
    pub used_by: Vec<StoreUuid>,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
    /// The name of the API key that created the invitation.
    pub created_by: String,
}

impl Invitation {
    /// Returns the reason that the node with this data directory cannot join at `now`, if any.
    pub fn rejection_reason(
        &self,
        store_uuid: StoreUuid,
        now: Timestamp,
    ) -> Option<InvitationRejection> {
        if self.used_by.contains(&store_uuid) {
            None
        } else if now >= self.expires_at {
            Some(InvitationRejection::Expired)
        } else if self.used_by.len() as u64 >= self.uses {
            Some(InvitationRejection::Used)
        } else {
            None
        }
    }
}

/// The reason that an invitation cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvitationRejection {
    #[error("the invitation has expired: create a new one with `curfew cluster invite`")]
    Expired,
    #[error("the invitation has been used: create a new one with `curfew cluster invite`")]
    Used,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_well_formed_invitation_ids() {
        let id = InvitationId([7; 12]);
        assert_eq!(id.to_string().parse(), Ok(id));
        for invalid in [
            "",
            "inv_",
            "key_BwcHBwcHBwcHBwcH",
            "inv_BwcHBwcHBwcHBwc",
            "inv_BwcHBwcHBwcHBwcHA",
        ] {
            assert!(invalid.parse::<InvitationId>().is_err(), "{invalid:?}");
        }
    }
}
