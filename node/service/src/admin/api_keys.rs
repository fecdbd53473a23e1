//! Creates, rotates, resumes, and revokes API keys. A key reaches only what its creator named.

use crate::call::ServiceCall;
use crate::error::{Kind, Problem, problems};
use crate::scope::{ApiScope, ApiScopes};
use crate::write::AppliedWrite;
use curfew_crypto::tokens;
use curfew_model::command::{Command, CreateApiKey, Rejection, RevokeApiKey, RotateApiKey};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{
    ALL_APPLICATIONS, ApiKey, ApiKeyId, NEW_KEY_AT_LOGIN, OWN_AUDIENCES, OWN_SESSIONS, SecretHash,
    Timestamp,
};
use curfew_platform::random;
use curfew_state::State;
use std::sync::Arc;

const SESSION_SCOPES: [ApiScope; 3] = [
    ApiScope::SessionsRead,
    ApiScope::SessionsWrite,
    ApiScope::SessionsRevoke,
];

/// An API key to create or declare. The caller has already checked each field against its limits.
#[derive(Debug)]
pub struct NewApiKey {
    pub name: String,
    /// The `client_id` of the key's sessions.
    pub application: String,
    pub scopes: ApiScopes,
    /// Whether the key may act only on sessions of its own application.
    pub own_sessions: bool,
    /// Whether the key may reach the sessions of every application, if the caller has said so.
    pub all_applications: Option<bool>,
    /// Whether the application generates a new session key at each login.
    pub new_key_at_login: bool,
    pub expires_at: Option<Timestamp>,
}

impl NewApiKey {
    /// Builds the command for a key that is restricted to its registered application.
    #[must_use]
    pub fn for_application(self, created_by: &str, hash: SecretHash) -> CreateApiKey {
        self.into_command(created_by, hash).for_application()
    }

    fn into_command(self, created_by: &str, hash: SecretHash) -> CreateApiKey {
        let bit = |is_set, bit| if is_set { bit } else { 0 };
        CreateApiKey {
            id: random::api_key_id(),
            scopes: self.scopes.bits()
                | bit(self.own_sessions, OWN_SESSIONS)
                | bit(self.new_key_at_login, NEW_KEY_AT_LOGIN),
            name: self.name,
            application: self.application,
            hash,
            expires_at: self.expires_at,
            created_by: created_by.to_owned(),
        }
    }
}

/// Returns whether a key with these bits can act on the sessions of every application, as far as
/// its `sessions` scopes allow.
#[must_use]
pub fn reaches_all_applications(bits: u32) -> bool {
    session_scopes(bits).next().is_some()
}

/// Returns the `sessions` scopes that a key with these bits has in other applications.
fn session_scopes(bits: u32) -> impl Iterator<Item = ApiScope> {
    let applies = move |scope: &ApiScope| {
        bits & OWN_SESSIONS == 0 && ApiScopes::from_bits(bits).contains(*scope)
    };
    SESSION_SCOPES.into_iter().filter(applies)
}

