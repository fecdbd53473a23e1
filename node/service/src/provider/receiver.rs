//! Receives the tokens that an identity provider pushes, and revokes the matching sessions.
//!
//! Most providers send a logout only once and wait just a few seconds, so the work runs in a task
//! that outlives the request and survives a leader election. Because anyone can send a token, a
//! token without the provider's signature does not create a log entry unless it is the very first
//! one. A replayed token does not create one either.

use super::claims::{self, ReportedLogout, invalid_request, token_error};
use super::logout_guard::LogoutGuard;
use super::{link, signals};
use crate::actors::AuditKind;
use crate::error::{Kind, Problem, problems};
use crate::provider_keys::{KeySource, SignatureCheck, SignatureStatus, TokenKind};
use crate::service::Service;
use crate::write::{AppliedWrite, propose_as_node};
use curfew_consensus::propose::NotApplied;
use curfew_crypto::tokens::ProviderJwt;
use curfew_model::command::{Command, NoteProvider, PeriodicTask, Rejection};
use curfew_model::domain::{
    AttemptHistory, AuditRecord, ID_TOKEN_AGE_MAX_MS, LogIndex, PROVIDER_LEEWAY_MS, ProviderLogout,
    RejectionKind, StreamStatus, Timestamp, UnlinkedSessions,
};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_state::ProviderRecord;
use curfew_telemetry::names;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

const TOKEN_MAX_BYTES: usize = 16 * 1024;
/// How long a token is retained while the provider's keys cannot be fetched.
const KEY_WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Minimum time between status updates, and between log messages, for one provider.
const REPORT_INTERVAL_MS: u64 = 10_000;
/// Minimum time before an unchanged status is written again.
const UNCHANGED_STATUS_INTERVAL_MS: u64 = 600_000;

/// An unverified token received from a provider.
pub struct PushedToken {
    pub provider: String,
    pub kind: TokenKind,
    pub text: String,
    pub audit_record: AuditRecord,
}

/// Sends the response at most once.
struct ProviderResponder(Option<oneshot::Sender<Result<(), Problem>>>);

impl ProviderResponder {
    fn send(&mut self, result: Result<(), Problem>) {
        if let Some(sender) = self.0.take() {
            // The provider may have disconnected.
            let _ = sender.send(result);
        }
    }
}

impl Service {
    /// Revokes the sessions that a token identifies, and waits for the commit.
    pub async fn receive_provider_token(
        self: &Arc<Self>,
        token: PushedToken,
    ) -> Result<(), Problem> {
        let service = self.clone();
        let (sender, receiver) = oneshot::channel();
        tokio::task::spawn_local(async move {
            let mut responder = ProviderResponder(Some(sender));
            match service.find_provider(&token.provider).await {
                Ok(record) => {
                    let result = service.process_token(&record, &token, &mut responder).await;
                    if let Err(problem) = &result {
                        service.record_failed_logout(&token, problem);
                    }
                    service.report_token_result(&record, &result);
                    let error = result
                        .as_ref()
                        .err()
                        .map(|problem| problem.detail().to_owned());
                    responder.send(result.map(drop));
                    // Record why the first token failed, even if it is unsigned, to help operators
                    // with setup.
                    if error.is_some() && record.attempts == AttemptHistory::default() {
                        service.record_provider_status(&record, error).await;
                    }
                }
                Err(problem) => {
                    service.record_failed_logout(&token, &problem);
                    responder.send(Err(problem));
                }
            }
        });
        receiver.await.map_err(|_| NotApplied::Draining)?
    }

    async fn find_provider(&self, name: &str) -> Result<Arc<ProviderRecord>, Problem> {
        let find = || self.cluster.view().read().provider(name).cloned();
        if find().is_none() {
            self.catch_up_for_unknown_caller().await?;
        }
        find().ok_or_else(|| problems::from_rejection(Rejection::UnknownProvider))
    }

