//! An admitted request, with its caller and parameters.

use super::context::ApiContext;
use crate::format::header::one_header;
use crate::format::query::{self, Query};
use actix_web::dev::Payload;
use actix_web::http::header::{HeaderMap, HeaderName};
use actix_web::http::{ConnectionType, Method, Version};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use bytes::Bytes;
use curfew_crypto::tokens::SessionToken;
use curfew_model::domain::{AuditRecord, Idempotency};
use curfew_platform::clock::BootTime;
use curfew_service::arrival::Arrival;
use curfew_service::audit::AuditNote;
use curfew_service::call::ServiceCall;
use curfew_service::caller::Caller;
use curfew_service::error::Problem;
use futures::future::LocalBoxFuture;
use std::rc::Rc;
use std::sync::Arc;

const LOG_TARGET: &str = "curfew_api::request::call";

/// The result of a handler.
pub(crate) type HandlerResult = Result<HttpResponse, Problem>;

/// The function that answers a route.
pub(crate) type RouteHandler = fn(Call) -> LocalBoxFuture<'static, HandlerResult>;

/// What a request to a route does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Reads replicated state. Waits for the position in `Curfew-Position` first.
    Read,
    /// May change replicated state.
    Write,
    /// Like [`Self::Write`], but the node catches up with a majority first. For writes that grant
    /// something, or that are computed from the current state.
    CertainWrite,
    /// Changes the cluster outside its replicated state. `apply` cannot recognize a retry of that,
    /// so the node looks for a recorded write first.
    ClusterChange,
    /// Uses this node as it is, without waiting for `Curfew-Position`.
    Watch,
}

impl Effect {
    /// Whether a request may change something.
    #[must_use]
    pub fn changes(self) -> bool {
        matches!(self, Self::Write | Self::CertainWrite | Self::ClusterChange)
    }
}

/// How many bytes the body of a request may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BodyLimit {
    /// As the setting `api.body_max_bytes` says.
    Setting,
    /// The body is session data, limited by the policy's `session_data_max_bytes`.
    Data,
    /// Four megabytes: the body has many sessions with their data.
    ManySessions,
    /// The sum of both limits, because one field of the body is Base64-encoded session data.
    SettingAndData,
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
    /// Whether the request came on the `admin` listener.
    pub(crate) is_on_admin: bool,
    pub(super) arrival: Arrival,
    pub(super) audit: Rc<AuditNote>,
    /// The session token of the console that has sent the request; `None` for any other client.
    pub(super) console: Option<SessionToken>,
    /// The path pattern of the route.
    pub(super) pattern: &'static str,
    pub(super) effect: Effect,
    pub(super) body_limit: BodyLimit,
    pub(super) handler: RouteHandler,
    pub(super) request: HttpRequest,
    /// The body, until it is read.
    pub(super) payload: Option<Payload>,
    /// The body, once it has been read.
    pub(super) body: Bytes,
    /// Identifies a write that has an `Idempotency-Key`, so that a retry is recognized.
    pub(super) name: Option<Idempotency>,
}

impl Call {
    /// The request as a call of the session service.
    pub(crate) fn service(&self) -> ServiceCall<'_> {
        ServiceCall {
            service: &self.shared.service,
            caller: &self.caller,
            arrival: &self.arrival,
            idempotency: self.name.as_ref(),
            audit: &self.audit,
        }
    }

    /// Whether the node must catch up with a majority before it decides this request.
    pub(crate) fn must_be_certain(&self) -> bool {
        self.effect == Effect::CertainWrite
    }

    /// Whether this is a `HEAD` request.
    pub(crate) fn is_head(&self) -> bool {
        self.request.method() == Method::HEAD
    }

    /// Prepares the response to a client that speaks HTTP/1.0. It has no chunks, so the end of the
    /// connection marks the end of a stream.
    pub(crate) fn end_by_closing(&self, response: &mut HttpResponse) {
        if self.request.version() < Version::HTTP_11 {
            response.head_mut().no_chunking(true);
            response
                .head_mut()
                .set_connection_type(ConnectionType::Close);
        }
    }

    /// The headers as they were sent.
    pub(crate) fn headers(&self) -> &HeaderMap {
        self.request.headers()
    }

    /// The value of a header; `None` if it is absent.
    ///
    /// # Errors
    /// `Kind::InvalidRequest` when it is there twice or is not visible ASCII.
    pub(crate) fn header(&self, name: &HeaderName) -> Result<Option<&str>, Problem> {
        one_header(self.headers(), name)
    }

    /// The decoded path parameter with this name in the route's pattern.
    ///
    /// # Errors
    /// A field error when it is not percent-encoded UTF-8.
    pub(crate) fn part(&self, name: &str) -> Result<String, Problem> {
        // Use the raw path: the router decodes its parameters lossily.
        let mut parts = self
            .pattern
            .split('/')
            .zip(self.request.uri().path().split('/'));
        let raw = parts.find_map(|(pattern, raw)| named_part(pattern, name, raw));
        raw.and_then(|raw| query::decode(raw, false))
            .ok_or_else(|| {
                Problem::field(format!("{name} in the path must be percent-encoded UTF-8"))
            })
    }

    /// Whether the route's pattern has a parameter with this name.
    pub(crate) fn has_part(&self, name: &str) -> bool {
        self.pattern
            .split('/')
            .any(|pattern| named_part(pattern, name, "").is_some())
    }

    /// The session token of the console that has sent the request; `None` for any other client.
    pub(crate) fn console(&self) -> Option<&SessionToken> {
        self.console.as_ref()
    }

    /// Notes for the audit log what the request selects, besides its path, and the reason that the
    /// caller gave. Has an effect only on audited routes.
    pub(crate) fn selects(&self, target: Option<String>, reason: Option<&String>) {
        self.audit.selects(target, reason.map(String::as_str));
    }

    /// What the audit log gets of the request of a provider.
    pub(crate) fn audit_record(&self) -> AuditRecord {
        self.request.extensions_mut().remove().unwrap_or_default()
    }

    /// Notes for the audit log that this request changes nothing.
    pub(crate) fn only_reads(&self) {
        if self.console.is_some() {
            // An open console reads every few seconds. Its sign-in shows who looks.
            self.audit.forget();
        }
    }

    /// Whether the route changes the cluster outside its replicated state.
    pub(crate) fn changes_cluster(&self) -> bool {
        self.effect == Effect::ClusterChange
    }

    /// Runs the handler of the route.
    pub(crate) fn handle(self) -> LocalBoxFuture<'static, HandlerResult> {
        (self.handler)(self)
    }
}

/// The id of the session, user or key that a request was about. The log shows only a keyed hash of
/// it.
pub(crate) struct About(pub(crate) Box<[u8]>);

/// Adds a keyed hash of this id to the log line of the request.
pub(crate) fn about(response: &mut HttpResponse, id: &[u8]) {
    response.extensions_mut().insert(About(id.into()));
}

/// Like [`about`], for a read, whose log line is written only at `debug`.
pub(crate) fn read_about(response: &mut HttpResponse, id: &[u8]) {
    if tracing::enabled!(target: LOG_TARGET, tracing::Level::DEBUG) {
        about(response, id);
    }
}

/// The text in place of `{name}`, if this part of the pattern has that name. The pattern may
/// continue with a suffix, as in `{kid}.pem`.
fn named_part<'a>(pattern: &str, name: &str, raw: &'a str) -> Option<&'a str> {
    let (named, ending) = pattern.strip_prefix('{')?.split_once('}')?;
    if named == name {
        raw.strip_suffix(ending)
    } else {
        None
    }
}
