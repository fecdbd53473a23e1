//! Writes non-session keys and deletes expired ones.

use crate::State;
use crate::apply::Entry;
use crate::apply::sessions::eviction::AddedData;
use crate::non_session::NonSessionValue;
use crate::rows::Watermarks;
use curfew_model::command::{
    ExclusionTarget, NonSessionChange, NonSessionWrite, Rejection, ValueError,
};
use curfew_model::domain::{StateLimit, Timestamp, TokenHash, non_session_slot};
use curfew_model::paging::page_size;

/// The maximum number of expired values deleted per write. This exceeds the number that a write can
/// add, so expired values cannot accumulate.
const PRUNED_PER_WRITE: usize = 4;
/// How many expired values to delete when a write would exceed the quota.
const PRUNED_WHEN_OVER_QUOTA: usize = 1_000;

impl State {
    pub(crate) fn apply_non_session_write(
        &mut self,
        entry: Entry,
        mut write: NonSessionWrite,
    ) -> Result<i64, Rejection> {
        let application = &write.application;
        let token = write.token;
        self.check_fields_version(application, write.fields_version)?;
        self.check_database(&token, application, write.database)?;
        // A permanent value can replace an anonymous session, as it replaces any value in Redis.
        let replaced = (self.active_session_by_token(&token, entry.at))
            .filter(|session| session.client_id == *application && self.needs_no_store_settings());
        match (&replaced, &mut write.change) {
            (Some(_), NonSessionChange::Set(set)) if set.must_exist == Some(false) => return Ok(0),
            (Some(session), NonSessionChange::Set(set)) if session.user_id.is_none() => {
                set.must_exist = None;
            }
            (None, _) => {}
            (Some(_), _) => return Err(Rejection::VersionConflict(0)),
        }
        if matches!(write.change, NonSessionChange::Import(_))
            && self.is_key_excluded(application, token)
        {
            return Ok(0);
        }
        self.prune_non_session_values(entry.at, page_size(PRUNED_PER_WRITE));
        let slot = non_session_slot(application, &token);
        let old = self.non_session_value(&slot, entry.at).cloned();
        let changed = (write.change).apply_to(old.as_ref().map(|old| &old.content), entry.at);
        let (content, result) = changed.map_err(Rejection::BadValue)?;
        // The key may be a single-use token that was just consumed. Stop imports from restoring it.
        if write.change == NonSessionChange::Delete && self.has_open_import(application) {
            self.add_exclusion(Some(application), &ExclusionTarget::Key(token), entry.index);
        }
        if content.as_ref() == old.as_ref().map(|old| &old.content) {
            return Ok(result);
        }
        let name = old
            .as_ref()
            .map(|old| old.name.clone())
            .or(write.encrypted_key);
        let Some((content, name)) = content.zip(name) else {
            old.inspect(|old| self.remove_non_session_value(old.id));
            return Ok(result);
        };
        let old_bytes = old.as_ref().map_or(0, |old| old.bytes());
        let added = NonSessionValue::cost(&name, &content.value.0).saturating_sub(old_bytes);
        // The proposer checks the size of other writes. The size of an updated Redis hash is only
        // known here.
        let bytes = content.value.0.len() as u64;
        let max = self.policy().session_data_max_bytes;
        if matches!(write.change, NonSessionChange::UpdateHash(_)) && added > 0 && bytes > max {
            return Err(Rejection::BadValue(ValueError::TooLarge((bytes, max))));
        }
        if !matches!(&write.change, NonSessionChange::Set(set) if set.is_login_lock) {
            self.ensure_within_quota(entry, application, added)?;
            let bytes = added as usize;
            self.ensure_memory(entry, application, AddedData { bytes, owner: None })?;
        }
        if let Some(session) = replaced.filter(|session| self.indexes.live.contains(session.rev)) {
            self.remove_anonymous_session(entry, &session);
        }
        self.put_non_session_value(NonSessionValue {
            id: old.map_or(0, |old| old.id),
            version: entry.index,
            era: self.watermarks().non_session_era,
            application: write.application,
            token,
            name,
            database: write.database,
            content,
        });
        Ok(result)
    }

    /// Rejects a write by a node that didn't know yet that another database has this key.
    pub(super) fn check_database(
        &self,
        token: &TokenHash,
        application: &str,
        database: u16,
    ) -> Result<(), Rejection> {
        if self.is_in_other_database(token, application, database) {
            Err(Rejection::VersionConflict(0))
        } else {
            Ok(())
        }
    }

    fn ensure_within_quota(
        &mut self,
        entry: Entry,
        application: &str,
        added: u64,
    ) -> Result<(), Rejection> {
        let quota = self.non_session_quota(application);
        let fits = |state: &Self| {
            added == 0 || state.non_session_counts(application).bytes + added <= quota
        };
        if !fits(self) {
            self.prune_non_session_values(entry.at, page_size(PRUNED_WHEN_OVER_QUOTA));
        }
        let rejection = Rejection::Overloaded(StateLimit::NonSessionBytes);
        fits(self).then_some(()).ok_or(rejection)
    }

    /// Inserts or replaces a value, assigning a new ID if `value.id` is 0.
    pub(crate) fn put_non_session_value(&mut self, mut value: NonSessionValue) {
        let slot = non_session_slot(&value.application, &value.token);
        match self.non_session_row(&slot).cloned() {
            Some(old) if old.id == value.id => self.unindex_non_session_value(&old),
            Some(old) => self.remove_non_session_value(old.id),
            None => {}
        }
        if value.id == 0 {
            let mut floor = self.watermarks();
            floor.last_non_session_id += 1;
            if self.orders_values_by_entry() {
                let first_id = NonSessionValue::first_id_at(self.last_applied);
                floor.last_non_session_id = floor.last_non_session_id.max(first_id);
            }
            value.id = floor.last_non_session_id;
            self.tables.watermarks.put(floor, &mut self.ledger);
        }
        self.indexes.non_session.add(&value);
        let bytes = value.bytes().cast_signed();
        self.indexes.usage.count_memory(&value.application, bytes);
        self.tables.non_session.put(value, &mut self.ledger);
    }

    pub(super) fn remove_non_session_value(&mut self, id: u64) {
        if let Some(old) = self.tables.non_session.remove(id, &mut self.ledger) {
            self.unindex_non_session_value(&old);
        }
    }

    fn unindex_non_session_value(&mut self, value: &NonSessionValue) {
        self.indexes.non_session.remove(value);
        let bytes = value.bytes().cast_signed();
        self.indexes.usage.count_memory(&value.application, -bytes);
    }

    pub(crate) fn prune_non_session_values(&mut self, now: Timestamp, max: usize) -> u64 {
        let expired: Vec<u64> = self
            .expired_non_session_values(now)
            .take(max)
            .map(|value| value.id)
            .collect();
        expired
            .iter()
            .for_each(|id| self.remove_non_session_value(*id));
        expired.len() as u64
    }

    /// Expires every non-session value that has a TTL, because it may be a single-use token. Later
    /// entries delete the rows.
    pub(crate) fn expire_values_with_ttl(&mut self) {
        if self.tables.non_session.len() > 0 {
            let floor = Watermarks {
                non_session_era: self.watermarks().non_session_era + 1,
                ..self.watermarks()
            };
            self.tables.watermarks.put(floor, &mut self.ledger);
        }
    }
}
