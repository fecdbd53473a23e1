//! Creates sessions, and updates the attributes, claims, factors, expiration time, and last-seen
//! time of active sessions.

use super::room::{AddedData, ROOM_PLAN_LEVEL};
use crate::apply::Entry;
use crate::apply::remember::CommandResult;
use crate::bounds::TOMBSTONES_DROPPED_PER_START;
use crate::index::live::UserHash;
use crate::queries::late_saves::REPLACED;
use crate::rows::StoredOutcome;
use crate::{EVICTIONS_MAX, FACTORS_MAX, State, TOMBSTONE_LIFE_MIN_MS, TOUCHES_MAX};
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::{Event, Extend, Outcome, Patch, Refusal, Start, Touch};
use curfew_model::domain::{
    CONSOLE_CLIENT_ID, Cause, ChangeScope, Ending, Evicted, LimitMode, LogIndex, Revocation,
    RevocationScope, Revoked, Rotation, Session, SessionScope, StateLimit, StoredSessionKey,
    Timestamp,
};
use std::sync::Arc;

impl State {
    pub(crate) fn start(&mut self, entry: Entry, start: Start) -> Result<Arc<Session>, Refusal> {
        if let Some(known) = self.session(&start.session_id) {
            return session_of_repeated_start(known, &start);
        }
        let link = start.link;
        if link.is_some_and(|link| self.logout_of(&link).is_some()) {
            return Err(Refusal::LoggedOut(()));
        }
        let visitor = self.visitor_who_logs_in(entry, &start)?;
        self.check_lifetimes(&start)?;
        let data = start.data.clone().or_else(|| {
            let carried = self.data(visitor.as_ref()?.rev)?;
            Some(carried.data)
        });
        let added = AddedData {
            bytes: data.as_ref().map_or(0, |data| data.0.len()),
            kept: visitor.as_ref().map(|visitor| visitor.rev),
        };
        if !self.has_level(ROOM_PLAN_LEVEL) {
            self.drop_visitors_for_data(entry, added)?;
        }
        // The log contains the encrypted key of a stored anonymous session. If the login keeps that
        // key, a compromise recovery must revoke the login too.
        let own_key = visitor
            .as_ref()
            .filter(|visitor| visitor.token == start.token && self.has_level(APPLICATIONS_LEVEL))
            .and_then(|visitor| visitor.own_key);
        let replaced = visitor.or_else(|| self.earlier_login(entry, &start));
        let session = self.begin(entry, start, replaced.as_ref(), own_key, added, true)?;
        self.activity.started(&session);
        if let Some(data) = data {
            self.add_data(session.rev, data);
        }
        if let Some(link) = link {
            self.link_session(entry, session.rev, link);
            // The provider may have capped the session's lifetime.
            return Ok(self.session_by_rev(session.rev).unwrap_or(session));
        }
        Ok(session)
    }

    /// Creates a session and ends the one that it replaces. The per-user limit applies only if
    /// `is_new_login` is set.
    pub(crate) fn begin(
        &mut self,
        entry: Entry,
        start: Start,
        replaced: Option<&Arc<Session>>,
        own_key: Option<StoredSessionKey>,
        data: AddedData,
        is_new_login: bool,
    ) -> Result<Arc<Session>, Refusal> {
        let actor = self.actor(entry, &start)?;
        let evicted = match is_new_login {
            true => {
                let earlier = replaced.filter(|it| is_earlier_login(it, &start));
                self.over_the_limit(entry, &start, earlier.map(|it| it.rev))?
            }
            false => Vec::new(),
        };
        if replaced.is_some_and(|replaced| replaced.user_id.is_some()) {
            self.has_room_for_a_revocation()?;
        }
        match self.has_level(ROOM_PLAN_LEVEL) {
            true => self.make_room_for_start(entry, &start, data)?,
            false => self.make_room(entry, &start)?,
        }
        self.make_way(entry, &evicted, replaced, &start);
        let session = Arc::new(self.with_actor(self.record(entry, start, own_key), actor));
        self.indexes.started(&session);
        self.store_session(&session);
        Ok(session)
    }

    /// The anonymous session that a login replaces: either the one that the request specifies or
    /// the one that currently has the supplied token. Rejects a token that belongs to another
    /// active session.
    fn visitor_who_logs_in(
        &mut self,
        entry: Entry,
        start: &Start,
    ) -> Result<Option<Arc<Session>>, Refusal> {
        let has_logged_in = start.user_id.is_some();
        let is_theirs = |session: &Arc<Session>| {
            has_logged_in && session.user_id.is_none() && session.client_id == start.client_id
        };
        if !start.own_token {
            if self.session_by_token(&start.token).is_some() {
                return Err(Refusal::Taken(()));
            }
        } else if let Some(present) = self.active_under(entry, &start.token) {
            return if is_theirs(&present) {
                Ok(Some(present))
            } else {
                Err(Refusal::Taken(()))
            };
        }
        let named = start.visitor.as_ref();
        Ok(named
            .and_then(|token| self.active_under(entry, token))
            .filter(is_theirs))
    }

