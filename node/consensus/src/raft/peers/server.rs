//! The peer listener. It performs the handshake, then serves each connection according to its
//! purpose.
//!
//! Handshakes run on a dedicated runtime, because any machine can start one and each signature
//! takes about 0.1 ms.

use super::handshake::{Dialler, HANDSHAKE_TIMEOUT_MS, ProvenPeer, answer};
use super::join;
use super::local::Local;
use super::replication::{append_receiver, snapshot_receiver};
use super::requests::{self, Handler, in_same_cluster};
use super::tls::Secured;
use super::wire::{ConnectionKind, WireError, within};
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
const HANDSHAKES: RangeInclusive<usize> = 8..=32;

/// The state shared by all inbound peer connections.
pub(crate) struct PeerServer<H> {
    pub(crate) local: Arc<Local>,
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
    let share = machine::peer_connections_max();
    let mut handshakes = Handshakes {
        max: (share / 4).clamp(*HANDSHAKES.start(), *HANDSHAKES.end()),
        running: VecDeque::new(),
    };
    let places = Arc::new(Semaphore::new(share.saturating_sub(handshakes.max)));
    metrics::gauge!(names::CONNECTIONS_MAX, "listener" => "peer")
        .set(u32::try_from(share).unwrap_or(u32::MAX));
    // Initialize the counters to 0, because an alert can't detect an increase from a missing value
    // to 1.
    ["idle", "full"]
        .into_iter()
        .for_each(|reason| count_closed(reason, 0));
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                handshakes.make_room().await;
                handshakes.running.push_back(tokio::spawn(admit(
                    server.clone(),
                    places.clone(),
                    stream,
                )));
            }
            Err(error) => {
                server.local.warn_of_peer(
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
    async fn make_room(&mut self) {
        self.running.retain(|handshake| !handshake.is_finished());
        if self.running.len() >= self.max
            && let Some(oldest) = self.running.pop_front()
        {
            oldest.abort();
            let _ = oldest.await;
            count_closed("full", 1);
        }
    }
}

fn count_closed(reason: &'static str, connections: u64) {
    metrics::counter!(names::CONNECTIONS_CLOSED_TOTAL, "listener" => "peer", "reason" => reason)
        .increment(connections);
}

/// Performs the handshake and spawns a task to serve the authenticated peer.
async fn admit<H: Handler>(server: Arc<PeerServer<H>>, places: Arc<Semaphore>, stream: TcpStream) {
    let address = stream
        .peer_addr()
        .map_or_else(|_| String::new(), |address| address.ip().to_string());
    let proven = match answer(&server.local, stream).await {
        Ok(Dialler::Peer(proven)) => *proven,
        Ok(Dialler::New(secured)) => return admit_guest(&server, *secured).await,
        Err(WireError::Refused(why)) => {
            return server
                .local
                .warn_of_peer(&address, &why, "a peer was refused");
        }
        Err(error) => {
            if matches!(error, WireError::TimedOut(_)) {
                count_closed("idle", 1);
            }
            return tracing::debug!(%error, "a handshake failed");
        }
    };
    let Ok(place) = places.try_acquire_owned() else {
        count_closed("full", 1);
        let what =
            "a peer connection was closed because there are too many; raise the open file limit";
        return server.local.warn_of_peer(
            "",
            &format!(
                "node {} opened an additional connection",
                proven.hello.node_id
            ),
            what,
        );
    };
    server.runtime.clone().spawn(async move {
        let open = metrics::gauge!(names::CONNECTIONS, "listener" => "peer");
        open.increment(1);
        connection(&server, proven).await;
        open.decrement(1);
        drop(place);
    });
}

/// Handles a join request. The connection stops counting toward the handshake limit once its
/// invitation is verified.
async fn admit_guest<H: Handler>(server: &PeerServer<H>, secured: Secured) {
    match within(HANDSHAKE_TIMEOUT_MS, join::greet(&server.local, secured)).await {
        Ok(Some(guest)) => {
            let (local, handler) = (server.local.clone(), server.handler.clone());
            server.runtime.spawn(async move {
                let decision = handler.admit(guest.newcomer.clone()).await;
                guest.tell(&local, &decision).await;
            });
        }
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "a new node did not prove that it has an invitation"),
    }
}

async fn connection<H: Handler>(
    server: &PeerServer<H>,
    ProvenPeer { mut frames, hello }: ProvenPeer,
) {
    let (local, from) = (&server.local, hello.node_id);
    if let Err(error) = machine::move_here(frames.get_mut().get_mut().0) {
        return local.warn_of_peer(
            "",
            &format!("node {from}: {error}"),
            "a peer connection was closed",
        );
    }
    let protocol = hello.protocol.min(local.protocol());
    let served = match hello.connection_kind {
        ConnectionKind::Calls(()) => requests::serve(local, &server.handler, frames, hello).await,
        ConnectionKind::Appends(()) if in_same_cluster(local, &hello) => {
            append_receiver::serve(local, frames, protocol).await
        }
        ConnectionKind::Snapshot(()) if in_same_cluster(local, &hello) => {
            snapshot_receiver::serve(local, frames, protocol).await
        }
        _ => Err(WireError::Refused(
            "this node does not belong to the cluster yet".to_owned(),
        )),
    };
    if let Err(error) = served {
        tracing::debug!(from, %error, "a peer connection ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::testing::{Plan, TestNode};
    use std::sync::mpsc as blocking;
    use tokio::sync::mpsc;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn peers_are_served_while_handshakes_wait() {
        let own = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let plans = [1, 2].map(|id| Plan::new(id).handshakes(own.handle().clone()));
        let nodes = TestNode::together(plans.into()).await;
        let (busy, is_busy) = blocking::channel();
        let (release, released) = blocking::channel::<()>();
        own.spawn(async move {
            busy.send(()).expect("the test waits");
            released.recv()
        });
        is_busy
            .recv()
            .expect("the only thread for handshakes is taken");
        for node in &nodes {
            node.start_session().await.expect("both nodes take it");
        }
        drop(release);
        own.shutdown_background();
    }

    #[tokio::test]
    async fn oldest_handshake_gives_way() {
        let mut handshakes = Handshakes {
            max: 2,
            running: VecDeque::new(),
        };
        let (done, is_open) = (tokio::spawn(async {}), |left: &mpsc::Sender<()>| {
            !left.is_closed()
        });
        let mut silent = || {
            let (left, held) = mpsc::channel::<()>(1);
            handshakes.running.push_back(tokio::spawn(async move {
                std::future::pending::<()>().await;
                drop(held);
            }));
            left
        };
        let (first, second) = (silent(), silent());
        handshakes.make_room().await;
        assert!(!is_open(&first) && is_open(&second));
        // A finished handshake doesn't count toward the limit.
        while !done.is_finished() {
            tokio::task::yield_now().await;
        }
        handshakes.running.push_front(done);
        handshakes.make_room().await;
        assert!(is_open(&second));
    }
}
