//! The decrypted keyring: the signing and verification keys, and their JWKS and PEM encodings. It
//! is decoded once and shared by all threads.

use super::private_key::PrivateKey;
use super::public_key;
use super::verify::CachedJwt;
use crate::secret::{DecryptError, SecretRing};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{Alg, JwtTyp, Keyring, SigningKeyRecord, SigningKeyState};
use curfew_verifier::jwt::VerifyingKey;
use curfew_verifier::seen::Seen;
use jsonwebtoken::jwk::{Jwk, JwkSet};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// An error from loading a keyring.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SigningKeyError {
    /// The public key is invalid for the record's algorithm, or its thumbprint does not match the
    /// kid.
    #[error("signing key {0}: the public key does not match the kid")]
    InvalidPublicKey(String),
    #[error("signing key {kid}: {source}")]
    Decrypt { kid: String, source: DecryptError },
    #[error("signing key {0}: the private key does not match the public key")]
    KeyPairMismatch(String),
    #[error("signing key {0} occurs twice in the keyring")]
    DuplicateKid(String),
    #[error("the keyring has more than one active signing key")]
    MultipleSigners,
}

/// A decrypted keyring that is cheap to clone.
#[derive(Clone)]
pub struct SigningKeys(Arc<DecryptedKeyring>);

const EMPTY_JWKS: &str = r#"{"keys":[]}"#;

struct DecryptedKeyring {
    signer: Option<ActiveSigner>,
    statuses: BTreeMap<String, KeyStatus>,
    /// One JWK Set for each of [`Alg::ALL`].
    jwks: [String; Alg::ALL.len()],
    combined_jwks: String,
    /// The PEM of each published key, by kid.
    pems: BTreeMap<String, String>,
    cache: Arc<VerifiedJwtCache>,
    /// Distinguishes this keyring from others that share the same cache.
    epoch: u64,
}

/// A cache of verified JWTs, shared by a keyring and its successors. Keys are replaced on the Raft
/// thread, which would stall if it had to drop a full cache, because `arc_swap` visits every thread
/// for each entry.
#[derive(Default)]
struct VerifiedJwtCache {
    /// Allocated when the first JWT is cached.
    entries: OnceLock<Seen<CachedJwt>>,
    next_epoch: AtomicU64,
}

/// Maximum number of cached JWTs. Each entry takes up to 1 KB, plus the JWT itself if another node
/// minted it.
const CACHED_JWTS_MAX: usize = 65_536;

pub(super) struct ActiveSigner {
    pub(super) kid: Arc<str>,
    alg: Alg,
    key: PrivateKey,
    /// The encoded JWT header for this key, including the trailing dot.
    pub(super) header: String,
}

pub(super) enum KeyStatus {
    Valid(VerifyingKey),
    Retired,
    /// The key was withdrawn in an emergency.
    Withdrawn,
}

impl SigningKeys {
    /// Loads a keyring for access tokens. The current and next private keys are both decrypted and
    /// tested, so that a bad key is detected before the next rotation.
    pub fn load(keyring: &Keyring, secrets: &SecretRing) -> Result<Self, SigningKeyError> {
        Self::load_with_typ(keyring, secrets, JwtTyp::AccessToken)
    }

    /// Loads a keyring that mints JWTs with the given `typ` header.
    pub fn load_with_typ(
        keyring: &Keyring,
        secrets: &SecretRing,
        typ: JwtTyp,
    ) -> Result<Self, SigningKeyError> {
        Self::load_with_cache(keyring, secrets, typ, Arc::default())
    }

    /// Loads the keyring that replaces this one. The new keyring reuses the JWT cache's memory, but
    /// ignores its existing entries.
    pub fn load_successor(
        &self,
        keyring: &Keyring,
        secrets: &SecretRing,
        typ: JwtTyp,
    ) -> Result<Self, SigningKeyError> {
        Self::load_with_cache(keyring, secrets, typ, self.0.cache.clone())
    }

