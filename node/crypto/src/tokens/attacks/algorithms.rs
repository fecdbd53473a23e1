//! Tests each supported algorithm against invalid `alg` values, algorithm confusion, and forged
//! signatures.

use super::{ALG, AttackCorpus, NOT_COMPACT, SIGNATURE, der_signature, jws_error};
use crate::tokens::fixtures::{
    NOW, cached_keyring, claims, encode, expectations, header_for_alg, keys_for_alg, secret_ring,
    sign, to_json, with_field, without_field,
};
use crate::tokens::{MintError, SigningKeys, public_key};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA512, RSA_PSS_SHA256, RsaEncoding, RsaKeyPair};
use aws_lc_rs::{hmac, rsa};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use curfew_model::domain::{Alg, Keyring, SigningKeyState};
use curfew_verifier::jwt::JwsError;
use serde_json::Value;

#[test]
fn rejects_wrong_alg_header() {
    let names = [
        "none",
        "None",
        "NONE",
        "nOnE",
        "",
        "es256",
        "rs256",
        "eddsa",
        "EDDSA",
        "ES256 ",
        "RS256\\u0000",
        "ES384",
        "ES512",
        "Ed25519",
        "RS384",
        "RS512",
        "PS256",
        "HS256",
        "HS384",
        "HS512",
        "ES256",
        "RS256",
        "EdDSA",
    ];
    for key_alg in Alg::ALL {
        let mut corpus = AttackCorpus::for_alg(key_alg);
        for alg in names.into_iter().filter(|name| *name != key_alg.name()) {
            corpus.add_header_field("alg", &format!("\"{alg}\""), ALG);
            let unsigned = format!(
                "{}.{}.",
                encode(
                    to_json(&with_field(
                        corpus.valid_header(),
                        "alg",
                        &format!("\"{alg}\"")
                    ))
                    .as_bytes()
                ),
                encode(b"{}")
            );
            corpus.add_token(
                &format!("alg {alg:?} and an empty signature"),
                unsigned,
                NOT_COMPACT,
            );
        }
        for json in ["null", "1", r#"["ES256"]"#, "true", "{}"] {
            corpus.add_header_field("alg", json, jws_error(JwsError::Member("alg")));
        }
        let without_alg = to_json(&without_field(corpus.valid_header(), "alg"));
        corpus.add_raw_header("alg absent", without_alg.as_bytes(), ALG);
        corpus.assert_all_rejected();
    }
}

#[test]
fn rejects_hmac_keyed_with_public_key() {
    for key_alg in Alg::ALL {
        let mut corpus = AttackCorpus::for_alg(key_alg);
        let pem = corpus.keys.pem(&corpus.kid).unwrap().to_owned();
        let spki = pem_to_der(&pem);
        let jwks = corpus.keys.jwks().to_owned();
        let jwk = serde_json::from_str::<Value>(&jwks).unwrap()["keys"][0].to_string();
        let public = cached_keyring(key_alg).keys[0].public.clone();
        let secrets: [(&str, &[u8]); 7] = [
            ("PEM", pem.as_bytes()),
            (
                "PEM without its trailing newline",
                pem.trim_end().as_bytes(),
            ),
            ("DER", &spki),
            ("JWK", jwk.as_bytes()),
            ("JWKS", jwks.as_bytes()),
            ("raw public key", &public),
            ("nothing", b""),
        ];
        for (name, secret) in secrets {
            let mac = |header: String| {
                let message = format!(
                    "{}.{}",
                    encode(header.as_bytes()),
                    encode(to_json(&claims()).as_bytes())
                );
                let mac = hmac::sign(
                    &hmac::Key::new(hmac::HMAC_SHA256, secret),
                    message.as_bytes(),
                );
                format!("{message}.{}", encode(mac.as_ref()))
            };
            corpus.add_token(
                &format!("HS256 keyed by our {name}"),
                mac(to_json(&with_field(
                    corpus.valid_header(),
                    "alg",
                    r#""HS256""#,
                ))),
                ALG,
            );
            // With the key's real algorithm in the header, the MAC is rejected as an invalid
            // signature.
            corpus.add_token(
                &format!("a MAC labeled as {}, keyed by {name}", key_alg.name()),
                mac(to_json(&corpus.valid_header())),
                SIGNATURE,
            );
        }
        corpus.assert_all_rejected();
    }
}

fn pem_to_der(pem: &str) -> Vec<u8> {
    let lines: String = pem
        .lines()
        .filter(|line| !line.starts_with("-----"))
        .collect();
    STANDARD.decode(lines).unwrap()
}

