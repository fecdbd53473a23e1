//! Listing, changing, and revoking sessions by user and tag.

use curfew_sessions::testing::Fake;
use curfew_sessions::{ChangeSessions, Login, Revoke, Selector};
use serde_json::json;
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
