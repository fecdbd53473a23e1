//! Generates signing keys.

use super::public_key;
use crate::secret::SecretRing;
use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
use aws_lc_rs::rsa::{self, KeySize};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
};
use curfew_model::domain::{Alg, Keyring, Policy, SigningKeyRecord, SigningKeyState, Timestamp};

/// Generates a key pair whose kid is the RFC 7638 thumbprint of the public key. The private key is
/// encrypted with the first cluster secret. `nonce` must be random and never reused.
///
/// If `state` is `Signing`, the key becomes active at `now`. The caller must set
/// `max_jwt_ttl_seconds`, which defaults to 0.
///
/// Generating an RSA key can take hundreds of milliseconds or more, so never do it on a thread that
/// serves requests.
///
/// # Panics
/// Panics if the operating system's RNG fails.
pub fn generate_signing_key(
    secrets: &SecretRing,
    now: Timestamp,
    state: SigningKeyState,
    nonce: [u8; 12],
    alg: Alg,
) -> SigningKeyRecord {
    let (kid, private, public) = loop {
        let (private, public) = match alg {
            Alg::Es256 => generate_es256(),
            Alg::Rs256 => generate_rs256(),
            Alg::EdDsa => generate_ed25519(),
        };
        let kid =
            public_key::thumbprint(alg, &public).expect("a generated public key is well-formed");
        // Retry if the kid starts with a dash (1 in 64), because command-line tools would parse it
        // as an option.
        if !kid.starts_with('-') {
            break (kid, private, public);
        }
    };
    let wrapped = secrets.wrap(&kid, &private, nonce);
    let signs_from = matches!(state, SigningKeyState::Signing).then_some(now);
    SigningKeyRecord {
        kid,
        alg,
        state,
        created_at: now,
        signs_from,
        signed_until: None,
        unpublished_at: None,
        retires_at: None,
        max_jwt_ttl_seconds: 0,
        public,
        wrapped,
    }
}

/// Generates the current and next signing keys for a new cluster, using the policy's algorithm.
/// Calls [`generate_signing_key`] twice, so it can be slow. Both nonces must be random and never
/// reused.
pub fn initial_keyring(
    secrets: &SecretRing,
    now: Timestamp,
    policy: &Policy,
    nonces: [[u8; 12]; 2],
) -> Keyring {
    let [signing_nonce, next_nonce] = nonces;
    let signing = generate_signing_key(
        secrets,
        now,
        SigningKeyState::Signing,
        signing_nonce,
        policy.jwt_alg,
    );
    let signing = SigningKeyRecord {
        max_jwt_ttl_seconds: policy.jwt_ttl_seconds,
        ..signing
    };
    Keyring {
        generation: 1,
        keys: vec![
            signing,
            generate_signing_key(
                secrets,
                now,
                SigningKeyState::Next,
                next_nonce,
                policy.jwt_alg,
            ),
        ],
    }
}

/// A PKCS#8 private key and its public key.
type EncodedKeyPair = (Vec<u8>, Vec<u8>);

fn generate_es256() -> EncodedKeyPair {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING)
        .expect("the system RNG is available");
    let private = pair
        .to_pkcs8v1()
        .expect("a generated key can be serialized");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}

fn generate_rs256() -> EncodedKeyPair {
    let pair = rsa::KeyPair::generate(KeySize::Rsa2048).expect("the system RNG is available");
    let private: Pkcs8V1Der<'_> = pair.as_der().expect("a generated key can be serialized");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}

fn generate_ed25519() -> EncodedKeyPair {
    let pair = Ed25519KeyPair::generate().expect("the system RNG is available");
    let private = pair.to_pkcs8().expect("a generated key can be serialized");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}
