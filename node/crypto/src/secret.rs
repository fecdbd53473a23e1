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
#[must_use]
pub fn new_text() -> String {
    URL_SAFE_NO_PAD.encode(random::bytes::<32>())
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// The secret is too short. Contains its length in bytes.
    #[error("a cluster secret needs at least {SECRET_MIN_BYTES} bytes, but this one has {0}")]
    TooShort(usize),
    #[error("there is no cluster secret")]
    None,
    #[error("at most {SECRETS_MAX} cluster secrets are allowed, but there are {0}")]
    TooMany(usize),
    #[error("the same cluster secret occurs twice")]
    Twice,
}

/// An error from decrypting a private key or a sealed secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnwrapError {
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
    wrap: [u8; 32],
    /// Used to derive an encryption key for each scope of sealed secrets.
    seal: hkdf::Prk,
    /// Used to derive a key for each backup.
    backup: hkdf::Prk,
    /// Used to derive an [`AdmissionSecret`] for each node ID.
    admit: hkdf::Prk,
    peer: [u8; 32],
    log: [u8; 32],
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
        let seal = hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &derive::<32>(&root, LABEL_SEAL));
        let backup =
            hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &derive::<32>(&root, LABEL_BACKUP));
        let admit = hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, &derive::<32>(&root, LABEL_ADMIT));
        let (id, peer, log) = (
            derive(&root, LABEL_ID),
            derive(&root, LABEL_PEER),
            derive(&root, LABEL_LOG),
        );
        Ok(Self {
            bytes: bytes.to_vec(),
            id,
            wrap: derive(&root, LABEL_WRAP),
            seal,
            backup,
            admit,
            peer,
            log,
        })
    }
}

/// Associated data for encrypted session keys.
const SESSION_KEY: &[u8] = b"session key";
/// Associated data for encrypted CA keys.
const CA_KEY: &[u8] = b"ca key";
const WEBHOOK_SECRET: &[u8] = b"webhook secret";

impl ClusterSecret {
    /// Returns the encryption key and associated data for `owner`.
    fn cipher<'a>(&self, owner: &'a Owner) -> (LessSafeKey, Aad<&'a [u8]>) {
        let (key, bound_to): ([u8; 32], &[u8]) = match owner {
            Owner::SigningKey(kid) => (self.wrap, kid.as_bytes()),
            // Session and non-session keys share a cipher, so that reclassifying a key does not
            // require re-encrypting it.
            Owner::SessionKey(token) | Owner::PlainKey(token) => {
                (derive(&self.seal, &token.0), SESSION_KEY)
            }
            Owner::ShownSecret((scope, body)) => (derive(&self.seal, scope), body),
            Owner::CaKey(fingerprint) => (derive(&self.seal, fingerprint), CA_KEY),
            Owner::WebhookSecret(name) => (derive(&self.seal, WEBHOOK_SECRET), name.as_bytes()),
        };
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("a key of AES-256 has 32 bytes");
        (LessSafeKey::new(key), Aad::from(bound_to))
    }

    fn encrypt(&self, owner: &Owner, bytes: &[u8], nonce: [u8; 12]) -> SealedSecret {
        let (key, bound_to) = self.cipher(owner);
        let mut ciphertext = bytes.to_vec();
        key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            bound_to,
            &mut ciphertext,
        )
        .expect("a value of the state is shorter than the limit of AES-GCM");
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

struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

