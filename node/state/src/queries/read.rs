//! The queries that readers use.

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

/// How many sessions one search for the sessions of an application visits at most.
const VISITED_MAX: usize = 5_000;

impl State {
    /// The identity of the cluster; `None` before its first command.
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

    /// `iss` of every new JWT; `None` before the first command.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        let changed = self
            .tables
            .issuers
            .only()
            .map(|issuers| issuers.present.as_str());
        changed.or_else(|| self.cluster().map(|facts| facts.issuer.as_str()))
    }

    /// The issuers before the current one. Their JWTs stay valid until they expire or their key
    /// ends.
    pub fn earlier_issuers(&self) -> impl Iterator<Item = &str> {
        self.tables
            .issuers
            .only()
            .into_iter()
            .flat_map(|issuers| issuers.earlier.iter().map(String::as_str))
    }

    /// `typ` of every new JWT.
    #[must_use]
    pub fn jwt_typ(&self) -> JwtTyp {
        self.tables
            .jwt_typ
            .only()
            .map_or(JwtTyp::AccessToken(()), |typ| **typ)
    }

    /// The settings that all nodes share; the default ones before the first command.
    #[must_use]
    pub fn policy(&self) -> &Arc<Policy> {
        &self.policy_in_force().policy
    }

    /// The policy with its version, and with the bounds of earlier policies that still count.
    #[must_use]
    pub fn policy_in_force(&self) -> &Arc<PolicyInForce> {
        self.tables.policy.only().unwrap_or(&self.unformed.policy)
    }

    /// How long a revocation made at `now` must be retained, milliseconds.
    #[must_use]
    pub fn revocation_retention_ms(&self, now: Timestamp) -> u64 {
        self.policy_in_force()
            .retention_ms(now, self.longest_jwt_ttl_seconds())
    }

    /// Until when a revocation must be retained. This is the time that was set when it was made, or
    /// a later one if the policy has become wider since.
    #[must_use]
    pub(crate) fn known_until(&self, entry: &RevocationEntry, now: Timestamp) -> Timestamp {
        entry
            .until
            .max(entry.at.plus_ms(self.revocation_retention_ms(now)))
    }

    /// The signing keys; none before the first command.
    #[must_use]
    pub fn keyring(&self) -> &Arc<Keyring> {
        self.tables.keyring.only().unwrap_or(&self.unformed.keyring)
    }

    /// The hash of the root API key; `None` before the first command.
    #[must_use]
    pub fn root_key(&self) -> Option<&SecretHash> {
        self.tables.root_key.only().map(|it| &it.hash)
    }

    /// The node id that was retired together with this store.
    #[must_use]
    pub fn retired_store(&self, store_uuid: StoreUuid) -> Option<NodeId> {
        self.tables
            .retired
            .values()
            .find(|it| it.store_uuid == store_uuid)
            .map(|it| it.node_id)
    }

    /// What was revoked after the last compromise, or `None` if there has not been one.
    #[must_use]
    pub fn stolen_ended(&self) -> Option<&StolenEnded> {
        self.tables.stolen_ended.only().map(|it| &**it)
    }

    /// What the command `RevokeExposed` would end at `now`. If it keeps the sessions, `kept_except` says
    /// how many end anyway.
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

    /// The API keys whose secret was revoked after the last compromise and has not been replaced
    /// yet.
    pub fn api_keys_without_secret(&self) -> impl Iterator<Item = &Arc<ApiKey>> {
        let ended_at = self.stolen_ended().map(|ended| ended.at);
        self.tables
            .api_keys
            .values()
            .filter(move |key| ended_at.is_some() && key.rotated_at == ended_at)
    }

    /// The store that used this node id before it was retired; `None` if the id is not retired.
    #[must_use]
    pub fn retired(&self, node_id: NodeId) -> Option<StoreUuid> {
        self.tables.retired.get(node_id).map(|it| it.store_uuid)
    }
}

/// API keys.
impl State {
    /// The API key of this id.
    #[must_use]
    pub fn api_key(&self, id: ApiKeyId) -> Option<&Arc<ApiKey>> {
        self.tables.api_keys.get(self.indexes.api_keys.by_id(id)?)
    }

