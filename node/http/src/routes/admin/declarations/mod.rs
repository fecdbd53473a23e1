//! Routes that create or update objects by name. A `PUT` request is a declaration of one object.

mod api_keys;
mod integrations;
mod plan;
pub(crate) mod types;

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use actix_web::HttpResponse;
use actix_web::http::header::CACHE_CONTROL;
use curfew_crypto::tokens::encode_api_key;
use curfew_model::codec::DECLARATIONS_LEVEL;
use curfew_service::error::{Kind, Problem};
use curfew_service::scope::ApiScope;
use curfew_service::webhooks::message::encode_secret;
use curfew_service::write::AppliedWrite;
use plan::Plan;
use types::{Declaration, DeclarationResult};

/// `POST /admin/v1/apply`, and `PUT` for an application, API key, or webhook.
#[derive(Default)]
pub(crate) struct ApplyDeclaration {
    declaration: Declaration,
    /// Whether the request describes the whole cluster rather than one object.
    is_complete: bool,
    result: DeclarationResult,
}

impl WriteRequest for ApplyDeclaration {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let body = call.body().await?;
        let mut request = Self::default();
        let declaration = &mut request.declaration;
        if call.has_path_param("application") {
            declaration.applications =
                Some([(call.path_param("application")?, body.deserialize()?)].into());
        } else if call.has_path_param("key_id") {
            declaration.api_keys = Some([(call.path_param("key_id")?, body.deserialize()?)].into());
        } else if call.has_path_param("webhook") {
            declaration.webhooks =
                Some([(call.path_param("webhook")?, body.deserialize()?)].into());
        } else {
            call.caller.require_scope(ApiScope::AdminRead)?;
            *declaration = body.deserialize()?;
            request.is_complete = true;
        }
        Ok(request)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        if !call.service().state().has_level(DECLARATIONS_LEVEL) {
            let detail = "a member runs an earlier release; retry when the upgrade is complete";
            return Err(Problem::new(Kind::Overloaded, detail).into());
        }
        let mut plan = Plan::new(call, !self.is_complete);
        let outcome = add_objects(&mut plan, &self.declaration).await;
        outcome.map_err(|problem| plan.locate(problem))?;
        self.result = plan.result.clone();
        if self.is_complete {
            self.result.undeclared = plan.undeclared();
        }
        let is_dry_run = self.declaration.dry_run == Some(true);
        if is_dry_run || self.result.changes.is_empty() {
            let target = if is_dry_run {
                "(dry run)"
            } else {
                "(no changes)"
            };
            call.set_audit_target(Some(target.to_owned()), None);
            return Ok(AppliedWrite::at_index(call.shared.cluster.last_applied()));
        }
        let objects: Vec<_> = self.result.changes.keys().cloned().collect();
        call.set_audit_target(Some(objects.join(" ")), None);
        Ok(plan.commit().await?)
    }

    async fn respond(&self, _: &Call, write: AppliedWrite) -> HandlerResult {
        let mut result = self.result.clone();
        result.secret = write.secret.map(|secret| match self.declaration.webhooks {
            Some(_) => encode_secret(&secret),
            None => encode_api_key(secret),
        });
        Ok(HttpResponse::Ok()
            .insert_header((CACHE_CONTROL, "no-store"))
            .json(result))
    }
}

/// Plans each object after the ones that it refers to.
async fn add_objects(plan: &mut Plan<'_>, declaration: &Declaration) -> Result<(), Problem> {
    if let Some(policy) = &declaration.policy {
        plan.add_policy(policy.clone().into()).await?;
    }
    let mut pending: Vec<_> = declaration.applications.iter().flatten().collect();
    while !pending.is_empty() {
        let ready = pending.iter().position(|(_, application)| {
            let other = application.shares_users_with.as_ref();
            other.is_none_or(|other| plan.draft.application(other).is_some())
        });
        let (name, application) = pending.remove(ready.unwrap_or(0));
        plan.begin("applications", name)?;
        api_keys::add_application(plan, name, application).await?;
    }
    for (name, key) in declaration.api_keys.iter().flatten() {
        plan.begin("api_keys", name)?;
        api_keys::add_api_key(plan, name, key)?;
    }
    for (name, provider) in declaration.providers.iter().flatten() {
        plan.begin("providers", name)?;
        integrations::add_provider(plan, name, provider.clone()).await?;
    }
    for (name, webhook) in declaration.webhooks.iter().flatten() {
        plan.begin("webhooks", name)?;
        integrations::add_webhook(plan, name, webhook).await?;
    }
    Ok(())
}
