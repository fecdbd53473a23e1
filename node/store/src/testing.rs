//! Test helpers: a store in a temporary directory, and a syncer that can stall or fail.

use bytes::Bytes;
use curfew_model::domain::StoreUuid;
use curfew_store::{DataSettings, LogEntry, LogPos, OpenError, Opened, Payload, Store, Syncer};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

pub(crate) const STORE: StoreUuid = StoreUuid([0xcf; 16]);

/// A data directory that is deleted when this value is dropped.
pub(crate) struct Home(tempfile::TempDir);

impl Home {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    /// Creates an empty format 3 store, which keeps its log entries in the database.
    pub(crate) fn of_format_3() -> Self {
        let home = Self::new();
        drop(home.open().unwrap());
        let dir = home.settings().data_dir;
        std::fs::remove_dir(dir.join("log/segments")).unwrap();
        let header = format!("curfew-store\nformat 3\nstore {STORE}\n");
        std::fs::write(dir.join("FORMAT"), header).unwrap();
        home
    }

    /// Returns one directory for each store format.
    pub(crate) fn of_each_format() -> [Self; 2] {
        [Self::of_format_3(), Self::new()]
    }

    pub(crate) fn settings(&self) -> DataSettings {
        DataSettings {
            data_dir: self.0.path().join("data"),
            ballast_bytes: 0,
            free_space_floor_bytes: 0,
            ..DataSettings::default()
        }
    }

    pub(crate) fn open(&self) -> Result<Opened, OpenError> {
        Store::open(&self.settings(), STORE)
    }
}

/// A syncer that tests can block or force to fail.
#[derive(Default)]
pub(crate) struct SyncGate {
    state: Mutex<GateState>,
    moved: Condvar,
}

#[derive(Default, Clone, Copy)]
struct GateState {
    shut: bool,
    broken: bool,
    waiting: usize,
    passed: usize,
    /// The number of syncs that may proceed while the gate is closed.
    tickets: usize,
}

impl SyncGate {
    pub(crate) fn open() -> Arc<Self> {
        Arc::new(Self::default())
    }

    pub(crate) fn shut(&self, shut: bool) {
        self.change(|state| state.shut = shut);
    }

    pub(crate) fn break_it(&self) {
        self.change(|state| state.broken = true);
    }

    pub(crate) fn mend(&self) {
        self.change(|state| state.broken = false);
    }

    /// Releases the blocked sync and waits for the next one to block.
    pub(crate) fn on_to_the_next(&self) {
        let before = self.passed();
        self.change(|state| state.tickets += 1);
        let _next = self
            .moved
            .wait_while(self.state.lock().unwrap(), |state| {
                state.passed == before || state.waiting == 0
            })
            .unwrap();
    }

    pub(crate) fn passed(&self) -> usize {
        self.state.lock().unwrap().passed
    }

    pub(crate) fn until_one_waits(&self) {
        let _waiting = self
            .moved
            .wait_while(self.state.lock().unwrap(), |state| state.waiting == 0)
            .unwrap();
    }

    fn change(&self, change: impl FnOnce(&mut GateState)) {
        change(&mut self.state.lock().unwrap());
        self.moved.notify_all();
    }
}

impl Syncer for SyncGate {
    fn sync(&self, _path: &Path, file: &File) -> io::Result<()> {
        self.change(|state| state.waiting += 1);
        let mut state = self
            .moved
            .wait_while(self.state.lock().unwrap(), |state| {
                state.shut && state.tickets == 0
            })
            .unwrap();
        state.waiting -= 1;
        state.tickets = state.tickets.saturating_sub(1);
        if state.broken {
            return Err(io::Error::other("the disk is broken"));
        }
        state.passed += 1;
        drop(state);
        file.sync_data()
    }
}

pub(crate) fn at(index: u64) -> LogPos {
    LogPos { term: 1, index }
}

pub(crate) fn entries(indexes: std::ops::Range<u64>, bytes: usize) -> Vec<LogEntry> {
    indexes
        .map(|index| LogEntry {
            at: at(index),
            payload: Payload::Command(Bytes::from(vec![index as u8; bytes])),
        })
        .collect()
}