    /// The API key whose current or previous secret has this hash. [`ApiKey::status`] says whether
    /// that secret is valid.
    #[must_use]
    pub fn api_key_by_hash(&self, hash: &SecretHash) -> Option<&Arc<ApiKey>> {
        self.tables
            .api_keys
            .get(self.indexes.api_keys.by_hash(hash)?)
    }

    /// Whether an API key has this name.
    #[must_use]
    pub fn has_api_key_named(&self, name: &str) -> bool {
        self.indexes.api_keys.has_name(name)
    }

    /// A page of the API keys, oldest first: those with an index above `after`, at most `limit`.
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

    /// Whether the secret with this hash is still valid at `now`. It may belong to the root key or
    /// to another API key.
    #[must_use]
    pub fn still_opens(&self, hash: &SecretHash, now: Timestamp) -> bool {
        let of_api_key = || {
            self.api_key_by_hash(hash)
                .is_some_and(|key| key.status(hash, now) == ApiKeyStatus::Good)
        };
        self.root_key() == Some(hash) || of_api_key()
    }

    /// The ends of the audit log, and how many entries it keeps.
    #[must_use]
    pub fn audit_chain(&self) -> AuditChain {
        self.tables
            .audit_chain
            .only()
            .map_or_else(AuditChain::default, |chain| **chain)
    }

    /// Whether the audit log still deletes the oldest entries whatever their kind.
    #[must_use]
    pub fn must_share_audit_log(&self) -> bool {
        self.tables.audit_shares.only().is_none()
    }

    /// The entries of the audit log with an index above `after`, oldest first.
    pub fn audit_after(&self, after: u64) -> impl Iterator<Item = &Arc<AuditEntry>> {
        self.tables
            .audit
            .range((Bound::Excluded(after), Bound::Unbounded))
    }

    /// The invitation of this id.
    #[must_use]
    pub fn invitation(&self, id: InvitationId) -> Option<&Arc<Invitation>> {
        self.invitations().find(|invitation| invitation.id == id)
    }

    /// All invitations, oldest first, including closed ones.
    pub fn invitations(&self) -> impl Iterator<Item = &Arc<Invitation>> {
        self.tables.invitations.values()
    }

    /// The oldest invitation that expired long enough ago to be deleted.
    pub(crate) fn old_invitation(&self, now: Timestamp) -> Option<LogIndex> {
        self.invitations()
            .find(|invitation| now.ms_since(invitation.expires_at) >= EXPIRED_INVITATION_LIFE_MS)
            .map(|invitation| invitation.index)
    }

    /// The API key that expired first, if it expired long enough ago to be deleted.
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
    /// The session of this id, active or ended.
    #[must_use]
    pub fn session(&self, id: &SessionId) -> Option<Arc<Session>> {
        self.indexes
            .by_id
            .candidates(&id.0)
            .filter_map(|rev| self.session_by_rev(rev))
            .find(|session| session.id == *id)
    }

    /// The session that has this token now, active or ended. Under a key of an application, sessions
    /// follow each other: this is the newest.
    #[must_use]
    pub fn session_by_token(&self, token: &TokenHash) -> Option<Arc<Session>> {
        self.sessions_by_token(token).next()
    }

    /// All sessions that had this token, newest first.
    pub fn sessions_by_token(&self, token: &TokenHash) -> impl Iterator<Item = Arc<Session>> {
        self.indexes
            .by_token
            .candidates(&token.0)
            .rev()
            .filter_map(|rev| self.session_by_rev(rev))
            .filter(move |session| session.token == *token)
    }

    /// The session that the entry of this index started, active or ended.
    #[must_use]
    pub fn session_by_rev(&self, rev: LogIndex) -> Option<Arc<Session>> {
        self.tables.sessions.get(rev).map(Arc::new)
    }

    /// The row of a session, if it has exactly this record.
    #[must_use]
    pub fn row_of(&self, session: &Session) -> Option<SessionRow> {
        self.has_record(session)
            .then(|| self.tables.sessions.row(session.rev))
            .flatten()
    }

    /// Whether the stored record of a session is exactly this one.
    #[must_use]
    pub fn has_record(&self, session: &Session) -> bool {
        self.tables.sessions.has_record(session)
    }

