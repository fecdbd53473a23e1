//! Converts a backup's state into the initial state of a new cluster.
//!
//! A single backup does not record what was revoked after it was taken, so by default every session
//! and signing key of the old cluster is revoked (G5). If the later revocations are known, the other
//! sessions stay active, and only the signing keys and the root API key are replaced.

use super::Entry;
use super::sessions::ending::OPERATOR;
use super::sessions::session::capped;
use crate::bounds::PROVIDER_LOGOUT_LIFE_MS;
use crate::index::live::UserHash;
use crate::providers::KeptLogout;
use crate::rows::{ClusterFacts, RootKey, SessionData};
use crate::{LoadError, State};
use curfew_model::codec::{self, DecodeError, LINEAGE_LEVEL};
use curfew_model::domain::{
    ApiKey, AuditRecord, Cause, ClusterId, Ending, Fingerprint, Keyring, LogIndex, RevocationScope,
    Revoked, SecretHash, Session, SessionId, SessionStatus, Timestamp,
};
use std::sync::Arc;

/// The log of the new cluster begins this far after the backup. The old cluster continued after the
/// backup. Its sessions must have lower start indexes than the sessions of the new cluster, so that
/// a wide revocation in the new cluster covers them too. The gap is enough for a year with 30,000
/// writes a second, and JSON numbers stay exact for thousands of restores.
pub const INDEX_GAP: LogIndex = 1_000_000_000_000;
/// The reason in the records of the sessions and in the feed.
const REASON: &str = "the cluster was restored from a backup";

/// The cluster that begins with the state of a backup.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// Its id.
    pub id: ClusterId,
    /// The current time. Cluster time resumes from here, unless the backup has a later timestamp.
    pub now: Timestamp,
    /// What happens to the sessions of the backup.
    pub sessions: OldSessions,
    /// The entry in the audit log.
    pub record: AuditRecord,
    /// Whether this is a drill. A drill records no ancestors, so it can never fence them.
    pub is_drill: bool,
}

/// What happens to the sessions and the signing keys of the old cluster.
#[derive(Clone, Debug)]
pub enum OldSessions {
    /// Every session ends. These are the new signing keys.
    End(Keyring),
    /// Active sessions stay. [`State::end_revoked`] and similar functions have ended the others.
    /// The signing keys and the root API key are replaced, because only the old cluster knows
    /// whether the old ones are still good.
    Keep(Keyring, SecretHash),
    /// Active sessions and the signing keys stay.
    Resurrect,
}

impl State {
    /// Makes this the first state of a new cluster. The policy and the API keys stay. Retired node
    /// ids and invitations are deleted, because they concern the nodes of the old cluster. Returns
    /// the index of the last entry; the log of the new cluster begins after it.
    ///
    /// # Errors
    /// When the state belongs to no cluster, or its indexes are used up.
    pub fn restore(&mut self, new: NewCluster) -> Result<LogIndex, LoadError> {
        let facts = self
            .cluster()
            .ok_or(LoadError::Contradiction("they name no cluster"))?;
        let facts = ClusterFacts {
            cluster_id: new.id,
            ancestors: if new.is_drill {
                Vec::new()
            } else {
                self.lineage().0
            },
            is_drill: new.is_drill,
            ..ClusterFacts::clone(facts)
        };
        let index = self
            .last_applied
            .checked_add(INDEX_GAP)
            .ok_or(LoadError::Contradiction("the log index is too high"))?;
        self.advance(index);
        let entry = Entry {
            index,
            at: self.pass(new.now),
        };
        self.tables.cluster.put(facts, &mut self.ledger);
        let retired: Vec<_> = self
            .tables
            .retired
            .values()
            .map(|node| node.node_id)
            .collect();
        for id in retired {
            self.tables.retired.remove(id, &mut self.ledger);
        }
        self.revoke_every_invitation();
        self.close_imports();
        self.clear_anchors();
        self.end_plain_lifetimes();
        self.forget_plain(entry.at, usize::MAX);
        self.pause_restored_webhooks(entry);
        let until = entry.at.plus_ms(self.revocation_retention_ms(entry.at));
        match new.sessions {
            OldSessions::End(keyring) => {
                self.end_everything(entry, REASON, until);
                self.begin_keys_again(entry, keyring, |key| key);
            }
            OldSessions::Keep(keyring, root_key) => {
                self.revoke_signed(entry, REASON, until, None);
                self.begin_keys_again(entry, keyring, |key| key);
                self.tables
                    .root_key
                    .put(RootKey { hash: root_key }, &mut self.ledger);
            }
            OldSessions::Resurrect => {}
        }
        self.append_audit(vec![new.record]);
        // The only member of the new cluster runs this release, so it can read the ancestors.
        self.raise_level(LINEAGE_LEVEL);
        // No subscriber may continue from a position of the old cluster.
        self.put_revocations_floor(index);
        self.ledger.digest = self.tables.compute_digest();
        // The caller stores the whole state, and no other part of the node uses the events.
        self.ledger.take();
        Ok(index)
    }
}

