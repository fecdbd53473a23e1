//! `curfew applications add|list|show|fields|remove`.

use super::api_keys::{KeyOutput, client, save_key, show_anyway};
use super::fields;
use crate::cli::Console;
use crate::cli::args::{AddApplicationArgs, ApplicationsArgs, ApplicationsVerb, TargetArgs};
use crate::cli::client::http::segment;
use crate::cli::error::CliError;
use crate::cli::terminal::environment::Environment;
use crate::cli::terminal::show::{self, word};
use curfew_http::types::{
    ApplicationList, ApplicationRequest, ApplicationShape, ApplicationShown, KEY_PLACEHOLDER,
    WritePosition,
};
use std::path::Path;

const PATH: &str = "/admin/v1/applications";

pub(crate) fn run(console: &mut Console<'_>, args: ApplicationsArgs) -> Result<(), CliError> {
    let ApplicationsArgs { target, verb } = args;
    let answer = match &verb {
        ApplicationsVerb::Add(args) => return add(console, &target, args),
        ApplicationsVerb::Fields(args) => {
            return fields::run(console, &target, &path_of(&args.name)?, args);
        }
        ApplicationsVerb::List => client(&target)?.get(PATH)?,
        ApplicationsVerb::Show { name } => client(&target)?.get(&path_of(name)?)?,
        ApplicationsVerb::Remove { name } => client(&target)?.delete(&path_of(name)?)?,
    };
    let text = match verb {
        _ if target.json => answer.text.clone(),
        ApplicationsVerb::Remove { name } => {
            let position = answer.read::<WritePosition>()?.position;
            format!(
                "{} is removed at position {}",
                show::clean(&name),
                word(&position)
            )
        }
        ApplicationsVerb::List => table(&answer.read::<ApplicationList>()?.applications),
        _ => return show_one(console, &answer.read()?),
    };
    console.print(&text)
}

fn show_one(console: &mut Console<'_>, shown: &ApplicationShown) -> Result<(), CliError> {
    let Environment { lines, notes } = Environment::prepare(&shown.connection, Path::new("."));
    console.print(&format!(
        "{}\n\n{lines}",
        describe_application(&shown.application).trim_end()
    ))?;
    notes.iter().for_each(|note| console.note(note));
    Ok(())
}

/// Returns an application's URL path, rejecting names that would resolve to a different path.
fn path_of(name: &str) -> Result<String, CliError> {
    match name {
        "" | "." | ".." => Err(CliError::Refused(format!(
            "no application has the name {name:?}"
        ))),
        name => Ok(format!("{PATH}/{}", segment(name))),
    }
}

fn add(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &AddApplicationArgs,
) -> Result<(), CliError> {
    let client = client(target)?;
    let body = ApplicationRequest {
        name: args.name.clone(),
        audience: args.audience.clone(),
        shares_users_with: args.share_users_with.clone(),
        new_key_at_login: args.new_key_at_login.then_some(true),
    };
    let place = KeyOutput::prepare(console, args.keep.out.as_deref(), target, true)?;
    let read = client
        .post(PATH, &body)
        .and_then(|answer| Ok((answer.read::<ApplicationShown>()?, answer)));
    let (shown, answer) = read.inspect_err(|error| {
        if error.may_be_done() {
            console.note("the application may have been created: if `curfew applications list` shows it, get a new secret with `curfew api-keys rotate`");
        }
    })?;
    let key = shown.key.as_deref();
    let key =
        key.ok_or_else(|| CliError::Failed("the response does not contain an API key".to_owned()))?;
    if target.json {
        return console
            .print(&answer.text)
            .map_err(|error| show_anyway(console, key, &error));
    }
    let Environment { mut lines, notes } = Environment::prepare(&shown.connection, Path::new("."));
    let about_key = if let KeyOutput::File(path, file) = place {
        save_key(console, key, &path, file)?;
        lines = lines.replace(key, KEY_PLACEHOLDER);
        console.print(&lines)?;
        format!(
            "the API key is in {} and cannot be shown again: use it in place of {KEY_PLACEHOLDER} in these variables",
            path.display()
        )
    } else {
        console
            .print(&lines)
            .map_err(|error| show_anyway(console, key, &error))?;
        "set these environment variables for the application. Keep them secret: they include its API key, which cannot be shown again".to_owned()
    };
    console.note(&about_key);
    for note in notes.into_iter().chain(advice(&shown.application)) {
        console.note(&note);
    }
    Ok(())
}

/// Describes who else can access a new application's users and sessions.
fn advice(application: &ApplicationShape) -> Vec<String> {
    let (name, mut lines) = (word(&application.name), Vec::new());
    if !application.shares_users_with.is_empty() {
        lines.push(format!(
            "it shares its users with: {}",
            word(&application.shares_users_with)
        ));
    }
    if !application.reached_by.is_empty() {
        lines.push(format!(
            "warning: these API keys keep their permissions and can also access the sessions of {name}: {}",
            word(&application.reached_by)
        ));
    }
    let others = application.audience_named_by.iter();
    let others = others
        .filter(|key| !application.reached_by.contains(key))
        .count();
    if others > 0 {
        lines.push(format!(
            "warning: other API keys ({others}) can create sessions with this audience; `curfew applications show` lists them"
        ));
    }
    lines
}

fn table(applications: &[ApplicationShape]) -> String {
    show::list(
        applications,
        &[
            ("name", |it| word(&it.name)),
            ("audience", |it| word(&it.audience)),
            ("shares users with", |it| word(&it.shares_users_with)),
            ("API keys", |it| word(&it.api_keys)),
            ("also reached by", |it| word(&it.reached_by)),
        ],
    )
}

fn describe_application(application: &ApplicationShape) -> String {
    show::text(&show::named_values([
        ("application", word(&application.name)),
        ("audience", word(&application.audience)),
        ("shares users with", word(&application.shares_users_with)),
        ("API keys", word(&application.api_keys)),
        ("also reached by", word(&application.reached_by)),
        ("audience named by", word(&application.audience_named_by)),
        ("added", word(&application.created_at)),
        ("added by", word(&application.created_by)),
    ]))
}
