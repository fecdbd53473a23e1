//! The operating system facilities that this crate uses, other than clocks, randomness, and the
//! store.
//!
//! The simulator builds the crate with `--cfg curfew_simulation` and substitutes its own
//! implementation of this module. For that reason, no other module may open a socket or use a
//! thread.

use curfew_platform::open_files::{self, ConnectionLimits, WorkerCounts};
use rustix::net::sockopt;
use std::io;
use std::os::fd::AsFd as _;
use std::time::Duration;

pub(crate) use std::net::TcpListener as BoundListener;
pub(crate) use tokio::net::{TcpListener, TcpStream, lookup_host};
pub(crate) use tokio::task::spawn_blocking;

/// How long a connection may be idle before TCP sends keepalive probes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The connection is dropped after this many failed probes.
const KEEPALIVE_PROBES_MAX: u32 = 3;

/// Returns the maximum number of open peer connections.
pub(crate) fn peer_connections_max() -> usize {
    ConnectionLimits::from_file_limit(open_files::limit(), WorkerCounts::default()).peer
}

/// Sets the TCP options of a new connection.
pub(crate) fn prepare(stream: TcpStream) -> TcpStream {
    let _ = stream.set_nodelay(true);
    let _ = enable_keepalive(&stream);
    stream
}

/// Enables TCP keepalive. A peer that loses power or is partitioned for a long time does not close
/// its connections. Without probes, they would stay open forever and use up the connection limit.
fn enable_keepalive(stream: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES_MAX)
}

/// Registers the socket with the current runtime. Otherwise, every message would first wake the
/// runtime that accepted the connection.
pub(crate) fn move_here(socket: &mut TcpStream) -> io::Result<()> {
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn enable_keepalive_sets_socket_options() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind failed");
        let stream = TcpStream::connect(listener.local_addr().expect("no local address"))
            .await
            .expect("connect failed");
        enable_keepalive(&stream).expect("setsockopt failed");
        assert!(
            sockopt::socket_keepalive(&stream).expect("getsockopt failed")
                && sockopt::tcp_keepidle(&stream).expect("getsockopt failed") == KEEPALIVE_IDLE
        );
    }
}
