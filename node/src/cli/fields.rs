//! `curfew applications fields`, and the lines that say what Curfew sees in stored sessions.

use super::Console;
use super::api_keys::client;
use super::args::{FieldsArgs, TargetArgs};
use super::error::CliError;
use super::show::{self, clean, word};
use curfew_api::types::{FieldsRequest, FieldsShape, StoreReport};

/// `application` is the path of the application in the API.
pub(super) fn run(
    console: &mut Console<'_>,
    target: &TargetArgs,
    application: &str,
    args: &FieldsArgs,
) -> Result<(), CliError> {
    let given = |paths: &Vec<String>| (args.clear || !paths.is_empty()).then(|| paths.clone());
    let change = FieldsRequest {
        user: given(&args.user),
        browser: given(&args.browser),
        address: given(&args.address),
    };
    let changes = change.user.is_some() || change.browser.is_some() || change.address.is_some();
    let (client, path) = (client(target)?, format!("{application}/fields"));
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
    }
    proposal(&args.name, &shape).map_or(Ok(()), |command| console.print(&command))
}

/// The counts of an application, then each warning.
pub(super) fn report_lines(report: &StoreReport) -> Vec<String> {
    let warnings = report.warnings.iter().map(|it| format!("  {}", clean(it)));
    std::iter::once(clean(&report.summary))
        .chain(warnings)
        .collect()
}

fn settings(shape: &FieldsShape) -> String {
    let user = match (&*shape.user, &*shape.default_user) {
        ([], []) => "the login of the framework".to_owned(),
        ([], default) => format!("{} (redis.user_fields)", word(&default)),
        (own, _) => word(&own),
    };
    show::text(&show::facts([
        ("user", user),
        ("browser", word(&shape.browser)),
        ("address", word(&shape.address)),
    ]))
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
        "The most frequent fields"
    } else {
        "The fields"
    };
    format!("\n{which} in {} of the sessions:\n{table}", shape.sampled)
}

/// The command that sets the proposed fields, if the application lacks one of them.
fn proposal(application: &str, shape: &FieldsShape) -> Option<String> {
    let proposed = [
        ("user", &shape.user, &shape.proposed.user),
        ("browser", &shape.browser, &shape.proposed.browser),
        ("address", &shape.address, &shape.proposed.address),
    ];
    let flags = proposed.into_iter().filter_map(|(flag, set, path)| {
        let path = path.as_ref().filter(|it| !set.contains(it))?;
        let is_needed = set.is_empty() || flag == "user" && shape.stored.with_user == 0;
        is_needed.then(|| format!(" --{flag} {}", quoted(path)))
    });
    let flags: String = flags.collect();
    (!flags.is_empty()).then(|| {
        format!("\nThese fields look right. Check that no visitor can fill them, then run:\n  curfew applications fields {}{flags}", quoted(application))
    })
}

/// A word for a shell.
fn quoted(text: &str) -> String {
    let is_plain = text
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    match is_plain {
        true => text.to_owned(),
        false => format!("'{}'", clean(text).replace('\'', r"'\''")),
    }
}
