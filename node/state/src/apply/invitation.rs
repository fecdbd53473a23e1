//! Invitations: creation, use by a new node, and revocation.

use super::Entry;
use super::remember::CommandResult;
use crate::rows::StoredOutcome;
use crate::{INVITATION_LIFE_MAX_MS, INVITATION_USES_MAX, INVITATIONS_MAX, State};
use curfew_model::command::{CreateInvitation, Refusal, UseInvitation};
use curfew_model::domain::{Invitation, InvitationId, StateLimit, Timestamp};
use std::sync::Arc;

impl State {
    pub(super) fn create_invitation(
        &mut self,
        entry: Entry,
        command: CreateInvitation,
    ) -> Result<CommandResult, Refusal> {
        let CreateInvitation {
            id,
            hash,
            uses,
            life_ms,
            by,
        } = command;
        if self.invitation(id).is_some() {
            return Err(Refusal::Taken(()));
        }
        if life_ms > INVITATION_LIFE_MAX_MS {
            return Err(Refusal::AboveCap(INVITATION_LIFE_MAX_MS));
        }
        if uses > INVITATION_USES_MAX {
            return Err(Refusal::AboveCap(INVITATION_USES_MAX));
        }
        if self.tables.invitations.len() >= INVITATIONS_MAX {
            return Err(Refusal::Overloaded(StateLimit::Invitations));
        }
        let (index, created_at, expires_at) = (entry.index, entry.at, entry.at.plus_ms(life_ms));
        self.tables.invitations.put(
            Invitation {
                index,
                id,
                hash,
                uses,
                used_by: Vec::new(),
                created_at,
                expires_at,
                created_by: by,
            },
            &mut self.ledger,
        );
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn use_invitation(
        &mut self,
        entry: Entry,
        command: UseInvitation,
    ) -> Result<CommandResult, Refusal> {
        let mut invitation = Invitation::clone(&*self.known_invitation(command.id)?);
        if invitation.refusal(command.store_uuid, entry.at).is_some() {
            return Err(Refusal::InvitationClosed(()));
        }
        if !invitation.used_by.contains(&command.store_uuid) {
            invitation.used_by.push(command.store_uuid);
            self.tables.invitations.put(invitation, &mut self.ledger);
        }
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn revoke_invitation(&mut self, id: InvitationId) -> Result<CommandResult, Refusal> {
        let index = self.known_invitation(id)?.index;
        self.tables.invitations.remove(index, &mut self.ledger);
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    /// Deletes up to `max` expired invitations whose retention has passed. Returns the number
    /// deleted.
    pub(super) fn forget_invitations(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut forgotten = 0;
        while forgotten < max as u64
            && let Some(index) = self.old_invitation(now)
        {
            self.tables.invitations.remove(index, &mut self.ledger);
            forgotten += 1;
        }
        forgotten
    }

    /// A clock recovery needs this because invitations created while the clock was ahead could stay
    /// open for years.
    pub(super) fn revoke_every_invitation(&mut self) {
        let every: Vec<_> = self
            .tables
            .invitations
            .values()
            .map(|invitation| invitation.index)
            .collect();
        for index in every {
            self.tables.invitations.remove(index, &mut self.ledger);
        }
    }

    fn known_invitation(&self, id: InvitationId) -> Result<Arc<Invitation>, Refusal> {
        self.invitation(id)
            .cloned()
            .ok_or(Refusal::UnknownInvitation(()))
    }
}
