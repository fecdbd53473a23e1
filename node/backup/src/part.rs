//! The content of a revocation log file: what ended between two log indexes. It uses the backup
//! file format, with the index range in the header and one JSON object per line as its content.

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

impl EndedStep {
    /// Whether a session has ended or changed, or may have.
    #[must_use]
    pub fn ends_sessions(&self) -> bool {
        !self.export.revocations.is_empty()
            || self.export.early_ends.iter().any(|it| !it.is_empty())
            || !self.export.sessions.is_empty()
            || !self.provider_logouts.is_empty()
            || self.without_user.iter().any(|it| !it.is_empty())
            || self.is_coarse()
    }

    /// Whether a restore must end sessions that may be active. A new backup avoids that.
    #[must_use]
    pub fn is_coarse(&self) -> bool {
        self.export.stored_sessions_below.is_some() || self.without_user.is_none()
    }
}
