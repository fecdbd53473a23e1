//! The HTTP server that runs on each listening socket.

use actix_http::{HttpService, KeepAlive, Protocol, Request};
use actix_service::{Service as _, ServiceFactory, fn_factory, fn_service, map_config};
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{AppConfig, Payload, ServiceRequest, ServiceResponse};
use actix_web::http::ConnectionType;
use actix_web::web::ServiceConfig;
use actix_web::{App, HttpRequest, HttpResponse};
use bytes::Bytes;
use curfew_connection::connections::{Connections, IdlePolicy, RequestGuard, held_bytes};
use curfew_connection::metered::Metered;
use curfew_connection::server::{RunningServer, ServerSocket, StopSignal};
use curfew_connection::tls::{HandshakeFailures, ListenerTls, TlsServer};
use curfew_platform::budget;
use curfew_service::error::document::bad_request_response;
use std::future::ready;
use std::io;
use std::net::TcpListener;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Timeout for receiving the headers of the first request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may take to close its side of a finished connection.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts an HTTP or HTTPS server on `workers` threads, limited to about `connections_max`
/// connections. Each thread calls `routes` once to register services built with
/// [`handler_service`]. Must be called on an actix system.
pub fn start_http(
    name: &'static str,
    socket: TcpListener,
    workers: usize,
    connections_max: usize,
    tls: Option<(ListenerTls, HandshakeFailures)>,
    routes: impl Fn(&mut ServiceConfig) + Clone + Send + 'static,
) -> io::Result<RunningServer> {
    let socket = ServerSocket {
        name,
        socket,
        workers,
        connections_max,
        idle_policy: IdlePolicy::CloseAll,
    };
    let Some((tls, failures)) = tls else {
        return socket.serve(|connections, stop_signal| {
            move || {
                let accept = |stream| ready(Some(stream));
                serve_http(
                    routes.clone(),
                    connections.clone(),
                    stop_signal.clone(),
                    accept,
                )
            }
        });
    };
    let tls = TlsServer::start(name, tls, plaintext_response, failures)?;
    socket.serve(|connections, stop_signal| {
        move || {
            let tls = tls.clone();
            let stop = stop_signal.clone();
            let accept = move |stream| tls.clone().accept_until(stream, stop.stopped());
            serve_http(
                routes.clone(),
                connections.clone(),
                stop_signal.clone(),
                accept,
            )
        }
    })
}

/// Builds the service that handles each connection. `accept` returns the stream to read requests
/// from, or `None` to drop the connection.
fn serve_http<IO, Accept, AcceptFut>(
    routes: impl Fn(&mut ServiceConfig) + 'static,
    connections: Arc<Connections>,
    stop_signal: StopSignal,
    accept: Accept,
) -> impl ServiceFactory<TcpStream, Config = (), Response = (), Error = (), InitError = ()>
where
    IO: AsyncRead + AsyncWrite + Unpin + 'static,
    Accept: Fn(TcpStream) -> AcceptFut + Clone + 'static,
    AcceptFut: Future<Output = Option<IO>> + 'static,
{
    let app = App::new().configure(routes);
    let app = map_config::<_, _, Request, _, _>(app, |()| AppConfig::default());
    let http = HttpService::build()
        // `connections.rs` closes idle connections, because actix's timeout stops at the first byte
        // of a request.
        .keep_alive(KeepAlive::Os)
        .client_request_timeout(HEADER_TIMEOUT)
        .client_disconnect_timeout(DISCONNECT_TIMEOUT)
        // On shutdown, idle connections close immediately and active ones close after their
        // response.
        .graceful_shutdown_signal(move || stop_signal.stopped())
        .finish(app);
    fn_factory(move || {
        let http = http.new_service(());
        let connections = connections.clone();
        let accept = accept.clone();
        async move {
            let http = Rc::new(http.await?);
            Ok::<_, ()>(fn_service(move |stream: TcpStream| {
                // Nagle's algorithm would hold back a revocation until the client's kernel has
                // acknowledged the previous heartbeat.
                let _ = stream.set_nodelay(true);
                let client = stream.peer_addr().ok();
                let handshake = accept(stream);
                let http = http.clone();
                let connections = connections.clone();
                async move {
                    // Box this large future. Otherwise, every async function that it passes through
                    // would reserve space for a copy, per connection.
                    let connection = Box::pin(async {
                        if let Some(stream) = handshake.await {
                            let _ = http
                                .call((Metered::new(stream), Protocol::Http1, client))
                                .await;
                        }
                    });
                    connections.serve(connection).await;
                    Ok::<_, ()>(())
                }
            }))
        }
    })
}

/// Wraps a handler in a service. The connection counts as active until the handler returns or, for
/// a streaming response, until the stream ends.
pub fn handler_service<Fut: Future<Output = HttpResponse> + 'static>(
    handler: impl Fn(HttpRequest, Payload) -> Fut + 'static,
) -> impl ServiceFactory<
    ServiceRequest,
    Config = (),
    Response = ServiceResponse,
    Error = actix_web::Error,
    InitError = (),
> {
    let handler = Rc::new(handler);
    fn_service(move |request: ServiceRequest| {
        let handler = handler.clone();
        // Create the handler's large future inside this one to avoid copying it.
        async move {
            let guard = RequestGuard::begin();
            let (request, payload) = request.into_parts();
            let mut response = handler(request.clone(), payload).await;
            // Only closing a connection frees its buffers.
            if budget::is_low() && held_bytes() > 0 {
                let head = response.head_mut();
                head.set_connection_type(ConnectionType::Close);
            }
            Ok(ServiceResponse::new(request, attach_guard(response, guard)))
        }
    })
}

fn attach_guard(response: HttpResponse, guard: Option<RequestGuard>) -> HttpResponse {
    match guard {
        Some(guard) if response.body().size() == BodySize::Stream => {
            response.map_body(|_, stream| {
                BoxBody::new(GuardedBody {
                    stream,
                    _guard: guard,
                })
            })
        }
        _ => response,
    }
}

struct GuardedBody {
    stream: BoxBody,
    _guard: RequestGuard,
}

impl MessageBody for GuardedBody {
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

/// An HTTP request begins with an uppercase method, which a TLS handshake never does.
fn plaintext_response(first_byte: u8) -> Option<String> {
    first_byte.is_ascii_uppercase().then(|| {
        bad_request_response("this port speaks https: use an address that begins with https://")
    })
}
