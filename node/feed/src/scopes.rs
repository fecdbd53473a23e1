//! Adapts the feed to subscribers that don't support every revocation scope.

use curfew_model::domain::{ApplicationScope, LogIndex, Revocation, RevocationEntry};
use curfew_state::View;

/// The optional revocation scopes that a subscriber supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SupportedScopes {
    /// Without this, revocations that affect only a session's older JWTs are omitted.
    pub change: bool,
    /// Without this, a revoked application is expanded into its sessions.
    pub application: bool,
}

impl SupportedScopes {
    pub const ALL: Self = Self {
        change: true,
        application: true,
    };

    /// Returns the application in `entry` that must be expanded for this subscriber.
    #[must_use]
    pub fn application_to_expand(self, entry: &RevocationEntry) -> Option<&ApplicationScope> {
        entry.application().filter(|_| !self.application)
    }
}

/// Returns one part of an entry, with the revocation of its application replaced by up to `max`
/// sessions. `from` is 0 for the first part. Also returns the `from` of the next part, if any.
pub(crate) fn expand(
    view: &View,
    entry: &RevocationEntry,
    scope: &ApplicationScope,
    from: LogIndex,
    max: usize,
) -> (RevocationEntry, Option<LogIndex>) {
    let (sessions, next) = view.read().list_revoked_sessions(scope, from, max, false);
    let mut revocations = Vec::new();
    if from == 0 {
        revocations.extend(scope.unlisted_scope().map(|all| Revocation::new(all, None)));
        revocations.extend_from_slice(&entry.revocations[1..]);
    }
    let reason = &entry.revocations[0].reason;
    for session in &sessions {
        revocations.extend(Revocation::for_session(
            session,
            scope.users,
            reason.clone(),
        ));
    }
    (
        RevocationEntry {
            revocations,
            ..*entry
        },
        next,
    )
}
