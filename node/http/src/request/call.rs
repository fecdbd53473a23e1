//! An admitted request, with its caller and parameters.

use super::context::ApiContext;
use crate::format::header::single_header;
use crate::format::query::{self, Query};
use actix_web::dev::{Payload, RequestHead};
use actix_web::http::header::{HeaderMap, HeaderName};
use actix_web::http::{ConnectionType, Method, Version};
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use curfew_crypto::tokens::SessionToken;
use curfew_model::domain::{AuditRecord, Idempotency};
use curfew_platform::budget::Charge;
use curfew_platform::clock::BootTime;
use curfew_service::arrival::Arrival;
use curfew_service::audit::AuditContext;
use curfew_service::call::ServiceCall;
use curfew_service::caller::Caller;
use curfew_service::error::Problem;
use futures::future::LocalBoxFuture;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

pub(crate) type HandlerResult = Result<HttpResponse, Problem>;

pub(crate) type RouteHandler = fn(Call) -> LocalBoxFuture<'static, HandlerResult>;

/// How a route interacts with the cluster's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Reads replicated state. Waits for the position in `Curfew-Position` first.
    Read,
    /// May change replicated state.
    Write,
    /// Like [`Self::Write`], but the node catches up with a quorum first. Used for writes that
    /// grant access or depend on the current state.
    StrictWrite,
    /// Changes the cluster outside its replicated state. `apply` can't detect retries of these
    /// changes, so the node checks for a recorded write first.
    ClusterChange,
    /// Runs without waiting for `Curfew-Position` or for the node to catch up.
    Immediate,
}

impl Effect {
    pub fn is_write(self) -> bool {
        matches!(self, Self::Write | Self::StrictWrite | Self::ClusterChange)
    }
}

/// The size limit for a request body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BodyLimit {
    /// The `api.body_max_bytes` setting.
    Standard,
    /// The body is session data, limited by the policy's `session_data_max_bytes`.
    Data,
    /// 4 MiB, for a batch of calls or of sessions.
    Batch,
    /// The standard limit plus space for Base64-encoded session data.
    StandardPlusData,
    /// The standard limit plus space for the expected and the new session data.
    KeyChanges,
}

/// The method, path, and headers of a request, which arrives either on its own or in a batch.
#[derive(Clone)]
pub(crate) enum Incoming {
    Alone(HttpRequest),
    Batched {
        head: Rc<RequestHead>,
        /// The earliest time at which the batch could have arrived.
        arrival: BootTime,
    },
}

impl Deref for Incoming {
    type Target = RequestHead;

    fn deref(&self) -> &RequestHead {
        match self {
            Self::Alone(request) => request.head(),
            Self::Batched { head, .. } => head,
        }
    }
}

/// An admitted request.
pub(crate) struct Call {
    pub(crate) shared: Arc<ApiContext>,
    pub(crate) caller: Caller,
    pub(crate) query: Query,
    /// When the request arrived.
    pub(crate) started: BootTime,
    /// Whether the listener accepts connections only from this machine.
    pub(crate) is_local: bool,
    pub(crate) is_admin_listener: bool,
    pub(super) arrival: Arrival,
    pub(super) audit: Rc<AuditContext>,
    /// The session token from the console cookie, if any.
    pub(super) console_token: Option<SessionToken>,
    /// The path pattern of the route.
    pub(super) pattern: &'static str,
    pub(super) effect: Effect,
    pub(super) body_limit: BodyLimit,
    pub(super) handler: RouteHandler,
    pub(super) request: Incoming,
    /// The body, until it is read.
    pub(super) payload: Option<Payload>,
    /// The body, once it has been read.
    pub(super) body: Bytes,
    /// The memory for the body and its copies.
    pub(super) body_charge: Charge,
    /// Identifies a write that has an `Idempotency-Key`, so that a retry is recognized.
    pub(super) idempotency: Option<Box<Idempotency>>,
    /// The audit record for an identity provider's request, whose work may outlive it.
    pub(super) audit_record: Option<Box<AuditRecord>>,
}

