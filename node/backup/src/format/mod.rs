//! The backup file format: a compressed, encrypted, and checksummed snapshot of the state.
//!
//! ```text
//! "CURFBKUP"  version u16  header length u32  header (header.rs)
//! per chunk:  length u32  encrypted bytes  tag (16)
//! end:        0 u32  SHA-256 of all bytes before it (32)
//! ```
//! Integers are big-endian. Each chunk holds 1 MiB of the snapshot file
//! (`store/src/snapshots/file.rs`), except that the last may be shorter. Chunks are compressed with
//! DEFLATE (RFC 1951) and then encrypted with AES-256-GCM. The nonce consists of the chunk's index
//! and a last-chunk flag (the STREAM construction), and the header is used as associated data. This
//! prevents chunks from being modified, omitted, reordered, or moved to another backup.
//!
//! The trailing checksum requires no key, so a copy can be verified on any machine.

mod error;
mod export;
mod export_file;
mod header;
mod key;
mod read;
mod write;

#[cfg(test)]
mod export_tests;
#[cfg(test)]
mod tests;

pub use error::BackupError;
pub use export::{
    ChangedSession, EarlyEnd, ExistingApiKey, ExportPart, ExportedPolicy, ExportedRevocation,
};
pub use export_file::{ExportError, ExportFile, ExportReader};
pub use header::{BackupHeader, BackupKeySource};
pub use key::{BackupKey, PASSPHRASE_MIN_CHARS};
pub use read::{Backup, BackupReader, copy};
pub use write::{PendingBackupFile, write};

/// The uncompressed size of a chunk.
const CHUNK_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };
/// Maximum size of an encrypted chunk. DEFLATE can expand its input by a few bytes per 64 KiB.
const ENCRYPTED_CHUNK_MAX_BYTES: usize = CHUNK_BYTES + (16 << 10);
/// The length of a SHA-256 hash.
const HASH_BYTES: usize = 32;
