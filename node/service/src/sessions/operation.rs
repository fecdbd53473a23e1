//! Revokes or changes all sessions that match a selector, and waits for the last batch.

use super::revoke::RevokeOptions;
use super::selector::{Criteria, Purpose};
use super::update::ensure_updatable;
use crate::actors::AuditKind;
use crate::call::ServiceCall;
use crate::caller::Principal;
use crate::consistency::ReadConsistency;
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use crate::write::{AppliedWrite, propose_as_node};
use curfew_crypto::tokens::hash_session_secret;
use curfew_model::command::{
    Action, Command, Operation, RequestGuard, Selection, SessionChange, TokenReplacement,
};
use curfew_model::domain::{CLAIMS_MAX_BYTES, LogIndex};
use curfew_platform::clock::wait;
use curfew_platform::random;
use curfew_state::OperationTotals;
use curfew_telemetry::names;
use std::time::Duration;

/// How long after its arrival a request waits for the last batch. Clients time out a little later.
const WAIT_MAX_MS: u64 = 4_000;
/// The pause after a batch, which leaves time for other writes and lets verifiers keep up.
const PAUSE_US_PER_SESSION: u64 = 100;
/// The longest pause, which also follows a batch that made no progress.
const PAUSE_MAX_US: u64 = 40_000;

