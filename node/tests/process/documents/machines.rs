//! Runs documented commands on simulated machines. Each machine has its own directory and loopback
//! address, so that nodes can use their default ports.

use super::page::{Block, commands};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use tempfile::TempDir;
use test_support::{Process, try_until};

const COUNT: usize = 4;
const ROOT_KEY: &str = "curfew-data/root.key";

/// Printed by a node that is ready and has the root API key.
const HAS_ROOT_KEY: &str = "  root API key in ";
/// Any other command is rejected, because it could modify the host.
const ALLOWED: &[&str] = &[
    "curfew ",
    "curl ",
    "openssl ",
    "cat ",
    "tac ",
    "echo ",
    "(umask ",
    "mv curfew-data old-data",
    "rm -rf curfew-data",
];
/// Long-running commands and the output that signals readiness.
const SERVERS: &[(&str, &[&str])] = &[
    (
        "curfew serve",
        &[
            HAS_ROOT_KEY,
            "not have the root API key",
            "add it as node",
            "curfew cluster admit",
        ],
    ),
    ("curfew join", &["not have the root API key"]),
    ("curfew verifier", &["verifier is fresh"]),
    ("curfew revocations follow", &["following http"]),
    ("curfew revocations export", &["writing what ends after"]),
    ("curl -sSN", &["event: "]),
];
/// Commands that are retried until their output matches, because cluster state converges
/// asynchronously.
const REPEATED: &[&str] = &["curfew audit list", "curfew cluster ", "/readyz"];
/// Error codes that mean the request had no effect, so any command can be retried.
const UNAVAILABLE: &[&str] = &["no_leader", "node_stale", "overloaded", "verifier_stale"];
/// Identifies an error response in `curl` output.
const PROBLEM: &str = "urn:curfew:problem:";
/// Exits with status 1 when it finds a difference.
const EXITS_WITH_1: &str = "curfew policy diff";

/// Wraps `curfew` to default to the simulated machine's addresses, unless `--config` is given.
const CURFEW: &str = r#"#!/usr/bin/env bash
all=("$@")
[[ " $* " == *" --config "* ]] && exec "$PROGRAM" "$@"
default() { [[ " ${all[*]} " == *" $1 "* ]] || all+=("$1" "$2"); }
case "$1 ${2:-}" in
"api-keys reset-root" | "completions "* | "config "* | "join "* | "man "* | "recover "* | "restore "* | "serve "*) ;;
"doctor "*) export CURFEW_ADMIN_URL="http://$MACHINE:7401" ;;
"health "*) default --admin-url "http://$MACHINE:7401" ;;
"verifier "*)
    default --node "http://$MACHINE:7400"
    default --listen "$MACHINE:7404"
    ;;
*)
    default --url "http://$MACHINE:7400"
    default --admin-url "http://$MACHINE:7401"
    ;;
esac
exec "$PROGRAM" "${all[@]}"
"#;

struct PageServer {
    machine: usize,
    process: Rc<Process>,
}

/// Waits until a process's output satisfies `predicate`. Returns the output, even on timeout.
fn wait_for(process: &Process, is_enough: impl Fn(&str) -> bool) -> Result<String, String> {
    try_until(|| match process.stdout() {
        output if is_enough(&output) => Ok(output),
        output => Err(output),
    })
}

/// The simulated machines for one page, and the shell state that persists between commands.
pub(super) struct DocumentMachines {
    /// The subnet is derived from this port, so holding it reserves the addresses.
    port: TcpListener,
    servers: Vec<PageServer>,
    last_started: Option<Rc<Process>>,
    folder: TempDir,
    /// Earlier variable assignments, replayed before each command.
    settings: String,
    /// The most recently printed credentials and IDs, keyed by their variable names in the docs.
    seen: BTreeMap<&'static str, String>,
}

impl DocumentMachines {
    pub(super) fn new() -> Self {
        let port = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let machines = Self {
            port,
            folder: tempfile::tempdir().expect("a folder"),
            servers: Vec::new(),
            last_started: None,
            settings: String::new(),
            seen: BTreeMap::new(),
        };
        (1..=COUNT)
            .for_each(|machine| std::fs::create_dir(machines.home(machine)).expect("a folder"));
        let program = machines.folder.path().join("curfew");
        std::fs::write(&program, CURFEW).expect("written");
        std::fs::set_permissions(program, std::fs::Permissions::from_mode(0o755))
            .expect("it can be run");
        machines
    }

