//! What a node keeps in memory for all of its stored sessions.

use crate::requests::closed_keys::ClosedKeys;
use crate::requests::key_locks::KeyLocks;
use crate::{key_conversion, value_reader};
use curfew_model::command::ClosedKey;
use curfew_model::domain::{LogIndex, NonSessionPatterns, Session, TokenHash};
use curfew_platform::clock::BootTime;
use curfew_service::error::Problem;
use curfew_service::service::{ConversionCounts, Service, StoredValues};
use parking_lot::Mutex;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Store {
    pub(crate) closed_keys: ClosedKeys,
    pub(crate) key_locks: KeyLocks,
    /// When a client of this node last saved or deleted a login that it had read.
    pub(crate) login_closed_at: Mutex<Option<BootTime>>,
    /// The (application, setting) pairs for which a capped lifetime has already been logged.
    pub(crate) logged_lifetime_caps: Mutex<BTreeSet<(String, &'static str)>>,
}

impl Store {
    /// Remembers that the entry at `index` has closed a key.
    pub fn on_key_closed(&self, index: LogIndex, key: &ClosedKey, now: BootTime) {
        self.closed_keys.push(index, key, now);
    }

    pub fn on_conflict(&self, keys: &[TokenHash]) {
        for key in keys {
            self.key_locks.record_conflict(*key);
        }
    }
}

impl StoredValues for Store {
    fn has_other_login(
        &self,
        service: &Service,
        session: &Session,
        value: &[u8],
    ) -> Result<bool, Problem> {
        value_reader::has_other_login(service, session, value)
    }

    fn count_conversions(
        &self,
        service: &Service,
        application: &str,
        patterns: &NonSessionPatterns,
    ) -> Result<ConversionCounts, Problem> {
        key_conversion::count_conversions(service, application, patterns)
    }
}
