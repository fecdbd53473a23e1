//! The encryption key of a backup.

use super::{BackupError, BackupHeader, Protection};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;
use curfew_crypto::secret::{SecretRing, hex};
use std::num::NonZeroU32;

/// The shortest passphrase for a new backup, characters.
pub const PASSPHRASE_MIN_CHARS: usize = 12;
/// How many rounds PBKDF2 takes for a new backup.
const ROUNDS: u32 = 600_000;

impl Protection {
    /// Encryption under the first cluster secret of this node.
    #[must_use]
    pub fn by_secret(ring: &SecretRing) -> Self {
        Self::ClusterSecret(ring.first_id())
    }

    /// Encryption under a passphrase.
    #[must_use]
    pub fn by_passphrase() -> Self {
        Self::Passphrase { rounds: ROUNDS }
    }
}

/// The key of one backup. No other backup has the same key, so the nonces may repeat from backup to
/// backup.
pub struct BackupKey(LessSafeKey);

impl BackupKey {
    /// Derives the key from what the header asks for: a cluster secret or the passphrase. Takes
    /// some tenths of a second for a passphrase.
    ///
    /// # Errors
    /// [`BackupError::UnknownSecret`] or [`BackupError::NeedsPassphrase`].
    pub fn derive(
        header: &BackupHeader,
        ring: Option<&SecretRing>,
        passphrase: Option<&str>,
    ) -> Result<Self, BackupError> {
        let key = match header.protection {
            Protection::ClusterSecret(id) => {
                let found = ring.map(|ring| ring.backup_key(&id, &header.salt));
                found
                    .and_then(Result::ok)
                    .ok_or_else(|| BackupError::UnknownSecret(hex(&id)))?
            }
            Protection::Passphrase { rounds } => {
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
            UnboundKey::new(&AES_256_GCM, &key).expect("a key of AES-256 has 32 bytes"),
        )))
    }

    /// Encrypts a chunk in place, and appends the tag.
    pub(crate) fn seal(&self, place: ChunkPlace, head: &[u8], chunk: &mut Vec<u8>) {
        self.0
            .seal_in_place_append_tag(place.nonce(), Aad::from(head), chunk)
            .expect("a chunk is shorter than the limit of AES-GCM");
    }

    /// Decrypts a chunk in place. Returns `None` if it was changed, or belongs to another place or
    /// backup.
    pub(crate) fn open<'a>(
        &self,
        place: ChunkPlace,
        head: &[u8],
        chunk: &'a mut [u8],
    ) -> Option<&'a [u8]> {
        self.0
            .open_in_place(place.nonce(), Aad::from(head), chunk)
            .ok()
            .map(|opened| &*opened)
    }
}

/// The place of a chunk in its backup.
#[derive(Clone, Copy)]
pub(crate) struct ChunkPlace {
    /// Counts from 0.
    pub(crate) number: u64,
    pub(crate) is_last: bool,
}

impl ChunkPlace {
    fn nonce(self) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.number.to_be_bytes());
        nonce[11] = u8::from(self.is_last);
        Nonce::assume_unique_for_key(nonce)
    }
}
