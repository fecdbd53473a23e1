//! Request admission. Validates the method, query string, API key, scope, and headers, and then
//! waits until the node has reached the position that the client sent.
//!
//! `service/src/auth/mod.rs` identifies the caller.
//!
//! Steps that a session check doesn't need are boxed, because each request copies its whole future.

use super::body::has_body;
use super::call::{Call, Effect, Incoming};
use super::console_cookie;
use super::context::ApiContext;
use super::hints;
use super::oauth_client::{self, ClientApiKey};
use super::route::{ListenerName, PathRoutes, Route, RouteAccess};
use crate::format::header::single_header;
use crate::format::query::Query;
use actix_web::dev::Payload;
use actix_web::http::Method;
use actix_web::http::header::{AUTHORIZATION, HeaderMap, HeaderName};
use bytes::Bytes;
use curfew_connection::arrival_time::earliest_arrival;
use curfew_crypto::tokens::{self, API_KEY_PREFIX, SessionToken};
use curfew_model::domain::{SecretHash, TokenHash};
use curfew_platform::clock::BootTime;
use curfew_service::actors::AuditKind;
use curfew_service::arrival::Arrival;
use curfew_service::audit::AuditContext;
use curfew_service::auth::{API_KEY_MAX_BYTES, is_api_key};
use curfew_service::caller::Caller;
use curfew_service::credential::describe_credential;
use curfew_service::custom_token::{MALFORMED_TOKEN, hash_custom_token};
use curfew_service::error::{Kind, Problem};
use curfew_service::json::is_jwt;
use curfew_service::scope::ApiScope;
use std::rc::Rc;
use std::sync::Arc;

/// The header that carries a proxy's API key.
static PROXY_KEY: HeaderName = HeaderName::from_static("curfew-api-key");

impl Call {
    /// Validates a request's method, query string, headers, and API key.
    pub(crate) async fn admit(
        shared: Arc<ApiContext>,
        path: &PathRoutes,
        request: Incoming,
        payload: Payload,
        started: BootTime,
        audit: Rc<AuditContext>,
    ) -> Result<Self, Problem> {
        let route = path
            .find(&request.method)
            .map_err(|problem| hints::suggest_routes(problem, path, &request))?;
        let is_proxy_route = matches!(route.access, RouteAccess::Proxy(_));
        // Ignore the query string on proxy routes, because it belongs to the user's original
        // request.
        let query = if is_proxy_route {
            Query::default()
        } else {
            Query::parse(request.uri.query().unwrap_or_default(), route.parameters)?
        };
        let console_token = if path.listener == ListenerName::Admin {
            console_cookie::read(request.headers())
        } else {
            None
        };
        // Check freshness before reading the state. A later check wouldn't prove that the state was
        // fresh when it was read.
        let needs_catch_up = route.effect.is_write() && !shared.cluster.freshness().fresh;
        let arrival = Arrival::new(match (&request, route.effect) {
            (Incoming::Batched { arrival, .. }, _) => *arrival,
            (_, Effect::Read) => started,
            _ => earliest_arrival(&shared.clock),
        });
        let mut call = Self {
            shared,
            caller: Caller::UNAUTHENTICATED,
            query,
            started,
            is_local: path.is_local,
            is_admin_listener: path.listener == ListenerName::Admin,
            arrival,
            audit,
            console_token,
            pattern: route.pattern,
            effect: route.effect,
            body_limit: route.body_limit,
            handler: route.handler,
            request,
            payload: Some(payload),
            body: Bytes::new(),
            body_charge: Default::default(),
            idempotency: None,
            audit_record: None,
        };
        call.caller = call.identify(route.access).await?;
        // The service decides whether a new session is an impersonation that must be audited.
        if let Some(kind) = route
            .audit_kind()
            .filter(|kind| *kind != AuditKind::Impersonation)
        {
            call.audit.begin(kind, &call.caller);
        }
        if route.audit_kind() == Some(AuditKind::Read) {
            call.mark_read_only();
        }
        if !is_proxy_route {
            check_headers(route, call.headers())?;
        }
        if !call.is_admin_listener {
            let fairness = &call.shared.fairness;
            fairness.wait_for_turn(&call.caller, started).await;
        }
        if needs_catch_up {
            Box::pin(call.service().catch_up()).await?;
        }
        match route.effect {
            Effect::Read => call.wait_for_position().await?,
            Effect::Write | Effect::StrictWrite | Effect::ClusterChange => {
                Box::pin(call.read_idempotency_key()).await?
            }
            Effect::Immediate => {}
        }
        Ok(call)
    }

