//! The routes of the application API that the fake implements.

use super::issuer::Issuer;
use super::record::{EVICTION_REASON, JWT_TTL_SECONDS, Operation, Record, merge};
use super::requests::{parse, unimplemented};
use super::validation::{
    check_body, check_credential, check_data, check_field, check_selector, has_credential, problem,
};
use crate::Error;
use crate::identity::jwt::Jwt;
use crate::web::session::NEW_LOGIN_REASON;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use curfew_verifier::memory::{Change, Revocation, Scope};
use curfew_verifier::{NodeRequest, SessionId, nonce};
use serde_json::{Value, json};
use std::collections::HashMap;

pub(super) const ANONYMOUS_TTL_SECONDS: u64 = 14 * 86_400;
const SESSION_TTL_SECONDS: u64 = 30 * 86_400;
const PAGE_SIZE: usize = 100;
const RETENTION_MS: u64 = 2 * JWT_TTL_SECONDS * 1000;

pub(super) struct Cluster {
    pub(super) issuer: Issuer,
    pub(super) calls: u64,
    pub(super) ttl_max_seconds: u64,
    audience: String,
    pub(super) sessions: Vec<Record>,
    pub(super) operations: Vec<Operation>,
    /// When each browser ID was retired.
    pub(super) logouts: HashMap<String, u64>,
}

impl Cluster {
    pub(super) fn new(audience: &str) -> Self {
        Self {
            issuer: Issuer::new(audience),
            calls: 0,
            ttl_max_seconds: SESSION_TTL_SECONDS,
            audience: audience.to_owned(),
            sessions: Vec::new(),
            operations: Vec::new(),
            logouts: HashMap::new(),
        }
    }

    pub(super) fn respond(&mut self, request: &NodeRequest<'_>) -> Result<Value, Error> {
        self.calls += 1;
        if !self.issuer.is_available {
            return Err(Error::unavailable("the fake is simulating an outage"));
        }
        let (route, id, body) = &parse(request)?;
        let bearer = json!({"session_token": request.bearer});
        let mut response = match route.as_str() {
            "POST /v1/sessions" => self.start(body)?,
            "POST /v1/sessions/data" => self.change_keys(body)?,
            "POST /v1/sessions/authenticate" => {
                check_body(body, self.ttl_max_seconds)?;
                check_credential(body)?;
                let anonymous = self.anonymous_of(body).filter(|_| !has_credential(body));
                let index = anonymous.map_or_else(|| self.find_active(body), Ok)?;
                self.authenticate(index, body)
            }
            "POST /v1/sessions/revoke" => self.revoke_selected(&self.with_current_token(body))?,
            "POST /v1/sessions/change" => self.change_sessions(body)?,
            "POST /v1/sessions/explain" => {
                let mut explanation = self.describe(self.find(body)?);
                explanation["clock"] = json!({"now": self.issuer.timestamp()});
                explanation
            }
            "GET /v1/sessions/{id}" => {
                json!({"session": self.describe(self.find(&json!({"session_id": id}))?)})
            }
            "PATCH /v1/sessions/{id}" => {
                self.change(self.find_writable(id)?, body, request.if_match)?
            }
            "GET /v1/sessions/{id}/data" => self.read_data(id)?,
            "PUT /v1/sessions/{id}/data" => {
                self.store_data(self.find_writable(id)?, &request.body)?;
                Value::Null
            }
            "GET /v1/sessions" => self.list(body)?,
            "GET /v1/devices" => {
                let current = self.find_active(&bearer)?;
                let selector = json!({"user_id": self.sessions[current].fields["user_id"]});
                let describe =
                    |index: usize| self.sessions[index].describe_device(index == current);
                json!({"devices": Value::from_iter(self.select_active(&selector).rev().map(describe))})
            }
            "POST /v1/devices/end" => {
                let user_id = &self.sessions[self.find_active(&bearer)?].fields["user_id"];
                let (id, reason) = (&body["session_id"], "ended by the user");
                self.revoke(&json!({"user_id": user_id, "session_id": id, "reason": reason}))
            }
            _ => return Err(unimplemented(route)),
        };
        if body["confirm"] == "everywhere" {
            response["confirmed"] = json!({
                "early": true, "elapsed_us": 0, "unbounded": [], "waited_for": [],
                "nodes": {"total": 1, "acked": 1, "lease_expired": 0},
                "verifiers": {"total": 1, "acked": 1, "lease_expired": 0, "unbounded": 0},
            });
        }
        Ok(response)
    }

