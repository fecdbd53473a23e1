//! The network between the nodes, with a cable for each node that the visitor can pull.
//!
//! The other nodes reach a node only through its relay. While the cable at either end is pulled, an
//! open connection falls silent, and a new one fails.

use super::callers::Callers;
use super::nodes::{COUNT, DemoNodes};
use curfew_base::clock::wait;
use futures::FutureExt as _;
use rustix::net::sockopt::set_socket_linger;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

/// How many connections a relay holds at once.
const CONNECTIONS_MAX: usize = 64;
/// How long a relay keeps a connection open that it has silenced.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The pause after a failed `accept`, for example when the process has too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The listeners of the relays. The settings of the nodes need their ports.
pub(super) struct Relays {
    listeners: Vec<TcpListener>,
    pub(super) ports: [u16; COUNT],
}

/// Whether the cable of each node is pulled.
#[derive(Clone)]
pub(super) struct Cables(watch::Sender<[bool; COUNT]>);

/// The relay in front of one node.
#[derive(Clone)]
struct Relay {
    to: usize,
    peer_port: u16,
    callers: Callers,
    cables: Cables,
}

impl Relays {
    pub(super) async fn bind() -> io::Result<Self> {
        let (mut listeners, mut ports) = (Vec::new(), [0; COUNT]);
        for port in &mut ports {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            *port = listener.local_addr()?.port();
            listeners.push(listener);
        }
        Ok(Self { listeners, ports })
    }

    /// Runs the relays until the runtime ends.
    pub(super) fn start(self, nodes: &Arc<DemoNodes>) -> Cables {
        let cables = Cables(watch::Sender::default());
        let callers = Callers::start(nodes.clone());
        for (to, listener) in self.listeners.into_iter().enumerate() {
            let relay = Relay {
                to,
                peer_port: nodes.peer_port(to),
                callers: callers.clone(),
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
                // The caller sees a closed connection, and connects again.
                let _ = relay.forward(caller).await;
                drop(place);
            });
        }
    }

    async fn forward(&self, mut caller: TcpStream) -> io::Result<()> {
        let ports = (caller.peer_addr()?.port(), caller.local_addr()?.port());
        let from = self.callers.find(ports).shared();
        // The search for the caller takes time, so a new connection waits for it only if it matters.
        let pulled = self.cables.pulled();
        if pulled[self.to] || (pulled.contains(&true) && self.is_cut(from.clone().await, &pulled)) {
            // A reset leaves no socket in TIME_WAIT.
            return Ok(set_socket_linger(&caller, Some(Duration::ZERO))?);
        }
        let mut node = TcpStream::connect(("127.0.0.1", self.peer_port)).await?;
        caller.set_nodelay(true)?;
        node.set_nodelay(true)?;
        let cut = async {
            let from = from.await;
            self.cables.until(|pulled| self.is_cut(from, pulled)).await;
            from
        };
        let from = tokio::select! {
            biased;
            from = cut => from,
            copied = tokio::io::copy_bidirectional(&mut caller, &mut node) => return copied.map(drop),
        };
        let plugged = self.cables.until(|pulled| !self.is_cut(from, pulled));
        let _ = wait::timeout(SILENCE_MAX, plugged).await;
        Ok(())
    }

    /// An unknown caller may be any node.
    fn is_cut(&self, from: Option<usize>, pulled: &[bool; COUNT]) -> bool {
        pulled[self.to] || from.map_or(pulled.contains(&true), |from| pulled[from])
    }
}
