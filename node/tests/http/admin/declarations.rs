//! Declaring applications, API keys, providers, and webhooks by name.

use crate::feed::EventStream;
use crate::node::{HttpNode, ROOT_KEY, node, start_node, start_node_with};
use serde_json::{Value, json};
use test_support::http::HttpResponse;

pub(super) const APPLY: &str = "/admin/v1/apply";

/// Starts a node that may connect to providers and webhook receivers on this machine.
pub(super) fn start_with_receivers(name: &str) -> (HttpNode, impl Sized + use<>) {
    start_node_with(name, |config| {
        config.outbound.allow_networks = vec!["127.0.0.0/8".parse().expect("a network")];
    })
}

pub(super) fn secret(label: &str) -> String {
    format!("{label:0<48}")
}

fn put(node: HttpNode, path: &str, body: &Value) -> HttpResponse {
    node.request("PUT", &format!("/admin/v1/{path}"), Some(body))
}

pub(super) fn read_status(node: HttpNode, key: &str) -> u16 {
    node.request_as(key, "GET", "/v1/users/nobody/sessions", None)
        .status
}

#[test]
fn old_declaration_undoes_a_rotation_only_within_the_overlap() {
    let (node, _stop) = start_node("declared-rotation");
    let [first, second, third] = ["first", "second", "third"].map(secret);
    let declare = |key: &str| put(node, "applications/shop", &json!({"key": key}));
    declare(&first).expect(200, "");
    assert_eq!(declare(&first).body["changes"], json!({}));
    declare(&second).expect(200, "");
    assert_eq!(
        [read_status(node, &first), read_status(node, &second)],
        [200, 200]
    );
    for key in [&first, &second] {
        declare(key).expect(200, "");
        assert_eq!(declare(key).body["changes"], json!({}));
        assert_eq!(
            [&first, &second].map(|key| read_status(node, key)),
            [200, 200]
        );
    }
    for changes in [
        json!({"applications.shop": ["key: every secret that was replaced earlier stops working in 600 s"]}),
        json!({}),
    ] {
        let shortened = put(node, "applications/shop", &json!({"overlap_seconds": 600}));
        assert_eq!(shortened.body["changes"], changes);
    }
    put(node, "applications/shop", &json!({"overlap_seconds": 0})).expect(200, "");
    declare(&first).expect(409, "conflict");
    assert_eq!(
        [read_status(node, &first), read_status(node, &second)],
        [401, 200]
    );

    let id = node
        .get("/admin/v1/api-keys/shop")
        .json_string("/api_key/id");
    node.request("DELETE", &format!("/admin/v1/api-keys/{id}"), None)
        .expect(200, "");
    for key in [&first, &second, ROOT_KEY] {
        declare(key).expect(409, "conflict");
        put(node, "applications/renamed", &json!({"key": key})).expect(409, "conflict");
    }
    declare(&third).expect(200, "");
    assert_eq!(
        [read_status(node, &second), read_status(node, &third)],
        [401, 200]
    );
    put(node, "applications/shop", &json!({"audience": "other"})).expect(409, "conflict");
    put(node, "api-keys/shop", &json!({"scopes": ["admin:read"]})).expect(400, "invalid_field");
}

#[test]
fn key_that_was_declared_before_its_application_is_restricted_to_it() {
    let (node, _stop) = start_node("declared-key-first");
    let key = secret("worker");
    let worker = json!({"key": key, "application": "blog", "scopes": ["sessions:revoke"]});
    let first = node.create_api_key("blog", &["sessions:read"]);
    put(node, "api-keys/worker", &worker).expect(200, "");
    node.request("DELETE", &format!("/admin/v1/api-keys/{}", first.id), None)
        .expect(200, "");
    put(node, "applications/blog", &json!({})).expect(200, "");
    let exported = node.post(APPLY, &node.get(APPLY).body).body;
    assert_eq!(exported["changes"], json!({}));
    assert!(
        exported["warnings"][0]
            .to_string()
            .contains("api_keys.worker: the key predates")
    );
    let restriction = json!({"api_keys.worker": [
        r#"access: "every application" -> "only the application blog""#,
        "own_sessions: false -> true",
    ]});
    for changes in [restriction, json!({})] {
        assert_eq!(
            put(node, "api-keys/worker", &worker).body["changes"],
            changes
        );
    }
    let ada = json!({"user_id": "ada"});
    node.request("POST", "/v1/sessions", Some(&ada))
        .expect(201, "");
    let revoked = node.request_as(&key, "POST", "/v1/sessions/revoke", Some(&ada));
    assert_eq!(revoked.body["revoked"], 0);
}

