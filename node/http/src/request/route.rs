//! The types that make up the route table: a route, and the routes that share a path on a listener.

use super::call::{BodyLimit, Effect, RouteHandler};
use crate::error_response::ErrorRecipient;
use actix_web::http::Method;
use actix_web::http::header::{AUTHORIZATION, HeaderMap, HeaderName};
use curfew_service::actors::AuditKind;
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use schemars::{Schema, SchemaGenerator};
use std::fmt;

/// Lets a proxy request 503 instead of 403 when the node can't validate a credential.
static UNAVAILABLE_STATUS: HeaderName = HeaderName::from_static("curfew-unavailable-status");
/// Identifies one of a node's HTTP listeners.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListenerName {
    /// For applications and verifiers.
    Api,
    /// For operators.
    Admin,
}

impl ListenerName {
    /// Returns the name used in metrics, logs, and settings.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for ListenerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Who may call a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RouteAccess {
    /// No authentication is required.
    Open,
    /// Callers with a valid API key, regardless of its scopes.
    AnyKey,
    /// Callers whose API key has this scope.
    Scope(ApiScope),
    /// Callers with the `admin:read` scope, or anyone if `metrics_public` is set.
    Metrics,
    /// Like [`Self::Scope`]. OAuth clients can also send the key with Basic authentication or in
    /// the form.
    Client(ApiScope),
    /// A proxy whose API key has this scope. The key is sent in a dedicated header. Any method is
    /// accepted, because some proxies preserve the method of the user's request.
    Proxy(ApiScope),
    /// A user, authenticated by a session token.
    User,
    /// An identity provider, authenticated by the signed token in the body.
    Provider,
}

/// An entry in the route table.
pub struct Route {
    /// The route's tag in the OpenAPI document.
    pub(crate) group: &'static str,
    /// A short name, such as "Create a session".
    pub(crate) title: &'static str,
    /// The route's doc comment in the table.
    pub(crate) description: &'static str,
    /// `GET` routes also serve `HEAD`.
    pub method: Method,
    /// The path, with parameters in braces.
    pub pattern: &'static str,
    pub listeners: &'static [ListenerName],
    pub access: RouteAccess,
    pub effect: Effect,
    /// The allowed query parameters. All others are rejected.
    pub parameters: &'static [&'static str],
    /// `None` if the route has no JSON request body.
    pub(crate) request_schema: Option<SchemaFn>,
    pub(crate) is_body_optional: bool,
    pub(crate) body_limit: BodyLimit,
    /// The status of a successful response.
    pub(crate) status: u16,
    /// `None` if the response is not JSON.
    pub(crate) response_schema: Option<SchemaFn>,
    /// Route-specific errors, in addition to the common ones.
    pub(crate) errors: &'static [Kind],
    pub(crate) handler: RouteHandler,
}

impl Route {
    /// Returns how admitted requests are audited, or `None` if they aren't.
    pub(crate) fn audit_kind(&self) -> Option<AuditKind> {
        use ApiScope::{
            AdminKeys, AdminMembers, AdminRead, AdminWrite, SessionsRevoke, SessionsWrite,
        };
        match self.access {
            RouteAccess::Scope(SessionsRevoke) | RouteAccess::Client(SessionsRevoke) => {
                Some(AuditKind::Revocation)
            }
            RouteAccess::Scope(SessionsWrite) if self.pattern == "/v1/sessions" => {
                Some(AuditKind::Impersonation)
            }
            RouteAccess::User if self.effect.is_write() => Some(AuditKind::Revocation),
            RouteAccess::Scope(AdminRead) if !self.effect.is_write() => Some(AuditKind::Read),
            RouteAccess::Scope(AdminRead | AdminWrite | AdminMembers | AdminKeys)
                if self.method == Method::GET =>
            {
                Some(AuditKind::Read)
            }
            RouteAccess::Scope(AdminRead | AdminWrite | AdminMembers | AdminKeys) => {
                Some(AuditKind::Change)
            }
            _ => None,
        }
    }
}

