//! `curfew webhooks add|list|test|rotate|resume|remove`.

use super::api_keys::KeyOutput;
use super::providers::{attempts, blocks};
use crate::cli::Console;
use crate::cli::args::WebhooksArgs;
use crate::cli::args::provider_args::WebhooksVerb;
use crate::cli::client::http::{NodeAnswer, NodeClient, segment};
use crate::cli::error::CliError;
use crate::cli::terminal::show::{self, clean, word};
use curfew_http::types::{
    Nothing, WebhookList, WebhookRequest, WebhookShape, WebhookShown, WebhookTested,
};
use curfew_server::config::Secret;

const PATH: &str = "/admin/v1/webhooks";

pub(crate) fn run(console: &mut Console<'_>, args: WebhooksArgs) -> Result<(), CliError> {
    let WebhooksArgs { target, verb } = args;
    // The node waits for the receiver of a test.
    let client = NodeClient::for_confirmed(target.admin()?, target.api_key()?);
    let post = |name: &str, action| {
        client.post(&format!("{PATH}/{}/{action}", segment(name)), &Nothing {})
    };
    let (answer, text) = match verb {
        WebhooksVerb::Add {
            name,
            url,
            application,
            out,
        } => {
            let place = KeyOutput::prepare(console, out.as_deref(), &target, true)?;
            let answer = client.post(
                PATH,
                &WebhookRequest {
                    name,
                    url,
                    application,
                },
            );
            return hand_over(console, place, answer);
        }
        WebhooksVerb::Rotate { name, out } => {
            let place = KeyOutput::prepare(console, out.as_deref(), &target, false)?;
            return hand_over(console, place, post(&name, "rotate"));
        }
        WebhooksVerb::List => {
            let answer = client.get(PATH)?;
            let all = answer.read::<WebhookList>()?.webhooks;
            (
                answer,
                blocks(all.iter().map(describe_webhook), "no webhooks"),
            )
        }
        WebhooksVerb::Test { name } => {
            let answer = post(&name, "test")?;
            let WebhookTested { node_id, error, .. } = answer.read()?;
            if let Some(error) = error {
                return Err(CliError::Failed(format!(
                    "node {node_id} has not delivered the test message: {}",
                    clean(&error)
                )));
            }
            (
                answer,
                format!("node {node_id} has delivered the test message"),
            )
        }
        WebhooksVerb::Resume { name } => (
            post(&name, "resume")?,
            format!("{} is resumed", clean(&name)),
        ),
        WebhooksVerb::Remove { name } => (
            client.delete(&format!("{PATH}/{}", segment(&name)))?,
            format!("{} is removed", clean(&name)),
        ),
    };
    console.print(if target.json { &answer.text } else { &text })
}

fn hand_over(
    console: &mut Console<'_>,
    place: KeyOutput,
    answer: Result<NodeAnswer, CliError>,
) -> Result<(), CliError> {
    const LOST: &str = "get another one with `curfew webhooks rotate`";
    let answer = answer.inspect_err(|error| {
        if error.may_be_done() {
            console.note(&format!(
                "the webhook may have a secret that nobody knows; {LOST}"
            ));
        }
    })?;
    let secret = answer.read::<WebhookShown>()?.secret;
    match place {
        KeyOutput::Json => return console.print(&answer.text),
        KeyOutput::Terminal | KeyOutput::Reader => console.print(&clean(&secret))?,
        KeyOutput::File(path, file) => {
            let path = path.display();
            file.write(&Secret::new(secret)).map_err(|error| {
                CliError::Failed(format!(
                    "the secret is lost, because {path} cannot be written: {error}; {LOST}"
                ))
            })?;
            console.print(&format!("the secret is in {path}"))?;
        }
    }
    console.note("give the secret to the receiver; it cannot be shown again. Then run `curfew webhooks test`");
    Ok(())
}

fn describe_webhook(webhook: &WebhookShape) -> String {
    let state = match &webhook.paused {
        Some(why) => format!("paused ({})", word(why)),
        None if webhook.attempts.is_failing => "failing".to_owned(),
        None => "active".to_owned(),
    };
    let own = [
        ("webhook", Some(word(&webhook.name))),
        ("URL", Some(word(&webhook.url))),
        (
            "application",
            Some(webhook.application.as_ref().map_or("all".to_owned(), word)),
        ),
        ("state", Some(state)),
        ("backlog", Some(word(&webhook.backlog))),
        ("oldest message", webhook.backlog_since.as_ref().map(word)),
        (
            "dropped messages",
            webhook.has_dropped.then(|| "yes".to_owned()),
        ),
    ];
    show::present(own.into_iter().chain(attempts(&webhook.attempts)))
}
