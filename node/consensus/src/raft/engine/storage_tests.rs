//! Runs openraft's own storage test suite against our log and state machine.

use super::consistency::ConsistencyGuard;
use super::log_storage::LogStorage;
use super::member_history::MemberHistory;
use super::state_machine::{Listener, StateMachine, StateSnapshotBuilder};
use super::types::TypeConfig;
use bytes::Bytes;
use curfew_model::command::Event;
use curfew_model::domain::{LogIndex, StoreUuid};
use curfew_platform::clock::{BootTime, Clock, ClusterClock};
use curfew_state::{State, StateWriter};
use curfew_store::{SnapshotFile, Store};
use futures::Stream;
use openraft::StorageError;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::sync::watch;

struct NoopListener;

impl Listener for NoopListener {
    fn on_applied(&self, _applied: LogIndex, _events: &[Event]) {}
    fn on_snapshot_installed(&self, _applied: LogIndex) {}
}

/// Copies each snapshot into the local store before installing it, as a network transfer would. The
/// suite passes snapshot files directly between stores.
struct TestStateMachine(StateMachine);

impl TestStateMachine {
    fn copy_snapshot(&self, source: &SnapshotFile) -> SnapshotFile {
        let mut draft = self
            .0
            .snapshots
            .receive("carried")
            .expect("create the snapshot");
        draft
            .write_at(0, &source.read_chunk(0, 1 << 20).expect("a small snapshot"))
            .expect("write the snapshot");
        draft.finish().expect("finish the snapshot")
    }
}

impl RaftStateMachine<TypeConfig> for TestStateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<TypeConfig>>, StoredMembershipOf<TypeConfig>), io::Error> {
        self.0.applied_state().await
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        self.0.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        self.0.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let copy = self.copy_snapshot(&snapshot);
        self.0.install_snapshot(meta, copy).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>, io::Error> {
        self.0.get_current_snapshot().await
    }
}

struct TestStoreBuilder;

impl StoreBuilder<TypeConfig, LogStorage, TestStateMachine, TempDir> for TestStoreBuilder {
    async fn build(
        &self,
    ) -> Result<(TempDir, LogStorage, TestStateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().expect("a directory");
        let settings = curfew_store::DataSettings {
            data_dir: dir.path().join("data"),
            ballast_bytes: 0,
            ..curfew_store::DataSettings::default()
        };
        let store = Store::open(&settings, StoreUuid([7; 16])).expect("a fresh store");
        let consistency = ConsistencyGuard::new(store.history);
        let machine = StateMachine {
            changes: None,
            state: StateWriter::new(State::default()),
            tables: store.tables,
            snapshots: store.snapshots,
            disk: store.health,
            time: ClusterClock::new(Clock::system()),
            listener: Arc::new(NoopListener),
            applied: watch::channel(0).0,
            last_applied: None,
            membership: (None, Bytes::new()),
            member_history: Arc::new(Mutex::new(MemberHistory::new(BTreeSet::new(), BootTime(0)))),
            clock: Clock::system(),
            consistency: consistency.clone(),
            pending_writes: super::pending_writes::PendingWrites::new(),
            // The suite applies single entries without their predecessors.
            gaps_allowed: true,
        };
        Ok((
            dir,
            LogStorage::new(store.log, consistency),
            TestStateMachine(machine),
        ))
    }
}

#[test]
fn store_passes_the_openraft_suite() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime
        .block_on(Suite::test_all(TestStoreBuilder))
        .expect("the suite passes");
}
