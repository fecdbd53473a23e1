//! Decides whether a caller has the [`Permission`] that a command needs. A side effect needs the same
//! permission as the direct call, so a command can't give its caller more than the caller has, or end
//! sessions that the caller couldn't revoke.

use crate::call::ServiceCall;
use crate::caller::{Caller, Principal};
use crate::error::{Kind, Problem, problems};
use crate::scope::{ApiScope, ApiScopes};
use curfew_model::command::{CreateApiKey, LoginRestrictions, Rejection};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{Policy, Timestamp};
use curfew_state::State;
use std::ops::Deref;

impl ServiceCall<'_> {
    /// Checks a permission against this node's state. Every proposal does this, so call it only to
    /// fail before other work.
    pub fn authorize(self, permission: Permission<'_>) -> Result<(), Problem> {
        self.caller.authorize(permission, || self.state())
    }
}

impl Caller {
    /// `state` returns the state that the command will be applied to.
    pub(crate) fn authorize<S: Deref<Target = State>>(
        &self,
        permission: Permission<'_>,
        state: impl Fn() -> S + Copy,
    ) -> Result<(), Problem> {
        let denied = |detail| Err(Problem::new(Kind::InsufficientScope, detail));
        let require = |scope| self.require_scope(scope);
        let obtain = |key: &CreateApiKey| self.check_grant(key.scopes, key.expires_at);
        match permission {
            Permission::Node => denied("only a node may make this change"),
            Permission::Authenticated => match self.principal {
                Principal::Unauthenticated => denied("this change needs a credential"),
                Principal::Root | Principal::Key(_) | Principal::User(..) => Ok(()),
            },
            Permission::AllOf(scopes) => scopes.iter().copied().try_for_each(require),
            Permission::AnyOf(scopes) => (scopes.iter().copied().map(require))
                .reduce(Result::or)
                .unwrap_or_else(|| denied("no scope allows this change")),
            Permission::RevokeSelected if matches!(self.principal, Principal::User(..)) => Ok(()),
            Permission::RevokeToken(token) if self.token.as_ref() == Some(token) => Ok(()),
            Permission::RevokeApplication(name) if name != self.application() => {
                self.authorize(Permission::REVOKE_EVERYONE, state)
            }
            Permission::RevokeSelected
            | Permission::RevokeToken(_)
            | Permission::RevokeApplication(_) => require(ApiScope::SessionsRevoke),
            Permission::CreateKey(key) => require(ApiScope::AdminWrite).and_then(|()| obtain(key)),
            Permission::ObtainKey(id) => {
                require(ApiScope::AdminWrite)?;
                let key = state().api_key(id).cloned().ok_or_else(unknown_key_error)?;
                self.check_grant(key.scopes, key.expires_at)
            }
            Permission::UpdateKey(new) => {
                require(ApiScope::AdminWrite)?;
                let old = state().api_key(new.id).cloned();
                let old = old.ok_or_else(unknown_key_error)?;
                self.require_scopes(ApiScopes::from_bits(old.scopes))?;
                let grants_nothing = old.hash == new.hash
                    && !old.is_widened_by(new.scopes)
                    && !outlasts(new.expires_at, old.expires_at);
                if grants_nothing { Ok(()) } else { obtain(new) }
            }
            Permission::ObtainRootKey => self.check_grant(ApiScopes::known().bits(), None),
            Permission::SetPolicy(new) => self.authorize_policy(state().policy(), new),
            Permission::Configure(configure) => {
                require(ApiScope::AdminWrite)?;
                (configure.commands())
                    .try_for_each(|one| self.authorize(one.rules().permission, state))
            }
            Permission::Writes(writes) => {
                self.authorize(Permission::Authenticated, state)?;
                (writes.iter()).try_for_each(|write| self.authorize(write.permission(), state))
            }
        }
    }

    pub(crate) fn authorize_policy(&self, old: &Policy, new: &Policy) -> Result<(), Problem> {
        self.require_scope(ApiScope::AdminWrite)?;
        if (old.voters, old.replace_after_ms) != (new.voters, new.replace_after_ms) {
            self.require_scope(ApiScope::AdminMembers)?;
        }
        if new.can_end_logins_of(old) {
            self.require_scope(ApiScope::SessionsRevoke).map_err(|problem| {
                let detail = format!(
                    "lowering a maximum lifetime or sessions_per_user_max can end existing logins, and {}",
                    problem.detail()
                );
                problem.with_detail(detail)
            })?;
        }
        Ok(())
    }

    /// Checks that the caller has all of these scopes, and so may give them to another credential.
    pub fn require_scopes(&self, scopes: ApiScopes) -> Result<(), Problem> {
        let missing = self.scopes.first_missing(scopes);
        missing.map_or(Ok(()), |scope| Err(Problem::insufficient_scope(scope)))
    }

    /// Checks that the caller may obtain a credential with these scopes and this expiry.
    fn check_grant(&self, scopes: u32, expires_at: Option<Timestamp>) -> Result<(), Problem> {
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

fn unknown_key_error() -> Problem {
    problems::from_rejection(Rejection::UnknownApiKey)
}

/// For both arguments, `None` means never.
fn outlasts(expiry: Option<Timestamp>, limit: Option<Timestamp>) -> bool {
    limit.is_some_and(|limit| expiry.is_none_or(|at| at > limit))
}
