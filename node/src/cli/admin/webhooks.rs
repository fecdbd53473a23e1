//! `curfew webhooks`.

use super::api_keys::KeyOutput;
use super::output::{Details, join_paragraphs};
use crate::cli::Console;
use crate::cli::args::WebhooksArgs;
use crate::cli::args::providers::{HeaderArgs, WebhooksCommand};
use crate::cli::client::http::{NodeClient, NodeResponse, encode_segment};
use crate::cli::client::target::read_text;
use crate::cli::error::CliError;
use crate::cli::terminal::render::{escape_text, format_value};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_http::types::{
    EmptyRequest, NextMessages, SkipRequest, WebhookHeadersRequest, WebhookList, WebhookRequest,
    WebhookSecretResponse, WebhookTestResponse, WebhookView,
};
use curfew_server::config::Secret;
use std::collections::BTreeMap;
use std::path::Path;

const PATH: &str = "/admin/v1/webhooks";

pub(crate) fn run(console: &mut Console<'_>, args: WebhooksArgs) -> Result<(), CliError> {
    let WebhooksArgs {
        mut target,
        command,
    } = args;
    if matches!(command, WebhooksCommand::Add { .. }) {
        // For `add`, `--url` is the receiver's URL, but clap also assigns it to the global flag.
        target.url.clear();
    }
    // Use the longer timeout, because `test` waits for the receiver to respond.
    let client = NodeClient::for_confirmation(target.admin()?, target.api_key()?);
    let path = |name: &str, action: &str| format!("{PATH}/{}/{action}", encode_segment(name));
    let post = |name: &str, action| client.post(&path(name, action), &EmptyRequest {});
    let (response, text) = match command {
        WebhooksCommand::Add {
            name,
            url,
            application,
            out,
        } => {
            let output = KeyOutput::open(console, out.as_deref(), &target, true)?;
            let request = WebhookRequest {
                name,
                url,
                application,
            };
            return deliver_secret(console, output, client.post(PATH, &request));
        }
        WebhooksCommand::Rotate { name, out } => {
            let output = KeyOutput::open(console, out.as_deref(), &target, false)?;
            output.read_template(None)?;
            return deliver_secret(console, output, post(&name, "rotate"));
        }
        WebhooksCommand::List => {
            let response = client.get(PATH)?;
            let webhooks = response.parse::<WebhookList>()?.webhooks;
            let paragraphs = webhooks.iter().map(describe_webhook);
            (response, join_paragraphs(paragraphs, "no webhooks"))
        }
        WebhooksCommand::Test { name } => {
            let response = post(&name, "test")?;
            let WebhookTestResponse { node_id, error, .. } = response.parse()?;
            if let Some(error) = error {
                return Err(CliError::Failed(format!(
                    "node {node_id} failed to deliver the test message: {}",
                    escape_text(&error)
                )));
            }
            let text = format!("node {node_id} delivered the test message");
            (response, text)
        }
        WebhooksCommand::Headers { name, source } => {
            let headers = read_headers(console, &source)?;
            let count = headers.len();
            let text = format!("custom headers for {}: {count}", escape_text(&name));
            let request = WebhookHeadersRequest { headers };
            (client.post(&path(&name, "headers"), &request)?, text)
        }
        WebhooksCommand::Next { name } => {
            let response = client.get(&path(&name, "next"))?;
            let text = describe_queued_messages(&name, &response.parse()?);
            (response, text)
        }
        WebhooksCommand::Skip { name, id } => {
            let text = if id.ends_with("_dropped") {
                "the message was skipped, so the receiver will not be notified of the gap"
            } else {
                "the message was skipped; the receiver gets events.dropped next"
            };
            let response = client.post(&path(&name, "skip"), &SkipRequest { id })?;
            (response, text.to_owned())
        }
        WebhooksCommand::Resume { name } => (
            post(&name, "resume")?,
            format!("{} is resumed", escape_text(&name)),
        ),
        WebhooksCommand::Remove { name } => (
            client.delete(&format!("{PATH}/{}", encode_segment(&name)))?,
            format!("{} is removed", escape_text(&name)),
        ),
    };
    response.print_warnings(console);
    console.print(if target.json { &response.text } else { &text })
}

fn read_headers(
    console: &mut Console<'_>,
    source: &HeaderArgs,
) -> Result<BTreeMap<String, String>, CliError> {
    let mut read = |file: Option<&Path>| file.map(|path| read_text(console, path)).transpose();
    let lines = read(source.file.as_deref())?;
    let basic = read(source.basic_file.as_deref())?;
    parse_headers(lines.as_deref(), basic.as_deref())
        .map_err(|message| CliError::Usage(message.to_owned()))
}

