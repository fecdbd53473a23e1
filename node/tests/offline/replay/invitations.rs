//! The reference model of invitations: a single list that every query searches linearly.

use curfew_model::command::{CreateInvitation, Outcome, Rejection, SWEEP_ENTRY_MAX, UseInvitation};
use curfew_model::domain::{Invitation, InvitationId, LogIndex, Timestamp};
use curfew_state::EXPIRED_INVITATION_RETENTION_MS;

/// All invitations, in creation order.
#[derive(Default)]
pub(super) struct Invitations(pub(super) Vec<Invitation>);

impl Invitations {
    pub(super) fn create(
        &mut self,
        index: LogIndex,
        now: Timestamp,
        create: &CreateInvitation,
    ) -> Outcome {
        let CreateInvitation {
            id,
            hash,
            uses,
            ttl_ms,
            created_by,
        } = create.clone();
        if self.0.iter().any(|invitation| invitation.id == id) {
            return Outcome::Rejected(Rejection::AlreadyInUse);
        }
        let created_at = now;
        let expires_at = now.plus_ms(ttl_ms);
        self.0.push(Invitation {
            index,
            id,
            hash,
            uses,
            used_by: Vec::new(),
            created_at,
            expires_at,
            created_by,
        });
        Outcome::Done
    }

    pub(super) fn join(&mut self, now: Timestamp, join: &UseInvitation) -> Outcome {
        let Some(invitation) = self
            .0
            .iter_mut()
            .find(|invitation| invitation.id == join.id)
        else {
            return Outcome::Rejected(Rejection::UnknownInvitation);
        };
        if invitation.used_by.contains(&join.store_uuid) {
            return Outcome::Done;
        }
        if now >= invitation.expires_at || invitation.used_by.len() as u64 >= invitation.uses {
            return Outcome::Rejected(Rejection::InvitationClosed);
        }
        invitation.used_by.push(join.store_uuid);
        Outcome::Done
    }

    pub(super) fn revoke(&mut self, id: InvitationId) -> Outcome {
        let before = self.0.len();
        self.0.retain(|invitation| invitation.id != id);
        if self.0.len() < before {
            Outcome::Done
        } else {
            Outcome::Rejected(Rejection::UnknownInvitation)
        }
    }

    pub(super) fn prune(&mut self, now: Timestamp, max: u64) {
        let mut remaining = max.min(SWEEP_ENTRY_MAX);
        self.0.retain(|invitation| {
            let should_remove = remaining > 0
                && now.ms_since(invitation.expires_at) >= EXPIRED_INVITATION_RETENTION_MS;
            remaining -= u64::from(should_remove);
            !should_remove
        });
    }
}
