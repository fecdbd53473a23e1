//! JWTs that must be rejected. Each one violates exactly one rule, so no other rule can reject it.

use super::Tell;
use crate::forge::{AUDIENCE, Jwt, Key, NOW, encode, message};
use crate::node::A;
use crate::scenario::Teller;
use crate::scenario::Verdict::{Accepted, TokenExpired, TokenInvalid, VerifierStale};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

pub(crate) const STORIES: &[(&str, &str, Tell)] = &[
    (
        "token-shape",
        "Three canonical parts of base64url, and nothing else.",
        shape,
    ),
    (
        "token-algorithms",
        "none, HMAC with the public key, near-miss algorithm names, and out-of-range ES256 signatures.",
        algorithms,
    ),
    (
        "token-header",
        "Members that change what a signature means, another type, another key.",
        header,
    ),
    (
        "token-json",
        "What two readers could read in two ways.",
        json,
    ),
    (
        "token-claims",
        "Claims that are absent, of the wrong type, or somebody else's.",
        claims,
    ),
    (
        "token-edges",
        "Numbers, escapes and names at the limits of what is allowed.",
        edges,
    ),
    (
        "token-two-faults",
        "A JWT is expired only if nothing else is wrong, and its key is looked up only if its form is right.",
        two_faults,
    ),
];

fn ada() -> Jwt {
    Jwt::valid("ada", 1, 10)
}

/// Expects every JWT in the scenario to be rejected, except for the default ones and those whose
/// name starts with `good`.
fn all_refused(t: &mut Teller) {
    t.begun(&A).verify("ada", Accepted);
    let names: Vec<String> = t
        .scenario
        .jwts
        .keys()
        .filter(|name| !["ada", "bob", "bob2", "cyd"].contains(&name.as_str()))
        .cloned()
        .collect();
    for name in names {
        t.verify(
            &name,
            if name.starts_with("good") {
                Accepted
            } else {
                TokenInvalid
            },
        );
    }
}

fn shape(t: &mut Teller) {
    let good = t.forge.sign(&ada());
    let parts: Vec<&str> = good.split('.').collect();
    let [header, claims, signature] = parts[..] else {
        return;
    };
    let shapes = [
        ("empty", String::new()),
        ("dots", "..".to_owned()),
        ("two-parts", format!("{header}.{claims}")),
        ("four-parts", format!("{good}.")),
        ("five-parts", format!("{good}.{claims}.{signature}")),
        ("no-header", format!(".{claims}.{signature}")),
        ("no-claims", format!("{header}..{signature}")),
        ("no-signature", format!("{header}.{claims}.")),
        ("padding", format!("{good}=")),
        ("padded-header", format!("{header}=.{claims}.{signature}")),
        ("space-before", format!(" {good}")),
        ("line-after", format!("{good}\n")),
        ("bearer", format!("Bearer {good}")),
        (
            "standard-alphabet",
            format!("{header}.{claims}.+{}", &signature[1..]),
        ),
        (
            "short-signature",
            format!("{header}.{claims}.{}", &signature[..signature.len() - 2]),
        ),
        ("long-signature", format!("{good}AA")),
        (
            "other-signature",
            format!("{header}.{claims}.{}", encode(&[0; 64])),
        ),
        (
            "der-signature",
            format!(
                "{header}.{claims}.{}",
                encode(&[0x30, 0x06, 0x02, 0x01, 0x01, 0x02, 0x01, 0x01])
            ),
        ),
        (
            "other-claims",
            format!("{header}.{}.{signature}", encode(b"{}")),
        ),
        (
            "json-serialization",
            format!(
                "{{\"payload\":\"{claims}\",\"protected\":\"{header}\",\"signature\":\"{signature}\"}}"
            ),
        ),
        ("unused-bits", unused_bits(&good)),
    ];
    for (name, text) in shapes {
        t.token(name, text);
    }
    let long =
        |letters: usize| ada().claim("filler", Some(&format!("\"{}\"", "x".repeat(letters))));
    let over = (0..)
        .map(|letters| t.forge.sign(&long(5_700 + letters)))
        .find(|text| text.len() > 8_192)
        .unwrap_or_default();
    t.token("too-long", over);
    t.jwts(&[("good-long", long(5_000))]);
    all_refused(t);
}

