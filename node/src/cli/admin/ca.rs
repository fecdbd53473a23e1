//! `curfew ca show|add|activate|retire|reset`.

use crate::cli::Console;
use crate::cli::args::TargetArgs;
use crate::cli::args::ca_args::CaVerb;
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use crate::cli::terminal::ask;
use crate::cli::terminal::show::{self, word};
use curfew_http::types::{CaList, Nothing};

const PATH: &str = "/admin/v1/ca";

pub(crate) fn run(
    console: &mut Console<'_>,
    target: &TargetArgs,
    verb: &CaVerb,
) -> Result<(), CliError> {
    let client = NodeClient::new(target.admin()?, target.api_key()?);
    let step = |name: &str| client.post(&format!("{PATH}/{name}"), &Nothing {});
    let mut confirm = |yes: bool, question: &str| {
        if yes {
            Ok(())
        } else {
            ask::confirm(console, question)
        }
    };
    let answer = match *verb {
        CaVerb::Show { .. } => client.get(PATH)?,
        CaVerb::Add => step("add")?,
        CaVerb::Activate => step("activate")?,
        CaVerb::Retire { yes } => {
            confirm(
                yes,
                "This retires the previous CA, so clients that trust only that CA can no longer connect. Most clients read the CA file only at startup, so copy the new file to each application and restart it first. This cannot be undone.",
            )?;
            step("retire")?
        }
        CaVerb::Reset { yes } => {
            confirm(
                yes,
                "This deletes the CA, and the nodes generate a new one. No client can connect until it has the new CA file. This cannot be undone.",
            )?;
            step("reset")?
        }
    };
    if target.json {
        return console.print(&answer.text);
    }
    let list: CaList = answer.read()?;
    if matches!(verb, CaVerb::Reset { .. }) {
        console.note("the CA is deleted; copy the new one (`curfew ca show --pem`) to each application, and restart it");
        return Ok(());
    }
    let Some(trusted) = list.cas.iter().find(|ca| ca.trusted) else {
        return Err(CliError::Failed(
            "the cluster has no CA; it creates one when a node starts with node.tls = true"
                .to_owned(),
        ));
    };
    if matches!(verb, CaVerb::Show { pem: true }) {
        let lines: Vec<_> = trusted.pem.lines().map(show::clean).collect();
        return console.print(&lines.join("\n"));
    }
    console.print(&table(&list))?;
    if let Some(next) = next_step(&list) {
        console.note(next);
    }
    Ok(())
}

fn table(list: &CaList) -> String {
    show::list(
        &list.cas,
        &[
            ("name", |ca| word(&ca.name)),
            ("state", |ca| word(&ca.state)),
            ("expires", |ca| word(&ca.expires_at)),
            ("SHA-256 fingerprint", |ca| word(&ca.fingerprint)),
        ],
    )
}

fn next_step(list: &CaList) -> Option<&'static str> {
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
