//! A server on one socket. It limits its connections and closes idle ones.

use super::awake::watch_this_thread;
use super::connections::{Connections, IdleRule, ROUND};
use actix_server::{Server, ServerHandle};
use actix_service::ServiceFactory;
use curfew_platform::clock::wait;
use curfew_telemetry as telemetry;
use futures::future::LocalBoxFuture;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Weak};
use tokio::net::TcpStream;

/// The most connections per thread, even if the process may open more files.
const CONNECTIONS_PER_WORKER_MAX: usize = 25_000;
/// How long sent data may stay unacknowledged by the client's kernel, or unread while the client's
/// window is closed, milliseconds. A machine that loses power does not close its connections, and
/// by default the kernel gives up only after 15 minutes. Until then every confirmation of a
/// revocation would wait for a verifier on that machine.
#[cfg(target_os = "linux")]
const UNSENT_MAX_MS: u32 = 60_000;
/// How many connections may wait in the kernel to be accepted; `net.core.somaxconn` may allow fewer.
/// When a node fails, its verifiers connect to the others at once. A connection that finds the queue
/// full is delayed by a second, which is most of what is left of a lease.
const BACKLOG: i32 = 16_384;
/// How long a stopping server waits for running requests, seconds.
const GRACE_SECONDS: u64 = 5;

/// A running server. All clones control the same server.
#[derive(Clone)]
pub struct RunningServer(ServerHandle);

/// The socket of a server, and the limits on its connections.
pub struct ServerSocket {
    pub name: &'static str,
    pub socket: TcpListener,
    /// The number of threads.
    pub workers: usize,
    /// The approximate connection limit. Additional connections wait in the kernel's backlog.
    pub connections_max: usize,
    pub idle_rule: IdleRule,
}

/// Tells the connections that their server stops.
#[derive(Clone)]
pub struct StopSignal(Arc<dyn Fn() -> LocalBoxFuture<'static, ()> + Send + Sync>);

impl StopSignal {
    /// Waits until the server stops.
    pub fn stopped(&self) -> LocalBoxFuture<'static, ()> {
        (self.0)()
    }
}

impl RunningServer {
    /// Takes no new connection, closes idle ones, and gives running requests a few seconds to
    /// finish.
    pub async fn stop(&self) {
        telemetry::silence_accepting();
        self.0.stop(true).await;
    }

    /// Closes the socket and every connection.
    pub async fn abort(&self) {
        self.0.stop(false).await;
    }
}

impl ServerSocket {
    /// Starts the worker threads. Each thread serves its connections with a separate service, which
    /// `serving` creates. Must be called within an actix system.
    pub fn serve<NewService, Factory>(
        self,
        serving: impl FnOnce(Arc<Connections>, StopSignal) -> NewService,
    ) -> io::Result<RunningServer>
    where
        NewService: Fn() -> Factory + Clone + Send + 'static,
        Factory: ServiceFactory<TcpStream, Config = ()> + 'static,
    {
        give_up_in_time(&self.socket)?;
        rustix::net::listen(&self.socket, BACKLOG)?;
        let workers = self.workers.max(1);
        let per_worker = (self.connections_max / workers).clamp(1, CONNECTIONS_PER_WORKER_MAX);
        let connections = Connections::new(self.name, per_worker * workers, self.idle_rule);
        let connections = Arc::new(connections);
        let server = Server::build()
            .workers(workers)
            .max_concurrent_connections(per_worker)
            .shutdown_timeout(GRACE_SECONDS)
            .disable_signals();
        let signal = server.graceful_shutdown_signal();
        let stopping = StopSignal(Arc::new(move || {
            let signal = signal.clone();
            Box::pin(async move { signal.notified().await })
        }));
        let new_service = serving(connections.clone(), stopping);
        let new_service = move || {
            watch_this_thread();
            new_service()
        };
        let server = server.listen(self.name, self.socket, new_service)?.run();
        let handle = server.handle();
        actix_rt::spawn(server);
        actix_rt::spawn(look_after(Arc::downgrade(&connections)));
        Ok(RunningServer(handle))
    }
}

async fn look_after(connections: Weak<Connections>) {
    let mut rounds = wait::ticks(ROUND);
    loop {
        rounds.next().await;
        let Some(connections) = connections.upgrade() else {
            return;
        };
        connections.look_through();
    }
}

/// Sets [`UNSENT_MAX_MS`] on the listening socket. Accepted connections inherit it.
#[cfg(target_os = "linux")]
fn give_up_in_time(socket: &TcpListener) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_user_timeout(
        socket,
        UNSENT_MAX_MS,
    )?)
}

/// Only Linux has that option.
#[cfg(not(target_os = "linux"))]
fn give_up_in_time(_: &TcpListener) -> io::Result<()> {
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
        give_up_in_time(&socket).unwrap();
        let _client = TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        let (accepted, _) = socket.accept().unwrap();
        assert_eq!(
            rustix::net::sockopt::tcp_user_timeout(&accepted).unwrap(),
            UNSENT_MAX_MS
        );
    }
}
