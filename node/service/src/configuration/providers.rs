//! Plans the changes to identity providers, and completes them from the provider's metadata.

use super::applications::{check_paths, is_plain_text};
use super::declaration::DeclaredProvider;
use super::draft::{Current, Method, Object, Plan, require};
use crate::error::{Problem, problems};
use crate::outbound::{OutboundClient, normalize_url};
use crate::provider_keys::{IssuerMetadata, KeySource, TokenKind};
use curfew_crypto::tokens::hash_api_key;
use curfew_model::command::{Declare, SecretEnd, Step};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{Provider, ProviderUrls, ROOT_KEY_NAME, SignalStream, check_issuer};
use curfew_state::State;
use serde_json::json;

/// Maximum length of a client ID or audience.
const AUDIENCE_MAX_BYTES: usize = 1_024;

impl Object for DeclaredProvider {
    const TABLE: &'static str = "providers";
    const REMOVAL: Option<&'static str> = Some("curfew providers remove");

    fn names(state: &State) -> Vec<String> {
        (state.providers().map(|record| record.provider.name.clone())).collect()
    }

    /// A field that defaults to another one is unset while they are equal, so that it follows it.
    fn read(current: &Current, name: &str) -> Option<Self> {
        let provider = Provider::clone(&current.state.provider(name)?.provider);
        let signals = provider
            .signals
            .map(|stream| (stream.issuer, stream.audience));
        let (signals_issuer, signals_audience) = signals.unzip();
        Some(Self {
            application: Some(provider.application).filter(|name| *name != provider.client_id),
            signals_issuer: signals_issuer.filter(|issuer| *issuer != provider.issuer),
            signals_audience,
            issuer: provider.issuer,
            client_id: provider.client_id,
            sub_is_user: Some(provider.sub_is_user),
            id_token_fields: Some(provider.id_token_fields),
            metadata_url: provider.urls.metadata,
            keys_url: provider.urls.keys,
            cluster_url: provider.urls.cluster,
            max_session_lifetime_seconds: provider.max_session_lifetime_ms.map(|ms| ms / 1_000),
        })
    }

    fn defaults(_: &Current, _: &str) -> Self {
        Self {
            sub_is_user: Some(false),
            id_token_fields: Some(Vec::new()),
            ..Self::default()
        }
    }

    fn change(plan: &mut Plan, name: &str, _: &Self, wanted: Self) -> Result<(), Problem> {
        let mut provider = build(name, wanted, plan.context.caller.name())?;
        if let Some(old) = plan.draft.state.provider(name).cloned() {
            keep_discovered_values(&mut provider, &old.provider);
            if !plan.is_declaration() {
                plan.warn("the provider already existed; these settings replace all of its previous settings");
            } else if provider == *old.provider {
                return Ok(());
            }
        } else if let (true, next) = removal(&plan.draft.state, &provider) {
            if plan.method == Method::Apply {
                return plan.skip("it was removed by hand; stop declaring it, or add it again with `curfew providers add`");
            }
            plan.push(next)?;
        }
        plan.authorize(Permission::ADD_PROVIDER)?;
        let known = &plan.draft.known_applications;
        if provider.application != ROOT_KEY_NAME && !known.contains(&provider.application) {
            let problem = problems::unknown_application(known, "No changes were made");
            let detail = format!(
                "application (defaults to the client ID): {}",
                problem.detail()
            );
            return Err(problem.with_detail(detail));
        }
        plan.push(Step::AddProvider(Box::new(provider)))
    }

    fn access(state: &State, name: &str) -> Option<String> {
        let application = &state.provider(name)?.provider.application;
        Some(format!("revokes sessions of {application}"))
    }

    /// A provider has no secret, and sessions keep their links, so nothing needs to remain.
    fn disable(_: &State, name: &str) -> Option<Step> {
        Some(Step::RemoveProvider(name.to_owned()))
    }
}

/// Removes a provider, so that no file can add it again.
pub(super) fn remove(plan: &mut Plan, name: &str) -> Result<(), Problem> {
    let state = &plan.draft.state;
    let old = state.provider(name);
    if let Some((false, next)) = old.map(|old| removal(state, &old.provider)) {
        plan.push(next)?;
    }
    plan.push(Step::RemoveProvider(name.to_owned()))
}

/// Returns whether a provider was removed by hand, and the step that records the opposite. The state
/// remembers a numbered hash for each removal and each return, as it does for a used secret.
fn removal(state: &State, provider: &Provider) -> (bool, Step) {
    let issuer = provider.issuer.trim_end_matches('/');
    let identity = json!([
        provider.name,
        issuer,
        provider.client_id,
        provider.application
    ]);
    let hash = |number: u64| hash_api_key(&format!("provider {identity} {number}"));
    let mut count = 0;
    while state.secret_end(&hash(count)).is_some() {
        count += 1;
    }
    let next = Declare::EndSecret((hash(count), SecretEnd::Revoked));
    (count % 2 == 1, Step::Declare(next))
}

