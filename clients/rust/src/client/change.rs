//! Applies a change. The API merges nested objects (RFC 7396), so replacing an object requires a
//! patch that removes its other keys.

use super::transport::Access;
use super::{Change, ChangeSessions, Changed, Client, Selector, SessionResponse, new_request};
use crate::{Error, ErrorKind};
use curfew_verifier::{SessionId, jitter, sleep};
use serde_json::{Value, json};
use std::time::Duration;

const ATTEMPTS_MAX: u32 = 16;
const BACKOFF_STEP: Duration = Duration::from_millis(20);

impl Client {
    /// Changes a session's claims, attributes, or tags, or adds a factor.
    pub async fn change(&self, id: SessionId, change: Change) -> Result<SessionResponse, Error> {
        let (path, change) = (format!("/v1/sessions/{id}"), change.0.finish()?);
        let sections = merged_sections(&change).filter_map(|name| change[name].as_object());
        let sets_object = sections.flatten().any(|(_, value)| value.is_object());
        if !sets_object {
            return self.request("PATCH", &path, change).await;
        }
        for attempt in 1..=ATTEMPTS_MAX {
            let current = self.read_for_change(&path).await?;
            let mut request = new_request("PATCH", &path, build_patch(&change, &current));
            request.if_match = current["version"].as_u64();
            match self.send(request, Access::Write).await {
                Err(error)
                    if error.code() == "version_mismatch"
                        && error.kind != ErrorKind::OutcomeUnknown =>
                {
                    sleep(jitter(BACKOFF_STEP * attempt)).await;
                }
                result => return result,
            }
        }
        let message = "other requests keep changing the session; try again";
        Err(Error::new(ErrorKind::Conflict, "version_mismatch", message))
    }

    /// Changes all selected sessions.
    pub async fn change_sessions(&self, change: ChangeSessions) -> Result<Changed, Error> {
        self.request("POST", "/v1/sessions/change", change.0.finish()?)
            .await
    }

    /// Replaces claims in all of a user's sessions, and returns the number of sessions. It rejects
    /// objects, which can only be [merged](ChangeSessions::merge_claim).
    pub async fn change_claims(
        &self,
        user_id: &str,
        claims: impl IntoIterator<Item = (impl AsRef<str>, impl Into<Value>)>,
    ) -> Result<u64, Error> {
        let mut change = ChangeSessions::new(Selector::user(user_id));
        for (name, value) in claims {
            let value = value.into();
            if value.is_object() {
                return Err(Error::invalid_field(
                    "change_claims cannot replace an object; use ChangeSessions::merge_claim",
                ));
            }
            change = change.merge_claim(name.as_ref(), value);
        }
        Ok(self.change_sessions(change).await?.changed)
    }

    async fn read_for_change(&self, path: &str) -> Result<Value, Error> {
        let mut request = new_request("GET", path, Value::Null);
        request.query = &[("consistency", "strict")];
        let response: Value = match self.send(request, Access::Read).await {
            // An empty patch also returns the session, and needs only `sessions:write`.
            Err(error) if error.code() == "insufficient_scope" => {
                self.request("PATCH", path, json!({"attributes": {}}))
                    .await?
            }
            result => result?,
        };
        Ok(response["session"].clone())
    }
}

fn merged_sections(change: &Value) -> impl Iterator<Item = &'static str> {
    let claims = (change["replace_claims"] != true).then_some("claims");
    claims.into_iter().chain(["attributes"])
}

fn build_patch(change: &Value, current: &Value) -> Value {
    let mut patch = change.clone();
    for section in merged_sections(change) {
        let fields = patch.get_mut(section).and_then(Value::as_object_mut);
        for (name, value) in fields.into_iter().flatten() {
            remove_other_keys(value, &current[section][name]);
        }
    }
    patch
}

fn remove_other_keys(patch: &mut Value, current: &Value) {
    if let (Some(patch), Some(current)) = (patch.as_object_mut(), current.as_object()) {
        for (name, value) in current {
            remove_other_keys(patch.entry(name).or_insert(Value::Null), value);
        }
    }
}
