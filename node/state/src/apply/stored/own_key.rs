//! Saves, renews, and revokes stored sessions.
//!
//! A request may save a value that it read before its session was revoked. Such a late save must
//! not restore the login, but the same browser must still be able to log in again with the same
//! key.

use crate::apply::Entry;
use crate::apply::remember::{CommandResult, Drawn};
use crate::apply::sessions::room::{AddedData, ROOM_PLAN_LEVEL};
use crate::bounds::DATA_WRITES_REMEMBERED;
use crate::queries::late_saves::own_key;
use crate::rows::{SessionData, StoredOutcome};
use crate::{PUT_AGE_MAX_MS, State};
use curfew_model::codec::{APPLICATIONS_LEVEL, PLAIN_KEYS_LEVEL, QUARANTINE_LEVEL};
use curfew_model::command::{
    AskedLifetime, EndStoredSession, Outcome, PutCondition, PutData, REMEMBERED_OUTCOMES_MAX,
    Refusal, RemoveCondition, RenewStoredSession, Start, StoreSession,
};
use curfew_model::domain::{
    Cause, Ending, Expired, KeyNotes, Link, LogIndex, Revoked, Session, SessionId, SessionWriter,
    StateLimit, StoredSessionKey, TokenHash,
};
use std::sync::Arc;

/// The minimum interval between extensions of a tombstone's retention.
const REFUSED_ACCURACY_MS: u64 = 600_000;
/// The revocation reason for a session that its application deleted.
pub(super) const DELETED: &str = "logout";

impl State {
    /// Saves a session. The outcome is the new data version, or 0 if nothing was stored.
    ///
    /// Without a sequence ID, retries are detected from the session's recent write IDs. Those are
    /// lost if the session is deleted, so the outcome is also stored, provided that half of the
    /// outcome table stays free for revocations.
    pub(crate) fn put_under_key(
        &mut self,
        entry: Entry,
        drawn: Drawn,
        put: StoreSession,
    ) -> (LogIndex, Outcome) {
        if !drawn.is_remembered {
            let stored = self
                .must_be_recent(entry, drawn)
                .and_then(|()| self.store(entry, put, true));
            return (
                entry.index,
                stored.map_or_else(Outcome::Refused, Outcome::Count),
            );
        }
        let remembers = self.has_level(APPLICATIONS_LEVEL);
        if let Some(first) = self.first_outcome(drawn).filter(|_| remembers) {
            return first;
        }
        let is_old = entry.at.ms_since(drawn.at) > PUT_AGE_MAX_MS;
        let stored = match self.done_already(&put) {
            Some(version) if !is_old || remembers => Ok(version),
            _ if is_old => Err(Refusal::CommandTooOld(())),
            _ => self.store(entry, put, true),
        };
        if let Ok(version @ 1..) = stored
            && remembers
            && self.tables.outcomes.len() < REMEMBERED_OUTCOMES_MAX / 2
        {
            self.remember(entry, drawn, StoredOutcome::Count(version));
        }
        (
            entry.index,
            stored.map_or_else(Outcome::Refused, Outcome::Count),
        )
    }

    /// Rejects a write whose client may have timed out. Below [`APPLICATIONS_LEVEL`], only saves
    /// have an age limit (G9).
    pub(crate) fn must_be_recent(&self, entry: Entry, drawn: Drawn) -> Result<(), Refusal> {
        if entry.at.ms_since(drawn.at) > PUT_AGE_MAX_MS && self.has_level(APPLICATIONS_LEVEL) {
            return Err(Refusal::CommandTooOld(()));
        }
        Ok(())
    }

