//! Adapts the feed to subscribers that don't support every revocation scope.

use curfew_model::command::EXPANDED_SESSIONS_MAX;
use curfew_model::domain::{ApplicationScope, Revocation, RevocationEntry};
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

/// Returns the revocations that precede the sessions when an entry's application is expanded.
pub(crate) fn without_sessions(
    entry: &RevocationEntry,
    scope: &ApplicationScope,
) -> RevocationEntry {
    let unlisted = scope.unlisted_scope().map(|all| Revocation::new(all, None));
    RevocationEntry {
        revocations: [unlisted.as_slice(), &entry.revocations[1..]].concat(),
        ..*entry
    }
}

/// Replaces the revocation of an entry's application with its sessions. Returns `None` if there are
/// too many for a stream.
pub(crate) fn expand(
    view: &View,
    entry: &RevocationEntry,
    scope: &ApplicationScope,
) -> Option<RevocationEntry> {
    let (sessions, next) =
        view.read()
            .list_revoked_sessions(scope, 0, EXPANDED_SESSIONS_MAX, false);
    next.is_none().then(|| {
        let reason = &entry.revocations[0].reason;
        let revoke = |session| Revocation::for_session(session, scope.users, reason.clone());
        let mut expanded = without_sessions(entry, scope);
        expanded
            .revocations
            .extend(sessions.iter().filter_map(revoke));
        expanded
    })
}