    fn home(&self, machine: usize) -> PathBuf {
        self.folder.path().join(machine.to_string())
    }

    fn network(&self) -> String {
        let [high, low] = self
            .port
            .local_addr()
            .expect("it is bound")
            .port()
            .to_be_bytes();
        format!("127.{high}.{low}.")
    }

    fn address(&self, machine: usize) -> String {
        format!("{}{machine}", self.network())
    }

    /// Rewrites the documented addresses, paths, and placeholders for a simulated machine.
    fn localize(&self, text: &str, machine: usize) -> String {
        let mut local = String::new();
        for line in text.lines() {
            // In a peer list, 127.0.0.1 refers to the node on that line.
            let owner = (1..=COUNT)
                .find(|named| line.contains(&format!("10.0.0.{named}:")))
                .unwrap_or(machine);
            let mut line = line.to_owned();
            for other in 1..=COUNT {
                line = line.replace(
                    &format!("127.0.0.1:74{other}0"),
                    &format!("{}:7400", self.address(other)),
                );
                line = line.replace(&format!("10.0.0.{other}"), &self.address(other));
            }
            let _ = writeln!(local, "{}", line.replace("127.0.0.1", &self.address(owner)));
        }
        for (shown, present) in [
            ("cargo run -- ", "curfew "),
            ("cargo run", "curfew serve"),
            ("target/release/curfew", "curfew"),
            ("/var/lib/curfew", "./curfew-data"),
            ("dev-cluster/", "curfew-data/"),
            ("/var/backups/curfew", "."),
            ("/etc/curfew/", ""),
            ("/etc/prometheus/", ""),
            ("cft_...", "$TOKEN"),
            (" KID", " $KID"),
        ] {
            local = local.replace(shown, present);
        }
        local
    }

    /// Rejects input that refers to a path or address outside the sandbox.
    fn check_names(&self, local: &str) -> Result<(), String> {
        let is_outside = |word: &&str| {
            let top = Path::new(word)
                .components()
                .nth(1)
                .map(|top| Path::new("/").join(top));
            let is_path = word.starts_with('/')
                && *word != "/dev/null"
                && top.is_some_and(|top| top.exists());
            let address = word
                .split_once("://")
                .map_or(*word, |(_, rest)| rest)
                .split('/')
                .next()
                .unwrap_or_default();
            let (host, port) = address.split_once(':').unwrap_or((address, ""));
            let is_address = word.contains("://")
                || !host.is_empty() && port.parse::<u16>().is_ok()
                || host.parse::<Ipv4Addr>().is_ok();
            is_path
                || word.starts_with('~')
                || *word == "sudo"
                || is_address && !host.starts_with(&self.network())
        };
        // Nothing ever connects to this issuer.
        let local = local.replace("issuer=https://id.example.org", "");
        let outside = local
            .split(|sign: char| sign.is_whitespace() || "\"'`=,;()[]{}<>|&@".contains(sign))
            .find(is_outside);
        outside.map_or(Ok(()), |word| {
            Err(format!("It names {word}, which is outside of the test."))
        })
    }

    fn check_command(&self, command: &str) -> Result<(), String> {
        let local = self.localize(command, 1);
        if !is_setting(&local) && !ALLOWED.iter().any(|allowed| local.starts_with(allowed)) {
            return Err(format!(
                "This test must not run this command, because it could change the machine: {command}"
            ));
        }
        let without_comment = local.split(" # ").next().unwrap_or_default();
        self.check_names(without_comment)
    }

