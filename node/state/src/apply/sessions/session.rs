//! Creates sessions, and updates the attributes, claims, factors, expiration time, and last-seen
//! time of active sessions.

use super::browser::may_inherit;
use super::eviction::AddedData;
use super::operation::REASON_PAST_LIMIT;
use crate::apply::Entry;
use crate::apply::deduplication::CommandResult;
use crate::capacity::share::Share;
use crate::limits::{REPLACED_TOKENS_MAX, TOMBSTONE_EVICTIONS_PER_START};
use crate::queries::operations::Candidate;
use crate::rows::StoredOutcome;
use crate::{FACTORS_MAX, Resource, State, TOMBSTONE_RETENTION_MIN_MS, TOUCHES_MAX};
use curfew_model::command::{
    Event, Extend, KeyedData, Outcome, Patch, Rejection, SessionChange, Start, Touch,
};
use curfew_model::domain::{
    Blob, ChangeScope, EndCause, EndReason, EvictionDetails, LogIndex, Revocation,
    RevocationDetails, RevocationScope, Rotation, Session, SessionEnd, SessionLimits, SessionScope,
    SessionStatus, StateLimit, StoredSessionKey, Timestamp, TokenHash,
};
use std::sync::Arc;

impl State {
    pub(crate) fn start_session(
        &mut self,
        entry: Entry,
        mut start: Start,
    ) -> Result<Arc<Session>, Rejection> {
        if let Some(existing) = self.session(&start.session_id) {
            return resolve_duplicate_start(existing, &start);
        }
        let link = start.link;
        if link.is_some_and(|link| self.find_logout(&link).is_some()) {
            return Err(Rejection::LoggedOut);
        }
        let candidate = Candidate {
            user_id: start.user_id.as_deref(),
            tags: &start.tags,
            provider: link.map(|link| link.client),
            application: &start.client_id,
            started_at: (!self.includes_overlapping_changes()).then_some(entry.at),
        };
        let changes =
            self.overlapping_changes(start.request, (start.session_id, candidate), entry.at)?;
        for change in changes {
            self.include_in_login(&mut start, &change)?;
        }
        let anonymous = self.find_replaced_anonymous_session(entry, &start)?;
        self.check_lifetimes(&start)?;
        let ends_both = self.ends_both_replaced_sessions();
        let previous = ends_both
            .then(|| self.find_previous_login(entry, &start))
            .flatten();
        let (mut replaced, mut data) =
            match self.enter_browser(entry, &start, previous.as_ref(), anonymous.as_ref())? {
                Some(login) => (login.replaced, login.data),
                None => (
                    Vec::new(),
                    self.initial_data(&start, anonymous.as_deref(), previous.as_deref()),
                ),
            };
        if let Some(changes) = start.data_changes.take() {
            let old = data.filter(|_| !changes.clear);
            let changed = KeyedData::decode(old.as_ref().map_or(&[], |old| &old.0))
                .and_then(|old| old.change(&changes, self.policy().session_data_max_bytes));
            data = Some(changed.map_err(Rejection::BadValue)?);
        }
        let added = AddedData {
            bytes: data.as_ref().map_or(0, |data| data.0.len()),
            owner: anonymous.as_ref().map(|anonymous| anonymous.rev),
        };
        if !self.plans_evictions() {
            self.ensure_data_capacity_legacy(entry, added)?;
        }
        // A stored anonymous session's key is in the log, where a stolen cluster secret decrypts
        // it. If the login keeps that key, a compromise recovery must revoke the login too.
        let stored_key = anonymous
            .as_ref()
            .filter(|anonymous| anonymous.token == start.token && self.inherits_stored_keys())
            .and_then(|anonymous| anonymous.stored_key);
        let also_ended = anonymous.clone().filter(|_| previous.is_some());
        replaced.extend(
            previous
                .or(anonymous)
                .or_else(|| self.find_previous_login(entry, &start)),
        );
        let session = self.create_session(entry, start, &replaced, stored_key, added, true)?;
        if let Some(anonymous) = also_ended {
            self.remove_anonymous_session(entry, &anonymous);
        }
        self.activity.record_start(&session);
        if let Some(data) = data {
            self.add_data(&session, data);
        }
        if let Some(link) = link {
            self.link_session(entry, session.rev, link);
            // The provider may have capped the session's lifetime.
            return Ok(self.session_by_rev(session.rev).unwrap_or(session));
        }
        Ok(session)
    }

