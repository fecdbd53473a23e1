//! Selects many sessions, to list, revoke, or change them.

use super::body::Body;
use serde_json::{Value, json};
use std::time::Duration;

/// The sessions that meet all of some conditions. Each kind of condition can be used once, and an
/// empty one makes the call fail.
///
/// ```
/// use curfew_sessions::{Revoke, Selector};
///
/// let remove_member = Revoke::matching(Selector::user("ada").and_tag("org:acme"));
/// ```
#[derive(Clone)]
#[must_use]
pub struct Selector(pub(super) Body);

impl Selector {
    /// Selects a user's sessions.
    pub fn user(user_id: &str) -> Self {
        Self(Body::new(json!({"user_id": user_id})))
    }

    /// Selects the sessions that have a tag.
    pub fn tag(tag: &str) -> Self {
        Self(Body::new(json!({"tag": tag})))
    }

    /// Selects the logins through an identity provider.
    pub fn provider(name: &str) -> Self {
        Self(Body::new(json!({"provider": name})))
    }

    /// Also requires a tag.
    pub fn and_tag(mut self, tag: &str) -> Self {
        self.0.set_once("tag", tag.into(), "Selector::and_tag");
        self
    }

    /// Also requires an identity provider.
    pub fn and_provider(mut self, name: &str) -> Self {
        self.0
            .set_once("provider", name.into(), "Selector::and_provider");
        self
    }

    /// Limits the selection to this application, and to those that share its users.
    pub fn in_application(mut self, name: &str) -> Self {
        self.0
            .set_once("application", name.into(), "Selector::in_application");
        self
    }
}

/// A change to all selected sessions. Verifiers reject their earlier JWTs, and a session that is
/// already past a new limit is revoked. If the claims don't fit in a session, nothing is changed.
#[derive(Clone)]
#[must_use]
pub struct ChangeSessions(pub(super) Body);

impl ChangeSessions {
    /// Describes an empty change.
    pub fn new(selector: Selector) -> Self {
        Self(selector.0)
    }

    /// Sets a claim, or removes it if `value` is null. An object is merged into the previous value
    /// (RFC 7396), so set a key to null to remove it.
    pub fn merge_claim(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.fields["claims"][name] = value.into();
        self
    }

    /// Lowers the idle timeout, in whole seconds.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.0.fields["idle_timeout_seconds"] = timeout.as_secs().into();
        self
    }

    /// Lowers the [maximum age](super::Login::max_age), in whole seconds.
    pub fn max_age(mut self, max_age: Duration) -> Self {
        self.0.fields["max_age_seconds"] = max_age.as_secs().into();
        self
    }

    /// Waits until all nodes and verifiers reject the earlier JWTs.
    pub fn confirm_everywhere(mut self) -> Self {
        self.0.fields["confirm"] = "everywhere".into();
        self
    }
}
