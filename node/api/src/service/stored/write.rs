//! Stores, renews and ends the session under a key.

use super::draft::Present;
use super::handle::{Lifetime, StoredSessions, other_application, token_of};
use crate::actors::Audited;
use crate::error::{Kind, Problem};
use crate::service::scope::ApiScope;
use crate::service::write::in_part;
use bytes::Bytes;
use curfew_base::dice;
use curfew_core::command::{
    AskedLifetime, Command, EndStoredSession, PutCondition, RemoveCondition, RenewStoredSession,
    StoreSession,
};
use curfew_core::domain::{Blob, Session, SessionWriter, TokenHash};
use curfew_values::Writer;
use futures::future::join_all;
use std::sync::Arc;

/// How many sessions of one call are ended at the same time. They share batches of the log.
const TOGETHER_MAX: usize = 256;

/// When a value is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    /// Always.
    Always,
    /// Only if the key has no session.
    IfAbsent,
    /// Only if the key has a session.
    IfPresent,
}

impl Condition {
    /// Whether a key with or without a session meets the condition.
    pub(crate) fn holds(self, has_session: bool) -> bool {
        self == Self::Always || has_session == (self == Self::IfPresent)
    }
}

impl StoredSessions<'_> {
    /// Stores a value under a key. Returns whether the condition held. A late write is dropped, and
    /// counts as stored: some stores would save the login under a new key instead.
    ///
    /// # Errors
    /// When a limit is reached, no leader answers, or the key belongs to another application.
    pub(crate) async fn put(
        self,
        key: &[u8],
        value: &[u8],
        lifetime: Lifetime,
        condition: Condition,
    ) -> Result<bool, Problem> {
        self.call.caller.need(ApiScope::SessionsWrite)?;
        let (token, lifetime) = (token_of(key)?, self.asked(lifetime));
        self.must_fit(value)?;
        let drafted = self.drafted(token, |draft| {
            let holds = condition.holds(draft.has_session());
            if holds {
                draft.new = Some((key.to_vec(), Bytes::copy_from_slice(value)));
                draft.renew(lifetime);
            }
            holds
        })?;
        let is_stored = match drafted {
            Some(is_stored) => is_stored,
            None => match self
                .put_without_value(token, value, lifetime, condition)
                .await?
            {
                Some(is_stored) => is_stored,
                None => {
                    let condition = match condition {
                        Condition::Always => PutCondition::Always(()),
                        Condition::IfAbsent => PutCondition::IfAbsent(()),
                        Condition::IfPresent => PutCondition::IfPresent(()),
                    };
                    self.store(self.store_command(token, key, value, lifetime, condition))
                        .await?
                        > 0
                }
            },
        };
        Ok(is_stored
            || condition == Condition::Always
            || condition == Condition::IfPresent && self.login_has_ended(&token, value))
    }

    /// Does a write that needs at most a renewal, and returns whether its condition held; `None` for
    /// any other.
    async fn put_without_value(
        self,
        token: TokenHash,
        value: &[u8],
        lifetime: AskedLifetime,
        condition: Condition,
    ) -> Result<Option<bool>, Problem> {
        let is_needless = |present: Option<&Present>| {
            !condition.holds(present.is_some()) || present.is_some_and(|it| it.has_value(value))
        };
        if !is_needless(self.present(&token)?.as_ref()) {
            return Ok(None);
        }
        // This node may be behind. What it answers without a log entry, it must know for certain.
        self.catch_up().await?;
        Ok(match self.present(&token)? {
            present if !condition.holds(present.is_some()) => Some(false),
            Some(present) if present.has_value(value) => {
                self.renew(&present, lifetime).await?.then_some(true)
            }
            _ => None,
        })
    }

    fn login_has_ended(self, token: &TokenHash, value: &[u8]) -> bool {
        let (user, now) = (self.call.service.inspect(value).user, self.call.now());
        self.call
            .state()
            .login_has_ended(token, self.application(), user.as_deref(), now)
    }

    /// Returns the version of the stored value; 0 if it was not stored.
    pub(super) async fn store(self, put: StoreSession) -> Result<u64, Problem> {
        self.write(Command::StoreSession(put))
            .await
            .map_err(as_other_application)
    }

    pub(super) fn store_command(
        self,
        token: TokenHash,
        key: &[u8],
        value: &[u8],
        lifetime: AskedLifetime,
        condition: PutCondition,
    ) -> StoreSession {
        let found = self.call.service.inspect(value);
        StoreSession {
            session_id: dice::session_id(),
            token,
            user_id: found.user,
            client_id: self.application().to_owned(),
            lifetime,
            data: Blob(value.into()),
            // Also for a session that has it: that session may end before this write is applied.
            name: Some(
                self.call
                    .service
                    .secrets
                    .seal_key(&token.0, key, dice::bytes()),
            ),
            condition,
            writer: match found.writer {
                _ if self.call.caller.gets_new_key_at_login() => SessionWriter::NewKeyAtLogin(()),
                Writer::ReadsOnItsConnection => SessionWriter::ReadsOnItsConnection(()),
                Writer::NewKeyIfEmpty => SessionWriter::NewKeyIfEmpty(()),
                Writer::Unknown => SessionWriter::Unknown(()),
            },
            read: self.read.map_or(0, |read| read.borrow().under(&token)),
        }
    }

    pub(super) fn must_fit(self, value: &[u8]) -> Result<(), Problem> {
        let (bytes, max) = (
            value.len(),
            self.call.state().policy().session_data_max_bytes,
        );
        if bytes as u64 > max {
            return Err(Problem::field(format!(
                "the value has {bytes} bytes, and session_data_max_bytes allows {max}; store less in the session, or raise the setting"
            )));
        }
        Ok(())
    }

    /// Gives a session another lifetime. Returns whether the key has a session.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub(crate) async fn expire(self, key: &[u8], lifetime: Lifetime) -> Result<bool, Problem> {
        self.call.caller.need(ApiScope::SessionsWrite)?;
        let (token, lifetime) = (token_of(key)?, self.asked(lifetime));
        let drafted = self.drafted(token, |draft| {
            draft.has_session().then(|| draft.renew(lifetime)).is_some()
        })?;
        if let Some(has_session) = drafted {
            return Ok(has_session);
        }
        self.catch_up().await?;
        match self.present(&token)? {
            Some(present) => self.renew(&present, lifetime).await,
            None => Ok(false),
        }
    }

    /// Returns whether the session is still active.
    pub(super) async fn renew(
        self,
        present: &Present,
        lifetime: AskedLifetime,
    ) -> Result<bool, Problem> {
        match self.renew_command(present, lifetime) {
            Some(renew) => Ok(self.write(Command::RenewStoredSession(renew)).await? > 0),
            None => Ok(true),
        }
    }

    /// `None` if the present expiry will do.
    pub(super) fn renew_command(
        self,
        present: &Present,
        asked: AskedLifetime,
    ) -> Option<RenewStoredSession> {
        let ttl_ms = asked.ms();
        let lifetime = self.lifetime(present, ttl_ms);
        let will_do = asked == AskedLifetime::Keep(())
            || present.asked_ms == ttl_ms.map(|_| lifetime.asked_ms)
                && lifetime.is_kept_by(present.session.expires_at, self.call.now());
        (!will_do).then_some(RenewStoredSession {
            rev: present.session.rev,
            ttl_ms,
        })
    }

    /// Ends the sessions under these keys. Returns how many there were.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub(crate) async fn remove(self, keys: &[&[u8]]) -> Result<u64, Problem> {
        self.call.caller.need(ApiScope::SessionsRevoke)?;
        let tokens = keys
            .iter()
            .map(|key| token_of(key))
            .collect::<Result<Vec<_>, _>>()?;
        if self.draft.is_some() {
            let ended = tokens
                .iter()
                .map(|token| self.drafted(*token, |draft| u64::from(draft.end())));
            return ended.map(|ended| Ok(ended?.unwrap_or(0))).sum();
        }
        let mut sessions = self.sessions_under(&tokens).await?;
        if sessions.len() < tokens.len() {
            // Another node may have started one a moment ago.
            self.catch_up().await?;
            sessions = self.sessions_under(&tokens).await?;
        }
        self.audit_ends(sessions.iter());
        let (clock, mut ended) = (&self.call.service.clock, 0);
        for some in sessions.chunks(TOGETHER_MAX) {
            let started = clock.boot();
            let results = join_all(some.iter().map(|session| {
                self.write(Command::EndStoredSession(
                    self.end_command(session, RemoveCondition::Always(())),
                ))
            }))
            .await;
            ended += results.iter().flatten().sum::<u64>();
            let problems = results.into_iter().filter_map(Result::err);
            match problems.max_by_key(|problem| problem.kind() == Kind::OutcomeUnknown) {
                Some(problem) if ended == 0 => return Err(problem),
                Some(problem) => return Err(in_part("only some sessions have ended", &problem)),
                None => self.call.arrival.note_progress(started, clock.boot()),
            }
        }
        Ok(ended)
    }

    /// Refuses a key of another application before anything has ended.
    async fn sessions_under(self, tokens: &[TokenHash]) -> Result<Vec<Arc<Session>>, Problem> {
        let (clock, mut sessions) = (&self.call.service.clock, Vec::new());
        for (at, some) in tokens.chunks(TOGETHER_MAX).enumerate() {
            let started = clock.boot();
            for token in some {
                sessions.extend(self.present(token)?.map(|present| present.session));
            }
            if at > 0 {
                // Other requests of this thread get their turn.
                tokio::task::yield_now().await;
                self.call.arrival.note_progress(started, clock.boot());
            }
        }
        Ok(sessions)
    }

    pub(super) fn end_command(
        self,
        session: &Session,
        condition: RemoveCondition,
    ) -> EndStoredSession {
        EndStoredSession {
            token: session.token,
            condition,
            client_id: session.client_id.clone(),
            by: self.call.caller.name().to_owned(),
        }
    }

    /// Notes for the audit log that these sessions are to end. Those of visitors are no revocations.
    pub(super) fn audit_ends<'s>(self, sessions: impl Iterator<Item = &'s Arc<Session>>) {
        let mut logins = sessions.filter(|session| session.user_id.is_some());
        let Some(first) = logins.next() else { return };
        let target = match logins.count() {
            0 => format!("session_id {}", first.id),
            more => format!("session_id {} and {more} more", first.id),
        };
        self.call.audit.begin(Audited::Revocation, self.call.caller);
        self.call.audit.selects(Some(target), Some("logout"));
    }
}

/// `apply` refuses a key that another application has taken in the meantime.
pub(super) fn as_other_application(problem: Problem) -> Problem {
    if problem.is_taken() {
        other_application()
    } else {
        problem
    }
}
