//! Routes that need no API key, and routes for operators.

use crate::client::send;
use crate::node::node;
use curfew_telemetry::names;
use serde_json::{Value, json};

#[test]
fn jwks_can_be_cached_by_its_etag() {
    let node = node();
    let get =
        |headers: &[(&str, &str)]| send(node.api, "GET", "/.well-known/jwks.json", headers, b"");
    let response = get(&[]);
    assert_eq!(
        (response.status, response.header("cache-control")),
        (200, Some("public, max-age=300"))
    );
    let keys = response.body["keys"].as_array().expect("keys").clone();
    assert_eq!(keys.len(), 2, "the signing key and the next one");
    for key in &keys {
        assert_eq!(
            (&key["kty"], &key["crv"], &key["alg"], &key["use"]),
            (
                &json!("EC"),
                &json!("P-256"),
                &json!("ES256"),
                &json!("sig")
            )
        );
        assert!(key.get("d").is_none(), "a private key was published");
    }
    let tag = response.header("etag").expect("a tag").to_owned();
    let revalidation = get(&[("If-None-Match", &tag)]);
    assert_eq!(
        (
            revalidation.status,
            revalidation.text.as_str(),
            revalidation.header("etag")
        ),
        (304, "", Some(tag.as_str()))
    );
    assert_eq!(get(&[("If-None-Match", "\"another\"")]).status, 200);
    let head = send(node.api, "HEAD", "/.well-known/jwks.json", &[], b"");
    assert_eq!(
        (head.status, head.text.as_str(), head.header("etag")),
        (200, "", Some(tag.as_str()))
    );
}

#[test]
fn each_algorithm_has_its_own_jwks() {
    let node = node();
    let get = |target: &str, headers: &[(&str, &str)]| send(node.api, "GET", target, headers, b"");
    let default_jwks = get("/.well-known/jwks.json", &[]);
    for target in [
        "/.well-known/jwks.json?alg=ES256",
        "/.well-known/jwks.json?alg=all",
    ] {
        let response = get(target, &[]);
        assert_eq!(
            (response.status, &response.body, response.header("etag")),
            (200, &default_jwks.body, default_jwks.header("etag")),
            "{target}"
        );
    }
    for unused_alg in ["RS256", "EdDSA"] {
        let response = get(&format!("/.well-known/jwks.json?alg={unused_alg}"), &[]);
        assert_eq!(
            (response.status, &response.body),
            (200, &json!({"keys": []}))
        );
        assert_ne!(response.header("etag"), default_jwks.header("etag"));
        let tag = response.header("etag").expect("a tag").to_owned();
        assert_eq!(
            get(
                &format!("/.well-known/jwks.json?alg={unused_alg}"),
                &[("If-None-Match", &tag)]
            )
            .status,
            304
        );
    }
    for unknown in ["", "es256", "HS256", "none", "Ed25519"] {
        let response =
            get(&format!("/.well-known/jwks.json?alg={unknown}"), &[]).expect(400, "invalid_field");
        assert!(
            response.detail().contains("ES256, RS256, EdDSA or all"),
            "{response:?}"
        );
    }
    let jwk_set = get(
        "/.well-known/jwks.json",
        &[("Accept", "application/jwk-set+json")],
    );
    assert_eq!(
        (jwk_set.header("content-type"), jwk_set.header("vary")),
        (Some("application/jwk-set+json"), Some("accept"))
    );
    assert_eq!(
        (
            default_jwks.header("content-type"),
            default_jwks.header("vary")
        ),
        (Some("application/json"), Some("accept"))
    );
}

