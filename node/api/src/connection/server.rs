//! A server on one socket. It limits its connections and closes idle ones.

use super::awake::watch_this_thread;
use super::connections::{Connections, IdleRule, InRequest, ROUND};
use super::tls::{ListenerTls, PlainClients, TlsServer};
use actix_http::{HttpService, KeepAlive, Protocol, Request};
use actix_service::map_config;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{
    AppConfig, Payload, Server, ServerHandle, Service as _, ServiceFactory, ServiceRequest,
    ServiceResponse, fn_factory, fn_service,
};
use actix_web::web::ServiceConfig;
use actix_web::{App, HttpRequest, HttpResponse};
use bytes::Bytes;
use curfew_base::clock::wait;
use curfew_base::telemetry;
use futures::future::LocalBoxFuture;
use std::future::ready;
use std::io;
use std::net::TcpListener;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// The most connections per thread, even if the process may open more files.
const CONNECTIONS_PER_WORKER_MAX: usize = 25_000;
/// How long the head of the first request may take to arrive.
const HEAD_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a client may take to close its side of a finished connection.
const DISCONNECT_WAIT_MAX: Duration = Duration::from_secs(1);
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
pub(crate) struct ServerSocket {
    pub(crate) name: &'static str,
    pub(crate) socket: TcpListener,
    /// The number of threads.
    pub(crate) workers: usize,
    /// About how many connections there may be. Further ones wait in the kernel's queue.
    pub(crate) connections_max: usize,
    pub(crate) idle_rule: IdleRule,
}

/// Tells the connections that their server stops.
#[derive(Clone)]
pub(crate) struct StopSignal(Arc<dyn Fn() -> LocalBoxFuture<'static, ()> + Send + Sync>);

impl StopSignal {
    /// Waits until the server stops.
    pub(crate) fn stopped(&self) -> LocalBoxFuture<'static, ()> {
        (self.0)()
    }
}

impl RunningServer {
    /// Answers HTTP requests on `workers` threads, with at most about `connections_max` connections.
    /// Each thread calls `routes` once, which registers services that [`answering`] has made. With
    /// `tls` the server speaks HTTPS. Must be called on an actix system.
    ///
    /// # Errors
    /// When the socket cannot be listened on.
    pub fn start_http(
        name: &'static str,
        socket: TcpListener,
        workers: usize,
        connections_max: usize,
        tls: Option<ListenerTls>,
        routes: impl Fn(&mut ServiceConfig) + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let socket = ServerSocket {
            name,
            socket,
            workers,
            connections_max,
            idle_rule: IdleRule::CloseAll,
        };
        let Some(tls) = tls else {
            return socket.serve(|connections, stopping| {
                move || {
                    let accept = |stream| ready(Some(stream));
                    serve_http(
                        routes.clone(),
                        connections.clone(),
                        stopping.clone(),
                        accept,
                    )
                }
            });
        };
        let tls = TlsServer::start(name, tls, PlainClients::Http)?;
        socket.serve(|connections, stopping| {
            move || {
                let (tls, stop) = (tls.clone(), stopping.clone());
                let accept = move |stream| tls.clone().accept_until(stream, stop.stopped());
                serve_http(
                    routes.clone(),
                    connections.clone(),
                    stopping.clone(),
                    accept,
                )
            }
        })
    }

    /// Takes no new connection, closes idle ones, and gives running requests a few seconds to
    /// finish.
    pub async fn stop(&self) {
        telemetry::silence_accepting();
        self.0.stop(true).await;
    }

    /// Closes the socket and every connection.
    pub(crate) async fn abort(&self) {
        self.0.stop(false).await;
    }
}

impl ServerSocket {
    /// Starts the threads. Each of them serves its connections with a service of its own, which
    /// `serving` creates. Must be called on an actix system.
    pub(crate) fn serve<NewService, Factory>(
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
        actix_web::rt::spawn(server);
        actix_web::rt::spawn(look_after(Arc::downgrade(&connections)));
        Ok(RunningServer(handle))
    }
}

/// Answers the requests of every connection. `accept` returns the stream that carries the requests,
/// or `None` if there is nothing to serve.
fn serve_http<IO, Accept, Accepted>(
    routes: impl Fn(&mut ServiceConfig) + 'static,
    connections: Arc<Connections>,
    stopping: StopSignal,
    accept: Accept,
) -> impl ServiceFactory<TcpStream, Config = (), Response = (), Error = (), InitError = ()>
where
    IO: AsyncRead + AsyncWrite + Unpin + 'static,
    Accept: Fn(TcpStream) -> Accepted + Clone + 'static,
    Accepted: Future<Output = Option<IO>> + 'static,
{
    let app = App::new().configure(routes);
    let app = map_config::<_, _, Request, _, _>(app, |()| AppConfig::default());
    let http = HttpService::build()
        // `connections.rs` closes idle connections, because the library's own limit ends with the
        // first byte of a request's head.
        .keep_alive(KeepAlive::Os)
        .client_request_timeout(HEAD_WAIT_MAX)
        .client_disconnect_timeout(DISCONNECT_WAIT_MAX)
        // At a stop, idle connections are closed at once, and the others with the end of their
        // response.
        .graceful_shutdown_signal(move || stopping.stopped())
        .finish(app);
    fn_factory(move || {
        let (http, connections, accept) =
            (http.new_service(()), connections.clone(), accept.clone());
        async move {
            let http = Rc::new(http.await?);
            Ok::<_, ()>(fn_service(move |stream: TcpStream| {
                // Nagle's algorithm would hold back a revocation until the client's kernel has
                // acknowledged the previous heartbeat.
                let _ = stream.set_nodelay(true);
                let (client, accepted) = (stream.peer_addr().ok(), accept(stream));
                let (http, connections) = (http.clone(), connections.clone());
                async move {
                    // Without the box, each async function that passes this large future on would
                    // reserve room for a copy of it, in every connection.
                    let connection = Box::pin(async {
                        if let Some(stream) = accepted.await {
                            let _ = http.call((stream, Protocol::Http1, client)).await;
                        }
                    });
                    connections.serve(connection).await;
                    Ok::<_, ()>(())
                }
            }))
        }
    })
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

/// The service of a route. Until the response is there, the connection does not count as idle; if
/// the response is a stream, until the stream ends.
pub fn answering<Answer: Future<Output = HttpResponse> + 'static>(
    answer: impl Fn(HttpRequest, Payload) -> Answer + 'static,
) -> impl ServiceFactory<
    ServiceRequest,
    Config = (),
    Response = ServiceResponse,
    Error = actix_web::Error,
    InitError = (),
> {
    let answer = Rc::new(answer);
    fn_service(move |request: ServiceRequest| {
        let answer = answer.clone();
        // The large future of `answer` is made inside this one, so that it is not copied.
        async move {
            let in_request = InRequest::begin();
            let (request, payload) = request.into_parts();
            let response = answer(request.clone(), payload).await;
            Ok(ServiceResponse::new(
                request,
                until_sent(response, in_request),
            ))
        }
    })
}

fn until_sent(response: HttpResponse, request: Option<InRequest>) -> HttpResponse {
    match request {
        Some(request) if response.body().size() == BodySize::Stream => {
            response.map_body(|_, stream| {
                BoxBody::new(Streaming {
                    stream,
                    _request: request,
                })
            })
        }
        _ => response,
    }
}

struct Streaming {
    stream: BoxBody,
    _request: InRequest,
}

impl MessageBody for Streaming {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.stream.size()
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        Pin::new(&mut self.stream).poll_next(cx)
    }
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
