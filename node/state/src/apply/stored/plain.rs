//! Writes non-session keys and deletes expired ones.

use crate::State;
use crate::apply::Entry;
use crate::plain::PlainValue;
use crate::rows::Floor;
use curfew_model::command::{Excluded, PlainChange, PlainWrite, Refusal, ValueFault};
use curfew_model::domain::{StateLimit, Timestamp, plain_slot};

/// How many expired values each write deletes. A write adds fewer, so they cannot accumulate.
const FORGOTTEN_PER_WRITE: usize = 4;
/// How many expired values to delete when a write would exceed the quota.
const FORGOTTEN_FOR_ROOM: usize = 1_000;

impl State {
    pub(crate) fn write_plain(&mut self, entry: Entry, write: PlainWrite) -> Result<i64, Refusal> {
        let (application, token) = (&write.application, write.token);
        self.must_have_fields(application, write.fields_version)?;
        if matches!(write.change, PlainChange::Import(_))
            && self.is_key_excluded(application, token)
        {
            return Ok(0);
        }
        self.forget_plain(entry.at, FORGOTTEN_PER_WRITE);
        let slot = plain_slot(application, &token);
        let old = self.plain_value(&slot, entry.at).cloned();
        let changed = (write.change).applied_to(old.as_ref().map(|it| &it.content), entry.at);
        let (content, result) = changed.map_err(Refusal::BadValue)?;
        // An import must not restore a single-use token that was already consumed.
        if write.change == PlainChange::Delete(()) && self.has_open_import(application) {
            self.exclude(Some(application), &Excluded::Key(token), entry.index);
        }
        if content.as_ref() == old.as_ref().map(|it| &it.content) {
            return Ok(result);
        }
        let name = old.as_ref().map(|it| it.name.clone()).or(write.name);
        let Some((content, name)) = content.zip(name) else {
            old.inspect(|old| self.remove_plain(old.id));
            return Ok(result);
        };
        let before = old.as_ref().map_or(0, |it| it.bytes());
        let added = PlainValue::cost(&name, &content.value.0).saturating_sub(before);
        // The proposer checks the size of other writes, but cannot predict the result of a hash
        // update.
        let (bytes, max) = (
            content.value.0.len() as u64,
            self.policy().session_data_max_bytes,
        );
        if matches!(write.change, PlainChange::UpdateHash(_)) && added > 0 && bytes > max {
            return Err(Refusal::BadValue(ValueFault::TooLarge((bytes, max))));
        }
        self.make_room_in_quota(entry, application, added)?;
        self.put_plain(PlainValue {
            id: old.map_or(0, |it| it.id),
            version: entry.index,
            era: self.floor().plain_era,
            application: write.application,
            token,
            name,
            database: write.database,
            content,
        });
        Ok(result)
    }

    fn make_room_in_quota(
        &mut self,
        entry: Entry,
        application: &str,
        added: u64,
    ) -> Result<(), Refusal> {
        let quota = self.plain_quota(application);
        let fits = |state: &Self| added == 0 || state.plain_in(application).bytes + added <= quota;
        if !fits(self) {
            self.forget_plain(entry.at, FORGOTTEN_FOR_ROOM);
        }
        let full = Refusal::Overloaded(StateLimit::PlainBytes);
        fits(self).then_some(()).ok_or(full)
    }

    /// Inserts or replaces a value, assigning a new ID if `value.id` is 0.
    pub(crate) fn put_plain(&mut self, mut value: PlainValue) {
        let slot = plain_slot(&value.application, &value.token);
        match self.plain_row(&slot).cloned() {
            Some(old) if old.id == value.id => self.indexes.plain.remove(&old),
            Some(old) => self.remove_plain(old.id),
            None => {}
        }
        if value.id == 0 {
            let mut floor = self.floor();
            floor.last_plain_id += 1;
            value.id = floor.last_plain_id;
            self.tables.floor.put(floor, &mut self.ledger);
        }
        self.indexes.plain.add(&value);
        self.tables.plain.put(value, &mut self.ledger);
    }

    pub(super) fn remove_plain(&mut self, id: u64) {
        if let Some(old) = self.tables.plain.remove(id, &mut self.ledger) {
            self.indexes.plain.remove(&old);
        }
    }

    pub(crate) fn forget_plain(&mut self, now: Timestamp, max: usize) -> u64 {
        let expired: Vec<u64> = self.expired_plain(now).take(max).map(|it| it.id).collect();
        expired.iter().for_each(|id| self.remove_plain(*id));
        expired.len() as u64
    }

    /// Expires every non-session value that has a TTL, because it may be a single-use token. Later
    /// entries delete the rows.
    pub(crate) fn end_plain_lifetimes(&mut self) {
        if self.tables.plain.len() > 0 {
            let floor = Floor {
                plain_era: self.floor().plain_era + 1,
                ..self.floor()
            };
            self.tables.floor.put(floor, &mut self.ledger);
        }
    }
}
