//! Request admission: validation of the path, method, API key, parameters, and headers.

use crate::api_docs::matches_pattern;
use crate::client::send;
use crate::node::{ROOT_KEY, node};
use curfew_http::{ListenerName, ROUTES, Route, RouteAccess};
use serde_json::json;
use test_support::http::send_raw;

/// Returns the route's path with sample values for its parameters.
pub(crate) fn sample_path(route: &Route) -> String {
    let path = route
        .pattern
        .replace("{session_id}", "ses_AAAAAAAAAAAAAAAAAAAAAA");
    let path = path.replace("{key_id}", "key_AAAAAAAAAAAAAAAA");
    path.replace("{user_id}", "nobody").replace("{id}", "9")
}

/// Returns whether the route accepts an API key only as a bearer token.
fn requires_bearer(route: &Route) -> bool {
    matches!(
        route.access,
        RouteAccess::Scope(_) | RouteAccess::Metrics | RouteAccess::AnyKey
    )
}

#[test]
fn every_route_needs_a_valid_api_key() {
    let node = node();
    for route in ROUTES.iter().filter(|route| requires_bearer(route)) {
        let address = if route.listeners.contains(&ListenerName::Api) {
            node.api
        } else {
            node.admin
        };
        let method = route.method.as_str();
        let path = sample_path(route);
        let malformed_path = route
            .pattern
            .split('/')
            .map(|part| if part.starts_with('{') { "x" } else { part })
            .collect::<Vec<_>>()
            .join("/");
        send(address, method, &malformed_path, &[], b"").expect(401, "api_key_missing");
        let response = send(address, method, &path, &[], b"").expect(401, "api_key_missing");
        assert_eq!(
            response.header("www-authenticate"),
            Some("Bearer realm=\"curfew\""),
            "{method} {path}"
        );
        let wrong_key = [(
            "Authorization",
            "Bearer another-root-key-of-32-characters-or-more",
        )];
        let response = send(address, method, &path, &wrong_key, b"").expect(401, "api_key_invalid");
        assert!(
            response.detail().contains("curfew api-keys reset-root"),
            "{method} {path}: {response:?}"
        );
        let basic = [("Authorization", "Basic cm9vdDpyb290")];
        send(address, method, &path, &basic, b"").expect(401, "api_key_missing");
    }
}

#[test]
fn route_exists_only_on_its_own_listener() {
    let node = node();
    for route in ROUTES.iter().filter(|route| route.listeners.len() == 1) {
        let (other_listener, address) = if route.listeners.contains(&ListenerName::Api) {
            (ListenerName::Admin, node.admin)
        } else {
            (ListenerName::Api, node.api)
        };
        let has_path = ROUTES.iter().any(|candidate| {
            candidate.listeners.contains(&other_listener)
                && matches_pattern(candidate.pattern, &sample_path(route))
        });
        let (status, code) = if has_path {
            (405, "method_not_allowed")
        } else {
            (404, "not_found")
        };
        send(
            address,
            route.method.as_str(),
            &sample_path(route),
            &[],
            b"",
        )
        .expect(status, code);
    }
}

#[test]
fn unknown_paths_and_methods_are_rejected() {
    let node = node();
    for target in [
        "/docs/x",
        "/v1",
        "/v1/sessions/",
        "/v2/sessions",
        "/oauth2/token",
        "/v1/sessions/ses_x/y",
        "//v1/sessions",
    ] {
        node.get(target).expect(404, "not_found");
    }
    for (method, target, allow) in [
        ("GET", "/v1/sessions/revoke", "POST"),
        (
            "PUT",
            "/v1/sessions/ses_AAAAAAAAAAAAAAAAAAAAAA",
            "GET, HEAD, PATCH, DELETE",
        ),
        ("POST", "/.well-known/jwks.json", "GET, HEAD"),
        ("DELETE", "/v1/sessions/authenticate", "POST"),
        ("GET", "/admin/v1/cluster/init", "POST"),
        ("BREW", "/livez", "GET, HEAD"),
    ] {
        let response = node
            .request(method, target, None)
            .expect(405, "method_not_allowed");
        assert_eq!(response.header("allow"), Some(allow), "{method} {target}");
    }
}