impl Call {
    /// Returns the context for calling the session service.
    pub(crate) fn service(&self) -> ServiceCall<'_> {
        ServiceCall {
            service: &self.shared.service,
            caller: &self.caller,
            arrival: &self.arrival,
            idempotency: self.idempotency.as_deref(),
            audit: &self.audit,
        }
    }

    /// Returns whether the node must catch up with a quorum before executing this request.
    pub(crate) fn requires_catch_up(&self) -> bool {
        self.effect == Effect::StrictWrite
    }

    pub(crate) fn has_trailing_slash(&self) -> bool {
        self.request.uri.path().ends_with('/')
    }

    pub(crate) fn is_head(&self) -> bool {
        self.request.method == Method::HEAD
    }

    /// HTTP/1.0 has no chunked encoding, so a stream must end by closing the connection.
    pub(crate) fn adapt_stream_for_http10(&self, response: &mut HttpResponse) {
        if self.request.version < Version::HTTP_11 {
            response.head_mut().no_chunking(true);
            response
                .head_mut()
                .set_connection_type(ConnectionType::Close);
        }
    }

    /// Returns a request that arrived inside this one.
    pub(crate) fn batched(&self, head: RequestHead) -> Incoming {
        Incoming::Batched {
            head: Rc::new(head),
            arrival: self.arrival.since(),
        }
    }

    pub(crate) fn head(&self) -> &RequestHead {
        &self.request
    }

    pub(crate) fn headers(&self) -> &HeaderMap {
        self.request.headers()
    }

    /// Returns the value of a header, if present.
    pub(crate) fn header(&self, name: &HeaderName) -> Result<Option<&str>, Problem> {
        single_header(self.headers(), name)
    }

    /// Returns the decoded path parameter `name`.
    pub(crate) fn path_param(&self, name: &str) -> Result<String, Problem> {
        // Use the raw path: the router decodes its parameters lossily.
        let mut segments = self
            .pattern
            .split('/')
            .zip(self.request.uri.path().split('/'));
        let raw = segments.find_map(|(pattern, raw)| extract_param(pattern, name, raw));
        raw.and_then(|raw| query::percent_decode(raw, false))
            .ok_or_else(|| {
                Problem::invalid_field(format!("{name} in the path must be percent-encoded UTF-8"))
            })
    }

    pub(crate) fn pattern(&self) -> &'static str {
        self.pattern
    }

    pub(crate) fn has_path_param(&self, name: &str) -> bool {
        self.pattern
            .split('/')
            .any(|pattern| extract_param(pattern, name, "").is_some())
    }

    pub(crate) fn console_token(&self) -> Option<&SessionToken> {
        self.console_token.as_ref()
    }

    /// Records the request's target and the caller's reason. Has no effect unless the route is
    /// audited.
    pub(crate) fn set_audit_target(&self, target: Option<String>, reason: Option<&String>) {
        self.audit.set_target(target, reason.map(String::as_str));
    }

    pub(crate) fn audit_record(&self) -> AuditRecord {
        self.audit_record.as_deref().cloned().unwrap_or_default()
    }

    /// Marks the request as read-only for auditing.
    pub(crate) fn mark_read_only(&self) {
        if self.console_token.is_some() {
            // The console polls every few seconds, and its sign-in is already audited.
            self.audit.discard();
        }
    }

    /// Returns whether the route changes the cluster outside its replicated state.
    pub(crate) fn changes_cluster(&self) -> bool {
        self.effect == Effect::ClusterChange
    }

    pub(crate) fn handle(self) -> LocalBoxFuture<'static, HandlerResult> {
        (self.handler)(self)
    }
}

/// The ID of the session, user, or key that a request concerns. Only a keyed hash of it is logged.
pub(crate) struct LogSubject(pub(crate) Box<[u8]>);

/// Adds a keyed hash of `id` to the request's log line.
pub(crate) fn set_log_subject(response: &mut HttpResponse, id: &[u8]) {
    response.extensions_mut().insert(LogSubject(id.into()));
}

/// Like [`set_log_subject`], but for reads, which are logged only at `debug`.
pub(crate) fn set_debug_log_subject(response: &mut HttpResponse, id: &[u8]) {
    if tracing::enabled!(tracing::Level::DEBUG) {
        set_log_subject(response, id);
    }
}

/// Extracts the value of `{name}` from one path segment. The pattern may have a suffix, as in
/// `{kid}.pem`.
fn extract_param<'a>(pattern: &str, name: &str, raw: &'a str) -> Option<&'a str> {
    let (param_name, suffix) = pattern.strip_prefix('{')?.split_once('}')?;
    if param_name == name {
        raw.strip_suffix(suffix)
    } else {
        None
    }
}
