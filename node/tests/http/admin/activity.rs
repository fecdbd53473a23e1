//! The report of logins and logouts in the last hour.

use super::receipts;
use crate::node::{KEY, start_in, start_with_default_timers};
use serde_json::json;

#[test]
fn activity_shows_logins_and_logouts() {
    let (node, _stopper) = start_with_default_timers("http-activity");
    let laptop =
        node.start_with(&json!({"user_id": "ann", "attributes": {"device": "MacBook Air"}}));
    (0..3).for_each(|_| drop(node.start("bob")));
    let phone = node.start("ann");
    let revoke = |body| node.post("/v1/sessions/revoke", &body).expect(200, "");
    revoke(json!({"session_id": laptop.id, "reason": "stolen"}));
    let revoked = revoke(json!({"user_id": "bob", "confirm": "everywhere"}));
    let receipt = receipts::receipt(node, KEY, &revoked).body["position"].clone();

    let shown = node.get("/admin/v1/activity").expect(200, "").body;
    let figures = ["active_sessions", "logins", "logouts", "step_seconds"];
    assert_eq!(
        figures.map(|name| shown[name].as_u64()),
        [1, 5, 4, 10].map(Some)
    );
    let points = shown["points"].as_array().expect("a list");
    assert_eq!(
        points
            .iter()
            .filter_map(|it| it["jwts"].as_u64())
            .sum::<u64>(),
        5
    );
    assert_eq!(shown["newest_logins"][0]["session_id"], phone.id);
    let (wide, single) = (&shown["newest_logouts"][0], &shown["newest_logouts"][1]);
    assert_eq!(
        json!([
            wide["scope"],
            wide["sessions"],
            wide["user_id"],
            wide["receipt"],
            wide["device"]
        ]),
        json!(["user", 3, "bob", receipt, null])
    );
    assert_eq!(
        json!([
            single["scope"],
            single["by"],
            single["reason"],
            single["device"]["name"],
            single["receipt"]
        ]),
        json!(["session", "root", "stolen", "MacBook Air", null])
    );

    let key = node.api_key("plain", &["admin:read"]).key;
    let shown = node
        .ask_as(&key, "GET", "/admin/v1/activity", None)
        .expect(200, "")
        .body;
    assert_eq!(
        json!([
            shown["logins"],
            shown["newest_logins"],
            shown["newest_logouts"]
        ]),
        json!([5, [], []])
    );
}

#[test]
fn visitors_are_counted_apart_from_users() {
    let (node, _stopper) = start_in("http-activity-visitors");
    let added = node.post("/admin/v1/applications", &json!({"name": "shop"}));
    let key = added.expect(201, "").text_of("/key");
    let start = |body| {
        let started = node.ask_as(&key, "POST", "/v1/sessions", Some(&body));
        started.expect(201, "");
    };
    let of_shop = || {
        let shown = node.get("/admin/v1/applications/shop").expect(200, "").body;
        ["sessions", "sessions_with_user"].map(|name| shown["application"][name].clone())
    };
    node.start("of another application");
    assert_eq!(of_shop(), [0, 0]);
    (0..3).for_each(|_| start(json!({"user_id": null})));
    assert_eq!(of_shop(), [3, 0]);
    start(json!({"user_id": "ann"}));
    let shown = node.get("/admin/v1/activity").expect(200, "").body;
    let last = shown["points"].as_array().and_then(|it| it.last()).unwrap();
    assert_eq!(
        [&shown["active_sessions"], &shown["active_visitors"]],
        [5, 3]
    );
    assert_eq!([&last["active"], &last["visitors"]], [5, 3]);

    // The user's session is still counted after it is revoked.
    node.post("/v1/sessions/revoke", &json!({"user_id": "ann"}))
        .expect(200, "");
    assert_eq!(of_shop(), [4, 1]);
}
