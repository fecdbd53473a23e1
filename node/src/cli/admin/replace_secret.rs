//! `curfew secret replace --leaked`: recovers from a compromise of the cluster's data and secret.
//!
//! The command generates the new root API key and shows it before sending its hash to the cluster,
//! so the key isn't lost if the command is interrupted.

use crate::cli::Console;
use crate::cli::args::{ReplaceArgs, TargetArgs};
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use crate::cli::terminal::ask;
use crate::cli::terminal::show::word;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::tokens;
use curfew_http::types::{ReplaceSecretRequest, SecretHolder, SecretReplaced};
use curfew_platform::random;
use curfew_server::config::{Secret, keep_secret};
use std::time::Duration;

const PATH: &str = "/admin/v1/secrets/replace";

pub(crate) fn run(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &ReplaceArgs,
) -> Result<(), CliError> {
    if !args.leaked {
        return Err(CliError::Usage(
            "add --leaked if the old secret has leaked; otherwise use `curfew secret rewrap`, which does not revoke anything".to_owned(),
        ));
    }
    if target.json && args.out.is_none() {
        return Err(CliError::Usage(
            "--json requires --out FILE for the new root API key".to_owned(),
        ));
    }
    let client = NodeClient::within(ALL_SESSIONS_TIMEOUT, target.admin()?, target.api_key()?);
    let mut body = ReplaceSecretRequest {
        root_key_hash: None,
        keep_sessions: Some(args.keep_sessions),
        keep_api_keys: Some(args.keep_api_keys),
        rewrapped: Some(args.rewrapped),
        dry_run: Some(true),
    };
    let post = |body: &ReplaceSecretRequest| -> Result<(SecretReplaced, String), CliError> {
        let answer = client.post(PATH, body)?;
        Ok((answer.read()?, answer.text))
    };
    let (seen, text) = post(&body)?;
    if let Some(at) = seen.replaced_at {
        let (secret, at) = (word(&seen.secret_id), at.0);
        console.note(&format!(
            "the replacement was already completed at {at} for cluster secret {secret}; no changes were made. After another compromise, start with a new secret"
        ));
        return show(console, target, &text, &seen);
    }
    if args.keep_sessions && seen.given_away.is_none() {
        return Err(CliError::Failed(
            "no changes were made: this node runs an earlier release that would keep sessions an attacker can use; upgrade all nodes, or omit --keep-sessions".to_owned(),
        ));
    }
    let what = what_ends(&seen);
    if args.yes {
        console.note(&what)
    } else {
        ask::confirm(console, &what)?
    }
    let key = Secret::new(tokens::api_key_of(random::token_bytes()));
    hand_over(console, args, &key)?;
    body.dry_run = Some(false);
    body.root_key_hash = Some(URL_SAFE_NO_PAD.encode(tokens::hash_key(key.reveal()).0));
    let (done, text) = post(&body).inspect_err(|error| take_back(console, args, error))?;
    if !done.by_this_request {
        console.note(
            "another request completed first: its root API key is valid, and the one above is not",
        );
    }
    show(console, target, &text, &done)
}

fn hand_over(console: &mut Console<'_>, args: &ReplaceArgs, key: &Secret) -> Result<(), CliError> {
    let Some(path) = &args.out else {
        console.note("the new root API key, which takes effect when this command completes and is not shown again:");
        return console.print(key.reveal());
    };
    keep_secret(path, key).map_err(|error| {
        CliError::Usage(format!(
            "no changes were made: {}: {error}; choose a new file",
            path.display()
        ))
    })?;
    console.note(&format!(
        "the new root API key is in {}; it takes effect when this command completes",
        path.display()
    ));
    Ok(())
}

/// Reports whether the new root API key may be valid despite the error, and removes its file if
/// not.
fn take_back(console: &mut Console<'_>, args: &ReplaceArgs, error: &CliError) {
    if error.may_be_done() {
        return console.note("the replacement may have been applied: run this command again with the new root API key and, if that is rejected, with the old one");
    }
    if let Some(path) = &args.out {
        // Ignore errors, because the file only contains an invalid key.
        let _ = std::fs::remove_file(path);
    }
    console.note("the new root API key is not valid; the old one still is");
}

fn show(
    console: &mut Console<'_>,
    target: &TargetArgs,
    text: &str,
    answer: &SecretReplaced,
) -> Result<(), CliError> {
    if target.json {
        return console.print(text);
    }
    console.note(&format!(
        "revoked at position {}: {}\n{}{}",
        word(&answer.position),
        list(answer),
        why_not_kept(answer),
        what_is_left(answer)
    ));
    Ok(())
}

fn what_ends(plan: &SecretReplaced) -> String {
    let names = if plan.api_keys.is_empty() {
        String::new()
    } else {
        format!(" ({})", word(&plan.api_keys))
    };
    let ca = if plan.ended.cas == 0 {
        ""
    } else {
        "Clients that trust a revoked CA cannot connect until they have the new one. To avoid this outage, replace the CA first: `curfew ca add`.\n"
    };
    format!(
        "This replaces the leaked cluster secret with {}. It cannot be undone.\n\
         It revokes {}{names}.\n\
         {}{ca}If sessions are revoked, users must log in again. If API key secrets are revoked, \
         applications and verifiers need new ones.\n\
         `curfew secret replace --help` explains when --keep-sessions and --keep-api-keys are \
         safe.",
        word(&plan.secret_id),
        list(plan),
        why_not_kept(plan)
    )
}

