//! Decides when the key set must be fetched.

use crate::clock::Reading;
use std::sync::{Mutex, PoisonError};

/// The minimum interval between fetches triggered by unknown keys.
const PAUSE_US: u64 = 30_000_000;

/// Tracks the progress of the latest key set refresh.
#[derive(Default)]
pub(crate) struct Wanted(Mutex<Asked>);

#[derive(Clone, Copy, Default)]
struct Asked {
    at_us: Option<u64>,
    answer: FetchState,
    /// The number of times the cluster's keys have changed.
    changes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum FetchState {
    #[default]
    Here,
    ToBeFetched,
    UnderWay,
}

impl Wanted {
    /// Records that the cluster's keys have changed and requests a fetch, ignoring the cooldown.
    pub(crate) fn changed(&self) {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        asked.answer = FetchState::ToBeFetched;
        asked.changes += 1;
    }

    /// Returns the number of key changes. A fetch that started before the latest change may return
    /// outdated keys.
    pub(crate) fn changes(&self) -> u64 {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .changes
    }

    /// Requests a fetch for an unknown key unless the cooldown is active. Returns whether a fetch
    /// is pending and may still deliver the key.
    pub(crate) fn may_come(&self, now: Reading) -> bool {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if asked
            .at_us
            .is_none_or(|at_us| now.boot_us.saturating_sub(at_us) >= PAUSE_US)
        {
            *asked = Asked {
                at_us: Some(now.boot_us),
                answer: FetchState::ToBeFetched,
                ..*asked
            };
        }
        asked.answer != FetchState::Here
    }

    /// Returns whether a fetch is requested or in progress.
    pub(crate) fn are_to_come(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).answer != FetchState::Here
    }

    pub(crate) fn are_to_be_fetched(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).answer == FetchState::ToBeFetched
    }

    /// Returns `true` once per request, in which case the caller must start the fetch.
    pub(crate) fn take(&self) -> bool {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = asked.answer == FetchState::ToBeFetched;
        if wanted {
            asked.answer = FetchState::UnderWay;
        }
        wanted
    }

    /// Completes the current fetch. A request made after the fetch started remains pending.
    pub(crate) fn came(&self) {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if asked.answer == FetchState::UnderWay {
            asked.answer = FetchState::Here;
        }
    }
}
