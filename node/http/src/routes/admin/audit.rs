//! The audit log route, which shows who called what, from where, and with what result.
//! `request/audit_guard.rs` records the calls.

use crate::format::cursor::{self, CursorKind};
use crate::format::pagination::parse_page_params;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::ReadRequest;
use actix_web::HttpResponse;
use curfew_model::domain::{ApiKeyId, AuditEntry, AuditRecord, Timestamp};
use curfew_model::serde_string::AsText;
use curfew_service::error::Problem;
use curfew_state::{AuditChain, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of entries that one request scans to find those that match its filters.
const SCANNED_ENTRIES_MAX: usize = 10_000;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AuditPage<Entry = AuditEntryView> {
    /// The entries, oldest first.
    pub entries: Vec<Entry>,
    /// The last entry in the entire audit log.
    pub head: ChainEnd,
    /// The last entry that was deleted under the retention policy. The index is 0 if none has been
    /// deleted.
    pub deleted: ChainEnd,
    /// The `cursor` for the next page, or `null` on the last page.
    pub next_cursor: Option<String>,
}

/// An entry at one end of the audit log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChainEnd {
    /// The entry's sequence number in the audit log.
    pub index: u64,
    /// The entry's SHA-256 hash.
    pub hash: String,
}

/// An audit log entry. `hash` is the SHA-256 of the other fields, serialized as JSON without
/// whitespace and sorted by name.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditShape")]
pub struct AuditEntryView {
    #[serde(flatten)]
    pub link: AuditLink,
    /// The cluster time of the response.
    pub at: AsText<Timestamp>,
    /// The name of the API key, or `-` for an unknown key. When a user logs out devices, this is
    /// the user's session ID.
    pub key_name: String,
    /// `null` for an unknown API key and for the root key.
    pub key_id: Option<AsText<ApiKeyId>>,
    /// The address of the client, or of the proxy if the proxy is not trusted.
    pub client: String,
    /// The HTTP method, or `REDIS`.
    pub method: String,
    /// The request path or the Redis command. A placeholder in braces replaces any value that was
    /// not a valid ID.
    pub path: String,
    /// The target of the call, such as `user_id ann` or the settings that were changed.
    pub target: Option<String>,
    /// The reason provided by the caller.
    pub reason: Option<String>,
    pub request_id: String,
    /// The HTTP status, which is also set for Redis commands. 499 means that the client
    /// disconnected first, so the outcome is unknown.
    pub status: u16,
    /// The error code.
    pub code: Option<String>,
    /// The number of identical calls that this entry represents.
    pub count: u64,
}

// The fields that link an entry into the hash chain.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AuditLink {
    /// The entry's sequence number in the audit log, starting at 1.
    pub index: u64,
    /// The hash of the previous entry.
    pub previous: String,
    /// The SHA-256 hash of the entry's other fields.
    pub hash: String,
}

impl AuditEntryView {
    fn from_entry(entry: &AuditEntry) -> Self {
        let record = &entry.record;
        Self {
            link: AuditLink {
                index: entry.index,
                previous: entry.previous.to_string(),
                hash: entry.hash.to_string(),
            },
            at: AsText(record.at),
            key_name: record.key_name.clone(),
            key_id: record.key_id.map(AsText),
            client: record.client.clone(),
            method: record.method.clone(),
            path: record.path.clone(),
            target: record.target.clone(),
            reason: record.reason.clone(),
            request_id: record.request_id.clone(),
            status: record.status,
            code: record.code.clone(),
            count: record.count,
        }
    }
}

/// `GET /admin/v1/audit`
pub(crate) struct ListAudit {
    limit: usize,
    after: u64,
    key_name: Option<String>,
    user_id: Option<String>,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
}

/// A page of the audit log.
pub(crate) struct AuditEntries {
    entries: Vec<Arc<AuditEntry>>,
    /// The index after which the next page begins, if there are more entries.
    next_after: Option<u64>,
    chain: AuditChain,
}

