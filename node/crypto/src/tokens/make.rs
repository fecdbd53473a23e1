//! Generates signing keys.

use super::public;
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
#[must_use]
pub fn make_key(
    ring: &SecretRing,
    now: Timestamp,
    state: SigningKeyState,
    nonce: [u8; 12],
    alg: Alg,
) -> SigningKeyRecord {
    let (kid, private, public) = loop {
        let (private, public) = match alg {
            Alg::Es256(()) => es256(),
            Alg::Rs256(()) => rs256(),
            Alg::EdDsa(()) => ed25519(),
        };
        let kid = public::thumbprint(alg, &public)
            .expect("the public part of a key that was just made has its form");
        // Retry if the kid starts with a dash (1 in 64), because command-line tools would parse it
        // as an option.
        if !kid.starts_with('-') {
            break (kid, private, public);
        }
    };
    let wrapped = ring.wrap(&kid, &private, nonce);
    let signs_from = matches!(state, SigningKeyState::Signing(())).then_some(now);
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
#[must_use]
pub fn first_keyring(
    ring: &SecretRing,
    now: Timestamp,
    policy: &Policy,
    nonces: [[u8; 12]; 2],
) -> Keyring {
    let [one, two] = nonces;
    let signing = make_key(ring, now, SigningKeyState::Signing(()), one, policy.jwt_alg);
    let signing = SigningKeyRecord {
        max_jwt_ttl_seconds: policy.jwt_ttl_seconds,
        ..signing
    };
    Keyring {
        generation: 1,
        keys: vec![
            signing,
            make_key(ring, now, SigningKeyState::Next(()), two, policy.jwt_alg),
        ],
    }
}

/// A PKCS#8 private key and its public key.
type Made = (Vec<u8>, Vec<u8>);

fn es256() -> Made {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING)
        .expect("the operating system gives random bytes");
    let private = pair
        .to_pkcs8v1()
        .expect("a key that was just made can be written");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}

fn rs256() -> Made {
    let pair =
        rsa::KeyPair::generate(KeySize::Rsa2048).expect("the operating system gives random bytes");
    let private: Pkcs8V1Der<'_> = pair
        .as_der()
        .expect("a key that was just made can be written");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}

fn ed25519() -> Made {
    let pair = Ed25519KeyPair::generate().expect("the operating system gives random bytes");
    let private = pair
        .to_pkcs8()
        .expect("a key that was just made can be written");
    (
        private.as_ref().to_vec(),
        pair.public_key().as_ref().to_vec(),
    )
}
