//! Keeps one application from using up a limit that others depend on.
//!
//! An application may hold at most a fixed multiple of the capacity that is still free. The largest
//! consumer therefore reaches its share first, and some capacity remains however many applications
//! grow at once.

use super::Resource;
use crate::apply::Entry;
use crate::limits::TOMBSTONE_EVICTIONS_MAX;
use crate::{State, TOMBSTONE_RETENTION_MIN_MS};
use curfew_model::command::Rejection;
use curfew_model::domain::{CONSOLE_CLIENT_ID, StateLimit};

/// The multiple of the free capacity that an application may hold.
#[derive(Clone, Copy)]
pub(crate) enum Share {
    /// Stops a single large application at 90% of the limit.
    Normal = 9,
    /// Stops it at 99%, because the only reason to reject a logout is to keep room for others.
    Logout = 99,
}

impl State {
    /// Whether an application that holds `own` must leave the `free` capacity to others.
    pub(crate) fn exceeds_share(
        &self,
        application: &str,
        share: Share,
        own: u64,
        free: u64,
    ) -> bool {
        own > free.saturating_mul(share as u64)
            && self.shares_capacity()
            && self.has_other_applications(application)
    }

    /// Whether another application is registered or has sessions.
    fn has_other_applications(&self, application: &str) -> bool {
        let usage = self.indexes.usage.applications(Resource::Sessions);
        let with_sessions = usage.filter(|(_, sessions)| sessions.all() > 0);
        let registered = self.applications().map(|other| other.name.as_str());
        let mut names = registered.chain(with_sessions.map(|(name, _)| name));
        names.any(|name| name != application && name != CONSOLE_CLIENT_ID)
    }

    /// Rejects a write that would take the application past its share of a limit on sessions or
    /// their data. Old tombstones are deleted first if that helps.
    pub(crate) fn ensure_share(
        &mut self,
        entry: Entry,
        application: &str,
        resource: Resource,
        added: u64,
    ) -> Result<(), Rejection> {
        if added == 0 || !self.is_limited(resource) {
            return Ok(());
        }
        for _ in 0..TOMBSTONE_EVICTIONS_MAX {
            let total = self.total_use(resource);
            let own = self.indexes.usage.held_by(application, resource).retained();
            let free = self.limit(resource).checked_sub(total.retained() + added);
            if !self.exceeds_share(application, Share::Normal, own, free.unwrap_or(0)) {
                break;
            }
            let tombstone = self.tombstone_older_than(TOMBSTONE_RETENTION_MIN_MS, entry.at);
            match tombstone.filter(|_| total.ended > 0) {
                Some(rev) => self.remove_tombstone(rev),
                None if free.is_none() => return Err(Rejection::Overloaded(resource.into())),
                None => return Err(Rejection::ShareExceeded(resource.into())),
            }
        }
        Ok(())
    }

    /// Rejects a revocation if the cluster is at the limit or the application has used its share.
    pub(crate) fn check_revocation_share(
        &self,
        application: &str,
        share: Share,
    ) -> Result<(), Rejection> {
        self.check_revocation_capacity()?;
        if matches!(share, Share::Normal) && !self.has_memory_for_update_record() {
            return Err(Rejection::Overloaded(Resource::Memory.into()));
        }
        let usage = &self.indexes.usage;
        let own = usage.revocations_of(self.user_group(application));
        let used = usage.total(Resource::Revocations).live;
        let free = self.limit(Resource::Revocations).saturating_sub(used + 1);
        if self.exceeds_share(application, share, own, free) {
            return Err(Rejection::ShareExceeded(StateLimit::Revocations));
        }
        Ok(())
    }

    /// Whether the application may add an idempotency record if the limit is raised by `reserve`.
    pub(crate) fn has_idempotency_capacity(&self, application: &str, reserve: u64) -> bool {
        let resource = Resource::IdempotencyRecords;
        let own = self.indexes.usage.held_by(application, resource).live;
        let free = (self.limit(resource) + reserve).checked_sub(self.idempotent_write_count() + 1);
        free.is_some_and(|free| !self.exceeds_share(application, Share::Normal, own, free))
    }
}
