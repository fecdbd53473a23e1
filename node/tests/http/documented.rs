//! Checks the OpenAPI document and docs/reference/http-api.md against the node. Every route and every
//! error code is documented, and every example gets the response that the document shows.

use crate::node::{HttpNode, KEY, node, start_with_default_timers};
use curfew_http::{ROUTES, RouteAccess};
use curfew_service::error::Kind;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use test_support::http::HttpResponse;

const REFERENCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference");

fn page() -> String {
    std::fs::read_to_string(format!("{REFERENCE}/http-api.md")).expect("the page is there")
}

fn document() -> Value {
    let reply = crate::client::send(node().api, "GET", "/openapi.json", &[], b"");
    reply.expect(200, "").body
}

fn operation<'a>(document: &'a Value, method: &str, pattern: &str) -> &'a Value {
    &document["paths"][pattern][method.to_lowercase()]
}

fn parameters(operation: &Value) -> &[Value] {
    operation["parameters"].as_array().expect("a list")
}

#[test]
fn copy_of_the_document_is_current() {
    let path = format!("{REFERENCE}/openapi.json");
    let served = format!("{:#}\n", document());
    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        std::fs::write(&path, &served).expect("the copy can be written");
    }
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|copy| copy == served),
        "docs/reference/openapi.json differs from /openapi.json; write it again with \
         `UPDATE_OPENAPI=1 cargo test --workspace --test http documented`"
    );
}

#[test]
fn every_route_documents_its_scope_and_parameters() {
    let document = document();
    for route in ROUTES {
        let name = format!("{} {}", route.method, route.pattern);
        let operation = operation(&document, route.method.as_str(), route.pattern);
        let text = |member: &str| operation[member].as_str().unwrap_or_default();
        let summary = text("summary");
        assert!(
            !summary.is_empty() && !summary.contains(". "),
            "the summary of {name} must be one sentence"
        );
        let scope = match route.access {
            RouteAccess::Scope(scope) | RouteAccess::Client(scope) | RouteAccess::Proxy(scope) => {
                scope.name()
            }
            RouteAccess::Metrics => "admin:read",
            _ => "",
        };
        assert!(
            text("description").contains(scope)
                && operation["security"].to_string().contains(scope),
            "{name} does not name {scope}"
        );
        for parameter in route.parameters {
            let describes = |it: &Value| it["name"] == *parameter && it["description"] != "";
            assert!(
                parameters(operation).iter().any(describes),
                "{name} does not describe the parameter {parameter}"
            );
        }
    }
}

#[test]
fn page_names_only_real_routes() {
    let page = page();
    let quoted = page.split('`').skip(1).step_by(2);
    let named: Vec<_> = quoted.filter_map(|text| text.split_once(" /")).collect();
    assert!(named.len() > 20, "there are {}", named.len());
    for (method, path) in named {
        let is_named =
            |route: &curfew_http::Route| route.method == method && route.pattern[1..] == *path;
        assert!(ROUTES.iter().any(is_named), "{method} /{path} is no route");
    }
}

#[test]
fn every_code_is_documented_with_its_status() {
    let page = page();
    let (_, errors) = page.split_once("\n## Errors\n").expect("a list of errors");
    for kind in Kind::ALL {
        let (code, status) = (format!("`{}`", kind.code()), format!("{} ", kind.status()));
        assert!(
            errors
                .split("\n| ")
                .any(|item| item.starts_with(&status) && item.contains(&code)),
            "{kind:?} is not documented"
        );
    }
}

pub(crate) fn fits(pattern: &str, path: &str) -> bool {
    let part_fits = |(pattern, part): (&str, &str)| pattern.starts_with('{') || pattern == part;
    pattern.matches('/').count() == path.matches('/').count()
        && pattern.split('/').zip(path.split('/')).all(part_fits)
}

/// Response headers that clients may depend on.
const TELLING: [&str; 12] = [
    "access-control-allow-origin",
    "curfew-error",
    "curfew-position",
    "curfew-stale",
    "etag",
    "idempotency-replayed",
    "location",
    "retry-after",
    "www-authenticate",
    "x-request-id",
    "x-session-id",
    "x-session-user",
];

