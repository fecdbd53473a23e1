//! Reviewing, exporting, and reverting declarations.

use super::declarations::{APPLY, read_status, secret, start_with_receivers};
use crate::node::HttpNode;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};
use test_support::wait_until;

pub(super) fn apply(node: HttpNode, declaration: &Value) -> Value {
    node.post(APPLY, declaration).expect(200, "").body
}

/// A declaration with one object of each kind, and only the required fields.
pub(super) fn base(url: &str) -> Value {
    json!({
        "owner": "git",
        "applications": {"shop": {"key": secret("shop")}},
        "api_keys": {"edge": {"key": secret("edge"), "scopes": ["sessions:read"], "all_applications": true}},
        "providers": {"sso": {"issuer": url, "client_id": "shop", "keys_url": format!("{url}/.well-known/jwks.json")}},
        "webhooks": {"crm": {"url": url, "secret": secret("crm")}},
    })
}

pub(super) fn with(mut declaration: Value, path: &str, value: Value) -> Value {
    *(path.split('/')).fold(&mut declaration, |parent, name| &mut parent[name]) = value;
    declaration
}

/// Reads the configuration through the routes of each object, without IDs and timestamps.
fn configuration(node: HttpNode) -> Vec<Value> {
    let key_fields = "scopes own_sessions new_key_at_login expires_at";
    let mut values = vec![node.get("/admin/v1/policy").body["policy"].clone()];
    for (path, parent, fields) in [
        ("api-keys/shop", "/api_key", key_fields),
        ("api-keys/edge", "/api_key", key_fields),
        ("applications/shop/fields", "", "user browser"),
        (
            "applications/shop/fields",
            "/keys",
            "plain plain_quota_bytes new_key_at_login quarantine_ms",
        ),
        (
            "providers",
            "/providers/0",
            "sub_is_user id_token_fields max_session_lifetime_seconds",
        ),
        ("webhooks/crm", "", "url headers"),
    ] {
        let body = node.get(&format!("/admin/v1/{path}")).expect(200, "").body;
        let parent = body.pointer(parent).expect("the object exists");
        values.extend(
            fields
                .split(' ')
                .map(|field| json!({field: parent.get(field).expect(field)})),
        );
    }
    values
}

fn edits(url: &str) -> Vec<(&'static str, Value)> {
    vec![
        ("policy/jwt_ttl_seconds", json!(120)),
        ("policy/sessions_per_user_max", json!(1)),
        ("policy/preset", json!("aal2")),
        ("policy/jwt_typ", json!("JWT")),
        ("policy/audit_retention_seconds", json!(864_000)),
        ("applications/shop/key", json!(secret("shop-b"))),
        ("applications/shop/key", json!(secret("shop-c"))),
        ("applications/shop/new_key_at_login", json!(true)),
        ("applications/shop/fields/user", json!(["wrong.path"])),
        ("applications/shop/fields/new_key_at_login", json!(false)),
        (
            "applications/shop/fields/plain",
            json!({"patterns": ["cache:*"]}),
        ),
        ("applications/shop/fields/plain_quota_bytes", json!(4096)),
        ("applications/shop/fields/quarantine_ms", json!(500)),
        ("api_keys/edge/key", json!(secret("edge-b"))),
        (
            "api_keys/edge/scopes",
            json!(["sessions:read", "sessions:write"]),
        ),
        ("api_keys/edge/own_sessions", json!(true)),
        ("api_keys/edge/expires_at", json!("2100-01-01T00:00:00Z")),
        ("providers/sso/sub_is_user", json!(true)),
        ("providers/sso/max_session_lifetime_seconds", json!(3600)),
        ("webhooks/crm/secret", json!(secret("crmB"))),
        ("webhooks/crm/secret", json!(secret("crmC"))),
        ("webhooks/crm/headers", json!({"Authorization": "token"})),
        ("webhooks/crm/url", json!(format!("{url}/moved"))),
    ]
}

