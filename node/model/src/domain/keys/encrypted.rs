//! Lists every kind of value in the state that is encrypted with the cluster secret.
//!
//! Encryption always requires an [`Owner`], so a new use needs a line in the list below. The
//! compiler then enforces the rest: where the values are (`State::encrypted`), how one is replaced
//! (`State::reseal`), and what is revoked after a compromise (`State::end_stolen`). Rewrap, backup,
//! and restore iterate over the list and have no code for individual kinds.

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
                $( $(#[$doc])* $tag => $kind(()), )+
            }
        }

        /// What an encrypted value belongs to. The value cannot be decrypted for another owner.
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub enum Owner {
            $( $(#[$doc])* $kind($owner), )+
        }

        impl EncryptedKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$( Self::$kind(()) ),+];

            /// The name of the kind in the API.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $( Self::$kind(()) => $name ),+ }
            }
        }
    };
}

kinds! {
    /// The private part of a signing key. It belongs to a kid.
    1 => SigningKey(String) "signing_keys",
    /// The key under which an application has stored a session. It belongs to the hash of that key.
    2 => SessionKey(TokenHash) "session_keys",
    /// The session token, API key or invitation in a response that is remembered for an
    /// `Idempotency-Key`. It belongs to the scope and the body of the write.
    3 => ShownSecret(([u8; 32], [u8; 32])) "shown_secrets",
    /// The private key of a CA. It belongs to the fingerprint of the CA.
    4 => CaKey([u8; 32]) "ca_keys",
    /// The secret that signs the messages of a webhook, or the values of its headers. It belongs to the name
    /// of the webhook.
    5 => WebhookSecret(String) "webhook_secrets",
    /// The key of a plain value. It belongs to the hash of that key.
    6 => PlainKey(TokenHash) "plain_keys",
}

/// Bytes that are encrypted under a cluster secret, for an [`Owner`] (AEAD).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedSecret {
    /// The id of the cluster secret that the key is derived from.
    #[serde(with = "ByteArray")]
    pub secret_id: [u8; 8],
    /// Unique per seal.
    #[serde(with = "ByteArray")]
    pub nonce: [u8; 12],
    /// The encrypted bytes, followed by the authentication tag.
    #[serde(with = "crate::domain::basic::blob::InOnePiece")]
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
