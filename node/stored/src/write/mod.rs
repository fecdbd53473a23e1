//! Stores the value under a key.

mod login_field;

use crate::handle::{Lifetime, StoredSessions, locked_key, wrong_application_error};
use crate::non_session::NonSessionKey;
use crate::requests::closed_keys::Continuation;
use crate::transaction_draft::{ActiveSession, PendingValue};
use crate::value_reader::value_reader;
use crate::value_reader::{ParsedValue, ValueReader};
use aws_lc_rs::hmac;
use bytes::Bytes;
use curfew_model::command::{
    Command, NonSessionChange, PutCondition, Rejection, RequestedLifetime, SaveOutcome, SetValue,
    StoreSession, ValueError, WriteMetadata,
};
use curfew_model::domain::{
    Blob, DropReason, RejectionKind, SessionWriter, StoredSessionKey, TokenHash,
};
use curfew_platform::random;
use curfew_service::error::{Kind, Problem, RejectionCause, problems};
use curfew_service::scope::ApiScope;
use curfew_telemetry::names;
use curfew_values::{ParseStatus, StoredHash, Writer, may_be_encrypted_session};

/// Dropped saves per key before a problem is reported. A few are normal after a revocation.
const OLD_KEY_WRITES_MIN: u32 = 3;
const LOCK_MAX_BYTES: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    Always,
    IfAbsent,
    IfPresent,
}

impl Condition {
    pub fn is_met(self, has_session: bool) -> bool {
        self == Self::Always || has_session == (self == Self::IfPresent)
    }
}

