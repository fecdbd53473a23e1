use super::{claims, link, signals};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::tokens::{ProviderJwt, ProviderKeySet};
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
fn token(typ: &str, overrides: &Value) -> String {
    let mut claims =
        json!({"iss": ISSUER, "aud": "shop", "iat": NOW, "sub": "ada", "events": {EVENT: {}}});
    claims
        .as_object_mut()
        .unwrap()
        .extend(overrides.as_object().unwrap().clone());
    let encode = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    format!(
        "{}.{}.",
        encode(json!({"alg": "RS256", "typ": typ})),
        encode(claims)
    )
}

fn validate_logout(typ: &str, overrides: &Value) -> Result<(), String> {
    let jwt = ProviderJwt::decode(&token(typ, overrides)).unwrap();
    let result = claims::parse_logout(&provider(), &jwt, Timestamp(NOW * 1000));
    result
        .map(drop)
        .map_err(|problem| problem.detail().to_owned())
}

/// Formats each logout as `sub/sid/age_ms`, or returns the error message.
fn describe_signal(overrides: &Value) -> String {
    let provider = provider();
    let now = Timestamp(NOW * 1000);
    let jwt = ProviderJwt::decode(&token("application/secevent+jwt", overrides)).unwrap();
    match signals::parse_logouts(&provider, provider.signals.as_ref().unwrap(), &jwt, now) {
        Ok(logouts) => {
            let descriptions = logouts.into_iter().map(|logout| {
                let sub = logout.sub.unwrap_or_default();
                let sid = logout.sid.unwrap_or_default();
                format!("{sub}/{sid}/{}", now.ms_since(logout.at))
            });
            descriptions.collect::<Vec<_>>().join(" ")
        }
        Err(problem) => problem.detail().to_owned(),
    }
}

#[test]
fn logout_token_claims_are_validated() {
    for valid_claims in [
        json!({"aud": ["forum", "shop"], "iat": NOW + 60}),
        json!({"sub": null, "sid": "s", "iat": NOW - 600}),
        json!({"sub": 7, "iat": NOW - 7200, "exp": NOW - 60}),
    ] {
        assert_eq!(
            validate_logout("JWT", &valid_claims),
            Ok(()),
            "{valid_claims}"
        );
    }
    for (invalid_claims, expected) in [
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
            validate_logout("logout+jwt", &invalid_claims)
                .is_err_and(|error| error.contains(expected)),
            "{invalid_claims}"
        );
    }
    assert!(validate_logout("at+jwt", &json!({})).is_err_and(|error| error.contains("typ")));
}

#[test]
fn signal_subject_formats_are_parsed() {
    let ada = json!({"format": "iss_sub", "iss": ISSUER, "sub": "ada"});
    let session =
        |id| json!({"format": "complex", "user": ada, "session": {"format": "opaque", "id": id}});
    let email = json!({"format": "email", "email": "ada@id.test"});
    let okta_event = json!({"subject": {"user": ada}, "event_timestamp": NOW * 1000 - 5});
    let credential_change = "https://schemas.openid.net/secevent/caep/event-type/credential-change";
    for (subject, events, expected) in [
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
        (Value::Null, json!({REVOKED: okta_event}), "ada//5"),
        (ada.clone(), json!({credential_change: {}}), ""),
    ] {
        assert_eq!(
            describe_signal(&json!({"sub_id": subject, "events": events})),
            expected
        );
    }
    for subject in [email, json!({"iss": "https://other.test", "sub": "ada"})] {
        let error = describe_signal(&json!({"sub_id": subject, "events": {DISABLED: {}}}));
        assert!(error.contains("iss_sub"), "{error}");
    }
    let future_event = json!({"sub_id": ada, "events": {DISABLED: {"event_timestamp": NOW + 61}}});
    assert!(describe_signal(&future_event).contains("in the future"));
}

