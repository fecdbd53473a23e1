//! The routes of the application API that the fake implements.

use super::issuer::Issuer;
use crate::identity::jwt::Jwt;
use crate::web::session::NEW_LOGIN_REASON;
use crate::{Error, ErrorKind};
use curfew_verifier::memory::{Change, Revocation, Scope};
use curfew_verifier::{NodeRequest, SessionId, nonce};
use serde_json::{Value, json};

const JWT_TTL_SECONDS: u64 = 300;
const SESSION_TTL_SECONDS: u64 = 30 * 86_400;
const RETENTION_MS: u64 = 2 * JWT_TTL_SECONDS * 1000;
const RESERVED_CLAIMS: &str = "acr act amr aud auth_time azp client_id cnf curfew_change events \
    exp iat iss jti may_act nbf rev sid status sub sub_id";
/// The combinations of factors that reach each level under the default policy.
const LEVELS: [(&str, &str); 2] = [
    ("aal3", "hwk+pin hwk+user pwd+hwk"),
    ("aal2", "mfa pwd+otp pwd+sms pwd+swk swk+pin swk+user"),
];

pub(super) struct Cluster {
    pub(super) issuer: Issuer,
    pub(super) calls: u64,
    audience: String,
    sessions: Vec<Record>,
}

struct Record {
    id: SessionId,
    token: String,
    /// Tokens that a step-up has replaced. They can only revoke the session.
    replaced_tokens: Vec<String>,
    /// The fields that the API returns unchanged.
    fields: Value,
    /// Each method, and when it was verified.
    factors: Vec<(Value, u64)>,
    expires_at: u64,
    last_change: u64,
}

impl Cluster {
    pub(super) fn new(audience: &str) -> Self {
        Self {
            issuer: Issuer::new(audience),
            calls: 0,
            audience: audience.to_owned(),
            sessions: Vec::new(),
        }
    }

    pub(super) fn respond(&mut self, request: &NodeRequest<'_>) -> Result<Value, Error> {
        self.calls += 1;
        if !self.issuer.is_available {
            return Err(Error::unavailable("the fake is simulating an outage"));
        }
        let body = &request.body;
        check_claims(body)?;
        let bearer = json!({"session_token": request.bearer});
        let path: Vec<_> = request.path.split('/').skip(2).collect();
        Ok(match (request.method, &path[..]) {
            ("POST", ["sessions"]) => self.start(body),
            ("POST", ["sessions", "authenticate"]) => {
                self.authenticate(self.find_active(body)?, body)
            }
            ("POST", ["sessions", "revoke"]) => self.revoke(&self.with_current_token(body)),
            ("POST", ["sessions", "explain"]) => self.describe(self.find(body)?),
            ("GET", ["sessions", id]) => {
                json!({"session": self.describe(self.find(&json!({"session_id": id}))?)})
            }
            ("PATCH", ["sessions", id]) => {
                self.change(self.find_active(&json!({"session_id": id}))?, body)
            }
            ("GET", ["users", "sessions"]) => {
                let user_id = request.query.iter().find(|pair| pair.0 == "user_id");
                json!({"sessions": self.list(&json!(user_id.map(|pair| pair.1)), None)})
            }
            ("GET", ["devices"]) => {
                let current = self.find_active(&bearer)?;
                json!({"devices": self.list(&self.sessions[current].fields["user_id"], Some(current))})
            }
            ("POST", ["devices", "end"]) => {
                let user_id = &self.sessions[self.find_active(&bearer)?].fields["user_id"];
                self.revoke(&json!({"user_id": user_id, "session_id": body["session_id"]}))
            }
            _ => return Err(Error::settings("the fake does not implement this route")),
        })
    }

    pub(super) fn start(&mut self, body: &Value) -> Value {
        self.revoke(&json!({"session_token": body["replaces_token"], "reason": NEW_LOGIN_REASON}));
        let now = self.issuer.now_seconds();
        let index = self.sessions.len();
        let id = SessionId((index as u128).to_be_bytes());
        let factors = body["factors"].as_array().into_iter().flatten();
        self.sessions.push(Record {
            id,
            token: format!("cft_{}", nonce()),
            replaced_tokens: Vec::new(),
            fields: json!({
                "session_id": id.to_string(), "user_id": body["user_id"], "claims": {}, "attributes": {},
                "audience": body.get("audience").unwrap_or(&json!([self.audience])),
                "started_at": format_time(now),
            }),
            factors: factors.map(|factor| (factor["method"].clone(), now)).collect(),
            expires_at: now.saturating_add(body["ttl_seconds"].as_u64().unwrap_or(SESSION_TTL_SECONDS)),
            last_change: 0,
        });
        let mut response = self.change(index, body);
        response["session_token"] = json!(self.sessions[index].token);
        response
    }

    fn authenticate(&mut self, index: usize, body: &Value) -> Value {
        let now = self.issuer.now_seconds();
        let record = &mut self.sessions[index];
        let extension = body["extend_seconds"].as_u64().unwrap_or(0);
        record.expires_at = record.expires_at.max(now.saturating_add(extension));
        let methods: Vec<_> = record.factors.iter().map(|factor| &factor.0).collect();
        let is_met = |set: &str| {
            set.split('+')
                .all(|method| methods.contains(&&json!(method)))
        };
        let level = LEVELS.iter().find(|level| level.1.split(' ').any(is_met));
        let mut claims = record.fields["claims"].clone();
        let standard_claims = json!({
            "sub": record.fields["user_id"], "aud": record.fields["audience"], "client_id": "fake",
            "sid": record.id.to_string(), "jti": nonce(), "rev": 1, "curfew_change": record.last_change,
            "iat": now, "exp": record.expires_at.min(now + JWT_TTL_SECONDS),
            "amr": methods, "acr": level.map_or("aal1", |level| level.0),
            "auth_time": record.factors.last().map(|factor| factor.1),
        });
        merge(&mut claims, &standard_claims);
        json!({"session": self.describe(index), "session_jwt": self.issuer.sign(claims)})
    }

