//! The sidecar's HTTP server and routes.

use super::handlers::SidecarState;
use super::{SidecarSettings, handlers, telemetry};
use actix_web::dev::Payload;
use actix_web::http::{ConnectionType, Method};
use actix_web::{HttpRequest, HttpResponse};
use curfew_connection::server::RunningServer;
use curfew_http::{Query, RequestIds, add_common_headers, handler_service, is_upgrade_request};
use curfew_platform::open_files;
use curfew_service::error::{Kind, Problem};
use curfew_telemetry::Telemetry;
use curfew_verifier::Verifier;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A running sidecar.
pub struct Sidecar {
    state: Arc<SidecarState>,
    server: RunningServer,
    address: SocketAddr,
}

impl Sidecar {
    /// Starts the verifier and the HTTP listener. Call it on an actix system.
    ///
    /// # Errors
    /// See [`SidecarError`]; nothing is left running.
    pub fn start(settings: SidecarSettings, telemetry: Telemetry) -> Result<Self, SidecarError> {
        let port_error = |error: std::io::Error| SidecarError::Port {
            address: settings.listen,
            reason: error.to_string(),
        };
        let socket = TcpListener::bind(settings.listen).map_err(port_error)?;
        let address = socket.local_addr().map_err(port_error)?;
        let carrier = settings.carrier.clone();
        let verifier = start_verifier(settings)?;
        telemetry::register(&telemetry, &verifier);
        let state = Arc::new(SidecarState {
            verifier,
            carrier,
            telemetry,
            draining: AtomicBool::new(false),
        });
        let server =
            listen(socket, &state).map_err(|error| SidecarError::Runtime(error.to_string()))?;
        Ok(Self {
            state,
            server,
            address,
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Makes `/readyz` respond with 503, so that a load balancer uses other instances. The sidecar
    /// still handles requests.
    pub fn drain(&self) {
        self.state.draining.store(true, Ordering::Relaxed);
    }

    /// Stops accepting connections and gives in-flight requests a few seconds to finish.
    pub async fn stop(self) {
        self.drain();
        self.server.stop().await;
    }
}

fn start_verifier(settings: SidecarSettings) -> Result<Verifier, SidecarError> {
    let mut builder = Verifier::builder()
        .nodes(settings.nodes)
        .api_key(settings.api_key)
        .audience(settings.audience)
        .leeway(settings.leeway)
        .stale(settings.stale)
        .observer(telemetry::event_observer());
    if let Some(pem) = settings.ca_pem {
        builder = builder.ca_pem(pem);
    }
    for (index, issuer) in settings.issuers.into_iter().enumerate() {
        builder = if index == 0 {
            builder.issuer(issuer)
        } else {
            builder.also_issuer(issuer)
        };
    }
    Ok(builder.reload_from(settings.files).start()?)
}

fn listen(socket: TcpListener, state: &Arc<SidecarState>) -> std::io::Result<RunningServer> {
    let state = state.clone();
    let workers = usize::try_from(open_files::default_workers()).unwrap_or(1);
    let connections_max = open_files::verifier_connection_limit(open_files::limit(), workers);
    curfew_http::start_http(
        "verifier",
        socket,
        workers,
        connections_max,
        None,
        move |routes| {
            let state = state.clone();
            routes.default_service(handler_service(move |request, payload| {
                handle_request(state.clone(), request, payload)
            }));
        },
    )
}

/// Routes a request and adds the common response headers.
async fn handle_request(
    state: Arc<SidecarState>,
    request: HttpRequest,
    payload: Payload,
) -> HttpResponse {
    let trace = RequestIds::from_headers(request.headers());
    let result = route(&state, &request, payload, &trace.request_id).await;
    let mut response =
        result.unwrap_or_else(|problem| curfew_http::problem_response(&problem, &trace.request_id));
    add_common_headers(&mut response, &trace.request_id);
    // Close the connection, so that the client opens a new one for its next request.
    if state.is_draining() || is_upgrade_request(request.head()) {
        response
            .head_mut()
            .set_connection_type(ConnectionType::Close);
    }
    // Log neither path nor query: they come from the original request and may contain a secret.
    tracing::debug!(
        request_id = trace.request_id,
        status = response.status().as_u16(),
        "request"
    );
    response
}

async fn route(
    state: &SidecarState,
    request: &HttpRequest,
    payload: Payload,
    request_id: &str,
) -> Result<HttpResponse, Problem> {
    let path = request.path();
    if is_forward_auth(path) {
        return Ok(handlers::forward_auth(state, request.headers(), request_id).await);
    }
    let (allowed_methods, parameters): (&[Method], &[&str]) = match path {
        "/verify" => (&[Method::POST], &[]),
        "/metrics" | "/livez" => (&[Method::GET, Method::HEAD], &[]),
        "/readyz" => (&[Method::GET, Method::HEAD], &["verbose"]),
        _ => {
            return Err(Problem::new(
                Kind::NoRoute,
                "a verifier serves only /verify, /forward-auth, /metrics, /livez and /readyz",
            ));
        }
    };
    if !allowed_methods.contains(request.method()) {
        return Err(Problem::method_not_allowed(
            allowed_methods
                .iter()
                .map(Method::as_str)
                .collect::<Vec<_>>()
                .join(", "),
        ));
    }
    let query = Query::parse(request.uri().query().unwrap_or_default(), parameters)?;
    match path {
        "/verify" => handlers::verify(state, request.headers(), payload, request_id).await,
        "/metrics" => Ok(curfew_http::metrics_response(&state.telemetry)),
        "/livez" => Ok(curfew_http::liveness_response()),
        _ => Ok(handlers::readyz(state, query.get("verbose").is_some())),
    }
}

/// Matches `/forward-auth` and any subpath, because Envoy appends the original request's path.
fn is_forward_auth(path: &str) -> bool {
    path.strip_prefix("/forward-auth")
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A startup error, with a one-sentence message for the operator.
#[derive(Debug, thiserror::Error)]
pub enum SidecarError {
    #[error("cannot listen on {address}: {reason}; choose another address with --listen")]
    Port { address: SocketAddr, reason: String },
    /// The settings of the verifier are invalid.
    #[error("{0}")]
    Verifier(#[from] curfew_verifier::BuildError),
    /// A thread or the HTTP server could not start.
    #[error("the HTTP server cannot start: {0}")]
    Runtime(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forward_auth_accepts_the_path_that_envoy_appends() {
        for path in ["/forward-auth", "/forward-auth/", "/forward-auth/app/x"] {
            assert!(is_forward_auth(path), "{path}");
        }
        for path in [
            "/forward-authority",
            "/",
            "/verify",
            "/x/forward-auth",
            "/v1",
            "/v1/verify",
        ] {
            assert!(!is_forward_auth(path), "{path}");
        }
    }
}
