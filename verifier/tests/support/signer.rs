//! A JWT signer for tests and benchmarks.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256,
    RsaKeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

/// A private key and its public JWK.
pub(crate) struct Signer {
    pub(crate) kid: String,
    pub(crate) jwk: Value,
    private_key: PrivateKey,
}

enum PrivateKey {
    Es256(Box<EcdsaKeyPair>),
    EdDsa(Ed25519KeyPair),
    Rs256(RsaKeyPair),
}

impl Signer {
    pub(crate) fn new(alg: &str, kid: &str) -> Self {
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let (private_key, mut jwk) = match alg {
            "ES256" => {
                let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
                let point = pair.public_key().as_ref().to_vec();
                (
                    PrivateKey::Es256(Box::new(pair)),
                    json!({"kty": "EC", "crv": "P-256", "x": encode(&point[1..33]), "y": encode(&point[33..])}),
                )
            }
            "EdDSA" => {
                let pair = Ed25519KeyPair::generate().expect("a key");
                let x = encode(pair.public_key().as_ref());
                (
                    PrivateKey::EdDsa(pair),
                    json!({"kty": "OKP", "crv": "Ed25519", "x": x}),
                )
            }
            "RS256" => {
                let pair = RsaKeyPair::generate(KeySize::Rsa2048).expect("a key");
                let public = pair.public_key();
                let number = |bytes: &[u8]| encode(bytes);
                let jwk = json!({"kty": "RSA", "n": number(public.modulus().big_endian_without_leading_zero()), "e": number(public.exponent().big_endian_without_leading_zero())});
                (PrivateKey::Rs256(pair), jwk)
            }
            other => panic!("no algorithm {other}"),
        };
        for (name, value) in [("use", "sig"), ("alg", alg), ("kid", kid)] {
            jwk[name] = json!(value);
        }
        Self {
            kid: kid.to_owned(),
            jwk,
            private_key,
        }
    }

    pub(crate) fn alg(&self) -> &str {
        self.jwk["alg"].as_str().expect("the JWK has an alg")
    }

    /// Signs a JWT with these claims.
    pub(crate) fn jwt(&self, claims: &Value) -> String {
        self.sign(
            &json!({"alg": self.alg(), "typ": "at+jwt", "kid": self.kid}).to_string(),
            &claims.to_string(),
        )
    }

    /// Signs an arbitrary header and payload.
    pub(crate) fn sign(&self, header: &str, payload: &str) -> String {
        let message = format!(
            "{}.{}",
            URL_SAFE_NO_PAD.encode(header),
            URL_SAFE_NO_PAD.encode(payload)
        );
        let signature = match &self.private_key {
            PrivateKey::Es256(pair) => pair
                .sign(&SystemRandom::new(), message.as_bytes())
                .expect("a signature")
                .as_ref()
                .to_vec(),
            PrivateKey::EdDsa(pair) => pair.sign(message.as_bytes()).as_ref().to_vec(),
            PrivateKey::Rs256(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(
                    &RSA_PKCS1_SHA256,
                    &SystemRandom::new(),
                    message.as_bytes(),
                    &mut signature,
                )
                .expect("a signature");
                signature
            }
        };
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

pub(crate) fn jwks(signers: &[&Signer]) -> String {
    let keys: Vec<&Value> = signers.iter().map(|signer| &signer.jwk).collect();
    json!({ "keys": keys }).to_string()
}