    fn change(&mut self, index: usize, body: &Value) -> Value {
        let record = &mut self.sessions[index];
        for name in ["claims", "attributes"] {
            if body[name].is_object() {
                merge(&mut record.fields[name], &body[name]);
            }
        }
        if body["apply"] == "now" {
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
        let new_token = body.get("add_factor").map(|factor| {
            record
                .factors
                .push((factor["method"].clone(), self.issuer.now_seconds()));
            record.replaced_tokens.push(record.token.clone());
            record.token = format!("cft_{}", nonce());
            record.token.clone()
        });
        let mut response = self.authenticate(index, body);
        response["session_token"] = json!(new_token);
        response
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

    fn revoke(&mut self, body: &Value) -> Value {
        let selected: Vec<_> = self.select_active(body).collect();
        let core = self.issuer.verifier.core();
        for &index in &selected {
            let record = &mut self.sessions[index];
            record.fields["revoked"] = json!({"reason": body["reason"]});
            let revocation = Revocation {
                scope: Scope::Session(record.id),
                reason: None,
                keep_ms: RETENTION_MS,
            };
            core.remember(&[revocation], core.reading())
                .expect("tests don't fill the verifier");
        }
        json!({"revoked": selected.len()})
    }

    fn list(&self, user_id: &Value, current: Option<usize>) -> Vec<Value> {
        let describe = |index| {
            let mut session = self.describe(index);
            session["current"] = json!(Some(index) == current);
            session
        };
        self.select_active(&json!({"user_id": user_id}))
            .map(describe)
            .collect()
    }

    fn describe(&self, index: usize) -> Value {
        let record = &self.sessions[index];
        let mut session = record.fields.clone();
        session["status"] = self.status(index).into();
        session["last_seen_at"] = format_time(self.issuer.now_seconds());
        session["expires_at"] = format_time(record.expires_at);
        session["factors"] = record
            .factors
            .iter()
            .map(|(method, at)| json!({"method": method, "at": format_time(*at)}))
            .collect();
        session
    }

    fn status(&self, index: usize) -> &'static str {
        match &self.sessions[index] {
            record if record.fields["revoked"].is_object() => "revoked",
            record if record.expires_at <= self.issuer.now_seconds() => "expired",
            _ => "active",
        }
    }

    fn select_active(&self, selector: &Value) -> impl Iterator<Item = usize> {
        (0..self.sessions.len()).filter(|&index| {
            self.sessions[index].matches(selector) && self.status(index) == "active"
        })
    }

    fn find(&self, selector: &Value) -> Result<usize, Error> {
        let index = self
            .sessions
            .iter()
            .position(|record| record.matches(selector));
        index.ok_or_else(|| {
            Error::new(
                ErrorKind::NotFound,
                "session_not_found",
                "the session does not exist",
            )
        })
    }

    fn find_active(&self, selector: &Value) -> Result<usize, Error> {
        self.select_active(selector).next().ok_or_else(|| {
            let status = self
                .find(selector)
                .map_or("not_found", |index| self.status(index));
            Error::new(
                ErrorKind::LoginRequired,
                &format!("session_{status}"),
                "the session is not active",
            )
        })
    }
}

impl Record {
    /// Whether `selector` has at least one condition, and the session meets all of them.
    fn matches(&self, selector: &Value) -> bool {
        let is_own_jwt = |jwt| {
            Jwt::decode_unverified(jwt, None).is_some_and(|jwt| jwt.claims.session_id == self.id)
        };
        let conditions = [
            selector["session_token"]
                .as_str()
                .map(|token| token == self.token),
            selector["session_jwt"].as_str().map(is_own_jwt),
            selector["user_id"]
                .as_str()
                .map(|id| self.fields["user_id"] == id),
            selector["session_id"]
                .as_str()
                .map(|id| id.parse() == Ok(self.id)),
            selector["except_session_id"]
                .as_str()
                .map(|id| id.parse() != Ok(self.id)),
        ];
        conditions.contains(&Some(true)) && !conditions.contains(&Some(false))
    }
}

pub(super) fn check_claims(body: &Value) -> Result<(), Error> {
    let is_set = |name: &&str| !body["claims"][name].is_null();
    match RESERVED_CLAIMS.split(' ').find(is_set) {
        Some(name) => Err(Error::invalid_field(format!(
            "the claim {name} is reserved; use another name"
        ))),
        None => Ok(()),
    }
}

/// Applies a merge patch (RFC 7396).
fn merge(target: &mut Value, patch: &Value) {
    let (Some(fields), Some(changes)) = (target.as_object_mut(), patch.as_object()) else {
        *target = patch.clone();
        return;
    };
    for (name, value) in changes {
        merge(fields.entry(name).or_insert(Value::Null), value);
    }
    fields.retain(|_, value| !value.is_null());
}

fn format_time(seconds: u64) -> Value {
    let time = jiff::Timestamp::from_second(seconds.try_into().unwrap_or(i64::MAX));
    time.unwrap_or(jiff::Timestamp::MAX).to_string().into()
}