fn build(name: &str, wanted: DeclaredProvider, created_by: &str) -> Result<Provider, Problem> {
    check_name(name)?;
    let (client_id, audience) = (wanted.client_id, wanted.signals_audience);
    for (field, value) in [
        ("client_id", Some(&client_id)),
        ("signals_audience", audience.as_ref()),
    ] {
        require(
            value.is_none_or(|value| is_plain_text(value, AUDIENCE_MAX_BYTES)),
            &format!(
                "{field} must be 1 to {AUDIENCE_MAX_BYTES} bytes, without control characters or leading or trailing whitespace"
            ),
        )?;
    }
    let id_token_fields = wanted.id_token_fields.unwrap_or_default();
    check_paths("id_token_fields", &id_token_fields)?;
    let has_audience = wanted.signals_issuer.is_none() || audience.is_some();
    require(has_audience, "signals_issuer requires signals_audience")?;
    let seconds = wanted.max_session_lifetime_seconds;
    require(
        seconds != Some(0),
        "max_session_lifetime_seconds must be at least 1",
    )?;
    let logout_path = format!("/v1/providers/{name}/logout");
    let cluster = (wanted.cluster_url.as_deref()).map(|url| {
        url.trim()
            .trim_end_matches('/')
            .trim_end_matches(&logout_path)
    });
    (cluster.map_or(Ok(()), check_issuer))
        .map_err(|error| Problem::invalid_field(format!("cluster_url: {error}")))?;
    // Provider dashboards often display the discovery URL in place of the issuer.
    let trim = |url: &str| {
        url.trim()
            .trim_end_matches("/.well-known/openid-configuration")
            .to_owned()
    };
    Ok(Provider {
        name: name.to_owned(),
        issuer: trim(&wanted.issuer),
        application: wanted.application.unwrap_or_else(|| client_id.clone()),
        client_id,
        sub_is_user: wanted.sub_is_user == Some(true),
        id_token_fields,
        signals: audience.map(|audience| SignalStream {
            issuer: trim(wanted.signals_issuer.as_ref().unwrap_or(&wanted.issuer)),
            audience,
            has_back_channel: false,
        }),
        created_by: created_by.to_owned(),
        urls: ProviderUrls {
            metadata: wanted.metadata_url.as_deref().map(normalize_url),
            keys: wanted.keys_url.as_deref().map(normalize_url),
            cluster: cluster.map(str::to_owned),
        },
        max_session_lifetime_ms: seconds.map(|seconds| seconds.saturating_mul(1000)),
    })
}

/// Copies what the provider's metadata decided earlier, such as whether an issuer ends with a slash.
fn keep_discovered_values(new: &mut Provider, old: &Provider) {
    let has_metadata = new.urls.keys.is_none() || new.urls.metadata.is_some();
    let keep_issuer = |new: &mut String, old: &String| {
        if has_metadata && new.trim_end_matches('/') == old.trim_end_matches('/') {
            new.clone_from(old);
        }
    };
    keep_issuer(&mut new.issuer, &old.issuer);
    if let Some((new, old)) = new.signals.as_mut().zip(old.signals.as_ref()) {
        keep_issuer(&mut new.issuer, &old.issuer);
        new.has_back_channel = old.has_back_channel;
    }
    new.created_by.clone_from(&old.created_by);
}

/// Completes a provider from its metadata. Also returns whether it may support back-channel logout.
pub(super) async fn discover(
    outbound: &OutboundClient,
    mut provider: Provider,
) -> Result<(Provider, bool), Problem> {
    // `cluster_url` is exempt from this check, because nodes never connect to it.
    let urls = &provider.urls;
    for (field, url) in [("metadata_url", &urls.metadata), ("keys_url", &urls.keys)] {
        let Some(url) = url else { continue };
        let result = outbound.check_url(url).await;
        result.map_err(|error| Problem::invalid_field(format!("{field}: {error}")))?;
    }
    let source = KeySource {
        metadata_url: urls.metadata.clone(),
        keys_url: urls.keys.clone(),
        ..KeySource::well_known(TokenKind::Logout, provider.issuer.clone())
    };
    let metadata = fetch_metadata(outbound, source).await?;
    let has_back_channel = metadata.supports_backchannel_logout != Some(false);
    if let Some(signals) = &mut provider.signals {
        if signals.issuer == provider.issuer {
            signals.issuer.clone_from(&metadata.issuer);
        }
        let source = KeySource::for_signals(&signals.issuer, &metadata.issuer, urls);
        signals.issuer = fetch_metadata(outbound, source).await?.issuer;
        signals.has_back_channel = has_back_channel;
    }
    provider.issuer = metadata.issuer;
    Ok((provider, has_back_channel))
}

async fn fetch_metadata(
    outbound: &OutboundClient,
    source: KeySource,
) -> Result<IssuerMetadata, Problem> {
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
    if uses_discovery {
        let result = outbound.check_url(&source.issuer).await;
        result.map_err(|error| invalid(error.to_string()))?;
    }
    check_issuer(&source.issuer).map_err(|error| invalid(error.to_string()))?;
    source.fetch(outbound).await.map_err(invalid)
}

/// Checks that `name` is safe to use in a URL path and as a metric label.
pub(super) fn check_name(name: &str) -> Result<(), Problem> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    require(
        name.bytes().all(is_allowed) && name.len() <= 64 && name.starts_with(char::is_alphanumeric),
        "name must be 1 to 64 letters, digits, dots, hyphens, or underscores, and must begin with a letter or digit",
    )
}
