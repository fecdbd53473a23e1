//! Serves HTTP on the connections of a socket.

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

/// How long the head of the first request may take to arrive.
const HEAD_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a client may take to close its side of a finished connection.
const DISCONNECT_WAIT_MAX: Duration = Duration::from_secs(1);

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

/// An HTTP request begins with an uppercase method, which a TLS handshake never does.
fn plaintext_response(first_byte: u8) -> Option<String> {
    first_byte
        .is_ascii_uppercase()
        .then(|| http_refusal("this port speaks https: use an address that begins with https://"))
}
