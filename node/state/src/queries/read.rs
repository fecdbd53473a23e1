//! General read-only queries on the state.

use crate::collections::prefix_index::key_prefix;
use crate::index::live_sessions::UserHash;
use crate::limits::OUTCOME_RETENTION_MAX_MS;
use crate::rows::{
    AuditChain, ClusterMetadata, CompromiseRecovery, ExposedCredentials, Watermarks,
};
use crate::table::SessionRow;
use crate::{
    EXACT_COUNT_MAX, EXPIRED_API_KEY_RETENTION_MS, EXPIRED_INVITATION_RETENTION_MS, State,
    TOMBSTONE_RETENTION_MIN_MS, USER_EXACT_COUNT_MAX,
};
use curfew_model::command::Selector;
use curfew_model::domain::{
    ActivePolicy, ApiKey, ApiKeyId, ApiKeyStatus, AuditEntry, Invitation, InvitationId, JwtTyp,
    Keyring, LogIndex, NodeId, Policy, RevocationEntry, SecretHash, Session, SessionEnd, SessionId,
    SessionStatus, StoreUuid, Timestamp, TokenHash,
};
use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::sync::Arc;

/// Maximum sessions scanned per call when listing an application's sessions.
const SCAN_MAX: usize = 5_000;

impl State {
    /// Returns the cluster's identity, or `None` before initialization.
    pub fn cluster(&self) -> Option<&ClusterMetadata> {
        self.tables.cluster.singleton().map(|cluster| &**cluster)
    }

    /// Whether every member can read records of this format level.
    pub fn has_level(&self, level: u32) -> bool {
        self.cluster()
            .is_some_and(|cluster| cluster.format_level >= level)
    }

    /// Returns the `iss` claim for new JWTs, or `None` before initialization.
    pub fn issuer(&self) -> Option<&str> {
        let configured = self
            .tables
            .issuers
            .singleton()
            .map(|issuers| issuers.current.as_str());
        configured.or_else(|| self.cluster().map(|cluster| cluster.issuer.as_str()))
    }

    /// Returns the previous issuers, whose JWTs remain valid until they expire or their signing key
    /// is retired or withdrawn.
    pub fn previous_issuers(&self) -> impl Iterator<Item = &str> {
        self.tables
            .issuers
            .singleton()
            .into_iter()
            .flat_map(|issuers| issuers.previous.iter().map(String::as_str))
    }

    /// Returns the `typ` header for new JWTs.
    pub fn jwt_typ(&self) -> JwtTyp {
        self.tables
            .jwt_typ
            .singleton()
            .map_or(JwtTyp::AccessToken, |typ| **typ)
    }

    /// Returns the cluster-wide policy, or the default policy before initialization.
    pub fn policy(&self) -> &Arc<Policy> {
        &self.active_policy().policy
    }

    /// Returns the policy along with its version and any limits carried over from previous
    /// policies.
    pub fn active_policy(&self) -> &Arc<ActivePolicy> {
        self.tables
            .policy
            .singleton()
            .unwrap_or(&self.defaults.policy)
    }

    /// Returns how long a revocation made at `now` must be retained.
    pub fn revocation_retention_ms(&self, now: Timestamp) -> u64 {
        self.active_policy()
            .retention_ms(now, self.longest_jwt_ttl_seconds())
    }

    /// Returns a revocation's original retention deadline, or a later one if the policy now
    /// requires it.
    pub(crate) fn retention_deadline(&self, entry: &RevocationEntry, now: Timestamp) -> Timestamp {
        entry
            .until
            .max(entry.at.plus_ms(self.revocation_retention_ms(now)))
    }

    /// Returns the keyring, which is empty before initialization.
    pub fn keyring(&self) -> &Arc<Keyring> {
        self.tables
            .keyring
            .singleton()
            .unwrap_or(&self.defaults.keyring)
    }

    /// Returns the hash of the root API key, or `None` before initialization.
    pub fn root_key(&self) -> Option<&SecretHash> {
        self.tables.root_key.singleton().map(|key| &key.hash)
    }

    /// Returns the ID of the retired node that used this store, if any.
    pub fn retired_node_id(&self, store_uuid: StoreUuid) -> Option<NodeId> {
        self.tables
            .retired_nodes
            .values()
            .find(|node| node.store_uuid == store_uuid)
            .map(|node| node.node_id)
    }

