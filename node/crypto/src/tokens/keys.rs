//! The decrypted keyring: the signing and verification keys, and their JWKS and PEM encodings. It
//! is decoded once and shared by all threads.

use super::private::PrivateKey;
use super::public;
use super::verify::KnownJwt;
use crate::secret::{SecretRing, UnwrapError};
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
    Public(String),
    #[error("signing key {kid}: {source}")]
    Unwrap { kid: String, source: UnwrapError },
    #[error("signing key {0}: the private key does not match the public key")]
    Pair(String),
    #[error("signing key {0} occurs twice in the keyring")]
    Twice(String),
    #[error("the keyring has more than one active signing key")]
    Signers,
}

/// A decrypted keyring that is cheap to clone.
#[derive(Clone)]
pub struct SigningKeys(Arc<OpenKeyring>);

const EMPTY_SET: &str = r#"{"keys":[]}"#;

struct OpenKeyring {
    signer: Option<ActiveSigner>,
    known: BTreeMap<String, KidStatus>,
    /// One JWK Set for each of [`Alg::ALL`].
    jwks: [String; Alg::ALL.len()],
    jwks_of_all: String,
    /// The PEM of each published key, by kid.
    pems: BTreeMap<String, String>,
    remembered: Arc<RememberedJwts>,
    /// Distinguishes this keyring from others that share the same cache.
    epoch: u64,
}

/// A cache of verified JWTs, shared by a keyring and its successors. Keys are replaced on the Raft
/// thread, which would stall if it had to drop a full cache, because `arc_swap` visits every thread
/// for each entry.
#[derive(Default)]
struct RememberedJwts {
    /// Allocated when the first JWT is cached.
    seen: OnceLock<Seen<KnownJwt>>,
    next_epoch: AtomicU64,
}

/// Maximum number of cached JWTs. Each entry takes up to 1 KB, plus the JWT itself if another node
/// minted it.
const SEEN_MAX: usize = 65_536;

pub(super) struct ActiveSigner {
    pub(super) kid: Arc<str>,
    alg: Alg,
    key: PrivateKey,
    /// The encoded JWT header for this key, including the trailing dot.
    pub(super) header: String,
}

pub(super) enum KidStatus {
    Verifies(VerifyingKey),
    Retired,
    /// The key was withdrawn in an emergency.
    Withdrawn,
}

impl SigningKeys {
    /// Loads a keyring for access tokens. The current and next private keys are both decrypted and
    /// tested, so that a bad key is detected before the next rotation.
    pub fn open(keyring: &Keyring, ring: &SecretRing) -> Result<Self, SigningKeyError> {
        Self::open_for(keyring, ring, JwtTyp::AccessToken(()))
    }

    /// Loads a keyring that mints JWTs with the given `typ` header.
    pub fn open_for(
        keyring: &Keyring,
        ring: &SecretRing,
        typ: JwtTyp,
    ) -> Result<Self, SigningKeyError> {
        Self::open_with(keyring, ring, typ, Arc::default())
    }

    /// Loads the keyring that replaces this one. The new keyring reuses the JWT cache's memory, but
    /// ignores its existing entries.
    pub fn open_successor(
        &self,
        keyring: &Keyring,
        ring: &SecretRing,
        typ: JwtTyp,
    ) -> Result<Self, SigningKeyError> {
        Self::open_with(keyring, ring, typ, self.0.remembered.clone())
    }

    fn open_with(
        keyring: &Keyring,
        ring: &SecretRing,
        typ: JwtTyp,
        remembered: Arc<RememberedJwts>,
    ) -> Result<Self, SigningKeyError> {
        let mut known = BTreeMap::new();
        let mut signer = None;
        for record in &keyring.keys {
            let (entry, private) = open_record(record, ring)?;
            if known.insert(record.kid.clone(), entry).is_some() {
                return Err(SigningKeyError::Twice(record.kid.clone()));
            }
            if let (SigningKeyState::Signing(()), Some(key)) = (record.state, private)
                && signer
                    .replace(ActiveSigner::new(record, key, typ))
                    .is_some()
            {
                return Err(SigningKeyError::Signers);
            }
        }
        let jwks_of = |wanted: &dyn Fn(Alg) -> bool| {
            let keys = keyring
                .published()
                .filter(|record| wanted(record.alg))
                .map(public_jwk)
                .collect::<Result<Vec<_>, _>>()?;
            Ok(serde_json::to_string(&JwkSet { keys }).expect("a JWK is text and text alone"))
        };
        let [es256, rs256, eddsa] = Alg::ALL.map(|alg| jwks_of(&move |other| other == alg));
        let jwks = [es256?, rs256?, eddsa?];
        let jwks_of_all = jwks_of(&|_| true)?;
        let pems = keyring
            .published()
            .map(|record| (record.kid.clone(), public::pem(record.alg, &record.public)))
            .collect();
        Ok(Self(Arc::new(OpenKeyring {
            signer,
            known,
            jwks,
            jwks_of_all,
            pems,
            epoch: remembered.next_epoch.fetch_add(1, Ordering::Relaxed),
            remembered,
        })))
    }

