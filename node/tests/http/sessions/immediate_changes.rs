//! Session changes that apply immediately: the feed reports them (G8), and verifiers reject the
//! older JWTs as quickly as those of a revoked session (G3, G4).

use crate::client::send;
use crate::feed::EventStream;
use crate::node::{HttpNode, HttpSession, ROOT_KEY, node, start_node, start_with_default_timers};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_verifier::{Refused, Verified, Verifier};
use serde_json::{Value, json};
use test_support::wait_until;

fn demote_to_guest(node: HttpNode, session: &HttpSession, extra_fields: &Value) -> Value {
    let mut body = json!({"claims": {"role": "guest"}, "apply": "now"});
    for (name, value) in extra_fields.as_object().expect("an object") {
        body[name] = value.clone();
    }
    node.request("PATCH", &path(session), Some(&body))
        .expect(200, "")
        .body
}

fn path(session: &HttpSession) -> String {
    format!("/v1/sessions/{}", session.id)
}

fn create_admin_session(node: HttpNode, user: &str) -> HttpSession {
    node.create_session_with(&json!({"user_id": user, "claims": {"role": "admin"}}))
}

#[test]
fn any_change_of_claims_applies_immediately_by_default() {
    let (node, _stopper) = start_node("http-change-default");
    let claims = json!({"role": "admin", "org": {"id": 1}, "groups": ["a", "b"]});
    for (update, is_immediate) in [
        (json!({"claims": {"role": "guest"}}), true),
        (json!({"claims": {"role": null}}), true),
        (json!({"claims": {"org": {"id": 2}}}), true),
        (json!({"claims": {"groups": ["a"]}}), true),
        (json!({"claims": null}), true),
        (
            json!({"claims": {"plan": "pro"}, "confirm": "everywhere"}),
            true,
        ),
        (
            json!({"claims": {"role": "guest"}, "apply": "next_jwt"}),
            false,
        ),
        (json!({"claims": {"role": "admin", "absent": null}}), false),
        (json!({"claims": {"plan": "pro"}}), true),
        (json!({"attributes": {"theme": "dark"}}), false),
    ] {
        let session = node.create_session_with(&json!({"user_id": "ada", "claims": claims}));
        let response = node.request("PATCH", &path(&session), Some(&update));
        let has_receipt = response.expect(200, "").body["position"].is_string();
        let headers = [
            ("Authorization", &*format!("Bearer {ROOT_KEY}")),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        let form = format!("token={}", session.jwt);
        let old_jwt = send(
            node.api,
            "POST",
            "/oauth2/introspect",
            &headers,
            form.as_bytes(),
        );
        let is_rejected = old_jwt.expect(200, "").body["active"] == false;
        assert_eq!([is_rejected, has_receipt], [is_immediate; 2], "{update}");
    }
}

#[test]
fn update_replaces_a_jwt_that_cannot_be_exchanged() {
    let node = node();
    let login = json!({"user_id": "change-jwt", "rotation": true, "claims": {"role": "admin"}});
    let created = node.post("/v1/sessions", &login).expect(201, "");
    let target = format!(
        "/v1/sessions/{}",
        created.json_string("/session/session_id")
    );
    let update = |body: Value| node.request("PATCH", &target, Some(&body));
    let other = node.create_session("change-jwt");
    update(json!({"claims": null, "replaces_jwt": other.jwt})).expect(401, "token_invalid");
    let old = created.json_string("/session_jwt");
    let factor = json!({"method": "otp"});
    update(json!({"add_factor": factor, "replaces_jwt": old})).expect(400, "invalid_field");

    let changed = update(json!({"claims": {"role": "guest"}, "replaces_jwt": old})).expect(200, "");
    assert_eq!(
        changed.body["jwt_expires_at"],
        created.body["jwt_expires_at"]
    );
    node.authenticate(&json!({"session_jwt": old}))
        .expect(401, "session_changed");
    let new = changed.json_string("/session_jwt");
    let session = &node
        .authenticate(&json!({"session_jwt": new}))
        .expect(200, "")
        .body["session"];
    assert_eq!(session["factors"], json!([]));
    let payload = URL_SAFE_NO_PAD.decode(new.split('.').nth(1).expect("a JWT"));
    let claims: Value = serde_json::from_slice(&payload.expect("Base64")).expect("JSON");
    assert_eq!(claims["role"], "guest");

    update(json!({"add_factor": factor})).expect(200, "");
    update(json!({"claims": null, "replaces_jwt": new})).expect(401, "session_not_found");
}

#[test]
fn change_reaches_the_stream_and_the_list() {
    let (node, _stopper) = start_node("http-change-feed");
    let session = create_admin_session(node, "ada");
    let live = EventStream::open(node, "?ack=1", "");
    let update = demote_to_guest(node, &session, &json!({}));
    assert_eq!(update["session"]["claims"], json!({"role": "guest"}));
    let resumed = EventStream::open(
        node,
        "",
        &format!("Last-Event-ID: {}\r\n", session.position),
    );
    let events = [live, resumed].map(|mut stream| stream.next_named("revocation").data);
    let list = node.get("/v1/revocations").expect(200, "").body;
    for body in events.iter().chain([&list]) {
        let fields = ["index", "scope", "session_id"].map(|name| &body["revocations"][0][name]);
        assert_eq!(
            json!(fields),
            json!([update["index"], "change", session.id])
        );
    }
}

#[test]
fn outdated_jwt_is_rejected_but_can_be_exchanged() {
    let node = node();
    let session = create_admin_session(node, "change-jwt");
    demote_to_guest(node, &session, &json!({}));
    let key = node.create_api_key("change-proxy", &["sessions:read"]).key;
    let forward_auth = |jwt: &str| {
        let headers = [
            ("Curfew-Api-Key", key.as_str()),
            ("Authorization", &format!("Bearer {jwt}")),
        ];
        send(node.api, "GET", "/v1/forward-auth", &headers, b"")
    };
    forward_auth(&session.jwt).expect(401, "session_changed");
    let renewal = node
        .authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
    let jwt = renewal.body["session_jwt"].as_str().expect("a JWT");
    assert_ne!(jwt, session.jwt);
    forward_auth(jwt).expect(200, "");
    let response = node
        .authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    assert_eq!(response.body["session"]["claims"]["role"], "guest");
}

#[test]
fn verifier_rejects_outdated_jwt_after_confirmation() {
    let (node, _stopper) = start_with_default_timers("http-change-confirmed");
    let session = create_admin_session(node, "ada");
    let verifier = start_verifier(node);
    let verify = |jwt: &str| verify_when_fresh(&verifier, jwt);
    verify(&session.jwt).expect("the session is active");
    let update = demote_to_guest(node, &session, &json!({"confirm": "everywhere"}));
    // The first verdict after the confirmation must already reject the JWT.
    assert!(verifier.verify(&session.jwt).is_err());
    assert_eq!(
        verify(&session.jwt).as_ref().map_err(Refused::code),
        Err("session_changed")
    );
    assert_eq!(update["confirmed"]["verifiers"]["unbounded"], 0, "{update}");
    let renewal = node
        .authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    let jwt = renewal.body["session_jwt"].as_str().expect("a JWT");
    let verified = verify(jwt).expect("the new JWT is accepted");
    assert_eq!(verified.claims().get("role"), Some(&json!("guest")));
}

#[test]
fn confirm_cannot_wait_for_the_next_jwt() {
    let node = node();
    let session = node.create_session("change-confirm");
    let change = |body: Value| node.request("PATCH", &path(&session), Some(&body));
    change(json!({"claims": {"a": 1}, "apply": "next_jwt", "confirm": "everywhere"}))
        .expect(400, "invalid_field");
    change(json!({"claims": {"a": 1}, "apply": "soon"})).expect(400, "invalid_field");
    let response = change(json!({"claims": {"a": 1}, "apply": "next_jwt"})).expect(200, "");
    assert!(response.body.get("elapsed_ms").is_none());
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
}

pub(super) fn start_verifier(node: HttpNode) -> Verifier {
    let url = format!("http://{}", node.api);
    let verifier = Verifier::builder()
        .nodes([url])
        .api_key(ROOT_KEY)
        .issuer("http://127.0.0.1:7400")
        .start()
        .expect("the verifier starts");
    // The keys are fetched in a separate request, so they can arrive after the lease.
    wait_until("the verifier is fresh and has the keys", || {
        let status = verifier.status();
        status.fresh && status.keys > 0
    });
    verifier
}

/// On a busy machine, the verifier can be stale for a moment.
pub(super) fn verify_when_fresh(verifier: &Verifier, jwt: &str) -> Result<Verified, Refused> {
    wait_until("the verifier is fresh", || match verifier.verify(jwt) {
        Err(Refused::Stale { .. }) => None,
        verdict => Some(verdict),
    })
}
