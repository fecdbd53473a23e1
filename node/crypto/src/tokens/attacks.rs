//! Attacks that have broken other JWT verifiers. Each must be rejected for the expected reason.
//! Where possible, the token is signed with the cluster's real key, so that only the rule under
//! test can reject it. Algorithm and signature attacks are in `algorithms.rs`.

mod algorithms;

use super::fixtures::{
    AUDIENCE, ISSUER, JsonFields, NOW_SECONDS, claims, encode, expectations, header_for_alg,
    keyring, keys, keys_for_alg, to_json,
};
use super::fixtures::{secret_ring, sign, sign_text, with_field, without_field};
use super::{JwtError, SigningKeys, VerifyError};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{Alg, SigningKeyState};
use curfew_verifier::jwt::{JsonError, JwsError};

/// An attack's name, token, and expected error.
type Attack = (String, String, VerifyError);

const ALG: VerifyError = jws_error(JwsError::Alg);
const NOT_COMPACT: VerifyError = jws_error(JwsError::NotCompact);
const ENCODING: VerifyError = jws_error(JwsError::Encoding);
const SIGNATURE: VerifyError = jws_error(JwsError::Signature);
const TOO_LONG: VerifyError = jws_error(JwsError::TooLong);

const fn jws_error(error: JwsError) -> VerifyError {
    VerifyError::Jwt(JwtError::Jws(error))
}

const fn header_error(error: JsonError) -> VerifyError {
    jws_error(JwsError::Header(error))
}

struct AttackCorpus {
    keys: SigningKeys,
    alg: Alg,
    kid: String,
    attacks: Vec<Attack>,
}

impl AttackCorpus {
    fn new() -> Self {
        Self::with_keys(Alg::Es256, keys())
    }

    fn for_alg(alg: Alg) -> Self {
        Self::with_keys(alg, keys_for_alg(alg))
    }

    fn with_keys(alg: Alg, keys: SigningKeys) -> Self {
        let kid = keys.signing_kid().unwrap().to_owned();
        Self {
            keys,
            alg,
            kid,
            attacks: Vec::new(),
        }
    }

    fn valid_header(&self) -> JsonFields {
        header_for_alg(self.alg, &self.kid)
    }

    fn valid_token(&self) -> String {
        sign(
            &self.keys,
            to_json(&self.valid_header()).as_bytes(),
            to_json(&claims()).as_bytes(),
        )
    }

    fn add_token(&mut self, name: &str, token: String, reason: impl Into<VerifyError>) {
        self.attacks.push((name.to_owned(), token, reason.into()));
    }

    fn add_raw_header(&mut self, name: &str, json: &[u8], reason: impl Into<VerifyError>) {
        self.add_token(
            name,
            sign(&self.keys, json, to_json(&claims()).as_bytes()),
            reason,
        );
    }

    fn add_header_field(
        &mut self,
        field: &'static str,
        json: &str,
        reason: impl Into<VerifyError>,
    ) {
        let text = to_json(&with_field(self.valid_header(), field, json));
        self.add_raw_header(
            &format!("header {field}: {json:.60}"),
            text.as_bytes(),
            reason,
        );
    }

    fn add_raw_claims(&mut self, name: &str, json: &[u8], reason: impl Into<VerifyError>) {
        self.add_token(
            name,
            sign(&self.keys, to_json(&self.valid_header()).as_bytes(), json),
            reason,
        );
    }

    fn add_claim(&mut self, field: &'static str, json: &str, reason: impl Into<VerifyError>) {
        let text = to_json(&with_field(claims(), field, json));
        self.add_raw_claims(&format!("claim {field}: {json}"), text.as_bytes(), reason);
    }

    /// Asserts that `verify` rejects every attack with the expected error, and that two-step
    /// verification also rejects it.
    fn assert_all_rejected(self) {
        assert!(
            self.keys
                .verify(&self.valid_token(), expectations())
                .is_ok(),
            "the unmodified token must be valid"
        );
        for (name, token, reason) in self.attacks {
            assert_eq!(
                self.keys.verify(&token, expectations()).as_ref(),
                Err(&reason),
                "{name}"
            );
            let two_step_result = self
                .keys
                .inspect(&token, expectations())
                .and_then(|unverified| unverified.verify_signature(None));
            assert!(two_step_result.is_err(), "{name}: accepted in two steps");
        }
    }
}

