//! The rows for G1 to G10, except G7, which is in `outcomes.rs`.

use super::cells::{Cases, Cells};
use super::entry_points::{EntryPoint, Login, Outcome, expect_string, import_entry};
use super::fixture::{Fixture, admin_request, wait_for_verifier_result};
use super::provider;
use cluster_tests::client::ReadLevel::{Local, Strict};
use cluster_tests::clock::sleep;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::conditions;
use cluster_tests::proxy::LinkState;
use cluster_tests::stored_sessions::{login_value, new_key};
use cluster_tests::{check, verifier};
use curfew_verifier::Verifier;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const NODES: [u64; 3] = [1, 2, 3];
/// Long enough that a lagging node stays fresh for an entire test.
const LONG_STALENESS_MS: u64 = 60_000;

pub(super) fn check_durability(cells: &Cells) {
    let fixture = Fixture::new("g1", 3);
    let (leader, _) = fixture.leader_and_follower();
    let cases = cells.prepare(|entry_point, origin| {
        let [active, revoked] = [(); 2].map(|()| fixture.login(origin, leader));
        let saved = fixture
            .client(entry_point, leader)
            .save(&active, &login_value(&active.user, 1));
        assert!(matches!(saved, None | Some(Outcome::Accepted)), "{saved:?}");
        fixture.client(entry_point, leader).revoke(&revoked);
        (active, u64::from(saved.is_some()), revoked)
    });
    NODES
        .into_iter()
        .for_each(|node| fixture.cluster.kill(node));
    let others = NODES.into_iter().filter(|node| *node != leader);
    others.for_each(|node| fixture.cluster.start(node));
    fixture.cluster.wait_all_fresh();
    cells.check(&cases, |entry_point, (active, version, revoked)| {
        for node in fixture.cluster.running() {
            fixture.client(entry_point, node).assert_accepts(active);
            assert_eq!(
                fixture.client(entry_point, node).saved_version(active),
                *version
            );
            fixture.client(entry_point, node).assert_rejects(revoked);
        }
    });
}

pub(super) fn check_strict_reads(cells: &Cells) {
    let fixture = Fixture::from_plan(Fixture::plan("g2", 3, LONG_STALENESS_MS));
    let (leader, lagging) = fixture.leader_and_follower();
    let cases = prepare_cached_sessions(cells, &fixture, lagging);
    fixture.cluster.isolate(lagging);
    cells.check(&cases, |entry_point, login| {
        fixture.client(entry_point, leader).revoke(login);
        let local = fixture
            .client(EntryPoint::Http, lagging)
            .try_check(login, Local);
        assert_eq!(
            local,
            Outcome::Accepted,
            "the node must be fresh but unaware of the revocation"
        );
        let outcome = fixture
            .client(entry_point, lagging)
            .try_check(login, Strict);
        assert!(matches!(outcome, Outcome::Unavailable(_)), "{outcome:?}");
    });
    fixture.cluster.heal();
    cells.check(&cases, |entry_point, login| {
        fixture.client(entry_point, lagging).assert_rejects(login)
    });
}

/// Creates sessions and checks each one on `node` to warm any response caches.
fn prepare_cached_sessions(cells: &Cells, fixture: &Fixture, node: u64) -> Cases<Login> {
    cells.prepare(|entry_point, origin| {
        let login = fixture.login(origin, node);
        let outcome = Outcome::retry_until_final(|| {
            fixture.client(entry_point, node).try_check(&login, Local)
        });
        assert_eq!(outcome, Outcome::Accepted);
        login
    })
}

pub(super) fn check_bounded_staleness(cells: &Cells) {
    check_revocation_during_partition(cells, "g3", |fixture, entry_point, leader, login| {
        fixture.client(entry_point, leader).revoke(login);
        sleep(Duration::from_millis(MAX_STALENESS_MS));
    });
}

pub(super) fn check_confirmed_revocation(cells: &Cells) {
    check_revocation_during_partition(cells, "g4", |fixture, entry_point, leader, login| {
        let client = fixture.client(entry_point, leader);
        let path = "/v1/sessions/revoke";
        let request = match entry_point {
            EntryPoint::Console => client.console("POST", path),
            _ => client.api("POST", path),
        };
        let body = json!({"session_id": login.id, "confirm": "everywhere"});
        let response = request.json(&body).expect_status(200);
        assert!(response["confirmed"].is_object(), "{response}");
    });
}