    /// Returns the new data version, or 0 if nothing was stored.
    pub(crate) fn store(
        &mut self,
        entry: Entry,
        mut put: StoreSession,
        may_start: bool,
    ) -> Result<u64, Refusal> {
        self.must_have_fields(&put.client_id, put.facts.fields_version)?;
        let present = self.active_under(entry, &put.token);
        if present
            .as_ref()
            .is_some_and(|present| present.client_id != put.client_id)
        {
            return Err(Refusal::Taken(()));
        }
        if !self.is_allowed(present.as_deref(), &put) {
            return Ok(0);
        }
        self.count_as_last_user(&mut put);
        if let Some(present) = &present
            && self.hides_revoked_login(present, &put)
        {
            self.has_room_for_a_revocation()?;
            self.assign_user(entry, present, put.user_id);
            return Ok(0);
        }
        if self.drops_as_late(entry, present.as_deref(), &put)? {
            return Ok(0);
        }
        let old = present.as_ref().and_then(|it| self.lasting_link(it, &put));
        let link = Link::after_write(old, put.facts.link.as_deref().copied());
        // If the provider has already logged this login out, create and revoke it in the same
        // entry. That leaves a tombstone with the reason, and stops `SET NX` clients from retrying
        // with new keys.
        let is_logged_out = link.is_some_and(|link| self.logout_of(&link).is_some());
        if is_logged_out {
            let is_another =
                |it: &Session| it.user_id != put.user_id || self.link(it.rev).is_some();
            if present.as_deref().is_some_and(is_another) {
                return Ok(0);
            }
            self.has_room_for_a_revocation()?;
        }
        let is_new_login = put.condition != PutCondition::Moved(()) && !is_logged_out;
        let (rev, version) = match present {
            Some(present) if present.user_id == put.user_id => {
                (present.rev, self.change_under_key(entry, &present, put)?)
            }
            _ if !may_start => return Ok(0),
            present => (
                entry.index,
                self.start_under_key(entry, present.as_ref(), put, is_new_login)?,
            ),
        };
        if let Some(link) = link {
            self.link_session(entry, rev, link);
        }
        Ok(version)
    }

    /// Returns the provider link that survives this write. The link is kept if the user is
    /// unchanged or set for the first time. If the user is the ID token's `sub`, a value without a
    /// user may have merely lost that token, but a different user never inherits the link.
    fn lasting_link(&self, present: &Session, put: &StoreSession) -> Option<Link> {
        let link = self.link(present.rev)?;
        let providers = self.providers_of(&put.client_id);
        let naming = providers.and_then(|all| {
            let mut all = all.iter();
            all.find(|it| it.sub_is_user && it.client() == link.client)
        });
        let is_sub = |user| naming.map(|it| it.link(user, None, link.issued_at).user == link.user);
        let goes_on = match (present.user_id.as_deref(), put.user_id.as_deref()) {
            (None, Some(new)) => is_sub(new) != Some(false),
            (Some(old), None) => is_sub(old) == Some(true),
            (old, new) => old == new,
        };
        goes_on.then_some(link)
    }

    /// Rejects values parsed with outdated field settings, which could store a login that the
    /// reindex would miss.
    pub(crate) fn must_have_fields(
        &self,
        application: &str,
        version: LogIndex,
    ) -> Result<(), Refusal> {
        match self.fields_version(application) {
            current if current == version => Ok(()),
            current => Err(Refusal::VersionConflict(current)),
        }
    }

    /// Attributes an unreadable value to the key's last user, so that a login cannot pass as
    /// anonymous.
    fn count_as_last_user(&self, put: &mut StoreSession) {
        if put.facts.is_unreadable
            && put.condition != PutCondition::Moved(())
            && let Some(login) = self.last_login(&put.token, &put.client_id)
        {
            put.user_id.clone_from(&login.user_id);
            if put.writer == SessionWriter::Unknown(()) {
                put.writer = own_key(&login).writer;
            }
        }
    }

    /// Whether the write reveals that a session awaiting reindexing belongs to a revoked user.
    fn hides_revoked_login(&self, present: &Session, put: &StoreSession) -> bool {
        let as_written = || Session {
            user_id: put.user_id.clone(),
            ..present.clone()
        };
        self.reindex_before(present.rev).is_some()
            && put.facts.reread != present.rev
            && present.user_id != put.user_id
            && self.was_user_revoked(&as_written())
    }