#[test]
fn caller_cannot_gain_scopes() {
    let node = node();
    let caller = node.create_api_key("declaring", &["admin:write", "admin:read"]);
    node.create_api_key("stronger", &["admin:keys"]);
    for (path, body) in [
        ("api-keys/declaring", json!({"scopes": ["admin:keys"]})),
        (
            "api-keys/stronger",
            json!({"scopes": ["admin:read"], "key": secret("takeover")}),
        ),
        ("applications/unearned", json!({})),
        ("webhooks/unearned", json!({"url": "http://127.0.0.1:1"})),
    ] {
        node.request_as(
            &caller.key,
            "PUT",
            &format!("/admin/v1/{path}"),
            Some(&body),
        )
        .expect(403, "insufficient_scope");
    }
    let voters = json!({"voters": 1});
    node.request_as(&caller.key, "PATCH", "/admin/v1/policy", Some(&voters))
        .expect(403, "insufficient_scope");
    let mut wider = json!({"scopes": ["sessions:read"], "key": secret("wider")});
    put(node, "api-keys/declaring", &wider).expect(200, "");
    assert_eq!(
        [&caller.key, &secret("wider")].map(|key| read_status(node, key)),
        [403, 200]
    );
    wider["overlap_seconds"] = json!(0);
    put(node, "api-keys/declaring", &wider).expect(200, "");
    assert_eq!(
        [
            read_status(node, &caller.key),
            read_status(node, &secret("wider"))
        ],
        [401, 200]
    );
}

#[test]
fn generated_secret_is_shown_once_and_losing_a_scope_closes_its_stream() {
    let node = node();
    let body = json!({"scopes": ["revocations:read"]});
    let create = || {
        node.request_with_headers(
            "PUT",
            "/admin/v1/api-keys/narrowed",
            &[("Idempotency-Key", "narrowed")],
            Some(&body),
        )
        .json_string("/secret")
    };
    let key = create();
    assert_eq!(create(), key);
    assert!(put(node, "api-keys/narrowed", &body).expect(200, "").body["secret"].is_null());
    let mut stream = EventStream::open_as(&key, node, "", "Connection: close\r\n");
    stream.next_named("hello");
    put(
        node,
        "api-keys/narrowed",
        &json!({"scopes": ["sessions:read"]}),
    )
    .expect(200, "");
    stream.assert_clean_end();
}

#[test]
fn configuration_is_validated_as_a_whole_and_written_once() {
    let (node, _stop) = start_with_receivers("declared-whole");
    let url = format!("http://{}", node.api);
    node.create_api_key("manual", &["admin:read"]);
    let valid = json!({
        "policy": {"jwt_ttl_seconds": 120},
        "applications": {
            "forum": {"key": secret("forum"), "shares_users_with": "shop"},
            "shop": {"key": secret("shop"), "fields": {"user": ["uid"]}},
        },
        "api_keys": {"edge": {"key": secret("edge"), "application": "shop", "scopes": ["sessions:read"]}},
        "providers": {"sso": {"issuer": url, "client_id": "shop", "keys_url": format!("{url}/.well-known/jwks.json")}},
        "webhooks": {"crm": {"url": url, "secret": secret("crm"), "application": "shop", "headers": {"X-Token": "t"}}},
        "dry_run": false,
    });
    let apply_with = |pointer: &str, value: Value| {
        let mut body = valid.clone();
        *body.pointer_mut(pointer).expect("the field exists") = value;
        node.post(APPLY, &body)
    };
    let planned = apply_with("/dry_run", json!(true)).expect(200, "").body;
    assert_eq!(planned["changes"].as_object().expect("an object").len(), 6);
    assert_eq!(planned["undeclared"], json!(["api_keys.manual"]));
    for (pointer, value, status) in [
        ("/webhooks/crm/application", json!("missing"), 404),
        ("/webhooks/crm/secret", json!("c2hvcnQ="), 400),
        ("/api_keys/edge/key", json!(secret("shop")), 409),
        ("/api_keys/edge/key", json!("short"), 400),
        ("/applications/shop/key", Value::Null, 400),
        ("/api_keys/edge/scopes", json!(["admin:read"]), 400),
        ("/applications/forum/shares_users_with", json!("forum"), 404),
    ] {
        assert_eq!(apply_with(pointer, value).status, status, "{pointer}");
    }
    let applied =
        node.request_with_headers("POST", APPLY, &[("Idempotency-Key", "whole")], Some(&valid));
    assert_eq!(applied.body, planned);
    assert_eq!(node.post(APPLY, &valid).body["changes"], json!({}));
    assert_eq!(read_status(node, &secret("edge")), 200);

    let moved = format!("{url}/moved");
    put(
        node,
        "webhooks/crm",
        &json!({"url": moved, "application": "shop"}),
    )
    .expect(400, "invalid_field");
    apply_with("/webhooks/crm/url", json!(moved)).expect(200, "");
    let webhook = node.get("/admin/v1/webhooks/crm").body;
    assert_eq!(
        (&webhook["url"], &webhook["headers"]),
        (&json!(moved), &json!(["x-token"]))
    );
    apply_with("/webhooks/crm/secret", json!(secret("next"))).expect(200, "");
    apply_with("/webhooks/crm/secret", json!(secret("third"))).expect(200, "");
    let rollback = node.post(APPLY, &valid).expect(200, "").body;
    assert_eq!(
        rollback["changes"]["webhooks.crm"],
        json!(["secret: return to an earlier secret; the current one signs for one more day"])
    );
    node.post("/admin/v1/webhooks/crm/rotate", &json!({}))
        .expect(200, "");
    let drift = apply_with("/webhooks/crm/secret", json!(secret("next")));
    assert!(
        drift
            .json_string("/drift/webhooks.crm/0")
            .contains("rotated by hand")
    );
}

