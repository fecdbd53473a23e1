//! Reads and writes the data of a session.

use super::transport::Access;
use super::{AUTHENTICATE_PATH, Client, SessionInfo, new_request};
use crate::{Error, ErrorKind};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_verifier::Refused;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Each value is JSON text, so that no SDK alters a value that it didn't write.
pub(crate) type Entries = BTreeMap<String, String>;

/// A session and its data.
#[derive(Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) session: SessionInfo,
    /// In Base64.
    pub(crate) data: Option<String>,
    data_version: Option<u64>,
}

impl Snapshot {
    pub(crate) fn entries(&self) -> Result<Entries, Error> {
        let Some(data) = self.data.as_ref().filter(|data| !data.is_empty()) else {
            return Ok(Entries::new());
        };
        let bytes = STANDARD.decode(data).ok();
        bytes
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .ok_or_else(|| {
                Error::invalid_data("the session's data was not written by a Curfew SDK")
            })
    }
}

pub(crate) fn encode(entries: &Entries) -> String {
    STANDARD.encode(json!(entries).to_string())
}

impl Client {
    /// `field` is `session_token` or `session_jwt`.
    pub(crate) async fn read_data(&self, field: &str, credential: &str) -> Result<Snapshot, Error> {
        let body = json!({field: credential, "with_data": true, "consistency": "strict"});
        self.send(new_request("POST", AUTHENTICATE_PATH, body), Access::Read)
            .await
    }

    /// Returns `false` if the data has changed since `previous` was read.
    pub(crate) async fn replace_data(
        &self,
        previous: &Snapshot,
        entries: &Entries,
    ) -> Result<bool, Error> {
        let path = format!("/v1/sessions/{}/data", previous.session.session_id);
        let mut request = new_request("PUT", &path, json!(entries));
        request.if_match = previous.data_version;
        request.if_absent = previous.data_version.is_none();
        match self.send::<Value>(request, Access::Write).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_session_gone() => Err(Refused::Revoked.into()),
            Err(error)
                if error.code() == "version_mismatch"
                    && error.kind != ErrorKind::OutcomeUnknown =>
            {
                Ok(false)
            }
            Err(error) => Err(error.into_save_error()),
        }
    }
}