impl ServiceCall<'_> {
    /// Creates a key. Also returns its record, because this node may not have applied the write yet.
    ///
    /// # Errors
    /// If the key is not allowed, the write was not applied, or its outcome is unknown.
    pub async fn create_api_key(self, key: NewApiKey) -> Result<(AppliedWrite, ApiKey), Problem> {
        let (secret, hash) = generate_secret();
        let known = self.known_applications();
        let key = self.resolve_api_key(&self.state(), &known, key, hash, None)?;
        let command = Command::CreateApiKey(key.clone());
        let write = self.write(command, Some(secret)).await?;
        let record = key.into_api_key(write.index, self.now());
        Ok((write, record))
    }

    /// Decides what a key may reach in `state`. `old` is the key that a declaration updates, which
    /// keeps the access that it already has.
    pub(super) fn resolve_api_key(
        self,
        state: &State,
        known_applications: &[String],
        key: NewApiKey,
        hash: SecretHash,
        old: Option<&ApiKey>,
    ) -> Result<CreateApiKey, Problem> {
        let is_scoped = state.application(&key.application).is_some()
            || old.is_some_and(ApiKey::is_application_scoped);
        // A key that is named after its application introduces that application. So does a key for
        // its own sessions, until there is a registered application that it could be a typo for.
        // An OAuth client names the default audience to introspect sessions without an application.
        let is_known = is_scoped
            || old.is_some()
            || key.application == key.name
            || (state.cluster()).is_some_and(|cluster| cluster.default_audience == key.application)
            || key.own_sessions && !state.has_applications()
            || known_applications.contains(&key.application);
        let mut registered: Vec<String> = (state.applications())
            .map(|application| application.name.clone())
            .collect();
        registered.sort();
        if !is_known {
            let choices = match registered.is_empty() {
                true => known_applications,
                false => &registered,
            };
            let remedy = "To add it, run `curfew applications add`";
            return Err(problems::unknown_application(choices, remedy));
        }
        if is_scoped && key.scopes.has_admin() {
            return Err(Problem::invalid_field(
                "the API key of a registered application cannot have admin scopes; specify a different application",
            ));
        }
        if key.all_applications == Some(true) && is_scoped {
            return Err(Problem::invalid_field(
                "all_applications cannot be combined with a registered application, which defaults to the key's name",
            ));
        }
        let (all_applications, has_admin) = (key.all_applications, key.scopes.has_admin());
        let mut command = match is_scoped {
            true => key.for_application(self.caller.name(), hash),
            false => key.into_command(self.caller.name(), hash),
        };
        command.id = old.map_or(command.id, |old| old.id);
        let keeps_audiences =
            old.is_some_and(|old| old.scopes & (OWN_SESSIONS | OWN_AUDIENCES) == OWN_SESSIONS);
        if !is_scoped && command.scopes & OWN_SESSIONS != 0 && !keeps_audiences {
            command.scopes |= OWN_AUDIENCES;
        }
        let had = |scope| old.is_some_and(|old| session_scopes(old.scopes).any(|had| had == scope));
        let is_widened = !session_scopes(command.scopes).all(had);
        let is_allowed = all_applications.unwrap_or(!is_widened || registered.is_empty());
        if !reaches_all_applications(command.scopes) {
            return Ok(command);
        }
        if !is_allowed {
            let restriction = match has_admin || old.is_some() || registered.is_empty() {
                true => "Set own_sessions to true (--own-sessions)".to_owned(),
                false => format!(
                    "Set application (--application) to one of {}",
                    problems::list_names(&registered)
                ),
            };
            return Err(Problem::invalid_field(format!(
                "this API key would reach the sessions of every application. {restriction}, or set all_applications to true (--all-applications)"
            )));
        }
        if is_widened && all_applications == Some(true) {
            command.scopes |= ALL_APPLICATIONS;
        }
        command.scopes |= old.map_or(0, |old| old.scopes & ALL_APPLICATIONS);
        Ok(command)
    }

    /// Gives a key a new secret. Also returns the updated record.
    ///
    /// # Errors
    /// Same as [`Self::create_api_key`], or if the key has expired.
    pub async fn rotate_api_key(
        self,
        id: ApiKeyId,
        overlap_ms: u64,
    ) -> Result<(AppliedWrite, ApiKey), Problem> {
        let old = self.find_api_key(id)?;
        self.authorize(Permission::ObtainKey(id))?;
        let now = self.now();
        if let Some(at) = old.expires_at.filter(|at| now >= *at) {
            let detail = format!("the API key expired at {at}; create a new one");
            return Err(Problem::new(Kind::Conflict, detail));
        }
        let (secret, hash) = generate_secret();
        let rotate = RotateApiKey {
            id,
            hash,
            overlap_ms,
        };
        let record = rotate.apply_to(&old, now);
        let write = self.write(Command::RotateApiKey(rotate), Some(secret));
        Ok((write.await?, record))
    }

    /// Makes a key that a restore suspended valid again. Has no effect on any other key.
    ///
    /// # Errors
    /// Same as [`Self::create_api_key`].
    pub async fn resume_api_key(self, id: ApiKeyId) -> Result<AppliedWrite, Problem> {
        let key = self.find_api_key(id)?;
        self.audit.set_target(Some(key.name.clone()), None);
        self.write(Command::ResumeApiKey(id), None).await
    }

    /// Revokes a key. It may have scopes that the caller lacks, because a revocation grants nothing.
    ///
    /// # Errors
    /// Same as [`Self::create_api_key`].
    pub async fn revoke_api_key(self, id: ApiKeyId) -> Result<AppliedWrite, Problem> {
        if let Ok(key) = self.find_api_key(id) {
            self.audit.set_target(Some(key.name.clone()), None);
        }
        let command = Command::RevokeApiKey(RevokeApiKey { id });
        self.write(command, None).await
    }

    fn find_api_key(self, id: ApiKeyId) -> Result<Arc<ApiKey>, Problem> {
        let key = self.state().api_key(id).cloned();
        key.ok_or_else(|| problems::from_rejection(Rejection::UnknownApiKey))
    }
}

/// Returns a new secret, and the hash of the API key that encodes it.
pub(super) fn generate_secret() -> ([u8; 32], SecretHash) {
    let secret = random::token_bytes();
    (
        secret,
        tokens::hash_api_key(&tokens::encode_api_key(secret)),
    )
}