#[test]
fn reverted_declaration_matches_a_new_cluster_and_keeps_every_key_working() {
    let (provider, _stop) = start_with_receivers("reverts-provider");
    let url = format!("http://{}", provider.api);
    let edits = edits(&url);
    let commit = proptest::sample::subsequence(edits.clone(), 0..edits.len());
    let config = Config {
        cases: 4,
        max_shrink_iters: 0,
        failure_persistence: None,
        ..Config::default()
    };
    let seed = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let counter = std::cell::Cell::new(0);
    let start = || start_with_receivers(&format!("reverts-{}", counter.replace(counter.get() + 1)));
    let outcome =
        TestRunner::new_with_rng(config, seed).run(&[(); 4].map(|()| commit.clone()), |commits| {
            let files = commits.map(|edits| {
                (edits.into_iter()).fold(base(&url), |file, (path, value)| with(file, path, value))
            });
            let expected = files.each_ref().map(|file| {
                let (node, _stop) = start();
                apply(node, file);
                configuration(node)
            });
            let (node, _stop) = start();
            let mut keys = Vec::new();
            for step in [0, 1, 2, 3, 2, 1, 0] {
                let file = &files[step];
                let plan = apply(node, &with(file.clone(), "dry_run", json!(true)));
                prop_assert_eq!(apply(node, file), plan);
                prop_assert_eq!(&configuration(node), &expected[step]);
                prop_assert_eq!(&apply(node, file)["changes"], &json!({}));
                let export = with(node.get(APPLY).body, "dry_run", json!(true));
                prop_assert_eq!(&apply(node, &export)["changes"], &json!({}));
                keys.extend([
                    &file["applications"]["shop"]["key"],
                    &file["api_keys"]["edge"]["key"],
                ]);
                for key in &keys {
                    prop_assert_eq!(read_status(node, key.as_str().expect("a key")), 200);
                }
            }
            Ok(())
        });
    outcome.expect("the property holds");
}

#[test]
fn omitted_field_returns_to_its_default_only_when_its_last_owner_drops_it() {
    let (node, _stop) = start_with_receivers("plans-owners");
    let limit = json!({"sessions_per_user_max": 1});
    for owner in ["git", "helm"] {
        apply(node, &json!({"owner": owner, "policy": limit}));
    }
    let released = json!({"policy": ["no longer set by this owner: sessions_per_user_max"]});
    for (file, owner, changes) in [
        (json!({"policy": {}}), "git", json!({})),
        (json!({"owner": "other"}), "git", json!({})),
        (json!({"owner": "git"}), "helm", released),
    ] {
        let result = apply(node, &file);
        assert_eq!(result["changes"], changes);
        let kept =
            format!("sessions_per_user_max: 1 (the default is none; the owner {owner} sets it)");
        assert!(
            result["kept"]["policy"]
                .as_array()
                .expect("a list")
                .contains(&json!(kept))
        );
    }
    assert_eq!(
        apply(node, &json!({"owner": "helm"}))["changes"],
        json!({"policy": ["sessions_per_user_max: 1 -> none"]})
    );

    let key = json!({"key": secret("edge"), "scopes": ["sessions:read"], "own_sessions": true});
    apply(node, &json!({"owner": "git", "api_keys": {"edge": key}}));
    let removed = apply(node, &json!({"owner": "git"}));
    assert_eq!(removed["changes"], json!({"api_keys.edge": ["disable"]}));
    let widened = json!({"owner": "git", "api_keys": {"edge": {"key": secret("edge"), "scopes": ["sessions:read"]}}});
    assert_eq!(
        apply(node, &widened)["changes"]["api_keys.edge"],
        json!([
            "restore",
            r#"access: "only the sessions of edge" -> "every application""#,
            "own_sessions: true -> false"
        ])
    );
}

#[test]
fn reader_can_plan_without_secrets_but_not_apply() {
    let (node, _stop) = start_with_receivers("plans-reader");
    let file = base(&format!("http://{}", node.api));
    let file = with(file, "webhooks/crm/headers", json!({"X-Token": "t"}));
    let reader = node.create_api_key("reader", &["admin:read"]).key;
    let secrets = [
        "applications/shop/key",
        "api_keys/edge/key",
        "webhooks/crm/secret",
        "webhooks/crm/headers/X-Token",
    ];
    let review = with(file.clone(), "dry_run", json!(true));
    let review = (secrets.iter()).fold(review, |file, path| with(file, path, json!("")));
    let plan = || {
        node.request_as(&reader, "POST", APPLY, Some(&review))
            .expect(200, "")
            .body
    };

    let planned = plan();
    assert_eq!(
        planned["not_compared"],
        json!(secrets.map(|path| path.replace('/', ".")))
    );
    node.request_as(&reader, "POST", APPLY, Some(&file))
        .expect(403, "insufficient_scope");
    node.post(APPLY, &with(review.clone(), "dry_run", json!(false)))
        .expect(400, "invalid_field");
    assert_eq!(apply(node, &file)["changes"], planned["changes"]);
    assert_eq!(plan()["changes"], json!({}));
}

