//! `curfew providers add|list|remove`.

use crate::cli::Console;
use crate::cli::args::ProvidersArgs;
use crate::cli::args::providers::{AddProviderArgs, ProvidersCommand};
use crate::cli::client::http::{NodeClient, encode_segment};
use crate::cli::error::CliError;
use crate::cli::terminal::render::{self, escape_text, format_value};
use curfew_http::types::{
    AddProviderResponse, DeclaredProvider, DeliveryStatus, ProviderList, ProviderRequest,
    ProviderView,
};

const PATH: &str = "/admin/v1/providers";

pub(crate) fn run(console: &mut Console<'_>, args: ProvidersArgs) -> Result<(), CliError> {
    let ProvidersArgs { target, command } = args;
    // Use the longer timeout, because the node may have to contact the provider.
    let client = NodeClient::for_confirmation(target.admin()?, target.api_key()?);
    let response = match &command {
        ProvidersCommand::Add(args) => client.post(PATH, &build_request(args))?,
        ProvidersCommand::List => client.get(PATH)?,
        ProvidersCommand::Remove { name } => {
            client.delete(&format!("{PATH}/{}", encode_segment(name)))?
        }
    };
    response.print_warnings(console);
    match command {
        _ if target.json => console.print(&response.text),
        ProvidersCommand::Add(_) => {
            let AddProviderResponse { provider, .. } = response.parse()?;
            console.print(&render::optional_fields(url_rows(&provider)))?;
            console.eprint("enter the logout URL as the client's back-channel logout URL at the identity provider. Then log in, log out on the provider's page, and run `curfew doctor`");
            Ok(())
        }
        ProvidersCommand::List => {
            let providers = response.parse::<ProviderList>()?.providers;
            console.print(&join_paragraphs(
                providers.iter().map(describe_provider),
                "no providers",
            ))
        }
        ProvidersCommand::Remove { name } => {
            console.print(&format!("{} is removed", escape_text(&name)))
        }
    }
}

fn build_request(args: &AddProviderArgs) -> ProviderRequest {
    let settings = DeclaredProvider {
        issuer: args.issuer.clone(),
        client_id: args.client_id.clone(),
        application: args.application.clone(),
        sub_is_user: Some(args.sub_is_user),
        id_token_fields: Some(args.id_token_field.clone()),
        signals_audience: args.signals_audience.clone(),
        signals_issuer: args.signals_issuer.clone(),
        metadata_url: args.metadata_url.clone(),
        keys_url: args.keys_url.clone(),
        cluster_url: args.cluster_url.clone(),
        max_session_lifetime_seconds: args.max_session_lifetime.map(|lifetime| lifetime.seconds()),
    };
    let name = args.name.clone();
    ProviderRequest { name, settings }
}

type Row = (&'static str, Option<String>);

fn url_rows(provider: &ProviderView) -> [Row; 2] {
    [
        ("logout URL", Some(format_value(&provider.logout_url))),
        ("events URL", provider.events_url.as_ref().map(format_value)),
    ]
}

fn describe_provider(provider: &ProviderView) -> String {
    let fields = &provider.id_token_fields;
    let rows = [
        ("provider", Some(format_value(&provider.name))),
        ("issuer", Some(format_value(&provider.issuer))),
        (
            "metadata URL",
            provider.metadata_url.as_ref().map(format_value),
        ),
        ("keys URL", provider.keys_url.as_ref().map(format_value)),
        ("client id", Some(format_value(&provider.client_id))),
        ("application", Some(format_value(&provider.application))),
        ("sub is user", Some(format_value(&provider.sub_is_user))),
        (
            "ID token fields",
            (!fields.is_empty()).then(|| format_value(fields)),
        ),
        (
            "signals issuer",
            provider.signals_issuer.as_ref().map(format_value),
        ),
        (
            "signals audience",
            provider.signals_audience.as_ref().map(format_value),
        ),
        (
            "max session lifetime",
            provider
                .max_session_lifetime_seconds
                .map(|seconds| format!("{seconds}s")),
        ),
        (
            "linked sessions",
            Some(format_value(&provider.linked_sessions)),
        ),
    ];
    render::optional_fields(
        rows.into_iter()
            .chain(url_rows(provider))
            .chain(attempt_rows(&provider.attempts)),
    )
}

pub(crate) fn attempt_rows(attempts: &DeliveryStatus) -> [Row; 2] {
    let error = attempts.last_error.as_ref();
    let error = error.map(|error| {
        format!(
            "{} {}",
            format_value(&attempts.last_error_at),
            escape_text(error)
        )
    });
    [
        (
            "last success",
            Some(format_value(&attempts.last_success_at)),
        ),
        ("last error", error.or(Some("-".to_owned()))),
    ]
}

/// Joins paragraphs with blank lines, or returns `fallback` if there are none.
pub(crate) fn join_paragraphs(paragraphs: impl Iterator<Item = String>, fallback: &str) -> String {
    paragraphs
        .reduce(|text, next| format!("{}\n\n{next}", text.trim_end()))
        .unwrap_or(fallback.to_owned())
}
