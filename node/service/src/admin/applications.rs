//! Adds, configures, and removes applications, and checks the application names that callers send.

use super::api_keys::{NewApiKey, generate_secret};
use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use crate::scope::{ApiScope, ApiScopes};
use crate::write::AppliedWrite;
use curfew_model::command::{AddApplication, Command, Rejection, Selector, SetFields};
use curfew_model::domain::ROOT_KEY_NAME;
use curfew_state::State;

/// The scopes of an application's first API key, which cover both its server and its verifiers.
pub const APPLICATION_SCOPES: [ApiScope; 4] = [
    ApiScope::SessionsRead,
    ApiScope::SessionsWrite,
    ApiScope::SessionsRevoke,
    ApiScope::RevocationsRead,
];

/// An application to add. The caller has already checked each field against its limits.
#[derive(Clone)]
pub struct NewApplication {
    pub name: String,
    pub audience: String,
    pub shares_users_with: Option<String>,
    pub new_key_at_login: bool,
}

impl ServiceCall<'_> {
    /// Adds an application. The result includes the secret of its first API key.
    ///
    /// # Errors
    /// If the application is not allowed, the write was not applied, or its outcome is unknown.
    pub async fn add_application(self, new: NewApplication) -> Result<AppliedWrite, Problem> {
        let (secret, hash) = generate_secret();
        let key = NewApiKey {
            name: unique_key_name(&self.state(), &new.name),
            application: new.name,
            scopes: (APPLICATION_SCOPES.into_iter()).fold(ApiScopes::NONE, ApiScopes::with),
            own_sessions: true,
            all_applications: None,
            new_key_at_login: new.new_key_at_login,
            expires_at: None,
        };
        let command = Command::AddApplication(AddApplication {
            api_key: key.for_application(self.caller.name(), hash),
            audience: new.audience,
            shares_users_with: new.shares_users_with,
        });
        self.write(command, Some(secret)).await
    }

    /// Removes an application that has no active sessions, because the next application with its
    /// name would inherit them.
    ///
    /// # Errors
    /// Same as [`Self::add_application`].
    pub async fn remove_application(self, name: &str) -> Result<AppliedWrite, Problem> {
        let command = Command::RemoveApplication(name.to_owned());
        self.authorize(command.rules().permission)?;
        self.catch_up().await?;
        if self.state().application(name).is_none() {
            return Err(problems::from_rejection(Rejection::UnknownApplication));
        }
        self.audit
            .set_target(Some(format!("application {name}")), None);
        let now = self.now();
        let sessions = Selector::Application(name.to_owned());
        let active = self.state().count_revocable(&sessions, now);
        if active > 0 {
            let detail = format!(
                "the application still has active sessions ({active}); revoke its API keys, then revoke the sessions with `curfew session revoke --application`"
            );
            return Err(Problem::new(Kind::Conflict, detail));
        }
        self.write(command, None).await
    }

    /// Changes the settings for an application's stored sessions.
    ///
    /// # Errors
    /// Same as [`Self::add_application`].
    pub async fn set_fields(self, fields: SetFields) -> Result<AppliedWrite, Problem> {
        self.write(Command::SetFields(fields), None).await
    }

    /// Checks that an application, an API key, or a session has this application name. A key that is
    /// restricted to an application knows only the ones whose users it can revoke.
    ///
    /// # Errors
    /// [`Kind::UnknownApplication`], with the names that the caller may see.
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

    pub(super) fn known_applications(self) -> Vec<String> {
        let state = self.state();
        let names = state.known_applications().into_iter();
        let visible = names.filter(|name| self.caller.can_revoke_application_users(&state, name));
        let mut names: Vec<String> = visible.map(str::to_owned).collect();
        // A long list is cut short, so begin with the names that are most likely meant.
        names.sort_by_key(|name| (state.application(name).is_none(), name == ROOT_KEY_NAME));
        names
    }
}

/// Returns the application's name, with a numeric suffix if an API key already has that name.
fn unique_key_name(state: &State, application: &str) -> String {
    // Leave space for the suffix, because key names are limited to 64 bytes.
    let stem = &application[..application.floor_char_boundary(56)];
    let numbered = (2..).map(|number| format!("{stem}-{number}"));
    let mut names = std::iter::once(application.to_owned()).chain(numbered);
    names
        .find(|name| !state.has_api_key_named(name))
        .unwrap_or_default()
}
