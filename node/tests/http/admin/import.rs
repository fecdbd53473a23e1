//! Importing sessions from another store.

use crate::node::{HttpNode, ROOT_KEY, fresh_dir, node, start_node_with};
use crate::redis::with_redis;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_node::cli;
use serde_json::{Value, json};
use std::fs;
use std::process::ExitCode;

const PATH: &str = "/admin/v1/sessions/import";

/// Builds the value that connect-redis stores for a Passport user.
fn express_session(user: &str, basket: u32) -> String {
    let cookie = json!({"originalMaxAge": 3_600_000, "httpOnly": true, "path": "/"});
    format!(r#"{{"cookie":{cookie},"passport":{{"user":"{user}"}},"basket":{basket}}}"#)
}

fn item(key: &str, value: &str) -> Value {
    json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value), "ttl_ms": 3_600_000})
}

/// Imports `sessions` and returns their results and the log position.
fn import(
    node: &HttpNode,
    application: &str,
    read_after: Option<&str>,
    sessions: &[Value],
) -> (Value, String) {
    let mut body = json!({"application": application, "sessions": sessions});
    if let Some(position) = read_after {
        body["read_after"] = position.into();
    }
    let response = node.post(PATH, &body).expect(200, "");
    (
        response.body["sessions"].clone(),
        response.json_string("/position"),
    )
}

fn is_active(node: &HttpNode, key: &str) -> bool {
    node.authenticate(&json!({ "session_token": key })).status == 200
}

#[test]
fn import_preserves_local_changes_and_revocations() {
    let node = node();
    node.post(PATH, &json!({"application": "import"}))
        .expect(400, "invalid_field");
    node.create_api_key("import", &["sessions:read"]);
    let keys = ["kept", "revoked", "changed"].map(|key| format!("sess:import-{key}-0123456789"));
    let [untouched_key, revoked_key, changed_key] = &keys;
    let items = |basket| {
        keys.each_ref()
            .map(|key| item(key, &express_session("imp-1", basket)))
    };
    assert_eq!(
        import(&node, "import", None, &items(1)).0,
        json!(["stored", "stored", "stored"])
    );
    assert_eq!(
        import(&node, "import", None, &items(1)).0,
        json!(["unchanged", "unchanged", "unchanged"])
    );
    assert!(keys.iter().all(|key| is_active(&node, key)));
    let revoke_body = json!({ "session_token": revoked_key });
    node.post("/v1/sessions/revoke", &revoke_body)
        .expect(200, "");
    let response = node.authenticate(&json!({ "session_token": changed_key }));
    let path = format!(
        "/v1/sessions/{}/data",
        response.json_string("/session/session_id")
    );
    let headers = [("Authorization", format!("Bearer {ROOT_KEY}"))];
    let headers = headers
        .each_ref()
        .map(|(name, value)| (*name, value.as_str()));
    crate::client::send(node.api, "PUT", &path, &headers, b"mine").expect(204, "");
    assert_eq!(
        import(&node, "import", None, &items(2)).0,
        json!(["stored", "ended_here", "changed_here"])
    );
    let hash =
        |key: &str| STANDARD.encode(curfew_crypto::tokens::hash_session_key(key.as_bytes()).0);
    let removal_body =
        json!({"application": "import", "removed": [hash(untouched_key), hash(changed_key)]});
    assert_eq!(
        node.post(PATH, &removal_body).expect(200, "").body["removed"],
        1
    );
    assert!(!is_active(&node, untouched_key) && is_active(&node, changed_key));
}

#[test]
fn import_does_not_restore_a_revoked_user() {
    let node = node();
    node.create_api_key("import-2", &["sessions:read"]);
    let import = |read_after: Option<&str>, key| {
        let items = [item(key, &express_session("imp-2", 1))];
        import(&node, "import-2", read_after, &items)
    };
    let (_, before) = import(None, "sess:import-late-1-0123456789");
    node.post("/v1/sessions/revoke", &json!({"user_id": "imp-2"}))
        .expect(200, "");
    let late_key = "sess:import-late-2-0123456789";
    assert_eq!(import(Some(&before), late_key).0, json!(["revoked"]));
    assert!(!is_active(&node, late_key));
    // A session that was read after the revocation is imported.
    let (_, now) = import(None, "sess:import-late-1-0123456789");
    assert_eq!(import(Some(&now), late_key).0, json!(["stored"]));
}

/// The source is another cluster's Redis listener, which also shows that sessions can be migrated
/// out of Curfew.
#[test]
fn cli_imports_from_redis() {
    let (source, _stopper) = start_node_with("import-old", with_redis);
    let target = node();
    let dir = fresh_dir("import-files");
    target.create_api_key("import-3", &["sessions:read"]);
    let mut redis = source.redis_as(ROOT_KEY);
    let key = |number: usize| format!("sess:import-{number:020}");
    for number in 0..30 {
        let value = express_session(&format!("imp-3-{number}"), 1);
        assert_eq!(
            redis.call(&["SET", &key(number), &value, "EX", "3600"]),
            "+OK\r\n"
        );
    }
    assert_eq!(redis.run("SET other:1 x EX 3600"), "+OK\r\n");
    fs::create_dir_all(&dir).unwrap();
    let file = dir.join("key");
    fs::write(&file, ROOT_KEY).unwrap();
    let file = file.to_str().expect("text");
    let url = format!("redis://{}/0", source.redis.expect("the listener is on"));
    let admin = format!("http://{}", target.admin);
    let run = |application: &str| {
        let args = [
            "curfew",
            "import",
            &url,
            "--match",
            "sess:*",
            "--password-file",
            file,
        ];
        let extra_args = [
            "--key-file",
            file,
            "--admin-url",
            &admin,
            "--application",
            application,
        ];
        let args = args.into_iter().chain(extra_args).map(Into::into);
        format!("{:?}", cli::run(args, |_, _| ExitCode::FAILURE))
    };
    assert_eq!(run("import-3"), format!("{:?}", ExitCode::SUCCESS));
    assert!((0..30).all(|number| is_active(&target, &key(number))));
    assert!(!is_active(&target, "other:1"));
    assert_ne!(run("nobody"), format!("{:?}", ExitCode::SUCCESS));
}