    /// Whether a session still has this row, and no revocation of many sessions has ended it.
    #[must_use]
    pub fn is_unchanged(&self, row: &SessionRow) -> bool {
        let is_revoked = || {
            self.session_by_rev(row.rev())
                .is_none_or(|session| self.pending_ending(&session).is_some())
        };
        let has_pending = self.tables.cutoffs.len() > 0 || self.pending_theft().is_some();
        self.tables.sessions.has(row) && !(has_pending && is_revoked())
    }

    /// The earliest bulk ending that covers a session, regardless of its record. It comes from
    /// either a cutoff or a compromise recovery.
    pub(crate) fn pending_ending(&self, session: &Session) -> Option<Ending> {
        let cutoff = self
            .indexes
            .earliest_cutoff(session)
            .map(|cutoff| cutoff.ending());
        let endings = cutoff.into_iter().chain(self.theft_ending(session));
        endings.min_by_key(|ending| ending.index)
    }

    /// The status of a session at `now`. It follows from the session's record, the wide revocations
    /// that cover it, and its deadline.
    ///
    /// If the deadline had passed before the wide revocation, the session counts as expired and not
    /// as revoked.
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

    /// A page of a user's sessions, oldest first: those with `rev` above `after`, at most `limit`.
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

    /// The active sessions of a user, newest first, at most `most`.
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

    /// The start indexes of the active sessions that an application's API keys have started, oldest
    /// first, and the index at which to continue the search. One call visits a limited number of
    /// sessions, because writers wait meanwhile.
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

    /// The active sessions of a user, oldest first.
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

    /// How many sessions a revocation would end at `now`.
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

    /// How many active sessions of a user `counts` accepts. Exact up to
    /// [`USER_COUNTED_EXACTLY_MAX`]. Above it, the count also includes the sessions that `counts`
    /// rejects, and expired sessions whose ending no entry has recorded yet.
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

    /// Exact up to [`COUNTED_EXACTLY_MAX`]. Above it, as [`State::count_active_of`].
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

    /// The lowest start index from which on every session started at `moment` or later. Start
    /// indexes rise with time, so a binary search finds it without visiting all sessions.
    pub(crate) fn first_rev_from(&self, moment: Timestamp) -> LogIndex {
        // Sessions that started before time was set back have ended, and their times cannot be
        // compared.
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

    /// How many sessions are active. The count includes expired sessions whose ending no entry has
    /// recorded yet.
    #[must_use]
    pub fn active_sessions(&self) -> u64 {
        self.indexes.active_below(LogIndex::MAX)
    }

    /// How many sessions have an ending in their record.
    #[must_use]
    pub fn tombstones(&self) -> u64 {
        self.indexes.users.ended_sessions()
    }
}

/// The work for the periodic tasks. A row whose time is later than now is from a time that was set
/// back. It would never become old, and nothing relies on it, so it counts as old.
impl State {
    /// The `rev` and the deadline of expired sessions whose ending no record has yet. Earliest
    /// deadline first, at most `max`.
    #[must_use]
    pub fn due(&self, now: Timestamp, max: usize) -> Vec<(LogIndex, Timestamp)> {
        self.indexes
            .deadlines
            .range(..=(now, LogIndex::MAX))
            .take(max)
            .map(|(deadline, rev)| (*rev, *deadline))
            .collect()
    }

    /// How many sessions have ended by a wide revocation, but have no ending in their record yet.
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

    /// Whether the audit log has too many entries, or its first one is too old.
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

    /// The oldest revocation that is no longer needed. It is kept for an additional
    /// `max_staleness`, for nodes that learned of it late. The revocation of a clock recovery is
    /// kept for years, so the search passes over it. That is safe, because a subscriber from before
    /// the recovery must start again anyway.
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

    /// The oldest remembered outcome, if its command can no longer be repeated.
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
    /// The retained revocation entries with `after < index <= upto`, in order, at most `max`.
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

    /// The last retained revocation entry at or below an index.
    #[must_use]
    pub fn last_revocation_upto(&self, index: LogIndex) -> Option<&Arc<RevocationEntry>> {
        self.tables.revocations.range(..=index).next_back()
    }

    /// The highest index of a revocation that was deleted; 0 if there is none. A subscriber whose
    /// position is below it has missed a revocation.
    #[must_use]
    pub fn revocations_floor(&self) -> LogIndex {
        self.floor().revocations
    }

    pub(crate) fn floor(&self) -> Floor {
        self.tables.floor.only().map(|it| **it).unwrap_or_default()
    }
}
