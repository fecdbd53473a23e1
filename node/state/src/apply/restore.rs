//! Converts a backup's state into the initial state of a new cluster.
//!
//! A single backup does not record what was revoked after it was taken, so by default every session
//! and signing key of the old cluster is revoked, and every API key is suspended (G5). If later
//! revocations are known, the other sessions and API keys stay valid. In both cases, the signing keys
//! and the root API key are replaced.

use super::Entry;
use super::sessions::session::cap_idle_timeout;
use super::sessions::termination::OPERATOR;
use crate::index::live_sessions::UserHash;
use crate::limits::PROVIDER_LOGOUT_RETENTION_MS;
use crate::providers::LogoutRecord;
use crate::rows::{ClusterMetadata, Cutoff, OperationRecord, SessionData, UsedSecret};
use crate::table::Record as _;
use crate::{LoadError, State};
use curfew_model::codec::{self, DecodeError, NEWEST_LEVEL};
use curfew_model::command::{ResetRoot, SecretEnd};
use curfew_model::domain::{
    ApiKey, AuditRecord, ClusterId, EndCause, Fingerprint, Keyring, LogIndex, RevocationDetails,
    RevocationScope, SecretHash, Session, SessionEnd, SessionId, SessionStatus, Timestamp,
};
use std::sync::Arc;

/// The gap between a backup's last log index and the new cluster's first. A bulk revocation covers
/// the sessions created at lower indexes. The gap ensures that this includes sessions that the old
/// cluster created after the backup. It allows for a year at 30,000 writes per second. Indexes
/// still fit exactly in a JSON number after thousands of restores.
pub const INDEX_GAP: LogIndex = 1_000_000_000_000;
const REASON_RESTORED: &str = "the cluster was restored from a backup";

/// Parameters for the cluster that a restore creates.
#[derive(Clone, Debug)]
pub struct NewCluster {
    pub id: ClusterId,
    /// The current time. Cluster time resumes from here, unless the backup has a later timestamp.
    pub now: Timestamp,
    pub sessions: SessionRestoreMode,
    /// The audit record for the restore.
    pub record: AuditRecord,
    /// Whether this is a test restore. The resulting cluster is not recorded as a successor, so it
    /// never causes the original to stop serving.
    pub is_drill: bool,
}

/// How a restore treats the old cluster's sessions and signing keys.
#[derive(Clone, Debug)]
pub enum SessionRestoreMode {
    /// Revokes every session, suspends every API key, and replaces the signing keys and the root API
    /// key.
    RevokeAll(Keyring, SecretHash),
    /// Keeps the sessions still active after replaying later revocations. Replaces the signing keys
    /// and root API key, because only the old cluster knows whether they are still valid.
    Keep(Keyring, SecretHash),
    /// Keeps the active sessions and the signing keys.
    Resurrect,
}

