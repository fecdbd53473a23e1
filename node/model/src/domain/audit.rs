//! Audit log entries and the hash chain that links them.
//!
//! An entry's hash is the SHA-256 of its JSON without the `hash` field, with the fields sorted by
//! name and no whitespace. One of the fields is the hash of the previous entry. As a result, an
//! exported entry can be verified with standard tools, and altering an entry breaks the rest of the
//! chain.

use super::{ApiKeyId, Timestamp};
use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;

/// The maximum length of a string in an entry. Longer strings are truncated with an ellipsis.
pub const AUDIT_TEXT_MAX_BYTES: usize = 320;
const ELLIPSIS: char = '…';

/// The SHA-256 hash of an audit log entry.
#[derive(Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
pub struct AuditHash(pub [u8; 32]);

impl fmt::Display for AuditHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for AuditHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An API call, as reported by the node that handled it. It never contains credentials or the
/// request body.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct AuditRecord {
    /// When the response was sent. For merged calls, this is the time of the last one.
    pub at: Timestamp,
    /// The name of the API key, or `-` if the key was missing or unknown.
    pub key_name: String,
    /// The ID of the API key. The root key has no ID.
    pub key_id: Option<ApiKeyId>,
    /// The client's IP address.
    pub client: String,
    pub method: String,
    /// The request path. A parameter stays a `{placeholder}` unless its value is a recognized ID.
    pub path: String,
    /// The target of the call, if the path doesn't identify it.
    pub target: Option<String>,
    pub reason: Option<String>,
    /// For merged calls, this is the ID of the last request.
    pub request_id: String,
    /// The HTTP status of the response.
    pub status: u16,
    pub code: Option<String>,
    /// The number of identical calls merged into this record.
    pub count: u64,
}

/// A category of API calls. Each category has its own audit log quota.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuditKind {
    /// An administrative change. This includes revoking all sessions in the cluster or in an
    /// application.
    Change,
    /// A revocation of one session, or of all sessions of one user.
    Revocation,
    /// A read by an admin.
    Read,
    /// A call that was rejected because of its API key or scopes.
    Rejection,
}

/// The audit code for a login that reuses the key of a revoked session.
pub const LOGIN_RETURNED: &str = "login_returned";

pub const AUDIT_KIND_COUNT: usize = 4;

impl AuditRecord {
    /// Returns the category of the audited API call. All nodes must prune the audit log
    /// identically, so the category of an existing record must never change between releases.
    pub fn kind(&self) -> AuditKind {
        let is_bulk = self.target.as_deref().is_some_and(|target| {
            target.starts_with("issued_before ") || target.starts_with("application ")
        });
        match self.code.as_deref() {
            Some("api_key_missing" | "api_key_invalid" | "insufficient_scope") => {
                AuditKind::Rejection
            }
            Some(LOGIN_RETURNED) => AuditKind::Revocation,
            _ if self.method == "GET" => AuditKind::Read,
            _ if !is_bulk
                && (self.path.starts_with("/v1/") || self.path.starts_with("/oauth2/")) =>
            {
                AuditKind::Revocation
            }
            _ => AuditKind::Change,
        }
    }

    /// Truncates long strings and replaces control characters. This is idempotent.
    pub(crate) fn sanitize(self) -> Self {
        Self {
            key_name: sanitize(self.key_name),
            client: sanitize(self.client),
            method: sanitize(self.method),
            path: sanitize(self.path),
            target: self.target.map(sanitize),
            reason: self.reason.map(sanitize),
            request_id: sanitize(self.request_id),
            code: self.code.map(sanitize),
            ..self
        }
    }
}

fn sanitize(mut text: String) -> String {
    if text.chars().any(char::is_control) {
        text = text
            .chars()
            .map(|c| {
                if c.is_control() {
                    char::REPLACEMENT_CHARACTER
                } else {
                    c
                }
            })
            .collect();
    }
    if text.len() > AUDIT_TEXT_MAX_BYTES {
        text.truncate(text.floor_char_boundary(AUDIT_TEXT_MAX_BYTES - ELLIPSIS.len_utf8()));
        text.push(ELLIPSIS);
    }
    text
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditEntry {
    /// The position in the chain, starting at 1.
    pub index: u64,
    /// The hash of the previous entry, or all zeros for the first entry.
    pub previous: AuditHash,
    pub hash: AuditHash,
    pub record: AuditRecord,
}

impl AuditEntry {
    /// Creates the entry that follows the one with the given index and hash.
    pub fn chain_after(index: u64, previous: AuditHash, record: AuditRecord) -> Self {
        let mut entry = Self {
            index: index + 1,
            previous,
            hash: AuditHash::default(),
            record: record.sanitize(),
        };
        entry.hash = AuditHash::from_text(&entry.canonical_json());
        entry
    }

    /// Returns the JSON from which the entry's hash is computed.
    pub fn canonical_json(&self) -> String {
        let Self {
            index,
            previous,
            record,
            ..
        } = self;
        let entry = HashedEntry {
            at: &record.at,
            client: &record.client,
            code: record.code.as_deref(),
            count: record.count,
            index: *index,
            key_id: record.key_id.as_ref(),
            key_name: &record.key_name,
            method: &record.method,
            path: &record.path,
            previous,
            reason: record.reason.as_deref(),
            request_id: &record.request_id,
            status: record.status,
            target: record.target.as_deref(),
        };
        serde_json::to_string(&entry).expect("strings and numbers always serialize")
    }
}

impl AuditHash {
    pub fn from_text(text: &str) -> Self {
        Self(
            digest(&SHA256, text.as_bytes())
                .as_ref()
                .try_into()
                .expect("SHA-256 has 32 bytes"),
        )
    }
}

/// The hashed fields of an entry. They must stay in alphabetical order.
#[derive(Serialize)]
struct HashedEntry<'a> {
    #[serde(serialize_with = "serialize_display")]
    at: &'a Timestamp,
    client: &'a str,
    code: Option<&'a str>,
    count: u64,
    index: u64,
    #[serde(serialize_with = "serialize_optional_display")]
    key_id: Option<&'a ApiKeyId>,
    key_name: &'a str,
    method: &'a str,
    path: &'a str,
    #[serde(serialize_with = "serialize_display")]
    previous: &'a AuditHash,
    reason: Option<&'a str>,
    request_id: &'a str,
    status: u16,
    target: Option<&'a str>,
}

