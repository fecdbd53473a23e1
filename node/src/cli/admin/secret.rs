//! `curfew secret new|save|rewrap|replace`.

use super::replace_secret::{FULL_SCAN_TIMEOUT, nodes_with_other_secrets};
use super::{replace_secret, save_secrets};
use crate::cli::Console;
use crate::cli::args::{SecretArgs, SecretCommand};
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use crate::cli::terminal::render::{self, format_value};
use curfew_crypto::secret::generate;
use curfew_http::types::{EmptyRequest, RewrapResponse};
use curfew_server::config::{Secret, create_secret_file};
use serde_json::json;
use std::io;
use std::path::Path;

pub(crate) fn run(console: &mut Console<'_>, args: SecretArgs) -> Result<(), CliError> {
    match &args.command {
        SecretCommand::New(new) => create_secret(console, new.out.as_deref(), args.target.json),
        SecretCommand::Save { out } => save_secrets::run(console, &args.target, out),
        SecretCommand::Rewrap => rewrap(console, &args),
        SecretCommand::Replace(replace) => replace_secret::run(console, &args.target, replace),
    }
}

fn create_secret(
    console: &mut Console<'_>,
    out: Option<&Path>,
    as_json: bool,
) -> Result<(), CliError> {
    let secret = Secret::new(generate());
    let path = match out {
        Some(_) if as_json => {
            return Err(CliError::Usage(
                "--out and --json cannot be used together".to_owned(),
            ));
        }
        Some(path) => path,
        None if as_json => return console.print(&json!({"secret": secret.reveal()}).to_string()),
        None => return console.print(secret.reveal()),
    };
    create_secret_file(path, &secret).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => CliError::Usage(format!(
            "{} already exists and will not be overwritten: choose a new file",
            path.display()
        )),
        _ => CliError::Failed(format!("{} cannot be written: {error}", path.display())),
    })?;
    console.eprint(&format!(
        "the cluster secret is in {}; every node in the cluster needs the same secret",
        path.display()
    ));
    Ok(())
}

fn rewrap(console: &mut Console<'_>, args: &SecretArgs) -> Result<(), CliError> {
    let client = NodeClient::with_timeout(
        FULL_SCAN_TIMEOUT,
        args.target.admin()?,
        args.target.api_key()?,
    );
    let response = client.post("/admin/v1/secrets/rewrap", &EmptyRequest {})?;
    let report: RewrapResponse = response.parse()?;
    console.print(&if args.target.json {
        response.text
    } else {
        format_keys(&report)
    })?;
    if !args.target.json {
        console.print(&format_counts(&report))?;
    }
    if !report.obstacles.is_empty() {
        return Err(CliError::Failed(format!(
            "the rewrap is not complete, so keep all cluster secrets:\n{}",
            report.obstacles.join("\n")
        )));
    }
    if !args.target.json {
        console.eprint(&next_step_hint(&report));
    }
    Ok(())
}

fn format_counts(report: &RewrapResponse) -> String {
    render::list(
        &report.encrypted,
        &[
            ("encrypted", |count| count.display_name()),
            ("with this secret", |count| format_value(&count.current)),
            ("left", |count| format_value(&count.left)),
            ("unreadable", |count| format_value(&count.unreadable)),
        ],
    )
}

fn format_keys(report: &RewrapResponse) -> String {
    let mut table = render::table(&["signing key", "cluster secret", ""]);
    for kid in &report.kids {
        let was_rewrapped = report.rewrapped.contains(kid);
        table.add_row([
            format_value(kid),
            format_value(&report.secret_id),
            if was_rewrapped {
                "rewrapped"
            } else {
                "already there"
            }
            .to_owned(),
        ]);
    }
    render::format_table(&table)
}

