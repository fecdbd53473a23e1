//! The caller's identity, and the sessions that the caller may act on.

use super::scope::{ApiScope, ApiScopes};
use crate::error::Problem;
use curfew_model::domain::{ApiKey, ROOT_KEY_NAME, SecretHash, Session, TokenHash};
use curfew_state::State;
use std::sync::Arc;

/// How a caller addresses a session, which determines the access rule. Application-scoped API keys
/// are always limited to their application's sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// By ID, user, or credential. Allows all sessions unless the API key has `own_sessions`.
    Sessions,
    /// By an application-chosen key. Allows only that application's sessions.
    StoredKeys,
    /// As an OAuth client. Allows sessions whose client ID or audience matches the application.
    OAuth,
}

/// The sender of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub who: Who,
    pub scopes: ApiScopes,
    /// The hash of the presented API key, or `None` if the route requires no key.
    pub presented: Option<SecretHash>,
    /// The hash of the presented user or console session token.
    pub token: Option<TokenHash>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Who {
    Nobody,
    Root,
    Key(Arc<ApiKey>),
    /// An end user's session and its formatted ID.
    User(Arc<Session>, String),
}

impl Caller {
    pub const NOBODY: Self = Self {
        who: Who::Nobody,
        scopes: ApiScopes::NONE,
        presented: None,
        token: None,
    };

    /// The root caller, with `api_key_hash` unset.
    pub const ROOT: Self = Self {
        who: Who::Root,
        scopes: ApiScopes::ALL,
        presented: None,
        token: None,
    };

    /// Creates a caller for `key`, with `api_key_hash` unset.
    pub fn with_api_key(key: Arc<ApiKey>) -> Self {
        Self {
            scopes: ApiScopes::of_bits(key.scopes),
            who: Who::Key(key),
            ..Self::NOBODY
        }
    }

    /// Returns the API key's name or the user's session ID, for logs and revocation records.
    pub fn name(&self) -> &str {
        match &self.who {
            Who::Nobody => "-",
            Who::Root => ROOT_KEY_NAME,
            Who::Key(key) => &key.name,
            Who::User(_, id) => id,
        }
    }

    /// Returns the caller's application, which becomes the `client_id` of sessions it starts.
    pub fn application(&self) -> &str {
        match &self.who {
            Who::Key(key) => &key.application,
            Who::User(session, _) => &session.client_id,
            Who::Nobody | Who::Root => self.name(),
        }
    }

    /// Returns a unique identifier for the caller that is stable across API key rotations.
    pub fn identity(&self) -> &[u8] {
        match &self.who {
            Who::Key(key) => &key.id.0,
            Who::User(session, _) => &session.id.0,
            Who::Nobody | Who::Root => self.name().as_bytes(),
        }
    }

    pub fn is_root(&self) -> bool {
        matches!(self.who, Who::Root)
    }

    /// Returns whether an OAuth `client_id` matches the API key's name or ID.
    pub fn is_called(&self, client_id: &str) -> bool {
        client_id == self.name()
            || self
                .api_key()
                .is_some_and(|key| key.id.to_string() == client_id)
    }

    /// Returns the application that the caller is restricted to, or `None` if it is unrestricted.
    pub fn own_sessions_only(&self) -> Option<&str> {
        match &self.who {
            Who::Nobody | Who::Root => None,
            Who::Key(key) => key.has_own_sessions_only().then_some(&*key.application),
            Who::User(session, _) => Some(&session.client_id),
        }
    }

    /// Returns whether the application generates a new session key at each login.
    pub fn gets_new_key_at_login(&self) -> bool {
        self.api_key().is_some_and(ApiKey::gets_new_key_at_login)
    }

    /// Returns the application's name if the API key is application-scoped.
    pub fn added_application(&self) -> Option<&str> {
        let key = self.api_key().filter(|key| key.is_of_application())?;
        Some(&key.application)
    }

    /// Returns whether the caller may act on sessions with this `client_id` and `audience`.
    pub fn reaches(&self, access: Access, client_id: &str, audience: &[String]) -> bool {
        match (&self.who, access) {
            (Who::Nobody, _) => false,
            (Who::Root, _) => true,
            _ if client_id == self.application() => true,
            _ if self.added_application().is_some() => false,
            (_, Access::Sessions) => self.own_sessions_only().is_none(),
            (_, Access::StoredKeys) => false,
            (_, Access::OAuth) => audience.iter().any(|name| name == self.application()),
        }
    }

    pub(crate) fn reaches_all_sessions(&self) -> bool {
        !matches!(self.who, Who::Nobody)
            && self.added_application().is_none()
            && self.own_sessions_only().is_none()
    }

    /// Applies [`Self::can_access`] to a session. End users can access only their own sessions.
    pub(crate) fn may_act_on(&self, access: Access, session: &Session) -> bool {
        let is_of_user = !matches!(&self.who, Who::User(own, _) if own.user_id != session.user_id);
        is_of_user && self.reaches(access, &session.client_id, &session.audience)
    }

    /// Returns whether a user-wide revocation by this caller applies to `session`. Such revocations
    /// span all applications in a user group.
    pub(crate) fn has_user_of(&self, state: &State, session: &Session) -> bool {
        self.may_act_on(Access::Sessions, session)
            || self.shares_users_with(state, &session.client_id)
    }

    /// Returns whether a user-wide revocation by this caller applies to `application`.
    pub fn has_users_of(&self, state: &State, application: &str) -> bool {
        self.reaches(Access::Sessions, application, &[])
            || self.shares_users_with(state, application)
    }

    fn shares_users_with(&self, state: &State, application: &str) -> bool {
        self.added_application()
            .is_some_and(|own| state.share_users(own, application))
    }

    /// Returns the API key's record. The root key has none.
    pub fn api_key(&self) -> Option<&ApiKey> {
        match &self.who {
            Who::Key(key) => Some(key),
            Who::Nobody | Who::Root | Who::User(..) => None,
        }
    }

    /// Fails with `Kind::InsufficientScope` unless the caller has `scope`.
    pub fn need(&self, scope: ApiScope) -> Result<(), Problem> {
        if self.scopes.has(scope) {
            Ok(())
        } else {
            Err(Problem::scope(scope.name()).of_key(self.presented))
        }
    }
}
