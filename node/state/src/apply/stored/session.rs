//! Saves, renews, and revokes stored sessions.
//!
//! A request may save a value that it read before its session was revoked. Such a late save must
//! not restore the login, but the same browser must still be able to log in again with the same
//! key.

use super::login_field::Description;
use crate::apply::Entry;
use crate::apply::deduplication::{CommandMeta, CommandResult};
use crate::apply::sessions::eviction::AddedData;
use crate::limits::RECENT_WRITE_IDS_MAX;
use crate::queries::late_saves::{is_logout, key_record};
use crate::rows::{SessionData, StoredOutcome};
use crate::{PUT_AGE_MAX_MS, State};
use curfew_model::command::{
    CACHED_OUTCOMES_MAX, ClosedKey, EndStoredSession, Outcome, PutCondition, PutData, Rejection,
    RemoveCondition, RenewStoredSession, RequestedLifetime, SaveOutcome, Start, StoreSession,
    ValueError,
};
use curfew_model::domain::{
    DropReason, EndCause, EndReason, ExpiryDetails, KeyMetadata, LogIndex, ProviderLink,
    RevocationDetails, Session, SessionEnd, SessionId, SessionWriter, StateLimit, StoredSessionKey,
    TokenHash, ValueKind,
};
use std::sync::Arc;

/// The minimum interval between extensions of a tombstone's retention.
const TOMBSTONE_REFRESH_INTERVAL_MS: u64 = 600_000;
const REASON_LOGIN_REVOKED: &str = "the session continued a revoked login";

impl State {
    /// Saves a session.
    ///
    /// Without a sequence ID, retries are detected from the session's recent write IDs. Deleting
    /// the session loses those IDs, so the outcome is stored too. It is not stored once the outcome
    /// table is half full, because the other half is reserved for revocations.
    pub(crate) fn save_session_once(
        &mut self,
        entry: Entry,
        meta: CommandMeta,
        put: StoreSession,
    ) -> (LogIndex, Outcome) {
        if !meta.should_store_outcome {
            let result = self
                .check_write_age(entry, meta)
                .and_then(|()| self.save_session(entry, put, true));
            return (
                entry.index,
                result.map_or_else(Outcome::Rejected, Outcome::from),
            );
        }
        let stores_outcomes = self.stores_save_outcomes();
        if let Some(original) = self.find_outcome(meta).filter(|_| stores_outcomes) {
            return original;
        }
        let is_too_old = entry.at.ms_since(meta.created_at) > PUT_AGE_MAX_MS;
        let result = match self.find_applied_version(&put) {
            Some(version) if !is_too_old || stores_outcomes => Ok(SaveOutcome::decode(version)),
            _ if is_too_old => Err(Rejection::CommandTooOld),
            _ => self.save_session(entry, put, true),
        };
        if let Ok(outcome) = result
            && outcome != SaveOutcome::NotSaved
            && stores_outcomes
            && self.tables.outcomes.len() < CACHED_OUTCOMES_MAX / 2
        {
            self.store_outcome(entry, meta, StoredOutcome::Count(outcome.encode()));
        }
        (
            entry.index,
            result.map_or_else(Outcome::Rejected, Outcome::from),
        )
    }

    /// Rejects a write whose client may have timed out (G9).
    pub(crate) fn check_write_age(&self, entry: Entry, meta: CommandMeta) -> Result<(), Rejection> {
        if entry.at.ms_since(meta.created_at) > PUT_AGE_MAX_MS && self.limits_age_of_all_writes() {
            return Err(Rejection::CommandTooOld);
        }
        Ok(())
    }

