//! JWTs that must be rejected. Each one violates exactly one rule, so no other rule can reject it.

use super::BuildFn;
use crate::node::A;
use crate::scenario::ScenarioBuilder;
use crate::scenario::Verdict::{Accepted, TokenExpired, TokenInvalid, VerifierStale};
use crate::signer::{AUDIENCE, Jwt, Key, NOW, encode, signing_input};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

pub(crate) const SCENARIOS: &[(&str, &str, BuildFn)] = &[
    (
        "token-shape",
        "Three canonical parts of base64url, and nothing else.",
        malformed_encodings,
    ),
    (
        "token-algorithms",
        "none, HMAC with the public key, near-miss algorithm names, and out-of-range ES256 signatures.",
        invalid_algorithms,
    ),
    (
        "token-header",
        "Members that change what a signature means, another type, another key.",
        invalid_headers,
    ),
    (
        "token-json",
        "What two readers could read in two ways.",
        ambiguous_json,
    ),
    (
        "token-claims",
        "Claims that are absent, of the wrong type, or somebody else's.",
        invalid_claims,
    ),
    (
        "token-edges",
        "Numbers, escapes and names at the limits of what is allowed.",
        json_edge_cases,
    ),
    (
        "token-two-faults",
        "A JWT is expired only if nothing else is wrong, and its key is looked up only if its form is right.",
        error_precedence,
    ),
];

fn valid_jwt() -> Jwt {
    Jwt::valid("ada", 1, 10)
}

/// Expects every JWT in the scenario to be rejected, except for the default ones and those whose
/// name starts with `good`.
fn expect_invalid_jwts_rejected(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A).verify("ada", Accepted);
    let names: Vec<String> = builder
        .scenario
        .jwts
        .keys()
        .filter(|name| !["ada", "bob", "bob2", "cyd"].contains(&name.as_str()))
        .cloned()
        .collect();
    for name in names {
        builder.verify(
            &name,
            if name.starts_with("good") {
                Accepted
            } else {
                TokenInvalid
            },
        );
    }
}

fn malformed_encodings(builder: &mut ScenarioBuilder) {
    let good = builder.signer.sign(&valid_jwt());
    let parts: Vec<&str> = good.split('.').collect();
    let [header, claims, signature] = parts[..] else {
        return;
    };
    let cases = [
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
        ("unused-bits", set_trailing_bit(&good)),
    ];
    for (name, text) in cases {
        builder.add_token(name, text);
    }
    let padded_jwt =
        |length: usize| valid_jwt().claim("filler", Some(&format!("\"{}\"", "x".repeat(length))));
    let too_long = (0..)
        .map(|length| builder.signer.sign(&padded_jwt(5_700 + length)))
        .find(|text| text.len() > 8_192)
        .unwrap_or_default();
    builder.add_token("too-long", too_long);
    builder.add_jwts(&[("good-long", padded_jwt(5_000))]);
    expect_invalid_jwts_rejected(builder);
}

/// Sets one of the four unused bits in the last character of a 64-byte signature.
fn set_trailing_bit(jwt: &str) -> String {
    const ALPHABET: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let last = jwt
        .chars()
        .last()
        .and_then(|last| ALPHABET.find(last))
        .unwrap_or_default();
    format!("{}{}", &jwt[..jwt.len() - 1], &ALPHABET[last + 1..last + 2])
}

fn invalid_algorithms(builder: &mut ScenarioBuilder) {
    for alg in [
        "none", "None", "nOnE", "", "es256", "ES256K", "ES384", "RS256", "EdDSA", "Ed25519",
    ] {
        let jwt = valid_jwt().header("alg", Some(&format!("\"{alg}\"")));
        let signed = builder.signer.sign(&jwt);
        let unsigned = signed
            .rsplit_once('.')
            .map(|parts| parts.0.to_owned())
            .unwrap_or_default();
        builder
            .add_token(&format!("alg-{alg}"), signed)
            .add_token(&format!("alg-{alg}-unsigned"), format!("{unsigned}."));
    }
    for (name, json) in [
        ("number", Some("7")),
        ("null", Some("null")),
        ("list", Some("[\"ES256\"]")),
        ("absent", None),
    ] {
        builder.add_jwts(&[(&format!("alg-{name}"), valid_jwt().header("alg", json))]);
    }
    let forged = builder
        .signer
        .sign_with_public_key(&valid_jwt().header("alg", Some("\"HS256\"")));
    builder.add_token("hs256-with-the-public-key", forged);
    let forged = builder.signer.sign_with_public_key(&valid_jwt());
    builder.add_token("hmac-called-es256", forged);
    add_out_of_range_signatures(builder);
    expect_invalid_jwts_rejected(builder);
}

