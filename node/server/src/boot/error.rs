//! Errors that prevent a node from starting.

use crate::config::ConfigError;
use curfew_store::OpenError;
use curfew_telemetry as telemetry;
use std::io::{self, ErrorKind};

/// Why a node could not start. Each text is one sentence for the operator.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A port cannot be used.
    #[error(
        "cannot listen on {key} = \"{address}\": {cause}; change the address with {variable} or in the configuration file"
    )]
    Port {
        /// The name of the setting.
        key: &'static str,
        /// Its value.
        address: String,
        /// The error of the operating system.
        cause: io::Error,
        /// The environment variable that changes the setting.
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
    /// The settings are those of another cluster.
    #[error(
        "{key} is \"{own}\" in the settings, but \"{theirs}\" in the cluster: use the cluster's value, or remove the setting"
    )]
    OtherCluster {
        /// The name of the setting.
        key: &'static str,
        /// Its value on this node.
        own: String,
        /// Its value in the cluster.
        theirs: String,
    },
    /// The cluster did not admit this node.
    #[error("{0}")]
    Join(String),
    /// The backup could not be restored.
    #[error("{0}")]
    Restore(String),
    /// Raft could not start.
    #[error("Raft could not start: {0}")]
    Raft(String),
    /// A thread or a socket could not be created.
    #[error("the node could not start: {0}")]
    Runtime(String),
}

impl BootError {
    /// The exit code of a node that could not start. With 2, systemd does not start it again.
    pub(super) fn exit_code(&self) -> u8 {
        if self.may_pass() { 1 } else { 2 }
    }

    /// Whether a later start may succeed although nobody has changed the settings or the data
    /// directory: another process may free the port or the disk.
    fn may_pass(&self) -> bool {
        match self {
            Self::Port { cause, .. } | Self::Open(OpenError::Failed { cause, .. }) => !matches!(
                cause.kind(),
                ErrorKind::PermissionDenied
                    | ErrorKind::ReadOnlyFilesystem
                    | ErrorKind::NotADirectory
                    | ErrorKind::InvalidInput
            ),
            Self::Open(OpenError::Locked(_) | OpenError::Full(_))
            | Self::Raft(_)
            | Self::Runtime(_) => true,
            _ => false,
        }
    }
}

pub(super) fn fail(code: u8, why: &dyn std::fmt::Display) -> u8 {
    telemetry::fatal(why);
    code
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    #[test]
    fn only_passing_errors_allow_a_restart() {
        let port = |kind: ErrorKind| BootError::Port {
            key: "api.listen",
            address: String::new(),
            cause: kind.into(),
            variable: "",
        };
        let open = |kind: ErrorKind| {
            BootError::Open(OpenError::Failed {
                doing: "open",
                path: PathBuf::new(),
                cause: kind.into(),
            })
        };
        for (error, code) in [
            (port(ErrorKind::AddrInUse), 1),
            (port(ErrorKind::AddrNotAvailable), 1),
            (port(ErrorKind::PermissionDenied), 2),
            (open(ErrorKind::Other), 1),
            (open(ErrorKind::ReadOnlyFilesystem), 2),
            (BootError::Open(OpenError::Locked(PathBuf::new())), 1),
            (
                BootError::Open(OpenError::Forgot {
                    path: PathBuf::new(),
                    what: String::new(),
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