    pub(crate) fn save_session(
        &mut self,
        entry: Entry,
        mut put: StoreSession,
        may_create: bool,
    ) -> Result<SaveOutcome, Rejection> {
        self.check_fields_version(&put.client_id, put.metadata.fields_version)?;
        self.check_database(&put.token, &put.client_id, put.metadata.database)?;
        let mut existing = self.find_active_or_finalize(entry, &put.token);
        let changes_tags = |session: &Session| {
            (put.metadata.tags.as_ref()).is_some_and(|tags| *tags != session.tags)
        };
        if let Some(session) = &existing
            && (changes_tags(session) || Description::from_save(Some(session), &put).is_some())
            && self.settle_session(entry, session)?
        {
            existing = self.find_active_or_finalize(entry, &put.token);
        }
        if existing
            .as_ref()
            .is_some_and(|existing| existing.client_id != put.client_id)
        {
            return Err(Rejection::AlreadyInUse);
        }
        // A session replaces a permanent value under the same key.
        let record = (self.stored_record(&put.token, &put.client_id))
            .filter(|record| self.is_unexpired(record, entry.at) && self.needs_no_store_settings())
            .map(|record| (record.id, record.content.origin.is_some()));
        let is_imported = record.map(|(_, is_imported)| is_imported);
        if !self.is_condition_met(existing.as_deref(), is_imported, put.condition) {
            return Ok(SaveOutcome::NotSaved);
        }
        self.apply_last_login(&mut put);
        if let Some(existing) = &existing
            && self.reveals_revoked_user(existing, &put)
        {
            self.check_revocation_capacity()?;
            self.assign_user(entry, existing, put.user_id);
            return Ok(SaveOutcome::NotSaved);
        }
        if let Some(outcome) = self.drop_if_late_save(entry, existing.as_deref(), &put)? {
            return Ok(outcome);
        }
        let old_link = existing
            .as_ref()
            .and_then(|session| self.inherited_link(session, &put));
        let link = ProviderLink::merge_optional(old_link, put.metadata.link.as_deref().copied());
        // If the provider has already reported this login's logout, still create the session, then
        // revoke it in the same entry. Its tombstone records the reason. Failing the write instead
        // would make `SET NX` clients retry with new keys.
        let is_logged_out = link.is_some_and(|link| self.find_logout(&link).is_some());
        if is_logged_out {
            let is_different_login = |session: &Session| {
                session.user_id != put.user_id || self.link(session.rev).is_some()
            };
            if existing.as_deref().is_some_and(is_different_login) {
                return Ok(SaveOutcome::NotSaved);
            }
            self.check_revocation_capacity()?;
        }
        let is_new_login = put.condition != PutCondition::Moved && !is_logged_out;
        // Every visitor changes its session, so only the save of a login may begin a move.
        let may_move = put.condition != PutCondition::Import
            && put.writer == SessionWriter::ReadsBeforeWrite
            && put.user_id.is_some();
        let answered_reads = self.tombstones_awaiting_save(&put.token, &put.client_id, entry.at);
        let kept = (existing.as_deref()).filter(|session| self.keeps_session(session, &put));
        let description = Description::from_save(kept, &put);
        if description.is_some() && put.actor().is_some() {
            self.check_room_for_actor(existing.as_deref())?;
        }
        let is_update = kept.is_some();
        let (rev, version) = match existing {
            Some(existing) if is_update => (
                existing.rev,
                self.update_stored_session(entry, &existing, put, description.is_some())?,
            ),
            _ if !may_create => return Ok(SaveOutcome::NotSaved),
            existing => {
                match self.create_stored_session(entry, existing.as_ref(), put, is_new_login) {
                    Ok(version) => (entry.index, version),
                    Err(rejection) => {
                        return self.end_login_without_saving(entry, existing, rejection);
                    }
                }
            }
        };
        if description.is_some_and(|found| !self.describe_session(entry, rev, found, link)) {
            return Ok(SaveOutcome::Refused);
        }
        if let Some(link) = link {
            self.link_session(entry, rev, link);
        }
        if let Some((id, _)) = record {
            self.remove_non_session_value(id);
        }
        for tombstone in answered_reads {
            self.count_save(tombstone.rev);
        }
        if let Some(session) = may_move.then(|| self.session_by_rev(rev)).flatten()
            && self.has_limits_to_carry(&session)
        {
            self.announce_closed_key(ClosedKey::new(&session, false));
        }
        Ok(SaveOutcome::decode(version))
    }

