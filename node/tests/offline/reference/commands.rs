//! The page that lists every command and flag, generated from the same definitions as `--help`.

use super::page::{Page, code_list, sentence};
use crate::links::heading_anchor;
use clap::{Arg, Command};

/// The help heading of the flags that most commands share. The page describes them only once.
const CONNECTION_OPTIONS: &str = "Connection options";

pub(super) fn page() -> String {
    let mut root = curfew_node::cli::command().disable_help_subcommand(true);
    root.build();
    let mut page = Page::new("Commands", "node/src/cli/args");
    page.text(
        "This page contains the `--help` text of every command. For exit statuses, JSON output, and
         how commands find a node, see [Command-line conventions](command-line.md).",
    );
    list_subcommands(&mut page, &root, "curfew");
    page.heading(2, CONNECTION_OPTIONS);
    let status = root
        .find_subcommand("status")
        .expect("a command that connects to a node");
    let shared: Vec<_> = status
        .get_arguments()
        .filter(|arg| arg.get_help_heading() == Some(CONNECTION_OPTIONS))
        .map(argument_row)
        .collect();
    page.table(["Option", "Description"], shared.clone());
    describe_subcommands(&mut page, &root, "curfew", &shared);
    page.finish()
}

fn subcommands(parent: &Command) -> Vec<&Command> {
    let mut commands: Vec<_> = parent
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
        .collect();
    commands.sort_by_key(|command| command.get_name());
    commands
}

fn list_subcommands(page: &mut Page, parent: &Command, path: &str) {
    let rows = subcommands(parent).into_iter().map(|command| {
        let name = format!("{path} {}", command.get_name());
        let summary = command.get_about().expect("every command has a summary");
        [
            format!("[`{name}`](#{})", heading_anchor(&name)),
            summary.to_string(),
        ]
    });
    page.table(["Command", "Description"], rows);
}

fn describe_subcommands(page: &mut Page, parent: &Command, path: &str, shared: &[[String; 2]]) {
    for command in subcommands(parent) {
        let path = format!("{path} {}", command.get_name());
        page.heading(path.split(' ').count(), &format!("`{path}`"));
        let about = command.get_long_about().or(command.get_about());
        for paragraph in about.expect("a description").to_string().split("\n\n") {
            page.text(&sentence(paragraph));
        }
        if !command.is_subcommand_required_set() {
            describe_usage(page, command, shared);
        }
        list_subcommands(page, command, &path);
        describe_subcommands(page, command, &path, shared);
    }
}

fn describe_usage(page: &mut Page, command: &Command, shared: &[[String; 2]]) {
    page.code("text", &command.clone().render_usage().to_string());
    let (connection, own): (Vec<_>, Vec<_>) = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && arg.get_id() != "help")
        .map(argument_row)
        .partition(|row| shared.contains(row));
    page.table(["Argument", "Description"], own);
    if !connection.is_empty() {
        let flags = connection
            .iter()
            .filter_map(|[name, _]| name.split(['`', ' ']).nth(1));
        page.text(&format!(
            "[Connection options](#connection-options): {}.",
            code_list(flags)
        ));
    }
    if let Some(examples) = command.get_after_long_help().or(command.get_after_help()) {
        page.code("text", &examples.to_string());
    }
}

fn argument_row(arg: &Arg) -> [String; 2] {
    let help = arg.get_long_help().or(arg.get_help());
    let mut text = sentence(
        &help
            .unwrap_or_else(|| panic!("{arg} has no help"))
            .to_string(),
    );
    if arg.get_action().takes_values() {
        let mut values = arg.get_possible_values();
        values.retain(|value| !value.is_hide_set());
        if !values.is_empty() {
            text += &format!(
                " Values: {}.",
                code_list(values.iter().map(|value| value.get_name()))
            );
        }
        if let [default] = arg.get_default_values() {
            text += &format!(" Default: `{}`.", default.display());
        }
        for value in &values {
            if let Some(help) = value.get_help() {
                text += &format!(" `{}`: {}", value.get_name(), sentence(&help.to_string()));
            }
        }
    }
    if let Some(variable) = arg.get_env() {
        text += &format!(" Environment variable: `{}`.", variable.display());
    }
    [format!("`{arg}`"), text]
}
