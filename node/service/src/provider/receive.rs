//! Receives the tokens that an identity provider pushes, and revokes the matching sessions.
//!
//! Most providers send a logout only once and wait just a few seconds, so the work runs in a task
//! that outlives the request and survives a leader election. Because anyone can send a token, a
//! token without the provider's signature does not create a log entry unless it is the very first
//! one. A replayed token does not create one either.

use super::claims::{self, ReportedLogout, invalid, refused};
use super::unfinished::UnfinishedLogouts;
use super::{link, signals};
use crate::actors::Audited;
use crate::error::{Kind, Problem, problems};
use crate::node::Service;
use crate::provider_keys::{KeySource, Signature, SignatureCheck, TokenKind};
use crate::write::{AppliedWrite, propose_as_node};
use curfew_consensus::propose::NotDone;
use curfew_crypto::tokens::ForeignJwt;
use curfew_model::codec::WATCHED_LOGOUTS_LEVEL;
use curfew_model::command::{Command, NoteProvider, PeriodicTask, Refusal};
use curfew_model::domain::{
    Attempts, AuditRecord, ID_TOKEN_AGE_MAX_MS, PROVIDER_LEEWAY_MS, ProviderLogout, RefusalKind,
    StreamStatus, Timestamp, UnlinkedSessions,
};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_state::AddedProvider;
use curfew_telemetry::names;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;

const LOG_TARGET: &str = "curfew_api::service::provider::receive";

const TOKEN_MAX_BYTES: usize = 16 * 1024;
/// How long a token is retained while the provider's keys cannot be fetched.
const KEYS_WAIT_MAX: Duration = Duration::from_secs(600);
const TRY_FOR: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Minimum time between status updates, and between log messages, for one provider.
const NOTE_INTERVAL_MS: u64 = 10_000;
/// Minimum time before an unchanged status is written again.
const SAME_NOTE_INTERVAL_MS: u64 = 600_000;

/// An unverified token received from a provider.
pub struct PushedToken {
    pub provider: String,
    pub kind: TokenKind,
    pub text: String,
    pub call: AuditRecord,
}

/// Sends the response at most once.
struct ProviderReply(Option<oneshot::Sender<Result<(), Problem>>>);

impl ProviderReply {
    fn send(&mut self, result: Result<(), Problem>) {
        if let Some(sender) = self.0.take() {
            // The provider may have disconnected.
            let _ = sender.send(result);
        }
    }
}

impl Service {
    /// Revokes the sessions that a token identifies, and waits for the commit.
    ///
    /// # Errors
    /// Fails if the token is rejected or the logout is not committed in time.
    pub async fn receive(self: &Arc<Self>, token: PushedToken) -> Result<(), Problem> {
        let (service, (sender, receiver)) = (self.clone(), oneshot::channel());
        tokio::task::spawn_local(async move {
            let mut reply = ProviderReply(Some(sender));
            match service.find_provider(&token.provider).await {
                Ok(added) => {
                    let result = service.act_on(&added, &token, &mut reply).await;
                    if let Err(problem) = &result {
                        service.remember_if_of_a_login(&token, problem);
                    }
                    service.report(&added, &result);
                    let error = result.as_ref().err().map(|it| it.detail().to_owned());
                    reply.send(result.map(drop));
                    // Record why the first token failed, even if it is unsigned, to help operators
                    // with setup.
                    if error.is_some() && added.attempts == Attempts::default() {
                        service.note_provider(&added, error).await;
                    }
                }
                Err(problem) => {
                    service.remember_if_of_a_login(&token, &problem);
                    reply.send(Err(problem));
                }
            }
        });
        receiver.await.map_err(|_| NotDone::Draining)?
    }

    async fn find_provider(&self, name: &str) -> Result<Arc<AddedProvider>, Problem> {
        let find = || self.cluster.view().read().provider(name).cloned();
        if find().is_none() {
            self.catch_up_for_unknown().await?;
        }
        find().ok_or_else(|| problems::refused(Refusal::UnknownProvider(())))
    }

