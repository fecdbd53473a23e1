//! What the routes that change the configuration share, and the routes that declare objects by name.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{self, EarlyReturn, WriteRequest};
use crate::request::position::{self, WritePosition};
use actix_web::http::header::CACHE_CONTROL;
use actix_web::{HttpResponse, HttpResponseBuilder};
use curfew_crypto::tokens::encode_api_key;
use curfew_model::domain::Timestamp;
use curfew_service::configuration::{self, Change, Configuration, Configured, Method};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::scope::ApiScope;
use curfew_service::webhooks::message::encode_secret;
use curfew_service::write::AppliedWrite;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A route that changes the configuration.
pub(crate) trait Translation: Sized {
    /// Returns the change, and what the response needs from the request.
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem>;

    fn is_dry_run(&self) -> bool {
        false
    }

    async fn respond(&self, call: &Call, done: Done<'_>) -> HandlerResult {
        let index = done.write.index;
        let position = position::from_index(&call.shared, index)?.to_string();
        Ok(done.respond(HttpResponse::Ok(), WritePosition { index, position }))
    }
}

pub(crate) struct Done<'a> {
    pub(super) write: AppliedWrite,
    /// `None` for a replayed response.
    pub(super) configured: Option<&'a Configured>,
}

impl Done<'_> {
    /// Reads the configuration after the change.
    pub(super) fn read<T>(&self, call: &Call, read: impl FnOnce(&State) -> T) -> T {
        let state = call.service().state();
        match self.configured {
            Some(configured) if state.last_applied() < self.write.index => read(&configured.state),
            _ => read(&state),
        }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        (self.configured).map_or(Vec::new(), |configured| configured.result.warnings.clone())
    }

    pub(super) fn respond(
        &self,
        mut response: HttpResponseBuilder,
        body: impl Serialize,
    ) -> HttpResponse {
        let warnings = self.warnings();
        (response.insert_header((CACHE_CONTROL, "no-store"))).json(Warned { body, warnings })
    }
}

/// The result of a change to the configuration.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}WithWarnings")]
pub struct Warned<T> {
    #[serde(flatten)]
    pub body: T,
    /// The consequences to be aware of. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

pub(crate) async fn configure<T: Translation>(call: Call) -> HandlerResult {
    handler::write::<Request<T>>(call).await
}

struct Request<T>(T, Change, Option<Configured>);

impl<T: Translation> WriteRequest for Request<T> {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let (route, change) = T::parse(call).await?;
        Ok(Self(route, change, None))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let is_dry_run = self.0.is_dry_run();
        let (write, configured) = call.service().configure(&self.1, is_dry_run).await?;
        self.2 = Some(configured);
        Ok(write)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let configured = self.2.as_ref().filter(|_| !write.is_replay);
        self.0.respond(call, Done { write, configured }).await
    }
}

/// Reads the state at the consistency level that the request asks for.
pub(super) async fn query<T>(
    call: &Call,
    read: impl Fn(&State, Timestamp) -> Result<T, Problem>,
) -> Result<T, Problem> {
    let level = call.query.get("consistency");
    let consistency = ReadConsistency::parse(level, ReadConsistency::PreferStrict)?;
    consistency.run_query(call.service(), read).await
}

/// `GET /admin/v1/apply`
pub(crate) async fn export(call: Call) -> HandlerResult {
    let declaration = query(&call, |state, _| Ok(configuration::export(state))).await?;
    Ok(HttpResponse::Ok().json(declaration))
}

/// `POST /admin/v1/apply`, and `PUT` for an application, API key, or webhook.
pub(crate) struct Declare {
    is_dry_run: bool,
}

impl Translation for Declare {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        let (mut method, mut declared) = (Method::Put, Configuration::default());
        if let Some(name) = path_param(call, "application")? {
            declared.applications = Some([(name, call.body().await?.deserialize()?)].into());
        } else if let Some(name) = path_param(call, "key_id")? {
            declared.api_keys = Some([(name, call.body().await?.deserialize()?)].into());
        } else if let Some(name) = path_param(call, "webhook")? {
            declared.webhooks = Some([(name, call.body().await?.deserialize()?)].into());
        } else {
            let allowed = call.caller.require_scope(ApiScope::AdminWrite);
            let file = (call.body().await).and_then(|body| body.deserialize::<Configuration>());
            let is_dry_run = file.as_ref().map(|file| file.dry_run == Some(true));
            // A caller who can't change anything must not push changes out of the audit log.
            if is_dry_run.unwrap_or(allowed.is_err()) {
                call.service().audit.discard()
            } else {
                allowed?
            }
            (method, declared) = (Method::Apply, file?);
        }
        let is_dry_run = declared.dry_run == Some(true);
        let change = Change::Declare(method, declared.into());
        Ok((Self { is_dry_run }, change))
    }

    fn is_dry_run(&self) -> bool {
        self.is_dry_run
    }

    async fn respond(&self, call: &Call, done: Done<'_>) -> HandlerResult {
        let result = done.configured.map(|configured| configured.result.clone());
        let mut result = result.unwrap_or_default();
        result.secret = (done.write.secret).map(|secret| {
            if call.has_path_param("webhook") {
                encode_secret(&secret)
            } else {
                encode_api_key(secret)
            }
        });
        Ok(HttpResponse::Ok()
            .insert_header((CACHE_CONTROL, "no-store"))
            .json(result))
    }
}

fn path_param(call: &Call, name: &'static str) -> Result<Option<String>, Problem> {
    call.has_path_param(name)
        .then(|| call.path_param(name))
        .transpose()
}
