//! The command-line interface: parses the arguments, runs a command, and returns its exit code.
//!
//! Commands access a cluster over HTTP, like any other client. Commands that work on a data
//! directory do only what its operator could do by hand. No command accepts a credential as an
//! argument, because other users on the machine can see command-line arguments. This module doesn't
//! run a node itself: `serve` and `join` load the configuration and pass it to a function that the
//! caller provides.

pub(crate) mod admin;
mod args;
mod backup;
mod backup_source;
mod bench;
mod check;
pub(crate) mod client;
mod demo;
mod doctor;
mod error;
mod files;
mod health;
mod help_files;
mod import;
mod interrupt;
mod join;
mod recover;
mod restore;
mod revocations;
mod service;
mod session;
pub(crate) mod terminal;
mod verifier;

use args::{ClusterArgs, ClusterVerb, CurfewCommand, DemoArgs, ServeArgs, VerifierArgs, help};
use curfew_server::boot::serve::Launch;
use curfew_server::config::{Config, Flags};
use curfew_telemetry::FlushOnDrop;
use error::{CliError, ErrorFormat};
use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::process::ExitCode;
use terminal::console::Console;

/// Runs the command in `args`, whose first element is the name of the binary. Returns exit code 0
/// on success, 1 if the command failed or was rejected, and 2 for invalid usage or configuration.
/// `curfew serve`, `curfew join`, and `curfew` without a subcommand call `serve` with a validated
/// configuration.
pub fn run(
    args: impl IntoIterator<Item = OsString>,
    serve: impl FnOnce(Config, Launch) -> ExitCode,
) -> ExitCode {
    let is_terminal = io::stdout().is_terminal();
    let mut console = Console {
        out: &mut io::stdout(),
        err: &mut io::stderr(),
        input: &mut io::stdin(),
        is_terminal,
    };
    run_on(&mut console, args, serve)
}

fn run_on(
    console: &mut Console<'_>,
    args: impl IntoIterator<Item = OsString>,
    serve: impl FnOnce(Config, Launch) -> ExitCode,
) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    let errors = error_format(&args);
    let begins_with_flag = args
        .get(1)
        .is_some_and(|arg| arg.as_encoded_bytes().starts_with(b"-"));
    let args = match help::parse(&args) {
        Ok(args) => args,
        Err(error) => return usage(console, &error, errors),
    };
    let done = match args.command {
        None => return start(console, load(&args.serve), errors, serve),
        Some(_) if begins_with_flag => Err(CliError::Usage(
            "put --config and --data-dir after the subcommand, as in `curfew serve --config FILE`"
                .to_owned(),
        )),
        Some(CurfewCommand::Serve(serve_args)) => {
            return start(console, load(&serve_args), errors, serve);
        }
        Some(CurfewCommand::Join(args)) => {
            let prepared = join::prepare(console, &args);
            return start(console, prepared, errors, serve);
        }
        Some(CurfewCommand::Demo(DemoArgs {
            node: Some(file),
            relays,
            ..
        })) => {
            crate::demo::become_node(&relays);
            return start(console, load(&ServeArgs::of_file(file)), errors, serve);
        }
        Some(CurfewCommand::Demo(args)) => demo::run(console, &args),
        Some(CurfewCommand::Verifier(args)) => return serve_verifier(console, &args, errors),
        Some(CurfewCommand::Service(verb)) => service::run(console, &verb),
        Some(CurfewCommand::Config(args)) => check::run(console, args),
        Some(CurfewCommand::Health(args)) => health::run(console, &args),
        Some(CurfewCommand::Doctor(args)) => doctor::run(console, &args),
        Some(CurfewCommand::Cluster(args)) => admin::cluster::run(console, args),
        Some(CurfewCommand::Status { target, watch }) => {
            let verb = ClusterVerb::Status { watch };
            admin::cluster::run(console, ClusterArgs { target, verb })
        }
        Some(CurfewCommand::Session(args)) => session::run(console, args),
        Some(CurfewCommand::Import(args)) => import::run(console, &args),
        Some(CurfewCommand::Revocations(args)) => revocations::run(console, args),
        Some(CurfewCommand::Backup(args)) => backup::run(console, args),
        Some(CurfewCommand::Restore(args)) => restore::run(console, &args),
        Some(CurfewCommand::Recover(args)) => recover::run(console, args),
        Some(CurfewCommand::Keys(args)) => admin::keys::run(console, args),
        Some(CurfewCommand::Ca(args)) => admin::ca::run(console, &args.target, &args.verb),
        Some(CurfewCommand::Secret(args)) => admin::secret::run(console, args),
        Some(CurfewCommand::Applications(args)) => admin::applications::run(console, args),
        Some(CurfewCommand::ApiKeys(args)) => admin::api_keys::run(console, args),
        Some(CurfewCommand::Providers(args)) => admin::providers::run(console, args),
        Some(CurfewCommand::Webhooks(args)) => admin::webhooks::run(console, args),
        Some(CurfewCommand::Policy(args)) => admin::policy::run(console, args),
        Some(CurfewCommand::Audit(args)) => admin::audit::run(console, args),
        Some(CurfewCommand::Bench(args)) => bench::run(console, args),
        Some(CurfewCommand::Completions { shell }) => help_files::completions(console, shell),
        Some(CurfewCommand::Man { out }) => help_files::man(&out),
        Some(CurfewCommand::Version) => console.print(&help::command().render_version()),
    };
    finish(console, done, errors)
}

