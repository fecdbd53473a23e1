//! Helpers that write and read a store through its public API. `tests/process` uses them too.

use crate::testing::{entries, log_pos};
use curfew_state::Row;
use curfew_store::{LogEntry, OpenStore, Tables, TablesMeta};
use futures::executor::block_on;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::channel;

pub(super) fn append(store: &OpenStore, new_entries: Vec<LogEntry>) {
    let (tx, rx) = channel();
    block_on(
        store
            .log
            .append(new_entries, move |result| tx.send(result).unwrap()),
    )
    .unwrap();
    rx.recv().unwrap().unwrap();
}

pub(super) fn row(key: u64, value: Option<Vec<u8>>) -> Row {
    Row {
        key: [&b"s"[..], &key.to_be_bytes()].concat(),
        value: value.map(Arc::from),
        old_len: Some(0),
    }
}

#[allow(clippy::type_complexity)]
pub(super) fn load(tables: &Tables) -> (Vec<(Vec<u8>, Vec<u8>)>, TablesMeta) {
    let mut rows = Vec::new();
    let meta = tables.load(&mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        Ok(())
    });
    (rows, meta.unwrap())
}

/// A reference model of the tables.
#[derive(Default, Clone)]
pub(super) struct ExpectedRows(pub(super) BTreeMap<Vec<u8>, Vec<u8>>);

impl ExpectedRows {
    /// Durably writes `rows` as the next log entry's changes, and updates the model.
    pub(super) fn write(&mut self, store: &OpenStore, rows: impl IntoIterator<Item = Row>) {
        let with_old_len = |row: Row| {
            let old = match &row.value {
                Some(value) => self.0.insert(row.key.clone(), value.to_vec()),
                None => self.0.remove(&row.key),
            };
            Row {
                old_len: old.map(|old| old.len()),
                ..row
            }
        };
        let rows = rows.into_iter().map(with_old_len).collect();
        let index = store.log.bounds().last.map_or(0, |last| last.index + 1);
        append(store, entries(index..index + 1, 1));
        block_on(store.tables.write(log_pos(index), None, rows)).unwrap();
        assert_eq!(block_on(store.tables.sync()).unwrap(), Some(log_pos(index)));
    }

    pub(super) fn matches_store(&self, store: &OpenStore) -> bool {
        load(&store.tables)
            .0
            .iter()
            .map(|(key, value)| (key, value))
            .eq(&self.0)
    }

    /// Grows the file to 30 MB for 3 MB of rows. This works because tables aren't compacted until
    /// they are loaded.
    pub(super) fn write_bloated_tables(store: &OpenStore) -> Self {
        let mut expected = Self::default();
        (0..10).for_each(|round| expected.write(store, filled_rows(0..60, round, 50_000)));
        expected
    }
}

pub(super) fn filled_rows(
    keys: std::ops::Range<u64>,
    byte: u8,
    len: usize,
) -> impl Iterator<Item = Row> {
    keys.map(move |key| row(key, Some(vec![byte; len])))
}
