//! Errors from reading or copying a backup.

use std::io;

/// A backup error. Messages are worded to follow the file's name.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("is not a backup: name a file that `curfew backup` has written")]
    NotABackup,
    /// The backup was written by a newer release.
    #[error(
        "has the backup format {0}, but this release reads format 1: use the release that wrote it, or a later one"
    )]
    UnsupportedVersion(u16),
    #[error("is incomplete, because its end is missing: copy it again, or use another backup")]
    Truncated,
    #[error("is damaged: copy it again, or use another backup")]
    Damaged,
    /// The file is intact, but it is not the archive file that its name specifies.
    #[error("does not match its name, so it was copied or renamed")]
    NameMismatch,
    #[error("lacks changes that the archive has, because it comes from a rolled-back cluster")]
    RolledBack,
    /// The backup requires a cluster secret that is not configured. Contains the secret's ID.
    #[error(
        "is encrypted with the cluster secret {0}, which is not configured: provide it with --secret-file, \
         CURFEW_CLUSTER_SECRET, cluster.secret_file, or cluster.secret in the data directory (one secret per line)"
    )]
    UnknownSecret(String),
    #[error(
        "is encrypted with a passphrase: give that with --passphrase-file, or type it on a terminal"
    )]
    NeedsPassphrase,
    #[error(
        "cannot be decrypted with this passphrase: give the one with which the backup was made"
    )]
    WrongPassphrase,
    #[error("cannot be read: {0}")]
    Io(io::Error),
    #[error("cannot be written: {0}")]
    Write(io::Error),
}

/// Maps an unexpected EOF to [`BackupError::Truncated`], because a complete backup has an explicit
/// end marker.
impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Self::Truncated
        } else {
            Self::Io(error)
        }
    }
}
