//! Checks the OpenAPI document and docs/reference/http-api.md against the node. Every route and every
//! error code is documented, and every example gets the response that the document shows.

use crate::node::{HttpNode, ROOT_KEY, node, start_with_default_timers};
use curfew_http::{ROUTES, RouteAccess};
use curfew_service::error::Kind;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use test_support::http::HttpResponse;
use test_support::openapi::inline_refs;

const REFERENCE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference");

fn read_reference_page() -> String {
    std::fs::read_to_string(format!("{REFERENCE_DIR}/http-api.md")).expect("http-api.md exists")
}

/// Returns the OpenAPI document with its shared parameters and responses inlined.
fn fetch_openapi() -> Value {
    let response = crate::client::send(node().api, "GET", "/openapi.json", &[], b"");
    inline_refs(&response.expect(200, "").body)
}

fn operation<'a>(document: &'a Value, method: &str, pattern: &str) -> &'a Value {
    &document["paths"][pattern][method.to_lowercase()]
}

fn parameters(operation: &Value) -> &[Value] {
    operation["parameters"].as_array().expect("a list")
}

#[test]
fn checked_in_openapi_document_is_up_to_date() {
    let path = format!("{REFERENCE_DIR}/openapi.json");
    let served = format!("{:#}\n", node().get("/openapi.json").expect(200, "").body)
        .replace(&node().api.to_string(), "127.0.0.1:7400")
        .replace(&node().admin.to_string(), "127.0.0.1:7401");
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|copy| copy == served),
        "docs/reference/openapi.json differs from /openapi.json; regenerate it with \
         `scripts/generate-docs`"
    );
}

#[test]
fn every_route_documents_its_scope_and_parameters() {
    let document = fetch_openapi();
    for route in ROUTES {
        let name = format!("{} {}", route.method, route.pattern);
        let operation = operation(&document, route.method.as_str(), route.pattern);
        let text = |field: &str| operation[field].as_str().unwrap_or_default();
        let summary = text("summary");
        assert!(
            (1..=32).contains(&summary.len()) && !summary.contains('.'),
            "the summary of {name} must be a short title, such as \"Create a session\""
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
            "{name} does not mention {scope}"
        );
        let path_parameters = route.pattern.split(['{', '}']).skip(1).step_by(2);
        for parameter in path_parameters.chain(route.parameters.iter().copied()) {
            let describes =
                |entry: &Value| entry["name"] == parameter && entry["description"] != "";
            assert!(
                parameters(operation).iter().any(describes),
                "{name} does not describe the parameter {parameter}"
            );
        }
    }
}

#[test]
fn reference_page_mentions_only_existing_routes() {
    let index = std::fs::read_to_string(format!("{REFERENCE_DIR}/api/README.md")).unwrap();
    let page = read_reference_page() + &index;
    let code_spans = page.split('`').skip(1).step_by(2);
    let mentioned_routes: Vec<_> = code_spans
        .filter_map(|text| text.split_once(" /"))
        .collect();
    assert!(
        mentioned_routes.len() > 20,
        "there are {}",
        mentioned_routes.len()
    );
    for (method, path) in mentioned_routes {
        let matches_route =
            |route: &curfew_http::Route| route.method == method && route.pattern[1..] == *path;
        assert!(
            ROUTES.iter().any(matches_route),
            "{method} /{path} is not a route"
        );
    }
}

#[test]
fn every_error_code_is_documented_with_its_status() {
    let page = read_reference_page();
    let (_, errors) = page.split_once("\n## Errors\n").expect("a list of errors");
    for kind in Kind::ALL {
        let code = format!("`{}`", kind.code());
        let status = format!("{} ", kind.status());
        assert!(
            errors
                .split("\n| ")
                .any(|item| item.starts_with(&status) && item.contains(&code)),
            "{kind:?} is not documented"
        );
    }
}

