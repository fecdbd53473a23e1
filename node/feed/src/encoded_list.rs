//! Encodes the revocations in a page of `GET /v1/revocations`.

use super::frame::RevocationView;
use curfew_model::domain::{REDACTED_USER, RevocationEntry, Session, Timestamp};
use curfew_model::serde_string::AsText;
use serde::Serialize;

/// Revocations as JSON text, which several responses can share without encoding it again.
#[derive(Clone, Debug, Default)]
pub struct EncodedList {
    /// The JSON objects, each followed by a comma.
    json: Vec<u8>,
    len: usize,
}

impl EncodedList {
    /// Encodes the entry's revocations, with `until` as the end of their retention.
    pub(crate) fn from_entry(entry: &RevocationEntry, until: Timestamp) -> Self {
        let mut json = Vec::new();
        for revocation in &entry.revocations {
            let view = RevocationView {
                until: AsText(until),
                ..RevocationView::new(entry, revocation)
            };
            push_json(&mut json, &view);
            json.push(b',');
        }
        let len = entry.revocations.len();
        Self { json, len }
    }

    /// Encodes sessions of the application that `entry` revoked, in the format of
    /// [`RevocationView`]. A verifier's lease runs out while it waits for them, so the fields that
    /// they have in common are encoded only once.
    pub(crate) fn from_sessions(
        entry: &RevocationEntry,
        until: Timestamp,
        sessions: &[Session],
        is_redacted: bool,
    ) -> Self {
        let RevocationEntry { index, at, .. } = entry;
        let head = format!(r#"{{"index":{index},"scope":"session","session_id":"#);
        let mut tail = Vec::new();
        if is_redacted {
            push_json(&mut tail, &REDACTED_USER);
        } else if let Some(reason) = &entry.revocations[0].reason {
            tail.extend(br#","reason":"#);
            push_json(&mut tail, reason);
        }
        tail.extend(format!(r#","at":"{at}","until":"{until}"}},"#).as_bytes());
        let mut json = Vec::new();
        let mut len = 0;
        for session in sessions.iter().filter(|session| session.user_id.is_some()) {
            json.extend(head.as_bytes());
            push_json(&mut json, &AsText(session.id));
            json.extend(br#","user_id":"#);
            if !is_redacted {
                push_json(&mut json, &session.user_id);
            }
            json.extend(&tail);
            len += 1;
        }
        Self { json, len }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        self.json.extend(&other.json);
        self.len += other.len;
    }

    /// Encodes `response` with these revocations inserted.
    ///
    /// # Panics
    /// If the first field of `response` is not an empty `revocations` array.
    #[must_use]
    pub fn insert_into(&self, response: &impl Serialize) -> Vec<u8> {
        const START: &[u8] = br#"{"revocations":["#;
        let mut empty = Vec::new();
        push_json(&mut empty, response);
        let rest = empty
            .strip_prefix(START)
            .filter(|rest| rest.starts_with(b"]"))
            .expect("the response starts with an empty list");
        [START, self.json.strip_suffix(b",").unwrap_or(&[]), rest].concat()
    }

    #[cfg(test)]
    pub(crate) fn to_values(&self) -> Vec<serde_json::Value> {
        let json = self.insert_into(&serde_json::json!({"revocations": []}));
        let response: serde_json::Value = serde_json::from_slice(&json).unwrap();
        let values = response["revocations"].as_array().unwrap();
        assert_eq!(values.len(), self.len);
        values.clone()
    }
}

fn push_json(json: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(json, value).expect("feed payloads always serialize");
}
