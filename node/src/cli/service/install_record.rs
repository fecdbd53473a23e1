//! Records where the service's node came from, for `uninstall` and for a repeated `install`.

use crate::cli::files::OwnerIds;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

pub(super) const RECORD_FILE: &str = "/etc/curfew/service.json";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct InstallRecord {
    /// The data directory before installation.
    pub(super) data_dir: PathBuf,
    pub(super) owner: OwnerIds,
    /// Human-readable instructions for starting the node manually.
    pub(super) start: String,
    /// The node's backup directory, if it also belonged to `owner`.
    pub(super) backups: Option<PathBuf>,
    /// The saved copy of the settings file that the installation replaced.
    pub(super) earlier_settings: Option<PathBuf>,
}

impl InstallRecord {
    pub(super) fn read() -> Result<Option<Self>, String> {
        let result = match std::fs::read(RECORD_FILE) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            result => result.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        result.map(Some).map_err(|error| {
            format!(
                "{RECORD_FILE} cannot be read: {error}; if you delete it, the data stays where it is"
            )
        })
    }
}
