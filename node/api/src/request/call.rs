//! An admitted request: its caller and its parameters.

use super::context::ApiContext;
use super::scope::{ApiScope, ApiScopes};
use crate::error::Problem;
use crate::format::header::one_header;
use crate::format::query::{self, Query};
use actix_http::{Payload, Request};
use actix_web::http::header::{HeaderMap, HeaderName};
use actix_web::http::{ConnectionType, Method, Version};
use actix_web::{HttpMessage as _, HttpResponse};
use bytes::Bytes;
use curfew_base::clock::BootTime;
use curfew_base::tokens::SessionToken;
use curfew_core::domain::{ApiKey, Idempotency, ROOT_KEY_NAME, SecretHash, Session, TokenHash};
use futures::future::LocalBoxFuture;
use std::rc::Rc;
use std::sync::Arc;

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
    /// As the policy's `session_data_max_bytes` says: the body is the data beside a session.
    Data,
    /// Four megabytes: the body has many sessions with their data.
    ManySessions,
    /// Both together: a member of the body is such data, in Base64.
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
    /// The scope that the route needs, and the hash of the API key that was sent; `None` on a route
    /// that needs no key.
    pub(super) key: Option<(ApiScope, SecretHash)>,
    /// The session token that was sent; only on a route that a user's own session calls.
    pub(super) user_token: Option<TokenHash>,
    /// The session token of the console that has sent the request; `None` for any other client.
    pub(super) console: Option<SessionToken>,
    /// The path pattern of the route.
    pub(super) pattern: &'static str,
    pub(super) effect: Effect,
    pub(super) body_limit: BodyLimit,
    pub(super) handler: RouteHandler,
    pub(super) request: Rc<Request>,
    /// The body, until it is read.
    pub(super) payload: Option<Payload>,
    /// The body, once it has been read.
    pub(super) body: Bytes,
    /// Identifies a write that has an `Idempotency-Key`, so that a retry is recognized.
    pub(super) name: Option<Idempotency>,
}

impl Call {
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
        let mut extensions = self.request.extensions_mut();
        extensions.insert(self.caller.clone());
        extensions.insert(Selected {
            target,
            reason: reason.cloned(),
        });
    }

    /// Notes for the audit log that this request changes nothing.
    pub(crate) fn only_reads(&self) {
        if self.console.is_some() {
            self.request.extensions_mut().insert(ConsoleRead);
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

/// The sender of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Caller {
    pub(crate) who: Who,
    /// What the caller may do.
    pub(crate) scopes: ApiScopes,
    /// The hash of the API key that was sent; `None` on a route that needs no key.
    pub(crate) presented: Option<SecretHash>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Who {
    Nobody,
    Root,
    Key(Arc<ApiKey>),
    /// A user's own session, with its id as text.
    User(Arc<Session>, String),
}

impl Caller {
    /// The caller of a route that needs no key.
    pub(crate) const NOBODY: Self = Self {
        who: Who::Nobody,
        scopes: ApiScopes::NONE,
        presented: None,
    };

    /// The holder of the root key, without the hash of that key.
    pub(crate) const ROOT: Self = Self {
        who: Who::Root,
        scopes: ApiScopes::ALL,
        presented: None,
    };

    /// The name of the API key, or the id of the user's session, for logs and for the records of ended sessions.
    pub(crate) fn name(&self) -> &str {
        match &self.who {
            Who::Nobody => "-",
            Who::Root => ROOT_KEY_NAME,
            Who::Key(key) => &key.name,
            Who::User(_, id) => id,
        }
    }

    /// The application that the key was made for. Sessions that the key starts get this name as
    /// `client_id`.
    pub(crate) fn application(&self) -> &str {
        match &self.who {
            Who::Key(key) => &key.application,
            Who::User(session, _) => &session.client_id,
            Who::Nobody | Who::Root => self.name(),
        }
    }

    /// Identifies the API key. A rotation does not change this value, and no two keys share it.
    pub(crate) fn identity(&self) -> &[u8] {
        match &self.who {
            Who::Key(key) => &key.id.0,
            Who::User(session, _) => &session.id.0,
            Who::Nobody | Who::Root => self.name().as_bytes(),
        }
    }

    /// Whether it is the root key.
    pub(crate) fn is_root(&self) -> bool {
        matches!(self.who, Who::Root)
    }

    /// Whether an OAuth client with this key may send this `client_id`: the name or the id of the
    /// key.
    pub(crate) fn is_called(&self, client_id: &str) -> bool {
        client_id == self.name()
            || self
                .api_key()
                .is_some_and(|key| key.id.to_string() == client_id)
    }

    /// The application to whose sessions the caller is restricted; `None` if it may act on all
    /// sessions.
    pub(crate) fn own_sessions_only(&self) -> Option<&str> {
        match &self.who {
            Who::Nobody | Who::Root => None,
            Who::Key(key) => key.has_own_sessions_only().then_some(&*key.application),
            Who::User(session, _) => Some(&session.client_id),
        }
    }

    /// Whether each login of the caller's application gets a new key for its session.
    pub(crate) fn gets_new_key_at_login(&self) -> bool {
        self.api_key().is_some_and(ApiKey::gets_new_key_at_login)
    }

    /// Whether the caller may act on a session. If not, the routes treat the session as unknown.
    pub(crate) fn may_act_on(&self, session: &Session) -> bool {
        let is_of_user = !matches!(&self.who, Who::User(own, _) if own.user_id != session.user_id);
        is_of_user && self.may_act_for(&session.client_id)
    }

    /// Whether the caller may act on the sessions that this application has started.
    pub(crate) fn may_act_for(&self, client_id: &str) -> bool {
        self.own_sessions_only()
            .is_none_or(|application| client_id == application)
    }

    /// The API key; `None` for the root key, and on a route that takes none.
    pub(crate) fn api_key(&self) -> Option<&ApiKey> {
        match &self.who {
            Who::Key(key) => Some(key),
            Who::Nobody | Who::Root | Who::User(..) => None,
        }
    }

    /// Checks that the caller has a scope.
    ///
    /// # Errors
    /// `Kind::InsufficientScope`, which names the scope.
    pub(crate) fn need(&self, scope: ApiScope) -> Result<(), Problem> {
        if self.scopes.has(scope) {
            Ok(())
        } else {
            Err(Problem::scope(scope.name()).of_key(self.presented))
        }
    }
}

/// What an audited request has selected, besides its path, and the reason that the caller gave.
#[derive(Default)]
pub(crate) struct Selected {
    pub(crate) target: Option<String>,
    pub(crate) reason: Option<String>,
}

/// Marks a request with the cookie of the console that changes nothing.
pub(super) struct ConsoleRead;

/// The id of the session, user or key that a request was about. The log shows only a keyed hash of
/// it.
pub(crate) struct About(pub(crate) Box<[u8]>);

/// Adds a keyed hash of this id to the log line of the request.
pub(crate) fn about(response: &mut HttpResponse, id: &[u8]) {
    response.extensions_mut().insert(About(id.into()));
}

/// Like [`about`], for a read, whose log line is written only at `debug`.
pub(crate) fn read_about(response: &mut HttpResponse, id: &[u8]) {
    if tracing::enabled!(tracing::Level::DEBUG) {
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