#[test]
fn published_pem_verifies_a_jwt() {
    let node = node();
    let session = node.create_session("public-pem");
    let (message, signature) = session.jwt.rsplit_once('.').expect("a jwt");
    let header: Value =
        serde_json::from_slice(&decode(message.split('.').next().expect("a header")))
            .expect("a header is JSON");
    let target = format!("/keys/{}.pem", header["kid"].as_str().expect("a kid"));
    let response = send(node.api, "GET", &target, &[], b"");
    assert_eq!(
        (response.status, response.header("content-type")),
        (200, Some("application/x-pem-file")),
        "{response:?}"
    );
    assert_eq!(
        response.header("cache-control"),
        Some("public, max-age=300")
    );
    let tag = response.header("etag").expect("a tag").to_owned();
    assert_eq!(
        send(node.api, "GET", &target, &[("If-None-Match", &tag)], b"").status,
        304
    );
    assert!(
        is_valid_signature(&response.text, message, &decode(signature)),
        "{response:?}"
    );
    assert!(!is_valid_signature(
        &response.text,
        &format!("{message}A"),
        &decode(signature)
    ));
    for unknown in [
        "/keys/nobody.pem",
        "/keys/%2e%2e.pem",
        &format!("/keys/{}.pem", "a".repeat(500)),
        "/keys/.pem",
    ] {
        let response = send(node.api, "GET", unknown, &[], b"");
        assert!(
            response.status == 404
                && ["key_not_found", "not_found"]
                    .contains(&response.body["code"].as_str().unwrap_or("")),
            "{unknown}: {response:?}"
        );
    }
    send(node.api, "GET", "/keys/nobody.pem", &[], b"").expect(404, "key_not_found");
    send(node.api, "GET", target.trim_end_matches(".pem"), &[], b"").expect(404, "not_found");
}

fn decode(part: &str) -> Vec<u8> {
    use base64::Engine as _;
    base64::engine::general_purpose::URL_SAFE_NO_PAD
        .decode(part)
        .expect("base64url")
}

/// Verifies an ES256 signature. The `process` tests repeat this check with OpenSSL.
fn is_valid_signature(pem: &str, message: &str, signature: &[u8]) -> bool {
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
    use base64::Engine as _;
    let lines: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let spki = base64::engine::general_purpose::STANDARD
        .decode(lines)
        .expect("base64");
    // The public point is the last 65 bytes of a P-256 SubjectPublicKeyInfo.
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, &spki[spki.len() - 65..])
        .verify(message.as_bytes(), signature)
        .is_ok()
}

#[test]
fn both_listeners_report_health() {
    let node = node();
    for address in [node.api, node.admin] {
        assert_eq!(send(address, "GET", "/livez", &[], b"").status, 200);
        let response = send(address, "GET", "/readyz", &[], b"");
        assert_eq!(
            (response.status, &response.body["status"]),
            (200, &json!("ready"))
        );
        let verbose = send(address, "GET", "/readyz?verbose", &[], b"");
        let conditions = verbose.body["conditions"].as_array().expect("conditions");
        for name in [
            "formed", "keys", "data", "fresh", "serving", "leader", "clock", "disk",
        ] {
            assert!(
                conditions
                    .iter()
                    .any(|condition| condition["name"] == name && condition["ok"] == true),
                "{name}: {verbose:?}"
            );
        }
    }
}

#[test]
fn admin_listener_serves_status_actors_and_metrics() {
    let node = node();
    let session = node.create_session("public-1");
    let response = node.get("/admin/v1/cluster").expect(200, "");
    // Scripts rely on exactly these fields.
    let field_names = |pointer: &str| -> Vec<String> {
        let object = response
            .body
            .pointer(pointer)
            .and_then(Value::as_object)
            .expect("an object");
        let mut names: Vec<_> = object.keys().cloned().collect();
        names.sort();
        names
    };
    let sorted = |list: &str| {
        let mut names: Vec<_> = list.split(' ').map(str::to_owned).collect();
        names.sort();
        names
    };
    // `stored_sessions` depends on other tests that share this node, which check it separately.
    let mut top_level = field_names("");
    top_level.retain(|name| name != "stored_sessions");
    assert_eq!(
        top_level,
        sorted(
            "cluster_id position node_id leader term recent_leaders failure_tolerance members node capacity findings"
        )
    );
    assert_eq!(
        field_names("/node"),
        sorted(
            "role last_log_index committed_index applied_index snapshot_index fresh staleness_ms digest version uptime_seconds"
        )
    );
    assert_eq!(
        field_names("/members/0"),
        sorted(
            "node_id role voter peer api store_uuid reachable unreachable_since matched_index lag_ms \
             clock_offset_ms round_trip_us version commit secret_ids fresh staleness_ms backups failing certificates"
        )
    );
    assert_eq!(
        (
            &response.body["node"]["role"],
            &response.body["node"]["fresh"]
        ),
        (&json!("leader"), &json!(true))
    );
    assert_eq!(
        response
            .json_string("/position")
            .split_once('.')
            .map(|(cluster, _)| cluster.to_owned()),
        Some(response.json_string("/cluster_id"))
    );
    assert_eq!(response.body["members"].as_array().map(Vec::len), Some(1));
    assert_eq!(response.json_string("/node/digest/sha256").len(), 64);
    node.authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    assert!(
        node.get("/admin/v1/actors")
            .expect(200, "")
            .body
            .is_object()
    );
    let metrics = node.get("/metrics");
    assert_eq!(
        (metrics.status, metrics.header("content-type")),
        (200, Some("text/plain; version=0.0.4; charset=utf-8"))
    );
    for name in [
        "curfew_http_requests_total",
        "curfew_http_request_duration_seconds",
        "curfew_sessions_started_total",
        "curfew_store_sync_seconds_count",
        "curfew_raft_commit_seconds_count",
    ] {
        assert!(metrics.text.contains(name), "{name} is missing");
    }
    assert!(metrics.text.contains("route=\"/v1/sessions/authenticate\""));
    for series in metrics
        .text
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty())
    {
        let (name, labels) = series
            .split_once('{')
            .unwrap_or((series.split(' ').next().unwrap_or(series), ""));
        let labels = labels
            .split('"')
            .step_by(2)
            .filter_map(|label| label.trim_start_matches(',').strip_suffix('='))
            .filter(|label| *label != "le");
        let histogram = ["_bucket", "_sum", "_count"]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix));
        let metric = names::ALL
            .iter()
            .find(|metric| metric.name == name || Some(metric.name) == histogram);
        assert_eq!(
            metric.map(|metric| metric.labels.to_vec()),
            Some(labels.collect()),
            "telemetry/src/names.rs does not describe {series}"
        );
    }
    for secret in [&session.id, &session.token, "public-1"] {
        assert!(
            !metrics.text.contains(secret),
            "the metrics leak session data"
        );
    }
}