    pub fn last_compromise_recovery(&self) -> Option<&CompromiseRecovery> {
        self.tables
            .compromise_recovery
            .singleton()
            .map(|recovery| &**recovery)
    }

    /// Counts the credentials that `RevokeExposed` would revoke at `now`. `exposed_sessions` is the
    /// number of sessions to revoke, or `None` to revoke all of them.
    pub fn count_exposed_credentials(
        &self,
        now: Timestamp,
        exposed_sessions: Option<u64>,
        keep_api_keys: bool,
    ) -> ExposedCredentials {
        let keyring = self.keyring();
        ExposedCredentials {
            signing_keys: keyring
                .keys
                .iter()
                .filter(|key| keyring.can_verify(&key.kid))
                .count() as u64,
            sessions: exposed_sessions
                .unwrap_or_else(|| self.count_active_below(LogIndex::MAX, now)),
            api_keys: if keep_api_keys {
                0
            } else {
                self.tables.api_keys.len() as u64
            },
            invitations: self.tables.invitations.len() as u64,
        }
    }

    /// Returns the API keys that have not been given a new secret since the last compromise.
    pub fn api_keys_without_secret(&self) -> impl Iterator<Item = &Arc<ApiKey>> {
        let revoked_at = self.last_compromise_recovery().map(|recovery| recovery.at);
        self.tables
            .api_keys
            .values()
            .filter(move |key| revoked_at.is_some() && key.rotated_at == revoked_at)
    }

    /// Returns the UUID of a retired node's store, or `None` if the node is not retired.
    pub fn retired_store_uuid(&self, node_id: NodeId) -> Option<StoreUuid> {
        self.tables
            .retired_nodes
            .get(node_id)
            .map(|node| node.store_uuid)
    }
}

impl State {
    pub fn api_key(&self, id: ApiKeyId) -> Option<&Arc<ApiKey>> {
        self.tables.api_keys.get(self.indexes.api_keys.by_id(id)?)
    }

    /// Finds an API key by the hash of its current or previous secret. Use [`ApiKey::status`] to
    /// check whether that secret is valid.
    pub fn api_key_by_hash(&self, hash: &SecretHash) -> Option<&Arc<ApiKey>> {
        self.tables
            .api_keys
            .get(self.indexes.api_keys.by_hash(hash)?)
    }

    pub fn has_api_key_named(&self, name: &str) -> bool {
        self.api_key_by_name(name).is_some()
    }

    pub fn api_key_by_name(&self, name: &str) -> Option<&Arc<ApiKey>> {
        self.tables
            .api_keys
            .get(self.indexes.api_keys.by_name(name)?)
    }

    /// Returns up to `limit` API keys created after index `after`, oldest first.
    pub fn api_keys_after(&self, after: Option<LogIndex>, limit: usize) -> Vec<Arc<ApiKey>> {
        let Some(from) = after.map_or(Some(0), |index| index.checked_add(1)) else {
            return Vec::new();
        };
        self.tables
            .api_keys
            .range(from..)
            .take(limit)
            .cloned()
            .collect()
    }

    /// Whether `hash` matches the root key or an API key secret that is valid at `now`.
    pub fn is_api_key_valid(&self, hash: &SecretHash, now: Timestamp) -> bool {
        let matches_api_key = || {
            self.api_key_by_hash(hash)
                .is_some_and(|key| key.status(hash, now) == ApiKeyStatus::Valid)
        };
        self.root_key() == Some(hash) || matches_api_key()
    }

    pub fn audit_chain(&self) -> AuditChain {
        self.tables
            .audit_chain
            .singleton()
            .map_or_else(AuditChain::default, |chain| **chain)
    }

    /// Whether `ShareAuditLog` has yet to be applied. Until then, the oldest audit entries are
    /// deleted regardless of their kind.
    pub fn needs_audit_log_sharing(&self) -> bool {
        self.tables.audit_counts.singleton().is_none()
    }

    /// Returns the audit entries with an index above `after`, oldest first.
    pub fn audit_entries_after(&self, after: u64) -> impl Iterator<Item = &Arc<AuditEntry>> {
        self.tables
            .audit
            .range((Bound::Excluded(after), Bound::Unbounded))
    }

    pub fn invitation(&self, id: InvitationId) -> Option<&Arc<Invitation>> {
        self.invitations().find(|invitation| invitation.id == id)
    }