/// Adds ES256 signatures in which `r` or `s` is zero or the order of the curve (CVE-2022-21449).
fn add_out_of_range_signatures(builder: &mut ScenarioBuilder) {
    const P256_ORDER: &str = "_____wAAAAD__________7zm-q2nF56E87nKwvxjJVE";
    let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).expect("valid base64url");
    let jwt = builder.signer.sign(&valid_jwt());
    let (signed, signature) = jwt.rsplit_once('.').expect("a JWT has a signature");
    let signature = decode(signature);
    let order = decode(P256_ORDER);
    let zero = [0_u8; 32];
    let (valid_r, valid_s) = signature.split_at(32);
    let order = order.as_slice();
    let zero = zero.as_slice();
    for (r_name, r) in [("zero", zero), ("order", order), ("valid", valid_r)] {
        for (s_name, s) in [("zero", zero), ("order", order), ("valid", valid_s)] {
            if (r_name, s_name) != ("valid", "valid") {
                let forged = format!("{signed}.{}", encode(&[r, s].concat()));
                builder.add_token(&format!("r-{r_name}-s-{s_name}"), forged);
            }
        }
    }
}

fn invalid_headers(builder: &mut ScenarioBuilder) {
    let jwk = builder.signer.jwk(Key::Second).to_string();
    let cases: &[(&str, &str, Option<&str>)] = &[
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
    for (name, field, json) in cases {
        builder.add_jwts(&[(name, valid_jwt().header(field, *json))]);
    }
    let long = format!("\"{}\"", "k".repeat(65));
    // The token contains its own key, and is signed with it.
    let self_signed = Jwt {
        key: Key::Second,
        ..valid_jwt().header("jwk", Some(&jwk))
    };
    builder.add_jwts(&[
        ("kid-too-long", valid_jwt().header("kid", Some(&long))),
        ("jwk", self_signed),
        ("jwk-null", valid_jwt().header("jwk", Some("null"))),
    ]);
    builder.add_jwts(&[(
        "other-key",
        Jwt {
            key: Key::Second,
            ..valid_jwt()
        },
    )]);
    expect_invalid_jwts_rejected(builder);
}

fn ambiguous_json(builder: &mut ScenarioBuilder) {
    let signer = builder.signer.clone();
    let key = Key::First;
    let good_header = r#"{"alg":"ES256","typ":"at+jwt","kid":"k1"}"#;
    let good_claims = {
        let claims: Vec<String> = valid_jwt()
            .claims
            .iter()
            .map(|(name, json)| format!("\"{name}\":{json}"))
            .collect();
        format!("{{{}}}", claims.join(","))
    };
    let mut add = |name: &str, header: &str, claims: &str| {
        builder.add_token(name, signer.sign_text(key, &signing_input(header, claims)));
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
    let with_claims = |extra: &str| format!("{},{extra}}}", &good_claims[..good_claims.len() - 1]);
    for (name, claims) in [
        ("claims-twice", with_claims(r#""sub":"ada""#)),
        ("claims-twice-escaped", with_claims(r#""\u0073ub":"bob""#)),
        ("claims-twice-within", with_claims(r#""x":[{"a":1,"a":2}]"#)),
        ("claims-list", format!("[{good_claims}]")),
        ("claims-more", format!("{good_claims}{good_claims}")),
        ("claims-text", "\"ada\"".to_owned()),
        ("claims-nan", with_claims(r#""x":NaN"#)),
        ("claims-infinity", with_claims(r#""x":-Infinity"#)),
        (
            "claims-long-integer",
            with_claims(&format!("\"x\":{}", "9".repeat(400))),
        ),
        ("claims-leading-zero", with_claims(r#""x":01"#)),
        ("claims-half-a-pair-in-a-name", with_claims(r#""\udc00":1"#)),
        ("claims-control", with_claims("\"x\":\"\u{1}\"")),
        ("claims-half-a-pair", with_claims(r#""x":"\ud800""#)),
        ("claims-infinite", with_claims(r#""x":1e400"#)),
        (
            "claims-deep",
            with_claims(&format!("\"x\":{}{}", "[".repeat(16), "]".repeat(16))),
        ),
        (
            "claims-very-deep",
            with_claims(&format!("\"x\":{}{}", "[".repeat(2_500), "]".repeat(2_500))),
        ),
        (
            "good-claims-deep",
            with_claims(&format!("\"x\":{}{}", "[".repeat(15), "]".repeat(15))),
        ),
        (
            "good-claims-numbers",
            with_claims(r#""x":[-0,-7,99999999999999999999999999,1e308,1e-400]"#),
        ),
        (
            "good-claims-unknown",
            with_claims(r#""x":{"y":[1.5e3,null,true,"\u20ac"]}"#),
        ),
    ] {
        add(name, good_header, &claims);
    }
    let not_utf8 = format!(
        "{}.{}",
        encode(good_header.as_bytes()),
        encode(&[b"{\"x\":\"\xff\",".as_slice(), &good_claims.as_bytes()[1..]].concat())
    );
    builder.add_token("claims-not-utf8", signer.sign_text(key, &not_utf8));
    expect_invalid_jwts_rejected(builder);
}

fn invalid_claims(builder: &mut ScenarioBuilder) {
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
        builder.add_jwts(&[(&format!("{name}-absent"), valid_jwt().claim(name, None))]);
        for (kind, json) in [
            ("null", "null"),
            ("list", "[]"),
            ("object", "{}"),
            ("bool", "true"),
            ("empty", "\"\""),
        ] {
            builder.add_jwts(&[(
                &format!("{name}-{kind}"),
                valid_jwt().claim(name, Some(json)),
            )]);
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
        builder.add_jwts(&[(&format!("nbf-{kind}"), valid_jwt().claim("nbf", Some(json)))]);
    }
    for name in ["rev", "nbf"] {
        builder.add_jwts(&[(
            &format!("{name}-minus-zero"),
            valid_jwt().claim(name, Some("-0")),
        )]);
    }
    for name in ["exp", "iat", "rev", "nbf"] {
        let value = if name == "rev" {
            10
        } else {
            NOW + if name == "exp" { 290 } else { 0 }
        };
        let cases = [
            ("text", format!("\"{value}\"")),
            ("fraction", format!("{value}.0")),
            ("exponent", format!("{value}e0")),
            ("negative", "-1".to_owned()),
        ];
        for (kind, json) in cases {
            builder.add_jwts(&[(
                &format!("{name}-{kind}"),
                valid_jwt().claim(name, Some(&json)),
            )]);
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
        builder.add_jwts(&[(name, valid_jwt().claim(claim, Some(json)))]);
    }
    expect_invalid_jwts_rejected(builder);
}

fn json_edge_cases(builder: &mut ScenarioBuilder) {
    let fits = "9".repeat(308);
    let too_large = "9".repeat(309);
    let long_fraction = format!("0.{}1", "0".repeat(5_000));
    let names: Vec<String> = (0..40).map(|nth| format!("\"n{nth}\":0")).collect();
    let many_fields = format!("{{{}}}", names.join(","));
    let with_duplicate = format!("{{{},\"n39\":0}}", names.join(","));
    for (name, claim, json) in [
        ("good-largest-double", "x", "1.7976931348623158e308"),
        ("above-largest-double", "x", "1.7976931348623159e308"),
        ("below-smallest-double", "x", "-1E+309"),
        ("good-308-digits", "x", fits.as_str()),
        ("309-digits", "x", too_large.as_str()),
        ("good-long-fraction", "x", long_fraction.as_str()),
        ("good-huge-exponent", "x", "0e99999999999999999999"),
        ("good-many-names", "x", many_fields.as_str()),
        ("many-names-one-twice", "x", with_duplicate.as_str()),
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
        builder.add_jwts(&[(name, valid_jwt().claim(claim, Some(json)))]);
    }
    let no_sub = valid_jwt().claim("sub", None);
    let dotless = "\"appl\u{131}cation/at+jwt\"";
    builder.add_jwts(&[
        (
            "sub-in-proto",
            no_sub.clone().claim("__proto__", Some(r#"{"sub":"ada"}"#)),
        ),
        (
            "good-escaped-name",
            no_sub.claim("s\\u0075b", Some("\"ada\"")),
        ),
        (
            "escaped-crit",
            valid_jwt().header("cr\\u0069t", Some("null")),
        ),
        ("typ-dotless-i", valid_jwt().header("typ", Some(dotless))),
        (
            "typ-line-feed",
            valid_jwt().header("typ", Some(r#""at+jwt\n""#)),
        ),
    ]);
    expect_invalid_jwts_rejected(builder);
}

fn error_precedence(builder: &mut ScenarioBuilder) {
    builder.bootstrap(&A);
    let expired = valid_jwt().valid_between(-900, -600);
    builder
        .add_jwts(&[("expired", expired.clone())])
        .verify("expired", TokenExpired);
    let later = (NOW + 900).to_string();
    let wrong_signature = Jwt {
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
        ("expired-long-life", valid_jwt().valid_between(-9_000, -600)),
        ("expired-wrong-signature", wrong_signature),
    ] {
        builder.add_jwts(&[(name, jwt)]).verify(name, TokenInvalid);
    }
    let unknown_key_jwt = builder
        .signer
        .sign(&Jwt::with_key(Key::Second, "ada", 1, 10));
    let parts: Vec<&str> = unknown_key_jwt.split('.').collect();
    let header = parts[0];
    let payload = parts[1];
    let signature = parts[2];
    for (name, payload, signature) in [
        ("unknown-kid-no-payload", "", signature),
        ("unknown-kid-payload-unused-bits", "e31", signature),
        ("unknown-kid-signature-unused-bits", payload, "AAAAAB"),
        ("unknown-kid-signature-one-more", payload, "AAAAA"),
    ] {
        builder
            .add_token(name, format!("{header}.{payload}.{signature}"))
            .verify(name, TokenInvalid);
    }
    builder
        .add_token("unknown-kid", unknown_key_jwt.clone())
        .verify("unknown-kid", VerifierStale);
}