#[test]
fn unchanged_entries_block_nothing_and_the_audit_log_has_only_the_plan() {
    let (node, _stop) = start_with_receivers("plans-unchanged");
    let (provider, stop_provider) = start_with_receivers("plans-provider");
    let expired = json!({"key": secret("old"), "scopes": ["admin:read"], "expires_at": "2020-01-01T00:00:00Z"});
    let file = with(
        base(&format!("http://{}", provider.api)),
        "api_keys/old",
        expired,
    );
    let created = apply(node, &file);
    drop(stop_provider);
    let writer = node
        .create_api_key("writer", &["admin:read", "admin:write"])
        .key;
    let unchanged = node.request_as(&writer, "POST", APPLY, Some(&file));
    assert_eq!(unchanged.expect(200, "").body["changes"], json!({}));
    apply(node, &with(file.clone(), "dry_run", json!(true)));
    let changed = apply(node, &with(file, "policy/jwt_ttl_seconds", json!(60)));
    assert!(
        changed["warnings"][0]
            .to_string()
            .contains("api_keys.old: the key has expired")
    );

    let last = r#"policy: jwt_ttl_seconds: 300 -> 60; owner: "git""#;
    let mut targets = Vec::new();
    wait_until("the audit log has the last plan", || {
        let log = node.get("/admin/v1/audit?limit=100").body;
        let entries = log["entries"].as_array().expect("entries").iter();
        let entries = entries.filter(|entry| entry["path"] == APPLY);
        targets = entries
            .map(|entry| entry["target"].as_str().unwrap_or("").to_owned())
            .collect();
        targets.iter().any(|target| target == last)
    });
    targets.retain(|target| target != last);
    let (ids, mut recorded): (Vec<_>, Vec<_>) =
        (targets.iter().flat_map(|target| target.split("; ")))
            .partition(|line| line.starts_with("key_id "));
    assert_eq!(ids.len(), 2, "each new key has its ID");
    let changes = created["changes"].as_object().expect("changes").iter();
    let lines = changes.flat_map(|(object, lines)| {
        let lines = lines.as_array().expect("lines").iter();
        lines.map(move |line| format!("{object}: {}", line.as_str().expect("a line")))
    });
    let mut lines: Vec<_> = lines.chain([r#"owner: "git""#.to_owned()]).collect();
    lines.sort();
    recorded.sort_unstable();
    assert!(targets.len() > 1, "the plan is longer than one record");
    assert_eq!(recorded, lines);
}

#[test]
fn replaced_secret_does_not_regain_a_scope() {
    let (node, _stop) = start_with_receivers("plans-regain");
    let [first, second] = ["first", "second"].map(secret);
    let wide = json!(["sessions:read", "sessions:write"]);
    for (key, scopes) in [
        (&first, &wide),
        (&second, &json!(["sessions:write"])),
        (&second, &wide),
    ] {
        apply(
            node,
            &json!({"api_keys": {"edge": {"key": key, "scopes": scopes}}}),
        );
    }
    assert_eq!(
        [&first, &second].map(|key| read_status(node, key)),
        [403, 200]
    );
}

#[test]
fn plan_says_that_a_new_expiry_shortens_the_overlap() {
    let (node, _stop) = start_with_receivers("plans-expiry");
    let key = json!({"key": secret("old"), "scopes": ["sessions:read"]});
    apply(node, &json!({"api_keys": {"edge": key}}));
    let expires_at = (jiff::Timestamp::now() + std::time::Duration::from_secs(600)).to_string();
    let key = with(
        with(key, "key", json!(secret("new"))),
        "expires_at",
        json!(expires_at),
    );
    let changes = apply(node, &json!({"api_keys": {"edge": key}}))["changes"].to_string();
    let expected = format!("the current one stops working at {}", &expires_at[..19]);
    assert!(changes.contains(&expected), "{changes}");
}

#[test]
fn reader_cannot_test_guesses_of_a_webhooks_secrets() {
    let (node, _stop) = start_with_receivers("plans-guesses");
    let webhook = |token: &str| {
        let url = format!("http://{}", node.api);
        json!({"webhooks": {"crm": {"url": url, "secret": secret(token), "headers": {"X-Token": token}}}})
    };
    apply(node, &webhook("right"));
    let reader = node.create_api_key("reader", &["admin:read"]).key;
    let [right, wrong] = ["right", "wrong"].map(|token| {
        let guess = with(webhook(token), "dry_run", json!(true));
        node.request_as(&reader, "POST", APPLY, Some(&guess))
            .expect(200, "")
            .body
    });
    assert_eq!(right, wrong);
}

pub(super) fn key_file(owner: &str, scope: &str) -> Value {
    json!({"owner": owner, "api_keys": {"edge": {"key": secret("edge"), "scopes": [scope]}}})
}

#[test]
fn field_of_another_owner_changes_only_by_force_or_by_hand() {
    let (node, _stop) = start_with_receivers("plans-conflict");
    let shop = json!({"owner": "git", "policy": {"leeway_seconds": 7}, "applications": {"shop": {"key": secret("shop")}}});
    apply(node, &shop);
    let leeway = json!({"owner": "helm", "policy": {"leeway_seconds": 8}});
    for file in [
        &leeway,
        &json!({"policy": {"preset": "aal1", "leeway_seconds": 8}}),
        &json!({"owner": "helm", "api_keys": {"shop": {"scopes": ["sessions:read"]}}}),
        &json!({"owner": "helm", "applications": {"shop": {"key": secret("other")}}}),
    ] {
        let conflict = node.post(APPLY, file).expect(409, "conflict");
        assert!(
            conflict.detail().contains("is set by the owner git"),
            "{file}"
        );
    }
    let by_hand = node.request(
        "PATCH",
        "/admin/v1/policy",
        Some(&json!({"leeway_seconds": 9})),
    );
    assert!(
        by_hand
            .json_string("/warnings/0")
            .contains("the owner git sets leeway_seconds")
    );
    assert_eq!(
        apply(node, &with(leeway, "force", json!(true)))["changes"]["policy"],
        json!([
            "leeway_seconds: 9 -> 8",
            "leeway_seconds: taken over from the owner git"
        ])
    );
    node.post(APPLY, &shop).expect(409, "conflict");
}

#[test]
fn export_takes_nothing_and_an_empty_file_is_an_error() {
    let (node, _stop) = start_with_receivers("plans-export");
    apply(
        node,
        &with(
            key_file("git", "sessions:read"),
            "policy/leeway_seconds",
            json!(7),
        ),
    );
    assert_eq!(apply(node, &node.get(APPLY).body)["changes"], json!({}));
    node.post(APPLY, &json!({})).expect(400, "invalid_field");
    assert_eq!(
        apply(node, &json!({"owner": "git"}))["changes"],
        json!({"api_keys.edge": ["disable"], "policy": ["leeway_seconds: 7 -> 5"]})
    );
}

#[test]
fn undeclared_objects_are_disabled_until_they_are_declared_again() {
    let (node, _stop) = start_with_receivers("plans-disable");
    let file = base(&format!("http://{}", node.api));
    let state = || {
        let [shop, edge] = ["shop", "edge"].map(|name| read_status(node, &secret(name)));
        let providers = node.get("/admin/v1/providers").body["providers"].clone();
        let is_disabled = node.get("/admin/v1/webhooks/crm").body["disabled"].clone();
        json!([shop, edge, providers[0]["name"], is_disabled])
    };
    apply(node, &file);
    let removed = apply(node, &json!({"owner": "git"}));
    assert_eq!(removed["undeclared"], json!(["applications.shop"]));
    assert_eq!(state(), json!([401, 401, null, true]));
    assert_eq!(apply(node, &json!({"owner": "git"}))["changes"], json!({}));
    apply(node, &file);
    assert_eq!(state(), json!([200, 200, "sso", false]));

    node.post("/admin/v1/webhooks/crm/rotate", &json!({}))
        .expect(200, "");
    apply(node, &json!({"owner": "git"}));
    let id = node
        .get("/admin/v1/api-keys/edge")
        .json_string("/api_key/id");
    node.request("DELETE", &format!("/admin/v1/api-keys/{id}"), None)
        .expect(200, "");
    assert_eq!(
        apply(node, &file)["drift"],
        json!({
            "api_keys.edge": ["key: this secret was revoked by hand; declare a different one"],
            "webhooks.crm": [
                "secret: this secret was rotated by hand; declare a different one",
                "it is disabled, and stays so until it is declared with a valid secret",
            ],
        })
    );
    assert_eq!(state(), json!([200, 401, "sso", true]));

    apply(node, &json!({"owner": "git"}));
    node.request("DELETE", "/admin/v1/applications/shop", None)
        .expect(200, "");
}

#[test]
fn last_owner_disables_a_shared_key_and_the_others_take_back_only_their_fields() {
    let (node, _stop) = start_with_receivers("plans-shared");
    apply(node, &key_file("git", "sessions:read"));
    let restricted = with(
        key_file("helm", "sessions:read"),
        "api_keys/edge/own_sessions",
        json!(true),
    );
    apply(node, &restricted);
    apply(node, &json!({"owner": "helm"}));
    assert_eq!(
        node.get("/admin/v1/api-keys/edge").body["api_key"]["own_sessions"],
        false
    );
    apply(node, &restricted);
    for (owner, status) in [("git", 200), ("helm", 401)] {
        apply(node, &json!({"owner": owner}));
        assert_eq!(read_status(node, &secret("edge")), status);
    }
}

#[test]
fn key_that_no_file_created_is_drift_once_it_is_undeclared() {
    let (node, _stop) = start_with_receivers("plans-adopted");
    let key = node.create_api_key("edge", &["sessions:read"]);
    apply(
        node,
        &json!({"owner": "git", "api_keys": {"edge": {"scopes": ["sessions:read"]}}}),
    );
    let drift = || apply(node, &json!({"owner": "git"}))["drift"].to_string();
    assert!(drift().contains("curfew api-keys revoke edge"));
    assert_eq!(read_status(node, &key.key), 200);
    node.request("DELETE", &format!("/admin/v1/api-keys/{}", key.id), None)
        .expect(200, "");
    assert_eq!(drift(), "null");
}

#[test]
fn file_cannot_roll_back_a_put_and_a_review_sees_a_rotation_by_hand() {
    let (node, _stop) = start_with_receivers("plans-by-hand");
    let file = key_file("git", "sessions:read");
    apply(node, &file);
    let replacement = json!({"key": secret("put"), "scopes": ["sessions:read"]});
    node.request("PUT", "/admin/v1/api-keys/edge", Some(&replacement))
        .expect(200, "");
    assert!(
        apply(node, &file)["drift"]
            .to_string()
            .contains("rotated by hand")
    );

    let id = node
        .get("/admin/v1/api-keys/edge")
        .json_string("/api_key/id");
    let rotated = node.post(&format!("/admin/v1/api-keys/{id}/rotate"), &json!({}));
    assert!(
        rotated
            .json_string("/warnings/0")
            .contains("the owner git sets key")
    );
    let review = with(
        with(file.clone(), "api_keys/edge/key", json!("")),
        "dry_run",
        json!(true),
    );
    assert!(
        apply(node, &review)["drift"]
            .to_string()
            .contains("rotated by hand")
    );
    apply(
        node,
        &with(file, "api_keys/edge/key", rotated.body["key"].clone()),
    );
    assert_eq!(apply(node, &review)["drift"], Value::Null);
}

#[test]
fn plan_shows_the_consequences() {
    let (node, _stop) = start_with_receivers("plans-consequences");
    let file = json!({
        "policy": {"session_ttl_seconds": 3600, "session_ttl_max_seconds": 3600},
        "applications": {"shop": {"key": secret("shop")}, "blog": {"key": secret("blog"), "shares_users_with": "shop"}},
    });
    let result = apply(node, &file);
    assert!(
        result["effects"]
            .to_string()
            .contains("longer lifetime are rejected")
    );
    assert!(
        result["warnings"]
            .to_string()
            .contains("can revoke the users of shop")
    );
    let added = node.post(
        "/admin/v1/applications",
        &json!({"name": "wiki", "shares_users_with": "shop"}),
    );
    assert!(
        added
            .json_string("/warnings/0")
            .contains("can revoke the users of")
    );
}
