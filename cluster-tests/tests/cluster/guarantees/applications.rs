//! The `applications` row. A shop and a forum use the same user IDs for different people.

use super::cells::{Cases, Cells};
use super::provider;
use super::stage::{Stage, add_application, admin, new_user, sign_in, verifier_says};
use super::ways::{Answer, Caller, Login, Via, Way};
use cluster_tests::redis_client::RedisAnswer;
use cluster_tests::stored::login_value;
use curfew_verifier::Verifier;
use serde_json::{Value, json};

/// The feed substitutes this for the user IDs of other applications.
const PLACEHOLDER: &str = "(another application)";
const REASON: &str = "banned from the forum";

/// Sessions that share a user ID across both applications.
struct Namesakes {
    in_shop: Login,
    /// The entry point under test revokes the first session; revoking the user covers the second.
    in_forum: [Login; 2],
}

pub(super) fn apart(cells: &Cells) {
    let stage = Stage::new("applications", 3);
    let forum = add_application(&stage.cluster, "forum");
    let (stream, by_stream) = (
        stage.cluster.follow_with_key(2, &stage.shop.key),
        stage.verifier(3),
    );
    stream.wait("hello", |received| received.first().map(drop));
    let cases = cells.prepare(|_, origin| {
        let (via, user) = (stage.via(origin, 1), new_user());
        Namesakes {
            in_shop: via.start(&user),
            in_forum: [(); 2].map(|()| via.with(&forum).start(&user)),
        }
    });

    cells.check(&cases, |way, Namesakes { in_shop, in_forum }| {
        let forum = Caller {
            device: Some(in_forum[1].token.clone()),
            ..forum.clone()
        };
        let via = stage.via(way, 2).with(&forum);
        match way {
            Way::Provider => provider::reaches_no_other_client(stage.via(way, 2), via, in_shop),
            _ => reaches_nothing(via, in_shop),
        }
        in_forum
            .iter()
            .for_each(|login| verifier_says(&by_stream, login, Ok(())));
        via.end(&in_forum[0]);
        let user = json!({"user_id": in_shop.user, "reason": REASON});
        via.api("POST", "/v1/sessions/revoke")
            .json(&user)
            .expect(200);
        stage.via(way, 3).accepts(in_shop);
        assert_eq!(stage.via(way, 3).saved(in_shop), 0);
    });
    let backlog = stage
        .via(Way::Http, 1)
        .api("GET", "/v1/revocations?limit=1000&consistency=strict")
        .expect(200);
    stream.wait_index(backlog["index"].as_u64().expect("an index"));
    let streamed: Vec<Value> = stream.revocations().iter().map(|it| it.json()).collect();
    cells.check(&cases, |_, Namesakes { in_shop, in_forum }| {
        for heard in [&backlog, &json!(streamed)] {
            let shown = heard.to_string();
            assert!(
                !shown.contains(&in_shop.user) && !shown.contains(REASON),
                "{shown}"
            );
            for login in in_forum {
                let heard = revocation_of(heard, login).expect("the shop hears each revocation");
                let heard = json!([heard["scope"], heard["user_id"], heard["reason"]]);
                assert_eq!(heard, json!(["session", PLACEHOLDER, null]));
            }
        }
    });
    let by_backlog = stage.verifier(1);
    cells.check(&cases, |_, Namesakes { in_shop, in_forum }| {
        for verifier in [&by_stream, &by_backlog] {
            in_forum
                .iter()
                .for_each(|login| verifier_says(verifier, login, Err("session_revoked")));
            verifier_says(verifier, in_shop, Ok(()));
        }
    });
    operator_ends_both(cells, &stage, &forum, &cases, &by_stream);
}

/// Finds the revocation of a session anywhere in a response or a list of events.
fn revocation_of<'a>(heard: &'a Value, login: &Login) -> Option<&'a Value> {
    match heard {
        Value::Object(_) if heard["session_id"] == login.id => Some(heard),
        Value::Object(members) => members.values().find_map(|it| revocation_of(it, login)),
        Value::Array(items) => items.iter().find_map(|it| revocation_of(it, login)),
        _ => None,
    }
}

