//! Session data, which an application stores with a session as opaque bytes or as keys and values.

use super::authenticate::parse_credential;
use crate::format::etag;
use crate::request::body::require_uncompressed;
use crate::request::call::{Call, HandlerResult, set_debug_log_subject, set_log_subject};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use actix_web::HttpResponse;
use actix_web::http::header::{ContentType, ETAG};
use bytes::Bytes;
use curfew_model::domain::{SessionId, Timestamp};
use curfew_service::credential::SessionCredential;
use curfew_service::error::Problem;
use curfew_service::lookup;
use curfew_service::sessions::browser::BrowserId;
use curfew_service::sessions::keyed_data::KeyChanges;
use curfew_service::sessions::versions::ExpectedVersions;
use curfew_service::write::AppliedWrite;
use curfew_state::{SessionData, State};
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// `GET /v1/sessions/{session_id}/data`
pub(crate) struct ShowData(SessionId);

impl ReadRequest for ShowData {
    type Output = SessionData;

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        lookup::parse_session_id(&call.path_param("session_id")?).map(Self)
    }

    fn evaluate(&self, call: &Call, state: &State, now: Timestamp) -> Result<SessionData, Problem> {
        call.service().data(state, self.0, now)
    }

    fn respond(&self, _: &Call, record: SessionData) -> HandlerResult {
        let mut response = HttpResponse::Ok()
            .content_type(ContentType::octet_stream())
            .insert_header((ETAG, etag::from_version(record.version)))
            .body(record.data.0.into_vec());
        set_debug_log_subject(&mut response, &self.0.0);
        Ok(response)
    }
}

/// `PUT /v1/sessions/{session_id}/data`
pub(crate) struct StoreData {
    id: SessionId,
    expected: ExpectedVersions,
    bytes: Bytes,
}

impl WriteRequest for StoreData {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let id = lookup::parse_session_id(&call.path_param("session_id")?)?;
        require_uncompressed(call.headers())?;
        Ok(Self {
            id,
            expected: etag::parse_preconditions(call.headers())?,
            bytes: call.bytes().await?,
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call
            .service()
            .store_data(self.id, &self.expected, &self.bytes)
            .await?)
    }

    async fn respond(&self, _: &Call, written: AppliedWrite) -> HandlerResult {
        let version = written.count.unwrap_or_default();
        let mut response = HttpResponse::NoContent()
            .insert_header((ETAG, etag::from_version(version)))
            .finish();
        set_log_subject(&mut response, &self.id.0);
        Ok(response)
    }
}

/// Changes to individual keys. They take effect together, in this order: `clear`, `remove`, `set`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DataRequest {
    /// Changes the data of this token's session.
    session_token: Option<String>,
    /// Changes the data of this JWT's session.
    session_jwt: Option<String>,
    /// Without a credential, changes the data of this browser's anonymous session. The first request
    /// that sets a key creates that session.
    browser_id: Option<String>,
    /// The value that each of these keys must have, or `null` if it must be absent. Otherwise, the
    /// node returns 412. Requires the additional scope `sessions:read`.
    expect: Option<BTreeMap<String, Option<String>>>,
    /// If `true`, removes all keys.
    clear: Option<bool>,
    /// The keys to remove.
    remove: Option<Vec<String>>,
    /// The values to store. The SDKs store JSON in each string.
    set: Option<BTreeMap<String, String>>,
}

/// `POST /v1/sessions/data`
pub(crate) struct ChangeData {
    credential: Option<SessionCredential>,
    browser: Option<BrowserId>,
    changes: Arc<KeyChanges>,
}

impl WriteRequest for ChangeData {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let body: DataRequest = call.json().await?;
        Ok(Self {
            credential: match (body.session_token, body.session_jwt) {
                (None, None) => None,
                (token, jwt) => Some(parse_credential(token, jwt)?),
            },
            browser: BrowserId::parse(body.browser_id.as_deref())?,
            changes: Arc::new(KeyChanges {
                expect: body.expect.unwrap_or_default(),
                clear: body.clear.unwrap_or(false),
                remove: body.remove.unwrap_or_default(),
                set: body.set.unwrap_or_default(),
            }),
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let write =
            call.service()
                .change_keys(self.credential.as_ref(), self.browser, &self.changes);
        Ok(write.await?)
    }

    async fn respond(&self, _: &Call, _: AppliedWrite) -> HandlerResult {
        Ok(HttpResponse::NoContent().finish())
    }
}
