//! Listing, rotating, and withdrawing signing keys, and the effects on clients.

use crate::client::send;
use crate::feed::EventStream;
use crate::node::{HttpNode, node, start_node};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;

fn jwt_kid(jwt: &str) -> String {
    let header = jwt.split('.').next().expect("a header");
    let header: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header).expect("base64url")).expect("JSON");
    header["kid"].as_str().expect("a kid").to_owned()
}

/// Returns each key's `kid` and state.
fn key_states(response: &HttpResponse) -> Vec<(String, String)> {
    let keys = response.body["keys"].as_array().expect("keys").iter();
    keys.map(|key| {
        (
            key["kid"].as_str().expect("a kid").to_owned(),
            key["state"].as_str().expect("a state").to_owned(),
        )
    })
    .collect()
}

fn kid_in_state(response: &HttpResponse, state: &str) -> String {
    key_states(response)
        .into_iter()
        .find(|key| key.1 == state)
        .unwrap_or_else(|| panic!("no key is {state}: {response:?}"))
        .0
}

fn jwks(node: HttpNode) -> (Vec<String>, String) {
    let response = send(node.api, "GET", "/.well-known/jwks.json", &[], b"");
    let kids = response.body["keys"]
        .as_array()
        .expect("keys")
        .iter()
        .map(|key| key["kid"].as_str().expect("a kid").to_owned())
        .collect();
    (kids, response.header("etag").expect("a tag").to_owned())
}

#[test]
fn unforced_rotation_waits_for_the_lead_time() {
    let (node, _stopper) = start_node("http-keys-rotate");
    let session = node.create_session("keys-1");
    let list = node.get("/admin/v1/keys").expect(200, "");
    let signer = kid_in_state(&list, "signing");
    let next = kid_in_state(&list, "next");
    assert_eq!(
        (list.body["generation"].as_u64(), jwt_kid(&session.jwt)),
        (Some(1), signer.clone())
    );
    for field in [
        "kid",
        "alg",
        "state",
        "created_at",
        "signs_from",
        "signed_until",
        "retires_at",
        "max_jwt_ttl_seconds",
    ] {
        assert!(
            list.body["keys"][0].get(field).is_some(),
            "{field} is missing"
        );
    }
    let (published_kids, tag) = jwks(node);
    assert_eq!(published_kids, [signer.clone(), next.clone()]);

    let rejection = node
        .post("/admin/v1/keys/rotate", &json!({}))
        .expect(409, "next_key_too_young");
    let signs_from = list.body["keys"]
        .as_array()
        .and_then(|keys| keys.iter().find(|key| key["state"] == "next")?["signs_from"].as_str())
        .expect("a timestamp");
    assert!(
        rejection.detail().contains(signs_from),
        "{rejection:?} does not mention {signs_from}"
    );
    node.request("POST", "/admin/v1/keys/rotate", None)
        .expect(409, "next_key_too_young");
    node.post("/admin/v1/keys/rotate", &json!({"force": "yes"}))
        .expect(400, "invalid_field");
    node.post("/admin/v1/keys/rotate", &json!({"now": true}))
        .expect(400, "unknown_field");

    let mut events = EventStream::open(node, "", "");
    let rotation = node
        .post("/admin/v1/keys/rotate", &json!({"force": true}))
        .expect(200, "");
    assert_eq!(
        rotation.header("curfew-position").map(str::to_owned),
        Some(rotation.json_string("/position"))
    );
    assert_eq!(
        (
            rotation.body["generation"].as_u64(),
            rotation.body["index"].is_u64()
        ),
        (Some(2), true)
    );
    let newest = kid_in_state(&rotation, "next");
    assert_eq!(
        key_states(&rotation),
        [
            (signer.clone(), "verifying".into()),
            (next.clone(), "signing".into()),
            (newest.clone(), "next".into())
        ]
    );
    let old = &rotation.body["keys"][0];
    assert!(
        old["signed_until"].is_string()
            && old["retires_at"].is_string()
            && old["max_jwt_ttl_seconds"] == 300,
        "{old}"
    );
    // The new keys are already published when the event arrives.
    events.next_named("keys");
    let (new_kids, new_tag) = jwks(node);
    assert_eq!(new_kids, [signer.clone(), next.clone(), newest]);
    assert_ne!(tag, new_tag);

    // The old JWT is still valid, and is exchanged for one signed with the new key.
    let response = node
        .authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
    assert_eq!(jwt_kid(&response.json_string("/session_jwt")), next);
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
    let metrics = node.get("/metrics").text;
    for name in [
        "curfew_keys_signer_age_seconds",
        "curfew_keys_rotated_total",
        "curfew_keys{state=\"verifying\"}",
    ] {
        assert!(metrics.contains(name), "{name} is missing");
    }
}