    /// Verifies a token and applies its logouts. Returns the metric's `result` label.
    async fn process_token(
        &self,
        record: &ProviderRecord,
        token: &PushedToken,
        responder: &mut ProviderResponder,
    ) -> Result<&'static str, Problem> {
        let provider = &*record.provider;
        let now = self.cluster.now();
        let source = KeySource::new(provider, token.kind).ok_or_else(|| {
            invalid_request("this provider has no signal stream; add it with --signals-audience")
        })?;
        if token.text.len() > TOKEN_MAX_BYTES {
            return Err(invalid_request(&format!(
                "it has more than {TOKEN_MAX_BYTES} bytes"
            )));
        }
        let jwt = ProviderJwt::decode(&token.text)
            .map_err(|error| invalid_request(&format!("it {error}")))?;
        (jwt.ensure_verifiable())
            .map_err(|error| token_error("invalid_key", &format!("it {error}")))?;
        let parsed = match provider
            .signals
            .as_ref()
            .filter(|_| token.kind == TokenKind::Signal)
        {
            Some(stream) => signals::parse_logouts(provider, stream, &jwt, now),
            None => claims::parse_logout(provider, &jwt, now).map(|logout| vec![logout]),
        };
        let stream = signals::stream_status(&jwt).filter(|_| token.kind == TokenKind::Signal);
        // Any user could submit their signed ID token here, which must not mark the provider as
        // failing.
        let has_events = jwt.claims().contains_key("events");
        let jwt = jwt.without_claims();
        let mut check = SignatureCheck::new(&jwt, self.clock.boot());
        let acquire_permit = || {
            self.provider_keys
                .try_acquire_wait_permit(&source, token.text.len())
        };
        let logouts = match parsed {
            Ok(logouts) => logouts,
            Err(problem) => {
                responder.send(Err(problem.clone()));
                if has_events
                    && let Some(_permit) = acquire_permit()
                    && self.check_signature(&source, &mut check).await == SignatureStatus::Valid
                {
                    if token.kind == TokenKind::Signal {
                        let application = &provider.application;
                        let kind = RejectionKind::Signal;
                        self.rejections.record_for_findings(
                            &self.cluster,
                            application,
                            kind,
                            problem.detail(),
                        );
                    }
                    self.record_provider_status(record, Some(problem.detail().to_owned()))
                        .await;
                }
                return Err(problem);
            }
        };
        let mut unfinished = LogoutGuard::new(self, &provider.name, &logouts);
        if check.evaluate(&self.provider_keys.key_set(&source)) != SignatureStatus::Valid {
            let _permit = acquire_permit().ok_or(NotApplied::Overloaded("provider_tokens_max"))?;
            if let Err(problem) = self
                .verify_signature_with_retry(record, &source, check, responder)
                .await
            {
                if problem.kind() != Kind::ProviderKeysMissing {
                    unfinished.disarm();
                }
                return Err(problem);
            }
        }
        unfinished.is_verified = true;
        self.record_stream_status(record, stream).await?;
        if logouts.is_empty() {
            responder.send(Ok(()));
            self.record_provider_status(record, None).await;
            return Ok("ignored");
        }
        let permit = self.provider_limits.commit_permits.try_acquire();
        let _permit = permit.map_err(|_| NotApplied::Overloaded("provider_tokens_max"))?;
        let mut result = "repeated";
        let mut index = 0;
        for reported in &logouts {
            let mut logout = build_logout(record, reported, now);
            logout.is_signal = token.kind == TokenKind::Signal;
            let is_new = !self.cluster.view().read().has_logout(&logout);
            if is_new {
                index = self
                    .commit_with_retry(Command::LogOut(logout.clone()))
                    .await?;
                self.audit_logout(record, reported, logout.reason, &token.audit_record);
                result = "accepted";
            }
        }
        unfinished.disarm();
        self.finish_logouts(index).await?;
        Ok(result)
    }

    /// Continues the logouts committed up to `index`. Until this node has applied an entry, it can't
    /// tell whether sessions remain.
    async fn finish_logouts(&self, mut index: LogIndex) -> Result<(), Problem> {
        loop {
            if self
                .cluster
                .wait_for_applied(index, COMMIT_TIMEOUT)
                .await
                .is_err()
            {
                let detail = "this node is lagging and can't confirm the logout. Send it again";
                return Err(Problem::new(Kind::LogoutUnconfirmed, detail));
            }
            if !self.cluster.view().read().has_unfinished_logouts() {
                return Ok(());
            }
            index = self.commit_with_retry(Command::ContinueLogout).await?;
        }
    }

    /// Records a failed logout in memory if it matches a linked session. The signature is not
    /// checked, because the URL, keys, or algorithm may be misconfigured, and an attacker is
    /// unlikely to know a real login's IDs.
    fn record_failed_logout(&self, token: &PushedToken, problem: &Problem) {
        let should_decode = token.kind == TokenKind::Logout && token.text.len() <= TOKEN_MAX_BYTES;
        let Some(Ok(jwt)) = should_decode.then(|| ProviderJwt::decode(&token.text)) else {
            return;
        };
        let state = self.cluster.view().read();
        let matching_provider = state.providers().find(|record| {
            let mut subjects = claims::logout_subjects(&record.provider, jwt.claims()).into_iter();
            subjects.any(|subject| state.has_linked_session(subject))
        });
        let application = matching_provider.map(|record| record.provider.application.clone());
        drop(state);
        if let Some(application) = application {
            self.rejections.record_for_findings(
                &self.cluster,
                &application,
                RejectionKind::Logout,
                problem.detail(),
            );
        }
    }

    /// Records a change in the stream's status.
    async fn record_stream_status(
        &self,
        record: &ProviderRecord,
        stream: Option<StreamStatus>,
    ) -> Result<(), Problem> {
        let is_new = |status: &StreamStatus| {
            status.is_stopped != record.stream.is_stopped
                && status.issued_at >= record.stream.issued_at
        };
        if !stream.as_ref().is_some_and(is_new) {
            return Ok(());
        }
        let update = NoteProvider {
            provider: record.index,
            error: None,
            stream,
        };
        self.commit_with_retry(Command::NoteProvider(update))
            .await
            .map(drop)
    }

    /// If the keys cannot be fetched now, responds immediately but keeps trying, because the
    /// provider may have a new key.
    async fn verify_signature_with_retry(
        &self,
        record: &ProviderRecord,
        source: &KeySource,
        mut check: SignatureCheck<'_>,
        responder: &mut ProviderResponder,
    ) -> Result<(), Problem> {
        let deadline = Deadline::after(KEY_WAIT_TIMEOUT);
        loop {
            let status = self.check_signature(source, &mut check).await;
            let problem = match status {
                SignatureStatus::Valid => return Ok(()),
                SignatureStatus::Invalid => token_error(
                    "invalid_key",
                    "it was not signed by any of the provider's keys",
                ),
                SignatureStatus::Inconclusive => token_error(
                    "invalid_key",
                    "it was not signed by any known key. The node will fetch the provider's keys within 10 s and revoke the sessions if one of them matches",
                ),
                SignatureStatus::KeysUnavailable => Problem::new(
                    Kind::ProviderKeysMissing,
                    "this node cannot fetch the provider's keys and will keep the token for 10 minutes; `curfew providers list` shows the cause",
                ),
            };
            responder.send(Err(problem.clone()));
            self.record_fetch_error(source, record).await;
            if status == SignatureStatus::Invalid || deadline.has_passed() {
                return Err(problem);
            }
            wait::sleep(self.time_until_next_fetch(source) + RETRY_DELAY).await;
        }
    }

    /// Retries `command` until it commits or times out. The commands are idempotent, so each
    /// attempt can use a new ID.
    async fn commit_with_retry(&self, command: Command) -> Result<LogIndex, Problem> {
        let deadline = Deadline::after(COMMIT_TIMEOUT);
        loop {
            match propose_as_node(&self.cluster, command.clone()).await {
                Ok(applied) => {
                    let index = applied.index;
                    let revoked_count = AppliedWrite::from_applied(applied)?.count.unwrap_or(0);
                    metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(revoked_count);
                    return Ok(index);
                }
                // An earlier attempt may still reach the log.
                Err(error) if deadline.has_passed() => {
                    let detail =
                        format!("the logout may not have been stored: {error}. Send it again");
                    return Err(Problem::new(Kind::LogoutUnconfirmed, detail));
                }
                Err(_) => wait::sleep(RETRY_DELAY).await,
            }
        }
    }

    fn audit_logout(
        &self,
        record: &ProviderRecord,
        reported: &ReportedLogout,
        reason: String,
        template: &AuditRecord,
    ) {
        let audit_record = AuditRecord {
            at: self.cluster.now(),
            key_name: format!("provider {}", record.provider.name),
            target: Some(reported.format_ids()),
            reason: Some(reason),
            ..template.clone()
        };
        self.actors.audit(AuditKind::Revocation, audit_record);
    }

    fn report_token_result(&self, record: &ProviderRecord, result: &Result<&'static str, Problem>) {
        let provider = &record.provider.name;
        let label = match result {
            Ok(label) => label,
            Err(problem) if problem.kind().status() < 500 => "refused",
            Err(_) => "failed",
        };
        metrics::counter!(names::PROVIDER_TOKENS_TOTAL, "provider" => provider.clone(), "result" => label).increment(1);
        if let Err(problem) = result
            && self.should_report(record, false)
        {
            tracing::warn!(
                provider,
                error = problem.detail(),
                "a token from an identity provider did not revoke any session"
            );
        }
    }

    /// Returns the provider's latest attempt history, or `None` if it was removed.
    fn current_attempts(&self, record: &ProviderRecord) -> Option<AttemptHistory> {
        let state = self.cluster.view().read();
        Some(state.provider(&record.provider.name)?.attempts.clone())
    }

    /// Records a success or failure in the provider's replicated status.
    pub(super) async fn record_provider_status(
        &self,
        record: &ProviderRecord,
        error: Option<String>,
    ) {
        let Some(attempts) = self.current_attempts(record) else {
            return;
        };
        let same_status_at = match (&error, &attempts.last_failure) {
            (None, _) if !attempts.is_failing => attempts.succeeded_at,
            (Some(new), Some((at, old))) if attempts.is_failing && new == old => Some(*at),
            _ => None,
        };
        let is_duplicate = same_status_at
            .is_some_and(|at| self.cluster.now().ms_since(at) < UNCHANGED_STATUS_INTERVAL_MS);
        if !is_duplicate
            && self
                .actors
                .is_task_enabled(PeriodicTask::RecordProviderStatus)
            && self.should_report(record, true)
        {
            let provider = record.index;
            let stream = None;
            let command = Command::NoteProvider(NoteProvider {
                provider,
                error,
                stream,
            });
            if let Err(error) = propose_as_node(&self.cluster, command).await {
                tracing::debug!(%error, "the status of a provider was not recorded");
            }
        }
    }

    fn should_report(&self, record: &ProviderRecord, is_status_update: bool) -> bool {
        let now = self.clock.boot();
        let mut last_reported = self.provider_limits.last_reported.lock();
        last_reported.retain(|_, at| now.ms_since(*at) < REPORT_INTERVAL_MS);
        let is_first = !last_reported.contains_key(&(record.index, is_status_update));
        last_reported
            .entry((record.index, is_status_update))
            .or_insert(now);
        is_first
    }
}

fn build_logout(
    record: &ProviderRecord,
    reported: &ReportedLogout,
    now: Timestamp,
) -> ProviderLogout {
    let provider = &record.provider;
    // The cluster may no longer detect replays of a token this old, so it must not affect newer
    // sessions.
    let is_old = now.ms_since(reported.at) > ID_TOKEN_AGE_MAX_MS;
    let leeway_ms = if is_old { 0 } else { PROVIDER_LEEWAY_MS };
    ProviderLogout {
        provider: record.index,
        subjects: provider.logout_subjects(reported.sub.as_deref(), reported.sid.as_deref()),
        issued_at: reported.at,
        unlinked: link::user_id_from_sub(provider, reported.sub.clone()).map(|user_id| {
            UnlinkedSessions {
                application: provider.application.clone(),
                user_id,
                started_at_max: reported.at.plus_ms(leeway_ms),
            }
        }),
        reason: format!("{} at the provider {}", reported.cause, provider.name),
        sid: (reported.sid.as_deref().filter(|_| !is_old)).map(|sid| provider.session_subject(sid)),
        is_signal: false,
    }
}
