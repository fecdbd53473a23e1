//! Installs dependencies and builds the commands that run the applications in
//! `cluster-tests/applications`.

use super::server::{ApplicationStart, SENTINELS_VARIABLE};
use super::{Application, PAGE, Route, read};
use crate::page::code;
use crate::{ExampleResult, GO_PACKAGES, fetched, installed, printed_by, write};
use cluster_tests::binary;
use cluster_tests::cluster::TestCluster;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../applications");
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

pub(super) fn command(
    start: &ApplicationStart<'_>,
    listen: SocketAddr,
) -> Result<Command, ExampleResult> {
    let application = start.application;
    let file = write(&start.folder, application.file, &program(start));
    let mut command = match application.runtime {
        Runtime::Node(packages) => node(start, packages)?,
        Runtime::Python(packages) => python(application.packages_folder, packages)?,
        Runtime::Php {
            libraries,
            settings,
        } => php(start, listen, libraries, settings)?,
        Runtime::Ruby(libraries) => puma(listen, libraries)?,
        Runtime::Go(packages) => return go(start, packages),
    };
    command.arg(file);
    Ok(command)
}

/// Returns an application's source code, configured for its connection mode.
fn program(start: &ApplicationStart<'_>) -> String {
    let application = start.application;
    let mut text = read(&source(application.file));
    if let Some((old, new)) = application.replaces {
        text = text.replace(old, new);
    }
    let Route::Sentinels(blocks) = application.route else {
        return text;
    };
    let set_up = with_sentinels(set_up(blocks), start.cluster);
    if let [(_, "yaml")] = blocks {
        write(&start.folder, "sessions.yaml", &set_up);
        return text;
    }
    with_store(&text, &set_up)
}

/// Replaces the marked session store section with `setup`.
pub(super) fn with_store(text: &str, set_up: &str) -> String {
    let (before, rest) = text.split_once(STORE_BEGIN).expect("the store is marked");
    let (_, after) = rest.split_once(STORE_END).expect("the store is marked");
    format!("{before}\n{set_up}{after}")
}

/// Concatenates these code blocks from the manual.
pub(super) fn set_up(blocks: &[(&str, &str)]) -> String {
    let block = |(heading, language): &(&str, &str)| code(PAGE, heading, language);
    blocks.iter().map(block).collect()
}

/// Replaces the manual's Sentinel addresses with the test cluster's.
fn with_sentinels(set_up: String, cluster: &TestCluster) -> String {
    if set_up.contains(SENTINELS_VARIABLE) {
        return set_up;
    }
    // Work backward so that the search never matches an already substituted port.
    (1..=3).rev().fold(set_up, |text, node| {
        let (before, after) = text
            .split_once(&format!("node-{node}"))
            .expect("the set-up names each node");
        let sentinel = cluster.sentinel(node);
        let after = after.replacen(SENTINEL_PORT, &sentinel.port().to_string(), 1);
        format!("{before}{}{after}", sentinel.ip())
    })
}

fn node(start: &ApplicationStart<'_>, packages: &str) -> Result<Command, ExampleResult> {
    let node = installed("node")?;
    let folder = packages_folder(start.application.packages_folder, packages, |folder| {
        write(folder, "package.json", "{}");
        let mut install = Command::new(installed("npm")?);
        install
            .args(["install", "--silent", "--no-audit", "--no-fund"])
            .args(packages.split_whitespace())
            .current_dir(folder);
        fetched(&mut install)
    })?;
    // Node.js looks for packages next to the script.
    let link = start.folder.join("node_modules");
    if !link.exists() {
        std::os::unix::fs::symlink(folder.join("node_modules"), link)
            .expect("there is room for a link");
    }
    Ok(Command::new(node))
}

/// Returns a Python command for a virtual environment that contains `packages`.
pub(super) fn python(folder: &str, packages: &str) -> Result<Command, ExampleResult> {
    let folder = packages_folder(folder, packages, |folder| {
        let mut environment = Command::new(installed("python3")?);
        printed_by(environment.args(["-m", "venv"]).arg(folder.join("venv")))?;
        let mut install = Command::new(folder.join("venv/bin/python"));
        install
            .args(["-m", "pip", "install"])
            .args(["--quiet", "--disable-pip-version-check"])
            .args(packages.split_whitespace());
        fetched(&mut install)
    })?;
    Ok(Command::new(folder.join("venv/bin/python")))
}