    /// Records that a save has followed one of the reads since a logout.
    fn count_save(&mut self, rev: LogIndex) {
        // A new session may have displaced the tombstone.
        if let Some(tombstone) = self.session_by_rev(rev) {
            let mut key = key_record(&tombstone);
            key.metadata.unsaved_reads = (key.metadata.unsaved_reads).map(|count| count - 1);
            self.update_stored_key(&tombstone, key);
        }
    }

    /// Returns the provider login of `existing` if it still applies after this write. It applies if
    /// the write keeps the user or sets the first user, but never for a different user. If user IDs
    /// come from the ID token, it also applies when the user disappears. In that case, the
    /// application may have discarded the token without logging out.
    fn inherited_link(&self, existing: &Session, put: &StoreSession) -> Option<ProviderLink> {
        let link = self.link(existing.rev)?;
        let providers = self.application_providers(&put.client_id);
        let sub_provider = providers.and_then(|providers| {
            let mut providers = providers.iter();
            providers
                .find(|provider| provider.sub_is_user && provider.client_subject() == link.client)
        });
        let is_sub = |user| {
            sub_provider.map(|provider| provider.link(user, None, link.issued_at).user == link.user)
        };
        let keeps_link = match (existing.user_id.as_deref(), put.user_id.as_deref()) {
            (None, Some(new)) => is_sub(new) != Some(false),
            (Some(old), None) => is_sub(old) == Some(true),
            (old, new) => old == new,
        };
        keeps_link.then_some(link)
    }

    /// Rejects a value that was parsed with outdated field settings. Its user may have gone
    /// undetected, and the reindex that follows a settings change would miss it.
    pub(crate) fn check_fields_version(
        &self,
        application: &str,
        version: LogIndex,
    ) -> Result<(), Rejection> {
        match self.fields_version(application) {
            current if current == version => Ok(()),
            current => Err(Rejection::VersionConflict(current)),
        }
    }

    /// Attributes an unreadable value to the key's last user, so that a login cannot pass as
    /// anonymous. Ignores a guess of that user, which a logout has merely left behind.
    pub fn apply_last_login(&self, put: &mut StoreSession) {
        if !(put.metadata.is_unreadable || put.metadata.is_provisional)
            || put.condition == PutCondition::Moved
        {
            return;
        }
        let Some(login) = self.last_login(&put.token, &put.client_id) else {
            return;
        };
        // An application may mark the key of a logout with a value that can't be a login.
        if put.metadata.class.kind == ValueKind::Data && login.ended.as_ref().is_some_and(is_logout)
        {
            return;
        }
        if put.metadata.is_unreadable {
            put.user_id.clone_from(&login.user_id);
            put.metadata.is_provisional = login.is_provisional;
            put.metadata.class = key_record(&login).metadata.class;
            if put.writer == SessionWriter::Unknown {
                put.writer = key_record(&login).writer;
            }
        } else if login.authenticated_user() == put.user_id.as_deref() {
            put.user_id = None;
            put.metadata.is_provisional = false;
        }
    }

    /// Whether the write reveals that a session awaiting reindexing belongs to a revoked user.
    fn reveals_revoked_user(&self, existing: &Session, put: &StoreSession) -> bool {
        let with_new_user = || Session {
            user_id: put.user_id.clone(),
            ..existing.clone()
        };
        self.pending_reindex(existing.rev).is_some()
            && put.metadata.reindexed_rev != existing.rev
            && existing.user_id != put.user_id
            && self.was_user_revoked(&with_new_user())
    }

    /// Returns the data version if an earlier entry already applied this write.
    fn find_applied_version(&self, put: &StoreSession) -> Option<u64> {
        if let Some(session) = self.session(&put.session_id) {
            return Some(
                self.session_data(session.rev)
                    .map_or(1, |data| data.version),
            );
        }
        let data = self.session_data(self.session_by_token(&put.token)?.rev)?;
        data.recent_write_ids
            .contains(&write_id(put.session_id))
            .then_some(data.version)
    }

    /// `record` says whether the key's permanent value is imported, if it has one.
    fn is_condition_met(
        &self,
        existing: Option<&Session>,
        record: Option<bool>,
        condition: PutCondition,
    ) -> bool {
        let exists = existing.is_some() || record.is_some();
        match condition {
            PutCondition::Always | PutCondition::Moved => true,
            PutCondition::IfAbsent => !exists,
            PutCondition::IfPresent => exists,
            PutCondition::Import => {
                existing.is_none_or(|existing| self.is_imported(existing)) && record != Some(false)
            }
        }
    }

