//! Decides when to call a node in the background, to report activity or to renew a JWT early. All
//! times are Unix milliseconds.

use crate::client::SessionInfo;
use curfew_verifier::jwt::Claims;
use std::sync::atomic::{AtomicU64, Ordering};

/// The delay after a call that failed or changed nothing.
pub(super) const RETRY_MS: u64 = 1_000;
/// How often nodes record the use of a session that has no idle timeout.
pub(super) const DEFAULT_TOUCH_INTERVAL_MS: u64 = 600_000;
/// Longer than any call, so that a call that was canceled is eventually repeated.
const CALL_MAX_MS: u64 = 10_000;
const EXPIRY_MARGIN_MAX_MS: u64 = 2_000;

/// What caused a check. Only a request counts as activity.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    Request,
    Stream,
    /// A handler is still running.
    Handler,
}

/// The time of the next background call.
#[derive(Default)]
pub(super) struct DueTime(AtomicU64);

impl DueTime {
    pub(super) fn set(&self, due_ms: u64) {
        self.0.store(due_ms, Ordering::Relaxed);
    }

    /// Returns `true` to the one caller that must make the call, once it is due.
    pub(super) fn claim(&self, now_ms: u64) -> bool {
        let postpone = |due_ms| (now_ms >= due_ms).then_some(now_ms + CALL_MAX_MS);
        self.0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, postpone)
            .is_ok()
    }
}

/// Converts a node's timestamp to milliseconds since the Unix epoch.
fn epoch_ms(text: &str) -> Option<u64> {
    u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok()
}

/// Returns when a node will next record activity: a tenth of the idle timeout after the last use.
pub(super) fn next_touch_ms(session: &SessionInfo) -> Option<u64> {
    let deadline_ms = epoch_ms(session.idle_expires_at.as_ref()?)?;
    let last_seen_ms = epoch_ms(&session.last_seen_at)?;
    Some(last_seen_ms + deadline_ms.saturating_sub(last_seen_ms) / 10)
}

/// Returns when to first report a bearer JWT, whose idle timeout is unknown. That timeout is at
/// least twice the JWT's lifetime.
pub(super) fn first_touch_ms(claims: &Claims) -> u64 {
    expiry_ms(claims) - lifetime_ms(claims) / 5 * 4
}

/// Returns when to renew a JWT. Nodes return the same JWT for the first half of its lifetime.
pub(super) fn renewal_ms(claims: &Claims) -> u64 {
    expiry_ms(claims) - lifetime_ms(claims) / 5 * 2
}

/// Returns when a JWT becomes too old to pass to a handler, which needs time to use it.
pub(super) fn usable_until_ms(claims: &Claims, trigger: Trigger) -> u64 {
    match trigger {
        Trigger::Request => {
            expiry_ms(claims) - (lifetime_ms(claims) / 10).min(EXPIRY_MARGIN_MAX_MS)
        }
        Trigger::Stream | Trigger::Handler => expiry_ms(claims),
    }
}

pub(super) fn expiry_ms(claims: &Claims) -> u64 {
    claims.expires_at.saturating_mul(1000)
}

/// Keeps a fast clock or a session's last JWT from causing a call for every request.
pub(super) fn throttle(due_ms: u64, now_ms: u64) -> u64 {
    if due_ms > now_ms {
        due_ms
    } else {
        now_ms + RETRY_MS
    }
}

fn lifetime_ms(claims: &Claims) -> u64 {
    expiry_ms(claims).saturating_sub(claims.issued_at.saturating_mul(1000))
}