    /// Authenticates the caller and checks its scope.
    async fn identify(&mut self, access: RouteAccess) -> Result<Caller, Problem> {
        let shared = &self.shared;
        let (scope, caller) = match access {
            RouteAccess::Open | RouteAccess::Provider => return Ok(Caller::UNAUTHENTICATED),
            RouteAccess::AnyKey => return self.identify_by_key_or_cookie().await,
            RouteAccess::User => {
                return shared.identify_user(user_token_hash(self.headers())?).await;
            }
            RouteAccess::Metrics if shared.settings.metrics_public => {
                return Ok(Caller::UNAUTHENTICATED);
            }
            RouteAccess::Metrics => (ApiScope::AdminRead, self.identify_by_key_or_cookie().await?),
            RouteAccess::Scope(scope) => (scope, self.identify_by_key_or_cookie().await?),
            RouteAccess::Proxy(scope) => (
                scope,
                shared.identify(&proxy_key_hash(self.headers())?).await?,
            ),
            RouteAccess::Client(scope) => {
                let shared = shared.clone();
                let is_known = |hash: &SecretHash| shared.is_known_api_key(hash);
                let ClientApiKey { hash, client_ids } =
                    Box::pin(oauth_client::extract_api_key(self, is_known)).await?;
                let caller = shared.identify(&hash).await?;
                caller.require_scope(scope)?;
                if client_ids.is_empty() || client_ids.iter().any(|id| caller.matches_client_id(id))
                {
                    return Ok(caller);
                }
                let detail = "client_id must be the name or the id of this API key";
                return Err(Problem::new(Kind::ApiKeyInvalid, detail).with_api_key_hash(Some(hash)));
            }
        };
        caller.require_scope(scope).map(|()| caller)
    }

    async fn identify_by_key_or_cookie(&self) -> Result<Caller, Problem> {
        match self.checked_console_token()? {
            Some(token) => Box::pin(self.shared.identify_console(token)).await,
            None => {
                let key = bearer_token(self.headers())?;
                let result = self.shared.identify(&tokens::hash_api_key(key)).await;
                result.map_err(|problem| hints::explain_api_key(problem, key))
            }
        }
    }

    /// Returns the console cookie's token after checking the origin. Browsers attach cookies
    /// automatically, so the request could come from another site.
    fn checked_console_token(&self) -> Result<Option<&SessionToken>, Problem> {
        if self.console_token.is_some() {
            console_cookie::require_same_origin(
                self.headers(),
                self.shared.settings.admin_has_tls,
            )?;
        }
        Ok(self.console_token.as_ref())
    }

    /// Authenticates the caller on a public route that reveals more to callers with `scope`.
    pub(crate) fn identify_with_scope(&self, scope: ApiScope) -> Result<Caller, Problem> {
        let caller = match self.checked_console_token()? {
            Some(token) => self.shared.console_caller(token)?,
            None => self
                .shared
                .identify_locally(&tokens::hash_api_key(bearer_token(self.headers())?))?,
        };
        caller.require_scope(scope).map(|()| caller)
    }
}

