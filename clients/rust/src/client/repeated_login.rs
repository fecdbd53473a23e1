//! Keeps the data when a login is submitted twice. The first submission ends the session that had
//! the data, so it marks its new session, from which later submissions copy. No submission revokes
//! another, because the browser may keep either cookie.

use super::data::{Entries, encode};
use super::transport::Access;
use super::{Client, Login, Revoke, SessionInfo, SessionResponse, new_request};
use crate::{Error, ErrorKind};
use curfew_verifier::clock::{Clock as _, SystemClock};
use curfew_verifier::nonce;
use jiff::Timestamp;
use serde_json::Value;

const MARK_ATTRIBUTE: &str = "login_attempt";
const WINDOW_MS: i64 = 60_000;
pub(crate) const EVICTION_REASON: &str = "session limit";
const STRICT: (&str, &str) = ("consistency", "strict");

impl SessionInfo {
    pub(crate) fn login_mark(&self) -> Option<&str> {
        self.attributes
            .get(MARK_ATTRIBUTE)?
            .as_str()?
            .split('.')
            .next()
    }
}

impl Client {
    /// All submissions of a login have the same `mark`, or none if no data carries over.
    pub(crate) async fn start_with_data(
        &self,
        Login(mut body): Login,
        mark: Option<String>,
    ) -> Result<SessionResponse, Error> {
        if body["inherit_data"] == true {
            match self.start_marked(Login(body.clone()), mark.clone()).await {
                // Nodes from earlier releases reject the field.
                Err(error) if matches!(error.code(), "unknown_field" | "invalid_field") => {}
                result => return result,
            }
            body.as_object_mut()
                .and_then(|fields| fields.remove("inherit_data"));
        }
        self.start_marked(Login(body), mark).await
    }

    async fn start_marked(
        &self,
        login: Login,
        mark: Option<String>,
    ) -> Result<SessionResponse, Error> {
        let Some(mark) = mark else {
            return self.start(login).await;
        };
        let mut marked = login.0.clone();
        // The random suffix makes a node reject a reused key. A replay would give two logins the
        // same token.
        marked["attributes"][MARK_ATTRIBUTE] = format!("{mark}.{}", nonce()).into();
        if marked["visitor_token"].is_string() {
            let mut request = new_request("POST", "/v1/sessions", marked.clone());
            request.header = Some(("idempotency-key", mark.clone()));
            match self.send(request, Access::Write).await {
                Err(error) if error.code() == "idempotency_key_reused" => {}
                result => return result,
            }
        }
        if marked["data"].is_null() {
            let user_id = login.0["user_id"].as_str().unwrap_or_default();
            match self.copy_data(user_id, &mark).await {
                Ok(Some(entries)) => marked["data"] = encode(&entries).into(),
                // A login requires neither the `sessions:read` scope nor data in the SDK's format.
                Err(error)
                    if error.kind != ErrorKind::Invalid
                        || !matches!(
                            error.code(),
                            "insufficient_scope" | "unexpected_response"
                        ) =>
                {
                    return Err(error);
                }
                _ => return self.start(login).await,
            }
        }
        self.start(Login(marked)).await
    }

    /// Revokes the other submissions of an ended login, whose delayed responses would log the
    /// browser in again.
    pub(crate) async fn revoke_duplicates(
        &self,
        credential: Value,
        reason: &str,
        kept_mark: Option<&str>,
    ) -> Result<(), Error> {
        let mut request = new_request("POST", "/v1/sessions/explain", credential);
        request.query = &[STRICT];
        let owner: Value = self.send(request, Access::Read).await?;
        let Some(user_id) = owner["user_id"].as_str() else {
            return Ok(());
        };
        let sessions: Vec<SessionInfo> = self
            .list_with(user_id, &[("status", "all"), STRICT])
            .await?;
        let mark = sessions
            .iter()
            .find(|own| own.status != "active" && owner["session_id"] == own.session_id.to_string())
            .and_then(SessionInfo::login_mark);
        if mark.is_none() || mark == kept_mark {
            return Ok(());
        }
        for session in &sessions {
            if session.status == "active" && session.login_mark() == mark {
                self.revoke(Revoke::session(session.session_id).reason(reason))
                    .await?;
            }
        }
        Ok(())
    }

    async fn copy_data(&self, user_id: &str, mark: &str) -> Result<Option<Entries>, Error> {
        let mut tried_id = String::new();
        loop {
            let sessions = self
                .list_with(user_id, &[("status", "all"), STRICT])
                .await?;
            let latest =
                find_latest_submission(&sessions, mark, SystemClock.wall_ms().cast_signed());
            let Some(id) = latest.filter(|id| *id != tried_id) else {
                return Ok(None);
            };
            let path = format!("/v1/sessions/{id}/data");
            let mut request = new_request("GET", &path, Value::Null);
            request.query = &[STRICT];
            match self.send(request, Access::Read).await {
                // Another submission may have just evicted that session.
                Err(error) if error.code() == "data_not_found" || error.is_session_gone() => {
                    id.clone_into(&mut tried_id)
                }
                result => return result,
            }
        }
    }
}

/// Finds nothing once the window has passed or any of the submissions has logged out.
fn find_latest_submission<'a>(sessions: &'a [Value], mark: &str, now_ms: i64) -> Option<&'a str> {
    let mut latest = None;
    for session in sessions {
        let value = session["attributes"][MARK_ATTRIBUTE].as_str();
        if !value.is_some_and(|value| value.starts_with(mark)) {
            continue;
        }
        let started_at: Timestamp = session["started_at"].as_str()?.parse().ok()?;
        let has_ended =
            session["status"] != "active" && session["revoked"]["reason"] != EVICTION_REASON;
        if has_ended || now_ms - started_at.as_millisecond() > WINDOW_MS {
            return None;
        }
        latest = session["session_id"].as_str();
    }
    latest
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn submission_is_found_for_one_minute() {
        let sessions = [json!({
            "session_id": "first", "status": "active", "started_at": "1970-01-01T00:00:00Z",
            "attributes": {MARK_ATTRIBUTE: "mark.random"},
        })];
        let find = |now_ms| find_latest_submission(&sessions, "mark", now_ms);
        assert_eq!([59_000, 61_000].map(find), [Some("first"), None]);
    }
}
