//! Faults to inject into a node behind a proxy.

use cluster_tests::cluster::TestCluster;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NodeFault {
    ConnectionRefused,
    /// The node accepts connections but never responds.
    Unresponsive,
    /// All packets to the node are dropped.
    Unreachable,
}

/// On drop, clears the fault and waits until the node is fresh.
pub(crate) struct FaultyNode<'a> {
    cluster: &'a TestCluster,
    node: u64,
    fault: NodeFault,
    black_hole: Option<BlackHole>,
}

impl NodeFault {
    pub(crate) const ALL: [Self; 3] = [
        Self::ConnectionRefused,
        Self::Unresponsive,
        Self::Unreachable,
    ];

    pub(crate) fn inject(self, cluster: &TestCluster, node: u64) -> FaultyNode<'_> {
        if self == Self::Unresponsive {
            cluster.pause(node);
        } else {
            cluster.kill(node);
        }
        let black_hole = (self == Self::Unreachable)
            .then(|| BlackHole::bind(cluster.api(node).parse().expect("an address")));
        FaultyNode {
            cluster,
            node,
            fault: self,
            black_hole,
        }
    }
}

impl Drop for FaultyNode<'_> {
    fn drop(&mut self) {
        self.black_hole = None;
        if self.fault == NodeFault::Unresponsive {
            self.cluster.resume(self.node);
        } else {
            self.cluster.start(self.node);
        }
        self.cluster.wait_all_fresh();
    }
}

/// Simulates dropped packets by filling a listener's backlog, which makes Linux ignore new
/// connections.
pub(crate) struct BlackHole {
    _listener: TcpListener,
    _queue: Vec<TcpStream>,
}

impl BlackHole {
    pub(crate) fn bind(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).expect("the node has released its address");
        rustix::net::listen(&listener, 0).expect("failed to shrink the backlog");
        let queue =
            std::iter::from_fn(|| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).ok())
                .collect();
        Self {
            _listener: listener,
            _queue: queue,
        }
    }
}