/// Asserts that no node or verifier accepts a session once `revoke` returns.
fn check_revocation_during_partition(
    cells: &Cells,
    row: &str,
    revoke: fn(&Fixture, EntryPoint, u64, &Login),
) {
    let fixture = Fixture::new(row, 3);
    let (leader, isolated) = fixture.leader_and_follower();
    let verifiers: [Verifier; 2] = [isolated, leader].map(|node| fixture.start_verifier(node));
    let cases = prepare_cached_sessions(cells, &fixture, isolated);
    cells.step(&cases, |_, login| {
        verifiers
            .iter()
            .for_each(|verifier| wait_for_verifier_result(verifier, login, Ok(())))
    });
    fixture.cluster.isolate(isolated);
    cells.check(&cases, |entry_point, login| {
        revoke(&fixture, entry_point, leader, login);
        for verifier in &verifiers {
            assert!(verifier.verify(&login.jwt).is_err(), "{login:?}");
        }
        let outcome = fixture
            .client(entry_point, isolated)
            .try_check(login, Local);
        assert!(matches!(outcome, Outcome::Unavailable(_)), "{outcome:?}");
        for node in NODES.into_iter().filter(|node| *node != isolated) {
            assert_ne!(
                fixture.client(entry_point, node).try_check(login, Local),
                Outcome::Accepted
            );
        }
        wait_for_verifier_result(&verifiers[1], login, Err("session_revoked"));
    });
}

pub(super) fn check_no_resurrection(cells: &Cells) {
    let fixture = Fixture::new("g5", 3);
    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    cells.check(&cases, |entry_point, login| {
        let late_client = fixture.client(entry_point, 2);
        let value = login_value(&login.user, 1);
        let mut connection = late_client.redis();
        connection.request_with_retry(&["GET", &login.token]);
        fixture.client(entry_point, 3).revoke(login);

        late_client.put_data(login, &value).expect_status(409);
        let path = format!("/v1/sessions/{}", login.id);
        late_client
            .api("PATCH", &path)
            .json(&json!({"attributes": {"cart": 1}}))
            .expect_status(409);
        let extend = json!({"session_token": login.token, "extend_seconds": 3600});
        late_client
            .api("POST", "/v1/sessions/authenticate")
            .json(&extend)
            .expect_status(401);
        if login.is_stored() {
            let key = login.token.as_str();
            let text = value.to_string();
            assert_eq!(
                late_client.via(EntryPoint::Redis).save(login, &value),
                Some(Outcome::Accepted),
                "a late save is silently dropped"
            );
            for args in [
                &["SET", key, &text, "NX"][..],
                &["EXPIRE", key, "3600"],
                &["PERSIST", key],
            ] {
                Outcome::retry_until_final(|| late_client.redis_command(args));
            }
            // Ignore the result, because an unknown outcome closes the connection.
            drop(connection.request(&["SET", key, &text]));
            let reimport = late_client.via(EntryPoint::Import).save(login, &value);
            assert!(
                reimport
                    .as_ref()
                    .is_some_and(|outcome| outcome.is_rejected_with("ended_here")),
                "{reimport:?}"
            );
        }
        for node in NODES {
            fixture.client(entry_point, node).assert_rejects(login);
            fixture.client(EntryPoint::Http, node).assert_rejects(login);
        }
        if entry_point == EntryPoint::Import {
            assert_import_skips_revoked_user(&fixture);
        }
        if entry_point == EntryPoint::Provider {
            provider::assert_late_login_is_rejected(late_client, login);
        }
    });
}

/// Imports a session whose user was revoked after the import began.
fn assert_import_skips_revoked_user(fixture: &Fixture) {
    let import = fixture.client(EntryPoint::Import, 2);
    let login = fixture.login(EntryPoint::Import, 1);
    let read_after = import.import(json!({})).expect_status(200)["position"].take();
    let revoke = admin_request(&fixture.cluster, "POST", "/v1/sessions/revoke");
    revoke
        .json(&json!({"user_id": login.user}))
        .expect_status(200);
    let entry = import_entry(&new_key(), &login_value(&login.user, 0));
    let response = import
        .import(json!({"read_after": read_after, "sessions": [entry]}))
        .expect_status(200);
    assert_eq!(response["sessions"], json!(["revoked"]));
}

pub(super) fn check_signing_keys(cells: &Cells) {
    let fixture = Fixture::new("g6", 1);
    let verifier = fixture.start_verifier(1);
    let cases = cells.prepare(|_, origin| fixture.login(origin, 1));
    let rotate = admin_request(&fixture.cluster, "POST", "/admin/v1/keys/rotate");
    rotate.json(&json!({"force": true})).expect_status(200);
    let kid = verifier::jwt_key_id(&cases[0].1.jwt);
    cells.check(&cases, |entry_point, login| {
        let new_login = fixture.login(login.origin, 1);
        assert_ne!(verifier::jwt_key_id(&new_login.jwt), kid);
        for login in [login, &new_login] {
            assert_eq!(
                fixture.client(entry_point, 1).check_jwt(login),
                Outcome::Accepted
            );
            wait_for_verifier_result(&verifier, login, Ok(()));
        }
    });
    let withdraw = admin_request(
        &fixture.cluster,
        "POST",
        &format!("/admin/v1/keys/{kid}/withdraw"),
    );
    withdraw
        .json(&json!({"confirm": "everywhere"}))
        .expect_status(200);
    cells.check(&cases, |entry_point, login| {
        let client = fixture.client(entry_point, 1);
        assert!(verifier.verify(&login.jwt).is_err());
        assert!(matches!(client.check_jwt(login), Outcome::Rejected(_)));
        client.assert_accepts(login);
        let body = json!({"session_token": login.token});
        let renewed = client
            .api("POST", "/v1/sessions/authenticate")
            .json(&body)
            .expect_status(200);
        let jwt = expect_string(&renewed["session_jwt"]);
        assert_eq!(
            client.check_jwt(&Login {
                jwt,
                ..login.clone()
            }),
            Outcome::Accepted
        );
    });
}

