//! Simulates the network between the nodes, with a cable for each node that the user can unplug.
//!
//! Nodes reach each other only through relays. While the cable at either end is unplugged, open
//! connections stall and new connections fail.

use super::nodes::{DemoNodes, NODE_COUNT};
use curfew_platform::clock::wait;
use rustix::net::sockopt::set_socket_linger;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

/// Maximum concurrent connections per relay.
const CONNECTIONS_MAX: usize = 64;
/// How long a stalled connection stays open.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// `accept` can fail temporarily, for example if the process has too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// One relay listener for each ordered pair of nodes.
pub(super) struct Relays {
    /// Tuples of `(from, to, listener)`.
    listeners: Vec<(usize, usize, TcpListener)>,
    /// Relay ports, indexed by `[from][to]`. A node's entry for itself is 0.
    pub(super) ports: [[u16; NODE_COUNT]; NODE_COUNT],
}

/// Tracks which nodes are unplugged.
#[derive(Clone)]
pub(super) struct Cables(watch::Sender<[bool; NODE_COUNT]>);

/// Forwards connections from one node to another.
#[derive(Clone)]
struct Relay {
    from: usize,
    to: usize,
    peer_port: u16,
    cables: Cables,
}

impl Relays {
    pub(super) async fn bind() -> io::Result<Self> {
        let mut listeners = Vec::new();
        let mut ports = [[0; NODE_COUNT]; NODE_COUNT];
        for (from, ports) in ports.iter_mut().enumerate() {
            for to in (0..NODE_COUNT).filter(|to| *to != from) {
                let listener = TcpListener::bind("127.0.0.1:0").await?;
                ports[to] = listener.local_addr()?.port();
                listeners.push((from, to, listener));
            }
        }
        Ok(Self { listeners, ports })
    }

    /// Runs the relays until the runtime ends.
    pub(super) fn start(self, nodes: &DemoNodes) -> Cables {
        let cables = Cables(watch::Sender::default());
        for (from, to, listener) in self.listeners {
            let relay = Relay {
                from,
                to,
                peer_port: nodes.peer_port(to),
                cables: cables.clone(),
            };
            tokio::spawn(relay.accept(listener));
        }
        cables
    }
}

impl Cables {
    pub(super) fn set_unplugged(&self, index: usize, is_unplugged: bool) {
        self.0
            .send_modify(|unplugged| unplugged[index] = is_unplugged);
    }

    pub(super) fn unplugged(&self) -> [bool; NODE_COUNT] {
        *self.0.borrow()
    }

    async fn wait_until(&self, condition: impl Fn(&[bool; NODE_COUNT]) -> bool) {
        let _ = self.0.subscribe().wait_for(condition).await;
    }
}

impl Relay {
    async fn accept(self, listener: TcpListener) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let Ok((inbound, _)) = listener.accept().await else {
                wait::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let relay = self.clone();
            tokio::spawn(async move {
                // On error, the connection closes and the node reconnects.
                let _ = relay.forward(inbound).await;
                drop(permit);
            });
        }
    }

    async fn forward(&self, mut inbound: TcpStream) -> io::Result<()> {
        let is_partitioned =
            |unplugged: &[bool; NODE_COUNT]| unplugged[self.from] || unplugged[self.to];
        if is_partitioned(&self.cables.unplugged()) {
            // A reset leaves no socket in TIME_WAIT.
            return Ok(set_socket_linger(&inbound, Some(Duration::ZERO))?);
        }
        let mut outbound = TcpStream::connect(("127.0.0.1", self.peer_port)).await?;
        inbound.set_nodelay(true)?;
        outbound.set_nodelay(true)?;
        tokio::select! {
            biased;
            () = self.cables.wait_until(is_partitioned) => {}
            copied = tokio::io::copy_bidirectional(&mut inbound, &mut outbound) => return copied.map(drop),
        }
        let reconnected = self
            .cables
            .wait_until(|unplugged| !is_partitioned(unplugged));
        let _ = wait::timeout(STALL_TIMEOUT, reconnected).await;
        Ok(())
    }
}
