//! The statuses, errors, and headers that a route can return.

use crate::request::call::Effect;
use crate::request::route::{Route, RouteAccess};
use actix_web::http::Method;
use curfew_service::error::Kind;
use std::collections::{BTreeMap, BTreeSet};

/// Routes that return 304 if `If-None-Match` contains the current `ETag`.
const CACHEABLE_ROUTES: [&str; 4] = [
    "/.well-known/jwks.json",
    "/keys/{kid}.pem",
    "/console",
    "/console/{file}",
];
/// Non-cacheable routes that return an `ETag`, except for `DELETE`.
const VERSIONED_ROUTES: [&str; 4] = [
    "/v1/sessions",
    "/v1/sessions/{session_id}",
    SESSION_DATA_ROUTE,
    "/admin/v1/policy",
];

/// The session data route, whose body is not JSON.
pub(super) const SESSION_DATA_ROUTE: &str = "/v1/sessions/{session_id}/data";

impl Route {
    pub(super) fn is_cacheable(&self) -> bool {
        CACHEABLE_ROUTES.contains(&self.pattern)
    }

    /// Returns whether the route can write. This includes `authenticate`, which can extend a
    /// session.
    pub(super) fn may_write(&self) -> bool {
        self.effect.is_write() || self.errors.contains(&Kind::IdempotencyKeyReused)
    }

    /// Returns the name and description of each response header for `status`.
    pub fn headers(&self, status: u16) -> Vec<(&'static str, &'static str)> {
        let mut headers = vec![(
            "X-Request-Id",
            "The request ID that appears in errors and logs.",
        )];
        if status == self.status && self.may_write() {
            headers.push((
                "Curfew-Position",
                "The position of the write. Send it with any read that must reflect the write.",
            ));
            headers.push((
                "Idempotency-Replayed",
                "`true` if the write was made by an earlier request with the same `Idempotency-Key`.",
            ));
        }
        let is_success = status == self.status || status == 304;
        if is_success
            && (self.is_cacheable()
                || VERSIONED_ROUTES.contains(&self.pattern) && self.method != Method::DELETE)
        {
            headers.push(("ETag", "The version of the returned resource."));
        }
        if is_success && self.is_cacheable() && !self.pattern.starts_with("/console") {
            headers.push((
                "Access-Control-Allow-Origin",
                "Always `*`, so that any web page can read the public keys.",
            ));
            headers.push((
                "Curfew-Stale",
                "`true` if the node is stale, in which case its keys may be outdated.",
            ));
        }
        if status == 201 && self.pattern == "/console/session" {
            headers.push((
                "Curfew-Console-Secret",
                "The value to send in a header of the same name, together with the cookie.",
            ));
        } else if status == 201 {
            headers.push(("Location", "The path of the created resource."));
        }
        match (self.access, status) {
            (RouteAccess::Proxy(_), 200) => {
                headers.push(("X-Session-User", "The user ID, percent-encoded."));
                headers.push(("X-Session-Id", "The session ID."));
            }
            (RouteAccess::Proxy(_), _) => {
                headers.push(("Curfew-Error", "The `code` of the error."))
            }
            _ => {}
        }
        match status {
            401 | 403 => headers.push((
                "WWW-Authenticate",
                "Which credential or scope is missing or invalid.",
            )),
            429 | 503 => headers.push((
                "Retry-After",
                "How long to wait before retrying, in seconds.",
            )),
            _ => {}
        }
        headers
    }

    pub(super) fn errors_by_status(&self) -> BTreeMap<u16, Vec<Kind>> {
        if let RouteAccess::Proxy(_) = self.access {
            let user_errors = vec![
                Kind::InvalidRequest,
                Kind::TokenMissing,
                Kind::TokenInvalid,
                Kind::TokenExpired,
                Kind::SessionNotFound,
                Kind::SessionRevoked,
                Kind::SessionExpired,
            ];
            let node_errors = vec![
                Kind::InvalidField,
                Kind::ApiKeyMissing,
                Kind::ApiKeyInvalid,
                Kind::InsufficientScope,
                Kind::NodeStale,
            ];
            return BTreeMap::from([
                (401, user_errors),
                (403, node_errors.clone()),
                (503, node_errors),
            ]);
        }
        let mut kinds = vec![
            Kind::InvalidRequest,
            Kind::CredentialInQuery,
            Kind::UnknownField,
            Kind::InvalidField,
            Kind::Internal,
            Kind::NodeStale,
        ];
        if self.access == RouteAccess::User {
            kinds.extend([
                Kind::TokenMissing,
                Kind::TokenInvalid,
                Kind::SessionNotFound,
                Kind::SessionRevoked,
                Kind::SessionExpired,
                Kind::InsufficientScope,
                Kind::NotFormed,
                Kind::Overloaded,
            ]);
        } else if self.access == RouteAccess::Provider {
            kinds.extend([
                Kind::ProviderTokenInvalid,
                Kind::UnknownProvider,
                Kind::BodyTimeout,
                Kind::BodyTooLarge,
                Kind::ProviderKeysMissing,
                Kind::LogoutUnconfirmed,
                Kind::Overloaded,
                Kind::Draining,
            ]);
        } else if self.access != RouteAccess::Open {
            kinds.extend([
                Kind::ApiKeyMissing,
                Kind::ApiKeyInvalid,
                Kind::InsufficientScope,
                Kind::NotFormed,
                Kind::Overloaded,
            ]);
        }
        if self.effect == Effect::Read {
            kinds.push(Kind::PositionAhead);
        }
        if self.request_schema.is_some() || matches!(self.access, RouteAccess::Client(_)) {
            kinds.extend([
                Kind::InvalidJson,
                Kind::BodyTimeout,
                Kind::BodyTooLarge,
                Kind::UnsupportedMediaType,
            ]);
        }
        if self.effect.is_write() {
            kinds.extend([
                Kind::NoLeader,
                Kind::DiskFull,
                Kind::Draining,
                Kind::OutcomeUnknown,
                Kind::Conflict,
                Kind::FirstResponseGone,
            ]);
            // The `Idempotency-Key` is bound to the body, so the body is read even if the route
            // takes none.
            kinds.extend([
                Kind::IdempotencyKeyReused,
                Kind::TooManyIdempotentWrites,
                Kind::BodyTimeout,
                Kind::BodyTooLarge,
            ]);
        }
        kinds.extend(self.errors);
        let mut by_status: BTreeMap<u16, Vec<Kind>> = BTreeMap::new();
        for kind in kinds {
            let group = by_status.entry(kind.status()).or_default();
            if !group.contains(&kind) {
                group.push(kind);
            }
        }
        by_status
    }

    /// Returns the route's documented status codes.
    pub fn statuses(&self) -> BTreeSet<u16> {
        let not_modified = self.is_cacheable().then_some(304);
        self.errors_by_status()
            .into_keys()
            .chain([self.status])
            .chain(not_modified)
            .collect()
    }
}
