//! Compares our PEM files with those of the public Wycheproof vectors. Tests of
//! `curfew_verifier::jwt` check the signatures of the vectors.

use super::public;
use curfew_core::domain::Alg;
use serde_json::Value;

fn groups(file: &str) -> Vec<Value> {
    let Some(text) = test_skip::wycheproof(file) else {
        return Vec::new();
    };
    let vectors: Value = serde_json::from_slice(&text).expect("the vectors have their known form");
    vectors["testGroups"]
        .as_array()
        .expect("the vectors have groups")
        .clone()
}

#[test]
fn pem_equals_that_of_wycheproof() {
    let table: [(&str, Alg, &[&str]); 3] = [
        (
            "ecdsa_secp256r1_sha256_p1363_test.json",
            Alg::Es256(()),
            &["publicKey", "uncompressed"],
        ),
        ("ed25519_test.json", Alg::EdDsa(()), &["publicKey", "pk"]),
        (
            "rsa_signature_2048_sha256_test.json",
            Alg::Rs256(()),
            &["publicKeyAsn"],
        ),
    ];
    for (file, alg, path) in table {
        for group in groups(file) {
            let public = path.iter().fold(&group, |value, name| &value[name]);
            let public = hex(public.as_str().expect("each group has a public key"));
            assert_eq!(
                Some(public::pem(alg, &public).as_str()),
                group["publicKeyPem"].as_str()
            );
        }
    }
}

fn hex(text: &str) -> Vec<u8> {
    let digit = |digit: u8| char::from(digit).to_digit(16).expect("a hexadecimal digit");
    text.as_bytes()
        .chunks(2)
        .map(|pair| u8::try_from(digit(pair[0]) * 16 + digit(pair[1])).unwrap())
        .collect()
}
