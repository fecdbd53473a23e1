//! `curfew providers add|list|remove`.

use super::output::{Details, join_paragraphs};
use crate::cli::Console;
use crate::cli::args::ProvidersArgs;
use crate::cli::args::providers::{AddProviderArgs, ProvidersCommand};
use crate::cli::client::http::{NodeClient, encode_segment};
use crate::cli::error::CliError;
use crate::cli::terminal::render::escape_text;
use curfew_http::types::{
    AddProviderResponse, DeclaredProvider, ProviderList, ProviderRequest, ProviderView,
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
            console.print(&add_urls(Details::default(), &provider).render())?;
            console.eprint("enter the logout URL as the client's back-channel logout URL at the identity provider. Then log in, log out on the provider's page, and run `curfew doctor`");
            Ok(())
        }
        ProvidersCommand::List => {
            let providers = response.parse::<ProviderList>()?.providers;
            let paragraphs = providers.iter().map(describe_provider);
            console.print(&join_paragraphs(paragraphs, "no providers"))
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

fn add_urls(details: Details, provider: &ProviderView) -> Details {
    details
        .value("logout URL", &provider.logout_url)
        .optional("events URL", provider.events_url.as_ref())
}

fn describe_provider(provider: &ProviderView) -> String {
    let lifetime = provider.max_session_lifetime_seconds;
    let details = Details::default()
        .value("provider", &provider.name)
        .value("issuer", &provider.issuer)
        .optional("metadata URL", provider.metadata_url.as_ref())
        .optional("keys URL", provider.keys_url.as_ref())
        .value("client id", &provider.client_id)
        .value("application", &provider.application)
        .value("sub is user", &provider.sub_is_user)
        .list("ID token fields", &provider.id_token_fields)
        .optional("signals issuer", provider.signals_issuer.as_ref())
        .optional("signals audience", provider.signals_audience.as_ref())
        .text(
            "max session lifetime",
            lifetime.map(|seconds| format!("{seconds}s")),
        )
        .value("linked sessions", &provider.linked_sessions);
    add_urls(details, provider)
        .attempts(&provider.attempts)
        .render()
}
