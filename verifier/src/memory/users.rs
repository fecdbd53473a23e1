//! Per-user cutoffs. A cutoff revokes the sessions of a user that were created before a log index.
//!
//! Three values represent all of a user's cutoffs: the highest cutoff, the session that it exempts,
//! and the floor. The highest cutoff covers every session below it except the exempt one. The floor
//! is the highest of the other cutoffs that don't exempt that session. If the exempt session was
//! created below the floor, it is revoked too.

use super::sessions::remove_expired;
use super::shards::{FastHashBuilder, Shards};
use super::{Capacity, Expiry, Full};
use crate::SessionId;
use aws_lc_rs::digest::{SHA256, digest};
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The first 96 bits of a user ID's SHA-256 hash. A second preimage takes 2^96 steps to find, and
/// could only cause a false rejection, never a false acceptance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct UserHash([u8; 12]);

impl UserHash {
    pub(super) fn for_user(user_id: &str) -> Self {
        let hash = digest(&SHA256, user_id.as_bytes());
        Self(
            hash.as_ref()[..12]
                .try_into()
                .expect("a SHA-256 has more than 12 bytes"),
        )
    }
}

impl Hash for UserHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from_le_bytes(
            self.0[..8].try_into().expect("slice has 8 bytes"),
        ));
    }
}

#[derive(Default)]
pub(super) struct UserTable {
    shards: Shards<Shard>,
    count: AtomicUsize,
}

#[derive(Default)]
struct Shard {
    cutoffs: HashMap<UserHash, UserCutoff, FastHashBuilder>,
    exemptions: HashMap<UserHash, Exemption, FastHashBuilder>,
}

/// The highest cutoff of a user.
#[derive(Clone, Copy)]
struct UserCutoff {
    rev_below: PackedIndex,
    until: Expiry,
}

/// The session that is exempt from the highest cutoff.
#[derive(Clone, Copy)]
struct Exemption {
    session: [u8; 16],
    /// The session is still revoked if it was created below this log index.
    floor: PackedIndex,
}

/// A log index in two halves, so that a table row is not padded to a multiple of 8 bytes.
#[derive(Clone, Copy)]
struct PackedIndex([u32; 2]);

impl From<u64> for PackedIndex {
    fn from(index: u64) -> Self {
        Self([(index >> 32) as u32, index as u32])
    }
}

impl From<PackedIndex> for u64 {
    fn from(PackedIndex([high, low]): PackedIndex) -> Self {
        (Self::from(high) << 32) | Self::from(low)
    }
}

impl UserTable {
    pub(super) fn insert(
        &self,
        user: &UserHash,
        rev_below: u64,
        except: Option<SessionId>,
        until: Expiry,
        capacity: &Capacity,
    ) -> Result<(), Full> {
        let mut shard = self.shards.write(user.0[11]);
        if !shard.cutoffs.contains_key(user) {
            capacity.reserve()?;
            self.count.fetch_add(1, Ordering::Release);
        }
        shard.insert(user, rev_below, except.map(|id| id.0), until);
        Ok(())
    }

    pub(super) fn covers(&self, user_id: &str, session: &SessionId, rev: u64) -> bool {
        if self.count.load(Ordering::Acquire) == 0 {
            return false;
        }
        let user = UserHash::for_user(user_id);
        self.shards.read(user.0[11]).covers(&user, &session.0, rev)
    }

    pub(super) fn sweep(&self, shard_index: usize, expired_until: Expiry) -> usize {
        let mut shard = self.shards.write(shard_index as u8);
        let Shard {
            cutoffs,
            exemptions,
        } = &mut *shard;
        let removed = remove_expired(cutoffs, |cutoff| cutoff.until <= expired_until);
        exemptions.retain(|user, _| cutoffs.contains_key(user));
        remove_expired(exemptions, |_| false);
        self.count.fetch_sub(removed, Ordering::Release);
        removed
    }

    pub(super) fn clear(&self) -> usize {
        let removed = self
            .shards
            .write_each()
            .map(|mut shard| std::mem::take(&mut *shard).cutoffs.len())
            .sum();
        self.count.fetch_sub(removed, Ordering::Release);
        removed
    }
}

impl Shard {
    fn insert(&mut self, user: &UserHash, rev_below: u64, except: Option<[u8; 16]>, until: Expiry) {
        let existing = self.cutoffs.get(user).copied();
        let highest = existing.map_or(0, |cutoff| cutoff.rev_below.into());
        let old_exemption = self.exemptions.get(user).copied();
        let until = until.max(existing.map_or(0, |cutoff| cutoff.until));
        self.cutoffs.insert(
            *user,
            UserCutoff {
                rev_below: highest.max(rev_below).into(),
                until,
            },
        );
        let exemption = if rev_below > highest {
            exemption_for_new_highest(except, highest, old_exemption)
        } else {
            old_exemption
                .and_then(|exemption| exemption.apply_lower_cutoff(rev_below, highest, except))
        };
        match exemption {
            Some(exemption) => drop(self.exemptions.insert(*user, exemption)),
            None => drop(self.exemptions.remove(user)),
        }
    }

    fn covers(&self, user: &UserHash, session: &[u8; 16], rev: u64) -> bool {
        let is_below_cutoff = self
            .cutoffs
            .get(user)
            .is_some_and(|cutoff| rev < cutoff.rev_below.into());
        is_below_cutoff
            && self.exemptions.get(user).is_none_or(|exemption| {
                exemption.session != *session || rev < exemption.floor.into()
            })
    }
}

/// Returns the exemption for a new highest cutoff, given the previous highest cutoff and its
/// exemption.
fn exemption_for_new_highest(
    except: Option<[u8; 16]>,
    old_highest: u64,
    old_exemption: Option<Exemption>,
) -> Option<Exemption> {
    let session = except?;
    let floor = old_exemption
        .filter(|exemption| exemption.session == session)
        .map_or(old_highest, |exemption| exemption.floor.into());
    Some(Exemption {
        session,
        floor: floor.into(),
    })
}

impl Exemption {
    /// Applies a cutoff at or below `highest`. Returns `None` if the exemption no longer has any
    /// effect.
    fn apply_lower_cutoff(
        self,
        rev_below: u64,
        highest: u64,
        except: Option<[u8; 16]>,
    ) -> Option<Self> {
        if except == Some(self.session) {
            return Some(self);
        }
        let floor = u64::from(self.floor).max(rev_below);
        (floor < highest).then_some(Self {
            floor: floor.into(),
            ..self
        })
    }
}