    /// Returns all invitations, including expired and used ones, oldest first.
    pub fn invitations(&self) -> impl Iterator<Item = &Arc<Invitation>> {
        self.tables.invitations.values()
    }

    /// Returns the oldest invitation that expired long enough ago to be deleted.
    pub(crate) fn prunable_invitation(&self, now: Timestamp) -> Option<LogIndex> {
        self.invitations()
            .find(|invitation| {
                now.ms_since(invitation.expires_at) >= EXPIRED_INVITATION_RETENTION_MS
            })
            .map(|invitation| invitation.index)
    }

    /// Returns an API key that expired long enough ago to be deleted.
    pub(crate) fn prunable_api_key(&self, now: Timestamp) -> Option<&Arc<ApiKey>> {
        let (_, index) = self
            .indexes
            .api_keys
            .first_expiry()
            .filter(|(expires_at, _)| now.ms_since(*expires_at) > EXPIRED_API_KEY_RETENTION_MS)?;
        self.tables.api_keys.get(index)
    }
}

impl State {
    /// Looks up an active or ended session by ID.
    pub fn session(&self, id: &SessionId) -> Option<Arc<Session>> {
        self.indexes
            .by_id
            .candidates(&id.0)
            .filter_map(|rev| self.session_by_rev(rev))
            .find(|session| session.id == *id)
    }

    /// Looks up an active or ended session by token. Applications can reuse a key for successive
    /// sessions, in which case this returns the newest.
    pub fn session_by_token(&self, token: &TokenHash) -> Option<Arc<Session>> {
        self.sessions_by_token(token).next()
    }

    /// Looks up the session that a logout with this token ends, even if the token was replaced.
    /// Never use this to authenticate.
    pub fn session_to_revoke(&self, token: &TokenHash) -> Option<Arc<Session>> {
        let prefix = key_prefix(&token.0);
        let candidates = (prefix, 0)..=(prefix, LogIndex::MAX);
        let replaced = self
            .indexes
            .by_replaced_token
            .range(candidates)
            .rev()
            .filter_map(|(_, rev)| self.session_by_rev(*rev))
            .find(|session| session.replaced_tokens.contains(token));
        let sessions = self.session_by_token(token).into_iter().chain(replaced);
        sessions.max_by_key(|session| session.rev)
    }

    /// Returns all sessions with this token, newest first.
    pub fn sessions_by_token(&self, token: &TokenHash) -> impl Iterator<Item = Arc<Session>> {
        self.indexes
            .by_token
            .candidates(&token.0)
            .rev()
            .filter_map(|rev| self.session_by_rev(rev))
            .filter(move |session| session.token == *token)
    }

    /// Looks up an active or ended session by the log index at which it was created.
    pub fn session_by_rev(&self, rev: LogIndex) -> Option<Arc<Session>> {
        self.tables.sessions.get(rev).map(Arc::new)
    }

    /// Returns the session's row, provided that the stored record equals `session`.
    pub fn session_row(&self, session: &Session) -> Option<SessionRow> {
        self.has_record(session)
            .then(|| self.tables.sessions.row(session.rev))
            .flatten()
    }

    /// Whether the stored record equals `session`.
    pub fn has_record(&self, session: &Session) -> bool {
        self.tables.sessions.has_record(session)
    }

    /// Whether the row is still current and its session has not been revoked in bulk.
    pub fn is_unchanged(&self, row: &SessionRow) -> bool {
        let is_revoked = || {
            self.session_by_rev(row.rev())
                .is_none_or(|session| self.pending_revocation(&session).is_some())
        };
        let has_pending =
            self.tables.cutoffs.len() > 0 || self.pending_compromise_recovery().is_some();
        self.tables.sessions.is_current(row) && !(has_pending && is_revoked())
    }

    /// Returns the earliest bulk revocation that applies to the session, including one made by a
    /// compromise recovery. Ignores the status in the session's record.
    pub(crate) fn pending_revocation(&self, session: &Session) -> Option<SessionEnd> {
        let cutoff = self
            .indexes
            .earliest_cutoff(session)
            .map(|cutoff| cutoff.to_session_end());
        let revocations = cutoff
            .into_iter()
            .chain(self.pending_compromise_revocation(session));
        revocations.min_by_key(|revocation| revocation.index)
    }