    fn load_with_cache(
        keyring: &Keyring,
        secrets: &SecretRing,
        typ: JwtTyp,
        cache: Arc<VerifiedJwtCache>,
    ) -> Result<Self, SigningKeyError> {
        let mut statuses = BTreeMap::new();
        let mut signer = None;
        for record in &keyring.keys {
            let (status, private_key) = load_record(record, secrets)?;
            if statuses.insert(record.kid.clone(), status).is_some() {
                return Err(SigningKeyError::DuplicateKid(record.kid.clone()));
            }
            if let (SigningKeyState::Signing, Some(key)) = (record.state, private_key)
                && signer
                    .replace(ActiveSigner::new(record, key, typ))
                    .is_some()
            {
                return Err(SigningKeyError::MultipleSigners);
            }
        }
        let build_jwks = |includes_alg: &dyn Fn(Alg) -> bool| {
            let keys = keyring
                .published()
                .filter(|record| includes_alg(record.alg))
                .map(public_jwk)
                .collect::<Result<Vec<_>, _>>()?;
            Ok(serde_json::to_string(&JwkSet { keys }).expect("a JWK contains only strings"))
        };
        let [es256, rs256, eddsa] = Alg::ALL.map(|alg| build_jwks(&move |key_alg| key_alg == alg));
        let jwks = [es256?, rs256?, eddsa?];
        let combined_jwks = build_jwks(&|_| true)?;
        let pems = keyring
            .published()
            .map(|record| {
                (
                    record.kid.clone(),
                    public_key::pem(record.alg, &record.public),
                )
            })
            .collect();
        Ok(Self(Arc::new(DecryptedKeyring {
            signer,
            statuses,
            jwks,
            combined_jwks,
            pems,
            epoch: cache.next_epoch.fetch_add(1, Ordering::Relaxed),
            cache,
        })))
    }

    /// Returns the current signing key's ID, or `None` if the cluster has no keys yet.
    pub fn signing_kid(&self) -> Option<&str> {
        self.0.signer.as_ref().map(|signer| &*signer.kid)
    }

    /// Returns the current signing key's algorithm, or `None` if the cluster has no keys yet.
    pub fn signing_alg(&self) -> Option<Alg> {
        self.0.signer.as_ref().map(|signer| signer.alg)
    }

    /// Returns the JWK Set (RFC 7517) for the current algorithm as JSON. It lists the next,
    /// signing, and verifying keys, oldest first, and is identical on all nodes with the same
    /// keyring.
    pub fn jwks(&self) -> &str {
        self.0
            .signer
            .as_ref()
            .map_or(EMPTY_JWKS, |signer| self.jwks_for_alg(signer.alg))
    }

    /// Returns the JWK Set for `alg`. While the algorithm is being changed, keys for both
    /// algorithms are published.
    pub fn jwks_for_alg(&self, alg: Alg) -> &str {
        let documents = Alg::ALL.iter().zip(&self.0.jwks);
        documents
            .into_iter()
            .find(|(document_alg, _)| **document_alg == alg)
            .map_or(EMPTY_JWKS, |(_, document)| document)
    }

    /// Returns a JWK Set that covers all algorithms, for verifiers that select keys by kid.
    pub fn combined_jwks(&self) -> &str {
        &self.0.combined_jwks
    }

    /// Returns a published key as a PEM-encoded `SubjectPublicKeyInfo`.
    pub fn pem(&self, kid: &str) -> Option<&str> {
        self.0.pems.get(kid).map(String::as_str)
    }

    pub(super) fn signer(&self) -> Option<&ActiveSigner> {
        self.0.signer.as_ref()
    }

    /// Returns the JWT cache, or `None` if nothing has been cached yet.
    pub(super) fn cache(&self) -> Option<&Seen<CachedJwt>> {
        self.0.cache.entries.get()
    }

    pub(super) fn get_or_init_cache(&self) -> &Seen<CachedJwt> {
        self.0
            .cache
            .entries
            .get_or_init(|| Seen::new(CACHED_JWTS_MAX))
    }

    /// Returns this keyring's epoch. Cached JWTs from other epochs must be ignored.
    pub(super) fn epoch(&self) -> u64 {
        self.0.epoch
    }

