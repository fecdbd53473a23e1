//! Checks the application names that callers send.

use crate::call::ServiceCall;
use crate::error::{Problem, problems};
use curfew_model::domain::ROOT_KEY_NAME;

impl ServiceCall<'_> {
    /// Checks that an application, an API key, or a session has this application name. A key that is
    /// restricted to an application knows only the ones whose users it can revoke.
    pub fn require_application(self, name: &str) -> Result<(), Problem> {
        let known = self.known_applications();
        if name == self.caller.application() || known.iter().any(|known| known == name) {
            return Ok(());
        }
        Err(problems::unknown_application(
            &known,
            "No changes were made",
        ))
    }

    pub(crate) fn known_applications(self) -> Vec<String> {
        let state = self.state();
        let names = state.known_applications().into_iter();
        let visible = names.filter(|name| self.caller.can_revoke_application_users(&state, name));
        let mut names: Vec<String> = visible.map(str::to_owned).collect();
        // A long list is cut short, so begin with the names that are most likely meant.
        names.sort_by_key(|name| (state.application(name).is_none(), name == ROOT_KEY_NAME));
        names
    }
}
