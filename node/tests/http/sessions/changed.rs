//! Session changes that apply immediately: the feed reports them (G8), and verifiers reject the
//! older JWTs as quickly as those of a revoked session (G3, G4).

use crate::client::send;
use crate::feed::Events;
use crate::node::{HttpNode, HttpSession, KEY, node, start_in, start_with_default_timers};
use curfew_verifier::{Refused, Verifier};
use serde_json::{Value, json};
use test_support::wait_until;

const KNOWS_CHANGES: &str = "Curfew-Scopes: session, user, all, key, change\r\n";

fn make_guest(node: HttpNode, session: &HttpSession, more: &Value) -> Value {
    let mut body = json!({"claims": {"role": "guest"}, "apply": "now"});
    for (name, value) in more.as_object().expect("an object") {
        body[name] = value.clone();
    }
    node.ask("PATCH", &path(session), Some(&body))
        .expect(200, "")
        .body
}

fn path(session: &HttpSession) -> String {
    format!("/v1/sessions/{}", session.id)
}

fn start_admin(node: HttpNode, user: &str) -> HttpSession {
    node.start_with(&json!({"user_id": user, "claims": {"role": "admin"}}))
}

#[test]
fn only_subscribers_that_know_changes_hear_of_them() {
    let (node, _stopper) = start_in("http-change-feed");
    let session = start_admin(node, "ada");
    let (mut newer, mut older) = (
        Events::open(node, "?ack=1", KNOWS_CHANGES),
        Events::open(node, "?ack=1", ""),
    );
    let changed = make_guest(node, &session, &json!({}));
    assert_eq!(changed["session"]["claims"], json!({"role": "guest"}));
    assert_eq!(changed["older_verifiers"], 1, "{changed}");
    let reported = newer.next_named("revocation").data;
    assert_eq!(
        (&reported["index"], &reported["revocations"][0]["scope"]),
        (&changed["index"], &json!("change"))
    );
    assert_eq!(
        reported["revocations"][0]["session_id"],
        session.id.as_str()
    );
    let ended = node
        .post(
            "/v1/sessions/revoke",
            &json!({"session_id": session.id, "reason": "logout"}),
        )
        .expect(200, "");
    let first = older.next_named("revocation").data;
    assert_eq!(
        first["index"], ended.body["index"],
        "the change was left out"
    );

    let listed = |headers: &[(&str, &str)]| {
        let list = node.ask_with("GET", "/v1/revocations?limit=1000", headers, None);
        let all = list.expect(200, "").body["revocations"].clone();
        let ours = all.as_array().expect("a list").iter();
        ours.filter(|it| it["session_id"] == session.id.as_str())
            .count()
    };
    assert_eq!(
        (listed(&[]), listed(&[("Curfew-Scopes", "change")])),
        (1, 2)
    );
    let resumed = format!("Last-Event-ID: {}\r\n", session.position);
    let mut replayed = Events::open(node, "", &(resumed.clone() + KNOWS_CHANGES));
    assert_eq!(
        replayed.next_named("revocation").data["index"],
        changed["index"]
    );
    let mut replayed = Events::open(node, "", &resumed);
    assert_eq!(
        replayed.next_named("revocation").data["index"],
        ended.body["index"]
    );
}

#[test]
fn older_jwt_is_refused_and_exchanged() {
    let node = node();
    let session = start_admin(node, "change-jwt");
    make_guest(node, &session, &json!({}));
    let key = node.api_key("change-proxy", &["sessions:read"]).key;
    let asked = |jwt: &str| {
        let headers = [
            ("Curfew-Api-Key", key.as_str()),
            ("Authorization", &format!("Bearer {jwt}")),
        ];
        send(node.api, "GET", "/v1/forward-auth", &headers, b"")
    };
    asked(&session.jwt).expect(401, "session_changed");
    let renewed = node
        .authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
    let jwt = renewed.body["session_jwt"].as_str().expect("a JWT");
    assert_ne!(jwt, session.jwt);
    asked(jwt).expect(200, "");
    let by_token = node
        .authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    assert_eq!(by_token.body["session"]["claims"]["role"], "guest");
}

#[test]
fn verifier_refuses_the_older_jwt_and_confirms_the_change() {
    let (node, _stopper) = start_with_default_timers("http-change-confirmed");
    let session = start_admin(node, "ada");
    let url = format!("http://{}", node.api);
    let verifier = Verifier::builder()
        .nodes([url])
        .api_key(KEY)
        .issuer("http://127.0.0.1:7400")
        .start()
        .expect("it starts");
    // The keys are fetched in a separate request, so they can arrive after the lease.
    wait_until("the verifier is fresh and has the keys", || {
        let status = verifier.status();
        status.fresh && status.keys > 0
    });
    // On a busy machine, the verifier can be stale for a moment.
    let verify = |jwt: &str| {
        wait_until("the verifier is fresh", || match verifier.verify(jwt) {
            Err(Refused::Stale { .. }) => None,
            verdict => Some(verdict),
        })
    };
    verify(&session.jwt).expect("it is active");
    let changed = make_guest(node, &session, &json!({"confirm": "everywhere"}));
    // The first verdict after the confirmation must already reject the JWT.
    assert!(verifier.verify(&session.jwt).is_err());
    assert_eq!(
        verify(&session.jwt).as_ref().map_err(Refused::code),
        Err("session_changed")
    );
    assert_eq!(changed["older_verifiers"], 0);
    assert_eq!(
        changed["confirmed"]["verifiers"]["unbounded"], 0,
        "{changed}"
    );
    let renewed = node
        .authenticate(&json!({"session_token": session.token}))
        .expect(200, "");
    let jwt = renewed.body["session_jwt"].as_str().expect("a JWT");
    let verified = verify(jwt).expect("the new one is accepted");
    assert_eq!(verified.claims().get("role"), Some(&json!("guest")));
}

#[test]
fn confirm_needs_a_change_at_once() {
    let node = node();
    let session = node.start("change-confirm");
    let change = |body: Value| node.ask("PATCH", &path(&session), Some(&body));
    change(json!({"claims": {"a": 1}, "confirm": "everywhere"})).expect(400, "invalid_field");
    change(json!({"claims": {"a": 1}, "apply": "soon"})).expect(400, "invalid_field");
    let later = change(json!({"claims": {"a": 1}, "apply": "next_jwt"})).expect(200, "");
    assert!(later.body.get("older_verifiers").is_none());
    node.authenticate(&json!({"session_jwt": session.jwt}))
        .expect(200, "");
}
