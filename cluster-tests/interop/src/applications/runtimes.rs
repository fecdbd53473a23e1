//! Installs dependencies and builds the commands that run the applications in
//! `cluster-tests/interop/applications`.

use super::server::{SENTINELS_VARIABLE, ServerConfig};
use super::{Application, ConnectionMode, MANUAL_PAGE, read_file};
use crate::manual::code_block;
use crate::{ExampleResult, GO_PACKAGES, fetch_package, find_program, run_command, write_file};
use cluster_tests::binary;
use cluster_tests::cluster::TestCluster;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/applications");
/// Where Debian installs PHP libraries.
const PHP_LIBRARIES: &str = "/usr/share/php";
/// The comments that mark the source lines to replace with a setup from the manual.
const STORE_BEGIN: &str = "store: begin";
const STORE_END: &str = "store: end";
/// The Sentinel port used in the manual.
const SENTINEL_PORT: &str = "7407";

/// A language runtime and its whitespace-separated dependencies.
#[derive(Clone, Copy)]
pub(super) enum Runtime {
    Node(&'static str),
    Python(&'static str),
    Php {
        libraries: &'static str,
        /// Additional php.ini lines.
        settings: &'static str,
    },
    Ruby(&'static str),
    Go(&'static str),
}

pub(super) fn build_command(
    config: &ServerConfig<'_>,
    listen: SocketAddr,
) -> Result<Command, ExampleResult> {
    let application = config.application;
    let file = write_file(&config.work_dir, application.file, &render_source(config));
    let mut command = match application.runtime {
        Runtime::Node(packages) => node_command(config, packages)?,
        Runtime::Python(packages) => python_command(application.packages_dir, packages)?,
        Runtime::Php {
            libraries,
            settings,
        } => php_command(config, listen, libraries, settings)?,
        Runtime::Ruby(libraries) => puma_command(listen, libraries)?,
        Runtime::Go(packages) => return go_command(config, packages),
    };
    command.arg(file);
    Ok(command)
}

/// Returns an application's source code, configured for its connection mode.
fn render_source(config: &ServerConfig<'_>) -> String {
    let application = config.application;
    let mut text = read_file(&source_path(application.file));
    if let Some((old, new)) = application.replacement {
        text = text.replace(old, new);
    }
    let ConnectionMode::Sentinels(blocks) = application.mode else {
        return text;
    };
    let setup = substitute_sentinels(setup_code(blocks), config.cluster);
    if let [(_, "yaml")] = blocks {
        write_file(&config.work_dir, "sessions.yaml", &setup);
        return text;
    }
    replace_store(&text, &setup)
}

/// Replaces the marked session store section with `setup`.
pub(super) fn replace_store(text: &str, setup: &str) -> String {
    let (before, rest) = text.split_once(STORE_BEGIN).expect("the store is marked");
    let (_, after) = rest.split_once(STORE_END).expect("the store is marked");
    format!("{before}\n{setup}{after}")
}

/// Concatenates these code blocks from the manual.
pub(super) fn setup_code(blocks: &[(&str, &str)]) -> String {
    let block = |(heading, language): &(&str, &str)| code_block(MANUAL_PAGE, heading, language);
    blocks.iter().map(block).collect()
}

/// Replaces the manual's Sentinel addresses with the test cluster's.
fn substitute_sentinels(setup: String, cluster: &TestCluster) -> String {
    if setup.contains(SENTINELS_VARIABLE) {
        return setup;
    }
    // Work backward so that the search never matches an already substituted port.
    (1..=3).rev().fold(setup, |text, node| {
        let (before, after) = text
            .split_once(&format!("node-{node}"))
            .expect("the setup lists each node");
        let sentinel = cluster.sentinel(node);
        let after = after.replacen(SENTINEL_PORT, &sentinel.port().to_string(), 1);
        format!("{before}{}{after}", sentinel.ip())
    })
}

fn node_command(config: &ServerConfig<'_>, packages: &str) -> Result<Command, ExampleResult> {
    let node = find_program("node")?;
    let dir = ensure_packages(config.application.packages_dir, packages, |dir| {
        write_file(dir, "package.json", "{}");
        let mut install = Command::new(find_program("npm")?);
        install
            .args(["install", "--silent", "--no-audit", "--no-fund"])
            .args(packages.split_whitespace())
            .current_dir(dir);
        fetch_package(&mut install)
    })?;
    // Node.js looks for packages next to the script.
    let link = config.work_dir.join("node_modules");
    if !link.exists() {
        std::os::unix::fs::symlink(dir.join("node_modules"), link)
            .expect("failed to create the symlink");
    }
    Ok(Command::new(node))
}

/// Returns a Python command for a virtual environment that contains `packages`.
pub(super) fn python_command(dir: &str, packages: &str) -> Result<Command, ExampleResult> {
    let dir = ensure_packages(dir, packages, |dir| {
        let mut environment = Command::new(find_program("python3")?);
        run_command(environment.args(["-m", "venv"]).arg(dir.join("venv")))?;
        let mut install = Command::new(dir.join("venv/bin/python"));
        install
            .args(["-m", "pip", "install"])
            .args(["--quiet", "--disable-pip-version-check"])
            .args(packages.split_whitespace());
        fetch_package(&mut install)
    })?;
    Ok(Command::new(dir.join("venv/bin/python")))
}

/// Returns a command for PHP's built-in server, using the manual's php.ini.
fn php_command(
    config: &ServerConfig<'_>,
    listen: SocketAddr,
    libraries: &str,
    settings: &str,
) -> Result<Command, ExampleResult> {
    let php = find_program("php")?;
    if !run_command(Command::new(&php).arg("-m"))?.contains("\nredis\n") {
        return Err(missing_dependency("the PHP extension redis"));
    }
    let predis =
        matches!(config.application.mode, ConnectionMode::Sentinels(_)).then_some("Predis");
    let mut libraries = libraries.split_whitespace().chain(predis);
    if let Some(library) =
        libraries.find(|library| !Path::new(PHP_LIBRARIES).join(library).exists())
    {
        return Err(missing_dependency(&format!("the PHP library {library}")));
    }
    let documented = session_settings(config).replace("cfk_...", &config.api_key);
    let production = "display_errors = 0\nlog_errors = 1\nerror_reporting = E_ALL & ~E_DEPRECATED";
    let ini = format!("{documented}{production}\n{settings}\n");
    // Concurrent requests each need a separate server process.
    let mut command = Command::new(php);
    command
        .arg("-c")
        .arg(write_file(&config.work_dir, "php.ini", &ini))
        .args(["-S", &listen.to_string()])
        .env("PHP_CLI_SERVER_WORKERS", "4");
    Ok(command)
}

/// Returns the manual's php.ini settings, substituting the test addresses.
fn session_settings(config: &ServerConfig<'_>) -> String {
    if config.application.mode != ConnectionMode::RedisCluster {
        return code_block(MANUAL_PAGE, "With phpredis", "ini")
            .replace("127.0.0.1:7406", &config.store.to_string());
    }
    let documented = code_block(MANUAL_PAGE, "With phpredis and several nodes", "ini");
    (1..=3).fold(documented, |text, node| {
        let address = config.cluster.redis(node).to_string();
        text.replace(&format!("node-{node}:7406"), &address)
    })
}

fn puma_command(listen: SocketAddr, libraries: &str) -> Result<Command, ExampleResult> {
    let ruby = find_program("ruby")?;
    let puma = find_program("puma")?;
    let required = libraries
        .split_whitespace()
        .flat_map(|library| ["-r", library]);
    run_command(Command::new(ruby).args(required).args(["-e", ""]))
        .map_err(|_| missing_dependency(&format!("one of the Ruby libraries {libraries}")))?;
    let mut command = Command::new(puma);
    command
        .args(["--quiet", "--threads", "4:4", "--bind"])
        .arg(format!("tcp://{listen}"));
    Ok(command)
}

/// Builds a Go program using Debian's packages if they are installed, or downloaded ones otherwise.
fn go_command(config: &ServerConfig<'_>, packages: &str) -> Result<Command, ExampleResult> {
    let go = find_program("go")?;
    let program = config.work_dir.join("application");
    if program.exists() {
        return Ok(Command::new(program));
    }
    let build = |arguments: &[&str]| {
        let mut command = Command::new(&go);
        command
            .args(arguments)
            .env("GOPATH", config.work_dir.join("go"))
            // Cache the compiled standard library across runs.
            .env("GOCACHE", package_dir("go-cache"))
            .current_dir(&config.work_dir);
        command
    };
    let system_sources = Path::new(GO_PACKAGES).join("src");
    let mut compile = build(&["build", "-o", "application", config.application.file]);
    let is_packaged = |package| system_sources.join(package).is_dir();
    if packages.split_whitespace().all(is_packaged) {
        compile.env("GO111MODULE", "off").env("GOPATH", GO_PACKAGES);
    } else {
        fetch_package(&mut build(&["mod", "init", "application"]))?;
        fetch_package(build(&["get"]).args(packages.split_whitespace()))?;
    }
    run_command(&mut compile)?;
    Ok(Command::new(program))
}

/// Returns a package cache directory, whose `installed` file lists its contents.
pub(super) fn package_dir(name: &str) -> PathBuf {
    binary::target_dir().join("applications").join(name)
}

/// Whether a Node.js or Python application's packages are installed.
pub(super) fn has_packages(application: &Application) -> bool {
    let dir = package_dir(application.packages_dir);
    match application.runtime {
        Runtime::Node(packages) | Runtime::Python(packages) => is_up_to_date(&dir, packages),
        _ => false,
    }
}

fn is_up_to_date(dir: &Path, packages: &str) -> bool {
    std::fs::read_to_string(dir.join("installed"))
        .is_ok_and(|list| list.split_whitespace().eq(packages.split_whitespace()))
}

/// Installs the packages unless they are cached, and returns their directory.
fn ensure_packages(
    name: &str,
    packages: &str,
    install: impl Fn(&Path) -> Result<(), ExampleResult>,
) -> Result<PathBuf, ExampleResult> {
    let dir = package_dir(name);
    if is_up_to_date(&dir, packages) {
        return Ok(dir);
    }
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).map_err(|error| ExampleResult::Failed(error.to_string()))?;
    install(&dir)?;
    write_file(&dir, "installed", packages);
    Ok(dir)
}

fn missing_dependency(name: &str) -> ExampleResult {
    ExampleResult::Skipped(format!("{name} is not installed"))
}

pub(super) fn source_path(file: &str) -> PathBuf {
    Path::new(SOURCE_DIR).join(file)
}
