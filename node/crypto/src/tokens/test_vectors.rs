//! Checks our PEM encoding against the Wycheproof test vectors. Their signatures are tested in
//! `curfew_verifier::jwt`.

use super::public_key;
use curfew_model::domain::Alg;
use serde_json::Value;

fn parse_test_groups(text: &str) -> Vec<Value> {
    let vectors: Value = serde_json::from_str(text).expect("the vectors are valid JSON");
    vectors["testGroups"]
        .as_array()
        .expect("the vectors have groups")
        .clone()
}

#[test]
fn pem_matches_wycheproof_vectors() {
    let cases: [(&str, Alg, &[&str]); 3] = [
        (
            wycheproof::ecdsa::TestName::EcdsaSecp256r1Sha256P1363.json_data(),
            Alg::Es256,
            &["publicKey", "uncompressed"],
        ),
        (
            wycheproof::eddsa::TestName::Ed25519.json_data(),
            Alg::EdDsa,
            &["publicKey", "pk"],
        ),
        (
            wycheproof::rsa_pkcs1_verify::TestName::Rsa2048Sha256.json_data(),
            Alg::Rs256,
            &["publicKeyAsn"],
        ),
    ];
    for (text, alg, path) in cases {
        for group in parse_test_groups(text) {
            let public = path.iter().fold(&group, |value, name| &value[name]);
            let public = decode_hex(public.as_str().expect("each group has a public key"));
            assert_eq!(
                Some(public_key::pem(alg, &public).as_str()),
                group["publicKeyPem"].as_str()
            );
        }
    }
}

fn decode_hex(text: &str) -> Vec<u8> {
    let digit = |digit: u8| char::from(digit).to_digit(16).expect("a hexadecimal digit");
    text.as_bytes()
        .chunks(2)
        .map(|pair| u8::try_from(digit(pair[0]) * 16 + digit(pair[1])).unwrap())
        .collect()
}