/// The reason in the records of the sessions that an export ends.
const REASON_OF_EXPORT: &str = "the session ended after the backup";
const REASON_OF_DOUBT: &str =
    "the cluster was restored, and the session may have ended since the backup";
const REASON_OF_LINK: &str =
    "the cluster was restored, and the provider may have ended this login since the backup";

/// These functions apply revocations that the state lacks. Call them before [`State::restore`].
impl State {
    /// Revokes the sessions that `other` has revoked or no longer contains. The two states share
    /// their history up to the index `fork`.
    pub fn end_revoked_in(&mut self, other: &Self, fork: LogIndex) {
        let at = self.last_at();
        let shared: Vec<_> = self.indexes.live.range(0, fork.saturating_add(1)).collect();
        for rev in shared {
            let is_revoked = other.session_by_rev(rev).is_none_or(|session| {
                let status = other.session_status(&session, at);
                matches!(status, SessionStatus::Ended(ending) if !matches!(ending.cause, Cause::Expired(_)))
            });
            if is_revoked {
                self.end_later(rev, at);
            }
        }
        let Some(early_ends) = other.early_ends_after(fork) else {
            // Some logouts that only changed a value or a TTL are no longer on record.
            return self.end_stored(fork.saturating_add(1), at);
        };
        for (id, expires_at) in early_ends {
            self.end_early(&id, expires_at, at);
        }
    }

    /// Keeps only the sessions and API keys that are still valid and unchanged in `later`, a later
    /// state of the same cluster. Each session gets the earlier of its two deadlines.
    pub fn retain_valid_in(&mut self, later: &Self) {
        let (fork, at) = (self.last_applied, later.last_at());
        self.end_revoked_in(later, fork);
        let revs: Vec<_> = self.indexes.live.range(0, LogIndex::MAX).collect();
        for rev in revs {
            let Some((old, new)) = self.session_by_rev(rev).zip(later.session_by_rev(rev)) else {
                continue;
            };
            if later.session_status(&new, at) != SessionStatus::Active
                || old.user_id != new.user_id
                || Fingerprint::of_session(&old) != Fingerprint::of_session(&new)
            {
                self.end_later(rev, at);
                continue;
            }
            let idle_timeout_ms = capped(old.idle_timeout_ms, new.idle_timeout_ms);
            if idle_timeout_ms != old.idle_timeout_ms {
                self.put_session(
                    &old,
                    Session {
                        idle_timeout_ms,
                        ..Session::clone(&old)
                    },
                );
            }
            self.end_early(&old.id, new.expires_at, at);
        }
        for logout in later.tables.logouts.range(fork.saturating_add(1)..) {
            self.keep_logout(KeptLogout::clone(logout));
        }
        self.retain_api_keys(|key| {
            later
                .api_key(key.id)
                .is_some_and(|new| new.hash == key.hash)
        });
    }

