//! `curfew policy get|settings|set|diff`.

use super::api_keys::admin_client;
use super::saved_policy;
use crate::cli::Console;
use crate::cli::args::{PolicyArgs, PolicyChangeArgs, PolicyCommand, parse_duration};
use crate::cli::client::http::{NodeClient, NodeResponse};
use crate::cli::client::target::read_text;
use crate::cli::error::CliError;
use crate::cli::terminal::prompt;
use crate::cli::terminal::render::{self, escape_text, format_value};
use curfew_http::types::{PolicyResponse, SettingList, SettingView};
use curfew_service::json::parse_value;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::path::Path;

const PATH: &str = "/admin/v1/policy";
/// The rows above the settings in the output of `curfew policy get`.
const HEADER_ROWS: [&str; 3] = ["version", "since", "position"];
/// The suffixes of the settings that are durations, each with its unit in milliseconds.
const DURATION_SUFFIXES: [(&str, u64); 3] =
    [("_ms", 1), ("_seconds", 1_000), ("_days", 86_400_000)];

pub(crate) fn run(console: &mut Console<'_>, args: PolicyArgs) -> Result<(), CliError> {
    let client = admin_client(&args.target)?;
    let json = args.target.json;
    match args.command {
        PolicyCommand::Get => get(console, &client, json),
        PolicyCommand::Settings => list_settings(console, &client, json),
        PolicyCommand::Set {
            change,
            if_version,
            yes,
        } => {
            let body = build_body(console, &client, &change)?;
            if !yes && console.input.is_interactive() {
                let preview: PolicyResponse =
                    dry_run(&client, body.clone(), if_version)?.parse()?;
                confirm_shortening(console, preview.sessions_shortened)?;
            }
            set(console, &client, json, &body, if_version)
        }
        PolicyCommand::Diff { change } => diff(console, &client, json, &change),
    }
}

fn get(console: &mut Console<'_>, client: &NodeClient, json: bool) -> Result<(), CliError> {
    let response = client.get(PATH)?;
    if json {
        return console.print(&response.text);
    }
    let view: PolicyResponse = response.parse()?;
    let header = [
        format_value(&view.version),
        format_value(&view.since),
        format_value(&view.position),
    ];
    let settings = view.policy.iter();
    let settings = settings.map(|(name, value)| (name.as_str(), format_setting(value)));
    let rows = HEADER_ROWS.into_iter().zip(header).chain(settings);
    console.print(&render::format_table(&render::named_values(rows)))?;
    for previous_limits in view.lingering {
        console.eprint(&format!(
            "larger values from an earlier policy still apply until {}: leeway_seconds {}, max_staleness_ms {} (0 means not applicable)",
            previous_limits.until.0, previous_limits.leeway_seconds, previous_limits.max_staleness_ms
        ));
    }
    Ok(())
}

fn list_settings(
    console: &mut Console<'_>,
    client: &NodeClient,
    json: bool,
) -> Result<(), CliError> {
    let response = client.get(&format!("{PATH}/settings"))?;
    if json {
        return console.print(&response.text);
    }
    let SettingList { settings } = response.parse()?;
    console.print(&render::list(
        &settings,
        &[
            ("setting", |setting| format_value(&setting.name)),
            ("what it does", |setting| format_value(&setting.help)),
            ("allowed", describe_bounds),
        ],
    ))
}

