//! Counts each application's use of the shared resources. The counts are derived from the rows, so
//! all nodes agree on them.

use super::Resource;
use super::memory::{IDEMPOTENCY_RECORD_BYTES, PACKED_ROW_OVERHEAD_BYTES, SESSION_OVERHEAD_BYTES};
use crate::collections::eviction_order::{AnonymousSessions, EvictionRank};
use curfew_model::domain::{LogIndex, RevocationEntry, Session, UserGroup};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// An amount of one resource, divided by how it can be freed.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Amount {
    /// Never freed to make room for a write.
    pub(crate) live: u64,
    /// Used by unmodified and by modified anonymous sessions, which a write can evict.
    anonymous: [u64; 2],
    /// Used by tombstones, which a write can delete once they are old enough.
    pub(crate) ended: u64,
}

impl Amount {
    pub(crate) fn all(self) -> u64 {
        self.retained() + self.evictable()
    }

    pub(crate) fn evictable(self) -> u64 {
        self.anonymous.iter().sum()
    }

    pub(crate) fn retained(self) -> u64 {
        self.live + self.ended
    }

    fn part_for(&mut self, session: &Session) -> &mut u64 {
        if session.ended.is_some() {
            &mut self.ended
        } else if let Some(rank) = eviction_rank(session) {
            &mut self.anonymous[usize::from(rank.is_modified)]
        } else {
            &mut self.live
        }
    }
}

type Amounts = [Amount; Resource::ALL.len()];

#[derive(Clone, Default, PartialEq)]
struct ApplicationUsage {
    amounts: Amounts,
    evictable: AnonymousSessions,
    login_locks: u64,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Usage {
    total: Amounts,
    by_application: BTreeMap<String, ApplicationUsage>,
    /// A revocation records only the user groups of its sessions, not their applications.
    revocations_by_group: BTreeMap<LogIndex, u64>,
}

impl Usage {
    pub(crate) fn total(&self, resource: Resource) -> Amount {
        self.total[resource as usize]
    }

    pub(crate) fn held_by(&self, application: &str, resource: Resource) -> Amount {
        let usage = self.by_application.get(application);
        usage.map_or_else(Amount::default, |usage| usage.amounts[resource as usize])
    }

    pub(crate) fn applications(&self, resource: Resource) -> impl Iterator<Item = (&str, Amount)> {
        let applications = self.by_application.iter();
        applications.map(move |(name, usage)| (name.as_str(), usage.amounts[resource as usize]))
    }

    pub(crate) fn revocations_of(&self, group: UserGroup) -> u64 {
        self.revocations_by_group
            .get(&group.0)
            .copied()
            .unwrap_or(0)
    }

    /// Lists the sessions that can be evicted: all unmodified ones, and then the modified ones. Each
    /// class starts with the application whose sessions in that class use the most of `resource`.
    pub(crate) fn eviction_order(&self, resource: Resource) -> impl Iterator<Item = LogIndex> {
        [false, true].into_iter().flat_map(move |is_modified| {
            self.largest_first(resource, move |amount| {
                amount.anonymous[usize::from(is_modified)]
            })
            .flat_map(move |sessions| sessions.revs_in_class(is_modified))
        })
    }

    /// The order without `State::has_eviction_classes`: one application at a time.
    pub(crate) fn eviction_order_legacy(
        &self,
        resource: Resource,
    ) -> impl Iterator<Item = LogIndex> {
        self.largest_first(resource, Amount::evictable)
            .flat_map(AnonymousSessions::revs)
    }

    fn largest_first<F: Fn(Amount) -> u64>(
        &self,
        resource: Resource,
        size: F,
    ) -> impl Iterator<Item = &AnonymousSessions> + use<'_, F> {
        let mut applications: Vec<_> = self.by_application.values().collect();
        applications.sort_by_key(|usage| Reverse(size(usage.amounts[resource as usize])));
        applications.into_iter().map(|usage| &usage.evictable)
    }

    /// Counts a session whose row has this many bytes.
    pub(crate) fn add_session(&mut self, session: &Session, bytes: usize) {
        self.count_session(session, bytes, u64::strict_add, AnonymousSessions::insert);
    }

    pub(crate) fn remove_session(&mut self, session: &Session, bytes: usize) {
        self.count_session(session, bytes, u64::strict_sub, AnonymousSessions::remove);
    }