    /// Ends the sessions that a later revocation covers.
    pub fn end_revoked(&mut self, scope: &RevocationScope, at: Timestamp) {
        let revs: Vec<LogIndex> = match scope {
            RevocationScope::Session(it) => self
                .session(&it.session_id)
                .map(|session| session.rev)
                .into_iter()
                .collect(),
            RevocationScope::User(it) => {
                let sessions =
                    self.active_sessions_of(UserHash::for_user(Some(&it.user_id)), 0, Timestamp(0));
                sessions
                    .filter(|session| {
                        session.rev < it.rev_below && Some(session.id) != it.except_session_id
                    })
                    .map(|session| session.rev)
                    .collect()
            }
            RevocationScope::All(it) => self.indexes.live.range(0, it.rev_below).collect(),
            // The new cluster has new signing keys, so no older JWT is valid.
            RevocationScope::Key(_) | RevocationScope::Change(_) => Vec::new(),
        };
        revs.into_iter().for_each(|rev| self.end_later(rev, at));
    }

    /// Revokes the stored sessions below a start index, replaying a compromise recovery.
    pub fn end_stored(&mut self, rev_below: LogIndex, at: Timestamp) {
        let sessions = self.tables.sessions.range(..rev_below);
        let stored = sessions.filter(|session| session.own_key.is_some());
        let revs: Vec<LogIndex> = stored.map(|session| session.rev).collect();
        revs.into_iter().for_each(|rev| self.end_later(rev, at));
    }

    /// Ends the logins at providers whose sessions have no user. No export shows their logouts.
    pub fn end_linked_without_user(&mut self, at: Timestamp) {
        let linked = self
            .tables
            .links
            .range(..)
            .filter_map(|it| self.session_by_rev(it.rev));
        let revs: Vec<_> = linked
            .filter(|it| it.user_id.is_none())
            .map(|it| it.rev)
            .collect();
        revs.into_iter()
            .for_each(|rev| self.end_because(rev, at, REASON_OF_LINK));
    }

    /// Ends all sessions without a user, because it is not known which of them have ended.
    pub fn end_all_without_user(&mut self, at: Timestamp) {
        let revs: Vec<_> = self.indexes.visitors.revs().collect();
        revs.into_iter()
            .for_each(|rev| self.end_because(rev, at, REASON_OF_DOUBT));
    }

    /// Ends one session.
    pub fn end_session(&mut self, id: &SessionId, at: Timestamp) {
        if let Some(session) = self.session(id) {
            self.end_later(session.rev, at);
        }
    }

    /// Gives a session an end from [`State::early_ends_after`]. `until` is a time that the old
    /// cluster has reached.
    pub fn end_early(&mut self, id: &SessionId, expires_at: Timestamp, until: Timestamp) {
        if expires_at <= until {
            return self.end_session(id, until);
        }
        let is_longer = |it: &Arc<Session>| it.ended.is_none() && it.expires_at > expires_at;
        if let Some(old) = self.session(id).filter(is_longer) {
            let new = Session {
                expires_at,
                ..Session::clone(&old)
            };
            self.put_session(&old, new);
            if let Some(data) = self.data(old.rev) {
                let ttl_ms = Some(expires_at.ms_since(until));
                self.write_data(SessionData { ttl_ms, ..data });
            }
            self.ledger.take();
        }
    }

    /// Retains a provider logout from a revocation log file, so that an ID token issued
    /// before that logout cannot start a session in the new cluster either.
    ///
    /// # Errors
    /// If the bytes are not an encoded logout.
    pub fn keep_provider_logout(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        codec::decode(bytes).map(|logout| self.keep_logout(logout))
    }