    /// Returns the data version if an earlier entry already applied this write.
    fn done_already(&self, put: &StoreSession) -> Option<u64> {
        if let Some(started) = self.session(&put.session_id) {
            return Some(self.data(started.rev).map_or(1, |data| data.version));
        }
        let data = self.data(self.session_by_token(&put.token)?.rev)?;
        data.writes
            .contains(&write_id(put.session_id))
            .then_some(data.version)
    }

    fn is_allowed(&self, present: Option<&Session>, put: &StoreSession) -> bool {
        match put.condition {
            PutCondition::Always(()) | PutCondition::Moved(()) => true,
            PutCondition::IfAbsent(()) => present.is_none(),
            PutCondition::IfPresent(()) => present.is_some(),
            PutCondition::Import(()) => present.is_none_or(|present| self.is_imported(present)),
        }
    }

    fn is_imported(&self, session: &Session) -> bool {
        self.data(session.rev).is_some_and(|data| data.is_imported)
    }

    /// Returns `true` if the write would restore an ended session, and records the attempt in its
    /// tombstone.
    fn drops_as_late(
        &mut self,
        entry: Entry,
        present: Option<&Session>,
        put: &StoreSession,
    ) -> Result<bool, Refusal> {
        if put.condition == PutCondition::Import(()) {
            // Callers that specify no origin are responsible for tracking logouts themselves.
            let closed = self.import_of(&put.client_id).filter(|it| !it.is_open);
            if let Some(closed) = closed.filter(|_| put.facts.origin.is_some()) {
                return Err(Refusal::ImportForgotten(closed.ran_at));
            }
            // Never re-import a session that ended in this cluster, regardless of its user.
            let has_ended =
                present.is_none() && self.has_ended_for_import(&put.token, &put.client_id);
            if has_ended {
                self.keep_newest_tombstone(entry, put);
            }
            let starts = present.is_none_or(|present| present.user_id != put.user_id);
            return Ok(has_ended || starts && self.is_import_excluded(put));
        }
        let Some((ended, reason)) = self.blocking_tombstone(present, put) else {
            return Ok(false);
        };
        if self.has_level(APPLICATIONS_LEVEL) {
            let mut key = own_key(&ended);
            key.refused_at = Some(entry.at);
            key.notes.dropped_writes = key.notes.dropped_writes.saturating_add(1);
            key.notes.drop_reason = self.has_level(QUARANTINE_LEVEL).then_some(reason);
            self.put_own_key(&ended, key);
            self.observe_drop(entry, &ended, reason);
        } else {
            self.keep_newest_tombstone(entry, put);
        }
        Ok(true)
    }

    /// Extends the retention of the key's newest tombstone, because late saves are still arriving.
    fn keep_newest_tombstone(&mut self, entry: Entry, put: &StoreSession) {
        let newest = self
            .sessions_under(&put.token, &put.client_id)
            .find(|session| session.ended.is_some());
        let Some(session) = newest else { return };
        let mut key = own_key(&session);
        let noted = key
            .refused_at
            .or(session.ended.as_ref().map(|ending| ending.at));
        if noted.is_none_or(|noted| entry.at.ms_since(noted) >= REFUSED_ACCURACY_MS) {
            key.refused_at = Some(entry.at);
            self.put_own_key(&session, key);
        }
    }

    fn put_own_key(&mut self, session: &Session, key: StoredSessionKey) {
        self.put_session(
            session,
            Session {
                own_key: Some(key),
                ..session.clone()
            },
        );
    }

