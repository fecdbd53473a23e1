//! Each problem that can drop a logout raises a finding, which clears once the problem is fixed.

use super::{IDLE_SCENARIO, Login, SHOP, Shop, expect_status, expect_string, new_user};
use cluster_tests::conditions::{self, wait_until};
use cluster_tests::mock::MockProvider;
use cluster_tests::stored_sessions::{login_value, new_key};
use serde_json::{Value, json};

#[test]
fn incomplete_provider_setup_raises_findings() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 3);
    shop.wait_for_findings(&["provider_at_one_node"]);
    let response = shop.update_provider(&json!({}));
    assert!(
        expect_string(&response["warnings"][1]).contains("only to"),
        "{response}"
    );
    let mut settings = json!({"cluster_url": "https://proxy.test/"});
    let response = shop.update_provider(&settings);
    assert_eq!(
        response["provider"]["logout_url"],
        "https://proxy.test/v1/providers/shop/logout"
    );
    shop.wait_for_findings(&["healthy"]);

    shop.push_logout(2, &shop.provider.logout_token(SHOP, "bea", None), 200);
    shop.wait_for_findings(&["logins_missing"]);
    shop.update_provider(&settings);

    let user = new_user();
    let token = new_key();
    let mut value = login_value(&user, 0);
    value["login"] = json!({"raw": shop.provider.id_token(SHOP, &user, &user)});
    shop.redis_command(1, &["SET", &token, &value.to_string()]);
    shop.wait_for_findings(&["logins_unlinked"]);
    let findings = || {
        expect_status(200, || {
            shop.client().request(1, "GET", "/v1/findings", None)
        })
        .to_string()
    };
    assert!(
        findings().contains("--id-token-field 'login.raw'"),
        "{}",
        findings()
    );
    settings["id_token_fields"] = json!(["login.raw"]);
    shop.update_provider(&settings);
    shop.wait_for_findings(&["provider_untried"]);
    assert!(!findings().contains("id_token_unlinked"));
    shop.push_logout(2, &shop.logout_token(&Login { user, token }), 200);
    shop.wait_for_findings(&["healthy"]);

    shop.post_api(1, "/v1/sessions", &json!({"user_id": "ada"}), 201);
    shop.push_logout(2, &shop.provider.logout_token(SHOP, "ada", None), 200);
    shop.wait_for_findings(&["logins_unlinked"]);
    shop.revoke_by_logout(3);
    shop.wait_for_findings(&["healthy"]);

    // Keycloak nests the status in an object.
    for (status, finding) in [
        (json!("paused"), "signals_stopped"),
        (json!({"status": "enabled"}), "healthy"),
    ] {
        let api = shop.cluster.api(2);
        let token = shop.provider.stream_updated_token(SHOP, &status);
        expect_status(202, || MockProvider::push_signal(&api, SHOP, &token));
        shop.wait_for_findings(&[finding]);
    }
}

#[test]
fn rejected_provider_logout_raises_a_finding() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 1);
    shop.revoke_by_logout(1);
    let api = shop.cluster.api(1);
    let login = shop.start_session(1);
    let claims = shop.provider.logout_claims(SHOP, &login.user, None);
    let key = shop.provider.key();
    let valid = key.sign("logout+jwt", &claims);
    let mut forged = key.sign("logout+jwt", &claims);
    forged.replace_range(forged.rfind('.').expect("a signature").., ".AAAA");
    for (name, token, status) in [("typo", &valid, 404), (SHOP, &forged, 400)] {
        shop.wait_for_findings(&["healthy"]);
        expect_status(status, || MockProvider::push_logout(&api, name, token));
        shop.wait_for_findings(&["provider_failing"]);
        shop.revoke_by_logout(1);
    }
    shop.wait_for_findings(&["healthy"]);

    let signal = shop
        .provider
        .stream_updated_token("another", &json!("enabled"));
    expect_status(400, || MockProvider::push_signal(&api, SHOP, &signal));
    shop.wait_for_findings(&["provider_failing"]);
    shop.revoke_by_logout(1);
    shop.wait_for_findings(&["provider_failing"]);
    shop.update_provider(&json!({}));
    shop.wait_for_findings(&["healthy"]);
}

