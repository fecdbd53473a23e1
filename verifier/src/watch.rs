//! Watches notify a service when an accepted JWT is revoked, for example so that it can close a
//! WebSocket.
//!
//! A watch ends on a revocation of any scope, when the signing key is withdrawn, or when the
//! verifier could miss a revocation. It does not end on expiration, because the feed does not report
//! expirations and a session can outlive its JWTs.

use crate::SessionId;
use crate::Verified;
use crate::core::Core;
use crate::jwt::Claims;
use crate::memory::{Ending, Revocation, Scope};
use parking_lot::{Mutex, MutexGuard};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The maximum number of open watches. Additional watches end immediately with
/// [`Reason::TooManyWatches`].
pub const WATCHES_MAX: usize = 200_000;

/// Why a watch has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// The session was revoked, individually or with the rest of its application's sessions.
    Session,
    /// The user's sessions were revoked in bulk, including this one.
    User,
    /// The sessions of all users were revoked in bulk, including this one.
    All,
    /// The key that signed the JWT was withdrawn. The session is still active, so the client can
    /// reconnect with a new JWT.
    Key,
    /// The cluster was replaced or restored from a backup, which invalidates all watched sessions.
    AnotherCluster,
    /// The JWT had already expired when the watch started or when the verifier filled a gap in the
    /// feed, so its session's revocation may have been deleted. The client can reconnect with a new
    /// JWT.
    Gap,
    /// There were already [`WATCHES_MAX`] watches.
    TooManyWatches,
    /// The follower has stopped, so the verifier no longer receives revocations.
    Stopped,
    /// The verifier is stale, so it could miss a revocation. The session may still be active, and
    /// the client should retry.
    Stale,
}

impl From<Ending> for Reason {
    fn from(scope: Ending) -> Self {
        match scope {
            Ending::Session => Self::Session,
            Ending::User => Self::User,
            Ending::All => Self::All,
            Ending::Key => Self::Key,
        }
    }
}

/// How a watch ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ended {
    /// The reason.
    pub reason: Reason,
}

/// A watch on one accepted JWT. Drop it to end the watch.
#[must_use = "dropping a watch cancels it"]
pub struct Watch {
    receiver: oneshot::Receiver<Reason>,
    /// The result, saved so that later calls can return it again.
    ended: Option<Ended>,
    _handle: Option<WatchHandle>,
}

impl Watch {
    /// Waits until the watch ends. This method is cancel safe and can be called repeatedly. Once
    /// the watch has ended, it returns immediately.
    pub async fn ended(&mut self) -> Ended {
        if let Some(ended) = self.ended {
            return ended;
        }
        let reason = (&mut self.receiver).await.unwrap_or(Reason::Stopped);
        *self.ended.insert(Ended { reason })
    }

    /// Returns the result if the watch has ended, without waiting.
    pub fn has_ended(&mut self) -> Option<Ended> {
        if self.ended.is_none() {
            self.ended = match self.receiver.try_recv() {
                Ok(reason) => Some(Ended { reason }),
                Err(oneshot::error::TryRecvError::Closed) => Some(Ended {
                    reason: Reason::Stopped,
                }),
                Err(oneshot::error::TryRecvError::Empty) => None,
            };
        }
        self.ended
    }

    fn already_ended(reason: Reason) -> Self {
        Self {
            receiver: oneshot::channel().1,
            ended: Some(Ended { reason }),
            _handle: None,
        }
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("ended", &self.ended)
            .finish_non_exhaustive()
    }
}

/// The registry of a verifier's open watches.
#[derive(Default)]
pub(crate) struct Watches(Mutex<WatchList>);

#[derive(Default)]
struct WatchList {
    next_id: u64,
    /// Whether the follower has stopped.
    stopped: bool,
    entries: HashMap<u64, WatchEntry>,
    by_session: HashMap<SessionId, HashSet<u64>>,
    by_user: HashMap<Box<str>, HashSet<u64>>,
}

struct WatchEntry {
    verified: Verified,
    sender: oneshot::Sender<Reason>,
}

/// Unregisters a watch when dropped.
struct WatchHandle {
    watches: Arc<Watches>,
    id: u64,
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        self.watches.lock().remove(self.id);
    }
}