#[test]
fn signal_is_never_widened_to_all_of_a_users_sessions() {
    let ada = json!({"format": "iss_sub", "iss": ISSUER, "sub": "ada"});
    let opaque = |id| json!({"format": "opaque", "id": id});
    let describe = |subject: &Value, event: &str| {
        describe_signal(&json!({"sub_id": subject, "events": {event: {}}}))
    };
    let sessions_revoked = "https://schemas.openid.net/secevent/risc/event-type/sessions-revoked";
    for member in ["device", "application", "tenant", "org_unit", "group"] {
        let refusal = format!("limited by {member}");
        let mut subject = json!({"format": "complex", "user": ada, member: opaque("x")});
        assert!(describe(&subject, REVOKED).contains(&refusal));
        assert!(describe(&subject, sessions_revoked).contains(&refusal));
        let both = json!({"sub_id": ada, "events": {REVOKED: {"subject": subject}}});
        assert!(describe_signal(&both).contains(&refusal));
        assert_eq!(describe(&subject, DISABLED), "ada//0");

        subject["session"] = opaque("ALL");
        assert!(describe(&subject, REVOKED).contains(&refusal));
        subject["session"] = opaque("s");
        assert_eq!(describe(&subject, REVOKED), "ada/s/0");
    }
    let foreign = json!({"user": ada, "session": {"iss": "https://other.test", "sub": "s"}});
    assert!(describe(&foreign, REVOKED).contains("limited by session"));
}

#[test]
fn id_token_is_read_only_from_known_paths() {
    let providers = [Arc::new(provider())];
    let now = Timestamp(NOW * 1000);
    let find_login = |value: Value| {
        link::login_from_stored_value(&providers, (b"key", value.to_string().as_bytes()), now)
    };
    let id_token = token(
        "JWT",
        &json!({"sid": "s", "iat": NOW + 99, "groups": "g".repeat(2000)}),
    );
    for value in [
        json!({"oidc_id_token": id_token}),
        json!({"auth": {"raw": id_token}}),
    ] {
        let login = find_login(value).unwrap();
        assert_eq!(login.link, providers[0].link("ada", Some("s"), now));
        assert_eq!(login.user_id.as_deref(), Some("ada"));
    }
    assert!(find_login(json!({"form": {"id_token": id_token}})).is_none());
    assert!(find_login(json!({"id_token": token("JWT", &json!({"aud": "forum"}))})).is_none());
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
            prop::collection::btree_map(name, inner, 0..6).prop_map(|fields| json!(fields)),
        ]
    })
}

proptest! {
    #[test]
    fn random_tokens_and_keys_are_rejected(first in any_json(), second in any_json(), text in "[ey.=\\PC]{0,20}") {
        prop_assert!(ProviderJwt::decode(&text).is_err());
        let claims = json!({"sub_id": first, "events": {REVOKED: second}, "exp": first, "sid": second});
        prop_assert!(validate_logout("JWT", &claims).is_err());
        prop_assert!(!describe_signal(&claims).is_empty());
        let jwt = ProviderJwt::decode(&token("JWT", &claims)).unwrap();
        let keys = ProviderKeySet::from_jwks(&json!({"keys": [first, second]}));
        prop_assert!(!keys.is_ok_and(|keys| keys.verify_signature(&jwt)));
    }
}

#[test]
fn django_allauth_id_token_is_linked() {
    let value = json!({"_auth_user_id": "1", "socialaccount_openid_connect_sessions": {
        "keycloak": {"id_token": token("JWT", &json!({})), "sub": "ada"},
    }});
    let value = value.to_string();
    let now = Timestamp(NOW * 1000);
    let login =
        link::login_from_stored_value(&[Arc::new(provider())], (b"key", value.as_bytes()), now);
    assert_eq!(login.unwrap().link, provider().link("ada", None, now));
}

#[test]
fn unlinked_token_search_skips_unsafe_and_unrelated_tokens() {
    let build_token = |overrides: Value| token("JWT", &overrides);
    let valid_token = build_token(json!({}));
    for (value, path) in [
        (json!({"id_token": valid_token}), Some(None)),
        (
            json!({"login": {"raw": valid_token}}),
            Some(Some("login.raw")),
        ),
        (json!({"form": {"raw": valid_token}}), None),
        (json!({"accessToken": valid_token}), None),
        (json!({"raw": build_token(json!({"typ": "Bearer"}))}), None),
        (
            json!({"raw": build_token(json!({"iss": "https://a.test/$(id)"}))}),
            None,
        ),
        (
            json!({"raw": build_token(json!({"iss": "https://accounts.google.com"}))}),
            None,
        ),
    ] {
        let expected = path.map(|path: Option<&str>| link::UnlinkedToken {
            issuer: ISSUER.to_owned(),
            client_id: "shop".to_owned(),
            path: path.map(str::to_owned),
        });
        let actual = link::find_unlinked_token(b"key", value.to_string().as_bytes());
        assert_eq!(actual, expected, "{value}");
    }
}
