//! Routes to add, list, and remove identity providers.

use super::connection::ClusterEndpoints;
use super::delivery_status::{DeliveryStatus, check_name};
use super::fields::check_paths;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position::WritePosition;
use crate::routes::sessions::validation::validate_lifetime;
use actix_web::HttpResponse;
use actix_web::http::header::LOCATION;
use curfew_model::command_rules::Permission;
use curfew_model::domain::{Provider, ProviderUrls, ROOT_KEY_NAME, SignalStream, check_issuer};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_service::outbound::normalize_url;
use curfew_service::provider_keys::{IssuerMetadata, KeySource, TokenKind};
use curfew_service::write::{AppliedWrite, require_for_replay};
use curfew_state::{ProviderRecord, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum length of a client ID or audience.
const AUDIENCE_MAX_BYTES: usize = 1_024;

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
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProviderRequest {
    /// A unique name, used in the provider's URLs: up to 64 letters, digits, dots, hyphens, and
    /// underscores.
    pub name: String,
    /// The `iss` claim of the provider's ID tokens.
    pub issuer: String,
    /// Your client ID at the provider.
    pub client_id: String,
    /// The application whose sessions the provider's logouts revoke. Defaults to the client ID.
    pub application: Option<String>,
    /// Whether `sub` is the application's user ID. If so, a stored session without a user is
    /// assigned that user, and a logout also revokes the user's unlinked sessions.
    pub sub_is_user: Option<bool>,
    /// Up to 16 paths to the ID token in stored values, in addition to the locations that Curfew
    /// checks by default.
    pub id_token_fields: Option<Vec<String>>,
    /// The `aud` claim of the provider's Shared Signals events. If omitted, the cluster does not
    /// accept signals.
    pub signals_audience: Option<String>,
    /// The `iss` claim of the provider's Shared Signals events. Defaults to `issuer`.
    pub signals_issuer: Option<String>,
    /// The URL of the provider's metadata, if it is not under `issuer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata_url: Option<String>,
    /// The URL of the provider's keys, if it differs from the URL in the metadata. If set without
    /// `metadata_url`, the metadata is not fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_url: Option<String>,
    /// The URL at which the provider reaches the cluster, such as a proxy in front of all nodes.
    /// Defaults to the cluster's issuer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_url: Option<String>,
    /// Linked sessions expire at most this long after they start. Use this if the provider's session
    /// can expire without a logout. Existing sessions get the limit at their next renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_session_lifetime_seconds: Option<u64>,
}

/// `POST /admin/v1/providers`
pub(crate) struct AddProvider {
    request: ProviderRequest,
    pub(super) warnings: Vec<String>,
}

impl AddProvider {
    pub(super) fn new(request: ProviderRequest) -> Result<Self, Problem> {
        check_name(&request.name)?;
        check_audience("client_id", Some(&request.client_id))?;
        check_audience("signals_audience", request.signals_audience.as_ref())?;
        check_paths(
            "id_token_fields",
            request.id_token_fields.as_deref().unwrap_or_default(),
        )?;
        if request.signals_issuer.is_some() && request.signals_audience.is_none() {
            return Err(Problem::invalid_field(
                "signals_issuer requires signals_audience",
            ));
        }
        let warnings = Vec::new();
        Ok(Self { request, warnings })
    }

    /// Builds the provider's record from the request alone, without using the network.
    pub(super) fn build(&self, call: &Call) -> Result<Provider, Problem> {
        let request = &self.request;
        let field = "max_session_lifetime_seconds";
        let issuer = trim_issuer(&request.issuer);
        let signals = (request.signals_audience.clone()).map(|audience| SignalStream {
            issuer: (request.signals_issuer.as_deref()).map_or(issuer.clone(), trim_issuer),
            audience,
            has_back_channel: false,
        });
        Ok(Provider {
            name: request.name.clone(),
            issuer,
            client_id: request.client_id.clone(),
            application: (request.application.as_ref().unwrap_or(&request.client_id)).clone(),
            sub_is_user: request.sub_is_user.unwrap_or(false),
            id_token_fields: request.id_token_fields.clone().unwrap_or_default(),
            signals,
            created_by: call.caller.name().to_owned(),
            urls: parse_urls(request)?,
            max_session_lifetime_ms: validate_lifetime(
                field,
                request.max_session_lifetime_seconds,
                None,
            )?,
        })
    }

    /// Builds the provider's record and completes it from the provider's metadata. `is_planned`
    /// identifies the applications that will exist by the time it is written.
    pub(super) async fn resolve(
        &mut self,
        call: &Call,
        is_planned: impl Fn(&str) -> bool,
    ) -> Result<Provider, Problem> {
        let mut provider = self.build(call)?;
        let application = &provider.application;
        if application != ROOT_KEY_NAME && !is_planned(application) {
            call.service()
                .require_application(application)
                .map_err(|problem| {
                    Problem::new(
                        problem.kind(),
                        format!(
                            "application (defaults to the client ID): {}",
                            problem.detail()
                        ),
                    )
                })?;
        }
        // `cluster_url` is exempt from this check, because nodes never connect to it.
        let urls = &provider.urls;
        for (field, url) in [("metadata_url", &urls.metadata), ("keys_url", &urls.keys)] {
            let Some(url) = url else { continue };
            let result = call.shared.outbound.check_url(url).await;
            result.map_err(|error| Problem::invalid_field(format!("{field}: {error}")))?;
        }
        let source = KeySource {
            metadata_url: urls.metadata.clone(),
            keys_url: urls.keys.clone(),
            ..KeySource::well_known(TokenKind::Logout, provider.issuer.clone())
        };
        let metadata = fetch_metadata(call, source).await?;
        if let Some(signals) = &mut provider.signals {
            if self.request.signals_issuer.is_none() {
                signals.issuer.clone_from(&metadata.issuer);
            }
            let source = KeySource::for_signals(&signals.issuer, &metadata.issuer, urls);
            signals.issuer = fetch_metadata(call, source).await?.issuer;
            signals.has_back_channel = metadata.supports_backchannel_logout != Some(false);
        }
        self.warnings.clear();
        if metadata.supports_backchannel_logout == Some(false) {
            self.warnings.push(
                "the provider does not advertise back-channel logout. Glewlwyd supports it anyway, but Entra, Google, and Okta do not. Test a logout".to_owned(),
            );
        }
        provider.issuer = metadata.issuer;
        Ok(provider)
    }
}

impl WriteRequest for AddProvider {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request: ProviderRequest = call.body().await?.deserialize()?;
        check_name(&request.name)?;
        call.set_audit_target(Some(format!("provider {}", request.name)), None);
        call.service().authorize(Permission::ADD_PROVIDER)?;
        Self::new(request)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let provider = self.resolve(call, |_| false).await?;
        if call.service().state().provider(&provider.name).is_some() {
            self.warnings.push(
                "the provider already existed; these settings replace all of its previous settings"
                    .to_owned(),
            );
        }
        Ok(call.service().add_provider(provider).await?)
    }

    async fn respond(&self, call: &Call, _: AppliedWrite) -> HandlerResult {
        let base_url = ClusterEndpoints::public_url(&call.shared).await;
        let access = ClusterEndpoints::fetch(&call.shared).await;
        let state = call.service().state();
        let record = require_for_replay("the provider", state.provider(&self.request.name))?;
        let mut response = HttpResponse::Created();
        response.insert_header((
            LOCATION,
            format!("/admin/v1/providers/{}", self.request.name),
        ));
        let provider = ProviderView::new(&state, record, &base_url);
        let mut warnings = self.warnings.clone();
        warnings.extend(access.provider_warnings(&provider.logout_url));
        Ok(response.json(AddProviderResponse { provider, warnings }))
    }
}

