//! Decides when the key set must be fetched.

use crate::clock::Reading;
use parking_lot::Mutex;

/// The minimum interval between fetches triggered by unknown keys.
const UNKNOWN_KEY_COOLDOWN_US: u64 = 30_000_000;

/// Tracks the progress of the latest key set refresh.
#[derive(Default)]
pub(crate) struct KeyRefresh(Mutex<Inner>);

#[derive(Clone, Copy, Default)]
struct Inner {
    requested_at_us: Option<u64>,
    state: FetchState,
    /// The number of times the cluster's keys have changed.
    change_count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum FetchState {
    #[default]
    Idle,
    Requested,
    InProgress,
}

impl KeyRefresh {
    /// Records that the cluster's keys have changed and requests a fetch, ignoring the cooldown.
    pub(crate) fn record_change(&self) {
        let mut inner = self.0.lock();
        inner.state = FetchState::Requested;
        inner.change_count += 1;
    }

    /// Returns the number of key changes. A fetch that started before the latest change may return
    /// outdated keys.
    pub(crate) fn change_count(&self) -> u64 {
        self.0.lock().change_count
    }

    /// Requests a fetch for an unknown key unless the cooldown is active. Returns whether a fetch
    /// is pending and may still deliver the key.
    pub(crate) fn request_fetch(&self, now: Reading) -> bool {
        let mut inner = self.0.lock();
        if inner
            .requested_at_us
            .is_none_or(|last_us| now.boot_us.saturating_sub(last_us) >= UNKNOWN_KEY_COOLDOWN_US)
        {
            *inner = Inner {
                requested_at_us: Some(now.boot_us),
                state: FetchState::Requested,
                ..*inner
            };
        }
        inner.state != FetchState::Idle
    }

    /// Returns whether a fetch is requested or in progress.
    pub(crate) fn is_pending(&self) -> bool {
        self.0.lock().state != FetchState::Idle
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.0.lock().state == FetchState::Requested
    }

    /// Returns `true` once per request, in which case the caller must start the fetch.
    pub(crate) fn take_request(&self) -> bool {
        let mut inner = self.0.lock();
        let is_requested = inner.state == FetchState::Requested;
        if is_requested {
            inner.state = FetchState::InProgress;
        }
        is_requested
    }

    /// Completes the current fetch. A request made after the fetch started remains pending.
    pub(crate) fn complete_fetch(&self) {
        let mut inner = self.0.lock();
        if inner.state == FetchState::InProgress {
            inner.state = FetchState::Idle;
        }
    }
}
