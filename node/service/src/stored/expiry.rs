//! Renews the session under a key.

use super::draft::Present;
use super::handle::{Lifetime, StoredSessions, token_of};
use crate::error::Problem;
use crate::scope::ApiScope;
use curfew_base::telemetry::names;
use curfew_core::command::{AskedLifetime, Command, RenewStoredSession};
use curfew_core::domain::StoredLifetime;
use std::sync::PoisonError;

const LOG_TARGET: &str = "curfew_api::service::stored::expiry";

impl StoredSessions<'_> {
    /// Gives a session another lifetime. Returns whether the key has a session.
    ///
    /// # Errors
    /// As [`Self::put`].
    pub async fn expire(self, key: &[u8], lifetime: Lifetime) -> Result<bool, Problem> {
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
        // The idle time-out must not end a session that was just renewed.
        let _ = self
            .call
            .service
            .actors
            .seen(&present.session, self.call.now())
            .await;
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
        self.report_cut(lifetime, present.session.user_id.is_some());
        let will_do = asked == AskedLifetime::Keep(())
            || present.asked_ms == ttl_ms.map(|_| lifetime.asked_ms)
                && lifetime.is_kept_by(present.session.expires_at, self.call.now());
        (!will_do).then_some(RenewStoredSession {
            rev: present.session.rev,
            ttl_ms,
        })
    }

    /// Counts a lifetime that the policy cuts, and logs the first one of each application.
    pub(super) fn report_cut(self, lifetime: StoredLifetime, has_user: bool) {
        if !lifetime.is_cut {
            return;
        }
        let (application, setting) = (
            self.application().to_owned(),
            StoredLifetime::limit_setting(has_user),
        );
        metrics::counter!(names::LIFETIMES_CUT_TOTAL, "application" => application.clone(), "setting" => setting).increment(1);
        let reported = self.call.service.reported_cuts.lock();
        if reported
            .unwrap_or_else(PoisonError::into_inner)
            .insert((application, setting))
        {
            tracing::warn!(
                target: LOG_TARGET,
                application = self.application(),
                setting,
                allowed_seconds = lifetime.asked_ms / 1000,
                "the application asks for a longer lifetime than the policy allows; raise the setting with `curfew policy set`"
            );
        }
    }
}
