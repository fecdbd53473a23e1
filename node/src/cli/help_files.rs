//! `curfew completions` and `curfew man`: generates shell completions and man pages from the same
//! definitions as `--help`.

use super::Console;
use super::args::help;
use super::error::CliError;
use clap_complete::Shell;
use std::path::Path;

pub(super) fn print_completions(console: &mut Console<'_>, shell: Shell) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut help::command(), "curfew", &mut script);
    console.print(&String::from_utf8_lossy(&script))
}

pub(super) fn write_man_pages(dir: &Path) -> Result<(), CliError> {
    let result =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(help::command(), dir));
    result.map_err(|error| {
        CliError::Failed(format!(
            "cannot write the man pages to {}: {error}",
            dir.display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Command;
    use std::collections::BTreeMap;
    use std::io;

    /// Maps each visible command, such as `curfew cluster`, to its subcommands.
    fn visible_commands(command: &Command, prefix: &str) -> BTreeMap<String, Vec<String>> {
        let name = format!("{prefix}{}", command.get_name());
        let subcommands = || {
            command
                .get_subcommands()
                .filter(|command| !command.is_hide_set())
        };
        let mut commands: BTreeMap<_, _> = subcommands()
            .flat_map(|subcommand| visible_commands(subcommand, &format!("{name} ")))
            .collect();
        commands.insert(
            name,
            subcommands()
                .map(|command| command.get_name().to_owned())
                .collect(),
        );
        commands
    }

    fn completion_script(shell: Shell) -> String {
        let mut out = Vec::new();
        let mut err = Vec::new();
        print_completions(
            &mut Console {
                out: &mut out,
                err: &mut err,
                input: &mut io::empty(),
                is_terminal: false,
            },
            shell,
        )
        .unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn every_command_has_a_man_page() {
        let dir = tempfile::tempdir().unwrap();
        let man_dir = dir.path().join("share/man1");
        write_man_pages(&man_dir).unwrap();
        let commands = visible_commands(&help::command(), "");
        for name in commands.keys() {
            let page =
                std::fs::read_to_string(man_dir.join(format!("{}.1", name.replace(' ', "-"))))
                    .unwrap_or_else(|error| panic!("{name}: {error}"));
            assert!(
                page.contains(".SH SYNOPSIS") && page.contains(".SH DESCRIPTION"),
                "{page}"
            );
        }
        assert_eq!(std::fs::read_dir(&man_dir).unwrap().count(), commands.len());
        assert!(
            write_man_pages(&man_dir.join("curfew.1"))
                .unwrap_err()
                .to_string()
                .contains("curfew.1")
        );
    }

    #[test]
    fn completions_include_every_command() {
        let names: Vec<String> = visible_commands(&help::command(), "")
            .into_values()
            .flatten()
            .collect();
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = completion_script(shell);
            assert!(names.iter().all(|name| script.contains(name)), "{shell}");
        }
    }

    #[test]
    fn bash_completes_every_command() {
        let driver_script = r#"
            for command in "$@"; do
                COMP_WORDS=($command "") COMP_CWORD=$(wc -w <<< "$command")
                _curfew curfew "" "${command##* }"
                echo "$command: ${COMPREPLY[*]}"
            done"#;
        let commands = visible_commands(&help::command(), "");
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ask.bash");
        std::fs::write(&file, completion_script(Shell::Bash) + driver_script).unwrap();
        let output = std::process::Command::new("bash")
            .arg(file)
            .args(commands.keys())
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        for (name, subcommands) in &commands {
            let words = stdout
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
                .unwrap_or_else(|| panic!("{name}: {output:?}"));
            assert!(
                subcommands
                    .iter()
                    .all(|subcommand| words.split(' ').any(|word| word == subcommand)),
                "{name}: {words}"
            );
        }
    }
}