#[test]
fn generated_secret_of_a_removed_webhook_stays_dead() {
    let (node, _stop) = start_with_receivers("declared-generated");
    let url = format!("http://{}", node.api);
    let added = node.post("/admin/v1/webhooks", &json!({"name": "crm", "url": url}));
    node.request("DELETE", "/admin/v1/webhooks/crm", None)
        .expect(200, "");
    let webhook = json!({"url": url, "secret": added.json_string("/secret")});
    put(node, "webhooks/crm", &webhook).expect(409, "conflict");
    put(node, "webhooks/renamed", &webhook).expect(409, "conflict");
    for name in ["webhooks/first", "webhooks/second"] {
        put(node, name, &json!({"url": url, "secret": secret("shared")})).expect(200, "");
    }
}

#[test]
fn expiring_key_cannot_extend_itself() {
    let key = secret("temporary");
    let declare = |caller: &str, expires_at: Option<&str>| {
        let body = json!({"key": key, "scopes": ["admin:write"], "expires_at": expires_at});
        node().request_as(caller, "PUT", "/admin/v1/api-keys/temporary", Some(&body))
    };
    let now = curfew_platform::clock::Clock::system().wall_ms();
    let [soon, later] =
        [1, 2].map(|hours| curfew_model::domain::Timestamp(now + hours * 3_600_000).to_string());
    declare(ROOT_KEY, Some(&soon)).expect(200, "");
    declare(&key, None).expect(400, "invalid_field");
    declare(&key, Some(&later)).expect(400, "invalid_field");
    declare(&key, Some(&soon)).expect(200, "");
    declare(ROOT_KEY, None).expect(200, "");
}

#[test]
fn omitted_options_keep_their_values() {
    let (node, _stop) = start_node("declared-options");
    let application = json!({"name": "shop", "new_key_at_login": true});
    node.post("/admin/v1/applications", &application)
        .expect(201, "");
    let scopes = ["sessions:read"];
    let key = json!({"name": "video", "scopes": scopes, "own_sessions": true, "new_key_at_login": true, "expires_in_seconds": 600});
    node.post("/admin/v1/api-keys", &key).expect(201, "");
    let options = |name: &str| {
        let key = &node.get(&format!("/admin/v1/api-keys/{name}")).body["api_key"];
        [
            key["own_sessions"] == true,
            key["new_key_at_login"] == true,
            key["expires_at"].is_string(),
        ]
    };

    put(node, "applications/shop", &json!({"key": secret("shop")})).expect(200, "");
    let unchanged = put(node, "api-keys/video", &json!({"scopes": scopes})).expect(200, "");
    assert_eq!(unchanged.body["changes"], json!({}));
    assert_eq!(
        [options("shop"), options("video")],
        [[true, true, false], [true; 3]]
    );

    let cleared = json!({"scopes": scopes, "own_sessions": false, "all_applications": true, "new_key_at_login": false, "expires_at": null});
    put(node, "api-keys/video", &cleared).expect(200, "");
    assert_eq!(options("video"), [false; 3]);
}

#[test]
fn error_identifies_the_invalid_field_of_a_new_key() {
    let valid =
        json!({"name": "invalid-fields", "scopes": ["sessions:read"], "own_sessions": true});
    for (field, invalid) in [
        ("name", Value::Null),
        ("name", json!("")),
        ("name", json!("n".repeat(65))),
        ("name", json!("a\nb")),
        ("own_sessions", json!(1)),
        ("application", json!("")),
        ("application", json!(7)),
        ("scopes", Value::Null),
        ("scopes", json!([])),
        ("scopes", json!("sessions:read")),
        ("scopes", json!(["admin:*"])),
        ("expires_in_seconds", json!(0)),
        ("expires_in_seconds", json!(10 * 365 * 86_400 + 1)),
        ("expires_at", json!("2020-01-01T10:00:00.000Z")),
        ("expires_at", json!("tomorrow")),
        ("hash", json!("x")),
    ] {
        let mut body = valid.clone();
        body[field] = invalid;
        let response = node().post("/admin/v1/api-keys", &body);
        assert!(
            response.status == 400 && response.detail().contains(field),
            "{body}"
        );
    }
    let both = json!({"name": "n", "scopes": ["admin:read"], "expires_in_seconds": 1, "expires_at": "2100-01-01T00:00:00Z"});
    assert!(
        node()
            .post("/admin/v1/api-keys", &both)
            .detail()
            .contains("only one")
    );
    let id = node()
        .post("/admin/v1/api-keys", &valid)
        .json_string("/api_key/id");
    for (seconds, status) in [(2_592_000, 200), (2_592_001, 400), (u64::MAX, 400)] {
        let body = json!({"overlap_seconds": seconds});
        let rotated = node().post(&format!("/admin/v1/api-keys/{id}/rotate"), &body);
        assert_eq!(rotated.status, status);
    }
}
