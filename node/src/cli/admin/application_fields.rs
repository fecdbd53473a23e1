//! `curfew applications fields`, and the summary of what Curfew detects in stored sessions.

use super::api_keys::admin_client;
use super::output::Details;
use crate::cli::Console;
use crate::cli::args::{FieldsArgs, KeyRuleArgs, TargetArgs};
use crate::cli::error::CliError;
use crate::cli::terminal::prompt;
use crate::cli::terminal::render::{self, escape_text, format_value};
use curfew_http::types::{
    FieldsRequest, FieldsView, KeyMovesView, KeysView, NonSessionKeysView, StoreReport, shell_quote,
};

pub(crate) fn run(
    console: &mut Console<'_>,
    target: &TargetArgs,
    application_path: &str,
    args: &FieldsArgs,
) -> Result<(), CliError> {
    let if_specified =
        |paths: &Vec<String>| (args.clear || !paths.is_empty()).then(|| paths.clone());
    let keys = &args.keys;
    let mut request = FieldsRequest {
        user: if_specified(&args.user),
        browser: if_specified(&args.browser),
        address: if_specified(&args.address),
        tag: if_specified(&args.tag),
        plain: (keys.clear_plain || !keys.plain.is_empty() || !keys.except.is_empty()).then(|| {
            NonSessionKeysView {
                patterns: keys.plain.clone(),
                exceptions: keys.except.clone(),
            }
        }),
        end_logins: keys.end_logins.then_some(true),
        plain_quota_bytes: keys.quota_mib.map(|mib| u64::from(mib) << 20),
        new_key_at_login: keys.new_key_at_login,
        quarantine_ms: keys.quarantine,
        no_logins: args.no_logins,
        dry_run: None,
    };
    let has_changes = request != FieldsRequest::default();
    let client = admin_client(target)?;
    let path = format!("{application_path}/fields");
    if request.plain.is_some() {
        request.dry_run = Some(true);
        let preview: FieldsView = client.post(&path, &request)?.parse()?;
        if let Some(moves) = &preview.keys.moves {
            confirm_reclassification(console, keys, moves)?;
        }
        request.dry_run = None;
    }
    let response = if has_changes {
        client.post(&path, &request)?
    } else {
        client.get(&path)?
    };
    response.print_warnings(console);
    if target.json {
        return console.print(&response.text);
    }
    let view: FieldsView = response.parse()?;
    console.print(&report_lines(&view.stored).join("\n"))?;
    console.print(&format_settings(&view))?;
    if !has_changes {
        console.print(&format_field_names(&view))?;
        console.print(&format_key_patterns(&view.keys))?;
    }
    if !has_changes
        && !view.names.is_empty()
        && view.stored.with_user == 0
        && !view.stored.has_visible_users
        && !view.stored.has_no_logins
        && view.proposed.user.is_empty()
    {
        console.print(&format!(
            "\nNo field name looks like a user ID. If one of these fields identifies the user, run:\n  curfew applications fields {} --user FIELD",
            quote(&args.name)
        ))?;
    }
    suggest_command(&args.name, &view).map_or(Ok(()), |command| console.print(&command))?;
    let may_have_non_session_keys = view.stored.unreadable > 0;
    if !has_changes && may_have_non_session_keys && view.keys.proposed_plain.patterns.is_empty() {
        let name = quote(&args.name);
        console.print(&format!(
            "\nIf some of these keys are not sessions, declare them with a pattern that does not match any session:\n  curfew applications fields {name} --plain 'PREFIX*'\nIf a value consists of only the user ID, run:\n  curfew applications fields {name} --user 'PREFIX*=$'"
        ))?;
    }
    for token in &view.unlinked_id_tokens {
        console.print(&format!(
            "\nSome logins contain an ID token that is not linked to an identity provider. Check that only a login sets it, then run:\n  {}",
            escape_text(&token.command)
        ))?;
    }
    Ok(())
}

/// Shows how the new patterns reclassify stored keys, and asks for confirmation if that affects
/// which keys a logout revokes.
fn confirm_reclassification(
    console: &mut Console<'_>,
    args: &KeyRuleArgs,
    moves: &KeyMovesView,
) -> Result<(), CliError> {
    let logins = match (moves.logins_to_plain, args.end_logins) {
        (0, _) => String::new(),
        (count, true) => format!(
            "\nOf these, {count} have a user. They will be revoked, and their values discarded."
        ),
        (count, false) => format!(
            "\nOf these, {count} have a user. Revocations will no longer affect them. If they are logins, narrow the patterns or add --end-logins."
        ),
    };
    let text = format!(
        "Sessions that become non-session keys: {}{logins}\nNon-session keys that become sessions and expire under the policy: {}",
        moves.to_plain, moves.to_sessions
    );
    if !args.yes && moves.logins_to_plain + moves.to_sessions > 0 {
        return prompt::confirm(console, &text);
    }
    console.eprint(&text);
    Ok(())
}

/// Returns the report's summary line, followed by its warnings.
pub(crate) fn report_lines(report: &StoreReport) -> Vec<String> {
    let warnings = report
        .warnings
        .iter()
        .map(|warning| format!("  {}", escape_text(warning)));
    std::iter::once(escape_text(&report.summary))
        .chain(warnings)
        .collect()
}