#[test]
fn api_key_requires_exactly_one_authorization_header() {
    let node = node();
    let body = json!({"user_id": "doors-1"}).to_string();
    let request = |lines: &str| {
        let head = format!(
            "POST /v1/sessions HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: application/json\r\n{lines}"
        );
        send_raw(
            node.api,
            format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes(),
        )
    };
    request(&format!("authorization: bearer {ROOT_KEY}\r\n")).expect(201, "");
    request(&format!(
        "Authorization: Bearer {ROOT_KEY}\r\nAuthorization: Bearer {ROOT_KEY}\r\n"
    ))
    .expect(400, "invalid_request");
    request(&format!(
        "Authorization: Bearer {ROOT_KEY}\r\nAuthorization: Basic x\r\n"
    ))
    .expect(400, "invalid_request");
    request(&format!("Authorization: Bearer  {ROOT_KEY}\r\n")).expect(201, "");
    request(&format!(
        "Authorization: Bearer {ROOT_KEY}, Bearer {ROOT_KEY}\r\n"
    ))
    .expect(400, "invalid_request");
    request("Authorization: Bearer\r\n").expect(400, "invalid_request");
    request(&format!("Curfew-Api-Key: {ROOT_KEY}\r\n")).expect(401, "api_key_missing");
}

#[test]
fn credential_in_query_is_rejected_and_not_echoed() {
    let node = node();
    let session = node.create_session("doors-2");
    for query in [
        "access_token=x".to_owned(),
        format!("api_key={ROOT_KEY}"),
        format!("consistency={}", session.token),
        format!("x={}", session.jwt),
    ] {
        for target in [
            format!("/v1/sessions/{}?{query}", session.id),
            format!("/v1/revocations/stream?{query}"),
            format!("/livez?{query}"),
        ] {
            let response = node.get(&target).expect(400, "credential_in_query");
            assert!(
                !response.text.contains(&session.token) && !response.text.contains(&session.jwt),
                "a credential was echoed"
            );
        }
    }
}

#[test]
fn unknown_or_invalid_query_parameters_are_rejected() {
    let node = node();
    for route in ROUTES.iter().filter(|route| requires_bearer(route)) {
        let response = node
            .request(
                route.method.as_str(),
                &format!("{}?consistancy=strict", sample_path(route)),
                None,
            )
            .expect(400, "unknown_field");
        assert!(response.detail().contains("consistancy"), "{response:?}");
    }
    let session = node.create_session("doors-3");
    let get_session = |query: &str| node.get(&format!("/v1/sessions/{}?{query}", session.id));
    get_session("consistency=strict").expect(200, "");
    get_session("consistency=local").expect(200, "");
    get_session("consistency=eventual").expect(400, "invalid_field");
    get_session("consistency=strict&consistency=local").expect(400, "invalid_field");
    get_session("consistency=%ff").expect(400, "invalid_request");
    for target in [
        "/admin/v1/cluster",
        "/admin/v1/keys",
        "/admin/v1/policy",
        "/admin/v1/api-keys",
    ] {
        node.get(&format!("{target}?consistency=strict"))
            .expect(200, "");
        node.get(&format!("{target}?consistency=eventual"))
            .expect(400, "invalid_field");
    }
}

#[test]
fn every_response_has_request_id_and_security_headers() {
    let node = node();
    let get_with_id =
        |id: &str| node.request_with_headers("GET", "/livez", &[("X-Request-Id", id)], None);
    assert_eq!(get_with_id("req-42").header("x-request-id"), Some("req-42"));
    assert_eq!(
        get_with_id(&"x".repeat(128))
            .header("x-request-id")
            .map(str::len),
        Some(128)
    );
    for invalid_id in ["two words", "", &"x".repeat(129)] {
        let id = get_with_id(invalid_id)
            .header("x-request-id")
            .map(ToOwned::to_owned)
            .expect("a generated ID");
        assert!(
            id != invalid_id && !id.is_empty() && id.bytes().all(|b| b.is_ascii_graphic()),
            "{id:?}"
        );
    }
    let session = node.create_session("doors-4");
    for response in [
        node.get(&format!("/v1/sessions/{}", session.id)),
        node.authenticate(&json!({"session_token": session.token})),
        node.get("/nowhere"),
        node.get("/admin/v1/cluster"),
        node.post("/v1/sessions", &json!({})),
    ] {
        assert_eq!(
            response.header("x-content-type-options"),
            Some("nosniff"),
            "{response:?}"
        );
        assert_eq!(
            response.header("cache-control"),
            Some("no-store"),
            "{response:?}"
        );
        let id = response.header("x-request-id").expect("an id");
        if response.status >= 400 {
            assert_eq!(
                response.header("content-type"),
                Some("application/problem+json")
            );
            assert_eq!(response.body["request_id"], *id);
            assert_eq!(response.body["status"], response.status);
            assert!(
                ["type", "title", "detail", "code"]
                    .iter()
                    .all(|field| response.body[field].is_string()),
                "{response:?}"
            );
        }
    }
}

