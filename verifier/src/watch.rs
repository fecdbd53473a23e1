//! Watches notify a service when an accepted JWT is revoked, for example so that it can close a
//! WebSocket.
//!
//! A watch ends on a revocation of any scope, or when the signing key is withdrawn. It does not end
//! on expiration, because the feed does not report expirations and a session can outlive its JWTs.

use crate::SessionId;
use crate::Verified;
use crate::core::Core;
use crate::memory::{Ending, Revocation, Scope};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// The maximum number of open watches. Additional watches end immediately with
/// [`Reason::TooManyWatches`].
pub const WATCHES_MAX: usize = 200_000;

/// Why a watch has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// The session was revoked.
    Session,
    /// A cutoff revoked the user's sessions, including this one.
    User,
    /// A cutoff revoked the sessions of all users, including this one.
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
}

impl From<Ending> for Reason {
    fn from(ending: Ending) -> Self {
        match ending {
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
    heard: oneshot::Receiver<Reason>,
    /// The result, saved so that later calls can return it again.
    ended: Option<Ended>,
    _place: Option<WatchHandle>,
}

impl Watch {
    /// Waits until the watch ends. This method is cancel safe and can be called repeatedly. Once
    /// the watch has ended, it returns immediately.
    pub async fn ended(&mut self) -> Ended {
        if let Some(ended) = self.ended {
            return ended;
        }
        let reason = (&mut self.heard).await.unwrap_or(Reason::Stopped);
        *self.ended.insert(Ended { reason })
    }

    /// Returns the result if the watch has ended, without waiting.
    pub fn has_ended(&mut self) -> Option<Ended> {
        if self.ended.is_none() {
            self.ended = match self.heard.try_recv() {
                Ok(reason) => Some(Ended { reason }),
                Err(oneshot::error::TryRecvError::Closed) => Some(Ended {
                    reason: Reason::Stopped,
                }),
                Err(oneshot::error::TryRecvError::Empty) => None,
            };
        }
        self.ended
    }

    fn over(reason: Reason) -> Self {
        Self {
            heard: oneshot::channel().1,
            ended: Some(Ended { reason }),
            _place: None,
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
    next: u64,
    /// Whether the follower has stopped.
    stopped: bool,
    watched: HashMap<u64, WatchEntry>,
    of_session: HashMap<SessionId, HashSet<u64>>,
    of_user: HashMap<Arc<str>, HashSet<u64>>,
}

struct WatchEntry {
    session_id: SessionId,
    user_id: Arc<str>,
    rev: u64,
    kid: String,
    /// Seconds since the epoch.
    expires_at: u64,
    tell: oneshot::Sender<Reason>,
}

/// Unregisters a watch when dropped.
struct WatchHandle {
    watches: Arc<Watches>,
    number: u64,
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        self.watches.lock().take(self.number);
    }
}

impl Watches {
    pub(crate) fn watch(self: &Arc<Self>, verified: &Verified, core: &Core) -> Watch {
        let watch = match self.enter(verified) {
            Ok(watch) => watch,
            Err(reason) => return Watch::over(reason),
        };
        // Look up revocations only after registering the watch, so that a concurrent revocation
        // cannot be missed.
        if verified.0.clears != core.memory().clears() {
            return Watch::over(Reason::AnotherCluster);
        }
        match core.memory().knows(verified.claims()) {
            Some(ending) => Watch::over(ending.into()),
            // Check expiration after the lookup, because a revocation that the lookup did not find
            // may have just been deleted.
            None if core.has_expired(verified.claims()) => Watch::over(Reason::Gap),
            None => watch,
        }
    }

    fn enter(self: &Arc<Self>, verified: &Verified) -> Result<Watch, Reason> {
        let claims = verified.claims();
        let mut inner = self.lock();
        if inner.stopped {
            return Err(Reason::Stopped);
        }
        if inner.watched.len() >= WATCHES_MAX {
            return Err(Reason::TooManyWatches);
        }
        let (tell, heard) = oneshot::channel();
        let number = inner.next;
        inner.next += 1;
        let user_id = inner
            .of_user
            .get_key_value(claims.user_id.as_str())
            .map_or_else(
                || claims.user_id.as_str().into(),
                |(known, _)| known.clone(),
            );
        inner
            .of_session
            .entry(claims.session_id)
            .or_default()
            .insert(number);
        inner
            .of_user
            .entry(user_id.clone())
            .or_default()
            .insert(number);
        let (session_id, rev, kid, expires_at) = (
            claims.session_id,
            claims.rev,
            claims.kid.to_string(),
            claims.expires_at,
        );
        inner.watched.insert(
            number,
            WatchEntry {
                session_id,
                user_id,
                rev,
                kid,
                expires_at,
                tell,
            },
        );
        drop(inner);
        Ok(Watch {
            heard,
            ended: None,
            _place: Some(WatchHandle {
                watches: self.clone(),
                number,
            }),
        })
    }

    /// Ends the watches affected by `revocation`, which must already be stored.
    pub(crate) fn revoked(&self, revocation: &Revocation) {
        let mut inner = self.lock();
        match &revocation.scope {
            Scope::Session(id) => inner.end(
                Reason::Session,
                |it| numbers(it.of_session.get(id)),
                |_| true,
            ),
            Scope::User {
                user_id,
                rev_below,
                except,
            } => inner.end(
                Reason::User,
                |it| numbers(it.of_user.get(user_id.as_str())),
                |it| it.rev < *rev_below && Some(it.session_id) != *except,
            ),
            Scope::All { rev_below } => {
                inner.end(Reason::All, WatchList::numbers, |it| it.rev < *rev_below)
            }
            Scope::Key { kid } => inner.end(Reason::Key, WatchList::numbers, |it| it.kid == *kid),
        }
    }

    pub(crate) fn end_all(&self, reason: Reason) {
        self.lock().end(reason, WatchList::numbers, |_| true);
    }

    /// Ends the watches whose JWTs have expired by `now_ms`. This is needed after a gap in the
    /// feed, because the revocation list only covers JWTs that may still be valid.
    pub(crate) fn gap(&self, now_ms: u64) {
        self.lock().end(Reason::Gap, WatchList::numbers, |it| {
            it.expires_at.saturating_mul(1000) <= now_ms
        });
    }

    /// Ends all current and future watches.
    pub(crate) fn stop(&self) {
        self.lock().stopped = true;
        self.end_all(Reason::Stopped);
    }

    pub(crate) fn len(&self) -> usize {
        self.lock().watched.len()
    }

    fn lock(&self) -> MutexGuard<'_, WatchList> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WatchList {
    fn numbers(&self) -> Vec<u64> {
        self.watched.keys().copied().collect()
    }

    fn end(
        &mut self,
        reason: Reason,
        which: impl FnOnce(&Self) -> Vec<u64>,
        ends: impl Fn(&WatchEntry) -> bool,
    ) {
        for number in which(self) {
            if self.watched.get(&number).is_some_and(&ends)
                && let Some(watched) = self.take(number)
            {
                // An error means that the watch was dropped.
                let _ = watched.tell.send(reason);
            }
        }
    }

    fn take(&mut self, number: u64) -> Option<WatchEntry> {
        let watched = self.watched.remove(&number)?;
        strike(&mut self.of_session, watched.session_id, number);
        strike(&mut self.of_user, watched.user_id.clone(), number);
        Some(watched)
    }
}

fn numbers(of: Option<&HashSet<u64>>) -> Vec<u64> {
    of.map_or_else(Vec::new, |of| of.iter().copied().collect())
}

fn strike<K: Hash + Eq>(index: &mut HashMap<K, HashSet<u64>>, key: K, number: u64) {
    if let Entry::Occupied(mut found) = index.entry(key) {
        found.get_mut().remove(&number);
        if found.get().is_empty() {
            found.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{SetClock, Signer, claims, fresh_core, session, settings};

    struct WatchScenario {
        clock: Arc<SetClock>,
        core: Core,
        signer: Signer,
        watches: Arc<Watches>,
    }

    impl WatchScenario {
        fn new() -> Self {
            let (clock, signer) = (SetClock::new(), Signer::new("ES256", "k1"));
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
            self.watches.revoked(&revocation);
        }
    }

    fn reason(watch: &mut Watch) -> Option<Reason> {
        watch.has_ended().map(|ended| ended.reason)
    }

    #[test]
    fn each_scope_ends_only_what_it_covers() {
        let scenario = WatchScenario::new();
        let (mut one, mut spared, mut later, mut other) = (
            scenario.watch(1, "ada", 5),
            scenario.watch(2, "ada", 5),
            scenario.watch(3, "ada", 9),
            scenario.watch(4, "eve", 5),
        );
        let mut twice = scenario.watch(1, "ada", 5);
        scenario.revoke(Scope::User {
            user_id: "ada".to_owned(),
            rev_below: 8,
            except: Some(session(2)),
        });
        assert_eq!(
            (reason(&mut one), reason(&mut twice)),
            (Some(Reason::User), Some(Reason::User))
        );
        assert_eq!([&mut spared, &mut later, &mut other].map(reason), [None; 3]);
        scenario.revoke(Scope::Session(session(2)));
        scenario.revoke(Scope::All { rev_below: 6 });
        assert_eq!(
            [&mut spared, &mut later, &mut other].map(reason),
            [Some(Reason::Session), None, Some(Reason::All)]
        );
        scenario.revoke(Scope::Key {
            kid: "k1".to_owned(),
        });
        assert_eq!(
            (reason(&mut later), reason(&mut one)),
            (Some(Reason::Key), Some(Reason::User)),
            "what has ended stays ended"
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn watch_after_a_revocation_ends_at_once() {
        let scenario = WatchScenario::new();
        let verified = scenario
            .core
            .verify(&scenario.signer.jwt(&claims(session(1), "ada", 5)))
            .unwrap();
        scenario.revoke(Scope::Session(session(1)));
        assert_eq!(
            reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            Some(Reason::Session)
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn expired_jwt_is_not_watched() {
        let scenario = WatchScenario::new();
        let verified = scenario
            .core
            .verify(&scenario.signer.jwt(&claims(session(1), "ada", 5)))
            .unwrap();
        scenario.clock.pass_ms(304_999);
        assert_eq!(
            reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            None,
            "it would be accepted now"
        );
        scenario.clock.pass_ms(1);
        assert_eq!(
            reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            Some(Reason::Gap)
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn jwt_of_a_former_cluster_is_not_watched() {
        let scenario = WatchScenario::new();
        let verified = scenario
            .core
            .verify(&scenario.signer.jwt(&claims(session(1), "ada", 5)))
            .unwrap();
        scenario.core.clear();
        assert_eq!(
            reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            Some(Reason::AnotherCluster)
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn gap_ends_watches_of_expired_jwts() {
        let scenario = WatchScenario::new();
        let mut watch = scenario.watch(1, "ada", 5);
        let ends_ms = (crate::fixtures::NOW_SECONDS + 300) * 1000;
        scenario.watches.gap(ends_ms - 1);
        assert_eq!(
            reason(&mut watch),
            None,
            "were it revoked, the list would tell"
        );
        scenario.watches.gap(ends_ms);
        assert_eq!(reason(&mut watch), Some(Reason::Gap));
    }

    /// One user may have nearly all watches. Ending them must not take quadratic time.
    #[test]
    fn many_watches_of_one_user_end_together() {
        let scenario = WatchScenario::new();
        let verified = scenario
            .core
            .verify(&scenario.signer.jwt(&claims(session(1), "ada", 5)))
            .unwrap();
        let mut watches: Vec<Watch> = (0..WATCHES_MAX)
            .map(|_| scenario.watches.watch(&verified, &scenario.core))
            .collect();
        assert_eq!(
            reason(&mut scenario.watches.watch(&verified, &scenario.core)),
            Some(Reason::TooManyWatches)
        );
        scenario.revoke(Scope::Session(session(1)));
        assert!(
            watches
                .iter_mut()
                .all(|watch| reason(watch) == Some(Reason::Session))
        );
        assert_eq!(scenario.watches.len(), 0);
    }

    #[test]
    fn dropped_watch_leaves_nothing_behind() {
        let scenario = WatchScenario::new();
        let watches: Vec<Watch> = (0..100)
            .map(|byte| scenario.watch(byte, "ada", 5))
            .collect();
        assert_eq!(scenario.watches.len(), 100);
        drop(watches);
        let inner = scenario.watches.lock();
        assert!(
            inner.watched.is_empty() && inner.of_session.is_empty() && inner.of_user.is_empty()
        );
    }

    #[test]
    fn end_of_the_follower_ends_all_watches() {
        let scenario = WatchScenario::new();
        let mut before = scenario.watch(1, "ada", 5);
        scenario.watches.stop();
        assert_eq!(
            [
                reason(&mut before),
                reason(&mut scenario.watch(2, "ada", 5))
            ],
            [Some(Reason::Stopped); 2]
        );
    }
}
