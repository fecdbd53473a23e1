//! Deletes keys and revokes their stored sessions.

use super::handle::{StoredSessions, token_of};
use crate::actors::Audited;
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use crate::write::in_part;
use curfew_model::command::{
    Command, EndStoredSession, Exclude, Excluded, PlainChange, RemoveCondition,
};
use curfew_model::domain::{Session, TokenHash};
use futures::future::join_all;
use std::sync::Arc;

/// Maximum concurrent deletions per call. Concurrent writes share log batches.
const TOGETHER_MAX: usize = 256;

impl StoredSessions<'_> {
    /// Deletes keys and returns how many existed.
    ///
    /// # Errors
    /// Same as [`Self::put`].
    pub async fn remove(self, keys: &[&[u8]]) -> Result<u64, Problem> {
        self.call.caller.need(ApiScope::SessionsRevoke)?;
        let (mut tokens, mut sessions, mut plain) = (Vec::new(), Vec::new(), Vec::new());
        for key in keys {
            if let Some(key) = self.plain_key_to_delete(key).await? {
                plain.push(key);
            } else {
                tokens.push(token_of(key)?);
                sessions.push(*key);
            }
        }
        let mut ended = self.end_sessions(&tokens).await?;
        if ended < tokens.len() as u64 {
            // After catching up, this node may classify some of these as non-session keys.
            for key in sessions {
                plain.extend(self.plain_key(key).await?);
            }
        }
        let clock = &self.call.service.clock;
        for some in plain.chunks(TOGETHER_MAX) {
            let started = clock.boot();
            let deletions =
                (some.iter()).map(|key| self.change_plain(*key, PlainChange::Delete(())));
            let results = join_all(deletions).await;
            let counts = results.into_iter().map(|it| it.map(i64::unsigned_abs));
            add_ended(&mut ended, counts.collect())?;
            self.call.arrival.note_progress(started, clock.boot());
        }
        Ok(ended)
    }

    async fn end_sessions(self, tokens: &[TokenHash]) -> Result<u64, Problem> {
        self.forget_reads_of_visitors(tokens);
        if self.draft.is_some() {
            let ended = tokens
                .iter()
                .map(|token| self.drafted(*token, |draft| u64::from(draft.end())));
            return ended.map(|ended| Ok(ended?.unwrap_or(0))).sum();
        }
        let mut sessions = self.sessions_under(tokens).await?;
        if sessions.len() < tokens.len() {
            // Another node may have just started a session at one of these keys.
            self.catch_up().await?;
            sessions = self.sessions_under(tokens).await?;
        }
        if sessions.len() < tokens.len() && self.exclude_from_import(tokens).await? {
            // One of these keys may have been imported in the meantime.
            sessions = self.sessions_under(tokens).await?;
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
            add_ended(&mut ended, results)?;
            self.call.arrival.note_progress(started, clock.boot());
        }
        if ended == 0 && !sessions.is_empty() {
            // The sessions may have been converted to non-session keys.
            self.catch_up().await?;
        }
        Ok(ended)
    }

    /// Ensures that a save is not considered late after the same connection deletes an anonymous
    /// session.
    fn forget_reads_of_visitors(self, tokens: &[TokenHash]) {
        let (now, state) = (self.call.now(), self.call.state());
        let is_visitor = |token: &TokenHash| {
            state
                .active_by_token(token, now)
                .is_some_and(|it| it.user_id.is_none())
        };
        if let Some(read) = self.read {
            read.borrow_mut()
                .forget(|token| tokens.contains(token) && is_visitor(token));
        }
    }

    /// Excludes these keys from a running import. Returns `false` if no import is running.
    async fn exclude_from_import(self, tokens: &[TokenHash]) -> Result<bool, Problem> {
        if !self.call.state().has_open_import(self.application()) {
            return Ok(false);
        }
        for some in tokens.chunks(TOGETHER_MAX) {
            let started = self.call.service.clock.boot();
            let exclude = Exclude {
                applications: vec![self.application().to_owned()],
                subjects: some.iter().copied().map(Excluded::Key).collect(),
                before: None,
            };
            self.write_for_a_read(Command::Exclude(exclude)).await?;
            self.call
                .arrival
                .note_progress(started, self.call.service.clock.boot());
        }
        Ok(true)
    }

    /// Fails if any key belongs to another application, so that nothing is deleted.
    async fn sessions_under(self, tokens: &[TokenHash]) -> Result<Vec<Arc<Session>>, Problem> {
        let (clock, mut sessions) = (&self.call.service.clock, Vec::new());
        for (at, some) in tokens.chunks(TOGETHER_MAX).enumerate() {
            let started = clock.boot();
            for token in some {
                sessions.extend(self.present(token)?.map(|present| present.session));
            }
            if at > 0 {
                // Let other requests on this thread run.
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

    /// Records in the audit log that these sessions are being revoked. Deleting an anonymous
    /// session does not count as a revocation.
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

/// Adds the successful counts to `removed`. If any write failed, the error says whether others
/// succeeded.
fn add_ended(ended: &mut u64, results: Vec<Result<u64, Problem>>) -> Result<(), Problem> {
    *ended += results.iter().flatten().sum::<u64>();
    let problems = results.into_iter().filter_map(Result::err);
    match problems.max_by_key(|problem| problem.kind() == Kind::OutcomeUnknown) {
        Some(problem) if *ended == 0 => Err(problem),
        Some(problem) => Err(in_part("only some sessions were revoked", &problem)),
        None => Ok(()),
    }
}
