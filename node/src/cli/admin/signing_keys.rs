//! `curfew keys list|rotate|withdraw`.

use crate::cli::Console;
use crate::cli::args::{KeysArgs, KeysCommand};
use crate::cli::client::http::{NodeClient, encode_segment};
use crate::cli::error::CliError;
use crate::cli::terminal::confirmation;
use crate::cli::terminal::prompt;
use crate::cli::terminal::render::{self, format_value};
use curfew_http::types::{KeyringChangeResponse, KeyringView, RotateRequest, WithdrawRequest};

pub(crate) fn run(console: &mut Console<'_>, args: KeysArgs) -> Result<(), CliError> {
    let server = args.target.admin()?;
    let api_key = args.target.api_key()?;
    let needs_confirmation =
        matches!(&args.command, KeysCommand::Withdraw { confirm, .. } if confirm.confirm.is_some());
    let client = if needs_confirmation {
        NodeClient::for_confirmation(server, api_key)
    } else {
        NodeClient::new(server, api_key)
    };
    let response = match &args.command {
        KeysCommand::List => client.get("/admin/v1/keys")?,
        KeysCommand::Rotate { force } => {
            let force = Some(*force);
            client.post("/admin/v1/keys/rotate", &RotateRequest { force })?
        }
        KeysCommand::Withdraw {
            kid,
            reason,
            yes,
            confirm,
        } => {
            if !yes && console.input.is_interactive() {
                let kid = render::escape_text(kid);
                prompt::confirm(
                    console,
                    &format!(
                        "This withdraws key {kid}, so every JWT that it signed will be rejected. This cannot be undone."
                    ),
                )?;
            }
            let reason = reason.clone();
            let confirm = confirm.confirm;
            let path = format!("/admin/v1/keys/{}/withdraw", encode_segment(kid));
            client.post(&path, &WithdrawRequest { reason, confirm })?
        }
    };
    if args.target.json {
        return console.print(&response.text);
    }
    if matches!(args.command, KeysCommand::List) {
        return console.print(&format_table(&response.parse()?));
    }
    let change: KeyringChangeResponse = response.parse()?;
    console.print(&format_table(&change.keyring))?;
    let position = format_value(&change.position);
    console.eprint(&match args.command {
        KeysCommand::Rotate { .. } => format!("rotated at position {position}"),
        _ => {
            format!("withdrawn at position {position}; sessions continue with their session tokens. Restart every service that uses a plain JWT library, because it keeps accepting the cached key")
        }
    });
    confirmation::show(console, change.confirmed.as_ref())
}

fn format_table(keyring: &KeyringView) -> String {
    render::list(
        &keyring.keys,
        &[
            ("kid", |key| format_value(&key.kid)),
            ("alg", |key| format_value(&key.alg)),
            ("state", |key| format_value(&key.state)),
            ("created", |key| format_value(&key.created_at)),
            ("signs from", |key| format_value(&key.signs_from)),
            ("signed until", |key| format_value(&key.signed_until)),
            ("retires", |key| format_value(&key.retires_at)),
        ],
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn table_has_one_row_per_key() {
        let key = json!({"kid": "abc", "alg": "ES256", "state": "next", "created_at": "2026-01-01T10:00:00.000Z",
            "signs_from": "2026-01-02T10:00:00.000Z", "signed_until": null, "retires_at": null, "max_jwt_ttl_seconds": 300});
        let output =
            format_table(&serde_json::from_value(json!({"generation": 1, "keys": [key]})).unwrap());
        assert_eq!(output.lines().count(), 2);
        assert!(
            output.starts_with("kid  alg")
                && output.contains(
                    "abc  ES256  next   2026-01-01T10:00:00.000Z  2026-01-02T10:00:00.000Z  -"
                ),
            "{output}"
        );
    }
}
