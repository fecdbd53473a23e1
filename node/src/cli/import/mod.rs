//! `curfew import`: copies active sessions from Redis into the cluster.
//!
//! Each pass reads all matching keys and sends the new or changed ones to a node. With `--follow`,
//! passes repeat while the application servers switch to Curfew.

pub(super) mod address;
mod cluster;
mod counts;
mod layout;
mod pass;
pub(super) mod redis;
pub(super) mod reply;
mod send;
mod sentinel;
mod servers;
mod store;
pub(super) mod tls;
mod values;

use super::Console;
use super::args::ImportArgs;
use super::client::target::read_text;
use super::error::CliError;
use super::terminal::meter::Meter;
use address::{Login, RedisAddress, SENTINEL_EXAMPLE};
use counts::show_counts;
use curfew_platform::clock::{Clock, wait};
use pass::RunningImport;
use send::NodeAccess;
use std::path::Path;
use std::time::Duration;
use store::SourceStore;
use tls::Tls;

const PASSWORD_VARIABLE: &str = "CURFEW_IMPORT_PASSWORD";
const SENTINEL_PASSWORD_VARIABLE: &str = "CURFEW_IMPORT_SENTINEL_PASSWORD";
const PAUSE_MIN_MS: u64 = 1_000;

pub(super) fn run(console: &mut Console<'_>, args: &ImportArgs) -> Result<(), CliError> {
    let store = connect(console, args)?;
    let mut node = NodeAccess {
        server: args.target.admin()?,
        api_key: args.target.api_key()?,
        application: args.application.clone(),
        origin: Some(store.origin()),
    };
    // Fail on an invalid application or API key before reading anything.
    let mut position = node.open(args.anew)?;
    warn_of_limits(console, &node);
    let mut import = RunningImport::new(store, node.clone(), args.vanished);
    let (clock, meter) = (Clock::system(), Meter::counting("importing sessions"));
    let notice = "the import will stop after this pass; press Ctrl-C again to stop immediately";
    let interrupts = args
        .follow
        .then(|| super::interrupt::listen(notice, super::interrupt::HangUp::AsUsual))
        .transpose()?;
    let mut changed_at = clock.boot();
    let ended = loop {
        let began = clock.boot();
        let (next, was_refused) = (node.position()?, import.refusal().is_some());
        let activity = import.pass(console, &position, &meter)?;
        // The next pass must honor revocations made since this pass began, because a login on a
        // server that still uses Redis may predate them.
        position = next;
        let Some(interrupts) = &interrupts else {
            break Ok(());
        };
        if !was_refused && let Some(why) = import.refusal() {
            console.note(&format!("warning: a session was rejected because {why}"));
        }
        let now = clock.boot();
        if activity > 0 {
            changed_at = now;
        } else if now.ms_since(changed_at) >= args.quiet_minutes * 60_000 {
            console.note(&format!(
                "no session has changed in Redis for {} minutes: stopping the import",
                args.quiet_minutes
            ));
            break Ok(());
        }
        let pause = now.ms_since(began).max(PAUSE_MIN_MS);
        if wait::receive(interrupts, Duration::from_millis(pause)).is_ok() {
            break Err(CliError::Failed(
                "the import was interrupted; if any server still uses Redis, run the command again"
                    .to_owned(),
            ));
        }
    };
    drop(meter);
    show_counts(console, &import.finish(), args.target.json).and(ended)
}

fn connect(console: &mut Console<'_>, args: &ImportArgs) -> Result<SourceStore, CliError> {
    let mut address = RedisAddress::parse(&args.redis)?;
    if address.login.password.is_some() {
        console.note(&format!(
            "warning: other users of this machine can read the password in the arguments; use --password-file \
             or {PASSWORD_VARIABLE}"
        ));
    }
    let given = password(console, args.password_file.as_deref(), PASSWORD_VARIABLE)?;
    address.login.password = given.or(address.login.password);
    let file = args.sentinel_password_file.as_deref();
    if address.master_name.is_none() && (file.is_some() || args.sentinel_user.is_some()) {
        return Err(CliError::Usage(format!(
            "--sentinel-user and --sentinel-password-file need an address like {SENTINEL_EXAMPLE}"
        )));
    }
    let sentinel_login = Login {
        user: args.sentinel_user.clone(),
        password: password(console, file, SENTINEL_PASSWORD_VARIABLE)?,
    };
    let tls = Tls::for_address(&address, args)?;
    SourceStore::connect(address, sentinel_login, tls, args.pattern.clone())
}

fn password(
    console: &mut Console<'_>,
    file: Option<&Path>,
    variable: &str,
) -> Result<Option<String>, CliError> {
    let password = match file {
        Some(file) => Some(read_text(console, file)?),
        None => std::env::var(variable).ok(),
    };
    let password = password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned());
    Ok(password.filter(|password| !password.is_empty()))
}

fn warn_of_limits(console: &mut Console<'_>, node: &NodeAccess) {
    if node.origin.is_none() {
        console.note(
            "warning: a node runs an earlier release. The import does not detect logouts and \
             revocations between two runs, may miss the revocation of a user who has no session in \
             Curfew yet, and ignores --anew and the database number; upgrade all nodes first to \
             remove these limitations",
        );
    }
}
