//! What a declaration can't bring back, and what a revert must undo.

use super::declaration_plans::{apply, base, key_file, with};
use super::declarations::{APPLY, read_status, secret, start_with_receivers};
use crate::node::HttpNode;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use test_support::wait_until;

fn key(node: HttpNode, name: &str) -> Value {
    let path = format!("/admin/v1/api-keys/{name}");
    node.get(&path).expect(200, "").body["api_key"].take()
}

fn key_path(node: HttpNode, name: &str) -> String {
    let id = key(node, name)["id"].take();
    format!("/admin/v1/api-keys/{}", id.as_str().expect("an ID"))
}

fn withdraw(node: HttpNode, owner: &str) -> Value {
    apply(node, &json!({"owner": owner}))
}

fn forced(file: Value) -> Value {
    with(file, "force", json!(true))
}

#[track_caller]
fn assert_drift(result: &Value, object: &str, cause: &str) {
    let drift = result["drift"][object].to_string();
    assert!(drift.contains(cause), "{result}");
}

#[test]
fn disabled_objects_return_only_with_their_secrets() {
    let (node, _stop) = start_with_receivers("limits-disabled");
    let url = format!("http://{}", node.api);
    let file = base(&url);
    apply(node, &file);
    let mut earlier_export = node.get(APPLY).body;
    earlier_export["policy"] = json!({});
    earlier_export["providers"] = json!({});
    withdraw(node, "git");

    let export = apply(node, &node.get(APPLY).body);
    assert_eq!(
        (&export["changes"], export.get("drift")),
        (&json!({}), None)
    );
    assert!(export["warnings"].to_string().contains("it is disabled"));
    for file in [
        &earlier_export,
        &with(earlier_export.clone(), "owner", json!("helm")),
    ] {
        let result = apply(node, file);
        assert_eq!(result["changes"], json!({}));
        assert_drift(&result, "api_keys.edge", "it is disabled");
        assert_drift(&result, "webhooks.crm", "it is disabled");
    }
    let (edge, crm) = (key_path(node, "edge"), "/admin/v1/webhooks/crm");
    let scopes = ["admin:read"];
    for (method, path, body) in [
        ("PUT", "/admin/v1/api-keys/edge", json!({"scopes": scopes})),
        ("PUT", crm, json!({"url": url})),
        (
            "POST",
            "/admin/v1/api-keys",
            json!({"name": "edge", "scopes": scopes}),
        ),
        ("POST", &format!("{edge}/resume"), json!({})),
        ("POST", &format!("{edge}/rotate"), json!({})),
        ("POST", &format!("{crm}/resume"), json!({})),
        ("POST", &format!("{crm}/rotate"), json!({})),
        ("POST", &format!("{crm}/test"), json!({})),
    ] {
        let response = node
            .request(method, path, Some(&body))
            .expect(409, "conflict");
        assert!(response.detail().contains("is disabled"), "{path}");
    }
    let statuses = || ["shop", "edge"].map(|name| read_status(node, &secret(name)));
    assert_eq!(statuses(), [401, 401]);
    assert_eq!(node.get(crm).body["disabled"], true);
    assert_eq!(
        apply(node, &file)["changes"]["applications.shop"][0],
        "key: restore"
    );
    assert_eq!(statuses(), [200, 200]);
}

#[test]
fn restoring_a_key_enables_only_the_declared_secret() {
    let (node, _stop) = start_with_receivers("limits-restore");
    let first = key_file("git", "sessions:read");
    let second = with(first.clone(), "api_keys/edge/key", json!(secret("next")));
    let statuses = || ["edge", "next"].map(|name| read_status(node, &secret(name)));
    for (file, expected) in [
        (&first, [200, 401]),
        (&second, [401, 200]),
        (&first, [200, 401]),
    ] {
        withdraw(node, "git");
        apply(node, file);
        assert_eq!(statuses(), expected);
        assert_eq!(key(node, "edge")["overlap_until"], Value::Null);
    }

    let rotate = format!("{}/rotate", key_path(node, "edge"));
    let rotated = node.post(&rotate, &json!({"overlap_seconds": 600}));
    withdraw(node, "git");
    let result = apply(node, &first);
    assert_drift(&result, "api_keys.edge", "rotated by hand");
    assert_drift(&result, "api_keys.edge", "it is disabled");
    apply(
        node,
        &with(first, "api_keys/edge/key", rotated.body["key"].clone()),
    );
    assert_eq!(read_status(node, &rotated.json_string("/key")), 200);
    assert_eq!(statuses(), [401, 401]);
}

