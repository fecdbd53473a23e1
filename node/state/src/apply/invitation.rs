//! Invitations: creation, use by a new node, and revocation.

use super::Entry;
use super::deduplication::CommandResult;
use crate::rows::StoredOutcome;
use crate::{INVITATION_TTL_MAX_MS, INVITATION_USES_MAX, INVITATIONS_MAX, State};
use curfew_model::command::{CreateInvitation, Rejection, UseInvitation};
use curfew_model::domain::{Invitation, InvitationId, StateLimit, Timestamp};
use std::sync::Arc;

impl State {
    pub(super) fn create_invitation(
        &mut self,
        entry: Entry,
        command: CreateInvitation,
    ) -> Result<CommandResult, Rejection> {
        let CreateInvitation {
            id,
            hash,
            uses,
            ttl_ms,
            created_by,
        } = command;
        if self.invitation(id).is_some() {
            return Err(Rejection::AlreadyInUse);
        }
        if ttl_ms > INVITATION_TTL_MAX_MS {
            return Err(Rejection::AboveCap(INVITATION_TTL_MAX_MS));
        }
        if uses > INVITATION_USES_MAX {
            return Err(Rejection::AboveCap(INVITATION_USES_MAX));
        }
        if self.tables.invitations.len() >= INVITATIONS_MAX {
            return Err(Rejection::Overloaded(StateLimit::Invitations));
        }
        let index = entry.index;
        let created_at = entry.at;
        let expires_at = entry.at.plus_ms(ttl_ms);
        self.tables.invitations.put(
            Invitation {
                index,
                id,
                hash,
                uses,
                used_by: Vec::new(),
                created_at,
                expires_at,
                created_by,
            },
            &mut self.ledger,
        );
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn use_invitation(
        &mut self,
        entry: Entry,
        command: UseInvitation,
    ) -> Result<CommandResult, Rejection> {
        let mut invitation = Invitation::clone(&*self.require_invitation(command.id)?);
        if invitation
            .rejection_reason(command.store_uuid, entry.at)
            .is_some()
        {
            return Err(Rejection::InvitationClosed);
        }
        if !invitation.used_by.contains(&command.store_uuid) {
            invitation.used_by.push(command.store_uuid);
            self.tables.invitations.put(invitation, &mut self.ledger);
        }
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn revoke_invitation(
        &mut self,
        id: InvitationId,
    ) -> Result<CommandResult, Rejection> {
        let index = self.require_invitation(id)?.index;
        self.tables.invitations.remove(index, &mut self.ledger);
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Deletes up to `max` expired invitations whose retention has passed. Returns the number
    /// deleted.
    pub(super) fn prune_invitations(&mut self, now: Timestamp, max: usize) -> u64 {
        let mut pruned = 0;
        while pruned < max as u64
            && let Some(index) = self.prunable_invitation(now)
        {
            self.tables.invitations.remove(index, &mut self.ledger);
            pruned += 1;
        }
        pruned
    }

    /// Revokes all invitations. After a clock recovery, those created while the clock was ahead
    /// could otherwise stay valid for years.
    pub(super) fn revoke_all_invitations(&mut self) {
        let indexes: Vec<_> = self
            .tables
            .invitations
            .values()
            .map(|invitation| invitation.index)
            .collect();
        for index in indexes {
            self.tables.invitations.remove(index, &mut self.ledger);
        }
    }

    fn require_invitation(&self, id: InvitationId) -> Result<Arc<Invitation>, Rejection> {
        self.invitation(id)
            .cloned()
            .ok_or(Rejection::UnknownInvitation)
    }
}
