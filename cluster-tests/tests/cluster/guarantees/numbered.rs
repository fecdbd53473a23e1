//! The rows for G1 to G10, except G7, which is in `outcomes.rs`.

use super::cells::{Cases, Cells};
use super::provider;
use super::stage::{Stage, admin, verifier_says};
use super::ways::{Answer, Login, Way, imported, text};
use cluster_tests::client::ReadLevel::{Local, Strict};
use cluster_tests::clock::park;
use cluster_tests::cluster::MAX_STALENESS_MS;
use cluster_tests::facts;
use cluster_tests::proxy::LinkState;
use cluster_tests::stored::{login_value, new_key};
use cluster_tests::{check, verifier};
use curfew_verifier::Verifier;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const NODES: [u64; 3] = [1, 2, 3];
/// Long enough that a lagging node stays fresh for an entire test.
const STAYS_FRESH_MS: u64 = 60_000;

pub(super) fn durable(cells: &Cells) {
    let stage = Stage::new("g1", 3);
    let (leader, _) = stage.roles();
    let cases = cells.prepare(|way, origin| {
        let [kept, ended] = [(); 2].map(|()| stage.login(origin, leader));
        let saved = stage
            .via(way, leader)
            .save(&kept, &login_value(&kept.user, 1));
        assert!(matches!(saved, None | Some(Answer::Yes)), "{saved:?}");
        stage.via(way, leader).end(&ended);
        (kept, u64::from(saved.is_some()), ended)
    });
    NODES.into_iter().for_each(|node| stage.cluster.kill(node));
    let others = NODES.into_iter().filter(|node| *node != leader);
    others.for_each(|node| stage.cluster.start(node));
    stage.cluster.all_fresh();
    cells.check(&cases, |way, (kept, save, ended)| {
        for node in stage.cluster.running() {
            stage.via(way, node).accepts(kept);
            assert_eq!(stage.via(way, node).saved(kept), *save);
            stage.via(way, node).refuses(ended);
        }
    });
}

pub(super) fn strict(cells: &Cells) {
    let stage = Stage::formed(Stage::plan("g2", 3, STAYS_FRESH_MS));
    let (leader, behind) = stage.roles();
    let cases = known_at(cells, &stage, behind);
    stage.cluster.cut_off(behind);
    cells.check(&cases, |way, login| {
        stage.via(way, leader).end(login);
        let local = stage.via(Way::Http, behind).try_check(login, Local);
        assert_eq!(
            local,
            Answer::Yes,
            "the node must be fresh, and lack the ending"
        );
        let answer = stage.via(way, behind).try_check(login, Strict);
        assert!(matches!(answer, Answer::NotNow(_)), "{answer:?}");
    });
    stage.cluster.heal();
    cells.check(&cases, |way, login| stage.via(way, behind).refuses(login));
}

/// Creates sessions and checks each one on `node` to warm any response caches.
fn known_at(cells: &Cells, stage: &Stage, node: u64) -> Cases<Login> {
    cells.prepare(|way, origin| {
        let login = stage.login(origin, node);
        let answer = Answer::settled(|| stage.via(way, node).try_check(&login, Local));
        assert_eq!(answer, Answer::Yes);
        login
    })
}

pub(super) fn bounded(cells: &Cells) {
    ends_beside_a_cut_off_node(cells, "g3", |stage, way, leader, login| {
        stage.via(way, leader).end(login);
        park(Duration::from_millis(MAX_STALENESS_MS));
    });
}

pub(super) fn confirmed(cells: &Cells) {
    ends_beside_a_cut_off_node(cells, "g4", |stage, way, leader, login| {
        let (via, path) = (stage.via(way, leader), "/v1/sessions/revoke");
        let request = match way {
            Way::Console => via.console("POST", path),
            _ => via.api("POST", path),
        };
        let body = json!({"session_id": login.id, "confirm": "everywhere"});
        let ended = request.json(&body).expect(200);
        assert!(ended["confirmed"].is_object(), "{ended}");
    });
}

