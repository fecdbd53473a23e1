//! Reads and writes the data attached to a session, by session ID.

use super::update::ensure_updatable;
use super::versions::ExpectedVersions;
use crate::call::ServiceCall;
use crate::error::{Kind, Problem};
use crate::scope::ApiScope;
use crate::write::AppliedWrite;
use curfew_model::command::{Command, Outcome, PutData, Rejection};
use curfew_model::domain::{Blob, SessionId, SessionStatus, Timestamp};
use curfew_state::{SessionData, State};

impl ServiceCall<'_> {
    /// Returns the data attached to an active session.
    pub fn data(
        self,
        state: &State,
        id: SessionId,
        now: Timestamp,
    ) -> Result<SessionData, Problem> {
        let found = self.session(state, id, now)?;
        if found.status != SessionStatus::Active {
            let detail = "the session has ended, and its data was deleted";
            return Err(Problem::new(Kind::NoData, detail));
        }
        state
            .session_data(found.session.rev)
            .ok_or_else(|| Problem::new(Kind::NoData, "the session has no data"))
    }

    /// Replaces the data. The result's count is the new version.
    pub async fn store_data(
        self,
        id: SessionId,
        expected: &ExpectedVersions,
        data: &[u8],
    ) -> Result<AppliedWrite, Problem> {
        self.caller.require_scope(ApiScope::SessionsWrite)?;
        let now = self.now();
        let found = self.find_accessible_session(&self.state(), id, now)?;
        ensure_updatable(&found.status, id)?;
        // Revoking the user or the tag identified by the new data would miss this session.
        if found.session.stored_key.is_some()
            && (self.service.stored_values).has_other_login(self.service, &found.session, data)?
        {
            let detail = "the data identifies a different user from the session's, or different \
                          tags; no changes were made. Store the new login under its key through the \
                          Redis-compatible endpoint";
            return Err(Problem::new(Kind::Conflict, detail));
        }
        let version = expected.is_specified().then(|| {
            let data = self.state().session_data(found.session.rev);
            data.map_or(0, |data| data.version)
        });
        if let Some(version) = version.filter(|version| !expected.allows(*version)) {
            return Err(version_mismatch_error(expected, version));
        }
        let put = PutData {
            session_id: id,
            expected_version: version,
            data: Blob(data.into()),
        };
        let applied = self.propose(Command::PutData(put), None).await?;
        if let Outcome::Rejected(Rejection::VersionConflict(version)) = applied.outcome {
            return Err(version_mismatch_error(expected, version).mark_final());
        }
        AppliedWrite::from_applied(applied)
    }
}

/// Builds a version mismatch error. Version 0 means that the session has no data.
fn version_mismatch_error(expected: &ExpectedVersions, version: u64) -> Problem {
    if version == 0 {
        let detail = "the session has no data; send If-None-Match: * to create it";
        Problem::new(Kind::VersionMismatch, detail)
    } else {
        expected.mismatch_error("data", version)
    }
}
