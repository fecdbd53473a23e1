//! Keys: unknown keys, new keys, other algorithms, and rejected key sets.

use super::BuildFn;
use crate::node::A;
use crate::scenario::ScenarioBuilder;
use crate::scenario::Verdict::{Accepted, TokenInvalid, VerifierStale};
use crate::signer::{Jwt, Key, encode};
use serde_json::{Value, json};

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "keys-unknown",
        "An unknown kid is stale while the keys are being fetched, then invalid, and asks again after 30 s at most.",
        unknown_kid_triggers_throttled_fetch,
    ),
    (
        "keys-rotated",
        "A new key that was fetched because of the event is there when its first JWT comes.",
        keys_event_prefetches_new_key,
    ),
    (
        "keys-due",
        "After the event an unknown kid is stale until keys have come, however short ago one asked for them.",
        keys_event_bypasses_fetch_throttle,
    ),
    (
        "keys-algorithms",
        "ES256, EdDSA and RS256 side by side, each key with its own algorithm only.",
        each_key_accepts_only_its_algorithm,
    ),
    (
        "keys-refused-set",
        "A key of a kind that is not known yet is left out; a set with one that cannot be meant is refused, and the one before stays.",
        invalid_key_set_is_rejected,
    ),
    (
        "keys-parameters",
        "A key has one canonical form and bounded numbers, a set has at most 64 keys, and other members are ignored.",
        key_parameters_are_validated,
    ),
];

fn unknown_kid_triggers_throttled_fetch(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[("stranger", Jwt::with_key(Key::Second, "ada", 1, 10))]);
    builder.bootstrap(&A).verify("stranger", VerifierStale);
    let keys = builder.signer.jwks();
    builder
        .at(100)
        .deliver_jwks("all", keys)
        .verify("stranger", TokenInvalid)
        .verify("ada", Accepted);
    let nonce = builder.at(20_000).send_request();
    builder
        .step(crate::scenario::Action::Ack(
            A.ack_response(20_000, Some(&nonce)),
        ))
        .stream(&A.heartbeat(20_000))
        .verify("stranger", TokenInvalid);
    // An unknown key can trigger another fetch after 30 s.
    builder
        .at(29_999)
        .stream(&A.heartbeat(29_999))
        .verify("stranger", TokenInvalid);
    builder.at(30_000).verify("stranger", VerifierStale);
    // An invalid key set leaves the fetch pending.
    builder
        .deliver_jwks("no-set", "{}".to_owned())
        .verify("stranger", VerifierStale);
    builder
        .at(31_000)
        .stream(&A.heartbeat(31_000))
        .verify("stranger", VerifierStale);
    let keys = builder.signer.jwks_with_keys(&[Key::First, Key::Second]);
    builder
        .at(31_100)
        .deliver_jwks("both", keys)
        .verify("stranger", Accepted);
}

fn keys_event_prefetches_new_key(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[("new", Jwt::with_key(Key::Second, "ada", 1, 10))]);
    builder
        .bootstrap(&A)
        .at(200)
        .stream_expecting("event: keys\ndata: {}\n\n", &["keys"]);
    let keys = builder.signer.jwks_with_keys(&[Key::First, Key::Second]);
    builder
        .at(220)
        .deliver_jwks("both", keys)
        .verify("new", Accepted)
        .verify("ada", Accepted);
}

fn keys_event_bypasses_fetch_throttle(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[
        ("new", Jwt::with_key(Key::Second, "ada", 1, 10)),
        ("stranger", Jwt::with_key(Key::Ed, "ada", 1, 10)),
    ]);
    builder.bootstrap(&A).verify("stranger", VerifierStale);
    let keys = builder.signer.jwks();
    builder
        .at(100)
        .deliver_jwks("all", keys)
        .verify("stranger", TokenInvalid)
        .verify("new", TokenInvalid);
    builder
        .at(200)
        .stream_expecting("event: keys\ndata: {}\n\n", &["keys"])
        .verify("new", VerifierStale)
        .verify("stranger", VerifierStale);
    let keys = builder.signer.jwks_with_keys(&[Key::First, Key::Second]);
    builder
        .at(220)
        .deliver_jwks("both", keys)
        .verify("new", Accepted)
        .verify("stranger", TokenInvalid);
}

