//! Listing, rotating, and withdrawing signing keys, and the effects on clients.

use crate::client::send;
use crate::feed::Events;
use crate::node::{HttpNode, node, start_in};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use test_support::http::HttpResponse;

fn kid_of(jwt: &str) -> String {
    let header = jwt.split('.').next().expect("a header");
    let header: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header).expect("base64url")).expect("JSON");
    header["kid"].as_str().expect("a kid").to_owned()
}

/// Returns each key's `kid` and state.
fn states(reply: &HttpResponse) -> Vec<(String, String)> {
    let keys = reply.body["keys"].as_array().expect("keys").iter();
    keys.map(|key| {
        (
            key["kid"].as_str().expect("a kid").to_owned(),
            key["state"].as_str().expect("a state").to_owned(),
        )
    })
    .collect()
}

fn key_in(reply: &HttpResponse, state: &str) -> String {
    states(reply)
        .into_iter()
        .find(|it| it.1 == state)
        .unwrap_or_else(|| panic!("no key is {state}: {reply:?}"))
        .0
}

fn jwks(node: HttpNode) -> (Vec<String>, String) {
    let reply = send(node.api, "GET", "/.well-known/jwks.json", &[], b"");
    let kids = reply.body["keys"]
        .as_array()
        .expect("keys")
        .iter()
        .map(|key| key["kid"].as_str().expect("a kid").to_owned())
        .collect();
    (kids, reply.header("etag").expect("a tag").to_owned())
}

#[test]
fn unforced_rotation_waits_for_the_lead_time() {
    let (node, _stopper) = start_in("http-keys-rotate");
    let session = node.start("keys-1");
    let listed = node.get("/admin/v1/keys").expect(200, "");
    let (signer, next) = (key_in(&listed, "signing"), key_in(&listed, "next"));
    assert_eq!(
        (listed.body["generation"].as_u64(), kid_of(&session.jwt)),
        (Some(1), signer.clone())
    );
    for member in [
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
            listed.body["keys"][0].get(member).is_some(),
            "{member} is not there"
        );
    }
    let (published, tag) = jwks(node);
    assert_eq!(published, [signer.clone(), next.clone()]);

    let early = node
        .post("/admin/v1/keys/rotate", &json!({}))
        .expect(409, "next_key_too_young");
    let from = listed.body["keys"]
        .as_array()
        .and_then(|keys| keys.iter().find(|key| key["state"] == "next")?["signs_from"].as_str())
        .expect("a moment");
    assert!(
        early.detail().contains(from),
        "{early:?} does not say {from}"
    );
    node.ask("POST", "/admin/v1/keys/rotate", None)
        .expect(409, "next_key_too_young");
    node.post("/admin/v1/keys/rotate", &json!({"force": "yes"}))
        .expect(400, "invalid_field");
    node.post("/admin/v1/keys/rotate", &json!({"now": true}))
        .expect(400, "unknown_field");

    let mut events = Events::open(node, "", "");
    let rotated = node
        .post("/admin/v1/keys/rotate", &json!({"force": true}))
        .expect(200, "");
    assert_eq!(
        rotated.header("curfew-position").map(str::to_owned),
        Some(rotated.text_of("/position"))
    );
    assert_eq!(
        (
            rotated.body["generation"].as_u64(),
            rotated.body["index"].is_u64()
        ),
        (Some(2), true)
    );
    let newest = key_in(&rotated, "next");
    assert_eq!(
        states(&rotated),
        [
            (signer.clone(), "verifying".into()),
            (next.clone(), "signing".into()),
            (newest.clone(), "next".into())
        ]
    );
    let old = &rotated.body["keys"][0];
    assert!(
        old["signed_until"].is_string()
            && old["retires_at"].is_string()
            && old["max_jwt_ttl_seconds"] == 300,
        "{old}"
    );
    // The new keys are already published when the event arrives.
    events.next_named("keys");
    let (now_published, new_tag) = jwks(node);
    assert_eq!(now_published, [signer.clone(), next.clone(), newest]);
    assert_ne!(tag, new_tag);

    // The old JWT is still valid, and is exchanged for one signed with the new key.
    let exchanged = node
        .authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
    assert_eq!(kid_of(&exchanged.text_of("/session_jwt")), next);
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
    let metrics = node.get("/metrics").text;
    for name in [
        "curfew_keys_signer_age_seconds",
        "curfew_keys_rotated_total",
        "curfew_keys{state=\"verifying\"}",
    ] {
        assert!(metrics.contains(name), "{name} is not measured");
    }
}

