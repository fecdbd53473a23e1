//! The cluster secret and the keys derived from it. Only the cluster's nodes know the secret.
//!
//! A separate key is derived for each purpose, using HKDF-SHA256 (RFC 5869) with a distinct label.
//! Every encrypted value in the state is identified by an [`Owner`], so that all of them can be
//! enumerated.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{hkdf, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_model::domain::{Owner, SealedSecret, TokenHash, WrappedSigningKey};
use curfew_platform::random;
use std::collections::BTreeMap;
use std::fmt;

pub const SECRET_MIN_BYTES: usize = 32;
/// Maximum number of cluster secrets that can be configured on a node.
pub const SECRETS_MAX: usize = 8;

const LABEL_WRAP: &[u8] = b"curfew wrap v1";
const LABEL_SEAL: &[u8] = b"curfew seal v1";
const LABEL_PEER: &[u8] = b"curfew peer v1";
const LABEL_LOG: &[u8] = b"curfew log v1";
const LABEL_ADMIT: &[u8] = b"curfew admit v1";
const LABEL_BACKUP: &[u8] = b"curfew backup v1";
const LABEL_ID: &[u8] = b"curfew secret-id v1";

/// Generates a 256-bit secret, encoded as 43 characters that need no escaping in a shell or an
/// environment file.
pub fn generate() -> String {
    URL_SAFE_NO_PAD.encode(random::bytes::<32>())
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// The secret is too short. Contains its length in bytes.
    #[error("a cluster secret needs at least {SECRET_MIN_BYTES} bytes, but this one has {0}")]
    TooShort(usize),
    #[error("there is no cluster secret")]
    Missing,
    #[error("at most {SECRETS_MAX} cluster secrets are allowed, but there are {0}")]
    TooMany(usize),
    #[error("the same cluster secret occurs twice")]
    Duplicate,
}

/// An error from decrypting a private key or a sealed secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecryptError {
    /// This node does not have the required cluster secret. Contains the secret's hex-encoded ID.
    #[error("it is encrypted with cluster secret {0}, which this node does not have")]
    UnknownSecret(String),
    /// The ciphertext was modified, or was encrypted for a different [`Owner`].
    #[error("it is damaged, or was encrypted for another kid or write")]
    Damaged,
}

/// A cluster secret and its derived keys.
pub struct ClusterSecret {
    /// The raw secret, which is sent to joining nodes.
    bytes: Vec<u8>,
    id: [u8; 8],
    /// Encrypts the signing keys.
    wrap_key: [u8; 32],
    /// Used to derive an encryption key for each scope of sealed secrets.
    seal_prk: hkdf::Prk,
    /// Used to derive a key for each backup.
    backup_prk: hkdf::Prk,
    /// Used to derive an [`AdmissionSecret`] for each node ID.
    admission_prk: hkdf::Prk,
    peer_key: [u8; 32],
    log_key: [u8; 32],
}

/// Invitation credentials derived from the cluster secret. They let an operator admit an empty node
/// that already has the secret.
pub struct AdmissionSecret {
    /// The invitation's public ID.
    pub id: [u8; 12],
    pub secret: [u8; 32],
}

impl ClusterSecret {
    /// Derives all keys from a raw secret of at least [`SECRET_MIN_BYTES`] bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SecretError> {
        if bytes.len() < SECRET_MIN_BYTES {
            return Err(SecretError::TooShort(bytes.len()));
        }
        let root = hkdf::Salt::none(hkdf::HKDF_SHA256).extract(bytes);
        let seal_prk =
            hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &derive::<32>(&root, LABEL_SEAL));
        let backup_prk =
            hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &derive::<32>(&root, LABEL_BACKUP));
        let admission_prk =
            hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &derive::<32>(&root, LABEL_ADMIT));
        let id = derive(&root, LABEL_ID);
        let peer_key = derive(&root, LABEL_PEER);
        let log_key = derive(&root, LABEL_LOG);
        Ok(Self {
            bytes: bytes.to_vec(),
            id,
            wrap_key: derive(&root, LABEL_WRAP),
            seal_prk,
            backup_prk,
            admission_prk,
            peer_key,
            log_key,
        })
    }
}

/// Associated data for encrypted session keys.
const AAD_SESSION_KEY: &[u8] = b"session key";
/// Associated data for encrypted CA keys.
const AAD_CA_KEY: &[u8] = b"ca key";
const LABEL_WEBHOOK_SECRET: &[u8] = b"webhook secret";