    /// The cursor is the index of the next page's first session.
    fn list(&self, query: &Value) -> Result<Value, Error> {
        check_selector(query)?;
        let number = |name: &str| {
            query[name]
                .as_str()
                .and_then(|text| text.parse::<usize>().ok())
        };
        let mut rest = (self.select_active(query)).filter(|&index| Some(index) >= number("cursor"));
        let page = rest.by_ref().take(number("limit").unwrap_or(PAGE_SIZE));
        let sessions = Value::from_iter(page.map(|index| self.describe(index)));
        Ok(json!({"sessions": sessions, "next_cursor": rest.next().map(|index| index.to_string())}))
    }

    pub(super) fn start(&mut self, body: &Value) -> Result<Value, Error> {
        check_body(body, self.ttl_max_seconds)?;
        let limit_tag = &body["sessions_per_user_tag"];
        let has_tag = (body["tags"].as_array()).is_some_and(|tags| tags.contains(limit_tag));
        if !limit_tag.is_null() && !has_tag {
            return Err(Error::invalid_field(
                "sessions_per_user_tag must be one of the tags",
            ));
        }
        let mut changes = Vec::new();
        if body["user_id"].is_string() {
            changes = self.overlapping_changes(body, None)?;
        } else if body["tags"][0].is_string() || !body["max_age_seconds"].is_null() {
            return Err(Error::invalid_field(
                "tags and max_age_seconds require user_id",
            ));
        }
        let object = |name: &str| body[name].as_object().cloned().unwrap_or_default();
        let fields = json!({
            "user_id": body["user_id"], "claims": object("claims"), "attributes": object("attributes"),
            "audience": body.get("audience").unwrap_or(&json!([self.audience])), "rotation": false,
        });
        let fields = apply_changes(fields, &changes)?;
        let presented = json!({"session_token": body["replaces_token"]});
        let presented = self.find_active(&presented).ok();
        let (replaced, source) = self.enter_browser(body, presented.is_some())?;
        let data = self.initial_data(body, presented, source)?;
        let token = self.choose_token(body)?;
        self.revoke_predecessors(body, replaced);
        let now = self.issuer.now_seconds();
        let index = self.sessions.len();
        let mut ttl = body["ttl_seconds"]
            .as_u64()
            .unwrap_or(SESSION_TTL_SECONDS)
            .min(self.ttl_max_seconds);
        if body["user_id"].is_null() && body["browser_id"].is_null() {
            ttl = ttl.min(ANONYMOUS_TTL_SECONDS);
        }
        let mut record = Record {
            id: SessionId((index as u128).to_be_bytes()),
            token,
            browser_id: body["browser_id"].as_str().map(str::to_owned),
            replaced_tokens: Vec::new(),
            fields,
            factors: Vec::new(),
            started_at: now,
            last_seen_at: now,
            ttl_ends_at: now.saturating_add(ttl),
            idle_timeout: None,
            version: 1,
            last_change: 0,
            last_replacement: 0,
            is_deleted: false,
            data: data.map(|data| (data, 1)),
        };
        for factor in body["factors"].as_array().into_iter().flatten() {
            record.add_factor(factor, now);
        }
        for change in [body].into_iter().chain(&changes) {
            record.set_tags_and_limits(change);
        }
        self.sessions.push(record);
        let mut response = self.authenticate(index, body);
        response["session_token"] = json!(self.sessions[index].token);
        Ok(response)
    }

    fn choose_token(&mut self, body: &Value) -> Result<String, Error> {
        let generated = new_token();
        let Some(custom) = body["session_token"].as_str() else {
            return Ok(generated);
        };
        if let Ok(index) = self.find(&json!({"session_token": custom})) {
            if self.status(index) == "active" {
                return Err(problem(409, "session_token_taken", "the token is in use"));
            }
            self.sessions[index].token = generated;
        }
        Ok(custom.to_owned())
    }

