//! Errors for backups that cannot be used.

use std::io;

/// Why a backup cannot be used. Each text continues a sentence that begins with the name of the
/// file.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("is not a backup: name a file that `curfew backup` has written")]
    Foreign,
    /// A later release wrote the backup.
    #[error(
        "has the backup format {0}, but this release reads format 1: use the release that wrote it, or a later one"
    )]
    Newer(u16),
    /// The end of the backup is missing.
    #[error("is incomplete, because its end is missing: copy it again, or use another backup")]
    Cut,
    /// The bytes of the backup have changed since it was written.
    #[error("is damaged: copy it again, or use another backup")]
    Damaged,
    /// The file is intact, but it is not the archive file that its name specifies.
    #[error("does not match its name, so it was copied or renamed")]
    Misplaced,
    /// The backup is encrypted under a cluster secret that the settings do not have. Holds the id
    /// of that secret.
    #[error(
        "is encrypted with the cluster secret {0}, which is not configured: provide it with --secret-file, \
         CURFEW_CLUSTER_SECRET, cluster.secret_file, or cluster.secret in the data directory (one secret per line)"
    )]
    UnknownSecret(String),
    /// The backup is encrypted under a passphrase, but none was given.
    #[error(
        "is encrypted with a passphrase: give that with --passphrase-file, or type it on a terminal"
    )]
    NeedsPassphrase,
    /// The passphrase is wrong.
    #[error(
        "cannot be decrypted with this passphrase: give the one with which the backup was made"
    )]
    WrongPassphrase,
    /// The operating system returned an error.
    #[error("cannot be read: {0}")]
    Io(io::Error),
    /// The copy cannot be written.
    #[error("cannot be written: {0}")]
    Write(io::Error),
}

/// An unexpected end of the file means [`BackupError::Cut`], because every valid backup says where
/// it ends.
impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Self::Cut
        } else {
            Self::Io(error)
        }
    }
}