    pub(super) fn key_status(&self, kid: &str) -> Option<&KeyStatus> {
        self.0.statuses.get(kid)
    }
}

impl fmt::Debug for SigningKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKeys")
            .field("signing", &self.signing_kid())
            .field("known", &self.0.statuses.keys())
            .finish()
    }
}

impl ActiveSigner {
    fn new(record: &SigningKeyRecord, key: PrivateKey, typ: JwtTyp) -> Self {
        let kid = &record.kid;
        let alg = record.alg;
        // A kid is base64url, so it needs no escaping.
        let header = URL_SAFE_NO_PAD.encode(format!(
            r#"{{"alg":"{}","typ":"{}","kid":"{kid}"}}"#,
            alg.name(),
            typ.name()
        ));
        Self {
            kid: kid.as_str().into(),
            alg,
            key,
            header: header + ".",
        }
    }

    /// Signs `message` and returns the base64url-encoded signature.
    pub(super) fn sign(&self, message: &str) -> Option<String> {
        self.key.sign(message)
    }

    pub(super) fn encoded_signature_len(&self) -> usize {
        encoded_signature_len(self.alg)
    }
}

/// Returns the length of a base64url-encoded signature. A raw signature is 64 bytes, or 256 bytes
/// for RSA-2048.
pub(super) const fn encoded_signature_len(alg: Alg) -> usize {
    match alg {
        Alg::Es256 | Alg::EdDsa => 86,
        Alg::Rs256 => 342,
    }
}

fn load_record(
    record: &SigningKeyRecord,
    secrets: &SecretRing,
) -> Result<(KeyStatus, Option<PrivateKey>), SigningKeyError> {
    let verifying_key = VerifyingKey::from_jwk(&public_jwk(record)?)
        .map_err(|_| SigningKeyError::InvalidPublicKey(record.kid.clone()))?;
    match record.state {
        SigningKeyState::Signing | SigningKeyState::Next => {
            let key = decrypt_private_key(record, secrets, &verifying_key)?;
            Ok((KeyStatus::Valid(verifying_key), Some(key)))
        }
        SigningKeyState::Verifying | SigningKeyState::Unpublished => {
            Ok((KeyStatus::Valid(verifying_key), None))
        }
        SigningKeyState::Retired => Ok((KeyStatus::Retired, None)),
        SigningKeyState::Withdrawn => Ok((KeyStatus::Withdrawn, None)),
    }
}

fn decrypt_private_key(
    record: &SigningKeyRecord,
    secrets: &SecretRing,
    verifying_key: &VerifyingKey,
) -> Result<PrivateKey, SigningKeyError> {
    let kid = &record.kid;
    let pkcs8 =
        secrets
            .unwrap(kid, &record.wrapped)
            .map_err(|source| SigningKeyError::Decrypt {
                kid: kid.clone(),
                source,
            })?;
    let mismatch = || SigningKeyError::KeyPairMismatch(kid.clone());
    let key = PrivateKey::from_pkcs8(record.alg, &pkcs8).ok_or_else(mismatch)?;
    let signature = key.sign(kid).ok_or_else(mismatch)?;
    verifying_key
        .check_signature(kid.as_bytes(), &signature)
        .map_err(|_| mismatch())?;
    Ok(key)
}

