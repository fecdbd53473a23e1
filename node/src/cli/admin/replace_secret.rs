//! `curfew secret replace --leaked`: recovers from a compromise of the cluster's data and secret.
//!
//! The command generates the new root API key and shows it before sending its hash to the cluster,
//! so the key isn't lost if the command is interrupted.

use crate::cli::Console;
use crate::cli::args::{ReplaceSecretArgs, TargetArgs};
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use crate::cli::terminal::prompt;
use crate::cli::terminal::render::format_value;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_crypto::tokens;
use curfew_http::types::{ReplaceSecretRequest, ReplaceSecretResponse, SecretHolder};
use curfew_platform::random;
use curfew_server::config::{Secret, create_secret_file};
use std::time::Duration;

const PATH: &str = "/admin/v1/secrets/replace";

pub(crate) fn run(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &ReplaceSecretArgs,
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
    let client = NodeClient::with_timeout(FULL_SCAN_TIMEOUT, target.admin()?, target.api_key()?);
    let mut body = ReplaceSecretRequest {
        root_key_hash: None,
        keep_sessions: Some(args.keep_sessions),
        keep_api_keys: Some(args.keep_api_keys),
        rewrapped: Some(args.rewrapped),
        dry_run: Some(true),
    };
    let post = |body: &ReplaceSecretRequest| -> Result<(ReplaceSecretResponse, String), CliError> {
        let response = client.post(PATH, body)?;
        Ok((response.parse()?, response.text))
    };
    let (plan, text) = post(&body)?;
    if let Some(replaced_at) = plan.replaced_at {
        let secret = format_value(&plan.secret_id);
        let replaced_at = replaced_at.0;
        console.eprint(&format!(
            "the replacement was already completed at {replaced_at} for cluster secret {secret}; no changes were made. After another compromise, start with a new secret"
        ));
        return print_outcome(console, target, &text, &plan);
    }
    let prompt = confirmation_prompt(&plan);
    if args.yes {
        console.eprint(&prompt)
    } else {
        prompt::confirm(console, &prompt)?
    }
    let key = Secret::new(tokens::encode_api_key(random::token_bytes()));
    deliver_root_key(console, args, &key)?;
    body.dry_run = Some(false);
    body.root_key_hash = Some(URL_SAFE_NO_PAD.encode(tokens::hash_api_key(key.reveal()).0));
    let (outcome, text) = post(&body).inspect_err(|error| handle_failure(console, args, error))?;
    if !outcome.by_this_request {
        console.eprint(
            "another request completed first: its root API key is valid, and the one above is not",
        );
    }
    print_outcome(console, target, &text, &outcome)
}

fn deliver_root_key(
    console: &mut Console<'_>,
    args: &ReplaceSecretArgs,
    key: &Secret,
) -> Result<(), CliError> {
    let Some(path) = &args.out else {
        console.eprint("the new root API key, which takes effect when this command completes and is not shown again:");
        return console.print(key.reveal());
    };
    create_secret_file(path, key).map_err(|error| {
        CliError::Usage(format!(
            "no changes were made: {}: {error}; choose a new file",
            path.display()
        ))
    })?;
    console.eprint(&format!(
        "the new root API key is in {}; it takes effect when this command completes",
        path.display()
    ));
    Ok(())
}

/// Reports whether the new root API key may be valid despite the error, and removes its file if
/// not.
fn handle_failure(console: &mut Console<'_>, args: &ReplaceSecretArgs, error: &CliError) {
    if error.is_outcome_unknown() {
        return console.eprint("the replacement may have been applied: run this command again with the new root API key and, if that is rejected, with the old one");
    }
    if let Some(path) = &args.out {
        // Ignore errors, because the file only contains an invalid key.
        let _ = std::fs::remove_file(path);
    }
    console.eprint("the new root API key is not valid; the old one still is");
}

fn print_outcome(
    console: &mut Console<'_>,
    target: &TargetArgs,
    text: &str,
    response: &ReplaceSecretResponse,
) -> Result<(), CliError> {
    if target.json {
        return console.print(text);
    }
    console.eprint(&format!(
        "revoked at position {}: {}\n{}{}",
        format_value(&response.position),
        describe_revoked_credentials(response),
        describe_exposed_sessions(response),
        remaining_steps(response)
    ));
    Ok(())
}

fn confirmation_prompt(plan: &ReplaceSecretResponse) -> String {
    let names = if plan.api_keys.is_empty() {
        String::new()
    } else {
        format!(" ({})", format_value(&plan.api_keys))
    };
    let ca_warning = if plan.ended.cas == 0 {
        ""
    } else {
        "Clients that trust a revoked CA cannot connect until they have the new one. To avoid this outage, replace the CA first: `curfew ca add`.\n"
    };
    format!(
        "This replaces the leaked cluster secret with {}. It cannot be undone.\n\
         It revokes {}{names}.\n\
         {}{ca_warning}If sessions are revoked, users must log in again. If API key secrets are revoked, \
         applications and verifiers need new ones.\n\
         `curfew secret replace --help` explains when --keep-sessions and --keep-api-keys are \
         safe.",
        format_value(&plan.secret_id),
        describe_revoked_credentials(plan),
        describe_exposed_sessions(plan)
    )
}

