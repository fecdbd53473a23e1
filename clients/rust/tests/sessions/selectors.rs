//! Listing, changing, and revoking sessions by user and tag.

use curfew_sessions::testing::Fake;
use curfew_sessions::{ChangeSessions, Login, Revoke, Selector};
use serde_json::{Value, json};
use std::time::Duration;

#[tokio::test]
async fn selectors_combine_a_user_and_a_tag() {
    let fake = Fake::new();
    let client = fake.curfew().client().clone();
    for (user, tag) in [("ada", "acme"), ("ada", "globex"), ("bob", "acme")] {
        let login = Login::new(user).tags([tag]).claim("role", "admin");
        client.start(login).await.unwrap();
    }
    let member = Selector::user("ada").and_tag("acme");
    let demotion = ChangeSessions::new(member.clone()).merge_claim("role", "guest");
    assert_eq!(client.change_sessions(demotion).await.unwrap().changed, 1);
    let sessions = client.list_matching(Selector::tag("acme")).await.unwrap();
    let roles = Vec::from_iter(sessions.iter().map(|session| &session.claims["role"]));
    assert_eq!(roles, ["guest", "admin"]);

    let two_tags = Revoke::matching(member.clone().and_tag("globex"));
    assert_eq!(
        client.revoke(two_tags).await.unwrap_err().code(),
        "invalid_field"
    );
    assert_eq!(
        client
            .revoke(Revoke::matching(member))
            .await
            .unwrap()
            .revoked,
        1
    );

    fake.advance(Duration::from_secs(120));
    let limit = ChangeSessions::new(Selector::tag("acme")).max_age(Duration::from_secs(60));
    assert_eq!(client.change_sessions(limit).await.unwrap().revoked, 1);
    assert_eq!(client.list("ada").await.unwrap()[0].tags, ["globex"]);
}

#[tokio::test]
async fn change_claims_rejects_an_object_that_it_could_only_merge() {
    let curfew = Fake::new().curfew();
    let claims = [("roles", json!({"guest": true}))];
    let result = curfew.client().change_claims("ada", claims).await;
    assert_eq!(result.unwrap_err().code(), "invalid_field");
}

#[tokio::test]
async fn fake_rejects_null_and_malformed_criteria() {
    let client = Fake::new().curfew().client().clone();
    client
        .start(Login::new("ada").tags(["acme"]))
        .await
        .unwrap();
    for (path, body) in [
        ("revoke", json!({"user_id": null, "tag": "acme"})),
        ("revoke", json!({"session_id": "undefined"})),
        ("revoke", json!({"tag": "acme", "except_session_id": "7"})),
        (
            "change",
            json!({"user_id": null, "tag": "acme", "claims": {"a": 1}}),
        ),
    ] {
        let path = format!("/v1/sessions/{path}");
        let result = client.request::<Value>("POST", &path, body).await;
        assert_eq!(result.unwrap_err().code(), "invalid_field");
    }
    assert!(client.list("ada").await.unwrap()[0].claims.is_empty());
}

#[tokio::test]
async fn change_that_does_not_fit_one_session_changes_none() {
    let client = Fake::new().curfew().client().clone();
    let large = "x".repeat(3_000);
    for login in [Login::new("ada"), Login::new("ada").claim("a", &*large)] {
        client.start(login).await.unwrap();
    }
    let result = client.change_claims("ada", [("b", large)]).await;
    assert_eq!(result.unwrap_err().code(), "claims_too_large");
    let sessions = client.list("ada").await.unwrap();
    let counts = Vec::from_iter(sessions.iter().map(|session| session.claims.len()));
    assert_eq!(counts, [0, 1]);
}

#[tokio::test]
async fn login_limit_can_be_confined_to_a_tag() {
    let client = Fake::new().curfew().client().clone();
    let login = |tag| Login::new("ada").tags([tag]).sessions_per_user_tag(tag);
    for tag in ["acme", "globex", "acme"] {
        client
            .start(login(tag).sessions_per_user_max(1))
            .await
            .unwrap();
    }
    let sessions = client.list("ada").await.unwrap();
    let tags = Vec::from_iter(sessions.iter().map(|session| &session.tags[0]));
    assert_eq!(tags, ["globex", "acme"]);
    client.start(login("acme")).await.unwrap();
    let invalid = login("acme").tags(["globex"]).sessions_per_user_max(1);
    assert_eq!(
        client.start(invalid).await.unwrap_err().code(),
        "invalid_field"
    );
}