    /// Verifies a token and applies its logouts. Returns the metric's `result` label.
    async fn act_on(
        &self,
        added: &AddedProvider,
        token: &PushedToken,
        reply: &mut ProviderReply,
    ) -> Result<&'static str, Problem> {
        let (provider, now) = (&*added.provider, self.cluster.now());
        let source = KeySource::new(provider, token.kind).ok_or_else(|| {
            invalid("this provider has no signal stream; add it with --signals-audience")
        })?;
        if token.text.len() > TOKEN_MAX_BYTES {
            return Err(invalid(&format!(
                "it has more than {TOKEN_MAX_BYTES} bytes"
            )));
        }
        let jwt = ForeignJwt::decode(&token.text).map_err(|it| invalid(&format!("it {it}")))?;
        (jwt.must_be_verifiable()).map_err(|it| refused("invalid_key", &format!("it {it}")))?;
        let read = match provider
            .signals
            .as_ref()
            .filter(|_| token.kind == TokenKind::Signal)
        {
            Some(stream) => signals::logouts(provider, stream, &jwt, now),
            None => claims::logout(provider, &jwt, now).map(|it| vec![it]),
        };
        let stream = signals::stream_status(&jwt).filter(|_| token.kind == TokenKind::Signal);
        // Any user could submit their signed ID token here, which must not mark the provider as
        // failing.
        let (has_events, jwt) = (jwt.claims().contains_key("events"), jwt.without_claims());
        let mut check = SignatureCheck::new(&jwt, self.clock.boot());
        let waiting_place = || self.provider_keys.waiting_place(&source, token.text.len());
        let logouts = match read {
            Ok(logouts) => logouts,
            Err(problem) => {
                reply.send(Err(problem.clone()));
                if has_events
                    && let Some(_place) = waiting_place()
                    && self.check_signature(&source, &mut check).await == Signature::Valid
                {
                    if token.kind == TokenKind::Signal {
                        let (application, kind) = (&provider.application, RefusalKind::Signal);
                        self.refusals
                            .remember(&self.cluster, application, kind, problem.detail());
                    }
                    self.note_provider(added, Some(problem.detail().to_owned()))
                        .await;
                }
                return Err(problem);
            }
        };
        let mut unfinished = UnfinishedLogouts::new(self, &provider.name, &logouts);
        if check.evaluate(&self.provider_keys.key_set(&source)) != Signature::Valid {
            let _place = waiting_place().ok_or(NotDone::Overloaded("provider_tokens_max"))?;
            if let Err(problem) = self.must_be_signed(added, &source, check, reply).await {
                if problem.kind() != Kind::ProviderKeysMissing {
                    unfinished.forget();
                }
                return Err(problem);
            }
        }
        unfinished.is_verified = true;
        let stream_error = self.note_stream(added, stream).await?;
        if logouts.is_empty() {
            reply.send(Ok(()));
            self.note_provider(added, stream_error).await;
            return Ok("ignored");
        }
        let place = self.provider_limits.proven.try_acquire();
        let _place = place.map_err(|_| NotDone::Overloaded("provider_tokens_max"))?;
        let mut result = "repeated";
        for reported in &logouts {
            let mut logout = logout(added, reported, now);
            logout.sid.take_if(|_| !self.watches_logouts());
            logout.is_signal = token.kind == TokenKind::Signal && self.watches_logouts();
            let is_new = !self.cluster.view().read().has_logout(&logout);
            if is_new {
                self.commit(Command::LogOut(logout.clone())).await?;
                self.audit_logout(added, reported, logout.reason, &token.call);
                result = "accepted";
            }
        }
        unfinished.forget();
        while self.cluster.view().read().has_unfinished_logouts() {
            self.commit(Command::ContinueLogout(())).await?;
        }
        Ok(result)
    }

    /// Records a failed logout in memory if it matches a linked session. The signature is not
    /// checked, because the URL, keys, or algorithm may be misconfigured, and an attacker is
    /// unlikely to know a real login's IDs.
    fn remember_if_of_a_login(&self, token: &PushedToken, problem: &Problem) {
        let is_readable = token.kind == TokenKind::Logout && token.text.len() <= TOKEN_MAX_BYTES;
        let Some(Ok(jwt)) = is_readable.then(|| ForeignJwt::decode(&token.text)) else {
            return;
        };
        let state = self.cluster.view().read();
        let meant = state.providers().find(|it| {
            let mut subjects = claims::subjects_for(&it.provider, jwt.claims()).into_iter();
            subjects.any(|subject| state.has_link_to(subject))
        });
        let application = meant.map(|it| it.provider.application.clone());
        drop(state);
        if let Some(application) = application {
            self.refusals.remember(
                &self.cluster,
                &application,
                RefusalKind::Logout,
                problem.detail(),
            );
        }
    }

    fn watches_logouts(&self) -> bool {
        self.cluster.view().read().has_level(WATCHED_LOGOUTS_LEVEL)
    }

    /// Records a change in the stream's status. If the cluster's format level is too old for that,
    /// returns an error message to record instead.
    async fn note_stream(
        &self,
        added: &AddedProvider,
        stream: Option<StreamStatus>,
    ) -> Result<Option<String>, Problem> {
        let is_new = |it: &StreamStatus| {
            it.is_stopped != added.stream.is_stopped && it.issued_at >= added.stream.issued_at
        };
        if !stream.as_ref().is_some_and(is_new) {
            return Ok(None);
        }
        if !self.watches_logouts() {
            return Ok(Some(
                "the provider has stopped its signal stream".to_owned(),
            ));
        }
        let note = NoteProvider {
            provider: added.index,
            error: None,
            stream,
        };
        self.commit(Command::NoteProvider(note))
            .await
            .map(|()| None)
    }

    /// If the keys cannot be fetched now, responds immediately but keeps trying, because the
    /// provider may have a new key.
    async fn must_be_signed(
        &self,
        added: &AddedProvider,
        source: &KeySource,
        mut check: SignatureCheck<'_>,
        reply: &mut ProviderReply,
    ) -> Result<(), Problem> {
        let deadline = Deadline::after(KEYS_WAIT_MAX);
        loop {
            let signature = self.check_signature(source, &mut check).await;
            let problem = match signature {
                Signature::Valid => return Ok(()),
                Signature::Invalid => refused(
                    "invalid_key",
                    "it was not signed by any of the provider's keys",
                ),
                Signature::Doubtful => refused(
                    "invalid_key",
                    "it was not signed by any known key. The node will fetch the provider's keys within 10 s and revoke the sessions if one of them matches",
                ),
                Signature::Unknown => Problem::new(
                    Kind::ProviderKeysMissing,
                    "this node cannot fetch the provider's keys and will keep the token for 10 minutes; `curfew providers list` shows the cause",
                ),
            };
            reply.send(Err(problem.clone()));
            self.note_failed_fetch(source, added).await;
            if signature == Signature::Invalid || deadline.has_passed() {
                return Err(problem);
            }
            wait::sleep(self.next_fetch_in(source) + RETRY_PAUSE).await;
        }
    }

    /// Retries `command` until it commits or times out. The commands are idempotent, so each
    /// attempt can use a new ID.
    async fn commit(&self, command: Command) -> Result<(), Problem> {
        let deadline = Deadline::after(TRY_FOR);
        loop {
            match propose_as_node(&self.cluster, command.clone()).await {
                Ok(done) => {
                    let ended = AppliedWrite::from_done(done)?.count.unwrap_or(0);
                    metrics::counter!(names::SESSIONS_REVOKED_TOTAL).increment(ended);
                    return Ok(());
                }
                // An earlier attempt may still reach the log.
                Err(error) if deadline.has_passed() => {
                    let detail =
                        format!("the logout may not have been stored: {error}. Send it again");
                    return Err(Problem::new(Kind::LogoutUnconfirmed, detail));
                }
                Err(_) => wait::sleep(RETRY_PAUSE).await,
            }
        }
    }

    fn audit_logout(
        &self,
        added: &AddedProvider,
        reported: &ReportedLogout,
        reason: String,
        call: &AuditRecord,
    ) {
        let record = AuditRecord {
            at: self.cluster.now(),
            key_name: format!("provider {}", added.provider.name),
            target: Some(reported.ids()),
            reason: Some(reason),
            ..call.clone()
        };
        self.actors.audit(Audited::Revocation, record);
    }

    fn report(&self, added: &AddedProvider, result: &Result<&'static str, Problem>) {
        let provider = &added.provider.name;
        let label = match result {
            Ok(label) => label,
            Err(problem) if problem.kind().status() < 500 => "refused",
            Err(_) => "failed",
        };
        metrics::counter!(names::PROVIDER_TOKENS_TOTAL, "provider" => provider.clone(), "result" => label).increment(1);
        if let Err(problem) = result
            && self.may_tell(added, false)
        {
            tracing::warn!(
                target: LOG_TARGET,
                provider,
                error = problem.detail(),
                "a token from an identity provider did not revoke any session"
            );
        }
    }

    /// Returns the provider's latest attempt history, or `None` if it was removed.
    fn present_attempts(&self, added: &AddedProvider) -> Option<Attempts> {
        let state = self.cluster.view().read();
        Some(state.provider(&added.provider.name)?.attempts.clone())
    }

    /// Records a success or failure in the provider's replicated status.
    pub(super) async fn note_provider(&self, added: &AddedProvider, error: Option<String>) {
        let Some(attempts) = self.present_attempts(added) else {
            return;
        };
        let same_at = match (&error, &attempts.failed) {
            (None, _) if !attempts.is_failing => attempts.succeeded_at,
            (Some(new), Some((at, old))) if attempts.is_failing && new == old => Some(*at),
            _ => None,
        };
        let is_known =
            same_at.is_some_and(|at| self.cluster.now().ms_since(at) < SAME_NOTE_INTERVAL_MS);
        if !is_known && self.actors.runs(PeriodicTask::NoteProviders) && self.may_tell(added, true)
        {
            let (provider, stream) = (added.index, None);
            let note = Command::NoteProvider(NoteProvider {
                provider,
                error,
                stream,
            });
            if let Err(error) = propose_as_node(&self.cluster, note).await {
                tracing::debug!(target: LOG_TARGET, %error, "the status of a provider was not recorded");
            }
        }
    }

    fn may_tell(&self, added: &AddedProvider, is_note: bool) -> bool {
        let (now, reported) = (self.clock.boot(), self.provider_limits.reported.lock());
        let mut reported = reported.unwrap_or_else(PoisonError::into_inner);
        reported.retain(|_, at| now.ms_since(*at) < NOTE_INTERVAL_MS);
        let is_first = !reported.contains_key(&(added.index, is_note));
        reported.entry((added.index, is_note)).or_insert(now);
        is_first
    }
}

fn logout(added: &AddedProvider, reported: &ReportedLogout, now: Timestamp) -> ProviderLogout {
    let provider = &added.provider;
    // The cluster may no longer detect replays of a token this old, so it must not affect newer
    // sessions.
    let is_old = now.ms_since(reported.at) > ID_TOKEN_AGE_MAX_MS;
    let leeway_ms = if is_old { 0 } else { PROVIDER_LEEWAY_MS };
    ProviderLogout {
        provider: added.index,
        subjects: provider.logged_out(reported.sub.as_deref(), reported.sid.as_deref()),
        issued_at: reported.at,
        unlinked: link::user_id(provider, reported.sub.clone()).map(|user_id| UnlinkedSessions {
            application: provider.application.clone(),
            user_id,
            started_by: reported.at.plus_ms(leeway_ms),
        }),
        reason: format!("{} at the provider {}", reported.cause, provider.name),
        sid: (reported.sid.as_deref().filter(|_| !is_old)).map(|sid| provider.session(sid)),
        is_signal: false,
    }
}