impl ClusterSecret {
    /// Returns the encryption key and associated data for `owner`.
    fn cipher<'a>(&self, owner: &'a Owner) -> (LessSafeKey, Aad<&'a [u8]>) {
        let (key, aad): ([u8; 32], &[u8]) = match owner {
            Owner::SigningKey(kid) => (self.wrap_key, kid.as_bytes()),
            // Session and non-session keys share a cipher, so that reclassifying a key does not
            // require re-encrypting it.
            Owner::SessionKey(token) | Owner::PlainKey(token) => {
                (derive(&self.seal_prk, &token.0), AAD_SESSION_KEY)
            }
            Owner::ShownSecret((scope, body_hash)) => (derive(&self.seal_prk, scope), body_hash),
            Owner::CaKey(fingerprint) => (derive(&self.seal_prk, fingerprint), AAD_CA_KEY),
            Owner::WebhookSecret(name) => (
                derive(&self.seal_prk, LABEL_WEBHOOK_SECRET),
                name.as_bytes(),
            ),
        };
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("an AES-256 key is 32 bytes");
        (LessSafeKey::new(key), Aad::from(aad))
    }

    fn encrypt(&self, owner: &Owner, plaintext: &[u8], nonce: [u8; 12]) -> SealedSecret {
        let (key, aad) = self.cipher(owner);
        let mut ciphertext = plaintext.to_vec();
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut ciphertext)
            .expect("stored values are within the AES-GCM size limit");
        SealedSecret {
            secret_id: self.id,
            nonce,
            ciphertext,
        }
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSecret({})", hex(&self.id))
    }
}

struct OutputLength(usize);

impl hkdf::KeyType for OutputLength {
    fn len(&self) -> usize {
        self.0
    }
}

fn derive<const N: usize>(root: &hkdf::Prk, label: &[u8]) -> [u8; N] {
    let mut key = [0; N];
    let info = [label];
    root.expand(&info, OutputLength(N))
        .and_then(|okm| okm.fill(&mut key))
        .expect("HKDF-SHA256 yields up to 8160 bytes");
    key
}

/// This node's cluster secrets. The first one is used for encryption, and all of them for
/// decryption. Peer authentication uses every secret that both nodes have, regardless of order.
#[derive(Debug)]
pub struct SecretRing {
    secrets: Vec<ClusterSecret>,
}

impl SecretRing {
    /// Creates a ring from 1 to [`SECRETS_MAX`] distinct secrets.
    pub fn new(secrets: Vec<ClusterSecret>) -> Result<Self, SecretError> {
        if secrets.is_empty() {
            return Err(SecretError::Missing);
        }
        if secrets.len() > SECRETS_MAX {
            return Err(SecretError::TooMany(secrets.len()));
        }
        let ring = Self { secrets };
        if ring.secrets_by_id().len() < ring.secrets.len() {
            Err(SecretError::Duplicate)
        } else {
            Ok(ring)
        }
    }

    /// Returns the secrets' IDs, starting with the one used for encryption. An ID reveals nothing
    /// about its secret.
    pub fn ids(&self) -> Vec<[u8; 8]> {
        self.secrets.iter().map(|secret| secret.id).collect()
    }

    /// Returns the raw secrets to send to a joining node.
    pub fn reveal(&self) -> Vec<Vec<u8>> {
        self.secrets
            .iter()
            .map(|secret| secret.bytes.clone())
            .collect()
    }

    /// Derives the credentials that an empty node uses to request admission, one per cluster secret
    /// in ring order. `node_id` is that node's configured ID.
    pub fn admission_secrets(&self, node_id: u64) -> Vec<AdmissionSecret> {
        self.admission_secrets_for(&node_id.to_be_bytes())
    }

    /// Like [`Self::admission_secrets`], for any `subject`, such as the hash of the root API key.
    pub fn admission_secrets_for(&self, subject: &[u8]) -> Vec<AdmissionSecret> {
        let label = |prefix: &[u8]| [prefix, subject].concat();
        let derive_credentials = |secret: &ClusterSecret| AdmissionSecret {
            id: derive(&secret.admission_prk, &label(b"id")),
            secret: derive(&secret.admission_prk, &label(b"secret")),
        };
        self.secrets.iter().map(derive_credentials).collect()
    }

    /// Returns the ID of the secret used for encryption.
    pub fn first_id(&self) -> [u8; 8] {
        self.secrets
            .first()
            .expect("a ring has at least one secret")
            .id
    }