#[test]
fn provider_keys_url_may_differ_from_issuer() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 1);
    let internal_url = shop.provider.issuer();
    let issuer = "https://outside.invalid";
    let mut body = json!({"name": "inner", "issuer": issuer, "client_id": SHOP});
    body["metadata_url"] = json!(format!("{internal_url}/.well-known/openid-configuration"));
    let rejection = shop.post_admin("providers", &body, 400);
    assert!(
        expect_string(&rejection["detail"]).contains("specifies a different issuer"),
        "{rejection}"
    );
    body["metadata_url"] = Value::Null;
    body["keys_url"] = json!(format!("{internal_url}/keys"));
    body["signals_audience"] = json!(SHOP);
    shop.post_admin("providers", &body, 201);

    let mut claims = shop.provider.logout_claims(SHOP, "ada", Some("one"));
    claims["iss"] = json!(issuer);
    let login_request =
        json!({"user_id": "ada", "id_token": shop.provider.key().sign("JWT", &claims)});
    let token =
        expect_string(&shop.post_api(1, "/v1/sessions", &login_request, 201)["session_token"]);
    // Backdate the logout token by a second, as Zitadel does.
    claims["iat"] = json!(claims["iat"].as_i64().expect("a time") - 1);
    let api = shop.cluster.api(1);
    let logout = shop.provider.key().sign("logout+jwt", &claims);
    expect_status(200, || MockProvider::push_logout(&api, "inner", &logout));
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
fn operator_can_skip_a_rejected_webhook_message() {
    let shop = Shop::launch_with(IDLE_SCENARIO, 1);
    let crm = shop.add_webhook("crm", Some(400));
    let [skipped_user, next_user] = [1, 1].map(|node| shop.revoke_by_token(node).user);
    shop.wait_for_findings(&["webhook_failing"]);

    let file = shop.cluster.scratch_path("basic");
    std::fs::write(&file, "\u{feff}ada:open sesame\r\n").expect("a file");
    let credential = "YWRhOm9wZW4gc2VzYW1l";
    shop.cluster.recorder().secrets.add(credential);
    shop.run_webhooks_command(&["headers", "crm", "--basic-file", &file]);
    assert!(
        !shop
            .run_webhooks_command(&["list", "--json"])
            .contains(credential)
    );

    let output = shop.run_webhooks_command(&["next", "crm"]);
    assert!(output.contains(&format!("\"{skipped_user}\"")), "{output}");
    shop.post_admin("webhooks/crm/skip", &json!({"id": "another"}), 409);
    shop.run_webhooks_command(&[
        "skip",
        "crm",
        output.split_whitespace().last().expect("an id"),
    ]);
    conditions::wait_for("the leader sends the next message", || {
        let last = crm.receiver.messages().pop()?;
        last.body.contains("events.dropped").then_some(())
    });
    shop.resume_webhook(&crm);
    shop.wait_for_webhook_state(&crm, |state| state["backlog"] == 0);
    shop.wait_for_findings(&["healthy"]);
    let mut accepted = crm.receiver.messages();
    accepted.retain(|message| message.is_accepted);
    accepted.dedup_by_key(|message| message.id.clone());
    let [gap, next] = &accepted[..] else {
        panic!("{accepted:?}");
    };
    assert!(gap.body.contains("events.dropped") && next.body.contains(&format!("\"{next_user}\"")));
    assert_eq!(next.authorization, format!("Basic {credential}"));
}

impl Shop {
    /// Waits until `cluster status` reports exactly these findings.
    #[track_caller]
    fn wait_for_findings(&self, names: &[&str]) {
        let client = self.cluster.client("operator");
        wait_until(&format!("the findings are {names:?}"), || {
            let status = expect_status(200, || {
                client.admin_request(1, "GET", "/admin/v1/cluster", None)
            });
            let findings = status["findings"].as_array().expect("findings");
            let is_match = findings
                .iter()
                .map(|finding| expect_string(&finding["name"]))
                .eq(names.iter().copied());
            is_match.then_some(()).ok_or(status["findings"].to_string())
        });
    }

    #[track_caller]
    fn update_provider(&self, settings: &Value) -> Value {
        let mut body = settings.clone();
        for field in ["name", "client_id", "signals_audience"] {
            body[field] = json!(SHOP);
        }
        body["issuer"] = json!(self.provider.issuer());
        self.post_admin("providers", &body, 201)
    }

    #[track_caller]
    fn run_webhooks_command(&self, args: &[&str]) -> String {
        self.cluster.run_command(&[&["webhooks"], args].concat())
    }
}
