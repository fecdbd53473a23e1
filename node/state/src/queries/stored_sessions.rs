//! Queries about stored sessions and session data.

use super::late_saves::key_record;
use crate::rows::SessionData;
use crate::{Resource, State};
use curfew_model::command::{ChangedValue, StoredVersion};
use curfew_model::domain::{
    LogIndex, Session, SessionStatus, StoredLifetime, Timestamp, TokenHash, ValueClass,
};
use std::sync::Arc;

/// Maximum sessions scanned per call, because the scan blocks writers.
const SCAN_MAX: usize = 2_000;
/// Soft limit on the total size of the values in a page.
const PAGE_MAX_BYTES: usize = 4 << 20;
/// The most data that a transaction's outcome carries back to its proposer.
const CHANGED_VALUES_MAX_BYTES: usize = 2 << 20;

impl State {
    pub fn session_data(&self, rev: LogIndex) -> Option<SessionData> {
        self.tables.data.get(rev)
    }

    pub fn active_session_by_token(
        &self,
        token: &TokenHash,
        now: Timestamp,
    ) -> Option<Arc<Session>> {
        self.session_by_token(token)
            .filter(|session| self.session_status(session, now) == SessionStatus::Active)
    }

    /// Returns the version of a key's session or non-session value, or `None` if the key is empty.
    fn stored_version(&self, token: &TokenHash, now: Timestamp) -> Option<StoredVersion> {
        let Some(session) = self.active_session_by_token(token, now) else {
            return self
                .non_session_value(token, now)
                .map(|value| value.version());
        };
        let data_version = self
            .session_data(session.rev)
            .map_or(0, |data| data.version);
        Some(StoredVersion::new(&session, data_version))
    }

    /// Whether every key has its expected version at `now`.
    pub fn versions_match(
        &self,
        expected: &[(TokenHash, Option<StoredVersion>)],
        now: Timestamp,
    ) -> bool {
        expected
            .iter()
            .all(|(token, version)| self.stored_version(token, now) == *version)
    }

    /// Returns the keys that have changed since they were read, or `None` if that is a conflict. A
    /// `rebasable` key conflicts only if it was created or replaced, or has gained or lost its
    /// expiration time.
    pub fn changed_values(
        &self,
        read_set: &[(TokenHash, Option<StoredVersion>)],
        rebasable: &[TokenHash],
        now: Timestamp,
    ) -> Option<Vec<ChangedValue>> {
        let identity = |version: StoredVersion| (version.rev, version.expires_at == Timestamp(0));
        let mut changed = Vec::new();
        let mut bytes = 0;
        for &(token, expected) in read_set {
            let current = self.stored_version(&token, now);
            if current == expected {
                continue;
            }
            if identity(current?) != identity(expected?) || !rebasable.contains(&token) {
                return None;
            }
            let (value, expires_at, ttl_ms) = match self.non_session_value(&token, now) {
                Some(record) => (
                    record.content.value.clone(),
                    record.content.expires_at,
                    None,
                ),
                None => {
                    let data = self.session_data(current?.rev)?;
                    (data.data, Some(current?.expires_at), data.ttl_ms)
                }
            };
            bytes += value.0.len();
            if bytes > CHANGED_VALUES_MAX_BYTES {
                return None;
            }
            changed.push(ChangedValue {
                token,
                value,
                expires_at,
                ttl_ms,
            });
        }
        Some(changed)
    }

    /// Returns a key's sessions, newest first. Only applications that share users with `client_id`
    /// are included, because a logout in any other application does not affect these users.
    pub(crate) fn sessions_for_key(
        &self,
        token: &TokenHash,
        client_id: &str,
    ) -> impl Iterator<Item = Arc<Session>> {
        self.sessions_by_token(token)
            .filter(move |session| self.in_same_user_group(&session.client_id, client_id))
    }

    /// Whether the key has an active or ended session in the application's user group.
    pub fn has_session_history(&self, token: &TokenHash, client_id: &str) -> bool {
        self.sessions_for_key(token, client_id).next().is_some()
    }

    /// Returns the key's most recent non-anonymous session, whether active or ended.
    pub fn last_login(&self, token: &TokenHash, client_id: &str) -> Option<Arc<Session>> {
        // The index shows which sessions are anonymous, so those don't have to be decoded.
        let mut revs = self.indexes.by_token.candidates(&token.0);
        revs.find(|rev| !self.indexes.anonymous.contains(*rev))?;
        self.sessions_for_key(token, client_id)
            .find(|session| session.user_id.is_some())
    }

    /// Returns what a read of this missing key must find, so that the application doesn't load the
    /// ended login from its own database.
    pub fn empty_value(
        &self,
        token: &TokenHash,
        client_id: &str,
        now: Timestamp,
    ) -> Option<[u8; 3]> {
        let login = self.last_login(token, client_id)?;
        let copy = login.database_copy()?;
        // A save that was dropped after a revocation has extended the copy.
        let may_exist = now < copy.expires_at || self.revoked_at(&login, now).is_some();
        may_exist.then_some(copy.empty_value)
    }

    /// Computes a stored session's lifetime from the requested TTL and the policy.
    pub fn stored_lifetime(
        &self,
        requested_ms: Option<u64>,
        has_user: bool,
        class: ValueClass,
    ) -> StoredLifetime {
        if let Some(ms) = requested_ms.filter(|_| !has_user && !class.kind.is_session()) {
            return StoredLifetime::exact(ms);
        }
        let lifetime = match () {
            () if self.needs_no_store_settings() => StoredLifetime::new,
            () if self.has_exact_lifetimes() => StoredLifetime::with_partial_margin,
            () => StoredLifetime::with_full_margin,
        };
        lifetime(self.policy(), requested_ms, has_user)
    }

    /// Like [`Self::stored_lifetime`], for an existing session.
    pub fn renewed_lifetime(&self, session: &Session, requested_ms: Option<u64>) -> StoredLifetime {
        let class = key_record(session).metadata.class;
        self.stored_lifetime(requested_ms, session.user_id.is_some(), class)
    }

    /// Whether the index has exactly one session for this key. This does not decode any rows.
    pub fn has_single_record(&self, token: &TokenHash) -> bool {
        self.indexes.by_token.candidates(&token.0).take(2).count() == 1
    }

    /// Returns up to `limit` active stored sessions that match `filter`, oldest first, and the
    /// `rev` to resume from. The scan starts at the `rev` given by `from`.
    pub fn stored_sessions_page(
        &self,
        filter: impl Fn(&Session) -> bool,
        now: Timestamp,
        from: LogIndex,
        limit: usize,
    ) -> (Vec<(Arc<Session>, SessionData)>, Option<LogIndex>) {
        let mut page = Vec::new();
        let mut bytes = 0;
        for (visited, rev) in self.tables.data.keys_from(from).enumerate() {
            if page.len() == limit || visited == SCAN_MAX || bytes >= PAGE_MAX_BYTES {
                return (page, Some(rev));
            }
            let session = self.session_by_rev(rev).filter(|session| {
                filter(session) && self.session_status(session, now) == SessionStatus::Active
            });
            let stored = session.and_then(|session| Some((session, self.session_data(rev)?)));
            if let Some((session, data)) = stored.filter(|(_, data)| data.name.is_some()) {
                bytes += data.data.0.len();
                page.push((session, data));
            }
        }
        (page, None)
    }

    /// The total size of the data attached to all sessions.
    pub fn data_bytes(&self) -> u64 {
        self.indexes.usage.total(Resource::DataBytes).all()
    }

    pub fn anonymous_session_count(&self) -> u64 {
        self.indexes.anonymous.len()
    }
}