    /// Derives the peer authentication key from all secrets that this node shares with the peer, or
    /// returns `None` if they share none. `peer_ids` lists the secrets that the peer claims to
    /// have.
    ///
    /// The proof must cover the IDs that both sides sent, or a man-in-the-middle could remove IDs
    /// to weaken it. The shared secrets are sorted by ID so that both sides derive the same key.
    pub fn peer_key(&self, peer_ids: &[[u8; 8]]) -> Option<PeerKey> {
        let key_material: Vec<u8> = self
            .secrets_by_id()
            .into_iter()
            .filter(|(id, _)| peer_ids.contains(id))
            .flat_map(|(_, secret)| secret.peer_key)
            .collect();
        (!key_material.is_empty())
            .then(|| PeerKey(hmac::Key::new(hmac::HMAC_SHA256, &key_material)))
    }

    /// Returns the key used to pseudonymize IDs in logs. It is derived from the first secret, so
    /// appending a secret does not change the resulting tags.
    pub fn log_key(&self) -> LogKey {
        let first = self
            .secrets
            .first()
            .expect("a ring has at least one secret");
        LogKey(hmac::Key::new(hmac::HMAC_SHA256, &first.log_key))
    }

    /// Encrypts a value with the first secret. `nonce` must be random and never reused.
    ///
    /// # Panics
    /// Panics if the value exceeds the AES-GCM limit of 64 GiB.
    pub fn encrypt(&self, owner: &Owner, plaintext: &[u8], nonce: [u8; 12]) -> SealedSecret {
        self.secrets
            .first()
            .expect("a ring has at least one secret")
            .encrypt(owner, plaintext, nonce)
    }

    /// Encrypts a value with the secret identified by `secret_id`.
    pub(crate) fn encrypt_with_secret(
        &self,
        secret_id: &[u8; 8],
        owner: &Owner,
        plaintext: &[u8],
        nonce: [u8; 12],
    ) -> Result<SealedSecret, DecryptError> {
        Ok(self
            .find_secret(secret_id)?
            .encrypt(owner, plaintext, nonce))
    }