fn describe_bounds(setting: &SettingView) -> String {
    let mut text = match (setting.minimum, setting.maximum) {
        (Some(min), Some(max)) => format!("{min} to {max} {}", format_value(&setting.unit)),
        _ => setting.unit.as_deref().map(escape_text).unwrap_or_default(),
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
    body: &Map<String, Value>,
    if_version: Option<u64>,
) -> Result<(), CliError> {
    let response = client.patch(PATH, body, if_version)?;
    let view = response.parse()?;
    if json {
        show_warnings(console, &view);
        return console.print(&response.text);
    }
    show_changes(console, &view)?;
    let version = view.version;
    let position = format_value(&view.position);
    console.eprint(&format!(
        "the policy is at version {version}, position {position}"
    ));
    Ok(())
}

/// Previews the change. Exits with status 1 if anything would change, or 2 on error.
fn diff(
    console: &mut Console<'_>,
    client: &NodeClient,
    json: bool,
    change: &PolicyChangeArgs,
) -> Result<(), CliError> {
    let body = build_body(console, client, change).map_err(CliError::into_diff_error)?;
    let response = dry_run(client, body, None).map_err(CliError::into_diff_error)?;
    let view: PolicyResponse = response.parse().map_err(CliError::into_diff_error)?;
    if json {
        console.print(&response.text)?;
    } else {
        show_changes(console, &view)?;
    }
    if view.changed.is_some_and(|changes| !changes.is_empty()) {
        Err(CliError::DifferencesFound)
    } else {
        Ok(())
    }
}

fn dry_run(
    client: &NodeClient,
    mut body: Map<String, Value>,
    if_version: Option<u64>,
) -> Result<NodeResponse, CliError> {
    body.insert("dry_run".to_owned(), json!(true));
    client.patch(PATH, &body, if_version)
}

/// Asks before a change that would shorten this many sessions.
pub(super) fn confirm_shortening(
    console: &mut Console<'_>,
    count: Option<u64>,
) -> Result<(), CliError> {
    let Some(count) = count else { return Ok(()) };
    let message = format!(
        "Existing sessions that the new maximum age will shorten: {count}\nChanging the policy back won't restore their lifetimes."
    );
    prompt::confirm(console, &message)
}

fn show_warnings(console: &mut Console<'_>, response: &PolicyResponse) {
    for effect in &response.effects {
        console.eprint(&escape_text(&format!("note: {effect}")));
    }
    for warning in &response.warnings {
        console.eprint(&escape_text(&format!("warning: {warning}")));
    }
}

fn show_changes(console: &mut Console<'_>, response: &PolicyResponse) -> Result<(), CliError> {
    let changes = response.changed.as_deref().unwrap_or_default();
    if changes.is_empty() {
        console.eprint("nothing differs from the current policy");
        return Ok(());
    }
    console.print(&render::list(
        changes,
        &[
            ("setting", |change| format_value(&change.name)),
            ("is", |change| format_setting(&change.from)),
            ("wanted", |change| format_setting(&change.to)),
        ],
    ))?;
    show_warnings(console, response);
    Ok(())
}

/// Formats a setting the way `set` accepts it.
fn format_setting(value: &Value) -> String {
    match value {
        Value::String(text) => escape_text(text),
        other => escape_text(&other.to_string()),
    }
}

/// Builds the request body. Settings from the command line override those from the file.
fn build_body(
    console: &mut Console<'_>,
    client: &NodeClient,
    change: &PolicyChangeArgs,
) -> Result<Map<String, Value>, CliError> {
    let mut body = match &change.file {
        Some(file) => read_policy_file(console, file)?,
        None => Map::new(),
    };
    if let Some(preset) = &change.preset {
        body.insert("preset".to_owned(), json!(preset));
    }
    if saved_policy::is_from_earlier_release(&body) {
        let current: PolicyResponse = client.get(PATH)?.parse()?;
        saved_policy::add_later_settings(&mut body, &current.policy);
    }
    let mut seen_names = BTreeSet::new();
    for pair in &change.settings {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| CliError::Usage(format!("{pair:?} is not KEY=VALUE")))?;
        if !seen_names.insert(name) {
            return Err(CliError::Usage(format!("{name} is set twice")));
        }
        let mut value = parse_setting(value);
        let unit = DURATION_SUFFIXES
            .iter()
            .find(|(suffix, _)| name.ends_with(suffix));
        if let (Some((_, unit_ms)), Some(text)) = (unit, value.as_str())
            && text.starts_with(|first: char| first.is_ascii_digit())
        {
            let invalid = |reason| CliError::Usage(format!("{name}: {text:?} {reason}"));
            value = parse_duration(text, *unit_ms).map_err(invalid)?.into();
        }
        body.insert(name.to_owned(), value);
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
fn read_policy_file(
    console: &mut Console<'_>,
    file: &Path,
) -> Result<Map<String, Value>, CliError> {
    let text = read_text(console, file)?;
    if let Some(settings) = parse_table(&text) {
        return Ok(settings);
    }
    let usage_error = |message: &str| CliError::Usage(format!("{}: {message}", file.display()));
    let Value::Object(mut fields) = parse_value(text.as_bytes())
        .map_err(|error| usage_error(&describe_json_error(&text, &error)))?
    else {
        return Err(usage_error("is not a JSON object"));
    };
    match fields.remove("policy") {
        None => Ok(fields),
        Some(Value::Object(policy)) => Ok(policy),
        Some(_) => Err(usage_error("the policy field is not a JSON object")),
    }
}

/// Parses the table that [`get`] prints. Returns `None` for any other format.
fn parse_table(text: &str) -> Option<Map<String, Value>> {
    let rows: Vec<(&str, &str)> = text
        .trim()
        .lines()
        .map(|line| line.split_once("  "))
        .collect::<Option<_>>()?;
    let names = rows.iter().map(|(name, _)| *name);
    let settings = || {
        rows.iter()
            .skip(HEADER_ROWS.len())
            .map(|(name, value)| ((*name).to_owned(), parse_setting(value.trim())))
    };
    names
        .take(HEADER_ROWS.len())
        .eq(HEADER_ROWS)
        .then(|| settings().collect())
}

/// Parses a value as JSON, falling back to a string so that `RS256` needs no quotes.
fn parse_setting(value: &str) -> Value {
    serde_json::from_str(value).unwrap_or_else(|_| Value::from(value))
}

/// Formats a JSON error, adding a hint if it was caused by a comment or the wrong kind of quotes.
fn describe_json_error(text: &str, error: &serde_json::Error) -> String {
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
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut console = Console {
            out: &mut out,
            err: &mut err,
            input: &mut &*bytes,
            is_terminal: false,
        };
        read_policy_file(&mut console, Path::new("-")).map_err(|error| error.to_string())
    }

    #[test]
    fn reads_policy_with_bom_or_utf16_encoding() {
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
    fn json_error_includes_line_and_hint() {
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
            let error = read(text.as_bytes()).unwrap_err();
            assert!(
                needles.iter().all(|needle| error.contains(needle)),
                "{text:?}: {error}"
            );
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes: Vec<u8>, text in "[{}\\[\\]\"',:/#a-z0-9\u{e4}\u{201c}\\n ]{0,40}") {
            let _ = (read(&bytes), read(text.as_bytes()));
        }
    }
}