    /// Computes a session's status at `now` from its record, its deadline, and any bulk
    /// revocations.
    ///
    /// A session whose deadline passed before the bulk revocation counts as expired, not revoked.
    pub fn session_status(&self, session: &Session, now: Timestamp) -> SessionStatus {
        if session.ended.is_none()
            && let Some(revocation) = self.pending_revocation(session)
        {
            return match session.status_from_record(revocation.at) {
                SessionStatus::Active => SessionStatus::Ended(revocation),
                expired => expired,
            };
        }
        session.status_from_record(now)
    }

    /// Returns up to `limit` of a user's sessions with a `rev` above `after`, oldest first.
    pub fn list_user_sessions(
        &self,
        user: &str,
        active_only: bool,
        now: Timestamp,
        after: Option<LogIndex>,
        limit: usize,
    ) -> Vec<Arc<Session>> {
        let user = UserHash::for_user(Some(user));
        let Some(from) = after.map_or(Some(0), |rev| rev.checked_add(1)) else {
            return Vec::new();
        };
        if active_only {
            return self
                .active_user_sessions(user, from, now)
                .take(limit)
                .collect();
        }
        let users = &self.indexes.users;
        let mut revs: Vec<LogIndex> = users
            .live_revs(user, from)
            .take(limit)
            .chain(users.ended_revs(user, from).take(limit))
            .collect();
        revs.sort_unstable();
        revs.truncate(limit);
        revs.into_iter()
            .filter_map(|rev| self.session_by_rev(rev))
            .collect()
    }

    /// Returns up to `limit` of a user's active sessions, newest first.
    pub fn newest_user_sessions(
        &self,
        user: &str,
        now: Timestamp,
        limit: usize,
    ) -> Vec<Arc<Session>> {
        let sessions = self.active_user_sessions(UserHash::for_user(Some(user)), 0, now);
        sessions.rev().take(limit).collect()
    }

    /// Returns the `rev` of each of an application's active sessions, oldest first, and the `rev`
    /// to resume from. Each call scans a limited number of sessions because it blocks writers.
    pub fn list_application_sessions(
        &self,
        application: &str,
        now: Timestamp,
        range: Range<LogIndex>,
        limit: usize,
    ) -> (Vec<LogIndex>, Option<LogIndex>) {
        let mut revs = Vec::new();
        let from = range.start.max(self.indexes.application_floor(application));
        let sessions = self.indexes.by_application.get(application);
        for (scanned, rev) in sessions.live(from..range.end).enumerate() {
            if revs.len() == limit || scanned == SCAN_MAX {
                return (revs, Some(rev));
            }
            if self.count_if_active(self.session_by_rev(rev), now) > 0 {
                revs.push(rev);
            }
        }
        (revs, None)
    }

    /// Returns a user's active sessions, oldest first.
    pub(crate) fn active_user_sessions(
        &self,
        user: UserHash,
        from: LogIndex,
        now: Timestamp,
    ) -> impl DoubleEndedIterator<Item = Arc<Session>> {
        let candidates = self
            .indexes
            .active_revs(user, from)
            .filter_map(|rev| self.session_by_rev(rev));
        candidates.filter(move |session| {
            session.status_from_record(now) == SessionStatus::Active
                && self.pending_compromise_revocation(session).is_none()
        })
    }

    /// Counts the sessions that `selector` would revoke at `now`.
    pub fn count_revocable(&self, selector: &Selector, now: Timestamp) -> u64 {
        let count_keys = |session: Option<Arc<Session>>| {
            self.count_active(session.iter().flat_map(|key| self.live_keys(key)), now)
        };
        match selector {
            Selector::SessionId(id) => count_keys(self.session(id)),
            Selector::Version(session) => count_keys(self.session(&session.session_id)),
            Selector::Token(token) => count_keys(self.session_to_revoke(token)),
            Selector::Application(name) => self.count_active_for_application(name, now),
            Selector::IssuedBefore(time) => {
                self.count_active_below(self.first_rev_since(*time), now)
            }
            Selector::Browser(logout) => self.select_for_logout(logout, now).1.len() as u64,
            Selector::Listed(revs) => self.count_active(revs.iter().copied(), now),
            Selector::User(user) => {
                let exempt_session = user
                    .except_session_id
                    .and_then(|id| self.session(&id))
                    .filter(|session| session.user_id.as_ref() == Some(&user.user_id));
                self.count_active_for_user(UserHash::for_user(Some(&user.user_id)), now, |_| true)
                    - self.count_if_active(exempt_session, now)
            }
        }
    }