    fn keep_logout(&mut self, kept: KeptLogout) {
        if self.tables.logouts.get(kept.index).is_none() {
            while let Some(oldest) = self.tables.logouts.first().cloned()
                && oldest.next.is_none()
                && kept.at.ms_since(oldest.at) > PROVIDER_LOGOUT_LIFE_MS
            {
                self.forget_logout(oldest.index);
            }
            self.indexes.providers.put_logout(&kept);
            self.tables.logouts.put(kept, &mut self.ledger);
            self.ledger.take();
        }
    }

    /// Ends a session if its token or its claims were replaced after the backup.
    pub fn end_changed(&mut self, id: &SessionId, fingerprint: Fingerprint, at: Timestamp) {
        if let Some(session) = self
            .session(id)
            .filter(|session| Fingerprint::of_session(session) != fingerprint)
        {
            self.end_later(session.rev, at);
        }
    }

    /// Caps the lifetime and idle timeout of every session, as an extension under these limits
    /// would.
    pub fn limit_lifetimes(&mut self, ttl_max_ms: u64, idle_timeout_max_ms: Option<u64>) {
        let last = self.last_at().plus_ms(ttl_max_ms);
        let revs: Vec<LogIndex> = self.indexes.live.range(0, LogIndex::MAX).collect();
        for rev in revs {
            let Some(old) = self.session_by_rev(rev) else {
                continue;
            };
            let (expires_at, idle_timeout_ms) = (
                old.expires_at.min(last),
                capped(old.idle_timeout_ms, idle_timeout_max_ms),
            );
            if (expires_at, idle_timeout_ms) != (old.expires_at, old.idle_timeout_ms) {
                self.put_session(
                    &old,
                    Session {
                        expires_at,
                        idle_timeout_ms,
                        ..Session::clone(&old)
                    },
                );
            }
        }
        self.ledger.take();
    }

    /// Revokes the API keys for which `exists` returns `false`. Returns how many.
    pub fn retain_api_keys(&mut self, exists: impl Fn(&ApiKey) -> bool) -> u64 {
        let gone: Vec<Arc<ApiKey>> = self
            .tables
            .api_keys
            .values()
            .filter(|key| !exists(key))
            .cloned()
            .collect();
        gone.iter().for_each(|key| self.remove_api_key(key));
        gone.len() as u64
    }

    /// How many sessions are active at this time. This visits every session.
    #[must_use]
    pub fn count_active_at(&self, now: Timestamp) -> u64 {
        self.active_at(now).count() as u64
    }

    /// Like [`State::count_active_at`], for the sessions without a user.
    #[must_use]
    pub fn count_visitors_at(&self, now: Timestamp) -> u64 {
        let visitors = self.active_at(now).filter(|it| it.user_id.is_none());
        visitors.count() as u64
    }

    fn active_at(&self, now: Timestamp) -> impl Iterator<Item = Arc<Session>> {
        let revs = self
            .indexes
            .live
            .range(0, LogIndex::MAX)
            .filter_map(|rev| self.session_by_rev(rev));
        revs.filter(move |session| self.session_status(session, now) == SessionStatus::Active)
    }

    /// `at` is the time that the export gives. If it is before the last entry, the time of the last
    /// entry counts.
    fn end_later(&mut self, rev: LogIndex, at: Timestamp) {
        self.end_because(rev, at, REASON_OF_EXPORT);
    }

    fn end_because(&mut self, rev: LogIndex, at: Timestamp, reason: &str) {
        let Some(session) = self
            .session_by_rev(rev)
            .filter(|session| session.ended.is_none())
        else {
            return;
        };
        let entry = Entry {
            index: self.last_applied,
            at: at.max(self.last_at()),
        };
        let revoked = Revoked {
            by: OPERATOR.to_owned(),
            reason: Some(reason.to_owned()),
        };
        let ending = self.ending_of(entry, &session).unwrap_or(Ending {
            at: entry.at,
            index: entry.index,
            cause: Cause::Revoked(revoked),
        });
        self.end(&session, ending);
        // The caller stores the whole state later.
        self.ledger.take();
    }
}