/// Parses custom headers. Errors never quote the input, because it contains secrets.
fn parse_headers(
    lines: Option<&str>,
    basic: Option<&str>,
) -> Result<BTreeMap<String, String>, &'static str> {
    let basic = basic.map(|credentials| credentials.trim_end_matches(['\r', '\n']));
    if basic.is_some_and(|credentials| !credentials.contains(':') || credentials.contains('\n')) {
        return Err("--basic-file must contain a single line in the form USER:PASSWORD");
    }
    if lines.is_some_and(|text| text.trim().is_empty()) {
        return Err("--file contains no headers; to remove all headers, use --clear");
    }
    let basic =
        basic.map(|credentials| format!("Authorization: Basic {}", STANDARD.encode(credentials)));
    let header_lines = lines
        .into_iter()
        .flat_map(str::lines)
        .chain(basic.as_deref());
    let mut headers = BTreeMap::new();
    for line in header_lines.filter(|line| !line.trim().is_empty()) {
        let (name, value) = line
            .split_once(':')
            .ok_or("each line of --file must be NAME: VALUE")?;
        let name = name.trim().to_ascii_lowercase();
        let value = value.trim().to_owned();
        if headers.insert(name, value).is_some() {
            return Err("a header appears twice; join its values with a comma");
        }
    }
    Ok(headers)
}

fn describe_queued_messages(name: &str, NextMessages { messages }: &NextMessages) -> String {
    let Some(first) = messages.first() else {
        return "no messages are queued".to_owned();
    };
    let paragraphs = messages.iter().map(|message| {
        let (id, body) = (escape_text(&message.id), escape_text(&message.body));
        format!("{id}\n{body}\n\n")
    });
    let (name, id) = (escape_text(name), escape_text(&first.id));
    let skip_hint = format!("To skip this, run: curfew webhooks skip {name} {id}");
    paragraphs.chain([skip_hint]).collect()
}

fn deliver_secret(
    console: &mut Console<'_>,
    output: KeyOutput,
    response: Result<NodeResponse, CliError>,
) -> Result<(), CliError> {
    const RECOVERY_HINT: &str = "generate a new one with `curfew webhooks rotate`";
    let response = response.inspect_err(|error| {
        if error.is_outcome_unknown() {
            console.eprint(&format!(
                "the webhook may have a new secret that was not delivered; {RECOVERY_HINT}"
            ));
        }
    })?;
    response.print_warnings(console);
    let secret = response.parse::<WebhookSecretResponse>()?.secret;
    match output {
        KeyOutput::Json => return console.print(&response.text),
        KeyOutput::Terminal | KeyOutput::Pipe => console.print(&escape_text(&secret))?,
        KeyOutput::File(path, file) => {
            let path = path.display();
            file.write(&Secret::new(secret)).map_err(|error| {
                CliError::Failed(format!(
                    "the secret is lost, because {path} cannot be written: {error}; {RECOVERY_HINT}"
                ))
            })?;
            console.print(&format!("the secret is in {path}"))?;
        }
    }
    console.eprint("give the secret to the receiver; it cannot be shown again. Then run `curfew webhooks test`");
    Ok(())
}

fn describe_webhook(webhook: &WebhookView) -> String {
    let state = match &webhook.paused {
        _ if webhook.disabled => "disabled".to_owned(),
        Some(reason) => format!("paused ({})", format_value(reason)),
        None if webhook.attempts.is_failing => "failing".to_owned(),
        None => "active".to_owned(),
    };
    let application = webhook.application.as_deref().unwrap_or("all");
    Details::default()
        .value("webhook", &webhook.name)
        .value("URL", &webhook.url)
        .value("application", &application)
        .list("headers", &webhook.headers)
        .text("state", state)
        .value("backlog", &webhook.backlog)
        .optional("oldest message", webhook.backlog_since.as_ref())
        .optional("dropped messages", webhook.has_dropped.then_some(true))
        .attempts(&webhook.attempts)
        .render()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_header_and_basic_auth_files() {
        let headers = parse_headers(Some("X-Team : a:b\r\n\r\n"), Some("ada:p:w \r\n")).unwrap();
        let expected = [("authorization", "Basic YWRhOnA6dyA="), ("x-team", "a:b")];
        assert!(
            headers
                .iter()
                .map(|(name, value)| (&**name, &**value))
                .eq(expected)
        );
        for (lines, basic) in [
            (Some("s3cret"), None),
            (Some("\n"), None),
            (None, Some("s3cret")),
            (Some("authorization: a"), Some("a:b")),
        ] {
            assert!(parse_headers(lines, basic).is_err(), "{lines:?} {basic:?}");
        }
    }
}
