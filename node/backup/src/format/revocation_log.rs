//! Revocation log files, which record the revocations between two log indexes. They use the backup
//! file format, with the index range in the header and one JSON object per line as the content.
//! Only version 0.2.0 wrote these files.

use super::ExportPart;
use curfew_model::domain::SessionId;
use curfew_model::serde_string::AsText;
use serde::{Deserialize, Serialize};

/// The revocations between two reads of the state. Empty records are not written.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RevocationLogRecord {
    /// The data that a revocation export would also contain.
    pub export: ExportPart,
    /// The anonymous sessions that ended, or `None` if the node did not have a complete list.
    pub without_user: Option<Vec<AsText<SessionId>>>,
    /// Logouts reported by identity providers, in the state's storage encoding.
    pub provider_logouts: Vec<Vec<u8>>,
}