    /// Finds the login that this one replaces, if the caller is allowed to revoke it.
    fn earlier_login(&mut self, entry: Entry, start: &Start) -> Option<Arc<Session>> {
        let earlier = start.earlier.as_ref()?;
        self.active_under(entry, &earlier.token).filter(|it| {
            let may_end = earlier.is_of_any_application || it.client_id == start.client_id;
            may_end && it.user_id.is_some() && !it.is_of_console()
        })
    }

    fn check_lifetimes(&self, start: &Start) -> Result<(), Refusal> {
        let policy = self.policy();
        if start
            .ttl_ms
            .is_some_and(|asked| asked > policy.session_ttl_max_ms)
        {
            return Err(Refusal::AboveCap(policy.session_ttl_max_ms));
        }
        match (policy.idle_timeout_max_ms, start.idle_timeout_ms) {
            (Some(cap), Some(asked)) if asked > cap => Err(Refusal::AboveCap(cap)),
            _ => Ok(()),
        }
    }

    fn record(&self, entry: Entry, start: Start, own_key: Option<StoredSessionKey>) -> Session {
        let policy = self.policy();
        let ttl_ms = if start.user_id.is_some() {
            start.ttl_ms.unwrap_or(policy.session_ttl_ms)
        } else {
            let own = start.ttl_ms.unwrap_or(policy.visitor_ttl_ms);
            own.min(policy.visitor_ttl_ms)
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
            idle_timeout_ms: capped(
                start.idle_timeout_ms.or(policy.idle_timeout_ms),
                policy.idle_timeout_max_ms,
            ),
            attributes: start.attributes,
            claims: start.claims,
            factors: start.factors,
            audience: start.audience,
            version: 1,
            ended: None,
            own_key,
            changed_at: 0,
            actor: None,
            rotation: start.rotation.then(Rotation::default),
        }
    }

    /// Returns the oldest sessions to evict under the per-user limit, or rejects the login. The
    /// limit ignores console, anonymous, and impersonation sessions, other user groups, and
    /// `previous_login`.
    fn over_the_limit(
        &self,
        entry: Entry,
        start: &Start,
        earlier: Option<LogIndex>,
    ) -> Result<Vec<Arc<Session>>, Refusal> {
        let Some(limit) = self
            .policy()
            .sessions_per_user
            .filter(|_| start.user_id.is_some() && start.client_id != CONSOLE_CLIENT_ID)
            .filter(|_| start.actor.is_none())
        else {
            return Ok(Vec::new());
        };
        let (user, max) = (
            UserHash::for_user(start.user_id.as_deref()),
            limit.max.max(1),
        );
        // Fast path: this count is an upper bound.
        if self.indexes.users.uncovered_of(user) < max {
            return Ok(Vec::new());
        }
        let is_limited = |it: &Session| is_limited(it) && Some(it.rev) != earlier;
        let counted = || {
            self.active_sessions_of(user, 0, entry.at)
                .filter(|it| is_limited(it) && self.share_users(&it.client_id, &start.client_id))
        };
        let active = if self.has_applications() {
            // The approximate count for large numbers would include other applications' sessions.
            let enough =
                usize::try_from(max).map_or(usize::MAX, |it| it.saturating_add(EVICTIONS_MAX));
            counted().take(enough).count() as u64
        } else {
            self.count_active_of(user, entry.at, is_limited)
        };
        let excess = (active + 1).saturating_sub(max);
        match limit.mode {
            _ if excess == 0 => Ok(Vec::new()),
            LimitMode::Refuse(()) => Err(Refusal::SessionLimit(max)),
            LimitMode::EvictOldest(()) => {
                self.has_room_for_a_revocation()?;
                let excess = usize::try_from(excess)
                    .unwrap_or(EVICTIONS_MAX)
                    .min(EVICTIONS_MAX);
                Ok(counted().take(excess).collect())
            }
        }
    }

    /// If the state is full, evicts the oldest tombstones, falling back to anonymous sessions.
    /// Fails if it is still full or the application exceeds its share. Used only below
    /// [`EVICTION_PLAN_LEVEL`].
    fn make_room(&mut self, entry: Entry, start: &Start) -> Result<(), Refusal> {
        if start.user_id.is_none() {
            self.make_room_for_a_visitor(entry)?;
        }
        let has_too_many =
            |state: &Self| state.tables.sessions.len() as u64 >= state.policy().sessions_max;
        let is_full = |state: &Self| has_too_many(state) || state.sessions_fill_their_room(0);
        for _ in 0..TOMBSTONES_DROPPED_PER_START {
            if is_full(self) {
                match self.tombstone_older_than(TOMBSTONE_LIFE_MIN_MS, entry.at) {
                    Some(rev) => self.forget_session(rev),
                    None => drop(self.drop_oldest_visitor(entry)),
                }
            }
        }
        if has_too_many(self) {
            Err(Refusal::Overloaded(StateLimit::Sessions))
        } else {
            self.has_bytes_left(&start.client_id)
        }
    }