/// Asserts that no node or verifier accepts a session once `revoke` returns.
fn ends_beside_a_cut_off_node(cells: &Cells, row: &str, end: fn(&Stage, Way, u64, &Login)) {
    let stage = Stage::new(row, 3);
    let (leader, alone) = stage.roles();
    let verifiers: [Verifier; 2] = [alone, leader].map(|node| stage.verifier(node));
    let cases = known_at(cells, &stage, alone);
    cells.step(&cases, |_, login| {
        verifiers
            .iter()
            .for_each(|it| verifier_says(it, login, Ok(())))
    });
    stage.cluster.cut_off(alone);
    cells.check(&cases, |way, login| {
        end(&stage, way, leader, login);
        for verifier in &verifiers {
            assert!(verifier.verify(&login.jwt).is_err(), "{login:?}");
        }
        let answer = stage.via(way, alone).try_check(login, Local);
        assert!(matches!(answer, Answer::NotNow(_)), "{answer:?}");
        for node in NODES.into_iter().filter(|node| *node != alone) {
            assert_ne!(stage.via(way, node).try_check(login, Local), Answer::Yes);
        }
        verifier_says(&verifiers[1], login, Err("session_revoked"));
    });
}

pub(super) fn no_resurrection(cells: &Cells) {
    let stage = Stage::new("g5", 3);
    let cases = cells.prepare(|_, origin| stage.login(origin, 1));
    cells.check(&cases, |way, login| {
        let (late, value) = (stage.via(way, 2), login_value(&login.user, 1));
        let mut page = late.redis();
        page.ask_until_applied(&["GET", &login.token]);
        stage.via(way, 3).end(login);

        late.put_data(login, &value).expect(409);
        let path = format!("/v1/sessions/{}", login.id);
        late.api("PATCH", &path)
            .json(&json!({"attributes": {"cart": 1}}))
            .expect(409);
        let extend = json!({"session_token": login.token, "extend_seconds": 3600});
        late.api("POST", "/v1/sessions/authenticate")
            .json(&extend)
            .expect(401);
        if login.is_stored() {
            let (key, text) = (login.token.as_str(), value.to_string());
            assert_eq!(
                late.by(Way::Redis).save(login, &value),
                Some(Answer::Yes),
                "a late save is dropped in silence"
            );
            for words in [
                &["SET", key, &text, "NX"][..],
                &["EXPIRE", key, "3600"],
                &["PERSIST", key],
            ] {
                Answer::settled(|| late.command(words));
            }
            // Ignore the result, because an unknown outcome closes the connection.
            drop(page.ask(&["SET", key, &text]));
            let again = late.by(Way::Import).save(login, &value);
            assert!(
                again.as_ref().is_some_and(|it| it.is_no("ended_here")),
                "{again:?}"
            );
        }
        for node in NODES {
            stage.via(way, node).refuses(login);
            stage.via(Way::Http, node).refuses(login);
        }
        if way == Way::Import {
            import_leaves_out_a_revoked_user(&stage);
        }
        if way == Way::Provider {
            provider::refuses_a_late_login(late, login);
        }
    });
}

/// Imports a session whose user was revoked after the import began.
fn import_leaves_out_a_revoked_user(stage: &Stage) {
    let (import, here) = (stage.via(Way::Import, 2), stage.login(Way::Import, 1));
    let read_after = import.import(json!({})).expect(200)["position"].take();
    let revoke = admin(&stage.cluster, "POST", "/v1/sessions/revoke");
    revoke.json(&json!({"user_id": here.user})).expect(200);
    let there = imported(&new_key(), &login_value(&here.user, 0));
    let answer = import
        .import(json!({"read_after": read_after, "sessions": [there]}))
        .expect(200);
    assert_eq!(answer["sessions"], json!(["revoked"]));
}

