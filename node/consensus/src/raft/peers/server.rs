//! The peer listener. It performs the handshake, then serves each connection according to its
//! purpose.
//!
//! Handshakes run on a dedicated runtime, because any machine can start one and each signature
//! takes about 0.1 ms.

use super::handshake::{AuthenticatedPeer, HANDSHAKE_TIMEOUT_MS, InboundConnection, accept};
use super::join;
use super::local_node::LocalNode;
use super::replication::{append_receiver, snapshot_receiver};
use super::requests::{self, Handler, in_same_cluster};
use super::tls::TlsConnection;
use super::wire::{ConnectionKind, WireError, with_timeout};
use crate::machine::{self, BoundListener, TcpListener, TcpStream};
use curfew_platform::clock::wait::sleep;
use curfew_telemetry::names;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

/// Bounds for the concurrent handshake limit, which is needed because any machine can connect.
const HANDSHAKE_LIMIT_RANGE: RangeInclusive<usize> = 8..=32;

/// The state shared by all inbound peer connections.
pub(crate) struct PeerServer<H> {
    pub(crate) local: Arc<LocalNode>,
    pub(crate) handler: Arc<H>,
    /// The runtime that serves connections after the handshake.
    pub(crate) runtime: Handle,
}

/// Accepts connections until the task is dropped.
pub(crate) async fn serve<H: Handler>(server: Arc<PeerServer<H>>, listener: BoundListener) {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "the peer listener cannot be used"),
    };
    let connections_max = machine::peer_connections_max();
    let mut handshakes = Handshakes {
        max: (connections_max / 4)
            .clamp(*HANDSHAKE_LIMIT_RANGE.start(), *HANDSHAKE_LIMIT_RANGE.end()),
        running: VecDeque::new(),
    };
    let permits = Arc::new(Semaphore::new(
        connections_max.saturating_sub(handshakes.max),
    ));
    metrics::gauge!(names::CONNECTIONS_MAX, "listener" => "peer")
        .set(u32::try_from(connections_max).unwrap_or(u32::MAX));
    // Initialize the counters to 0, because an alert can't detect an increase from a missing value
    // to 1.
    ["idle", "full"]
        .into_iter()
        .for_each(|reason| record_closed_connections(reason, 0));
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                handshakes.evict_oldest_if_full().await;
                handshakes.running.push_back(tokio::spawn(accept_connection(
                    server.clone(),
                    permits.clone(),
                    stream,
                )));
            }
            Err(error) => {
                server.local.warn_throttled(
                    "",
                    &error.to_string(),
                    "a peer connection was not accepted",
                );
                sleep(std::time::Duration::from_millis(50)).await;
            }
        }
    }
}

struct Handshakes {
    max: usize,
    /// Oldest first.
    running: VecDeque<JoinHandle<()>>,
}

impl Handshakes {
    /// Aborts the oldest handshake if the limit is reached. A real peer needs only milliseconds,
    /// and idle connections must not lock it out.
    async fn evict_oldest_if_full(&mut self) {
        self.running.retain(|handshake| !handshake.is_finished());
        if self.running.len() >= self.max
            && let Some(oldest) = self.running.pop_front()
        {
            oldest.abort();
            let _ = oldest.await;
            record_closed_connections("full", 1);
        }
    }
}

fn record_closed_connections(reason: &'static str, connections: u64) {
    metrics::counter!(names::CONNECTIONS_CLOSED_TOTAL, "listener" => "peer", "reason" => reason)
        .increment(connections);
}

/// Performs the handshake and spawns a task to serve the authenticated peer.
async fn accept_connection<H: Handler>(
    server: Arc<PeerServer<H>>,
    permits: Arc<Semaphore>,
    stream: TcpStream,
) {
    let address = stream
        .peer_addr()
        .map_or_else(|_| String::new(), |address| address.ip().to_string());
    let peer = match accept(&server.local, stream).await {
        Ok(InboundConnection::Peer(peer)) => *peer,
        Ok(InboundConnection::Join(connection)) => return handle_join(&server, *connection).await,
        Err(WireError::Rejected(reason)) => {
            return server
                .local
                .warn_throttled(&address, &reason, "a peer was refused");
        }
        Err(error) => {
            if matches!(error, WireError::TimedOut(_)) {
                record_closed_connections("idle", 1);
            }
            return tracing::debug!(%error, "a handshake failed");
        }
    };
    let Ok(permit) = permits.try_acquire_owned() else {
        record_closed_connections("full", 1);
        let message =
            "a peer connection was closed because there are too many; raise the open file limit";
        return server.local.warn_throttled(
            "",
            &format!(
                "node {} opened an additional connection",
                peer.hello.node_id
            ),
            message,
        );
    };
    server.runtime.clone().spawn(async move {
        let open_connections = metrics::gauge!(names::CONNECTIONS, "listener" => "peer");
        open_connections.increment(1);
        tokio::select! {
            biased;
            () = serve_connection(&server, peer) => {}
            // Make the peer reconnect, because the handshake tells it about the fence.
            () = server.local.consistency.wait_until_fenced() => {}
        }
        open_connections.decrement(1);
        drop(permit);
    });
}

