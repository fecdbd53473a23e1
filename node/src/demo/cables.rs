//! Simulates the network between the nodes, with a cable for each node that the user can unplug.
//!
//! Nodes reach each other only through relays. While the cable at either end is unplugged, open
//! connections stall and new connections fail.

use super::nodes::{COUNT, DemoNodes};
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
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// `accept` can fail temporarily, for example if the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// One relay listener for each ordered pair of nodes.
pub(super) struct Relays {
    /// Tuples of `(from, to, listener)`.
    listeners: Vec<(usize, usize, TcpListener)>,
    /// Relay ports, indexed by `[from][to]`. A node's entry for itself is 0.
    pub(super) ports: [[u16; COUNT]; COUNT],
}

/// Tracks which nodes are unplugged.
#[derive(Clone)]
pub(super) struct Cables(watch::Sender<[bool; COUNT]>);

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
        let (mut listeners, mut ports) = (Vec::new(), [[0; COUNT]; COUNT]);
        for (from, ports) in ports.iter_mut().enumerate() {
            for to in (0..COUNT).filter(|to| *to != from) {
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
    pub(super) fn set_pulled(&self, at: usize, is_pulled: bool) {
        self.0.send_modify(|pulled| pulled[at] = is_pulled);
    }

    pub(super) fn pulled(&self) -> [bool; COUNT] {
        *self.0.borrow()
    }

    async fn until(&self, holds: impl Fn(&[bool; COUNT]) -> bool) {
        let _ = self.0.subscribe().wait_for(holds).await;
    }
}

impl Relay {
    async fn accept(self, listener: TcpListener) {
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(place) = places.clone().acquire_owned().await {
            let Ok((caller, _)) = listener.accept().await else {
                wait::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let relay = self.clone();
            tokio::spawn(async move {
                // On error, the connection closes and the node reconnects.
                let _ = relay.forward(caller).await;
                drop(place);
            });
        }
    }

    async fn forward(&self, mut caller: TcpStream) -> io::Result<()> {
        let is_cut = |pulled: &[bool; COUNT]| pulled[self.from] || pulled[self.to];
        if is_cut(&self.cables.pulled()) {
            // A reset leaves no socket in TIME_WAIT.
            return Ok(set_socket_linger(&caller, Some(Duration::ZERO))?);
        }
        let mut node = TcpStream::connect(("127.0.0.1", self.peer_port)).await?;
        caller.set_nodelay(true)?;
        node.set_nodelay(true)?;
        tokio::select! {
            biased;
            () = self.cables.until(is_cut) => {}
            copied = tokio::io::copy_bidirectional(&mut caller, &mut node) => return copied.map(drop),
        }
        let plugged = self.cables.until(|pulled| !is_cut(pulled));
        let _ = wait::timeout(SILENCE_MAX, plugged).await;
        Ok(())
    }
}
