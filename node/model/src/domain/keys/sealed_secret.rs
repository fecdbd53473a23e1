//! Lists every kind of value in the state that is encrypted with the cluster secret.
//!
//! Encryption always requires an [`Owner`], so each new use must be added to the list below. The
//! compiler then requires `State` to handle the new kind when listing values, resealing them, and
//! revoking them after a compromise. Rewrap, backup, and restore iterate over the list and have no
//! code for individual kinds.

use crate::codec::ByteArray;
use crate::domain::{TokenHash, WrappedSigningKey};
use crate::tagged;
use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! kinds {
    ($( $(#[$doc:meta])* $tag:literal => $kind:ident($owner:ty) $name:literal, )+) => {
        tagged! {
            /// A kind of value that the cluster secret encrypts.
            #[derive(Clone, Copy, PartialEq, Eq, Debug)]
            pub enum EncryptedKind {
                $( $(#[$doc])* $tag => $kind, )+
            }
        }

        /// The owner that an encrypted value is bound to. Decryption fails with any other owner.
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub enum Owner {
            $( $(#[$doc])* $kind($owner), )+
        }

        impl EncryptedKind {
            pub const ALL: &[Self] = &[$( Self::$kind ),+];

            /// Returns the kind's name in the API.
            pub fn name(self) -> &'static str {
                match self { $( Self::$kind => $name ),+ }
            }
        }
    };
}

kinds! {
    /// A private signing key, bound to its key ID.
    1 => SigningKey(String) "signing_keys",
    /// The key of a stored session, bound to its hash.
    2 => SessionKey(TokenHash) "session_keys",
    /// The session token, API key, or invitation in the cached response to an idempotent write,
    /// bound to the write's scope and body hashes.
    3 => ShownSecret(([u8; 32], [u8; 32])) "shown_secrets",
    /// A CA's private key, bound to the CA's fingerprint.
    4 => CaKey([u8; 32]) "ca_keys",
    /// A webhook's signing secret or header values, bound to the webhook's name.
    5 => WebhookSecret(String) "webhook_secrets",
    /// A non-session key, bound to its hash.
    6 => PlainKey(TokenHash) "plain_keys",
}

/// Data that is AEAD-encrypted with a cluster secret and bound to an [`Owner`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedSecret {
    /// The ID of the cluster secret that the encryption key is derived from.
    #[serde(with = "ByteArray")]
    pub secret_id: [u8; 8],
    /// Unique per encryption.
    #[serde(with = "ByteArray")]
    pub nonce: [u8; 12],
    /// The encrypted bytes, followed by the authentication tag.
    #[serde(with = "crate::domain::basic::blob::ByteVec")]
    pub ciphertext: Vec<u8>,
}

impl fmt::Debug for SealedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealedSecret(..)")
    }
}

impl From<WrappedSigningKey> for SealedSecret {
    fn from(wrapped: WrappedSigningKey) -> Self {
        Self {
            secret_id: wrapped.secret_id,
            nonce: wrapped.nonce,
            ciphertext: wrapped.ciphertext,
        }
    }
}

impl From<SealedSecret> for WrappedSigningKey {
    fn from(sealed: SealedSecret) -> Self {
        Self {
            secret_id: sealed.secret_id,
            nonce: sealed.nonce,
            ciphertext: sealed.ciphertext,
        }
    }
}
