//! General read-only queries on the state.

use crate::bounds::REMEMBERED_MAX_MS;
use crate::index::live::UserHash;
use crate::rows::{AuditChain, ClusterFacts, Floor, Stolen, StolenEnded};
use crate::table::SessionRow;
use crate::{
    COUNTED_EXACTLY_MAX, EXPIRED_API_KEY_LIFE_MS, EXPIRED_INVITATION_LIFE_MS, State,
    TOMBSTONE_LIFE_MIN_MS, USER_COUNTED_EXACTLY_MAX,
};
use curfew_model::command::Selector;
use curfew_model::domain::{
    ApiKey, ApiKeyId, ApiKeyStatus, AuditEntry, Ending, Invitation, InvitationId, JwtTyp, Keyring,
    LogIndex, NodeId, Policy, PolicyInForce, RevocationEntry, SecretHash, Session, SessionId,
    SessionStatus, StoreUuid, Timestamp, TokenHash,
};
use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::sync::Arc;

/// Maximum sessions scanned per call when listing an application's sessions.
const VISITED_MAX: usize = 5_000;

impl State {
    /// Returns the cluster's identity, or `None` before initialization.
    #[must_use]
    pub fn cluster(&self) -> Option<&ClusterFacts> {
        self.tables.cluster.only().map(|it| &**it)
    }

    /// Whether every member can read records of this format level.
    #[must_use]
    pub fn has_level(&self, level: u32) -> bool {
        self.cluster()
            .is_some_and(|facts| facts.format_level >= level)
    }

    /// Returns the `iss` claim for new JWTs, or `None` before initialization.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        let changed = self
            .tables
            .issuers
            .only()
            .map(|issuers| issuers.present.as_str());
        changed.or_else(|| self.cluster().map(|facts| facts.issuer.as_str()))
    }

    /// Returns the previous issuers, whose JWTs remain valid until they expire or their signing key
    /// is retired or withdrawn.
    pub fn earlier_issuers(&self) -> impl Iterator<Item = &str> {
        self.tables
            .issuers
            .only()
            .into_iter()
            .flat_map(|issuers| issuers.earlier.iter().map(String::as_str))
    }

    /// Returns the `typ` header for new JWTs.
    #[must_use]
    pub fn jwt_typ(&self) -> JwtTyp {
        self.tables
            .jwt_typ
            .only()
            .map_or(JwtTyp::AccessToken(()), |typ| **typ)
    }

    /// Returns the cluster-wide policy, or the default policy before initialization.
    #[must_use]
    pub fn policy(&self) -> &Arc<Policy> {
        &self.policy_in_force().policy
    }

    /// Returns the policy along with its version and any limits carried over from previous
    /// policies.
    #[must_use]
    pub fn policy_in_force(&self) -> &Arc<PolicyInForce> {
        self.tables.policy.only().unwrap_or(&self.unformed.policy)
    }

    /// Returns how long a revocation made at `now` must be retained.
    #[must_use]
    pub fn revocation_retention_ms(&self, now: Timestamp) -> u64 {
        self.policy_in_force()
            .retention_ms(now, self.longest_jwt_ttl_seconds())
    }

    /// Returns a revocation's original retention deadline, or a later one if the policy now
    /// requires it.
    #[must_use]
    pub(crate) fn known_until(&self, entry: &RevocationEntry, now: Timestamp) -> Timestamp {
        entry
            .until
            .max(entry.at.plus_ms(self.revocation_retention_ms(now)))
    }

    /// Returns the keyring, which is empty before initialization.
    #[must_use]
    pub fn keyring(&self) -> &Arc<Keyring> {
        self.tables.keyring.only().unwrap_or(&self.unformed.keyring)
    }

    /// Returns the hash of the root API key, or `None` before initialization.
    #[must_use]
    pub fn root_key(&self) -> Option<&SecretHash> {
        self.tables.root_key.only().map(|it| &it.hash)
    }

    /// Returns the ID of the retired node that used this store, if any.
    #[must_use]
    pub fn retired_store(&self, store_uuid: StoreUuid) -> Option<NodeId> {
        self.tables
            .retired
            .values()
            .find(|it| it.store_uuid == store_uuid)
            .map(|it| it.node_id)
    }

    #[must_use]
    pub fn stolen_ended(&self) -> Option<&StolenEnded> {
        self.tables.stolen_ended.only().map(|it| &**it)
    }

    /// Counts the credentials that `RevokeExposed` would revoke at `now`. `exposed_sessions` is the
    /// number of sessions to revoke, or `None` to revoke all of them.
    #[must_use]
    pub fn stolen(&self, now: Timestamp, kept_except: Option<u64>, keep_api_keys: bool) -> Stolen {
        let keyring = self.keyring();
        Stolen {
            signing_keys: keyring
                .keys
                .iter()
                .filter(|key| keyring.verifies(&key.kid))
                .count() as u64,
            sessions: kept_except.unwrap_or_else(|| self.count_active_below(LogIndex::MAX, now)),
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
        let ended_at = self.stolen_ended().map(|ended| ended.at);
        self.tables
            .api_keys
            .values()
            .filter(move |key| ended_at.is_some() && key.rotated_at == ended_at)
    }

    /// Returns the UUID of a retired node's store, or `None` if the node is not retired.
    #[must_use]
    pub fn retired(&self, node_id: NodeId) -> Option<StoreUuid> {
        self.tables.retired.get(node_id).map(|it| it.store_uuid)
    }
}