fn each_key_accepts_only_its_algorithm(builder: &mut ScenarioBuilder) {
    for key in Key::ALL {
        builder.add_jwts(&[(key.kid(), Jwt::with_key(key, "ada", 1, 10))]);
        for other in Key::ALL
            .into_iter()
            .filter(|other| other.alg() != key.alg())
        {
            let name = format!("{}-as-{}", key.kid(), other.kid());
            let alg = json!(other.alg()).to_string();
            // Sign with `key`, but claim the other key's `alg`, and then both its `alg` and `kid`.
            builder.add_jwts(&[(
                &name,
                Jwt::with_key(key, "ada", 1, 10).header("alg", Some(&alg)),
            )]);
            builder.add_jwts(&[(
                &format!("{name}-by-kid"),
                Jwt {
                    key,
                    ..Jwt::with_key(other, "ada", 1, 10)
                },
            )]);
        }
    }
    let keys = builder.signer.jwks_with_keys(&Key::ALL);
    builder
        .deliver_jwks("all", keys)
        .fetch_list(&A, &[])
        .subscribe(&A);
    let names: Vec<String> = builder.scenario.jwts.keys().cloned().collect();
    for name in names {
        builder.verify(
            &name,
            if name.contains("-as-") {
                TokenInvalid
            } else {
                Accepted
            },
        );
    }
}

fn invalid_key_set_is_rejected(builder: &mut ScenarioBuilder) {
    builder.add_jwts(&[("by-second", Jwt::with_key(Key::Second, "ada", 1, 10))]);
    builder.bootstrap(&A).verify("ada", Accepted);
    let signer = builder.signer.clone();
    let good = signer.jwk(Key::First);
    let with_field = |name: &str, value: Value| {
        let mut jwk = signer.jwk(Key::Second);
        jwk[name] = value;
        jwk
    };
    let future_key = json!({"kty": "AKP", "alg": "ML-DSA-44", "kid": "later", "pub": "AAAA"});
    let set = json!({"keys": [future_key.clone(), good, signer.jwk(Key::Second), {"kty": "EC", "crv": "P-521", "alg": "ES512", "kid": "large", "x": "AAAA", "y": "AAAA"}]}).to_string();
    builder
        .deliver_jwks("of-later-kinds", set)
        .verify("ada", Accepted)
        .verify("by-second", Accepted);
    let second = signer.jwk(Key::Second);
    let mut rsa = signer.jwk(Key::Rsa);
    rsa["n"] = json!(truncate_modulus(rsa["n"].as_str().unwrap_or_default()));
    let sets = [
        ("twice", second),
        (
            "secret",
            json!({"kty": "oct", "k": "AAAA", "alg": "HS256", "kid": "secret"}),
        ),
        ("no-alg", with_field("alg", Value::Null)),
        ("for-encryption", with_field("use", json!("enc"))),
        ("not-to-verify", with_field("key_ops", json!(["sign"]))),
        ("other-alg", with_field("alg", json!("RS256"))),
        ("other-curve", with_field("crv", json!("P-384"))),
        ("short-rsa", rsa),
        ("no-kty", with_field("kty", Value::Null)),
        ("short-x", with_field("x", json!("AAAA"))),
        (
            "kid-of-a-later-kind",
            json!({"kty": "AKP", "alg": "ML-DSA-44", "kid": "not a kid", "pub": "AAAA"}),
        ),
        ("twice-among-later-kinds", future_key),
    ];
    for (name, bad) in sets {
        // Accepting this set would drop the valid keys, so ada's JWT would fail.
        let set = json!({"keys": [bad]}).to_string();
        let duplicated = json!({"keys": [bad, bad]}).to_string();
        builder
            .deliver_jwks(
                name,
                if name.starts_with("twice") {
                    duplicated
                } else {
                    set
                },
            )
            .verify("ada", Accepted);
    }
    builder
        .deliver_jwks("member-twice", "{\"keys\":[],\"keys\":[]}".to_owned())
        .verify("ada", Accepted);
    builder
        .deliver_jwks("no-json", "{\"keys\":[".to_owned())
        .deliver_jwks("no-set", "[]".to_owned())
        .verify("ada", Accepted);
}

/// Returns a single-key JWKS with one field overridden.
fn jwks_with_field(builder: &ScenarioBuilder, key: Key, field: &str, value: Value) -> String {
    let mut jwk = builder.signer.jwk(key);
    jwk[field] = value;
    json!({"keys": [jwk]}).to_string()
}