pub(crate) fn matches_pattern(pattern: &str, path: &str) -> bool {
    let segment_matches =
        |(pattern, segment): (&str, &str)| pattern.starts_with('{') || pattern == segment;
    pattern.matches('/').count() == path.matches('/').count()
        && pattern.split('/').zip(path.split('/')).all(segment_matches)
}

/// Response headers that clients may depend on.
const DOCUMENTED_HEADERS: [&str; 12] = [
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
pub(crate) fn assert_documented(method: &str, target: &str, response: &HttpResponse) {
    let method = if method == "HEAD" { "GET" } else { method };
    let path = target.split('?').next().unwrap_or(target);
    // If several patterns match, the first one wins.
    let pattern = ROUTES
        .iter()
        .find(|route| matches_pattern(route.pattern, path))
        .map(|route| route.pattern);
    let Some(route) = ROUTES
        .iter()
        .find(|route| Some(route.pattern) == pattern && route.method == method)
    else {
        return;
    };
    // These codes can mean that the route exists only on the other listener.
    let reached_route = route.listeners.len() > 1
        || !matches!(response.problem_code(), "not_found" | "method_not_allowed");
    assert!(
        !reached_route || route.statuses().contains(&response.status),
        "{method} {target} returned an undocumented status: {response:?}"
    );
    let declared = route.headers(response.status);
    for name in DOCUMENTED_HEADERS
        .iter()
        .filter(|name| reached_route && response.header(name).is_some())
    {
        assert!(
            declared
                .iter()
                .any(|(header, _)| header.eq_ignore_ascii_case(name)),
            "{method} {target} returned the undocumented header {name}: {response:?}"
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
    let operation = &document.body["paths"]["/v1/sessions"]["post"];
    assert_eq!(
        operation["security"],
        json!([{"ApiKey": ["sessions:write"]}])
    );
    assert_eq!(
        operation["requestBody"]["content"]["application/json"]["schema"]["$ref"],
        "#/components/schemas/StartRequest"
    );
    let schema = &document.body["components"]["schemas"]["StartRequest"];
    assert_eq!(
        schema["properties"]["user_id"]["type"],
        json!(["string", "null"])
    );
}

#[test]
fn examples_use_the_addresses_of_the_serving_node() {
    let (api, admin) = (node().api, node().admin);
    for listener in [api, admin] {
        let document = crate::client::send(listener, "GET", "/openapi.json", &[], b"").body;
        assert_eq!(document["servers"][0]["url"], format!("http://{listener}"));
        for (address, path) in [(api, "/v1/sessions"), (admin, "/admin/v1/api-keys")] {
            let example = operation(&document, "POST", path)["x-codeSamples"].to_string();
            assert!(
                example.contains(&format!("'http://{address}{path}'")),
                "{example}"
            );
        }
    }
}

#[test]
fn root_of_each_listener_links_to_the_reference() {
    for (address, listener) in [(node().api, "api"), (node().admin, "admin")] {
        let request = |method, path: &str| {
            crate::client::send(address, method, path, &[], b"").expect(200, "")
        };
        let info = request("GET", "/").body;
        assert_eq!([&info["name"], &info["listener"]], ["Curfew", listener]);
        let document = request("GET", info["openapi"].as_str().unwrap());
        assert_eq!(document.body["info"]["title"], "Curfew");
        let page = request("GET", info["docs"].as_str().unwrap());
        assert_eq!(
            page.header("content-type"),
            Some("text/html; charset=utf-8")
        );
        let policy = page.header("content-security-policy").unwrap();
        assert!(
            policy.starts_with("default-src 'none';") && !policy.contains("http"),
            "{policy}"
        );
        let script = request("HEAD", "/docs/rapidoc.js");
        assert_eq!(script.header("content-encoding"), Some("gzip"));
    }
}

/// The examples that work on a single new node. Later ones depend on earlier ones.
/// `scripts/test deployments` checks all of them.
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
    ("POST", "/v1/batch"),
    ("POST", "/v1/sessions/data/read"),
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

fn example_response(operation: &Value) -> Option<&Value> {
    let mut responses = operation["responses"].as_object()?.values();
    responses.find_map(|response| response["content"]["application/json"].get("example"))
}

/// Builds an operation's example request as a request line followed by the body.
fn example_request(operation: &Value, method: &str, pattern: &str) -> String {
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
fn every_json_operation_has_an_example_response() {
    let document = fetch_openapi();
    for route in ROUTES {
        let operation = operation(&document, route.method.as_str(), route.pattern);
        let mut responses = operation["responses"]
            .as_object()
            .expect("responses")
            .iter();
        let returns_json = responses.any(|(status, response)| {
            status.starts_with('2') && response["content"].get("application/json").is_some()
        });
        let has_example = example_response(operation).is_some();
        assert_eq!(
            has_example, returns_json,
            "{} {}",
            route.method, route.pattern
        );
    }
}

#[test]
fn responses_match_documented_examples() {
    // Use a dedicated node, because some examples assume that nothing else has been revoked.
    let (node, stopper) = start_with_default_timers("http-documented");
    let document = fetch_openapi();
    let mut substitutions: BTreeMap<&str, String> = BTreeMap::new();
    for (method, pattern) in EXAMPLES {
        if *pattern == "/v1/devices" {
            // The first session has ended, and the examples from here on need an active one.
            substitutions.insert(
                "cft_...",
                node.create_session_with(&json!({"user_id": "eve", "claims": {"role": "admin"}}))
                    .token,
            );
        }
        if *pattern == "/v1/sessions/revoke" {
            // A revocation has a receipt only if it ends a session.
            node.create_session_with(&json!({"user_id": "ada"}));
        }
        let operation = operation(&document, method, pattern);
        let request = substitutions.iter().fold(
            example_request(operation, method, pattern),
            |text, (placeholder, value)| text.replace(placeholder, value),
        );
        let is_user_route = pattern.starts_with("/v1/devices");
        let key = if is_user_route {
            &substitutions["cft_..."]
        } else {
            ROOT_KEY
        };
        let response = send_example(node, key, &request);
        assert!(
            (200..300).contains(&response.status),
            "{request}: {response:?}"
        );
        let example = example_response(operation).expect("an example");
        assert_same_structure(&request, "", example, &response.body);
        for (name, placeholder) in PLACEHOLDERS {
            let value = response
                .body
                .get(name)
                .or_else(|| response.body["session"].get(name))
                .and_then(Value::as_str);
            substitutions.extend(value.map(|value| (placeholder, value.to_owned())));
        }
    }
    stopper.stop().expect("the node stops");
}

fn send_example(node: HttpNode, key: &str, request: &str) -> HttpResponse {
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
    node.request_as(key, method, target, body.as_ref())
}

/// Compares field names and types recursively, ignoring values.
#[track_caller]
fn assert_same_structure(request: &str, path: &str, example: &Value, actual: &Value) {
    match (example, actual) {
        (Value::Object(example), Value::Object(actual)) => {
            let is_free_form = ["attributes", "claims", "acr"]
                .iter()
                .any(|name| path.ends_with(name));
            let names = |fields: &serde_json::Map<String, Value>| {
                fields.keys().cloned().collect::<Vec<_>>()
            };
            assert!(
                is_free_form || names(example) == names(actual),
                "{request}: {path} has {:?}, the example shows {:?}",
                names(actual),
                names(example)
            );
            for (name, example) in example.iter().filter(|_| !is_free_form) {
                assert_same_structure(request, &format!("{path}.{name}"), example, &actual[name]);
            }
        }
        (Value::Array(example), Value::Array(actual)) => {
            if let (Some(example), Some(actual)) = (example.first(), actual.first()) {
                assert_same_structure(request, &format!("{path}[0]"), example, actual);
            }
        }
        (Value::Null, _) | (_, Value::Null) => {}
        _ => assert_eq!(
            std::mem::discriminant(example),
            std::mem::discriminant(actual),
            "{request}: {path} is {actual}, the example shows {example}"
        ),
    }
}