/// Returns a command for PHP's built-in server, using the manual's php.ini.
fn php(
    start: &ApplicationStart<'_>,
    listen: SocketAddr,
    libraries: &str,
    settings: &str,
) -> Result<Command, ExampleResult> {
    let php = installed("php")?;
    if !printed_by(Command::new(&php).arg("-m"))?.contains("\nredis\n") {
        return Err(missing("the PHP extension redis"));
    }
    let predis = matches!(start.application.route, Route::Sentinels(_)).then_some("Predis");
    let mut libraries = libraries.split_whitespace().chain(predis);
    if let Some(library) = libraries.find(|it| !Path::new(PHP_LIBRARIES).join(it).exists()) {
        return Err(missing(&format!("the PHP library {library}")));
    }
    let shown = session_settings(start).replace("cfk_...", &start.api_key);
    let production = "display_errors = 0\nlog_errors = 1\nerror_reporting = E_ALL & ~E_DEPRECATED";
    let ini = format!("{shown}{production}\n{settings}\n");
    // Concurrent requests each need a separate server process.
    let mut command = Command::new(php);
    command
        .arg("-c")
        .arg(write(&start.folder, "php.ini", &ini))
        .args(["-S", &listen.to_string()])
        .env("PHP_CLI_SERVER_WORKERS", "4");
    Ok(command)
}

/// Returns the manual's php.ini settings, substituting the test addresses.
fn session_settings(start: &ApplicationStart<'_>) -> String {
    if start.application.route != Route::Seeds {
        return code(PAGE, "With phpredis", "ini")
            .replace("127.0.0.1:7406", &start.store.to_string());
    }
    let shown = code(PAGE, "With phpredis and several nodes", "ini");
    (1..=3).fold(shown, |text, node| {
        let address = start.cluster.redis(node).to_string();
        text.replace(&format!("node-{node}:7406"), &address)
    })
}

fn puma(listen: SocketAddr, libraries: &str) -> Result<Command, ExampleResult> {
    let (ruby, puma) = (installed("ruby")?, installed("puma")?);
    let required = libraries.split_whitespace().flat_map(|it| ["-r", it]);
    printed_by(Command::new(ruby).args(required).args(["-e", ""]))
        .map_err(|_| missing(&format!("one of the Ruby libraries {libraries}")))?;
    let mut command = Command::new(puma);
    command
        .args(["--quiet", "--threads", "4:4", "--bind"])
        .arg(format!("tcp://{listen}"));
    Ok(command)
}

/// Builds a Go program using Debian's packages if they are installed, or downloaded ones otherwise.
fn go(start: &ApplicationStart<'_>, packages: &str) -> Result<Command, ExampleResult> {
    let go = installed("go")?;
    let program = start.folder.join("application");
    if program.exists() {
        return Ok(Command::new(program));
    }
    let build = |arguments: &[&str]| {
        let mut command = Command::new(&go);
        command
            .args(arguments)
            .env("GOPATH", start.folder.join("go"))
            // Cache the compiled standard library across runs.
            .env("GOCACHE", folder_of_packages("go-cache"))
            .current_dir(&start.folder);
        command
    };
    let packaged = Path::new(GO_PACKAGES).join("src");
    let mut compile = build(&["build", "-o", "application", start.application.file]);
    let is_packaged = |package| packaged.join(package).is_dir();
    if packages.split_whitespace().all(is_packaged) {
        compile.env("GO111MODULE", "off").env("GOPATH", GO_PACKAGES);
    } else {
        fetched(&mut build(&["mod", "init", "application"]))?;
        fetched(build(&["get"]).args(packages.split_whitespace()))?;
    }
    printed_by(&mut compile)?;
    Ok(Command::new(program))
}

/// Returns a package cache directory, whose `installed` file lists its contents.
pub(super) fn folder_of_packages(name: &str) -> PathBuf {
    binary::target_dir().join("applications").join(name)
}

/// Whether a Node.js or Python application's packages are installed.
pub(super) fn has_packages(application: &Application) -> bool {
    let folder = folder_of_packages(application.packages_folder);
    match application.runtime {
        Runtime::Node(packages) | Runtime::Python(packages) => has_exactly(&folder, packages),
        _ => false,
    }
}

fn has_exactly(folder: &Path, packages: &str) -> bool {
    std::fs::read_to_string(folder.join("installed"))
        .is_ok_and(|list| list.split_whitespace().eq(packages.split_whitespace()))
}

/// Installs the packages unless they are cached, and returns their directory.
fn packages_folder(
    name: &str,
    packages: &str,
    install: impl Fn(&Path) -> Result<(), ExampleResult>,
) -> Result<PathBuf, ExampleResult> {
    let folder = folder_of_packages(name);
    if has_exactly(&folder, packages) {
        return Ok(folder);
    }
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder).map_err(|error| ExampleResult::Failed(error.to_string()))?;
    install(&folder)?;
    write(&folder, "installed", packages);
    Ok(folder)
}

fn missing(what: &str) -> ExampleResult {
    ExampleResult::Skipped(format!("{what} is not installed"))
}

pub(super) fn source(file: &str) -> PathBuf {
    Path::new(SOURCES).join(file)
}