    fn is_imported(&self, session: &Session) -> bool {
        self.session_data(session.rev)
            .is_some_and(|data| data.is_imported)
    }

    /// Returns an outcome if the write would restore an ended session, and records the attempt in
    /// its tombstone.
    fn drop_if_late_save(
        &mut self,
        entry: Entry,
        existing: Option<&Session>,
        put: &StoreSession,
    ) -> Result<Option<SaveOutcome>, Rejection> {
        if put.condition == PutCondition::Import {
            // A closed import no longer records logouts, so reject its writes. Importers that send
            // no `origin` are exempt, because they track logouts themselves.
            let closed = self
                .find_import(&put.client_id)
                .filter(|import| !import.is_open);
            if let Some(closed) = closed.filter(|_| put.metadata.origin.is_some()) {
                return Err(Rejection::ImportExpired(closed.last_run_at));
            }
            // Never re-import a session that ended in this cluster, regardless of its user.
            let has_ended =
                existing.is_none() && self.tombstone_blocks_import(&put.token, &put.client_id);
            if has_ended {
                self.refresh_newest_tombstone(entry, put);
            }
            let creates_session = existing.is_none_or(|existing| existing.user_id != put.user_id);
            let is_late = has_ended || creates_session && self.is_import_excluded(put);
            return Ok(is_late.then_some(SaveOutcome::NotSaved));
        }
        if let Some(moved) = put.metadata.moved_from {
            self.finalize_session(entry, moved.rev);
        }
        let Some(late) = self.late_save(existing, put, entry.at) else {
            return Ok(None);
        };
        // Passport saves the user first, and that must not remain as a login without a field.
        let is_bare =
            |session: &&Session| session.user_id == put.user_id && session.login().is_none();
        if let Some(bare) = existing.filter(is_bare)
            && late.reason == DropReason::NewKey
            && put.login_field().is_some()
        {
            let revoked = RevocationDetails {
                by: put.client_id.clone(),
                reason: Some(REASON_LOGIN_REVOKED.into()),
            };
            self.revoke_active(entry, bare, revoked);
        }
        if !self.counts_dropped_saves() {
            self.refresh_newest_tombstone(entry, put);
        } else if let Some(tombstone) = late.tombstone {
            let mut key = key_record(&tombstone);
            key.rejected_at = Some(entry.at);
            key.metadata.dropped_writes = key.metadata.dropped_writes.saturating_add(1);
            key.metadata.drop_reason = self.observes_applications().then_some(late.reason);
            if tombstone.ended.is_some() {
                self.update_stored_key(&tombstone, key);
            }
            self.observe_dropped_save(entry, &tombstone, late.reason);
        }
        Ok(Some(if late.fails {
            SaveOutcome::Refused
        } else {
            SaveOutcome::NotSaved
        }))
    }

    /// Keeps the key's newest tombstone longer, because writes to the ended session still arrive.
    fn refresh_newest_tombstone(&mut self, entry: Entry, put: &StoreSession) {
        let newest = self
            .sessions_for_key(&put.token, &put.client_id)
            .find(|session| session.ended.is_some());
        let Some(session) = newest else { return };
        let mut key = key_record(&session);
        let refreshed_at = key.rejected_at.or(session.ended.as_ref().map(|end| end.at));
        if refreshed_at.is_none_or(|refreshed_at| {
            entry.at.ms_since(refreshed_at) >= TOMBSTONE_REFRESH_INTERVAL_MS
        }) {
            key.rejected_at = Some(entry.at);
            self.update_stored_key(&session, key);
        }
    }

    pub(super) fn update_stored_key(&mut self, session: &Session, key: StoredSessionKey) {
        self.update_session(
            session,
            Session {
                stored_key: Some(key),
                ..session.clone()
            },
        );
    }