fn serialize_display<S: Serializer>(
    value: &impl fmt::Display,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn serialize_optional_display<S: Serializer>(
    value: &Option<&ApiKeyId>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match value {
        Some(value) => serializer.collect_str(value),
        None => serializer.serialize_none(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> AuditRecord {
        AuditRecord {
            at: Timestamp(1_767_261_600_000),
            key_name: "root".to_owned(),
            key_id: None,
            client: "127.0.0.1".to_owned(),
            method: "POST".to_owned(),
            path: "/v1/sessions/revoke".to_owned(),
            target: Some("user_id \"ann\"".to_owned()),
            reason: None,
            request_id: "r-1".to_owned(),
            status: 200,
            code: None,
            count: 1,
        }
    }

    /// The expected hash can be reproduced with `sha256sum`.
    #[test]
    fn entry_is_hashed_as_sorted_json() {
        let entry = AuditEntry::chain_after(0, AuditHash::default(), record());
        let expected = r#"{"at":"2026-01-01T10:00:00.000Z","client":"127.0.0.1","code":null,"count":1,"index":1,"key_id":null,"key_name":"root","method":"POST","path":"/v1/sessions/revoke","previous":"0000000000000000000000000000000000000000000000000000000000000000","reason":null,"request_id":"r-1","status":200,"target":"user_id \"ann\""}"#;
        assert_eq!(entry.canonical_json(), expected);
        assert_eq!(
            entry.hash.to_string(),
            "6a41f9bdf50ef4a5a158b1b69a804779b6561767130dcc56e2b6b4ccaeca97ab"
        );
    }

    #[test]
    fn classifies_calls_by_kind() {
        let kind = |method: &str, path: &str, target: Option<&str>, code: Option<&str>| {
            let target = target.map(str::to_owned);
            let code = code.map(str::to_owned);
            AuditRecord {
                method: method.to_owned(),
                path: path.to_owned(),
                target,
                code,
                ..record()
            }
            .kind()
        };
        assert_eq!(
            kind("PATCH", "/admin/v1/policy", Some("leeway_seconds"), None),
            AuditKind::Change
        );
        assert_eq!(kind("-", "curfew restore", None, None), AuditKind::Change);
        assert_eq!(kind("GET", "/admin/v1/policy", None, None), AuditKind::Read);
        assert_eq!(
            kind("GET", "/admin/v1/policy", None, Some("insufficient_scope")),
            AuditKind::Rejection
        );
        for path in [
            "/v1/sessions/revoke",
            "/v1/sessions/{session_id}",
            "/oauth2/revoke",
        ] {
            assert_eq!(
                kind("POST", path, Some("user_id ann"), Some("overloaded")),
                AuditKind::Revocation
            );
        }
        for bulk_target in ["issued_before 2026-01-01T10:00:00.000Z", "application shop"] {
            assert_eq!(
                kind("POST", "/v1/sessions/revoke", Some(bulk_target), None),
                AuditKind::Change
            );
        }
    }

    #[test]
    fn sanitize_truncates_and_replaces_control_characters() {
        let sanitized = AuditRecord {
            path: "ü".repeat(400),
            reason: Some("a\nb".to_owned()),
            ..record()
        }
        .sanitize();
        assert!(
            sanitized.path.len() <= AUDIT_TEXT_MAX_BYTES && sanitized.path.ends_with("ü…"),
            "{}",
            sanitized.path
        );
        assert_eq!(sanitized.reason.as_deref(), Some("a\u{fffd}b"));
        assert_eq!(sanitized.clone().sanitize(), sanitized);
        assert_eq!(record().sanitize(), record());
    }
}
