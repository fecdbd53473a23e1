//! The `applications` row. A shop and a forum use the same user IDs for different people.

use super::cells::{Cases, Cells};
use super::entry_points::{Caller, EntryPoint, Login, Outcome, SessionClient};
use super::fixture::{
    Fixture, add_application, admin_request, new_user, sign_in, wait_for_verifier_result,
};
use super::provider;
use cluster_tests::redis_client::RedisReply;
use cluster_tests::stored_sessions::login_value;
use curfew_verifier::Verifier;
use serde_json::{Value, json};

/// The feed substitutes this for the user IDs of other applications.
const PLACEHOLDER: &str = "(another application)";
const REASON: &str = "banned from the forum";

/// Sessions that share a user ID across both applications.
struct SameUserLogins {
    shop_login: Login,
    /// The entry point under test revokes the first session; revoking the user covers the second.
    forum_logins: [Login; 2],
}

pub(super) fn check_isolation(cells: &Cells) {
    let fixture = Fixture::new("applications", 3);
    let forum = add_application(&fixture.cluster, "forum");
    let stream = fixture.cluster.subscribe_with_key(2, &fixture.shop.key);
    let stream_verifier = fixture.start_verifier(3);
    stream.wait("hello", |received| received.first().map(drop));
    let cases = cells.prepare(|_, origin| {
        let client = fixture.client(origin, 1);
        let user = new_user();
        SameUserLogins {
            shop_login: client.start(&user),
            forum_logins: [(); 2].map(|()| client.with_caller(&forum).start(&user)),
        }
    });

    cells.check(
        &cases,
        |entry_point,
         SameUserLogins {
             shop_login,
             forum_logins,
         }| {
            let forum = Caller {
                device_token: Some(forum_logins[1].token.clone()),
                ..forum.clone()
            };
            let client = fixture.client(entry_point, 2).with_caller(&forum);
            match entry_point {
                EntryPoint::Provider => provider::assert_clients_are_isolated(
                    fixture.client(entry_point, 2),
                    client,
                    shop_login,
                ),
                _ => assert_no_access(client, shop_login),
            }
            forum_logins
                .iter()
                .for_each(|login| wait_for_verifier_result(&stream_verifier, login, Ok(())));
            client.revoke(&forum_logins[0]);
            let user = json!({"user_id": shop_login.user, "reason": REASON});
            client
                .api("POST", "/v1/sessions/revoke")
                .json(&user)
                .expect_status(200);
            fixture.client(entry_point, 3).assert_accepts(shop_login);
            assert_eq!(fixture.client(entry_point, 3).saved_version(shop_login), 0);
        },
    );
    let backlog = fixture
        .client(EntryPoint::Http, 1)
        .api("GET", "/v1/revocations?limit=1000&consistency=strict")
        .expect_status(200);
    stream.wait_index(backlog["index"].as_u64().expect("an index"));
    let streamed: Vec<Value> = stream
        .revocations()
        .iter()
        .map(|event| event.json())
        .collect();
    cells.check(
        &cases,
        |_,
         SameUserLogins {
             shop_login,
             forum_logins,
         }| {
            for feed in [&backlog, &json!(streamed)] {
                let feed_text = feed.to_string();
                assert!(
                    !feed_text.contains(&shop_login.user) && !feed_text.contains(REASON),
                    "{feed_text}"
                );
                for login in forum_logins {
                    let revocation =
                        find_revocation(feed, login).expect("the shop receives each revocation");
                    let fields = json!([
                        revocation["scope"],
                        revocation["user_id"],
                        revocation["reason"]
                    ]);
                    assert_eq!(fields, json!(["session", PLACEHOLDER, null]));
                }
            }
        },
    );
    let backlog_verifier = fixture.start_verifier(1);
    cells.check(
        &cases,
        |_,
         SameUserLogins {
             shop_login,
             forum_logins,
         }| {
            for verifier in [&stream_verifier, &backlog_verifier] {
                forum_logins.iter().for_each(|login| {
                    wait_for_verifier_result(verifier, login, Err("session_revoked"))
                });
                wait_for_verifier_result(verifier, shop_login, Ok(()));
            }
        },
    );
    assert_operator_revokes_across_applications(cells, &fixture, &forum, &cases, &stream_verifier);
}

/// Finds the revocation of a session anywhere in a response or a list of events.
fn find_revocation<'a>(value: &'a Value, login: &Login) -> Option<&'a Value> {
    match value {
        Value::Object(_) if value["session_id"] == login.id => Some(value),
        Value::Object(fields) => fields
            .values()
            .find_map(|field| find_revocation(field, login)),
        Value::Array(items) => items.iter().find_map(|item| find_revocation(item, login)),
        _ => None,
    }
}

