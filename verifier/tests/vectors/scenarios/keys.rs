//! Keys: unknown keys, new keys, other algorithms, and rejected key sets.

use super::Tell;
use crate::forge::{Jwt, Key, encode};
use crate::node::A;
use crate::scenario::Teller;
use crate::scenario::Verdict::{Accepted, TokenInvalid, VerifierStale};
use serde_json::{Value, json};

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    (
        "keys-unknown",
        "An unknown kid is stale while the keys are being fetched, then invalid, and asks again after 30 s at most.",
        unknown,
    ),
    (
        "keys-rotated",
        "A new key that was fetched because of the event is there when its first JWT comes.",
        rotated,
    ),
    (
        "keys-due",
        "After the event an unknown kid is stale until keys have come, however short ago one asked for them.",
        due,
    ),
    (
        "keys-algorithms",
        "ES256, EdDSA and RS256 side by side, each key with its own algorithm only.",
        algorithms,
    ),
    (
        "keys-refused-set",
        "A key of a kind that is not known yet is left out; a set with one that cannot be meant is refused, and the one before stays.",
        refused,
    ),
    (
        "keys-parameters",
        "A key has one canonical form and bounded numbers, a set has at most 64 keys, and other members are ignored.",
        parameters,
    ),
];

fn unknown(t: &mut Teller) {
    t.jwts(&[("stranger", Jwt::by(Key::Second, "ada", 1, 10))]);
    t.begun(&A).verify("stranger", VerifierStale);
    let keys = t.forge.jwks();
    t.at(100)
        .jwks("all", keys)
        .verify("stranger", TokenInvalid)
        .verify("ada", Accepted);
    let nonce = t.at(20_000).ask();
    t.step(crate::scenario::Act::Ack(A.ack(20_000, Some(&nonce))))
        .stream(&A.beat(20_000))
        .verify("stranger", TokenInvalid);
    // An unknown key can trigger another fetch after 30 s.
    t.at(29_999)
        .stream(&A.beat(29_999))
        .verify("stranger", TokenInvalid);
    t.at(30_000).verify("stranger", VerifierStale);
    // An invalid key set leaves the fetch pending.
    t.jwks("no-set", "{}".to_owned())
        .verify("stranger", VerifierStale);
    t.at(31_000)
        .stream(&A.beat(31_000))
        .verify("stranger", VerifierStale);
    let keys = t.forge.jwks_of(&[Key::First, Key::Second]);
    t.at(31_100).jwks("both", keys).verify("stranger", Accepted);
}

fn rotated(t: &mut Teller) {
    t.jwts(&[("new", Jwt::by(Key::Second, "ada", 1, 10))]);
    t.begun(&A)
        .at(200)
        .stream_due("event: keys\ndata: {}\n\n", &["keys"]);
    let keys = t.forge.jwks_of(&[Key::First, Key::Second]);
    t.at(220)
        .jwks("both", keys)
        .verify("new", Accepted)
        .verify("ada", Accepted);
}

fn due(t: &mut Teller) {
    t.jwts(&[
        ("new", Jwt::by(Key::Second, "ada", 1, 10)),
        ("stranger", Jwt::by(Key::Ed, "ada", 1, 10)),
    ]);
    t.begun(&A).verify("stranger", VerifierStale);
    let keys = t.forge.jwks();
    t.at(100)
        .jwks("all", keys)
        .verify("stranger", TokenInvalid)
        .verify("new", TokenInvalid);
    t.at(200)
        .stream_due("event: keys\ndata: {}\n\n", &["keys"])
        .verify("new", VerifierStale)
        .verify("stranger", VerifierStale);
    let keys = t.forge.jwks_of(&[Key::First, Key::Second]);
    t.at(220)
        .jwks("both", keys)
        .verify("new", Accepted)
        .verify("stranger", TokenInvalid);
}

fn algorithms(t: &mut Teller) {
    for key in Key::ALL {
        t.jwts(&[(key.kid(), Jwt::by(key, "ada", 1, 10))]);
        for other in Key::ALL
            .into_iter()
            .filter(|other| other.alg() != key.alg())
        {
            let (name, alg) = (
                format!("{}-as-{}", key.kid(), other.kid()),
                json!(other.alg()).to_string(),
            );
            // Sign with `key`, but claim the other key's `alg`, and then both its `alg` and `kid`.
            t.jwts(&[(&name, Jwt::by(key, "ada", 1, 10).header("alg", Some(&alg)))]);
            t.jwts(&[(
                &format!("{name}-by-kid"),
                Jwt {
                    key,
                    ..Jwt::by(other, "ada", 1, 10)
                },
            )]);
        }
    }
    let keys = t.forge.jwks_of(&Key::ALL);
    t.jwks("all", keys).listed(&A, &[]).follow(&A);
    let names: Vec<String> = t.scenario.jwts.keys().cloned().collect();
    for name in names {
        t.verify(
            &name,
            if name.contains("-as-") {
                TokenInvalid
            } else {
                Accepted
            },
        );
    }
}