/// In a keyring with one key per algorithm, a token must verify only if both `alg` and `kid` match
/// the key that signed it.
#[test]
fn token_verifies_only_with_its_signing_key() {
    let mut keyring = Keyring {
        generation: 1,
        keys: Vec::new(),
    };
    for alg in Alg::ALL {
        let mut key = cached_keyring(alg).keys[0].clone();
        key.state = SigningKeyState::Verifying;
        keyring.keys.push(key);
    }
    let all_keys = SigningKeys::load(&keyring, &secret_ring()).unwrap();
    let mut accepted_count = 0;
    for signer in Alg::ALL {
        let keys = keys_for_alg(signer);
        for (kid_alg, kid) in Alg::ALL
            .into_iter()
            .zip(keyring.keys.iter().map(|key| &key.kid))
        {
            for alg in Alg::ALL {
                let token = sign(
                    &keys,
                    to_json(&header_for_alg(alg, kid)).as_bytes(),
                    to_json(&claims()).as_bytes(),
                );
                let result = all_keys.verify(&token, expectations()).map(|_| ());
                let expected = match (alg == kid_alg, kid_alg == signer) {
                    (true, true) => Ok(()),
                    (true, false) => Err(SIGNATURE),
                    (false, _) => Err(ALG),
                };
                assert_eq!(
                    result, expected,
                    "signed with {signer:?}, kid of {kid_alg:?}, alg {alg:?}"
                );
                accepted_count += usize::from(result.is_ok());
            }
        }
    }
    assert_eq!(accepted_count, 3);
    let result = all_keys.mint(crate::tokens::fixtures::mint_params(
        &crate::tokens::fixtures::session(),
        &curfew_model::domain::Policy::default(),
    ));
    assert_eq!(
        result.unwrap_err(),
        MintError::NoSigningKey,
        "the keyring has no signing key"
    );
}

