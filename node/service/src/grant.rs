//! A side effect needs the same permission as the direct call. This module decides which credentials
//! a command may give to its caller, and which sessions it may end along the way.

use crate::caller::Caller;
use crate::error::Problem;
use crate::scope::{ApiScope, ApiScopes};
use curfew_model::command::{Command, CreateApiKey, Declare, LoginRestrictions};
use curfew_model::domain::Timestamp;
use curfew_state::State;

impl Caller {
    /// Checks the side effects of a command. [`crate::call::ServiceCall::propose`] does this for
    /// every command. `state` returns the state that the command will be applied to.
    ///
    /// # Errors
    /// If the command grants more than the caller has, or revokes sessions without the scope.
    pub fn authorize_side_effects<S: std::ops::Deref<Target = State>>(
        &self,
        command: &Command,
        state: impl FnOnce() -> S,
    ) -> Result<(), Problem> {
        let new_key = |key: &CreateApiKey| self.check_grant(key.scopes, key.expires_at);
        match command {
            Command::CreateApiKey(key) | Command::Declare(Declare::ApiKey(key)) => new_key(key),
            Command::AddApplication(add) | Command::Declare(Declare::Application(add)) => {
                new_key(&add.api_key)
            }
            Command::RotateApiKey(rotate) => state()
                .api_key(rotate.id)
                .map_or(Ok(()), |key| self.check_grant(key.scopes, key.expires_at)),
            Command::Declare(Declare::ApiKeyUpdate((new, _))) => {
                let grants_nothing = state().api_key(new.id).is_some_and(|old| {
                    old.hash == new.hash
                        && !old.is_widened_by(new.scopes)
                        && !outlasts(new.expires_at, old.expires_at)
                });
                if grants_nothing { Ok(()) } else { new_key(new) }
            }
            // The caller chooses the new root key, and so can a member that joins.
            Command::RevokeExposed(_) | Command::CreateInvitation(_) => {
                self.check_grant(ApiScopes::known().bits(), None)
            }
            Command::SetFields(set) if set.keys.revoke_logins => {
                self.require_scope(ApiScope::SessionsRevoke)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the caller has all of these scopes, and so may give them to another credential.
    ///
    /// # Errors
    /// [`crate::error::Kind::InsufficientScope`].
    pub fn require_scopes(&self, scopes: ApiScopes) -> Result<(), Problem> {
        let missing = self.scopes.first_missing(scopes);
        missing.map_or(Ok(()), |scope| Err(Problem::insufficient_scope(scope)))
    }

    /// Checks that the caller may obtain a credential with these scopes and this expiry.
    ///
    /// # Errors
    /// If the credential has an additional scope, or outlasts the caller's secret.
    pub fn check_grant(&self, scopes: u32, expires_at: Option<Timestamp>) -> Result<(), Problem> {
        self.require_scopes(ApiScopes::from_bits(scopes))?;
        match self
            .expires_at()
            .filter(|own| outlasts(expires_at, Some(*own)))
        {
            Some(own) => Err(Problem::invalid_field(format!(
                "expires_at: the secret of your API key stops working at {own}, so it cannot grant access that lasts longer; use a key that lasts at least as long as that access"
            ))),
            None => Ok(()),
        }
    }

    /// Returns when the secret that the caller presented stops working.
    pub fn expires_at(&self) -> Option<Timestamp> {
        let key = self.api_key()?;
        let previous = key
            .previous_secrets()
            .find(|secret| Some(secret.hash) == self.api_key_hash);
        previous
            .map(|secret| secret.until)
            .into_iter()
            .chain(key.expires_at)
            .min()
    }

    /// Limits the evictions of a login to what a revocation of its user by this caller would end.
    pub(crate) fn login_restrictions(&self) -> LoginRestrictions {
        LoginRestrictions {
            own_sessions: self.scoped_application().is_none()
                && self.application_restriction().is_some(),
            cannot_revoke: !self.scopes.contains(ApiScope::SessionsRevoke),
        }
    }
}

/// For both arguments, `None` means never.
fn outlasts(expiry: Option<Timestamp>, limit: Option<Timestamp>) -> bool {
    limit.is_some_and(|limit| expiry.is_none_or(|at| at > limit))
}
