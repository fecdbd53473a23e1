//! Tests each supported algorithm against invalid `alg` values, algorithm confusion, and forged
//! signatures.

use super::{ALG, Corpus, NOT_COMPACT, SIGNATURE, der, jws};
use crate::tokens::fixtures::{
    NOW, claims, encode, expect, header_of, keyring_of, keys_of, object, ring, sign, with, without,
};
use crate::tokens::{MintError, SigningKeys};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA512, RSA_PSS_SHA256, RsaEncoding, RsaKeyPair};
use aws_lc_rs::{hmac, rsa};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use curfew_model::domain::{Alg, Keyring, SigningKeyState};
use curfew_verifier::jwt::JwsError;
use serde_json::Value;

#[test]
fn group_1_alg() {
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
    for own in Alg::ALL {
        let mut corpus = Corpus::for_alg(own);
        for alg in names.into_iter().filter(|name| *name != own.name()) {
            corpus.header("alg", &format!("\"{alg}\""), ALG);
            let unsigned = format!(
                "{}.{}.",
                encode(object(&with(corpus.head(), "alg", &format!("\"{alg}\""))).as_bytes()),
                encode(b"{}")
            );
            corpus.token(
                &format!("alg {alg:?} and an empty signature"),
                unsigned,
                NOT_COMPACT,
            );
        }
        for json in ["null", "1", r#"["ES256"]"#, "true", "{}"] {
            corpus.header("alg", json, jws(JwsError::Member("alg")));
        }
        let absent = object(&without(corpus.head(), "alg"));
        corpus.raw_header("alg absent", absent.as_bytes(), ALG);
        corpus.all_are_refused();
    }
}

