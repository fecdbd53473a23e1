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
pub(crate) mod client;
mod config_check;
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
mod secret_output;
mod service;
mod session;
pub(crate) mod terminal;
mod verifier;

pub use args::help::command;

use args::{ClusterArgs, ClusterCommand, CurfewCommand, DemoArgs, ServeArgs, VerifierArgs, help};
use curfew_server::boot::serve::LaunchOptions;
use curfew_server::config::{Config, Flags};
use curfew_telemetry::FlushOnDrop;
use error::{CliError, ErrorFormat};
use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::PathBuf;
use std::process::ExitCode;
use terminal::console::Console;

/// Runs the command in `args`, whose first element is the name of the binary. Returns exit code 0
/// on success, 1 if the command failed or was rejected, and 2 for invalid usage or configuration.
/// `curfew serve`, `curfew join`, and `curfew` without a subcommand call `serve` with a validated
/// configuration.
pub fn run(
    args: impl IntoIterator<Item = OsString>,
    serve: impl FnOnce(Config, LaunchOptions) -> ExitCode,
) -> ExitCode {
    let is_terminal = io::stdout().is_terminal();
    let mut console = Console {
        out: &mut io::stdout(),
        err: &mut io::stderr(),
        input: &mut io::stdin(),
        is_terminal,
    };
    run_with_console(&mut console, Some(io::stdout().as_fd()), args, serve)
}

/// `stdout` is the descriptor that `console` prints to, unless it prints to memory.
fn run_with_console(
    console: &mut Console<'_>,
    stdout: Option<BorrowedFd<'_>>,
    args: impl IntoIterator<Item = OsString>,
    serve: impl FnOnce(Config, LaunchOptions) -> ExitCode,
) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    let error_format = detect_error_format(&args);
    let starts_with_flag = args
        .get(1)
        .is_some_and(|arg| arg.as_encoded_bytes().starts_with(b"-"));
    let args = match help::parse(&args) {
        Ok(args) => args,
        Err(error) => return handle_parse_error(console, &error, error_format),
    };
    if let Some((command, stdout)) = args.command.as_ref().zip(stdout)
        && let Err(error) = secret_output::protect(command, stdout)
    {
        return report_result(console, Err(error), error_format);
    }
    let result = match args.command {
        None => return start_node(console, load_config(&args.serve), error_format, serve),
        Some(_) if starts_with_flag => Err(CliError::Usage(
            "put --config and --data-dir after the subcommand, as in `curfew serve --config FILE`"
                .to_owned(),
        )),
        Some(CurfewCommand::Serve(serve_args)) => {
            return start_node(console, load_config(&serve_args), error_format, serve);
        }
        Some(CurfewCommand::Join(args)) => {
            let load_result = join::prepare(console, &args);
            return start_node(console, load_result, error_format, serve);
        }
        Some(CurfewCommand::Demo(DemoArgs {
            node: Some(file),
            relays,
            ..
        })) => {
            curfew_demo::init_node_process(&relays);
            return start_node(
                console,
                load_config(&ServeArgs::from_config_file(file)),
                error_format,
                serve,
            );
        }
        Some(CurfewCommand::Demo(args)) => demo::run(console, &args),
        Some(CurfewCommand::Verifier(args)) => return serve_verifier(console, &args, error_format),
        Some(CurfewCommand::Service(command)) => service::run(console, &command),
        Some(CurfewCommand::Config(args)) => config_check::run(console, args),
        Some(CurfewCommand::Health(args)) => health::run(console, &args),
        Some(CurfewCommand::Doctor(args)) => doctor::run(console, &args),
        Some(CurfewCommand::Cluster(args)) => admin::cluster::run(console, args),
        Some(CurfewCommand::Status { target, watch }) => {
            let command = ClusterCommand::Status { watch };
            admin::cluster::run(console, ClusterArgs { target, command })
        }
        Some(CurfewCommand::Session(args)) => session::run(console, args),
        Some(CurfewCommand::Import(args)) => import::run(console, &args),
        Some(CurfewCommand::Revocations(args)) => revocations::run(console, args),
        Some(CurfewCommand::Backup(args)) => backup::run(console, args),
        Some(CurfewCommand::Restore(args)) => restore::run(console, &args),
        Some(CurfewCommand::Recover(args)) => recover::run(console, args),
        Some(CurfewCommand::Keys(args)) => admin::signing_keys::run(console, args),
        Some(CurfewCommand::Ca(args)) => admin::ca::run(console, &args.target, &args.command),
        Some(CurfewCommand::Secret(args)) => admin::secret::run(console, args),
        Some(CurfewCommand::Applications(args)) => admin::applications::run(console, args),
        Some(CurfewCommand::Apply(args)) => admin::apply::run(console, &args),
        Some(CurfewCommand::ApiKeys(args)) => admin::api_keys::run(console, args),
        Some(CurfewCommand::Providers(args)) => admin::providers::run(console, args),
        Some(CurfewCommand::Webhooks(args)) => admin::webhooks::run(console, args),
        Some(CurfewCommand::Policy(args)) => admin::policy::run(console, args),
        Some(CurfewCommand::Audit(args)) => admin::audit::run(console, args),
        Some(CurfewCommand::Bench(args)) => bench::run(console, args),
        Some(CurfewCommand::Completions { shell }) => help_files::print_completions(console, shell),
        Some(CurfewCommand::Man { out }) => help_files::write_man_pages(&out),
        Some(CurfewCommand::Version) => console.print(&help::command().render_version()),
    };
    report_result(console, result, error_format)
}

