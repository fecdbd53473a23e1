//! Routes to add, list, test, rotate, resume, and remove webhooks.

use super::configuration::{Done, Translation, query};
use super::delivery_status::DeliveryStatus;
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use actix_web::http::header::LOCATION;
use curfew_model::command::{Rejection, WebhookChange};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{NodeId, Webhook, WebhookPause};
use curfew_service::configuration::{
    Change, Configuration, DeclaredWebhook, Method, disabled_error, hide_query,
};
use curfew_service::error::{Problem, problems};
use curfew_service::webhooks::message::{OutgoingMessage, encode_secret};
use curfew_service::write::require_for_replay;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A receiver of revocations.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WebhookShape")]
pub struct WebhookView {
    pub name: String,
    /// A query string is shown as `?...` because it often contains a secret.
    pub url: String,
    /// The application whose users' revocations are sent, or `null` for all applications.
    pub application: Option<String>,
    /// Why delivery is paused: `gone` (after a 410 response), `restored`, or `stolen`. `null` if
    /// delivery is not paused.
    pub paused: Option<String>,
    /// Whether the file that created it no longer declares it. Nothing is sent until it is declared again.
    #[serde(default)]
    #[schemars(!default)]
    pub disabled: bool,
    /// The number of queued messages. The leader records its progress once per second.
    pub backlog: u64,
    /// The timestamp of the oldest queued message.
    pub backlog_since: Option<String>,
    /// Whether messages were dropped and the receiver has not been notified yet.
    pub has_dropped: bool,
    /// The names of the custom headers that are sent with each message.
    pub headers: Vec<String>,
    #[serde(flatten)]
    pub attempts: DeliveryStatus,
    pub created_at: String,
    pub created_by: String,
}

impl WebhookView {
    fn new(state: &State, webhook: &Webhook) -> Self {
        let backlog = state.backlog(webhook);
        let paused = webhook.pause.map(|pause| match pause {
            WebhookPause::Gone => "gone",
            WebhookPause::Restored => "restored",
            WebhookPause::Compromised => "stolen",
        });
        Self {
            name: webhook.name.clone(),
            url: hide_query(&webhook.url),
            application: webhook.application.as_ref().map(|(name, _)| name.clone()),
            paused: paused.map(str::to_owned),
            disabled: webhook.is_disabled,
            backlog: backlog.messages,
            backlog_since: backlog.since.map(|since| since.to_string()),
            has_dropped: webhook.dropped_through.is_some(),
            headers: webhook.headers.names.clone(),
            attempts: (&webhook.attempts).into(),
            created_at: webhook.created_at.to_string(),
            created_by: webhook.created_by.clone(),
        }
    }
}

/// All webhooks, oldest first.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct WebhookList {
    pub webhooks: Vec<WebhookView>,
}

/// A webhook with its new secret.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WebhookShown")]
pub struct WebhookSecretResponse {
    pub webhook: WebhookView,
    /// The secret for the receiver, which begins with `whsec_`. It is returned only in this
    /// response.
    pub secret: String,
}

/// The result of sending a test message.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WebhookTested")]
pub struct WebhookTestResponse {
    /// The node that sent the message.
    pub node_id: NodeId,
    /// Whether the receiver returned a 2xx status.
    pub delivered: bool,
    /// Why the delivery failed.
    pub error: Option<String>,
}

/// `GET /admin/v1/webhooks`
pub(crate) async fn list(call: Call) -> HandlerResult {
    let read = |state: &State, _| {
        let webhooks = state.webhooks();
        Ok(webhooks
            .map(|webhook| WebhookView::new(state, webhook))
            .collect())
    };
    let webhooks = query(&call, read).await?;
    Ok(HttpResponse::Ok().json(WebhookList { webhooks }))
}