    pub(super) fn count_active(&self, revs: impl Iterator<Item = LogIndex>, now: Timestamp) -> u64 {
        revs.map(|rev| self.count_if_active(self.session_by_rev(rev), now))
            .sum()
    }

    fn count_if_active(&self, session: Option<Arc<Session>>, now: Timestamp) -> u64 {
        session.map_or(0, |session| {
            u64::from(self.session_status(&session, now) == SessionStatus::Active)
        })
    }

    /// Counts a user's active sessions that match `filter`. Above [`USER_EXACT_COUNT_MAX`], this is
    /// an upper bound that ignores `filter` and includes sessions not yet marked as expired.
    pub(crate) fn count_active_for_user(
        &self,
        user: UserHash,
        now: Timestamp,
        filter: impl Fn(&Session) -> bool,
    ) -> u64 {
        let upper_bound = self.indexes.count_active_for_user(user);
        if upper_bound > USER_EXACT_COUNT_MAX {
            return upper_bound;
        }
        self.active_user_sessions(user, 0, now)
            .filter(|session| filter(session))
            .count() as u64
    }

    /// Counts the active sessions below `rev`. Above [`EXACT_COUNT_MAX`], the count includes
    /// sessions not yet marked as expired.
    pub(crate) fn count_active_below(&self, rev: LogIndex, now: Timestamp) -> u64 {
        let upper_bound = self.indexes.count_active_below(rev);
        if upper_bound > EXACT_COUNT_MAX {
            return upper_bound;
        }
        let names = self.indexes.by_application.names();
        let revs = names.flat_map(|name| self.indexes.application_revs(name, rev));
        self.count_active(revs, now)
    }

    /// Returns the lowest log index such that all sessions created from there on started at or
    /// after `time`. Sessions are stored in order of start time, which allows a binary search.
    pub(crate) fn first_rev_since(&self, time: Timestamp) -> LogIndex {
        // Skip sessions that predate a clock recovery: they have ended, and their times are wrong.
        let recovery_index = self
            .tables
            .time
            .singleton()
            .map_or(0, |clock| clock.recovery_index);
        let mut low = recovery_index;
        let mut high = self.last_applied + 1;
        while low < high {
            let middle = low + (high - low) / 2;
            let is_earlier = self
                .tables
                .sessions
                .range(middle..)
                .next()
                .is_some_and(|session| session.started_at < time);
            if is_earlier {
                low = middle + 1
            } else {
                high = middle
            }
        }
        low
    }

    /// Counts the active sessions, including any not yet marked as expired.
    pub fn active_session_count(&self) -> u64 {
        self.indexes.count_active_below(LogIndex::MAX)
    }

    pub fn tombstone_count(&self) -> u64 {
        self.indexes.users.tombstone_count()
    }
}

/// Queries for the maintenance tasks. Setting cluster time back can leave rows dated in the future.
/// These are treated as expired, because nothing relies on them and they would never age out.
impl State {
    /// Returns the `rev` and deadline of up to `max` sessions that need to be marked as expired,
    /// earliest deadline first.
    pub fn overdue_sessions(&self, now: Timestamp, max: usize) -> Vec<(LogIndex, Timestamp)> {
        self.indexes
            .deadlines
            .range(..=(now, LogIndex::MAX))
            .take(max)
            .map(|((deadline, rev), ())| (*rev, *deadline))
            .collect()
    }

    /// Counts the sessions that were revoked in bulk but are not yet marked as ended.
    pub fn unfinalized_session_count(&self) -> u64 {
        self.indexes.live.len() - self.active_session_count()
    }