    /// Gives a login the claims and limits that it would have had after the change.
    fn include_in_login(&self, start: &mut Start, change: &SessionChange) -> Result<(), Rejection> {
        if let Some(patch) = &change.claims {
            let claims = self.merge_claims(&start.attributes, &start.claims, patch);
            start.claims = claims.ok_or(Rejection::ClaimsTooLarge)?;
        }
        if let Some(limit_ms) = change.limits.idle_timeout_ms {
            let policy = self.policy();
            let own_ms = start
                .idle_timeout_ms
                .or(policy.idle_timeout_ms)
                .or(policy.idle_timeout_max_ms);
            start.idle_timeout_ms = cap_idle_timeout(own_ms, Some(limit_ms));
        }
        let ages = [start.max_age_ms, change.limits.max_age_ms];
        start.max_age_ms = ages.into_iter().flatten().min();
        Ok(())
    }

    /// Returns the data of a new session, given the active sessions that its login ends.
    fn initial_data(
        &self,
        start: &Start,
        anonymous: Option<&Session>,
        previous: Option<&Session>,
    ) -> Option<Blob> {
        let data_of = |session: &Session| Some(self.session_data(session.rev)?.data);
        let Some(request) = start
            .previous_login
            .as_ref()
            .filter(|request| request.inherit_data)
        else {
            return start.data.clone().or_else(|| data_of(anonymous?));
        };
        // A token from before a step-up may revoke its session, but must not reveal the data.
        let previous = previous
            .filter(|session| session.token == request.token && may_inherit(start, session));
        anonymous
            .or(previous)
            .map_or_else(|| start.data.clone(), data_of)
    }

    /// Creates a session and ends those that it replaces. The per-user limit applies only if
    /// `is_new_login` is set.
    pub(crate) fn create_session(
        &mut self,
        entry: Entry,
        start: Start,
        replaced: &[Arc<Session>],
        stored_key: Option<StoredSessionKey>,
        data: AddedData,
        is_new_login: bool,
    ) -> Result<Arc<Session>, Rejection> {
        let actor = self.resolve_actor(entry, &start)?;
        let evicted = if is_new_login {
            let previous = replaced.iter().filter(|session| {
                is_previous_login(session, &start) || session.token == start.token
            });
            let previous: Vec<_> = previous.map(|session| session.rev).collect();
            self.check_user_session_limit(entry, &start, &previous)?
        } else {
            Vec::new()
        };
        if replaced.iter().any(|replaced| replaced.user_id.is_some()) {
            let share = if start.user_id.is_some() {
                Share::Normal
            } else {
                Share::Logout
            };
            self.check_revocation_share(&start.client_id, share)?;
        }
        match self.plans_evictions() {
            _ if self.is_exempt_from_limits(&start, stored_key) => {}
            true => self.ensure_session_capacity(entry, &start, data)?,
            false => self.ensure_session_capacity_legacy(entry, &start)?,
        }
        self.end_displaced_sessions(entry, &evicted, replaced, &start);
        let mut session = self.build_session(entry, start, stored_key);
        session.max_age_at = self.max_age_deadline(entry, &session);
        let session = Arc::new(self.with_actor(session, actor));
        self.indexes.insert_session(&session);
        self.write_session_row(&session);
        Ok(session)
    }

    /// The anonymous session that a login replaces: either the one that the request specifies or
    /// the one that currently has the supplied token. Rejects a token that belongs to another
    /// active session.
    fn find_replaced_anonymous_session(
        &mut self,
        entry: Entry,
        start: &Start,
    ) -> Result<Option<Arc<Session>>, Rejection> {
        let is_login = start.user_id.is_some();
        let is_replaceable = |session: &Arc<Session>| {
            is_login && session.user_id.is_none() && session.client_id == start.client_id
        };
        if !start.has_custom_token {
            if self.session_by_token(&start.token).is_some() {
                return Err(Rejection::AlreadyInUse);
            }
        } else if let Some(existing) = self.find_active_or_finalize(entry, &start.token) {
            return if is_replaceable(&existing) {
                Ok(Some(existing))
            } else {
                Err(Rejection::AlreadyInUse)
            };
        }
        let anonymous_token = start.anonymous_token.as_ref();
        Ok(anonymous_token
            .and_then(|token| self.find_active_or_finalize(entry, token))
            .filter(is_replaceable))
    }

