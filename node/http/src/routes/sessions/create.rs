//! Creates a session when a user logs in.
//!
//! The request is validated against the policy and committed by the session service. The response
//! contains the session token and the first JWT, and is rebuilt for a retry with the same
//! `Idempotency-Key`.

use super::operations::request_guard;
use super::response::{SessionResponse, with_session_token};
use super::validation::{StartRequest, validate_create_request};
use crate::format::etag;
use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::response_cache::{CacheCandidate, ResponseDependencies};
use actix_web::HttpResponse;
use actix_web::http::header::{ContentType, ETAG, LOCATION};
use bytes::Bytes;
use curfew_crypto::tokens::SessionToken;
use curfew_model::domain::{Session, SessionStatus, Timestamp};
use curfew_service::credential::SessionCredential;
use curfew_service::error::Problem;
use curfew_service::lookup::SessionWithStatus;
use curfew_service::sessions::start::StartContext;
use curfew_service::write::AppliedWrite;

/// `POST /v1/sessions`
pub(crate) struct CreateSession(StartRequest);

impl WriteRequest for CreateSession {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request = StartRequest::parse(call.body_with_data("data").await?)?;
        if let Some((actor, user_id)) = request.actor() {
            call.service()
                .audit_impersonation(user_id, &actor.reason, None);
        }
        Ok(Self(request))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let rules = StartContext::current(&call.shared)?;
        let mut session = validate_create_request(self.0.clone(), &rules.policy, rules.now)?;
        session.request = request_guard(call)?.filter(|_| session.user_id.is_some());
        let actor = self
            .0
            .actor()
            .map(|(actor, _)| actor.to_new_actor())
            .transpose()?;
        Ok(call.service().start(session, actor, &rules).await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let SessionWithStatus { session, status } = written.session()?;
        let terms = ResponseDependencies::capture(&call.shared.cluster.view().read());
        let minted = call.service().first_jwt(&written)?;
        let mut response = SessionResponse::for_credential(session, status)?;
        if let Some(minted) = &minted {
            response = response.with_jwt(minted);
        }
        if session.rotation.is_some() {
            let response = response.with_secret(written.issued_secret()?);
            return Ok(created_response(session, response.into_json()?));
        }
        let token = match self.0.custom_token() {
            Some(custom) => custom.to_owned(),
            None => SessionToken::from_bytes(written.issued_secret()?).reveal(),
        };
        let without_token = Bytes::from(response.into_json()?);
        let body = with_session_token(&without_token, &token);
        if minted.is_some() && matches!(status, SessionStatus::Active) {
            // Cache the response, so that an `authenticate` request that follows soon afterward
            // returns the same JWT. In a replay, `token` may no longer be the session's.
            let credential = SessionCredential::Token(session.token);
            let entry = CacheCandidate {
                credential: &credential,
                valid_until: Timestamp(u64::MAX),
                session,
                jwt: minted.as_ref(),
                body: &without_token,
            };
            let state = call.shared.cluster.view().read();
            call.shared
                .response_cache
                .insert_for_new_token(&state, terms, &entry);
        }
        Ok(created_response(session, body))
    }
}

fn created_response(session: &Session, body: Vec<u8>) -> HttpResponse {
    let mut builder = HttpResponse::Created();
    builder
        .insert_header((LOCATION, format!("/v1/sessions/{}", session.id)))
        .insert_header((ETAG, etag::from_version(session.version)));
    let mut response = builder.content_type(ContentType::json()).body(body);
    set_log_subject(&mut response, &session.id.0);
    response
}
