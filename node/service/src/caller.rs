//! The caller's identity, and the sessions that the caller may act on.

use super::scope::{ApiScope, ApiScopes};
use crate::error::Problem;
use curfew_model::domain::{ApiKey, ROOT_KEY_NAME, SecretHash, Session, TokenHash};
use curfew_state::State;
use std::sync::Arc;

/// How a caller has come to a session. An API key of an added application reaches only the sessions of
/// that application, in every way. For other keys, the ways differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// By its id, its user or a credential: all sessions, unless the key has `own_sessions`.
    Sessions,
    /// By a key that an application has chosen: only that application's.
    StoredKeys,
    /// As an OAuth client: also the sessions that have the application in their audience.
    OAuth,
}

/// The sender of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub who: Who,
    /// What the caller may do.
    pub scopes: ApiScopes,
    /// The hash of the API key that was sent; `None` on a route that needs no key.
    pub presented: Option<SecretHash>,
    /// The hash of the session token that was sent: that of a user, or of a console.
    pub token: Option<TokenHash>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Who {
    Nobody,
    Root,
    Key(Arc<ApiKey>),
    /// A user's own session, with its id as text.
    User(Arc<Session>, String),
}

impl Caller {
    /// The caller of a route that needs no key.
    pub const NOBODY: Self = Self {
        who: Who::Nobody,
        scopes: ApiScopes::NONE,
        presented: None,
        token: None,
    };

    /// The holder of the root key, without the hash of that key.
    pub const ROOT: Self = Self {
        who: Who::Root,
        scopes: ApiScopes::ALL,
        presented: None,
        token: None,
    };

    /// The holder of an API key, without the hash of a secret.
    pub fn with_api_key(key: Arc<ApiKey>) -> Self {
        Self {
            scopes: ApiScopes::of_bits(key.scopes),
            who: Who::Key(key),
            ..Self::NOBODY
        }
    }

    /// The name of the API key, or the id of the user's session, for logs and for the records of ended sessions.
    pub fn name(&self) -> &str {
        match &self.who {
            Who::Nobody => "-",
            Who::Root => ROOT_KEY_NAME,
            Who::Key(key) => &key.name,
            Who::User(_, id) => id,
        }
    }

    /// The application that the key was made for. Sessions that the key starts get this name as
    /// `client_id`.
    pub fn application(&self) -> &str {
        match &self.who {
            Who::Key(key) => &key.application,
            Who::User(session, _) => &session.client_id,
            Who::Nobody | Who::Root => self.name(),
        }
    }

    /// Identifies the API key. A rotation does not change this value, and no two keys share it.
    pub fn identity(&self) -> &[u8] {
        match &self.who {
            Who::Key(key) => &key.id.0,
            Who::User(session, _) => &session.id.0,
            Who::Nobody | Who::Root => self.name().as_bytes(),
        }
    }

    /// Whether it is the root key.
    pub fn is_root(&self) -> bool {
        matches!(self.who, Who::Root)
    }

    /// Whether an OAuth client with this key may send this `client_id`: the name or the id of the
    /// key.
    pub fn is_called(&self, client_id: &str) -> bool {
        client_id == self.name()
            || self
                .api_key()
                .is_some_and(|key| key.id.to_string() == client_id)
    }

    /// The application to whose sessions the caller is restricted; `None` if it may act on all
    /// sessions.
    pub fn own_sessions_only(&self) -> Option<&str> {
        match &self.who {
            Who::Nobody | Who::Root => None,
            Who::Key(key) => key.has_own_sessions_only().then_some(&*key.application),
            Who::User(session, _) => Some(&session.client_id),
        }
    }

    /// Whether each login of the caller's application gets a new key for its session.
    pub fn gets_new_key_at_login(&self) -> bool {
        self.api_key().is_some_and(ApiKey::gets_new_key_at_login)
    }

    /// The added application that the API key was created for.
    pub fn added_application(&self) -> Option<&str> {
        let key = self.api_key().filter(|key| key.is_of_application())?;
        Some(&key.application)
    }

    /// The access check: whether the caller may act on the sessions with this `client_id` and this
    /// audience.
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

    /// Whether the caller may act on the sessions of every application.
    pub(crate) fn reaches_all_sessions(&self) -> bool {
        !matches!(self.who, Who::Nobody)
            && self.added_application().is_none()
            && self.own_sessions_only().is_none()
    }

    /// The same as [`Self::reaches`] for one session. A user reaches only sessions of the same user.
    pub(crate) fn may_act_on(&self, access: Access, session: &Session) -> bool {
        let is_of_user = !matches!(&self.who, Who::User(own, _) if own.user_id != session.user_id);
        is_of_user && self.reaches(access, &session.client_id, &session.audience)
    }

    /// Whether the caller's revocation of a user ends this session. Applications that share their
    /// users log a user out together.
    pub(crate) fn has_user_of(&self, state: &State, session: &Session) -> bool {
        self.may_act_on(Access::Sessions, session)
            || self.shares_users_with(state, &session.client_id)
    }

    /// Whether the caller's revocation of a user counts in this application.
    pub fn has_users_of(&self, state: &State, application: &str) -> bool {
        self.reaches(Access::Sessions, application, &[])
            || self.shares_users_with(state, application)
    }

    fn shares_users_with(&self, state: &State, application: &str) -> bool {
        self.added_application()
            .is_some_and(|own| state.share_users(own, application))
    }

    /// The API key; `None` for the root key, and on a route that takes none.
    pub fn api_key(&self) -> Option<&ApiKey> {
        match &self.who {
            Who::Key(key) => Some(key),
            Who::Nobody | Who::Root | Who::User(..) => None,
        }
    }

    /// Checks that the caller has a scope.
    ///
    /// # Errors
    /// `Kind::InsufficientScope`, which names the scope.
    pub fn need(&self, scope: ApiScope) -> Result<(), Problem> {
        if self.scopes.has(scope) {
            Ok(())
        } else {
            Err(Problem::scope(scope.name()).of_key(self.presented))
        }
    }
}