    fn create_stored_session(
        &mut self,
        entry: Entry,
        replaced: Option<&Arc<Session>>,
        put: StoreSession,
        is_new_login: bool,
    ) -> Result<u64, Rejection> {
        let requested_ms = put.lifetime.ms();
        let lifetime =
            self.stored_lifetime(requested_ms, put.user_id.is_some(), put.metadata.class);
        self.check_value_size(&put)?;
        // A logout frees the data of its login.
        let freed_bytes = replaced
            .filter(|session| session.user_id.is_some() && self.reserves_capacity())
            .and_then(|session| self.session_data(session.rev))
            .map_or(0, |old| old.data.0.len());
        let added = AddedData {
            bytes: put.data.0.len().saturating_sub(freed_bytes),
            owner: replaced.map(|session| session.rev),
        };
        if !self.plans_evictions() {
            self.ensure_data_capacity_legacy(entry, added)?;
        }
        let revoked = self.find_revoked_login(entry, &put);
        let inherited_max_age = self.inherited_max_age(&put);
        let predecessor = self.limited_predecessor(&put);
        let has_new_key = self.is_login_with_new_key(entry, &put);
        let first_rev = self.first_rev(&put);
        let old_data = replaced.and_then(|session| self.session_data(session.rev));
        let audience = self.audience(&put.client_id);
        // A wrong guess must not push out a real login, and neither must another key of the same one.
        let login = put.login_field().and_then(|field| self.login(field.id));
        let counts_toward_limit = is_new_login
            && !put.metadata.is_provisional
            && put.actor().is_none()
            && login.is_none_or(|login| self.login_revs(login.key, true).next().is_none());
        let tags = put.metadata.tags.filter(|_| put.user_id.is_some());
        let start = Start {
            session_id: put.session_id,
            token: put.token,
            user_id: put.user_id,
            client_id: put.client_id,
            ttl_ms: Some(lifetime.stored_ms),
            idle_timeout_ms: None,
            attributes: put.metadata.device.unwrap_or_else(|| "{}".to_owned()),
            claims: "{}".to_owned(),
            factors: Vec::new(),
            audience: audience.into_iter().collect(),
            has_custom_token: true,
            anonymous_token: None,
            previous_login: None,
            link: None,
            data: None,
            actor: None,
            rotation: false,
            sessions_per_user_max: None,
            restrictions: Default::default(),
            browser: None,
            is_provisional: put.metadata.is_provisional,
            tags: tags.unwrap_or_default(),
            max_age_ms: None,
            request: None,
            sessions_per_user_tag: None,
            data_changes: None,
        };
        let key = StoredSessionKey {
            writer: put.writer,
            was_read: false,
            rejected_at: None,
            metadata: KeyMetadata {
                database: put.metadata.database,
                is_unreadable: put.metadata.is_unreadable,
                is_capped: lifetime.is_capped,
                was_imported: put.metadata.origin.is_some(),
                has_no_lifetime: self.is_missing_ttl(requested_ms),
                reuses_revoked_key: revoked.is_some(),
                has_new_key,
                value_digest: put.metadata.value_digest,
                is_remembered: put.metadata.is_remembered,
                is_login_lock: put.metadata.is_login_lock,
                first_rev,
                copy: put.metadata.copy,
                unsaved_reads: put.metadata.saves_once_per_read.then_some(0),
                class: put.metadata.class,
                may_be_copied: put.metadata.copy.is_some()
                    && replaced.is_none()
                    && self.drops_only_on_evidence(),
                ..KeyMetadata::default()
            },
        };
        let session = self.create_session(
            entry,
            start,
            replaced.cloned().as_slice(),
            Some(key),
            added,
            counts_toward_limit,
        )?;
        if !matches!(put.condition, PutCondition::Import) {
            self.activity.record_start(&session);
        }
        self.write_data(
            &session,
            SessionData {
                rev: session.rev,
                version: 1,
                ttl_ms: requested_ms.map(|_| lifetime.requested_ms),
                name: put
                    .encrypted_key
                    .or_else(|| old_data.and_then(|data| data.name)),
                is_imported: matches!(put.condition, PutCondition::Import),
                recent_write_ids: Vec::new(),
                data: put.data,
                origin: put.metadata.origin,
            },
        );
        if is_new_login {
            self.observe_start(
                &session,
                replaced.map(|session| &**session),
                revoked.as_deref(),
            );
        }
        if let Some(revoked) = revoked {
            self.audit_relogin(entry, &revoked, &session);
        }
        if let Some(deadline) = inherited_max_age {
            self.lower_max_age(&session, deadline);
        }
        if let Some(login) = predecessor {
            self.inherit_limits(entry, session.rev, &login);
        }
        if put.metadata.is_age_uncertain {
            self.observe_uncertain_age(&session);
        }
        self.prune_key_tombstones(&session);
        Ok(1)
    }

