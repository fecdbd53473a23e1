//! The replicated signing keys. Public keys are stored in plaintext, and private keys are
//! encrypted.

use crate::domain::Timestamp;
use crate::tagged;
use serde::{Deserialize, Serialize};

tagged! {
    /// A signature algorithm (RFC 7518).
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Alg {
        /// ECDSA with P-256 and SHA-256.
        1 => Es256,
        /// RSASSA-PKCS1-v1_5 with SHA-256, 2048 bits.
        2 => Rs256,
        /// Ed25519 (RFC 8037).
        3 => EdDsa,
    }
}

tagged! {
    /// The `typ` header of a JWT.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum JwtTyp {
        /// `at+jwt`: an access token (RFC 9068).
        1 => AccessToken,
        /// `JWT`, for verifiers that accept no other type.
        2 => Plain,
    }
}

impl JwtTyp {
    /// Returns the header value.
    pub fn name(self) -> &'static str {
        match self {
            Self::AccessToken => "at+jwt",
            Self::Plain => "JWT",
        }
    }
}

impl Alg {
    pub const ALL: [Self; 3] = [Self::Es256, Self::Rs256, Self::EdDsa];

    /// Returns the JOSE algorithm name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Es256 => "ES256",
            Self::Rs256 => "RS256",
            Self::EdDsa => "EdDSA",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|alg| alg.name() == name)
    }
}

tagged! {
    /// A stage in a signing key's lifecycle.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum SigningKeyState {
        /// Published, but does not sign yet.
        1 => Next,
        /// Signs new JWTs.
        2 => Signing,
        /// Only verifies JWTs that it has signed.
        3 => Verifying,
        /// Neither signs nor verifies.
        4 => Retired,
        /// Withdrawn in an emergency. JWTs signed with it are rejected.
        5 => Withdrawn,
        /// No longer published, because every JWT that it signed has expired. It still verifies
        /// expired JWTs that are exchanged for new ones.
        6 => Unpublished,
    }
}

impl SigningKeyState {
    /// Returns the name used in the API and CLI, which report unpublished keys as `verifying`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Next => "next",
            Self::Signing => "signing",
            Self::Verifying | Self::Unpublished => "verifying",
            Self::Retired => "retired",
            Self::Withdrawn => "withdrawn",
        }
    }
}

/// A private key, encrypted under the cluster secret (AEAD).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedSigningKey {
    /// The ID of the cluster secret used for encryption. The ID is derived from the secret but
    /// doesn't reveal it.
    pub secret_id: [u8; 8],
    /// Unique per encryption.
    pub nonce: [u8; 12],
    /// The encrypted PKCS#8 document, followed by the authentication tag.
    pub ciphertext: Vec<u8>,
}

impl WrappedSigningKey {
    /// Returns the placeholder that replaces a deleted private key.
    pub fn to_tombstone(&self) -> Self {
        Self {
            secret_id: self.secret_id,
            nonce: [0; 12],
            ciphertext: Vec::new(),
        }
    }
}

impl std::fmt::Debug for WrappedSigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("WrappedSigningKey(..)")
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SigningKeyRecord {
    /// RFC 7638 thumbprint, base64url.
    pub kid: String,
    pub alg: Alg,
    pub state: SigningKeyState,
    pub created_at: Timestamp,
    pub signs_from: Option<Timestamp>,
    pub signed_until: Option<Timestamp>,
    /// When the key can be unpublished, because its last JWT has expired for every verifier. Set
    /// when the key stops signing.
    pub unpublished_at: Option<Timestamp>,
    /// When the key can be retired, because its last JWT can no longer be exchanged. Set when the
    /// key stops signing.
    pub retires_at: Option<Timestamp>,
    /// The longest lifetime of any JWT signed with this key.
    pub max_jwt_ttl_seconds: u64,
    /// The public key. ES256: the uncompressed point (65 bytes: 4, x, y). EdDSA: the 32 bytes of
    /// the key. RS256: `RSAPublicKey` in DER.
    pub public: Vec<u8>,
    pub wrapped: WrappedSigningKey,
}

impl SigningKeyRecord {
    /// Returns whether this is the current or next signing key. Only those two need a private key.
    pub fn is_signing_or_next(&self) -> bool {
        matches!(self.state, SigningKeyState::Signing | SigningKeyState::Next)
    }
}

/// All signing keys.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Keyring {
    /// Increases with each change. Commands specify the generation that they expect and are
    /// rejected on a mismatch.
    pub generation: u64,
    /// Ordered from oldest to newest.
    pub keys: Vec<SigningKeyRecord>,
}

impl Keyring {
    pub fn signing(&self) -> Option<&SigningKeyRecord> {
        self.keys
            .iter()
            .find(|key| matches!(key.state, SigningKeyState::Signing))
    }

    pub fn next(&self) -> Option<&SigningKeyRecord> {
        self.keys
            .iter()
            .find(|key| matches!(key.state, SigningKeyState::Next))
    }

    pub fn get(&self, kid: &str) -> Option<&SigningKeyRecord> {
        self.keys.iter().find(|key| key.kid == kid)
    }

    /// Returns whether the key with this ID can still verify JWTs, including expired JWTs that may
    /// be exchanged.
    pub fn can_verify(&self, kid: &str) -> bool {
        self.get(kid).is_some_and(|key| {
            !matches!(
                key.state,
                SigningKeyState::Retired | SigningKeyState::Withdrawn
            )
        })
    }

    /// Returns the longest lifetime of any JWT that may still be unexpired.
    pub fn longest_jwt_ttl_seconds(&self) -> u64 {
        self.published()
            .map(|key| key.max_jwt_ttl_seconds)
            .max()
            .unwrap_or(0)
    }

    /// Returns the longest lifetime of any JWT that can still be verified, including expired JWTs
    /// that may be exchanged.
    pub fn longest_verifiable_jwt_ttl_seconds(&self) -> u64 {
        let unpublished = self
            .keys
            .iter()
            .filter(|key| matches!(key.state, SigningKeyState::Unpublished));
        self.published()
            .chain(unpublished)
            .map(|key| key.max_jwt_ttl_seconds)
            .max()
            .unwrap_or(0)
    }

    /// Returns the keys in the `Next`, `Signing`, and `Verifying` states.
    pub fn published(&self) -> impl Iterator<Item = &SigningKeyRecord> {
        self.keys.iter().filter(|key| {
            matches!(
                key.state,
                SigningKeyState::Next | SigningKeyState::Signing | SigningKeyState::Verifying
            )
        })
    }
}
