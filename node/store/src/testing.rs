//! Test helpers: a store in a temporary directory, and a syncer that can stall or fail.

use bytes::Bytes;
use curfew_model::domain::StoreUuid;
use curfew_store::{DataSettings, LogEntry, LogPos, OpenError, OpenStore, Payload, Store, Syncer};
use parking_lot::{Condvar, Mutex};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

pub(crate) const STORE_ID: StoreUuid = StoreUuid([0xcf; 16]);

/// A data directory that is deleted when this value is dropped.
pub(crate) struct TestDir(tempfile::TempDir);

impl TestDir {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("create temporary directory"))
    }

    pub(crate) fn settings(&self) -> DataSettings {
        DataSettings {
            data_dir: self.0.path().join("data"),
            ballast_bytes: 0,
            free_space_floor_bytes: 0,
            ..DataSettings::default()
        }
    }

    pub(crate) fn open(&self) -> Result<OpenStore, OpenError> {
        Store::open(&self.settings(), STORE_ID)
    }
}

/// A syncer that tests can block or force to fail.
#[derive(Default)]
pub(crate) struct SyncGate {
    state: Mutex<GateState>,
    state_changed: Condvar,
}

#[derive(Default, Clone, Copy)]
struct GateState {
    is_closed: bool,
    should_fail: bool,
    waiting_syncs: usize,
    completed_syncs: usize,
}

impl SyncGate {
    pub(crate) fn open() -> Arc<Self> {
        Arc::new(Self::default())
    }

    pub(crate) fn set_closed(&self, is_closed: bool) {
        self.update(|state| state.is_closed = is_closed);
    }

    pub(crate) fn inject_failure(&self) {
        self.update(|state| state.should_fail = true);
    }

    pub(crate) fn clear_failure(&self) {
        self.update(|state| state.should_fail = false);
    }

    pub(crate) fn completed_syncs(&self) -> usize {
        self.state.lock().completed_syncs
    }

    pub(crate) fn wait_for_blocked_sync(&self) {
        (self.state_changed).wait_while(&mut self.state.lock(), |state| state.waiting_syncs == 0);
    }

    fn update(&self, change: impl FnOnce(&mut GateState)) {
        change(&mut self.state.lock());
        self.state_changed.notify_all();
    }
}

impl Syncer for SyncGate {
    fn sync(&self, _path: &Path, file: &File) -> io::Result<()> {
        self.update(|state| state.waiting_syncs += 1);
        let mut state = self.state.lock();
        (self.state_changed).wait_while(&mut state, |state| state.is_closed);
        state.waiting_syncs -= 1;
        if state.should_fail {
            return Err(io::Error::other("the disk is broken"));
        }
        state.completed_syncs += 1;
        drop(state);
        file.sync_data()
    }
}

pub(crate) fn log_pos(index: u64) -> LogPos {
    LogPos { term: 1, index }
}

pub(crate) fn entries(indexes: std::ops::Range<u64>, payload_len: usize) -> Vec<LogEntry> {
    indexes
        .map(|index| LogEntry {
            pos: log_pos(index),
            payload: Payload::Command(Bytes::from(vec![index as u8; payload_len])),
        })
        .collect()
}
