//! Errors that prevent a node from starting.

use crate::config::ConfigError;
use curfew_store::OpenError;
use curfew_telemetry as telemetry;
use std::io::{self, ErrorKind};

/// A startup error, with a one-sentence message for the operator.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(
        "cannot listen on {key} = \"{address}\": {cause}; change the address with {variable} or in the configuration file"
    )]
    Port {
        /// The setting's name.
        key: &'static str,
        address: String,
        cause: io::Error,
        /// The environment variable that overrides the setting.
        variable: &'static str,
    },
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The data in the store cannot be read.
    #[error("{0}")]
    Store(String),
    /// A secret could not be read or written.
    #[error("{0}")]
    Secret(String),
    /// A setting conflicts with the cluster's value.
    #[error(
        "{key} is \"{local_value}\" in the settings, but \"{cluster_value}\" in the cluster: use the cluster's value, or remove the setting"
    )]
    SettingMismatch {
        /// The setting's name.
        key: &'static str,
        local_value: String,
        cluster_value: String,
    },
    /// The cluster did not admit this node.
    #[error("{0}")]
    Join(String),
    /// The backup could not be restored.
    #[error("{0}")]
    Restore(String),
    #[error("Raft could not start: {0}")]
    Raft(String),
    /// A thread or a socket could not be created.
    #[error("the node could not start: {0}")]
    Runtime(String),
}

impl From<curfew_backup::RestoreError> for BootError {
    fn from(error: curfew_backup::RestoreError) -> Self {
        Self::Restore(error.0)
    }
}

impl BootError {
    /// Returns the process exit code. systemd doesn't restart a node that exits with status 2.
    pub(super) fn exit_code(&self) -> u8 {
        if self.is_transient() { 1 } else { 2 }
    }

    /// Whether a restart may succeed without operator action, for example because another process
    /// releases the port or frees disk space.
    fn is_transient(&self) -> bool {
        match self {
            Self::Port { cause, .. } | Self::Open(OpenError::Io { cause, .. }) => !matches!(
                cause.kind(),
                ErrorKind::PermissionDenied
                    | ErrorKind::ReadOnlyFilesystem
                    | ErrorKind::NotADirectory
                    | ErrorKind::InvalidInput
            ),
            Self::Open(OpenError::Locked(_) | OpenError::DiskFull(_))
            | Self::Raft(_)
            | Self::Runtime(_) => true,
            _ => false,
        }
    }
}

pub(super) fn fail(code: u8, reason: &dyn std::fmt::Display) -> u8 {
    telemetry::log_fatal(reason);
    code
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    #[test]
    fn only_transient_errors_allow_restart() {
        let port_error = |kind: ErrorKind| BootError::Port {
            key: "api.listen",
            address: String::new(),
            cause: kind.into(),
            variable: "",
        };
        let open_error = |kind: ErrorKind| {
            BootError::Open(OpenError::Io {
                action: "open",
                path: PathBuf::new(),
                cause: kind.into(),
            })
        };
        for (error, code) in [
            (port_error(ErrorKind::AddrInUse), 1),
            (port_error(ErrorKind::AddrNotAvailable), 1),
            (port_error(ErrorKind::PermissionDenied), 2),
            (open_error(ErrorKind::Other), 1),
            (open_error(ErrorKind::ReadOnlyFilesystem), 2),
            (BootError::Open(OpenError::Locked(PathBuf::new())), 1),
            (
                BootError::Open(OpenError::DataLost {
                    path: PathBuf::new(),
                    reason: String::new(),
                }),
                2,
            ),
            (BootError::Secret(String::new()), 2),
        ] {
            assert_eq!(error.exit_code(), code, "{error:?}");
        }
        assert!(
            include_str!("../../../../configs/debian/curfew.service")
                .contains("\nRestartPreventExitStatus=2\n")
        );
    }
}