/// Returns the status to send a proxy if the node can't validate a credential. The default is 403,
/// because nginx turns errors other than 401 and 403 into 500. A proxy can request 503.
pub fn unavailable_status(headers: &HeaderMap) -> u16 {
    if headers
        .get(&UNAVAILABLE_STATUS)
        .is_some_and(|status| status.as_bytes() == b"503")
    {
        503
    } else {
        403
    }
}

/// Adds the schema of a type to the OpenAPI document, and returns a reference to it.
pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The routes that share a path on one listener.
pub(crate) struct PathRoutes {
    pub(crate) listener: ListenerName,
    /// Whether the listener accepts connections only from this machine.
    pub(crate) is_local: bool,
    pub(crate) pattern: &'static str,
    pub(crate) routes: Vec<&'static Route>,
    /// The routes of all paths and listeners, for hints.
    pub(crate) table: &'static [Route],
}

impl PathRoutes {
    /// Groups a listener's routes by path, preserving their order.
    pub(crate) fn for_listener(
        routes: &'static [Route],
        listener: ListenerName,
        is_local: bool,
    ) -> Vec<Self> {
        let mut paths: Vec<Self> = Vec::new();
        for route in routes
            .iter()
            .filter(|route| route.listeners.contains(&listener))
        {
            match paths.iter_mut().find(|path| path.pattern == route.pattern) {
                Some(path) => path.routes.push(route),
                None => paths.push(Self {
                    listener,
                    is_local,
                    pattern: route.pattern,
                    routes: vec![route],
                    table: routes,
                }),
            }
        }
        paths
    }

    /// Returns the fallback for unknown paths.
    pub(crate) fn unknown(table: &'static [Route], listener: ListenerName) -> Self {
        Self {
            listener,
            is_local: false,
            pattern: "unknown",
            routes: Vec::new(),
            table,
        }
    }

    pub(crate) fn route(&self, method: &Method) -> Option<&'static Route> {
        let method = if *method == Method::HEAD {
            &Method::GET
        } else {
            method
        };
        self.routes
            .iter()
            .copied()
            .find(|route| route.method == *method || matches!(route.access, RouteAccess::Proxy(_)))
    }

    /// Finds the route for `method`.
    pub(crate) fn find(&self, method: &Method) -> Result<&'static Route, Problem> {
        if self.routes.is_empty() {
            let detail = "there is no such resource on this listener";
            return Err(Problem::new(Kind::NoRoute, detail));
        }
        self.route(method)
            .ok_or_else(|| Problem::method_not_allowed(self.allowed_methods()))
    }

    pub(crate) fn error_recipient(&self, method: &Method, headers: &HeaderMap) -> ErrorRecipient {
        match self.route(method).map(|route| route.access) {
            Some(RouteAccess::Client(_)) => ErrorRecipient::OAuth {
                uses_bearer: has_bearer_token(headers),
            },
            Some(RouteAccess::Proxy(_)) => ErrorRecipient::Proxy {
                unavailable_status: unavailable_status(headers),
            },
            Some(RouteAccess::User) => ErrorRecipient::User,
            Some(RouteAccess::Provider) => ErrorRecipient::Provider,
            _ => ErrorRecipient::Caller,
        }
    }

    /// Returns the patterns to register. Proxy routes also match subpaths, because Envoy appends
    /// the path of the user's request.
    pub(crate) fn patterns(&self) -> Vec<String> {
        let is_proxy_route = self
            .routes
            .iter()
            .any(|route| matches!(route.access, RouteAccess::Proxy(_)));
        let wildcard = is_proxy_route.then(|| format!("{}/{{rest:.*}}", self.pattern));
        std::iter::once(self.pattern.to_owned())
            .chain(wildcard)
            .collect()
    }

    /// Returns the value of the `Allow` header.
    pub(crate) fn allowed_methods(&self) -> String {
        let mut allowed = Vec::new();
        for route in &self.routes {
            allowed.push(route.method.as_str());
            if route.method == Method::GET {
                allowed.push("HEAD");
            }
        }
        allowed.join(", ")
    }
}

pub(crate) fn has_bearer_token(headers: &HeaderMap) -> bool {
    headers
        .get(AUTHORIZATION)
        .and_then(|value| value.as_bytes().split(|byte| *byte == b' ').next())
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer"))
}
