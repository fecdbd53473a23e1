//! The content of a revocation log file: what ended between two log indexes. It uses the backup
//! file format, with the index range in the header and one JSON object per line as its content.
//! Only version 0.2.0 wrote these files.

use super::ExportPart;
use curfew_model::as_text::AsText;
use curfew_model::domain::SessionId;
use serde::{Deserialize, Serialize};

/// What ended between two reads of the state. A part leaves out the steps in which nothing ended.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EndedStep {
    /// What an export has too.
    pub export: ExportPart,
    /// The sessions without a user that ended; `None` if the node does not know them all.
    pub without_user: Option<Vec<AsText<SessionId>>>,
    /// The logouts at providers, as the state encodes them.
    pub provider_logouts: Vec<Vec<u8>>,
}
