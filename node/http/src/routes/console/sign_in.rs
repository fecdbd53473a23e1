//! Console sign-in and sign-out.
//!
//! Signing in exchanges an API key for a Curfew session, whose token represents the API key in each
//! of the page's requests. The page therefore has the key's current scopes and uses the same routes
//! as any other client.

use crate::format::display::display_option;
use crate::request::call::{Call, HandlerResult};
use crate::request::console_cookie;
use crate::request::handler::{EarlyReturn, WriteRequest};
use actix_web::HttpResponse;
use curfew_crypto::tokens::SessionToken;
use curfew_model::domain::ApiKeyId;
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::Serialize;

/// The API key of the caller, for the console.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "SignedIn")]
pub(crate) struct SignInResponse<'a> {
    key_name: &'a str,
    /// `null` for the root key.
    #[serde(serialize_with = "display_option")]
    #[schemars(with = "Option<String>")]
    key_id: Option<ApiKeyId>,
    scopes: Vec<&'static str>,
}

impl<'a> SignInResponse<'a> {
    fn from_call(call: &'a Call) -> Self {
        let caller = &call.caller;
        Self {
            key_name: caller.name(),
            key_id: caller.api_key().map(|key| key.id),
            scopes: caller.scopes.names(),
        }
    }
}

/// `GET /console/session`
pub(crate) async fn current_session(call: Call) -> HandlerResult {
    Ok(HttpResponse::Ok().json(SignInResponse::from_call(&call)))
}

/// `POST /console/session`: exchanges the API key for a cookie and a console secret.
pub(crate) struct SignIn;

impl WriteRequest for SignIn {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        console_cookie::require_same_origin(call.headers(), call.shared.settings.admin_has_tls)?;
        // Require the API key itself. Otherwise, a console session could renew itself forever.
        if call.console_token().is_some() {
            return Err(Problem::new(
                Kind::ApiKeyMissing,
                "send an API key as Authorization: Bearer <key>",
            ));
        }
        call.require_empty_body().await.map(|()| Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().start_console_session().await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let token = SessionToken::from_bytes(written.issued_secret()?);
        let [cookie, secret] = console_cookie::set(call.headers(), token);
        Ok(HttpResponse::Created()
            .insert_header(cookie)
            .insert_header(secret)
            .json(SignInResponse::from_call(call)))
    }
}

/// `DELETE /console/session`: revokes the console session.
pub(crate) struct SignOut;

impl WriteRequest for SignOut {
    async fn parse(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().revoke_console_session().await?)
    }

    async fn respond(&self, call: &Call, _: AppliedWrite) -> HandlerResult {
        Ok(HttpResponse::Ok()
            .insert_header(console_cookie::unset(call.headers()))
            .json(SignInResponse::from_call(call)))
    }
}