impl Watches {
    pub(crate) fn watch(self: &Arc<Self>, verified: &Verified, core: &Core) -> Watch {
        let watch = match self.register(verified) {
            Ok(watch) => watch,
            Err(reason) => return Watch::already_ended(reason),
        };
        // Look up revocations only after registering the watch, so that a concurrent revocation
        // cannot be missed.
        if verified.0.clear_count != core.memory().clear_count() {
            return Watch::already_ended(Reason::AnotherCluster);
        }
        match core.memory().knows(verified.claims()) {
            Some(scope) => Watch::already_ended(scope.into()),
            // Check expiration after the lookup, because a revocation that the lookup did not find
            // may have just been deleted.
            None if core.has_expired(verified.claims()) => Watch::already_ended(Reason::Gap),
            None => watch,
        }
    }

    fn register(self: &Arc<Self>, verified: &Verified) -> Result<Watch, Reason> {
        let claims = verified.claims();
        let mut inner = self.lock();
        if inner.stopped {
            return Err(Reason::Stopped);
        }
        if inner.entries.len() >= WATCHES_MAX {
            return Err(Reason::TooManyWatches);
        }
        let (sender, receiver) = oneshot::channel();
        let id = inner.next_id;
        inner.next_id += 1;
        inner
            .by_session
            .entry(claims.session_id)
            .or_default()
            .insert(id);
        let user_id = claims.user_id.as_str().into();
        inner.by_user.entry(user_id).or_default().insert(id);
        let verified = verified.clone();
        inner.entries.insert(id, WatchEntry { verified, sender });
        drop(inner);
        Ok(Watch {
            receiver,
            ended: None,
            _handle: Some(WatchHandle {
                watches: self.clone(),
                id,
            }),
        })
    }

    /// Ends the watches affected by `revocation`, which must already be stored.
    pub(crate) fn end_revoked(&self, revocation: &Revocation) {
        let mut inner = self.lock();
        match &revocation.scope {
            Scope::Session(id) => inner.end_matching(
                Reason::Session,
                |list| collect_ids(list.by_session.get(id)),
                |_| true,
            ),
            Scope::User {
                user_id,
                rev_below,
                except,
            } => inner.end_matching(
                Reason::User,
                |list| collect_ids(list.by_user.get(user_id.as_str())),
                |jwt| jwt.rev < *rev_below && Some(jwt.session_id) != *except,
            ),
            Scope::Application {
                application,
                rev_below,
            } => inner.end_matching(Reason::Session, WatchList::all_ids, |jwt| {
                jwt.rev < *rev_below && jwt.all.client_id() == application
            }),
            Scope::All { rev_below } => {
                inner.end_matching(Reason::All, WatchList::all_ids, |jwt| jwt.rev < *rev_below)
            }
            Scope::Key { kid } => inner.end_matching(Reason::Key, WatchList::all_ids, |jwt| {
                jwt.kid.as_str() == kid
            }),
        }
    }

    pub(crate) fn end_all(&self, reason: Reason) {
        self.lock()
            .end_matching(reason, WatchList::all_ids, |_| true);
    }

    /// Ends the watches whose JWTs have expired by `now_ms`. This is needed after a gap in the
    /// feed, because the revocation list only covers JWTs that may still be valid.
    pub(crate) fn end_expired(&self, now_ms: u64) {
        self.lock()
            .end_matching(Reason::Gap, WatchList::all_ids, |jwt| {
                jwt.expires_at.saturating_mul(1000) <= now_ms
            });
    }

    /// Returns the JWT of each open watch, by the watch's ID.
    pub(crate) fn snapshot(&self) -> HashMap<u64, Verified> {
        let list = self.lock();
        let entries = list.entries.iter();
        entries
            .map(|(id, entry)| (*id, entry.verified.clone()))
            .collect()
    }

    pub(crate) fn end_stale(&self, ids: Vec<u64>) {
        self.lock().end_matching(Reason::Stale, |_| ids, |_| true);
    }

