//! Tests of tables that keep new rows in blocks.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The keys of the closed tables that begin with `prefix`.
fn stored_keys(home: &Home, prefix: u8) -> Vec<Vec<u8>> {
    let dir = home.settings().data_dir.join("tables");
    let db = database::Database::open(&dir, 1 << 20, STORE, Arc::new(RealSync)).unwrap();
    let pairs = db.range(&[prefix], &[prefix + 1]);
    pairs.map(|pair| pair.unwrap().0.to_vec()).collect()
}

/// Writes the rows as the changes of the next entry.
fn write(opened: &Opened, rows: Vec<Row>) {
    let index = opened.log.state().last.map_or(0, |last| last.index + 1);
    append(opened, entries(index..index + 1, 1));
    block_on(opened.tables.write(at(index), None, rows)).unwrap();
    block_on(opened.tables.sync()).unwrap();
}

fn new_rows(count: u64) -> Vec<Row> {
    let value = |key| Some(vec![key as u8; 140]);
    (0..count).map(|key| row(key, value(key))).collect()
}

#[test]
fn only_format_4_has_blocks() {
    for (home, expected) in Home::of_each_format().iter().zip([(0, 210), (10, 0)]) {
        write(&home.open().unwrap(), new_rows(210));
        let keys = (stored_keys(home, b'b').len(), stored_keys(home, b'r').len());
        assert_eq!(keys, expected);
    }
}

#[test]
fn removed_rows_leave_no_block_behind() {
    let home = Home::new();
    let opened = home.open().unwrap();
    let mut rows = new_rows(1_050);
    write(&opened, rows.clone());
    // One row of each block goes. The others are more than one batch may take.
    write(
        &opened,
        (0..50).map(|block| row(block * 21, None)).collect(),
    );
    let mut keys = 0..;
    rows.retain(|_| keys.next().unwrap() % 21 != 0);
    let expected: Vec<_> = rows
        .into_iter()
        .map(|row| (row.key, row.value.unwrap()))
        .collect();
    assert!(load(&opened.tables).0 == expected);
    drop(opened);
    assert_eq!(stored_keys(&home, b'b').len(), 0);
}

/// Sessions start, end and are deleted, 250 of each in a step.
#[test]
fn churn_does_not_grow_the_tables() {
    const ROWS: u64 = 20_000;
    let home = Home::new();
    let opened = home.open().unwrap();
    for first in (0..4 * ROWS).step_by(250) {
        let changes = |age: u64, value: Option<Vec<u8>>| {
            let keys = (first..first + 250).filter_map(move |key| key.checked_sub(age));
            keys.map(move |key| row(key, value.clone()))
        };
        let (started, ended) = (Some(vec![1; 200]), Some(vec![2; 200]));
        let rows = changes(ROWS, None).chain(changes(ROWS / 2, ended));
        write(&opened, rows.chain(changes(0, started)).collect());
    }
    let file = home.settings().data_dir.join("tables/db");
    let bytes = std::fs::metadata(file).unwrap().len();
    assert!(bytes < 4 * ROWS * 200, "{bytes}");
}

#[test]
fn damaged_block_is_refused() {
    let home = Home::new();
    write(&home.open().unwrap(), new_rows(10));
    let key = stored_keys(&home, b'b').remove(0);
    meddle(&home, "tables", |batch| batch.insert(&key, b"other bytes"));
    let loaded = home.open().unwrap().tables.load(&mut |_, _| Ok(()));
    let error = loaded.unwrap_err().to_string();
    assert!(error.contains("wrong checksum"), "{error}");
}

/// A kind, a first key, a number of rows, and the length of their values. Without a length, they are
/// removed.
fn burst() -> impl Strategy<Value = (u8, u64, u64, Option<usize>)> {
    let kind = prop::sample::select(vec![0, 5, 255]);
    let len = prop::sample::select(vec![None, None, Some(0), Some(140), Some(900), Some(7_000)]);
    (kind, 0..90_u64, 1..30_u64, len)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn tables_behave_like_an_ordered_map(writes in prop::collection::vec((prop::collection::vec(burst(), 1..4), prop::bool::weighted(0.2)), 1..12)) {
        let home = Home::new();
        let (mut opened, mut expected) = (home.open().unwrap(), BTreeMap::new());
        for (number, (bursts, restarts)) in writes.into_iter().enumerate() {
            let rows: Vec<_> = bursts.into_iter().flat_map(|(kind, first, count, len)| {
                (first..first + count).map(move |key| Row {
                    key: [&[kind][..], &key.to_be_bytes()].concat(),
                    value: len.map(|len| vec![number as u8; len]),
                })
            }).collect();
            for Row { key, value } in rows.clone() {
                match value {
                    Some(value) => expected.insert(key, value),
                    None => expected.remove(&key),
                };
            }
            write(&opened, rows);
            if restarts {
                drop(opened);
                opened = home.open().unwrap();
            }
            prop_assert!(load(&opened.tables).0.into_iter().eq(expected.clone()));
        }
    }
}
