//! Creates a session when a user logs in.
//!
//! The request is validated against the policy and committed by the session service. The response
//! contains the session token and the first JWT, and is rebuilt for a retry with the same
//! `Idempotency-Key`.

use super::input::{StartRequest, check_start};
use super::shape::{SessionAnswer, with_session_token};
use crate::format::etag;
use crate::request::call::{Call, HandlerResult, about};
use crate::request::handler::{Unwritten, WriteRequest};
use crate::request::kept_responses::{NewResponse, ResponseTerms};
use actix_web::HttpResponse;
use actix_web::http::header::{ContentType, ETAG, LOCATION};
use bytes::Bytes;
use curfew_crypto::tokens::SessionToken;
use curfew_model::domain::{Session, SessionStatus, Timestamp};
use curfew_service::credential::SessionCredential;
use curfew_service::error::Problem;
use curfew_service::find::FoundSession;
use curfew_service::sessions::start::StartRules;
use curfew_service::write::AppliedWrite;

/// `POST /v1/sessions`
pub(crate) struct StartSession(StartRequest);

impl WriteRequest for StartSession {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let request = StartRequest::read(call.body_with_data("data").await?)?;
        if let Some((actor, user_id)) = request.actor() {
            call.service().audit_acting(user_id, &actor.reason, None);
        }
        Ok(Self(request))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let rules = StartRules::current(&call.shared)?;
        let new = check_start(self.0.clone(), &rules.policy, rules.now)?;
        let actor = self.0.actor().map(|(actor, _)| actor.read()).transpose()?;
        Ok(call.service().start(new, actor, &rules).await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let FoundSession { session, status } = written.session()?;
        let terms = ResponseTerms::current(&call.shared.cluster.view().read());
        let minted = call.service().first_jwt(&written)?;
        let mut answer = SessionAnswer::new(session, status)?;
        if let Some(minted) = &minted {
            answer = answer.with_jwt(minted);
        }
        if session.rotation.is_some() {
            let answer = answer.with_secret(written.must_have_shown()?);
            return Ok(created(session, answer.body()?));
        }
        let token = match self.0.own_token() {
            Some(own) => own.to_owned(),
            None => SessionToken::from_bytes(written.must_have_shown()?).reveal(),
        };
        let without_token = Bytes::from(answer.body()?);
        let body = with_session_token(&without_token, &token);
        if minted.is_some() && matches!(status, SessionStatus::Active) {
            // Cache the response, so that an `authenticate` request that follows soon afterward
            // returns the same JWT.
            let credential = SessionCredential::token(&token)?;
            let said = NewResponse {
                credential: &credential.name(),
                until: Timestamp(u64::MAX),
                session,
                minted: minted.as_ref(),
                body: &without_token,
            };
            let state = call.shared.cluster.view().read();
            call.shared.kept_responses.keep_new(&state, terms, &said);
        }
        Ok(created(session, body))
    }
}

fn created(session: &Session, body: Vec<u8>) -> HttpResponse {
    let mut head = HttpResponse::Created();
    head.insert_header((LOCATION, format!("/v1/sessions/{}", session.id)))
        .insert_header((ETAG, etag::of_version(session.version)));
    let mut response = head.content_type(ContentType::json()).body(body);
    about(&mut response, &session.id.0);
    response
}
