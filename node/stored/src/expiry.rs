//! Renews a stored session.

use crate::handle::{Lifetime, StoredSessions};
use crate::transaction_draft::{ActiveSession, StoredValue};
use crate::write::Condition;
use curfew_model::command::{
    Command, NonSessionChange, RenewStoredSession, RequestedLifetime, StoredWrite,
};
use curfew_model::domain::{RejectionKind, StoredLifetime};
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_state::DiskUse;
use curfew_telemetry::names;

/// Two TTLs are treated as equal if they differ by at most 1/50.
const TTL_TOLERANCE_DIVISOR: u64 = 50;

impl StoredSessions<'_> {
    /// Sets a key's lifetime. Returns whether the key exists.
    pub async fn expire(self, key: &[u8], lifetime: Lifetime) -> Result<bool, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsWrite)?;
        self.retry_if_moved(async || self.expire_once(key, lifetime).await)
            .await
    }

    /// Reads a key for a caller that is about to change its TTL.
    pub async fn get_to_expire(self, key: &[u8]) -> Result<Option<StoredValue>, Problem> {
        self.call.caller.require_scope(ApiScope::SessionsWrite)?;
        self.find(key).await
    }

    async fn expire_once(self, key: &[u8], requested: Lifetime) -> Result<bool, Problem> {
        let is_absolute = matches!(requested, Lifetime::Until(_));
        let lifetime = self.resolve_lifetime(requested);
        self.catch_up().await?;
        let token = self.token(key)?;
        let has_ttl = lifetime.ms().is_some();
        if let Some(non_session_key) = self.resolve_non_session_key(key).await? {
            if has_ttl && !self.is_non_session_key(key) {
                return Box::pin(self.save_again(key, requested)).await;
            }
            let change = NonSessionChange::Expire(lifetime.ms());
            return Ok(self.update_non_session(non_session_key, change).await? > 0);
        }
        let is_reclassified =
            |user: Option<&String>, had_ttl: bool| user.is_none() && had_ttl != has_ttl;
        let draft_result = self.with_draft_entry(token, |draft| {
            let had_ttl = draft.value().map(|stored| stored.ttl_ms.is_some());
            let is_same = |old| is_absolute && self.is_nearly_same_ttl(old, lifetime.ms());
            let is_same = draft.pending.is_none() && draft.retained_session().is_some_and(is_same);
            draft.has_session().then(|| draft.renew(lifetime))?;
            draft.is_renewal_needless = is_same;
            let user = draft
                .retained_session()
                .and_then(|old| old.session.user_id.as_ref());
            Some(had_ttl.is_some_and(|had_ttl| is_reclassified(user, had_ttl)))
        })?;
        if let Some((draft, Some(_))) = self.draft.zip(draft_result) {
            draft.borrow().check_save(token)?;
        }
        match draft_result {
            Some(Some(true)) => return Box::pin(self.save_again(key, requested)).await,
            Some(renewal) => return Ok(renewal.is_some()),
            None => {}
        }
        let Some(current) = self.find_active(&token)? else {
            return Ok(false);
        };
        self.close_reads(|key| *key == token);
        let had_ttl = current.requested_ttl_ms.is_some();
        if current.value.is_some() && is_reclassified(current.session.user_id.as_ref(), had_ttl) {
            return Box::pin(self.save_again(key, requested)).await;
        }
        let is_same = is_absolute && self.is_nearly_same_ttl(&current, lifetime.ms());
        let lifetime = if is_same {
            RequestedLifetime::Keep
        } else {
            lifetime
        };
        self.renew(&current, lifetime).await
    }

    /// Saves a value again as it gains or loses its TTL. That decides whether it is a session.
    async fn save_again(self, key: &[u8], lifetime: Lifetime) -> Result<bool, Problem> {
        self.atomically(async |store| match store.read_for_update(key).await? {
            Some(stored) => {
                (store.put_value(key, &stored.value, lifetime, Condition::Always)).await
            }
            None => Ok(false),
        })
        .await
    }

    /// Whether the requested TTL is close to the previous one and needs no renewal yet. An
    /// absolute expiration time yields a slightly different TTL on every request.
    fn is_nearly_same_ttl(self, current: &ActiveSession, requested_ms: Option<u64>) -> bool {
        let is_near = |(old, new): (u64, u64)| old.abs_diff(new) <= old / TTL_TOLERANCE_DIVISOR;
        current
            .requested_ttl_ms
            .zip(requested_ms)
            .is_some_and(is_near)
            && (self.lifetime(current, requested_ms))
                .can_skip_renewal(current.session.expires_at, self.call.now())
    }

    /// Returns whether the session is still active.
    pub(crate) async fn renew(
        self,
        current: &ActiveSession,
        lifetime: RequestedLifetime,
    ) -> Result<bool, Problem> {
        self.touch(&current.session).await;
        let Some(renew) = self.renew_command(current, lifetime) else {
            return Ok(true);
        };
        match self.write(Command::RenewStoredSession(renew)).await {
            Err(problem)
                if problem.kind() == Kind::DiskFull
                    && self.can_skip(&StoredWrite::Renew(renew)) =>
            {
                self.report_skipped_renewal();
                Ok(true)
            }
            result => Ok(result? > 0),
        }
    }

    /// Whether a full disk may drop `write` without an error. A shorter TTL can be a logout, so only
    /// other renewals qualify.
    pub(crate) fn can_skip(self, write: &StoredWrite) -> bool {
        let is_renewal = match write {
            StoredWrite::Renew(_) => true,
            StoredWrite::NonSession(write) => matches!(write.change, NonSessionChange::Expire(_)),
            StoredWrite::Store(_) | StoredWrite::End(_) => false,
        };
        let now = self.call.now();
        is_renewal && self.call.state().write_disk_use(write, now) != DiskUse::Minimal
    }

    /// Lets the current transaction succeed on a full disk if it only renews keys. This is not the
    /// default, because a client that extends a lock must learn that the extension failed.
    pub fn allow_skipped_renewal(self) {
        if let Some(draft) = self.draft {
            draft.borrow_mut().may_skip_renewal = true;
        }
    }

    pub(crate) fn report_skipped_renewal(self) {
        let service = self.call.service;
        let error = "a TTL was not renewed because the disk is full; the key keeps its previous expiration time";
        service.rejections.record(
            &service.cluster,
            self.application(),
            RejectionKind::Quota,
            error,
        );
    }

    /// Returns `None` if the current expiration time is sufficient.
    pub(crate) fn renew_command(
        self,
        current: &ActiveSession,
        requested: RequestedLifetime,
    ) -> Option<RenewStoredSession> {
        let ttl_ms = requested.ms();
        let lifetime = self.lifetime(current, ttl_ms);
        self.report_capped_lifetime(lifetime, current.session.user_id.is_some());
        let expires_at = current.session.expires_at;
        let limit = self.call.state().latest_expiry(&current.session);
        let was_capped = (current.session.stored_key).is_some_and(|key| key.metadata.is_capped);
        let is_sufficient = expires_at == limit
            || expires_at < limit
                && was_capped == lifetime.is_capped
                && lifetime.can_skip_renewal(expires_at, self.call.now());
        let can_skip = requested == RequestedLifetime::Keep
            || current.requested_ttl_ms == ttl_ms.map(|_| lifetime.requested_ms) && is_sufficient;
        (!can_skip).then_some(RenewStoredSession {
            rev: current.session.rev,
            ttl_ms,
        })
    }

    /// Counts a lifetime capped by the policy, and logs a warning once per application and setting.
    pub(crate) fn report_capped_lifetime(self, lifetime: StoredLifetime, has_user: bool) {
        if !lifetime.is_capped {
            return;
        }
        let application = self.application().to_owned();
        let setting = StoredLifetime::limit_setting(has_user);
        metrics::counter!(names::LIFETIMES_CUT_TOTAL, "application" => application.clone(), "setting" => setting).increment(1);
        let mut logged_caps = self.store.logged_lifetime_caps.lock();
        if logged_caps.insert((application, setting)) {
            tracing::warn!(
                application = self.application(),
                setting,
                allowed_seconds = lifetime.requested_ms / 1000,
                "the application requested a longer lifetime than the policy allows; raise the setting with `curfew policy set`"
            );
        }
    }
}
