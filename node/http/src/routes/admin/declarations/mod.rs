//! Routes that create or update objects by name. A `PUT` request is a declaration of one object.

mod api_keys;
mod describe;
mod integrations;
mod plan;
pub(crate) mod types;

use super::api_keys::validate_name;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use actix_web::HttpResponse;
use actix_web::http::header::CACHE_CONTROL;
use curfew_crypto::tokens::encode_api_key;
use curfew_model::domain::Timestamp;
use curfew_service::caller::Caller;
use curfew_service::error::Problem;
use curfew_service::scope::ApiScope;
use curfew_service::webhooks::message::encode_secret;
use curfew_service::write::AppliedWrite;
use curfew_state::State;
use describe::{Fields, POLICY};
use plan::{Mode, Plan, parse};
use serde_json::{Value, json};
use types::{
    Declaration, DeclarationResult, DeclaredApiKey, DeclaredApplication, DeclaredWebhook,
    ExportedDeclaration,
};

/// `GET /admin/v1/apply`
pub(crate) struct ExportDeclaration;

impl ReadRequest for ExportDeclaration {
    type Output = ExportedDeclaration;

    async fn parse(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn evaluate(&self, _: &Call, state: &State, _: Timestamp) -> Result<Self::Output, Problem> {
        Ok(describe::export(state))
    }

    fn respond(&self, _: &Call, declaration: Self::Output) -> HandlerResult {
        Ok(HttpResponse::Ok().json(declaration))
    }
}

/// `POST /admin/v1/apply`, and `PUT` for an application, API key, or webhook.
#[derive(Default)]
pub(crate) struct ApplyDeclaration {
    /// A valid [`Declaration`]. It stays JSON, because the plan must know which fields it omits.
    declaration: Value,
    mode: Mode,
    result: DeclarationResult,
}

impl ApplyDeclaration {
    async fn parse_object<T: serde::de::DeserializeOwned>(
        call: &mut Call,
        section: &str,
        parameter: &str,
    ) -> Result<Self, Problem> {
        let fields: Fields = call.body().await?.deserialize()?;
        parse::<T>(fields.clone())?;
        Ok(Self {
            declaration: json!({section: {call.path_param(parameter)?: fields}}),
            ..Self::default()
        })
    }

    async fn parse_whole(call: &mut Call) -> Result<Self, Problem> {
        let fields: Fields = call.body().await?.deserialize()?;
        let is_dry_run = fields.get("dry_run") == Some(&Value::Bool(true));
        let mode = match (is_dry_run, call.caller.require_scope(ApiScope::AdminWrite)) {
            (false, allowed) => allowed.map(|()| Mode::Apply)?,
            (true, Ok(())) => Mode::DryRun,
            (true, Err(_)) => Mode::Review,
        };
        let declaration: Declaration = parse(fields.clone())?;
        (declaration.owner.map(|owner| validate_name("owner", owner))).transpose()?;
        Ok(Self {
            declaration: fields.into(),
            mode,
            ..Self::default()
        })
    }
}

impl WriteRequest for ApplyDeclaration {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        if call.has_path_param("application") {
            return Self::parse_object::<DeclaredApplication>(call, "applications", "application")
                .await;
        } else if call.has_path_param("key_id") {
            return Self::parse_object::<DeclaredApiKey>(call, "api_keys", "key_id").await;
        } else if call.has_path_param("webhook") {
            return Self::parse_object::<DeclaredWebhook>(call, "webhooks", "webhook").await;
        }
        let request = Self::parse_whole(call).await;
        // A caller who can't change anything must not push changes out of the audit log.
        let is_unaudited = match &request {
            Ok(request) => request.mode != Mode::Apply,
            Err(problem) => {
                !call.caller.scopes.contains(ApiScope::AdminWrite) && problem.kind().status() != 403
            }
        };
        if is_unaudited {
            call.service().audit.discard();
        }
        // A review shows what an operator who has every scope would change. It never writes.
        if (request.as_ref()).is_ok_and(|request| request.mode == Mode::Review) {
            call.caller = Caller::ROOT;
        }
        request
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let owner = self.declaration["owner"].as_str();
        let mut plan = Plan::new(call, self.mode, owner);
        let outcome = add_objects(&mut plan, &self.declaration).await;
        outcome.map_err(|problem| plan.locate(problem))?;
        self.result = plan.result.clone();
        let Some(lines) = plan.audit_lines().filter(|_| !plan.is_dry_run()) else {
            call.service().audit.discard();
            return Ok(AppliedWrite::at_index(call.shared.cluster.last_applied()));
        };
        call.service().audit.set_target_lines(lines.into_iter());
        Ok(plan.commit().await?)
    }

    async fn respond(&self, _: &Call, write: AppliedWrite) -> HandlerResult {
        let mut result = self.result.clone();
        result.secret = (write.secret).map(|secret| match self.declaration.get("webhooks") {
            Some(_) => encode_secret(&secret),
            None => encode_api_key(secret),
        });
        Ok(HttpResponse::Ok()
            .insert_header((CACHE_CONTROL, "no-store"))
            .json(result))
    }
}

/// Plans each object after the ones that it refers to.
async fn add_objects(plan: &mut Plan<'_>, declaration: &Value) -> Result<(), Problem> {
    let section = |name: &str| declaration[name].as_object().into_iter().flatten();
    if plan.mode != Mode::Put {
        let policy = declaration[POLICY].as_object().cloned();
        plan.add_policy(policy.unwrap_or_default()).await?;
    }
    let mut pending: Vec<_> = section("applications").collect();
    while !pending.is_empty() {
        let ready = pending.iter().position(|(_, application)| {
            let other = application["shares_users_with"].as_str();
            other.is_none_or(|other| plan.draft.application(other).is_some())
        });
        let (name, application) = pending.remove(ready.unwrap_or(0));
        let application = parse(plan.begin("applications", name, application)?)?;
        api_keys::add_application(plan, name, &application).await?;
        plan.finish()?;
    }
    for (name, key) in section("api_keys") {
        let key = parse(plan.begin("api_keys", name, key)?)?;
        api_keys::add_api_key(plan, name, &key)?;
        plan.finish()?;
    }
    for (name, provider) in section("providers") {
        let provider = plan.begin("providers", name, provider)?;
        integrations::add_provider(plan, name, provider).await?;
        plan.finish()?;
    }
    for (name, webhook) in section("webhooks") {
        let webhook = parse(plan.begin("webhooks", name, webhook)?)?;
        integrations::add_webhook(plan, name, &webhook).await?;
        plan.finish()?;
    }
    match plan.mode {
        Mode::Put => Ok(()),
        _ => plan.add_remainder(),
    }
}