    fn read_data(&self, id: &str) -> Result<Value, Error> {
        let index = self.find(&json!({"session_id": id}))?;
        let stored = self.sessions[index]
            .data
            .as_ref()
            .filter(|_| self.status(index) == "active");
        stored
            .and_then(|(data, _)| serde_json::from_slice(data).ok())
            .ok_or_else(|| problem(404, "data_not_found", "the session has no data"))
    }

    fn initial_data(
        &self,
        body: &Value,
        presented: Option<usize>,
        in_browser: Option<usize>,
    ) -> Result<Option<Vec<u8>>, Error> {
        let has_browser = body["browser_id"].is_string();
        let inherits = body["inherit_data"] == true;
        if inherits && body["replaces_token"].is_null() {
            return Err(Error::invalid_field("inherit_data requires replaces_token"));
        }
        if body["visitor_token"].is_string()
            && body["replaces_token"].is_string()
            && !(inherits || has_browser)
        {
            return Err(Error::invalid_field(
                "replaces_token and visitor_token can be combined only with inherit_data",
            ));
        }
        let previous = if has_browser {
            presented.or(self.find_anonymous(body)).or(in_browser)
        } else {
            self.find_anonymous(body).or(presented.filter(|_| inherits))
        };
        let previous = previous.filter(|&index| {
            let record = &self.sessions[index];
            record.is_anonymous() || record.fields["user_id"] == body["user_id"]
        });
        let Some(encoded) = body["data"]
            .as_str()
            .filter(|_| !inherits || previous.is_none())
        else {
            return Ok(previous.and_then(|index| Some(self.sessions[index].data.clone()?.0)));
        };
        let data = STANDARD
            .decode(encoded)
            .map_err(|_| Error::invalid_field("data must be Base64"))?;
        check_data(&data).map_err(Error::into_data_error)?;
        Ok(Some(data))
    }

    /// Revokes the sessions that a login replaces or evicts.
    fn revoke_predecessors(&mut self, body: &Value, replaced: Vec<usize>) {
        self.revoke(&json!({"session_token": body["replaces_token"], "reason": NEW_LOGIN_REASON}));
        for index in replaced.into_iter().chain(self.find_anonymous(body)) {
            let record = &mut self.sessions[index];
            record.is_deleted = record.is_anonymous();
            let selector = json!({"session_token": record.token, "reason": NEW_LOGIN_REASON});
            self.revoke(&selector);
        }
        if let Some(limit) = body["sessions_per_user_max"].as_u64() {
            let counted = json!({"user_id": body["user_id"], "tag": body["sessions_per_user_tag"]});
            let active = Vec::from_iter(self.select_active(&counted));
            for index in active.into_iter().rev().skip(limit as usize - 1) {
                let token = &self.sessions[index].token;
                self.revoke(&json!({"session_token": token, "reason": EVICTION_REASON}));
            }
        }
    }

    fn authenticate(&mut self, index: usize, body: &Value) -> Value {
        let now = self.issuer.now_seconds();
        let record = &mut self.sessions[index];
        let extension = body["extend_seconds"].as_u64().unwrap_or(0);
        record.ttl_ends_at = record.ttl_ends_at.max(now.saturating_add(extension));
        if body["touch"] != false {
            record.last_seen_at = now;
        }
        let mut response = json!({"session": record.describe(now)});
        if !record.is_anonymous() {
            response["session_jwt"] = self.issuer.sign(record.jwt_claims(now)).into();
        }
        if let Some((data, version)) = record.data.as_ref().filter(|_| body["with_data"] == true) {
            response["data"] = STANDARD.encode(data).into();
            response["data_version"] = json!(version);
        }
        response
    }

    pub(super) fn store_data(&mut self, index: usize, body: &Value) -> Result<(), Error> {
        let data = body.to_string().into_bytes();
        check_data(&data)?;
        let stored = &mut self.sessions[index].data;
        *stored = Some((data, stored.as_ref().map_or(1, |old| old.1 + 1)));
        Ok(())
    }