/// Asserts that no operation of the entry point lets the forum access a shop session.
fn reaches_nothing(forum: Via<'_>, of_shop: &Login) {
    if forum.way == Way::Console {
        // The console can access every application, but only operators can sign in to it.
        assert_eq!(
            sign_in(forum.cluster, &forum.caller.key),
            Err("403 insufficient_scope".to_owned())
        );
        return forum.accepts(of_shop);
    }
    let mut answers = vec![
        forum.check(of_shop),
        Answer::settled(|| forum.try_end(of_shop)),
    ];
    for user in [of_shop.user.as_str(), "admin"] {
        answers.extend(forum.save(of_shop, &login_value(user, 1)));
    }
    match forum.way {
        Way::Http => {
            answers.push(forum.check_jwt(of_shop));
            for part in ["", "/data", "/explain"] {
                forum
                    .api("GET", &format!("/v1/sessions/{}{part}", of_shop.id))
                    .expect(404);
            }
            let path = format!("/v1/sessions/{}", of_shop.id);
            forum
                .api("PATCH", &path)
                .json(&json!({"claims": {"role": "admin"}}))
                .expect(404);
            let listed = forum
                .api("GET", &format!("/v1/users/{}/sessions", of_shop.user))
                .expect(200);
            assert_eq!(
                listed["sessions"].as_array().map(Vec::len),
                Some(2),
                "{listed}"
            );
            forum
                .api("POST", "/v1/sessions")
                .json(&json!({"user_id": "admin", "audience": ["shop"]}))
                .expect(400);
            for selector in [
                json!({"session_token": of_shop.token}),
                json!({"session_jwt": of_shop.jwt}),
            ] {
                assert_eq!(
                    forum
                        .api("POST", "/v1/sessions/revoke")
                        .json(&selector)
                        .expect(200)["revoked"],
                    0
                );
            }
            forum
                .api("POST", "/v1/sessions/revoke")
                .json(&json!({"application": "shop"}))
                .expect(403);
        }
        Way::Redis => {
            let key = of_shop.token.as_str();
            for words in [
                &["GETDEL", key][..],
                &["EXPIRE", key, "1"],
                &["EXISTS", key],
                &["TTL", key],
            ] {
                answers.push(Answer::settled(|| forum.command(words)));
            }
            assert_eq!(
                forum.redis().ask_until_applied(&["KEYS", key]),
                RedisAnswer::List(Some(Vec::new()))
            );
        }
        Way::ForwardAuth | Way::OAuth => answers.push(forum.check_jwt(of_shop)),
        Way::Import => {
            let itself = Caller {
                operator: forum.caller.key.clone(),
                ..forum.caller.clone()
            };
            forum.with(&itself).import(json!({})).expect(403);
        }
        Way::Devices | Way::Console | Way::Provider => {}
    }
    assert!(
        answers.iter().all(|it| matches!(it, Answer::No(_))),
        "{answers:?}"
    );
}

fn operator_ends_both(
    cells: &Cells,
    stage: &Stage,
    forum: &Caller,
    cases: &Cases<Namesakes>,
    by_stream: &Verifier,
) {
    let ended = cells.step(cases, |way, Namesakes { in_shop, .. }| {
        let via = stage.via(way, 1);
        let in_forum = via.by(in_shop.origin).with(forum).start(&in_shop.user);
        verifier_says(by_stream, &in_forum, Ok(()));
        let request = match way {
            Way::Console => via.console("POST", "/v1/sessions/revoke"),
            _ => admin(&stage.cluster, "POST", "/v1/sessions/revoke"),
        };
        let ended = request.json(&json!({"user_id": in_shop.user})).expect(200);
        assert_eq!(ended["applications"], json!({"forum": 1, "shop": 1}));
        via.refuses(in_shop);
        via.with(forum).refuses(&in_forum);
        [in_shop.clone(), in_forum]
    });
    let by_backlog = stage.verifier(1);
    cells.check(&ended, |_, logins| {
        for verifier in [by_stream, &by_backlog] {
            logins
                .iter()
                .for_each(|login| verifier_says(verifier, login, Err("session_revoked")));
        }
    });
}
