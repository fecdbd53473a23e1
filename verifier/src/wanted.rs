//! Decides when the key set must be fetched.

use crate::clock::Reading;
use std::sync::{Mutex, PoisonError};

/// After an unknown key has caused a fetch, other unknown keys cause none for this long, in
/// microseconds.
const PAUSE_US: u64 = 30_000_000;

/// The last request for the key set, and its progress.
#[derive(Default)]
pub(crate) struct Wanted(Mutex<Asked>);

#[derive(Clone, Copy, Default)]
struct Asked {
    at_us: Option<u64>,
    answer: FetchState,
    /// How often the keys of the cluster have changed.
    changes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum FetchState {
    /// No request is open.
    #[default]
    Here,
    /// The fetch has not started yet.
    ToBeFetched,
    /// The fetch is running.
    UnderWay,
}

impl Wanted {
    /// The keys of the cluster have changed. Requests a fetch, however recent the last request is.
    pub(crate) fn changed(&self) {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        asked.answer = FetchState::ToBeFetched;
        asked.changes += 1;
    }

    /// How often the keys of the cluster have changed. A response to a request from before the last
    /// change may hold the old keys.
    pub(crate) fn changes(&self) -> u64 {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .changes
    }

    /// Notes an unknown key. Returns whether the key may come with a fetch that is requested or
    /// running.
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

    /// Whether a fetch is requested or running.
    pub(crate) fn are_to_come(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).answer != FetchState::Here
    }

    /// Whether a fetch is requested and has not started.
    pub(crate) fn are_to_be_fetched(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).answer == FetchState::ToBeFetched
    }

    /// Whether the caller must start a fetch now. Returns `true` once for each request.
    pub(crate) fn take(&self) -> bool {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = asked.answer == FetchState::ToBeFetched;
        if wanted {
            asked.answer = FetchState::UnderWay;
        }
        wanted
    }

    /// Notes that keys have arrived. They do not answer a request if their fetch began before it.
    pub(crate) fn came(&self) {
        let mut asked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if asked.answer == FetchState::UnderWay {
            asked.answer = FetchState::Here;
        }
    }
}
