//! Faults to inject into a node behind a proxy.

use cluster_tests::cluster::TestCluster;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

const CONNECT_MAX: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NodeFault {
    Refuses,
    /// The node accepts connections but never responds.
    Hangs,
    /// All packets to the node are dropped.
    Gone,
}

/// On drop, clears the fault and waits until the node is fresh.
pub(crate) struct FaultyNode<'a> {
    cluster: &'a TestCluster,
    node: u64,
    fault: NodeFault,
    silence: Option<Silence>,
}

impl NodeFault {
    pub(crate) const ALL: [Self; 3] = [Self::Refuses, Self::Hangs, Self::Gone];

    pub(crate) fn begin(self, cluster: &TestCluster, node: u64) -> FaultyNode<'_> {
        if self == Self::Hangs {
            cluster.pause(node);
        } else {
            cluster.kill(node);
        }
        let silence = (self == Self::Gone)
            .then(|| Silence::at(cluster.api(node).parse().expect("an address")));
        FaultyNode {
            cluster,
            node,
            fault: self,
            silence,
        }
    }
}

impl Drop for FaultyNode<'_> {
    fn drop(&mut self) {
        self.silence = None;
        if self.fault == NodeFault::Hangs {
            self.cluster.resume(self.node);
        } else {
            self.cluster.start(self.node);
        }
        self.cluster.all_fresh();
    }
}

/// Simulates dropped packets by filling a listener's backlog, which makes Linux ignore new
/// connections.
pub(crate) struct Silence {
    _listener: TcpListener,
    _queue: Vec<TcpStream>,
}

impl Silence {
    pub(crate) fn at(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).expect("the node has ended");
        rustix::net::listen(&listener, 0).expect("the queue can be shorter");
        let queue =
            std::iter::from_fn(|| TcpStream::connect_timeout(&address, CONNECT_MAX).ok()).collect();
        Self {
            _listener: listener,
            _queue: queue,
        }
    }
}