impl State {
    /// Turns this into the initial state of a new cluster, and returns the index after which its
    /// log begins. Keeps the policy and API keys, deletes the old cluster's retired node IDs and
    /// invitations, and raises the format level to the newest.
    pub fn restore(&mut self, new: NewCluster) -> Result<LogIndex, LoadError> {
        let cluster = self
            .cluster()
            .ok_or(LoadError::Inconsistent("they name no cluster"))?;
        let cluster = ClusterMetadata {
            cluster_id: new.id,
            ancestors: if new.is_drill {
                Vec::new()
            } else {
                self.lineage().0
            },
            is_drill: new.is_drill,
            timelines: Vec::new(),
            ..ClusterMetadata::clone(cluster)
        };
        let index = self
            .last_applied
            .checked_add(INDEX_GAP)
            .ok_or(LoadError::Inconsistent("the log index is too high"))?;
        self.advance(index);
        self.recent_times.clear();
        let entry = Entry {
            index,
            at: self.advance_time(new.now),
        };
        self.tables.cluster.put(cluster, &mut self.ledger);
        // The new cluster's only member runs this release.
        self.raise_format_level(NEWEST_LEVEL);
        let retired: Vec<_> = self
            .tables
            .retired_nodes
            .values()
            .map(|node| node.node_id)
            .collect();
        for id in retired {
            self.tables.retired_nodes.remove(id, &mut self.ledger);
        }
        self.revoke_all_invitations();
        self.close_imports();
        self.clear_refresh_anchors();
        self.expire_values_with_ttl();
        self.prune_non_session_values(entry.at, usize::MAX);
        self.pause_restored_webhooks(entry);
        let until = entry.at.plus_ms(self.revocation_retention_ms(entry.at));
        match new.sessions {
            SessionRestoreMode::RevokeAll(keyring, root_key) => {
                self.revoke_all_sessions(entry, REASON_RESTORED, until);
                self.suspend_api_keys();
                self.replace_signing_keys(entry, keyring, |key| key);
                self.reset_root(&ResetRoot { root_key });
            }
            SessionRestoreMode::Keep(keyring, root_key) => {
                self.revoke_all_jwts(entry, REASON_RESTORED, until, None);
                self.replace_signing_keys(entry, keyring, |key| key);
                self.reset_root(&ResetRoot { root_key });
            }
            SessionRestoreMode::Resurrect => {}
        }
        self.append_audit(vec![new.record]);
        // Subscribers must not resume from a position in the old cluster.
        self.put_revocations_floor(index);
        self.ledger.digest = self.tables.compute_digest();
        // Discard the changes: the caller persists the entire state, and nothing consumes the
        // events.
        self.ledger.take();
        Ok(index)
    }

    /// Sets [`ClusterMetadata::discarded_until`]. Call this before [`State::restore`].
    pub fn discard_related_history(&mut self, until: Timestamp) {
        if let Some(cluster) = self.cluster() {
            let cluster = ClusterMetadata {
                discarded_until: cluster.discarded_until.max(Some(until)),
                ..ClusterMetadata::clone(cluster)
            };
            self.tables.cluster.put(cluster, &mut self.ledger);
        }
    }
}

const REASON_ENDED_AFTER_BACKUP: &str = "the session ended after the backup";
const REASON_STATUS_UNKNOWN: &str =
    "the cluster was restored, and the session may have ended since the backup";
const REASON_PROVIDER_STATUS_UNKNOWN: &str =
    "the cluster was restored, and the provider may have ended this login since the backup";

/// Methods that replay revocations made after the backup. Call them before [`State::restore`].
impl State {
    /// Revokes the sessions that `other` has revoked or no longer contains. The two states share
    /// their history up to the index `fork`. Ignores the revocations in `discarded`, which is an
    /// earlier state of `other`.
    pub fn merge_revocations(&mut self, other: &Self, fork: LogIndex, discarded: Option<&Self>) {
        self.merge_used_secrets(other);
        let at = self.last_applied_at();
        let early_expiries = other.early_expiries_after(discarded.map_or(fork, Self::last_applied));
        let shared: Vec<_> = self.indexes.live.range(0, fork.saturating_add(1)).collect();
        for rev in shared {
            let is_revoked_in = |state: &Self| {
                state.session_by_rev(rev).is_none_or(|session| {
                    let status = state.session_status(&session, at);
                    matches!(status, SessionStatus::Ended(end) if !matches!(end.cause, EndCause::Expired(_)))
                })
            };
            // If `other` no longer knows every session whose lifetime was cut short, any stored
            // session may have been logged out that way.
            let is_stored = |session: Arc<Session>| session.stored_key.is_some();
            let is_unknown =
                early_expiries.is_none() && self.session_by_rev(rev).is_some_and(is_stored);
            if (is_unknown || is_revoked_in(other)) && !discarded.is_some_and(is_revoked_in) {
                self.revoke_restored_session(rev, at);
            }
        }
        for (id, expires_at) in early_expiries.into_iter().flatten() {
            self.replay_early_expiry(&id, expires_at, at);
        }
    }

