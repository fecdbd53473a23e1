//! Checks the scope of every route on a real node. A key with all other scopes is rejected with an
//! error that names the missing scope, and a key with only that scope is accepted.

use crate::admission::sample_path;
use crate::node::{HttpNode, NewApiKey, node};
use curfew_http::{ROUTES, Route, RouteAccess};
use curfew_service::scope::ApiScope;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use test_support::http::HttpResponse;

/// For each scope, a key with only that scope and a key with all the others.
struct ScopeKeys(BTreeMap<&'static str, (NewApiKey, NewApiKey)>);

impl ScopeKeys {
    fn create(node: HttpNode, scenario: &str) -> Self {
        let names = ApiScope::ALL.map(ApiScope::name);
        let pair = |scope: &'static str| {
            let others: Vec<&str> = names.into_iter().filter(|name| *name != scope).collect();
            (
                node.create_api_key(&format!("{scenario} only {scope}"), &[scope]),
                node.create_api_key(&format!("{scenario} all but {scope}"), &others),
            )
        };
        Self(
            names
                .into_iter()
                .map(|scope| (scope, pair(scope)))
                .collect(),
        )
    }

    fn only(&self, scope: &str) -> &str {
        &self.0[scope].0.key
    }

    fn all_but(&self, scope: &str) -> &str {
        &self.0[scope].1.key
    }
}

/// Returns the scope that a route requires of a bearer API key, if any.
fn required_scope(route: &Route) -> Option<&'static str> {
    match route.access {
        // Client, proxy, and user routes authenticate differently and are tested separately.
        RouteAccess::Open | RouteAccess::Client(_) | RouteAccess::Proxy(_) | RouteAccess::User => {
            None
        }
        RouteAccess::AnyKey | RouteAccess::Provider => None,
        RouteAccess::Metrics => Some(ApiScope::AdminRead.name()),
        RouteAccess::Scope(scope) => Some(scope.name()),
    }
}

#[track_caller]
fn assert_missing_scope(response: HttpResponse, scope: &str, context: &str) {
    let response = response.expect(403, "insufficient_scope");
    assert!(response.detail().contains(scope), "{context}: {response:?}");
    let challenge =
        format!("Bearer realm=\"curfew\", error=\"insufficient_scope\", scope=\"{scope}\"");
    assert_eq!(
        response.header("www-authenticate"),
        Some(challenge.as_str()),
        "{context}"
    );
}

/// Inviting a member requires every scope, because members have full access.
const ALL_SCOPES_ROUTE: (&str, &str) = ("POST", "/admin/v1/cluster/invitations");

/// Admin routes that always expose sessions or user IDs.
const SESSION_EXPOSING_ROUTES: [&str; 3] = [
    "/admin/v1/search",
    "/admin/v1/sessions",
    "/admin/v1/sessions/{session_id}",
];

#[test]
fn every_route_needs_exactly_its_own_scope() {
    let node = node();
    let keys = ScopeKeys::create(node, "routes");
    let reader = node.create_api_key(
        "routes that show sessions",
        &["admin:read", "sessions:read"],
    );
    for route in ROUTES {
        let Some(scope) = required_scope(route) else {
            continue;
        };
        // HEAD returns the same status without starting an endless stream.
        let method = if route.pattern.ends_with("/stream") {
            "HEAD"
        } else {
            route.method.as_str()
        };
        // The node would wait ten seconds for node 9 to appear, but rejects a malformed ID
        // immediately.
        let target = sample_path(route).replace("/9/admit", "/x/admit");
        let context = format!("{method} {}", route.pattern);
        let rejection = node.request_as(keys.all_but(scope), method, &target, None);
        if method == "HEAD" {
            assert_eq!(rejection.status, 403, "{context}");
        } else {
            assert_missing_scope(rejection, scope, &context);
        }
        let shows_sessions = SESSION_EXPOSING_ROUTES.contains(&route.pattern);
        if shows_sessions || (method, route.pattern) == ALL_SCOPES_ROUTE {
            assert_missing_scope(
                node.request_as(keys.all_but("sessions:read"), method, &target, None),
                "sessions:read",
                &context,
            );
        }
        if (method, route.pattern) == ALL_SCOPES_ROUTE {
            continue;
        }
        let shows_revocations = ["rotate", "next"]
            .iter()
            .any(|action| route.pattern == format!("/admin/v1/webhooks/{{webhook}}/{action}"));
        if shows_revocations || (method, route.pattern) == ("POST", "/admin/v1/webhooks") {
            assert_missing_scope(
                node.request_as(keys.only(scope), method, &target, None),
                "revocations:read",
                &context,
            );
            continue;
        }
        let key = if shows_sessions {
            &reader.key
        } else {
            keys.only(scope)
        };
        let response = node.request_as(key, method, &target, None);
        assert!(
            !matches!(response.status, 401 | 403 | 500),
            "{context}: {response:?}"
        );
    }
}

/// Returns the method, path, body, and scopes of requests that need an additional scope. The bulk
/// revocation is a dry run, because other tests share this node.
fn requests_needing_extra_scope(
    node: HttpNode,
) -> Vec<(&'static str, &'static str, Value, [&'static str; 2])> {
    let session = node.create_session("scopes-1");
    let extend = json!({"session_token": session.token, "extend_seconds": 60});
    let revoke_all = json!({"issued_before": "2026-01-01T00:00:00.000Z", "dry_run": true});
    vec![
        (
            "POST",
            "/v1/sessions/authenticate",
            extend,
            ["sessions:read", "sessions:write"],
        ),
        (
            "POST",
            "/v1/sessions/revoke",
            revoke_all,
            ["sessions:revoke", "admin:write"],
        ),
    ]
}

#[test]
fn privileged_requests_need_a_second_scope() {
    let node = node();
    for (method, target, body, [route_scope, extra_scope]) in requests_needing_extra_scope(node) {
        let authorized_key = node.create_api_key(
            &format!("{target} {extra_scope}"),
            &[route_scope, extra_scope],
        );
        let others: Vec<&str> = ApiScope::ALL
            .into_iter()
            .map(ApiScope::name)
            .filter(|name| *name != extra_scope)
            .collect();
        let unauthorized_key =
            node.create_api_key(&format!("{target} without {extra_scope}"), &others);
        assert_missing_scope(
            node.request_as(&unauthorized_key.key, method, target, Some(&body)),
            extra_scope,
            target,
        );
        node.request_as(&authorized_key.key, method, target, Some(&body))
            .expect(200, "");
    }
}
