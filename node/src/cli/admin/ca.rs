//! `curfew ca show|add|activate|retire|reset`.

use crate::cli::Console;
use crate::cli::args::TargetArgs;
use crate::cli::args::ca::CaCommand;
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use crate::cli::terminal::prompt;
use crate::cli::terminal::render::{self, format_value};
use curfew_http::types::{CaList, EmptyRequest};

const PATH: &str = "/admin/v1/ca";

pub(crate) fn run(
    console: &mut Console<'_>,
    target: &TargetArgs,
    command: &CaCommand,
) -> Result<(), CliError> {
    let client = NodeClient::new(target.admin()?, target.api_key()?);
    let post_action = |name: &str| client.post(&format!("{PATH}/{name}"), &EmptyRequest {});
    let mut confirm = |yes: bool, prompt: &str| {
        if yes {
            Ok(())
        } else {
            prompt::confirm(console, prompt)
        }
    };
    let response = match *command {
        CaCommand::Show { .. } => client.get(PATH)?,
        CaCommand::Add => post_action("add")?,
        CaCommand::Activate => post_action("activate")?,
        CaCommand::Retire { yes } => {
            confirm(
                yes,
                "This retires the previous CA, so clients that trust only that CA can no longer connect. Most clients read the CA file only at startup, so copy the new file to each application and restart it first. This cannot be undone.",
            )?;
            post_action("retire")?
        }
        CaCommand::Reset { yes } => {
            confirm(
                yes,
                "This deletes the CA, and the nodes generate a new one. No client can connect until it has the new CA file. This cannot be undone.",
            )?;
            post_action("reset")?
        }
    };
    if target.json {
        return console.print(&response.text);
    }
    let list: CaList = response.parse()?;
    if matches!(command, CaCommand::Reset { .. }) {
        console.eprint("the CA is deleted; copy the new one (`curfew ca show --pem`) to each application, and restart it");
        return Ok(());
    }
    let Some(trusted) = list.cas.iter().find(|ca| ca.trusted) else {
        return Err(CliError::Failed(
            "the cluster has no CA; it creates one when a node starts with node.tls = true"
                .to_owned(),
        ));
    };
    if matches!(command, CaCommand::Show { pem: true }) {
        let lines: Vec<_> = trusted.pem.lines().map(render::escape_text).collect();
        return console.print(&lines.join("\n"));
    }
    console.print(&format_table(&list))?;
    if let Some(hint) = next_step_hint(&list) {
        console.eprint(hint);
    }
    Ok(())
}

fn format_table(list: &CaList) -> String {
    render::list(
        &list.cas,
        &[
            ("name", |ca| format_value(&ca.name)),
            ("state", |ca| format_value(&ca.state)),
            ("expires", |ca| format_value(&ca.expires_at)),
            ("SHA-256 fingerprint", |ca| format_value(&ca.fingerprint)),
        ],
    )
}

fn next_step_hint(list: &CaList) -> Option<&'static str> {
    list.cas.iter().find_map(|ca| match ca.state.as_str() {
        "next" => Some(
            "next: copy the new file (`curfew ca show --pem`) to each application and restart it, then run `curfew ca activate`",
        ),
        "previous" => Some(
            "next: once every application has been restarted with the new file (`curfew ca show --pem`), run `curfew ca retire`",
        ),
        _ => None,
    })
}
