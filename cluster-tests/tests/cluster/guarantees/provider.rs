//! The identity provider shared by all rows, and the checks specific to the `provider` column.

use super::entry_points::{Caller, EntryPoint, Login, Outcome, SessionClient};
use super::fixture::{Fixture, admin_request, new_user};
use super::request::Request;
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions::wait_until;
use cluster_tests::mock::{MockProvider, ProviderKey};
use cluster_tests::stored_sessions::{login_value, new_key};
use serde_json::{Value, json};
use std::sync::LazyLock;

/// All applications share one issuer and key, so only the client ID distinguishes them.
pub(super) static PROVIDER: LazyLock<MockProvider> = LazyLock::new(MockProvider::start);

/// Returns the request body that registers the caller's provider.
pub(super) fn provider_settings(caller: &Caller) -> Value {
    json!({
        "name": caller.provider, "client_id": caller.provider,
        "issuer": PROVIDER.issuer(), "application": caller.application,
    })
}

pub(super) fn add_provider_request(cluster: &TestCluster, settings: &Value) -> Request {
    admin_request(cluster, "POST", "/admin/v1/providers").json(settings)
}

/// The token's signature is the credential, so removing a provider is like revoking an API key.
pub(super) fn assert_logout_requires_valid_token(client: SessionClient<'_>, login: &Login) {
    let client_id = &client.caller.provider;
    let sid = Some(login.sid.as_str());
    let claims = PROVIDER.logout_claims(client_id, &login.user, sid);
    let sign_with_claim = |name: &str, value: &str| {
        let mut claims = claims.clone();
        claims[name] = json!(value);
        PROVIDER.key().sign("logout+jwt", &claims)
    };
    let other_key = ProviderKey::generate(MockProvider::KID);
    let other_issuer = format!("{}/other", PROVIDER.issuer());
    for (token, error) in [
        (other_key.sign("logout+jwt", &claims), "invalid_key"),
        (sign_with_claim("iss", &other_issuer), "invalid_issuer"),
        (sign_with_claim("aud", "other"), "invalid_audience"),
        (login.id_token.clone().expect("a link"), "invalid_request"),
        (client.caller.key.clone(), "invalid_request"),
    ] {
        let rejection = client.logout(&token).expect_status(400);
        assert_eq!(rejection["err"], error, "{rejection}");
    }
    client
        .logout(&PROVIDER.logout_token(client_id, &new_user(), None))
        .expect_status(200);

    let removed = Caller {
        provider: format!("provider-of-{}", login.user),
        ..client.caller.clone()
    };
    add_provider_request(client.cluster, &provider_settings(&removed)).expect_status(201);
    let orphaned_login = client
        .via(login.origin)
        .with_caller(&removed)
        .start(&login.user);
    let path = format!("/admin/v1/providers/{}", removed.provider);
    admin_request(client.cluster, "DELETE", &path).expect_status(200);
    let logout = client.with_caller(&removed).revoke_request(&orphaned_login);
    logout.expect("a request").expect_status(404);

    client.assert_accepts(login);
    client.revoke(login);
    client.assert_rejects(login);
    client.assert_accepts(&orphaned_login);
}

/// A forum logout must not affect a shop session with the same `sub` and `sid`.
pub(super) fn assert_clients_are_isolated(
    shop: SessionClient<'_>,
    forum: SessionClient<'_>,
    shop_login: &Login,
) {
    forum.revoke(shop_login);
    let token = PROVIDER.logout_token(&shop.caller.provider, &shop_login.user, None);
    forum.logout(&token).expect_status(400);
    let start = json!({"user_id": shop_login.user, "id_token": shop_login.id_token});
    forum
        .api("POST", "/v1/sessions")
        .json(&start)
        .expect_status(400);
    shop.assert_accepts(shop_login);

    let user = new_user();
    let [new_shop_login, forum_login] =
        [shop, forum].map(|client| client.via(shop_login.origin).start(&user));
    let user_logout_token = PROVIDER.logout_token(&forum.caller.provider, &user, None);
    forum.logout(&user_logout_token).expect_status(200);
    forum.assert_rejects(&forum_login);
    shop.assert_accepts(&new_shop_login);
}

/// Anyone can send a token, so rejections go to the node's log instead of the audit log.
pub(super) fn assert_logout_is_audited(client: SessionClient<'_>, login: &Login) {
    let [invalid_token, token] = ["other", &client.caller.provider]
        .map(|client_id| PROVIDER.logout_token(client_id, &login.user, Some(&login.sid)));
    for token in [&invalid_token, &token] {
        client.track_secret(token);
    }
    client.logout(&invalid_token).expect_status(400);
    wait_until("the node's log has the rejection", || {
        let log = client.cluster.log(client.node);
        log.contains("aud is not the client ID")
            .then_some(())
            .ok_or(log)
    });
    client.logout(&token).expect_status(200);
    let target = format!("sub {} sid {}", login.user, login.sid);
    let entry = wait_until("one entry for the logout", || {
        let page =
            admin_request(client.cluster, "GET", "/admin/v1/audit?limit=1000").expect_status(200);
        let page_text = page.to_string();
        assert!(!page_text.contains(&token), "{page_text}");
        let entries = page["entries"].as_array().expect("entries").iter();
        match entries
            .filter(|entry| entry["target"] == target)
            .collect::<Vec<_>>()[..]
        {
            [entry] => Ok(entry.clone()),
            _ => Err(page_text),
        }
    });
    assert_eq!(
        json!([
            entry["key_name"],
            entry["path"],
            entry["status"],
            entry["reason"]
        ]),
        json!([
            "provider shop",
            "/v1/providers/shop/logout",
            200,
            "logout at the provider shop"
        ]),
    );
}

/// G5: an ID token cannot start a new session after its logout.
pub(super) fn assert_late_login_is_rejected(client: SessionClient<'_>, revoked: &Login) {
    let start = json!({"user_id": revoked.user, "id_token": revoked.id_token});
    let rejection = client
        .api("POST", "/v1/sessions")
        .json(&start)
        .expect_status(409);
    assert_eq!(rejection["code"], "logged_out_at_provider");
    // An HTTP login's ID token must never reach the disk, so don't put it in a stored value.
    if !revoked.is_stored() {
        return;
    }
    let late = Login {
        token: new_key(),
        ..revoked.clone()
    };
    let mut value = login_value(&late.user, 0);
    value["id_token"] = json!(late.id_token);
    assert_eq!(
        client.via(EntryPoint::Redis).save(&late, &value),
        Some(Outcome::Accepted)
    );
    client.via(EntryPoint::Redis).assert_rejects(&late);
}

/// G7: a logout token identifies one login, so replaying it revokes no other session.
pub(super) fn assert_replay_has_no_effect(fixture: &Fixture, [login, other]: &[Login; 2]) {
    let [first, second] = [1, 2].map(|node| fixture.client(EntryPoint::Provider, node));
    let token = PROVIDER.logout_token(&fixture.shop.provider, &login.user, Some(&login.sid));
    first.logout(&token).expect_status(200);
    let later = first.via(login.origin).start(&login.user);
    second.logout(&token).expect_status(200);
    second.assert_rejects(login);
    second.assert_accepts(other);
    second.assert_accepts(&later);
    let feed = second.api("GET", "/v1/revocations?limit=1000&consistency=strict");
    let feed = feed.expect_status(200).to_string();
    assert_eq!(feed.matches(&login.id).count(), 1, "{feed}");
}
