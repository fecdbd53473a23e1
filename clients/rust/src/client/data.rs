//! Reads and writes the data of a session.

use super::transport::Access;
use super::{AUTHENTICATE_PATH, Client, new_request};
use crate::{Error, ErrorKind};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Session data that version 0.5.0 wrote contains its own records under these keys.
const LEGACY_KEYS: [&str; 2] = ["curfew:changes", "curfew:sealed"];

/// Each value is JSON text, so that no SDK alters a value that it didn't write.
pub(crate) type Entries = BTreeMap<String, String>;

#[derive(Default)]
pub(crate) struct KeyChanges {
    pub(crate) set: Entries,
    pub(crate) remove: Vec<String>,
    /// The text that each key must have, or null if it must be missing.
    pub(crate) expect: Map<String, Value>,
}

/// A session's data.
#[derive(Deserialize)]
pub(crate) struct Snapshot {
    /// In Base64.
    data: Option<String>,
}

impl Snapshot {
    pub(crate) fn entries(&self) -> Result<Entries, Error> {
        let Some(data) = self.data.as_ref().filter(|data| !data.is_empty()) else {
            return Ok(Entries::new());
        };
        let bytes = STANDARD.decode(data).ok();
        let mut entries: Entries = bytes
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .ok_or_else(Error::foreign_data)?;
        entries.retain(|key, _| !LEGACY_KEYS.contains(&key.as_str()));
        Ok(entries)
    }
}

pub(crate) fn encode(entries: &Entries) -> String {
    STANDARD.encode(json!(entries).to_string())
}

impl Client {
    /// Returns `None` if the browser ID in `body` has no session. The end of a login is an error,
    /// because the handler would otherwise keep its user without the values that restrict that user.
    pub(crate) async fn read_data(&self, mut body: Value) -> Result<Option<Snapshot>, Error> {
        let is_anonymous = body.get("browser_id").is_some();
        body["with_data"] = true.into();
        body["consistency"] = "strict".into();
        let request = new_request("POST", AUTHENTICATE_PATH, body);
        match self.send(request, Access::Read).await {
            Ok(snapshot) => Ok(Some(snapshot)),
            Err(error) if error.requires_login() && is_anonymous => Ok(None),
            Err(error) if error.requires_login() => Err(error),
            Err(error) => Err(error.into_data_error()),
        }
    }

    /// Returns `false` if a key doesn't have its expected text.
    pub(crate) async fn change_keys(
        &self,
        mut owner: Value,
        changes: &KeyChanges,
    ) -> Result<bool, Error> {
        owner["set"] = json!(changes.set);
        owner["remove"] = json!(changes.remove);
        owner["expect"] = json!(changes.expect);
        let request = new_request("POST", "/v1/sessions/data", owner);
        match self.send::<Value>(request, Access::Write).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind == ErrorKind::OutcomeUnknown => Err(error),
            Err(error) if error.code() == "version_mismatch" => Ok(false),
            Err(error) => Err(error.into_data_error()),
        }
    }
}