    /// Keeps only the sessions and API keys that are still valid and unchanged in `later`, a later
    /// state of the same cluster. Each session gets the earlier of its two deadlines.
    pub fn retain_still_valid(&mut self, later: &Self) {
        let fork = self.last_applied;
        let at = later.last_applied_at();
        self.merge_revocations(later, fork, None);
        let revs: Vec<_> = self.indexes.live.range(0, LogIndex::MAX).collect();
        for rev in revs {
            let Some((old, new)) = self.session_by_rev(rev).zip(later.session_by_rev(rev)) else {
                continue;
            };
            if later.session_status(&new, at) != SessionStatus::Active
                || old.user_id != new.user_id
                || Fingerprint::from_session(&old) != Fingerprint::from_session(&new)
            {
                self.revoke_restored_session(rev, at);
                continue;
            }
            let idle_timeout_ms = cap_idle_timeout(old.idle_timeout_ms, new.idle_timeout_ms);
            if idle_timeout_ms != old.idle_timeout_ms {
                self.update_session(
                    &old,
                    Session {
                        idle_timeout_ms,
                        ..Session::clone(&old)
                    },
                );
            }
            self.replay_early_expiry(&old.id, new.expires_at, at);
        }
        for logout in later.tables.logouts.range(fork.saturating_add(1)..) {
            self.restore_logout_record(LogoutRecord::clone(logout));
        }
        for record in later.tables.operations.range(fork.saturating_add(1)..) {
            self.restart_operation(OperationRecord::clone(record));
        }
        self.retain_api_keys(|key| {
            later
                .api_key(key.id)
                .is_some_and(|new| new.still_accepts(key))
        });
    }

    /// Revokes whatever a later change to a row shows to be invalid. Used when earlier changes are
    /// missing, so the row itself cannot be applied. `value` is `None` if the row was deleted.
    pub fn replay_row_revocation(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), DecodeError> {
        let Some((&[tag], number)) = key.split_last_chunk() else {
            return Ok(());
        };
        let index = LogIndex::from_be_bytes(*number);
        let at = self.last_applied_at();
        match (tag, value) {
            (Session::TAG, _) => match value.map(codec::decode::<Session>).transpose()? {
                Some(new) if new.ended.is_none() => {
                    self.revoke_if_changed(&new.id, Fingerprint::from_session(&new), at);
                    self.replay_early_expiry(&new.id, new.expires_at, at);
                }
                _ => self.revoke_restored_session(index, at),
            },
            // A session that looks anonymous may be a login whose user ID Curfew could not find.
            // Apply its new data, in case the change was a logout.
            (SessionData::TAG, Some(value)) if self.indexes.live.contains(index) => {
                let session = self.session_by_rev(index);
                if let Some(session) = session.filter(|session| session.user_id.is_none()) {
                    self.write_data(&session, codec::decode(value)?);
                    self.ledger.take();
                }
            }
            (Cutoff::TAG, Some(value)) => {
                let cutoff: Cutoff = codec::decode(value)?;
                let revs = self.indexes.covered_revs(&cutoff, usize::MAX);
                for rev in revs {
                    self.revoke_restored_session(rev, at);
                }
            }
            (ApiKey::TAG, _) => {
                let new = value.map(codec::decode::<ApiKey>).transpose()?;
                self.retain_api_keys(|key| {
                    key.index != index || new.as_ref().is_some_and(|new| new.still_accepts(key))
                });
            }
            (UsedSecret::TAG, Some(value)) => self.restore_used_secret(codec::decode(value)?),
            (LogoutRecord::TAG, Some(value)) => self.restore_provider_logout(value)?,
            (OperationRecord::TAG, Some(value)) => self.restart_operation(codec::decode(value)?),
            _ => {}
        }
        Ok(())
    }

    /// Adds an operation that the old cluster didn't finish, so that the new one does.
    fn restart_operation(&mut self, record: OperationRecord) {
        if record.finished.is_none() {
            self.put_operation(OperationRecord {
                resume_from: 0,
                ..record
            });
            self.ledger.take();
        }
    }

