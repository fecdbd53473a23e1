//! The threads and connections of the `redis` listener.

use super::client::Client;
use super::connection::RedisService;
use crate::connection::awake::earliest_arrival;
use crate::connection::connections::IdleRule;
use crate::connection::server::{RunningServer, ServerSocket};
use crate::connection::tls::{ListenerTls, PlainClients, TlsServer};
use crate::service::node::Service;
use actix_web::dev::{fn_factory, fn_service};
use curfew_base::clock::Clock;
use std::future::ready;
use std::io;
use std::net::TcpListener;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpStream;
use tracing::field::display;

const NAME: &str = "redis";
/// After how long the kernel asks the machine of an idle client whether it still runs, and how long
/// it waits for each answer. Pools keep idle connections for hours.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// The socket of the listener, and its settings.
pub struct RedisListener {
    /// The socket. It is already bound, so that a port in use is reported before the node writes to
    /// disk.
    pub socket: TcpListener,
    /// The certificate, if clients use TLS.
    pub tls: Option<ListenerTls>,
    /// The number of threads.
    pub workers: usize,
}

/// A listener that runs.
#[derive(Clone)]
pub(crate) struct RunningRedis {
    pub(crate) server: RunningServer,
    service: Arc<RedisService>,
}

impl RedisListener {
    /// Starts the listener on threads of its own. Until [`RunningRedis::open`], clients are asked to
    /// retry. Must be called on an actix system.
    pub(crate) fn start(self, connections_max: usize, clock: Clock) -> io::Result<RunningRedis> {
        let service = Arc::new(RedisService {
            node: OnceLock::new(),
            clock,
        });
        keep_alive(&self.socket)?;
        let tls = self
            .tls
            .map(|tls| TlsServer::start(NAME, tls, PlainClients::Redis))
            .transpose()?;
        let socket = ServerSocket {
            name: NAME,
            socket: self.socket,
            workers: self.workers,
            connections_max,
            idle_rule: IdleRule::CloseSilent,
        };
        let (shared, last_id) = (service.clone(), Arc::new(AtomicI64::new(0)));
        let server = socket.serve(|connections, stopping| {
            move || {
                let (service, connections) = (shared.clone(), connections.clone());
                let (tls, stopping) = (tls.clone(), stopping.clone());
                let last_id = last_id.clone();
                fn_factory(move || {
                    let (service, connections) = (service.clone(), connections.clone());
                    let (tls, stopping) = (tls.clone(), stopping.clone());
                    let last_id = last_id.clone();
                    ready(Ok::<_, ()>(fn_service(move |stream: TcpStream| {
                        let (service, connections) = (service.clone(), connections.clone());
                        let (tls, stopping) = (tls.clone(), stopping.clone());
                        let id = last_id.fetch_add(1, Ordering::Relaxed) + 1;
                        async move {
                            connections
                                .serve(serve(&service, stream, tls, id, || stopping.stopped()))
                                .await;
                            Ok::<_, ()>(())
                        }
                    })))
                })
            }
        })?;
        Ok(RunningRedis { server, service })
    }
}

impl RunningRedis {
    /// Serves the complete node from the next command on, also on connections that are open already.
    pub(crate) fn open(&self, node: &Arc<Service>) {
        let opened = self.service.node.set(node.clone());
        debug_assert!(opened.is_ok(), "a node starts once");
    }
}

async fn serve<Stopped: Future<Output = ()>>(
    service: &RedisService,
    stream: TcpStream,
    tls: Option<Arc<TlsServer>>,
    id: i64,
    stopped: impl Fn() -> Stopped,
) {
    // Nagle's algorithm would hold back an answer until the client's kernel has acknowledged the
    // previous one.
    let _ = stream.set_nodelay(true);
    let address = stream.peer_addr().ok().map(|address| address.ip());
    tracing::debug!(
        id,
        client = address.map(display),
        "a Redis client has connected"
    );
    let client = Client::new(
        id,
        address.map(|address| address.to_canonical()),
        earliest_arrival(&service.clock),
    );
    let served = match tls {
        None => service.serve(stream, client, stopped()).await,
        Some(tls) => match tls.accept_until(stream, stopped()).await {
            Some(stream) => service.serve(stream, client, stopped()).await,
            None => return,
        },
    };
    let error = served.err().map(display);
    tracing::debug!(id, error, "the connection of a Redis client has ended");
}

/// Has the kernel close connections to machines that have lost power. Accepted connections inherit
/// the settings.
fn keep_alive(socket: &TcpListener) -> io::Result<()> {
    rustix::net::sockopt::set_socket_keepalive(socket, true)?;
    rustix::net::sockopt::set_tcp_keepidle(socket, KEEPALIVE)?;
    rustix::net::sockopt::set_tcp_keepintvl(socket, KEEPALIVE)?;
    Ok(())
}
