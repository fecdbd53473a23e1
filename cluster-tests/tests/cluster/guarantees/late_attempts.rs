//! G7 scenarios in which a follower forwards a write to the leader twice.

use super::entry_points::{EntryPoint, Outcome};
use super::fixture::{Fixture, admin_request};
use cluster_tests::conditions::wait_for;
use cluster_tests::proxy::LinkState;
use serde_json::json;

const LATE_ATTEMPTS_METRIC: &str = "curfew_raft_late_attempts_total";

/// The first attempt is delayed, and the retry hits the session limit. The first attempt must not
/// be applied when it arrives, even though the user is below the limit by then.
pub(super) fn rejected_start_is_not_applied_later(fixture: &Fixture) {
    let set_limit = |max: Option<u64>| {
        let policy = max.map_or(
            json!({"sessions_per_user_max": null}),
            |max| json!({"sessions_per_user_max": max, "sessions_per_user_mode": "refuse"}),
        );
        admin_request(&fixture.cluster, "PATCH", "/admin/v1/policy")
            .json(&policy)
            .expect_status(200);
    };
    set_limit(Some(1));
    let (leader, follower) = fixture.leader_and_follower();
    let login = fixture.login(EntryPoint::Http, follower);
    let leader_client = fixture.client(EntryPoint::Http, leader);
    let before = fixture.cluster.metric(leader, LATE_ATTEMPTS_METRIC);

    fixture
        .cluster
        .set_open_connections(follower, leader, LinkState::HoldUp);
    let (outcome, _) = fixture
        .client(EntryPoint::Http, follower)
        .try_start(&login.user);
    assert!(outcome.is_rejected_with("409"), "{outcome:?}");
    assert_eq!(
        Outcome::retry_until_final(|| leader_client.try_revoke(&login)),
        Outcome::Accepted
    );
    fixture.cluster.heal();
    wait_for("the first attempt arrives", || {
        (fixture.cluster.metric(leader, LATE_ATTEMPTS_METRIC) > before).then_some(())
    });

    let path = format!("/v1/users/{}/sessions?consistency=strict", login.user);
    assert_eq!(
        leader_client.api("GET", &path).expect_status(200)["sessions"],
        json!([])
    );
    set_limit(None);
}

/// The first attempt revokes a session, but its response is lost. The retry must return the same
/// outcome.
pub(super) fn retry_returns_original_outcome(fixture: &Fixture) {
    let (leader, follower) = fixture.leader_and_follower();
    let login = fixture.login(EntryPoint::Http, follower);
    let before = fixture.cluster.metric(leader, LATE_ATTEMPTS_METRIC);
    let request = fixture
        .client(EntryPoint::Http, follower)
        .revoke_request(&login)
        .expect("a request");

    fixture
        .cluster
        .set_open_connections(follower, leader, LinkState::HoldDown);
    let response = request.send();
    fixture.cluster.heal();

    assert_eq!(
        (response.status, &response.body["revoked"]),
        (200, &json!(1)),
        "{response:?}"
    );
    assert!(fixture.cluster.metric(leader, LATE_ATTEMPTS_METRIC) > before);
}
