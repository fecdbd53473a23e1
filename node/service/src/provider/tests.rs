use super::{claims, link, signals};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::tokens::{ForeignJwt, ForeignKeys};
use curfew_model::domain::{Provider, SignalStream, Timestamp};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::Arc;

const NOW: u64 = 1_800_000_000;
const ISSUER: &str = "https://id.test";
const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
const REVOKED: &str = "https://schemas.openid.net/secevent/caep/event-type/session-revoked";
const DISABLED: &str = "https://schemas.openid.net/secevent/risc/event-type/account-disabled";

fn provider() -> Provider {
    Provider {
        name: "id".to_owned(),
        issuer: ISSUER.to_owned(),
        client_id: "shop".to_owned(),
        application: "shop".to_owned(),
        sub_is_user: true,
        id_token_fields: vec!["auth.raw".to_owned()],
        signals: Some(SignalStream {
            issuer: ISSUER.to_owned(),
            audience: "shop".to_owned(),
            has_back_channel: false,
        }),
        urls: curfew_model::domain::ProviderUrls::default(),
        created_by: "root".to_owned(),
        max_session_lifetime_ms: None,
    }
}

/// Builds an unsigned token from the default claims and `overrides`.
fn token(typ: &str, changes: &Value) -> String {
    let mut claims =
        json!({"iss": ISSUER, "aud": "shop", "iat": NOW, "sub": "ada", "events": {EVENT: {}}});
    claims
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    format!(
        "{}.{}.",
        part(json!({"alg": "RS256", "typ": typ})),
        part(claims)
    )
}

fn logout(typ: &str, changes: &Value) -> Result<(), String> {
    let jwt = ForeignJwt::decode(&token(typ, changes)).unwrap();
    let read = claims::logout(&provider(), &jwt, Timestamp(NOW * 1000));
    read.map(drop).map_err(|it| it.detail().to_owned())
}

/// Formats each logout as `sub/sid/age_ms`, or returns the error message.
fn signal(changes: &Value) -> String {
    let (provider, now) = (provider(), Timestamp(NOW * 1000));
    let jwt = ForeignJwt::decode(&token("application/secevent+jwt", changes)).unwrap();
    match signals::logouts(&provider, provider.signals.as_ref().unwrap(), &jwt, now) {
        Ok(all) => {
            let shown = all.into_iter().map(|it| {
                let (sub, sid) = (it.sub.unwrap_or_default(), it.sid.unwrap_or_default());
                format!("{sub}/{sid}/{}", now.ms_since(it.at))
            });
            shown.collect::<Vec<_>>().join(" ")
        }
        Err(problem) => problem.detail().to_owned(),
    }
}

#[test]
fn each_rule_of_a_logout_token_holds() {
    for good in [
        json!({"aud": ["forum", "shop"], "iat": NOW + 60}),
        json!({"sub": null, "sid": "s", "iat": NOW - 600}),
        json!({"sub": 7, "iat": NOW - 7200, "exp": NOW - 60}),
    ] {
        assert_eq!(logout("JWT", &good), Ok(()), "{good}");
    }
    for (bad, named) in [
        (json!({"iss": "https://id.test/"}), "iss"),
        (json!({"aud": ["forum"]}), "aud"),
        (json!({"events": {}}), "events"),
        (json!({"nonce": "n"}), "nonce"),
        (json!({"sub": ""}), "sub or sid"),
        (json!({"iat": null}), "have iat"),
        (json!({"iat": "now"}), "number"),
        (json!({"iat": NOW + 61}), "in the future"),
        (json!({"iat": NOW - 601}), "10 minutes"),
        (json!({"exp": NOW - 61}), "expired"),
    ] {
        assert!(
            logout("logout+jwt", &bad).is_err_and(|it| it.contains(named)),
            "{bad}"
        );
    }
    assert!(logout("at+jwt", &json!({})).is_err_and(|it| it.contains("typ")));
}

