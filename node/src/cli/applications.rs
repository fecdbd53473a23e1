//! `curfew applications add|list|show|fields|remove`.

use super::Console;
use super::api_keys::{KeyOutput, client, hand_over};
use super::args::{AddApplicationArgs, ApplicationsArgs, ApplicationsVerb, TargetArgs};
use super::error::CliError;
use super::fields;
use super::http::segment;
use super::show::{self, word};
use curfew_api::types::{
    ApplicationList, ApplicationRequest, ApplicationShape, ApplicationShown, WritePosition,
};

const PATH: &str = "/admin/v1/applications";

pub(super) fn run(console: &mut Console<'_>, args: ApplicationsArgs) -> Result<(), CliError> {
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
    console.print(&match verb {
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
        _ => facts(&answer.read::<ApplicationShown>()?.application),
    })
}

/// No application has a name that a URL would read as another path.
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
    let answer = client.post(PATH, &body);
    let shown = answer
        .as_ref()
        .ok()
        .map(|answer| answer.read::<ApplicationShown>());
    let lost = "the application may exist: if `curfew applications list` has it, get a new secret with `curfew api-keys rotate`";
    hand_over(console, place, answer, lost)?;
    if let Some(shown) = shown.transpose()?.filter(|_| !target.json) {
        advice(&shown.application)
            .iter()
            .for_each(|line| console.note(line));
    }
    Ok(())
}

/// What the operator must know about a new application.
fn advice(application: &ApplicationShape) -> Vec<String> {
    let (name, audience) = (word(&application.name), word(&application.audience));
    let mut lines = vec![format!(
        "its JWTs have the audience {audience}: give its packages and verifiers that too, for example as CURFEW_AUDIENCE"
    )];
    if !application.shares_users_with.is_empty() {
        lines.push(format!(
            "it shares its users with: {}",
            word(&application.shares_users_with)
        ));
    }
    if !application.reached_by.is_empty() {
        lines.push(format!(
            "warning: these API keys keep their rights, and reach the sessions of {name} too: {}",
            word(&application.reached_by)
        ));
    }
    let others = application.audience_named_by.iter();
    let others = others
        .filter(|key| !application.reached_by.contains(key))
        .count();
    if others > 0 {
        lines.push(format!(
            "warning: further API keys ({others}) can start sessions with this audience; `curfew applications show` names them"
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

fn facts(application: &ApplicationShape) -> String {
    show::text(&show::facts([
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
