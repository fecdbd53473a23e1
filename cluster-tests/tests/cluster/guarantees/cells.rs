//! Runs the cells of a row concurrently, so that they share one cluster and its faults.

use super::entry_points::{EntryPoint, Origin};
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
pub(super) type Cases<T> = Vec<(EntryPoint, T)>;

/// The applicable cells of one row.
pub(super) struct Cells {
    row: &'static str,
    entry_points: BTreeSet<EntryPoint>,
    checked: RefCell<BTreeSet<EntryPoint>>,
}

impl Cells {
    pub(super) fn run(row: &'static str, cell: fn(EntryPoint) -> Cell, test: fn(&Self)) {
        let cells = Self {
            row,
            entry_points: EntryPoint::ALL
                .into_iter()
                .filter(|entry_point| cell(*entry_point) == Cell::Runs)
                .collect(),
            checked: RefCell::default(),
        };
        test(&cells);
        assert_eq!(
            cells.checked.take(),
            cells.entry_points,
            "row {row} must check each cell that runs"
        );
        println!("{row} holds for {:?}", cells.entry_points);
    }

    /// Builds one case for each combination of entry point and session origin.
    #[track_caller]
    pub(super) fn prepare<T: Send>(
        &self,
        build: impl Fn(EntryPoint, Origin) -> T + Sync,
    ) -> Cases<T> {
        let entry_points = self.entry_points.iter();
        let origins = entry_points
            .flat_map(|entry_point| entry_point.origins().map(|origin| (*entry_point, origin)));
        self.step(&origins.collect(), |entry_point, origin| {
            build(entry_point, *origin)
        })
    }

    /// Runs `step` on every case in its own thread, and panics if any thread does.
    #[track_caller]
    pub(super) fn step<T: Sync, U: Send>(
        &self,
        cases: &Cases<T>,
        step: impl Fn(EntryPoint, &T) -> U + Sync,
    ) -> Cases<U> {
        let results: Vec<_> = thread::scope(|scope| {
            let threads = cases.iter().map(|(entry_point, case)| {
                let thread =
                    thread::Builder::new().name(format!("{} by {}", self.row, entry_point.name()));
                (
                    *entry_point,
                    thread
                        .spawn_scoped(scope, || step(*entry_point, case))
                        .expect("a thread"),
                )
            });
            let threads: Vec<_> = threads.collect();
            threads
                .into_iter()
                .map(|(entry_point, thread)| (entry_point, thread.join().ok()))
                .collect()
        });
        let failed = results.iter().filter(|(_, result)| result.is_none());
        let failed: BTreeSet<_> = failed.map(|(entry_point, _)| entry_point.name()).collect();
        assert!(
            failed.is_empty(),
            "row {} fails in the cells {failed:?}",
            self.row
        );
        results
            .into_iter()
            .filter_map(|(entry_point, result)| Some((entry_point, result?)))
            .collect()
    }

    /// Like [`Self::step`], but also marks the cells as checked.
    #[track_caller]
    pub(super) fn check<T: Sync>(&self, cases: &Cases<T>, check: impl Fn(EntryPoint, &T) + Sync) {
        let checked = self.step(cases, check);
        self.checked
            .borrow_mut()
            .extend(checked.into_iter().map(|(entry_point, ())| entry_point));
    }
}

#[test]
#[should_panic(expected = "must check each cell that runs")]
fn row_with_unchecked_cell_fails() {
    Cells::run(
        "planted",
        |_| Cell::Runs,
        |cells| {
            let mut cases = cells.prepare(|_, _| ());
            cases.retain(|(entry_point, ())| *entry_point != EntryPoint::Import);
            cells.check(&cases, |_, ()| {});
        },
    );
}

#[test]
#[should_panic(expected = "fails in the cells {\"redis\"}")]
fn failure_message_names_the_cell() {
    Cells::run(
        "planted",
        |_| Cell::Runs,
        |cells| {
            cells.check(&cells.prepare(|_, _| ()), |entry_point, ()| {
                assert_ne!(entry_point, EntryPoint::Redis)
            });
        },
    );
}
