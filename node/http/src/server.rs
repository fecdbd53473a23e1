//! The HTTP server that runs on each listening socket.

use actix_http::{HttpService, KeepAlive, Protocol, Request};
use actix_service::{Service as _, ServiceFactory, fn_factory, fn_service, map_config};
use actix_web::body::{BodySize, BoxBody, MessageBody};
use actix_web::dev::{AppConfig, Payload, ServiceRequest, ServiceResponse};
use actix_web::web::ServiceConfig;
use actix_web::{App, HttpRequest, HttpResponse};
use bytes::Bytes;
use curfew_connection::connections::{Connections, IdleRule, InRequest};
use curfew_connection::server::{RunningServer, ServerSocket, StopSignal};
use curfew_connection::tls::{HandshakeFailures, ListenerTls, TlsServer};
use curfew_service::error::document::http_refusal;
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
const HEAD_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a client may take to close its side of a finished connection.
const DISCONNECT_WAIT_MAX: Duration = Duration::from_secs(1);

/// Starts an HTTP or HTTPS server on `workers` threads, limited to about `connections_max`
/// connections. Each thread calls `routes` once to register services built with
/// [`handler_service`]. Must be called on an actix system.
///
/// # Errors
/// Fails if it can't listen on the socket.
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
        idle_rule: IdleRule::CloseAll,
    };
    let Some((tls, failures)) = tls else {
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
    let tls = TlsServer::start(name, tls, plaintext_response, failures)?;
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

/// Builds the service that handles each connection. `accept` returns the stream to read requests
/// from, or `None` to drop the connection.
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
        // `connections.rs` closes idle connections, because actix's timeout stops at the first byte
        // of a request.
        .keep_alive(KeepAlive::Os)
        .client_request_timeout(HEAD_WAIT_MAX)
        .client_disconnect_timeout(DISCONNECT_WAIT_MAX)
        // On shutdown, idle connections close immediately and active ones close after their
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
                    // Box this large future. Otherwise, every async function that it passes through
                    // would reserve space for a copy, per connection.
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

/// Wraps a handler in a service. The connection counts as active until the handler returns or, for
/// a streaming response, until the stream ends.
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
        // Create the handler's large future inside this one to avoid copying it.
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

/// An HTTP request begins with an uppercase method, which a TLS handshake never does.
fn plaintext_response(first_byte: u8) -> Option<String> {
    first_byte
        .is_ascii_uppercase()
        .then(|| http_refusal("this port speaks https: use an address that begins with https://"))
}