    fn count_session(
        &mut self,
        session: &Session,
        bytes: usize,
        count: fn(u64, u64) -> u64,
        index: fn(&mut AnonymousSessions, EvictionRank),
    ) {
        self.update(&session.client_id, |amounts| {
            for (resource, size) in [
                (Resource::Sessions, 1),
                (Resource::SessionBytes, bytes as u64),
                (Resource::Memory, bytes as u64 + SESSION_OVERHEAD_BYTES),
            ] {
                let part = amounts[resource as usize].part_for(session);
                *part = count(*part, size);
            }
        });
        if let Some(usage) = self.by_application.get_mut(&session.client_id) {
            usage.login_locks = count(usage.login_locks, is_login_lock(session).into());
            if let Some(rank) = eviction_rank(session) {
                index(&mut usage.evictable, rank);
            }
        }
    }

    pub(crate) fn login_locks(&self, application: &str) -> u64 {
        self.by_application
            .get(application)
            .map_or(0, |usage| usage.login_locks)
    }

    pub(crate) fn resize_data(&mut self, session: &Session, old_bytes: usize, new_bytes: usize) {
        if old_bytes != new_bytes {
            self.update(&session.client_id, |amounts| {
                let part = amounts[Resource::DataBytes as usize].part_for(session);
                *part = part.strict_sub(old_bytes as u64) + new_bytes as u64;
                let part = amounts[Resource::Memory as usize].part_for(session);
                *part = part.strict_sub(data_memory(old_bytes)) + data_memory(new_bytes);
            });
        }
    }

    /// Moves a session's data to the part that the changed session belongs to.
    pub(crate) fn move_data(&mut self, old: &Session, new: &Session, bytes: usize) {
        self.resize_data(old, bytes, 0);
        self.resize_data(new, 0, bytes);
    }

    /// Charges memory that no write can free to an application.
    pub(crate) fn count_memory(&mut self, application: &str, change: i64) {
        self.update(application, |amounts| {
            let part = &mut amounts[Resource::Memory as usize].live;
            *part = part.strict_add_signed(change);
        });
    }

    pub(crate) fn count_idempotency_records(&mut self, application: &str, change: i64) {
        self.update(application, |amounts| {
            let part = &mut amounts[Resource::IdempotencyRecords as usize].live;
            *part = part.strict_add_signed(change);
        });
        self.count_memory(application, change * IDEMPOTENCY_RECORD_BYTES as i64);
    }

    /// Adds the entry's records if `sign` is 1, and removes them if it is -1.
    pub(crate) fn count_revocations(&mut self, entry: &RevocationEntry, sign: i64) {
        let total = &mut self.total[Resource::Revocations as usize].live;
        *total = total.strict_add_signed(sign * entry.record_count() as i64);
        for session in entry
            .revocations
            .iter()
            .flat_map(|revocation| &revocation.sessions)
        {
            match self.revocations_of(session.users).strict_add_signed(sign) {
                0 => self.revocations_by_group.remove(&session.users.0),
                count => self.revocations_by_group.insert(session.users.0, count),
            };
        }
    }

    /// Counts revocations that have no rows, so that a test can reach the limit quickly.
    #[cfg(test)]
    pub(crate) fn simulate_revocations(&mut self, group: UserGroup, count: usize) {
        self.total[Resource::Revocations as usize].live += count as u64;
        *self.revocations_by_group.entry(group.0).or_default() += count as u64;
    }

    /// Applies the same change to the application's amounts and to the total.
    fn update(&mut self, application: &str, change: impl Fn(&mut Amounts)) {
        change(&mut self.total);
        let usage = match self.by_application.get_mut(application) {
            Some(usage) => usage,
            None => self
                .by_application
                .entry(application.to_owned())
                .or_default(),
        };
        change(&mut usage.amounts);
        if usage.amounts == Amounts::default() {
            self.by_application.remove(application);
        }
    }
}

/// Returns the memory of a data row of this size, where 0 means that there is no row.
pub(crate) fn data_memory(row_bytes: usize) -> u64 {
    match row_bytes {
        0 => 0,
        bytes => bytes as u64 + PACKED_ROW_OVERHEAD_BYTES,
    }
}

fn is_login_lock(session: &Session) -> bool {
    session
        .stored_key
        .is_some_and(|key| key.metadata.is_login_lock)
}

fn eviction_rank(session: &Session) -> Option<EvictionRank> {
    EvictionRank::for_session(session).filter(|_| !is_login_lock(session))
}