/// Returns a JWKS with the second key, padded to `count` with unsupported keys.
fn padded_jwks(builder: &ScenarioBuilder, count: usize) -> String {
    let mut keys = vec![builder.signer.jwk(Key::Second)];
    keys.extend((1..count).map(|nth| json!({"kty": "AKP", "kid": format!("later{nth}")})));
    json!({ "keys": keys }).to_string()
}

fn key_parameters_are_validated(builder: &mut ScenarioBuilder) {
    use Key::{Ed, Rsa, Second};
    builder.bootstrap(&A);
    let x = |key| {
        builder.signer.jwk(key)["x"]
            .as_str()
            .expect("a string")
            .to_owned()
    };
    let ed_x = x(Ed);
    let x = x(Second);
    let number = |parts: &[&[u8]]| json!(encode(&parts.concat()));
    let ones = [0xff; 1024];
    // The 12-byte SubjectPublicKeyInfo prefix for Ed25519.
    let der = "MCowBQYDK2VwAyEA";
    // These sets all omit the first key, so accepting one would make ada's JWT fail.
    let invalid_cases = [
        ("use-null", Second, "use", Value::Null),
        ("key-ops-null", Second, "key_ops", Value::Null),
        ("key-ops-text", Second, "key_ops", json!("verify")),
        ("key-ops-number", Second, "key_ops", json!(["verify", 5])),
        ("kty-object", Second, "kty", json!({"EC": null})),
        ("alg-object", Second, "alg", json!({"ES256": null})),
        ("crv-object", Second, "crv", json!({"P-256": null})),
        ("x-padded", Second, "x", json!(format!("{x}="))),
        ("x-spaces", Second, "x", json!(format!("    {x}"))),
        ("x-list", Second, "x", json!([x])),
        ("not-on-the-curve", Second, "y", number(&[&[1; 32]])),
        ("ed-der", Ed, "x", json!(format!("{der}{ed_x}"))),
        ("ed-padded", Ed, "x", json!(format!("{ed_x}="))),
        ("ed-short", Ed, "x", number(&[&[1; 31]])),
        ("n-2047-bits", Rsa, "n", number(&[&[0x7f], &ones[..255]])),
        ("n-8193-bits", Rsa, "n", number(&[&[1], &ones])),
        ("n-leading-zero", Rsa, "n", number(&[&[0], &ones[..256]])),
        ("n-even", Rsa, "n", number(&[&ones[..255], &[2]])),
        ("n-not-base64url", Rsa, "n", json!("/".repeat(344))),
        ("e-empty", Rsa, "e", json!("")),
        ("e-one", Rsa, "e", number(&[&[1]])),
        ("e-even", Rsa, "e", number(&[&[1, 0, 0]])),
        ("e-leading-zero", Rsa, "e", number(&[&[0, 1, 0, 1]])),
        ("e-33-bits", Rsa, "e", number(&[&[1, 0, 0, 0, 1]])),
    ];
    for (name, key, field, value) in invalid_cases {
        let set = jwks_with_field(builder, key, field, value);
        builder.deliver_jwks(name, set).verify("ada", Accepted);
    }
    let set = padded_jwks(builder, 65);
    builder.deliver_jwks("65-keys", set).verify("ada", Accepted);
    // Each of these sets uses a different key from the previous one.
    let valid_cases = [
        ("ec-with-n", Second, "n", json!("AQAB")),
        ("rsa-with-crv", Rsa, "crv", json!("P-256")),
        ("ed-with-y", Ed, "y", json!(5)),
        ("x5c-number", Second, "x5c", json!(5)),
        ("rsa-with-d", Rsa, "d", json!("AQAB")),
        ("more-key-ops", Ed, "key_ops", json!(["later", "verify"])),
    ];
    for (name, key, field, value) in valid_cases {
        let set = jwks_with_field(builder, key, field, value);
        builder
            .add_jwts(&[(key.kid(), Jwt::with_key(key, "ada", 1, 10))])
            .deliver_jwks(name, set)
            .verify(key.kid(), Accepted);
    }
    let set = padded_jwks(builder, 64);
    builder
        .deliver_jwks("64-keys", set)
        .verify(Second.kid(), Accepted);
}

fn truncate_modulus(modulus: &str) -> String {
    format!("{}E", &modulus[..170])
}
