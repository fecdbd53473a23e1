//! Each problem that can drop a logout raises a finding, which clears once the problem is fixed.

use super::{Login, SHOP, Shop, WAITING, new_user, settled, text};
use cluster_tests::facts::{self, wait_until};
use cluster_tests::mock::MockProvider;
use cluster_tests::stored::{login_value, new_key};
use serde_json::{Value, json};

#[test]
fn each_missing_step_of_a_provider_is_named() {
    let shop = Shop::open_as(WAITING, 3);
    shop.wait_for_verdict(&["provider_at_one_node"]);
    let added = shop.change_provider(&json!({}));
    assert!(text(&added["warnings"][1]).contains("only to"), "{added}");
    let mut settings = json!({"cluster_url": "https://proxy.test/"});
    let added = shop.change_provider(&settings);
    assert_eq!(
        added["provider"]["logout_url"],
        "https://proxy.test/v1/providers/shop/logout"
    );
    shop.wait_for_verdict(&["healthy"]);

    shop.push_logout(2, &shop.provider.logout_token(SHOP, "bea", None), 200);
    shop.wait_for_verdict(&["logins_missing"]);
    shop.change_provider(&settings);

    let (user, token) = (new_user(), new_key());
    let mut value = login_value(&user, 0);
    value["login"] = json!({"raw": shop.provider.id_token(SHOP, &user, &user)});
    shop.command(1, &["SET", &token, &value.to_string()]);
    shop.wait_for_verdict(&["logins_unlinked"]);
    let checkup = || settled(200, || shop.client().ask(1, "GET", "/v1/findings", None)).to_string();
    assert!(
        checkup().contains("--id-token-field 'login.raw'"),
        "{}",
        checkup()
    );
    settings["id_token_fields"] = json!(["login.raw"]);
    shop.change_provider(&settings);
    shop.wait_for_verdict(&["provider_untried"]);
    assert!(!checkup().contains("id_token_unlinked"));
    shop.push_logout(2, &shop.logout_token(&Login { user, token }), 200);
    shop.wait_for_verdict(&["healthy"]);

    shop.api(1, "/v1/sessions", &json!({"user_id": "ada"}), 201);
    shop.push_logout(2, &shop.provider.logout_token(SHOP, "ada", None), 200);
    shop.wait_for_verdict(&["logins_unlinked"]);
    shop.end_by_logout(3);
    shop.wait_for_verdict(&["healthy"]);

    // Keycloak nests the status in an object.
    for (status, verdict) in [
        (json!("paused"), "signals_stopped"),
        (json!({"status": "enabled"}), "healthy"),
    ] {
        let (api, token) = (
            shop.cluster.api(2),
            shop.provider.stream_updated(SHOP, &status),
        );
        settled(202, || MockProvider::push_signal(&api, SHOP, &token));
        shop.wait_for_verdict(&[verdict]);
    }
}

#[test]
fn refused_logout_of_a_login_is_a_finding() {
    let shop = Shop::open_as(WAITING, 1);
    shop.end_by_logout(1);
    let (api, login) = (shop.cluster.api(1), shop.start(1));
    let (claims, key) = (
        shop.provider.logout_claims(SHOP, &login.user, None),
        shop.provider.key(),
    );
    let (good, mut unsigned) = (
        key.sign("logout+jwt", &claims),
        key.sign("logout+jwt", &claims),
    );
    unsigned.replace_range(unsigned.rfind('.').expect("a signature").., ".AAAA");
    for (name, token, status) in [("typo", &good, 404), (SHOP, &unsigned, 400)] {
        shop.wait_for_verdict(&["healthy"]);
        settled(status, || MockProvider::push_logout(&api, name, token));
        shop.wait_for_verdict(&["provider_failing"]);
        shop.end_by_logout(1);
    }
    shop.wait_for_verdict(&["healthy"]);

    let signal = shop.provider.stream_updated("another", &json!("enabled"));
    settled(400, || MockProvider::push_signal(&api, SHOP, &signal));
    shop.wait_for_verdict(&["provider_failing"]);
    shop.end_by_logout(1);
    shop.wait_for_verdict(&["provider_failing"]);
    shop.change_provider(&json!({}));
    shop.wait_for_verdict(&["healthy"]);
}