#[test]
fn withdrawing_a_key_invalidates_jwts_but_not_sessions() {
    let (node, _stopper) = start_node("http-keys-withdraw");
    let session = node.create_session("keys-2");
    // Populate the node's cache with this JWT.
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
    let signer = jwt_kid(&session.jwt);
    let next = kid_in_state(&node.get("/admin/v1/keys"), "next");
    let mut events = EventStream::open(node, "", "");
    let withdrawal = node
        .post(
            &format!("/admin/v1/keys/{signer}/withdraw"),
            &json!({"reason": "leaked"}),
        )
        .expect(200, "");
    assert_eq!(
        (
            kid_in_state(&withdrawal, "withdrawn"),
            kid_in_state(&withdrawal, "signing")
        ),
        (signer.clone(), next.clone())
    );
    // One log entry produces two events: the keyring change and the key's revocation.
    events.next_named("keys");
    let event = events.next_named("revocation");
    let revocation = &event.data["revocations"][0];
    assert_eq!(
        (
            &event.data["index"],
            &revocation["scope"],
            &revocation["kid"]
        ),
        (&withdrawal.body["index"], &json!("key"), &json!(signer))
    );
    assert_eq!(revocation["reason"], "leaked");
    let list = node.get("/v1/revocations").expect(200, "");
    assert!(
        list.body["revocations"]
            .as_array()
            .is_some_and(|entries| entries.iter().any(|entry| entry["kid"] == *signer)),
        "{list:?}"
    );
    assert!(!jwks(node).0.contains(&signer) && jwks(node).0.len() == 2);

    let rejection = node
        .authenticate(&json!({"session_jwt": session.jwt}))
        .expect(401, "token_invalid");
    assert!(
        !rejection.detail().contains("withdrawn"),
        "the cause must not be revealed to clients"
    );
    node.authenticate(&json!({"session_jwt": session.jwt, "consistency": "strict"}))
        .expect(401, "token_invalid");
    let renewal = node
        .authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    assert_eq!(jwt_kid(&renewal.json_string("/session_jwt")), next);
    node.authenticate(&json!({"session_jwt": renewal.json_string("/session_jwt")}))
        .expect(200, "");

    // A second withdrawal is a no-op, but an unknown key is an error.
    let second_withdrawal = node
        .request("POST", &format!("/admin/v1/keys/{signer}/withdraw"), None)
        .expect(200, "");
    assert_eq!(
        second_withdrawal.body["generation"],
        withdrawal.body["generation"]
    );
    node.post("/admin/v1/keys/unknown/withdraw", &json!({}))
        .expect(404, "key_not_found");
    node.post("/admin/v1/keys/un.known/withdraw", &json!({}))
        .expect(400, "invalid_field");
    node.post(
        &format!("/admin/v1/keys/{next}/withdraw"),
        &json!({"reason": "a\u{7}b"}),
    )
    .expect(400, "invalid_field");
    node.post(
        &format!("/admin/v1/keys/{next}/withdraw"),
        &json!({"why": "x"}),
    )
    .expect(400, "unknown_field");
    // The next key can be withdrawn too, and is replaced.
    let new_next = kid_in_state(&second_withdrawal, "next");
    let response = node
        .post(&format!("/admin/v1/keys/{new_next}/withdraw"), &json!({}))
        .expect(200, "");
    assert_eq!(kid_in_state(&response, "signing"), next);
    assert_ne!(kid_in_state(&response, "next"), new_next);
}

/// The node catches up before rejecting the JWT, in case the key is new.
#[test]
fn jwt_with_unknown_kid_is_rejected() {
    let node = node();
    let session = node.create_session("keys-3");
    let mut parts: Vec<String> = session.jwt.split('.').map(str::to_owned).collect();
    parts[0] = URL_SAFE_NO_PAD
        .encode(json!({"alg": "ES256", "typ": "at+jwt", "kid": "nobody"}).to_string());
    node.authenticate(&json!({"session_jwt": parts.join(".")}))
        .expect(401, "token_invalid");
}

/// When several requests rotate the keys concurrently, each one either performs a separate rotation
/// or gets `conflict`. Two requests never share a rotation.
#[test]
fn concurrent_rotations_are_never_merged() {
    let (node, _stopper) = start_node("http-keys-race");
    let responses: Vec<HttpResponse> = std::thread::scope(|scope| {
        let handles: Vec<_> = (0..6)
            .map(|_| {
                scope.spawn(move || node.post("/admin/v1/keys/rotate", &json!({"force": true})))
            })
            .collect();
        handles
            .into_iter()
            .map(|handle| handle.join().expect("a response"))
            .collect()
    });
    let successes = responses
        .iter()
        .filter(|response| response.status == 200)
        .count() as u64;
    assert!(
        successes >= 1
            && responses
                .iter()
                .all(|response| response.status == 200 || response.problem_code() == "conflict"),
        "{responses:?}"
    );
    let list = node.get("/admin/v1/keys");
    assert_eq!(
        (
            list.body["generation"].as_u64(),
            list.body["keys"].as_array().map(Vec::len)
        ),
        (Some(1 + successes), Some(2 + successes as usize))
    );
}

#[test]
fn next_rotation_follows_the_policy() {
    let (node, _stopper) = crate::node::start_node("http-next-rotation");
    let parse_time = |value: &serde_json::Value| {
        curfew_model::domain::Timestamp::from_rfc3339(value.as_str().expect("a string"))
            .expect("a timestamp")
    };
    let change = |body| {
        node.request("PATCH", "/admin/v1/policy", Some(&body))
            .expect(200, "")
    };
    change(json!({"key_rotation_seconds": 3 * 86_400}));
    let keys = node.get("/admin/v1/keys").body;
    let due_at = parse_time(&keys["keys"][0]["signs_from"]).plus_ms(3 * 86_400_000);
    assert_eq!(parse_time(&keys["next_rotation_at"]), due_at);

    // After an algorithm change, rotation happens as soon as the next key is eligible.
    change(json!({"jwt_alg": "EdDSA"}));
    let keys = node.get("/admin/v1/keys").body;
    let mut entries = keys["keys"].as_array().expect("a list").iter();
    let next = entries
        .find(|key| key["state"] == "next")
        .expect("a next key");
    assert_eq!(keys["next_rotation_at"], next["signs_from"]);
    assert!(parse_time(&next["signs_from"]) < due_at);
}