    /// Applies a revocation that happened after the backup.
    pub fn replay_revocation(&mut self, scope: &RevocationScope, at: Timestamp) {
        let revs: Vec<LogIndex> = match scope {
            RevocationScope::Session(scope) => self
                .session(&scope.session_id)
                .map(|session| session.rev)
                .into_iter()
                .collect(),
            RevocationScope::User(scope) => {
                let sessions = self.active_user_sessions(
                    UserHash::for_user(Some(&scope.user_id)),
                    0,
                    Timestamp(0),
                );
                sessions
                    .filter(|session| {
                        session.rev < scope.rev_below && Some(session.id) != scope.except_session_id
                    })
                    .map(|session| session.rev)
                    .collect()
            }
            RevocationScope::All(scope) => self.indexes.live.range(0, scope.rev_below).collect(),
            RevocationScope::Application(scope) => {
                let revs = self.indexes.application_revs(&scope.name, scope.rev_below);
                revs.collect()
            }
            // The new cluster has new signing keys, so no older JWT is valid.
            RevocationScope::Key(_) | RevocationScope::Change(_) => Vec::new(),
        };
        revs.into_iter()
            .for_each(|rev| self.revoke_restored_session(rev, at));
    }

    /// Replays a compromise recovery: revokes the stored sessions created before index `rev_below`.
    pub fn revoke_stored_sessions(&mut self, rev_below: LogIndex, at: Timestamp) {
        let sessions = self.tables.sessions.range(..rev_below);
        let stored = sessions.filter(|session| session.stored_key.is_some());
        let revs: Vec<LogIndex> = stored.map(|session| session.rev).collect();
        revs.into_iter()
            .for_each(|rev| self.revoke_restored_session(rev, at));
    }

    /// Revokes sessions that have a provider login but no user ID, because revocation exports omit
    /// their logouts.
    pub fn revoke_linked_anonymous_sessions(&mut self, at: Timestamp) {
        let linked = self
            .tables
            .links
            .range(..)
            .filter_map(|row| self.session_by_rev(row.rev));
        let revs: Vec<_> = linked
            .filter(|session| session.user_id.is_none())
            .map(|session| session.rev)
            .collect();
        revs.into_iter()
            .for_each(|rev| self.revoke_with_reason(rev, at, REASON_PROVIDER_STATUS_UNKNOWN));
    }

    /// Revokes every anonymous session, because there is no record of which ones have ended.
    pub fn revoke_all_anonymous_sessions(&mut self, at: Timestamp) {
        let revs: Vec<_> = self.indexes.anonymous.revs().collect();
        revs.into_iter()
            .for_each(|rev| self.revoke_with_reason(rev, at, REASON_STATUS_UNKNOWN));
    }

    pub fn replay_session_end(&mut self, id: &SessionId, at: Timestamp) {
        if let Some(session) = self.session(id) {
            self.revoke_restored_session(session.rev, at);
        }
    }

    /// Shortens a session's lifetime to `expires_at`. Ends the session if it would have expired by
    /// `until`, the old cluster's last known time.
    pub fn replay_early_expiry(&mut self, id: &SessionId, expires_at: Timestamp, until: Timestamp) {
        if expires_at <= until {
            return self.replay_session_end(id, until);
        }
        let expires_later =
            |session: &Arc<Session>| session.ended.is_none() && session.expires_at > expires_at;
        if let Some(old) = self.session(id).filter(expires_later) {
            let new = Session {
                expires_at,
                ..Session::clone(&old)
            };
            self.update_session(&old, new);
            if let Some(data) = self.session_data(old.rev) {
                let ttl_ms = Some(expires_at.ms_since(until));
                self.write_data(&old, SessionData { ttl_ms, ..data });
            }
            self.ledger.take();
        }
    }

    /// Retains a provider logout from a revocation log file, so that an ID token issued
    /// before that logout cannot start a session in the new cluster either.
    pub fn restore_provider_logout(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        codec::decode(bytes).map(|logout| self.restore_logout_record(logout))
    }