/// Asserts that `/openapi.json` declares the response's status and headers. `client::send` calls
/// this for every response.
#[track_caller]
pub(crate) fn must_be_declared(method: &str, target: &str, reply: &HttpResponse) {
    let (method, path) = (
        if method == "HEAD" { "GET" } else { method },
        target.split('?').next().unwrap_or(target),
    );
    // If several patterns match, the first one wins.
    let pattern = ROUTES
        .iter()
        .find(|route| fits(route.pattern, path))
        .map(|route| route.pattern);
    let Some(route) = ROUTES
        .iter()
        .find(|route| Some(route.pattern) == pattern && route.method == method)
    else {
        return;
    };
    // These codes can mean that the route exists only on the other listener.
    let is_answer_of_route =
        route.listeners.len() > 1 || !matches!(reply.problem(), "not_found" | "method_not_allowed");
    assert!(
        !is_answer_of_route || route.statuses().contains(&reply.status),
        "{method} {target} is not to answer {reply:?}"
    );
    let declared = route.headers(reply.status);
    for name in TELLING
        .iter()
        .filter(|name| is_answer_of_route && reply.header(name).is_some())
    {
        assert!(
            declared
                .iter()
                .any(|(known, _)| known.eq_ignore_ascii_case(name)),
            "{method} {target} is not to send {name}: {reply:?}"
        );
    }
}

#[test]
fn openapi_document_is_served() {
    let document =
        crate::client::send(node().api, "GET", "/openapi.json", &[], b"").expect(200, "");
    assert_eq!(
        (document.header("content-type"), &document.body["openapi"]),
        (Some("application/json"), &json!("3.1.0"))
    );
    let start = &document.body["paths"]["/v1/sessions"]["post"];
    assert_eq!(start["security"], json!([{"ApiKey": ["sessions:write"]}]));
    assert_eq!(
        start["requestBody"]["content"]["application/json"]["schema"]["$ref"],
        "#/components/schemas/StartRequest"
    );
    let start = &document.body["components"]["schemas"]["StartRequest"];
    assert_eq!(
        start["properties"]["user_id"]["type"],
        json!(["string", "null"])
    );
}

/// The routes that have an example. Order matters, because later examples depend on earlier ones.
const EXAMPLES: &[(&str, &str)] = &[
    ("POST", "/v1/sessions"),
    ("POST", "/v1/sessions/authenticate"),
    ("GET", "/v1/sessions/{session_id}"),
    ("GET", "/v1/users/{user_id}/sessions"),
    ("PATCH", "/v1/sessions/{session_id}"),
    ("DELETE", "/v1/sessions/{session_id}"),
    ("POST", "/v1/sessions/revoke"),
    ("GET", "/v1/sessions/{session_id}/explain"),
    ("POST", "/v1/sessions/explain"),
    ("GET", "/v1/devices"),
    ("POST", "/v1/devices/end"),
    ("GET", "/.well-known/jwks.json"),
    ("GET", "/v1/revocations"),
    ("GET", "/v1/revocations/export"),
    ("GET", "/.well-known/oauth-authorization-server"),
    ("POST", "/oauth2/introspect"),
    ("POST", "/oauth2/revoke"),
    ("GET", "/livez"),
    ("GET", "/readyz"),
    ("GET", "/v1/findings"),
    ("GET", "/admin/v1/cluster"),
    ("POST", "/admin/v1/cluster/invitations"),
    ("POST", "/admin/v1/cluster/snapshots"),
    ("GET", "/admin/v1/policy"),
    ("GET", "/admin/v1/policy/settings"),
    ("PATCH", "/admin/v1/policy"),
    ("POST", "/admin/v1/applications"),
    ("POST", "/admin/v1/api-keys"),
    ("POST", "/admin/v1/sessions/import"),
    ("GET", "/admin/v1/audit"),
    ("POST", "/admin/v1/search"),
    ("GET", "/admin/v1/sessions"),
    ("GET", "/admin/v1/activity"),
];

/// Response fields that later requests need, and their placeholder values in the examples.
const PLACEHOLDERS: [(&str, &str); 3] = [
    ("session_id", "ses_HsTA2AI3JSeru_YkMBu4qw"),
    ("session_token", "cft_..."),
    ("session_jwt", "eyJ..."),
];

fn shown_response(operation: &Value) -> Option<&Value> {
    let mut responses = operation["responses"].as_object()?.values();
    responses.find_map(|response| response["content"]["application/json"].get("example"))
}

