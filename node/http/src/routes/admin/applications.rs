//! Routes to add, list, show, and remove applications. An application's API keys can access only
//! its own sessions.

use super::api_keys::{ApiKeyShape, may_grant, name};
use super::connection::{ClusterAccess, ConnectionShape, KEY_PLACEHOLDER};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{ReadRequest, Unwritten, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::HttpResponse;
use curfew_crypto::tokens;
use curfew_model::command::{AddApplication, Command, CreateApiKey, Refusal};
use curfew_model::domain::{Application, NEW_KEY_AT_LOGIN, ROOT_KEY_NAME, Timestamp};
use curfew_platform::random;
use curfew_service::caller::{Access, Caller};
use curfew_service::consistency::ReadConsistency;
use curfew_service::console;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::scope::{ApiScope, ApiScopes};
use curfew_service::write::{AppliedWrite, still_there};
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::slice;

/// The scopes of an application's first API key, which cover both its server and its verifiers.
pub(crate) const SCOPES: [ApiScope; 4] = [
    ApiScope::SessionsRead,
    ApiScope::SessionsWrite,
    ApiScope::SessionsRevoke,
    ApiScope::RevocationsRead,
];
/// Verifiers accept the `curfew` audience by default, and the other one belongs to the console.
const RESERVED_AUDIENCES: [&str; 2] = ["curfew", console::AUDIENCE];
const AUDIENCE_MAX_BYTES: usize = 255;

/// An application.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApplicationShape {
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
    #[serde(default)]
    #[schemars(!default)]
    pub sessions: u64,
    /// The number of those sessions that have a user.
    #[serde(default)]
    #[schemars(!default)]
    pub sessions_with_user: u64,
    /// When it was added.
    pub created_at: String,
    /// The name of the API key that added it.
    pub created_by: String,
}

impl ApplicationShape {
    fn new(state: &State, application: &Application, now: Timestamp) -> Self {
        let sharing = state
            .applications()
            .filter(|it| it.users == application.users && it.index != application.index);
        let records = state.records_of_application(&application.name);
        let mut shape = Self {
            name: application.name.clone(),
            audience: application.audience.clone(),
            shares_users_with: sharing.map(|it| it.name.clone()).collect(),
            api_keys: Vec::new(),
            reached_by: Vec::new(),
            audience_named_by: Vec::new(),
            sessions: records.sessions,
            sessions_with_user: records.with_user(),
            created_at: application.created_at.to_string(),
            created_by: application.created_by.clone(),
        };
        for key in state.api_keys_after(None, usize::MAX) {
            let has_expired = key.expires_at.is_some_and(|at| now >= at);
            let caller = Caller::with_api_key(key);
            let name = || caller.name().to_owned();
            match caller.added_application() {
                Some(own) if own == application.name => shape.api_keys.push(name()),
                None if !has_expired => {
                    shape
                        .reached_by
                        .extend(reaches(&caller, application).then(name));
                    let starts = caller.scopes.has(ApiScope::SessionsWrite);
                    shape.audience_named_by.extend(starts.then(name));
                }
                _ => {}
            }
        }
        shape
    }
}

/// Returns whether an API key has any access to the application's sessions. `admin:write` counts,
/// because it allows importing sessions.
fn reaches(caller: &Caller, application: &Application) -> bool {
    let (name, audience) = (&application.name, slice::from_ref(&application.audience));
    let by = |access, scopes: &[ApiScope]| {
        scopes.iter().any(|scope| caller.scopes.has(*scope))
            && caller.reaches(access, name, audience)
    };
    by(Access::Sessions, &SCOPES[..3])
        || by(
            Access::OAuth,
            &[ApiScope::SessionsRead, ApiScope::SessionsRevoke],
        )
        || caller.scopes.has(ApiScope::AdminWrite)
}

/// All applications, oldest first.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApplicationList {
    /// The applications.
    pub applications: Vec<ApplicationShape>,
}

/// An application. When the application is added, the response also includes its first API key.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApplicationShown {
    /// The application.
    pub application: ApplicationShape,
    /// Its first API key, without the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_key: Option<ApiKeyShape>,
    /// The secret of that key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The settings that the application needs to connect to the cluster.
    pub connection: ConnectionShape,
}

/// `GET /admin/v1/applications`
pub(crate) async fn list(call: Call) -> HandlerResult {
    let level =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::PreferStrict)?;
    let now = level.ready(call.service()).await?;
    let all: Vec<_> = call.service().state().applications().cloned().collect();
    // Building each view scans all API keys, so release the lock between applications.
    let shown = all
        .iter()
        .map(|it| ApplicationShape::new(&call.service().state(), it, now));
    let applications = shown.collect();
    Ok(HttpResponse::Ok().json(ApplicationList { applications }))
}

/// `GET /admin/v1/applications/{application}`
pub(crate) struct ShowApplication {
    name: String,
    access: ClusterAccess,
}

impl ReadRequest for ShowApplication {
    type Found = ApplicationShape;

    async fn read(call: &mut Call) -> Result<Self, Problem> {
        Ok(Self {
            name: call.part("application")?,
            access: ClusterAccess::gather(&call.shared).await,
        })
    }