    /// Ends all current and future watches.
    pub(crate) fn stop(&self) {
        self.lock().stopped = true;
        self.end_all(Reason::Stopped);
    }

    pub(crate) fn len(&self) -> usize {
        self.lock().entries.len()
    }

    fn lock(&self) -> MutexGuard<'_, WatchList> {
        self.0.lock()
    }
}

impl WatchList {
    fn all_ids(&self) -> Vec<u64> {
        self.entries.keys().copied().collect()
    }

    fn end_matching(
        &mut self,
        reason: Reason,
        candidates: impl FnOnce(&Self) -> Vec<u64>,
        should_end: impl Fn(&Claims) -> bool,
    ) {
        for id in candidates(self) {
            if (self.entries.get(&id)).is_some_and(|entry| should_end(entry.verified.claims()))
                && let Some(entry) = self.remove(id)
            {
                // An error means that the watch was dropped.
                let _ = entry.sender.send(reason);
            }
        }
    }

    fn remove(&mut self, id: u64) -> Option<WatchEntry> {
        let entry = self.entries.remove(&id)?;
        let claims = entry.verified.claims();
        remove_from_index(&mut self.by_session, claims.session_id, id);
        remove_from_index(&mut self.by_user, claims.user_id.as_str().into(), id);
        Some(entry)
    }
}

fn collect_ids(ids: Option<&HashSet<u64>>) -> Vec<u64> {
    ids.map_or_else(Vec::new, |ids| ids.iter().copied().collect())
}