    /// Returns the current signing key's ID, or `None` if the cluster has no keys yet.
    #[must_use]
    pub fn signing_kid(&self) -> Option<&str> {
        self.0.signer.as_ref().map(|signer| &*signer.kid)
    }

    /// Returns the current signing key's algorithm, or `None` if the cluster has no keys yet.
    #[must_use]
    pub fn signing_alg(&self) -> Option<Alg> {
        self.0.signer.as_ref().map(|signer| signer.alg)
    }

    /// Returns the JWK Set (RFC 7517) for the current algorithm as JSON. It lists the next,
    /// signing, and verifying keys, oldest first, and is identical on all nodes with the same
    /// keyring.
    #[must_use]
    pub fn jwks(&self) -> &str {
        self.0
            .signer
            .as_ref()
            .map_or(EMPTY_SET, |signer| self.jwks_of(signer.alg))
    }

    /// Returns the JWK Set for `alg`. While the algorithm is being changed, keys for both
    /// algorithms are published.
    #[must_use]
    pub fn jwks_of(&self, alg: Alg) -> &str {
        let documents = Alg::ALL.iter().zip(&self.0.jwks);
        documents
            .into_iter()
            .find(|(of, _)| **of == alg)
            .map_or(EMPTY_SET, |(_, document)| document)
    }

    /// Returns a JWK Set that covers all algorithms, for verifiers that select keys by kid.
    #[must_use]
    pub fn jwks_of_all(&self) -> &str {
        &self.0.jwks_of_all
    }

    /// Returns a published key as a PEM-encoded `SubjectPublicKeyInfo`.
    #[must_use]
    pub fn pem(&self, kid: &str) -> Option<&str> {
        self.0.pems.get(kid).map(String::as_str)
    }

    pub(super) fn signer(&self) -> Option<&ActiveSigner> {
        self.0.signer.as_ref()
    }

    /// Returns the JWT cache, or `None` if nothing has been cached yet.
    pub(super) fn seen(&self) -> Option<&Seen<KnownJwt>> {
        self.0.remembered.seen.get()
    }

    pub(super) fn seen_or_new(&self) -> &Seen<KnownJwt> {
        self.0.remembered.seen.get_or_init(|| Seen::new(SEEN_MAX))
    }

    /// Returns this keyring's epoch. Cached JWTs from other epochs must be ignored.
    pub(super) fn epoch(&self) -> u64 {
        self.0.epoch
    }

    pub(super) fn known(&self, kid: &str) -> Option<&KidStatus> {
        self.0.known.get(kid)
    }
}

impl fmt::Debug for SigningKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKeys")
            .field("signing", &self.signing_kid())
            .field("known", &self.0.known.keys())
            .finish()
    }
}

