//! The fake's revocations and changes by selector, which a request in flight can't overtake.

use super::cluster::Cluster;
use super::record::{Operation, is_operation, is_selected};
use super::validation::{CHANGE_SESSIONS_FIELDS, check_body, problem};
use crate::Error;
use crate::client::request_scope::RequestScope;
use serde_json::{Value, json};

impl Cluster {
    pub(super) fn change_sessions(&mut self, body: &Value) -> Result<Value, Error> {
        check_body(body, CHANGE_SESSIONS_FIELDS, self.ttl_max_seconds)?;
        let changes = ["claims", "idle_timeout_seconds", "max_age_seconds"];
        if !is_operation(body) || changes.iter().all(|name| body[name].is_null()) {
            return Err(Error::invalid_field("specify a selector and a change"));
        }
        let selected: Vec<_> = self.select_active(body).collect();
        if body["dry_run"] == true {
            return Ok(json!({"changed": selected.len(), "revoked": 0, "dry_run": true}));
        }
        self.record_operation(body);
        let mut change = body.clone();
        change["apply"] = "now".into();
        let mut revoked = 0;
        for &index in &selected {
            if self.update(index, &change).is_err() {
                self.revoke_record(index, &Value::Null);
                revoked += 1;
            }
        }
        Ok(json!({"changed": selected.len() - revoked, "revoked": revoked}))
    }

    /// Revokes sessions, and replaces the kept session's token if the request asks for that.
    pub(super) fn revoke_selected(&mut self, body: &Value) -> Result<Value, Error> {
        let mut token = None;
        if body["replace_token"] == true {
            let kept =
                self.find_writable(body["except_session_id"].as_str().unwrap_or_default())?;
            self.check_overlap(&self.sessions[kept].fields)?;
            token = Some(self.replace_token(kept));
        }
        if is_operation(body) && body["dry_run"] != true {
            self.record_operation(body);
        }
        let mut response = self.revoke(body);
        response["session_token"] = token.into();
        Ok(response)
    }

    /// Fails if another request's operation has selected such a session since this request began.
    pub(super) fn check_overlap(&self, session: &Value) -> Result<(), Error> {
        let request = RequestScope::current();
        let supersedes = |operation: &Operation| {
            operation.request != request.map(|request| request.id)
                && request.is_some_and(|request| request.number < operation.number)
                && is_selected(&operation.selector, session)
        };
        if self.operations.iter().any(supersedes) {
            let detail = "the sessions were revoked or changed after this request began; try again";
            return Err(problem(409, "request_superseded", detail));
        }
        Ok(())
    }

    fn record_operation(&mut self, selector: &Value) {
        self.operations.push(Operation {
            selector: selector.clone(),
            request: RequestScope::current().map(|request| request.id),
            number: RequestScope::begin().number,
        });
    }
}