#[test]
fn signals_name_users_and_sessions_in_many_forms() {
    let ada = json!({"format": "iss_sub", "iss": ISSUER, "sub": "ada"});
    let session =
        |id| json!({"format": "complex", "user": ada, "session": {"format": "opaque", "id": id}});
    let email = json!({"format": "email", "email": "ada@id.test"});
    let of_okta = json!({"subject": {"user": ada}, "event_timestamp": NOW * 1000 - 5});
    let change = "https://schemas.openid.net/secevent/caep/event-type/credential-change";
    for (subject, events, wanted) in [
        (
            session("s"),
            json!({REVOKED: {"event_timestamp": NOW - 2}}),
            "ada/s/2000",
        ),
        (session("ALL"), json!({REVOKED: {}}), "ada//0"),
        (session("s"), json!({DISABLED: {}}), "ada//0"),
        (
            json!({"format": "opaque", "id": "x"}),
            json!({REVOKED: {}}),
            "x//0 /x/0",
        ),
        (
            json!({"format": "aliases", "identifiers": [email, ada]}),
            json!({DISABLED: {}}),
            "ada//0",
        ),
        (Value::Null, json!({REVOKED: of_okta}), "ada//5"),
        (ada.clone(), json!({change: {}}), ""),
    ] {
        assert_eq!(
            signal(&json!({"sub_id": subject, "events": events})),
            wanted
        );
    }
    for subject in [email, json!({"iss": "https://other.test", "sub": "ada"})] {
        let said = signal(&json!({"sub_id": subject, "events": {DISABLED: {}}}));
        assert!(said.contains("iss_sub"), "{said}");
    }
    let ahead = json!({"sub_id": ada, "events": {DISABLED: {"event_timestamp": NOW + 61}}});
    assert!(signal(&ahead).contains("in the future"));
}

#[test]
fn id_token_counts_only_at_its_places() {
    let (providers, now) = ([Arc::new(provider())], Timestamp(NOW * 1000));
    let found =
        |value: Value| link::stored_login(&providers, (b"key", value.to_string().as_bytes()), now);
    let id_token = token(
        "JWT",
        &json!({"sid": "s", "iat": NOW + 99, "groups": "g".repeat(2000)}),
    );
    for value in [
        json!({"oidc_id_token": id_token}),
        json!({"auth": {"raw": id_token}}),
    ] {
        let login = found(value).unwrap();
        assert_eq!(login.link, providers[0].link("ada", Some("s"), now));
        assert_eq!(login.user_id.as_deref(), Some("ada"));
    }
    assert!(found(json!({"form": {"id_token": id_token}})).is_none());
    assert!(found(json!({"id_token": token("JWT", &json!({"aud": "forum"}))})).is_none());
}

fn any_json() -> impl Strategy<Value = Value> {
    let name = "user|session|id|sub|iss|identifiers|subject|event_timestamp|keys|kty|crv|x|y|n|e";
    let leaf = prop_oneof![
        "RSA|EC|OKP|P-256|Ed25519|[A-Z]{0,48}|\\PC{0,4}".prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 24, 6, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map(name, inner, 0..6).prop_map(|it| json!(it)),
        ]
    })
}

proptest! {
    #[test]
    fn no_token_or_key_passes_by_accident(one in any_json(), other in any_json(), text in "[ey.=\\PC]{0,20}") {
        prop_assert!(ForeignJwt::decode(&text).is_err());
        let claims = json!({"sub_id": one, "events": {REVOKED: other}, "exp": one, "sid": other});
        prop_assert!(logout("JWT", &claims).is_err());
        prop_assert!(!signal(&claims).is_empty());
        let jwt = ForeignJwt::decode(&token("JWT", &claims)).unwrap();
        let keys = ForeignKeys::read(&json!({"keys": [one, other]}));
        prop_assert!(!keys.is_ok_and(|it| it.have_signed(&jwt)));
    }
}

#[test]
fn id_token_of_allauth_is_linked() {
    let value = json!({"_auth_user_id": "1", "socialaccount_openid_connect_sessions": {
        "keycloak": {"id_token": token("JWT", &json!({})), "sub": "ada"},
    }});
    let (value, now) = (value.to_string(), Timestamp(NOW * 1000));
    let login = link::stored_login(&[Arc::new(provider())], (b"key", value.as_bytes()), now);
    assert_eq!(login.unwrap().link, provider().link("ada", None, now));
}

#[test]
fn only_plain_id_tokens_outside_forms_are_proposed() {
    let with = |changes: Value| token("JWT", &changes);
    let good = with(json!({}));
    for (value, path) in [
        (json!({"id_token": good}), Some(None)),
        (json!({"login": {"raw": good}}), Some(Some("login.raw"))),
        (json!({"form": {"raw": good}}), None),
        (json!({"accessToken": good}), None),
        (json!({"raw": with(json!({"typ": "Bearer"}))}), None),
        (
            json!({"raw": with(json!({"iss": "https://a.test/$(id)"}))}),
            None,
        ),
        (
            json!({"raw": with(json!({"iss": "https://accounts.google.com"}))}),
            None,
        ),
    ] {
        let expected = path.map(|path: Option<&str>| link::UnlinkedToken {
            issuer: ISSUER.to_owned(),
            client_id: "shop".to_owned(),
            path: path.map(str::to_owned),
        });
        let found = link::unlinked_token(b"key", value.to_string().as_bytes());
        assert_eq!(found, expected, "{value}");
    }
}
