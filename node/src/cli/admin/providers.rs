//! `curfew providers add|list|remove`.

use crate::cli::Console;
use crate::cli::args::ProvidersArgs;
use crate::cli::args::provider_args::{AddProviderArgs, ProvidersVerb};
use crate::cli::client::http::{NodeClient, segment};
use crate::cli::error::CliError;
use crate::cli::terminal::show::{self, clean, word};
use curfew_http::types::{
    AttemptsShape, ProviderAdded, ProviderList, ProviderRequest, ProviderShape,
};

const PATH: &str = "/admin/v1/providers";

pub(crate) fn run(console: &mut Console<'_>, args: ProvidersArgs) -> Result<(), CliError> {
    let ProvidersArgs { target, verb } = args;
    // Use the longer timeout, because the node may have to contact the provider.
    let client = NodeClient::for_confirmed(target.admin()?, target.api_key()?);
    let answer = match &verb {
        ProvidersVerb::Add(args) => client.post(PATH, &request(args))?,
        ProvidersVerb::List => client.get(PATH)?,
        ProvidersVerb::Remove { name } => client.delete(&format!("{PATH}/{}", segment(name)))?,
    };
    match verb {
        _ if target.json => console.print(&answer.text),
        ProvidersVerb::Add(_) => {
            let ProviderAdded { provider, warnings } = answer.read()?;
            console.print(&show::present(urls(&provider)))?;
            console.note("enter the logout URL as the client's back-channel logout URL at the identity provider. Then log in, log out on the provider's page, and run `curfew doctor`");
            for warning in warnings {
                console.note(&format!("warning: {}", clean(&warning)));
            }
            Ok(())
        }
        ProvidersVerb::List => {
            let all = answer.read::<ProviderList>()?.providers;
            console.print(&blocks(all.iter().map(describe_provider), "no providers"))
        }
        ProvidersVerb::Remove { name } => console.print(&format!("{} is removed", clean(&name))),
    }
}

fn request(args: &AddProviderArgs) -> ProviderRequest {
    ProviderRequest {
        name: args.name.clone(),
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
    }
}

type Fact = (&'static str, Option<String>);

fn urls(provider: &ProviderShape) -> [Fact; 2] {
    [
        ("logout URL", Some(word(&provider.logout_url))),
        ("events URL", provider.events_url.as_ref().map(word)),
    ]
}

fn describe_provider(provider: &ProviderShape) -> String {
    let fields = &provider.id_token_fields;
    let own = [
        ("provider", Some(word(&provider.name))),
        ("issuer", Some(word(&provider.issuer))),
        ("metadata URL", provider.metadata_url.as_ref().map(word)),
        ("keys URL", provider.keys_url.as_ref().map(word)),
        ("client id", Some(word(&provider.client_id))),
        ("application", Some(word(&provider.application))),
        ("sub is user", Some(word(&provider.sub_is_user))),
        (
            "ID token fields",
            (!fields.is_empty()).then(|| word(fields)),
        ),
        ("signals issuer", provider.signals_issuer.as_ref().map(word)),
        (
            "signals audience",
            provider.signals_audience.as_ref().map(word),
        ),
        (
            "max session lifetime",
            provider
                .max_session_lifetime_seconds
                .map(|seconds| format!("{seconds}s")),
        ),
        ("linked sessions", Some(word(&provider.linked_sessions))),
    ];
    show::present(
        own.into_iter()
            .chain(urls(provider))
            .chain(attempts(&provider.attempts)),
    )
}

pub(crate) fn attempts(attempts: &AttemptsShape) -> [Fact; 2] {
    let error = attempts.last_error.as_ref();
    let error = error.map(|it| format!("{} {}", word(&attempts.last_error_at), clean(it)));
    [
        ("last success", Some(word(&attempts.last_success_at))),
        ("last error", error.or(Some("-".to_owned()))),
    ]
}

/// Joins paragraphs with blank lines, or returns `fallback` if there are none.
pub(crate) fn blocks(all: impl Iterator<Item = String>, none: &str) -> String {
    all.reduce(|all, next| format!("{}\n\n{next}", all.trim_end()))
        .unwrap_or(none.to_owned())
}
