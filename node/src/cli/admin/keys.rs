//! `curfew keys list|rotate|withdraw`.

use crate::cli::Console;
use crate::cli::args::{KeysArgs, KeysVerb};
use crate::cli::client::http::{NodeClient, segment};
use crate::cli::error::CliError;
use crate::cli::terminal::ask;
use crate::cli::terminal::confirmed;
use crate::cli::terminal::show::{self, word};
use curfew_http::types::{KeyringChanged, KeyringShape, RotateRequest, WithdrawRequest};

pub(crate) fn run(console: &mut Console<'_>, args: KeysArgs) -> Result<(), CliError> {
    let (server, api_key) = (args.target.admin()?, args.target.api_key()?);
    let confirms =
        matches!(&args.verb, KeysVerb::Withdraw { confirm, .. } if confirm.confirm.is_some());
    let client = if confirms {
        NodeClient::for_confirmed(server, api_key)
    } else {
        NodeClient::new(server, api_key)
    };
    let answer = match &args.verb {
        KeysVerb::List => client.get("/admin/v1/keys")?,
        KeysVerb::Rotate { force } => {
            let force = Some(*force);
            client.post("/admin/v1/keys/rotate", &RotateRequest { force })?
        }
        KeysVerb::Withdraw {
            kid,
            reason,
            yes,
            confirm,
        } => {
            if !yes && console.input.is_interactive() {
                let kid = show::clean(kid);
                ask::confirm(
                    console,
                    &format!(
                        "This withdraws key {kid}, so every JWT that it signed will be rejected. This cannot be undone."
                    ),
                )?;
            }
            let (reason, confirm) = (reason.clone(), confirm.confirm);
            let path = format!("/admin/v1/keys/{}/withdraw", segment(kid));
            client.post(&path, &WithdrawRequest { reason, confirm })?
        }
    };
    if args.target.json {
        return console.print(&answer.text);
    }
    if matches!(args.verb, KeysVerb::List) {
        return console.print(&table(&answer.read()?));
    }
    let changed: KeyringChanged = answer.read()?;
    console.print(&table(&changed.keyring))?;
    let position = word(&changed.position);
    console.note(&match args.verb {
        KeysVerb::Rotate { .. } => format!("rotated at position {position}"),
        _ => {
            format!("withdrawn at position {position}; sessions continue with their session tokens. Restart every service that uses a plain JWT library, because it keeps accepting the cached key")
        }
    });
    confirmed::show(console, changed.confirmed.as_ref())
}

fn table(keyring: &KeyringShape) -> String {
    show::list(
        &keyring.keys,
        &[
            ("kid", |key| word(&key.kid)),
            ("alg", |key| word(&key.alg)),
            ("state", |key| word(&key.state)),
            ("created", |key| word(&key.created_at)),
            ("signs from", |key| word(&key.signs_from)),
            ("signed until", |key| word(&key.signed_until)),
            ("retires", |key| word(&key.retires_at)),
        ],
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_are_shown_one_a_line() {
        let key = json!({"kid": "abc", "alg": "ES256", "state": "next", "created_at": "2026-01-01T10:00:00.000Z",
            "signs_from": "2026-01-02T10:00:00.000Z", "signed_until": null, "retires_at": null, "max_jwt_ttl_seconds": 300});
        let shown =
            table(&serde_json::from_value(json!({"generation": 1, "keys": [key]})).unwrap());
        assert_eq!(shown.lines().count(), 2);
        assert!(
            shown.starts_with("kid  alg")
                && shown.contains(
                    "abc  ES256  next   2026-01-01T10:00:00.000Z  2026-01-02T10:00:00.000Z  -"
                ),
            "{shown}"
        );
    }
}
