//! Request builders. They don't implement `Debug`, because they can contain credentials.

use super::body::Body;
use super::selector::Selector;
use crate::Error;
use curfew_verifier::SessionId;
use serde_json::{Value, json};
use std::time::Duration;

/// The attribute that marks a session whose cookie ends with the browser.
pub(crate) const BROWSER_COOKIE: (&str, &str) = ("cookie_lifetime", "browser");

/// A session to create for a user whom you have authenticated.
#[derive(Clone)]
#[must_use]
pub struct Login {
    pub(crate) body: Value,
    /// Whether the application chose, so that the middleware's default doesn't apply.
    pub(crate) sets_remember: bool,
    pub(crate) ignores_overlap: bool,
}

impl Login {
    /// Describes a session with the cluster's default lifetime.
    pub fn new(user_id: impl Into<String>) -> Self {
        Self {
            body: json!({"user_id": user_id.into(), "factors": []}),
            sets_remember: false,
            ignores_overlap: false,
        }
    }

    /// Records a factor that you have verified, such as `pwd` or `otp` (RFC 8176).
    pub fn factor(mut self, method: &str) -> Self {
        let factors = self.body["factors"].as_array_mut();
        factors
            .expect("`new` creates the array")
            .push(json!({"method": method}));
        self
    }

    /// Adds a claim, such as a role, to the session's JWTs.
    pub fn claim(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.body["claims"][name] = value.into();
        self
    }

    /// Stores a value with the session, without including it in JWTs.
    pub fn attribute(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.body["attributes"][name] = value.into();
        self
    }

    /// Sets the session's lifetime, in whole seconds.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.body["ttl_seconds"] = ttl.as_secs().into();
        self
    }

    /// Sets the session's idle timeout, in whole seconds.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.body["idle_timeout_seconds"] = timeout.as_secs().into();
        self
    }

    /// Sets how long the session lasts after its newest factor, in whole seconds. An extension
    /// can't exceed it.
    pub fn max_age(mut self, max_age: Duration) -> Self {
        self.body["max_age_seconds"] = max_age.as_secs().into();
        self
    }

    /// Sets the names, such as `org:acme`, by which a [`Selector`] can find the session.
    pub fn tags(mut self, tags: impl IntoIterator<Item: Into<String>>) -> Self {
        self.body["tags"] = tags.into_iter().map(Into::<String>::into).collect();
        self
    }

    /// Allows the login even if its user or a tag was revoked during the current request, for
    /// example by a service that the handler called.
    pub fn ignore_overlap(mut self) -> Self {
        self.ignores_overlap = true;
        self
    }

    /// With `false`, the cookie ends when the browser closes, even after an extension or a step-up.
    /// The session's lifetime doesn't change.
    pub fn remember(mut self, remember: bool) -> Self {
        let (name, value) = BROWSER_COOKIE;
        self.sets_remember = true;
        if !remember {
            return self.attribute(name, value);
        }
        if let Some(Value::Object(attributes)) = self.body.get_mut("attributes") {
            attributes.remove(name);
        }
        self
    }

    /// Lowers the policy's limit on the user's concurrent sessions for this login. By default, the
    /// oldest sessions are revoked.
    pub fn sessions_per_user_max(mut self, limit: u32) -> Self {
        self.body["sessions_per_user_max"] = limit.into();
        self
    }

    /// Makes [`sessions_per_user_max`](Self::sessions_per_user_max) count and revoke only the
    /// sessions in this application that have `tag`, which must be one of the login's tags.
    pub fn sessions_per_user_tag(mut self, tag: &str) -> Self {
        self.body["sessions_per_user_tag"] = tag.into();
        self
    }

    /// Links the session to an ID token that you have verified, so that a logout at the identity
    /// provider revokes it.
    pub fn id_token(mut self, id_token: &str) -> Self {
        self.body["id_token"] = id_token.into();
        self
    }
}

/// A change to a session.
#[derive(Clone, Default)]
#[must_use]
pub struct Change(pub(super) Body);

impl Change {
    /// Describes an empty change.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a factor that you have just verified. This also replaces the session token and
    /// invalidates earlier JWTs. A change with more than one factor fails.
    pub fn factor(mut self, method: &str) -> Self {
        self.0
            .set_once("add_factor", json!({"method": method}), "Change::factor");
        self.apply_now()
    }

    /// Replaces a claim, or removes it if `value` is null. An object replaces the entire previous
    /// value, and its null fields are omitted.
    pub fn claim(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.fields["claims"][name] = value.into();
        self
    }

    /// Replaces or removes an attribute, like [`claim`](Self::claim).
    pub fn attribute(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.fields["attributes"][name] = value.into();
        self
    }

