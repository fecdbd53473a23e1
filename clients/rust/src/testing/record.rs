//! One of the fake's sessions. All times are Unix seconds.

use crate::EndReason;
use crate::identity::jwt::Jwt;
use curfew_verifier::{SessionId, nonce};
use serde_json::{Value, json};

pub(super) const EVICTION_REASON: &str = "session limit";
pub(super) const JWT_TTL_SECONDS: u64 = 300;
/// The combinations of factors that reach each level under the default policy.
const LEVELS: [(&str, &str); 2] = [
    ("aal3", "hwk+pin hwk+user pwd+hwk"),
    ("aal2", "mfa pwd+otp pwd+sms pwd+swk swk+pin swk+user"),
];

pub(super) struct Record {
    pub(super) id: SessionId,
    pub(super) token: String,
    pub(super) browser_id: Option<String>,
    /// Tokens that a step-up has replaced. They can only revoke the session.
    pub(super) replaced_tokens: Vec<String>,
    /// The fields that the API returns unchanged.
    pub(super) fields: Value,
    /// Each method, and when it was verified.
    pub(super) factors: Vec<(Value, u64)>,
    pub(super) started_at: u64,
    pub(super) last_seen_at: u64,
    pub(super) expires_at: u64,
    pub(super) idle_timeout: Option<u64>,
    pub(super) version: u64,
    pub(super) last_change: u64,
    /// Nodes keep no record of an anonymous session whose data a login has inherited.
    pub(super) is_deleted: bool,
    /// The data and its version.
    pub(super) data: Option<(Vec<u8>, u64)>,
}

impl Record {
    pub(super) fn is_anonymous(&self) -> bool {
        self.fields["user_id"].is_null()
    }

    pub(super) fn status(&self, now: u64) -> &'static str {
        if self.fields["revoked"].is_object() {
            "revoked"
        } else if self.expires_at <= now || self.idle_expires_at().is_some_and(|at| at <= now) {
            "expired"
        } else {
            "active"
        }
    }

    /// Describes a session that has ended.
    pub(super) fn end_reason(&self) -> EndReason {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let revoked = &self.fields["revoked"];
        let idle_at = self.idle_expires_at().filter(|at| *at < self.expires_at);
        let (cause, at) = match idle_at {
            _ if revoked["reason"] == EVICTION_REASON => ("limit_eviction", revoked["at"].clone()),
            _ if revoked.is_object() => ("revoked", revoked["at"].clone()),
            Some(at) => ("idle", format_time(at)),
            None => ("absolute", format_time(self.expires_at)),
        };
        EndReason {
            session_id: self.id.to_string(),
            user_id: text(&self.fields["user_id"]),
            at: text(&at).unwrap_or_default(),
            cause: cause.to_owned(),
            reason: text(&revoked["reason"]).filter(|_| cause == "revoked"),
        }
    }

    pub(super) fn add_factor(&mut self, factor: &Value, now: u64) {
        self.factors.push((factor["method"].clone(), now));
    }

    pub(super) fn describe(&self, now: u64) -> Value {
        let mut session = self.fields.clone();
        session["session_id"] = self.id.to_string().into();
        session["status"] = self.status(now).into();
        session["version"] = self.version.into();
        session["started_at"] = format_time(self.started_at);
        session["last_seen_at"] = format_time(self.last_seen_at);
        session["expires_at"] = format_time(self.expires_at);
        session["idle_expires_at"] = self.idle_expires_at().map(format_time).into();
        session["factors"] = self
            .factors
            .iter()
            .map(|(method, at)| json!({"method": method, "at": format_time(*at)}))
            .collect();
        session
    }

    pub(super) fn describe_device(&self, is_current: bool) -> Value {
        json!({
            "session_id": self.id.to_string(), "current": is_current,
            "ip_address": self.fields["attributes"]["ip_address"].as_str(),
            "started_at": format_time(self.started_at), "last_seen_at": format_time(self.last_seen_at),
        })
    }

    pub(super) fn jwt_claims(&self, now: u64) -> Value {
        let ttl = self
            .idle_timeout
            .map_or(JWT_TTL_SECONDS, |idle| (idle / 2).clamp(1, JWT_TTL_SECONDS));
        let mut methods = Vec::new();
        for (method, _) in &self.factors {
            if !methods.contains(&method) {
                methods.push(method);
            }
        }
        let is_met = |set: &str| {
            set.split('+')
                .all(|method| methods.contains(&&json!(method)))
        };
        let level = LEVELS.iter().find(|level| level.1.split(' ').any(is_met));
        let mut claims = self.fields["claims"].clone();
        let standard_claims = json!({
            "sub": self.fields["user_id"], "aud": self.fields["audience"], "client_id": "fake",
            "sid": self.id.to_string(), "jti": nonce(), "rev": 1, "curfew_change": self.last_change,
            "iat": now, "exp": self.expires_at.min(now + ttl),
            "amr": methods, "acr": level.map_or("aal1", |level| level.0),
            "auth_time": self.factors.last().map_or(self.started_at, |factor| factor.1),
        });
        merge(&mut claims, &standard_claims);
        claims
    }

    /// Whether `selector` has at least one condition, and the session meets all of them.
    pub(super) fn matches(&self, selector: &Value) -> bool {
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

        !self.is_deleted && conditions.contains(&Some(true)) && !conditions.contains(&Some(false))
    }

    fn idle_expires_at(&self) -> Option<u64> {
        Some(self.last_seen_at.saturating_add(self.idle_timeout?))
    }
}

/// Applies a merge patch (RFC 7396).
pub(super) fn merge(target: &mut Value, patch: &Value) {
    let Some(changes) = patch.as_object() else {
        *target = patch.clone();
        return;
    };
    let mut fields = target
        .as_object_mut()
        .map(std::mem::take)
        .unwrap_or_default();
    for (name, value) in changes {
        if value.is_null() {
            fields.remove(name);
        } else {
            merge(fields.entry(name).or_insert(Value::Null), value);
        }
    }
    *target = fields.into();
}

fn format_time(seconds: u64) -> Value {
    let time = jiff::Timestamp::from_second(seconds.try_into().unwrap_or(i64::MAX));
    time.unwrap_or(jiff::Timestamp::MAX).to_string().into()
}