/// `GET /admin/v1/webhooks/{webhook}`
pub(crate) async fn show(call: Call) -> HandlerResult {
    call.service().catch_up().await?;
    let webhook = find_webhook(&call, &call.path_param("webhook")?)?;
    Ok(HttpResponse::Ok().json(WebhookView::new(&call.service().state(), &webhook)))
}

/// The webhook to add.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookRequest {
    /// A unique name: up to 64 letters, digits, dots, hyphens and underscores.
    pub name: String,
    /// The URL to send messages to. It must use HTTPS and a public address, unless its network is
    /// listed in the nodes' `outbound.allow_networks` setting.
    pub url: String,
    /// A registered application. If set, the receiver is notified only about that application's
    /// users. By default, it is notified about all users.
    pub application: Option<String>,
}

/// `POST /admin/v1/webhooks` or `POST /admin/v1/webhooks/{webhook}/rotate`
pub(crate) struct IssueSecret(String);

impl Translation for IssueSecret {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        // A replay returns the secret without a plan.
        call.service().authorize(Permission::RECEIVE_WEBHOOK)?;
        if call.has_path_param("webhook") {
            call.require_empty_body().await?;
            let name = call.path_param("webhook")?;
            return Ok((Self(name.clone()), Change::RotateWebhook(name)));
        }
        let request: WebhookRequest = call.body().await?.deserialize()?;
        let name = request.name;
        let webhook = DeclaredWebhook {
            url: request.url,
            application: request.application,
            ..DeclaredWebhook::default()
        };
        let declared = Configuration {
            webhooks: Some([(name.clone(), webhook)].into()),
            ..Configuration::default()
        };
        Ok((Self(name), Change::Declare(Method::Create, declared.into())))
    }

    async fn respond(&self, call: &Call, done: Done<'_>) -> HandlerResult {
        let webhook = done.read(call, |state| {
            Some(WebhookView::new(state, state.webhook(&self.0)?))
        });
        let body = WebhookSecretResponse {
            webhook: require_for_replay("the webhook", webhook)?,
            secret: encode_secret(&done.write.issued_secret()?),
        };
        let mut response = HttpResponse::Ok();
        if !call.has_path_param("webhook") {
            response = HttpResponse::Created();
            response.insert_header((LOCATION, format!("/admin/v1/webhooks/{}", self.0)));
        }
        Ok(done.respond(response, body))
    }
}

/// `POST /admin/v1/webhooks/{webhook}/resume` or `DELETE /admin/v1/webhooks/{webhook}`
pub(crate) struct ResumeOrRemoveWebhook<const RESUMES: bool>;

impl<const RESUMES: bool> Translation for ResumeOrRemoveWebhook<RESUMES> {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        call.require_empty_body().await?;
        let change = if RESUMES {
            WebhookChange::Resume
        } else {
            WebhookChange::Remove
        };
        Ok((Self, Change::Webhook(call.path_param("webhook")?, change)))
    }
}

/// `POST /admin/v1/webhooks/{webhook}/test`
pub(crate) async fn test(mut call: Call) -> HandlerResult {
    call.require_empty_body().await?;
    call.service().catch_up().await?;
    let webhook = find_webhook(&call, &call.path_param("webhook")?)?;
    if webhook.is_disabled {
        return Err(disabled_error(&format!("webhooks.{}", webhook.name)));
    }
    let message = OutgoingMessage::test(&webhook, call.service().now());
    let result = message.send(&call.shared, &webhook).await;
    Ok(HttpResponse::Ok().json(WebhookTestResponse {
        node_id: call.shared.cluster.node_id(),
        delivered: result.is_ok(),
        error: result.err().map(|error| error.to_string()),
    }))
}

pub(super) fn find_webhook(call: &Call, name: &str) -> Result<Arc<Webhook>, Problem> {
    let webhook = call.service().state().webhook(name).cloned();
    let webhook = webhook.ok_or_else(|| problems::from_rejection(Rejection::UnknownWebhook))?;
    call.set_audit_target(Some(format!("webhook {name}")), None);
    Ok(webhook)
}