fn next_step_hint(report: &RewrapResponse) -> String {
    let secret_id = format_value(&report.secret_id);
    let nodes = nodes_with_other_secrets(&report.members, &report.secret_id);
    if nodes.is_empty() {
        return format!(
            "no node reports a cluster secret other than {secret_id}: nothing is left to do"
        );
    }
    if report.rewrapped.is_empty() {
        return format!(
            "no signing key was changed: everything is already encrypted with {secret_id}, the \
             first cluster secret on every node.\n\
             If {secret_id} is the old secret, put the new one first in the settings of all nodes, \
             restart them one at a time, and run this command again.\n\
             If it is the new secret, remove the others from the settings of all nodes, and \
             restart them one at a time.\n\
             Nodes that still have other cluster secrets: {}",
            nodes.join("; ")
        );
    }
    format!(
        "remove every other cluster secret from the settings of all nodes, and restart them one at \
         a time.\n\
         Older backups are encrypted with the old secret, so keep it for as long as you keep them. \
         A node with scheduled backups takes a new one after it restarts; otherwise, take one \
         yourself.\n\
         Nodes that still have other cluster secrets: {}",
        nodes.join("; ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn sample_report() -> RewrapResponse {
        let body = json!({"secret_id": "02", "kids": ["abc", "def"], "rewrapped": ["def"], "index": 7, "position": "7f3ac210.7",
            "complete": true, "obstacles": [], "encrypted": [],
            "members": [{"node_id": 1, "secret_ids": ["02", "01"]}, {"node_id": 2, "secret_ids": ["02"]}, {"node_id": 3, "secret_ids": null}]});
        serde_json::from_value(body).unwrap()
    }

    #[test]
    fn table_shows_rewrap_status_of_each_key() {
        let output = format_keys(&sample_report());
        assert!(
            output.contains("abc")
                && output.contains("already there")
                && output.contains("def")
                && output.contains("rewrapped"),
            "{output}"
        );
    }

    #[test]
    fn hint_lists_nodes_with_old_secrets() {
        let hint = next_step_hint(&sample_report());
        assert!(
            hint.contains("still have other cluster secrets: node 1 01")
                && !hint.contains("node 2")
                && !hint.contains("node 3"),
            "{hint}"
        );
        let rerun_hint = next_step_hint(&RewrapResponse {
            rewrapped: Vec::new(),
            ..sample_report()
        });
        assert!(
            rerun_hint.contains("no signing key was changed") && rerun_hint.contains("node 1 01"),
            "{rerun_hint}"
        );
        let mut report = sample_report();
        report.members[0].secret_ids = Some(vec!["02".to_owned()]);
        assert!(next_step_hint(&report).contains("nothing is left to do"));
    }

    fn run_new(out: Option<&Path>, as_json: bool) -> (Result<(), CliError>, String) {
        let mut stdout = Vec::new();
        let mut err = Vec::new();
        let mut console = Console {
            out: &mut stdout,
            err: &mut err,
            input: &mut std::io::empty(),
            is_terminal: false,
        };
        (
            super::create_secret(&mut console, out, as_json),
            String::from_utf8(stdout).unwrap(),
        )
    }

    #[test]
    fn new_secret_is_printed_or_saved_without_overwriting() {
        let first = run_new(None, false).1;
        let second = run_new(None, false).1;
        assert!(
            first.trim_end().len() >= curfew_crypto::secret::SECRET_MIN_BYTES
                && first.lines().count() == 1
                && first != second,
            "{first}"
        );
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.secret");
        assert!(matches!(run_new(Some(&file), false), (Ok(()), stdout) if stdout.is_empty()));
        let contents = std::fs::read_to_string(&file).unwrap();
        let error = run_new(Some(&file), false).0.unwrap_err();
        assert!(
            error.to_string().contains("already exists") && error.exit_code() == 2,
            "{error}"
        );
        assert_eq!(std::fs::read_to_string(&file).unwrap(), contents);
    }

    #[test]
    fn new_secret_supports_json_output() {
        let (result, stdout) = run_new(None, true);
        result.unwrap();
        let object: Value = serde_json::from_str(&stdout).unwrap();
        assert!(
            object["secret"].as_str().unwrap().len() >= curfew_crypto::secret::SECRET_MIN_BYTES,
            "{stdout}"
        );
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.secret");
        assert_eq!(run_new(Some(&file), true).0.unwrap_err().exit_code(), 2);
        assert!(!file.exists());
    }
}
