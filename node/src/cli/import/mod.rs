//! `curfew import`: copies active sessions from Redis into the cluster.
//!
//! Each pass reads all matching keys and sends the new or changed ones to a node. With `--follow`,
//! passes repeat while the application servers switch to Curfew.

pub(super) mod address;
mod cluster;
pub(super) mod connection;
mod counts;
mod pass;
mod pool;
mod scanner;
mod sender;
mod sentinel;
pub(super) mod tls;
mod topology;
mod values;

use super::Console;
use super::args::ImportArgs;
use super::client::target::read_text;
use super::error::CliError;
use super::terminal::progress_bar::ProgressMeter;
use address::{RedisAddress, RedisCredentials, SENTINEL_EXAMPLE};
use counts::print_counts;
use curfew_platform::clock::{Clock, wait};
use pass::Importer;
use scanner::SourceStore;
use sender::ImportTarget;
use std::path::Path;
use std::time::Duration;
use tls::TlsConnector;

const PASSWORD_VARIABLE: &str = "CURFEW_IMPORT_PASSWORD";
const SENTINEL_PASSWORD_VARIABLE: &str = "CURFEW_IMPORT_SENTINEL_PASSWORD";
const PASS_INTERVAL_MIN_MS: u64 = 1_000;

pub(super) fn run(console: &mut Console<'_>, args: &ImportArgs) -> Result<(), CliError> {
    let store = connect(console, args)?;
    let mut node = ImportTarget {
        server: args.target.admin()?,
        api_key: args.target.api_key()?,
        application: args.application.clone(),
        origin: store.origin(),
    };
    // Fail on an invalid application or API key before reading anything.
    let mut position = node.open(args.anew)?;
    let mut import = Importer::new(store, node.clone(), args.vanished);
    let clock = Clock::system();
    let meter = ProgressMeter::counter("importing sessions");
    let notice = "the import will stop after this pass; press Ctrl-C again to stop immediately";
    let interrupts = args
        .follow
        .then(|| super::interrupt::listen(notice, super::interrupt::HangupAction::Default))
        .transpose()?;
    let mut changed_at = clock.boot();
    let result = loop {
        let started_at = clock.boot();
        let next_position = node.position()?;
        let had_rejection = import.rejection_reason().is_some();
        let changes = import.run_pass(console, &position, &meter)?;
        // The next pass must honor revocations made since this pass began, because a login on a
        // server that still uses Redis may predate them.
        position = next_position;
        let Some(interrupts) = &interrupts else {
            break Ok(());
        };
        if !had_rejection && let Some(reason) = import.rejection_reason() {
            console.eprint(&format!("warning: a session was rejected because {reason}"));
        }
        let now = clock.boot();
        if changes > 0 {
            changed_at = now;
        } else if now.ms_since(changed_at) >= args.quiet_minutes * 60_000 {
            console.eprint(&format!(
                "no session has changed in Redis for {} minutes: stopping the import",
                args.quiet_minutes
            ));
            break Ok(());
        }
        let pause = now.ms_since(started_at).max(PASS_INTERVAL_MIN_MS);
        if wait::recv_timeout(interrupts, Duration::from_millis(pause)).is_ok() {
            break Err(CliError::Failed(
                "the import was interrupted; if any server still uses Redis, run the command again"
                    .to_owned(),
            ));
        }
    };
    drop(meter);
    print_counts(console, &import.finish(), args.target.json).and(result)
}

fn connect(console: &mut Console<'_>, args: &ImportArgs) -> Result<SourceStore, CliError> {
    let mut address = RedisAddress::parse(&args.redis)?;
    if address.login.password.is_some() {
        console.eprint(&format!(
            "warning: other users of this machine can read the password in the arguments; use --password-file \
             or {PASSWORD_VARIABLE}"
        ));
    }
    let explicit_password =
        read_password(console, args.password_file.as_deref(), PASSWORD_VARIABLE)?;
    address.login.password = explicit_password.or(address.login.password);
    let file = args.sentinel_password_file.as_deref();
    if address.master_name.is_none() && (file.is_some() || args.sentinel_user.is_some()) {
        return Err(CliError::Usage(format!(
            "--sentinel-user and --sentinel-password-file need an address like {SENTINEL_EXAMPLE}"
        )));
    }
    let sentinel_login = RedisCredentials {
        user: args.sentinel_user.clone(),
        password: read_password(console, file, SENTINEL_PASSWORD_VARIABLE)?,
    };
    let tls = TlsConnector::for_address(&address, args)?;
    SourceStore::connect(address, sentinel_login, tls, args.pattern.clone())
}

fn read_password(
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
