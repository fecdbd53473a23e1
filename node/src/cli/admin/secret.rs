//! `curfew secret new|save|rewrap|replace`.

use super::replace_secret::{ALL_SESSIONS_TIMEOUT, nodes_with_others};
use super::{replace_secret, save_secrets};
use crate::cli::Console;
use crate::cli::args::{SecretArgs, SecretVerb};
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use crate::cli::terminal::show::{self, word};
use curfew_crypto::secret::new_text;
use curfew_http::types::{Nothing, Rewrapped};
use curfew_server::config::{Secret, keep_secret};
use serde_json::json;
use std::io;
use std::path::Path;

pub(crate) fn run(console: &mut Console<'_>, args: SecretArgs) -> Result<(), CliError> {
    match &args.verb {
        SecretVerb::New(new) => make(console, new.out.as_deref(), args.target.json),
        SecretVerb::Save { out } => save_secrets::run(console, &args.target, out),
        SecretVerb::Rewrap => rewrap(console, &args),
        SecretVerb::Replace(replace) => replace_secret::run(console, &args.target, replace),
    }
}

fn make(console: &mut Console<'_>, out: Option<&Path>, as_json: bool) -> Result<(), CliError> {
    let secret = Secret::new(new_text());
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
    keep_secret(path, &secret).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => CliError::Usage(format!(
            "{} already exists and will not be overwritten: choose a new file",
            path.display()
        )),
        _ => CliError::Failed(format!("{} cannot be written: {error}", path.display())),
    })?;
    console.note(&format!(
        "the cluster secret is in {}; every node in the cluster needs the same secret",
        path.display()
    ));
    Ok(())
}

fn rewrap(console: &mut Console<'_>, args: &SecretArgs) -> Result<(), CliError> {
    let client = NodeClient::within(
        ALL_SESSIONS_TIMEOUT,
        args.target.admin()?,
        args.target.api_key()?,
    );
    let answer = client.post("/admin/v1/secrets/rewrap", &Nothing {})?;
    let done: Rewrapped = answer.read()?;
    console.print(&if args.target.json {
        answer.text
    } else {
        keys(&done)
    })?;
    if !done.complete && done.obstacles.is_empty() {
        return Err(CliError::Failed(
            "this node runs an earlier release, which rewraps only the signing keys; keep the old cluster secret, upgrade all nodes, and run this again".to_owned(),
        ));
    }
    if !args.target.json {
        console.print(&counts(&done))?;
    }
    if !done.obstacles.is_empty() {
        return Err(CliError::Failed(format!(
            "the rewrap is not complete, so keep all cluster secrets:\n{}",
            done.obstacles.join("\n")
        )));
    }
    if !args.target.json {
        console.note(&what_next(&done));
    }
    Ok(())
}

fn counts(done: &Rewrapped) -> String {
    show::list(
        &done.encrypted,
        &[
            ("encrypted", |it| it.what()),
            ("with this secret", |it| word(&it.current)),
            ("left", |it| word(&it.left)),
            ("unreadable", |it| word(&it.unreadable)),
        ],
    )
}

fn keys(done: &Rewrapped) -> String {
    let mut table = show::table(&["signing key", "cluster secret", ""]);
    for kid in &done.kids {
        let now = done.rewrapped.contains(kid);
        table.add_row([
            word(kid),
            word(&done.secret_id),
            if now { "rewrapped" } else { "already there" }.to_owned(),
        ]);
    }
    show::text(&table)
}

fn what_next(done: &Rewrapped) -> String {
    let wrapping = word(&done.secret_id);
    let still = nodes_with_others(&done.members, &done.secret_id);
    if still.is_empty() {
        return format!(
            "no node reports a cluster secret other than {wrapping}: nothing is left to do"
        );
    }
    if done.rewrapped.is_empty() {
        return format!(
            "no signing key was changed: everything is already encrypted with {wrapping}, the \
             first cluster secret on every node.\n\
             If {wrapping} is the old secret, put the new one first in the settings of all nodes, \
             restart them one at a time, and run this command again.\n\
             If it is the new secret, remove the others from the settings of all nodes, and \
             restart them one at a time.\n\
             Nodes that still have other cluster secrets: {}",
            still.join("; ")
        );
    }
    format!(
        "remove every other cluster secret from the settings of all nodes, and restart them one at \
         a time.\n\
         Older backups are encrypted with the old secret, so keep it for as long as you keep them. \
         A node with scheduled backups takes a new one after it restarts; otherwise, take one \
         yourself.\n\
         Nodes that still have other cluster secrets: {}",
        still.join("; ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn answer() -> Rewrapped {
        let sent = json!({"secret_id": "02", "kids": ["abc", "def"], "rewrapped": ["def"], "index": 7, "position": "7f3ac210.7",
            "members": [{"node_id": 1, "secret_ids": ["02", "01"]}, {"node_id": 2, "secret_ids": ["02"]}, {"node_id": 3, "secret_ids": null}]});
        serde_json::from_value(sent).unwrap()
    }

    #[test]
    fn each_key_is_shown_with_what_was_done() {
        let shown = keys(&answer());
        assert!(
            shown.contains("abc")
                && shown.contains("already there")
                && shown.contains("def")
                && shown.contains("rewrapped"),
            "{shown}"
        );
    }

    #[test]
    fn next_step_names_nodes_with_old_secrets() {
        let said = what_next(&answer());
        assert!(
            said.contains("still have other cluster secrets: node 1 01")
                && !said.contains("node 2")
                && !said.contains("node 3"),
            "{said}"
        );
        let again = what_next(&Rewrapped {
            rewrapped: Vec::new(),
            ..answer()
        });
        assert!(
            again.contains("no signing key was changed") && again.contains("node 1 01"),
            "{again}"
        );
        let mut done = answer();
        done.members[0].secret_ids = Some(vec!["02".to_owned()]);
        assert!(what_next(&done).contains("nothing is left to do"));
    }

    fn make(out: Option<&Path>, as_json: bool) -> (Result<(), CliError>, String) {
        let (mut printed, mut err) = (Vec::new(), Vec::new());
        let mut console = Console {
            out: &mut printed,
            err: &mut err,
            input: &mut std::io::empty(),
            is_terminal: false,
        };
        (
            super::make(&mut console, out, as_json),
            String::from_utf8(printed).unwrap(),
        )
    }

    #[test]
    fn new_secret_is_printed_alone_or_kept_once() {
        let (printed, again) = (make(None, false).1, make(None, false).1);
        assert!(
            printed.trim_end().len() >= curfew_crypto::secret::SECRET_MIN_BYTES
                && printed.lines().count() == 1
                && printed != again,
            "{printed}"
        );
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.secret");
        assert!(matches!(make(Some(&file), false), (Ok(()), printed) if printed.is_empty()));
        let kept = std::fs::read_to_string(&file).unwrap();
        let refusal = make(Some(&file), false).0.unwrap_err();
        assert!(
            refusal.to_string().contains("already exists") && refusal.exit_code() == 2,
            "{refusal}"
        );
        assert_eq!(std::fs::read_to_string(&file).unwrap(), kept);
    }

    #[test]
    fn new_secret_is_json_on_request() {
        let (done, printed) = make(None, true);
        done.unwrap();
        let object: Value = serde_json::from_str(&printed).unwrap();
        assert!(
            object["secret"].as_str().unwrap().len() >= curfew_crypto::secret::SECRET_MIN_BYTES,
            "{printed}"
        );
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.secret");
        assert_eq!(make(Some(&file), true).0.unwrap_err().exit_code(), 2);
        assert!(!file.exists());
    }
}
