//! `curfew apply`.

use super::api_keys::admin_client;
use super::declaration_file::{DeclarationFile, to_toml};
use super::policy::confirm_shortening;
use crate::cli::Console;
use crate::cli::args::ApplyArgs;
use crate::cli::client::http::{NodeClient, NodeResponse};
use crate::cli::error::CliError;
use crate::cli::terminal::render::escape_text;
use curfew_http::types::DeclarationResult;
use curfew_platform::clock::wait::{self, Deadline};
use std::path::Path;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn run(console: &mut Console<'_>, args: &ApplyArgs) -> Result<(), CliError> {
    let Some(path) = &args.file else {
        return export(console, args);
    };
    match apply(console, args, path) {
        Ok(result) if args.exit_code && !(result.changes.is_empty() && result.drift.is_empty()) => {
            Err(CliError::DifferencesFound)
        }
        Err(error) if args.exit_code => Err(error.into_diff_error()),
        result => result.map(drop),
    }
}

fn export(console: &mut Console<'_>, args: &ApplyArgs) -> Result<(), CliError> {
    let response = admin_client(&args.target)?.get("/admin/v1/apply")?;
    if args.target.json {
        console.print(&response.text)
    } else {
        console.print(to_toml(&response.parse()?)?.trim_end())
    }
}

fn apply(
    console: &mut Console<'_>,
    args: &ApplyArgs,
    path: &Path,
) -> Result<DeclarationResult, CliError> {
    let mut file = DeclarationFile::read(path, args.dry_run)?;
    if !args.dry_run && !args.yes && console.input.is_interactive() {
        let preview: DeclarationResult = send(console, args, &mut file, true)?.parse()?;
        confirm_shortening(console, preview.sessions_shortened)?;
    }
    let response = send(console, args, &mut file, args.dry_run)?;
    let result: DeclarationResult = response.parse()?;
    if args.target.json {
        return console.print(&response.text).map(|()| result);
    }
    for (objects, note) in [
        (&result.changes, ""),
        (&result.drift, "drift: "),
        (&result.kept, "not declared, keeps "),
    ] {
        for (object, fields) in objects {
            for field in fields {
                console.print(&escape_text(&format!("{object}: {note}{field}")))?;
            }
        }
    }
    for (objects, note) in [
        (&result.undeclared, "not declared, left unchanged"),
        (
            &result.not_compared,
            "not compared, because the secret is not available or your key lacks admin:write",
        ),
    ] {
        for object in objects {
            console.print(&escape_text(&format!("{object}: {note}")))?;
        }
    }
    for effect in &result.effects {
        console.eprint(&escape_text(&format!("note: {effect}")));
    }
    response.print_warnings(console);
    console.print(match (result.changes.is_empty(), args.dry_run) {
        (true, _) if !result.drift.is_empty() => "no changes can be made, but the drift remains",
        (true, _) if !result.not_compared.is_empty() => {
            "no changes are needed, unless a secret that was not compared has changed"
        }
        (true, _) => "no changes are needed",
        (false, true) => "dry run: no changes were made",
        (false, false) if result.drift.is_empty() => "the changes were applied",
        (false, false) => "the changes were applied, but the drift remains",
    })?;
    Ok(result)
}

fn send(
    console: &mut Console<'_>,
    args: &ApplyArgs,
    file: &mut DeclarationFile,
    is_dry_run: bool,
) -> Result<NodeResponse, CliError> {
    if let Some(fields) = file.body.as_object_mut() {
        fields.insert("dry_run".to_owned(), is_dry_run.into());
        fields.extend(args.force.then(|| ("force".to_owned(), true.into())));
    }
    let deadline = Deadline::after(Duration::from_secs(args.wait));
    // A node that is starting may not have written its CA file or root API key yet.
    let attempt = || {
        let client = NodeClient::for_confirmation(args.target.admin()?, args.target.api_key()?);
        client.post("/admin/v1/apply", &file.body)
    };
    loop {
        let error = match attempt() {
            Err(error) => error,
            response => return response,
        };
        if deadline.has_passed() || error.problem().is_some_and(|problem| problem.status < 500) {
            return Err(file.locate(error));
        }
        if !args.target.json {
            console.eprint(&format!("waiting: {error}"));
        }
        wait::sleep_thread(RETRY_INTERVAL);
    }
}
