//! Stores the value under a key.

use super::draft::{NewValue, Present};
use super::handle::keys_have_changed;
use super::handle::{Lifetime, StoredSessions, other_application, token_of};
use super::value::{ReadValue, ValueReader};
use crate::error::{Kind, Problem, problems};
use crate::scope::ApiScope;
use aws_lc_rs::hmac;
use bytes::Bytes;
use curfew_model::codec::{APPLICATIONS_LEVEL, QUARANTINE_LEVEL};
use curfew_model::command::{
    AskedLifetime, Command, PlainChange, PutCondition, Refusal, SetPlain, StoreSession, ValueFault,
    WriteFacts,
};
use curfew_model::domain::{
    Blob, DropReason, RefusalKind, SessionWriter, StoredSessionKey, TokenHash,
};
use curfew_platform::random;
use curfew_telemetry::names;
use curfew_values::{Reading, StoredHash, Writer, has_copy_in_database};

/// Dropped saves per key before a problem is reported. A few are normal after a revocation.
const OLD_KEY_WRITES_MIN: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    Always,
    IfAbsent,
    IfPresent,
}

impl Condition {
    pub fn holds(self, has_session: bool) -> bool {
        self == Self::Always || has_session == (self == Self::IfPresent)
    }
}

impl StoredSessions<'_> {
    /// Stores a value and returns whether the condition was met. A late save is dropped but
    /// reported as stored, because some frameworks would otherwise save the login under a new key.
    ///
    /// # Errors
    /// If a limit is reached, no leader responds, or the key belongs to another application.
    pub async fn put(
        self,
        key: &[u8],
        value: &[u8],
        lifetime: Lifetime,
        condition: Condition,
    ) -> Result<bool, Problem> {
        if StoredHash::has_signature(value) {
            return Err(Problem::field(
                "the value begins with the bytes that Curfew uses to mark a hash; store a different value",
            ));
        }
        self.put_value(key, value, lifetime, condition).await
    }

    /// Like [`Self::put`], but also accepts an encoded hash.
    pub(super) async fn put_value(
        self,
        key: &[u8],
        value: &[u8],
        lifetime: Lifetime,
        condition: Condition,
    ) -> Result<bool, Problem> {
        self.call.caller.need(ApiScope::SessionsWrite)?;
        let (token, lifetime) = (token_of(key)?, self.asked(lifetime));
        self.must_fit(value)?;
        if let Some(plain) = self.plain_key(key).await? {
            let set = SetPlain {
                value: Blob(value.into()),
                lifetime,
                must_exist: (condition != Condition::Always).then(|| condition.holds(true)),
            };
            return Ok(Box::pin(self.change_plain(plain, PlainChange::Set(set))).await? > 0);
        }
        self.reread_if_due(key, &token).await?;
        let drafted = self.drafted(token, |draft| {
            let holds = condition.holds(draft.has_session());
            if holds {
                draft.new = Some(NewValue {
                    key: key.to_vec(),
                    value: Bytes::copy_from_slice(value),
                    database: self.database,
                    moved: None,
                });
                draft.renew(lifetime);
            }
            holds
        })?;
        let mut present = None;
        let without_value = match drafted {
            Some(is_stored) => Some(is_stored),
            None => {
                self.put_without_value(&mut present, token, value, lifetime, condition)
                    .await?
            }
        };
        let command = async || {
            let condition = match condition {
                Condition::Always => PutCondition::Always(()),
                Condition::IfAbsent => PutCondition::IfAbsent(()),
                Condition::IfPresent => PutCondition::IfPresent(()),
            };
            self.store_command(token, key, value, lifetime, condition)
                .await
        };
        let is_stored = match without_value {
            Some(is_stored) => is_stored,
            None => {
                let active = || self.call.state().active_by_token(&token, self.call.now());
                let session = present.take().map(|present| present.session);
                let login = session.filter(|session| session.user_id.is_some());
                let is_stored = self.store(command).await? > 0;
                // Passport and others log out by saving without the user, which starts a new session.
                let replaced =
                    login.filter(|old| is_stored && active().is_some_and(|new| new.rev != old.rev));
                self.audit_ends(replaced.iter());
                is_stored
            }
        };
        // The key may have become a non-session key while this node caught up.
        if !is_stored && self.is_plain(key) {
            return Err(keys_have_changed());
        }
        let is_late = !is_stored
            && (condition == Condition::Always || self.login_has_ended(key, &token, value).await?);
        if is_late {
            let tombstone = self.call.state().last_drop(&token, self.application());
            self.report_late_write(key, tombstone);
        }
        Ok(is_stored || is_late && condition != Condition::IfAbsent)
    }

    /// Counts a dropped save. Most are harmless, but two kinds indicate a wrong setting.
    pub(super) fn report_late_write(self, key: &[u8], tombstone: Option<StoredSessionKey>) {
        let notes = tombstone.map(|key| key.notes).unwrap_or_default();
        let mut labels = vec![("application", self.application().to_owned())];
        if let Some(reason @ DropReason::Quarantine(())) = notes.drop_reason {
            labels.push(("reason", reason.name().to_owned()));
        }
        metrics::counter!(names::LATE_WRITES_DROPPED_TOTAL, &labels).increment(1);
        let (kind, said) = if has_copy_in_database(key) {
            (
                RefusalKind::Copy,
                "the save of an ended session was dropped, but Django has it in its database",
            )
        } else if notes.dropped_writes >= OLD_KEY_WRITES_MIN
            && notes
                .drop_reason
                .is_none_or(|reason| reason == DropReason::OldKey(()))
            && self.is_promised_new_keys(&self.reader())
        {
            (
                RefusalKind::OldKey,
                "the save was dropped because of --new-key-at-login",
            )
        } else {
            return;
        };
        let service = self.call.service;
        (service.refusals).note(&service.cluster, self.application(), kind, said);
    }

    fn is_promised_new_keys(self, reader: &ValueReader) -> bool {
        let is_set = reader.new_key_at_login();
        is_set.unwrap_or_else(|| self.call.caller.gets_new_key_at_login())
    }

    /// Handles a write that needs at most a renewal, and returns whether its condition was met.
    /// Returns `None` for any other write. Leaves the key's session in `current`.
    async fn put_without_value(
        self,
        present: &mut Option<Present>,
        token: TokenHash,
        value: &[u8],
        lifetime: AskedLifetime,
        condition: Condition,
    ) -> Result<Option<bool>, Problem> {
        let is_same = |present: &Present| {
            let label = present.session.own_key.map_or(0, |key| key.notes.database);
            present.has_value(value) && label == self.label()
        };
        let is_needless = |present: Option<&Present>| {
            !condition.holds(present.is_some()) || present.is_some_and(is_same)
        };
        *present = self.present(&token)?;
        if !is_needless(present.as_ref()) {
            return Ok(None);
        }
        // This node may be behind, so catch up before responding without a log entry.
        self.catch_up().await?;
        *present = self.present(&token)?;
        Ok(match &*present {
            present if !condition.holds(present.is_some()) => Some(false),
            Some(present) if is_same(present) => {
                self.renew(present, lifetime).await?.then_some(true)
            }
            _ => None,
        })
    }

    async fn login_has_ended(
        self,
        key: &[u8],
        token: &TokenHash,
        value: &[u8],
    ) -> Result<bool, Problem> {
        let (application, now) = (self.application(), self.call.now());
        if !self.call.state().has_had_session(token, application) {
            return Ok(false);
        }
        let user = self.reader().read(key, value).await?.found.user;
        Ok(self
            .call
            .state()
            .login_has_ended(token, application, user.as_deref(), now))
    }

    /// Attributes an unreadable value to the key's last user. `apply` repeats this check against
    /// its own state.
    fn last_user(self, token: &TokenHash, reading: Reading) -> Option<String> {
        let is_unreadable = reading == Reading::Unreadable;
        let login = is_unreadable.then(|| self.call.state().last_login(token, self.application()));
        login.flatten()?.user_id.clone()
    }

    pub(super) fn reader(self) -> ValueReader {
        self.call
            .service
            .value_reader(&self.call.state(), self.application())
    }

    /// Returns the value's new version, or 0 if it was not stored. Rebuilds the command if the
    /// application's fields change concurrently.
    pub(super) async fn store(
        self,
        command: impl AsyncFn() -> Result<StoreSession, Problem>,
    ) -> Result<u64, Problem> {
        loop {
            match self.write(Command::StoreSession(command().await?)).await {
                Err(problem) if problem.kind() == Kind::VersionMismatch => self.catch_up().await?,
                stored => return stored.map_err(as_other_application),
            }
        }
    }

    pub(super) async fn store_command(
        self,
        token: TokenHash,
        key: &[u8],
        value: &[u8],
        lifetime: AskedLifetime,
        condition: PutCondition,
    ) -> Result<StoreSession, Problem> {
        let reader = self.reader();
        if reader.is_plain(key) {
            return Err(keys_have_changed());
        }
        let ReadValue {
            found,
            device,
            link,
        } = reader.read(key, value).await?;
        let user_id = found.user.or_else(|| self.last_user(&token, found.reading));
        let has_new_key =
            self.is_promised_new_keys(&reader) || found.writer == Writer::NewKeyAtLogin;
        let facts = WriteFacts {
            reread: self.checked_rev(key, &token),
            has_new_key_at_login: has_new_key,
            database: self.database,
            is_unreadable: found.reading == Reading::Unreadable,
            fields_version: reader.version(),
            device: device.filter(|_| user_id.is_some()),
            link: link.map(Box::new),
            value_digest: (user_id.is_none() && reader.has_quarantine())
                .then(|| digest(key, value)),
            is_remembered: found.is_remembered && self.call.state().has_level(QUARANTINE_LEVEL),
            ..WriteFacts::default()
        };
        let has_facts = self.call.state().has_level(APPLICATIONS_LEVEL);
        let given = self
            .call
            .state()
            .stored_lifetime(lifetime.ms(), user_id.is_some());
        self.report_cut(given, user_id.is_some());
        Ok(StoreSession {
            session_id: random::session_id(),
            token,
            client_id: self.application().to_owned(),
            lifetime,
            data: Blob(value.into()),
            // Always include the key, because an existing session may end before this write is
            // applied.
            name: Some(
                self.call
                    .service
                    .secrets
                    .seal_key(&token.0, key, random::bytes()),
            ),
            condition,
            writer: match found.writer {
                // For anonymous sessions, the framework determines whether a save after `DEL` is
                // late.
                _ if has_new_key && (user_id.is_some() || !has_facts) => {
                    SessionWriter::NewKeyAtLogin(())
                }
                Writer::Unknown if has_new_key => SessionWriter::NewKeyAtLogin(()),
                Writer::ReadsOnItsConnection => SessionWriter::ReadsOnItsConnection(()),
                Writer::NewKeyIfEmpty => SessionWriter::NewKeyIfEmpty(()),
                Writer::NewKeyAtLogin => SessionWriter::NewKeyAtLogin(()),
                Writer::Unknown => SessionWriter::Unknown(()),
            },
            user_id,
            read: self.read.map_or(0, |read| read.borrow().under(&token)),
            facts: if has_facts {
                facts
            } else {
                WriteFacts::default()
            },
        })
    }

    pub(super) fn must_fit(self, value: &[u8]) -> Result<(), Problem> {
        let (bytes, max) = (
            value.len(),
            self.call.state().policy().session_data_max_bytes,
        );
        if bytes as u64 > max {
            let fault = ValueFault::TooLarge((bytes as u64, max));
            return Err(problems::refused(Refusal::BadValue(fault)));
        }
        Ok(())
    }
}

/// Translates the rejection of a key that another application has claimed concurrently.
pub(super) fn as_other_application(problem: Problem) -> Problem {
    if problem.is_taken() {
        other_application()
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
