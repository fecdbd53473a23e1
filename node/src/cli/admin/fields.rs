//! `curfew applications fields`, and the lines that say what Curfew sees in stored sessions.

use super::api_keys::client;
use crate::cli::Console;
use crate::cli::args::{FieldsArgs, TargetArgs};
use crate::cli::error::CliError;
use crate::cli::terminal::show::{self, clean, word};
use curfew_http::types::{FieldsRequest, FieldsShape, StoreReport};

/// `application` is the path of the application in the API.
pub(crate) fn run(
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
    if !changes && shape.stored.with_user == 0 && shape.proposed.user.is_empty() {
        console.print(&format!(
            "\nNo name looks like that of a user. If one of these fields has the user, run:\n  curfew applications fields {} --user FIELD",
            quoted(&args.name)
        ))?;
    }
    proposal(&args.name, &shape).map_or(Ok(()), |command| console.print(&command))
}

/// The counts of an application, then each warning.
pub(crate) fn report_lines(report: &StoreReport) -> Vec<String> {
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
    show::text(&show::named_values([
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
    let proposed = &shape.proposed;
    let proposed = [
        ("user", &shape.user, proposed.user.as_slice()),
        ("browser", &shape.browser, proposed.browser.as_slice()),
        ("address", &shape.address, proposed.address.as_slice()),
    ];
    let needed = proposed.into_iter().filter(|(flag, set, paths)| {
        let finds_nobody = *flag == "user" && shape.stored.with_user == 0;
        set.is_empty() || finds_nobody && paths.iter().any(|it| !set.contains(it))
    });
    let flags = needed.flat_map(|(flag, _, paths)| {
        (paths.iter()).map(move |path| format!(" --{flag} {}", quoted(path)))
    });
    let flags: String = flags.collect();
    (!flags.is_empty()).then(|| {
        let check = match flags.starts_with(" --user") {
            true => "Check that only a login sets the field of the user, then run",
            false => "To name the devices, run",
        };
        format!(
            "\nThis is a guess from the names. {check}:\n  curfew applications fields {}{flags}",
            quoted(application)
        )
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
