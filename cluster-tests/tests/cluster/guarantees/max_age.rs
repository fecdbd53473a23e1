//! Nothing but a new authentication extends a session beyond its maximum age.

use super::cells::Cells;
use super::entry_points::{EntryPoint, Login};
use super::fixture::{Fixture, admin_request};
use cluster_tests::stored_sessions::login_value;
use serde_json::json;

pub(super) fn check_expiry(cells: &Cells) {
    let fixture = Fixture::new("max-age", 1);
    admin_request(&fixture.cluster, "PATCH", "/admin/v1/policy")
        .json(&json!({"session_max_age_seconds": 86_400}))
        .expect_status(200);
    let http = fixture.client(EntryPoint::Http, 1);
    let extend = |login: &Login| {
        let body = json!({"session_token": login.token, "extend_seconds": 100_000});
        http.api("POST", "/v1/sessions/authenticate")
            .json(&body)
            .expect_status(200)["session"]
            .clone()
    };
    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    cells.check(&cases, |entry_point, login| {
        let client = fixture.client(entry_point, 1);
        client.assert_accepts(login);
        client.save(login, &login_value(&login.user, 1));
        let session = extend(login);
        let [started, expires] = ["started_at", "expires_at"].map(|field| {
            let text = session[field].as_str().expect("a timestamp");
            text.parse::<jiff::Timestamp>()
                .expect("RFC 3339")
                .as_millisecond()
        });
        assert_eq!(expires - started, 86_400_000);
    });
}