#[test]
fn revert_returns_forced_fields_to_their_owner() {
    let (node, _stop) = start_with_receivers("limits-forced");
    let file = |owner, scope, leeway: u64| {
        with(
            key_file(owner, scope),
            "policy/leeway_seconds",
            json!(leeway),
        )
    };
    let git = file("git", "sessions:read", 7);
    apply(node, &git);
    let before = node.get(APPLY).body;
    apply(node, &forced(file("helm", "admin:write", 8)));
    withdraw(node, "helm");
    assert_eq!(node.get(APPLY).body, before);
    assert_eq!(apply(node, &git)["changes"], json!({}));

    // A value that its owner has given up in the meantime doesn't return.
    apply(node, &forced(file("helm", "sessions:read", 8)));
    apply(node, &key_file("git", "sessions:read"));
    withdraw(node, "helm");
    assert_eq!(
        node.get("/admin/v1/policy").body["policy"]["leeway_seconds"],
        5
    );

    let helm = with(
        key_file("helm", "sessions:read"),
        "api_keys/edge/key",
        json!(secret("helm")),
    );
    apply(node, &forced(helm));
    assert_drift(
        &withdraw(node, "helm"),
        "api_keys.edge",
        "key: is not restored until",
    );
    apply(node, &with(git, "api_keys/edge/overlap_seconds", json!(0)));
    assert_eq!(
        ["edge", "helm"].map(|name| read_status(node, &secret(name))),
        [200, 401]
    );
}

#[test]
fn revert_keeps_a_scope_away_that_was_removed_by_hand() {
    let (node, _stop) = start_with_receivers("limits-narrowed");
    let (wide, narrow) = (json!(["admin:read", "admin:write"]), json!(["admin:read"]));
    let path = "/admin/v1/api-keys";
    (node.post(path, &json!({"name": "edge", "scopes": wide}))).expect(201, "");
    apply(
        node,
        &json!({"owner": "git", "api_keys": {"edge": {"scopes": wide}}}),
    );
    let by_hand = json!({"scopes": narrow});
    (node.request("PUT", &format!("{path}/edge"), Some(&by_hand))).expect(200, "");
    withdraw(node, "git");
    assert_eq!(key(node, "edge")["scopes"], narrow);
}

#[test]
fn revert_returns_objects_made_by_hand_to_what_they_were() {
    let (node, _stop) = start_with_receivers("limits-adopted");
    let url = format!("http://{}", node.api);
    let edge = json!({"name": "edge", "scopes": ["sessions:read"], "own_sessions": true, "expires_in_seconds": 600});
    node.post("/admin/v1/api-keys", &edge).expect(201, "");
    node.post("/admin/v1/webhooks", &json!({"name": "crm", "url": url}))
        .expect(201, "");
    let before = node.get(APPLY).body;
    let narrow = json!({"owner": "git", "api_keys": {"edge": {"scopes": ["sessions:read"]}}});
    let wide = json!({
        "owner": "git",
        "api_keys": {"edge": {"scopes": ["admin:write"], "own_sessions": false, "expires_at": null}},
        "webhooks": {"crm": {"url": format!("{url}/moved"), "headers": {"X-Token": "t"}}},
    });
    for revert in [&narrow, &json!({"owner": "git"})] {
        apply(node, &wide);
        apply(node, revert);
        assert_eq!(node.get(APPLY).body, before);
        assert_eq!(
            node.get("/admin/v1/webhooks/crm").body["headers"],
            json!([])
        );
    }

    // The second owner found the scope in place, but no file grants it once both have reverted.
    for owner in ["git", "helm"] {
        apply(node, &with(wide.clone(), "owner", json!(owner)));
    }
    for owner in ["git", "helm"] {
        withdraw(node, owner);
    }
    assert_eq!(node.get(APPLY).body, before);

    let by_hand = json!({"scopes": ["revocations:read"]});
    node.request("PUT", "/admin/v1/api-keys/edge", Some(&by_hand))
        .expect(200, "");
    assert_eq!(withdraw(node, "helm")["changes"], json!({}));
}