    /// Decrypts a value produced by [`encrypt`](Self::encrypt) for the same owner, on any node with
    /// the same secret.
    pub fn decrypt(&self, owner: &Owner, sealed: &SealedSecret) -> Result<Vec<u8>, DecryptError> {
        let (key, aad) = self.find_secret(&sealed.secret_id)?.cipher(owner);
        let mut bytes = sealed.ciphertext.clone();
        let nonce = Nonce::assume_unique_for_key(sealed.nonce);
        let plaintext = key.open_in_place(nonce, aad, &mut bytes);
        let length = plaintext.map_err(|_| DecryptError::Damaged)?.len();
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Encrypts a private signing key. See [`encrypt`](Self::encrypt).
    pub fn wrap(&self, kid: &str, pkcs8: &[u8], nonce: [u8; 12]) -> WrappedSigningKey {
        self.encrypt(&Owner::SigningKey(kid.to_owned()), pkcs8, nonce)
            .into()
    }

    /// Encrypts a private signing key with the given secret. Returns `None` if this node does not
    /// have that secret.
    pub fn wrap_with_secret(
        &self,
        secret_id: &[u8; 8],
        kid: &str,
        pkcs8: &[u8],
        nonce: [u8; 12],
    ) -> Option<WrappedSigningKey> {
        let owner = Owner::SigningKey(kid.to_owned());
        let sealed = self.encrypt_with_secret(secret_id, &owner, pkcs8, nonce);
        sealed.ok().map(Into::into)
    }

    /// Decrypts a private key produced by [`wrap`](Self::wrap) for the same `kid`.
    pub fn unwrap(&self, kid: &str, wrapped: &WrappedSigningKey) -> Result<Vec<u8>, DecryptError> {
        self.decrypt(&Owner::SigningKey(kid.to_owned()), &wrapped.clone().into())
    }

    /// Re-encrypts a private key with the first secret, or returns `None` if it already uses that
    /// secret. `nonce` must be random and never reused.
    pub fn rewrap(
        &self,
        kid: &str,
        wrapped: &WrappedSigningKey,
        nonce: [u8; 12],
    ) -> Result<Option<WrappedSigningKey>, DecryptError> {
        if wrapped.secret_id == self.first_id() {
            return Ok(None);
        }
        Ok(Some(self.wrap(kid, &self.unwrap(kid, wrapped)?, nonce)))
    }

    /// Encrypts a secret issued by an idempotent write, so that a retry can return it again. The
    /// key is derived from the write's scope, and the ciphertext is bound to the hash of the
    /// request body. `nonce` must be random and never reused.
    pub fn seal(
        &self,
        scope: &[u8; 32],
        body_hash: &[u8; 32],
        issued_secret: &[u8; 32],
        nonce: [u8; 12],
    ) -> SealedSecret {
        self.encrypt(
            &Owner::ShownSecret((*scope, *body_hash)),
            issued_secret,
            nonce,
        )
    }

    /// Encrypts the key under which an application stores a session. `nonce` must be random and
    /// never reused.
    pub fn seal_key(&self, key_hash: &[u8; 32], key: &[u8], nonce: [u8; 12]) -> SealedSecret {
        self.encrypt(&Owner::SessionKey(TokenHash(*key_hash)), key, nonce)
    }

    /// Decrypts a key produced by [`seal_key`](Self::seal_key). Returns `None` if the cluster
    /// secret is missing or the ciphertext is corrupt.
    pub fn unseal_key(&self, key_hash: &[u8; 32], sealed: &SealedSecret) -> Option<Vec<u8>> {
        self.decrypt(&Owner::SessionKey(TokenHash(*key_hash)), sealed)
            .ok()
    }

    /// Decrypts a secret produced by [`seal`](Self::seal) for the same write.
    pub fn unseal(
        &self,
        scope: &[u8; 32],
        body_hash: &[u8; 32],
        sealed: &SealedSecret,
    ) -> Result<[u8; 32], DecryptError> {
        let issued_secret = self.decrypt(&Owner::ShownSecret((*scope, *body_hash)), sealed)?;
        <[u8; 32]>::try_from(issued_secret).map_err(|_| DecryptError::Damaged)
    }

    /// Derives a backup's encryption key from its random `salt` and the secret identified by `id`.
    pub fn backup_key(&self, id: &[u8; 8], salt: &[u8; 32]) -> Result<[u8; 32], DecryptError> {
        self.find_secret(id)
            .map(|secret| derive(&secret.backup_prk, salt))
    }

    fn find_secret(&self, id: &[u8; 8]) -> Result<&ClusterSecret, DecryptError> {
        self.secrets
            .iter()
            .find(|secret| secret.id == *id)
            .ok_or_else(|| DecryptError::UnknownSecret(hex(id)))
    }

    fn secrets_by_id(&self) -> BTreeMap<[u8; 8], &ClusterSecret> {
        self.secrets
            .iter()
            .map(|secret| (secret.id, secret))
            .collect()
    }
}

/// The key that two peers use to prove that they know their shared cluster secrets.
#[derive(Clone)]
pub struct PeerKey(hmac::Key);

impl PeerKey {
    /// Computes the HMAC-SHA256 of the handshake transcript.
    pub fn prove(&self, transcript: &[u8]) -> [u8; 32] {
        let tag = hmac::sign(&self.0, transcript);
        tag.as_ref()
            .try_into()
            .expect("an HMAC-SHA256 tag is 32 bytes")
    }

    /// Verifies `proof` against `transcript` in constant time.
    pub fn verify(&self, transcript: &[u8], proof: &[u8]) -> bool {
        hmac::verify(&self.0, transcript, proof).is_ok()
    }
}

impl fmt::Debug for PeerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerKey(..)")
    }
}

/// Maps IDs to stable tags that are safe to log because they do not reveal the ID.
#[derive(Clone)]
pub struct LogKey(hmac::Key);

impl LogKey {
    /// Returns the tag for `bytes` as 12 hex digits.
    pub fn tag(&self, bytes: &[u8]) -> String {
        let tag = hmac::sign(&self.0, bytes);
        hex(tag
            .as_ref()
            .get(..6)
            .expect("an HMAC-SHA256 tag is 32 bytes"))
    }
}

impl fmt::Debug for LogKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogKey(..)")
    }
}

