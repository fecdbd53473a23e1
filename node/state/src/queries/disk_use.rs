//! Decides which commands a leader rejects while its disk is full.
//!
//! The remaining space is reserved for revocations, deletions, and the small administrative and
//! maintenance commands that keep the cluster running. [`Command::rules`] classifies each command,
//! and this module decides the cases that depend on the state.
//!
//! A follower handles its full disk in `consensus/src/raft/peers/replication/append_receiver.rs`,
//! and a leader hands over in `consensus/src/raft/cluster/leadership/mod.rs`.

use crate::State;
use curfew_model::command::{
    Command, HashUpdate, NonSessionChange, NonSessionWrite, Refresh, RenewStoredSession,
    StoreSession, StoredWrite,
};
use curfew_model::command_rules::{DiskRule, DiskUse};
use curfew_model::domain::{RefreshAction, Timestamp, non_session_slot};

/// Clients round TTLs to seconds, so a smaller difference does not count as shortening a TTL.
const TTL_ROUNDING_MS: u64 = 1_000;

impl State {
    /// Returns how `command` would use disk space if it were applied at `now`.
    pub fn disk_use(&self, command: &Command, now: Timestamp) -> DiskUse {
        match command.rules().disk {
            DiskRule::Fixed(disk_use) => disk_use,
            DiskRule::Save(store) => self.session_disk_use(store, now),
            DiskRule::Renewal(renew) => self.renewal_disk_use(renew, now),
            DiskRule::NonSession(write) => self.non_session_disk_use(write, now),
            DiskRule::Transaction(writes) => self.transaction_disk_use(writes, now),
            DiskRule::Refresh(refresh) => DiskUse::minimal_if(self.is_token_reused(refresh, now)),
        }
    }

    pub fn write_disk_use(&self, write: &StoredWrite, now: Timestamp) -> DiskUse {
        match write {
            StoredWrite::Store(store) => self.session_disk_use(store, now),
            StoredWrite::NonSession(write) => self.non_session_disk_use(write, now),
            StoredWrite::Renew(renew) => self.renewal_disk_use(renew, now),
            StoredWrite::End(_) => DiskUse::Minimal,
        }
    }

    fn transaction_disk_use(&self, writes: &[StoredWrite], now: Timestamp) -> DiskUse {
        let disk_use = |write| self.write_disk_use(write, now);
        let possible_logouts = writes
            .iter()
            .filter(|write| matches!(write, StoredWrite::End(_) | StoredWrite::Store(_)));
        match writes.iter().map(disk_use).max() {
            // A renewal must not block a logout in the same transaction.
            Some(highest) if highest < DiskUse::Growth => {
                possible_logouts.map(disk_use).min().unwrap_or(highest)
            }
            highest => highest.unwrap_or(DiskUse::Minimal),
        }
    }

    /// A renewal that shortens the TTL counts as a deletion.
    fn renewal_disk_use(&self, renew: &RenewStoredSession, now: Timestamp) -> DiskUse {
        DiskUse::minimal_if(self.session_by_rev(renew.rev).is_some_and(|session| {
            let lifetime = |ttl_ms| self.renewed_lifetime(&session, ttl_ms);
            let old = lifetime(self.session_data(session.rev).and_then(|data| data.ttl_ms));
            let new_ms = lifetime(renew.ttl_ms)
                .requested_ms
                .saturating_add(TTL_ROUNDING_MS);
            // `expires_at` includes a margin beyond the requested TTL. The first test excludes that
            // margin, so that resending the same deadline doesn't count as shortening. The second
            // test accepts any TTL below half of the time that actually remains.
            new_ms < old.remaining_ms(session.expires_at, now)
                || new_ms < session.expires_at.ms_since(now) / 2
        }))
    }

    fn is_token_reused(&self, refresh: &Refresh, now: Timestamp) -> bool {
        self.active_session_by_token(&refresh.token.secret, now)
            .and_then(|session| session.rotation)
            .is_some_and(|rotation| rotation.action(&refresh.token, now) == RefreshAction::Revoke)
    }

    fn session_disk_use(&self, store: &StoreSession, now: Timestamp) -> DiskUse {
        let Some(session) = self.active_session_by_token(&store.token, now) else {
            return DiskUse::Growth;
        };
        // A logout can make the value longer, for example by adding a flash message.
        let is_logout =
            session.user_id.is_some() && store.user_id.is_none() && !store.metadata.is_unreadable;
        let old = self.session_data(session.rev);
        if is_logout {
            DiskUse::minimal_if(self.late_save(Some(&session), store, now).is_none())
        } else if old.is_none_or(|old| store.data.0.len() >= old.data.0.len()) {
            DiskUse::Growth
        } else if store.user_id.is_none() || store.metadata.is_unreadable {
            DiskUse::PossibleLogout
        } else {
            DiskUse::Rewrite
        }
    }

    fn non_session_disk_use(&self, write: &NonSessionWrite, now: Timestamp) -> DiskUse {
        match &write.change {
            NonSessionChange::Set(set) => {
                match self
                    .non_session_value(&non_session_slot(&write.application, &write.token), now)
                {
                    Some(old) if set.value.0.len() < old.content.value.0.len() => DiskUse::Rewrite,
                    _ => DiskUse::Growth,
                }
            }
            NonSessionChange::UpdateHash(HashUpdate::Delete(_)) => DiskUse::Rewrite,
            NonSessionChange::Add(_)
            | NonSessionChange::AddFloat(_)
            | NonSessionChange::Import(_)
            | NonSessionChange::UpdateHash(_) => DiskUse::Growth,
            NonSessionChange::Expire(ttl_ms) => {
                let old = self
                    .non_session_value(&non_session_slot(&write.application, &write.token), now);
                DiskUse::minimal_if(old.zip(*ttl_ms).is_some_and(|(old, ttl_ms)| {
                    let new_expiry = now.plus_ms(ttl_ms).plus_ms(TTL_ROUNDING_MS);
                    old.content
                        .expires_at
                        .is_none_or(|expiry| new_expiry < expiry)
                }))
            }
            NonSessionChange::Delete | NonSessionChange::DeleteImported => DiskUse::Minimal,
        }
    }
}