    /// Whether `DeleteExpired` has any work to do at `now`.
    pub fn has_expired_records(&self, now: Timestamp) -> bool {
        let has_session_records =
            self.prunable_tombstone(now).is_some() || self.prunable_revocation(now).is_some();
        let has_caller_records = self.prunable_outcome(now).is_some()
            || self.prunable_idempotent_write(now).is_some()
            || self.prunable_api_key(now).is_some();
        let has_compromised_data = self
            .last_compromise_recovery()
            .is_some_and(|recovery| recovery.clean_from.is_none());
        has_session_records
            || has_caller_records
            || has_compromised_data
            || self.watermarks().max_age_cursor.is_some()
            || self.prunable_invitation(now).is_some()
            || self.has_prunable_audit_entries(now)
            || self.find_idle_import(now).is_some()
            || self.expired_non_session_values(now).next().is_some()
            || self.prunable_logout(now).is_some()
            || self.prunable_operation(now).is_some()
            || self.prunable_outbox_entry(now).is_some()
            || self.tables.exclusions.len() > 0 && !self.needs_exclusions()
    }

    /// Whether the audit log exceeds its size or age limit.
    pub(crate) fn has_prunable_audit_entries(&self, now: Timestamp) -> bool {
        let chain = self.audit_chain();
        let entries = &self.tables.audit;
        entries.len() as u64 > chain.entries_max
            || self.is_audit_log_too_large_for_memory()
            || entries
                .first()
                .is_some_and(|entry| chain.is_too_old(entry, now))
    }

    pub(crate) fn prunable_tombstone(&self, now: Timestamp) -> Option<LogIndex> {
        let expired = self.tombstone_older_than(
            self.policy()
                .tombstone_retention_ms
                .max(TOMBSTONE_RETENTION_MIN_MS),
            now,
        );
        let find_future_dated = |tombstones: &BTreeSet<(Timestamp, LogIndex)>| {
            let last = tombstones.last().filter(|(at, _)| *at > now);
            last.map(|(_, rev)| *rev)
        };
        expired
            .or_else(|| find_future_dated(&self.indexes.tombstones))
            .or_else(|| {
                // A tombstone is also dated ahead while the application has its own copy.
                let has_no_copy = |session: Arc<Session>| session.database_copy().is_none();
                find_future_dated(&self.indexes.stored_tombstones)
                    .filter(|rev| self.session_by_rev(*rev).is_some_and(has_no_copy))
            })
    }

    /// Returns the oldest revocation that is no longer needed, allowing an extra `max_staleness`
    /// for nodes that learned of it late. Each reset of cluster time leaves a revocation that is
    /// retained for years, so the search skips those. Deleting out of order is safe here, because
    /// feed subscribers must refetch all revocations after a reset anyway.
    pub(crate) fn prunable_revocation(&self, now: Timestamp) -> Option<LogIndex> {
        let margin_ms = self.active_policy().max_staleness_ms(now);
        let is_obsolete = |entry: &&Arc<RevocationEntry>| {
            now.ms_since(self.retention_deadline(entry, now)) > margin_ms || entry.at > now
        };
        let recovery_count = usize::from(self.clock_recoveries());
        self.tables
            .revocations
            .values()
            .take(recovery_count.saturating_add(1))
            .find(is_obsolete)
            .map(|entry| entry.index)
    }

    /// Returns the oldest stored outcome, if its command can no longer be retried.
    pub(crate) fn prunable_outcome(&self, now: Timestamp) -> Option<LogIndex> {
        self.tables
            .outcomes
            .first()
            .filter(|record| {
                now > record.until || record.until > now.plus_ms(OUTCOME_RETENTION_MAX_MS)
            })
            .map(|record| record.index)
    }
}

impl State {
    /// Returns up to `max` retained revocation entries with `after < index <= up_to`, in order.
    pub fn revocations_after(
        &self,
        after: LogIndex,
        up_to: LogIndex,
        max: usize,
    ) -> Vec<Arc<RevocationEntry>> {
        match after.checked_add(1) {
            Some(from) if from <= up_to => self
                .tables
                .revocations
                .range(from..=up_to)
                .take(max)
                .cloned()
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the last retained revocation entry at or below `index`.
    pub fn last_revocation_up_to(&self, index: LogIndex) -> Option<&Arc<RevocationEntry>> {
        self.tables.revocations.range(..=index).next_back()
    }

    /// Returns the highest index of any pruned revocation, or 0. A subscriber whose position is
    /// below it has missed a revocation.
    pub fn revocations_floor(&self) -> LogIndex {
        self.watermarks().revocations
    }

    pub(crate) fn watermarks(&self) -> Watermarks {
        self.tables
            .watermarks
            .singleton()
            .map(|watermarks| **watermarks)
            .unwrap_or_default()
    }
}
