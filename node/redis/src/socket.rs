//! Accepts connections that speak the Redis protocol, with or without TLS.

use actix_service::{fn_factory, fn_service};
use curfew_connection::arrival_time::earliest_arrival;
use curfew_connection::connections::IdlePolicy;
use curfew_connection::server::{RunningServer, ServerSocket, StopSignal};
use curfew_connection::tls::TlsServer;
use curfew_platform::clock::{BootTime, Clock};
use std::future::ready;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tracing::field::display;

/// The TCP keepalive idle time and probe interval. Pools keep idle connections open for hours.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// A service that speaks the Redis protocol.
pub(crate) trait RespService: Send + Sync + 'static {
    /// The name of the listener.
    const NAME: &'static str;

    /// Serves a connection until the client disconnects or the node stops.
    async fn serve(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        peer: PeerInfo,
        stopped: impl Future<Output = ()>,
    ) -> io::Result<()>;
}

#[derive(Clone, Copy)]
pub(crate) struct PeerInfo {
    pub(crate) id: i64,
    pub(crate) address: Option<SocketAddr>,
    /// The earliest time at which the client may have connected.
    pub(crate) connected_at: BootTime,
}

pub(crate) struct RespServer<S> {
    service: Arc<S>,
    tls: Option<Arc<TlsServer>>,
    clock: Clock,
    last_id: AtomicI64,
}

impl<S: RespService> RespServer<S> {
    pub(crate) fn new(service: Arc<S>, tls: Option<Arc<TlsServer>>, clock: Clock) -> Self {
        Self {
            service,
            tls,
            clock,
            last_id: AtomicI64::new(0),
        }
    }

    /// Starts the threads. Must be called on an actix system.
    pub(crate) fn start(
        self,
        socket: TcpListener,
        workers: usize,
        connections_max: usize,
    ) -> io::Result<RunningServer> {
        enable_keepalive(&socket)?;
        let server = Arc::new(self);
        let socket = ServerSocket {
            name: S::NAME,
            socket,
            workers,
            connections_max,
            idle_policy: IdlePolicy::CloseUnused,
        };
        socket.serve(|connections, stopping| {
            let serve = move |stream: TcpStream| {
                let server = server.clone();
                let connections = connections.clone();
                let stopping = stopping.clone();
                async move {
                    // Box this large future, once the connection is admitted. Otherwise, every async
                    // function that it passes through would reserve space for a copy.
                    let connection = async { Box::pin(server.serve(stream, &stopping)).await };
                    connections.serve(connection).await;
                    Ok::<_, ()>(())
                }
            };
            move || {
                let serve = serve.clone();
                fn_factory(move || ready(Ok::<_, ()>(fn_service(serve.clone()))))
            }
        })
    }

    async fn serve(&self, stream: TcpStream, stopping: &StopSignal) {
        // Nagle's algorithm would delay a reply until the client's kernel acknowledged the previous
        // one.
        let _ = stream.set_nodelay(true);
        let peer = PeerInfo {
            id: self.last_id.fetch_add(1, Ordering::Relaxed) + 1,
            address: stream.peer_addr().ok(),
            connected_at: earliest_arrival(&self.clock),
        };
        let listener = S::NAME;
        let id = peer.id;
        let client = peer.address.map(|address| display(address.ip()));
        tracing::debug!(listener, id, client, "a Redis client connected");
        let result = match self.tls.clone() {
            None => self.service.serve(stream, peer, stopping.stopped()).await,
            Some(tls) => match tls.accept_until(stream, stopping.stopped()).await {
                Some(stream) => self.service.serve(stream, peer, stopping.stopped()).await,
                None => return,
            },
        };
        let error = result.err().map(display);
        tracing::debug!(listener, id, error, "a Redis client disconnected");
    }
}

/// Enables TCP keepalive to detect dead peers. Accepted connections inherit the settings.
fn enable_keepalive(socket: &TcpListener) -> io::Result<()> {
    rustix::net::sockopt::set_socket_keepalive(socket, true)?;
    rustix::net::sockopt::set_tcp_keepidle(socket, KEEPALIVE)?;
    rustix::net::sockopt::set_tcp_keepintvl(socket, KEEPALIVE)?;
    Ok(())
}
