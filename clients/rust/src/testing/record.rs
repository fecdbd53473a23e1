//! One of the fake's sessions. All times are Unix seconds.

use crate::EndReason;
use crate::identity::jwt::Jwt;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_verifier::{SessionId, nonce};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) const EVICTION_REASON: &str = "session limit";
pub(super) const JWT_TTL_SECONDS: u64 = 300;
/// The combinations of factors that reach each level under the default policy.
const LEVELS: [(&str, &str); 2] = [
    ("aal3", "hwk+pin hwk+user pwd+hwk"),
    ("aal2", "mfa pwd+otp pwd+sms pwd+swk swk+pin swk+user"),
];
/// Repeating one of these methods doesn't renew a level.
const AGELESS_METHODS: [&str; 3] = ["pwd", "pin", "user"];

pub(super) struct Record {
    pub(super) id: SessionId,
    pub(super) token: String,
    pub(super) browser_id: Option<String>,
    /// Tokens that were replaced. They can only revoke the session.
    pub(super) replaced_tokens: Vec<String>,
    /// The fields that the API returns unchanged.
    pub(super) fields: Value,
    /// Each method, and when it was verified.
    pub(super) factors: Vec<(Value, u64)>,
    pub(super) started_at: u64,
    pub(super) last_seen_at: u64,
    /// When the session expires, unless its maximum age ends it earlier.
    pub(super) ttl_ends_at: u64,
    pub(super) idle_timeout: Option<u64>,
    pub(super) version: u64,
    pub(super) last_change: u64,
    /// The change that last replaced the token.
    pub(super) last_replacement: u64,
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
        } else if self.expires_at() <= now || self.idle_expires_at().is_some_and(|at| at <= now) {
            "expired"
        } else {
            "active"
        }
    }

    /// Describes a session that has ended.
    pub(super) fn end_reason(&self) -> EndReason {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let revoked = &self.fields["revoked"];
        let idle_at = self.idle_expires_at().filter(|at| *at < self.expires_at());
        let (cause, at) = match idle_at {
            _ if revoked["reason"] == EVICTION_REASON => ("limit_eviction", revoked["at"].clone()),
            _ if revoked.is_object() => ("revoked", revoked["at"].clone()),
            Some(at) => ("idle", format_time(at)),
            None => ("absolute", format_time(self.expires_at())),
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
        let at = parse_time(&factor["at"]).map_or(now, |at| at.as_second().max(0) as u64);
        self.factors.push((factor["method"].clone(), at));
    }

    /// Replaces the tags and lowers the limits, where `body` specifies them.
    pub(super) fn set_tags_and_limits(&mut self, body: &Value) {
        if let Some(tags) = body["tags"].as_array() {
            let tags = BTreeSet::from_iter(tags.iter().filter_map(Value::as_str));
            self.fields["tags"] = (!tags.is_empty()).then(|| json!(tags)).into();
        }
        let lower = |old: Option<u64>, name: &str| old.into_iter().chain(body[name].as_u64()).min();
        self.idle_timeout = lower(self.idle_timeout, "idle_timeout_seconds");
        let max_age = lower(self.fields["max_age_seconds"].as_u64(), "max_age_seconds");
        self.fields["max_age_seconds"] = max_age.into();
    }

    pub(super) fn describe(&self, now: u64) -> Value {
        let mut session = json!({});
        for (name, value) in self.fields.as_object().into_iter().flatten() {
            if !value.is_null() || name == "user_id" {
                session[name] = value.clone();
            }
        }
        session["session_id"] = self.id.to_string().into();
        session["status"] = self.status(now).into();
        session["version"] = self.version.into();
        session["started_at"] = format_time(self.started_at);
        session["last_seen_at"] = format_time(self.last_seen_at);
        session["expires_at"] = format_time(self.expires_at());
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
        let times = self.level_times();
        let (acr, auth_time) = times[0];
        let mut claims = self.fields["claims"].clone();
        let standard_claims = json!({
            "sub": self.fields["user_id"], "aud": self.fields["audience"], "client_id": "fake",
            "sid": self.id.to_string(), "jti": nonce(), "rev": 1, "curfew_change": self.last_change,
            "iat": now, "exp": self.expires_at().min(now + ttl),
            "amr": methods, "acr": acr, "auth_time": auth_time,
        });
        for (level, at) in times.iter().filter(|(_, at)| *at > auth_time) {
            claims["curfew_acr_times"][level] = json!(at);
        }
        if self.fields["tags"].is_array() {
            let hash = digest(&SHA256, self.fields["tags"].to_string().as_bytes());
            claims["curfew_tags"] = URL_SAFE_NO_PAD.encode(hash).into();
        }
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
            is_operation(selector).then(|| is_selected(selector, &self.fields, self.started_at)),
            selector["session_id"]
                .as_str()
                .map(|id| id.parse() == Ok(self.id)),
            selector["except_session_id"]
                .as_str()
                .map(|id| id.parse() != Ok(self.id)),
        ];

        !self.is_deleted && conditions.contains(&Some(true)) && !conditions.contains(&Some(false))
    }

    /// Returns when each level was last reached, highest first.
    fn level_times(&self) -> Vec<(&'static str, u64)> {
        let set_time = |set: &str| {
            set.split('+').try_fold(u64::MAX, |oldest, method| {
                let counts = |own: &Value| {
                    own == method || (method == "otp" && (own == "totp" || own == "hotp"))
                };
                let counted = self.factors.iter().filter(|factor| counts(&factor.0));
                let at = counted.map(|factor| factor.1).max()?;
                let is_ageless = AGELESS_METHODS.contains(&method);
                Some(if is_ageless { oldest } else { oldest.min(at) })
            })
        };
        let mut times = Vec::new();
        let mut newest = None;
        for (level, sets) in LEVELS {
            newest = newest.max(sets.split(' ').filter_map(set_time).max());
            times.extend(newest.map(|at| (level, at)));
        }
        times.push(("aal1", self.newest_factor_at()));
        times
    }

    fn newest_factor_at(&self) -> u64 {
        (self.factors.iter().map(|factor| factor.1).max()).unwrap_or(self.started_at)
    }

    fn expires_at(&self) -> u64 {
        let max_age = self.fields["max_age_seconds"].as_u64().unwrap_or(u64::MAX);
        (self.ttl_ends_at).min(self.newest_factor_at().saturating_add(max_age))
    }

    fn idle_expires_at(&self) -> Option<u64> {
        Some(self.last_seen_at.saturating_add(self.idle_timeout?))
    }
}