fn derive<const N: usize>(root: &hkdf::Prk, label: &[u8]) -> [u8; N] {
    let mut key = [0; N];
    let info = [label];
    root.expand(&info, Length(N))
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
            return Err(SecretError::None);
        }
        if secrets.len() > SECRETS_MAX {
            return Err(SecretError::TooMany(secrets.len()));
        }
        let ring = Self { secrets };
        if ring.by_id().len() < ring.secrets.len() {
            Err(SecretError::Twice)
        } else {
            Ok(ring)
        }
    }

    /// Returns the secrets' IDs, starting with the one used for encryption. An ID reveals nothing
    /// about its secret.
    #[must_use]
    pub fn ids(&self) -> Vec<[u8; 8]> {
        self.secrets.iter().map(|secret| secret.id).collect()
    }

    /// Returns the raw secrets to send to a joining node.
    #[must_use]
    pub fn reveal(&self) -> Vec<Vec<u8>> {
        self.secrets
            .iter()
            .map(|secret| secret.bytes.clone())
            .collect()
    }

    /// Derives the credentials that an empty node uses to request admission, one per cluster secret
    /// in ring order. `node_id` is that node's configured ID.
    #[must_use]
    pub fn admission_secrets(&self, node_id: u64) -> Vec<AdmissionSecret> {
        let label = |part: &[u8]| [part, &node_id.to_be_bytes()].concat();
        let of = |secret: &ClusterSecret| AdmissionSecret {
            id: derive(&secret.admit, &label(b"id")),
            secret: derive(&secret.admit, &label(b"secret")),
        };
        self.secrets.iter().map(of).collect()
    }

    /// Returns the ID of the secret used for encryption.
    #[must_use]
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
    #[must_use]
    pub fn peer_key(&self, theirs: &[[u8; 8]]) -> Option<PeerKey> {
        let common: Vec<u8> = self
            .by_id()
            .into_iter()
            .filter(|(id, _)| theirs.contains(id))
            .flat_map(|(_, secret)| secret.peer)
            .collect();
        (!common.is_empty()).then(|| PeerKey(hmac::Key::new(hmac::HMAC_SHA256, &common)))
    }

    /// Returns the key used to pseudonymize IDs in logs. It is derived from the first secret, so
    /// appending a secret does not change the resulting tags.
    #[must_use]
    pub fn log_key(&self) -> LogKey {
        let first = self
            .secrets
            .first()
            .expect("a ring has at least one secret");
        LogKey(hmac::Key::new(hmac::HMAC_SHA256, &first.log))
    }

    /// Encrypts a value with the first secret. `nonce` must be random and never reused.
    ///
    /// # Panics
    /// Panics if the value exceeds the AES-GCM limit of 64 GiB.
    #[must_use]
    pub fn encrypt(&self, owner: &Owner, bytes: &[u8], nonce: [u8; 12]) -> SealedSecret {
        self.secrets
            .first()
            .expect("a ring has at least one secret")
            .encrypt(owner, bytes, nonce)
    }

    /// Encrypts a value with the secret identified by `secret_id`.
    pub(crate) fn encrypt_under(
        &self,
        secret_id: &[u8; 8],
        owner: &Owner,
        bytes: &[u8],
        nonce: [u8; 12],
    ) -> Result<SealedSecret, UnwrapError> {
        Ok(self.by_secret_id(secret_id)?.encrypt(owner, bytes, nonce))
    }

    /// Decrypts a value produced by [`encrypt`](Self::encrypt) for the same owner, on any node with
    /// the same secret.
    pub fn decrypt(&self, owner: &Owner, sealed: &SealedSecret) -> Result<Vec<u8>, UnwrapError> {
        let (key, bound_to) = self.by_secret_id(&sealed.secret_id)?.cipher(owner);
        let mut bytes = sealed.ciphertext.clone();
        let nonce = Nonce::assume_unique_for_key(sealed.nonce);
        let opened = key.open_in_place(nonce, bound_to, &mut bytes);
        let length = opened.map_err(|_| UnwrapError::Damaged)?.len();
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Encrypts a private signing key. See [`encrypt`](Self::encrypt).
    #[must_use]
    pub fn wrap(&self, kid: &str, pkcs8: &[u8], nonce: [u8; 12]) -> WrappedSigningKey {
        self.encrypt(&Owner::SigningKey(kid.to_owned()), pkcs8, nonce)
            .into()
    }

    /// Encrypts a private signing key with the given secret. Returns `None` if this node does not
    /// have that secret.
    #[must_use]
    pub fn wrap_under(
        &self,
        secret_id: &[u8; 8],
        kid: &str,
        pkcs8: &[u8],
        nonce: [u8; 12],
    ) -> Option<WrappedSigningKey> {
        let owner = Owner::SigningKey(kid.to_owned());
        let sealed = self.encrypt_under(secret_id, &owner, pkcs8, nonce);
        sealed.ok().map(Into::into)
    }

    /// Decrypts a private key produced by [`wrap`](Self::wrap) for the same `kid`.
    pub fn unwrap(&self, kid: &str, wrapped: &WrappedSigningKey) -> Result<Vec<u8>, UnwrapError> {
        self.decrypt(&Owner::SigningKey(kid.to_owned()), &wrapped.clone().into())
    }

    /// Re-encrypts a private key with the first secret, or returns `None` if it already uses that
    /// secret. `nonce` must be random and never reused.
    pub fn rewrap(
        &self,
        kid: &str,
        wrapped: &WrappedSigningKey,
        nonce: [u8; 12],
    ) -> Result<Option<WrappedSigningKey>, UnwrapError> {
        if wrapped.secret_id == self.first_id() {
            return Ok(None);
        }
        Ok(Some(self.wrap(kid, &self.unwrap(kid, wrapped)?, nonce)))
    }

    /// Encrypts a secret issued by an idempotent write, so that a retry can return it again. The
    /// key is derived from the write's scope, and the ciphertext is bound to the hash of the
    /// request body. `nonce` must be random and never reused.
    #[must_use]
    pub fn seal(
        &self,
        scope: &[u8; 32],
        body: &[u8; 32],
        shown: &[u8; 32],
        nonce: [u8; 12],
    ) -> SealedSecret {
        self.encrypt(&Owner::ShownSecret((*scope, *body)), shown, nonce)
    }

    /// Encrypts the key under which an application stores a session. `nonce` must be random and
    /// never reused.
    #[must_use]
    pub fn seal_key(&self, token: &[u8; 32], key: &[u8], nonce: [u8; 12]) -> SealedSecret {
        self.encrypt(&Owner::SessionKey(TokenHash(*token)), key, nonce)
    }

    /// Decrypts a key produced by [`seal_key`](Self::seal_key). Returns `None` if the cluster
    /// secret is missing or the ciphertext is corrupt.
    #[must_use]
    pub fn unseal_key(&self, token: &[u8; 32], sealed: &SealedSecret) -> Option<Vec<u8>> {
        self.decrypt(&Owner::SessionKey(TokenHash(*token)), sealed)
            .ok()
    }

    /// Decrypts a secret produced by [`seal`](Self::seal) for the same write.
    pub fn unseal(
        &self,
        scope: &[u8; 32],
        body: &[u8; 32],
        sealed: &SealedSecret,
    ) -> Result<[u8; 32], UnwrapError> {
        let shown = self.decrypt(&Owner::ShownSecret((*scope, *body)), sealed)?;
        <[u8; 32]>::try_from(shown).map_err(|_| UnwrapError::Damaged)
    }

    /// Derives a backup's encryption key from its random `salt` and the secret identified by `id`.
    pub fn backup_key(&self, id: &[u8; 8], salt: &[u8; 32]) -> Result<[u8; 32], UnwrapError> {
        self.by_secret_id(id)
            .map(|secret| derive(&secret.backup, salt))
    }

    fn by_secret_id(&self, id: &[u8; 8]) -> Result<&ClusterSecret, UnwrapError> {
        self.secrets
            .iter()
            .find(|secret| secret.id == *id)
            .ok_or_else(|| UnwrapError::UnknownSecret(hex(id)))
    }

    fn by_id(&self) -> BTreeMap<[u8; 8], &ClusterSecret> {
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
    #[must_use]
    pub fn prove(&self, transcript: &[u8]) -> [u8; 32] {
        let tag = hmac::sign(&self.0, transcript);
        tag.as_ref().try_into().expect("HMAC-SHA256 has 32 bytes")
    }

    /// Verifies `proof` against `transcript` in constant time.
    #[must_use]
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
    #[must_use]
    pub fn tag(&self, bytes: &[u8]) -> String {
        let tag = hmac::sign(&self.0, bytes);
        hex(tag.as_ref().get(..6).expect("HMAC-SHA256 has 32 bytes"))
    }
}

impl fmt::Debug for LogKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogKey(..)")
    }
}

