//! Renews a stored session.

use super::draft::Present;
use super::handle::{Lifetime, StoredSessions, token_of};
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use curfew_model::command::{AskedLifetime, Command, PlainChange, RenewStoredSession};
use curfew_model::domain::{RefusalKind, StoredLifetime};
use curfew_telemetry::names;
use std::sync::PoisonError;

const LOG_TARGET: &str = "curfew_api::service::stored::expiry";

/// Two TTLs are treated as equal if they differ by at most 1/50.
const SAME_LIFETIME_PART: u64 = 50;

impl StoredSessions<'_> {
    /// Sets a key's lifetime. Returns whether the key exists.
    ///
    /// # Errors
    /// Same as [`Self::put`].
    pub async fn expire(self, key: &[u8], lifetime: Lifetime) -> Result<bool, Problem> {
        self.call.caller.need(ApiScope::SessionsWrite)?;
        let is_absolute = matches!(lifetime, Lifetime::Until(_));
        let (token, lifetime) = (token_of(key)?, self.asked(lifetime));
        self.catch_up().await?;
        if let Some(plain) = self.plain_key(key).await? {
            let change = PlainChange::Expire(lifetime.ms());
            return Ok(self.change_plain(plain, change).await? > 0);
        }
        let drafted = self.drafted(token, |draft| {
            draft.has_session().then(|| draft.renew(lifetime)).is_some()
        })?;
        if let Some(has_session) = drafted {
            return Ok(has_session);
        }
        let Some(present) = self.present(&token)? else {
            return Ok(false);
        };
        let is_same = is_absolute && self.margin_covers(&present, lifetime.ms());
        let lifetime = if is_same {
            AskedLifetime::Keep(())
        } else {
            lifetime
        };
        self.renew(&present, lifetime).await
    }

    /// Whether the requested TTL is close to the previous one and covered by the renewal margin. An
    /// absolute expiration time yields a slightly different TTL on every request.
    fn margin_covers(self, present: &Present, asked_ms: Option<u64>) -> bool {
        let is_near = |(old, new): (u64, u64)| old.abs_diff(new) <= old / SAME_LIFETIME_PART;
        present.asked_ms.zip(asked_ms).is_some_and(is_near)
            && (self.lifetime(present, asked_ms))
                .is_kept_by(present.session.expires_at, self.call.now())
    }

    /// Returns whether the session is still active.
    pub(super) async fn renew(
        self,
        present: &Present,
        lifetime: AskedLifetime,
    ) -> Result<bool, Problem> {
        self.note_use(&present.session).await;
        let Some(renew) = self.renew_command(present, lifetime) else {
            return Ok(true);
        };
        match self.write(Command::RenewStoredSession(renew)).await {
            Err(problem) if problem.kind() == Kind::DiskFull => {
                self.report_skipped_renewal();
                Ok(true)
            }
            renewed => Ok(renewed? > 0),
        }
    }

    /// Lets the current transaction succeed on a full disk if it only renews keys. This is not the
    /// default, because a client that extends a lock must learn that the extension failed.
    pub fn allow_skipped_renewal(self) {
        if let Some(draft) = self.draft {
            draft.borrow_mut().may_skip_renewal = true;
        }
    }

    pub(super) fn report_skipped_renewal(self) {
        let service = self.call.service;
        let error = "a TTL was not renewed because the disk is full; the key keeps its previous expiration time";
        service.refusals.note(
            &service.cluster,
            self.application(),
            RefusalKind::Quota,
            error,
        );
    }

    /// Returns `None` if the current expiration time is sufficient.
    pub(super) fn renew_command(
        self,
        present: &Present,
        asked: AskedLifetime,
    ) -> Option<RenewStoredSession> {
        let ttl_ms = asked.ms();
        let lifetime = self.lifetime(present, ttl_ms);
        self.report_cut(lifetime, present.session.user_id.is_some());
        let (expires_at, limit) = (
            present.session.expires_at,
            self.call.state().latest_expiry(&present.session),
        );
        let is_sufficient = expires_at == limit
            || expires_at < limit && lifetime.is_kept_by(expires_at, self.call.now());
        let will_do = asked == AskedLifetime::Keep(())
            || present.asked_ms == ttl_ms.map(|_| lifetime.asked_ms) && is_sufficient;
        (!will_do).then_some(RenewStoredSession {
            rev: present.session.rev,
            ttl_ms,
        })
    }

    /// Counts a lifetime capped by the policy, and logs a warning once per application and setting.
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
                "the application requested a longer lifetime than the policy allows; raise the setting with `curfew policy set`"
            );
        }
    }
}