/// Asserts that no operation of the entry point lets the forum access a shop session.
fn assert_no_access(forum: SessionClient<'_>, shop_login: &Login) {
    if forum.entry_point == EntryPoint::Console {
        // The console can access every application, but only operators can sign in to it.
        assert_eq!(
            sign_in(forum.cluster, &forum.caller.key),
            Err("403 insufficient_scope".to_owned())
        );
        return forum.assert_accepts(shop_login);
    }
    let mut outcomes = vec![
        forum.check(shop_login),
        Outcome::retry_until_final(|| forum.try_revoke(shop_login)),
    ];
    for user in [shop_login.user.as_str(), "admin"] {
        outcomes.extend(forum.save(shop_login, &login_value(user, 1)));
    }
    match forum.entry_point {
        EntryPoint::Http => {
            outcomes.push(forum.check_jwt(shop_login));
            for suffix in ["", "/data", "/explain"] {
                forum
                    .api("GET", &format!("/v1/sessions/{}{suffix}", shop_login.id))
                    .expect_status(404);
            }
            let path = format!("/v1/sessions/{}", shop_login.id);
            forum
                .api("PATCH", &path)
                .json(&json!({"claims": {"role": "admin"}}))
                .expect_status(404);
            let listing = forum
                .api("GET", &format!("/v1/users/{}/sessions", shop_login.user))
                .expect_status(200);
            assert_eq!(
                listing["sessions"].as_array().map(Vec::len),
                Some(2),
                "{listing}"
            );
            forum
                .api("POST", "/v1/sessions")
                .json(&json!({"user_id": "admin", "audience": ["shop"]}))
                .expect_status(400);
            for selector in [
                json!({"session_token": shop_login.token}),
                json!({"session_jwt": shop_login.jwt}),
            ] {
                assert_eq!(
                    forum
                        .api("POST", "/v1/sessions/revoke")
                        .json(&selector)
                        .expect_status(200)["revoked"],
                    0
                );
            }
            forum
                .api("POST", "/v1/sessions/revoke")
                .json(&json!({"application": "shop"}))
                .expect_status(403);
        }
        EntryPoint::Redis => {
            let key = shop_login.token.as_str();
            for args in [
                &["GETDEL", key][..],
                &["EXPIRE", key, "1"],
                &["EXISTS", key],
                &["TTL", key],
            ] {
                outcomes.push(Outcome::retry_until_final(|| forum.redis_command(args)));
            }
            assert_eq!(
                forum.redis().request_with_retry(&["KEYS", key]),
                RedisReply::Array(Some(Vec::new()))
            );
        }
        EntryPoint::ForwardAuth | EntryPoint::OAuth => outcomes.push(forum.check_jwt(shop_login)),
        EntryPoint::Import => {
            let non_operator = Caller {
                operator_key: forum.caller.key.clone(),
                ..forum.caller.clone()
            };
            forum
                .with_caller(&non_operator)
                .import(json!({}))
                .expect_status(403);
        }
        EntryPoint::Devices | EntryPoint::Console | EntryPoint::Provider => {}
    }
    assert!(
        outcomes
            .iter()
            .all(|outcome| matches!(outcome, Outcome::Rejected(_))),
        "{outcomes:?}"
    );
}

fn assert_operator_revokes_across_applications(
    cells: &Cells,
    fixture: &Fixture,
    forum: &Caller,
    cases: &Cases<SameUserLogins>,
    stream_verifier: &Verifier,
) {
    let revoked = cells.step(cases, |entry_point, SameUserLogins { shop_login, .. }| {
        let client = fixture.client(entry_point, 1);
        let forum_login = client
            .via(shop_login.origin)
            .with_caller(forum)
            .start(&shop_login.user);
        wait_for_verifier_result(stream_verifier, &forum_login, Ok(()));
        let request = match entry_point {
            EntryPoint::Console => client.console("POST", "/v1/sessions/revoke"),
            _ => admin_request(&fixture.cluster, "POST", "/v1/sessions/revoke"),
        };
        let response = request
            .json(&json!({"user_id": shop_login.user, "all_applications": true}))
            .expect_status(200);
        assert_eq!(response["applications"], json!({"forum": 1, "shop": 1}));
        client.assert_rejects(shop_login);
        client.with_caller(forum).assert_rejects(&forum_login);
        [shop_login.clone(), forum_login]
    });
    let backlog_verifier = fixture.start_verifier(1);
    cells.check(&revoked, |_, logins| {
        for verifier in [stream_verifier, &backlog_verifier] {
            logins.iter().for_each(|login| {
                wait_for_verifier_result(verifier, login, Err("session_revoked"))
            });
        }
    });
}