pub(super) fn signing_keys(cells: &Cells) {
    let stage = Stage::new("g6", 1);
    let verifier = stage.verifier(1);
    let cases = cells.prepare(|_, origin| stage.login(origin, 1));
    let rotate = admin(&stage.cluster, "POST", "/admin/v1/keys/rotate");
    rotate.json(&json!({"force": true})).expect(200);
    let kid = verifier::kid_of(&cases[0].1.jwt);
    cells.check(&cases, |way, login| {
        let young = stage.login(login.origin, 1);
        assert_ne!(verifier::kid_of(&young.jwt), kid);
        for login in [login, &young] {
            assert_eq!(stage.via(way, 1).check_jwt(login), Answer::Yes);
            verifier_says(&verifier, login, Ok(()));
        }
    });
    let withdraw = admin(
        &stage.cluster,
        "POST",
        &format!("/admin/v1/keys/{kid}/withdraw"),
    );
    withdraw.json(&json!({"confirm": "everywhere"})).expect(200);
    cells.check(&cases, |way, login| {
        let via = stage.via(way, 1);
        assert!(verifier.verify(&login.jwt).is_err());
        assert!(matches!(via.check_jwt(login), Answer::No(_)));
        via.accepts(login);
        let body = json!({"session_token": login.token});
        let renewed = via
            .api("POST", "/v1/sessions/authenticate")
            .json(&body)
            .expect(200);
        let jwt = text(&renewed["session_jwt"]);
        assert_eq!(
            via.check_jwt(&Login {
                jwt,
                ..login.clone()
            }),
            Answer::Yes
        );
    });
}

pub(super) fn feed(cells: &Cells) {
    let stage = Stage::new("g8", 3);
    let client = stage.cluster.client("g8");
    let first = client.start_with_retry(1, "first");
    let subscribers = NODES.map(|node| stage.cluster.follow(node, Some(&first.position), ""));
    let mut cases = Vec::new();
    for node in NODES {
        cases.extend(cells.prepare(|way, origin| {
            let login = stage.login(origin, node);
            stage.via(way, node).end(&login);
            login
        }));
        subscribers.iter().for_each(|it| it.break_off());
    }
    let last = client.revoke_with_retry(1, &first).index;
    let received = subscribers.map(|subscriber| {
        subscriber.wait_index(last);
        subscriber.received()
    });
    let indexes = cells.step(&cases, |_, login| {
        let of_login = received.each_ref().map(|events| {
            let events = events
                .iter()
                .filter(|it| it.event == "revocation" && it.data.contains(&login.id));
            events.filter_map(|it| it.index()).collect::<Vec<_>>()
        });
        assert!(
            of_login
                .iter()
                .all(|it| it.len() == 1 && *it == of_login[0]),
            "{of_login:?} for {login:?}"
        );
        of_login[0][0]
    });
    cells.check(&indexes, |_, index| {
        check::none_of(&check::feeds(&received, &BTreeSet::from([*index])))
    });
}

pub(super) fn same_state(cells: &Cells) {
    let stage = Stage::new("g9", 3);
    let (_, absent) = stage.roles();
    let work = |way, origin, nodes: [u64; 2]| {
        let [kept, ended] = nodes.map(|node| stage.login(origin, node));
        stage
            .via(way, nodes[1])
            .save(&kept, &login_value(&kept.user, 1));
        stage.via(way, nodes[0]).end(&ended);
        stage.via(way, nodes[1]).accepts(&kept);
        stage.via(way, nodes[1]).refuses(&ended);
        (kept, ended)
    };
    let others = [1 + absent % 3, 1 + (absent + 1) % 3];
    let mut cases = cells.prepare(|way, origin| work(way, origin, [absent, others[0]]));
    facts::equal_digests(&stage.cluster);
    stage.cluster.kill(absent);
    cases.extend(cells.prepare(|way, origin| work(way, origin, others)));
    crate::snapshot_and_purge(&stage.cluster, &others);
    stage.cluster.start(absent);
    stage.cluster.all_fresh();
    cells.check(&cases, |way, (kept, ended)| {
        stage.via(way, absent).accepts(kept);
        stage.via(way, absent).refuses(ended);
    });
    facts::equal_digests(&stage.cluster);
}

pub(super) fn read_your_session(cells: &Cells) {
    let stage = Stage::formed(Stage::plan("g10", 3, STAYS_FRESH_MS));
    let (leader, behind) = stage.roles();
    let origins = cells.prepare(|way, origin| {
        // Replicate the API key and console session first, or looking them up would make the node
        // catch up.
        stage.via(way, behind).accepts(&stage.login(origin, leader));
        origin
    });
    stage.cluster.set_links_of(behind, LinkState::Delay(150));
    cells.check(&origins, |way, origin| {
        let (via, login) = (stage.via(way, behind), stage.login(*origin, leader));
        assert_eq!(
            Answer::settled(|| via.try_check(&login, Local)),
            Answer::Yes
        );
        let login = stage.login(*origin, leader);
        via.end(&login);
        stage.via(way, leader).refuses(&login);
    });
}