    /// Rejects an oversized value. A node proposes one only if the save appears to end a login.
    fn check_value_size(&self, put: &StoreSession) -> Result<(), Rejection> {
        let bytes = put.data.0.len() as u64;
        let max = self.policy().session_data_max_bytes;
        if bytes > max && put.condition != PutCondition::Moved && self.checks_value_sizes() {
            return Err(Rejection::BadValue(ValueError::TooLarge((bytes, max))));
        }
        Ok(())
    }

    fn is_missing_ttl(&self, requested_ms: Option<u64>) -> bool {
        requested_ms.is_none() && self.detects_missing_ttls()
    }

    fn update_stored_session(
        &mut self,
        entry: Entry,
        existing: &Session,
        put: StoreSession,
        may_end_jwts: bool,
    ) -> Result<u64, Rejection> {
        // This write would turn the session into a stored session. A compromise recovery is still
        // revoking stored sessions and would revoke this one too.
        if self.pending_recovery_for_session(existing.rev).is_some() {
            return Err(Rejection::Overloaded(StateLimit::PendingCompromise));
        }
        self.check_value_size(&put)?;
        let old = self.session_data(existing.rev);
        let old_bytes = old.as_ref().map_or(0, |old| old.data.0.len());
        let added = AddedData {
            bytes: put.data.0.len().saturating_sub(old_bytes),
            owner: Some(existing.rev),
        };
        if may_end_jwts {
            self.check_revocation_capacity()?;
        }
        self.ensure_data_capacity(entry, &existing.client_id, added)?;
        // Keep `origin`, so that a logout in the store we imported from still ends this session.
        let origin = put
            .metadata
            .origin
            .or(old.as_ref().and_then(|old| old.origin));
        let (version, mut recent_write_ids, name, old_ttl_ms) = old
            .map_or((0, Vec::new(), None, None), |old| {
                (old.version, old.recent_write_ids, old.name, old.ttl_ms)
            });
        recent_write_ids.push(write_id(put.session_id));
        let excess = recent_write_ids.len().saturating_sub(RECENT_WRITE_IDS_MAX);
        recent_write_ids.drain(..excess);
        let reclassified = self.reclassify(existing, put.metadata.class);
        let current = reclassified.as_ref().unwrap_or(existing);
        let (mut new, ttl_ms) = match put.lifetime {
            RequestedLifetime::Keep => (current.clone(), old_ttl_ms),
            requested => self.with_renewed_ttl(entry, current, requested.ms()),
        };
        self.track_renewal(entry, (existing, old_ttl_ms), (&mut new, ttl_ms));
        if put.metadata.is_unreadable {
            self.track_unreadable_value(entry, existing);
        }
        let mut key = key_record(&new);
        key.writer = put.writer;
        key.metadata.database = put.metadata.database;
        key.metadata.is_unreadable = put.metadata.is_unreadable;
        key.metadata.value_digest = put.metadata.value_digest;
        key.metadata.copy = put.metadata.copy.or(key.metadata.copy);
        key.metadata.unsaved_reads = put.metadata.saves_once_per_read.then_some(0);
        new.stored_key = Some(key);
        new.version = version_after_data_write(existing);
        if new.is_provisional != put.metadata.is_provisional {
            new.is_provisional = put.metadata.is_provisional;
            new.version = new.version.saturating_add(1);
        }
        if let Some(device) = put.metadata.device.filter(|_| existing.attributes == "{}") {
            new.attributes = device;
            new.version = new.version.saturating_add(1);
        }
        if new != *existing {
            new = self.update_session(existing, new);
        }
        self.write_data(
            &new,
            SessionData {
                rev: existing.rev,
                version: version.saturating_add(1),
                ttl_ms,
                name: name.or(put.encrypted_key),
                is_imported: matches!(put.condition, PutCondition::Import),
                recent_write_ids,
                data: put.data,
                origin,
            },
        );
        Ok(version.saturating_add(1))
    }