#[test]
fn withdrawn_key_is_refused_but_its_sessions_continue() {
    let (node, _stopper) = start_in("http-keys-withdraw");
    let session = node.start("keys-2");
    // Populate the node's cache with this JWT.
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
    let signer = kid_of(&session.jwt);
    let next = key_in(&node.get("/admin/v1/keys"), "next");
    let mut events = Events::open(node, "", "");
    let withdrawn = node
        .post(
            &format!("/admin/v1/keys/{signer}/withdraw"),
            &json!({"reason": "leaked"}),
        )
        .expect(200, "");
    assert_eq!(
        (
            key_in(&withdrawn, "withdrawn"),
            key_in(&withdrawn, "signing")
        ),
        (signer.clone(), next.clone())
    );
    // One log entry produces two events: the keyring change and the key's revocation.
    events.next_named("keys");
    let reported = events.next_named("revocation");
    let revocation = &reported.data["revocations"][0];
    assert_eq!(
        (
            &reported.data["index"],
            &revocation["scope"],
            &revocation["kid"]
        ),
        (&withdrawn.body["index"], &json!("key"), &json!(signer))
    );
    assert_eq!(revocation["reason"], "leaked");
    let listed = node.get("/v1/revocations").expect(200, "");
    assert!(
        listed.body["revocations"]
            .as_array()
            .is_some_and(|all| all.iter().any(|one| one["kid"] == *signer)),
        "{listed:?}"
    );
    assert!(!jwks(node).0.contains(&signer) && jwks(node).0.len() == 2);

    let refused = node
        .authenticate(&json!({"session_jwt": session.jwt}))
        .expect(401, "token_invalid");
    assert!(
        !refused.detail().contains("withdrawn"),
        "the cause is the operator's"
    );
    node.authenticate(&json!({"session_jwt": session.jwt, "consistency": "strict"}))
        .expect(401, "token_invalid");
    let goes_on = node
        .authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    assert_eq!(kid_of(&goes_on.text_of("/session_jwt")), next);
    node.authenticate(&json!({"session_jwt": goes_on.text_of("/session_jwt")}))
        .expect(200, "");

    // A second withdrawal is a no-op, but an unknown key is an error.
    let again = node
        .ask("POST", &format!("/admin/v1/keys/{signer}/withdraw"), None)
        .expect(200, "");
    assert_eq!(again.body["generation"], withdrawn.body["generation"]);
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
    let other = key_in(&again, "next");
    let replaced = node
        .post(&format!("/admin/v1/keys/{other}/withdraw"), &json!({}))
        .expect(200, "");
    assert_eq!(key_in(&replaced, "signing"), next);
    assert_ne!(key_in(&replaced, "next"), other);
}

/// The node catches up before rejecting the JWT, in case the key is new.
#[test]
fn jwt_of_an_unknown_key_is_invalid() {
    let node = node();
    let session = node.start("keys-3");
    let mut parts: Vec<String> = session.jwt.split('.').map(str::to_owned).collect();
    parts[0] = URL_SAFE_NO_PAD
        .encode(json!({"alg": "ES256", "typ": "at+jwt", "kid": "nobody"}).to_string());
    node.authenticate(&json!({"session_jwt": parts.join(".")}))
        .expect(401, "token_invalid");
}

/// When several requests rotate the keys concurrently, each one either performs a separate rotation
/// or gets `conflict`. Two requests never share a rotation.
#[test]
fn concurrent_rotations_count_once_each() {
    let (node, _stopper) = start_in("http-keys-race");
    let replies: Vec<HttpResponse> = std::thread::scope(|scope| {
        let asked: Vec<_> = (0..6)
            .map(|_| {
                scope.spawn(move || node.post("/admin/v1/keys/rotate", &json!({"force": true})))
            })
            .collect();
        asked
            .into_iter()
            .map(|it| it.join().expect("an answer"))
            .collect()
    });
    let done = replies.iter().filter(|reply| reply.status == 200).count() as u64;
    assert!(
        done >= 1
            && replies
                .iter()
                .all(|reply| reply.status == 200 || reply.problem() == "conflict"),
        "{replies:?}"
    );
    let listed = node.get("/admin/v1/keys");
    assert_eq!(
        (
            listed.body["generation"].as_u64(),
            listed.body["keys"].as_array().map(Vec::len)
        ),
        (Some(1 + done), Some(2 + done as usize))
    );
}

#[test]
fn next_rotation_follows_the_policy() {
    let (node, _stopper) = crate::node::start_in("http-next-rotation");
    let moment = |value: &serde_json::Value| {
        curfew_model::domain::Timestamp::from_rfc3339(value.as_str().expect("a text"))
            .expect("a moment")
    };
    let change = |body| {
        node.ask("PATCH", "/admin/v1/policy", Some(&body))
            .expect(200, "")
    };
    change(json!({"key_rotation_seconds": 3 * 86_400}));
    let keys = node.get("/admin/v1/keys").body;
    let served_at = moment(&keys["keys"][0]["signs_from"]).plus_ms(3 * 86_400_000);
    assert_eq!(moment(&keys["next_rotation_at"]), served_at);

    // After an algorithm change, rotation happens as soon as the next key is eligible.
    change(json!({"jwt_alg": "EdDSA"}));
    let keys = node.get("/admin/v1/keys").body;
    let mut all = keys["keys"].as_array().expect("a list").iter();
    let next = all.find(|key| key["state"] == "next").expect("a next key");
    assert_eq!(keys["next_rotation_at"], next["signs_from"]);
    assert!(moment(&next["signs_from"]) < served_at);
}
