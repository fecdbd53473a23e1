//! Runs documented commands on simulated machines. Each machine has its own directory and loopback
//! address, so that nodes can use their default ports.

use super::markdown::{CodeBlock, split_commands};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use tempfile::TempDir;
use test_support::{Process, retry_until_ok};

const MACHINE_COUNT: usize = 4;
const ROOT_KEY_PATH: &str = "curfew-data/root.key";

/// Printed by a node that is ready and has the root API key.
const ROOT_KEY_MESSAGE: &str = "  root API key in ";
/// Any other command is rejected, because it could modify the host.
const ALLOWED_COMMANDS: &[&str] = &[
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
const BACKGROUND_COMMANDS: &[(&str, &[&str])] = &[
    (
        "curfew serve",
        &[
            ROOT_KEY_MESSAGE,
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
const POLLED_COMMANDS: &[&str] = &["curfew audit list", "curfew cluster ", "/readyz"];
/// Error codes that mean the request had no effect, so any command can be retried.
const RETRYABLE_CODES: &[&str] = &["no_leader", "node_stale", "overloaded", "verifier_stale"];
/// Identifies an error response in `curl` output.
const PROBLEM_TYPE_PREFIX: &str = "urn:curfew:problem:";
/// Exits with status 1 when it finds a difference.
const DIFF_COMMAND: &str = "curfew policy diff";

/// Wraps `curfew` to default to the simulated machine's addresses, unless `--config` is given.
const WRAPPER_SCRIPT: &str = r#"#!/usr/bin/env bash
all=("$@")
[[ " $* " == *" --config "* ]] && exec "$PROGRAM" "$@"
default() { [[ " ${all[*]} " == *" $1 "* ]] || all+=("$1" "$2"); }
case "$1 ${2:-}" in
"api-keys reset-root" | "completions "* | "config "* | "join "* | "man "* | "recover "* | "restore "* | "serve "*) ;;
"doctor "*) export CURFEW_ADMIN_URL="http://$MACHINE:7401" ;;
"health "*) default --admin-url "http://$MACHINE:7401" ;;
"verifier "*) default --listen "$MACHINE:7404" ;;
*)
    default --url "http://$MACHINE:7400"
    default --admin-url "http://$MACHINE:7401"
    ;;
esac
exec "$PROGRAM" "${all[@]}"
"#;

struct BackgroundProcess {
    machine: usize,
    process: Rc<Process>,
}

/// Waits until a process's output satisfies `predicate`. Returns the output, even on timeout.
fn wait_for_output(process: &Process, predicate: impl Fn(&str) -> bool) -> Result<String, String> {
    retry_until_ok(|| match process.stdout() {
        output if predicate(&output) => Ok(output),
        output => Err(output),
    })
}

/// The simulated machines for one page, and the shell state that persists between commands.
pub(super) struct Sandbox {
    /// The subnet is derived from this port, so holding it reserves the addresses.
    port: TcpListener,
    servers: Vec<BackgroundProcess>,
    last_started: Option<Rc<Process>>,
    dir: TempDir,
    /// Earlier variable assignments, replayed before each command.
    shell_prelude: String,
    /// The most recently printed credentials and IDs, keyed by their variable names in the docs.
    captured_vars: BTreeMap<&'static str, String>,
}

impl Sandbox {
    pub(super) fn new() -> Self {
        let port = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let sandbox = Self {
            port,
            dir: tempfile::tempdir().expect("create temp directory"),
            servers: Vec::new(),
            last_started: None,
            shell_prelude: String::new(),
            captured_vars: BTreeMap::new(),
        };
        (1..=MACHINE_COUNT).for_each(|machine| {
            std::fs::create_dir(sandbox.home(machine)).expect("create directory")
        });
        let wrapper = sandbox.dir.path().join("curfew");
        std::fs::write(&wrapper, WRAPPER_SCRIPT).expect("write file");
        std::fs::set_permissions(wrapper, std::fs::Permissions::from_mode(0o755))
            .expect("permissions are set");
        sandbox
    }

    fn home(&self, machine: usize) -> PathBuf {
        self.dir.path().join(machine.to_string())
    }

    fn subnet_prefix(&self) -> String {
        let [high, low] = self
            .port
            .local_addr()
            .expect("local address")
            .port()
            .to_be_bytes();
        format!("127.{high}.{low}.")
    }

    fn address(&self, machine: usize) -> String {
        format!("{}{machine}", self.subnet_prefix())
    }