/// Sets one of the four unused bits in the last character of a 64-byte signature.
fn unused_bits(jwt: &str) -> String {
    const LETTERS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let last = jwt
        .chars()
        .last()
        .and_then(|last| LETTERS.find(last))
        .unwrap_or_default();
    format!("{}{}", &jwt[..jwt.len() - 1], &LETTERS[last + 1..last + 2])
}

fn algorithms(t: &mut Teller) {
    for alg in [
        "none", "None", "nOnE", "", "es256", "ES256K", "ES384", "RS256", "EdDSA", "Ed25519",
    ] {
        let jwt = ada().header("alg", Some(&format!("\"{alg}\"")));
        let signed = t.forge.sign(&jwt);
        let unsigned = signed
            .rsplit_once('.')
            .map(|it| it.0.to_owned())
            .unwrap_or_default();
        t.token(&format!("alg-{alg}"), signed)
            .token(&format!("alg-{alg}-unsigned"), format!("{unsigned}."));
    }
    for (name, json) in [
        ("number", Some("7")),
        ("null", Some("null")),
        ("list", Some("[\"ES256\"]")),
        ("absent", None),
    ] {
        t.jwts(&[(&format!("alg-{name}"), ada().header("alg", json))]);
    }
    let confused = t
        .forge
        .sign_with_public_key(&ada().header("alg", Some("\"HS256\"")));
    t.token("hs256-with-the-public-key", confused);
    let confused = t.forge.sign_with_public_key(&ada());
    t.token("hmac-called-es256", confused);
    add_out_of_range_signatures(t);
    all_refused(t);
}

/// Adds ES256 signatures in which `r` or `s` is zero or the order of the curve (CVE-2022-21449).
fn add_out_of_range_signatures(t: &mut Teller) {
    const P256_ORDER: &str = "_____wAAAAD__________7zm-q2nF56E87nKwvxjJVE";
    let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).expect("valid base64url");
    let jwt = t.forge.sign(&ada());
    let (signed, signature) = jwt.rsplit_once('.').expect("a JWT has a signature");
    let (signature, order, zero) = (decode(signature), decode(P256_ORDER), [0_u8; 32]);
    let (valid_r, valid_s) = signature.split_at(32);
    let (order, zero) = (order.as_slice(), zero.as_slice());
    for (r_name, r) in [("zero", zero), ("order", order), ("valid", valid_r)] {
        for (s_name, s) in [("zero", zero), ("order", order), ("valid", valid_s)] {
            if (r_name, s_name) != ("valid", "valid") {
                let forged = format!("{signed}.{}", encode(&[r, s].concat()));
                t.token(&format!("r-{r_name}-s-{s_name}"), forged);
            }
        }
    }
}

fn header(t: &mut Teller) {
    let jwk = t.forge.jwk(Key::Second).to_string();
    let members: &[(&str, &str, Option<&str>)] = &[
        ("crit-unknown", "crit", Some("[\"x\"]")),
        ("crit-b64", "crit", Some("[\"b64\"]")),
        ("crit-empty", "crit", Some("[]")),
        ("crit-null", "crit", Some("null")),
        ("b64", "b64", Some("false")),
        ("b64-true", "b64", Some("true")),
        ("jku", "jku", Some("\"https://attacker.example/jwks.json\"")),
        ("x5u", "x5u", Some("\"https://attacker.example/cert.pem\"")),
        ("x5c", "x5c", Some("[\"MIIB\"]")),
        ("zip", "zip", Some("\"DEF\"")),
        ("p2c", "p2c", Some("1")),
        ("enc", "enc", Some("\"A128GCM\"")),
        ("cty", "cty", Some("\"JWT\"")),
        ("typ-absent", "typ", None),
        ("typ-logout", "typ", Some("\"logout+jwt\"")),
        ("typ-secevent", "typ", Some("\"secevent+jwt\"")),
        ("typ-almost", "typ", Some("\"at+jwt \"")),
        ("typ-empty", "typ", Some("\"\"")),
        ("typ-list", "typ", Some("[\"at+jwt\"]")),
        ("kid-absent", "kid", None),
        ("kid-empty", "kid", Some("\"\"")),
        ("kid-path", "kid", Some("\"../../dev/null\"")),
        ("kid-sql", "kid", Some("\"' OR 1=1--\"")),
        ("kid-number", "kid", Some("1")),
        ("kid-nul", "kid", Some("\"k1\\u0000\"")),
        ("good-typ-long", "typ", Some("\"application/at+jwt\"")),
        ("good-typ-jwt", "typ", Some("\"JWT\"")),
        ("good-typ-case", "typ", Some("\"AT+JWT\"")),
        ("good-unknown", "unknown", Some("{\"a\":[1]}")),
    ];
    for (name, member, json) in members {
        t.jwts(&[(name, ada().header(member, *json))]);
    }
    let long = format!("\"{}\"", "k".repeat(65));
    // The token contains its own key, and is signed with it.
    let brought = Jwt {
        key: Key::Second,
        ..ada().header("jwk", Some(&jwk))
    };
    t.jwts(&[
        ("kid-too-long", ada().header("kid", Some(&long))),
        ("jwk", brought),
        ("jwk-null", ada().header("jwk", Some("null"))),
    ]);
    t.jwts(&[(
        "other-key",
        Jwt {
            key: Key::Second,
            ..ada()
        },
    )]);
    all_refused(t);
}