/// Whether a session with these fields meets the selector's conditions. The fake has only one
/// application, which any name selects.
pub(super) fn is_selected(selector: &Value, session: &Value, started_at: u64) -> bool {
    let cutoff = parse_time(&selector["issued_before"]);
    let (user_id, tag) = (&selector["user_id"], &selector["tag"]);
    let has_tag = (session["tags"].as_array()).is_some_and(|tags| tags.contains(tag));
    (user_id.is_null() || *user_id == session["user_id"])
        && (tag.is_null() || has_tag)
        && cutoff.is_none_or(|cutoff| (started_at as i64) * 1000 < cutoff.as_millisecond())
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

pub(super) fn parse_time(value: &Value) -> Option<jiff::Timestamp> {
    value.as_str()?.parse().ok()
}

fn format_time(seconds: u64) -> Value {
    let time = jiff::Timestamp::from_second(seconds.try_into().unwrap_or(i64::MAX));
    time.unwrap_or(jiff::Timestamp::MAX).to_string().into()
}

pub(super) struct Operation {
    /// The request's body, which has the selector and any change.
    pub(super) body: Value,
    pub(super) is_change: bool,
    pub(super) request: Option<u64>,
    /// Higher than the number of every request that began earlier.
    pub(super) number: u64,
}

pub(super) fn is_operation(body: &Value) -> bool {
    names_group(body) || body["application"].is_string() || body["issued_before"].is_string()
}

/// Whether the selector has a user or a tag.
pub(super) fn names_group(body: &Value) -> bool {
    body["user_id"].is_string() || body["tag"].is_string()
}