/// Detects the error format from the raw arguments, because parsing them may itself fail.
fn detect_error_format(args: &[OsString]) -> ErrorFormat {
    let args: Vec<&str> = args
        .iter()
        .skip(1)
        .filter_map(|arg| arg.to_str())
        .take_while(|arg| *arg != "--")
        .collect();
    match args.first().copied().unwrap_or("serve") {
        command if matches!(command, "serve" | "join") || command.starts_with('-') => {
            let config = flag_value("--config", &args).map(PathBuf::from);
            ErrorFormat::from_log_format(Config::log_format(&Flags {
                config,
                ..Flags::default()
            }))
        }
        "verifier" | "verifiers" if flag_value("--log-format", &args) == Some("json") => {
            ErrorFormat::LogEvent
        }
        // For `bench`, --json takes a file name.
        "bench" => ErrorFormat::Text,
        _ if args.contains(&"--json") => ErrorFormat::Json,
        _ => ErrorFormat::Text,
    }
}

fn flag_value<'a>(flag: &str, args: &[&'a str]) -> Option<&'a str> {
    let next_arg = || {
        args.iter()
            .position(|arg| *arg == flag)
            .and_then(|index| args.get(index + 1))
            .copied()
    };
    args.iter()
        .find_map(|arg| arg.strip_prefix(flag)?.strip_prefix('='))
        .or_else(next_arg)
}

fn start_node(
    console: &mut Console<'_>,
    load_result: Result<(Config, LaunchOptions), CliError>,
    error_format: ErrorFormat,
    serve: impl FnOnce(Config, LaunchOptions) -> ExitCode,
) -> ExitCode {
    match load_result {
        Ok((config, launch)) => {
            let _flush_guard = FlushOnDrop::new(config.log.format);
            serve(config, launch)
        }
        Err(error) => report_result(console, Err(error), error_format),
    }
}

fn load_config(args: &ServeArgs) -> Result<(Config, LaunchOptions), CliError> {
    let flags = args.flags();
    let invitation = None;
    Ok((Config::load(&flags)?, LaunchOptions { flags, invitation }))
}

fn serve_verifier(
    console: &mut Console<'_>,
    args: &VerifierArgs,
    error_format: ErrorFormat,
) -> ExitCode {
    match verifier::build_settings(args) {
        Ok((settings, log)) => {
            let _flush_guard = FlushOnDrop::new(log.format);
            ExitCode::from(curfew_server::boot::serve::serve_verifier(settings, &log))
        }
        Err(error) => report_result(console, Err(error), error_format),
    }
}

fn report_result(
    console: &mut Console<'_>,
    result: Result<(), CliError>,
    error_format: ErrorFormat,
) -> ExitCode {
    match result {
        Ok(()) | Err(CliError::BrokenPipe) => ExitCode::SUCCESS,
        // The command has already printed its result.
        Err(error @ (CliError::DifferencesFound | CliError::Unhealthy)) => {
            ExitCode::from(error.exit_code())
        }
        Err(error) => {
            console.print_error(error_format, &error);
            ExitCode::from(error.exit_code())
        }
    }
}

/// Help and version go to standard output with exit code 0; every other parse result is a usage
/// error.
fn handle_parse_error(
    console: &mut Console<'_>,
    error: &clap::Error,
    error_format: ErrorFormat,
) -> ExitCode {
    let text = error.render().to_string();
    if !error.use_stderr() {
        let result = console.print(&text);
        return report_result(console, result, error_format);
    }
    if error_format == ErrorFormat::Text {
        console.eprint(text.trim_end());
    } else {
        console.print_error(
            error_format,
            &CliError::Usage(text.trim().trim_start_matches("error: ").to_owned()),
        );
    }
    ExitCode::from(error::EXIT_USAGE)
}

#[cfg(test)]
mod tests;