/// Returns the hash of the session token in the `Authorization` header.
fn user_token_hash(headers: &HeaderMap) -> Result<TokenHash, Problem> {
    let bearer = single_header(headers, &AUTHORIZATION)?
        .and_then(|text| text.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let Some(text) = bearer.map(|(_, text)| text.trim()) else {
        let detail = "send the user's session token as Authorization: Bearer <token>";
        return Err(Problem::new(Kind::TokenMissing, detail));
    };
    let invalid = |detail| Err(Problem::new(Kind::TokenInvalid, detail));
    if is_jwt(text) {
        return invalid(
            "this route requires the session token, not a JWT, because every service receives the JWT",
        );
    }
    if text.starts_with(API_KEY_PREFIX) {
        return invalid("this route requires the user's session token, not an API key");
    }
    let hash = SessionToken::parse(text).map(|token| token.hash());
    hash.or_else(|_| hash_custom_token(text))
        .or_else(|_| invalid(describe_credential(text).unwrap_or(MALFORMED_TOKEN)))
}

fn check_headers(route: &Route, headers: &HeaderMap) -> Result<(), Problem> {
    let accepts_body = match route.method {
        Method::GET => false,
        // A `DELETE` that takes query parameters accepts the same values in a body.
        Method::DELETE => !route.parameters.is_empty(),
        _ => true,
    };
    if !accepts_body && has_body(headers) {
        return Err(Problem::new(
            Kind::InvalidRequest,
            "this route does not accept a request body; send the request without one",
        ));
    }
    Ok(())
}

/// Returns the API key in the `Authorization` header.
fn bearer_token(headers: &HeaderMap) -> Result<&str, Problem> {
    let mut values = headers.get_all(AUTHORIZATION);
    let Some(header) = values.next() else {
        return Err(Problem::new(
            Kind::ApiKeyMissing,
            "send an API key as Authorization: Bearer <key>",
        ));
    };
    if values.next().is_some() {
        return Err(Problem::new(
            Kind::InvalidRequest,
            "the Authorization header occurs more than once; send it once",
        ));
    }
    let malformed = || {
        Problem::new(
            Kind::InvalidRequest,
            "the Authorization header must have the form Bearer <key>",
        )
    };
    let (scheme, key) = header
        .to_str()
        .ok()
        .and_then(|text| text.split_once(' '))
        .ok_or_else(malformed)?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(Problem::new(
            Kind::ApiKeyMissing,
            "send the API key as Authorization: Bearer <key>",
        ));
    }
    let key = key.trim_start_matches(' ');
    if key.len() > API_KEY_MAX_BYTES && is_jwt(key) {
        return Err(Problem::new(
            Kind::InvalidRequest,
            "the Authorization header contains a JWT; send an API key in the header, and send the JWT as session_jwt to POST /v1/sessions/authenticate",
        ));
    }
    if is_api_key(key) {
        Ok(key)
    } else {
        Err(malformed())
    }
}

/// Returns the hash of a proxy's API key.
fn proxy_key_hash(headers: &HeaderMap) -> Result<SecretHash, Problem> {
    let header = single_header(headers, &PROXY_KEY)
        .map_err(|problem| Problem::new(Kind::ApiKeyInvalid, problem.detail()))?;
    let missing = || {
        Problem::new(
            Kind::ApiKeyMissing,
            "the proxy must send an API key with the sessions:read scope in the Curfew-Api-Key header",
        )
    };
    header
        .map(|key| tokens::hash_api_key(key.trim()))
        .ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    fn headers(values: &[&str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(
                AUTHORIZATION,
                HeaderValue::from_str(value).expect("a header value"),
            );
        }
        headers
    }

    #[test]
    fn api_key_requires_exactly_one_bearer_header() {
        for accepted in ["Bearer k", "bearer k", "BEARER k", "Bearer  k"] {
            assert_eq!(
                bearer_token(&headers(&[accepted])).expect("a key"),
                "k",
                "{accepted}"
            );
        }
        let kind = |values: &[&str]| bearer_token(&headers(values)).expect_err("no key").kind();
        assert_eq!(kind(&[]), Kind::ApiKeyMissing);
        assert_eq!(kind(&["Basic dXNlcjpwYXNz"]), Kind::ApiKeyMissing);
        assert_eq!(kind(&["Bearer k", "Bearer k"]), Kind::InvalidRequest);
        for malformed in [
            "Bearer",
            "Bearer ",
            "Bearer  ",
            "Bearer k k",
            "Bearer k, Bearer l",
            "Bearer k\t",
        ] {
            assert_eq!(kind(&[malformed]), Kind::InvalidRequest, "{malformed:?}");
        }
        assert_eq!(
            kind(&[&format!("Bearer {}", "k".repeat(API_KEY_MAX_BYTES + 1))]),
            Kind::InvalidRequest
        );
    }
}