impl StoredSessions<'_> {
    /// Stores a value and returns whether the condition was met. A save that is certainly late is
    /// dropped but reported as stored, because some frameworks would otherwise save the login under
    /// a new key.
    pub async fn put(
        self,
        key: &[u8],
        value: &[u8],
        lifetime: Lifetime,
        condition: Condition,
    ) -> Result<bool, Problem> {
        if StoredHash::has_signature(value) {
            return Err(Problem::invalid_field(
                "the value begins with the bytes that Curfew uses to mark a hash; store a different value",
            ));
        }
        self.put_value(key, value, lifetime, condition).await
    }

    /// Like [`Self::put`], but also accepts an encoded hash.
    pub(crate) async fn put_value(
        self,
        key: &[u8],
        value: &[u8],
        lifetime: Lifetime,
        condition: Condition,
    ) -> Result<bool, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsWrite)?;
        let lifetime = self.resolve_lifetime(lifetime);
        self.retry_if_moved(async || self.put_once(key, value, lifetime, condition).await)
            .await
    }

    async fn put_non_session(
        self,
        (key, target): (&[u8], NonSessionKey<'_>),
        value: &[u8],
        lifetime: RequestedLifetime,
        mut condition: Condition,
    ) -> Result<bool, Problem> {
        if self.draft.is_some() && !self.is_non_session_key(key) {
            if !condition.is_met(self.exists_in_draft(key).await?) {
                return Ok(false);
            }
            condition = Condition::Always;
            self.with_draft_entry(target.token, |session| {
                session.is_converted |= session.retained_session().is_some();
                session.remove()
            })?;
        }
        let set = SetValue {
            value: Blob(value.into()),
            lifetime,
            must_exist: (condition != Condition::Always).then(|| condition.is_met(true)),
            is_login_lock: self.is_login_lock(key, value),
        };
        Ok(self
            .update_non_session(target, NonSessionChange::Set(set))
            .await?
            > 0)
    }

    async fn put_once(
        self,
        key: &[u8],
        value: &[u8],
        lifetime: RequestedLifetime,
        condition: Condition,
    ) -> Result<bool, Problem> {
        let token = self.token(key)?;
        if let Err(problem) = self.check_value_size(value)
            && !Box::pin(self.would_end_login(key, value)).await?
        {
            return Err(problem);
        }
        self.reindex_if_needed(key, &token).await?;
        if let Some(target) = self.non_session_target(key, value, lifetime).await? {
            return Box::pin(self.put_non_session((key, target), value, lifetime, condition)).await;
        }
        if self.draft.is_some() {
            let is_met = condition.is_met(self.exists_in_draft(key).await?);
            if is_met {
                self.remove_record_in_draft(key).await?;
                self.with_draft_entry(token, |draft| {
                    draft.pending = Some(PendingValue {
                        key: key.to_vec(),
                        value: Bytes::copy_from_slice(value),
                        database: self.database,
                        renamed_from: None,
                    });
                    draft.renew(lifetime);
                })?;
            }
            return Ok(is_met);
        }
        let mut current = None;
        let early_result = self
            .try_skip_write(&mut current, (key, token), value, lifetime, condition)
            .await?;
        let build_command = async || {
            let condition = match condition {
                Condition::Always => PutCondition::Always,
                Condition::IfAbsent => PutCondition::IfAbsent,
                Condition::IfPresent => PutCondition::IfPresent,
            };
            self.store_command((key, token), value, lifetime, condition)
                .await
        };
        let last_dropped_save = || {
            self.call
                .state()
                .last_dropped_save(&token, self.application())
        };
        let mut is_blocked = false;
        let is_stored = match early_result {
            Some(is_stored) => is_stored,
            None => {
                let active = || {
                    self.call
                        .state()
                        .active_session_by_token(&token, self.call.now())
                };
                let session = current.take().map(|current| current.session);
                let login = session.filter(|session| session.user_id.is_some());
                let result = self.store(build_command).await;
                // Passport and others log out by saving without the user.
                let may_have_ended = match &result {
                    Ok(is_stored) => *is_stored,
                    Err(problem) => problem.is_storage_full(),
                };
                let replaced =
                    login.filter(|old| may_have_ended && self.call.state().was_replaced(old.rev));
                self.audit_revocations(replaced.iter());
                let is_stored = result.inspect_err(|problem| {
                    if problem.has_cause(&RejectionCause::LateSave) {
                        self.report_late_write(last_dropped_save());
                    }
                })?;
                // A logout that keeps the key still meets the condition of a late `SET XX`.
                is_blocked = !is_stored
                    && condition == Condition::IfPresent
                    && active().is_some()
                    && last_dropped_save().is_some();
                is_stored
            }
        };
        // The key may have become a non-session key while this node caught up.
        if !is_stored && self.is_non_session_key(key) {
            return Err(problems::key_moved());
        }
        let is_late = !is_stored
            && (condition == Condition::Always
                || is_blocked
                || self.would_be_late(key, &token, value).await?);
        if is_late {
            self.report_late_write(last_dropped_save());
        }
        self.record_close(self.last_read(&token));
        self.close_reads(|key| *key == token);
        Ok(is_stored || is_late && condition != Condition::IfAbsent)
    }

    /// Whether saving this value would end a login, which succeeds even if the value is too large.
    async fn would_end_login(self, key: &[u8], value: &[u8]) -> Result<bool, Problem> {
        self.catch_up().await?;
        if self.is_non_session_key(key) {
            return Ok(false);
        }
        let put = self
            .store_command(
                (key, self.token(key)?),
                value,
                RequestedLifetime::Keep,
                PutCondition::Always,
            )
            .await?;
        let now = self.call.now();
        Ok(self.call.state().ends_login(&put, now))
    }

    /// Whether the write locks a login, as some frameworks must do before they can end it.
    fn is_login_lock(self, key: &[u8], value: &[u8]) -> bool {
        let Some(locked) =
            locked_key(key).and_then(|key| self.find_active(&self.token(key).ok()?).ok())
        else {
            return false;
        };
        let is_login = match locked {
            Some(active) => active.session.user_id.is_some(),
            // A logout may first move the login to a new key. Only session keys count as locks.
            None => {
                self.may_be_regenerating()
                    && !self.is_non_session_key(key)
                    && self.call.state().has_lock_reserve(self.application())
            }
        };
        is_login && value.len() <= LOCK_MAX_BYTES
    }

    /// Counts a dropped save. Most are harmless, but repeated ones can indicate a wrong setting.
    pub(crate) fn report_late_write(self, tombstone: Option<StoredSessionKey>) {
        let metadata = tombstone.map(|key| key.metadata).unwrap_or_default();
        let mut labels = vec![("application", self.application().to_owned())];
        if let Some(reason @ DropReason::Quarantine) = metadata.drop_reason {
            labels.push(("reason", reason.name().to_owned()));
        }
        metrics::counter!(names::LATE_WRITES_DROPPED_TOTAL, &labels).increment(1);
        if metadata.dropped_writes >= OLD_KEY_WRITES_MIN
            && (metadata.drop_reason).is_none_or(|reason| reason == DropReason::OldKey)
            && self.uses_new_key_at_login(&self.reader())
        {
            let service = self.call.service;
            let (kind, message) = (
                RejectionKind::OldKey,
                "the save was dropped because of --new-key-at-login",
            );
            (service.rejections).record(&service.cluster, self.application(), kind, message);
        }
    }

    fn uses_new_key_at_login(self, reader: &ValueReader) -> bool {
        let setting = reader.new_key_at_login();
        setting.unwrap_or_else(|| self.call.caller.uses_new_key_at_login())
    }

    /// Handles a write that needs at most a renewal, and returns whether its condition was met.
    /// Returns `None` for any other write. Leaves the key's session in `current`.
    async fn try_skip_write(
        self,
        current: &mut Option<ActiveSession>,
        (key, token): (&[u8], TokenHash),
        value: &[u8],
        lifetime: RequestedLifetime,
        condition: Condition,
    ) -> Result<Option<bool>, Problem> {
        let is_same = |current: &ActiveSession| {
            let label = current
                .session
                .stored_key
                .map_or(0, |key| key.metadata.database);
            // A value that gains or loses its TTL may become a session or a permanent value.
            let keeps_kind = current.session.user_id.is_some()
                || lifetime == RequestedLifetime::Keep
                || lifetime.ms().is_some() == current.requested_ttl_ms.is_some();
            let is_counted = || {
                let (state, now) = (self.call.state(), self.call.now());
                !(state.tombstones_awaiting_save(&token, self.application(), now)).is_empty()
            };
            current.has_value(value) && label == self.database && keeps_kind && !is_counted()
        };
        let can_skip = |current: Option<&ActiveSession>| {
            !condition.is_met(current.is_some()) || current.is_some_and(is_same)
        };
        *current = self.find_active(&token)?;
        if !can_skip(current.as_ref()) {
            return Ok(None);
        }
        // This node may be behind, so catch up before responding without a log entry.
        self.catch_up().await?;
        *current = self.find_active(&token)?;
        if self.token(key)? != token {
            return Err(problems::key_moved());
        }
        Ok(match &*current {
            None if self.resolve_non_session_key(key).await?.is_some() => None,
            current if !condition.is_met(current.is_some()) => Some(false),
            Some(current) if is_same(current) => {
                self.announce_unchanged_save(current, value).await;
                Box::pin(self.renew(current, lifetime))
                    .await?
                    .then_some(true)
            }
            _ => None,
        })
    }

    /// Whether this value would be dropped under its missing key, regardless of the write's condition.
    async fn would_be_late(
        self,
        key: &[u8],
        token: &TokenHash,
        value: &[u8],
    ) -> Result<bool, Problem> {
        let (application, now) = (self.application(), self.call.now());
        let is_ended = {
            let state = self.call.state();
            state.active_session_by_token(token, now).is_none()
                && state.has_session_history(token, application)
        };
        if !is_ended {
            return Ok(false);
        }
        let put = self.store_command(
            (key, *token),
            value,
            RequestedLifetime::Keep,
            PutCondition::Always,
        );
        let mut put = Box::pin(put).await?;
        put.user_id.take_if(|_| put.metadata.is_unreadable);
        Ok(self.call.state().is_old_copy(&put, now))
    }

    pub(crate) fn reader(self) -> ValueReader {
        value_reader(self.call.service, &self.call.state(), self.application())
    }

    /// Returns whether the write took effect. Rebuilds the command if the
    /// application's fields change concurrently.
    pub(crate) async fn store(
        self,
        build_command: impl AsyncFn() -> Result<StoreSession, Problem>,
    ) -> Result<bool, Problem> {
        loop {
            let put = build_command().await?;
            let is_login = put.user_id.is_some();
            let result = self.write(Command::StoreSession(put)).await;
            match result.map(SaveOutcome::decode) {
                Ok(SaveOutcome::EndedWithoutSaving) if is_login => {
                    return Err(problems::ended_without_saving());
                }
                Ok(SaveOutcome::Refused) => return Err(problems::late_save()),
                Ok(outcome) => return Ok(outcome != SaveOutcome::NotSaved),
                Err(problem) if problem.kind() == Kind::VersionMismatch => self.catch_up().await?,
                Err(problem) => return Err(map_key_conflict(problem)),
            }
        }
    }

    pub(crate) async fn store_command(
        self,
        (key, token): (&[u8], TokenHash),
        value: &[u8],
        lifetime: RequestedLifetime,
        condition: PutCondition,
    ) -> Result<StoreSession, Problem> {
        let reader = self.reader();
        if reader.is_non_session_key(key) {
            return Err(problems::key_moved());
        }
        let parsed = (self.parse_save(&reader, (key, &token), value, lifetime)).await?;
        let copy = (lifetime.ms()).and_then(|ms| parsed.database_copy(self.call.now().plus_ms(ms)));
        let ParsedValue {
            inspection,
            guess,
            device,
            link,
            tags,
            class,
            field,
            details,
        } = parsed;
        let has_new_key = self.uses_new_key_at_login(&reader);
        let is_php = inspection.writer == Writer::ReadsBeforeWrite;
        let secrets = &self.call.service.secrets;
        let mut put = StoreSession {
            session_id: random::session_id(),
            token,
            client_id: self.application().to_owned(),
            lifetime,
            data: Blob(value.into()),
            // Always include the key, because an existing session may end before this write is
            // applied.
            encrypted_key: Some(secrets.seal_key(&token.0, key, random::bytes())),
            condition,
            writer: match inspection.writer {
                Writer::ReadsBeforeWrite => SessionWriter::ReadsBeforeWrite,
                Writer::NewKeyIfEmpty => SessionWriter::NewKeyIfEmpty,
                Writer::NewKeyAtLogin => SessionWriter::NewKeyAtLogin,
                Writer::Unknown => SessionWriter::Unknown,
            },
            user_id: inspection.user,
            last_read: self.last_read(&token).map_or(0, |read| read.index),
            metadata: WriteMetadata {
                reindexed_rev: self.reindexed_rev(key, &token),
                has_new_key_at_login: has_new_key,
                database: self.database,
                is_unreadable: inspection.status == ParseStatus::Unreadable,
                fields_version: reader.version(),
                link: link.map(Box::new),
                is_remembered: inspection.is_remembered,
                is_provisional: guess.is_some(),
                has_login_flag: guess.is_some_and(|guess| guess.has_flag),
                class,
                ..WriteMetadata::default()
            },
        };
        // `apply` repeats this against its own state.
        self.call.state().apply_last_login(&mut put);
        // For anonymous sessions, the framework determines whether a save after `DEL` is late.
        if has_new_key && (put.user_id.is_some() && !is_php || put.writer == SessionWriter::Unknown)
        {
            put.writer = SessionWriter::NewKeyAtLogin;
        }
        let metadata = &mut put.metadata;
        if let Some(user_id) = &put.user_id {
            let continuation = if is_php {
                self.regenerated_login(&token, user_id, value)
            } else {
                Continuation::default()
            };
            metadata.continues = continuation.login;
            metadata.is_age_uncertain = continuation.is_uncertain;
            metadata.moved_from = is_php.then(|| self.moved_login(&token, user_id)).flatten();
            metadata.saves_once_per_read =
                inspection.saves_once_per_read && self.call.state().drops_only_on_evidence();
            metadata.device = device;
            metadata.tags = tags;
            metadata.details = details;
            metadata.copy = copy;
        } else {
            let has_users = self.call.state().has_visible_users(self.application());
            // Encryption changes a value at every save, so all such values count as equal.
            let compared = if metadata.is_unreadable {
                (!has_users && may_be_encrypted_session(key, value)).then_some(&[][..])
            } else {
                (!has_users && !value.is_empty()).then_some(value)
            };
            let compared = compared.filter(|_| !reader.has_no_logins());
            metadata.value_digest = compared.map(|value| digest(key, value));
            metadata.is_login_lock = self.is_login_lock(key, value);
        }
        if let Some(field) = field {
            Box::pin(self.check_login_field(&put, *field)).await?;
        }
        if inspection.is_session_format {
            self.close_reads(|_| true);
        }
        let has_user = put.user_id.is_some();
        let granted_lifetime = self
            .call
            .state()
            .stored_lifetime(lifetime.ms(), has_user, class);
        self.report_capped_lifetime(granted_lifetime, has_user);
        Ok(put)
    }

    pub(crate) fn check_value_size(self, value: &[u8]) -> Result<(), Problem> {
        let bytes = value.len();
        let max = self.call.state().policy().session_data_max_bytes;
        if bytes as u64 > max {
            let error = ValueError::TooLarge((bytes as u64, max));
            return Err(problems::from_rejection(Rejection::BadValue(error)));
        }
        Ok(())
    }
}

/// Translates the rejection of a key that another application has claimed concurrently.
pub(crate) fn map_key_conflict(problem: Problem) -> Problem {
    if problem.is_token_in_use() {
        wrong_application_error()
    } else {
        problem
    }
}

/// Identifies a value without revealing it, because a tombstone does not contain its key.
fn digest(key: &[u8], value: &[u8]) -> u64 {
    let mac = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, &[b"value:", key].concat()),
        value,
    );
    u64::from_be_bytes(*mac.as_ref().first_chunk().expect("the MAC has 32 bytes"))
}
