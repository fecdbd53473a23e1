//! `curfew policy get|settings|set|diff`.

use crate::cli::Console;
use crate::cli::args::{ChangeArgs, PolicyArgs, PolicyVerb};
use crate::cli::client::http::NodeClient;
use crate::cli::client::target::read_text;
use crate::cli::error::CliError;
use crate::cli::terminal::show::{self, clean, word};
use curfew_http::types::{PolicyAnswer, SettingList, SettingShape};
use curfew_service::json::read_value;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::path::Path;

const PATH: &str = "/admin/v1/policy";
/// The rows above the settings in the output of `curfew policy get`.
const HEAD: [&str; 3] = ["version", "since", "position"];

pub(crate) fn run(console: &mut Console<'_>, args: PolicyArgs) -> Result<(), CliError> {
    let client = NodeClient::new(args.target.admin()?, args.target.api_key()?);
    let json = args.target.json;
    match args.verb {
        PolicyVerb::Get => get(console, &client, json),
        PolicyVerb::Settings => settings(console, &client, json),
        PolicyVerb::Set { change, if_version } => set(console, &client, json, &change, if_version),
        PolicyVerb::Diff { change } => diff(console, &client, json, &change),
    }
}

fn get(console: &mut Console<'_>, client: &NodeClient, json: bool) -> Result<(), CliError> {
    let answer = client.get(PATH)?;
    if json {
        return console.print(&answer.text);
    }
    let shown: PolicyAnswer = answer.read()?;
    let head = [
        word(&shown.version),
        word(&shown.since),
        word(&shown.position),
    ];
    let settings = shown.policy.iter();
    let settings = settings.map(|(name, value)| (name.as_str(), setting(value)));
    let rows = HEAD.into_iter().zip(head).chain(settings);
    console.print(&show::text(&show::named_values(rows)))?;
    for wider in shown.lingering {
        console.note(&format!(
            "larger values from an earlier policy still apply until {}: leeway_seconds {}, max_staleness_ms {} (0 means not applicable)",
            wider.until.0, wider.leeway_seconds, wider.max_staleness_ms
        ));
    }
    Ok(())
}

fn settings(console: &mut Console<'_>, client: &NodeClient, json: bool) -> Result<(), CliError> {
    let answer = client.get(&format!("{PATH}/settings"))?;
    if json {
        return console.print(&answer.text);
    }
    let SettingList { settings } = answer.read()?;
    console.print(&show::list(
        &settings,
        &[
            ("setting", |it| word(&it.name)),
            ("what it does", |it| word(&it.help)),
            ("allowed", describe_bounds),
        ],
    ))
}

fn describe_bounds(setting: &SettingShape) -> String {
    let mut text = match (setting.minimum, setting.maximum) {
        (Some(least), Some(most)) => format!("{least} to {most} {}", word(&setting.unit)),
        _ => setting.unit.as_deref().map(clean).unwrap_or_default(),
    };
    if setting.nullable {
        text.push_str(", or null");
    }
    text
}

fn set(
    console: &mut Console<'_>,
    client: &NodeClient,
    json: bool,
    change: &ChangeArgs,
    if_version: Option<u64>,
) -> Result<(), CliError> {
    let answer = client.put(PATH, &body(console, change)?, if_version)?;
    if json {
        return console.print(&answer.text);
    }
    let shown = answer.read()?;
    show_changes(console, &shown)?;
    let (version, position) = (shown.version, word(&shown.position));
    console.note(&format!(
        "the policy is at version {version}, position {position}"
    ));
    Ok(())
}

/// Previews the change. Exits with status 1 if anything would change, or 2 on error.
fn diff(
    console: &mut Console<'_>,
    client: &NodeClient,
    json: bool,
    change: &ChangeArgs,
) -> Result<(), CliError> {
    let mut body = body(console, change)?;
    body.insert("dry_run".to_owned(), json!(true));
    let answer = client
        .put(PATH, &body, None)
        .map_err(CliError::not_compared)?;
    let shown: PolicyAnswer = answer.read().map_err(CliError::not_compared)?;
    if json {
        console.print(&answer.text)?;
    } else {
        show_changes(console, &shown)?;
    }
    if shown.changed.is_some_and(|changed| !changed.is_empty()) {
        Err(CliError::Differs)
    } else {
        Ok(())
    }
}

fn show_changes(console: &mut Console<'_>, answer: &PolicyAnswer) -> Result<(), CliError> {
    let changed = answer.changed.as_deref().unwrap_or_default();
    if changed.is_empty() {
        console.note("nothing differs from the current policy");
        return Ok(());
    }
    console.print(&show::list(
        changed,
        &[
            ("setting", |it| word(&it.name)),
            ("is", |it| setting(&it.from)),
            ("wanted", |it| setting(&it.to)),
        ],
    ))
}

/// Formats a setting the way `set` accepts it.
fn setting(value: &Value) -> String {
    match value {
        Value::String(text) => clean(text),
        other => clean(&other.to_string()),
    }
}

