//! Routes to add, list, show, and remove applications. An application's API keys can access only
//! its own sessions.

use super::api_keys::{ApiKeyView, find_issued_key};
use super::configuration::{Done, Translation, query};
use super::connection::{ClusterEndpoints, ConnectionView, KEY_PLACEHOLDER};
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use curfew_model::command::Rejection;
use curfew_model::domain::{Application, Timestamp};
use curfew_service::caller::{Access, Caller};
use curfew_service::configuration::{
    APPLICATION_SCOPES, Change, Configuration, DeclaredApplication, Method,
};
use curfew_service::error::{Problem, problems};
use curfew_service::scope::ApiScope;
use curfew_service::write::require_for_replay;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::slice;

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
        let keys = state.api_keys_after(None, usize::MAX);
        for key in keys.into_iter().filter(|key| !key.is_disabled) {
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
    let read = |state: &State, now| Ok((Vec::from_iter(state.applications().cloned()), now));
    let (applications, now) = query(&call, read).await?;
    // Building each view scans all API keys, so release the lock between applications.
    let views = applications
        .iter()
        .map(|application| ApplicationView::new(&call.service().state(), application, now));
    let applications = views.collect();
    Ok(HttpResponse::Ok().json(ApplicationList { applications }))
}

/// `GET /admin/v1/applications/{application}`
pub(crate) async fn show(call: Call) -> HandlerResult {
    let name = call.path_param("application")?;
    let endpoints = ClusterEndpoints::fetch(&call.shared).await;
    let read = |state: &State, now| match state.application(&name) {
        Some(application) => Ok(ApplicationView::new(state, application, now)),
        None => Err(problems::from_rejection(Rejection::UnknownApplication)),
    };
    let application = query(&call, read).await?;
    Ok(HttpResponse::Ok().json(ApplicationResponse {
        connection: endpoints.connection_settings(&application.audience, KEY_PLACEHOLDER),
        application,
        api_key: None,
        key: None,
    }))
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
pub(crate) struct CreateApplication;

impl Translation for CreateApplication {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        let request: ApplicationRequest = call.body().await?.deserialize()?;
        let application = DeclaredApplication {
            audience: request.audience,
            shares_users_with: request.shares_users_with,
            new_key_at_login: request.new_key_at_login,
            ..DeclaredApplication::default()
        };
        let declared = Configuration {
            applications: Some([(request.name, application)].into()),
            ..Configuration::default()
        };
        Ok((Self, Change::Declare(Method::Create, declared.into())))
    }

    async fn respond(&self, call: &Call, done: Done<'_>) -> HandlerResult {
        let endpoints = ClusterEndpoints::fetch(&call.shared).await;
        let (api_key, key) = find_issued_key(call, &done)?;
        let now = call.service().now();
        let application = done.read(call, |state| {
            let application = state.application(&api_key.application)?;
            Some(ApplicationView::new(state, application, now))
        });
        let application = require_for_replay("the application", application)?;
        let body = ApplicationResponse {
            connection: endpoints.connection_settings(&application.audience, &key),
            application,
            api_key: Some(api_key),
            key: Some(key),
        };
        Ok(done.respond(HttpResponse::Created(), body))
    }
}

/// `DELETE /admin/v1/applications/{application}`
pub(crate) struct DeleteApplication;

impl Translation for DeleteApplication {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        let name = call.path_param("application")?;
        Ok((Self, Change::RemoveApplication(name)))
    }
}