    /// Finds the login that this one replaces, if the caller is allowed to revoke it.
    fn find_previous_login(&mut self, entry: Entry, start: &Start) -> Option<Arc<Session>> {
        let previous = start.previous_login.as_ref()?;
        let token = self.session_to_revoke(&previous.token)?.token;
        self.find_active_or_finalize(entry, &token)
            .filter(|session| {
                let may_revoke =
                    previous.allow_any_application || session.client_id == start.client_id;
                may_revoke && session.user_id.is_some() && !session.is_console()
            })
    }

    fn check_lifetimes(&self, start: &Start) -> Result<(), Rejection> {
        let policy = self.policy();
        if start
            .ttl_ms
            .is_some_and(|requested| requested > policy.session_ttl_max_ms)
        {
            return Err(Rejection::AboveCap(policy.session_ttl_max_ms));
        }
        match (policy.idle_timeout_max_ms, start.idle_timeout_ms) {
            (Some(cap), Some(requested)) if requested > cap => Err(Rejection::AboveCap(cap)),
            _ => Ok(()),
        }
    }

    fn build_session(
        &self,
        entry: Entry,
        start: Start,
        stored_key: Option<StoredSessionKey>,
    ) -> Session {
        let policy = self.policy();
        let mut idle_timeout_ms = start.idle_timeout_ms.or(policy.idle_timeout_ms);
        let mut idle_timeout_max_ms = policy.idle_timeout_max_ms;
        let ttl_ms = if start.user_id.is_some() {
            start.ttl_ms.unwrap_or(policy.session_ttl_ms)
        } else if stored_key.is_some_and(|key| !key.metadata.class.kind.is_session()) {
            (idle_timeout_ms, idle_timeout_max_ms) = (None, None);
            start.ttl_ms.unwrap_or(policy.visitor_ttl_ms)
        } else if start.browser.is_some() {
            // A browser's anonymous session lasts while it is used.
            idle_timeout_ms = cap_idle_timeout(idle_timeout_ms, Some(policy.visitor_ttl_ms));
            policy.session_ttl_max_ms.max(policy.visitor_ttl_ms)
        } else {
            let requested = start.ttl_ms.unwrap_or(policy.visitor_ttl_ms);
            requested.min(policy.visitor_ttl_ms)
        };
        Session {
            id: start.session_id,
            rev: entry.index,
            user_id: start.user_id,
            token: start.token,
            client_id: start.client_id,
            started_at: entry.at,
            last_seen_at: entry.at,
            expires_at: entry.at.plus_ms(ttl_ms),
            idle_timeout_ms: cap_idle_timeout(idle_timeout_ms, idle_timeout_max_ms),
            attributes: start.attributes,
            claims: start.claims,
            factors: start.factors,
            audience: start.audience,
            version: 1,
            ended: None,
            stored_key,
            changed_at: 0,
            actor: None,
            rotation: start.rotation.then(Rotation::default),
            replaced_tokens: Vec::new(),
            max_age_at: None,
            // An impersonation ends with the staff member's own session, so it needs no browser.
            browser: start.browser.filter(|_| start.actor.is_none()),
            is_provisional: start.is_provisional,
            tags: start.tags,
            limits: SessionLimits {
                idle_timeout_ms: None,
                max_age_ms: start.max_age_ms,
            },
            token_replaced_at: 0,
        }
    }

    /// If the state is full, evicts the oldest tombstones, falling back to anonymous sessions.
    /// Fails if it is still full or the application exceeds its share. Used only below
    /// the level of [`Self::plans_evictions`].
    fn ensure_session_capacity_legacy(
        &mut self,
        entry: Entry,
        start: &Start,
    ) -> Result<(), Rejection> {
        if start.user_id.is_none() {
            self.ensure_anonymous_capacity(entry)?;
        }
        let at_count_limit =
            |state: &Self| state.tables.sessions.len() as u64 >= state.policy().sessions_max;
        let is_full = |state: &Self| at_count_limit(state) || state.is_at_session_byte_limit(0);
        for _ in 0..TOMBSTONE_EVICTIONS_PER_START {
            if is_full(self) {
                match self.tombstone_older_than(TOMBSTONE_RETENTION_MIN_MS, entry.at) {
                    Some(rev) => self.remove_tombstone(rev),
                    None => drop(self.evict_oldest_anonymous_session(entry)),
                }
            }
        }
        if at_count_limit(self) {
            Err(Rejection::Overloaded(StateLimit::Sessions))
        } else {
            self.check_session_byte_limits(&start.client_id)
        }
    }

