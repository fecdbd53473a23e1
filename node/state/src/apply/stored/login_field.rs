//! Applies the login field to a stored session, and ends or changes all keys of a login together.
//! `logins.rs` describes what a login remembers.

use crate::State;
use crate::apply::Entry;
use crate::apply::deduplication::CommandResult;
use crate::apply::sessions::operation::REASON_PAST_LIMIT;
use crate::capacity::share::Share;
use crate::limits::{CORRECTIONS_MAX, LOGIN_KEYS_MAX};
use crate::queries::late_saves::key_record;
use crate::queries::operations::Candidate;
use crate::rows::StoredOutcome;
use crate::rows::logins::{CarriedField, FieldScope, Login, patch_between};
use curfew_model::command::{Action, LoginDetails, LoginField, Rejection, StoreSession};
use curfew_model::domain::{
    Actor, EndCause, EvictionDetails, KeyLogin, LogIndex, ProviderLink, RevocationDetails, Session,
    SessionLimits, SessionStatus, StateLimit,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a save or a reindex has found out about a login.
pub(super) struct Description {
    /// `None` leaves the session's tags unchanged.
    pub(super) tags: Option<Vec<String>>,
    pub(super) details: LoginDetails,
}

impl Description {
    /// Returns `None` unless the value says something new about the key's login.
    pub(super) fn from_save(current: Option<&Session>, put: &StoreSession) -> Option<Self> {
        let actor = |actor: &Actor| (actor.user_id.clone(), actor.reason.clone());
        let current = current.filter(|current| current.user_id == put.user_id);
        let old_digest = current.and_then(Session::login).map(|login| login.digest);
        let old_actor = (current.and_then(|current| current.actor.as_ref()))
            .filter(|actor| actor.is_within_login());
        let tags = &put.metadata.tags;
        let is_same = old_digest == put.login_field().map(|field| field.digest)
            && old_actor.map(actor) == put.actor().map(actor)
            && (current.zip(tags.as_ref())).is_none_or(|(current, tags)| current.tags == *tags);
        (!is_same && !put.metadata.is_unreadable).then(|| Self {
            tags: tags.clone(),
            details: put.metadata.details.as_deref().cloned().unwrap_or_default(),
        })
    }
}

impl State {
    /// Fails if the key would become one impersonation too many.
    pub(super) fn check_room_for_actor(&self, current: Option<&Session>) -> Result<(), Rejection> {
        let has_room = self.has_room_to_impersonate()
            || current.is_some_and(|current| current.actor.is_some());
        let error = Rejection::Overloaded(StateLimit::ImpersonationSessions);
        has_room.then_some(()).ok_or(error)
    }

    /// Updates a stored login from its value. Returns `false` if that has ended the session.
    pub(super) fn describe_session(
        &mut self,
        entry: Entry,
        rev: LogIndex,
        Description { tags, details }: Description,
        link: Option<ProviderLink>,
    ) -> bool {
        let old = self.active_session_by_rev(entry, rev);
        let Some(old) = old.filter(|old| old.user_id.is_some()) else {
            return true;
        };
        let mut new = Session::clone(&old);
        new.tags = tags.unwrap_or(new.tags);
        if old.actor.as_ref().is_none_or(Actor::is_within_login) {
            let session_id = old.id;
            new.actor = (details.actor).map(|actor| Actor {
                session_id,
                ..actor
            });
        }
        let has_field = details.field.is_some();
        if let Some(field) = details.field {
            self.follow_field(entry, &mut new, field, link.or(self.link(rev)));
        }
        if new == *old {
            return true;
        }
        // A reindex that also changes the user has already revoked the JWTs.
        let has_jwts = old.rev.max(old.changed_at) < entry.index;
        let loses_tag = old.tags.iter().any(|tag| !new.tags.contains(tag));
        let is_step_up = self.policy().rotate_on_reauthentication
            && new
                .factors
                .iter()
                .any(|factor| !old.factors.contains(factor));
        new.version = (old.version).saturating_add((old.rev < entry.index).into());
        let is_active = new.status_from_record(entry.at) == SessionStatus::Active;
        if has_jwts && is_step_up {
            self.end_earlier_credentials(entry, &old, new.clone());
        } else if has_jwts && (has_field || loses_tag || new.actor != old.actor) {
            self.update_and_revoke_jwts(entry, &old, new.clone());
        } else {
            self.update_and_notify(&old, new.clone());
        }
        if !is_active && let Some(session) = self.session_by_rev(rev) {
            let details = RevocationDetails {
                by: session.client_id.clone(),
                reason: Some(REASON_PAST_LIMIT.into()),
            };
            self.revoke_active(entry, &session, details);
        }
        // Some frameworks leave the old key behind whenever they change the session ID.
        if let keys @ [oldest, ..] = &self.live_keys(&new)[..]
            && keys.len() > LOGIN_KEYS_MAX
            && let Some(oldest) = self.session_by_rev(*oldest)
        {
            let replaced_by = new.id;
            let cause = EndCause::Evicted(EvictionDetails { replaced_by });
            self.end_active(entry, &oldest, cause);
        }
        is_active
    }

    /// Gives a session the claims, factors, and limits of its field and its login.
    fn follow_field(
        &mut self,
        entry: Entry,
        session: &mut Session,
        field: LoginField,
        link: Option<ProviderLink>,
    ) {
        let mut login = self.login(field.id).map_or_else(
            || Login {
                key: self.tables.logins.next_key(entry.index),
                id: field.id,
                known_since: entry.index,
                started_at: session.started_at,
                limits: session.limits,
                is_revoked: false,
                fields: Vec::new(),
                corrections: BTreeMap::new(),
            },
            |login| Login::clone(login),
        );
        let earlier_deadline = match session.login() {
            Some(_) => session.max_age_at,
            None => self.newest_key(login.key).and_then(|key| key.max_age_at),
        };
        let carried = login.carry(CarriedField {
            since: entry.index,
            user_id: session.user().to_owned(),
            tags: session.tags.clone(),
            claims: field.claims,
            released_at: None,
        });
        let mut key = key_record(session);
        key.metadata.login = Some(KeyLogin {
            key: login.key,
            started_at: login.started_at,
            digest: field.digest,
            field_since: carried.since,
        });
        session.stored_key = Some(key);
        // An operation has skipped the login if no key had a matching field at the time.
        let candidate = Candidate {
            provider: link.map(|link| link.client),
            ..self.candidate(session)
        };
        for record in self.operations_on(candidate, login.known_since + 1) {
            if let Action::Change(change) = &record.action
                && record.except_login != Some(login.key)
            {
                let scope = FieldScope::from(&record.selection);
                let patch = change.claims.as_deref();
                login.record_change((record.index, &scope), patch, change.limits);
            }
        }
        let others = (self.login_revs(login.key, true)).filter(|rev| *rev != session.rev);
        let held = others.filter_map(|rev| Some(self.session_by_rev(rev)?.login()?.field_since));
        let held: Vec<_> = held.chain([carried.since]).collect();
        login.forget(&held, entry.at, self.login_retention_ms());
        login.limits = login.limits.min(field.limits);

        session.claims = login.corrected_claims(&carried);
        session.factors = field.factors;
        if let Some(attributes) = field.attributes {
            session.attributes = attributes;
        }
        let was_at_max_age = session.max_age_at == Some(session.expires_at);
        let deadline = self.max_age_deadline(entry, session);
        session.max_age_at = deadline.and(deadline.max(earlier_deadline));
        if was_at_max_age && let Some(data) = self.session_data(session.rev) {
            *session = self.with_renewed_ttl(entry, session, data.ttl_ms).0;
        }
        session.expires_at = session.expires_at.min(self.latest_expiry(session));
        self.lower_limits(entry, session, login.limits);
        self.put_login(login);
    }

    /// Records a change through the API, so that saving the old field can't undo it. Returns `false` if
    /// the login has no room for it.
    pub(crate) fn correct_login(
        &mut self,
        session: &Session,
        change: (LogIndex, &FieldScope),
        patch: Option<&str>,
        limits: SessionLimits,
    ) -> bool {
        let Some(mut login) = self.login_of(session).map(|login| Login::clone(login)) else {
            return true;
        };
        let max = login.corrections.len().max(CORRECTIONS_MAX);
        login.record_change(change, patch, limits);
        let fits = login.corrections.len() <= max;
        if fits {
            self.put_login(login);
        }
        fits
    }

    /// Extends the update of one session to its whole login, before `new` is stored.
    pub(crate) fn update_login(
        &mut self,
        entry: Entry,
        (old, new): (&Session, &Session),
        limits: SessionLimits,
    ) -> Result<(), Rejection> {
        if old.login().is_none() || old.claims == new.claims && limits.is_empty() {
            return Ok(());
        }
        let patch = patch_between(&old.claims, &new.claims);
        let scope = FieldScope {
            user_id: old.user_id.clone(),
            tag: None,
        };
        if !self.correct_login(old, (entry.index, &scope), Some(&patch), limits) {
            return Err(Rejection::ClaimsTooLarge);
        }
        for other in self.settled_keys(entry, old) {
            if other.user_id == old.user_id {
                let claims = self.merge_claims(&other.attributes, &other.claims, &patch);
                let mut changed = Session {
                    claims: claims.unwrap_or_else(|| new.claims.clone()),
                    version: other.version.saturating_add(1),
                    ..Session::clone(&other)
                };
                self.lower_limits(entry, &mut changed, limits);
                self.update_and_revoke_jwts(entry, &other, changed);
            }
        }
        Ok(())
    }

    /// Ends the JWTs that a login's other keys have so far, because the logout of `session` may have
    /// left those keys behind.
    pub(crate) fn end_jwts_of_login(&mut self, entry: Entry, session: &Session) {
        for other in self.settled_keys(entry, session) {
            if other.token_replaced_at < entry.index {
                self.end_earlier_credentials(entry, &other, Session::clone(&other));
            }
        }
    }

    /// Returns the login's other active sessions, once no unfinished operation selects them.
    fn settled_keys(&mut self, entry: Entry, session: &Session) -> Vec<Arc<Session>> {
        let mut revs = self.live_keys(session);
        revs.retain(|rev| {
            let other = self.active_session_by_rev(entry, *rev);
            other.is_some_and(|other| {
                *rev != session.rev && self.settle_session(entry, &other).is_ok()
            })
        });
        let active = |rev| self.active_session_by_rev(entry, rev);
        revs.into_iter().filter_map(active).collect()
    }

    /// Revokes a session. If it has a login field, this revokes its whole login, even if the session
    /// itself has ended.
    pub(crate) fn revoke_login(
        &mut self,
        entry: Entry,
        session: Option<Arc<Session>>,
        revoked: RevocationDetails,
    ) -> Result<CommandResult, Rejection> {
        let Some(key) = session.as_ref().filter(|session| session.login().is_some()) else {
            return self.revoke_one(entry, session, revoked);
        };
        self.check_revocation_share(&key.client_id, Share::Logout)?;
        Ok(
            match self.close_login(entry, key, &EndCause::Revoked(revoked)) {
                0 => CommandResult::no_op(),
                count => CommandResult::applied(StoredOutcome::Count(count)),
            },
        )
    }

    /// Ends the keys of the session's login, refuses its later saves, and returns the number of keys.
    pub(crate) fn close_login(&mut self, entry: Entry, session: &Session, cause: &EndCause) -> u64 {
        let Some(login) = self.login_of(session) else {
            return 0;
        };
        let login = Login {
            is_revoked: true,
            ..Login::clone(login)
        };
        let revs: Vec<_> = self.login_revs(login.key, true).collect();
        self.put_login(login);
        let mut count = 0;
        for rev in revs {
            if let Some(key) = self.active_session_by_rev(entry, rev) {
                self.end_active(entry, &key, cause.clone());
                count += 1;
            }
        }
        count
    }

    fn put_login(&mut self, login: Login) {
        self.indexes.logins.insert(login.id, login.key);
        self.tables.logins.put(login, &mut self.ledger);
    }

    /// Forgets the login of a deleted tombstone, unless it has other sessions.
    pub(crate) fn forget_unused_login(&mut self, tombstone: &Session) {
        if let Some(KeyLogin { key, .. }) = tombstone.login()
            && self.newest_key(key).is_none()
            && let Some(login) = self.tables.logins.remove(key, &mut self.ledger)
        {
            self.indexes.logins.remove(&login.id);
        }
    }
}