    /// Replaces all of the session's tags, and invalidates its earlier JWTs.
    pub fn tags(mut self, tags: impl IntoIterator<Item: Into<String>>) -> Self {
        self.0.fields["tags"] = tags.into_iter().map(Into::<String>::into).collect();
        self
    }

    /// Lowers the idle timeout, in whole seconds, and invalidates earlier JWTs.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.0.fields["idle_timeout_seconds"] = timeout.as_secs().into();
        self
    }

    /// Lowers the [maximum age](Login::max_age), in whole seconds, and invalidates earlier JWTs.
    pub fn max_age(mut self, max_age: Duration) -> Self {
        self.0.fields["max_age_seconds"] = max_age.as_secs().into();
        self
    }

    /// Makes verifiers reject the session's earlier JWTs, even if its claims stay the same. This is
    /// the default for a change that adds, replaces, or removes a claim.
    pub fn apply_now(mut self) -> Self {
        self.0.fields["apply"] = "now".into();
        self
    }

    /// Lets verifiers accept the JWTs with the old claims until they expire. A
    /// [`factor`](Self::factor) and [`apply_now`](Self::apply_now) take precedence.
    pub fn apply_next_jwt(mut self) -> Self {
        if self.0.fields["apply"].is_null() {
            self.0.fields["apply"] = "next_jwt".into();
        }
        self
    }

    /// Makes the change remove every claim that it doesn't set.
    pub(crate) fn replacing_claims(mut self) -> Result<Self, Error> {
        if self.0.fields["tags"].is_null() {
            return Err(Error::invalid_field("switch_to requires Change::tags"));
        }
        let mut claims = self.0.fields["claims"]
            .as_object()
            .cloned()
            .unwrap_or_default();
        claims.retain(|_, value| !value.is_null());
        self.0.fields["claims"] = claims.into();
        self.0.fields["replace_claims"] = true.into();
        Ok(self)
    }

    pub(crate) fn has_factor(&self) -> bool {
        !self.0.fields["add_factor"].is_null()
    }

    /// Requests a JWT with the new claims in place of `jwt`. An empty change remains an error.
    pub(crate) fn replacing_jwt(mut self, jwt: &str) -> Self {
        if !self.0.fields.is_null() {
            self.0.fields["replaces_jwt"] = jwt.into();
        }
        self
    }
}

/// The sessions to revoke.
#[derive(Clone)]
#[must_use]
pub struct Revoke(pub(super) Body);

impl Revoke {
    /// Selects one session.
    pub fn session(id: SessionId) -> Self {
        Self::new(json!({"session_id": id.to_string()}))
    }

    /// Selects the session that a session token belongs to.
    pub fn token(session_token: &str) -> Self {
        Self::new(json!({"session_token": session_token}))
    }

    /// Selects the session that a JWT belongs to.
    pub fn jwt(jwt: &str) -> Self {
        Self::new(json!({"session_jwt": jwt}))
    }

    /// Selects all of a user's sessions.
    pub fn user(user_id: &str) -> Self {
        Self::new(json!({"user_id": user_id}))
    }

    /// Selects the sessions that match, such as those with a tag.
    pub fn matching(selector: Selector) -> Self {
        Self(selector.0)
    }

    /// Keeps one of the user's sessions active. A revocation with more than one exception fails.
    pub fn except(mut self, id: SessionId) -> Self {
        self.0
            .set_once("except_session_id", id.to_string().into(), "Revoke::except");
        self
    }

    /// Limits a user's revocation to this application, and to those that share its users. An
    /// operator's API key needs this or [`all_applications`](Self::all_applications) if the user ID
    /// has sessions in unrelated applications.
    pub fn in_application(mut self, name: &str) -> Self {
        self.0
            .set_once("application", name.into(), "Revoke::in_application");
        self
    }

    /// Revokes the user ID in every application that the API key reaches.
    pub fn all_applications(mut self) -> Self {
        self.0.fields["all_applications"] = true.into();
        self
    }

    /// Records the reason for the revocation.
    pub fn reason(mut self, reason: &str) -> Self {
        self.0.fields["reason"] = reason.into();
        self
    }

    /// Waits until all nodes and verifiers reject the sessions.
    pub fn confirm_everywhere(mut self) -> Self {
        self.0.fields["confirm"] = "everywhere".into();
        self
    }

    /// Also logs out the browser that has this ID.
    pub(crate) fn and_browser(mut self, browser_id: &str) -> Self {
        self.0.fields["browser_id"] = browser_id.into();
        self
    }

    /// Also replaces the token of the session that is kept.
    pub(crate) fn replacing_token(mut self) -> Self {
        self.0.fields["replace_token"] = true.into();
        self
    }

    pub(crate) fn new(fields: Value) -> Self {
        Self(Body::new(fields))
    }
}