fn remove_from_index<K: Hash + Eq>(index: &mut HashMap<K, HashSet<u64>>, key: K, id: u64) {
    if let Entry::Occupied(mut entry) = index.entry(key) {
        entry.get_mut().remove(&id);
        if entry.get().is_empty() {
            entry.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{ManualClock, Signer, claims, fresh_core, session, settings};

    struct WatchScenario {
        clock: Arc<ManualClock>,
        core: Core,
        signer: Signer,
        watches: Arc<Watches>,
    }

    impl WatchScenario {
        fn new() -> Self {
            let clock = ManualClock::new();
            let signer = Signer::new("ES256", "k1");
            Self {
                core: fresh_core(&clock, &signer, settings()),
                clock,
                signer,
                watches: Arc::default(),
            }
        }

        fn watch(&self, byte: u8, user: &str, rev: u64) -> Watch {
            let verified = self
                .core
                .verify(&self.signer.jwt(&claims(session(byte), user, rev)))
                .unwrap();
            self.watches.watch(&verified, &self.core)
        }

        fn revoke(&self, scope: Scope) {
            let revocation = Revocation {
                scope,
                reason: None,
                keep_ms: 320_000,
            };
            self.core
                .remember(std::slice::from_ref(&revocation), self.core.reading())
                .unwrap();
            self.watches.end_revoked(&revocation);
        }
    }

    fn end_reason(watch: &mut Watch) -> Option<Reason> {
        watch.has_ended().map(|ended| ended.reason)
    }

    #[test]
    fn revocation_ends_only_watches_in_its_scope() {
        let scenario = WatchScenario::new();
        let mut target = scenario.watch(1, "ada", 5);
        let mut exempt = scenario.watch(2, "ada", 5);
        let mut newer = scenario.watch(3, "ada", 9);
        let mut other_user = scenario.watch(4, "eve", 5);
        let mut duplicate = scenario.watch(1, "ada", 5);
        scenario.revoke(Scope::User {
            user_id: "ada".to_owned(),
            rev_below: 8,
            except: Some(session(2)),
        });
        assert_eq!(
            (end_reason(&mut target), end_reason(&mut duplicate)),
            (Some(Reason::User), Some(Reason::User))
        );
        assert_eq!(
            [&mut exempt, &mut newer, &mut other_user].map(end_reason),
            [None; 3]
        );
        scenario.revoke(Scope::Session(session(2)));
        scenario.revoke(Scope::All { rev_below: 6 });
        assert_eq!(
            [&mut exempt, &mut newer, &mut other_user].map(end_reason),
            [Some(Reason::Session), None, Some(Reason::All)]
        );
        scenario.revoke(Scope::Key {
            kid: "k1".to_owned(),
        });
        assert_eq!(
            (end_reason(&mut newer), end_reason(&mut target)),
            (Some(Reason::Key), Some(Reason::User)),
            "an ended watch keeps its reason"
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn application_cutoff_ends_only_its_own_older_watches() {
        let scenario = WatchScenario::new();
        let mut watch = scenario.watch(1, "ada", 5);
        for (name, rev_below, expected) in [
            ("shop", 6, None),
            ("web", 5, None),
            ("web", 6, Some(Reason::Session)),
        ] {
            scenario.revoke(Scope::Application {
                application: name.to_owned(),
                rev_below,
            });
            assert_eq!(end_reason(&mut watch), expected, "{name} {rev_below}");
        }
    }

    #[test]
    fn watch_on_revoked_jwt_ends_immediately() {
        let scenario = WatchScenario::new();
        let verified = scenario
            .core
            .verify(&scenario.signer.jwt(&claims(session(1), "ada", 5)))
            .unwrap();
        scenario.revoke(Scope::Session(session(1)));
        assert_eq!(
            end_reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            Some(Reason::Session)
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn watch_on_expired_jwt_ends_immediately() {
        let scenario = WatchScenario::new();
        let verified = scenario
            .core
            .verify(&scenario.signer.jwt(&claims(session(1), "ada", 5)))
            .unwrap();
        scenario.clock.advance_ms(304_999);
        assert_eq!(
            end_reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            None,
            "the JWT is still within the leeway"
        );
        scenario.clock.advance_ms(1);
        assert_eq!(
            end_reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            Some(Reason::Gap)
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn watch_on_jwt_from_previous_cluster_ends_immediately() {
        let scenario = WatchScenario::new();
        let verified = scenario
            .core
            .verify(&scenario.signer.jwt(&claims(session(1), "ada", 5)))
            .unwrap();
        scenario.core.clear();
        assert_eq!(
            end_reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            Some(Reason::AnotherCluster)
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn feed_gap_ends_watches_on_expired_jwts() {
        let scenario = WatchScenario::new();
        let mut watch = scenario.watch(1, "ada", 5);
        let expires_at_ms = (crate::fixtures::NOW_SECONDS + 300) * 1000;
        scenario.watches.end_expired(expires_at_ms - 1);
        assert_eq!(
            end_reason(&mut watch),
            None,
            "the list still covers an unexpired JWT"
        );
        scenario.watches.end_expired(expires_at_ms);
        assert_eq!(end_reason(&mut watch), Some(Reason::Gap));
    }

    /// One user may have nearly all watches. Ending them must not take quadratic time.
    #[test]
    fn revocation_ends_many_watches_for_one_user() {
        let scenario = WatchScenario::new();
        let verified = scenario
            .core
            .verify(&scenario.signer.jwt(&claims(session(1), "ada", 5)))
            .unwrap();
        let mut watches: Vec<Watch> = (0..WATCHES_MAX)
            .map(|_| scenario.watches.watch(&verified, &scenario.core))
            .collect();
        assert_eq!(
            end_reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            Some(Reason::TooManyWatches)
        );
        scenario.revoke(Scope::Session(session(1)));
        assert!(
            watches
                .iter_mut()
                .all(|watch| end_reason(watch) == Some(Reason::Session))
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn dropping_a_watch_unregisters_it() {
        let scenario = WatchScenario::new();
        let watches: Vec<Watch> = (0..100)
            .map(|byte| scenario.watch(byte, "ada", 5))
            .collect();
        assert_eq!(scenario.watches.len(), 100);
        drop(watches);
        let inner = scenario.watches.lock();
        assert!(
            inner.entries.is_empty() && inner.by_session.is_empty() && inner.by_user.is_empty()
        );
    }

    #[test]
    fn stopping_the_follower_ends_all_watches() {
        let scenario = WatchScenario::new();
        let mut existing = scenario.watch(1, "ada", 5);
        scenario.watches.stop();
        assert_eq!(
            [
                end_reason(&mut existing),
                end_reason(&mut scenario.watch(2, "ada", 5))
            ],
            [Some(Reason::Stopped); 2]
        );
    }
}
