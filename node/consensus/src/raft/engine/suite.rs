//! Runs openraft's own storage test suite against our log and state machine.

use super::contradiction::Contradiction;
use super::log_storage::LogStorage;
use super::member_history::MemberHistory;
use super::state_machine::{Listener, SnapshotWriting, StateMachine};
use super::types::Engine;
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
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;
use tokio::sync::watch;

struct Nobody;

impl Listener for Nobody {
    fn applied(&self, _applied: LogIndex, _events: &[Event]) {}
    fn installed(&self, _applied: LogIndex) {}
}

/// Copies each snapshot into the local store before installing it, as a network transfer would. The
/// suite passes snapshot files directly between stores.
struct OverTheWire(StateMachine);

impl OverTheWire {
    fn carry(&self, from: &SnapshotFile) -> SnapshotFile {
        let mut receiving = self
            .0
            .snapshots
            .receive("carried")
            .expect("room for a snapshot");
        receiving
            .write_at(0, &from.read_chunk(0, 1 << 20).expect("a small snapshot"))
            .expect("written");
        receiving.finish().expect("a whole snapshot")
    }
}

impl RaftStateMachine<Engine> for OverTheWire {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotWriting;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogIdOf<Engine>>, StoredMembershipOf<Engine>), io::Error> {
        self.0.applied_state().await
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Engine>, io::Error>> + Unpin + Send,
    {
        self.0.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotWriting {
        self.0.get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Engine>,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let carried = self.carry(&snapshot);
        self.0.install_snapshot(meta, carried).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<Engine, SnapshotFile>>, io::Error> {
        self.0.get_current_snapshot().await
    }
}

struct EmptyStores;

impl StoreBuilder<Engine, LogStorage, OverTheWire, TempDir> for EmptyStores {
    async fn build(&self) -> Result<(TempDir, LogStorage, OverTheWire), StorageError<Engine>> {
        let dir = tempfile::tempdir().expect("a directory");
        let settings = curfew_store::DataSettings {
            data_dir: dir.path().join("data"),
            ballast_bytes: 0,
            ..curfew_store::DataSettings::default()
        };
        let opened = Store::open(&settings, StoreUuid([7; 16])).expect("a fresh store");
        let contradiction = Contradiction::new(opened.history);
        let machine = StateMachine {
            changes: None,
            state: StateWriter::new(State::default()),
            tables: opened.tables,
            snapshots: opened.snapshots,
            disk: opened.health,
            time: ClusterClock::new(Clock::system()),
            listener: Arc::new(Nobody),
            applied: watch::channel(0).0,
            last: None,
            membership: (None, Bytes::new()),
            member_history: Arc::new(Mutex::new(MemberHistory::new(BTreeSet::new(), BootTime(0)))),
            clock: Clock::system(),
            contradiction: contradiction.clone(),
            open_writes: super::open_writes::OpenWrites::new(),
            // The suite applies single entries without their predecessors.
            gaps_allowed: true,
        };
        Ok((
            dir,
            LogStorage::new(opened.log, contradiction),
            OverTheWire(machine),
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
        .block_on(Suite::test_all(EmptyStores))
        .expect("the suite passes");
}
