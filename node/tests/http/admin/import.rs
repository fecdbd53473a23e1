//! Importing sessions from another store.

use crate::node::{HttpNode, KEY, fresh_dir, node, start_with};
use crate::redis::with_redis;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_node::cli;
use serde_json::{Value, json};
use std::fs;
use std::process::ExitCode;

const PATH: &str = "/admin/v1/sessions/import";

/// Builds the value that connect-redis stores for a Passport user.
fn express(user: &str, basket: u32) -> String {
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
    let answer = node.post(PATH, &body).expect(200, "");
    (answer.body["sessions"].clone(), answer.text_of("/position"))
}

fn is_active(node: &HttpNode, key: &str) -> bool {
    node.authenticate(&json!({ "session_token": key })).status == 200
}

#[test]
fn import_replaces_nothing_that_changed_or_ended_here() {
    let node = node();
    node.post(PATH, &json!({"application": "import"}))
        .expect(400, "invalid_field");
    node.api_key("import", &["sessions:read"]);
    let keys = ["kept", "revoked", "changed"].map(|key| format!("sess:import-{key}-0123456789"));
    let [kept, revoked, changed] = &keys;
    let all = |basket| {
        keys.each_ref()
            .map(|key| item(key, &express("imp-1", basket)))
    };
    assert_eq!(
        import(&node, "import", None, &all(1)).0,
        json!(["stored", "stored", "stored"])
    );
    assert_eq!(
        import(&node, "import", None, &all(1)).0,
        json!(["unchanged", "unchanged", "unchanged"])
    );
    assert!(keys.iter().all(|key| is_active(&node, key)));
    let ended = json!({ "session_token": revoked });
    node.post("/v1/sessions/revoke", &ended).expect(200, "");
    let shown = node.authenticate(&json!({ "session_token": changed }));
    let path = format!("/v1/sessions/{}/data", shown.text_of("/session/session_id"));
    let put = [("Authorization", format!("Bearer {KEY}"))];
    let put = put.each_ref().map(|(name, value)| (*name, value.as_str()));
    crate::client::send(node.api, "PUT", &path, &put, b"mine").expect(204, "");
    assert_eq!(
        import(&node, "import", None, &all(2)).0,
        json!(["stored", "ended_here", "changed_here"])
    );
    let hash = |key: &str| STANDARD.encode(curfew_crypto::tokens::hash_of_key(key.as_bytes()).0);
    let removed = json!({"application": "import", "removed": [hash(kept), hash(changed)]});
    assert_eq!(node.post(PATH, &removed).expect(200, "").body["removed"], 1);
    assert!(!is_active(&node, kept) && is_active(&node, changed));
}

#[test]
fn revoked_user_does_not_come_back_by_an_import() {
    let node = node();
    node.api_key("import-2", &["sessions:read"]);
    let import = |read_after: Option<&str>, key| {
        let late = [item(key, &express("imp-2", 1))];
        import(&node, "import-2", read_after, &late)
    };
    let (_, before) = import(None, "sess:import-late-1-0123456789");
    node.post("/v1/sessions/revoke", &json!({"user_id": "imp-2"}))
        .expect(200, "");
    let late = "sess:import-late-2-0123456789";
    assert_eq!(import(Some(&before), late).0, json!(["revoked"]));
    assert!(!is_active(&node, late));
    // A session that was read after the revocation is imported.
    let (_, now) = import(None, "sess:import-late-1-0123456789");
    assert_eq!(import(Some(&now), late).0, json!(["stored"]));
}

/// The source is another cluster's Redis listener, which also shows that sessions can be migrated
/// out of Curfew.
#[test]
fn command_imports_from_a_redis() {
    let (old, _running) = start_with("import-old", with_redis);
    let (new, dir) = (node(), fresh_dir("import-files"));
    new.api_key("import-3", &["sessions:read"]);
    let mut redis = old.redis_as(KEY);
    let key = |number: usize| format!("sess:import-{number:020}");
    for number in 0..30 {
        let value = express(&format!("imp-3-{number}"), 1);
        assert_eq!(
            redis.call(&["SET", &key(number), &value, "EX", "3600"]),
            "+OK\r\n"
        );
    }
    assert_eq!(redis.say("SET other:1 x EX 3600"), "+OK\r\n");
    fs::create_dir_all(&dir).unwrap();
    let file = dir.join("key");
    fs::write(&file, KEY).unwrap();
    let (file, url) = (
        file.to_str().expect("text"),
        format!("redis://{}/0", old.redis.expect("the listener is on")),
    );
    let admin = format!("http://{}", new.admin);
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
        let more = [
            "--key-file",
            file,
            "--admin-url",
            &admin,
            "--application",
            application,
        ];
        let args = args.into_iter().chain(more).map(Into::into);
        format!("{:?}", cli::run(args, |_, _| ExitCode::FAILURE))
    };
    assert_eq!(run("import-3"), format!("{:?}", ExitCode::SUCCESS));
    assert!((0..30).all(|number| is_active(&new, &key(number))));
    assert!(!is_active(&new, "other:1"));
    assert_ne!(run("nobody"), format!("{:?}", ExitCode::SUCCESS));
}