/// Encodes `bytes` as lowercase hex.
pub fn hex(bytes: &[u8]) -> String {
    let digit =
        |nibble: u8| char::from_digit(u32::from(nibble), 16).expect("a nibble is less than 16");
    bytes
        .iter()
        .flat_map(|byte| [digit(byte >> 4), digit(byte & 15)])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn secret(byte: u8) -> ClusterSecret {
        ClusterSecret::from_bytes(&[byte; 32]).unwrap()
    }

    fn ring(bytes: &[u8]) -> SecretRing {
        SecretRing::new(bytes.iter().copied().map(secret).collect()).unwrap()
    }

    #[test]
    fn invalid_secrets_are_rejected() {
        assert_eq!(
            ClusterSecret::from_bytes(&[1; 31]).unwrap_err(),
            SecretError::TooShort(31)
        );
        assert_eq!(
            SecretRing::new(Vec::new()).unwrap_err(),
            SecretError::Missing
        );
        assert_eq!(
            SecretRing::new(vec![secret(1), secret(2), secret(1)]).unwrap_err(),
            SecretError::Duplicate
        );
        assert_eq!(
            SecretRing::new((0..9).map(secret).collect()).unwrap_err(),
            SecretError::TooMany(9)
        );
    }

    /// Derived values must never change, because stored keys and mixed-version clusters depend on
    /// them. The expected values were computed independently with Python's `hmac` and
    /// `cryptography`.
    #[test]
    fn derived_values_match_test_vectors() {
        let ring = ring(&[7]);
        assert_eq!(hex(&ring.ids()[0]), "17395f7048c3b61b");
        assert_eq!(
            hex(&ring.peer_key(&ring.ids()).unwrap().prove(b"hello")),
            "a7837c5ec3b1120a56b2856699f81c0a88faecf8b61d458d677999cf51e561b3"
        );
        assert_eq!(ring.log_key().tag(b"ses_"), "7a27be4e0db9");
        assert_eq!(
            hex(&ring.wrap("kid", b"pkcs8", [9; 12]).ciphertext),
            "4c9689be0f5d182836b5a81435d72c42b56af307ae"
        );
        let backup_key = ring.backup_key(&ring.ids()[0], &[1; 32]).unwrap();
        assert_eq!(
            hex(&backup_key),
            "cd6ad28367a82acf59c005ec0ca279598647a02c2fb9beddc415ef8aca629e0f"
        );
        let sealed = hex(&ring.seal(&[1; 32], &[2; 32], &[3; 32], [9; 12]).ciphertext);
        assert_eq!(
            sealed,
            "c205051d50fdc9e0266f6ac67b6e433291a96dcf34923fd231c93753da202f08d01249d35121361a033c3593d866a6b1"
        );
    }

    #[test]
    fn rewrapped_key_decrypts_without_old_secret() {
        let wrapped = ring(&[1]).wrap("kid", b"private", [3; 12]);
        let rewrapped = ring(&[2, 1])
            .rewrap("kid", &wrapped, [4; 12])
            .unwrap()
            .unwrap();
        assert_eq!(ring(&[2]).unwrap("kid", &rewrapped).unwrap(), b"private");
        assert_eq!(ring(&[2, 1]).rewrap("kid", &rewrapped, [5; 12]), Ok(None));
        assert_eq!(
            ring(&[2]).rewrap("kid", &wrapped, [5; 12]),
            Err(DecryptError::UnknownSecret(hex(&secret(1).id)))
        );
        assert_eq!(
            ring(&[2, 1]).rewrap("other", &wrapped, [5; 12]),
            Err(DecryptError::Damaged)
        );
    }

    #[test]
    fn first_secret_encrypts_and_all_decrypt() {
        let wrapped = ring(&[1, 2]).wrap("kid", b"private", [3; 12]);
        assert_eq!(wrapped.secret_id, secret(1).id);
        assert_eq!(ring(&[2, 1]).unwrap("kid", &wrapped).unwrap(), b"private");
        assert_eq!(
            ring(&[2]).unwrap("kid", &wrapped),
            Err(DecryptError::UnknownSecret(hex(&secret(1).id)))
        );
        assert_eq!(
            ring(&[1]).unwrap("other", &wrapped),
            Err(DecryptError::Damaged)
        );
    }

    /// During a secret rotation, some nodes lack the new secret while others have already dropped
    /// the old one.
    #[test]
    fn peer_proof_covers_all_shared_secrets() {
        let key = |local: &[u8], remote: &[u8]| ring(local).peer_key(&ring(remote).ids());
        let proof =
            |local: &[u8], remote: &[u8]| key(local, remote).map(|key| key.prove(b"challenge"));
        for (local, remote) in [
            (&[1, 2][..], &[2, 1][..]),
            (&[1], &[1, 2]),
            (&[2, 1], &[3, 1]),
            (&[2, 1, 4], &[1, 2, 3]),
            (&[1], &[1]),
        ] {
            assert_eq!(
                proof(local, remote),
                proof(remote, local),
                "{local:?} {remote:?}"
            );
            assert!(proof(local, remote).is_some());
        }
        assert!(key(&[1], &[2]).is_none() && ring(&[1]).peer_key(&[]).is_none());
        // Knowing only one of two shared secrets is not enough to produce a valid proof.
        assert_ne!(proof(&[1, 2], &[1, 2]), proof(&[1], &[1]));
        assert_ne!(proof(&[1, 2], &[1, 2]), proof(&[2], &[2]));
        let proof = proof(&[1, 2], &[2, 1]).unwrap();
        let verifies = |transcript: &[u8], proof: &[u8]| {
            key(&[2, 1], &[1, 2]).unwrap().verify(transcript, proof)
        };
        assert!(
            verifies(b"challenge", &proof)
                && !verifies(b"challenge!", &proof)
                && !verifies(b"challenge", &proof[..31])
        );
    }

    #[test]
    fn log_tags_change_only_with_the_first_secret() {
        assert_eq!(
            ring(&[1]).log_key().tag(b"a"),
            ring(&[1, 2]).log_key().tag(b"a")
        );
        assert_ne!(
            ring(&[1, 2]).log_key().tag(b"a"),
            ring(&[2, 1]).log_key().tag(b"a")
        );
    }

    #[test]
    fn unseal_requires_matching_scope_and_body() {
        let scope = [1; 32];
        let body_hash = [2; 32];
        let issued_secret = [3; 32];
        let sealed = ring(&[1, 2]).seal(&scope, &body_hash, &issued_secret, [4; 12]);
        assert_eq!(
            ring(&[2, 1]).unseal(&scope, &body_hash, &sealed),
            Ok(issued_secret)
        );
        assert_eq!(
            ring(&[2]).unseal(&scope, &body_hash, &sealed),
            Err(DecryptError::UnknownSecret(hex(&secret(1).id)))
        );
        assert_eq!(
            ring(&[1]).unseal(&[9; 32], &body_hash, &sealed),
            Err(DecryptError::Damaged),
            "different scope"
        );
        assert_eq!(
            ring(&[1]).unseal(&scope, &[9; 32], &sealed),
            Err(DecryptError::Damaged),
            "different body"
        );
        assert!(
            !sealed.ciphertext.windows(4).any(|window| window == [3; 4]),
            "the ciphertext must not contain the plaintext"
        );
    }

    #[test]
    fn debug_output_omits_secrets() {
        let ring = ring(&[1]);
        let id = hex(&secret(1).id);
        assert_eq!(
            format!("{ring:?}"),
            format!("SecretRing {{ secrets: [ClusterSecret({id})] }}")
        );
        assert_eq!(
            format!(
                "{:?} {:?}",
                ring.peer_key(&ring.ids()).unwrap(),
                ring.log_key()
            ),
            "PeerKey(..) LogKey(..)"
        );
    }

    proptest! {
        #[test]
        fn unwrap_detects_any_flipped_bit(kid in "[A-Za-z0-9_-]{1,64}", body: Vec<u8>, nonce: [u8; 12], flip: prop::sample::Index) {
            let ring = ring(&[1]);
            let wrapped = ring.wrap(&kid, &body, nonce);
            prop_assert_eq!(ring.unwrap(&kid, &wrapped), Ok(body));

            let mut flipped = wrapped.clone();
            let bit = flip.index(8 * (wrapped.nonce.len() + wrapped.ciphertext.len()));
            let byte = bit / 8;
            let mask = 1 << (bit % 8);
            match byte.checked_sub(wrapped.nonce.len()) {
                None => flipped.nonce[byte] ^= mask,
                Some(index) => flipped.ciphertext[index] ^= mask,
            }
            prop_assert_eq!(ring.unwrap(&kid, &flipped), Err(DecryptError::Damaged));
        }

        #[test]
        fn unwrapping_any_bytes_never_panics(kid in ".*", ciphertext: Vec<u8>, nonce: [u8; 12]) {
            let wrapped = WrappedSigningKey { secret_id: secret(1).id, nonce, ciphertext };
            prop_assert!(ring(&[1]).unwrap(&kid, &wrapped).is_err());
        }
    }
}