    fn change(
        &mut self,
        index: usize,
        body: &Value,
        if_match: Option<u64>,
    ) -> Result<Value, Error> {
        let now = self.issuer.now_seconds();
        check_body(body, self.ttl_max_seconds)?;
        let record = &self.sessions[index];
        if if_match.is_some_and(|version| version != record.version) {
            return Err(problem(412, "version_mismatch", "the version has changed"));
        }
        if must_apply_now(body) && body["apply"] == "next_jwt" {
            return Err(Error::invalid_field("tags and limits always apply now"));
        }
        if body["replace_claims"] == true && (body["tags"].is_null() || body["claims"].is_null()) {
            return Err(Error::invalid_field(
                "replace_claims requires tags and claims",
            ));
        }
        self.check_replacement(index, &body["replaces_jwt"])?;
        let writes_claims = !body["claims"].is_null() || !body["tags"].is_null();
        let mut later = Vec::new();
        if writes_claims || !body["add_factor"].is_null() {
            let tags = body.get("tags").unwrap_or(&record.fields["tags"]);
            let session = json!({"user_id": record.fields["user_id"], "tags": tags});
            later = self.overlapping_changes(&session, Some(index))?;
        }
        self.update(index, body, if writes_claims { &later } else { &[] })?;
        let new_token = body.get("add_factor").map(|factor| {
            self.sessions[index].add_factor(factor, now);
            self.sessions[index].last_seen_at = now;
            self.replace_token(index)
        });
        let record = &self.sessions[index];
        let old_jwt = body["replaces_jwt"].as_str();
        let new_jwt = old_jwt
            .and_then(|jwt| Jwt::decode_unverified(jwt, None))
            .map(|old| {
                let mut claims = record.jwt_claims(now);
                for name in ["acr", "amr", "auth_time", "curfew_acr_times"] {
                    merge(&mut claims, &json!({name: old.claims.get(name)}));
                }
                claims["exp"] = old.claims.expires_at.into();
                self.issuer.sign(claims)
            });
        Ok(
            json!({"session": record.describe(now), "session_token": new_token, "session_jwt": new_jwt}),
        )
    }

    /// Applies `body` and then the `later` changes. Fails if the new values are too large, or if the
    /// session is past a new limit.
    pub(super) fn update(
        &mut self,
        index: usize,
        body: &Value,
        later: &[Value],
    ) -> Result<(), Error> {
        let record = &mut self.sessions[index];
        let changes = || [body].into_iter().chain(later);
        let fields = apply_changes(record.fields.clone(), changes())?;
        let alters_claim = fields["claims"] != record.fields["claims"];
        record.fields = fields;
        record.version += 1;
        changes().for_each(|change| record.set_tags_and_limits(change));
        if self.status(index) != "active" {
            self.revoke_record(index, &json!("the session was already past its new limit"));
            return Err(problem(409, "session_ended", "the session has ended"));
        }
        let is_now_by_default = alters_claim || body["confirm"] == "everywhere";
        if must_apply_now(body)
            || body["apply"] == "now"
            || (body["apply"].is_null() && is_now_by_default)
        {
            self.invalidate_jwts(index);
        }
        Ok(())
    }

    /// Ends all of the session's earlier credentials, and returns its new token.
    pub(super) fn replace_token(&mut self, index: usize) -> String {
        self.invalidate_jwts(index);
        let record = &mut self.sessions[index];
        record.last_replacement = record.last_change;
        let old = std::mem::replace(&mut record.token, new_token());
        record.replaced_tokens.push(old);
        record.token.clone()
    }

    fn invalidate_jwts(&mut self, index: usize) {
        let record = &mut self.sessions[index];
        record.last_change += 1;
        let change = Change {
            session_id: record.id,
            index: record.last_change,
            keep_ms: RETENTION_MS,
        };
        let core = self.issuer.verifier.core();
        core.remember_changes(&[change], core.reading())
            .expect("tests don't fill the verifier");
    }

    /// Fails if the session's token has been replaced since `jwt` was issued.
    fn check_replacement(&self, index: usize, jwt: &Value) -> Result<usize, Error> {
        let jwt = jwt
            .as_str()
            .and_then(|jwt| Jwt::decode_unverified(jwt, None));
        let change = jwt.and_then(|jwt| jwt.claims.get("curfew_change")?.as_u64());
        if change.is_some_and(|change| change < self.sessions[index].last_replacement) {
            let mut error = problem(401, "session_not_found", "the token was replaced");
            error.is_replaced = Some(true);
            return Err(error);
        }
        Ok(index)
    }