    /// Fails if sessions have reached the total or per-application size limit.
    pub(crate) fn has_bytes_left(&self, application: &str) -> Result<(), Refusal> {
        let bound = match () {
            () if self.sessions_fill_their_room(0) => StateLimit::SessionBytes,
            () if self.application_fills_its_room(application, 0) => StateLimit::ApplicationBytes,
            () => return Ok(()),
        };
        Err(Refusal::Overloaded(bound))
    }

    /// Ends the evicted and replaced sessions and publishes their revocations.
    fn make_way(
        &mut self,
        entry: Entry,
        evicted: &[Arc<Session>],
        replaced: Option<&Arc<Session>>,
        start: &Start,
    ) {
        let reported = evicted
            .iter()
            .filter_map(|session| of_session(session, None));
        let is_earlier = replaced.is_some_and(|it| is_earlier_login(it, start));
        let replaced_reason = || Some(if is_earlier { NEW_LOGIN } else { REPLACED }.to_owned());
        let reported = reported
            .chain(replaced.and_then(|session| of_session(session, replaced_reason())))
            .collect();
        self.tell_revoked(entry, reported);
        for session in evicted {
            let cause = Cause::Evicted(Evicted {
                by: start.session_id,
            });
            self.end(
                session,
                Ending {
                    at: entry.at,
                    index: entry.index,
                    cause,
                },
            );
        }
        match replaced {
            Some(session) if session.user_id.is_none() => self.remove_visitor(entry, session),
            Some(session) => self.end(
                session,
                Ending {
                    at: entry.at,
                    index: entry.index,
                    cause: Cause::Revoked(Revoked {
                        by: start.client_id.clone(),
                        reason: replaced_reason(),
                    }),
                },
            ),
            None => {}
        }
    }
}

/// The revocation reason for a replaced login. Client packages recognize it and don't clear the
/// cookie, because the browser may already have the new one.
const NEW_LOGIN: &str = "new login in the same browser";

fn is_earlier_login(session: &Session, start: &Start) -> bool {
    start
        .earlier
        .as_ref()
        .is_some_and(|earlier| earlier.token == session.token)
}

/// Whether `sessions_per_user_max` applies to a session.
fn is_limited(session: &Session) -> bool {
    !session.is_of_console() && session.actor.is_none()
}

/// Builds the feed revocation for a session. Returns `None` for anonymous sessions, which have no
/// JWTs.
pub(crate) fn of_session(session: &Session, reason: Option<String>) -> Option<Revocation> {
    let scope = RevocationScope::Session(SessionScope {
        session_id: session.id,
        user_id: session.user_id.clone()?,
    });
    Some(Revocation::new(scope, reason))
}

/// Builds the feed revocation for JWTs issued before a session changed.
pub(crate) fn of_change(session: &Session) -> Revocation {
    let scope = RevocationScope::Change(ChangeScope {
        session_id: session.id,
        user_id: session.user().to_owned(),
    });
    Revocation::new(scope, None)
}

/// Returns the existing session if `start` is a retry. The token may differ if the session has
/// since been modified.
fn session_of_repeated_start(known: Arc<Session>, start: &Start) -> Result<Arc<Session>, Refusal> {
    let same_token = known.token == start.token || known.version > 1;
    if same_token && known.user_id == start.user_id && known.client_id == start.client_id {
        Ok(known)
    } else {
        Err(Refusal::Taken(()))
    }
}

impl State {
    pub(crate) fn patch(&mut self, entry: Entry, patch: Patch) -> Result<CommandResult, Refusal> {
        let old = self.active(entry, &patch.session_id)?;
        if old.version != patch.expected_version {
            return Err(Refusal::VersionConflict(old.version));
        }
        let factors = match &patch.add_factor {
            Some(factor) => old
                .factors_with(factor.clone(), FACTORS_MAX)
                .ok_or(Refusal::AboveCap(FACTORS_MAX as u64))?,
            None => old.factors.clone(),
        };
        if patch
            .token
            .and_then(|token| self.session_by_token(&token))
            .is_some_and(|other| other.rev != old.rev)
        {
            return Err(Refusal::Taken(()));
        }
        // Anonymous sessions have no JWTs.
        let at_once = patch.at_once && old.user_id.is_some();
        if at_once {
            self.has_room_for_a_revocation()?;
        }
        // Adding a factor counts as activity.
        let last_seen_at = if patch.add_factor.is_some() {
            entry.at
        } else {
            old.last_seen_at
        };
        let changed_at = if at_once { entry.index } else { old.changed_at };
        let new = Session {
            last_seen_at,
            factors,
            changed_at,
            ..patched(&old, patch)
        };
        if text_bytes(&new) > text_bytes(&old) {
            self.has_bytes_left(&old.client_id)?;
        }
        if at_once {
            self.tell_revoked(entry, vec![of_change(&new)]);
        }
        self.put_changed(&old, new);
        Ok(CommandResult::once(StoredOutcome::Session(old.rev)))
    }