    /// Fails if sessions have reached the total or per-application size limit.
    pub(crate) fn check_session_byte_limits(&self, application: &str) -> Result<(), Rejection> {
        let limit = match () {
            () if self.is_at_session_byte_limit(0) => StateLimit::SessionBytes,
            () if self.is_at_application_byte_limit(application, 0) => StateLimit::ApplicationBytes,
            () => return Ok(()),
        };
        Err(Rejection::Overloaded(limit))
    }

    /// Ends the evicted and replaced sessions and publishes their revocations.
    fn end_displaced_sessions(
        &mut self,
        entry: Entry,
        evicted: &[Arc<Session>],
        replaced: &[Arc<Session>],
        start: &Start,
    ) {
        let revocations = evicted
            .iter()
            .filter_map(|session| session_revocation(session, None));
        let reason = |session: &Session| {
            if is_previous_login(session, start) {
                EndReason::NewLogin
            } else {
                EndReason::Replaced
            }
        };
        let replacements = replaced
            .iter()
            .filter_map(|session| session_revocation(session, Some(reason(session).to_string())));
        let revocations = revocations.chain(replacements).collect();
        self.publish_revocations(entry, revocations);
        for session in evicted {
            let cause = EndCause::Evicted(EvictionDetails {
                replaced_by: start.session_id,
            });
            self.mark_ended(
                session,
                SessionEnd {
                    at: entry.at,
                    index: entry.index,
                    cause: cause.clone(),
                },
            );
            self.close_login(entry, session, &cause);
        }
        for session in replaced {
            if session.user_id.is_none() {
                self.remove_anonymous_session(entry, session);
                continue;
            }
            self.mark_ended(
                session,
                SessionEnd {
                    at: entry.at,
                    index: entry.index,
                    cause: EndCause::Revoked(RevocationDetails {
                        by: start.client_id.clone(),
                        reason: Some(reason(session)),
                    }),
                },
            );
        }
    }
}

fn is_previous_login(session: &Session, start: &Start) -> bool {
    start.browser.is_some() && start.browser == session.browser
        || start.previous_login.as_ref().is_some_and(|previous| {
            previous.token == session.token || session.replaced_tokens.contains(&previous.token)
        })
}

/// Builds the feed revocation for a session. Returns `None` for anonymous sessions, which have no
/// JWTs.
pub(crate) fn session_revocation(session: &Session, reason: Option<String>) -> Option<Revocation> {
    let scope = RevocationScope::Session(SessionScope {
        session_id: session.id,
        user_id: session.user_id.clone()?,
    });
    Some(Revocation::new(scope, reason))
}

/// Builds the feed revocation for JWTs issued before a session changed.
pub(crate) fn change_revocation(session: &Session) -> Revocation {
    let scope = RevocationScope::Change(ChangeScope {
        session_id: session.id,
        user_id: session.user().to_owned(),
    });
    Revocation::new(scope, None)
}

/// Returns the existing session if `start` is a retry. The token may differ if the session has
/// since been modified.
fn resolve_duplicate_start(
    existing: Arc<Session>,
    start: &Start,
) -> Result<Arc<Session>, Rejection> {
    let same_token = existing.token == start.token || existing.version > 1;
    if same_token && existing.user_id == start.user_id && existing.client_id == start.client_id {
        Ok(existing)
    } else {
        Err(Rejection::AlreadyInUse)
    }
}