fn refused(t: &mut Teller) {
    t.jwts(&[("by-second", Jwt::by(Key::Second, "ada", 1, 10))]);
    t.begun(&A).verify("ada", Accepted);
    let forge = t.forge.clone();
    let good = forge.jwk(Key::First);
    let with = |name: &str, value: Value| {
        let mut jwk = forge.jwk(Key::Second);
        jwk[name] = value;
        jwk
    };
    let later = json!({"kty": "AKP", "alg": "ML-DSA-44", "kid": "later", "pub": "AAAA"});
    let set = json!({"keys": [later.clone(), good, forge.jwk(Key::Second), {"kty": "EC", "crv": "P-521", "alg": "ES512", "kid": "large", "x": "AAAA", "y": "AAAA"}]}).to_string();
    t.jwks("of-later-kinds", set)
        .verify("ada", Accepted)
        .verify("by-second", Accepted);
    let second = forge.jwk(Key::Second);
    let mut rsa = forge.jwk(Key::Rsa);
    rsa["n"] = json!(half(rsa["n"].as_str().unwrap_or_default()));
    let sets = [
        ("twice", second),
        (
            "secret",
            json!({"kty": "oct", "k": "AAAA", "alg": "HS256", "kid": "secret"}),
        ),
        ("no-alg", with("alg", Value::Null)),
        ("for-encryption", with("use", json!("enc"))),
        ("not-to-verify", with("key_ops", json!(["sign"]))),
        ("other-alg", with("alg", json!("RS256"))),
        ("other-curve", with("crv", json!("P-384"))),
        ("short-rsa", rsa),
        ("no-kty", with("kty", Value::Null)),
        ("short-x", with("x", json!("AAAA"))),
        (
            "kid-of-a-later-kind",
            json!({"kty": "AKP", "alg": "ML-DSA-44", "kid": "not a kid", "pub": "AAAA"}),
        ),
        ("twice-among-later-kinds", later),
    ];
    for (name, bad) in sets {
        // Accepting this set would drop the valid keys, so ada's JWT would fail.
        let set = json!({"keys": [bad]}).to_string();
        let twice = json!({"keys": [bad, bad]}).to_string();
        t.jwks(
            name,
            if name.starts_with("twice") {
                twice
            } else {
                set
            },
        )
        .verify("ada", Accepted);
    }
    t.jwks("member-twice", "{\"keys\":[],\"keys\":[]}".to_owned())
        .verify("ada", Accepted);
    t.jwks("no-json", "{\"keys\":[".to_owned())
        .jwks("no-set", "[]".to_owned())
        .verify("ada", Accepted);
}

/// Returns a single-key JWKS with one field overridden.
fn set_with(t: &Teller, key: Key, member: &str, value: Value) -> String {
    let mut jwk = t.forge.jwk(key);
    jwk[member] = value;
    json!({"keys": [jwk]}).to_string()
}

/// Returns a JWKS with the second key, padded to `count` with unsupported keys.
fn set_of(t: &Teller, count: usize) -> String {
    let mut keys = vec![t.forge.jwk(Key::Second)];
    keys.extend((1..count).map(|nth| json!({"kty": "AKP", "kid": format!("later{nth}")})));
    json!({ "keys": keys }).to_string()
}

fn parameters(t: &mut Teller) {
    use Key::{Ed, Rsa, Second};
    t.begun(&A);
    let x = |key| t.forge.jwk(key)["x"].as_str().expect("a text").to_owned();
    let (x, ed_x) = (x(Second), x(Ed));
    let number = |parts: &[&[u8]]| json!(encode(&parts.concat()));
    let ones = [0xff; 1024];
    // The 12-byte SubjectPublicKeyInfo prefix for Ed25519.
    let der = "MCowBQYDK2VwAyEA";
    // These sets all omit the first key, so accepting one would make ada's JWT fail.
    let refused = [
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
    for (name, key, member, value) in refused {
        let set = set_with(t, key, member, value);
        t.jwks(name, set).verify("ada", Accepted);
    }
    let set = set_of(t, 65);
    t.jwks("65-keys", set).verify("ada", Accepted);
    // Each of these sets uses a different key from the previous one.
    let taken = [
        ("ec-with-n", Second, "n", json!("AQAB")),
        ("rsa-with-crv", Rsa, "crv", json!("P-256")),
        ("ed-with-y", Ed, "y", json!(5)),
        ("x5c-number", Second, "x5c", json!(5)),
        ("rsa-with-d", Rsa, "d", json!("AQAB")),
        ("more-key-ops", Ed, "key_ops", json!(["later", "verify"])),
    ];
    for (name, key, member, value) in taken {
        let set = set_with(t, key, member, value);
        t.jwts(&[(key.kid(), Jwt::by(key, "ada", 1, 10))])
            .jwks(name, set)
            .verify(key.kid(), Accepted);
    }
    let set = set_of(t, 64);
    t.jwks("64-keys", set).verify(Second.kid(), Accepted);
}

fn half(modulus: &str) -> String {
    format!("{}E", &modulus[..170])
}
