//! Runs the cells of a row concurrently, so that they share one cluster and its faults.

use super::ways::{Origin, Way};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::thread;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cell {
    Runs,
    /// The cell is skipped for the given reason.
    NotApplicable(&'static str),
}

/// Test cases, each paired with its entry point. An entry point can have several cases.
pub(super) type Cases<T> = Vec<(Way, T)>;

/// The applicable cells of one row.
pub(super) struct Cells {
    row: &'static str,
    ways: BTreeSet<Way>,
    checked: RefCell<BTreeSet<Way>>,
}

impl Cells {
    pub(super) fn run(row: &'static str, cell: fn(Way) -> Cell, test: fn(&Self)) {
        let cells = Self {
            row,
            ways: Way::ALL
                .into_iter()
                .filter(|way| cell(*way) == Cell::Runs)
                .collect(),
            checked: RefCell::default(),
        };
        test(&cells);
        assert_eq!(
            cells.checked.take(),
            cells.ways,
            "row {row} must check each cell that runs"
        );
        println!("{row} holds for {:?}", cells.ways);
    }

    /// Builds one case for each combination of entry point and session origin.
    #[track_caller]
    pub(super) fn prepare<T: Send>(&self, make: impl Fn(Way, Origin) -> T + Sync) -> Cases<T> {
        let ways = self.ways.iter();
        let origins = ways.flat_map(|way| way.origins().map(|origin| (*way, origin)));
        self.step(&origins.collect(), |way, origin| make(way, *origin))
    }

    /// Runs `step` on every case in its own thread, and panics if any thread does.
    #[track_caller]
    pub(super) fn step<T: Sync, U: Send>(
        &self,
        cases: &Cases<T>,
        step: impl Fn(Way, &T) -> U + Sync,
    ) -> Cases<U> {
        let results: Vec<_> = thread::scope(|scope| {
            let threads = cases.iter().map(|(way, case)| {
                let thread = thread::Builder::new().name(format!("{} by {}", self.row, way.name()));
                (
                    *way,
                    thread
                        .spawn_scoped(scope, || step(*way, case))
                        .expect("a thread"),
                )
            });
            let threads: Vec<_> = threads.collect();
            threads
                .into_iter()
                .map(|(way, thread)| (way, thread.join().ok()))
                .collect()
        });
        let failed = results.iter().filter(|(_, result)| result.is_none());
        let failed: BTreeSet<_> = failed.map(|(way, _)| way.name()).collect();
        assert!(
            failed.is_empty(),
            "row {} fails in the cells {failed:?}",
            self.row
        );
        results
            .into_iter()
            .filter_map(|(way, result)| Some((way, result?)))
            .collect()
    }

    /// Like [`Self::step`], but also marks the cells as checked.
    #[track_caller]
    pub(super) fn check<T: Sync>(&self, cases: &Cases<T>, check: impl Fn(Way, &T) + Sync) {
        let checked = self.step(cases, check);
        self.checked
            .borrow_mut()
            .extend(checked.into_iter().map(|(way, ())| way));
    }
}

#[test]
#[should_panic(expected = "must check each cell that runs")]
fn row_that_leaves_out_a_cell_fails() {
    Cells::run(
        "planted",
        |_| Cell::Runs,
        |cells| {
            let mut cases = cells.prepare(|_, _| ());
            cases.retain(|(way, ())| *way != Way::Import);
            cells.check(&cases, |_, ()| {});
        },
    );
}

#[test]
#[should_panic(expected = "fails in the cells {\"redis\"}")]
fn failed_cell_is_named() {
    Cells::run(
        "planted",
        |_| Cell::Runs,
        |cells| {
            cells.check(&cells.prepare(|_, _| ()), |way, ()| {
                assert_ne!(way, Way::Redis)
            });
        },
    );
}