fn format_settings(view: &FieldsView) -> String {
    let user = match (&*view.user, &*view.default_user) {
        ([], []) if view.stored.has_no_logins => {
            "none, because the application has no logins".to_owned()
        }
        ([], []) => "the framework's login, or a field with a common name".to_owned(),
        ([], default) => format!("{} (redis.user_fields)", format_value(&default)),
        (configured, _) => format_value(&configured),
    };
    let keys = &view.keys;
    let has_non_session_patterns = !keys.plain.patterns.is_empty();
    let quota = format!(
        "{} of {} MiB used",
        keys.plain_bytes.div_ceil(1 << 20),
        keys.plain_quota_bytes >> 20
    );
    Details::default()
        .text("user", user)
        .list("user IDs look like", &view.example_users)
        .value("browser", &view.browser)
        .value("address", &view.address)
        .list("tag", &view.tag)
        .list("in no session", &view.unmatched)
        .list("plain keys", &keys.plain.patterns)
        .list("except", &keys.plain.exceptions)
        .text("quota", has_non_session_patterns.then_some(quota))
        .text(
            "quarantine",
            format!(
                "{} after {}",
                format_duration(keys.quarantine_ms),
                if keys.quarantines_logouts {
                    "a logout or revocation"
                } else {
                    "a revocation"
                }
            ),
        )
        .optional("new key at login", keys.new_key_at_login)
        .render()
}

fn format_key_patterns(keys: &KeysView) -> String {
    let table = render::list(
        &keys.shapes,
        &[
            ("keys", |row| format_value(&row.pattern)),
            ("sessions", |row| format_value(&row.keys)),
            ("known logins", |row| format_value(&row.with_user)),
            ("without a lifetime", |row| {
                format_value(&row.without_lifetime)
            }),
        ],
    );
    let heading = if keys.has_more_shapes {
        "most common key patterns"
    } else {
        "key patterns"
    };
    format!("\nThe {heading}:\n{table}")
}

fn format_field_names(view: &FieldsView) -> String {
    if view.names.is_empty() && view.has_more_names {
        return "\nNo field is shown, because each name has digits or random parts and may be data. If the user ID is in one of them, end the path with *, as in --user 'app_user*'.".to_owned();
    }
    let table = render::list(
        &view.names,
        &[
            ("field", |field| format_value(&field.path)),
            ("sessions", |field| format_value(&field.sessions)),
        ],
    );
    let heading = if view.has_more_names {
        "Some of the fields"
    } else {
        "The fields"
    };
    format!("\n{heading} in {} of the sessions:\n{table}", view.sampled)
}

/// Suggests a command that applies the proposed settings, if any are missing.
fn suggest_command(application: &str, view: &FieldsView) -> Option<String> {
    let proposed = &view.proposed;
    let proposed = [
        ("user", &view.user, proposed.user.as_slice()),
        ("browser", &view.browser, proposed.browser.as_slice()),
        ("address", &view.address, proposed.address.as_slice()),
    ];
    let missing = proposed.into_iter().filter(|(flag, configured, paths)| {
        let matches_no_users =
            *flag == "user" && view.stored.with_user == 0 && !view.stored.has_visible_users;
        configured.is_empty()
            || matches_no_users && paths.iter().any(|path| !configured.contains(path))
    });
    let flags = missing.flat_map(|(flag, _, paths)| {
        (paths.iter()).map(move |path| format!(" --{flag} {}", quote(path)))
    });
    let fields: String = flags.collect();
    let plain = pattern_flags(&view.keys);
    let user_check = "only a completed login sets the user field, because it will also get JWTs";
    let plain_check = "no session matches the --plain patterns";
    let check = match (fields.starts_with(" --user"), !plain.is_empty()) {
        (true, true) => format!("Check that {user_check}, and that {plain_check}, then run"),
        (true, false) => format!("Check that {user_check}, then run"),
        (false, true) => format!("Check that {plain_check}, then run"),
        (false, false) if fields.is_empty() => return None,
        (false, false) => "To identify devices, run".to_owned(),
    };
    Some(format!(
        "\nThis suggestion is based on the names. {check}:\n  curfew applications fields {}{fields}{plain}",
        quote(application)
    ))
}

/// The flags replace all existing patterns, so the suggestion includes the current ones.
fn pattern_flags(keys: &KeysView) -> String {
    let (plain, new) = (&keys.plain, &keys.proposed_plain);
    let lists = [
        ("plain", &plain.patterns, &new.patterns),
        ("except", &plain.exceptions, &new.exceptions),
    ];
    let flags = lists.into_iter().flat_map(|(flag, old, new)| {
        let patterns = old
            .iter()
            .chain(new.iter().filter(|pattern| !old.contains(pattern)));
        patterns.map(move |pattern| format!(" --{flag} {}", quote(pattern)))
    });
    flags.filter(|_| !new.patterns.is_empty()).collect()
}

fn format_duration(ms: u64) -> String {
    match ms % 1_000 {
        0 => format!("{}s", ms / 1_000),
        _ => format!("{ms}ms"),
    }
}

fn quote(text: &str) -> String {
    shell_quote(&escape_text(text))
}
