//! `curfew applications fields`, and the summary of what Curfew detects in stored sessions.

use super::api_keys::client;
use crate::cli::Console;
use crate::cli::args::{FieldsArgs, KeyRuleArgs, TargetArgs};
use crate::cli::error::CliError;
use crate::cli::terminal::ask;
use crate::cli::terminal::show::{self, clean, word};
use curfew_http::types::{
    FieldsRequest, FieldsShape, KeysShape, MovesShape, PlainKeysShape, StoreReport, shell_word,
};

pub(crate) fn run(
    console: &mut Console<'_>,
    target: &TargetArgs,
    application: &str,
    args: &FieldsArgs,
) -> Result<(), CliError> {
    let given = |paths: &Vec<String>| (args.clear || !paths.is_empty()).then(|| paths.clone());
    let keys = &args.keys;
    let mut change = FieldsRequest {
        user: given(&args.user),
        browser: given(&args.browser),
        address: given(&args.address),
        plain: (keys.clear_plain || !keys.plain.is_empty()).then(|| PlainKeysShape {
            patterns: keys.plain.clone(),
            exceptions: keys.except.clone(),
        }),
        end_logins: keys.end_logins.then_some(true),
        plain_quota_bytes: keys.quota_mib.map(|it| u64::from(it) << 20),
        new_key_at_login: keys.new_key_at_login,
        quarantine_ms: keys.quarantine,
        dry_run: None,
    };
    let changes = [&change.user, &change.browser, &change.address]
        .iter()
        .any(|it| it.is_some())
        || change.plain.is_some()
        || change.plain_quota_bytes.is_some()
        || change.quarantine_ms.is_some()
        || change.new_key_at_login.is_some();
    let (client, path) = (client(target)?, format!("{application}/fields"));
    if change.plain.is_some() {
        change.dry_run = Some(true);
        let planned: FieldsShape = client.post(&path, &change)?.read()?;
        planned
            .keys
            .moves
            .map_or(Ok(()), |it| confirm_moves(console, keys, &it))?;
        change.dry_run = None;
    }
    let answer = if changes {
        client.post(&path, &change)?
    } else {
        client.get(&path)?
    };
    if target.json {
        return console.print(&answer.text);
    }
    let shape: FieldsShape = answer.read()?;
    console.print(&report_lines(&shape.stored).join("\n"))?;
    console.print(&settings(&shape))?;
    if !changes {
        console.print(&names(&shape))?;
        console.print(&shapes(&shape.keys))?;
    }
    if !changes
        && !shape.names.is_empty()
        && shape.stored.with_user == 0
        && !shape.stored.has_visible_users
        && shape.proposed.user.is_empty()
    {
        console.print(&format!(
            "\nNo field name looks like a user ID. If one of these fields identifies the user, run:\n  curfew applications fields {} --user FIELD",
            quoted(&args.name)
        ))?;
    }
    proposal(&args.name, &shape).map_or(Ok(()), |command| console.print(&command))?;
    let command = format!("curfew applications fields {}", quoted(&args.name));
    if let Some(quarantine) = shape.keys.proposed_quarantine_ms.map(duration) {
        console.print(&format!("\nA request in flight may undo a logout in this application. To prevent that, run:\n  {command} --quarantine {quarantine}"))?;
    }
    if shape.keys.proposes_new_key_at_login {
        console.print(&format!("\nYou can also block late saves however slow they are, but this locks out any browser that keeps its session ID. Check that each login gets a new session ID, even after a revocation, then run:\n  {command} --new-key-at-login"))?;
    }
    let is_doubtful = shape.stored.without_lifetime + shape.stored.unreadable > 0;
    if !changes && is_doubtful && shape.keys.proposed_plain.patterns.is_empty() {
        let name = quoted(&args.name);
        console.print(&format!(
            "\nIf some of these keys are not sessions, declare them with a pattern that does not match any session:\n  curfew applications fields {name} --plain 'PREFIX*'\nIf a value consists of only the user ID, run:\n  curfew applications fields {name} --user 'PREFIX*=$'"
        ))?;
    }
    for token in &shape.unlinked_id_tokens {
        console.print(&format!(
            "\nSome logins contain an ID token that is not linked to an identity provider. Check that only a login sets it, then run:\n  {}",
            clean(&token.command)
        ))?;
    }
    Ok(())
}

/// Shows how the new patterns reclassify stored keys, and asks for confirmation if that affects
/// which keys a logout revokes.
fn confirm_moves(
    console: &mut Console<'_>,
    args: &KeyRuleArgs,
    moves: &MovesShape,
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
        return ask::confirm(console, &text);
    }
    console.note(&text);
    Ok(())
}

/// Returns the report's summary line, followed by its warnings.
pub(crate) fn report_lines(report: &StoreReport) -> Vec<String> {
    let warnings = report.warnings.iter().map(|it| format!("  {}", clean(it)));
    std::iter::once(clean(&report.summary))
        .chain(warnings)
        .collect()
}

