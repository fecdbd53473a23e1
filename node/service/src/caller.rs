//! The caller's identity, and the sessions that the caller may act on.

use super::scope::{ApiScope, ApiScopes};
use crate::error::Problem;
use curfew_model::domain::{
    ALL_APPLICATIONS, APPLICATION_SCOPED, ApiKey, OWN_AUDIENCES, ROOT_KEY_NAME, SecretHash,
    Session, TokenHash,
};
use curfew_state::State;
use curfew_telemetry::names;
use metrics::Counter;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

thread_local! {
    /// Each application's request counter, because a lookup in the registry allocates.
    static REQUEST_COUNTERS: RefCell<BTreeMap<String, Counter>> = RefCell::default();
}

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
    pub principal: Principal,
    pub scopes: ApiScopes,
    /// The hash of the presented API key, or `None` if the route requires no key.
    pub api_key_hash: Option<SecretHash>,
    /// The hash of the presented user or console session token.
    pub token: Option<TokenHash>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Principal {
    Unauthenticated,
    Root,
    Key(Arc<ApiKey>),
    /// An end user's session and its formatted ID.
    User(Arc<Session>, String),
}

impl Caller {
    pub const UNAUTHENTICATED: Self = Self {
        principal: Principal::Unauthenticated,
        scopes: ApiScopes::NONE,
        api_key_hash: None,
        token: None,
    };

    /// The root caller, with `api_key_hash` unset.
    pub const ROOT: Self = Self {
        principal: Principal::Root,
        scopes: ApiScopes::ALL,
        api_key_hash: None,
        token: None,
    };

    /// Creates a caller for `key`, with `api_key_hash` unset.
    pub fn with_api_key(key: Arc<ApiKey>) -> Self {
        Self {
            scopes: ApiScopes::from_bits(key.scopes),
            principal: Principal::Key(key),
            ..Self::UNAUTHENTICATED
        }
    }

    /// Returns the API key's name or the user's session ID, for logs and revocation records.
    pub fn name(&self) -> &str {
        match &self.principal {
            Principal::Unauthenticated => "-",
            Principal::Root => ROOT_KEY_NAME,
            Principal::Key(key) => &key.name,
            Principal::User(_, id) => id,
        }
    }

    /// Returns the caller's application, which becomes the `client_id` of sessions it starts.
    pub fn application(&self) -> &str {
        match &self.principal {
            Principal::Key(key) => &key.application,
            Principal::User(session, _) => &session.client_id,
            Principal::Unauthenticated | Principal::Root => self.name(),
        }
    }

    /// Counts a request that was sent with an API key.
    pub fn count_request(&self) {
        if !matches!(self.principal, Principal::Key(_) | Principal::Root) {
            return;
        }
        let name = self.application();
        REQUEST_COUNTERS.with_borrow_mut(|counters| {
            if let Some(counter) = counters.get(name) {
                return counter.increment(1);
            }
            let counter = metrics::counter!(names::APPLICATION_REQUESTS_TOTAL, "application" => name.to_owned());
            counter.increment(1);
            counters.insert(name.to_owned(), counter);
        });
    }

    /// Returns a unique identifier for the caller that is stable across API key rotations.
    pub fn identity(&self) -> &[u8] {
        match &self.principal {
            Principal::Key(key) => &key.id.0,
            Principal::User(session, _) => &session.id.0,
            Principal::Unauthenticated | Principal::Root => self.name().as_bytes(),
        }
    }

    pub fn is_root(&self) -> bool {
        matches!(self.principal, Principal::Root)
    }

    /// Returns whether an OAuth `client_id` matches the API key's name or ID.
    pub fn matches_client_id(&self, client_id: &str) -> bool {
        client_id == self.name()
            || self
                .api_key()
                .is_some_and(|key| key.id.to_string() == client_id)
    }

    /// Returns the application that the caller is restricted to, or `None` if it is unrestricted.
    pub fn application_restriction(&self) -> Option<&str> {
        match &self.principal {
            Principal::Unauthenticated | Principal::Root => None,
            Principal::Key(key) => key
                .is_limited_to_own_sessions()
                .then_some(&*key.application),
            Principal::User(session, _) => Some(&session.client_id),
        }
    }

    /// Returns whether the application generates a new session key at each login.
    pub fn uses_new_key_at_login(&self) -> bool {
        self.api_key().is_some_and(ApiKey::uses_new_key_at_login)
    }

    /// Returns the application's name if the API key is application-scoped.
    pub fn scoped_application(&self) -> Option<&str> {
        let key = self.api_key().filter(|key| key.is_application_scoped())?;
        Some(&key.application)
    }

    /// Returns whether the caller may act on sessions with this `client_id` and `audience`.
    pub fn can_access(&self, access: Access, client_id: &str, audience: &[String]) -> bool {
        match (&self.principal, access) {
            (Principal::Unauthenticated, _) => false,
            (Principal::Root, _) => true,
            _ if client_id == self.application() => true,
            _ if self.scoped_application().is_some() => false,
            (_, Access::Sessions) => self.application_restriction().is_none(),
            (_, Access::StoredKeys) => false,
            (_, Access::OAuth) => audience.iter().any(|name| name == self.application()),
        }
    }

    /// Returns whether the caller may create sessions with a registered application's audience.
    pub fn can_use_audience_of(&self, application: &str) -> bool {
        let limits = APPLICATION_SCOPED | OWN_AUDIENCES;
        application == self.application()
            || self.api_key().is_none_or(|key| key.scopes & limits == 0)
    }

    pub(crate) fn can_access_all_sessions(&self) -> bool {
        !matches!(self.principal, Principal::Unauthenticated)
            && self.scoped_application().is_none()
            && self.application_restriction().is_none()
    }

    /// Applies [`Self::can_access`] to a session. End users can access only their own sessions.
    pub fn can_access_session(&self, access: Access, session: &Session) -> bool {
        let user_matches = !matches!(&self.principal, Principal::User(caller_session, _) if caller_session.user_id != session.user_id);
        user_matches && self.can_access(access, &session.client_id, &session.audience)
    }

    /// Returns whether a user-wide revocation by this caller applies to `application`. Such
    /// revocations span all applications in a user group.
    pub fn can_revoke_application_users(&self, state: &State, application: &str) -> bool {
        self.can_access(Access::Sessions, application, &[])
            || self.shares_users_with(state, application)
    }

    fn shares_users_with(&self, state: &State, application: &str) -> bool {
        self.scoped_application().is_some_and(|caller_application| {
            state.in_same_user_group(caller_application, application)
        })
    }

    /// Returns whether a caller that reaches every application is an application itself, rather than
    /// an operator. Its key is an ordinary one from before the first registered application, and it
    /// logs users in.
    pub(crate) fn is_unrestricted_application(&self, state: &State) -> bool {
        self.api_key().is_some_and(|key| {
            key.scopes & ALL_APPLICATIONS == 0
                && !ApiScopes::from_bits(key.scopes).has_admin()
                && state.has_session_records(&key.application)
        })
    }

    /// Returns the API key's record. The root key has none.
    pub fn api_key(&self) -> Option<&ApiKey> {
        match &self.principal {
            Principal::Key(key) => Some(key),
            Principal::Unauthenticated | Principal::Root | Principal::User(..) => None,
        }
    }

    /// Fails with `Kind::InsufficientScope` unless the caller has `scope`.
    pub fn require_scope(&self, scope: ApiScope) -> Result<(), Problem> {
        if self.scopes.contains(scope) {
            Ok(())
        } else {
            Err(Problem::insufficient_scope(scope.name()).with_api_key_hash(self.api_key_hash))
        }
    }
}
