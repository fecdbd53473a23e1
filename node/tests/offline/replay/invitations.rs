//! The reference model of invitations: a single list that every query searches linearly.

use curfew_model::command::{CreateInvitation, Outcome, Refusal, SWEEP_ENTRY_MAX, UseInvitation};
use curfew_model::domain::{Invitation, InvitationId, LogIndex, Timestamp};
use curfew_state::EXPIRED_INVITATION_LIFE_MS;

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
            life_ms,
            by,
        } = create.clone();
        if self.0.iter().any(|it| it.id == id) {
            return Outcome::Refused(Refusal::Taken(()));
        }
        let (created_at, expires_at) = (now, now.plus_ms(life_ms));
        self.0.push(Invitation {
            index,
            id,
            hash,
            uses,
            used_by: Vec::new(),
            created_at,
            expires_at,
            created_by: by,
        });
        Outcome::Done(())
    }

    pub(super) fn join(&mut self, now: Timestamp, join: &UseInvitation) -> Outcome {
        let Some(known) = self.0.iter_mut().find(|it| it.id == join.id) else {
            return Outcome::Refused(Refusal::UnknownInvitation(()));
        };
        if known.used_by.contains(&join.store_uuid) {
            return Outcome::Done(());
        }
        if now >= known.expires_at || known.used_by.len() as u64 >= known.uses {
            return Outcome::Refused(Refusal::InvitationClosed(()));
        }
        known.used_by.push(join.store_uuid);
        Outcome::Done(())
    }

    pub(super) fn revoke(&mut self, id: InvitationId) -> Outcome {
        let before = self.0.len();
        self.0.retain(|it| it.id != id);
        if self.0.len() < before {
            Outcome::Done(())
        } else {
            Outcome::Refused(Refusal::UnknownInvitation(()))
        }
    }

    pub(super) fn trim(&mut self, now: Timestamp, max: u64) {
        let mut left = max.min(SWEEP_ENTRY_MAX);
        self.0.retain(|it| {
            let goes = left > 0 && now.ms_since(it.expires_at) >= EXPIRED_INVITATION_LIFE_MS;
            left -= u64::from(goes);
            !goes
        });
    }
}