/// Builds an operation's example request as a request line followed by the body.
fn shown_request(operation: &Value, method: &str, pattern: &str) -> String {
    let mut request = format!("{method} {pattern}");
    for parameter in parameters(operation) {
        let Some(example) = parameter.get("example") else {
            continue;
        };
        let name = parameter["name"].as_str().expect("a name");
        let value = example.to_string().replace('"', "");
        request = match parameter["in"].as_str() {
            Some("path") => request.replace(&format!("{{{name}}}"), &value),
            _ if request.contains('?') => format!("{request}&{name}={value}"),
            _ => format!("{request}?{name}={value}"),
        };
    }
    let content = &operation["requestBody"]["content"];
    let token = content["application/x-www-form-urlencoded"]["example"]["token"].as_str();
    match (content["application/json"].get("example"), token) {
        (Some(body), _) => format!("{request}\n{body}"),
        (None, Some(token)) => format!("{request}\ntoken={token}"),
        (None, None) => request,
    }
}

#[test]
fn every_example_is_in_the_list() {
    let document = document();
    let routes = ROUTES
        .iter()
        .map(|route| (route.method.as_str(), route.pattern));
    let with_example: BTreeSet<_> = routes
        .filter(|(method, pattern)| shown_response(operation(&document, method, pattern)).is_some())
        .collect();
    assert_eq!(with_example, EXAMPLES.iter().copied().collect());
}

#[test]
fn every_example_is_answered_as_it_shows() {
    // Use a dedicated node, because some examples assume that nothing else has been revoked.
    let ((node, stopper), document) = (start_with_default_timers("http-documented"), document());
    let mut known: BTreeMap<&str, String> = BTreeMap::new();
    for (method, pattern) in EXAMPLES {
        if *pattern == "/v1/devices" {
            // The first session has ended, and the examples from here on need an active one.
            known.insert("cft_...", node.start_with(&json!({"user_id": "eve"})).token);
        }
        let operation = operation(&document, method, pattern);
        let request = known.iter().fold(
            shown_request(operation, method, pattern),
            |text, (placeholder, value)| text.replace(placeholder, value),
        );
        let is_of_user = pattern.starts_with("/v1/devices");
        let key = if is_of_user { &known["cft_..."] } else { KEY };
        let reply = ask(node, key, &request);
        assert!((200..300).contains(&reply.status), "{request}: {reply:?}");
        let shown = shown_response(operation).expect("an example");
        compare(&request, "", shown, &reply.body);
        for (name, placeholder) in PLACEHOLDERS {
            let value = reply
                .body
                .get(name)
                .or_else(|| reply.body["session"].get(name))
                .and_then(Value::as_str);
            known.extend(value.map(|value| (placeholder, value.to_owned())));
        }
    }
    stopper.stop().expect("the node stops");
}

fn ask(node: HttpNode, key: &str, request: &str) -> HttpResponse {
    let (head, body) = request.split_once('\n').unwrap_or((request, ""));
    let (method, target) = head.split_once(' ').expect("a method and a path");
    if target.starts_with("/oauth2/") {
        let bearer = format!("Bearer {key}");
        let headers = [
            ("Authorization", bearer.as_str()),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        return crate::client::send(node.api, method, target, &headers, body.as_bytes());
    }
    let body: Option<Value> =
        (!body.is_empty()).then(|| serde_json::from_str(body).expect("the body is JSON"));
    node.ask_as(key, method, target, body.as_ref())
}

/// Compares field names and types recursively, ignoring values.
#[track_caller]
fn compare(request: &str, at: &str, shown: &Value, real: &Value) {
    match (shown, real) {
        (Value::Object(shown), Value::Object(real)) => {
            let free = ["attributes", "claims", "acr"]
                .iter()
                .any(|name| at.ends_with(name));
            let names = |members: &serde_json::Map<String, Value>| {
                members.keys().cloned().collect::<Vec<_>>()
            };
            assert!(
                free || names(shown) == names(real),
                "{request}: {at} has {:?}, the example shows {:?}",
                names(real),
                names(shown)
            );
            for (name, shown) in shown.iter().filter(|_| !free) {
                compare(request, &format!("{at}.{name}"), shown, &real[name]);
            }
        }
        (Value::Array(shown), Value::Array(real)) => {
            if let (Some(shown), Some(real)) = (shown.first(), real.first()) {
                compare(request, &format!("{at}[0]"), shown, real);
            }
        }
        (Value::Null, _) | (_, Value::Null) => {}
        _ => assert_eq!(
            std::mem::discriminant(shown),
            std::mem::discriminant(real),
            "{request}: {at} is {real}, the example shows {shown}"
        ),
    }
}
