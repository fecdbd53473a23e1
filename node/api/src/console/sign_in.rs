//! Signs operators in to the console and out of it. `page.rs` serves the page itself.
//!
//! Signing in exchanges an API key for a session of the cluster. The session token is in a cookie,
//! and stands for the API key in each request of the page. So the page has the current scopes of
//! the key, and it uses the same routes as any other client.

use crate::error::{Kind, Problem};
use crate::format::display::display_if_there;
use crate::request::call::{Call, HandlerResult};
use crate::request::console_cookie;
use crate::request::handler::WriteRequest;
use crate::request::written::{AppliedWrite, Unwritten};
use actix_web::HttpResponse;
use actix_web::http::header::SET_COOKIE;
use curfew_base::dice;
use curfew_base::telemetry::names;
use curfew_base::tokens::SessionToken;
use curfew_core::command::{Revoke, Selector, Start};
use curfew_core::domain::{ApiKeyId, CONSOLE_CLIENT_ID};
use schemars::JsonSchema;
use serde::Serialize;

/// How long a session of the console lives, milliseconds.
const TTL_MS: u64 = 8 * 60 * 60 * 1_000;
/// After how long without a request it ends, milliseconds.
const IDLE_TIMEOUT_MS: u64 = 30 * 60 * 1_000;

/// The API key of the caller, for the console.
#[derive(Serialize, JsonSchema)]
pub(crate) struct SignedIn<'a> {
    key_name: &'a str,
    /// `null` for the root key.
    #[serde(serialize_with = "display_if_there")]
    #[schemars(with = "Option<String>")]
    key_id: Option<ApiKeyId>,
    scopes: Vec<&'static str>,
}

impl<'a> SignedIn<'a> {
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
pub(crate) async fn signed_in(call: Call) -> HandlerResult {
    Ok(HttpResponse::Ok().json(SignedIn::from_call(&call)))
}

/// `POST /console/session`: exchanges the API key for a cookie.
pub(crate) struct SignIn;

impl WriteRequest for SignIn {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        console_cookie::must_be_from_console(call.headers(), call.shared.settings.admin_has_tls)?;
        // The cookie of a console must not open another one, or consoles would never end.
        if call.console().is_some() {
            return Err(Problem::new(
                Kind::ApiKeyMissing,
                "send an API key as Authorization: Bearer <key>",
            ));
        }
        call.no_members().await.map(|()| Self)
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let key = call
            .caller
            .presented
            .ok_or_else(console_cookie::signed_out)?;
        let policy = call.shared.cluster.view().read().policy().clone();
        let token = SessionToken::standing_for(dice::bytes(), &key);
        let start = Start {
            session_id: dice::session_id(),
            token: token.hash(),
            user_id: Some(console_cookie::user_id(call.caller.api_key())),
            client_id: CONSOLE_CLIENT_ID.to_owned(),
            ttl_ms: Some(TTL_MS.min(policy.session_ttl_max_ms)),
            idle_timeout_ms: Some(
                policy
                    .idle_timeout_max_ms
                    .map_or(IDLE_TIMEOUT_MS, |max| max.min(IDLE_TIMEOUT_MS)),
            ),
            attributes: "{}".to_owned(),
            claims: "{}".to_owned(),
            factors: Vec::new(),
            audience: vec!["curfew-console".to_owned()],
            own_token: false,
            visitor: None,
            data: None,
            actor: None,
        };
        call.selects(Some(format!("session_id {}", start.session_id)), None);
        let shown = token.into_bytes();
        let done = call
            .shared
            .actors
            .start(start, call.keyed_showing(&shown))
            .await
            .map_err(Problem::from)?;
        let written = AppliedWrite::of(done)?.showing(Some(shown));
        metrics::counter!(names::SESSIONS_STARTED_TOTAL).increment(1);
        Ok(written)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let token = SessionToken::from_bytes(written.must_have_shown()?);
        Ok(HttpResponse::Created()
            .insert_header((SET_COOKIE, console_cookie::set(&token)))
            .json(SignedIn::from_call(call)))
    }
}

/// `DELETE /console/session`: ends the session of the console.
pub(crate) struct SignOut;

impl WriteRequest for SignOut {
    async fn read(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let token = call.console().ok_or_else(|| {
            Problem::new(
                Kind::InvalidRequest,
                "this request has no cookie of a console, so there is nothing to end",
            )
        })?;
        let revoke = Revoke {
            selector: Selector::Token(token.hash()),
            reason: Some("signed out".to_owned()),
            by: call.caller.name().to_owned(),
        };
        AppliedWrite::of(
            call.shared
                .actors
                .end(revoke, call.keyed())
                .await
                .map_err(Problem::from)?,
        )
    }

    async fn answer(&self, call: &Call, _: AppliedWrite) -> HandlerResult {
        Ok(HttpResponse::Ok()
            .insert_header((SET_COOKIE, console_cookie::unset()))
            .json(SignedIn::from_call(call)))
    }
}
