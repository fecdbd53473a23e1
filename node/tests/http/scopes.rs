//! Checks the scope of every route on a real node. A key with all other scopes is rejected with an
//! error that names the missing scope, and a key with only that scope is accepted.

use crate::doors::path;
use crate::node::{HttpNode, NewApiKey, node};
use curfew_http::{ROUTES, Route, RouteAccess};
use curfew_service::scope::ApiScope;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use test_support::http::HttpResponse;

/// For each scope, a key with only that scope and a key with all the others.
struct ScopeKeys(BTreeMap<&'static str, (NewApiKey, NewApiKey)>);

impl ScopeKeys {
    fn made(node: HttpNode, scenario: &str) -> Self {
        let names = ApiScope::ALL.map(ApiScope::name);
        let pair = |scope: &'static str| {
            let others: Vec<&str> = names.into_iter().filter(|name| *name != scope).collect();
            (
                node.api_key(&format!("{scenario} only {scope}"), &[scope]),
                node.api_key(&format!("{scenario} all but {scope}"), &others),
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
fn scope_of(route: &Route) -> Option<&'static str> {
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
fn assert_lacks(reply: HttpResponse, scope: &str, what: &str) {
    let reply = reply.expect(403, "insufficient_scope");
    assert!(reply.detail().contains(scope), "{what}: {reply:?}");
    let challenge =
        format!("Bearer realm=\"curfew\", error=\"insufficient_scope\", scope=\"{scope}\"");
    assert_eq!(
        reply.header("www-authenticate"),
        Some(challenge.as_str()),
        "{what}"
    );
}

/// Inviting a member requires every scope, because members have full access.
const EVERY_SCOPE: (&str, &str) = ("POST", "/admin/v1/cluster/invitations");

/// Admin routes that always expose sessions or user IDs.
const SHOW_SESSIONS: [&str; 3] = [
    "/admin/v1/search",
    "/admin/v1/sessions",
    "/admin/v1/sessions/{session_id}",
];

#[test]
fn every_route_needs_exactly_its_own_scope() {
    let node = node();
    let keys = ScopeKeys::made(node, "routes");
    let reader = node.api_key(
        "routes that show sessions",
        &["admin:read", "sessions:read"],
    );
    for route in ROUTES {
        let Some(scope) = scope_of(route) else {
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
        let target = path(route).replace("/9/admit", "/x/admit");
        let what = format!("{method} {}", route.pattern);
        let refused = node.ask_as(keys.all_but(scope), method, &target, None);
        if method == "HEAD" {
            assert_eq!(refused.status, 403, "{what}");
        } else {
            assert_lacks(refused, scope, &what);
        }
        let shows_sessions = SHOW_SESSIONS.contains(&route.pattern);
        if shows_sessions || (method, route.pattern) == EVERY_SCOPE {
            assert_lacks(
                node.ask_as(keys.all_but("sessions:read"), method, &target, None),
                "sessions:read",
                &what,
            );
        }
        if (method, route.pattern) == EVERY_SCOPE {
            continue;
        }
        let shows_revocations = ["rotate", "next"]
            .iter()
            .any(|it| route.pattern == format!("/admin/v1/webhooks/{{webhook}}/{it}"));
        if shows_revocations {
            assert_lacks(
                node.ask_as(keys.only(scope), method, &target, None),
                "revocations:read",
                &what,
            );
            continue;
        }
        let key = if shows_sessions {
            &reader.key
        } else {
            keys.only(scope)
        };
        let let_in = node.ask_as(key, method, &target, None);
        assert!(
            !matches!(let_in.status, 401 | 403 | 500),
            "{what}: {let_in:?}"
        );
    }
}

/// Returns the method, path, body, and scopes of requests that need an additional scope. The bulk
/// revocation is a dry run, because other tests share this node.
fn more_than_the_route(
    node: HttpNode,
) -> Vec<(&'static str, &'static str, Value, [&'static str; 2])> {
    let session = node.start("scopes-1");
    let extend = json!({"session_token": session.token, "extend_seconds": 60});
    let end_all = json!({"issued_before": "2026-01-01T00:00:00.000Z", "dry_run": true});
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
            end_all,
            ["sessions:revoke", "admin:write"],
        ),
    ]
}

#[test]
fn powerful_requests_need_a_second_scope() {
    let node = node();
    for (method, target, body, [of_route, more]) in more_than_the_route(node) {
        let enough = node.api_key(&format!("{target} {more}"), &[of_route, more]);
        let others: Vec<&str> = ApiScope::ALL
            .into_iter()
            .map(ApiScope::name)
            .filter(|name| *name != more)
            .collect();
        let too_little = node.api_key(&format!("{target} without {more}"), &others);
        assert_lacks(
            node.ask_as(&too_little.key, method, target, Some(&body)),
            more,
            target,
        );
        node.ask_as(&enough.key, method, target, Some(&body))
            .expect(200, "");
    }
}