    /// Returns the renewed session and the TTL that the application requested.
    pub(super) fn with_renewed_ttl(
        &self,
        entry: Entry,
        session: &Session,
        requested_ms: Option<u64>,
    ) -> (Session, Option<u64>) {
        let lifetime = self.renewed_lifetime(session, requested_ms);
        let mut new = session.clone();
        if self.has_exact_lifetimes() || !lifetime.is_within_margin(new.expires_at, entry.at) {
            new.expires_at = entry.at.plus_ms(lifetime.stored_ms);
        }
        new.expires_at = new.expires_at.min(self.latest_expiry(session));
        if let Some(key) = &mut new.stored_key {
            key.metadata.is_capped = lifetime.is_capped;
            key.metadata.has_no_lifetime = self.is_missing_ttl(requested_ms);
        }
        (new, requested_ms.map(|_| lifetime.requested_ms))
    }

    pub(crate) fn renew_stored_session(
        &mut self,
        entry: Entry,
        renew: RenewStoredSession,
    ) -> Outcome {
        let Some(session) = self
            .session_by_rev(renew.rev)
            .filter(|session| self.resolve_session_end(entry, session).is_none())
        else {
            return Outcome::Count(0);
        };
        let (mut new, ttl_ms) = self.with_renewed_ttl(entry, &session, renew.ttl_ms);
        let data = self.session_data(session.rev);
        let old_ttl_ms = data.as_ref().and_then(|data| data.ttl_ms);
        self.track_renewal(entry, (&session, old_ttl_ms), (&mut new, ttl_ms));
        if new != *session {
            self.update_session(&session, new);
        }
        if let Some(data) = data.filter(|data| data.ttl_ms != ttl_ms) {
            self.write_data(&session, SessionData { ttl_ms, ..data });
        }
        Outcome::Count(1)
    }

    /// Records in a key's tombstones that the key has been read. `reader` is the reading
    /// application; `None` matches any.
    pub(crate) fn record_key_read(
        &mut self,
        entry: Entry,
        token: &TokenHash,
        reader: Option<&str>,
    ) -> Outcome {
        let current = self.find_active_or_finalize(entry, token);
        let tombstones: Vec<_> = self
            .sessions_by_token(token)
            .filter(|session| session.ended.is_some())
            .filter(|session| {
                reader.is_none_or(|name| self.in_same_user_group(name, &session.client_id))
            })
            .filter_map(|session| {
                Some((
                    self.key_after_read(&session, current.as_deref(), entry.at)?,
                    session,
                ))
            })
            .collect();
        for (key, session) in &tombstones {
            self.update_stored_key(session, *key);
        }
        Outcome::Count(tombstones.len() as u64)
    }

    pub(crate) fn delete_stored_session(
        &mut self,
        entry: Entry,
        command: EndStoredSession,
    ) -> Result<CommandResult, Rejection> {
        let version = |session: &Session| {
            self.session_data(session.rev)
                .map_or(0, |data| data.version)
        };
        let meets_condition = |session: &Arc<Session>| match command.condition {
            RemoveCondition::Always => true,
            RemoveCondition::Version(expected) => version(session) == expected,
            RemoveCondition::Imported => (self.session_data(session.rev))
                .is_some_and(|data| data.is_imported || data.origin.is_some()),
        };
        let session = self
            .active_session_by_token(&command.token, entry.at)
            .filter(|session| session.client_id == command.client_id)
            .filter(meets_condition);
        let Some(session) = session else {
            return Ok(CommandResult::no_op());
        };
        let revoked = RevocationDetails {
            by: command.revoked_by,
            reason: Some(EndReason::Logout),
        };
        self.observe_deletion(entry, &session);
        if self.has_limits_to_carry(&session)
            && let Some(data) = self.session_data(session.rev)
            && let Some(key) = ClosedKey::for_session(&session, &data.data.0, true)
        {
            self.announce_closed_key(key);
        }
        if session.user_id.is_some() {
            return self.revoke_one(entry, Some(session), revoked);
        }
        match command.condition {
            RemoveCondition::Imported => self.remove_anonymous_session(entry, &session),
            _ => self.delete_anonymous_stored_session(entry, &session, revoked),
        }
        Ok(CommandResult::applied(StoredOutcome::Count(1)))
    }