impl ServiceCall<'_> {
    /// Starts a revocation. See [`Self::finish_operation`].
    pub(super) async fn start_revocation(
        self,
        criteria: &Criteria,
        options: &RevokeOptions,
    ) -> Result<AppliedWrite, Problem> {
        let selection = self.select(criteria, Purpose::Revoke).await?;
        // An API key's request that is about to fail with `users_unknown` can't return a new token.
        let replaces_token =
            options.replace_token && (self.is_user() || self.will_find_users(criteria));
        let secret = replaces_token.then(random::token_bytes);
        let replacement = (secret.as_ref())
            .map(|secret| self.replace_kept_token(&selection, secret))
            .transpose()?;
        let action = Action::Revoke(options.reason.clone());
        let command = self.build_operation(selection, action, options.request, replacement)?;
        self.write(command, secret).await
    }

    /// Starts a change of the selected sessions. See [`Self::finish_operation`].
    pub async fn change_sessions(
        self,
        criteria: &Criteria,
        change: SessionChange,
        request: Option<RequestGuard>,
    ) -> Result<AppliedWrite, Problem> {
        self.audit.begin(AuditKind::Revocation, self.caller);
        self.audit.set_target(Some(criteria.describe()), None);
        self.authorize(change.limits.permission())?;
        let selection = self.select(criteria, Purpose::Change).await?;
        if let Some(patch) = &change.claims {
            self.ensure_claims_fit(&selection, patch).await?;
        }
        let command = self.build_operation(selection, Action::Change(change), request, None)?;
        self.write(command, None).await
    }

    /// Counts the sessions that an operation would select, and returns the log index of the read.
    pub async fn preview_operation(
        self,
        criteria: &Criteria,
        purpose: Purpose,
        level: ReadConsistency,
    ) -> Result<(OperationTotals, LogIndex), Problem> {
        let selection = self.select(criteria, purpose).await?;
        level.ensure_readable(self).await?;
        let index = self.state().last_applied();
        Ok((self.count_selected(&selection).await?, index))
    }

    /// Runs the remaining batches of the operation that `write` started, and updates `write` to stand
    /// for all of them. If this call stops early, the leader continues.
    pub async fn finish_operation(
        self,
        write: &mut AppliedWrite,
        purpose: Purpose,
    ) -> Result<OperationTotals, Problem> {
        let index = write.index;
        let cluster = &self.service.cluster;
        let mut handled = 0;
        let (record, last_index) = loop {
            let (record, last_applied) = {
                let state = self.state();
                (state.operation(index).cloned(), state.last_applied())
            };
            let sessions = match record {
                Some(record) => match record.finished {
                    Some((last_index, _)) => break (record, last_index),
                    None => record.totals.sessions(),
                },
                None if last_applied < index => 0,
                // The operation is no longer retained.
                None => return Ok(only_count(write, purpose)),
            };
            if self.service.clock.boot().ms_since(self.arrival.since()) >= WAIT_MAX_MS {
                return Err(Problem::in_progress(sessions));
            }
            let pause_us = match sessions.saturating_sub(handled) {
                0 => PAUSE_MAX_US,
                batch => (batch * PAUSE_US_PER_SESSION).min(PAUSE_MAX_US),
            };
            handled = sessions;
            wait::sleep(Duration::from_micros(pause_us)).await;
            if propose_as_node(cluster, Command::ContinueOperation(index))
                .await
                .is_err()
            {
                return Err(Problem::in_progress(sessions));
            }
        };
        if !write.is_replay {
            metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(record.totals.revoked);
        }
        if let skipped @ 1.. = record.totals.too_large {
            return Err(claims_too_large(skipped, "The other sessions were changed"));
        }
        write.count = Some(record.totals.revoked);
        if last_index > index {
            (write.first_index, write.index) = (Some(index), last_index);
            write.confirmable = None;
        }
        Ok(record.totals.clone())
    }

    async fn ensure_claims_fit(self, selection: &Selection, patch: &str) -> Result<(), Problem> {
        self.catch_up().await?;
        let mut too_large = 0;
        self.scan_selected(selection, |state, session| {
            too_large += u64::from(!state.can_merge_claims(session, patch));
        })
        .await?;
        match too_large {
            0 => Ok(()),
            count => Err(claims_too_large(count, "No changes were made")),
        }
    }

    fn build_operation(
        self,
        selection: Selection,
        action: Action,
        request: Option<RequestGuard>,
        replacement: Option<TokenReplacement>,
    ) -> Result<Command, Problem> {
        self.ensure_indexed(&selection)?;
        Ok(Command::StartOperation(Box::new(Operation {
            selection,
            action,
            by: self.caller.name().to_owned(),
            request,
            replacement,
        })))
    }

    fn is_user(self) -> bool {
        matches!(self.caller.principal, Principal::User(..))
    }

    fn replace_kept_token(
        self,
        selection: &Selection,
        secret: &[u8; 32],
    ) -> Result<TokenReplacement, Problem> {
        if !self.is_user() {
            self.caller.require_scope(ApiScope::SessionsWrite)?;
        }
        let invalid = |reason| Err(Problem::invalid_field(format!("replace_token: {reason}")));
        let Some(id) = selection.except_session_id else {
            return invalid("also send user_id and except_session_id");
        };
        let kept = self.find_accessible_session(&self.state(), id, self.now())?;
        ensure_updatable(&kept.status, id)?;
        if kept.session.user_id != selection.user_id || kept.session.is_console() {
            return invalid("except_session_id must be a session of the user in user_id");
        }
        if kept.session.stored_key.is_some() {
            return invalid(
                "a stored session's key belongs to its web framework; regenerate it there",
            );
        }
        Ok(TokenReplacement {
            token: hash_session_secret(secret, kept.session.rotation.is_some()),
            expected: self.caller.token.filter(|_| self.is_user()),
        })
    }
}

fn claims_too_large(count: u64, result: &str) -> Problem {
    let detail = format!(
        "in {count} of the selected sessions, the claims would exceed {CLAIMS_MAX_BYTES} bytes or session_data_max_bytes. {result}. Send smaller claims, or remove others in the same change"
    );
    Problem::new(Kind::ClaimsTooLarge, detail)
}

fn only_count(write: &AppliedWrite, purpose: Purpose) -> OperationTotals {
    let mut totals = OperationTotals::default();
    match purpose {
        Purpose::Revoke => totals.revoked = write.count.unwrap_or(0),
        Purpose::Change | Purpose::List => totals.changed = write.count.unwrap_or(0),
    }
    totals
}