    fn decide(&self, _: &Call, state: &State, now: Timestamp) -> Result<ApplicationShape, Problem> {
        let application = state.application(&self.name).ok_or_else(unknown)?;
        Ok(ApplicationShape::new(state, application, now))
    }

    fn answer(&self, _: &Call, application: ApplicationShape) -> HandlerResult {
        Ok(HttpResponse::Ok().json(ApplicationShown {
            connection: self
                .access
                .connection(&application.audience, KEY_PLACEHOLDER),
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
pub(crate) struct ApplicationCreation(ApplicationRequest);

impl WriteRequest for ApplicationCreation {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let mut request: ApplicationRequest = call.body().await?.read()?;
        request.name = name("name", request.name)?;
        // The root key creates sessions under its own name, and `.` and `..` can't be used in a URL
        // path.
        if [ROOT_KEY_NAME, ".", ".."].contains(&request.name.as_str()) {
            return Err(Problem::field(format!(
                "name must not be {}; choose a different name",
                request.name
            )));
        }
        if request.name.trim() != request.name {
            return Err(Problem::field(
                "name begins or ends with whitespace; remove it",
            ));
        }
        let audience = request.audience.get_or_insert_with(|| request.name.clone());
        if audience.is_empty()
            || audience.len() > AUDIENCE_MAX_BYTES
            || !audience.bytes().all(|byte| byte.is_ascii_graphic())
        {
            // The audience must be valid in the `Curfew-Audience` header.
            return Err(Problem::field(format!(
                "audience, which defaults to the name, must be 1 to {AUDIENCE_MAX_BYTES} visible ASCII characters; set a different audience"
            )));
        }
        if RESERVED_AUDIENCES.contains(&audience.as_str()) {
            return Err(problems::audience_taken());
        }
        call.selects(Some(format!("application {}", request.name)), None);
        may_grant(&call.caller, scopes())?;
        Ok(Self(request))
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let (request, drawn) = (&self.0, random::token_bytes());
        let new_key_at_login = request.new_key_at_login.unwrap_or(false);
        let api_key = CreateApiKey {
            id: random::api_key_id(),
            name: free_key_name(&call.service().state(), &request.name),
            application: request.name.clone(),
            scopes: scopes().bits()
                | if new_key_at_login {
                    NEW_KEY_AT_LOGIN
                } else {
                    0
                },
            hash: tokens::hash_key(&tokens::api_key_of(drawn)),
            expires_at: None,
            by: call.caller.name().to_owned(),
        };
        let add = AddApplication {
            api_key,
            audience: request.audience.clone().unwrap_or_default(),
            shares_users_with: request.shares_users_with.clone(),
        };
        Ok(call
            .service()
            .write(Command::AddApplication(add), Some(drawn))
            .await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let key = tokens::api_key_of(written.must_have_shown()?);
        let access = ClusterAccess::gather(&call.shared).await;
        let (now, state) = (call.shared.cluster.now(), call.service().state());
        if state.last_applied() < written.index {
            let detail = "the application was added, but this node has not applied the change \
                          yet. Retry with the same Idempotency-Key, or get a new secret with \
                          `curfew api-keys rotate`";
            return Err(Problem::new(Kind::OutcomeUnknown, detail));
        }
        let api_key = still_there(
            "the API key",
            state.api_key_by_hash(&tokens::hash_key(&key)),
        )?;
        let application = still_there("the application", state.application(&self.0.name))?;
        Ok(HttpResponse::Created().json(ApplicationShown {
            application: ApplicationShape::new(&state, application, now),
            api_key: Some(ApiKeyShape::new(api_key, now)),
            connection: access.connection(&application.audience, &key),
            key: Some(key),
        }))
    }
}

fn scopes() -> ApiScopes {
    SCOPES.into_iter().fold(ApiScopes::NONE, ApiScopes::with)
}

/// Returns the application's name, with a numeric suffix if an API key already has that name.
fn free_key_name(state: &State, application: &str) -> String {
    // Leave space for the suffix, because key names are limited to 64 bytes.
    let stem = &application[..application.floor_char_boundary(56)];
    let numbered = (2..).map(|number| format!("{stem}-{number}"));
    let mut names = std::iter::once(application.to_owned()).chain(numbered);
    names
        .find(|name| !state.has_api_key_named(name))
        .unwrap_or_default()
}

/// `DELETE /admin/v1/applications/{application}`
pub(crate) struct ApplicationRemoval(String);

impl WriteRequest for ApplicationRemoval {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        call.part("application").map(Self)
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        call.service()
            .state()
            .application(&self.0)
            .ok_or_else(unknown)?;
        call.selects(Some(format!("application {}", self.0)), None);
        // Otherwise, the next application with this name would inherit the active sessions.
        let active = call.service().count_of_application(&self.0).await?;
        if active > 0 {
            let detail = format!(
                "the application still has active sessions ({active}); revoke its API keys, then revoke the sessions with `curfew session revoke --application`"
            );
            return Err(Problem::new(Kind::Conflict, detail).into());
        }
        Ok(call
            .service()
            .write(Command::RemoveApplication(self.0.clone()), None)
            .await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        WritePosition::at(call, written.index)
    }
}

fn unknown() -> Problem {
    problems::refused(Refusal::UnknownApplication(()))
}