    /// Substitutes the session's current token for one that a step-up has replaced.
    fn with_current_token(&self, body: &Value) -> Value {
        let mut selector = body.clone();
        let is_presented = |token: &String| body["session_token"] == *token;
        for record in &self.sessions {
            if record.replaced_tokens.iter().any(is_presented) {
                selector["session_token"] = json!(record.token);
            }
        }
        selector
    }

    pub(super) fn revoke(&mut self, body: &Value) -> Value {
        let mut selected: Vec<_> = self.select_active(body).collect();
        if body["dry_run"] == true {
            return json!({"revoked": selected.len(), "dry_run": true});
        }
        self.log_out_browser(body, &mut selected);
        for &index in &selected {
            self.revoke_record(index, &body["reason"]);
        }
        json!({"revoked": selected.len()})
    }

    pub(super) fn revoke_record(&mut self, index: usize, reason: &Value) {
        let record = &mut self.sessions[index];
        record.fields["revoked"] = json!({"at": self.issuer.timestamp(), "reason": reason});
        let revocation = Revocation {
            scope: Scope::Session(record.id),
            reason: None,
            keep_ms: RETENTION_MS,
        };
        let core = self.issuer.verifier.core();
        core.remember(&[revocation], core.reading())
            .expect("tests don't fill the verifier");
    }

    fn describe(&self, index: usize) -> Value {
        self.sessions[index].describe(self.issuer.now_seconds())
    }

    pub(super) fn status(&self, index: usize) -> &'static str {
        self.sessions[index].status(self.issuer.now_seconds())
    }

    pub(super) fn select_active(&self, selector: &Value) -> impl DoubleEndedIterator<Item = usize> {
        (0..self.sessions.len()).filter(|&index| {
            self.sessions[index].matches(selector) && self.status(index) == "active"
        })
    }

    fn find(&self, selector: &Value) -> Result<usize, Error> {
        let index = self
            .sessions
            .iter()
            .position(|record| record.matches(selector));
        index.ok_or_else(|| problem(404, "session_not_found", "the session does not exist"))
    }

    fn find_anonymous(&self, login: &Value) -> Option<usize> {
        let index = self
            .find_active(&json!({"session_token": login["visitor_token"]}))
            .ok()?;
        self.sessions[index].is_anonymous().then_some(index)
    }

    pub(super) fn find_writable(&self, id: &str) -> Result<usize, Error> {
        match self.find(&json!({"session_id": id}))? {
            index if self.status(index) == "active" => Ok(index),
            _ => Err(problem(409, "session_ended", "the session has ended")),
        }
    }

    pub(super) fn find_active(&self, selector: &Value) -> Result<usize, Error> {
        let index = self.select_active(selector).next().ok_or_else(|| {
            let ended = self.find(selector).ok();
            let status = ended.map_or("not_found", |index| self.status(index));
            let is_replaced = match ended {
                Some(index) => self.sessions[index].fields["revoked"]["reason"] == NEW_LOGIN_REASON,
                None => (self
                    .select_active(&self.with_current_token(selector))
                    .next())
                .is_some(),
            };
            let code = format!("session_{status}");
            let mut error = problem(401, &code, "the session is not active");
            error.is_replaced = Some(is_replaced);
            error.end_reason = ended.map(|index| Box::new(self.sessions[index].end_reason()));
            error
        })?;
        self.check_replacement(index, &selector["session_jwt"])
    }
}

/// Returns a session's fields with the changed claims and attributes, if those fit.
pub(super) fn apply_changes<'a>(
    mut fields: Value,
    changes: impl IntoIterator<Item = &'a Value>,
) -> Result<Value, Error> {
    for change in changes {
        if change["replace_claims"] == true {
            fields["claims"] = json!({});
        }
        for name in ["claims", "attributes"] {
            if change[name].is_object() {
                merge(&mut fields[name], &change[name]);
            }
        }
    }
    check_field("claims", &fields["claims"])?;
    check_field("attributes", &fields["attributes"])?;
    Ok(fields)
}

fn must_apply_now(body: &Value) -> bool {
    ["tags", "idle_timeout_seconds", "max_age_seconds"]
        .iter()
        .any(|name| !body[name].is_null())
}

/// Returns a token of the same length as a node's.
fn new_token() -> String {
    let bytes = digest(&SHA256, nonce().as_bytes());
    format!("cft_{}", URL_SAFE_NO_PAD.encode(bytes))
}
