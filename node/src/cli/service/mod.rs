//! `curfew service install|uninstall`: converts a manually started node into a systemd service, and
//! back.
//!
//! `discovery` locates the node. `install` and `uninstall` plan the steps without changing
//! anything. `steps` performs each step and knows how to undo it.

mod discovery;
mod install;
mod install_record;
mod layout;
mod quorum;
mod readiness;
mod relocate;
mod settings;
mod steps;
mod system;
mod uninstall;

use super::Console;
use super::args::{PlanArgs, ServiceCommand, shell_quote};
use super::error::CliError;
use super::files::is_root;
use super::terminal::prompt;
use super::terminal::render::escape_text;
use std::io;
use std::path::Path;
use steps::{Plan, Step};
use tokio::signal::unix::{SignalKind, signal};

pub(super) fn run(console: &mut Console<'_>, verb: &ServiceCommand) -> Result<(), CliError> {
    if !Path::new("/run/systemd/system").is_dir() {
        let remedy = "run `curfew serve` under this machine's service manager, and set node.supervised = true";
        return Err(CliError::Usage(format!(
            "systemd is not running on this machine: {remedy}"
        )));
    }
    if !is_root() {
        // sudo uses a different PATH, so print the full path of the binary.
        let binary = std::env::current_exe().unwrap_or_default().into_os_string();
        let command_line = std::iter::once(binary).chain(std::env::args_os().skip(1));
        let command_line: Vec<_> = command_line
            .map(|arg| shell_quote(&arg.to_string_lossy()))
            .collect();
        return Err(CliError::Usage(format!(
            "this command requires root: run `sudo {}`",
            command_line.join(" ")
        )));
    }
    let (plan, args) = match verb {
        ServiceCommand::Install(args) => match discovery::find(args)? {
            Some(node) => (install::plan(&node, args)?, &args.plan),
            None => return Ok(()),
        },
        ServiceCommand::Uninstall(args) => (uninstall::plan()?, args),
    };
    execute_plan(console, &plan, args)
}

/// Prevents Ctrl-C or a dropped SSH connection from leaving the node stopped.
fn ignore_terminal_signals() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let _guard = runtime.enter();
    // Tokio keeps its signal handlers installed after the listeners are dropped.
    signal(SignalKind::interrupt()).map(drop)?;
    signal(SignalKind::hangup()).map(drop)
}

fn execute_plan(console: &mut Console<'_>, plan: &Plan, args: &PlanArgs) -> Result<(), CliError> {
    if plan.steps.is_empty() {
        return console.print(&format!("there is nothing to do\n{}", plan.success_message));
    }
    console.print("This command will:")?;
    for text in plan.steps.iter().filter_map(Step::describe) {
        console.print(&escape_text(&format!("- {text}")))?;
    }
    plan.warnings
        .iter()
        .for_each(|warning| console.eprint(&escape_text(&format!("warning: {warning}"))));
    if args.dry_run {
        return Ok(());
    }
    if !args.yes && console.input.is_interactive() {
        prompt::confirm(
            console,
            "The node will be down for a few seconds, so make sure that the other nodes are up.",
        )?;
    }
    ignore_terminal_signals()
        .map_err(|error| CliError::Failed(format!("signals cannot be caught: {error}")))?;
    let mut undo = plan.final_rollback_steps.clone();
    let mut steps = plan.steps.iter();
    let Err(error) = steps.try_for_each(|step| step.run(console, &mut undo)) else {
        return console.print(&plan.success_message);
    };
    // Stop at the first failure, because a later undo step could delete the settings for data that
    // hasn't been moved back.
    let rollback = undo
        .iter()
        .rev()
        .try_for_each(|step| step.run(console, &mut Vec::new()));
    Err(CliError::Failed(match rollback {
        Ok(()) => format!("{error}\nThe steps were rolled back, and the node's data is intact."),
        Err(rollback_error) => format!(
            "{error}\nNot all steps could be rolled back: {rollback_error}\nThe node's data is intact. Fix the cause, and run this command again."
        ),
    }))
}
