//! Runs the curl example of every operation in the API reference against a node.

use crate::node::{ApiClient, TestDir, combined_output, curfew};
use curfew_http::ROUTES;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use test_support::{ServeProcess, wait_until};

const ROOT_KEY: &str = "the-root-api-key-for-the-curl-examples";

/// Makes the examples print only their status, and save the response in the file `body`.
const CURL_WRAPPER: &str =
    r#"curl() { command curl -q "$@" -s --noproxy '*' -m 120 -w '%{http_code}' -o body; }"#;

/// The examples that can't succeed on a single new node, as (path prefix, error code). They refer
/// to something that the node lacks, such as other members, a CA, or an identity provider.
const EXPECTED_ERRORS: &[(&str, &str)] = &[
    ("/v1/revocations/ack", "subscriber_not_found"),
    ("/v1/providers/", "provider_not_found"),
    ("/keys/", "key_not_found"),
    ("/ca.pem", "ca_not_found"),
    ("/console/session", "invalid_request"),
    ("/admin/v1/api-keys/", "api_key_not_found"),
    ("/admin/v1/applications/", "conflict"),
    ("/admin/v1/backup/stored", "invalid_field"),
    ("/admin/v1/ca/", "ca_not_found"),
    ("/admin/v1/cluster/", "conflict"),
    ("/admin/v1/cluster/", "member_not_found"),
    ("/admin/v1/cluster/invitations/", "invitation_not_found"),
    ("/admin/v1/keys/rotate", "next_key_too_young"),
    ("/admin/v1/keys/{kid}", "key_not_found"),
    ("/admin/v1/providers", "invalid_field"),
    ("/admin/v1/providers/", "provider_not_found"),
    ("/admin/v1/receipts/", "receipt_not_found"),
    ("/admin/v1/secrets/replace", "conflict"),
    ("/admin/v1/webhooks/{webhook}/skip", "conflict"),
];

#[test]
fn node_accepts_every_curl_example() {
    if test_support::skip_unless_installed(&["bash", "curl"]) {
        return;
    }
    let dir = TestDir::new();
    let mut serve = curfew();
    serve.env("CURFEW_ROOT_KEY", ROOT_KEY);
    serve.env("CURFEW__OUTBOUND__ALLOW_NETWORKS", r#"["127.0.0.0/8"]"#);
    let node = ServeProcess::start(&mut serve, &dir.path("data"));
    let client = ApiClient::new(node.api, ROOT_KEY);
    let document = client.get("/openapi.json").body;
    let mut routes: Vec<_> = ROUTES.iter().collect();
    // Create the example application first, and delete things last.
    routes.sort_by_key(|route| {
        (
            route.pattern != "/admin/v1/applications",
            route.method == "DELETE",
        )
    });
    let mut failures = Vec::new();
    for route in routes {
        let operation = &document["paths"][route.pattern][route.method.as_str().to_lowercase()];
        let example = operation["x-codeSamples"][0]["source"]
            .as_str()
            .expect("an example");
        let script = substitute(example, &node, &client);
        let mut status = String::new();
        wait_until("the node is available", || {
            let mut bash = Command::new("bash");
            bash.args(["-uc", &format!("{CURL_WRAPPER}\n{script}")]);
            bash.env("CURFEW_API_KEY", ROOT_KEY)
                .current_dir(dir.path(""));
            status = combined_output(&bash.output().expect("bash starts"));
            status != "503"
        });
        let body = fs::read(dir.path("body")).unwrap_or_default();
        let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
        let is_expected = |&(prefix, code): &(&str, &str)| {
            route.pattern.starts_with(prefix) && problem["code"] == code
        };
        if !status.starts_with('2') && !EXPECTED_ERRORS.iter().any(is_expected) {
            failures.push(format!(
                "{} {}: {status} {problem}",
                route.method, route.pattern
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn quick_start_creates_renews_and_revokes_a_session() {
    if test_support::skip_unless_installed(&["bash", "curl"]) {
        return;
    }
    let dir = TestDir::new();
    let node = ServeProcess::start(&mut curfew(), &dir.path("curfew-data"));
    let key_file = dir.path("curfew-data/root.key");
    wait_until("the node has saved its root key", || {
        fs::metadata(&key_file).is_ok()
    });
    let key = fs::read_to_string(&key_file).expect("the key is readable");
    let document = ApiClient::new(node.api, key.trim())
        .get("/openapi.json")
        .body;
    let introduction = document["info"]["description"].as_str().expect("a string");
    let blocks: Vec<_> = introduction
        .split("```")
        .filter_map(|block| block.strip_prefix("sh\n"))
        .collect();
    let [setup, create, renew, revoke] = blocks[..] else {
        panic!("unexpected steps: {blocks:?}");
    };
    let run = |step: &str, token: &str| -> Value {
        assert!(step.contains(&node.api.to_string()), "{step}");
        let script = format!("{CURL_WRAPPER}\n{setup}{}", step.replace("cft_...", token));
        wait_until("the node is available", || {
            let mut bash = Command::new("bash");
            bash.args(["-uc", &script]).current_dir(dir.path(""));
            combined_output(&bash.output().expect("bash starts")) != "503"
        });
        serde_json::from_slice(&fs::read(dir.path("body")).expect("a body")).expect("JSON")
    };
    let login = run(create, "");
    let token = login["session_token"].as_str().expect("a token");
    assert!(run(renew, token)["session_jwt"].is_string());
    assert_eq!(run(revoke, token)["revoked"], 1);
    assert_eq!(run(renew, token)["code"], "session_revoked");
}

/// Fills in the credentials of a new session, and replaces every address with the test node's.
fn substitute(example: &str, node: &ServeProcess, client: &ApiClient) -> String {
    let request =
        json!({"user_id": "ada", "data": "YQ==", "rotation": example.contains("REFRESH_TOKEN")});
    let login = client.post("/v1/sessions", &request).expect(201, "").body;
    let field = |pointer| {
        login
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let (api, admin) = (node.api.to_string(), node.admin.to_string());
    let substitutions = [
        ("127.0.0.1:7400", api.as_str()),
        ("127.0.0.1:7401", &admin),
        ("10.0.0.4:7400", &api),
        ("10.0.0.4:7402", &admin),
        ("id.example.com", &api),
        ("crm.example.com", &api),
        ("ses_HsTA2AI3JSeru_YkMBu4qw", field("/session/session_id")),
        ("$SESSION_TOKEN", field("/session_token")),
        ("cft_...", field("/session_token")),
        ("REFRESH_TOKEN", field("/refresh_token")),
        ("eyJ...", field("/session_jwt")),
        // The revocation stream never ends, so request only its headers.
        ("--no-buffer", "--head"),
    ];
    substitutions
        .iter()
        .fold(example.to_owned(), |script, (placeholder, value)| {
            script.replace(placeholder, value)
        })
}