    pub(crate) fn extend(
        &mut self,
        entry: Entry,
        extend: &Extend,
    ) -> Result<CommandResult, Refusal> {
        let old = self.active(entry, &extend.session_id)?;
        let cap = self.policy().session_ttl_max_ms;
        if extend.ttl_ms > cap {
            return Err(Refusal::AboveCap(cap));
        }
        let idle_timeout_ms = capped(old.idle_timeout_ms, self.policy().idle_timeout_max_ms);
        // Extending a session counts as activity.
        self.put_changed(
            &old,
            Session {
                expires_at: self.extended(entry, &old, extend),
                idle_timeout_ms,
                last_seen_at: entry.at,
                ..Session::clone(&old)
            },
        );
        Ok(CommandResult::once(StoredOutcome::Session(old.rev)))
    }

    /// Computes the new expiry under the current policy and provider limits. These may shorten the
    /// session, but it never expires before its JWTs.
    fn extended(&self, entry: Entry, old: &Session, extend: &Extend) -> Timestamp {
        let longest_ms = self.longest_jwt_ttl_seconds().saturating_mul(1000);
        let last = entry.at.plus_ms(if old.user_id.is_some() {
            self.policy().session_ttl_max_ms.max(longest_ms)
        } else {
            self.policy().visitor_ttl_ms
        });
        let mut limit = self.latest_expiry(old);
        if old.actor.is_none() {
            limit = limit.max(old.expires_at.min(entry.at.plus_ms(longest_ms)));
        }
        old.expires_at
            .max(entry.at.plus_ms(extend.ttl_ms))
            .min(last)
            .min(limit)
    }

    fn put_changed(&mut self, old: &Session, new: Session) {
        self.put_session(old, new);
        self.ledger.tell(Event::Changed(old.rev));
    }

    pub(crate) fn touch(&mut self, entry: Entry, touch: &Touch) -> Outcome {
        let seen = touch.seen.iter().take(TOUCHES_MAX);
        Outcome::Count(
            seen.map(|(rev, at)| u64::from(self.touch_one(entry, *rev, *at)))
                .sum(),
        )
    }

    /// Accepts any later timestamp, even if it is later by only a millisecond. The proposing node
    /// has already promised the resulting idle deadline, possibly without knowing that another node
    /// is proposing one too.
    ///
    /// An ended session stays ended, even if it has merely passed its deadline, because other nodes
    /// may already have reported it as expired.
    fn touch_one(&mut self, entry: Entry, rev: LogIndex, seen: Timestamp) -> bool {
        let Some(old) = self.session_by_rev(rev) else {
            return false;
        };
        let last_seen_at = seen.min(entry.at);
        if last_seen_at <= old.last_seen_at || self.ending_of(entry, &old).is_some() {
            return false;
        }
        self.put_session(
            &old,
            Session {
                last_seen_at,
                ..Session::clone(&old)
            },
        );
        true
    }
}

/// If the policy caps the idle timeout, a session without an idle timeout gets the cap.
pub(crate) fn capped(idle_timeout_ms: Option<u64>, cap_ms: Option<u64>) -> Option<u64> {
    match (idle_timeout_ms, cap_ms) {
        (Some(own), Some(cap)) => Some(own.min(cap)),
        (own, cap) => own.or(cap),
    }
}

/// Returns the total length of the strings that a patch can grow.
fn text_bytes(session: &Session) -> usize {
    session.attributes.len()
        + session.claims.len()
        + session
            .factors
            .iter()
            .map(|factor| factor.method.len())
            .sum::<usize>()
}

fn patched(old: &Session, patch: Patch) -> Session {
    let mut new = old.clone();
    new.version = old.version.saturating_add(1);
    new.attributes = patch.attributes.unwrap_or(new.attributes);
    new.claims = patch.claims.unwrap_or(new.claims);
    if let Some(token) = patch.token {
        new.token = token;
        // A new secret starts a new chain of refresh tokens.
        new.rotation = old.rotation.and(Some(Rotation::default()));
    }
    new
}
