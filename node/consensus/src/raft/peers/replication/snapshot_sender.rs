//! Sends a snapshot to a member, after checking that both the file and this node's state are sound.

use super::link::{Link, backoff_ms};
use super::send_window::SendWindow;
use crate::machine;
use crate::raft::peers::handshake::dial;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::rpc::PeerCalls;
use crate::raft::peers::state_comparison;
use crate::raft::peers::wire::{
    ConnectionKind, SnapshotChunk, SnapshotOffer, SnapshotResponse, WireError,
};
use curfew_model::domain::NodeId;
use curfew_platform::clock::wait::sleep;
use curfew_store::{SnapshotFile, StoreError, Vote};
use std::sync::Arc;
use std::time::Duration;

/// How long a transfer may make no progress. This is generous because a retry starts over.
pub(super) const STALL_TIMEOUT_MS: u64 = 10_000;
/// The initial delay before retrying a failed transfer.
const RETRY_MS: u64 = 250;

pub(crate) struct SnapshotSender {
    local: Arc<LocalNode>,
    calls: Arc<PeerCalls>,
    target: NodeId,
    failures: u32,
    timeouts: u32,
}

impl SnapshotSender {
    pub(crate) fn new(local: Arc<LocalNode>, calls: Arc<PeerCalls>, target: NodeId) -> Self {
        Self {
            local,
            calls,
            target,
            failures: 0,
            timeouts: 0,
        }
    }

    /// Returns the member's vote once it has installed the snapshot. After an error, openraft calls
    /// this again with the newest snapshot.
    pub(crate) async fn send(
        &mut self,
        address: &str,
        vote: Vote,
        file: &SnapshotFile,
    ) -> Result<Vote, WireError> {
        let target = self.target;
        let kind = ConnectionKind::Snapshot;
        let peer = dial(&self.local, Some(target), address, kind).await?;
        let link = Link::new(peer.frames);
        let result = self.transfer(link, vote, file).await;
        match &result {
            Ok(_) => self.local.stalls.clear(target),
            Err(error) => {
                let reason = format!("node {target} is waiting for a snapshot: {error}");
                self.local.report_stall(target, reason);
                sleep(Duration::from_millis(backoff_ms(RETRY_MS, self.failures))).await;
                self.failures += 1;
                self.timeouts += u32::from(matches!(error, WireError::Stalled(_)));
            }
        }
        result
    }

    async fn transfer(
        &self,
        mut link: Link,
        vote: Vote,
        file: &SnapshotFile,
    ) -> Result<Vote, WireError> {
        let local = &self.local;
        // Register only after connecting, so that no log is retained for a member that is down.
        let _retention_guard = local.snapshot_receivers.register(&local.clock, self.target);
        let bytes = file.len();
        let stall_ms = backoff_ms(STALL_TIMEOUT_MS, self.timeouts);
        self.check_undisputed()?;
        let meta = file.meta().clone();
        link.queue(&SnapshotOffer { vote, meta, bytes })?;
        let mut offset = 0;
        let mut window = SendWindow::new();
        loop {
            match link.receive(Some(stall_ms)).await? {
                SnapshotResponse::Installed(vote) => return Ok(vote),
                SnapshotResponse::Failed(reason) => return Err(WireError::Rejected(reason)),
                SnapshotResponse::Continue => window.acknowledge(local.clock.boot()),
            }
            if offset == 0 {
                link.keep_alive(self.verify(file)).await?;
                tracing::info!(to = self.target, bytes, "sending a snapshot");
            }
            while offset < bytes
                && let Some(size) = window.reserve(local.clock.boot())
            {
                let read_chunk = self.read(file, move |file| file.read_chunk(offset, size));
                let chunk = link.keep_alive(read_chunk).await?;
                self.check_undisputed()?;
                let end = offset + chunk.len() as u64;
                link.queue(&SnapshotChunk {
                    offset,
                    bytes: chunk.into(),
                    is_last: end >= bytes,
                })?;
                offset = end;
            }
        }
    }

