//! G3: a node without a quorum reports that it is stale and later recovers.
//!
//! 1. A follower is partitioned. It returns `node_stale`, `/readyz` returns 503, and its feed keeps
//!    sending heartbeats with `fresh:false`. Its console rejects signed-in users because it cannot
//!    know whether their sessions were revoked.
//! 2. The majority revokes a session. The partitioned node never accepts it after `max_staleness`.
//! 3. The partition heals. The node becomes fresh and sends the revocation to its subscriber.
//! 4. The same is repeated with the leader. The other nodes elect a new leader and keep serving.

use cluster_tests::client::{ReadLevel, ReadOutcome, WriteOutcome};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::{self, wait_until};

#[test]
fn minority_goes_stale_and_recovers() {
    let cluster = TestCluster::formed("minority", 3);
    let follower = cluster.a_follower();
    cut_off_and_heal(&cluster, follower);
    let leader = cluster.wait_leader();
    cut_off_and_heal(&cluster, leader);
    facts::check_final_state(&cluster);
}

/// Signs in to the console of a node, and returns the cookie.
fn signed_in(cluster: &TestCluster, id: u64) -> String {
    let request = ureq::post(format!("http://{}/console/session", cluster.admin(id)))
        .header("Sec-Fetch-Site", "same-origin");
    let answer = request
        .header("Authorization", format!("Bearer {}", cluster.root_key()))
        .send_empty()
        .expect("a session of the console");
    let cookie = answer.headers()["set-cookie"].to_str().expect("a cookie");
    cookie.split(';').next().unwrap_or_default().to_owned()
}

/// Returns the HTTP status of a console request that uses `cookie`.
fn shown(cluster: &TestCluster, id: u64, cookie: &str) -> u16 {
    let request = ureq::get(format!("http://{}/admin/v1/cluster", cluster.admin(id)))
        .config()
        .http_status_as_error(false)
        .build();
    request
        .header("Sec-Fetch-Site", "same-origin")
        .header("Cookie", cookie)
        .call()
        .expect("an answer")
        .status()
        .as_u16()
}

fn cut_off_and_heal(cluster: &TestCluster, lonely: u64) {
    let client = cluster.client("test").without_retries();
    let session = client.start_with_retry(lonely, "ada");
    let subscriber = cluster.follow_only(lonely, Some(&session.position));
    subscriber.wait_index(session.index);
    let cookie = signed_in(cluster, lonely);
    assert_eq!(shown(cluster, lonely, &cookie), 200);
    let majority: Vec<u64> = (1..=3).filter(|it| *it != lonely).collect();

    cluster.cut_off(lonely);
    cluster.fresh(&majority);
    let revoked = client.revoke_with_retry(majority[0], &session);
    wait_until("the lonely node is stale", || {
        match client.authenticate(lonely, &session, ReadLevel::Local) {
            ReadOutcome::NotNow(code) if code == "node_stale" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(shown(cluster, lonely, &cookie), 503);
    let readyz = cluster
        .readyz(lonely)
        .expect("a node without a majority answers");
    assert_eq!(readyz.status, 503, "{readyz:?}");
    let seen = client.authenticate(lonely, &session, ReadLevel::Strict);
    assert!(
        matches!(seen, ReadOutcome::NotNow(_)),
        "strict without a majority: {seen:?}"
    );
    assert!(
        !matches!(client.start(lonely, "eve"), WriteOutcome::Done(_)),
        "a write without a majority"
    );
    let beats = subscriber.received().len();
    subscriber.wait("heartbeats that are not fresh", |received| {
        let unfresh = received[beats..]
            .iter()
            .filter(|it| it.event == "heartbeat" && it.json()["fresh"] == false)
            .count();
        (unfresh >= 3).then_some(())
    });

    cluster.heal();
    cluster.all_fresh();
    assert_eq!(shown(cluster, lonely, &cookie), 200);
    assert!(
        cluster
            .client("test")
            .authenticate(lonely, &session, ReadLevel::Local)
            .is_no("session_revoked")
    );
    subscriber.wait("the revocation", |received| {
        received
            .iter()
            .any(|it| it.event == "revocation" && it.index() == Some(revoked.index))
            .then_some(())
    });
    subscriber.wait("that the node is fresh again", |received| {
        received
            .iter()
            .any(|it| {
                it.event == "heartbeat"
                    && it.index() >= Some(revoked.index)
                    && it.json()["fresh"] == true
            })
            .then_some(())
    });
}
