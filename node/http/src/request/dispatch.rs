//! The entry point for every request. Extracts the request's IDs, admits it, calls the route's
//! handler, and records the log line and metrics.

use super::audit_guard::AuditGuard;
use super::call::{Call, Incoming, LogSubject};
use super::client_address::client_address;
use super::context::ApiContext;
use super::hints;
use super::idempotency::IDEMPOTENCY_KEY;
use super::route::{ListenerName, PathRoutes, RouteAccess};
use crate::error_response::{ErrorRecipient, build_error_response};
use actix_web::HttpResponse;
use actix_web::body::{BodySize, BoxBody, MessageBody as _};
use actix_web::dev::{Payload, RequestHead};
use actix_web::http::header::{
    CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use actix_web::http::{ConnectionType, Method};
use bytes::Bytes;
use curfew_connection::connections;
use curfew_model::domain::AuditRecord;
use curfew_platform::budget::{Charge, FREE_BYTES, Purpose};
use curfew_platform::clock::BootTime;
use curfew_platform::random;
use curfew_service::audit::redact_credential;
use curfew_service::error::{Kind, Problem, problems};
use curfew_telemetry::names;
use metrics::{Counter, Histogram};
use std::cell::RefCell;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tracing::field::display;
use tracing::{Instrument as _, Span};

/// The request ID header, used in both requests and responses.
pub(crate) const REQUEST_ID: &str = "x-request-id";
/// [`REQUEST_ID`] as a `HeaderName`, to avoid parsing it on every lookup.
pub(crate) static REQUEST_ID_NAME: HeaderName = HeaderName::from_static(REQUEST_ID);
static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The maximum length of a client-supplied request ID, in characters.
const REQUEST_ID_MAX: usize = 128;

pub(crate) async fn handle_request(
    shared: &Arc<ApiContext>,
    path: &PathRoutes,
    request: Incoming,
    payload: Payload,
) -> HttpResponse {
    let info = RequestInfo::new(shared, path, &request);
    let mut audit_guard = info.audit_guard(shared, &request);
    let is_idempotent = info.is_write && request.headers().contains_key(&IDEMPOTENCY_KEY);
    let is_upgrade = is_upgrade_request(&request);
    let recipient = path.error_recipient(&info.method, request.headers());
    let audit_record =
        (recipient == ErrorRecipient::Provider).then(|| Box::new(info.audit_record(&request)));
    let work = async {
        let admission = Call::admit(
            shared.clone(),
            path,
            request,
            payload,
            info.started,
            audit_guard.context.clone(),
        )
        .await;
        let caller = admission.as_ref().map(|call| &call.caller).ok();
        // A read is logged only at `debug`, so it rarely pays for this copy.
        let application = caller
            .inspect(|caller| caller.count_request())
            .filter(|_| info.has_span() || info.is_traced)
            .map(|caller| caller.application().to_owned());
        let result = match admission {
            Ok(mut call) => {
                call.audit_record = audit_record;
                call.handle().await
            }
            Err(problem) => Err(problem),
        };
        let result = result.and_then(|response| charge_body(response, info.is_write));
        let mut response = result.unwrap_or_else(|problem| {
            let problem = hints::locate_unknown_name(problem, path, &info.method);
            let problem = hints::describe_missing_field(problem, path, &info.method);
            let problem = if is_idempotent {
                problem.with_earlier_attempt_warning()
            } else {
                problem
            };
            info.log_failure(&problem);
            build_error_response(
                audit_guard.problem.insert(problem),
                recipient,
                &info.ids.request_id,
            )
        });
        add_common_headers(&mut response, &info.ids.request_id);
        // Close the connection while draining, so that the client reconnects to another node.
        if shared.is_draining() || is_upgrade {
            response
                .head_mut()
                .set_connection_type(ConnectionType::Close);
        }
        let failure = audit_guard.problem.as_ref().map(Problem::kind);
        info.record_response(shared, &response, failure, application.as_deref());
        audit_guard.status = response.status().as_u16();
        drop(audit_guard);
        response
    };
    let response = pin!(work).instrument(info.span()).await;
    // Building several responses before sending any keeps the CPU caches warm, and wakes the clients
    // less often.
    if info.is_write {
        // This also waits for the other writes that the same commit has completed.
        tokio::task::yield_now().await;
    } else {
        run_queued_tasks().await;
    }
    response
}

/// A response body that counts toward the memory budget until it has been sent.
struct ChargedBody {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Charges a large response to the memory budget. Without room, only a read can still be refused.
fn charge_body(response: HttpResponse, is_write: bool) -> Result<HttpResponse, Problem> {
    let length = match response.body().size() {
        BodySize::Sized(length) if length > FREE_BYTES as u64 => length as usize,
        _ => return Ok(response),
    };
    let mut charge = connections::charge();
    if !is_write && !charge.try_raise(length, Purpose::Reply) {
        return Err(problems::low_memory());
    }
    charge.set(length);
    let charged = |bytes| {
        BoxBody::new(Bytes::from_owner(ChargedBody {
            bytes,
            _charge: charge,
        }))
    };
    Ok(response.map_body(|_, body| body.try_into_bytes().map_or_else(|body| body, charged)))
}

/// Moves this task to the back of the run queue. Unlike `yield_now`, this doesn't poll for I/O.
async fn run_queued_tasks() {
    let mut is_first_poll = true;
    poll_fn(|cx| {
        if std::mem::take(&mut is_first_poll) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    })
    .await;
}

/// Returns whether the client requests a protocol upgrade, as Java's HTTP client does on its first
/// request. The server closes these connections, so it must send `Connection: close` or the
/// client's next request would fail.
pub fn is_upgrade_request(request: &RequestHead) -> bool {
    request.upgrade()
        || request
            .headers
            .contains_key(actix_web::http::header::UPGRADE)
}

pub fn add_common_headers(response: &mut HttpResponse, request_id: &str) {
    let headers = response.headers_mut();
    if let Ok(value) = HeaderValue::from_str(request_id) {
        headers.insert(REQUEST_ID_NAME.clone(), value);
    }
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if !headers.contains_key(CACHE_CONTROL) {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    let has_body = !matches!(response.body().size(), BodySize::None | BodySize::Sized(0));
    debug_assert!(!has_body || response.headers().contains_key(CONTENT_TYPE));
}

/// Request metadata that is available before admission.
struct RequestInfo<'a> {
    started: BootTime,
    path: &'a PathRoutes,
    method: Method,
    ids: RequestIds,
    /// The client's address, resolved through trusted proxies.
    client: Option<IpAddr>,
    is_write: bool,
    /// Whether an application sent an ID by which an operator may look for this request.
    is_traced: bool,
}

impl<'a> RequestInfo<'a> {
    fn new(shared: &ApiContext, path: &'a PathRoutes, request: &RequestHead) -> Self {
        let route = path.route(&request.method);
        // On forward-auth routes, forwarding headers describe the user's request, not the calling
        // proxy.
        let is_proxy_route =
            route.is_some_and(|route| matches!(route.access, RouteAccess::Proxy(_)));
        let trusted = match path.listener {
            _ if is_proxy_route => &[][..],
            ListenerName::Api => &shared.settings.api_trusted_proxies,
            ListenerName::Admin => &shared.settings.admin_trusted_proxies,
        };
        Self {
            started: shared.clock.boot(),
            path,
            method: request.method.clone(),
            ids: RequestIds::from_headers(request.headers()),
            client: request
                .peer_addr
                .map(|peer| client_address(peer, request.headers(), trusted)),
            is_write: route.is_some_and(|route| route.effect.is_write()),
            is_traced: !is_proxy_route
                && [&REQUEST_ID_NAME, &TRACEPARENT]
                    .into_iter()
                    .any(|name| request.headers().contains_key(name)),
        }
    }

    fn audit_guard<'b>(&'b self, shared: &'b ApiContext, request: &Incoming) -> AuditGuard<'b> {
        let route = self.path.route(&self.method);
        AuditGuard::new(shared, route, request, &self.ids.request_id, self.client)
    }

    /// Builds the audit record for work that may outlive the request.
    fn audit_record(&self, request: &RequestHead) -> AuditRecord {
        AuditRecord {
            client: self
                .client
                .map_or("-".to_owned(), |address| address.to_string()),
            method: self.method.to_string(),
            path: request.uri.path().to_owned(),
            request_id: redact_credential(&self.ids.request_id),
            count: 1,
            ..AuditRecord::default()
        }
    }

    /// Reads get no span at the default log level, because they aren't logged and a span costs as
    /// much as the session lookup.
    fn has_span(&self) -> bool {
        self.is_write || tracing::enabled!(tracing::Level::DEBUG)
    }

    fn span(&self) -> Span {
        if self.has_span() {
            self.ids.span()
        } else {
            Span::none()
        }
    }

    /// Logs why the request failed. Only internal errors (500) are logged above `debug`.
    fn log_failure(&self, problem: &Problem) {
        let code = problem.kind().code();
        let detail = problem.detail();
        match problem.kind().status() {
            500 => self.in_span(|| tracing::error!(code, detail, "request failed")),
            501.. => {
                tracing::debug!(code, detail, "request could not be served")
            }
            _ => tracing::debug!(code, detail, "request rejected"),
        }
    }

    /// Records the access log line and metrics. Writes, internal errors (500), unknown outcomes
    /// (504), and traced failures are logged at `info`. Other reads are frequent, so they are logged
    /// at `debug`. That includes `session_not_found`, the usual result for a visitor.
    fn record_response(
        &self,
        shared: &ApiContext,
        response: &HttpResponse,
        failure: Option<Kind>,
        application: Option<&str>,
    ) {
        let code = failure.map(Kind::code);
        let is_traced_failure =
            self.is_traced && failure.is_some_and(|kind| kind != Kind::SessionNotFound);
        let status = response.status().as_u16();
        let method = &self.method;
        let elapsed_us = shared.clock.boot().us_since(self.started);
        let listener = self.path.listener.name();
        let route = self.path.pattern;
        let client = self.client.map(display);
        let subject = || {
            let extensions = response.extensions();
            let subject = extensions.get::<LogSubject>();
            subject.map(|LogSubject(id)| shared.log_key.tag(id))
        };
        if self.is_write || is_traced_failure || matches!(status, 500 | 504) {
            self.in_span(
                || tracing::info!(listener, %method, route, status, code, elapsed_us, client, application, about = subject(), "request"),
            );
        } else {
            tracing::debug!(
                listener,
                %method,
                route,
                status,
                code,
                elapsed_us,
                client,
                application,
                about = subject(),
                "request"
            );
        }
        record_metrics(self.path, method, status, elapsed_us);
    }

    /// Runs `log` in the request's span, creating the span if needed.
    fn in_span(&self, log: impl FnOnce()) {
        if Span::current().is_none() {
            self.ids.span().in_scope(log)
        } else {
            log()
        }
    }
}

/// The IDs that identify a request in logs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestIds {
    /// The client's ID if it is 1 to 128 visible ASCII characters, and a random ID otherwise.
    pub request_id: String,
    /// The trace ID from a well-formed `traceparent` header (W3C Trace Context).
    pub(crate) trace_id: Option<String>,
}

impl RequestIds {
    pub(crate) fn span(&self) -> Span {
        tracing::info_span!("request", request_id = %self.request_id, trace_id = self.trace_id)
    }

    pub fn from_headers(headers: &HeaderMap) -> Self {
        let header = |name: &HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
        let request_id = header(&REQUEST_ID_NAME)
            .filter(|id| is_valid_request_id(id))
            .map_or_else(random::request_id, ToOwned::to_owned);
        Self {
            request_id,
            trace_id: header(&TRACEPARENT)
                .and_then(parse_trace_id)
                .map(ToOwned::to_owned),
        }
    }
}

fn is_valid_request_id(text: &str) -> bool {
    (1..=REQUEST_ID_MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic())
}

/// Extracts the trace ID from `traceparent`. Future versions may add fields, and version `ff` is
/// invalid.
fn parse_trace_id(text: &str) -> Option<&str> {
    let mut parts = text.split('-');
    let version = parts.next()?;
    let trace = parts.next()?;
    let parent = parts.next()?;
    let flags = parts.next()?;
    let lower_hex = |part: &str, len: usize| {
        part.len() == len
            && part
                .bytes()
                .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
    };
    let well_formed = lower_hex(version, 2)
        && version != "ff"
        && lower_hex(trace, 32)
        && lower_hex(parent, 16)
        && lower_hex(flags, 2);
    let nonzero = |part: &str| part.bytes().any(|b| b != b'0');
    (well_formed
        && nonzero(trace)
        && nonzero(parent)
        && (version != "00" || parts.next().is_none()))
    .then_some(trace)
}

/// The listener, route, method, and status labels, all of which have low cardinality.
type RequestLabels = (&'static str, &'static str, &'static str, u16);

struct RequestMetrics {
    requests: Counter,
    duration: Histogram,
}

impl RequestMetrics {
    fn new((listener, route, method, status): RequestLabels) -> Self {
        let status = status.to_string();
        Self {
            requests: metrics::counter!(names::HTTP_REQUESTS_TOTAL, "listener" => listener, "route" => route, "method" => method, "status" => status),
            duration: metrics::histogram!(names::HTTP_REQUEST_DURATION_SECONDS, "listener" => listener, "route" => route, "method" => method),
        }
    }
}

thread_local! {
    /// There are few label combinations, so a linear search is faster than hashing.
    static METRICS: RefCell<Vec<(RequestLabels, RequestMetrics)>> = RefCell::default();
}

pub(crate) fn record_metrics(path: &PathRoutes, method: &Method, status: u16, elapsed_us: u64) {
    let key = (
        path.listener.name(),
        path.pattern,
        method_label(method),
        status,
    );
    METRICS.with_borrow_mut(|cache| {
        let index = cache
            .iter()
            .position(|(labels, _)| *labels == key)
            .unwrap_or_else(|| {
                cache.push((key, RequestMetrics::new(key)));
                cache.len() - 1
            });
        let (_, metrics) = &cache[index];
        metrics.requests.increment(1);
        metrics
            .duration
            .record(Duration::from_micros(elapsed_us).as_secs_f64());
    });
}

/// Returns a method's metric label. Unknown methods share one, so that clients can't create new
/// series.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::{HeaderName, HeaderValue};

    fn ids_from_header(name: &'static str, value: &[u8]) -> RequestIds {
        let mut headers = HeaderMap::new();
        headers.insert(
            HeaderName::from_static(name),
            HeaderValue::from_bytes(value).expect("a header value"),
        );
        RequestIds::from_headers(&headers)
    }

    #[test]
    fn unprintable_or_long_request_id_is_replaced() {
        assert_eq!(ids_from_header(REQUEST_ID, b"req-42").request_id, "req-42");
        assert_eq!(
            ids_from_header(REQUEST_ID, "x".repeat(128).as_bytes())
                .request_id
                .len(),
            128
        );
        for invalid in [
            &b""[..],
            b"two words",
            b"tab\there",
            b"\xc3\xa9",
            "x".repeat(129).as_bytes(),
        ] {
            let generated_id = ids_from_header(REQUEST_ID, invalid).request_id;
            assert!(is_valid_request_id(&generated_id) && generated_id.as_bytes() != invalid);
        }
    }

    #[test]
    fn malformed_traceparent_is_ignored() {
        let id = "4bf92f3577b34da6a3ce929d0e0e4736";
        let valid = format!("00-{id}-00f067aa0ba902b7-01");
        assert_eq!(
            ids_from_header("traceparent", valid.as_bytes())
                .trace_id
                .as_deref(),
            Some(id)
        );
        let zero = "0".repeat(32);
        for invalid in [
            format!("{valid}-x"),
            valid.to_uppercase(),
            valid.replacen("00", "ff", 1),
            valid.replace(id, &zero),
            "00".to_owned(),
            String::new(),
        ] {
            assert_eq!(
                ids_from_header("traceparent", invalid.as_bytes()).trace_id,
                None,
                "{invalid}"
            );
        }
    }
}