#[test]
fn rejects_invalid_or_unknown_kid() {
    let mut corpus = AttackCorpus::new();
    let long_kid = "a".repeat(5_000);
    let homoglyph_kid = corpus.kid.chars().rev().collect::<String>() + "\u{430}";
    for kid in [
        "../../dev/null",
        "' OR 1=1--",
        "a\\u0000",
        "",
        " ",
        "a b",
        "kid.pem",
        &long_kid,
        &homoglyph_kid,
        &"a".repeat(65),
    ] {
        corpus.add_header_field("kid", &format!("\"{kid}\""), JwtError::Kid);
    }
    corpus.add_header_field("kid", &format!("\"{}\"", "a".repeat(10_000)), TOO_LONG);
    corpus.add_header_field("kid", "7", jws_error(JwsError::Member("kid")));
    corpus.add_header_field("kid", "null", jws_error(JwsError::Member("kid")));
    let without_kid = to_json(&without_field(corpus.valid_header(), "kid"));
    corpus.add_raw_header("kid absent", without_kid.as_bytes(), JwtError::Kid);

    let foreign_keys = keys();
    let foreign_kid = foreign_keys.signing_kid().unwrap();
    let token = sign(
        &foreign_keys,
        to_json(&header_for_alg(Alg::Es256, foreign_kid)).as_bytes(),
        to_json(&claims()).as_bytes(),
    );
    corpus.add_token(
        "the kid and the key of another cluster",
        token,
        VerifyError::UnknownKey,
    );
    let token = sign(
        &foreign_keys,
        to_json(&corpus.valid_header()).as_bytes(),
        to_json(&claims()).as_bytes(),
    );
    corpus.add_token("our kid and the key of another cluster", token, SIGNATURE);
    corpus.assert_all_rejected();
}

#[test]
fn rejects_retired_or_withdrawn_key() {
    let mut keyring = keyring();
    let keys = SigningKeys::load(&keyring, &secret_ring()).unwrap();
    let token = sign(
        &keys,
        to_json(&header_for_alg(Alg::Es256, keys.signing_kid().unwrap())).as_bytes(),
        to_json(&claims()).as_bytes(),
    );
    for (state, expected) in [
        (SigningKeyState::Verifying, None),
        (SigningKeyState::Retired, Some(VerifyError::RetiredKey)),
        (SigningKeyState::Withdrawn, Some(VerifyError::WithdrawnKey)),
    ] {
        keyring.keys[0].state = state;
        let keys = SigningKeys::load(&keyring, &secret_ring()).unwrap();
        assert_eq!(
            keys.verify(&token, expectations()).err(),
            expected,
            "{state:?}"
        );
        let for_exchange = super::Expect {
            allow_expired: true,
            ..expectations()
        };
        assert_eq!(
            keys.verify(&token, for_exchange).err(),
            expected,
            "{state:?}, for exchange"
        );
    }
}