    /// Runs each command in a block on the machines listed in its comment, and checks the output
    /// against `expected`.
    pub(super) fn run(&mut self, block: &str, shown: Option<&Block>) -> Result<(), String> {
        let (commands, mut printed, mut is_running) = (commands(block), String::new(), false);
        // Validate all commands before running any.
        commands
            .iter()
            .try_for_each(|command| self.check_command(command))?;
        for (at, command) in commands.iter().enumerate() {
            let shown = shown.filter(|_| at + 1 == commands.len());
            let is_shown = |output: &str| shown.is_none_or(|shown| shown.compare(output).is_ok());
            let may_fail = command.starts_with(EXITS_WITH_1) || shown.is_some_and(Block::is_error);
            let mut started = Vec::new();
            for machine in named_machines(command) {
                let local = self.localize(command, machine);
                match SERVERS.iter().find(|(server, _)| local.starts_with(server)) {
                    Some((_, ready)) => started.push((machine, self.start(machine, &local), ready)),
                    None => {
                        let output = self.finish(machine, &local, |result| {
                            let (Ok(output) | Err(output)) = result;
                            (result.is_ok() || shown.is_some_and(Block::is_error))
                                && is_shown(&format!("{printed}{output}"))
                        });
                        printed += &if may_fail { output.or_else(Ok) } else { output }?;
                    }
                }
            }
            for (machine, process, ready) in started {
                let output = wait_for(&process, |text| {
                    ready.iter().any(|ready| text.contains(ready))
                });
                let output =
                    output.map_err(|output| format!("{command}is not ready:\n{output}"))?;
                // The first leader creates the root key, but the page's commands run on machine 1.
                if output.contains(HAS_ROOT_KEY) && machine != 1 {
                    std::fs::copy(
                        self.home(machine).join(ROOT_KEY),
                        self.home(1).join(ROOT_KEY),
                    )
                    .expect("copied");
                }
                self.remember(&output);
                is_running = true;
            }
        }
        match shown {
            Some(shown) if is_running && shown.compare(&printed).is_err() => self.show(shown),
            Some(shown) => shown
                .compare(&printed)
                .map_err(|missing| format!("{missing} The commands printed:\n{printed}")),
            None => Ok(()),
        }
    }

    /// Waits until the most recently started process prints the block's text.
    pub(super) fn show(&self, block: &Block) -> Result<(), String> {
        let Some(process) = &self.last_started else {
            return Err("No command comes before it.".to_owned());
        };
        let printed =
            wait_for(process, |text| block.compare(text).is_ok()).unwrap_or_else(|printed| printed);
        block
            .compare(&printed)
            .map_err(|missing| format!("{missing} The program printed:\n{printed}"))
    }

    /// Writes a documented configuration to `curfew.toml` and validates it. A configuration with a
    /// peer list is written to three machines.
    pub(super) fn configure(&self, settings: &str) -> Result<(), String> {
        let named = (1..=COUNT)
            .find(|id| settings.contains(&format!("id = {id}\n")))
            .unwrap_or(1);
        let machines = if settings.contains("peers = [") {
            1..=3
        } else {
            named..=named
        };
        for machine in machines {
            let own = self.localize(
                &settings.replacen(&format!("id = {named}\n"), &format!("id = {machine}\n"), 1),
                machine,
            );
            self.check_names(&own)?;
            std::fs::write(self.home(machine).join("curfew.toml"), own).expect("written");
            let secret = self.home(1).join("cluster.secret");
            if secret.exists() && machine != 1 {
                std::fs::copy(secret, self.home(machine).join("cluster.secret")).expect("copied");
            }
            self.try_to_run(machine, "curfew config check --config curfew.toml")?;
        }
        Ok(())
    }

    /// Starts a background command. Starting a node first stops the machine's existing processes.
    fn start(&mut self, machine: usize, command: &str) -> Rc<Process> {
        if ["curfew serve", "curfew join"]
            .iter()
            .any(|node| command.starts_with(node))
        {
            for server in self.take_servers(machine) {
                server.process.terminate();
            }
        }
        let mut shell = self.shell(machine, &format!("exec 2>&1\nexec {command}"));
        let process = Rc::new(Process::spawn(&mut shell));
        self.servers.push(PageServer {
            machine,
            process: Rc::clone(&process),
        });
        Rc::clone(self.last_started.insert(process))
    }

    fn take_servers(&mut self, machine: usize) -> Vec<PageServer> {
        self.servers
            .extract_if(.., |server| server.machine == machine)
            .collect()
    }