/// Converts the public key to a JWK. Fails if its thumbprint does not match the kid.
fn public_jwk(record: &SigningKeyRecord) -> Result<Jwk, SigningKeyError> {
    public_key::jwk(record).ok_or_else(|| SigningKeyError::InvalidPublicKey(record.kid.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::ClusterSecret;
    use crate::tokens::fixtures::{NOW, cached_keyring, keyring, keys_for_alg, secret_ring};
    use crate::tokens::generate_signing_key;
    use curfew_platform::random;
    use serde_json::{Value, json};

    #[test]
    fn initial_keyring_uses_policy_algorithm() {
        for alg in Alg::ALL {
            let keyring = cached_keyring(alg);
            let [signing, next] = keyring.keys.as_slice() else {
                panic!("expected two keys")
            };
            assert_eq!(
                (
                    signing.state,
                    signing.signs_from,
                    signing.max_jwt_ttl_seconds
                ),
                (SigningKeyState::Signing, Some(NOW), 300)
            );
            assert_eq!(
                (next.state, next.signs_from, next.max_jwt_ttl_seconds),
                (SigningKeyState::Next, None, 0)
            );
            assert_eq!((signing.alg, next.alg), (alg, alg));
            assert_ne!(signing.kid, next.kid);
            let keys = SigningKeys::load(keyring, &secret_ring()).unwrap();
            assert_eq!(keys.signing_kid(), Some(&*signing.kid));
        }
    }

    #[test]
    fn empty_keyring_has_empty_jwks() {
        let keys = SigningKeys::load(&Keyring::default(), &secret_ring()).unwrap();
        assert_eq!((keys.signing_kid(), keys.jwks()), (None, r#"{"keys":[]}"#));
    }

    #[test]
    fn jwks_contains_only_public_fields() {
        let mut keyring = keyring();
        keyring.keys.extend((0..3).map(|_| {
            generate_signing_key(
                &secret_ring(),
                NOW,
                SigningKeyState::Verifying,
                random::bytes(),
                Alg::Es256,
            )
        }));
        keyring.keys[3].state = SigningKeyState::Retired;
        keyring.keys[4].state = SigningKeyState::Withdrawn;
        let jwks: Value =
            serde_json::from_str(SigningKeys::load(&keyring, &secret_ring()).unwrap().jwks())
                .unwrap();
        let expected: Vec<Value> = keyring.keys[..3]
            .iter()
            .map(|key| {
                let x = URL_SAFE_NO_PAD.encode(&key.public[1..33]);
                let y = URL_SAFE_NO_PAD.encode(&key.public[33..]);
                json!({"kty": "EC", "crv": "P-256", "x": x, "y": y, "use": "sig", "alg": "ES256", "kid": key.kid})
            })
            .collect();
        assert_eq!(jwks, json!({ "keys": expected }));
    }

    #[test]
    fn jwks_does_not_depend_on_secret_order() {
        let keyring = keyring();
        let reordered_secrets = SecretRing::new(vec![
            ClusterSecret::from_bytes(&[8; 32]).unwrap(),
            ClusterSecret::from_bytes(&[7; 32]).unwrap(),
        ]);
        let first = SigningKeys::load(&keyring, &secret_ring()).unwrap();
        let second = SigningKeys::load(&keyring, &reordered_secrets.unwrap()).unwrap();
        assert_eq!(first.jwks(), second.jwks());
    }

    /// While the algorithm is being changed, the default JWK Set follows the current signing key's
    /// algorithm.
    #[test]
    fn each_algorithm_has_separate_jwks() {
        let mut keyring = cached_keyring(Alg::Es256).clone();
        keyring.keys[1] = cached_keyring(Alg::EdDsa).keys[1].clone();
        let kids = |document: &str| -> Vec<String> {
            let set: Value = serde_json::from_str(document).unwrap();
            set["keys"]
                .as_array()
                .unwrap()
                .iter()
                .map(|key| key["kid"].as_str().unwrap().to_owned())
                .collect()
        };
        let [signing, next] = [0, 1].map(|index: usize| keyring.keys[index].kid.clone());
        let keys = SigningKeys::load(&keyring, &secret_ring()).unwrap();
        assert_eq!(keys.jwks(), keys.jwks_for_alg(Alg::Es256));
        assert_eq!(kids(keys.jwks()), [&*signing]);
        assert_eq!(kids(keys.jwks_for_alg(Alg::EdDsa)), [&*next]);
        assert_eq!(keys.jwks_for_alg(Alg::Rs256), EMPTY_JWKS);
        assert_eq!(kids(keys.combined_jwks()), [signing, next]);
        keyring.keys[0].state = SigningKeyState::Verifying;
        keyring.keys[1].state = SigningKeyState::Signing;
        let keys = SigningKeys::load(&keyring, &secret_ring()).unwrap();
        assert_eq!(keys.jwks(), keys.jwks_for_alg(Alg::EdDsa));
    }

    #[test]
    fn rsa_and_ed25519_jwks_have_standard_fields() {
        for (alg, names) in [
            (Alg::Rs256, ["alg", "e", "kid", "kty", "n", "use"]),
            (Alg::EdDsa, ["alg", "crv", "kid", "kty", "use", "x"]),
        ] {
            let set: Value = serde_json::from_str(keys_for_alg(alg).jwks()).unwrap();
            for (key, record) in set["keys"]
                .as_array()
                .unwrap()
                .iter()
                .zip(&cached_keyring(alg).keys)
            {
                assert_eq!(key.as_object().unwrap().keys().collect::<Vec<_>>(), names);
                assert_eq!(
                    (&key["alg"], &key["use"], &key["kid"]),
                    (&json!(alg.name()), &json!("sig"), &json!(record.kid))
                );
                match alg {
                    Alg::Rs256 => assert_eq!(
                        (&key["kty"], &key["e"], key["n"].as_str().unwrap().len()),
                        (&json!("RSA"), &json!("AQAB"), 342)
                    ),
                    _ => assert_eq!(
                        (&key["kty"], &key["crv"], key["x"].as_str().unwrap().len()),
                        (&json!("OKP"), &json!("Ed25519"), 43)
                    ),
                }
            }
        }
    }

    /// Computes the RFC 7638 thumbprint independently, as the SHA-256 of compact JSON with sorted
    /// fields.
    #[test]
    fn kid_is_key_thumbprint() {
        for alg in Alg::ALL {
            let record = &cached_keyring(alg).keys[0];
            let set: Value = serde_json::from_str(keys_for_alg(alg).jwks()).unwrap();
            let field = |name: &str| set["keys"][0][name].as_str().unwrap().to_owned();
            let text = match alg {
                Alg::Es256 => format!(
                    r#"{{"crv":"P-256","kty":"EC","x":"{}","y":"{}"}}"#,
                    field("x"),
                    field("y")
                ),
                Alg::Rs256 => format!(
                    r#"{{"e":"{}","kty":"RSA","n":"{}"}}"#,
                    field("e"),
                    field("n")
                ),
                Alg::EdDsa => {
                    format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, field("x"))
                }
            };
            let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
            assert_eq!(record.kid, URL_SAFE_NO_PAD.encode(hash));
        }
    }

    #[test]
    fn pem_is_available_only_for_published_keys() {
        for alg in Alg::ALL {
            let mut keyring = cached_keyring(alg).clone();
            let kids = [0, 1].map(|index: usize| keyring.keys[index].kid.clone());
            let keys = keys_for_alg(alg);
            for kid in &kids {
                let pem = keys.pem(kid).unwrap();
                assert!(
                    pem.starts_with("-----BEGIN PUBLIC KEY-----\n")
                        && pem.ends_with("\n-----END PUBLIC KEY-----\n"),
                    "{pem}"
                );
                assert!(pem.lines().all(|line| line.len() <= 64), "{pem}");
            }
            keyring.keys[0].state = SigningKeyState::Withdrawn;
            let keys = SigningKeys::load(&keyring, &secret_ring()).unwrap();
            assert_eq!((keys.pem(&kids[0]), keys.pem("")), (None, None));
            assert!(keys.pem(&kids[1]).is_some());
        }
    }

    #[test]
    fn corrupt_keyring_fails_to_load() {
        type CorruptFn = fn(&mut Keyring);
        /// Builds the expected error from the kids of the current and next keys.
        type ExpectedErrorFn = fn(&str, &str) -> SigningKeyError;
        let cases: &[(&str, CorruptFn, ExpectedErrorFn)] = &[
            (
                "another public key",
                |ring| ring.keys[0].public[40] ^= 1,
                |kid, _| SigningKeyError::InvalidPublicKey(kid.into()),
            ),
            (
                "a short public key",
                |ring| ring.keys[0].public.truncate(64),
                |kid, _| SigningKeyError::InvalidPublicKey(kid.into()),
            ),
            (
                "a long public key",
                |ring| ring.keys[0].public.push(0),
                |kid, _| SigningKeyError::InvalidPublicKey(kid.into()),
            ),
            (
                "no public key",
                |ring| ring.keys[0].public.clear(),
                |kid, _| SigningKeyError::InvalidPublicKey(kid.into()),
            ),
            (
                "a compressed public key",
                |ring| ring.keys[0].public[0] = 2,
                |kid, _| SigningKeyError::InvalidPublicKey(kid.into()),
            ),
            (
                "a kid twice",
                |ring| ring.keys[1] = ring.keys[0].clone(),
                |kid, _| SigningKeyError::DuplicateKid(kid.into()),
            ),
            (
                "two signers",
                |ring| ring.keys[1].state = SigningKeyState::Signing,
                |_, _| SigningKeyError::MultipleSigners,
            ),
            (
                "a flipped bit in the private key",
                |ring| ring.keys[1].wrapped.ciphertext[20] ^= 1,
                |_, next| SigningKeyError::Decrypt {
                    kid: next.into(),
                    source: DecryptError::Damaged,
                },
            ),
            (
                "another record's private key",
                |ring| ring.keys[0].wrapped = ring.keys[1].wrapped.clone(),
                |kid, _| SigningKeyError::Decrypt {
                    kid: kid.into(),
                    source: DecryptError::Damaged,
                },
            ),
        ];
        for (name, corrupt, expected) in cases {
            let intact = keyring();
            let mut corrupted = intact.clone();
            corrupt(&mut corrupted);
            let error = SigningKeys::load(&corrupted, &secret_ring()).err();
            assert_eq!(
                error,
                Some(expected(&intact.keys[0].kid, &intact.keys[1].kid)),
                "{name}"
            );
        }
    }

    #[test]
    fn mismatched_private_key_fails_to_load() {
        for alg in Alg::ALL {
            let mut keyring = cached_keyring(alg).clone();
            let kid = keyring.keys[0].kid.clone();
            let other_keys = Alg::ALL.map(|alg| {
                let next = &cached_keyring(alg).keys[1];
                secret_ring().unwrap(&next.kid, &next.wrapped).unwrap()
            });
            for wrong_key in other_keys
                .into_iter()
                .chain([b"no PKCS#8".to_vec(), Vec::new()])
            {
                keyring.keys[0].wrapped = secret_ring().wrap(&kid, &wrong_key, random::bytes());
                assert_eq!(
                    SigningKeys::load(&keyring, &secret_ring()).err(),
                    Some(SigningKeyError::KeyPairMismatch(kid.clone()))
                );
            }
        }
    }

    #[test]
    fn key_with_wrong_algorithm_fails_to_load() {
        for actual in Alg::ALL {
            for declared in Alg::ALL.into_iter().filter(|alg| *alg != actual) {
                let mut keyring = cached_keyring(actual).clone();
                keyring.keys[1].alg = declared;
                assert_eq!(
                    SigningKeys::load(&keyring, &secret_ring()).err(),
                    Some(SigningKeyError::InvalidPublicKey(
                        keyring.keys[1].kid.clone()
                    )),
                    "{actual:?} declared as {declared:?}"
                );
            }
        }
    }

    #[test]
    fn load_fails_with_wrong_cluster_secret() {
        let wrong_secrets =
            SecretRing::new(vec![ClusterSecret::from_bytes(&[9; 32]).unwrap()]).unwrap();
        let error = SigningKeys::load(&keyring(), &wrong_secrets).unwrap_err();
        assert!(
            matches!(
                error,
                SigningKeyError::Decrypt {
                    source: DecryptError::UnknownSecret(_),
                    ..
                }
            ),
            "{error}"
        );
    }

    #[test]
    fn debug_output_omits_private_keys() {
        let keyring = keyring();
        let keys = SigningKeys::load(&keyring, &secret_ring()).unwrap();
        let kids: Vec<&str> =
            std::collections::BTreeSet::from([&*keyring.keys[0].kid, &*keyring.keys[1].kid])
                .into_iter()
                .collect();
        assert_eq!(
            format!("{keys:?}"),
            format!(
                "SigningKeys {{ signing: Some({:?}), known: {kids:?} }}",
                keyring.keys[0].kid
            )
        );
    }
}
