//! The audit log: who has called what, from where, and with which result. `request/audit_note.rs`
//! notes the calls.

use crate::error::Problem;
use crate::format::cursor::{self, List};
use crate::format::display::{display, display_if_there};
use crate::format::page::page;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::ReadRequest;
use actix_web::HttpResponse;
use curfew_core::domain::{ApiKeyId, AuditEntry, AuditHash, Moment};
use curfew_core::state::{AuditChain, State};
use schemars::JsonSchema;
use serde::Serialize;
use std::sync::Arc;

/// The most entries that one request compares with `key_name`. The next page continues after them.
const COMPARED_MAX: usize = 10_000;

#[derive(Serialize, JsonSchema)]
pub(crate) struct AuditPage<'a> {
    entries: Vec<AuditShape<'a>>,
    /// The last entry of the whole log.
    head: ChainEnd,
    /// The last entry that was deleted; index 0 if none was.
    deleted: ChainEnd,
    next_cursor: Option<String>,
}

/// An entry at one end of the audit log.
#[derive(Serialize, JsonSchema)]
struct ChainEnd {
    index: u64,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    hash: AuditHash,
}

/// An entry. `hash` is the SHA-256 of the other members: as JSON without spaces, sorted by name.
#[derive(Serialize, JsonSchema)]
struct AuditShape<'a> {
    index: u64,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    at: Moment,
    key_name: &'a str,
    #[serde(serialize_with = "display_if_there")]
    #[schemars(with = "Option<String>")]
    key_id: Option<ApiKeyId>,
    client: &'a str,
    method: &'a str,
    path: &'a str,
    target: Option<&'a str>,
    reason: Option<&'a str>,
    request_id: &'a str,
    status: u16,
    code: Option<&'a str>,
    count: u64,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    previous: AuditHash,
    #[serde(serialize_with = "display")]
    #[schemars(with = "String")]
    hash: AuditHash,
}

impl<'a> AuditShape<'a> {
    fn from_entry(entry: &'a AuditEntry) -> Self {
        let AuditEntry {
            index,
            previous,
            hash,
            record,
        } = entry;
        Self {
            index: *index,
            at: record.at,
            key_name: &record.key_name,
            key_id: record.key_id,
            client: &record.client,
            method: &record.method,
            path: &record.path,
            target: record.target.as_deref(),
            reason: record.reason.as_deref(),
            request_id: &record.request_id,
            status: record.status,
            code: record.code.as_deref(),
            count: record.count,
            previous: *previous,
            hash: *hash,
        }
    }
}

/// `GET /admin/v1/audit`
pub(crate) struct ListAudit {
    limit: usize,
    after: u64,
    key_name: Option<String>,
}

/// A page of the audit log.
pub(crate) struct AuditEntries {
    entries: Vec<Arc<AuditEntry>>,
    /// The index after which the next page begins, if there are more entries.
    next_after: Option<u64>,
    chain: AuditChain,
}

impl ReadRequest for ListAudit {
    type Found = AuditEntries;

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let (limit, cursor) = page(&call.query, List::Audit)?;
        let after = cursor
            .or(call.query.number("after", 0..=u64::MAX)?)
            .unwrap_or(0);
        Ok(Self {
            limit,
            after,
            key_name: call.query.get("key_name").map(str::to_owned),
        })
    }

    fn decide(&self, _: &Call, state: &State, _: Moment) -> Result<AuditEntries, Problem> {
        Ok(self.find(state))
    }

    fn answer(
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
                .map(|entry| AuditShape::from_entry(entry))
                .collect(),
            head: ChainEnd {
                index: chain.last,
                hash: chain.last_hash,
            },
            deleted: ChainEnd {
                index: chain.deleted,
                hash: chain.deleted_hash,
            },
            next_cursor: next_after.map(|after| cursor::write(List::Audit, after)),
        }))
    }
}

impl ListAudit {
    fn find(&self, state: &State) -> AuditEntries {
        let mut found = AuditEntries {
            entries: Vec::new(),
            next_after: None,
            chain: state.audit_chain(),
        };
        for (compared, entry) in state.audit_after(self.after).enumerate() {
            if found.entries.len() == self.limit || compared == COMPARED_MAX {
                found.next_after = Some(entry.index - 1);
                break;
            }
            if self
                .key_name
                .as_ref()
                .is_none_or(|name| *name == entry.record.key_name)
            {
                found.entries.push(entry.clone());
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::json::canonical;
    use curfew_core::domain::AuditRecord;
    use serde_json::Value;

    #[test]
    fn shown_entry_has_the_text_that_is_hashed() {
        let record = AuditRecord {
            at: Moment(1_767_261_600_000),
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
        let entry = AuditEntry::after(4, AuditHash([9; 32]), record);
        let Ok(Value::Object(mut shown)) = serde_json::to_value(AuditShape::from_entry(&entry))
        else {
            panic!("an entry is an object")
        };
        assert_eq!(
            shown.remove("hash"),
            Some(Value::from(entry.hash.to_string()))
        );
        assert_eq!(canonical(&shown), entry.text());
    }
}