/// Builds the request body. Settings from the command line override those from the file.
fn body(console: &mut Console<'_>, change: &ChangeArgs) -> Result<Map<String, Value>, CliError> {
    let mut body = change
        .file
        .as_deref()
        .map(|file| from_file(console, file))
        .transpose()?
        .unwrap_or_default();
    if let Some(preset) = &change.preset {
        body.insert("preset".to_owned(), json!(preset));
    }
    let mut named = BTreeSet::new();
    for pair in &change.settings {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| CliError::Usage(format!("{pair:?} is not KEY=VALUE")))?;
        if !named.insert(name) {
            return Err(CliError::Usage(format!("{name} is set twice")));
        }
        body.insert(name.to_owned(), parse_setting(value));
    }
    if body.is_empty() {
        Err(CliError::Usage(
            "no settings to change: specify KEY=VALUE, --preset, or --file".to_owned(),
        ))
    } else {
        Ok(body)
    }
}

/// Reads a policy: settings as a JSON object, or the output of `curfew policy get`, with or without
/// `--json`.
fn from_file(console: &mut Console<'_>, file: &Path) -> Result<Map<String, Value>, CliError> {
    let text = read_text(console, file)?;
    if let Some(settings) = from_table(&text) {
        return Ok(settings);
    }
    let wrong = |what: &str| CliError::Usage(format!("{}: {what}", file.display()));
    let Value::Object(mut members) =
        read_value(text.as_bytes()).map_err(|error| wrong(&not_json(&text, &error)))?
    else {
        return Err(wrong("is not a JSON object"));
    };
    match members.remove("policy") {
        None => Ok(members),
        Some(Value::Object(policy)) => Ok(policy),
        Some(_) => Err(wrong("the policy field is not a JSON object")),
    }
}

/// Parses the table that [`get`] prints. Returns `None` for any other format.
fn from_table(text: &str) -> Option<Map<String, Value>> {
    let rows: Vec<(&str, &str)> = text
        .trim()
        .lines()
        .map(|line| line.split_once("  "))
        .collect::<Option<_>>()?;
    let names = rows.iter().map(|(name, _)| *name);
    let settings = || {
        rows.iter()
            .skip(HEAD.len())
            .map(|(name, value)| ((*name).to_owned(), parse_setting(value.trim())))
    };
    names
        .take(HEAD.len())
        .eq(HEAD)
        .then(|| settings().collect())
}

/// Parses a value as JSON, falling back to a string so that `RS256` needs no quotes.
fn parse_setting(value: &str) -> Value {
    serde_json::from_str(value).unwrap_or_else(|_| Value::from(value))
}

/// Formats a JSON error, adding a hint if it was caused by a comment or the wrong kind of quotes.
fn not_json(text: &str, error: &serde_json::Error) -> String {
    let line = text
        .lines()
        .nth(error.line().saturating_sub(1))
        .unwrap_or_default();
    let hint = match line
        .get(error.column().saturating_sub(1)..)
        .and_then(|rest| rest.chars().next())
    {
        Some('/' | '#') => ": JSON does not allow comments; remove them",
        Some('\'' | '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}') => {
            ": put names and strings in plain double quotes"
        }
        _ => "",
    };
    format!("is not a JSON object: {error}{hint}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(bytes: &[u8]) -> Result<Map<String, Value>, String> {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut console = Console {
            out: &mut out,
            err: &mut err,
            input: &mut &*bytes,
            is_terminal: false,
        };
        from_file(&mut console, Path::new("-")).map_err(|error| error.to_string())
    }

    #[test]
    fn policy_is_read_however_it_was_saved() {
        let text = "{\r\n  \"jwt_ttl_seconds\": 120\r\n}\r\n";
        let expected = read(text.as_bytes()).unwrap();
        assert_eq!(expected["jwt_ttl_seconds"], json!(120));
        let utf16: Vec<u8> = format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(
            read(format!("\u{feff}{text}").as_bytes()),
            Ok(expected.clone())
        );
        assert_eq!(read(&utf16), Ok(expected));
    }

    #[test]
    fn json_error_names_its_line() {
        for (text, needles) in [
            (
                "{\n // shorter\n \"jwt_ttl_seconds\": 120}",
                &["line 2", "does not allow comments"][..],
            ),
            (
                "{\n \u{201c}jwt_ttl_seconds\u{201d}: 120}",
                &["line 2", "plain double quotes"],
            ),
            (
                "{\n 'jwt_ttl_seconds': 120}",
                &["line 2", "plain double quotes"],
            ),
            (
                "{\"jwt_ttl_seconds\": 120,\n}",
                &["line 2", "trailing comma"],
            ),
            (
                "{\"jwt_ttl_seconds\": 120,\n\"jwt_ttl_seconds\": 60}",
                &["jwt_ttl_seconds", "more than once"],
            ),
            ("{\"a\": \"f\u{0}\"}", &["NUL"]),
        ] {
            let refusal = read(text.as_bytes()).unwrap_err();
            assert!(
                needles.iter().all(|needle| refusal.contains(needle)),
                "{text:?}: {refusal}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes: Vec<u8>, text in "[{}\\[\\]\"',:/#a-z0-9\u{e4}\u{201c}\\n ]{0,40}") {
            let _ = (read(&bytes), read(text.as_bytes()));
        }
    }
}
