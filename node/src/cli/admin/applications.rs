//! `curfew applications add|list|show|fields|remove`.

use super::api_keys::{KeyOutput, admin_client, print_key, receive_key, require_key, save_key};
use super::application_fields;
use super::output::Details;
use crate::cli::Console;
use crate::cli::args::{AddApplicationArgs, ApplicationsArgs, ApplicationsCommand, TargetArgs};
use crate::cli::client::http::encode_segment;
use crate::cli::error::CliError;
use crate::cli::terminal::env_file::EnvFileOutput;
use crate::cli::terminal::render::{self, escape_text, format_value};
use curfew_http::types::{
    ApplicationList, ApplicationRequest, ApplicationResponse, ApplicationView, KEY_PLACEHOLDER,
    WritePosition,
};
use std::path::Path;

const PATH: &str = "/admin/v1/applications";

pub(crate) fn run(console: &mut Console<'_>, args: ApplicationsArgs) -> Result<(), CliError> {
    let ApplicationsArgs { target, command } = args;
    let response = match &command {
        ApplicationsCommand::Add(args) => return add(console, &target, args),
        ApplicationsCommand::Fields(args) => {
            return application_fields::run(console, &target, &application_path(&args.name)?, args);
        }
        ApplicationsCommand::List => admin_client(&target)?.get(PATH)?,
        ApplicationsCommand::Show { name } => {
            admin_client(&target)?.get(&application_path(name)?)?
        }
        ApplicationsCommand::Remove { name } => {
            admin_client(&target)?.delete(&application_path(name)?)?
        }
    };
    response.print_warnings(console);
    let text = match command {
        _ if target.json => response.text.clone(),
        ApplicationsCommand::Remove { name } => {
            let position = format_value(&response.parse::<WritePosition>()?.position);
            format!("{} is removed at position {position}", escape_text(&name))
        }
        ApplicationsCommand::List => {
            format_table(&response.parse::<ApplicationList>()?.applications)
        }
        _ => return show_application(console, &response.parse()?),
    };
    console.print(&text)
}

fn show_application(
    console: &mut Console<'_>,
    details: &ApplicationResponse,
) -> Result<(), CliError> {
    let EnvFileOutput { lines, notes } =
        EnvFileOutput::prepare(&details.connection, Path::new("."));
    let description = describe_application(&details.application);
    console.print(&format!("{}\n\n{lines}", description.trim_end()))?;
    notes.iter().for_each(|note| console.eprint(note));
    Ok(())
}

/// Returns an application's URL path, rejecting names that would resolve to a different path.
fn application_path(name: &str) -> Result<String, CliError> {
    match name {
        "" | "." | ".." => Err(CliError::Rejected(format!(
            "no application has the name {name:?}"
        ))),
        name => Ok(format!("{PATH}/{}", encode_segment(name))),
    }
}

fn add(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &AddApplicationArgs,
) -> Result<(), CliError> {
    let client = admin_client(target)?;
    let body = ApplicationRequest {
        name: args.name.clone(),
        audience: args.audience.clone(),
        shares_users_with: args.share_users_with.clone(),
        new_key_at_login: args.new_key_at_login.then_some(true),
    };
    let output = KeyOutput::open(console, args.output.out.as_deref(), target, true)?;
    let recovery_hint = "the application may have been created: if `curfew applications list` shows it, get a new secret with `curfew api-keys rotate`";
    let result = client.post(PATH, &body);
    let (details, response) = receive_key::<ApplicationResponse>(console, result, recovery_hint)?;
    let key = require_key(details.key.as_deref())?;
    if target.json {
        return print_key(console, key, &response.text);
    }
    let EnvFileOutput { lines, notes } =
        EnvFileOutput::prepare(&details.connection, Path::new("."));
    let key_notice = if let KeyOutput::File(path, file) = output {
        save_key(console, key, key.to_owned(), &path, file)?;
        console.print(&lines.replace(key, KEY_PLACEHOLDER))?;
        format!(
            "the API key is in {} and cannot be shown again: use it in place of {KEY_PLACEHOLDER} in these variables",
            path.display()
        )
    } else {
        print_key(console, key, &lines)?;
        "set these environment variables for the application. Keep them secret: they include its API key, which cannot be shown again".to_owned()
    };
    console.eprint(&key_notice);
    for note in [notes, access_notices(&details.application)].concat() {
        console.eprint(&note);
    }
    Ok(())
}

/// Describes who else can access a new application's users and sessions.
fn access_notices(application: &ApplicationView) -> Vec<String> {
    let name = format_value(&application.name);
    let mut lines = Vec::new();
    if !application.shares_users_with.is_empty() {
        lines.push(format!(
            "it shares its users with: {}",
            format_value(&application.shares_users_with)
        ));
    }
    if !application.reached_by.is_empty() {
        lines.push(format!(
            "warning: these API keys keep their permissions and can also access the sessions of {name}: {}",
            format_value(&application.reached_by)
        ));
    }
    let audience_keys = application.audience_named_by.iter();
    let other_key_count = audience_keys
        .filter(|key| !application.reached_by.contains(key))
        .count();
    if other_key_count > 0 {
        lines.push(format!(
            "warning: other API keys ({other_key_count}) can create sessions with this audience; `curfew applications show` lists them"
        ));
    }
    lines
}

fn format_table(applications: &[ApplicationView]) -> String {
    render::list(
        applications,
        &[
            ("name", |app| format_value(&app.name)),
            ("audience", |app| format_value(&app.audience)),
            ("shares users with", |app| {
                format_value(&app.shares_users_with)
            }),
            ("API keys", |app| format_value(&app.api_keys)),
            ("also reached by", |app| format_value(&app.reached_by)),
        ],
    )
}

fn describe_application(application: &ApplicationView) -> String {
    Details::default()
        .value("application", &application.name)
        .value("audience", &application.audience)
        .value("shares users with", &application.shares_users_with)
        .value("API keys", &application.api_keys)
        .value("also reached by", &application.reached_by)
        .value("audience named by", &application.audience_named_by)
        .value("added", &application.created_at)
        .value("added by", &application.created_by)
        .render()
}
