//! A node behind a trusted proxy, with an issuer URL that includes a path.

use crate::client::send;
use crate::log_scanner;
use crate::node::{HttpNode, ROOT_KEY, start_node_with};
use serde_json::json;
use test_support::wait_until;

const ISSUER: &str = "https://id.example.com/auth";

fn node() -> HttpNode {
    start_node_with("http-fronts", |config| {
        let proxies = ["127.0.0.1", "10.0.0.0/8"]
            .map(|network| network.parse().expect("a network"))
            .to_vec();
        config.api.trusted_proxies = proxies.clone();
        config.admin.trusted_proxies = proxies;
        config.cluster.issuer = Some(ISSUER.to_owned());
    })
    .0
}

#[test]
fn proxied_node_resolves_client_address_and_issuer_path() {
    let node = node();
    assert_client_address_is_audited(node);
    assert_metadata_is_served_under_issuer_path(node);
}

fn assert_client_address_is_audited(node: HttpNode) {
    let bearer = format!("Bearer {ROOT_KEY}");
    let mut requests = Vec::new();
    for (index, (name, value, client)) in [
        (
            "X-Forwarded-For",
            "198.51.100.1, 203.0.113.9, 10.0.0.2",
            "203.0.113.9",
        ),
        (
            "Forwarded",
            "for=\"[2001:db8::9]:4711\";proto=https",
            "2001:db8::9",
        ),
        ("X-Forwarded-For", "<script>\u{fc}", "127.0.0.1"),
        ("X-Forwarded-For", "", "127.0.0.1"),
    ]
    .into_iter()
    .enumerate()
    {
        for (listener, address) in [("api", node.api), ("admin", node.admin)] {
            let id = format!("req-fronts-{listener}-{index}");
            // Use a different user each time, because the audit log merges identical calls.
            let body = json!({"user_id": id, "dry_run": true}).to_string();
            let headers = [
                ("Authorization", bearer.as_str()),
                ("Content-Type", "application/json"),
                ("X-Request-Id", &id),
                (name, value),
            ];
            send(
                address,
                "POST",
                "/v1/sessions/revoke",
                &headers,
                body.as_bytes(),
            )
            .expect(200, "");
            requests.push((id, client));
        }
    }
    for (id, client) in requests {
        let entry = wait_until(&id, || {
            let log = node.get("/admin/v1/audit?limit=1000").expect(200, "").body;
            let mut entries = log["entries"].as_array()?.iter();
            entries.find(|entry| entry["request_id"] == *id).cloned()
        });
        assert_eq!(entry["client"], client, "{id}");
        let lines = log_scanner::lines_containing(&id);
        assert!(
            lines
                .iter()
                .any(|line| line.contains(&format!("client={client}"))),
            "{lines:?}"
        );
    }
}

fn assert_metadata_is_served_under_issuer_path(node: HttpNode) {
    let get = |path: &str| send(node.api, "GET", path, &[], b"");
    for path in [
        "/.well-known/oauth-authorization-server",
        "/.well-known/openid-configuration",
    ] {
        for path in [
            path.to_owned(),
            format!("{path}/auth"),
            format!("/auth{path}"),
        ] {
            let metadata = get(&path).expect(200, "");
            assert_eq!(metadata.json_string("/issuer"), ISSUER, "{path}");
            let jwks_uri = metadata.json_string("/jwks_uri");
            let keys = get(jwks_uri
                .strip_prefix("https://id.example.com")
                .expect("a URL on the issuer's host"))
            .expect(200, "");
            assert!(keys.body["keys"].is_array(), "{keys:?}");
        }
        get(&format!("{path}/other")).expect(404, "not_found");
    }
    assert_eq!(
        get("/auth/.well-known/jwks.json?alg=RS256")
            .expect(200, "")
            .body["keys"],
        json!([])
    );
    send(
        node.api,
        "POST",
        "/auth/oauth2/introspect",
        &[("Content-Type", "application/x-www-form-urlencoded")],
        b"token=x",
    )
    .expect(401, "api_key_missing");
    send(node.admin, "GET", "/auth/admin/v1/cluster", &[], b"").expect(404, "not_found");
}
