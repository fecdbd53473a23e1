//! Deletes keys and revokes their stored sessions.

use crate::handle::{StoredSessions, locked_key};
use crate::requests::recent_reads::Found;
use curfew_model::command::{
    Command, EndStoredSession, Exclude, ExclusionTarget, NonSessionChange, RemoveCondition,
};
use curfew_model::domain::{Session, TokenHash};
use curfew_service::actors::AuditKind;
use curfew_service::audit::describe_session;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::scope::ApiScope;
use curfew_service::write::partial_write_error;
use futures::future::join_all;
use std::sync::Arc;

/// Maximum concurrent deletions per call. Concurrent writes share log batches.
const BATCH_MAX: usize = 256;

impl StoredSessions<'_> {
    /// Deletes keys and returns how many existed. Deleting just the key of a revoked login can fail,
    /// because the request might continue that login under a new key.
    pub async fn remove(self, keys: &[&[u8]]) -> Result<u64, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsRevoke)?;
        self.retry_if_moved(async || self.remove_once(keys).await)
            .await
    }

    /// Deletes the lock on a login that has ended, if the lock still has this value. Any other key
    /// stays, because its client may hold it on purpose.
    pub async fn release_lock(self, key: &[u8], value: &[u8]) -> Result<bool, Problem> {
        let Some(Ok(token)) = locked_key(key).map(|locked| self.token(locked)) else {
            return Ok(false);
        };
        let had_login = (self.call.state())
            .last_login(&token, self.application())
            .is_some();
        if !had_login || self.find_active(&token)?.is_some() {
            return Ok(false);
        }
        self.with_fresh_deadline(async |store| store.remove_if_equal(key, value).await)
            .await
    }

    async fn remove_once(self, keys: &[&[u8]]) -> Result<u64, Problem> {
        let mut tokens = Vec::new();
        let mut session_keys = Vec::new();
        let mut non_session_keys = Vec::new();
        for key in keys {
            if let Some(key) = self.resolve_key_for_deletion(key).await? {
                non_session_keys.push(key);
            } else {
                tokens.push(self.token(key)?);
                session_keys.push(*key);
            }
        }
        let read = tokens.first().and_then(|token| self.last_read(token));
        let mut removed = self.remove_sessions(&session_keys, &tokens).await?;
        self.record_close(read);
        if let [token] = tokens.as_slice()
            && non_session_keys.is_empty()
        {
            let now = self.call.now();
            let last_read = read.map(|read| read.index);
            if (self.call.state()).is_late_deletion((token, self.application()), last_read, now) {
                self.close_reads(|key| key == token);
                return Err(problems::late_deletion());
            }
        }
        if let Some(read) = read.filter(|read| read.found == Found::Nothing && removed == 0) {
            self.announce_empty_key(read).await;
        }
        if removed < tokens.len() as u64 {
            // After catching up, this node may classify some of these as non-session keys.
            for key in session_keys {
                non_session_keys.extend(self.resolve_non_session_key(key).await?);
            }
        }
        let clock = &self.call.service.clock;
        for batch in non_session_keys.chunks(BATCH_MAX) {
            let started = clock.boot();
            let deletions =
                (batch.iter()).map(|key| self.update_non_session(*key, NonSessionChange::Delete));
            let results = join_all(deletions).await;
            let counts = results
                .into_iter()
                .map(|result| result.map(i64::unsigned_abs));
            accumulate_results(&mut removed, counts.collect())?;
            self.call.arrival.record_progress(started, clock.boot());
        }
        Ok(removed)
    }

    async fn remove_sessions(self, keys: &[&[u8]], tokens: &[TokenHash]) -> Result<u64, Problem> {
        self.clear_anonymous_reads(tokens);
        if self.draft.is_some() {
            self.exclude_from_import(tokens).await?;
            let removed = tokens
                .iter()
                .map(|token| self.with_draft_entry(*token, |draft| u64::from(draft.remove())));
            return removed.map(|removed| Ok(removed?.unwrap_or(0))).sum();
        }
        let mut sessions = self.find_sessions(tokens).await?;
        if sessions.len() < tokens.len() {
            // Another node may have just started a session at one of these keys.
            self.catch_up().await?;
            if (keys.iter().zip(tokens)).any(|(key, token)| self.token(key).ok() != Some(*token)) {
                return Err(problems::key_moved());
            }
            sessions = self.find_sessions(tokens).await?;
        }
        if sessions.len() < tokens.len() && self.exclude_from_import(tokens).await? {
            // One of these keys may have been imported in the meantime.
            sessions = self.find_sessions(tokens).await?;
        }
        self.audit_revocations(sessions.iter());
        let clock = &self.call.service.clock;
        let mut removed = 0;
        for batch in sessions.chunks(BATCH_MAX) {
            let started = clock.boot();
            let results = join_all(batch.iter().map(|session| {
                self.write(Command::EndStoredSession(
                    self.remove_command(session, RemoveCondition::Always),
                ))
            }))
            .await;
            accumulate_results(&mut removed, results)?;
            self.call.arrival.record_progress(started, clock.boot());
        }
        if removed == 0 && !sessions.is_empty() {
            // The sessions may have been converted to non-session keys.
            self.catch_up().await?;
        }
        Ok(removed)
    }

    /// Ensures that a save is not considered late after the same connection deletes an anonymous
    /// session.
    fn clear_anonymous_reads(self, tokens: &[TokenHash]) {
        let now = self.call.now();
        let state = self.call.state();
        let is_anonymous = |token: &TokenHash| {
            state
                .active_session_by_token(token, now)
                .is_some_and(|session| session.user_id.is_none())
        };
        if let Some(reads) = self.recent_reads {
            reads
                .borrow_mut()
                .remove_if(|token| tokens.contains(token) && is_anonymous(token));
        }
    }

    /// Excludes these keys from a running import. Returns `false` if no import is running.
    async fn exclude_from_import(self, tokens: &[TokenHash]) -> Result<bool, Problem> {
        if !self.call.state().has_open_import(self.application()) {
            return Ok(false);
        }
        for batch in tokens.chunks(BATCH_MAX) {
            let started = self.call.service.clock.boot();
            let exclude = Exclude {
                applications: vec![self.application().to_owned()],
                subjects: batch.iter().copied().map(ExclusionTarget::Key).collect(),
                before: None,
            };
            self.write_before_read(Command::Exclude(exclude)).await?;
            self.call
                .arrival
                .record_progress(started, self.call.service.clock.boot());
        }
        Ok(true)
    }

    /// Fails if any key belongs to another application, so that nothing is deleted.
    async fn find_sessions(self, tokens: &[TokenHash]) -> Result<Vec<Arc<Session>>, Problem> {
        let clock = &self.call.service.clock;
        let mut sessions = Vec::new();
        for (index, batch) in tokens.chunks(BATCH_MAX).enumerate() {
            let started = clock.boot();
            for token in batch {
                sessions.extend(self.find_active(token)?.map(|active| active.session));
            }
            if index > 0 {
                // Let other requests on this thread run.
                tokio::task::yield_now().await;
                self.call.arrival.record_progress(started, clock.boot());
            }
        }
        Ok(sessions)
    }

    pub(crate) fn remove_command(
        self,
        session: &Session,
        condition: RemoveCondition,
    ) -> EndStoredSession {
        EndStoredSession {
            token: session.token,
            condition,
            client_id: session.client_id.clone(),
            revoked_by: self.call.caller.name().to_owned(),
        }
    }

    /// Records in the audit log that these sessions are being revoked. Deleting an anonymous
    /// session does not count as a revocation.
    pub(crate) fn audit_revocations<'s>(self, sessions: impl Iterator<Item = &'s Arc<Session>>) {
        let mut logins = sessions.filter(|session| session.user_id.is_some());
        let Some(first) = logins.next() else { return };
        let target = match logins.count() {
            0 => describe_session(first),
            more => format!("session_id {} and {more} more", first.id),
        };
        self.call
            .audit
            .begin(AuditKind::Revocation, self.call.caller);
        self.call.audit.set_target(Some(target), Some("logout"));
    }
}

/// Adds the successful counts to `removed`. If any write failed, the error says whether others
/// succeeded.
fn accumulate_results(
    removed: &mut u64,
    results: Vec<Result<u64, Problem>>,
) -> Result<(), Problem> {
    *removed += results.iter().flatten().sum::<u64>();
    let problems = results.into_iter().filter_map(Result::err);
    match problems.max_by_key(|problem| problem.kind() == Kind::OutcomeUnknown) {
        Some(problem) if *removed == 0 => Err(problem),
        Some(problem) => Err(partial_write_error(
            "only some sessions were revoked",
            &problem,
        )),
        None => Ok(()),
    }
}
