//! G7 scenarios in which a follower forwards a write to the leader twice.

use super::stage::{Stage, admin};
use super::ways::{Answer, Way};
use cluster_tests::facts::wait_for;
use cluster_tests::proxy::LinkState;
use serde_json::json;

const LATE_ATTEMPTS: &str = "curfew_raft_late_attempts_total";

/// The first attempt is delayed, and the retry hits the session limit. The first attempt must not
/// be applied when it arrives, even though the user is below the limit by then.
pub(super) fn refused_start_does_not_happen_later(stage: &Stage) {
    let limit = |max: Option<u64>| {
        let policy = max.map_or(
            json!({"sessions_per_user_max": null}),
            |max| json!({"sessions_per_user_max": max, "sessions_per_user_mode": "refuse"}),
        );
        admin(&stage.cluster, "PATCH", "/admin/v1/policy")
            .json(&policy)
            .expect(200);
    };
    limit(Some(1));
    let (leader, follower) = stage.roles();
    let (login, at_leader) = (
        stage.login(Way::Http, follower),
        stage.via(Way::Http, leader),
    );
    let before = stage.cluster.metric(leader, LATE_ATTEMPTS);

    stage
        .cluster
        .set_open_connections(follower, leader, LinkState::HoldUp);
    let (answer, _) = stage.via(Way::Http, follower).try_start(&login.user);
    assert!(answer.is_no("409"), "{answer:?}");
    assert_eq!(Answer::settled(|| at_leader.try_end(&login)), Answer::Yes);
    stage.cluster.heal();
    wait_for("the first attempt arrives", || {
        (stage.cluster.metric(leader, LATE_ATTEMPTS) > before).then_some(())
    });

    let path = format!("/v1/users/{}/sessions?consistency=strict", login.user);
    assert_eq!(
        at_leader.api("GET", &path).expect(200)["sessions"],
        json!([])
    );
    limit(None);
}

/// The first attempt revokes a session, but its response is lost. The retry must return the same
/// outcome.
pub(super) fn lost_response_keeps_the_first_outcome(stage: &Stage) {
    let (leader, follower) = stage.roles();
    let (login, before) = (
        stage.login(Way::Http, follower),
        stage.cluster.metric(leader, LATE_ATTEMPTS),
    );
    let end = stage
        .via(Way::Http, follower)
        .end_request(&login)
        .expect("a request");

    stage
        .cluster
        .set_open_connections(follower, leader, LinkState::HoldDown);
    let ended = end.ask();
    stage.cluster.heal();

    assert_eq!(
        (ended.status, &ended.body["revoked"]),
        (200, &json!(1)),
        "{ended:?}"
    );
    assert!(stage.cluster.metric(leader, LATE_ATTEMPTS) > before);
}