fn settings(shape: &FieldsShape) -> String {
    let user = match (&*shape.user, &*shape.default_user) {
        ([], []) => "the framework's login".to_owned(),
        ([], default) => format!("{} (redis.user_fields)", word(&default)),
        (own, _) => word(&own),
    };
    let keys = &shape.keys;
    let has_plain = !keys.plain.patterns.is_empty();
    let quota = format!(
        "{} of {} MiB used",
        keys.plain_bytes.div_ceil(1 << 20),
        keys.plain_quota_bytes >> 20
    );
    let listed = |all: &Vec<String>| (!all.is_empty()).then(|| word(all));
    show::present([
        ("user", Some(user)),
        ("browser", Some(word(&shape.browser))),
        ("address", Some(word(&shape.address))),
        ("in no session", listed(&shape.unmatched)),
        ("plain keys", listed(&keys.plain.patterns)),
        ("except", listed(&keys.plain.exceptions)),
        ("quota", has_plain.then_some(quota)),
        (
            "quarantine",
            (keys.quarantine_ms > 0).then(|| duration(keys.quarantine_ms)),
        ),
        (
            "new key at login",
            keys.new_key_at_login.map(|it| word(&it)),
        ),
    ])
}

fn shapes(keys: &KeysShape) -> String {
    let table = show::list(
        &keys.shapes,
        &[
            ("keys", |it| word(&it.pattern)),
            ("sessions", |it| word(&it.keys)),
            ("known logins", |it| word(&it.with_user)),
            ("without a lifetime", |it| word(&it.without_lifetime)),
        ],
    );
    let which = if keys.has_more_shapes {
        "most common key patterns"
    } else {
        "key patterns"
    };
    format!("\nThe {which}:\n{table}")
}

fn names(shape: &FieldsShape) -> String {
    let table = show::list(
        &shape.names,
        &[
            ("field", |it| word(&it.path)),
            ("sessions", |it| word(&it.sessions)),
        ],
    );
    let which = if shape.has_more_names {
        "The most common fields"
    } else {
        "The fields"
    };
    format!("\n{which} in {} of the sessions:\n{table}", shape.sampled)
}

/// Suggests a command that applies the proposed settings, if any are missing.
fn proposal(application: &str, shape: &FieldsShape) -> Option<String> {
    let proposed = &shape.proposed;
    let proposed = [
        ("user", &shape.user, proposed.user.as_slice()),
        ("browser", &shape.browser, proposed.browser.as_slice()),
        ("address", &shape.address, proposed.address.as_slice()),
    ];
    let needed = proposed.into_iter().filter(|(flag, set, paths)| {
        let finds_nobody =
            *flag == "user" && shape.stored.with_user == 0 && !shape.stored.has_visible_users;
        set.is_empty() || finds_nobody && paths.iter().any(|it| !set.contains(it))
    });
    let flags = needed.flat_map(|(flag, _, paths)| {
        (paths.iter()).map(move |path| format!(" --{flag} {}", quoted(path)))
    });
    let (fields, plain): (String, _) = (flags.collect(), plain_flags(&shape.keys));
    let flags = format!("{fields}{plain}");
    (!flags.is_empty()).then(|| {
        let checks = [
            (
                fields.starts_with(" --user"),
                "only a login sets the user field",
            ),
            (!plain.is_empty(), "no session matches the --plain patterns"),
        ];
        let checks: Vec<_> = checks
            .iter()
            .filter_map(|(is_due, it)| is_due.then_some(*it))
            .collect();
        let check = match checks.is_empty() {
            true => "To identify devices, run".to_owned(),
            false => format!("Check that {}, then run", checks.join(", and that ")),
        };
        format!(
            "\nThis suggestion is based on the names. {check}:\n  curfew applications fields {}{flags}",
            quoted(application)
        )
    })
}

/// The flags replace all existing patterns, so the suggestion includes the current ones.
fn plain_flags(
    KeysShape {
        plain,
        proposed_plain: new,
        ..
    }: &KeysShape,
) -> String {
    let lists = [
        ("plain", &plain.patterns, &new.patterns),
        ("except", &plain.exceptions, &new.exceptions),
    ];
    let flags = lists.into_iter().flat_map(|(flag, old, new)| {
        let all = old.iter().chain(new.iter().filter(|it| !old.contains(it)));
        all.map(move |pattern| format!(" --{flag} {}", quoted(pattern)))
    });
    flags.filter(|_| !new.patterns.is_empty()).collect()
}

fn duration(ms: u64) -> String {
    match ms % 1_000 {
        0 => format!("{}s", ms / 1_000),
        _ => format!("{ms}ms"),
    }
}

fn quoted(text: &str) -> String {
    shell_word(&clean(text))
}