/// Replaces a valid token's signature with each forgery and asserts that the token is rejected.
fn assert_forgeries_rejected(
    mut corpus: AttackCorpus,
    forge: impl Fn(&[u8]) -> Vec<(&'static str, Vec<u8>)>,
) {
    let valid_token = corpus.valid_token();
    let (message, signature) = valid_token.rsplit_once('.').unwrap();
    let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
    let common = [
        ("one byte", vec![0]),
        ("all ones", vec![0xff; signature.len()]),
        ("all zeros", vec![0; signature.len()]),
        ("half", signature[..signature.len() / 2].to_vec()),
        (
            "truncated by one byte",
            signature[..signature.len() - 1].to_vec(),
        ),
        ("extended by zero", [&signature[..], &[0]].concat()),
        ("extended in front", [&[0], &signature[..]].concat()),
        ("twice", [&signature[..], &signature].concat()),
        ("reversed", signature.iter().rev().copied().collect()),
    ];
    for (name, forged) in common.into_iter().chain(forge(&signature)) {
        assert_ne!(
            forged, signature,
            "{name}: the forgery equals the valid signature"
        );
        corpus.add_token(
            &format!("signature: {name}"),
            format!("{message}.{}", encode(&forged)),
            SIGNATURE,
        );
    }
    let (header, _) = message.split_once('.').unwrap();
    let tampered_claims = encode(to_json(&with_field(claims(), "sub", r#""root""#)).as_bytes());
    corpus.add_token(
        "the signature of other claims",
        format!("{header}.{tampered_claims}.{}", encode(&signature)),
        SIGNATURE,
    );
    corpus.assert_all_rejected();
}

/// The order of P-256 (FIPS 186-4 D.1.2.3).
pub(super) const P256_ORDER: [u8; 32] = [
    0xff, 0xff, 0xff, 0xff, 0x00, 0x00, 0x00, 0x00, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
    0xbc, 0xe6, 0xfa, 0xad, 0xa7, 0x17, 0x9e, 0x84, 0xf3, 0xb9, 0xca, 0xc2, 0xfc, 0x63, 0x25, 0x51,
];

#[test]
fn rejects_forged_p256_signatures() {
    let zero = [0; 32];
    let one = [&[0; 31][..], &[1]].concat();
    assert_forgeries_rejected(AttackCorpus::for_alg(Alg::Es256), |signature| {
        let (r, s) = signature.split_at(32);
        vec![
            ("r is 0", [&zero[..], s].concat()),
            ("s is 0", [r, &zero].concat()),
            ("r and s are 1", [&one[..], &one].concat()),
            ("r is n", [&P256_ORDER[..], s].concat()),
            ("s is n", [r, &P256_ORDER].concat()),
            ("r and s are n", [P256_ORDER, P256_ORDER].concat()),
            ("r and s are swapped", [s, r].concat()),
            ("DER", der_signature(r, s)),
            ("r and s of 33 bytes", [&[0], r, &[0], s].concat()),
        ]
    });
}

/// The order of the base point of Ed25519, little-endian (RFC 8032 section 5.1).
const ED25519_ORDER: [u8; 32] = [
    0xed, 0xd3, 0xf5, 0x5c, 0x1a, 0x63, 0x12, 0x58, 0xd6, 0x9c, 0xf7, 0xa2, 0xde, 0xf9, 0xde, 0x14,
    0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x10,
];

#[test]
fn rejects_forged_ed25519_signatures() {
    // The neutral element has small order, so some verifiers accept a signature built from it for
    // any message.
    let neutral = [&[1][..], &[0; 31]].concat();
    assert_forgeries_rejected(AttackCorpus::for_alg(Alg::EdDsa), |signature| {
        let (r, s) = signature.split_at(32);
        vec![
            (
                "non-canonical s + L",
                [r, &add_little_endian(s, &ED25519_ORDER)].concat(),
            ),
            ("s is L", [r, &ED25519_ORDER].concat()),
            ("s is 0", [r, &[0; 32]].concat()),
            ("r is neutral", [&neutral, s].concat()),
            ("r is neutral, s is 0", [&neutral[..], &[0; 32]].concat()),
            ("r and s are swapped", [s, r].concat()),
        ]
    });
}

fn add_little_endian(left: &[u8], right: &[u8]) -> Vec<u8> {
    let mut carry = 0;
    let digits = left.iter().zip(right).map(|(left, right)| {
        let sum = u16::from(*left) + u16::from(*right) + carry;
        carry = sum >> 8;
        u8::try_from(sum & 0xff).unwrap()
    });
    digits.collect()
}

#[test]
fn rejects_forged_rsa_signatures() {
    let record = &cached_keyring(Alg::Rs256).keys[0];
    let private =
        RsaKeyPair::from_pkcs8(&secret_ring().unwrap(&record.kid, &record.wrapped).unwrap())
            .unwrap();
    let corpus = AttackCorpus::for_alg(Alg::Rs256);
    let valid_token = corpus.valid_token();
    let message = valid_token.rsplit_once('.').unwrap().0.to_owned();
    let sign_with_padding = |padding: &'static dyn RsaEncoding| {
        let mut signature = vec![0; private.public_modulus_len()];
        private
            .sign(
                padding,
                &SystemRandom::new(),
                message.as_bytes(),
                &mut signature,
            )
            .unwrap();
        signature
    };
    let modulus = modulus(&corpus.keys);
    assert_forgeries_rejected(corpus, |_| {
        vec![
            ("1", [&[0; 255][..], &[1]].concat()),
            ("n", modulus.clone()),
            ("n - 1", [&modulus[..255], &[modulus[255] - 1]].concat()),
            ("the padding of RS512", sign_with_padding(&RSA_PKCS1_SHA512)),
            ("the padding of PS256", sign_with_padding(&RSA_PSS_SHA256)),
        ]
    });
}

fn modulus(keys: &SigningKeys) -> Vec<u8> {
    let set: Value = serde_json::from_str(keys.jwks()).unwrap();
    URL_SAFE_NO_PAD
        .decode(set["keys"][0]["n"].as_str().unwrap())
        .unwrap()
}

/// Clusters use a fixed RSA key size and exponent, so any other key is invalid.
#[test]
fn rsa_key_with_wrong_size_fails_to_load() {
    let mut keyring = cached_keyring(Alg::Rs256).clone();
    let larger = rsa::KeyPair::generate(rsa::KeySize::Rsa3072).unwrap();
    use aws_lc_rs::signature::KeyPair as _;
    keyring.keys[0].public = larger.public_key().as_ref().to_vec();
    // Loading would also fail because of the old kid, so check that no kid can match this key.
    assert_eq!(
        public_key::thumbprint(Alg::Rs256, &keyring.keys[0].public),
        None
    );
    let error = SigningKeys::load(&keyring, &secret_ring()).unwrap_err();
    assert_eq!(
        error,
        crate::tokens::SigningKeyError::InvalidPublicKey(keyring.keys[0].kid.clone())
    );
    assert_eq!(keyring.keys[0].created_at, NOW);
}