/// Detects the error format from the raw arguments, because parsing them may itself fail.
fn error_format(args: &[OsString]) -> ErrorFormat {
    let args: Vec<&str> = args
        .iter()
        .skip(1)
        .filter_map(|arg| arg.to_str())
        .take_while(|arg| *arg != "--")
        .collect();
    match args.first().copied().unwrap_or("serve") {
        command if matches!(command, "serve" | "join") || command.starts_with('-') => {
            let config = value_of("--config", &args).map(PathBuf::from);
            ErrorFormat::of_log(Config::log_format(&Flags {
                config,
                ..Flags::default()
            }))
        }
        "verifier" | "verifiers" if value_of("--log-format", &args) == Some("json") => {
            ErrorFormat::LogEvent
        }
        // For `bench`, --json takes a file name.
        "bench" => ErrorFormat::Text,
        _ if args.contains(&"--json") => ErrorFormat::Json,
        _ => ErrorFormat::Text,
    }
}

fn value_of<'a>(flag: &str, args: &[&'a str]) -> Option<&'a str> {
    let next = || {
        args.iter()
            .position(|arg| *arg == flag)
            .and_then(|at| args.get(at + 1))
            .copied()
    };
    args.iter()
        .find_map(|arg| arg.strip_prefix(flag)?.strip_prefix('='))
        .or_else(next)
}

fn start(
    console: &mut Console<'_>,
    loaded: Result<(Config, Launch), CliError>,
    errors: ErrorFormat,
    serve: impl FnOnce(Config, Launch) -> ExitCode,
) -> ExitCode {
    match loaded {
        Ok((config, launch)) => {
            let _last_lines_get_out = FlushOnDrop::new(config.log.format);
            serve(config, launch)
        }
        Err(error) => finish(console, Err(error), errors),
    }
}

fn load(args: &ServeArgs) -> Result<(Config, Launch), CliError> {
    let (flags, invitation) = (args.flags(), None);
    Ok((Config::load(&flags)?, Launch { flags, invitation }))
}

fn serve_verifier(console: &mut Console<'_>, args: &VerifierArgs, errors: ErrorFormat) -> ExitCode {
    match verifier::settings(args) {
        Ok((settings, log)) => {
            let _last_lines_get_out = FlushOnDrop::new(log.format);
            ExitCode::from(curfew_server::boot::serve::serve_verifier(settings, &log))
        }
        Err(error) => finish(console, Err(error), errors),
    }
}

fn finish(console: &mut Console<'_>, done: Result<(), CliError>, errors: ErrorFormat) -> ExitCode {
    match done {
        Ok(()) | Err(CliError::ReaderGone) => ExitCode::SUCCESS,
        // The command has already printed its result.
        Err(error @ (CliError::Differs | CliError::Unhealthy)) => ExitCode::from(error.exit_code()),
        Err(error) => {
            console.report(errors, &error);
            ExitCode::from(error.exit_code())
        }
    }
}

/// Help and version go to standard output with exit code 0; every other parse result is a usage
/// error.
fn usage(console: &mut Console<'_>, error: &clap::Error, errors: ErrorFormat) -> ExitCode {
    let text = error.render().to_string();
    if !error.use_stderr() {
        let printed = console.print(&text);
        return finish(console, printed, errors);
    }
    if errors == ErrorFormat::Text {
        console.note(text.trim_end());
    } else {
        console.report(
            errors,
            &CliError::Usage(text.trim().trim_start_matches("error: ").to_owned()),
        );
    }
    ExitCode::from(error::USAGE)
}

#[cfg(test)]
mod tests;
