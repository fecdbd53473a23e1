//! `curfew service install|uninstall`: converts a manually started node into a systemd service, and
//! back.
//!
//! `discovery` locates the node. `install` and `uninstall` plan the steps without changing
//! anything. `steps` performs each step and knows how to undo it.

mod found;
mod install;
mod layout;
mod moving;
mod quorum;
mod ready;
mod record;
mod settings;
mod steps;
mod system;
mod uninstall;

use super::Console;
use super::args::{PlanArgs, ServiceVerb, quoted};
use super::error::CliError;
use super::files::is_root;
use super::terminal::ask;
use super::terminal::show::clean;
use std::io;
use std::path::Path;
use steps::{Plan, Step};
use tokio::signal::unix::{SignalKind, signal};

pub(super) fn run(console: &mut Console<'_>, verb: &ServiceVerb) -> Result<(), CliError> {
    if !Path::new("/run/systemd/system").is_dir() {
        let remedy = "run `curfew serve` under this machine's service manager, and set node.supervised = true";
        return Err(CliError::Usage(format!(
            "systemd is not running on this machine: {remedy}"
        )));
    }
    if !is_root() {
        // sudo uses a different PATH, so print the full path of the binary.
        let program = std::env::current_exe().unwrap_or_default().into_os_string();
        let words = std::iter::once(program).chain(std::env::args_os().skip(1));
        let words: Vec<_> = words.map(|it| quoted(&it.to_string_lossy())).collect();
        return Err(CliError::Usage(format!(
            "this command requires root: run `sudo {}`",
            words.join(" ")
        )));
    }
    let (plan, args) = match verb {
        ServiceVerb::Install(args) => match found::find(args)? {
            Some(node) => (install::plan(&node, args)?, &args.plan),
            None => return Ok(()),
        },
        ServiceVerb::Uninstall(args) => (uninstall::plan()?, args),
    };
    carry_out(console, &plan, args)
}

/// Prevents Ctrl-C or a dropped SSH connection from leaving the node stopped.
fn outlast_the_terminal() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let _inside = runtime.enter();
    // Tokio keeps its signal handlers installed after the listeners are dropped.
    signal(SignalKind::interrupt()).map(drop)?;
    signal(SignalKind::hangup()).map(drop)
}

fn carry_out(console: &mut Console<'_>, plan: &Plan, args: &PlanArgs) -> Result<(), CliError> {
    if plan.steps.is_empty() {
        return console.print(&format!("there is nothing to do\n{}", plan.result));
    }
    console.print("This command will:")?;
    for text in plan.steps.iter().filter_map(Step::describe) {
        console.print(&clean(&format!("- {text}")))?;
    }
    plan.warnings
        .iter()
        .for_each(|it| console.note(&clean(&format!("warning: {it}"))));
    if args.dry_run {
        return Ok(());
    }
    if !args.yes && console.input.is_interactive() {
        ask::confirm(
            console,
            "The node will be down for a few seconds, so make sure that the other nodes are up.",
        )?;
    }
    outlast_the_terminal()
        .map_err(|error| CliError::Failed(format!("signals cannot be caught: {error}")))?;
    let mut undo = plan.last_undo.clone();
    let mut steps = plan.steps.iter();
    let Err(why) = steps.try_for_each(|step| step.run(console, &mut undo)) else {
        return console.print(&plan.result);
    };
    // Stop at the first failure, because a later undo step could delete the settings for data that
    // hasn't been moved back.
    let undone = undo
        .iter()
        .rev()
        .try_for_each(|step| step.run(console, &mut Vec::new()));
    Err(CliError::Failed(match undone {
        Ok(()) => format!("{why}\nThe steps were rolled back, and the node's data is intact."),
        Err(also) => format!(
            "{why}\nNot all steps could be rolled back: {also}\nThe node's data is intact. Fix the cause, and run this command again."
        ),
    }))
}