#[test]
fn group_2_public_key_used_as_shared_secret() {
    for own in Alg::ALL {
        let mut corpus = Corpus::for_alg(own);
        let pem = corpus.keys.pem(&corpus.kid).unwrap().to_owned();
        let spki = spki(&pem);
        let jwks = corpus.keys.jwks().to_owned();
        let jwk = serde_json::from_str::<Value>(&jwks).unwrap()["keys"][0].to_string();
        let public = keyring_of(own).keys[0].public.clone();
        let secrets: [(&str, &[u8]); 7] = [
            ("PEM", pem.as_bytes()),
            ("PEM without its last line end", pem.trim_end().as_bytes()),
            ("DER", &spki),
            ("JWK", jwk.as_bytes()),
            ("JWKS", jwks.as_bytes()),
            ("public part", &public),
            ("nothing", b""),
        ];
        for (name, secret) in secrets {
            let mac = |head: String| {
                let message = format!(
                    "{}.{}",
                    encode(head.as_bytes()),
                    encode(object(&claims()).as_bytes())
                );
                let mac = hmac::sign(
                    &hmac::Key::new(hmac::HMAC_SHA256, secret),
                    message.as_bytes(),
                );
                format!("{message}.{}", encode(mac.as_ref()))
            };
            corpus.token(
                &format!("HS256 keyed by our {name}"),
                mac(object(&with(corpus.head(), "alg", r#""HS256""#))),
                ALG,
            );
            // With the key's real algorithm in the header, the MAC is rejected as an invalid
            // signature.
            corpus.token(
                &format!("a MAC called {}, keyed by {name}", own.name()),
                mac(object(&corpus.head())),
                SIGNATURE,
            );
        }
        corpus.all_are_refused();
    }
}

fn spki(pem: &str) -> Vec<u8> {
    let lines: String = pem
        .lines()
        .filter(|line| !line.starts_with("-----"))
        .collect();
    STANDARD.decode(lines).unwrap()
}

/// In a keyring with one key per algorithm, a token must verify only if both `alg` and `kid` match
/// the key that signed it.
#[test]
fn token_passes_only_under_its_own_key() {
    let mut keyring = Keyring {
        generation: 1,
        keys: Vec::new(),
    };
    for alg in Alg::ALL {
        let mut key = keyring_of(alg).keys[0].clone();
        key.state = SigningKeyState::Verifying(());
        keyring.keys.push(key);
    }
    let together = SigningKeys::open(&keyring, &ring()).unwrap();
    let mut passed = 0;
    for signer in Alg::ALL {
        let keys = keys_of(signer);
        for (named, kid) in Alg::ALL
            .into_iter()
            .zip(keyring.keys.iter().map(|key| &key.kid))
        {
            for alg in Alg::ALL {
                let token = sign(
                    &keys,
                    object(&header_of(alg, kid)).as_bytes(),
                    object(&claims()).as_bytes(),
                );
                let verified = together.verify(&token, expect()).map(|_| ());
                let expected = match (alg == named, named == signer) {
                    (true, true) => Ok(()),
                    (true, false) => Err(SIGNATURE),
                    (false, _) => Err(ALG),
                };
                assert_eq!(
                    verified, expected,
                    "signed with {signer:?}, kid of {named:?}, alg {alg:?}"
                );
                passed += usize::from(verified.is_ok());
            }
        }
    }
    assert_eq!(passed, 3);
    let nobody = together.mint(crate::tokens::fixtures::mint(
        &crate::tokens::fixtures::session(),
        &curfew_model::domain::Policy::default(),
    ));
    assert_eq!(
        nobody.unwrap_err(),
        MintError::NoSigningKey,
        "none of them signs"
    );
}

/// Replaces a valid token's signature with each forgery and asserts that the token is rejected.
fn all_forged(mut corpus: Corpus, forge: impl Fn(&[u8]) -> Vec<(&'static str, Vec<u8>)>) {
    let good = corpus.good();
    let (message, signature) = good.rsplit_once('.').unwrap();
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
        assert_ne!(forged, signature, "{name}: this is the good signature");
        corpus.token(
            &format!("signature: {name}"),
            format!("{message}.{}", encode(&forged)),
            SIGNATURE,
        );
    }
    let (head, _) = message.split_once('.').unwrap();
    let other = encode(object(&with(claims(), "sub", r#""root""#)).as_bytes());
    corpus.token(
        "the signature of other claims",
        format!("{head}.{other}.{}", encode(&signature)),
        SIGNATURE,
    );
    corpus.all_are_refused();
}

/// The order of P-256 (FIPS 186-4 D.1.2.3).
pub(super) const P256_ORDER: [u8; 32] = [
    0xff, 0xff, 0xff, 0xff, 0x00, 0x00, 0x00, 0x00, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
    0xbc, 0xe6, 0xfa, 0xad, 0xa7, 0x17, 0x9e, 0x84, 0xf3, 0xb9, 0xca, 0xc2, 0xfc, 0x63, 0x25, 0x51,
];

#[test]
fn group_11_signatures_of_p256() {
    let zero = [0; 32];
    let one = [&[0; 31][..], &[1]].concat();
    all_forged(Corpus::for_alg(Alg::Es256(())), |good| {
        let (r, s) = good.split_at(32);
        vec![
            ("r is 0", [&zero[..], s].concat()),
            ("s is 0", [r, &zero].concat()),
            ("r and s are 1", [&one[..], &one].concat()),
            ("r is n", [&P256_ORDER[..], s].concat()),
            ("s is n", [r, &P256_ORDER].concat()),
            ("r and s are n", [P256_ORDER, P256_ORDER].concat()),
            ("r and s are changed about", [s, r].concat()),
            ("DER", der(r, s)),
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
fn group_11_signatures_of_ed25519() {
    // The neutral element has small order, so some verifiers accept a signature built from it for
    // any message.
    let neutral = [&[1][..], &[0; 31]].concat();
    all_forged(Corpus::for_alg(Alg::EdDsa(())), |good| {
        let (r, s) = good.split_at(32);
        vec![
            ("s + L, the other s", [r, &plus(s, &ED25519_ORDER)].concat()),
            ("s is L", [r, &ED25519_ORDER].concat()),
            ("s is 0", [r, &[0; 32]].concat()),
            ("r is neutral", [&neutral, s].concat()),
            ("r is neutral, s is 0", [&neutral[..], &[0; 32]].concat()),
            ("r and s are changed about", [s, r].concat()),
        ]
    });
}

fn plus(one: &[u8], other: &[u8]) -> Vec<u8> {
    let mut carry = 0;
    let digits = one.iter().zip(other).map(|(one, other)| {
        let sum = u16::from(*one) + u16::from(*other) + carry;
        carry = sum >> 8;
        u8::try_from(sum & 0xff).unwrap()
    });
    digits.collect()
}

#[test]
fn group_11_signatures_of_rsa() {
    let record = &keyring_of(Alg::Rs256(())).keys[0];
    let private =
        RsaKeyPair::from_pkcs8(&ring().unwrap(&record.kid, &record.wrapped).unwrap()).unwrap();
    let corpus = Corpus::for_alg(Alg::Rs256(()));
    let good = corpus.good();
    let message = good.rsplit_once('.').unwrap().0.to_owned();
    let signed = |padding: &'static dyn RsaEncoding| {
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
    all_forged(corpus, |_| {
        vec![
            ("1", [&[0; 255][..], &[1]].concat()),
            ("n", modulus.clone()),
            ("n - 1", [&modulus[..255], &[modulus[255] - 1]].concat()),
            ("the padding of RS512", signed(&RSA_PKCS1_SHA512)),
            ("the padding of PS256", signed(&RSA_PSS_SHA256)),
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
fn rsa_key_of_another_size_does_not_open() {
    let mut keyring = keyring_of(Alg::Rs256(())).clone();
    let larger = rsa::KeyPair::generate(rsa::KeySize::Rsa3072).unwrap();
    use aws_lc_rs::signature::KeyPair as _;
    keyring.keys[0].public = larger.public_key().as_ref().to_vec();
    let error = SigningKeys::open(&keyring, &ring()).unwrap_err();
    assert_eq!(
        error,
        crate::tokens::SigningKeyError::Public(keyring.keys[0].kid.clone())
    );
    assert_eq!(keyring.keys[0].created_at, NOW);
}