#[test]
fn invalid_cluster_changes_are_rejected() {
    let node = node();
    node.request("POST", "/admin/v1/cluster/init", None)
        .expect(409, "conflict");
    node.request("DELETE", "/admin/v1/cluster/members/9", None)
        .expect(404, "member_not_found");
    node.request("POST", "/admin/v1/cluster/members/9/promote", None)
        .expect(404, "member_not_found");
    node.request("DELETE", "/admin/v1/cluster/members/x", None)
        .expect(404, "member_not_found");
    node.request(
        "DELETE",
        "/admin/v1/cluster/members/99999999999999999999",
        None,
    )
    .expect(404, "member_not_found");
    for (body, field) in [
        (json!({}), "node_id"),
        (
            json!({"node_id": 9, "peer": "nowhere", "api": "127.0.0.1:1"}),
            "peer",
        ),
        (
            json!({"node_id": 9, "peer": "127.0.0.1:1", "api": "127.0.0.1:1", "store_uuid": "x"}),
            "store_uuid",
        ),
    ] {
        let response = node
            .post("/admin/v1/cluster/members", &body)
            .expect(400, "invalid_field");
        assert!(response.detail().contains(field), "{response:?}");
    }
    let response = node
        .request("POST", "/admin/v1/cluster/snapshots", None)
        .expect(200, "");
    assert!(response.body["snapshot_index"].is_u64());
}

#[test]
fn rewrap_with_the_only_secret_changes_nothing() {
    let node = node();
    let before = node.get("/admin/v1/cluster").expect(200, "");
    let secret = before
        .body
        .pointer("/members/0/secret_ids/0")
        .and_then(Value::as_str)
        .expect("the id of a secret")
        .to_owned();
    assert!(
        secret.len() == 16 && secret.bytes().all(|digit| digit.is_ascii_hexdigit()),
        "{secret}"
    );
    let jwks = node.get("/.well-known/jwks.json");
    let response = node
        .request("POST", "/admin/v1/secrets/rewrap", None)
        .expect(200, "");
    assert_eq!(
        (&response.body["secret_id"], &response.body["rewrapped"]),
        (&json!(secret), &json!([]))
    );
    assert_eq!(
        response.body["kids"].as_array().map(Vec::len),
        jwks.body["keys"].as_array().map(Vec::len)
    );
    assert_eq!(
        response.body["members"],
        json!([{"node_id": 1, "secret_ids": [secret]}])
    );
    assert_eq!(
        node.get("/.well-known/jwks.json").header("etag"),
        jwks.header("etag")
    );
    node.post("/admin/v1/secrets/rewrap", &json!({"secret": "x"}))
        .expect(400, "unknown_field");
}
