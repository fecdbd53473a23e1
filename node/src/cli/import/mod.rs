//! `curfew import`: brings the live sessions of a Redis into the cluster.
//!
//! A pass reads all keys of the Redis, and sends what is new or changed to a node. With `--follow`,
//! passes follow each other while the servers of the application change over.

mod address;
mod pass;
mod redis;
mod send;

use super::args::ImportArgs;
use super::error::CliError;
use super::meter::Meter;
use super::target::read_text;
use super::trust::ServerTrust;
use super::{Console, show};
use address::RedisAddress;
use curfew_base::clock::{Clock, wait};
use pass::{Counts, Import};
use redis::Redis;
use send::NodeAccess;
use serde_json::json;
use std::time::Duration;

/// The environment variable with the password of the Redis.
const PASSWORD_VARIABLE: &str = "CURFEW_IMPORT_PASSWORD";
/// The shortest time between two passes, milliseconds.
const PAUSE_MIN_MS: u64 = 1_000;

pub(super) fn run(console: &mut Console<'_>, args: &ImportArgs) -> Result<(), CliError> {
    let address = with_password(console, args)?;
    let trust = ServerTrust::in_cas("--redis-ca-file", args.redis_ca_file.as_deref())?;
    let node = NodeAccess {
        server: args.target.admin()?,
        api_key: args.target.api_key()?,
        application: args.application.clone(),
    };
    // A wrong application or API key must be known before anything is read.
    let mut position = node.position()?;
    let mut import = Import::new(
        Redis::connect(&address, &trust)?,
        node.clone(),
        args.pattern.clone(),
    );
    let (clock, meter) = (Clock::system(), Meter::counting("importing sessions"));
    let mut changed_at = clock.boot();
    loop {
        let began = clock.boot();
        let next = node.position()?;
        let activity = import.pass(&position, &meter)?;
        // The next pass must know of revocations since this one began: a login at an old server may
        // be older than they are.
        position = next;
        if !args.follow {
            break;
        }
        let now = clock.boot();
        if activity > 0 {
            changed_at = now;
        } else if now.ms_since(changed_at) >= args.quiet_minutes * 60_000 {
            console.note(&format!(
                "no session has changed at {} for {} minutes: the import ends",
                address.shown(),
                args.quiet_minutes
            ));
            break;
        }
        let pause = now.ms_since(began).max(PAUSE_MIN_MS);
        wait::sleep_thread(Duration::from_millis(pause));
    }
    drop(meter);
    show_counts(console, &import.finish(), args.target.json)
}

fn with_password(console: &mut Console<'_>, args: &ImportArgs) -> Result<RedisAddress, CliError> {
    let mut address = RedisAddress::parse(&args.redis)?;
    if address.password.is_some() {
        console.note(&format!(
            "warning: other users of this machine can read the password in the arguments; use --password-file or {PASSWORD_VARIABLE}"
        ));
    }
    let password = match &args.password_file {
        Some(file) => Some(read_text(console, file)?),
        None => std::env::var(PASSWORD_VARIABLE).ok(),
    };
    let password = password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned());
    if let Some(password) = password.filter(|password| !password.is_empty()) {
        address.password = Some(password);
    }
    Ok(address)
}

fn show_counts(console: &mut Console<'_>, counts: &Counts, is_json: bool) -> Result<(), CliError> {
    let Counts {
        stored,
        unchanged,
        ended_here,
        changed_here,
        revoked,
        refused,
        too_long,
        removed,
        other_types,
        error,
    } = counts;
    let others = other_types.iter();
    let others: Vec<_> = others
        .map(|(name, count)| format!("{count} of type {name}"))
        .collect();
    if is_json {
        let shown = json!({
            "stored": stored, "unchanged": unchanged, "ended_here": ended_here,
            "changed_here": changed_here, "revoked": revoked, "refused": refused,
            "too_long": too_long, "removed": removed, "other_types": other_types,
        });
        console.print(&shown.to_string())?;
    } else {
        let rows = [
            ("stored", *stored),
            ("stored already", *unchanged),
            ("ended here before", *ended_here),
            ("changed here since", *changed_here),
            ("user revoked meanwhile", *revoked),
            ("logged out at the Redis", *removed),
            ("refused", *refused),
            ("longer than a megabyte", *too_long),
        ];
        let rows = rows
            .into_iter()
            .filter(|(what, count)| *count > 0 || *what == "stored");
        let rows = rows.map(|(what, count)| (what, count.to_string()));
        let others = (!others.is_empty()).then(|| ("no sessions", others.join(", ")));
        console.print(&show::text(&show::facts(rows.chain(others))))?;
    }
    match error {
        None => Ok(()),
        Some(error) => Err(CliError::Refused(format!(
            "{refused} sessions were refused, the first one because {error}; remove the cause and run the command again"
        ))),
    }
}
