//! Routes to add, list, show, and remove applications. An application's API keys can access only
//! its own sessions.

use super::api_keys::{ApiKeyView, validate_name};
use super::connection::{ClusterEndpoints, ConnectionView, KEY_PLACEHOLDER};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::HttpResponse;
use curfew_crypto::tokens;
use curfew_model::command::Rejection;
use curfew_model::domain::{Application, ROOT_KEY_NAME, Timestamp};
use curfew_service::admin::applications::{APPLICATION_SCOPES, NewApplication};
use curfew_service::caller::{Access, Caller};
use curfew_service::consistency::ReadConsistency;
use curfew_service::console;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::scope::ApiScope;
use curfew_service::write::{AppliedWrite, require_for_replay};
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::slice;

/// Verifiers accept the `curfew` audience by default, and the other one belongs to the console.
const RESERVED_AUDIENCES: [&str; 2] = ["curfew", console::AUDIENCE];
const AUDIENCE_MAX_BYTES: usize = 255;

/// An application.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ApplicationShape")]
pub struct ApplicationView {
    /// The `client_id` of its sessions.
    pub name: String,
    /// The `aud` claim of its JWTs.
    pub audience: String,
    /// The other applications in which a user ID refers to the same person.
    pub shares_users_with: Vec<String>,
    /// The names of its API keys.
    pub api_keys: Vec<String>,
    /// The names of other API keys that can read, update, or revoke its sessions. The root key
    /// always can.
    pub reached_by: Vec<String>,
    /// The names of other API keys that can create sessions with its audience. The root key always
    /// can.
    pub audience_named_by: Vec<String>,
    /// The number of its sessions that are active or that have ended but are still retained.
    pub sessions: u64,
    /// The number of those sessions that have a user.
    pub sessions_with_user: u64,
    /// When it was added.
    pub created_at: String,
    /// The name of the API key that added it.
    pub created_by: String,
}

impl ApplicationView {
    fn new(state: &State, application: &Application, now: Timestamp) -> Self {
        let sharing_applications = state
            .applications()
            .filter(|other| other.users == application.users && other.index != application.index);
        let totals = state.application_session_totals(&application.name);
        let mut view = Self {
            name: application.name.clone(),
            audience: application.audience.clone(),
            shares_users_with: sharing_applications
                .map(|other| other.name.clone())
                .collect(),
            api_keys: Vec::new(),
            reached_by: Vec::new(),
            audience_named_by: Vec::new(),
            sessions: totals.sessions,
            sessions_with_user: totals.user_sessions(),
            created_at: application.created_at.to_string(),
            created_by: application.created_by.clone(),
        };
        for key in state.api_keys_after(None, usize::MAX) {
            let has_expired = key.expires_at.is_some_and(|at| now >= at);
            let caller = Caller::with_api_key(key);
            let name = || caller.name().to_owned();
            match caller.scoped_application() {
                Some(owner) if owner == application.name => view.api_keys.push(name()),
                None if !has_expired => {
                    view.reached_by
                        .extend(can_access_sessions(&caller, application).then(name));
                    let can_create = caller.scopes.contains(ApiScope::SessionsWrite)
                        && caller.can_use_audience_of(&application.name);
                    view.audience_named_by.extend(can_create.then(name));
                }
                _ => {}
            }
        }
        view
    }
}

/// Returns whether an API key has any access to the application's sessions. `admin:write` counts,
/// because it allows importing sessions.
fn can_access_sessions(caller: &Caller, application: &Application) -> bool {
    let name = &application.name;
    let audience = slice::from_ref(&application.audience);
    let allows = |access, scopes: &[ApiScope]| {
        scopes.iter().any(|scope| caller.scopes.contains(*scope))
            && caller.can_access(access, name, audience)
    };
    allows(Access::Sessions, &APPLICATION_SCOPES[..3])
        || allows(
            Access::OAuth,
            &[ApiScope::SessionsRead, ApiScope::SessionsRevoke],
        )
        || caller.scopes.contains(ApiScope::AdminWrite)
}

/// All applications, oldest first.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApplicationList {
    /// The applications.
    pub applications: Vec<ApplicationView>,
}

/// An application. When the application is added, the response also includes its first API key.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ApplicationShown")]
pub struct ApplicationResponse {
    /// The application.
    pub application: ApplicationView,
    /// Its first API key, without the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_key: Option<ApiKeyView>,
    /// The secret of that key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The settings that the application needs to connect to the cluster.
    pub connection: ConnectionView,
}

/// `GET /admin/v1/applications`
pub(crate) async fn list(call: Call) -> HandlerResult {
    let consistency =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::PreferStrict)?;
    let now = consistency.ensure_readable(call.service()).await?;
    let applications: Vec<_> = call.service().state().applications().cloned().collect();
    // Building each view scans all API keys, so release the lock between applications.
    let views = applications
        .iter()
        .map(|application| ApplicationView::new(&call.service().state(), application, now));
    let applications = views.collect();
    Ok(HttpResponse::Ok().json(ApplicationList { applications }))
}