#[test]
fn expired_and_revoked_keys_block_no_file() {
    let (node, _stop) = start_with_receivers("limits-expired");
    let git = key_file("git", "sessions:read");
    apply(node, &git);
    let export = node.get(APPLY).body;
    let soon = (jiff::Timestamp::now() + Duration::from_secs(1)).to_string();
    apply(
        node,
        &with(
            key_file("helm", "sessions:read"),
            "api_keys/edge/expires_at",
            json!(soon),
        ),
    );
    wait_until("the key has expired", || {
        read_status(node, &secret("edge")) == 401
    });
    let policy = json!({"owner": "helm", "policy": {"leeway_seconds": 7}});
    assert_eq!(
        apply(node, &policy)["changes"]["policy"],
        json!(["leeway_seconds: 5 -> 7"])
    );
    for file in [
        &git,
        &with(git.clone(), "api_keys/edge/expires_at", Value::Null),
    ] {
        assert_drift(&apply(node, file), "api_keys.edge", "the key has expired");
    }
    assert_eq!(read_status(node, &secret("edge")), 401);

    // As a new key, this one would now need all_applications.
    node.request("DELETE", &key_path(node, "edge"), None)
        .expect(200, "");
    node.post("/admin/v1/applications", &json!({"name": "shop"}))
        .expect(201, "");
    assert_drift(&apply(node, &git), "api_keys.edge", "revoked by hand");
    assert_drift(&apply(node, &export), "api_keys.edge", "it was removed");
}

#[test]
fn overlap_of_zero_ends_the_earlier_secrets_despite_drift() {
    let (node, _stop) = start_with_receivers("limits-overlap");
    let file = key_file("git", "sessions:read");
    apply(node, &file);
    let rotate = format!("{}/rotate", key_path(node, "edge"));
    let replacement = node
        .post(&rotate, &json!({"overlap_seconds": 600}))
        .json_string("/key");
    let statuses = || [&secret("edge"), &replacement].map(|key| read_status(node, key));
    apply(node, &file);
    assert_eq!(statuses(), [200, 200]);
    let result = apply(node, &with(file, "api_keys/edge/overlap_seconds", json!(0)));
    assert_drift(&result, "api_keys.edge", "rotated by hand");
    assert_eq!(statuses(), [401, 200]);
}

#[test]
fn header_that_was_replaced_by_hand_stays_replaced() {
    let (node, _stop) = start_with_receivers("limits-headers");
    let headers = |token: &str| json!({"Authorization": token, "X-Team": "7"});
    let file = |token| {
        with(
            base(&format!("http://{}", node.api)),
            "webhooks/crm/headers",
            headers(token),
        )
    };
    apply(node, &file("leaked"));
    node.post(
        "/admin/v1/webhooks/crm/headers",
        &json!({"headers": headers("by hand")}),
    )
    .expect(200, "");
    for next in ["by hand", "new"] {
        let result = apply(node, &file("leaked"));
        assert_drift(
            &result,
            "webhooks.crm",
            "headers.authorization: this value was replaced by hand",
        );
        assert_eq!(result["changes"], json!({}));
        let result = apply(node, &file(next));
        assert_eq!(result.get("drift"), None);
        assert_eq!(result["changes"] == json!({}), next == "by hand");
    }
}

#[test]
fn revert_cannot_undo_a_later_change_of_a_header_by_hand() {
    let (node, _stop) = start_with_receivers("limits-earlier-header");
    let base = base(&format!("http://{}", node.api));
    let file = |token| {
        with(
            base.clone(),
            "webhooks/crm/headers",
            json!({"Authorization": token}),
        )
    };
    for (one, two, by_hand) in [
        ("a", "b", json!({"Authorization": "c"})),
        ("d", "e", json!({})),
    ] {
        for token in [one, two, one, two] {
            assert_eq!(apply(node, &file(token)).get("drift"), None);
        }
        let change = json!({"headers": by_hand});
        node.post("/admin/v1/webhooks/crm/headers", &change)
            .expect(200, "");
        let result = apply(node, &file(one));
        assert_drift(&result, "webhooks.crm", "replaced by hand");
        assert_eq!(result["changes"], json!({}));
    }
}