#[test]
fn provider_may_be_reached_under_another_name() {
    let shop = Shop::open_as(WAITING, 1);
    let (inside, issuer) = (shop.provider.issuer(), "https://outside.invalid");
    let mut body = json!({"name": "inner", "issuer": issuer, "client_id": SHOP});
    body["metadata_url"] = json!(format!("{inside}/.well-known/openid-configuration"));
    let refused = shop.admin("providers", &body, 400);
    assert!(
        text(&refused["detail"]).contains("specifies a different issuer"),
        "{refused}"
    );
    (body["metadata_url"], body["keys_url"]) = (Value::Null, json!(format!("{inside}/keys")));
    body["signals_audience"] = json!(SHOP);
    shop.admin("providers", &body, 201);

    let mut claims = shop.provider.logout_claims(SHOP, "ada", Some("one"));
    claims["iss"] = json!(issuer);
    let start = json!({"user_id": "ada", "id_token": shop.provider.key().sign("JWT", &claims)});
    let token = text(&shop.api(1, "/v1/sessions", &start, 201)["session_token"]);
    // Backdate the logout token by a second, as Zitadel does.
    claims["iat"] = json!(claims["iat"].as_i64().expect("a time") - 1);
    let (api, logout) = (
        shop.cluster.api(1),
        shop.provider.key().sign("logout+jwt", &claims),
    );
    settled(200, || MockProvider::push_logout(&api, "inner", &logout));
    shop.authenticate(
        1,
        &Login {
            user: "ada".to_owned(),
            token,
        },
        401,
    );
}

#[test]
fn operator_gets_a_webhook_past_its_refusals() {
    let shop = Shop::open_as(WAITING, 1);
    let crm = shop.add_webhook("crm", Some(400));
    let [refused, later] = [1, 1].map(|node| shop.end_by_token(node).user);
    shop.wait_for_verdict(&["webhook_failing"]);

    let file = shop.cluster.spare_file("basic");
    std::fs::write(&file, "\u{feff}ada:open sesame\r\n").expect("a file");
    let credential = "YWRhOm9wZW4gc2VzYW1l";
    shop.cluster.recorder().secrets.learn(credential);
    shop.operate(&["headers", "crm", "--basic-file", &file]);
    assert!(!shop.operate(&["list", "--json"]).contains(credential));

    let shown = shop.operate(&["next", "crm"]);
    assert!(shown.contains(&format!("\"{refused}\"")), "{shown}");
    shop.admin("webhooks/crm/skip", &json!({"id": "another"}), 409);
    shop.operate(&[
        "skip",
        "crm",
        shown.split_whitespace().last().expect("an id"),
    ]);
    facts::wait_for("the leader sends the next message", || {
        let last = crm.receiver.messages().pop()?;
        last.body.contains("events.dropped").then_some(())
    });
    shop.repair(&crm);
    shop.wait_for_state(&crm, |it| it["backlog"] == 0);
    shop.wait_for_verdict(&["healthy"]);
    let mut accepted = crm.receiver.messages();
    accepted.retain(|it| it.is_accepted);
    accepted.dedup_by_key(|it| it.id.clone());
    let [gap, next] = &accepted[..] else {
        panic!("{accepted:?}");
    };
    assert!(gap.body.contains("events.dropped") && next.body.contains(&format!("\"{later}\"")));
    assert_eq!(next.authorization, format!("Basic {credential}"));
}

impl Shop {
    /// Waits until `cluster status` reports exactly these findings.
    #[track_caller]
    fn wait_for_verdict(&self, names: &[&str]) {
        let client = self.cluster.client("operator");
        wait_until(&format!("the verdict is {names:?}"), || {
            let status = settled(200, || {
                client.ask_admin(1, "GET", "/admin/v1/cluster", None)
            });
            let findings = status["findings"].as_array().expect("findings");
            let is_wanted = findings
                .iter()
                .map(|it| text(&it["name"]))
                .eq(names.iter().copied());
            is_wanted
                .then_some(())
                .ok_or(status["findings"].to_string())
        });
    }

    #[track_caller]
    fn change_provider(&self, settings: &Value) -> Value {
        let mut body = settings.clone();
        for member in ["name", "client_id", "signals_audience"] {
            body[member] = json!(SHOP);
        }
        body["issuer"] = json!(self.provider.issuer());
        self.admin("providers", &body, 201)
    }

    #[track_caller]
    fn operate(&self, words: &[&str]) -> String {
        self.cluster.run_command(&[&["webhooks"], words].concat())
    }
}