    /// Rewrites the documented addresses, paths, and placeholders for a simulated machine.
    fn localize(&self, text: &str, machine: usize) -> String {
        let mut local = String::new();
        for line in text.lines() {
            // In a peer list, 127.0.0.1 refers to the node on that line.
            let owner = (1..=MACHINE_COUNT)
                .find(|id| line.contains(&format!("10.0.0.{id}:")))
                .unwrap_or(machine);
            let mut line = line.to_owned();
            for id in 1..=MACHINE_COUNT {
                line = line.replace(
                    &format!("127.0.0.1:74{id}0"),
                    &format!("{}:7400", self.address(id)),
                );
                line = line.replace(&format!("10.0.0.{id}"), &self.address(id));
            }
            let _ = writeln!(local, "{}", line.replace("127.0.0.1", &self.address(owner)));
        }
        for (from, to) in [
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
            local = local.replace(from, to);
        }
        local
    }

    /// Rejects input that refers to a path or address outside the sandbox.
    fn check_confined(&self, local: &str) -> Result<(), String> {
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
                || is_address && !host.starts_with(&self.subnet_prefix())
        };
        // Nothing ever connects to this issuer.
        let local = local.replace("issuer=https://id.example.org", "");
        let outside = local
            .split(|c: char| c.is_whitespace() || "\"'`=,;()[]{}<>|&@".contains(c))
            .find(is_outside);
        outside.map_or(Ok(()), |word| {
            Err(format!(
                "The block refers to {word}, which is outside the sandbox."
            ))
        })
    }

    fn check_command(&self, command: &str) -> Result<(), String> {
        let local = self.localize(command, 1);
        if !modifies_shell_state(&local)
            && !ALLOWED_COMMANDS
                .iter()
                .any(|allowed| local.starts_with(allowed))
        {
            return Err(format!(
                "This test must not run this command, because it could change the machine: {command}"
            ));
        }
        let without_comment = local.split(" # ").next().unwrap_or_default();
        self.check_confined(without_comment)
    }

    /// Runs each command in a block on the machines listed in its comment, and checks the output
    /// against `expected`.
    pub(super) fn run(&mut self, block: &str, expected: Option<&CodeBlock>) -> Result<(), String> {
        let commands = split_commands(block);
        let mut transcript = String::new();
        let mut has_background_process = false;
        // Validate all commands before running any.
        commands
            .iter()
            .try_for_each(|command| self.check_command(command))?;
        for (i, command) in commands.iter().enumerate() {
            let expected = expected.filter(|_| i + 1 == commands.len());
            let matches_expected =
                |output: &str| expected.is_none_or(|expected| expected.compare(output).is_ok());
            let may_fail =
                command.starts_with(DIFF_COMMAND) || expected.is_some_and(CodeBlock::is_error);
            let mut processes = Vec::new();
            for machine in target_machines(command) {
                let local = self.localize(command, machine);
                match BACKGROUND_COMMANDS
                    .iter()
                    .find(|(server, _)| local.starts_with(server))
                {
                    Some((_, ready_markers)) => {
                        processes.push((machine, self.start(machine, &local), ready_markers))
                    }
                    None => {
                        let output = self.run_to_completion(machine, &local, |result| {
                            let (Ok(output) | Err(output)) = result;
                            (result.is_ok() || expected.is_some_and(CodeBlock::is_error))
                                && matches_expected(&format!("{transcript}{output}"))
                        });
                        transcript += &if may_fail { output.or_else(Ok) } else { output }?;
                    }
                }
            }
            for (machine, process, ready_markers) in processes {
                let output = wait_for_output(&process, |text| {
                    ready_markers.iter().any(|marker| text.contains(marker))
                });
                let output =
                    output.map_err(|output| format!("{command}is not ready:\n{output}"))?;
                // The first leader creates the root key, but the page's commands run on machine 1.
                if output.contains(ROOT_KEY_MESSAGE) && machine != 1 {
                    std::fs::copy(
                        self.home(machine).join(ROOT_KEY_PATH),
                        self.home(1).join(ROOT_KEY_PATH),
                    )
                    .expect("copied");
                }
                self.capture_vars(&output);
                has_background_process = true;
            }
        }
        match expected {
            Some(expected) if has_background_process && expected.compare(&transcript).is_err() => {
                self.expect_output(expected)
            }
            Some(expected) => expected
                .compare(&transcript)
                .map_err(|missing| format!("{missing} The commands printed:\n{transcript}")),
            None => Ok(()),
        }
    }

    /// Waits until the most recently started process prints the block's text.
    pub(super) fn expect_output(&self, block: &CodeBlock) -> Result<(), String> {
        let Some(process) = &self.last_started else {
            return Err("No command comes before it.".to_owned());
        };
        let transcript = wait_for_output(process, |text| block.compare(text).is_ok())
            .unwrap_or_else(|transcript| transcript);
        block
            .compare(&transcript)
            .map_err(|missing| format!("{missing} The program printed:\n{transcript}"))
    }

    /// Writes a documented configuration to `curfew.toml` and validates it. A configuration with a
    /// peer list is written to three machines.
    pub(super) fn configure(&self, settings: &str) -> Result<(), String> {
        let node_id = (1..=MACHINE_COUNT)
            .find(|id| settings.contains(&format!("id = {id}\n")))
            .unwrap_or(1);
        let machines = if settings.contains("peers = [") {
            1..=3
        } else {
            node_id..=node_id
        };
        for machine in machines {
            let config = self.localize(
                &settings.replacen(
                    &format!("id = {node_id}\n"),
                    &format!("id = {machine}\n"),
                    1,
                ),
                machine,
            );
            self.check_confined(&config)?;
            std::fs::write(self.home(machine).join("curfew.toml"), config).expect("write file");
            let secret = self.home(1).join("cluster.secret");
            if secret.exists() && machine != 1 {
                std::fs::copy(secret, self.home(machine).join("cluster.secret")).expect("copied");
            }
            self.run_once(machine, "curfew config check --config curfew.toml")?;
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
        self.servers.push(BackgroundProcess {
            machine,
            process: Rc::clone(&process),
        });
        Rc::clone(self.last_started.insert(process))
    }

    fn take_servers(&mut self, machine: usize) -> Vec<BackgroundProcess> {
        self.servers
            .extract_if(.., |server| server.machine == machine)
            .collect()
    }

    /// Runs a command to completion. Returns its output as `Ok` on success, or as `Err` otherwise.
    fn run_to_completion(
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
        let (Ok(result) | Err(result)) = retry_until_ok(|| {
            let result = self.run_once(machine, command);
            let (Ok(output) | Err(output)) = &result;
            let may_change = POLLED_COMMANDS.iter().any(|part| command.contains(part))
                || RETRYABLE_CODES.iter().any(|code| output.contains(code));
            if may_change && !is_expected(&result) {
                Err(result)
            } else {
                Ok(result)
            }
        });
        if modifies_shell_state(command) {
            self.shell_prelude += command;
        }
        self.capture_vars(result.as_deref().unwrap_or_default());
        result
    }

    fn run_once(&self, machine: usize, command: &str) -> Result<String, String> {
        let output = self.shell(machine, command).output().expect("bash runs");
        // The docs show stdout and stderr together.
        let transcript = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        let succeeded = output.status.success() && !transcript.contains(PROBLEM_TYPE_PREFIX);
        if succeeded {
            Ok(transcript)
        } else {
            Err(format!("This command fails: {command}\n{transcript}"))
        }
    }

    /// Builds a shell command with a clean environment plus the variables set by earlier commands.
    fn shell(&self, machine: usize, command: &str) -> Command {
        let mut shell = Command::new("bash");
        shell
            .args([
                "-c",
                &format!("set -uo pipefail\n{}{command}", self.shell_prelude),
            ])
            .current_dir(self.home(machine));
        let path = format!(
            "{}:{}",
            self.dir.path().display(),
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
            .envs(&self.captured_vars);
        shell
    }

    fn capture_vars(&mut self, output: &str) {
        for word in output.split(|c: char| !(c.is_ascii_alphanumeric() || "-_.".contains(c))) {
            for (prefix, name) in [
                ("cft_", "TOKEN"),
                ("eyJ", "JWT"),
                ("ses_", "SESSION_ID"),
                ("cfi_", "CURFEW_INVITATION"),
            ] {
                if word.starts_with(prefix) {
                    self.captured_vars.insert(name, word.to_owned());
                }
            }
        }
        let signing_key_row = output
            .lines()
            .find(|line| line.split_whitespace().nth(2) == Some("signing"));
        self.captured_vars.extend(
            signing_key_row
                .and_then(|line| Some(("KID", line.split_whitespace().next()?.to_owned()))),
        );
    }
}

/// Parses a trailing comment such as `# machines 2 and 3`. Defaults to machine 1.
fn target_machines(command: &str) -> Vec<usize> {
    let comment = command.split_once("# machine").map_or("", |(_, comment)| {
        comment.split(':').next().unwrap_or_default()
    });
    let ids: Vec<usize> = comment
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|number| number.parse().ok())
        .collect();
    if ids.is_empty() { vec![1] } else { ids }
}

fn modifies_shell_state(command: &str) -> bool {
    let name = command
        .strip_prefix("export ")
        .unwrap_or(command)
        .split('=')
        .next()
        .unwrap_or_default();
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_uppercase() || byte == b'_')
}

#[test]
fn commands_that_escape_sandbox_are_rejected() {
    let sandbox = Sandbox::new();
    for command in [
        "curfew cluster add 4 --peer 10.0.0.4:7402 --api 127.0.0.1:7400",
        "curl -sS http://127.0.0.1:7400/livez > /dev/null",
    ] {
        assert_eq!(sandbox.check_command(command), Ok(()));
    }
    for command in [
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
        assert!(sandbox.check_command(command).is_err(), "{command}");
    }
}