impl State {
    pub(crate) fn patch(&mut self, entry: Entry, patch: Patch) -> Result<CommandResult, Rejection> {
        let old = self.require_current_session(entry, &patch.session_id)?;
        if old.version != patch.expected_version {
            return Err(Rejection::VersionConflict(old.version));
        }
        let factors = match &patch.add_factor {
            Some(factor) => old
                .factors_after_adding(factor.clone(), FACTORS_MAX)
                .ok_or(Rejection::AboveCap(FACTORS_MAX as u64))?,
            None => old.factors.clone(),
        };
        if patch
            .token
            .and_then(|token| self.session_by_token(&token))
            .is_some_and(|other| other.rev != old.rev)
        {
            return Err(Rejection::AlreadyInUse);
        }
        // A stored session keeps its key at a step-up, but its earlier JWTs still end.
        let is_step_up = patch.add_factor.is_some() && self.policy().rotate_on_reauthentication;
        let ends_credentials = (patch.token.is_some() || is_step_up) && self.has_operations();
        let result = Candidate {
            tags: patch.tags.as_ref().unwrap_or(&old.tags),
            ..self.candidate(&old)
        };
        let mut changes = Vec::new();
        if patch.claims.is_some() || patch.tags.is_some() {
            changes = self.overlapping_changes(patch.request, (old.id, result), entry.at)?;
        } else if ends_credentials {
            self.check_overlap(patch.request, result, entry.at)?;
        }
        // Anonymous sessions have no JWTs.
        let revokes_jwts = (patch.revoke_old_jwts || ends_credentials || !changes.is_empty())
            && old.user_id.is_some();
        if revokes_jwts {
            self.check_revocation_share(&old.client_id, Share::Normal)?;
        }
        let mut new = Session {
            version: old.version.saturating_add(1),
            attributes: patch.attributes.unwrap_or_else(|| old.attributes.clone()),
            claims: patch.claims.unwrap_or_else(|| old.claims.clone()),
            tags: patch.tags.unwrap_or_else(|| old.tags.clone()),
            factors,
            ..Session::clone(&old)
        };
        if patch.add_factor.is_some() {
            // Adding a factor counts as activity.
            new.last_seen_at = entry.at;
        }
        if new.factors != old.factors {
            self.restart_max_age(entry, &mut new);
        }
        if let Some(token) = patch.token {
            new = self.with_new_token(new, token);
        }
        self.lower_limits(entry, &mut new, patch.limits);
        for change in &changes {
            self.lower_limits(entry, &mut new, change.limits);
            if let Some(patch) = &change.claims {
                let claims = self.merge_claims(&new.attributes, &new.claims, patch);
                new.claims = claims.ok_or(Rejection::ClaimsTooLarge)?;
            }
        }
        if new.status_from_record(entry.at) != SessionStatus::Active {
            let details = RevocationDetails {
                by: old.client_id.clone(),
                reason: Some(REASON_PAST_LIMIT.into()),
            };
            self.revoke_active(entry, &old, details);
            let ended = self.session_by_rev(old.rev).unwrap_or(old);
            return Err(Rejection::SessionEnded(ended));
        }
        let growth = patchable_bytes(&new).saturating_sub(patchable_bytes(&old));
        self.ensure_room_to_grow(entry, &old, growth)?;
        self.update_login(entry, (&old, &new), patch.limits)?;
        match (revokes_jwts, ends_credentials) {
            (true, true) => self.end_earlier_credentials(entry, &old, new),
            (true, false) => self.update_and_revoke_jwts(entry, &old, new),
            (false, _) => self.update_and_notify(&old, new),
        }
        Ok(CommandResult::applied(StoredOutcome::Session(old.rev)))
    }

    pub(crate) fn ensure_room_to_grow(
        &mut self,
        entry: Entry,
        old: &Session,
        bytes: usize,
    ) -> Result<(), Rejection> {
        if bytes > 0 {
            self.ensure_share(entry, &old.client_id, Resource::SessionBytes, 1)?;
            self.check_session_byte_limits(&old.client_id)?;
            let owner = Some(old.rev);
            self.ensure_memory(entry, &old.client_id, AddedData { bytes, owner })?;
        }
        Ok(())
    }

    pub(super) fn with_new_token(&self, mut session: Session, token: TokenHash) -> Session {
        if token != session.token && self.remembers_replaced_tokens() {
            session.replaced_tokens.insert(0, session.token);
            session.replaced_tokens.truncate(REPLACED_TOKENS_MAX);
        }
        session.token = token;
        // A new secret starts a new chain of refresh tokens.
        session.rotation = session.rotation.and(Some(Rotation::default()));
        session
    }