/// Encodes `bytes` as lowercase hex.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    let digit = |half: u8| char::from_digit(u32::from(half), 16).expect("half a byte is below 16");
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
    fn invalid_secrets_are_refused() {
        assert_eq!(
            ClusterSecret::from_bytes(&[1; 31]).unwrap_err(),
            SecretError::TooShort(31)
        );
        assert_eq!(SecretRing::new(Vec::new()).unwrap_err(), SecretError::None);
        assert_eq!(
            SecretRing::new(vec![secret(1), secret(2), secret(1)]).unwrap_err(),
            SecretError::Twice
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
    fn derived_values_are_what_hkdf_says() {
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
    fn rewrapped_key_opens_without_the_old_secret() {
        let wrapped = ring(&[1]).wrap("kid", b"private", [3; 12]);
        let again = ring(&[2, 1])
            .rewrap("kid", &wrapped, [4; 12])
            .unwrap()
            .unwrap();
        assert_eq!(ring(&[2]).unwrap("kid", &again).unwrap(), b"private");
        assert_eq!(ring(&[2, 1]).rewrap("kid", &again, [5; 12]), Ok(None));
        assert_eq!(
            ring(&[2]).rewrap("kid", &wrapped, [5; 12]),
            Err(UnwrapError::UnknownSecret(hex(&secret(1).id)))
        );
        assert_eq!(
            ring(&[2, 1]).rewrap("other", &wrapped, [5; 12]),
            Err(UnwrapError::Damaged)
        );
    }

    #[test]
    fn first_secret_encrypts_and_all_decrypt() {
        let wrapped = ring(&[1, 2]).wrap("kid", b"private", [3; 12]);
        assert_eq!(wrapped.secret_id, secret(1).id);
        assert_eq!(ring(&[2, 1]).unwrap("kid", &wrapped).unwrap(), b"private");
        assert_eq!(
            ring(&[2]).unwrap("kid", &wrapped),
            Err(UnwrapError::UnknownSecret(hex(&secret(1).id)))
        );
        assert_eq!(
            ring(&[1]).unwrap("other", &wrapped),
            Err(UnwrapError::Damaged)
        );
    }

    /// During a secret rotation, some nodes lack the new secret while others have already dropped
    /// the old one.
    #[test]
    fn peers_prove_all_common_secrets() {
        let key = |own: &[u8], theirs: &[u8]| ring(own).peer_key(&ring(theirs).ids());
        let proof = |own: &[u8], theirs: &[u8]| key(own, theirs).map(|key| key.prove(b"challenge"));
        for (one, other) in [
            (&[1, 2][..], &[2, 1][..]),
            (&[1], &[1, 2]),
            (&[2, 1], &[3, 1]),
            (&[2, 1, 4], &[1, 2, 3]),
            (&[1], &[1]),
        ] {
            assert_eq!(proof(one, other), proof(other, one), "{one:?} {other:?}");
            assert!(proof(one, other).is_some());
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
    fn sealed_secret_opens_only_for_its_write() {
        let (scope, body, shown) = ([1; 32], [2; 32], [3; 32]);
        let sealed = ring(&[1, 2]).seal(&scope, &body, &shown, [4; 12]);
        assert_eq!(ring(&[2, 1]).unseal(&scope, &body, &sealed), Ok(shown));
        assert_eq!(
            ring(&[2]).unseal(&scope, &body, &sealed),
            Err(UnwrapError::UnknownSecret(hex(&secret(1).id)))
        );
        assert_eq!(
            ring(&[1]).unseal(&[9; 32], &body, &sealed),
            Err(UnwrapError::Damaged),
            "another name"
        );
        assert_eq!(
            ring(&[1]).unseal(&scope, &[9; 32], &sealed),
            Err(UnwrapError::Damaged),
            "another body"
        );
        assert!(
            !sealed.ciphertext.windows(4).any(|window| window == [3; 4]),
            "nothing of it stands there"
        );
    }

    #[test]
    fn nothing_secret_is_printed() {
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
        fn wrapped_key_opens_unless_a_bit_flips(kid in "[A-Za-z0-9_-]{1,64}", body: Vec<u8>, nonce: [u8; 12], flip: prop::sample::Index) {
            let ring = ring(&[1]);
            let wrapped = ring.wrap(&kid, &body, nonce);
            prop_assert_eq!(ring.unwrap(&kid, &wrapped), Ok(body));

            let mut flipped = wrapped.clone();
            let bit = flip.index(8 * (wrapped.nonce.len() + wrapped.ciphertext.len()));
            let (byte, mask) = (bit / 8, 1 << (bit % 8));
            match byte.checked_sub(wrapped.nonce.len()) {
                None => flipped.nonce[byte] ^= mask,
                Some(at) => flipped.ciphertext[at] ^= mask,
            }
            prop_assert_eq!(ring.unwrap(&kid, &flipped), Err(UnwrapError::Damaged));
        }

        #[test]
        fn unwrapping_any_bytes_never_panics(kid in ".*", ciphertext: Vec<u8>, nonce: [u8; 12]) {
            let wrapped = WrappedSigningKey { secret_id: secret(1).id, nonce, ciphertext };
            prop_assert!(ring(&[1]).unwrap(&kid, &wrapped).is_err());
        }
    }
}