/// `GET /admin/v1/applications/{application}`
pub(crate) struct ShowApplication {
    name: String,
    endpoints: ClusterEndpoints,
}

impl ReadRequest for ShowApplication {
    type Output = ApplicationView;

    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        Ok(Self {
            name: call.path_param("application")?,
            endpoints: ClusterEndpoints::fetch(&call.shared).await,
        })
    }

    fn evaluate(
        &self,
        _: &Call,
        state: &State,
        now: Timestamp,
    ) -> Result<ApplicationView, Problem> {
        let application = state
            .application(&self.name)
            .ok_or_else(unknown_application_error)?;
        Ok(ApplicationView::new(state, application, now))
    }

    fn respond(&self, _: &Call, application: ApplicationView) -> HandlerResult {
        Ok(HttpResponse::Ok().json(ApplicationResponse {
            connection: self
                .endpoints
                .connection_settings(&application.audience, KEY_PLACEHOLDER),
            application,
            api_key: None,
            key: None,
        }))
    }
}

/// The application to add.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplicationRequest {
    /// A unique name, used as the `client_id` of its sessions. Existing sessions with this
    /// `client_id` become part of the application.
    pub name: String,
    /// The `aud` claim of its JWTs. Defaults to the name. It must differ from the cluster's default
    /// audience and from the audience of every other application.
    pub audience: Option<String>,
    /// Another application in which a user ID refers to the same person.
    pub shares_users_with: Option<String>,
    /// Sets `new_key_at_login` on its first API key, which declares that each login gets a new
    /// session ID.
    pub new_key_at_login: Option<bool>,
}

/// `POST /admin/v1/applications`
pub(crate) struct CreateApplication(NewApplication);

impl WriteRequest for CreateApplication {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request = validate_application(call.body().await?.deserialize()?)?;
        call.set_audit_target(Some(format!("application {}", request.name)), None);
        Ok(Self(request))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().add_application(self.0.clone()).await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let key = tokens::encode_api_key(write.issued_secret()?);
        let endpoints = ClusterEndpoints::fetch(&call.shared).await;
        let now = call.shared.cluster.now();
        let state = call.service().state();
        if state.last_applied() < write.index {
            let detail = "the application was added, but this node has not applied the change \
                          yet. Retry with the same Idempotency-Key, or get a new secret with \
                          `curfew api-keys rotate`";
            return Err(Problem::new(Kind::OutcomeUnknown, detail));
        }
        let api_key = require_for_replay(
            "the API key",
            state.api_key_by_hash(&tokens::hash_api_key(&key)),
        )?;
        let application = require_for_replay("the application", state.application(&self.0.name))?;
        Ok(HttpResponse::Created().json(ApplicationResponse {
            application: ApplicationView::new(&state, application, now),
            api_key: Some(ApiKeyView::new(api_key, now)),
            connection: endpoints.connection_settings(&application.audience, &key),
            key: Some(key),
        }))
    }
}

/// Validates the name and the audience, and fills in the default audience.
pub(super) fn validate_application(
    mut request: ApplicationRequest,
) -> Result<NewApplication, Problem> {
    request.name = validate_name("name", request.name)?;
    // The root key creates sessions under its own name, and `.` and `..` can't be used in a URL
    // path.
    if [ROOT_KEY_NAME, ".", ".."].contains(&request.name.as_str()) {
        return Err(Problem::invalid_field(format!(
            "name must not be {}; choose a different name",
            request.name
        )));
    }
    if request.name.trim() != request.name {
        return Err(Problem::invalid_field(
            "name begins or ends with whitespace; remove it",
        ));
    }
    let audience = request.audience.unwrap_or_else(|| request.name.clone());
    if audience.is_empty()
        || audience.len() > AUDIENCE_MAX_BYTES
        || !audience.bytes().all(|byte| byte.is_ascii_graphic())
    {
        // The audience must be valid in the `Curfew-Audience` header.
        return Err(Problem::invalid_field(format!(
            "audience, which defaults to the name, must be 1 to {AUDIENCE_MAX_BYTES} visible ASCII characters; set a different audience"
        )));
    }
    if RESERVED_AUDIENCES.contains(&audience.as_str()) {
        return Err(problems::audience_taken());
    }
    Ok(NewApplication {
        name: request.name,
        audience,
        shares_users_with: request.shares_users_with,
        new_key_at_login: request.new_key_at_login.unwrap_or(false),
    })
}

/// `DELETE /admin/v1/applications/{application}`
pub(crate) struct DeleteApplication(String);

impl WriteRequest for DeleteApplication {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.path_param("application").map(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().remove_application(&self.0).await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        WritePosition::response(call, write.index)
    }
}

fn unknown_application_error() -> Problem {
    problems::from_rejection(Rejection::UnknownApplication)
}