/// API keys.
impl State {
    #[must_use]
    pub fn api_key(&self, id: ApiKeyId) -> Option<&Arc<ApiKey>> {
        self.tables.api_keys.get(self.indexes.api_keys.by_id(id)?)
    }

    /// Finds an API key by the hash of its current or previous secret. Use [`ApiKey::status`] to
    /// check whether that secret is valid.
    #[must_use]
    pub fn api_key_by_hash(&self, hash: &SecretHash) -> Option<&Arc<ApiKey>> {
        self.tables
            .api_keys
            .get(self.indexes.api_keys.by_hash(hash)?)
    }

    #[must_use]
    pub fn has_api_key_named(&self, name: &str) -> bool {
        self.indexes.api_keys.has_name(name)
    }

    /// Returns up to `limit` API keys created after index `after`, oldest first.
    #[must_use]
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
    #[must_use]
    pub fn still_opens(&self, hash: &SecretHash, now: Timestamp) -> bool {
        let of_api_key = || {
            self.api_key_by_hash(hash)
                .is_some_and(|key| key.status(hash, now) == ApiKeyStatus::Good)
        };
        self.root_key() == Some(hash) || of_api_key()
    }

    #[must_use]
    pub fn audit_chain(&self) -> AuditChain {
        self.tables
            .audit_chain
            .only()
            .map_or_else(AuditChain::default, |chain| **chain)
    }

    /// Whether `ShareAuditLog` has yet to be applied. Until then, the oldest audit entries are
    /// deleted regardless of their kind.
    #[must_use]
    pub fn must_share_audit_log(&self) -> bool {
        self.tables.audit_shares.only().is_none()
    }

    /// Returns the audit entries with an index above `after`, oldest first.
    pub fn audit_after(&self, after: u64) -> impl Iterator<Item = &Arc<AuditEntry>> {
        self.tables
            .audit
            .range((Bound::Excluded(after), Bound::Unbounded))
    }

    #[must_use]
    pub fn invitation(&self, id: InvitationId) -> Option<&Arc<Invitation>> {
        self.invitations().find(|invitation| invitation.id == id)
    }

    /// Returns all invitations, including expired and used ones, oldest first.
    pub fn invitations(&self) -> impl Iterator<Item = &Arc<Invitation>> {
        self.tables.invitations.values()
    }

    /// Returns the oldest invitation that expired long enough ago to be deleted.
    pub(crate) fn old_invitation(&self, now: Timestamp) -> Option<LogIndex> {
        self.invitations()
            .find(|invitation| now.ms_since(invitation.expires_at) >= EXPIRED_INVITATION_LIFE_MS)
            .map(|invitation| invitation.index)
    }

    /// Returns an API key that expired long enough ago to be deleted.
    pub(crate) fn old_api_key(&self, now: Timestamp) -> Option<&Arc<ApiKey>> {
        let (_, index) = self
            .indexes
            .api_keys
            .first_expiry()
            .filter(|(at, _)| now.ms_since(*at) > EXPIRED_API_KEY_LIFE_MS)?;
        self.tables.api_keys.get(index)
    }
}

/// Sessions.
impl State {
    /// Looks up an active or ended session by ID.
    #[must_use]
    pub fn session(&self, id: &SessionId) -> Option<Arc<Session>> {
        self.indexes
            .by_id
            .candidates(&id.0)
            .filter_map(|rev| self.session_by_rev(rev))
            .find(|session| session.id == *id)
    }