/// Handles a join request. The connection stops counting toward the handshake limit once its
/// invitation is verified.
async fn handle_join<H: Handler>(server: &PeerServer<H>, connection: TlsConnection) {
    match with_timeout(
        HANDSHAKE_TIMEOUT_MS,
        join::authenticate(&server.local, connection),
    )
    .await
    {
        Ok(Some(pending)) => {
            let local = server.local.clone();
            let handler = server.handler.clone();
            server.runtime.spawn(async move {
                let decision = handler.admit(pending.node.clone()).await;
                pending.respond(&local, &decision).await;
            });
        }
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "a new node did not prove that it has an invitation"),
    }
}

async fn serve_connection<H: Handler>(
    server: &PeerServer<H>,
    AuthenticatedPeer { mut frames, hello }: AuthenticatedPeer,
) {
    let local = &server.local;
    let from = hello.node_id;
    if let Err(error) = machine::move_here(frames.get_mut().get_mut().0) {
        return local.warn_throttled(
            "",
            &format!("node {from}: {error}"),
            "a peer connection was closed",
        );
    }
    let result = match hello.connection_kind {
        ConnectionKind::Calls => requests::serve(local, &server.handler, frames, hello).await,
        ConnectionKind::Appends if in_same_cluster(local, &hello) => {
            append_receiver::serve(local, frames).await
        }
        ConnectionKind::Snapshot if in_same_cluster(local, &hello) => {
            snapshot_receiver::serve(local, frames).await
        }
        _ => Err(WireError::Rejected(
            "this node does not belong to the cluster yet".to_owned(),
        )),
    };
    if let Err(error) = result {
        tracing::debug!(from, %error, "a peer connection ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{NodeOptions, TestNode};
    use std::sync::mpsc as blocking;
    use tokio::sync::mpsc;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn peers_are_served_while_handshake_runtime_is_blocked() {
        let handshake_runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let plans = [1, 2]
            .map(|id| NodeOptions::new(id).handshake_runtime(handshake_runtime.handle().clone()));
        let nodes = TestNode::start_cluster(plans.into()).await;
        let (blocked_tx, blocked_rx) = blocking::channel();
        let (release_tx, release_rx) = blocking::channel::<()>();
        handshake_runtime.spawn(async move {
            blocked_tx.send(()).expect("the test is waiting");
            release_rx.recv()
        });
        blocked_rx.recv().expect("the handshake thread is blocked");
        for node in &nodes {
            node.start_session().await.expect("the write succeeds");
        }
        drop(release_tx);
        handshake_runtime.shutdown_background();
    }

    #[tokio::test]
    async fn oldest_handshake_is_evicted_at_the_limit() {
        let mut handshakes = Handshakes {
            max: 2,
            running: VecDeque::new(),
        };
        let finished = tokio::spawn(async {});
        let is_open = |sender: &mpsc::Sender<()>| !sender.is_closed();
        let mut spawn_idle_handshake = || {
            let (sender, receiver) = mpsc::channel::<()>(1);
            handshakes.running.push_back(tokio::spawn(async move {
                std::future::pending::<()>().await;
                drop(receiver);
            }));
            sender
        };
        let first = spawn_idle_handshake();
        let second = spawn_idle_handshake();
        handshakes.evict_oldest_if_full().await;
        assert!(!is_open(&first) && is_open(&second));
        // A finished handshake doesn't count toward the limit.
        while !finished.is_finished() {
            tokio::task::yield_now().await;
        }
        handshakes.running.push_front(finished);
        handshakes.evict_oldest_if_full().await;
        assert!(is_open(&second));
    }
}
