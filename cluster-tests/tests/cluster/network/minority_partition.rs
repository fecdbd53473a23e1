//! G3: a node without a quorum reports that it is stale and later recovers.
//!
//! 1. A follower is partitioned. It returns `node_stale`, `/readyz` returns 503, and its feed keeps
//!    sending heartbeats with `fresh:false`. Its console rejects signed-in users because it cannot
//!    know whether their sessions were revoked.
//! 2. The majority revokes a session. The partitioned node never accepts it after `max_staleness`.
//! 3. The partition heals. The node becomes fresh and sends the revocation to its subscriber.
//! 4. The same is repeated with the leader. The other nodes elect a new leader and keep serving.

use cluster_tests::client::{ReadLevel, ReadOutcome, WriteOutcome};
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use cluster_tests::conditions::{self, wait_until};

#[test]
fn minority_goes_stale_and_recovers() {
    let cluster = TestCluster::launch("minority", 3);
    let follower = cluster.any_follower();
    partition_and_heal(&cluster, follower);
    let leader = cluster.wait_leader();
    partition_and_heal(&cluster, leader);
    conditions::check_final_state(&cluster);
}

#[test]
fn strict_read_needs_a_majority_even_if_its_response_is_cached() {
    let plan =
        ClusterPlan::new("cached_strict_read", 3).settings("[policy]\nmax_staleness_ms = 30000");
    let cluster = TestCluster::prepare(plan);
    cluster.start_all();
    cluster.wait_all_fresh();
    let follower = cluster.any_follower();
    let client = cluster.client("test").without_retries();
    let session = client.start_with_retry(follower, "ada");
    let read = |level| client.authenticate(follower, &session, level);
    assert!(read(ReadLevel::Local).is_active());

    (1..=3)
        .filter(|node| *node != follower)
        .for_each(|node| cluster.kill(node));
    let outcome = read(ReadLevel::Strict);
    assert!(
        matches!(outcome, ReadOutcome::Unavailable(_)),
        "{outcome:?}"
    );
    assert!(
        read(ReadLevel::Local).is_active(),
        "the node is still fresh"
    );
}

/// Signs in to the console of a node, and returns the cookie and the console secret.
fn sign_in(cluster: &TestCluster, id: u64) -> [String; 2] {
    let request = ureq::post(format!("http://{}/console/session", cluster.admin(id)))
        .header("Sec-Fetch-Site", "same-origin");
    let response = request
        .header("Authorization", format!("Bearer {}", cluster.root_key()))
        .send_empty()
        .expect("a console session");
    ["set-cookie", "curfew-console-secret"].map(|name| {
        let value = response.headers()[name].to_str().expect("text");
        value.split(';').next().unwrap_or_default().to_owned()
    })
}

/// Returns the HTTP status of a console request.
fn console_status(cluster: &TestCluster, id: u64, [cookie, secret]: &[String; 2]) -> u16 {
    let request = ureq::get(format!("http://{}/admin/v1/cluster", cluster.admin(id)))
        .config()
        .http_status_as_error(false)
        .build();
    request
        .header("Sec-Fetch-Site", "same-origin")
        .header("Cookie", cookie)
        .header("Curfew-Console-Secret", secret)
        .call()
        .expect("a response")
        .status()
        .as_u16()
}

fn partition_and_heal(cluster: &TestCluster, isolated: u64) {
    let client = cluster.client("test").without_retries();
    let session = client.start_with_retry(isolated, "ada");
    let subscriber = cluster.subscribe_pinned(isolated, Some(&session.position));
    subscriber.wait_index(session.index);
    let login = sign_in(cluster, isolated);
    assert_eq!(console_status(cluster, isolated, &login), 200);
    let majority: Vec<u64> = (1..=3).filter(|node| *node != isolated).collect();

    cluster.isolate(isolated);
    cluster.wait_fresh(&majority);
    let revoked = client.revoke_with_retry(majority[0], &session);
    wait_until("the isolated node is stale", || {
        match client.authenticate(isolated, &session, ReadLevel::Local) {
            ReadOutcome::Unavailable(code) if code == "node_stale" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(console_status(cluster, isolated, &login), 503);
    let readyz = cluster
        .readyz(isolated)
        .expect("a node without a majority still responds");
    assert_eq!(readyz.status, 503, "{readyz:?}");
    let outcome = client.authenticate(isolated, &session, ReadLevel::Strict);
    assert!(
        matches!(outcome, ReadOutcome::Unavailable(_)),
        "strict without a majority: {outcome:?}"
    );
    assert!(
        !matches!(client.start(isolated, "eve"), WriteOutcome::Applied(_)),
        "a write without a majority"
    );
    let events_before = subscriber.received().len();
    subscriber.wait("heartbeats that are not fresh", |received| {
        let stale_heartbeats = received[events_before..]
            .iter()
            .filter(|event| event.event == "heartbeat" && event.json()["fresh"] == false)
            .count();
        (stale_heartbeats >= 3).then_some(())
    });

    cluster.heal();
    cluster.wait_all_fresh();
    assert_eq!(console_status(cluster, isolated, &login), 200);
    assert!(
        cluster
            .client("test")
            .authenticate(isolated, &session, ReadLevel::Local)
            .is_rejected_with("session_revoked")
    );
    subscriber.wait("the revocation", |received| {
        received
            .iter()
            .any(|event| event.event == "revocation" && event.index() == Some(revoked.index))
            .then_some(())
    });
    subscriber.wait("that the node is fresh again", |received| {
        received
            .iter()
            .any(|event| {
                event.event == "heartbeat"
                    && event.index() >= Some(revoked.index)
                    && event.json()["fresh"] == true
            })
            .then_some(())
    });
}
