//! The format of a backup file: a snapshot of the state, compressed, encrypted and checksummed.
//!
//! ```text
//! "CURFBKUP"  version u16  header length u32  header (header.rs)
//! per chunk:  length u32  encrypted bytes  tag (16)
//! end:        0 u32  SHA-256 of all bytes before it (32)
//! ```
//! Numbers are big-endian. A chunk holds 1 MiB of the snapshot file
//! (`store/src/snapshots/file.rs`); the last one may hold less. It is compressed with
//! DEFLATE (RFC 1951), then encrypted with AES-256-GCM. The nonce is the number of the chunk and a
//! byte that marks the last one (the STREAM construction). Everything before the first chunk is
//! authenticated with every chunk. So no chunk can be changed, left out, moved, or put into another
//! backup.
//!
//! The checksum at the end needs no key. With it, a copy of the file can be checked on any machine.

#![forbid(unsafe_code)]

mod error;
mod export;
mod export_file;
mod header;
mod key;
mod part;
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
pub use export_file::{ExportError, ExportFile, ExportLines};
pub use header::{BackupHeader, Protection};
pub use key::{BackupKey, PASSPHRASE_MIN_CHARS};
pub use part::EndedStep;
pub use read::{Backup, Content, copy};
pub use write::{NewBackupFile, write};

/// How many bytes of the snapshot a chunk holds.
const CHUNK_BYTES: usize = if cfg!(test) { 1 << 10 } else { 1 << 20 };
/// The most bytes of an encrypted chunk. DEFLATE can make a chunk longer, but only by a few bytes
/// per 64 KiB.
const SEALED_BYTES_MAX: usize = CHUNK_BYTES + (16 << 10);
/// The length of a SHA-256.
const HASH_BYTES: usize = 32;
