//! A TCP server that limits the number of connections and closes idle ones.

use super::arrival_time::start_stall_monitor;
use super::connections::{Connections, IdlePolicy, SWEEP_INTERVAL};
use actix_server::{Server, ServerHandle};
use actix_service::ServiceFactory;
use curfew_platform::clock::wait;
use curfew_telemetry as telemetry;
use futures::future::LocalBoxFuture;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Weak};
use tokio::net::TcpStream;

/// Maximum connections per worker thread, regardless of the open file limit.
const CONNECTIONS_PER_WORKER_MAX: usize = 25_000;
/// How long sent data may remain unacknowledged, or blocked by a full receive window. A machine
/// that loses power does not close its connections, and the kernel's default timeout is 15 minutes.
/// Until then, every revocation confirmation would wait for a verifier on that machine.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT_MS: u32 = 60_000;
/// The accept queue length, which `net.core.somaxconn` may cap. When a node fails, all of its
/// verifiers reconnect to other nodes at once. A full queue delays a connection by a second, which
/// would use up most of the verifier's remaining lease.
const BACKLOG: i32 = 16_384;
/// How long a graceful shutdown waits for in-flight requests.
const SHUTDOWN_TIMEOUT_SECONDS: u64 = 5;

/// A running server. All clones control the same server.
#[derive(Clone)]
pub struct RunningServer(ServerHandle);

/// A listening socket and its connection limits.
pub struct ServerSocket {
    pub name: &'static str,
    pub socket: TcpListener,
    pub workers: usize,
    /// The approximate connection limit. Additional connections wait in the kernel's backlog.
    pub connections_max: usize,
    pub idle_policy: IdlePolicy,
}

/// Notifies connections that the server is shutting down.
#[derive(Clone)]
pub struct StopSignal(Arc<dyn Fn() -> LocalBoxFuture<'static, ()> + Send + Sync>);

impl StopSignal {
    /// Waits until the server starts shutting down.
    pub fn stopped(&self) -> LocalBoxFuture<'static, ()> {
        (self.0)()
    }
}

impl RunningServer {
    /// Stops accepting connections, closes idle ones, and gives in-flight requests a few seconds to
    /// finish.
    pub async fn stop(&self) {
        telemetry::silence_accept_loop();
        self.0.stop(true).await;
    }

    /// Closes the socket and every connection.
    pub async fn abort(&self) {
        self.0.stop(false).await;
    }
}

impl ServerSocket {
    /// Starts the worker threads. `build_factory` returns the function that creates each worker's
    /// service. Must be called within an actix system.
    pub fn serve<NewService, Factory>(
        self,
        build_factory: impl FnOnce(Arc<Connections>, StopSignal) -> NewService,
    ) -> io::Result<RunningServer>
    where
        NewService: Fn() -> Factory + Clone + Send + 'static,
        Factory: ServiceFactory<TcpStream, Config = ()> + 'static,
    {
        set_user_timeout(&self.socket)?;
        rustix::net::listen(&self.socket, BACKLOG)?;
        let workers = self.workers.max(1);
        let per_worker = (self.connections_max / workers).clamp(1, CONNECTIONS_PER_WORKER_MAX);
        let connections = Connections::new(self.name, per_worker * workers, self.idle_policy);
        let connections = Arc::new(connections);
        let server = Server::build()
            .workers(workers)
            .max_concurrent_connections(per_worker)
            .shutdown_timeout(SHUTDOWN_TIMEOUT_SECONDS)
            .disable_signals();
        let signal = server.graceful_shutdown_signal();
        let stop_signal = StopSignal(Arc::new(move || {
            let signal = signal.clone();
            Box::pin(async move { signal.notified().await })
        }));
        let new_service = build_factory(connections.clone(), stop_signal);
        let new_service = move || {
            start_stall_monitor();
            new_service()
        };
        let server = server.listen(self.name, self.socket, new_service)?.run();
        let handle = server.handle();
        actix_rt::spawn(server);
        actix_rt::spawn(sweep_idle_connections(Arc::downgrade(&connections)));
        Ok(RunningServer(handle))
    }
}

async fn sweep_idle_connections(connections: Weak<Connections>) {
    let mut ticks = wait::ticker(SWEEP_INTERVAL);
    loop {
        ticks.next().await;
        let Some(connections) = connections.upgrade() else {
            return;
        };
        connections.sweep();
    }
}

/// Sets [`TCP_USER_TIMEOUT_MS`] on the listening socket. Accepted connections inherit it.
#[cfg(target_os = "linux")]
fn set_user_timeout(socket: &TcpListener) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_user_timeout(
        socket,
        TCP_USER_TIMEOUT_MS,
    )?)
}

/// Does nothing, because `TCP_USER_TIMEOUT` is Linux-specific.
#[cfg(not(target_os = "linux"))]
fn set_user_timeout(_: &TcpListener) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::net::TcpStream;

    #[test]
    fn accepted_connections_inherit_the_tcp_timeout() {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        set_user_timeout(&socket).unwrap();
        let _client = TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        let (accepted, _) = socket.accept().unwrap();
        assert_eq!(
            rustix::net::sockopt::tcp_user_timeout(&accepted).unwrap(),
            TCP_USER_TIMEOUT_MS
        );
    }
}