impl ActiveSigner {
    fn new(record: &SigningKeyRecord, key: PrivateKey, typ: JwtTyp) -> Self {
        let (kid, alg) = (&record.kid, record.alg);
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

    pub(super) fn signature_chars(&self) -> usize {
        signature_chars(self.alg)
    }
}

/// Returns the length of a base64url-encoded signature. A raw signature is 64 bytes, or 256 bytes
/// for RSA-2048.
pub(super) const fn signature_chars(alg: Alg) -> usize {
    match alg {
        Alg::Es256(()) | Alg::EdDsa(()) => 86,
        Alg::Rs256(()) => 342,
    }
}

fn open_record(
    record: &SigningKeyRecord,
    ring: &SecretRing,
) -> Result<(KidStatus, Option<PrivateKey>), SigningKeyError> {
    let verifying = VerifyingKey::from_jwk(&public_jwk(record)?)
        .map_err(|_| SigningKeyError::Public(record.kid.clone()))?;
    match record.state {
        SigningKeyState::Signing(()) | SigningKeyState::Next(()) => {
            let key = open_private(record, ring, &verifying)?;
            Ok((KidStatus::Verifies(verifying), Some(key)))
        }
        SigningKeyState::Verifying(()) | SigningKeyState::Unpublished(()) => {
            Ok((KidStatus::Verifies(verifying), None))
        }
        SigningKeyState::Retired(()) => Ok((KidStatus::Retired, None)),
        SigningKeyState::Withdrawn(()) => Ok((KidStatus::Withdrawn, None)),
    }
}

fn open_private(
    record: &SigningKeyRecord,
    ring: &SecretRing,
    verifying: &VerifyingKey,
) -> Result<PrivateKey, SigningKeyError> {
    let kid = &record.kid;
    let pkcs8 = ring
        .unwrap(kid, &record.wrapped)
        .map_err(|source| SigningKeyError::Unwrap {
            kid: kid.clone(),
            source,
        })?;
    let mismatch = || SigningKeyError::Pair(kid.clone());
    let key = PrivateKey::open(record.alg, &pkcs8).ok_or_else(mismatch)?;
    let signature = key.sign(kid).ok_or_else(mismatch)?;
    verifying
        .check_signature(kid.as_bytes(), &signature)
        .map_err(|_| mismatch())?;
    Ok(key)
}

/// Converts the public key to a JWK. Fails if its thumbprint does not match the kid.
fn public_jwk(record: &SigningKeyRecord) -> Result<Jwk, SigningKeyError> {
    public::jwk(record).ok_or_else(|| SigningKeyError::Public(record.kid.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::ClusterSecret;
    use crate::tokens::fixtures::{NOW, keyring, keyring_of, keys_of, ring};
    use crate::tokens::make_key;
    use curfew_platform::random;
    use serde_json::{Value, json};

    #[test]
    fn first_keyring_uses_the_algorithm_of_the_policy() {
        for alg in Alg::ALL {
            let keyring = keyring_of(alg);
            let [signing, next] = keyring.keys.as_slice() else {
                panic!("two keys")
            };
            assert_eq!(
                (
                    signing.state,
                    signing.signs_from,
                    signing.max_jwt_ttl_seconds
                ),
                (SigningKeyState::Signing(()), Some(NOW), 300)
            );
            assert_eq!(
                (next.state, next.signs_from, next.max_jwt_ttl_seconds),
                (SigningKeyState::Next(()), None, 0)
            );
            assert_eq!((signing.alg, next.alg), (alg, alg));
            assert_ne!(signing.kid, next.kid);
            let keys = SigningKeys::open(keyring, &ring()).unwrap();
            assert_eq!(keys.signing_kid(), Some(&*signing.kid));
        }
    }

    #[test]
    fn empty_keyring_opens_and_publishes_nothing() {
        let keys = SigningKeys::open(&Keyring::default(), &ring()).unwrap();
        assert_eq!((keys.signing_kid(), keys.jwks()), (None, r#"{"keys":[]}"#));
    }

    #[test]
    fn jwks_has_all_public_members_and_nothing_private() {
        let mut keyring = keyring();
        keyring.keys.extend((0..3).map(|_| {
            make_key(
                &ring(),
                NOW,
                SigningKeyState::Verifying(()),
                random::bytes(),
                Alg::Es256(()),
            )
        }));
        keyring.keys[3].state = SigningKeyState::Retired(());
        keyring.keys[4].state = SigningKeyState::Withdrawn(());
        let jwks: Value =
            serde_json::from_str(SigningKeys::open(&keyring, &ring()).unwrap().jwks()).unwrap();
        let expected: Vec<Value> = keyring.keys[..3]
            .iter()
            .map(|key| {
                let (x, y) = (URL_SAFE_NO_PAD.encode(&key.public[1..33]), URL_SAFE_NO_PAD.encode(&key.public[33..]));
                json!({"kty": "EC", "crv": "P-256", "x": x, "y": y, "use": "sig", "alg": "ES256", "kid": key.kid})
            })
            .collect();
        assert_eq!(jwks, json!({ "keys": expected }));
    }

    #[test]
    fn same_keyring_publishes_the_same_text() {
        let keyring = keyring();
        let other_order = SecretRing::new(vec![
            ClusterSecret::from_bytes(&[8; 32]).unwrap(),
            ClusterSecret::from_bytes(&[7; 32]).unwrap(),
        ]);
        let (one, other) = (
            SigningKeys::open(&keyring, &ring()).unwrap(),
            SigningKeys::open(&keyring, &other_order.unwrap()).unwrap(),
        );
        assert_eq!(one.jwks(), other.jwks());
    }

    /// While the algorithm is being changed, the default JWK Set follows the current signing key's
    /// algorithm.
    #[test]
    fn each_document_has_one_algorithm() {
        let mut keyring = keyring_of(Alg::Es256(())).clone();
        keyring.keys[1] = keyring_of(Alg::EdDsa(())).keys[1].clone();
        let kids = |document: &str| -> Vec<String> {
            let set: Value = serde_json::from_str(document).unwrap();
            set["keys"]
                .as_array()
                .unwrap()
                .iter()
                .map(|key| key["kid"].as_str().unwrap().to_owned())
                .collect()
        };
        let [signing, next] = [0, 1].map(|at: usize| keyring.keys[at].kid.clone());
        let keys = SigningKeys::open(&keyring, &ring()).unwrap();
        assert_eq!(keys.jwks(), keys.jwks_of(Alg::Es256(())));
        assert_eq!(kids(keys.jwks()), [&*signing]);
        assert_eq!(kids(keys.jwks_of(Alg::EdDsa(()))), [&*next]);
        assert_eq!(keys.jwks_of(Alg::Rs256(())), EMPTY_SET);
        assert_eq!(kids(keys.jwks_of_all()), [signing, next]);
        keyring.keys[0].state = SigningKeyState::Verifying(());
        keyring.keys[1].state = SigningKeyState::Signing(());
        let keys = SigningKeys::open(&keyring, &ring()).unwrap();
        assert_eq!(keys.jwks(), keys.jwks_of(Alg::EdDsa(())));
    }

    #[test]
    fn rsa_and_ed25519_keys_follow_their_standards() {
        for (alg, names) in [
            (Alg::Rs256(()), ["alg", "e", "kid", "kty", "n", "use"]),
            (Alg::EdDsa(()), ["alg", "crv", "kid", "kty", "use", "x"]),
        ] {
            let set: Value = serde_json::from_str(keys_of(alg).jwks()).unwrap();
            for (key, record) in set["keys"]
                .as_array()
                .unwrap()
                .iter()
                .zip(&keyring_of(alg).keys)
            {
                assert_eq!(key.as_object().unwrap().keys().collect::<Vec<_>>(), names);
                assert_eq!(
                    (&key["alg"], &key["use"], &key["kid"]),
                    (&json!(alg.name()), &json!("sig"), &json!(record.kid))
                );
                match alg {
                    Alg::Rs256(()) => assert_eq!(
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
    fn a_kid_is_the_thumbprint_of_its_key() {
        for alg in Alg::ALL {
            let record = &keyring_of(alg).keys[0];
            let set: Value = serde_json::from_str(keys_of(alg).jwks()).unwrap();
            let member = |name: &str| set["keys"][0][name].as_str().unwrap().to_owned();
            let text = match alg {
                Alg::Es256(()) => format!(
                    r#"{{"crv":"P-256","kty":"EC","x":"{}","y":"{}"}}"#,
                    member("x"),
                    member("y")
                ),
                Alg::Rs256(()) => format!(
                    r#"{{"e":"{}","kty":"RSA","n":"{}"}}"#,
                    member("e"),
                    member("n")
                ),
                Alg::EdDsa(()) => {
                    format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, member("x"))
                }
            };
            let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, text.as_bytes());
            assert_eq!(record.kid, URL_SAFE_NO_PAD.encode(hash));
        }
    }

    #[test]
    fn only_a_published_key_has_a_pem() {
        for alg in Alg::ALL {
            let mut keyring = keyring_of(alg).clone();
            let kids = [0, 1].map(|at: usize| keyring.keys[at].kid.clone());
            let keys = keys_of(alg);
            for kid in &kids {
                let pem = keys.pem(kid).unwrap();
                assert!(
                    pem.starts_with("-----BEGIN PUBLIC KEY-----\n")
                        && pem.ends_with("\n-----END PUBLIC KEY-----\n"),
                    "{pem}"
                );
                assert!(pem.lines().all(|line| line.len() <= 64), "{pem}");
            }
            keyring.keys[0].state = SigningKeyState::Withdrawn(());
            let keys = SigningKeys::open(&keyring, &ring()).unwrap();
            assert_eq!((keys.pem(&kids[0]), keys.pem("")), (None, None));
            assert!(keys.pem(&kids[1]).is_some());
        }
    }

    #[test]
    fn damaged_keyring_does_not_open() {
        type Damage = fn(&mut Keyring);
        /// Builds the expected error from the kids of the current and next keys.
        type Expected = fn(&str, &str) -> SigningKeyError;
        let table: &[(&str, Damage, Expected)] = &[
            (
                "another public key",
                |ring| ring.keys[0].public[40] ^= 1,
                |kid, _| SigningKeyError::Public(kid.into()),
            ),
            (
                "a short public key",
                |ring| ring.keys[0].public.truncate(64),
                |kid, _| SigningKeyError::Public(kid.into()),
            ),
            (
                "a long public key",
                |ring| ring.keys[0].public.push(0),
                |kid, _| SigningKeyError::Public(kid.into()),
            ),
            (
                "no public key",
                |ring| ring.keys[0].public.clear(),
                |kid, _| SigningKeyError::Public(kid.into()),
            ),
            (
                "a compressed public key",
                |ring| ring.keys[0].public[0] = 2,
                |kid, _| SigningKeyError::Public(kid.into()),
            ),
            (
                "a kid twice",
                |ring| ring.keys[1] = ring.keys[0].clone(),
                |kid, _| SigningKeyError::Twice(kid.into()),
            ),
            (
                "two signers",
                |ring| ring.keys[1].state = SigningKeyState::Signing(()),
                |_, _| SigningKeyError::Signers,
            ),
            (
                "a flipped bit in the private part",
                |ring| ring.keys[1].wrapped.ciphertext[20] ^= 1,
                |_, next| SigningKeyError::Unwrap {
                    kid: next.into(),
                    source: UnwrapError::Damaged,
                },
            ),
            (
                "the private part of the other key",
                |ring| ring.keys[0].wrapped = ring.keys[1].wrapped.clone(),
                |kid, _| SigningKeyError::Unwrap {
                    kid: kid.into(),
                    source: UnwrapError::Damaged,
                },
            ),
        ];
        for (name, damage, expected) in table {
            let whole = keyring();
            let mut damaged = whole.clone();
            damage(&mut damaged);
            let error = SigningKeys::open(&damaged, &ring()).err();
            assert_eq!(
                error,
                Some(expected(&whole.keys[0].kid, &whole.keys[1].kid)),
                "{name}"
            );
        }
    }

    #[test]
    fn wrong_private_key_is_found_before_it_signs() {
        for alg in Alg::ALL {
            let mut keyring = keyring_of(alg).clone();
            let kid = keyring.keys[0].kid.clone();
            let others = Alg::ALL.map(|alg| {
                let next = &keyring_of(alg).keys[1];
                ring().unwrap(&next.kid, &next.wrapped).unwrap()
            });
            for wrong in others
                .into_iter()
                .chain([b"no PKCS#8".to_vec(), Vec::new()])
            {
                keyring.keys[0].wrapped = ring().wrap(&kid, &wrong, random::bytes());
                assert_eq!(
                    SigningKeys::open(&keyring, &ring()).err(),
                    Some(SigningKeyError::Pair(kid.clone()))
                );
            }
        }
    }

    #[test]
    fn key_with_wrong_algorithm_does_not_open() {
        for own in Alg::ALL {
            for said in Alg::ALL.into_iter().filter(|alg| *alg != own) {
                let mut keyring = keyring_of(own).clone();
                keyring.keys[1].alg = said;
                assert_eq!(
                    SigningKeys::open(&keyring, &ring()).err(),
                    Some(SigningKeyError::Public(keyring.keys[1].kid.clone())),
                    "{own:?} said {said:?}"
                );
            }
        }
    }

    #[test]
    fn another_cluster_secret_opens_nothing() {
        let stranger = SecretRing::new(vec![ClusterSecret::from_bytes(&[9; 32]).unwrap()]).unwrap();
        let error = SigningKeys::open(&keyring(), &stranger).unwrap_err();
        assert!(
            matches!(
                error,
                SigningKeyError::Unwrap {
                    source: UnwrapError::UnknownSecret(_),
                    ..
                }
            ),
            "{error}"
        );
    }

    #[test]
    fn nothing_private_is_printed() {
        let keyring = keyring();
        let keys = SigningKeys::open(&keyring, &ring()).unwrap();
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