impl ReadRequest for ListAudit {
    type Output = AuditEntries;

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let (limit, cursor) = parse_page_params(&call.query, CursorKind::Audit)?;
        let after = cursor
            .or(call.query.number("after", 0..=u64::MAX)?)
            .unwrap_or(0);
        let time = |name: &str| {
            let parsed = call.query.get(name).map(str::parse::<Timestamp>);
            parsed.transpose().map_err(|_| {
                Problem::invalid_field(format!(
                    "{name} must be an RFC 3339 timestamp, such as 2026-01-01T10:00:00Z"
                ))
            })
        };
        let user_id = call.query.get("user_id");
        if user_id == Some("") {
            return Err(Problem::invalid_field("user_id must not be empty"));
        }
        Ok(Self {
            limit,
            after,
            key_name: call.query.get("key_name").map(str::to_owned),
            user_id: user_id.map(str::to_owned),
            since: time("since")?,
            until: time("until")?,
        })
    }

    fn evaluate(&self, _: &Call, state: &State, _: Timestamp) -> Result<AuditEntries, Problem> {
        Ok(self.read_page(state))
    }

    fn respond(
        &self,
        _: &Call,
        AuditEntries {
            entries,
            next_after,
            chain,
        }: AuditEntries,
    ) -> HandlerResult {
        Ok(HttpResponse::Ok().json(AuditPage {
            entries: entries
                .iter()
                .map(|entry| AuditEntryView::from_entry(entry))
                .collect(),
            head: ChainEnd {
                index: chain.last,
                hash: chain.last_hash.to_string(),
            },
            deleted: ChainEnd {
                index: chain.deleted,
                hash: chain.deleted_hash.to_string(),
            },
            next_cursor: next_after.map(|after| cursor::encode(CursorKind::Audit, after)),
        }))
    }
}

impl ListAudit {
    fn read_page(&self, state: &State) -> AuditEntries {
        let mut page = AuditEntries {
            entries: Vec::new(),
            next_after: None,
            chain: state.audit_chain(),
        };
        for (scanned, entry) in state.audit_entries_after(self.after).enumerate() {
            if page.entries.len() == self.limit || scanned == SCANNED_ENTRIES_MAX {
                page.next_after = Some(entry.index - 1);
                break;
            }
            if self.matches(&entry.record) {
                page.entries.push(entry.clone());
            }
        }
        page
    }

    fn matches(&self, record: &AuditRecord) -> bool {
        let target = record.target.as_deref().unwrap_or_default();
        self.since.is_none_or(|since| record.at >= since)
            && self.until.is_none_or(|until| record.at < until)
            && (self.key_name.as_ref()).is_none_or(|name| *name == record.key_name)
            && (self.user_id.as_ref()).is_none_or(|user_id| names_user(target, user_id))
    }
}

/// Returns whether an entry's target names this user, either as the owner of the sessions or as the
/// staff member who impersonates the owner. A user ID can contain spaces, so it ends only where the
/// target ends or its next part begins.
fn names_user(target: &str, user_id: &str) -> bool {
    const USER_LABELS: [&str; 2] = ["user_id ", ", actor "];
    const NEXT_PARTS: [&str; 8] = [
        " tag ",
        " provider ",
        " except ",
        " issued_before ",
        " application ",
        ", actor ",
        ", session_id ",
        "; ",
    ];
    USER_LABELS
        .iter()
        .flat_map(|label| target.match_indices(*label))
        .filter_map(|(start, label)| target[start + label.len()..].strip_prefix(user_id))
        .any(|rest| rest.is_empty() || NEXT_PARTS.iter().any(|part| rest.starts_with(*part)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_model::domain::AuditHash;
    use curfew_service::json::to_canonical_string;
    use serde_json::Value;

    #[test]
    fn user_filter_matches_whole_ids() {
        for target in [
            "user_id ada",
            "user_id ada tag org:42",
            "user_id ada except ses_1 application shop",
            "user_id ada issued_before 2026-01-01T10:00:00.000Z",
            "session_id ses_1 user_id ada",
            "the other sessions of user_id ada",
            "user_id ada, actor bob, session_id ses_1",
            "user_id bob, actor ada, session_id ses_1",
        ] {
            assert!(names_user(target, "ada"), "{target}");
            assert!(!names_user(&target.replace("ada", "ada king"), "ada"));
            assert!(names_user(&target.replace("ada", "ada king"), "ada king"));
            assert!(!names_user(target, "ad") && !names_user(target, "da"));
        }
        assert!(!names_user("user_id bob application ada", "ada"));
    }

    #[test]
    fn response_json_matches_hashed_json() {
        let record = AuditRecord {
            at: Timestamp(1_767_261_600_000),
            key_name: "billing".to_owned(),
            key_id: Some(ApiKeyId([1; 12])),
            client: "::1".to_owned(),
            method: "DELETE".to_owned(),
            path: "/v1/sessions/{session_id}".to_owned(),
            target: Some("\u{7f}\"ü\\\u{2028}".to_owned()),
            reason: Some("logout".to_owned()),
            request_id: "r-1".to_owned(),
            status: 403,
            code: Some("insufficient_scope".to_owned()),
            count: 7,
        };
        let entry = AuditEntry::chain_after(4, AuditHash([9; 32]), record);
        let Ok(Value::Object(mut fields)) =
            serde_json::to_value(AuditEntryView::from_entry(&entry))
        else {
            panic!("an entry is an object")
        };
        assert_eq!(
            fields.remove("hash"),
            Some(Value::from(entry.hash.to_string()))
        );
        assert_eq!(to_canonical_string(&fields), entry.canonical_json());
    }
}