    fn start_under_key(
        &mut self,
        entry: Entry,
        replaced: Option<&Arc<Session>>,
        put: StoreSession,
        is_new_login: bool,
    ) -> Result<u64, Refusal> {
        let asked_ms = put.lifetime.ms();
        let lifetime = self.stored_lifetime(asked_ms, put.user_id.is_some());
        let added = AddedData {
            bytes: put.data.0.len(),
            kept: replaced.map(|session| session.rev),
        };
        if !self.has_level(ROOM_PLAN_LEVEL) {
            self.drop_visitors_for_data(entry, added)?;
        }
        let revoked = self.revoked_login_of(entry, &put);
        let has_new_key = self.shows_new_key(entry, &put);
        let carried = replaced.and_then(|session| self.data(session.rev));
        let audience = match self.application(&put.client_id) {
            Some(application) => Some(application.audience.clone()),
            None => self.cluster().map(|facts| facts.default_audience.clone()),
        };
        let start = Start {
            session_id: put.session_id,
            token: put.token,
            user_id: put.user_id,
            client_id: put.client_id,
            ttl_ms: Some(lifetime.stored_ms),
            idle_timeout_ms: None,
            attributes: put.facts.device.unwrap_or_else(|| "{}".to_owned()),
            claims: "{}".to_owned(),
            factors: Vec::new(),
            audience: audience.into_iter().collect(),
            own_token: true,
            visitor: None,
            earlier: None,
            link: None,
            data: None,
            actor: None,
            rotation: false,
        };
        let key = StoredSessionKey {
            writer: put.writer,
            was_read: false,
            refused_at: None,
            notes: KeyNotes {
                database: put.facts.database,
                is_unreadable: put.facts.is_unreadable,
                is_cut: lifetime.is_cut,
                was_imported: put.facts.origin.is_some(),
                has_no_lifetime: self.lacks_lifetime(asked_ms),
                has_returned: revoked.is_some(),
                has_new_key,
                value_digest: put.facts.value_digest,
                is_remembered: put.facts.is_remembered,
                ..KeyNotes::default()
            },
        };
        let session = self.begin(entry, start, replaced, Some(key), added, is_new_login)?;
        if !matches!(put.condition, PutCondition::Import(())) {
            self.activity.started(&session);
        }
        self.write_data(SessionData {
            rev: session.rev,
            version: 1,
            ttl_ms: asked_ms.map(|_| lifetime.asked_ms),
            name: put.name.or_else(|| carried.and_then(|data| data.name)),
            is_imported: matches!(put.condition, PutCondition::Import(())),
            writes: Vec::new(),
            data: put.data,
            origin: put.facts.origin,
        });
        if is_new_login {
            self.observe_start(
                &session,
                replaced.map(|session| &**session),
                revoked.as_deref(),
            );
        }
        if let Some(revoked) = revoked {
            self.audit_return(entry, &revoked, &session);
        }
        self.forget_old_logins(&session);
        Ok(1)
    }

    fn lacks_lifetime(&self, asked_ms: Option<u64>) -> bool {
        asked_ms.is_none() && self.has_level(PLAIN_KEYS_LEVEL)
    }

    fn change_under_key(
        &mut self,
        entry: Entry,
        present: &Session,
        put: StoreSession,
    ) -> Result<u64, Refusal> {
        // The session would become a stored session, so the pending compromise recovery would treat
        // it as revoked.
        if self.pending_theft_for(present.rev).is_some() {
            return Err(Refusal::Overloaded(StateLimit::PendingTheft));
        }
        let old = self.data(present.rev);
        let old_bytes = old.as_ref().map_or(0, |old| old.data.0.len());
        let added = AddedData {
            bytes: put.data.0.len().saturating_sub(old_bytes),
            kept: Some(present.rev),
        };
        self.make_room_for_data(entry, added)?;
        // Keep the origin, so that a logout in the source store still applies after this update.
        let origin = put.facts.origin.or(old.as_ref().and_then(|old| old.origin));
        let (version, mut writes, name, old_ttl_ms) = old
            .map_or((0, Vec::new(), None, None), |old| {
                (old.version, old.writes, old.name, old.ttl_ms)
            });
        writes.push(write_id(put.session_id));
        let too_many = writes.len().saturating_sub(DATA_WRITES_REMEMBERED);
        writes.drain(..too_many);
        let (mut new, ttl_ms) = match put.lifetime {
            AskedLifetime::Keep(()) => (present.clone(), old_ttl_ms),
            asked => self.renewed(entry, present, asked.ms()),
        };
        self.note_renewal(entry, (present, old_ttl_ms), (&mut new, ttl_ms));
        if put.facts.is_unreadable {
            self.note_unreadable_value(entry, present);
        }
        let mut key = own_key(&new);
        key.writer = put.writer;
        key.notes.database = put.facts.database;
        key.notes.is_unreadable = put.facts.is_unreadable;
        key.notes.value_digest = put.facts.value_digest;
        (new.own_key, new.version) = (Some(key), version_after_data(present));
        if let Some(device) = put.facts.device.filter(|_| present.attributes == "{}") {
            (new.attributes, new.version) = (device, new.version.saturating_add(1));
        }
        if new != *present {
            self.put_session(present, new);
        }
        self.write_data(SessionData {
            rev: present.rev,
            version: version.saturating_add(1),
            ttl_ms,
            name: name.or(put.name),
            is_imported: matches!(put.condition, PutCondition::Import(())),
            writes,
            data: put.data,
            origin,
        });
        Ok(version.saturating_add(1))
    }

