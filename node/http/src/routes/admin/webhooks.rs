//! Routes to add, list, test, rotate, resume, and remove webhooks.

use super::delivery_status::{DeliveryStatus, check_name};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::http::header::LOCATION;
use actix_web::{HttpResponse, HttpResponseBuilder};
use curfew_model::command::{NewWebhook, Rejection, WebhookChange};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{NodeId, Owner, SealedSecret, Timestamp, Webhook, WebhookPause};
use curfew_platform::random;
use curfew_service::error::{Problem, problems};
use curfew_service::webhooks::message::{OutgoingMessage, encode_secret};
use curfew_service::write::{AppliedWrite, require_for_replay};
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
            url: match webhook.url.split_once('?') {
                Some((base, _)) => format!("{base}?..."),
                None => webhook.url.clone(),
            },
            application: webhook.application.as_ref().map(|(name, _)| name.clone()),
            paused: paused.map(str::to_owned),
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
pub(crate) struct ListWebhooks;

impl ReadRequest for ListWebhooks {
    type Output = Vec<WebhookView>;

    async fn parse(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn evaluate(&self, _: &Call, state: &State, _: Timestamp) -> Result<Self::Output, Problem> {
        Ok(state
            .webhooks()
            .map(|webhook| WebhookView::new(state, webhook))
            .collect())
    }

    fn respond(&self, _: &Call, webhooks: Self::Output) -> HandlerResult {
        Ok(HttpResponse::Ok().json(WebhookList { webhooks }))
    }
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

/// `POST /admin/v1/webhooks`
pub(crate) struct AddWebhook(WebhookRequest);

impl WriteRequest for AddWebhook {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request: WebhookRequest = call.body().await?.deserialize()?;
        check_name(&request.name)?;
        call.set_audit_target(Some(format!("webhook {}", request.name)), None);
        call.service().authorize(Permission::RECEIVE_WEBHOOK)?;
        Ok(Self(request))
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let url = call.shared.outbound.check_url(&self.0.url).await;
        let hint = match self.0.url.contains('@') {
            true => "; set the username and password with `curfew webhooks headers`",
            false => "",
        };
        let url = url.map_err(|error| Problem::invalid_field(format!("url: {error}{hint}")))?;
        let (plaintext, secret) = generate_secret(call, &self.0.name);
        let webhook = NewWebhook {
            url: url.into(),
            application: self.0.application.clone(),
            secret,
            created_by: call.caller.name().to_owned(),
        };
        Ok(call
            .service()
            .change_webhook(&self.0.name, WebhookChange::Add(webhook), Some(plaintext))
            .await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let mut response = HttpResponse::Created();
        response.insert_header((LOCATION, format!("/admin/v1/webhooks/{}", self.0.name)));
        respond_with_secret(call, response, &self.0.name, &written)
    }
}

/// `POST /admin/v1/webhooks/{webhook}/rotate`
pub(crate) struct RotateWebhookSecret(String);

impl WriteRequest for RotateWebhookSecret {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.require_empty_body().await?;
        call.service().authorize(Permission::RECEIVE_WEBHOOK)?;
        call.path_param("webhook").map(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        find_webhook(call, &self.0)?;
        let (plaintext, secret) = generate_secret(call, &self.0);
        Ok(call
            .service()
            .change_webhook(&self.0, WebhookChange::Rotate(secret), Some(plaintext))
            .await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        respond_with_secret(call, HttpResponse::Ok(), &self.0, &written)
    }
}

/// `POST /admin/v1/webhooks/{webhook}/resume` or `DELETE /admin/v1/webhooks/{webhook}`
pub(crate) struct ResumeOrRemoveWebhook<const RESUMES: bool>(String);

pub(crate) type RemoveWebhook = ResumeOrRemoveWebhook<false>;
pub(crate) type ResumeWebhook = ResumeOrRemoveWebhook<true>;

impl<const RESUMES: bool> WriteRequest for ResumeOrRemoveWebhook<RESUMES> {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.require_empty_body().await?;
        call.path_param("webhook").map(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        find_webhook(call, &self.0)?;
        let change = match RESUMES {
            true => WebhookChange::Resume,
            false => WebhookChange::Remove,
        };
        Ok(call.service().change_webhook(&self.0, change, None).await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        WritePosition::response(call, written.index)
    }
}

/// `POST /admin/v1/webhooks/{webhook}/test`
pub(crate) async fn test(mut call: Call) -> HandlerResult {
    call.require_empty_body().await?;
    call.service().catch_up().await?;
    let webhook = find_webhook(&call, &call.path_param("webhook")?)?;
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

fn generate_secret(call: &Call, name: &str) -> ([u8; 32], SealedSecret) {
    let plaintext = random::token_bytes();
    let owner = Owner::WebhookSecret(name.to_owned());
    (
        plaintext,
        call.shared
            .secrets
            .encrypt(&owner, &plaintext, random::bytes()),
    )
}

fn respond_with_secret(
    call: &Call,
    mut response: HttpResponseBuilder,
    name: &str,
    written: &AppliedWrite,
) -> HandlerResult {
    let state = call.service().state();
    Ok(response.json(WebhookSecretResponse {
        webhook: WebhookView::new(
            &state,
            require_for_replay("the webhook", state.webhook(name))?,
        ),
        secret: encode_secret(&written.issued_secret()?),
    }))
}
