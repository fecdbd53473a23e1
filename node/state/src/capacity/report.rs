//! The table of used and maximum values behind the metrics, the findings, and the console.

use super::Resource;
use super::share::Share;
use super::usage::Amount;
use crate::State;
use curfew_model::domain::{CONSOLE_CLIENT_ID, Timestamp};
use std::cmp::Reverse;

/// How much of one limit is in use. Anything that a login can evict counts as free.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Capacity {
    pub resource: Resource,
    pub used: u64,
    pub max: u64,
    pub largest_consumer: Option<Consumer>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Consumer {
    pub application: String,
    pub used: u64,
    /// Whether the rest of the limit is, or is about to be, reserved for other applications.
    pub has_reached_share: bool,
}

/// Operators are warned when this much of a limit is in use.
pub const CAPACITY_WARNING_PERCENT: u64 = 80;

impl Capacity {
    pub fn percent(&self) -> u64 {
        self.used.saturating_mul(100) / self.max.max(1)
    }
}

impl State {
    /// Returns the use of each limit. Memory is omitted until the leader has recorded it.
    pub fn capacity(&self, now: Timestamp) -> Vec<Capacity> {
        let protected = self.count_protected_tombstones(now);
        Resource::ALL
            .into_iter()
            .filter(|resource| *resource != Resource::Memory || self.is_limited(*resource))
            .map(|resource| self.measure(resource, protected))
            .collect()
    }

    /// Returns the use of memory, or `None` if it is too low to matter even with everything that a
    /// login can evict. That is usually so, and much cheaper to find out.
    pub fn memory_capacity_if_low(&self, now: Timestamp) -> Option<Capacity> {
        self.is_memory_above(CAPACITY_WARNING_PERCENT / 2)
            .then(|| self.measure(Resource::Memory, self.count_protected_tombstones(now)))
    }

    fn measure(&self, resource: Resource, protected_tombstones: u64) -> Capacity {
        let usage = &self.indexes.usage;
        let tombstones = u128::from(usage.total(Resource::Sessions).ended.max(1));
        // Only the total number of protected tombstones is known, so assume that they are typical.
        let used_by = |amount: Amount| {
            amount.live
                + (u128::from(amount.ended) * u128::from(protected_tombstones) / tombstones) as u64
        };
        let used = used_by(self.total_use(resource));
        let max = self.limit(resource);
        let largest = if resource == Resource::Revocations {
            find_largest(self.applications().map(|application| {
                (
                    application.name.as_str(),
                    usage.revocations_of(application.users),
                )
            }))
        } else {
            find_largest(
                usage
                    .applications(resource)
                    .map(|(name, amount)| (name, used_by(amount))),
            )
        };
        // Writes have different sizes, so an application stops slightly short of its share.
        let free = max.saturating_sub(used + max.div_ceil(100));
        let largest_consumer = largest.map(|(name, own)| Consumer {
            application: name.to_owned(),
            used: own,
            has_reached_share: self.exceeds_share(name, Share::Normal, own, free),
        });
        Capacity {
            resource,
            used,
            max,
            largest_consumer,
        }
    }
}

fn find_largest<'a>(consumers: impl Iterator<Item = (&'a str, u64)>) -> Option<(&'a str, u64)> {
    consumers
        .filter(|(name, used)| *used > 0 && !["", CONSOLE_CLIENT_ID].contains(name))
        .min_by_key(|(_, used)| Reverse(*used))
}
