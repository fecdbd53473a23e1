//! The fake's revocations and changes by selector, which a request in flight can't overtake.

use super::cluster::{Cluster, apply_changes};
use super::record::{Operation, is_operation, is_selected, names_group};
use super::requests::unimplemented;
use super::validation::{check_body, check_credential, check_selector, problem};
use crate::Error;
use crate::client::request_scope::RequestScope;
use serde_json::{Value, json};

impl Cluster {
    pub(super) fn change_sessions(&mut self, body: &Value) -> Result<Value, Error> {
        check_selector(body)?;
        check_body(body, self.ttl_max_seconds)?;
        let changes = ["claims", "idle_timeout_seconds", "max_age_seconds"];
        if !names_group(body) || changes.iter().all(|name| body[name].is_null()) {
            return Err(Error::invalid_field("specify a selector and a change"));
        }
        let selected: Vec<_> = self.select_active(body).collect();
        for &index in &selected {
            apply_changes(self.sessions[index].fields.clone(), [body])?;
        }
        if body["dry_run"] == true {
            return Ok(json!({"changed": selected.len(), "revoked": 0, "dry_run": true}));
        }
        self.record_operation(body, true);
        let mut change = body.clone();
        change["apply"] = "now".into();
        let mut revoked = 0;
        for &index in &selected {
            revoked += usize::from(self.update(index, &change, &[]).is_err());
        }
        Ok(json!({"changed": selected.len() - revoked, "revoked": revoked}))
    }

    /// Revokes sessions, and replaces the kept session's token if the request asks for that.
    pub(super) fn revoke_selected(&mut self, body: &Value) -> Result<Value, Error> {
        check_selector(body)?;
        check_body(body, self.ttl_max_seconds)?;
        check_credential(&json!({"session_jwt": body["session_jwt"]}))
            .map_err(Error::invalid_field)?;
        if body["except_session_id"].is_string() && !names_group(body) {
            return Err(Error::invalid_field(
                "except_session_id requires a selector",
            ));
        }
        if body["application"].is_string() && names_group(body) {
            return Err(unimplemented("narrowing a selection by application"));
        }
        let mut token = None;
        if body["replace_token"] == true && body["dry_run"] != true {
            let kept =
                self.find_writable(body["except_session_id"].as_str().unwrap_or_default())?;
            self.overlapping_changes(&self.sessions[kept].fields, Some(kept))?;
            token = Some(self.replace_token(kept));
        }
        if is_operation(body) && body["dry_run"] != true {
            self.record_operation(body, false);
        }
        let mut response = self.revoke(body);
        response["session_token"] = token.into();
        Ok(response)
    }

    /// Returns the changes that other requests have made to such a session since this request began.
    /// Fails if one of them has revoked it. `index` is `None` for a login.
    pub(super) fn overlapping_changes(
        &self,
        session: &Value,
        index: Option<usize>,
    ) -> Result<Vec<Value>, Error> {
        let request = RequestScope::current();
        let record = index.map(|index| &self.sessions[index]);
        let started_at = record.map_or(self.issuer.now_seconds(), |record| record.started_at);
        let overlaps = |operation: &&Operation| {
            let except = &operation.body["except_session_id"];
            operation.request != request.map(|request| request.id)
                && request.is_some_and(|request| request.number < operation.number)
                && is_selected(&operation.body, session, started_at)
                && !(operation.is_change
                    && record.is_some_and(|record| *except == record.id.to_string()))
        };
        let detail = "the sessions were revoked after this request began";
        let change_of = |operation: &Operation| {
            let change = operation.is_change.then(|| operation.body.clone());
            change.ok_or_else(|| problem(409, "request_superseded", detail))
        };
        self.operations
            .iter()
            .filter(overlaps)
            .map(change_of)
            .collect()
    }

    fn record_operation(&mut self, body: &Value, is_change: bool) {
        self.operations.push(Operation {
            body: body.clone(),
            is_change,
            request: RequestScope::current().map(|request| request.id),
            number: RequestScope::begin().number,
        });
    }
}
