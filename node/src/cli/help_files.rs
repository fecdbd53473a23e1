//! `curfew completions` and `curfew man`: generates shell completions and man pages from the same
//! definitions as `--help`.

use super::Console;
use super::args::help;
use super::error::CliError;
use clap_complete::Shell;
use std::path::Path;

pub(super) fn completions(console: &mut Console<'_>, shell: Shell) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut help::command(), "curfew", &mut script);
    console.print(&String::from_utf8_lossy(&script))
}

pub(super) fn man(folder: &Path) -> Result<(), CliError> {
    let written = std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(help::command(), folder));
    written.map_err(|error| {
        CliError::Failed(format!(
            "cannot write the man pages to {}: {error}",
            folder.display()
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
    fn commands(command: &Command, before: &str) -> BTreeMap<String, Vec<String>> {
        let name = format!("{before}{}", command.get_name());
        let shown = || {
            command
                .get_subcommands()
                .filter(|command| !command.is_hide_set())
        };
        let mut all: BTreeMap<_, _> = shown()
            .flat_map(|below| commands(below, &format!("{name} ")))
            .collect();
        all.insert(
            name,
            shown()
                .map(|command| command.get_name().to_owned())
                .collect(),
        );
        all
    }

    fn script(shell: Shell) -> String {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        completions(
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
        let folder = dir.path().join("share/man1");
        man(&folder).unwrap();
        let commands = commands(&help::command(), "");
        for name in commands.keys() {
            let page =
                std::fs::read_to_string(folder.join(format!("{}.1", name.replace(' ', "-"))))
                    .unwrap_or_else(|error| panic!("{name}: {error}"));
            assert!(
                page.contains(".SH SYNOPSIS") && page.contains(".SH DESCRIPTION"),
                "{page}"
            );
        }
        assert_eq!(std::fs::read_dir(&folder).unwrap().count(), commands.len());
        assert!(
            man(&folder.join("curfew.1"))
                .unwrap_err()
                .to_string()
                .contains("curfew.1")
        );
    }

    #[test]
    fn completions_name_every_command() {
        let names: Vec<String> = commands(&help::command(), "")
            .into_values()
            .flatten()
            .collect();
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = script(shell);
            assert!(names.iter().all(|name| script.contains(name)), "{shell}");
        }
    }

    #[test]
    fn bash_completes_every_command() {
        let ask = r#"
            for command in "$@"; do
                COMP_WORDS=($command "") COMP_CWORD=$(wc -w <<< "$command")
                _curfew curfew "" "${command##* }"
                echo "$command: ${COMPREPLY[*]}"
            done"#;
        let commands = commands(&help::command(), "");
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ask.bash");
        std::fs::write(&file, script(Shell::Bash) + ask).unwrap();
        let output = std::process::Command::new("bash")
            .arg(file)
            .args(commands.keys())
            .output()
            .unwrap();
        let completed = String::from_utf8_lossy(&output.stdout);
        for (name, subcommands) in &commands {
            let words = completed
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
