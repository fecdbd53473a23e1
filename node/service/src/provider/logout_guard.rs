//! Logs the logouts that a node abandons, so that an operator can revoke their sessions.

use super::claims::ReportedLogout;
use crate::service::Service;
use curfew_platform::clock::wait;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::RwLockReadGuard;

/// Maximum unverified logouts to log per provider per minute, because anyone can send them.
const UNVERIFIED_MAX: u32 = 100;
const STOP_WAIT_MAX: Duration = Duration::from_secs(5);

impl Service {
    /// Waits for stopped workers to drop their tasks, which logs any unfinished logouts.
    /// actix-server reports a worker as stopped before this happens.
    pub async fn wait_for_unfinished_logouts(&self) {
        let all_dropped = wait::timeout(
            STOP_WAIT_MAX,
            self.provider_limits.in_flight_logouts.write(),
        );
        if all_dropped.await.is_err() {
            tracing::warn!("this node may be abandoning logouts without logging them");
        }
    }
}

/// Logs unfinished logouts when dropped, including at shutdown.
pub(super) struct LogoutGuard<'a> {
    service: &'a Service,
    provider: &'a str,
    logouts: &'a [ReportedLogout],
    /// Whether the provider's signature has been verified.
    pub(super) is_verified: bool,
    _shutdown_guard: Option<RwLockReadGuard<'a, ()>>,
}

impl<'a> LogoutGuard<'a> {
    pub(super) fn new(
        service: &'a Service,
        provider: &'a str,
        logouts: &'a [ReportedLogout],
    ) -> Self {
        Self {
            service,
            provider,
            logouts,
            is_verified: false,
            _shutdown_guard: service.provider_limits.in_flight_logouts.try_read().ok(),
        }
    }

    pub(super) fn disarm(&mut self) {
        self.logouts = &[];
    }

    /// Increments this minute's count of unverified logouts and returns the previous count.
    fn count_unverified(&self) -> u32 {
        let minute = self.service.clock.boot().0 / 60_000_000;
        let mut window = self.service.provider_limits.abandoned_logouts.lock();
        if window.0 < minute {
            *window = (minute, BTreeMap::new());
        }
        let count = window.1.entry(self.provider.to_owned()).or_default();
        std::mem::replace(count, count.saturating_add(1))
    }
}

impl Drop for LogoutGuard<'_> {
    fn drop(&mut self) {
        let provider = self.provider;
        let is_verified = self.is_verified;
        for logout in self.logouts {
            let previous_count = if is_verified {
                0
            } else {
                self.count_unverified()
            };
            match previous_count.cmp(&UNVERIFIED_MAX) {
                Ordering::Less => tracing::warn!(
                    provider,
                    login = logout.format_ids(),
                    is_verified,
                    "this node abandoned a logout, so its sessions may still be active"
                ),
                Ordering::Equal => tracing::warn!(
                    provider,
                    "this node abandoned more unverified logouts and will not log any others this minute"
                ),
                Ordering::Greater => {}
            }
        }
    }
}
