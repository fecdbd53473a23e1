//! Routes to add, list, and remove identity providers.

use super::configuration::{Done, Translation};
use super::connection::ClusterEndpoints;
use super::delivery_status::DeliveryStatus;
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use actix_web::http::header::LOCATION;
use curfew_model::domain::Provider;
use curfew_service::configuration::{Change, Configuration, DeclaredProvider, Method};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::write::require_for_replay;
use curfew_state::{ProviderRecord, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A client registered with an identity provider.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProviderShape")]
pub struct ProviderView {
    pub name: String,
    /// The `iss` claim of the provider's ID tokens.
    pub issuer: String,
    /// Your client ID at the provider.
    pub client_id: String,
    /// The application whose sessions the provider's logouts revoke.
    pub application: String,
    /// Whether the `sub` claim is the application's user ID.
    pub sub_is_user: bool,
    /// Additional paths at which Curfew looks for the ID token in stored values.
    pub id_token_fields: Vec<String>,
    /// The `iss` claim of Shared Signals events, or `null` if signals are not accepted.
    pub signals_issuer: Option<String>,
    /// The `aud` claim of Shared Signals events, or `null` if signals are not accepted.
    pub signals_audience: Option<String>,
    /// The configured URL of the provider's metadata, or `null` if none is set.
    pub metadata_url: Option<String>,
    /// The configured URL of the provider's keys, or `null` if none is set.
    pub keys_url: Option<String>,
    /// The back-channel logout URL to enter at the provider. It begins with `cluster_url` if that
    /// is set, and otherwise with the cluster's issuer.
    pub logout_url: String,
    /// The URL to which the provider pushes signals, or `null` if `signals_audience` is not set.
    pub events_url: Option<String>,
    /// The number of sessions that are linked to the provider through their ID token.
    pub linked_sessions: u64,
    /// The maximum lifetime of a linked session, or `null` if only the policy limits it.
    pub max_session_lifetime_seconds: Option<u64>,
    /// Errors are recorded for tokens signed by the provider, for failures to fetch its keys, and
    /// for the very first token.
    #[serde(flatten)]
    pub attempts: DeliveryStatus,
    pub created_at: String,
    /// The name of the API key that added the provider.
    pub created_by: String,
}

impl ProviderView {
    fn new(state: &State, record: &ProviderRecord, base_url: &str) -> Self {
        let provider = Provider::clone(&record.provider);
        let base_url = provider.urls.cluster.as_deref().unwrap_or(base_url);
        let url = |endpoint| format!("{base_url}/v1/providers/{}/{endpoint}", provider.name);
        let (signals_issuer, signals_audience) = provider
            .signals
            .map(|stream| (stream.issuer, stream.audience))
            .unzip();
        Self {
            logout_url: url("logout"),
            events_url: signals_issuer.as_ref().map(|_| url("events")),
            name: provider.name,
            issuer: provider.issuer,
            client_id: provider.client_id,
            application: provider.application,
            sub_is_user: provider.sub_is_user,
            id_token_fields: provider.id_token_fields,
            signals_issuer,
            signals_audience,
            metadata_url: provider.urls.metadata,
            keys_url: provider.urls.keys,
            max_session_lifetime_seconds: provider.max_session_lifetime_ms.map(|ms| ms / 1_000),
            linked_sessions: state.linked_session_count(&record.provider),
            attempts: (&record.attempts).into(),
            created_at: record.created_at.to_string(),
            created_by: provider.created_by,
        }
    }
}

/// All providers, oldest first.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ProviderList {
    pub providers: Vec<ProviderView>,
}

/// A provider that was added.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProviderAdded")]
pub struct AddProviderResponse {
    pub provider: ProviderView,
    /// Warnings that logouts may not arrive or that the provider's previous settings were replaced.
    pub warnings: Vec<String>,
}

/// `GET /admin/v1/providers`
pub(crate) async fn list(call: Call) -> HandlerResult {
    let consistency =
        ReadConsistency::parse(call.query.get("consistency"), ReadConsistency::PreferStrict)?;
    consistency.ensure_readable(call.service()).await?;
    let base_url = ClusterEndpoints::public_url(&call.shared).await;
    let state = call.service().state();
    let providers = state
        .providers()
        .map(|record| ProviderView::new(&state, record, &base_url));
    let providers = providers.collect();
    Ok(HttpResponse::Ok().json(ProviderList { providers }))
}

/// The provider to add.
#[derive(Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct ProviderRequest {
    /// A unique name, used in the provider's URLs: up to 64 letters, digits, dots, hyphens, and
    /// underscores.
    pub name: String,
    #[serde(flatten)]
    pub settings: DeclaredProvider,
}

/// `POST /admin/v1/providers`
pub(crate) struct AddProvider(String);

impl Translation for AddProvider {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        let mut body = call.body().await?;
        let name: Option<String> = body.take_field("name")?;
        let settings = body.deserialize()?;
        let name = name.ok_or_else(|| Problem::invalid_field("name is required"))?;
        let declared = Configuration {
            providers: Some([(name.clone(), settings)].into()),
            ..Configuration::default()
        };
        Ok((Self(name), Change::Declare(Method::Create, declared.into())))
    }

    async fn respond(&self, call: &Call, done: Done<'_>) -> HandlerResult {
        let base_url = ClusterEndpoints::public_url(&call.shared).await;
        let access = ClusterEndpoints::fetch(&call.shared).await;
        let provider = done.read(call, |state| {
            let record = state.provider(&self.0)?;
            Some(ProviderView::new(state, record, &base_url))
        });
        let provider = require_for_replay("the provider", provider)?;
        let mut warnings = done.warnings();
        warnings.extend(access.provider_warnings(&provider.logout_url));
        Ok(HttpResponse::Created()
            .insert_header((LOCATION, format!("/admin/v1/providers/{}", self.0)))
            .json(AddProviderResponse { provider, warnings }))
    }
}

/// `DELETE /admin/v1/providers/{provider}`
pub(crate) struct RemoveProvider;

impl Translation for RemoveProvider {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        Ok((Self, Change::RemoveProvider(call.path_param("provider")?)))
    }
}
