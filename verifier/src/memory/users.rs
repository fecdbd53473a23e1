//! Per-user cutoffs. A cutoff revokes the sessions of a user that were created before a log index.
//!
//! Three values represent all of a user's cutoffs: the highest cutoff, the session that it exempts,
//! and the floor. The highest cutoff covers every session below it except the exempt one. The floor
//! is the highest of the other cutoffs that don't exempt that session. If the exempt session was
//! created below the floor, it is revoked too.

use super::sessions::forget;
use super::shards::{Shards, Spread};
use super::{Full, Room, Until};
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
            self.0[..8].try_into().expect("8 of 12 bytes are 8"),
        ));
    }
}

#[derive(Default)]
pub(super) struct Users {
    shards: Shards<Part>,
    count: AtomicUsize,
}

#[derive(Default)]
struct Part {
    cutoffs: HashMap<UserHash, UserCutoff, Spread>,
    exceptions: HashMap<UserHash, Exception, Spread>,
}

/// The highest cutoff of a user.
#[derive(Clone, Copy)]
struct UserCutoff {
    rev_below: Index,
    until: Until,
}

/// The session that is exempt from the highest cutoff.
#[derive(Clone, Copy)]
struct Exception {
    session: [u8; 16],
    /// The session is still revoked if it was created below this log index.
    floor: Index,
}

/// A log index in two halves, so that a table row is not padded to a multiple of 8 bytes.
#[derive(Clone, Copy)]
struct Index([u32; 2]);

impl From<u64> for Index {
    fn from(index: u64) -> Self {
        Self([(index >> 32) as u32, index as u32])
    }
}

impl From<Index> for u64 {
    fn from(Index([high, low]): Index) -> Self {
        (Self::from(high) << 32) | Self::from(low)
    }
}

impl Users {
    pub(super) fn put(
        &self,
        user: &UserHash,
        rev_below: u64,
        except: Option<SessionId>,
        until: Until,
        room: &Room,
    ) -> Result<(), Full> {
        let mut part = self.shards.write(user.0[11]);
        if !part.cutoffs.contains_key(user) {
            room.take()?;
            self.count.fetch_add(1, Ordering::Release);
        }
        part.put(user, rev_below, except.map(|id| id.0), until);
        Ok(())
    }

    pub(super) fn covers(&self, user_id: &str, session: &SessionId, rev: u64) -> bool {
        if self.count.load(Ordering::Acquire) == 0 {
            return false;
        }
        let user = UserHash::for_user(user_id);
        self.shards.read(user.0[11]).covers(&user, &session.0, rev)
    }

    pub(super) fn sweep(&self, part: usize, over: Until) -> usize {
        let mut part = self.shards.write(part as u8);
        let Part {
            cutoffs,
            exceptions,
        } = &mut *part;
        let forgotten = forget(cutoffs, |cutoff| cutoff.until <= over);
        exceptions.retain(|user, _| cutoffs.contains_key(user));
        forget(exceptions, |_| false);
        self.count.fetch_sub(forgotten, Ordering::Release);
        forgotten
    }

    pub(super) fn clear(&self) -> usize {
        let forgotten = self
            .shards
            .each()
            .map(|mut part| std::mem::take(&mut *part).cutoffs.len())
            .sum();
        self.count.fetch_sub(forgotten, Ordering::Release);
        forgotten
    }
}

impl Part {
    fn put(&mut self, user: &UserHash, rev_below: u64, except: Option<[u8; 16]>, until: Until) {
        let known = self.cutoffs.get(user).copied();
        let (reach, excepted) = (
            known.map_or(0, |it| it.rev_below.into()),
            self.exceptions.get(user).copied(),
        );
        let until = until.max(known.map_or(0, |it| it.until));
        self.cutoffs.insert(
            *user,
            UserCutoff {
                rev_below: reach.max(rev_below).into(),
                until,
            },
        );
        let exception = if rev_below > reach {
            above(except, reach, excepted)
        } else {
            excepted.and_then(|it| it.below(rev_below, reach, except))
        };
        match exception {
            Some(exception) => drop(self.exceptions.insert(*user, exception)),
            None => drop(self.exceptions.remove(user)),
        }
    }

    fn covers(&self, user: &UserHash, session: &[u8; 16], rev: u64) -> bool {
        let below = self
            .cutoffs
            .get(user)
            .is_some_and(|cutoff| rev < cutoff.rev_below.into());
        below
            && self
                .exceptions
                .get(user)
                .is_none_or(|it| it.session != *session || rev < it.floor.into())
    }
}

/// Returns the exemption for a new highest cutoff, given the previous highest cutoff and its
/// exemption.
fn above(except: Option<[u8; 16]>, reach: u64, before: Option<Exception>) -> Option<Exception> {
    let session = except?;
    let floor = before
        .filter(|it| it.session == session)
        .map_or(reach, |it| it.floor.into());
    Some(Exception {
        session,
        floor: floor.into(),
    })
}

impl Exception {
    /// Applies a cutoff at or below `highest`. Returns `None` if the exemption no longer has any
    /// effect.
    fn below(self, rev_below: u64, reach: u64, except: Option<[u8; 16]>) -> Option<Self> {
        if except == Some(self.session) {
            return Some(self);
        }
        let floor = u64::from(self.floor).max(rev_below);
        (floor < reach).then_some(Self {
            floor: floor.into(),
            ..self
        })
    }
}
