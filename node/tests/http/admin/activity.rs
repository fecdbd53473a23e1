//! The report of logins and logouts in the last hour.

use super::receipts;
use crate::node::{ROOT_KEY, start_node, start_with_default_timers};
use serde_json::json;

#[test]
fn activity_shows_logins_and_logouts() {
    let (node, _stopper) = start_with_default_timers("http-activity");
    let laptop = node
        .create_session_with(&json!({"user_id": "ann", "attributes": {"device": "MacBook Air"}}));
    (0..3).for_each(|_| drop(node.create_session("bob")));
    let phone = node.create_session("ann");
    let revoke = |body| node.post("/v1/sessions/revoke", &body).expect(200, "");
    revoke(json!({"session_id": laptop.id, "reason": "stolen"}));
    let revocation = revoke(json!({"user_id": "bob", "confirm": "everywhere"}));
    let receipt = receipts::fetch_receipt(node, ROOT_KEY, &revocation).body["position"].clone();

    let activity = node.get("/admin/v1/activity").expect(200, "").body;
    let counters = ["active_sessions", "logins", "logouts", "step_seconds"];
    assert_eq!(
        counters.map(|name| activity[name].as_u64()),
        [1, 5, 4, 10].map(Some)
    );
    let points = activity["points"].as_array().expect("a list");
    assert_eq!(
        points
            .iter()
            .filter_map(|point| point["jwts"].as_u64())
            .sum::<u64>(),
        5
    );
    assert_eq!(activity["newest_logins"][0]["session_id"], phone.id);
    let user_logout = &activity["newest_logouts"][0];
    let session_logout = &activity["newest_logouts"][1];
    assert_eq!(
        json!([
            user_logout["scope"],
            user_logout["sessions"],
            user_logout["user_id"],
            user_logout["receipt"],
            user_logout["device"]
        ]),
        json!(["user", 3, "bob", receipt, null])
    );
    assert_eq!(
        json!([
            session_logout["scope"],
            session_logout["by"],
            session_logout["reason"],
            session_logout["device"]["name"],
            session_logout["receipt"]
        ]),
        json!(["session", "root", "stolen", "MacBook Air", null])
    );

    let key = node.create_api_key("plain", &["admin:read"]).key;
    let activity = node
        .request_as(&key, "GET", "/admin/v1/activity", None)
        .expect(200, "")
        .body;
    assert_eq!(
        json!([
            activity["logins"],
            activity["newest_logins"],
            activity["newest_logouts"]
        ]),
        json!([5, [], []])
    );
}

#[test]
fn anonymous_sessions_are_counted_separately() {
    let (node, _stopper) = start_node("http-activity-visitors");
    let response = node.post("/admin/v1/applications", &json!({"name": "shop"}));
    let key = response.expect(201, "").json_string("/key");
    let start = |body| {
        let response = node.request_as(&key, "POST", "/v1/sessions", Some(&body));
        response.expect(201, "");
    };
    let shop_counts = || {
        let body = node.get("/admin/v1/applications/shop").expect(200, "").body;
        ["sessions", "sessions_with_user"].map(|name| body["application"][name].clone())
    };
    node.create_session("of another application");
    assert_eq!(shop_counts(), [0, 0]);
    (0..3).for_each(|_| start(json!({"user_id": null})));
    assert_eq!(shop_counts(), [3, 0]);
    start(json!({"user_id": "ann"}));
    let activity = node.get("/admin/v1/activity").expect(200, "").body;
    let last = activity["points"]
        .as_array()
        .and_then(|points| points.last())
        .unwrap();
    assert_eq!(
        [&activity["active_sessions"], &activity["active_visitors"]],
        [5, 3]
    );
    assert_eq!([&last["active"], &last["visitors"]], [5, 3]);

    // The user's session is still counted after it is revoked.
    node.post("/v1/sessions/revoke", &json!({"user_id": "ann"}))
        .expect(200, "");
    assert_eq!(shop_counts(), [4, 1]);
}