pub(super) fn check_feed(cells: &Cells) {
    let fixture = Fixture::new("g8", 3);
    let client = fixture.cluster.client("g8");
    let first = client.start_with_retry(1, "first");
    let subscribers = NODES.map(|node| fixture.cluster.subscribe(node, Some(&first.position), ""));
    let mut cases = Vec::new();
    for node in NODES {
        cases.extend(cells.prepare(|entry_point, origin| {
            let login = fixture.login(origin, node);
            fixture.client(entry_point, node).revoke(&login);
            login
        }));
        subscribers
            .iter()
            .for_each(|subscriber| subscriber.disconnect());
    }
    let last = client.revoke_with_retry(1, &first).index;
    let received = subscribers.map(|subscriber| {
        subscriber.wait_index(last);
        subscriber.received()
    });
    let indexes = cells.step(&cases, |_, login| {
        let per_subscriber = received.each_ref().map(|events| {
            let events = events
                .iter()
                .filter(|event| event.event == "revocation" && event.data.contains(&login.id));
            events.filter_map(|event| event.index()).collect::<Vec<_>>()
        });
        assert!(
            per_subscriber
                .iter()
                .all(|indexes| indexes.len() == 1 && *indexes == per_subscriber[0]),
            "{per_subscriber:?} for {login:?}"
        );
        per_subscriber[0][0]
    });
    cells.check(&indexes, |_, index| {
        check::assert_no_violations(&check::feed_violations(
            &received,
            &BTreeSet::from([*index]),
        ))
    });
}

pub(super) fn check_state_convergence(cells: &Cells) {
    let fixture = Fixture::new("g9", 3);
    let (_, follower) = fixture.leader_and_follower();
    let run_workload = |entry_point, origin, nodes: [u64; 2]| {
        let [active, revoked] = nodes.map(|node| fixture.login(origin, node));
        fixture
            .client(entry_point, nodes[1])
            .save(&active, &login_value(&active.user, 1));
        fixture.client(entry_point, nodes[0]).revoke(&revoked);
        fixture
            .client(entry_point, nodes[1])
            .assert_accepts(&active);
        fixture
            .client(entry_point, nodes[1])
            .assert_rejects(&revoked);
        (active, revoked)
    };
    let others = [1 + follower % 3, 1 + (follower + 1) % 3];
    let mut cases = cells
        .prepare(|entry_point, origin| run_workload(entry_point, origin, [follower, others[0]]));
    conditions::assert_equal_digests(&fixture.cluster);
    fixture.cluster.kill(follower);
    cases.extend(cells.prepare(|entry_point, origin| run_workload(entry_point, origin, others)));
    crate::snapshot_and_purge(&fixture.cluster, &others);
    fixture.cluster.start(follower);
    fixture.cluster.wait_all_fresh();
    cells.check(&cases, |entry_point, (active, revoked)| {
        fixture.client(entry_point, follower).assert_accepts(active);
        fixture
            .client(entry_point, follower)
            .assert_rejects(revoked);
    });
    conditions::assert_equal_digests(&fixture.cluster);
}

pub(super) fn check_read_your_writes(cells: &Cells) {
    let fixture = Fixture::from_plan(Fixture::plan("g10", 3, LONG_STALENESS_MS));
    let (leader, lagging) = fixture.leader_and_follower();
    let origins = cells.prepare(|entry_point, origin| {
        // Replicate the API key and console session first, or looking them up would make the node
        // catch up.
        fixture
            .client(entry_point, lagging)
            .assert_accepts(&fixture.login(origin, leader));
        origin
    });
    fixture
        .cluster
        .set_node_links(lagging, LinkState::Delay(150));
    cells.check(&origins, |entry_point, origin| {
        let client = fixture.client(entry_point, lagging);
        let login = fixture.login(*origin, leader);
        assert_eq!(
            Outcome::retry_until_final(|| client.try_check(&login, Local)),
            Outcome::Accepted
        );
        let login = fixture.login(*origin, leader);
        client.revoke(&login);
        fixture.client(entry_point, leader).assert_rejects(&login);
    });
}
