//! Changes the policy and the settings that are stored alongside it.

use crate::call::ServiceCall;
use crate::error::Problem;
use crate::write::AppliedWrite;
use curfew_model::command::{Command, Outcome, Rejection, SetSettings};

impl ServiceCall<'_> {
    /// Replaces the settings. Returns `None` if a concurrent change came first, in which case the
    /// caller should build its change again. If the caller `requires_version`, a concurrent change
    /// to the policy is an error instead.
    ///
    /// # Errors
    /// If the change is not allowed, the write was not applied, or its outcome is unknown.
    pub async fn set_settings(
        self,
        settings: SetSettings,
        requires_version: bool,
    ) -> Result<Option<AppliedWrite>, Problem> {
        let applied = self.propose(Command::SetSettings(settings), None).await?;
        match applied.outcome {
            Outcome::Rejected(Rejection::KeyringChanged(_)) => Ok(None),
            Outcome::Rejected(Rejection::PolicyChanged(_)) if !requires_version => Ok(None),
            _ => AppliedWrite::from_applied(applied).map(Some),
        }
    }
}