    /// Returns the renewed session and the TTL that the application requested.
    fn renewed(
        &self,
        entry: Entry,
        session: &Session,
        asked_ms: Option<u64>,
    ) -> (Session, Option<u64>) {
        let lifetime = self.stored_lifetime(asked_ms, session.user_id.is_some());
        let mut new = session.clone();
        if self.has_level(APPLICATIONS_LEVEL) || !lifetime.is_kept_by(new.expires_at, entry.at) {
            new.expires_at = entry.at.plus_ms(lifetime.stored_ms);
        }
        new.expires_at = new.expires_at.min(self.latest_expiry(session));
        if let Some(key) = &mut new.own_key {
            key.notes.is_cut = lifetime.is_cut;
            key.notes.has_no_lifetime = self.lacks_lifetime(asked_ms);
        }
        (new, asked_ms.map(|_| lifetime.asked_ms))
    }

    pub(crate) fn renew_key(&mut self, entry: Entry, renew: RenewStoredSession) -> Outcome {
        let Some(session) = self
            .session_by_rev(renew.rev)
            .filter(|session| self.ending_of(entry, session).is_none())
        else {
            return Outcome::Count(0);
        };
        let (mut new, ttl_ms) = self.renewed(entry, &session, renew.ttl_ms);
        let data = self.data(session.rev);
        let old_ttl_ms = data.as_ref().and_then(|it| it.ttl_ms);
        self.note_renewal(entry, (&session, old_ttl_ms), (&mut new, ttl_ms));
        if new != *session {
            self.put_session(&session, new);
        }
        if let Some(data) = data.filter(|data| data.ttl_ms != ttl_ms) {
            self.write_data(SessionData { ttl_ms, ..data });
        }
        Outcome::Count(1)
    }

    /// Records in a key's tombstones that the key has been read. `reader` is the reading
    /// application; `None` matches any.
    pub(crate) fn note_key_read(
        &mut self,
        entry: Entry,
        token: &TokenHash,
        reader: Option<&str>,
    ) -> Outcome {
        let is_empty = self.active_under(entry, token).is_none();
        let ended: Vec<_> = self
            .sessions_by_token(token)
            .filter(|session| session.ended.is_some())
            .filter(|session| reader.is_none_or(|name| self.share_users(name, &session.client_id)))
            .filter_map(|session| {
                Some((self.key_after_read(&session, is_empty, entry.at)?, session))
            })
            .collect();
        for (key, session) in &ended {
            self.put_own_key(session, *key);
        }
        Outcome::Count(ended.len() as u64)
    }

    pub(crate) fn remove_key(
        &mut self,
        entry: Entry,
        remove: EndStoredSession,
    ) -> Result<CommandResult, Refusal> {
        let version = |session: &Session| self.data(session.rev).map_or(0, |data| data.version);
        let is_meant = |session: &Arc<Session>| match remove.condition {
            RemoveCondition::Always(()) => true,
            RemoveCondition::Version(wanted) => version(session) == wanted,
            RemoveCondition::Imported(()) => {
                (self.data(session.rev)).is_some_and(|it| it.is_imported || it.origin.is_some())
            }
        };
        let session = self
            .active_by_token(&remove.token, entry.at)
            .filter(|session| session.client_id == remove.client_id)
            .filter(is_meant);
        let Some(session) = session else {
            return Ok(CommandResult::nothing());
        };
        let revoked = Revoked {
            by: remove.by,
            reason: Some(DELETED.to_owned()),
        };
        self.observe_deletion(entry, &session);
        if session.user_id.is_some() {
            return self.revoke_one(entry, Some(session), revoked);
        }
        match remove.condition {
            RemoveCondition::Imported(()) => self.remove_visitor(entry, &session),
            _ => self.delete_visitor(entry, &session, revoked),
        }
        Ok(CommandResult::once(StoredOutcome::Count(1)))
    }

