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
        1 => Es256(()),
        /// RSASSA-PKCS1-v1_5 with SHA-256, 2048 bits.
        2 => Rs256(()),
        /// Ed25519 (RFC 8037).
        3 => EdDsa(()),
    }
}

tagged! {
    /// The header `typ` of a JWT.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum JwtTyp {
        /// `at+jwt`: an access token (RFC 9068).
        1 => AccessToken(()),
        /// `JWT`, for verifiers that accept no other type.
        2 => Plain(()),
    }
}

impl JwtTyp {
    /// The value of the header.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::AccessToken(()) => "at+jwt",
            Self::Plain(()) => "JWT",
        }
    }
}

impl Alg {
    /// Every algorithm.
    pub const ALL: [Self; 3] = [Self::Es256(()), Self::Rs256(()), Self::EdDsa(())];

    /// Its name in JOSE.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Es256(()) => "ES256",
            Self::Rs256(()) => "RS256",
            Self::EdDsa(()) => "EdDSA",
        }
    }

    /// The algorithm of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|alg| alg.name() == name)
    }
}

tagged! {
    /// The state of a key in its life cycle.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum SigningKeyState {
        /// Published, but does not sign yet.
        1 => Next(()),
        /// Signs.
        2 => Signing(()),
        /// Only verifies JWTs that it has signed.
        3 => Verifying(()),
        /// Neither signs nor verifies.
        4 => Retired(()),
        /// Withdrawn in an emergency: its JWTs are refused.
        5 => Withdrawn(()),
        /// Not published, because every JWT that it signed has expired. It still verifies expired
        /// JWTs that are to be exchanged.
        6 => Unpublished(()),
    }
}

impl SigningKeyState {
    /// The name in the API and the CLI. Callers see no difference between published and unpublished
    /// keys that only verify.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Next(()) => "next",
            Self::Signing(()) => "signing",
            Self::Verifying(()) | Self::Unpublished(()) => "verifying",
            Self::Retired(()) => "retired",
            Self::Withdrawn(()) => "withdrawn",
        }
    }
}

/// A private key, encrypted under the cluster secret (AEAD).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedSigningKey {
    /// The id of the cluster secret that encrypts it. The id is derived from the secret and
    /// contains no part of it.
    pub secret_id: [u8; 8],
    /// Unique per encryption.
    pub nonce: [u8; 12],
    /// The encrypted PKCS#8 document, followed by the authentication tag.
    pub ciphertext: Vec<u8>,
}

impl WrappedSigningKey {
    /// The value that replaces a private key when it is deleted.
    #[must_use]
    pub fn deleted(&self) -> Self {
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

/// One key of the keyring.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SigningKeyRecord {
    /// RFC 7638 thumbprint, base64url.
    pub kid: String,
    /// Its algorithm. A key has only one.
    pub alg: Alg,
    /// Its state.
    pub state: SigningKeyState,
    /// When it was made.
    pub created_at: Timestamp,
    /// When it started to sign.
    pub signs_from: Option<Timestamp>,
    /// When it stopped signing.
    pub signed_until: Option<Timestamp>,
    /// From when its last JWT has expired for every verifier. The key need not be published after
    /// that. Set when it stops signing.
    pub unpublished_at: Option<Timestamp>,
    /// From when its last JWT cannot be exchanged any more. The key has no use after that. Set when
    /// it stops signing.
    pub retires_at: Option<Timestamp>,
    /// The longest lifetime of a JWT that it signed, seconds.
    pub max_jwt_ttl_seconds: u64,
    /// The public key. ES256: the uncompressed point (65 bytes: 4, x, y). EdDSA: the 32 bytes of
    /// the key. RS256: `RSAPublicKey` in DER.
    pub public: Vec<u8>,
    /// The encrypted private key.
    pub wrapped: WrappedSigningKey,
}

impl SigningKeyRecord {
    /// Whether the key signs now, or will sign next. Only these keys need their private part.
    #[must_use]
    pub fn signs_or_will(&self) -> bool {
        matches!(
            self.state,
            SigningKeyState::Signing(()) | SigningKeyState::Next(())
        )
    }
}

/// All signing keys.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Keyring {
    /// Counts the changes. A command names the generation that it was made for, and is refused if
    /// the keyring has changed since.
    pub generation: u64,
    /// The keys, the oldest first.
    pub keys: Vec<SigningKeyRecord>,
}

impl Keyring {
    /// The key that signs.
    #[must_use]
    pub fn signing(&self) -> Option<&SigningKeyRecord> {
        self.keys
            .iter()
            .find(|key| matches!(key.state, SigningKeyState::Signing(())))
    }

    /// The key that will sign next.
    #[must_use]
    pub fn next(&self) -> Option<&SigningKeyRecord> {
        self.keys
            .iter()
            .find(|key| matches!(key.state, SigningKeyState::Next(())))
    }

    /// The key of this kid.
    #[must_use]
    pub fn get(&self, kid: &str) -> Option<&SigningKeyRecord> {
        self.keys.iter().find(|key| key.kid == kid)
    }

    /// Whether the key with this id still verifies JWTs. Also `true` if it verifies only expired
    /// JWTs that may still be exchanged.
    #[must_use]
    pub fn verifies(&self, kid: &str) -> bool {
        self.get(kid).is_some_and(|key| {
            !matches!(
                key.state,
                SigningKeyState::Retired(()) | SigningKeyState::Withdrawn(())
            )
        })
    }

    /// The longest lifetime of a JWT that may not have expired yet, seconds.
    #[must_use]
    pub fn longest_life_seconds(&self) -> u64 {
        self.published()
            .map(|key| key.max_jwt_ttl_seconds)
            .max()
            .unwrap_or(0)
    }

    /// The longest lifetime of a JWT that a key still verifies, seconds. This includes expired JWTs
    /// that may still be exchanged.
    #[must_use]
    pub fn longest_verified_life_seconds(&self) -> u64 {
        let exchanged = self
            .keys
            .iter()
            .filter(|key| matches!(key.state, SigningKeyState::Unpublished(())));
        self.published()
            .chain(exchanged)
            .map(|key| key.max_jwt_ttl_seconds)
            .max()
            .unwrap_or(0)
    }

    /// The keys that are published: next, signing and verifying.
    pub fn published(&self) -> impl Iterator<Item = &SigningKeyRecord> {
        self.keys.iter().filter(|key| {
            matches!(
                key.state,
                SigningKeyState::Next(())
                    | SigningKeyState::Signing(())
                    | SigningKeyState::Verifying(())
            )
        })
    }
}
