//! `curfew webhooks`.

use super::api_keys::KeyOutput;
use super::providers::{attempts, blocks};
use crate::cli::Console;
use crate::cli::args::WebhooksArgs;
use crate::cli::args::provider_args::{HeaderArgs, WebhooksVerb};
use crate::cli::client::http::{NodeAnswer, NodeClient, segment};
use crate::cli::client::target::read_text;
use crate::cli::error::CliError;
use crate::cli::terminal::show::{self, clean, word};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_http::types::{
    NextMessages, Nothing, SkipRequest, WebhookHeadersRequest, WebhookList, WebhookRequest,
    WebhookShape, WebhookShown, WebhookTested,
};
use curfew_server::config::Secret;
use std::collections::BTreeMap;

const PATH: &str = "/admin/v1/webhooks";

pub(crate) fn run(console: &mut Console<'_>, args: WebhooksArgs) -> Result<(), CliError> {
    let WebhooksArgs { mut target, verb } = args;
    if matches!(verb, WebhooksVerb::Add { .. }) {
        // For `add`, `--url` is the receiver's URL, but clap also assigns it to the global flag.
        target.url.clear();
    }
    // Use the longer timeout, because `test` waits for the receiver to respond.
    let client = NodeClient::for_confirmed(target.admin()?, target.api_key()?);
    let path = |name: &str, action: &str| format!("{PATH}/{}/{action}", segment(name));
    let post = |name: &str, action| client.post(&path(name, action), &Nothing {});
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
                    "node {node_id} failed to deliver the test message: {}",
                    clean(&error)
                )));
            }
            (answer, format!("node {node_id} delivered the test message"))
        }
        WebhooksVerb::Headers { name, source } => {
            let headers = read_headers(console, &source)?;
            let text = format!("custom headers for {}: {}", clean(&name), headers.len());
            let request = WebhookHeadersRequest { headers };
            (client.post(&path(&name, "headers"), &request)?, text)
        }
        WebhooksVerb::Next { name } => {
            let answer = client.get(&path(&name, "next"))?;
            let text = describe_next(&name, &answer.read()?);
            (answer, text)
        }
        WebhooksVerb::Skip { name, id } => {
            let text = match id.ends_with("_dropped") {
                true => "the message was skipped, so the receiver will not be notified of the gap",
                false => "the message was skipped; the receiver gets events.dropped next",
            };
            (
                client.post(&path(&name, "skip"), &SkipRequest { id })?,
                text.to_owned(),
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

fn read_headers(
    console: &mut Console<'_>,
    source: &HeaderArgs,
) -> Result<BTreeMap<String, String>, CliError> {
    let mut read = |file: &Option<_>| {
        let text = file
            .as_ref()
            .map(|it: &std::path::PathBuf| read_text(console, it));
        text.transpose()
    };
    let (lines, basic) = (read(&source.file)?, read(&source.basic_file)?);
    headers_in(lines.as_deref(), basic.as_deref()).map_err(|it| CliError::Usage(it.to_owned()))
}

/// Parses custom headers. Errors never quote the input, because it contains secrets.
fn headers_in(
    lines: Option<&str>,
    basic: Option<&str>,
) -> Result<BTreeMap<String, String>, &'static str> {
    let basic = basic.map(|it| it.trim_end_matches(['\r', '\n']));
    if basic.is_some_and(|it| !it.contains(':') || it.contains('\n')) {
        return Err("--basic-file must contain a single line in the form USER:PASSWORD");
    }
    if lines.is_some_and(|it| it.trim().is_empty()) {
        return Err("--file contains no headers; to remove all headers, use --clear");
    }
    let basic = basic.map(|it| format!("Authorization: Basic {}", STANDARD.encode(it)));
    let all = lines
        .into_iter()
        .flat_map(str::lines)
        .chain(basic.as_deref());
    let mut headers = BTreeMap::new();
    for line in all.filter(|it| !it.trim().is_empty()) {
        let (name, value) = line
            .split_once(':')
            .ok_or("each line of --file must be NAME: VALUE")?;
        let (name, value) = (name.trim().to_ascii_lowercase(), value.trim().to_owned());
        if headers.insert(name, value).is_some() {
            return Err("a header appears twice; join its values with a comma");
        }
    }
    Ok(headers)
}

fn describe_next(name: &str, NextMessages { messages }: &NextMessages) -> String {
    let Some(first) = messages.first() else {
        return "no messages are queued".to_owned();
    };
    let all = messages
        .iter()
        .map(|it| format!("{}\n{}\n\n", clean(&it.id), clean(&it.body)));
    let skip = format!(
        "To skip this, run: curfew webhooks skip {} {}",
        clean(name),
        clean(&first.id)
    );
    all.chain([skip]).collect()
}

fn hand_over(
    console: &mut Console<'_>,
    place: KeyOutput,
    answer: Result<NodeAnswer, CliError>,
) -> Result<(), CliError> {
    const LOST: &str = "generate a new one with `curfew webhooks rotate`";
    let answer = answer.inspect_err(|error| {
        if error.may_be_done() {
            console.note(&format!(
                "the webhook may have a new secret that was not delivered; {LOST}"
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
        (
            "headers",
            (!webhook.headers.is_empty()).then(|| word(&webhook.headers)),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_become_headers() {
        let headers = headers_in(Some("X-Team : a:b\r\n\r\n"), Some("ada:p:w \r\n")).unwrap();
        let expected = [("authorization", "Basic YWRhOnA6dyA="), ("x-team", "a:b")];
        assert!(headers.iter().map(|(a, b)| (&**a, &**b)).eq(expected));
        for (lines, basic) in [
            (Some("s3cret"), None),
            (Some("\n"), None),
            (None, Some("s3cret")),
            (Some("authorization: a"), Some("a:b")),
        ] {
            assert!(headers_in(lines, basic).is_err(), "{lines:?} {basic:?}");
        }
    }
}
