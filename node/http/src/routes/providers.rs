//! The routes to which an identity provider pushes its tokens. The signature authenticates the
//! request, so the content type is not checked.

use crate::format::form::Form;
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use curfew_model::domain::AuditRecord;
use curfew_service::error::Problem;
use curfew_service::provider::receiver::PushedToken;
use curfew_service::provider_keys::TokenKind;

/// `POST /v1/providers/{provider}/logout`
pub(crate) async fn logout(mut call: Call) -> HandlerResult {
    let form = Form::parse(&call.bytes().await?)?;
    let token = form.get("logout_token").ok_or_else(|| {
        Problem::invalid_provider_token(
            "invalid_request",
            "send a form with the logout_token field",
        )
    })?;
    receive(&call, TokenKind::Logout, token, StatusCode::OK).await
}

/// `POST /v1/providers/{provider}/events`
pub(crate) async fn events(mut call: Call) -> HandlerResult {
    let body = call.bytes().await?;
    let token = String::from_utf8_lossy(&body);
    receive(&call, TokenKind::Signal, &token, StatusCode::ACCEPTED).await
}

async fn receive(call: &Call, kind: TokenKind, text: &str, status: StatusCode) -> HandlerResult {
    let token = PushedToken {
        provider: call.path_param("provider")?,
        kind,
        text: text.to_owned(),
        audit_record: AuditRecord {
            status: status.as_u16(),
            ..call.audit_record()
        },
    };
    call.shared.service.receive_provider_token(token).await?;
    Ok(HttpResponse::new(status))
}