#[test]
fn forced_url_and_headers_return_to_their_owner() {
    let (node, _stop) = start_with_receivers("limits-forced-url");
    let url = format!("http://{}", node.api);
    let file = with(
        base(&url),
        "webhooks/crm/headers",
        json!({"Authorization": "one"}),
    );
    for token in ["one", "two"] {
        apply(node, &file);
        let webhook = json!({"url": format!("{url}/other"), "headers": {"Authorization": token}});
        apply(
            node,
            &forced(json!({"owner": "other", "webhooks": {"crm": webhook}})),
        );
        assert_drift(
            &withdraw(node, "other"),
            "webhooks.crm",
            "until the owner git applies",
        );
        let webhooks = node.get("/admin/v1/webhooks").body;
        assert!(!webhooks.to_string().contains("/other"), "{webhooks}");
    }
}

#[test]
fn provider_that_was_removed_by_hand_returns_only_by_hand() {
    let (node, _stop) = start_with_receivers("limits-provider");
    let file = base(&format!("http://{}", node.api));
    let exists = || node.get("/admin/v1/providers").body["providers"] != json!([]);
    apply(node, &file);
    for _ in 0..2 {
        node.request("DELETE", "/admin/v1/providers/sso", None)
            .expect(200, "");
        withdraw(node, "git");
        assert_drift(
            &apply(node, &forced(file.clone())),
            "providers.sso",
            "removed by hand",
        );
        assert!(!exists());
        let provider = with(file["providers"]["sso"].clone(), "name", json!("sso"));
        node.post("/admin/v1/providers", &provider).expect(201, "");
        assert_eq!(apply(node, &file).get("drift"), None);
    }

    // Removing a provider is also how a file's provider gets a different client ID.
    node.request("DELETE", "/admin/v1/providers/sso", None)
        .expect(200, "");
    let file = with(file, "providers/sso/client_id", json!("other"));
    apply(
        node,
        &with(file, "providers/sso/application", json!("shop")),
    );
    assert!(exists());
    let removal = withdraw(node, "git")["changes"]["providers.sso"].to_string();
    assert!(removal.contains(r#"client_id: was \"other\""#), "{removal}");
}

#[test]
fn provider_is_fetched_once_although_the_configuration_changes_meanwhile() {
    let (node, _stop) = start_with_receivers("limits-churn");
    let keys = node
        .get("/.well-known/jwks.json")
        .expect(200, "")
        .body
        .to_string();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let fetches = Arc::new(AtomicU64::new(0));
    let counter = fetches.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let change = json!({"visitors_max": 100 + counter.fetch_add(1, Ordering::SeqCst)});
            node.request("PATCH", "/admin/v1/policy", Some(&change))
                .expect(200, "");
            let head = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length";
            write!(stream, "{head}: {}\r\n\r\n{keys}", keys.len()).expect("send the keys");
        }
    });
    let provider = json!({"name": "sso", "issuer": url, "client_id": "shop", "application": "root", "keys_url": url});
    node.post("/admin/v1/providers", &provider).expect(201, "");
    assert_eq!(fetches.load(Ordering::SeqCst), 1);
}

#[test]
fn reader_learns_nothing_about_the_query_of_a_webhook() {
    let (node, _stop) = start_with_receivers("limits-query");
    let url = |token: &str| format!("http://{}/hook?token={token}", node.api);
    let file = |token| json!({"webhooks": {"crm": {"url": url(token), "secret": secret("crm")}}});
    apply(node, &file("right"));
    let reader = node.create_api_key("reader", &["admin:read"]).key;
    let review = |token| {
        let guess = with(file(token), "dry_run", json!(true));
        node.request_as(&reader, "POST", APPLY, Some(&guess))
            .expect(200, "")
            .body
    };
    assert_eq!(review("right"), review("wrong"));
    let export = node
        .request_as(&reader, "GET", APPLY, None)
        .expect(200, "")
        .body;
    assert!(!export.to_string().contains("right"));
    assert_eq!(apply(node, &export)["changes"], json!({}));
    let copy = with(
        file("right"),
        "webhooks/copy",
        file("right")["webhooks"]["crm"].take(),
    );
    let copy = with(
        copy,
        "webhooks/copy/url",
        export["webhooks"]["crm"]["url"].clone(),
    );
    node.post(APPLY, &copy).expect(400, "invalid_field");
    let changes = apply(node, &file("other"))["changes"].to_string();
    assert!(
        changes.contains("gets a different query") && !changes.contains("token"),
        "{changes}"
    );

    node.post("/admin/v1/webhooks/crm/rotate", &json!({}))
        .expect(200, "");
    assert_drift(&review("other"), "webhooks.crm", "rotated by hand");
}
