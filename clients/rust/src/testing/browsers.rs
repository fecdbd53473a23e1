//! The fake's rules for browser IDs, which are the same as a real node's.

use super::cluster::{ANONYMOUS_TTL_SECONDS, Cluster};
use super::validation::{check_data, has_credential, problem};
use crate::Error;
use crate::client::data::{Entries, encode};
use serde_json::{Value, json};

const TRANSIT_SECONDS: u64 = 60;

impl Cluster {
    pub(super) fn anonymous_of(&self, body: &Value) -> Option<usize> {
        self.sessions_of(body)
            .find(|&index| self.sessions[index].is_anonymous())
    }

    /// Returns the sessions that a new one replaces, and the one whose data it takes if the request
    /// presents none.
    pub(super) fn enter_browser(
        &self,
        login: &Value,
        has_active_token: bool,
    ) -> Result<(Vec<usize>, Option<usize>), Error> {
        self.check_browser(login)?;
        let now = self.issuer.now_seconds();
        let is_login = |index: &usize| !self.sessions[*index].is_anonymous();
        let is_recent = |index: &usize| now < self.sessions[*index].started_at + TRANSIT_SECONDS;
        let logins = || self.sessions_of(login).filter(is_login);
        if login["user_id"].is_null() {
            return match logins().find(is_recent) {
                Some(_) => Err(problem(409, "browser_logged_in", "a login is in progress")),
                None => Ok((Vec::new(), None)),
            };
        }
        let is_repeated = |index: &usize| {
            let is_same_user = self.sessions[*index].fields["user_id"] == login["user_id"];
            !has_active_token && is_same_user && is_recent(index)
        };
        let factors = login["factors"].as_array().map_or(&[][..], Vec::as_slice);
        let has_method = |method: &Value| factors.iter().any(|own| own["method"] == *method);
        let previous = logins().find(is_repeated).or_else(|| logins().next());
        let previous = previous
            .filter(|&index| (self.sessions[index].factors.iter()).all(|old| has_method(&old.0)));
        let replaced = self.sessions_of(login).filter(|index| !is_repeated(index));
        Ok((replaced.collect(), self.anonymous_of(login).or(previous)))
    }

    /// Retires the ID in `body`, if any, and adds its sessions to `selected`.
    pub(super) fn log_out_browser(&mut self, body: &Value, selected: &mut Vec<usize>) {
        let Some(id) = body["browser_id"].as_str() else {
            return;
        };
        let presented = selected
            .first()
            .and_then(|&index| self.sessions[index].browser_id.clone());
        for id in [id.to_owned()].into_iter().chain(presented) {
            selected.extend(self.sessions_of(&json!({"browser_id": id})));
            self.logouts.insert(id, self.issuer.now_seconds());
        }
        selected.sort_unstable();
        selected.dedup();
    }

    pub(super) fn change_keys(&mut self, body: &Value) -> Result<Value, Error> {
        let owner = if has_credential(body) {
            Some(self.find_active(body)?)
        } else {
            self.anonymous_of(body)
        };
        self.check_browser(body)?;
        let stored = owner.and_then(|index| self.sessions[index].data.as_ref());
        let mut entries: Entries = stored
            .map_or(Ok(Entries::new()), |data| serde_json::from_slice(&data.0))
            .map_err(|_| problem(409, "conflict", "the data is not an object of strings"))?;
        let fields = |name: &str| body[name].as_object().into_iter().flatten();
        if fields("expect").any(|(key, text)| json!(entries.get(key)) != *text) {
            return Err(problem(412, "version_mismatch", "a key has changed"));
        }
        let removed = body["remove"].as_array().map_or(&[][..], Vec::as_slice);
        entries.retain(|key, _| body["clear"] != true && !removed.contains(&json!(key)));
        for (key, text) in fields("set") {
            entries.insert(key.clone(), text.as_str().unwrap_or_default().to_owned());
        }
        check_data(json!(entries).to_string().as_bytes())?;
        if let Some(index) = owner.filter(|&index| self.sessions[index].is_anonymous()) {
            self.sessions[index].last_seen_at = self.issuer.now_seconds();
        }
        match owner {
            Some(index) => self.store_data(index, &json!(entries))?,
            None if entries.is_empty() => {}
            None => {
                self.start(&json!({
                    "browser_id": body["browser_id"], "data": encode(&entries),
                    "idle_timeout_seconds": ANONYMOUS_TTL_SECONDS,
                }))?;
            }
        }
        Ok(Value::Null)
    }

    fn check_browser(&self, body: &Value) -> Result<(), Error> {
        let logout = body["browser_id"]
            .as_str()
            .and_then(|id| self.logouts.get(id));
        if logout.is_some_and(|at| self.issuer.now_seconds() < at + TRANSIT_SECONDS) {
            let detail = "this browser has just logged out";
            return Err(problem(409, "browser_logged_out", detail));
        }
        Ok(())
    }

    /// Returns the active sessions of the browser in `body`, newest first.
    fn sessions_of(&self, body: &Value) -> impl Iterator<Item = usize> {
        (0..self.sessions.len()).rev().filter(move |&index| {
            let record = &self.sessions[index];
            let is_own = (record.browser_id.as_deref()).is_some_and(|id| body["browser_id"] == id);
            is_own && !record.is_deleted && self.status(index) == "active"
        })
    }
}