    /// Looks up an active or ended session by token. Applications can reuse a key for successive
    /// sessions, in which case this returns the newest.
    #[must_use]
    pub fn session_by_token(&self, token: &TokenHash) -> Option<Arc<Session>> {
        self.sessions_by_token(token).next()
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

    /// Looks up an active or ended session by its start index.
    #[must_use]
    pub fn session_by_rev(&self, rev: LogIndex) -> Option<Arc<Session>> {
        self.tables.sessions.get(rev).map(Arc::new)
    }

    /// Returns the session's row, provided that the stored record equals `session`.
    #[must_use]
    pub fn row_of(&self, session: &Session) -> Option<SessionRow> {
        self.has_record(session)
            .then(|| self.tables.sessions.row(session.rev))
            .flatten()
    }

    /// Whether the stored record equals `session`.
    #[must_use]
    pub fn has_record(&self, session: &Session) -> bool {
        self.tables.sessions.has_record(session)
    }

    /// Whether the row is still current and its session is not covered by a bulk revocation.
    #[must_use]
    pub fn is_unchanged(&self, row: &SessionRow) -> bool {
        let is_revoked = || {
            self.session_by_rev(row.rev())
                .is_none_or(|session| self.pending_ending(&session).is_some())
        };
        let has_pending = self.tables.cutoffs.len() > 0 || self.pending_theft().is_some();
        self.tables.sessions.has(row) && !(has_pending && is_revoked())
    }

    /// Returns the earliest cutoff or compromise recovery that covers the session, ignoring the
    /// status in its record.
    pub(crate) fn pending_ending(&self, session: &Session) -> Option<Ending> {
        let cutoff = self
            .indexes
            .earliest_cutoff(session)
            .map(|cutoff| cutoff.ending());
        let endings = cutoff.into_iter().chain(self.theft_ending(session));
        endings.min_by_key(|ending| ending.index)
    }

    /// Computes a session's status at `now` from its record, its deadline, and any bulk
    /// revocations.
    ///
    /// A session whose deadline passed before the bulk revocation counts as expired, not revoked.
    #[must_use]
    pub fn session_status(&self, session: &Session, now: Timestamp) -> SessionStatus {
        if session.ended.is_none()
            && let Some(ending) = self.pending_ending(session)
        {
            return match session.status_by_record(ending.at) {
                SessionStatus::Active => SessionStatus::Ended(ending),
                expired => expired,
            };
        }
        session.status_by_record(now)
    }

    /// Returns up to `limit` of a user's sessions with a `rev` above `after`, oldest first.
    #[must_use]
    pub fn sessions_of_user(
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
                .active_sessions_of(user, from, now)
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
    #[must_use]
    pub fn newest_sessions_of_user(
        &self,
        user: &str,
        now: Timestamp,
        most: usize,
    ) -> Vec<Arc<Session>> {
        let sessions = self.active_sessions_of(UserHash::for_user(Some(user)), 0, now);
        sessions.rev().take(most).collect()
    }

    /// Returns the start indexes of an application's active sessions, oldest first, and the index
    /// to resume from. Each call scans a limited number of sessions because it blocks writers.
    #[must_use]
    pub fn sessions_of_application(
        &self,
        application: &str,
        now: Timestamp,
        within: Range<LogIndex>,
        most: usize,
    ) -> (Vec<LogIndex>, Option<LogIndex>) {
        let mut found = Vec::new();
        for (looked_at, rev) in self
            .indexes
            .live
            .range(within.start.max(self.indexes.wide.floor()), within.end)
            .enumerate()
        {
            if found.len() == most || looked_at == VISITED_MAX {
                return (found, Some(rev));
            }
            let session = self
                .session_by_rev(rev)
                .filter(|session| session.client_id == application);
            if session
                .is_some_and(|session| self.session_status(&session, now) == SessionStatus::Active)
            {
                found.push(rev);
            }
        }
        (found, None)
    }

    /// Returns a user's active sessions, oldest first.
    pub(crate) fn active_sessions_of(
        &self,
        user: UserHash,
        from: LogIndex,
        now: Timestamp,
    ) -> impl DoubleEndedIterator<Item = Arc<Session>> {
        let uncovered = self
            .indexes
            .active_revs(user, from)
            .filter_map(|rev| self.session_by_rev(rev));
        uncovered.filter(move |session| {
            session.status_by_record(now) == SessionStatus::Active
                && self.theft_ending(session).is_none()
        })
    }

    /// Counts the sessions that `selector` would revoke at `now`.
    #[must_use]
    pub fn count_revocable(&self, selector: &Selector, now: Timestamp) -> u64 {
        match selector {
            Selector::SessionId(id) => self.count_active(self.session(id), now),
            Selector::Version(session) => self.count_active(self.session(&session.session_id), now),
            Selector::Token(token) => self.count_active(self.session_by_token(token), now),
            Selector::IssuedBefore(moment) => {
                self.count_active_below(self.first_rev_from(*moment), now)
            }
            Selector::Listed(revs) => revs
                .iter()
                .map(|rev| self.count_active(self.session_by_rev(*rev), now))
                .sum(),
            Selector::User(user) => {
                let excepted = user
                    .except_session_id
                    .and_then(|id| self.session(&id))
                    .filter(|it| it.user_id.as_ref() == Some(&user.user_id));
                self.count_active_of(UserHash::for_user(Some(&user.user_id)), now, |_| true)
                    - self.count_active(excepted, now)
            }
        }
    }

    fn count_active(&self, session: Option<Arc<Session>>, now: Timestamp) -> u64 {
        session.map_or(0, |it| {
            u64::from(self.session_status(&it, now) == SessionStatus::Active)
        })
    }

    /// Counts a user's active sessions that match `filter`. Above [`USER_EXACT_COUNT_MAX`], this is
    /// an upper bound that ignores `filter` and includes sessions not yet marked as expired.
    pub(crate) fn count_active_of(
        &self,
        user: UserHash,
        now: Timestamp,
        counts: impl Fn(&Session) -> bool,
    ) -> u64 {
        let at_most = self.indexes.active_of(user);
        if at_most > USER_COUNTED_EXACTLY_MAX {
            return at_most;
        }
        self.active_sessions_of(user, 0, now)
            .filter(|session| counts(session))
            .count() as u64
    }

    /// Counts the active sessions below `rev`. Above [`EXACT_COUNT_MAX`], the count includes
    /// sessions not yet marked as expired.
    pub(crate) fn count_active_below(&self, rev: LogIndex, now: Timestamp) -> u64 {
        let at_most = self.indexes.active_below(rev);
        if at_most > COUNTED_EXACTLY_MAX {
            return at_most;
        }
        let from = self.indexes.wide.floor();
        let live = self
            .indexes
            .live
            .range(from, rev.max(from))
            .filter_map(|rev| self.session_by_rev(rev));
        live.filter(|session| self.session_status(session, now) == SessionStatus::Active)
            .count() as u64
    }

    /// Returns the lowest start index from which all sessions started at or after `time`. Start
    /// indexes increase with time, which allows a binary search.
    pub(crate) fn first_rev_from(&self, moment: Timestamp) -> LogIndex {
        // Skip sessions that predate a clock recovery: they have ended, and their times are wrong.
        let set_back = self.tables.time.only().map_or(0, |time| time.recovered_by);
        let (mut low, mut high) = (set_back, self.last_applied + 1);
        while low < high {
            let middle = low + (high - low) / 2;
            let earlier = self
                .tables
                .sessions
                .range(middle..)
                .next()
                .is_some_and(|session| session.started_at < moment);
            if earlier {
                low = middle + 1
            } else {
                high = middle
            }
        }
        low
    }

    /// Counts the active sessions, including any not yet marked as expired.
    #[must_use]
    pub fn active_sessions(&self) -> u64 {
        self.indexes.active_below(LogIndex::MAX)
    }

    /// Counts the sessions that are marked as ended.
    #[must_use]
    pub fn tombstones(&self) -> u64 {
        self.indexes.users.ended_sessions()
    }
}

/// Queries for the maintenance tasks. Rows dated in the future predate a clock recovery. They are
/// treated as expired, because nothing relies on them and they would otherwise never age out.
impl State {
    /// Returns the `rev` and deadline of up to `max` sessions that need to be marked as expired,
    /// earliest deadline first.
    #[must_use]
    pub fn due(&self, now: Timestamp, max: usize) -> Vec<(LogIndex, Timestamp)> {
        self.indexes
            .deadlines
            .range(..=(now, LogIndex::MAX))
            .take(max)
            .map(|(deadline, rev)| (*rev, *deadline))
            .collect()
    }

    /// Counts the sessions that were revoked in bulk but are not yet marked as ended.
    #[must_use]
    pub fn endings_to_finalize(&self) -> u64 {
        self.indexes.live.len() - self.active_sessions()
    }

    /// Whether `DeleteExpired` would delete anything at `now`.
    #[must_use]
    pub fn has_expired_records(&self, now: Timestamp) -> bool {
        let of_sessions = self.old_tombstone(now).is_some() || self.old_revocation(now).is_some();
        let of_callers = self.old_outcome(now).is_some()
            || self.old_keyed(now).is_some()
            || self.old_api_key(now).is_some();
        let is_stolen = self
            .stolen_ended()
            .is_some_and(|ended| ended.clean_from.is_none());
        of_sessions
            || of_callers
            || is_stolen
            || self.old_invitation(now).is_some()
            || self.has_audit_to_forget(now)
            || self.idle_import(now).is_some()
            || self.expired_plain(now).next().is_some()
            || self.old_logout(now).is_some()
            || self.old_outbox_entry(now).is_some()
            || self.tables.exclusions.len() > 0 && !self.needs_exclusions()
    }

    /// Whether the audit log exceeds its size or age limit.
    pub(crate) fn has_audit_to_forget(&self, now: Timestamp) -> bool {
        let (chain, entries) = (self.audit_chain(), &self.tables.audit);
        entries.len() as u64 > chain.entries_max
            || entries.first().is_some_and(|it| chain.is_too_old(it, now))
    }

    pub(crate) fn old_tombstone(&self, now: Timestamp) -> Option<LogIndex> {
        let old = self.tombstone_older_than(
            self.policy()
                .tombstone_retention_ms
                .max(TOMBSTONE_LIFE_MIN_MS),
            now,
        );
        let from_the_future = |ends: &BTreeSet<(Timestamp, LogIndex)>| {
            let last = ends.last().filter(|(at, _)| *at > now);
            last.map(|(_, rev)| *rev)
        };
        old.or_else(|| from_the_future(&self.indexes.ends))
            .or_else(|| from_the_future(&self.indexes.key_ends))
    }

    /// Returns the oldest revocation that is no longer needed, allowing an extra `max_staleness`
    /// for nodes that learned of it late. Clock recovery revocations are retained for years, so the
    /// search skips them. This is safe because subscribers must resynchronize after a recovery
    /// anyway.
    pub(crate) fn old_revocation(&self, now: Timestamp) -> Option<LogIndex> {
        let margin_ms = self.policy_in_force().max_staleness_ms(now);
        let useless = |it: &&Arc<RevocationEntry>| {
            now.ms_since(self.known_until(it, now)) > margin_ms || it.at > now
        };
        let of_recoveries = usize::from(self.recoveries());
        self.tables
            .revocations
            .values()
            .take(of_recoveries.saturating_add(1))
            .find(useless)
            .map(|it| it.index)
    }

    /// Returns the oldest stored outcome, if its command can no longer be retried.
    pub(crate) fn old_outcome(&self, now: Timestamp) -> Option<LogIndex> {
        self.tables
            .outcomes
            .first()
            .filter(|it| now > it.until || it.until > now.plus_ms(REMEMBERED_MAX_MS))
            .map(|it| it.index)
    }
}

/// Revocations.
impl State {
    /// Returns up to `max` retained revocation entries with `after < index <= up_to`, in order.
    #[must_use]
    pub fn revocations_after(
        &self,
        after: LogIndex,
        upto: LogIndex,
        max: usize,
    ) -> Vec<Arc<RevocationEntry>> {
        match after.checked_add(1) {
            Some(from) if from <= upto => self
                .tables
                .revocations
                .range(from..=upto)
                .take(max)
                .cloned()
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the last retained revocation entry at or below `index`.
    #[must_use]
    pub fn last_revocation_upto(&self, index: LogIndex) -> Option<&Arc<RevocationEntry>> {
        self.tables.revocations.range(..=index).next_back()
    }

    /// Returns the highest index of any pruned revocation, or 0. A subscriber whose position is
    /// below it has missed a revocation.
    #[must_use]
    pub fn revocations_floor(&self) -> LogIndex {
        self.floor().revocations
    }

    pub(crate) fn floor(&self) -> Floor {
        self.tables.floor.only().map(|it| **it).unwrap_or_default()
    }
}