fn check_audience(field: &str, audience: Option<&String>) -> Result<(), Problem> {
    let is_valid = |value: &String| {
        (1..=AUDIENCE_MAX_BYTES).contains(&value.len())
            && value.trim() == value
            && !value.contains(char::is_control)
    };
    match audience.is_none_or(is_valid) {
        true => Ok(()),
        false => Err(Problem::invalid_field(format!(
            "{field} must be 1 to {AUDIENCE_MAX_BYTES} bytes, without control characters or leading or trailing whitespace"
        ))),
    }
}

fn parse_urls(request: &ProviderRequest) -> Result<ProviderUrls, Problem> {
    let logout_path = format!("/v1/providers/{}/logout", request.name);
    let cluster = (request.cluster_url.as_deref()).map(|url| {
        url.trim()
            .trim_end_matches('/')
            .trim_end_matches(&logout_path)
    });
    if let Some(url) = cluster {
        check_issuer(url)
            .map_err(|error| Problem::invalid_field(format!("cluster_url: {error}")))?;
    }
    Ok(ProviderUrls {
        metadata: request.metadata_url.as_deref().map(normalize_url),
        keys: request.keys_url.as_deref().map(normalize_url),
        cluster: cluster.map(str::to_owned),
    })
}

/// The discovery URL is also accepted as the issuer, because provider dashboards often display that
/// URL.
fn trim_issuer(issuer: &str) -> String {
    let discovery_path = "/.well-known/openid-configuration";
    issuer.trim().trim_end_matches(discovery_path).to_owned()
}

async fn fetch_metadata(call: &Call, source: KeySource) -> Result<IssuerMetadata, Problem> {
    let field = match source.kind {
        TokenKind::Logout => "issuer",
        TokenKind::Signal => "signals_issuer",
    };
    let uses_discovery = source.metadata_url.is_none() && source.keys_url.is_none();
    let hint = match (source.kind, &source.keys_url) {
        (_, Some(_)) => "",
        (TokenKind::Logout, None) if uses_discovery => {
            ". If the nodes reach the provider at a different address, specify it with --metadata-url or --keys-url"
        }
        (_, None) => {
            ". If the nodes reach the provider's keys at a different address, specify it with --keys-url"
        }
    };
    let invalid = |reason: String| Problem::invalid_field(format!("{field}: {reason}{hint}"));
    let outbound = &call.shared.outbound;
    if uses_discovery {
        let result = outbound.check_url(&source.issuer).await;
        result.map_err(|error| invalid(error.to_string()))?;
    }
    check_issuer(&source.issuer).map_err(|error| invalid(error.to_string()))?;
    source.fetch(outbound).await.map_err(invalid)
}

/// `DELETE /admin/v1/providers/{provider}`
pub(crate) struct RemoveProvider(String);

impl WriteRequest for RemoveProvider {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.path_param("provider").map(Self)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().remove_provider(&self.0).await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        WritePosition::response(call, written.index)
    }
}