fn json(t: &mut Teller) {
    let (forge, first) = (t.forge.clone(), Key::First);
    let good_header = r#"{"alg":"ES256","typ":"at+jwt","kid":"k1"}"#;
    let good_claims = {
        let claims: Vec<String> = ada()
            .claims
            .iter()
            .map(|(name, json)| format!("\"{name}\":{json}"))
            .collect();
        format!("{{{}}}", claims.join(","))
    };
    let mut add = |name: &str, header: &str, claims: &str| {
        t.token(name, forge.sign_text(first, &message(header, claims)));
    };
    for (name, header) in [
        (
            "header-twice",
            r#"{"alg":"ES256","typ":"at+jwt","kid":"k1","kid":"k1"}"#,
        ),
        (
            "header-twice-escaped",
            r#"{"alg":"ES256","typ":"at+jwt","kid":"k1","\u006bid":"k2"}"#,
        ),
        (
            "header-list",
            r#"[{"alg":"ES256","typ":"at+jwt","kid":"k1"}]"#,
        ),
        (
            "header-more",
            r#"{"alg":"ES256","typ":"at+jwt","kid":"k1"} {}"#,
        ),
        (
            "header-comma",
            r#"{"alg":"ES256","typ":"at+jwt","kid":"k1",}"#,
        ),
        (
            "header-half-a-pair",
            r#"{"alg":"ES256","typ":"at+jwt","kid":"k1","x":"\ud800"}"#,
        ),
        ("header-quotes", "{'alg':'ES256','typ':'at+jwt','kid':'k1'}"),
        (
            "header-bom",
            "\u{feff}{\"alg\":\"ES256\",\"typ\":\"at+jwt\",\"kid\":\"k1\"}",
        ),
        (
            "header-deep",
            r#"{"alg":"ES256","typ":"at+jwt","kid":"k1","x":[[[[]]]]}"#,
        ),
        (
            "good-header-deep",
            r#"{"alg":"ES256","typ":"at+jwt","kid":"k1","x":[[[]]]}"#,
        ),
        (
            "good-header-spaces",
            " {\"alg\" :\t\"ES256\",\r\n\"typ\":\"at+jwt\",\"kid\":\"k\\u0031\"} ",
        ),
    ] {
        add(name, header, &good_claims);
    }
    let with = |more: &str| format!("{},{more}}}", &good_claims[..good_claims.len() - 1]);
    for (name, claims) in [
        ("claims-twice", with(r#""sub":"ada""#)),
        ("claims-twice-escaped", with(r#""\u0073ub":"bob""#)),
        ("claims-twice-within", with(r#""x":[{"a":1,"a":2}]"#)),
        ("claims-list", format!("[{good_claims}]")),
        ("claims-more", format!("{good_claims}{good_claims}")),
        ("claims-text", "\"ada\"".to_owned()),
        ("claims-nan", with(r#""x":NaN"#)),
        ("claims-infinity", with(r#""x":-Infinity"#)),
        (
            "claims-long-integer",
            with(&format!("\"x\":{}", "9".repeat(400))),
        ),
        ("claims-leading-zero", with(r#""x":01"#)),
        ("claims-half-a-pair-in-a-name", with(r#""\udc00":1"#)),
        ("claims-control", with("\"x\":\"\u{1}\"")),
        ("claims-half-a-pair", with(r#""x":"\ud800""#)),
        ("claims-infinite", with(r#""x":1e400"#)),
        (
            "claims-deep",
            with(&format!("\"x\":{}{}", "[".repeat(16), "]".repeat(16))),
        ),
        (
            "claims-very-deep",
            with(&format!("\"x\":{}{}", "[".repeat(2_500), "]".repeat(2_500))),
        ),
        (
            "good-claims-deep",
            with(&format!("\"x\":{}{}", "[".repeat(15), "]".repeat(15))),
        ),
        (
            "good-claims-numbers",
            with(r#""x":[-0,-7,99999999999999999999999999,1e308,1e-400]"#),
        ),
        (
            "good-claims-unknown",
            with(r#""x":{"y":[1.5e3,null,true,"\u20ac"]}"#),
        ),
    ] {
        add(name, good_header, &claims);
    }
    let not_utf8 = format!(
        "{}.{}",
        encode(good_header.as_bytes()),
        encode(&[b"{\"x\":\"\xff\",".as_slice(), &good_claims.as_bytes()[1..]].concat())
    );
    t.token("claims-not-utf8", forge.sign_text(first, &not_utf8));
    all_refused(t);
}

fn claims(t: &mut Teller) {
    for name in [
        "iss",
        "sub",
        "aud",
        "client_id",
        "exp",
        "iat",
        "jti",
        "sid",
        "rev",
    ] {
        t.jwts(&[(&format!("{name}-absent"), ada().claim(name, None))]);
        for (kind, json) in [
            ("null", "null"),
            ("list", "[]"),
            ("object", "{}"),
            ("bool", "true"),
            ("empty", "\"\""),
        ] {
            t.jwts(&[(&format!("{name}-{kind}"), ada().claim(name, Some(json)))]);
        }
    }
    for (kind, json) in [
        ("null", "null"),
        ("list", "[]"),
        ("object", "{}"),
        ("bool", "false"),
        ("empty", "\"\""),
        ("too-large", "9007199254740993"),
    ] {
        t.jwts(&[(&format!("nbf-{kind}"), ada().claim("nbf", Some(json)))]);
    }
    for name in ["rev", "nbf"] {
        t.jwts(&[(&format!("{name}-minus-zero"), ada().claim(name, Some("-0")))]);
    }
    for name in ["exp", "iat", "rev", "nbf"] {
        let value = if name == "rev" {
            10
        } else {
            NOW + if name == "exp" { 290 } else { 0 }
        };
        let shapes = [
            ("text", format!("\"{value}\"")),
            ("fraction", format!("{value}.0")),
            ("exponent", format!("{value}e0")),
            ("negative", "-1".to_owned()),
        ];
        for (kind, json) in shapes {
            t.jwts(&[(&format!("{name}-{kind}"), ada().claim(name, Some(&json)))]);
        }
    }
    let aud = format!("[\"other\",\"{AUDIENCE}\"]");
    let mixed = format!("[\"{AUDIENCE}\",7]");
    let claims: &[(&str, &str, &str)] = &[
        ("iss-slash", "iss", "\"https://sessions.example.com/\""),
        ("iss-in-a-list", "iss", "[\"https://sessions.example.com\"]"),
        ("sub-number", "sub", "7"),
        ("aud-other", "aud", "\"other\""),
        ("aud-case", "aud", "\"Billing\""),
        ("aud-others", "aud", "[\"other\",\"another\"]"),
        ("aud-mixed", "aud", &mixed),
        ("aud-empty-name", "aud", "[\"billing\",\"\"]"),
        ("sid-other-prefix", "sid", "\"sez_AQEBAQEBAQEBAQEBAQEBAQ\""),
        ("sid-short", "sid", "\"ses_AQEBAQEBAQEBAQEBAQEBA\""),
        ("sid-unused-bits", "sid", "\"ses_AQEBAQEBAQEBAQEBAQEBAR\""),
        ("rev-too-large", "rev", "9007199254740993"),
        ("rev-huge", "rev", "99999999999999999999999999"),
        ("exp-huge", "exp", "1e30"),
        ("cnf", "cnf", "{\"jkt\":\"x\"}"),
        ("cnf-null", "cnf", "null"),
        ("good-aud-list", "aud", &aud),
        ("good-rev-largest", "rev", "9007199254740992"),
        ("good-rev-zero", "rev", "0"),
        ("good-nbf", "nbf", "0"),
    ];
    for (name, claim, json) in claims {
        t.jwts(&[(name, ada().claim(claim, Some(json)))]);
    }
    all_refused(t);
}

fn edges(t: &mut Teller) {
    let (fits, too_large) = ("9".repeat(308), "9".repeat(309));
    let long_fraction = format!("0.{}1", "0".repeat(5_000));
    let names: Vec<String> = (0..40).map(|nth| format!("\"n{nth}\":0")).collect();
    let many = format!("{{{}}}", names.join(","));
    let many_twice = format!("{{{},\"n39\":0}}", names.join(","));
    for (name, claim, json) in [
        ("good-largest-double", "x", "1.7976931348623158e308"),
        ("above-largest-double", "x", "1.7976931348623159e308"),
        ("below-smallest-double", "x", "-1E+309"),
        ("good-308-digits", "x", fits.as_str()),
        ("309-digits", "x", too_large.as_str()),
        ("good-long-fraction", "x", long_fraction.as_str()),
        ("good-huge-exponent", "x", "0e99999999999999999999"),
        ("good-many-names", "x", many.as_str()),
        ("many-names-one-twice", "x", many_twice.as_str()),
        (
            "good-name-in-two-objects",
            "x",
            r#"[{"a":{"a":1}},{"a":1}]"#,
        ),
        ("name-twice-around-an-object", "x", r#"{"a":{},"a":1}"#),
        (
            "name-twice-as-a-pair",
            "x",
            "{\"\\ud83d\\udd11\":1,\"\u{1f511}\":1}",
        ),
        ("proto-twice", "x", r#"{"__proto__":1,"__proto__":2}"#),
        ("good-escaped-backslash", "x", r#"["\\ud800","\\","\":{["]"#),
        ("pair-in-the-wrong-order", "x", r#""\udd11\ud83d""#),
        ("good-no-character", "x", "\"\\uffff\u{7f}\u{2028}\""),
        ("good-nul-in-sub", "sub", r#""a\u0000b""#),
        ("good-integer-within", "x", r#"{"rev":1.5}"#),
        ("rev-within-only", "rev", r#"{"rev":10}"#),
        ("rev-in-a-list", "rev", "[10]"),
        ("aud-nested", "aud", r#"[["billing"]]"#),
        ("good-aud-twice", "aud", r#"["billing","billing"]"#),
    ] {
        t.jwts(&[(name, ada().claim(claim, Some(json)))]);
    }
    let no_sub = ada().claim("sub", None);
    let dotless = "\"appl\u{131}cation/at+jwt\"";
    t.jwts(&[
        (
            "sub-in-proto",
            no_sub.clone().claim("__proto__", Some(r#"{"sub":"ada"}"#)),
        ),
        (
            "good-escaped-name",
            no_sub.claim("s\\u0075b", Some("\"ada\"")),
        ),
        ("escaped-crit", ada().header("cr\\u0069t", Some("null"))),
        ("typ-dotless-i", ada().header("typ", Some(dotless))),
        ("typ-line-feed", ada().header("typ", Some(r#""at+jwt\n""#))),
    ]);
    all_refused(t);
}

fn two_faults(t: &mut Teller) {
    t.begun(&A);
    let expired = ada().lives(-900, -600);
    t.jwts(&[("expired", expired.clone())])
        .verify("expired", TokenExpired);
    let later = (NOW + 900).to_string();
    let by_another_key = Jwt {
        key: Key::Second,
        ..expired.clone()
    };
    for (name, jwt) in [
        (
            "expired-not-valid-yet",
            expired.clone().claim("nbf", Some(&later)),
        ),
        (
            "expired-other-aud",
            expired.clone().claim("aud", Some("\"x\"")),
        ),
        ("expired-bound", expired.claim("cnf", Some("{}"))),
        ("expired-long-life", ada().lives(-9_000, -600)),
        ("expired-wrong-signature", by_another_key),
    ] {
        t.jwts(&[(name, jwt)]).verify(name, TokenInvalid);
    }
    let stranger = t.forge.sign(&Jwt::by(Key::Second, "ada", 1, 10));
    let parts: Vec<&str> = stranger.split('.').collect();
    let (header, payload, signature) = (parts[0], parts[1], parts[2]);
    for (name, payload, signature) in [
        ("unknown-kid-no-payload", "", signature),
        ("unknown-kid-payload-unused-bits", "e31", signature),
        ("unknown-kid-signature-unused-bits", payload, "AAAAAB"),
        ("unknown-kid-signature-one-more", payload, "AAAAA"),
    ] {
        t.token(name, format!("{header}.{payload}.{signature}"))
            .verify(name, TokenInvalid);
    }
    t.token("unknown-kid", stranger.clone())
        .verify("unknown-kid", VerifierStale);
}
