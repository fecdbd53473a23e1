//! `curfew apply`.

use super::declaration_file::DeclarationFile;
use super::policy::confirm_shortening;
use crate::cli::Console;
use crate::cli::args::ApplyArgs;
use crate::cli::client::http::{NodeClient, NodeResponse};
use crate::cli::error::CliError;
use crate::cli::terminal::render::escape_text;
use curfew_http::types::DeclarationResult;
use curfew_platform::clock::wait::{self, Deadline};
use curfew_service::error::Kind;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn run(console: &mut Console<'_>, args: &ApplyArgs) -> Result<(), CliError> {
    let mut file = DeclarationFile::read(&args.file)?;
    if !args.dry_run && !args.yes && console.input.is_interactive() {
        let preview: DeclarationResult = send(console, args, &mut file, true)?.parse()?;
        confirm_shortening(console, preview.sessions_shortened)?;
    }
    let response = send(console, args, &mut file, args.dry_run)?;
    if args.target.json {
        return console.print(&response.text);
    }
    let result: DeclarationResult = response.parse()?;
    for (object, changes) in &result.changes {
        for change in changes {
            console.print(&escape_text(&format!("{object}: {change}")))?;
        }
    }
    for object in &result.undeclared {
        console.print(&escape_text(&format!(
            "{object}: not declared, left unchanged"
        )))?;
    }
    for warning in &result.warnings {
        console.eprint(&escape_text(&format!("warning: {warning}")));
    }
    console.print(match (result.changes.is_empty(), args.dry_run) {
        (true, _) => "no changes are needed",
        (false, true) => "dry run: no changes were made",
        (false, false) => "the changes were applied",
    })
}

fn send(
    console: &mut Console<'_>,
    args: &ApplyArgs,
    file: &mut DeclarationFile,
    is_dry_run: bool,
) -> Result<NodeResponse, CliError> {
    if let Some(fields) = file.body.as_object_mut() {
        fields.insert("dry_run".to_owned(), is_dry_run.into());
    }
    let deadline = Deadline::after(Duration::from_secs(args.wait));
    // A node that is starting may not have written its CA file or root API key yet.
    let attempt = || {
        let client = NodeClient::for_confirmation(args.target.admin()?, args.target.api_key()?);
        client.post("/admin/v1/apply", &file.body)
    };
    loop {
        let error = match attempt() {
            Err(error) if error.has_kind(Kind::NoRoute) => CliError::Failed(
                "this command needs an admin listener, and every node must run 0.5.0 or later"
                    .to_owned(),
            ),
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