    /// Updates a session so that its earlier JWTs can't even be exchanged, and revokes the
    /// impersonations that they or its earlier token have started.
    pub(crate) fn end_earlier_credentials(
        &mut self,
        entry: Entry,
        old: &Session,
        mut new: Session,
    ) {
        new.token_replaced_at = entry.index;
        self.update_and_revoke_jwts(entry, old, new);
        self.revoke_impersonations_by_actor(entry, old.rev);
    }

    pub(crate) fn update_and_revoke_jwts(&mut self, entry: Entry, old: &Session, mut new: Session) {
        new.changed_at = entry.index;
        self.publish_revocations(entry, vec![change_revocation(&new)]);
        self.update_and_notify(old, new);
    }

    pub(crate) fn extend(
        &mut self,
        entry: Entry,
        extend: &Extend,
    ) -> Result<CommandResult, Rejection> {
        let old = self.require_active_session(entry, &extend.session_id)?;
        let cap = self.policy().session_ttl_max_ms;
        if extend.ttl_ms > cap {
            return Err(Rejection::AboveCap(cap));
        }
        let idle_timeout_ms =
            cap_idle_timeout(old.idle_timeout_ms, self.policy().idle_timeout_max_ms);
        // Extending a session counts as activity.
        self.update_and_notify(
            &old,
            Session {
                expires_at: self.extended_expiry(entry, &old, extend),
                idle_timeout_ms,
                last_seen_at: entry.at,
                ..Session::clone(&old)
            },
        );
        Ok(CommandResult::applied(StoredOutcome::Session(old.rev)))
    }

    /// Computes the new expiry under the current policy and provider limits. These limits may
    /// shorten the session, but never so much that its JWTs outlive it.
    fn extended_expiry(&self, entry: Entry, old: &Session, extend: &Extend) -> Timestamp {
        let jwt_ttl_ms = self.longest_jwt_ttl_seconds().saturating_mul(1000);
        let policy_limit = entry.at.plus_ms(if old.user_id.is_some() {
            self.policy().session_ttl_max_ms.max(jwt_ttl_ms)
        } else {
            self.policy().visitor_ttl_ms
        });
        let mut limit = self.latest_expiry(old);
        if old.actor.is_none() {
            limit = limit.max(old.expires_at.min(entry.at.plus_ms(jwt_ttl_ms)));
        }
        old.expires_at
            .max(entry.at.plus_ms(extend.ttl_ms))
            .min(policy_limit)
            .min(limit)
    }

    pub(crate) fn update_and_notify(&mut self, old: &Session, new: Session) {
        self.update_session(old, new);
        self.ledger.emit(Event::Changed(old.rev));
    }

    pub(crate) fn touch(&mut self, entry: Entry, touch: &Touch) -> Outcome {
        let seen = touch.seen.iter().take(TOUCHES_MAX);
        Outcome::Count(
            seen.map(|(rev, at)| u64::from(self.touch_one(entry, *rev, *at)))
                .sum(),
        )
    }

    /// Advances a session's last-seen time. Even a one-millisecond advance is applied, because the
    /// proposer has already reported the resulting idle deadline to a client.
    ///
    /// An ended session stays ended, even if it has merely passed its deadline, because other nodes
    /// may already have reported it as expired.
    fn touch_one(&mut self, entry: Entry, rev: LogIndex, seen_at: Timestamp) -> bool {
        let Some(old) = self.session_by_rev(rev) else {
            return false;
        };
        let last_seen_at = seen_at.min(entry.at);
        if last_seen_at <= old.last_seen_at || self.resolve_session_end(entry, &old).is_some() {
            return false;
        }
        self.update_session(
            &old,
            Session {
                last_seen_at,
                ..Session::clone(&old)
            },
        );
        true
    }
}

/// For both arguments, `None` means unlimited.
pub(crate) fn cap_idle_timeout(idle_timeout_ms: Option<u64>, cap_ms: Option<u64>) -> Option<u64> {
    match (idle_timeout_ms, cap_ms) {
        (Some(timeout), Some(cap)) => Some(timeout.min(cap)),
        (timeout, cap) => timeout.or(cap),
    }
}

/// Returns the total length of the strings that a patch can grow.
fn patchable_bytes(session: &Session) -> usize {
    session.attributes.len()
        + session.claims.len()
        + session.tags.iter().map(String::len).sum::<usize>()
        + session
            .factors
            .iter()
            .map(|factor| factor.method.len())
            .sum::<usize>()
}