#[test]
fn only_writes_reject_a_malformed_idempotency_key() {
    let node = node();
    for route in ROUTES
        .iter()
        .filter(|route| route.effect.is_write() && requires_bearer(route))
    {
        for malformed in [
            vec![("Idempotency-Key", "a b")],
            vec![("Idempotency-Key", "k"), ("Idempotency-Key", "k")],
        ] {
            node.request_with_headers(route.method.as_str(), &sample_path(route), &malformed, None)
                .expect(400, "invalid_request");
        }
    }
    let session = node.create_session("doors-5");
    let extend = json!({"session_token": session.token, "extend_seconds": 60});
    node.request_with_headers(
        "POST",
        "/v1/sessions/authenticate",
        &[("Idempotency-Key", "a b")],
        Some(&extend),
    )
    .expect(400, "invalid_request");
    node.request_with_headers(
        "GET",
        &format!("/v1/sessions/{}", session.id),
        &[("Idempotency-Key", "a b")],
        None,
    )
    .expect(200, "");
}

#[test]
fn reads_validate_the_position_header() {
    let node = node();
    let session = node.create_session("doors-6");
    let get_session = |position: &str| {
        node.request_with_headers(
            "GET",
            &format!("/v1/sessions/{}", session.id),
            &[("Curfew-Position", position)],
            None,
        )
    };
    get_session(&session.position).expect(200, "");
    let (cluster, _) = session.position.split_once('.').expect("a position");
    get_session(&format!("{cluster}.9007199254740991")).expect(400, "position_ahead");
    get_session("00000001.9007199254740991").expect(200, "");
    get_session("00000000.9007199254740991").expect(200, "");
    // Every read of the replicated state waits for the position, including the cluster status and
    // dry runs.
    let ahead = format!("{cluster}.9007199254740991");
    for (method, target, body) in [
        ("GET", "/admin/v1/cluster", None),
        ("GET", "/v1/revocations", None),
        ("GET", "/v1/users/doors-6/sessions", None),
        (
            "POST",
            "/v1/sessions/authenticate",
            Some(json!({"session_token": session.token})),
        ),
        (
            "POST",
            "/v1/sessions/revoke?consistency=local",
            Some(json!({"user_id": "doors-6", "dry_run": true})),
        ),
    ] {
        let request = |position: &str| {
            node.request_with_headers(
                method,
                target,
                &[("Curfew-Position", position)],
                body.as_ref(),
            )
        };
        request(&ahead).expect(400, "position_ahead");
        request("no-position").expect(400, "invalid_field");
        request(&session.position).expect(200, "");
    }
    for malformed in [
        "",
        "x",
        "4711",
        &format!("{cluster}."),
        &format!("{cluster}.01"),
        &format!("{cluster}.-1"),
        &format!("{}.1", cluster.to_uppercase() + "A"),
    ] {
        let response = get_session(malformed).expect(400, "invalid_field");
        assert!(
            response.detail().contains("Curfew-Position"),
            "{response:?}"
        );
    }
    let duplicate_headers = [
        ("Curfew-Position", session.position.as_str()),
        ("Curfew-Position", session.position.as_str()),
    ];
    node.request_with_headers(
        "GET",
        &format!("/v1/sessions/{}", session.id),
        &duplicate_headers,
        None,
    )
    .expect(400, "invalid_request");
}

#[test]
fn request_smuggling_is_rejected() {
    let node = node();
    for address in [node.api, node.admin] {
        let head = "POST /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n";
        let smuggled = "GET /admin/v1/cluster HTTP/1.1\r\nHost: x\r\n\r\n";
        for request in [
            format!(
                "{head}Content-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n{smuggled}"
            ),
            format!(
                "{head}Transfer-Encoding: chunked\r\nContent-Length: 4\r\n\r\n0\r\n\r\n{smuggled}"
            ),
            format!("{head}Content-Length: 4\r\nContent-Length: 5\r\n\r\nabcde{smuggled}"),
            format!("{head}Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n{smuggled}"),
            format!("{head}Content-Length: +4\r\n\r\nabcd{smuggled}"),
        ] {
            let response = send_raw(address, request.as_bytes());
            assert_eq!(response.status, 400, "{request:?}: {response:?}");
            assert!(
                !response.text.contains("HTTP/1.1"),
                "received a second response: {response:?}"
            );
        }
    }
}
