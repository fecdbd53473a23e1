//! Session data: opaque bytes that an application stores with a session.

use crate::format::etag;
use crate::request::body::must_be_plain;
use crate::request::call::{Call, HandlerResult, about, read_about};
use crate::request::handler::{ReadRequest, Unwritten, WriteRequest};
use actix_web::HttpResponse;
use actix_web::http::header::{ContentType, ETAG};
use bytes::Bytes;
use curfew_model::domain::{SessionId, Timestamp};
use curfew_service::error::Problem;
use curfew_service::find;
use curfew_service::sessions::versions::Expected;
use curfew_service::write::AppliedWrite;
use curfew_state::{SessionData, State};

/// `GET /v1/sessions/{session_id}/data`
pub(crate) struct ShowData(SessionId);

impl ReadRequest for ShowData {
    type Found = SessionData;

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        find::id_of(&call.part("session_id")?).map(Self)
    }

    fn decide(&self, call: &Call, state: &State, now: Timestamp) -> Result<SessionData, Problem> {
        call.service().data(state, self.0, now)
    }

    fn answer(&self, _: &Call, found: SessionData) -> HandlerResult {
        let mut response = HttpResponse::Ok()
            .content_type(ContentType::octet_stream())
            .insert_header((ETAG, etag::of_version(found.version)))
            .body(found.data.0.into_vec());
        read_about(&mut response, &self.0.0);
        Ok(response)
    }
}

/// `PUT /v1/sessions/{session_id}/data`
pub(crate) struct StoreData {
    id: SessionId,
    expected: Expected,
    bytes: Bytes,
}

impl WriteRequest for StoreData {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let id = find::id_of(&call.part("session_id")?)?;
        must_be_plain(call.headers())?;
        Ok(Self {
            id,
            expected: etag::if_match_or_new(call.headers())?,
            bytes: call.bytes().await?,
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        Ok(call
            .service()
            .store_data(self.id, &self.expected, &self.bytes)
            .await?)
    }

    async fn answer(&self, _: &Call, written: AppliedWrite) -> HandlerResult {
        let version = written.count.unwrap_or_default();
        let mut response = HttpResponse::NoContent()
            .insert_header((ETAG, etag::of_version(version)))
            .finish();
        about(&mut response, &self.id.0);
        Ok(response)
    }
}