#[test]
fn rejects_forbidden_header_fields() {
    let mut corpus = AttackCorpus::new();
    let jwk = serde_json::from_str::<serde_json::Value>(corpus.keys.jwks()).unwrap()["keys"][0]
        .to_string();
    let fields: &[(&'static str, &str)] = &[
        ("jwk", &jwk),
        ("jwk", "null"),
        ("jku", r#""http://attacker.example/jwks.json""#),
        ("jku", r#""https://attacker.example/jwks.json""#),
        ("jku", r#""file:///etc/passwd""#),
        ("jku", r#""http://169.254.169.254/latest/meta-data""#),
        (
            "jku",
            r#""https://sessions.example.com/redirect?to=https://attacker.example""#,
        ),
        ("x5u", r#""https://attacker.example/cert.pem""#),
        ("x5c", r#"["MIIB"]"#),
        ("crit", r#"["x"]"#),
        ("crit", r#"["b64"]"#),
        ("crit", "[]"),
        ("crit", "null"),
        ("b64", "false"),
        ("b64", "true"),
        ("zip", r#""DEF""#),
        ("cty", r#""JWT""#),
        ("enc", r#""A256GCM""#),
        ("p2c", "1000000000"),
    ];
    for (name, json) in fields {
        corpus.add_header_field(name, json, jws_error(JwsError::Forbidden(name)));
    }
    // RFC 7515 appendix E: `alg` is `none`, and `crit` is unknown.
    let appendix_e = "eyJhbGciOiJub25lIiwNCiAiY3JpdCI6WyJodHRwOi8vZXhhbXBsZS5jb20vVU5ERUZJTkVEIl0sDQogImh0dHA6Ly9leGFtcGxlLmNvbS9VTkRFRklORUQiOnRydWUNCn0.RkFJTA";
    corpus.add_token("RFC 7515 appendix E", format!("{appendix_e}."), NOT_COMPACT);
    corpus.add_token(
        "RFC 7515 appendix E, signed",
        sign_text(&corpus.keys, appendix_e),
        jws_error(JwsError::Forbidden("crit")),
    );
    corpus.assert_all_rejected();
}

#[test]
fn rejects_malformed_tokens() {
    let mut corpus = AttackCorpus::new();
    let valid = corpus.valid_token();
    let parts: Vec<&str> = valid.split('.').collect();
    let header = parts[0];
    let payload = parts[1];
    let signature = parts[2];
    let not_compact = [
        String::new(),
        ".".to_owned(),
        "..".to_owned(),
        header.to_owned(),
        format!("{header}.{payload}"),
        format!("{header}.{payload}."),
        format!(".{payload}.{signature}"),
        format!("{valid}."),
        format!(".{valid}"),
        format!("{valid}.{signature}"),
        format!("{valid}..{signature}"),
        format!("{header}..{payload}.{signature}"),
        format!(" {valid}"),
        format!("{valid} "),
        format!("{valid}\n"),
        format!("{valid}\0"),
        format!("\u{feff}{valid}"),
        format!("{header}=.{payload}.{signature}"),
        format!("{valid}=="),
        valid.replacen(header, &format!("{header}+"), 1),
        valid.replacen(header, &format!("{header}/"), 1),
        format!("{header}.{payload}.{signature}%"),
        format!(
            r#"{{"payload":"{payload}","signatures":[{{"protected":"{header}","signature":"{signature}"}}]}}"#
        ),
        format!(r#"{{"payload":"{payload}","protected":"{header}","signature":"{signature}"}}"#),
        format!(r#"{{"payload":"{payload}","protected":"{header}.{payload}.{signature}"}}"#),
    ];
    for token in not_compact {
        corpus.add_token(&format!("structure {token:.80}"), token, NOT_COMPACT);
    }
    corpus.add_token(
        "an empty payload",
        sign_text(&corpus.keys, &format!("{header}.")),
        JwtError::Claims(JsonError::Malformed),
    );
    // A 64-byte signature leaves four unused bits in its last base64url character.
    corpus.add_token(
        "unused bits of the signature",
        set_unused_bit(&valid),
        ENCODING,
    );
    let padded = (0..3)
        .map(|spaces| encode(format!("{}{}", to_json(&claims()), " ".repeat(spaces)).as_bytes()))
        .find(|text| text.len() % 4 != 0);
    let noncanonical = set_unused_bit(&padded.unwrap());
    corpus.add_token(
        "unused bits of the payload",
        sign_text(&corpus.keys, &format!("{header}.{noncanonical}")),
        ENCODING,
    );
    corpus.add_token(
        "a part of one character",
        sign_text(&corpus.keys, &format!("{header}.A")),
        ENCODING,
    );
    corpus.add_token("1 MB", "a".repeat(1 << 20), TOO_LONG);
    corpus.add_token(
        "1 MB, signed",
        sign(&corpus.keys, &b" ".repeat(1 << 20), b"{}"),
        TOO_LONG,
    );
    corpus.add_token(
        "8193 bytes",
        format!("{valid}{}", "A".repeat(8193 - valid.len())),
        TOO_LONG,
    );

    let headers: &[(&str, &[u8], JsonError)] = &[
        (
            "BOM",
            b"\xef\xbb\xbf{\"alg\":\"ES256\"}",
            JsonError::Malformed,
        ),
        (
            "bad UTF-8",
            b"{\"alg\":\"ES256\",\"x\":\"\xff\"}",
            JsonError::Malformed,
        ),
        ("no JSON", b"alg=ES256", JsonError::Malformed),
        ("an array", b"[\"ES256\"]", JsonError::NotAnObject),
        ("text", b"\"ES256\"", JsonError::NotAnObject),
        (
            "two objects",
            br#"{"alg":"ES256"}{"alg":"ES256"}"#,
            JsonError::Malformed,
        ),
        (
            "five levels",
            br#"{"alg":"ES256","x":[[[[1]]]]}"#,
            JsonError::TooDeep,
        ),
    ];
    for (name, bytes, error) in headers {
        corpus.add_raw_header(&format!("header: {name}"), bytes, header_error(*error));
    }
    let deeply_nested = format!("{{\"x\":{}1{}}}", "[".repeat(2_000), "]".repeat(2_000));
    corpus.add_raw_header(
        "header: 2,000 levels",
        deeply_nested.as_bytes(),
        header_error(JsonError::TooDeep),
    );
    corpus.add_raw_claims(
        "claims: 2,000 levels",
        deeply_nested.as_bytes(),
        JwtError::Claims(JsonError::TooDeep),
    );
    corpus.add_raw_claims(
        "claims: BOM",
        format!("\u{feff}{}", to_json(&claims())).as_bytes(),
        JwtError::Claims(JsonError::Malformed),
    );
    corpus.add_raw_claims(
        "claims: bad UTF-8",
        b"{\"iss\":\"\xc3\x28\"}",
        JwtError::Claims(JsonError::Malformed),
    );
    corpus.add_raw_claims(
        "claims: an array",
        b"[]",
        JwtError::Claims(JsonError::NotAnObject),
    );
    corpus.add_raw_claims("claims: empty", b"{}", JwtError::Claim("iss"));
    corpus.assert_all_rejected();
}

/// Sets an unused bit of the last base64url character.
fn set_unused_bit(text: &str) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let (rest, last) = text.split_at(text.len() - 1);
    let value = ALPHABET
        .iter()
        .position(|byte| *byte == last.as_bytes()[0])
        .unwrap();
    format!("{rest}{}", char::from(ALPHABET[value | 1]))
}

#[test]
fn rejects_duplicate_fields() {
    let mut corpus = AttackCorpus::new();
    let header = to_json(&corpus.valid_header());
    for extra_field in [
        r#""alg":"ES256""#,
        r#""alg":"none""#,
        r#""\u0061lg":"none""#,
        r#""kid":"x""#,
        r#""typ":"at+jwt""#,
        r#""a":1,"\u0061":1"#,
    ] {
        let with_duplicate = header.replace('}', &format!(",{extra_field}}}"));
        corpus.add_raw_header(
            &format!("header twice {extra_field}"),
            with_duplicate.as_bytes(),
            header_error(JsonError::Duplicate),
        );
    }
    let body = to_json(&claims());
    for extra_field in [
        r#""exp":9999999999"#,
        r#""e\u0078p":9999999999"#,
        r#""aud":"billing""#,
        r#""sub":"root""#,
        r#""x":{"y":1,"y":2}"#,
    ] {
        let with_duplicate = body.replace('}', &format!(",{extra_field}}}"));
        corpus.add_raw_claims(
            &format!("claims twice {extra_field}"),
            with_duplicate.as_bytes(),
            JwtError::Claims(JsonError::Duplicate),
        );
    }
    corpus.assert_all_rejected();
}

#[test]
fn rejects_invalid_numeric_claims() {
    let mut corpus = AttackCorpus::new();
    let invalid_integers = [
        "\"1767261900\"",
        "1767261900.5",
        "1767261900.0",
        "1.7672619e9",
        "-1",
        "-0",
        "9223372036854775808",
        "18446744073709551616",
        "9007199254740993",
        "null",
        "true",
        "[]",
        "{}",
    ];
    for name in ["exp", "iat", "rev", "nbf"] {
        for json in invalid_integers {
            corpus.add_claim(name, json, JwtError::Claim(name));
        }
        corpus.add_claim(name, "1e400", JwtError::Claims(JsonError::Malformed));
        corpus.add_claim(name, "01", JwtError::Claims(JsonError::Malformed));
        corpus.add_claim(name, "NaN", JwtError::Claims(JsonError::Malformed));
    }
    for name in ["exp", "iat", "rev"] {
        corpus.add_raw_claims(
            &format!("{name} absent"),
            to_json(&without_field(claims(), name)).as_bytes(),
            JwtError::Claim(name),
        );
    }
    corpus.add_claim(
        "iat",
        &(NOW_SECONDS + 6).to_string(),
        JwtError::IssuedInFuture,
    );
    corpus.add_claim("iat", &(NOW_SECONDS - 1).to_string(), JwtError::Life);
    corpus.add_claim("iat", &(NOW_SECONDS + 300).to_string(), JwtError::Life);
    corpus.add_claim("exp", &(NOW_SECONDS + 301).to_string(), JwtError::Life);
    corpus.add_claim("exp", "9007199254740992", JwtError::Life);
    corpus.add_claim("nbf", &(NOW_SECONDS + 6).to_string(), JwtError::NotYet);
    let expired = with_field(
        with_field(claims(), "iat", &(NOW_SECONDS - 300).to_string()),
        "exp",
        &(NOW_SECONDS - 5).to_string(),
    );
    corpus.add_raw_claims("expired", to_json(&expired).as_bytes(), JwtError::Expired);
    corpus.assert_all_rejected();
}

#[test]
fn rejects_invalid_audience_issuer_or_subject() {
    let mut corpus = AttackCorpus::new();
    for json in [
        "null",
        "[]",
        "7",
        "{}",
        "\"\"",
        r#"["billing",7]"#,
        r#"["billing",""]"#,
        r#"[["billing"]]"#,
        r#"{"billing":1}"#,
        "true",
    ] {
        corpus.add_claim("aud", json, JwtError::Claim("aud"));
    }
    for json in [
        r#""bill""#,
        r#""billing2""#,
        r#""Billing""#,
        r#""billing ""#,
        r#"["x","BILLING"]"#,
        r#""*""#,
    ] {
        corpus.add_claim("aud", json, JwtError::Audience);
    }
    for json in ["null", "7", "\"\"", &format!("[\"{ISSUER}\"]"), "{}"] {
        corpus.add_claim("iss", json, JwtError::Claim("iss"));
    }
    for issuer in [
        format!("{ISSUER}/"),
        ISSUER.to_uppercase(),
        ISSUER.replace("https", "http"),
        format!("{ISSUER}.attacker.example"),
    ] {
        corpus.add_claim("iss", &format!("\"{issuer}\""), JwtError::Issuer);
    }
    for name in ["sub", "client_id", "jti", "sid"] {
        for json in ["null", "7", "\"\"", "[\"a\"]", "{}"] {
            corpus.add_claim(name, json, JwtError::Claim(name));
        }
    }
    for sid in [
        "user-123",
        "ses_",
        "ses_AAAAAAAAAAAAAAAAAAAAAB",
        "SES_AQEBAQEBAQEBAQEBAQEBAQ",
        "../../x",
    ] {
        corpus.add_claim("sid", &format!("\"{sid}\""), JwtError::Claim("sid"));
    }
    for name in ["iss", "aud", "sub", "client_id", "jti", "sid"] {
        corpus.add_raw_claims(
            &format!("{name} absent"),
            to_json(&without_field(claims(), name)).as_bytes(),
            JwtError::Claim(name),
        );
    }
    for json in [r#"{"jkt":"x"}"#, "null", "{}"] {
        corpus.add_claim("cnf", json, JwtError::Bound);
    }
    corpus.assert_all_rejected();
}

#[test]
fn rejects_invalid_typ_header() {
    let mut corpus = AttackCorpus::new();
    let invalid_types = [
        "",
        "JWS",
        "at+jwt ",
        "at jwt",
        "secevent+jwt",
        "statuslist+jwt",
        "logout+jwt",
        "dpop+jwt",
        "dbsc+jwt",
        "token-introspection+jwt",
        "application/jwt",
        "text/at+jwt",
        "application/at+jwt;x=y",
        "application/application/at+jwt",
    ];
    for typ in invalid_types {
        corpus.add_header_field("typ", &format!("\"{typ}\""), JwtError::Typ);
    }
    for json in ["null", "7", r#"["at+jwt"]"#] {
        corpus.add_header_field("typ", json, jws_error(JwsError::Member("typ")));
    }
    // Many identity providers issue ID tokens without `typ`.
    corpus.add_raw_header(
        "typ absent",
        to_json(&without_field(corpus.valid_header(), "typ")).as_bytes(),
        JwtError::Typ,
    );
    corpus.assert_all_rejected();
}

fn der_signature(r: &[u8], s: &[u8]) -> Vec<u8> {
    let integer = |number: &[u8]| {
        let sign: &[u8] = if number[0] >= 0x80 { &[0] } else { &[] };
        let length = u8::try_from(sign.len() + number.len()).unwrap();
        [&[2, length], sign, number].concat()
    };
    let body = [integer(r), integer(s)].concat();
    [&[0x30, u8::try_from(body.len()).unwrap()][..], &body].concat()
}

#[test]
fn accepts_unusual_but_valid_tokens() {
    let corpus = AttackCorpus::new();
    let header = corpus.valid_header();
    let body = claims();
    let mut cases = Vec::new();
    for typ in [
        "JWT",
        "at+jwt",
        "AT+JWT",
        "At+Jwt",
        "application/at+jwt",
        "Application/AT+JWT",
    ] {
        cases.push((
            format!("typ {typ}"),
            to_json(&with_field(header.clone(), "typ", &format!("\"{typ}\""))),
            to_json(&body),
        ));
    }
    cases.push((
        "an unknown header field (RFC 7515 section 4)".to_owned(),
        to_json(&with_field(header.clone(), "x", "[[1]]")),
        to_json(&body),
    ));
    cases.push((
        "spaces".to_owned(),
        to_json(&header).replace(',', " ,\n\t"),
        to_json(&body).replace("\":", "\" : "),
    ));
    cases.push((
        "an escaped name".to_owned(),
        to_json(&header).replace("alg", "\\u0061lg"),
        to_json(&body),
    ));
    let extra_claims = [
        ("aud", r#"["billing"]"#),
        ("aud", r#"["x","billing"]"#),
        ("nbf", &NOW_SECONDS.to_string()),
        ("nbf", &(NOW_SECONDS + 5).to_string()),
        ("rev", "0"),
        ("rev", "9007199254740992"),
        ("role", r#"{"a":[1,2.5,null]}"#),
        ("auth_time", "1"),
    ];
    for (name, json) in extra_claims {
        cases.push((
            format!("claim {name}: {json}"),
            to_json(&header),
            to_json(&with_field(body.clone(), name, json)),
        ));
    }
    for (name, header, body) in cases {
        let verified = corpus.keys.verify(
            &sign(&corpus.keys, header.as_bytes(), body.as_bytes()),
            expectations(),
        );
        assert!(
            verified.is_ok_and(|verified| verified.audience.iter().any(|name| *name == *AUDIENCE)),
            "{name}"
        );
    }
}

/// If (r, s) is a valid ECDSA signature, so is (r, n - s), and JWS allows both. The encoded JWT
/// must therefore never be used as a unique identifier.
#[test]
fn accepts_ecdsa_signature_with_negated_s() {
    let corpus = AttackCorpus::new();
    let valid = corpus.valid_token();
    let (message, signature) = valid.rsplit_once('.').unwrap();
    let bytes = URL_SAFE_NO_PAD.decode(signature).unwrap();
    let (r, s) = bytes.split_at(32);
    let negated = [r, &negate_scalar(s)].concat();
    assert_ne!(negated, bytes);
    assert!(
        corpus
            .keys
            .verify(&format!("{message}.{}", encode(&negated)), expectations())
            .is_ok()
    );
}

fn negate_scalar(s: &[u8]) -> Vec<u8> {
    let mut borrow = 0;
    let mut difference = vec![0; 32];
    for index in (0..32).rev() {
        let digit = 256 + i32::from(algorithms::P256_ORDER[index]) - i32::from(s[index]) - borrow;
        difference[index] = u8::try_from(digit % 256).unwrap();
        borrow = i32::from(digit < 256);
    }
    difference
}
