//! Session data, which an application stores with a session as opaque bytes.

use crate::format::etag;
use crate::request::body::require_uncompressed;
use crate::request::call::{Call, HandlerResult, set_debug_log_subject, set_log_subject};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use actix_web::HttpResponse;
use actix_web::http::header::{ContentType, ETAG};
use bytes::Bytes;
use curfew_model::domain::{SessionId, Timestamp};
use curfew_service::error::Problem;
use curfew_service::lookup;
use curfew_service::sessions::versions::ExpectedVersions;
use curfew_service::write::AppliedWrite;
use curfew_state::{SessionData, State};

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
