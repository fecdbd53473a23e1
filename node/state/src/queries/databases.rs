//! Keeps an application's Redis databases apart.
//!
//! A key is also a session token, so its hash can't depend on the database. The first database to
//! use a key gets that hash, and any other database that uses the same key gets a variant of it.

use crate::State;
use crate::non_session::NonSessionValue;
use curfew_model::domain::{Session, TokenHash, non_session_slot};

/// Returns the hash for a key that another database has used first.
pub fn database_variant(mut key: TokenHash, database: u16) -> TokenHash {
    let mask = (u32::from(database) + 1).to_le_bytes();
    for (byte, mask) in key.0.iter_mut().zip(mask) {
        *byte ^= mask;
    }
    key
}

impl State {
    /// Returns the hash under which a database stores the key whose hash is `key`.
    pub fn token_in_database(&self, key: TokenHash, application: &str, database: u16) -> TokenHash {
        let variant = database_variant(key, database);
        let has_variant = self.session_by_token(&variant).is_some()
            || self.stored_record(&variant, application).is_some();
        if has_variant || self.is_in_other_database(&key, application, database) {
            variant
        } else {
            key
        }
    }

    /// Whether the application stores, or recently stored, something else under this hash.
    pub fn is_in_other_database(
        &self,
        token: &TokenHash,
        application: &str,
        database: u16,
    ) -> bool {
        // Fast path: an active session is in one of the databases that the counts list.
        let uses_other_databases = || {
            let databases = self.stored_counts().get(application);
            databases.is_some_and(|databases| databases.keys().any(|number| *number != database))
        };
        let mut revs = self.indexes.by_token.candidates(&token.0);
        let is_other_session = revs
            .any(|rev| !self.indexes.live.contains(rev) || uses_other_databases())
            && self.session_by_token(token).is_some_and(|session| {
                session.client_id == application && !self.is_session_in(&session, database)
            });
        let is_other_record = || {
            let record = self.stored_record(token, application);
            record.is_some_and(|record| !self.is_record_in(record, database))
        };
        (is_other_session || is_other_record()) && self.needs_no_store_settings()
    }

    /// Before level 27, all databases shared their keys. A session whose real database is unknown
    /// stays visible in all of them until the application writes it.
    pub fn is_session_in(&self, session: &Session, database: u16) -> bool {
        let Some(metadata) = session.stored_key.map(|key| key.metadata) else {
            return true;
        };
        let marks = || self.watermarks();
        let is_unwritten_import = || {
            let data = self.session_data(session.rev);
            metadata.was_imported && data.is_none_or(|data| data.is_imported)
        };
        metadata.database == database
            || !self.needs_no_store_settings()
            || metadata.database == 0 && session.rev < marks().unnumbered_below
            || session.rev < marks().shared_keys_below && is_unwritten_import()
    }

    /// Like [`Self::is_session_in`], for a non-session value.
    pub fn is_record_in(&self, record: &NonSessionValue, database: u16) -> bool {
        record.database == database
            || !self.needs_no_store_settings()
            || record.content.origin.is_some()
                && record.version < self.watermarks().shared_keys_below
    }

    /// Returns the application's non-session value under this hash, even if it has expired.
    pub fn stored_record(&self, token: &TokenHash, application: &str) -> Option<&NonSessionValue> {
        (self.non_session_counts(application).values > 0).then_some(())?;
        Some(self.non_session_row(&non_session_slot(application, token))?)
    }
}