    /// Deletes an anonymous stored session, which may be a login whose user ID was not found.
    /// Leaves a tombstone if that can stop an in-flight request from saving the session again.
    fn delete_anonymous_stored_session(
        &mut self,
        entry: Entry,
        session: &Session,
        revoked: RevocationDetails,
    ) {
        let mut key = key_record(session);
        let is_known_writer = matches!(
            key.writer,
            SessionWriter::ReadsBeforeWrite | SessionWriter::NewKeyIfEmpty
        );
        let ttl_ms = || self.session_data(session.rev)?.ttl_ms;
        let needs_tombstone = is_known_writer
            || key.metadata.is_unreadable
                && self.may_be_encrypted_login(&session.client_id, ttl_ms());
        if !needs_tombstone || !self.keeps_anonymous_tombstones() {
            self.exclude_key(session);
            return self.remove_anonymous_session(entry, session);
        }
        key.metadata.was_deleted = true;
        self.update_stored_key(session, key);
        let deleted = Session {
            stored_key: Some(key),
            ..session.clone()
        };
        let end = SessionEnd {
            cause: EndCause::Revoked(revoked),
            ..eviction_record(entry)
        };
        self.mark_ended(&deleted, end);
    }

    /// Returns the active session for `token`. If the token's newest session is expired or revoked,
    /// marks it as ended so that the token can be reused.
    pub(crate) fn find_active_or_finalize(
        &mut self,
        entry: Entry,
        token: &TokenHash,
    ) -> Option<Arc<Session>> {
        let newest = self
            .session_by_token(token)
            .filter(|session| session.ended.is_none())?;
        match self.resolve_session_end(entry, &newest) {
            None => Some(newest),
            Some(end) => {
                self.mark_ended(&newest, end);
                None
            }
        }
    }

    pub(crate) fn put_data(
        &mut self,
        entry: Entry,
        put: PutData,
    ) -> Result<CommandResult, Rejection> {
        let session = self.require_active_session(entry, &put.session_id)?;
        let old = self.session_data(session.rev);
        let version = old.as_ref().map_or(0, |old| old.version);
        if put
            .expected_version
            .is_some_and(|expected| expected != version)
        {
            return Err(Rejection::VersionConflict(version));
        }
        let old_bytes = old.as_ref().map_or(0, |old| old.data.0.len());
        let added = AddedData {
            bytes: put.data.0.len().saturating_sub(old_bytes),
            owner: Some(session.rev),
        };
        self.ensure_data_capacity(entry, &session.client_id, added)?;
        let changed = Session {
            version: version_after_data_write(&session),
            ..Session::clone(&session)
        };
        if changed.version != session.version {
            self.update_session(&session, changed.clone());
        }
        match old {
            Some(old) => self.write_data(
                &changed,
                SessionData {
                    version: version.saturating_add(1),
                    is_imported: false,
                    data: put.data,
                    ..old
                },
            ),
            None => self.add_data(&changed, put.data),
        }
        Ok(CommandResult::applied(StoredOutcome::Count(
            version.saturating_add(1),
        )))
    }
}

/// Returns the session's version after a data write. For an anonymous session, version 2 means
/// "modified". Modified sessions, such as those with a shopping cart, are evicted last.
fn version_after_data_write(session: &Session) -> u64 {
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
pub(crate) fn eviction_record(entry: Entry) -> SessionEnd {
    SessionEnd {
        at: entry.at,
        index: entry.index,
        cause: EndCause::Expired(ExpiryDetails { idle: false }),
    }
}