/// Explains why some sessions are revoked despite `--keep-sessions`.
fn describe_exposed_sessions(response: &ReplaceSecretResponse) -> String {
    let Some(exposed) = &response.given_away else {
        return String::new();
    };
    let causes = [
        (exposed.session_keys, "the keys of stored sessions"),
        (
            exposed.shown_tokens,
            "the tokens that were shown for an Idempotency-Key",
        ),
    ];
    let causes = causes.into_iter().filter(|(count, _)| *count > 0);
    let lines = causes.map(|(count, credentials)| {
        format!(
            "Sessions that cannot be kept, because the old secret decrypts {credentials}: {count}\n"
        )
    });
    lines.collect()
}

fn describe_revoked_credentials(
    ReplaceSecretResponse { ended, .. }: &ReplaceSecretResponse,
) -> String {
    let pluralize = |count, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let cas = match ended.cas {
        0 => String::new(),
        count => format!("{}, ", pluralize(count, "CA")),
    };
    format!(
        "the root API key, {}, {cas}{}, {}, the secrets of {}",
        pluralize(ended.signing_keys, "signing key"),
        pluralize(ended.sessions, "session"),
        pluralize(ended.invitations, "invitation"),
        pluralize(ended.api_keys, "API key")
    )
}

/// Lists the follow-up steps that the operator must perform manually.
fn remaining_steps(response: &ReplaceSecretResponse) -> String {
    let mut steps = Vec::new();
    if response.ended.cas > 0 {
        steps.push("replace every client's CA file with the output of `curfew ca show --pem`: an attacker can impersonate a node to any client that trusts the old CA".to_owned());
    }
    steps.extend(response.plain_values_kept.map(|count| format!(
        "review the non-session keys: those with a TTL were deleted, and {count} without a TTL remain. The attacker knows their values, so replace any secrets in them"
    )));
    let nodes = nodes_with_other_secrets(&response.members, &response.secret_id);
    if !nodes.is_empty() {
        let nodes = nodes.join("; ");
        steps.push(format!(
            "remove every other cluster secret from the settings of all nodes, and restart them one at a time. They still have: {nodes}"
        ));
    }
    steps.push("save the new root API key where you keep the old one: CURFEW_ROOT_KEY, cluster.root_key_file, root.key".to_owned());
    if !response.api_keys.is_empty() {
        steps.push(format!(
            "rotate these API keys with `curfew api-keys rotate NAME --out FILE`: {}",
            format_value(&response.api_keys)
        ));
    }
    if !response.webhooks.is_empty() {
        steps.push(format!(
            "rotate the secrets of these webhooks with `curfew webhooks rotate NAME --out FILE`; until then, they send nothing: {}",
            format_value(&response.webhooks)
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
pub(crate) const FULL_SCAN_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Lists the nodes that have cluster secrets other than `secret_id`, along with those secrets' IDs.
pub(crate) fn nodes_with_other_secrets(members: &[SecretHolder], secret_id: &str) -> Vec<String> {
    let nodes = members.iter().filter_map(|member| {
        let ids = member.secret_ids.iter().flatten();
        let other_ids: Vec<_> = ids
            .filter(|id| *id != secret_id)
            .map(format_value)
            .collect();
        (!other_ids.is_empty()).then(|| format!("node {} {}", member.node_id, other_ids.join(" ")))
    });
    nodes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn sample_response(members: &Value) -> ReplaceSecretResponse {
        let body = json!({"secret_id": "02", "by_this_request": false, "index": 42, "replaced_at": null, "ended": {"signing_keys": 2, "sessions": 1, "api_keys": 1, "invitations": 0, "cas": 0},
            "api_keys": ["billing"], "webhooks": ["crm"], "members": members, "position": "7f3ac210.42"});
        serde_json::from_value(body).unwrap()
    }

    #[test]
    fn prompt_lists_credentials_to_revoke() {
        let prompt = confirmation_prompt(&sample_response(&json!([])));
        let expected = "the root API key, 2 signing keys, 1 session, 0 invitations, the secrets of 1 API key (billing)";
        assert!(
            prompt.contains(expected) && prompt.contains("with 02"),
            "{prompt}"
        );
    }

    #[test]
    fn remaining_steps_list_nodes_with_old_secret() {
        let steps = remaining_steps(&sample_response(
            &json!([{"node_id": 1, "secret_ids": ["02", "01"]}, {"node_id": 2, "secret_ids": ["02"]}]),
        ));
        assert!(
            steps.contains("They still have: node 1 01\n2. save")
                && steps.contains("--out FILE`: billing\n4. rotate")
                && steps.contains("send nothing: crm\n5. make"),
            "{steps}"
        );
        let steps = remaining_steps(&sample_response(
            &json!([{"node_id": 1, "secret_ids": ["02"]}]),
        ));
        assert!(
            steps.contains("1. save") && !steps.contains("remove every"),
            "{steps}"
        );
    }
}
