//! Tells the nodes which HTTP request a write belongs to, so that a slow login can't overtake a
//! revocation.

use curfew_verifier::clock::{Clock as _, SystemClock};
use curfew_verifier::nonce;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

static PROCESS_ID: LazyLock<String> = LazyLock::new(nonce);
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

tokio::task_local! {
    static CURRENT: Option<RequestScope>;
}

/// One request to the application.
#[derive(Clone, Copy)]
pub(crate) struct RequestScope {
    pub(crate) id: u64,
    /// Increases in the order in which this process's scopes began.
    #[cfg_attr(not(feature = "testing"), allow(dead_code))]
    pub(crate) number: u64,
    started_us: u64,
}

impl RequestScope {
    pub(crate) fn begin() -> Self {
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        Self {
            id: number,
            number,
            started_us: SystemClock.boot_us(),
        }
    }

    /// Returns the same request, as if it began now.
    pub(crate) fn restarted(self) -> Self {
        Self {
            id: self.id,
            ..Self::begin()
        }
    }

    /// Returns the request whose handler is being polled, if any.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.try_with(|scope| *scope).ok().flatten()
    }

    pub(super) fn id(self) -> String {
        format!("{}-{}", *PROCESS_ID, self.id)
    }

    pub(super) fn age_ms(self) -> u64 {
        let age_us = SystemClock.boot_us().saturating_sub(self.started_us);
        age_us / 1000
    }
}

/// Makes `scope` the current one whenever `future` is polled.
pub(crate) fn within<F: Future>(
    scope: Option<RequestScope>,
    future: F,
) -> impl Future<Output = F::Output> {
    CURRENT.scope(scope, future)
}