    /// Runs a command to completion. Returns its output as `Ok` on success, or as `Err` otherwise.
    fn finish(
        &mut self,
        machine: usize,
        command: &str,
        is_expected: impl Fn(&Result<String, String>) -> bool,
    ) -> Result<String, String> {
        // A node must not run while its data directory is moved or removed.
        if command.starts_with("rm ") || command.starts_with("mv ") {
            for server in self.take_servers(machine) {
                server.process.kill();
            }
        }
        let (Ok(result) | Err(result)) = try_until(|| {
            let result = self.try_to_run(machine, command);
            let (Ok(output) | Err(output)) = &result;
            let may_change = REPEATED.iter().any(|part| command.contains(part))
                || UNAVAILABLE.iter().any(|code| output.contains(code));
            if may_change && !is_expected(&result) {
                Err(result)
            } else {
                Ok(result)
            }
        });
        if is_setting(command) {
            self.settings += command;
        }
        self.remember(result.as_deref().unwrap_or_default());
        result
    }

    fn try_to_run(&self, machine: usize, command: &str) -> Result<String, String> {
        let output = self.shell(machine, command).output().expect("bash runs");
        // The docs show stdout and stderr together.
        let printed = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        let is_done = output.status.success() && !printed.contains(PROBLEM);
        if is_done {
            Ok(printed)
        } else {
            Err(format!("This command fails: {command}\n{printed}"))
        }
    }

    /// Builds a shell command with a clean environment plus the variables set by earlier commands.
    fn shell(&self, machine: usize, command: &str) -> Command {
        let mut shell = Command::new("bash");
        shell
            .args([
                "-c",
                &format!("set -uo pipefail\n{}{command}", self.settings),
            ])
            .current_dir(self.home(machine));
        let path = format!(
            "{}:{}",
            self.folder.path().display(),
            std::env::var("PATH").unwrap_or_default()
        );
        shell
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.home(machine));
        shell
            .env("PROGRAM", env!("CARGO_BIN_EXE_curfew"))
            .env("MACHINE", self.address(machine));
        for (listener, port) in [("API", 7400), ("ADMIN", 7401), ("PEER", 7402)] {
            shell.env(
                format!("CURFEW__{listener}__LISTEN"),
                format!("{}:{port}", self.address(machine)),
            );
        }
        shell
            .env("CURFEW__STORE__BALLAST_BYTES", "0")
            .envs(&self.seen);
        shell
    }

    fn remember(&mut self, output: &str) {
        for word in
            output.split(|sign: char| !(sign.is_ascii_alphanumeric() || "-_.".contains(sign)))
        {
            for (start, name) in [
                ("cft_", "TOKEN"),
                ("eyJ", "JWT"),
                ("ses_", "SESSION_ID"),
                ("cfi_", "CURFEW_INVITATION"),
            ] {
                if word.starts_with(start) {
                    self.seen.insert(name, word.to_owned());
                }
            }
        }
        let signing = output
            .lines()
            .find(|line| line.split_whitespace().nth(2) == Some("signing"));
        self.seen.extend(
            signing.and_then(|line| Some(("KID", line.split_whitespace().next()?.to_owned()))),
        );
    }
}

/// Parses a trailing comment such as `# machines 2 and 3`. Defaults to machine 1.
fn named_machines(command: &str) -> Vec<usize> {
    let comment = command.split_once("# machine").map_or("", |(_, comment)| {
        comment.split(':').next().unwrap_or_default()
    });
    let named: Vec<usize> = comment
        .split(|sign: char| !sign.is_ascii_digit())
        .filter_map(|number| number.parse().ok())
        .collect();
    if named.is_empty() { vec![1] } else { named }
}

fn is_setting(command: &str) -> bool {
    let name = command
        .strip_prefix("export ")
        .unwrap_or(command)
        .split('=')
        .next()
        .unwrap_or_default();
    command.starts_with("umask ")
        || !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_uppercase() || byte == b'_')
}

#[test]
fn commands_that_reach_outside_are_refused() {
    let machines = DocumentMachines::new();
    for allowed in [
        "curfew cluster add 4 --peer 10.0.0.4:7402 --api 127.0.0.1:7400",
        "curl -sS http://127.0.0.1:7400/livez > /dev/null",
    ] {
        assert_eq!(machines.check_command(allowed), Ok(()));
    }
    for refused in [
        "cp a b",
        "sudo curfew serve",
        "curfew completions bash | sudo tee x",
        "curfew secret new --out /etc/x",
        "curfew secret new --out ~/x",
        "curl -sS https://example.org/",
        "curl -sS http://localhost:7400/",
        "curl -sS 10.0.0.9",
        "curfew cluster add 4 --peer node-4.example:7402",
    ] {
        assert!(machines.check_command(refused).is_err(), "{refused}");
    }
}