    /// Deletes an anonymous session. It may be a login whose user Curfew cannot identify, so leave
    /// a tombstone if that can detect the framework's late saves.
    fn delete_visitor(&mut self, entry: Entry, session: &Session, revoked: Revoked) {
        let mut key = own_key(session);
        let is_known = matches!(
            key.writer,
            SessionWriter::ReadsOnItsConnection(()) | SessionWriter::NewKeyIfEmpty(())
        );
        let ttl_ms = || self.data(session.rev)?.ttl_ms;
        let is_known = is_known
            || key.notes.is_unreadable && self.may_be_encrypted_login(&session.client_id, ttl_ms());
        if !is_known || !self.has_level(APPLICATIONS_LEVEL) {
            self.exclude_key(session);
            return self.remove_visitor(entry, session);
        }
        key.notes.was_deleted = true;
        self.put_own_key(session, key);
        let deleted = Session {
            own_key: Some(key),
            ..session.clone()
        };
        let ending = Ending {
            cause: Cause::Revoked(revoked),
            ..given_way(entry)
        };
        self.end(&deleted, ending);
    }

    /// Returns the active session for `token`. If the newest session has ended but is not yet
    /// marked as such, finalizes it so that the token can be reused.
    pub(crate) fn active_under(&mut self, entry: Entry, token: &TokenHash) -> Option<Arc<Session>> {
        let newest = self
            .session_by_token(token)
            .filter(|session| session.ended.is_none())?;
        match self.ending_of(entry, &newest) {
            None => Some(newest),
            Some(ending) => {
                self.end(&newest, ending);
                None
            }
        }
    }

    /// Replaces the data attached to an active session.
    pub(crate) fn put_data(
        &mut self,
        entry: Entry,
        put: PutData,
    ) -> Result<CommandResult, Refusal> {
        let session = self.active(entry, &put.session_id)?;
        let old = self.data(session.rev);
        let version = old.as_ref().map_or(0, |old| old.version);
        if put
            .expected_version
            .is_some_and(|expected| expected != version)
        {
            return Err(Refusal::VersionConflict(version));
        }
        let old_bytes = old.as_ref().map_or(0, |old| old.data.0.len());
        let added = AddedData {
            bytes: put.data.0.len().saturating_sub(old_bytes),
            kept: Some(session.rev),
        };
        self.make_room_for_data(entry, added)?;
        if version_after_data(&session) != session.version {
            self.put_session(
                &session,
                Session {
                    version: version_after_data(&session),
                    ..Session::clone(&session)
                },
            );
        }
        match old {
            Some(old) => self.write_data(SessionData {
                version: version.saturating_add(1),
                is_imported: false,
                data: put.data,
                ..old
            }),
            None => self.add_data(session.rev, put.data),
        }
        Ok(CommandResult::once(StoredOutcome::Count(
            version.saturating_add(1),
        )))
    }
}

/// Returns the session's version after a data write. The first write marks an anonymous session as
/// modified, so that one with a shopping cart, for example, is evicted after unused ones.
fn version_after_data(session: &Session) -> u64 {
    if session.user_id.is_none() {
        session.version.max(2)
    } else {
        session.version
    }
}

/// Derives a short ID for detecting retries of recent writes.
fn write_id(id: SessionId) -> u64 {
    u64::from_be_bytes(*id.0.first_chunk().expect("an id has 16 bytes"))
}

/// Builds the end record for an evicted anonymous session.
pub(crate) fn given_way(entry: Entry) -> Ending {
    Ending {
        at: entry.at,
        index: entry.index,
        cause: Cause::Expired(Expired { idle: false }),
    }
}
