//! The identity provider shared by all rows, and the checks specific to the `provider` column.

use super::request::Request;
use super::stage::{Stage, admin, new_user};
use super::ways::{Answer, Caller, Login, Via, Way};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts::wait_until;
use cluster_tests::mock::{MockProvider, ProviderKey};
use cluster_tests::stored::{login_value, new_key};
use serde_json::{Value, json};
use std::sync::LazyLock;

/// All applications share one issuer and key, so only the client ID distinguishes them.
pub(super) static PROVIDER: LazyLock<MockProvider> = LazyLock::new(MockProvider::start);

/// Returns the request body that registers the caller's provider.
pub(super) fn settings_of(caller: &Caller) -> Value {
    json!({
        "name": caller.provider, "client_id": caller.provider,
        "issuer": PROVIDER.issuer(), "application": caller.application,
    })
}

pub(super) fn add_provider(cluster: &TestCluster, settings: &Value) -> Request {
    admin(cluster, "POST", "/admin/v1/providers").json(settings)
}

/// The token's signature is the credential, so removing a provider is like revoking an API key.
pub(super) fn needs_its_own_token(via: Via<'_>, login: &Login) {
    let (client, sid) = (&via.caller.provider, Some(login.sid.as_str()));
    let claims = PROVIDER.logout_claims(client, &login.user, sid);
    let with = |name: &str, value: &str| {
        let mut claims = claims.clone();
        claims[name] = json!(value);
        PROVIDER.key().sign("logout+jwt", &claims)
    };
    let other_key = ProviderKey::generate(MockProvider::KID);
    let other_issuer = format!("{}/other", PROVIDER.issuer());
    for (token, error) in [
        (other_key.sign("logout+jwt", &claims), "invalid_key"),
        (with("iss", &other_issuer), "invalid_issuer"),
        (with("aud", "other"), "invalid_audience"),
        (login.id_token.clone().expect("a link"), "invalid_request"),
        (via.caller.key.clone(), "invalid_request"),
    ] {
        let refusal = via.logout(&token).expect(400);
        assert_eq!(refusal["err"], error, "{refusal}");
    }
    via.logout(&PROVIDER.logout_token(client, &new_user(), None))
        .expect(200);

    let removed = Caller {
        provider: format!("provider-of-{}", login.user),
        ..via.caller.clone()
    };
    add_provider(via.cluster, &settings_of(&removed)).expect(201);
    let of_removed = via.by(login.origin).with(&removed).start(&login.user);
    let path = format!("/admin/v1/providers/{}", removed.provider);
    admin(via.cluster, "DELETE", &path).expect(200);
    let logout = via.with(&removed).end_request(&of_removed);
    logout.expect("a request").expect(404);

    via.accepts(login);
    via.end(login);
    via.refuses(login);
    via.accepts(&of_removed);
}

/// A forum logout must not affect a shop session with the same `sub` and `sid`.
pub(super) fn reaches_no_other_client(shop: Via<'_>, forum: Via<'_>, of_shop: &Login) {
    forum.end(of_shop);
    let token = PROVIDER.logout_token(&shop.caller.provider, &of_shop.user, None);
    forum.logout(&token).expect(400);
    let start = json!({"user_id": of_shop.user, "id_token": of_shop.id_token});
    forum.api("POST", "/v1/sessions").json(&start).expect(400);
    shop.accepts(of_shop);

    let user = new_user();
    let [in_shop, in_forum] = [shop, forum].map(|via| via.by(of_shop.origin).start(&user));
    let of_all_logins = PROVIDER.logout_token(&forum.caller.provider, &user, None);
    forum.logout(&of_all_logins).expect(200);
    forum.refuses(&in_forum);
    shop.accepts(&in_shop);
}

/// Anyone can send a token, so rejections go to the node's log instead of the audit log.
pub(super) fn is_audited(via: Via<'_>, login: &Login) {
    let [refused, token] = ["other", &via.caller.provider]
        .map(|client| PROVIDER.logout_token(client, &login.user, Some(&login.sid)));
    for token in [&refused, &token] {
        via.learn_signature(token);
    }
    via.logout(&refused).expect(400);
    wait_until("the node's log has the refusal", || {
        let log = via.cluster.log(via.node);
        log.contains("aud is not the client ID")
            .then_some(())
            .ok_or(log)
    });
    via.logout(&token).expect(200);
    let target = format!("sub {} sid {}", login.user, login.sid);
    let entry = wait_until("one entry for the logout", || {
        let page = admin(via.cluster, "GET", "/admin/v1/audit?limit=1000").expect(200);
        let shown = page.to_string();
        assert!(!shown.contains(&token), "{shown}");
        let entries = page["entries"].as_array().expect("entries").iter();
        match entries
            .filter(|it| it["target"] == target)
            .collect::<Vec<_>>()[..]
        {
            [entry] => Ok(entry.clone()),
            _ => Err(shown),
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
pub(super) fn refuses_a_late_login(via: Via<'_>, ended: &Login) {
    let start = json!({"user_id": ended.user, "id_token": ended.id_token});
    let refusal = via.api("POST", "/v1/sessions").json(&start).expect(409);
    assert_eq!(refusal["code"], "logged_out_at_provider");
    // An HTTP login's ID token must never reach the disk, so don't put it in a stored value.
    if !ended.is_stored() {
        return;
    }
    let late = Login {
        token: new_key(),
        ..ended.clone()
    };
    let mut value = login_value(&late.user, 0);
    value["id_token"] = json!(late.id_token);
    assert_eq!(via.by(Way::Redis).save(&late, &value), Some(Answer::Yes));
    via.by(Way::Redis).refuses(&late);
}

/// G7: a logout token identifies one login, so replaying it revokes no other session.
pub(super) fn replay_ends_nothing(stage: &Stage, [login, other]: &[Login; 2]) {
    let [first, second] = [1, 2].map(|node| stage.via(Way::Provider, node));
    let token = PROVIDER.logout_token(&stage.shop.provider, &login.user, Some(&login.sid));
    first.logout(&token).expect(200);
    let later = first.by(login.origin).start(&login.user);
    second.logout(&token).expect(200);
    second.refuses(login);
    second.accepts(other);
    second.accepts(&later);
    let feed = second.api("GET", "/v1/revocations?limit=1000&consistency=strict");
    let feed = feed.expect(200).to_string();
    assert_eq!(feed.matches(&login.id).count(), 1, "{feed}");
}
