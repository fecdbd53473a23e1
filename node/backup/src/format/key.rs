//! Key derivation and chunk encryption for backups.

use super::{BackupError, BackupHeader, BackupKeySource};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;
use curfew_crypto::secret::{SecretRing, hex};
use std::num::NonZeroU32;

pub const PASSPHRASE_MIN_CHARS: usize = 12;
const PBKDF2_ROUNDS: u32 = 600_000;

impl BackupKeySource {
    /// Selects this node's first cluster secret.
    pub fn first_secret(ring: &SecretRing) -> Self {
        Self::ClusterSecret(ring.first_id())
    }

    /// Selects a passphrase, with the default number of PBKDF2 rounds.
    pub fn passphrase() -> Self {
        Self::Passphrase {
            rounds: PBKDF2_ROUNDS,
        }
    }
}

/// A backup's encryption key. It is unique to the backup, so nonces can repeat across backups.
pub struct BackupKey(LessSafeKey);

impl BackupKey {
    /// Derives the key from the cluster secret or the passphrase, as the header specifies. Deriving
    /// it from a passphrase takes a few hundred milliseconds.
    pub fn derive(
        header: &BackupHeader,
        ring: Option<&SecretRing>,
        passphrase: Option<&str>,
    ) -> Result<Self, BackupError> {
        let key = match header.key_source {
            BackupKeySource::ClusterSecret(id) => {
                let derived_key = ring.map(|ring| ring.backup_key(&id, &header.salt));
                derived_key
                    .and_then(Result::ok)
                    .ok_or_else(|| BackupError::UnknownSecret(hex(&id)))?
            }
            BackupKeySource::Passphrase { rounds } => {
                let passphrase = passphrase.ok_or(BackupError::NeedsPassphrase)?;
                let mut key = [0; 32];
                let rounds = NonZeroU32::new(rounds).ok_or(BackupError::Damaged)?;
                pbkdf2::derive(
                    pbkdf2::PBKDF2_HMAC_SHA256,
                    rounds,
                    &header.salt,
                    passphrase.as_bytes(),
                    &mut key,
                );
                key
            }
        };
        Ok(Self(LessSafeKey::new(
            UnboundKey::new(&AES_256_GCM, &key).expect("an AES-256 key is 32 bytes"),
        )))
    }

    /// Encrypts a chunk in place and appends the authentication tag.
    pub(crate) fn encrypt(
        &self,
        position: ChunkPosition,
        header_bytes: &[u8],
        chunk: &mut Vec<u8>,
    ) {
        self.0
            .seal_in_place_append_tag(position.nonce(), Aad::from(header_bytes), chunk)
            .expect("a chunk is within the AES-GCM size limit");
    }

    /// Decrypts a chunk in place. Returns `None` if it was modified or belongs to a different
    /// position or backup.
    pub(crate) fn decrypt<'a>(
        &self,
        position: ChunkPosition,
        header_bytes: &[u8],
        chunk: &'a mut [u8],
    ) -> Option<&'a [u8]> {
        self.0
            .open_in_place(position.nonce(), Aad::from(header_bytes), chunk)
            .ok()
            .map(|plaintext| &*plaintext)
    }
}

/// A chunk's position in the backup, which determines its nonce.
#[derive(Clone, Copy)]
pub(crate) struct ChunkPosition {
    pub(crate) index: u64,
    pub(crate) is_last: bool,
}

impl ChunkPosition {
    fn nonce(self) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.index.to_be_bytes());
        nonce[11] = u8::from(self.is_last);
        Nonce::assume_unique_for_key(nonce)
    }
}