/// Explains why some sessions are revoked despite `--keep-sessions`.
fn why_not_kept(answer: &SecretReplaced) -> String {
    let Some(given_away) = &answer.given_away else {
        return String::new();
    };
    let causes = [
        (given_away.session_keys, "the keys of stored sessions"),
        (
            given_away.shown_tokens,
            "the tokens that were shown for an Idempotency-Key",
        ),
    ];
    let causes = causes.into_iter().filter(|(count, _)| *count > 0);
    let lines = causes.map(|(count, what)| {
        format!("Sessions that cannot be kept, because the old secret decrypts {what}: {count}\n")
    });
    lines.collect()
}

fn list(SecretReplaced { ended, .. }: &SecretReplaced) -> String {
    let count = |number, one| format!("{number} {one}{}", if number == 1 { "" } else { "s" });
    let cas = match ended.cas {
        0 => String::new(),
        number => format!("{}, ", count(number, "CA")),
    };
    format!(
        "the root API key, {}, {cas}{}, {}, the secrets of {}",
        count(ended.signing_keys, "signing key"),
        count(ended.sessions, "session"),
        count(ended.invitations, "invitation"),
        count(ended.api_keys, "API key")
    )
}

/// Lists the follow-up steps that the operator must perform manually.
fn what_is_left(answer: &SecretReplaced) -> String {
    let mut steps = Vec::new();
    if answer.ended.cas > 0 {
        steps.push("replace every client's CA file with the output of `curfew ca show --pem`: an attacker can impersonate a node to any client that trusts the old CA".to_owned());
    }
    steps.extend(answer.plain_values_kept.map(|kept| format!(
        "review the non-session keys: those with a TTL were deleted, and {kept} without a TTL remain. The attacker knows their values, so replace any secrets in them"
    )));
    let others = nodes_with_others(&answer.members, &answer.secret_id);
    if !others.is_empty() {
        let others = others.join("; ");
        steps.push(format!(
            "remove every other cluster secret from the settings of all nodes, and restart them one at a time. They still have: {others}"
        ));
    }
    steps.push("save the new root API key where you keep the old one: CURFEW_ROOT_KEY, cluster.root_key_file, root.key".to_owned());
    if !answer.api_keys.is_empty() {
        steps.push(format!(
            "rotate these API keys with `curfew api-keys rotate NAME --out FILE`: {}",
            word(&answer.api_keys)
        ));
    }
    if !answer.webhooks.is_empty() {
        steps.push(format!(
            "rotate the secrets of these webhooks with `curfew webhooks rotate NAME --out FILE`; until then, they send nothing: {}",
            word(&answer.webhooks)
        ));
    }
    steps.push(
        "make a new backup, and move all older backups and copies of data directories aside to offline storage, because the old secret decrypts them".to_owned(),
    );
    let steps: Vec<_> = (1..)
        .zip(steps)
        .map(|(number, step): (usize, String)| format!("{number}. {step}"))
        .collect();
    format!("remaining steps:\n{}", steps.join("\n"))
}

/// Timeout for requests that scan every session.
pub(crate) const ALL_SESSIONS_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Lists the nodes that have cluster secrets other than `secret_id`, along with those secrets' IDs.
pub(crate) fn nodes_with_others(members: &[SecretHolder], secret_id: &str) -> Vec<String> {
    let with_others = members.iter().filter_map(|member| {
        let ids = member.secret_ids.iter().flatten();
        let others: Vec<_> = ids.filter(|id| *id != secret_id).map(word).collect();
        (!others.is_empty()).then(|| format!("node {} {}", member.node_id, others.join(" ")))
    });
    with_others.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn answer(members: &Value) -> SecretReplaced {
        let sent = json!({"secret_id": "02", "by_this_request": false, "index": 42, "replaced_at": null, "ended": {"signing_keys": 2, "sessions": 1, "api_keys": 1, "invitations": 0},
            "api_keys": ["billing"], "webhooks": ["crm"], "members": members, "position": "7f3ac210.42"});
        serde_json::from_value(sent).unwrap()
    }

    #[test]
    fn question_names_what_ends() {
        let question = what_ends(&answer(&json!([])));
        let ends = "the root API key, 2 signing keys, 1 session, 0 invitations, the secrets of 1 API key (billing)";
        assert!(
            question.contains(ends) && question.contains("with 02"),
            "{question}"
        );
    }

    #[test]
    fn steps_name_nodes_with_the_old_secret() {
        let steps = what_is_left(&answer(
            &json!([{"node_id": 1, "secret_ids": ["02", "01"]}, {"node_id": 2, "secret_ids": ["02"]}]),
        ));
        assert!(
            steps.contains("They still have: node 1 01\n2. save")
                && steps.contains("--out FILE`: billing\n4. rotate")
                && steps.contains("send nothing: crm\n5. make"),
            "{steps}"
        );
        let steps = what_is_left(&answer(&json!([{"node_id": 1, "secret_ids": ["02"]}])));
        assert!(
            steps.contains("1. save") && !steps.contains("remove every"),
            "{steps}"
        );
    }
}