    fn restore_logout_record(&mut self, record: LogoutRecord) {
        if self.tables.logouts.get(record.index).is_none() {
            while let Some(oldest) = self.tables.logouts.first().cloned()
                && oldest.resume_from.is_none()
                && record.at.ms_since(oldest.at) > PROVIDER_LOGOUT_RETENTION_MS
            {
                self.remove_logout(oldest.index);
            }
            self.indexes.providers.put_logout(&record);
            self.tables.logouts.put(record, &mut self.ledger);
            self.ledger.take();
        }
    }

    /// Revokes a session if its token, claims, tags, or limits changed after the backup.
    pub fn revoke_if_changed(&mut self, id: &SessionId, fingerprint: Fingerprint, at: Timestamp) {
        if let Some(session) = self
            .session(id)
            .filter(|session| Fingerprint::from_session(session) != fingerprint)
        {
            self.revoke_restored_session(session.rev, at);
        }
    }

    /// Caps the remaining lifetime and the idle timeout of every session.
    pub fn limit_lifetimes(&mut self, ttl_max_ms: u64, idle_timeout_max_ms: Option<u64>) {
        let max_expiry = self.last_applied_at().plus_ms(ttl_max_ms);
        let revs: Vec<LogIndex> = self.indexes.live.range(0, LogIndex::MAX).collect();
        for rev in revs {
            let Some(old) = self.session_by_rev(rev) else {
                continue;
            };
            let expires_at = old.expires_at.min(max_expiry);
            let idle_timeout_ms = cap_idle_timeout(old.idle_timeout_ms, idle_timeout_max_ms);
            if (expires_at, idle_timeout_ms) != (old.expires_at, old.idle_timeout_ms) {
                self.update_session(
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

    /// Revokes the API keys for which `keep` returns `false`. Returns the number revoked.
    pub fn retain_api_keys(&mut self, keep: impl Fn(&ApiKey) -> bool) -> u64 {
        let revoked: Vec<Arc<ApiKey>> = self
            .tables
            .api_keys
            .values()
            .filter(|key| !keep(key))
            .cloned()
            .collect();
        for key in &revoked {
            self.remove_api_key(key, SecretEnd::Revoked);
        }
        revoked.len() as u64
    }

    /// Counts the sessions active at `now`, using a full scan.
    pub fn count_active_at(&self, now: Timestamp) -> u64 {
        self.sessions_active_at(now).count() as u64
    }

    /// Like [`State::count_active_at`], but counts only anonymous sessions.
    pub fn count_anonymous_at(&self, now: Timestamp) -> u64 {
        let anonymous = self
            .sessions_active_at(now)
            .filter(|session| session.user_id.is_none());
        anonymous.count() as u64
    }

    fn sessions_active_at(&self, now: Timestamp) -> impl Iterator<Item = Arc<Session>> {
        let revs = self
            .indexes
            .live
            .range(0, LogIndex::MAX)
            .filter_map(|rev| self.session_by_rev(rev));
        revs.filter(move |session| self.session_status(session, now) == SessionStatus::Active)
    }

    /// Revokes a session as of `at` or the last entry's time, whichever is later.
    fn revoke_restored_session(&mut self, rev: LogIndex, at: Timestamp) {
        self.revoke_with_reason(rev, at, REASON_ENDED_AFTER_BACKUP);
    }

    fn revoke_with_reason(&mut self, rev: LogIndex, at: Timestamp, reason: &str) {
        let Some(session) = self
            .session_by_rev(rev)
            .filter(|session| session.ended.is_none())
        else {
            return;
        };
        let entry = Entry {
            index: self.last_applied,
            at: at.max(self.last_applied_at()),
        };
        let revoked = RevocationDetails {
            by: OPERATOR.to_owned(),
            reason: Some(reason.into()),
        };
        let end = self
            .resolve_session_end(entry, &session)
            .unwrap_or(SessionEnd {
                at: entry.at,
                index: entry.index,
                cause: EndCause::Revoked(revoked),
            });
        self.mark_ended(&session, end);
        // Discard the changes, because the caller persists the entire state.
        self.ledger.take();
    }
}