    async fn verify(&self, file: &SnapshotFile) -> Result<(), WireError> {
        self.read(file, |file| file.verify_checksum()).await?;
        state_comparison::compare_before_copying(&self.local, &self.calls).await;
        self.check_undisputed()
    }

    /// A disputed state must not be copied, because the copy would count as a second vote for it.
    fn check_undisputed(&self) -> Result<(), WireError> {
        if self.local.is_data_suspect() {
            Err(WireError::Rejected(format!(
                "the state of the leader, node {}, is disputed",
                self.local.node_id()
            )))
        } else {
            Ok(())
        }
    }

    /// Reads from the file, and requests a new snapshot if that fails.
    async fn read<T: Send + 'static>(
        &self,
        file: &SnapshotFile,
        read: impl FnOnce(SnapshotFile) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, WireError> {
        let file = file.clone();
        let result = machine::spawn_blocking(move || read(file)).await;
        let error = match result.map_err(|_| WireError::Closed)? {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let raft = self.local.running_raft().ok_or(WireError::Closed)?;
        let result = raft.trigger().snapshot().await;
        result.map_err(|_| WireError::Closed)?;
        Err(WireError::Rejected(format!(
            "the snapshot on the leader, node {}, is damaged and is being rebuilt; check the health \
             and free space of the leader's disk ({error})",
            self.local.node_id()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::super::send_window::INITIAL_WINDOW_BYTES;
    use super::*;
    use crate::raft::peers::handshake::{InboundConnection, accept};
    use crate::raft::testing::{HANG_TIMEOUT, NodeOptions, TestNode, wait_for};
    use curfew_model::domain::Blob;
    use curfew_platform::clock::wait::timeout;
    use tokio::net::TcpListener;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn chunks_are_sent_before_earlier_ones_are_acknowledged() {
        let nodes = TestNode::start_cluster(vec![NodeOptions::new(1), NodeOptions::new(2)]).await;
        let data = Some(Blob(vec![7; 60 << 10].into()));
        nodes[0].start_session_with_data(data).await.unwrap();
        let index = nodes[1].cluster.last_applied();
        wait_for("the session is applied", || {
            nodes[0].cluster.last_applied() >= index
        })
        .await;
        let file = nodes[0]
            .cluster
            .ensure_snapshot(HANG_TIMEOUT)
            .await
            .unwrap();
        let local = nodes[0].cluster.local();
        let calls = Arc::new(PeerCalls::new(local.clone()));
        let mut sender = SnapshotSender::new(local.clone(), calls, 2);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let vote = Vote {
            term: 1,
            node: 1,
            committed: true,
        };

        // Both sides retry, because a handshake can time out on a slow machine.
        let send = async {
            while sender.send(&address, vote, &file).await.is_err() {
                sleep(Duration::from_millis(RETRY_MS)).await;
            }
        };
        let receive = async {
            let mut link = loop {
                let (stream, _) = listener.accept().await.unwrap();
                if let Ok(InboundConnection::Peer(peer)) =
                    accept(nodes[1].cluster.local(), stream).await
                {
                    let mut link = Link::new(peer.frames);
                    if link.receive::<SnapshotOffer>(None).await.is_ok() {
                        break link;
                    }
                }
            };
            link.queue(&SnapshotResponse::Continue).unwrap();
            let (mut chunks, mut offset) = (0, 0);
            while offset < INITIAL_WINDOW_BYTES {
                let chunk: SnapshotChunk = link.receive(None).await.unwrap();
                assert_eq!(chunk.offset, offset);
                offset += chunk.bytes.len() as u64;
                chunks += 1;
            }
            assert_eq!(chunks, 4);
            link.send(&SnapshotResponse::Installed(vote)).await.unwrap();
            link
        };
        let transfer = Box::pin(futures::future::join(send, receive));
        timeout(HANG_TIMEOUT, transfer).await.unwrap();
    }
}
