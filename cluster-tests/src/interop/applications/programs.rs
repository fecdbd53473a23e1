//! Starts the applications in `cluster-tests/applications`, with the packages that they need.

use super::{ApplicationStart, read};
use crate::binary;
use crate::interop::page::code;
use crate::interop::{ExampleResult, GO_PACKAGES, fetched, installed, printed_by, write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The folder with the source files of the applications.
const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/applications");

/// Runs a program for Node.js.
pub(super) fn node(
    file: &str,
    packages: &[&str],
    _: &ApplicationStart<'_>,
) -> Result<Command, ExampleResult> {
    let node = installed("node")?;
    let folder = packages_folder(file, packages, |folder| {
        write(folder, "package.json", "{}");
        let mut install = Command::new(installed("npm")?);
        install
            .args(["install", "--silent", "--no-audit", "--no-fund"])
            .args(packages)
            .current_dir(folder);
        fetched(&mut install)
    })?;
    let mut command = Command::new(node);
    command.arg(copied(&folder, file));
    Ok(command)
}

/// Runs a program for Python.
pub(super) fn python(
    file: &str,
    packages: &[&str],
    start: &ApplicationStart<'_>,
) -> Result<Command, ExampleResult> {
    let folder = packages_folder(file, packages, |folder| {
        let mut environment = Command::new(installed("python3")?);
        printed_by(environment.args(["-m", "venv"]).arg(folder.join("venv")))?;
        let mut install = Command::new(folder.join("venv/bin/python"));
        install
            .args([
                "-m",
                "pip",
                "install",
                "--quiet",
                "--disable-pip-version-check",
            ])
            .args(packages);
        fetched(&mut install)
    })?;
    let mut command = Command::new(folder.join("venv/bin/python"));
    command
        .arg(copied(start.folder, file))
        .current_dir(start.folder);
    Ok(command)
}

/// Runs a PHP file in PHP's own server. `settings` are lines of php.ini.
pub(super) fn php(
    file: &str,
    libraries: &[&str],
    settings: &str,
    start: &ApplicationStart<'_>,
) -> Result<Command, ExampleResult> {
    let php = installed("php")?;
    if !printed_by(Command::new(&php).arg("-m"))?.contains("\nredis\n") {
        return Err(missing("the PHP extension redis"));
    }
    if let Some(library) = libraries.iter().find(|it| !Path::new(it).exists()) {
        return Err(missing(library));
    }
    // A server of its own for each request at the same time.
    let mut command = Command::new(php);
    command
        .arg("-c")
        .arg(write(start.folder, "php.ini", settings))
        .args(["-S", &start.listen.to_string()])
        .arg(source(file))
        .env("PHP_CLI_SERVER_WORKERS", "4");
    Ok(command)
}

/// The lines of php.ini on the page, with the address and the API key of this run.
pub(super) fn php_ini(start: &ApplicationStart<'_>) -> String {
    code(super::PAGE, "PHP", "ini")
        .replace("127.0.0.1:7406", &start.store.to_string())
        .replace("cfk_...", start.api_key)
}

/// Runs a Rack application in Puma.
pub(super) fn ruby(
    file: &str,
    libraries: &[&str],
    start: &ApplicationStart<'_>,
) -> Result<Command, ExampleResult> {
    let (ruby, puma) = (installed("ruby")?, installed("puma")?);
    let required = libraries.iter().flat_map(|library| ["-r", library]);
    printed_by(Command::new(ruby).args(required).args(["-e", ""])).map_err(|_| {
        missing(&format!(
            "one of the Ruby libraries {}",
            libraries.join(", ")
        ))
    })?;
    let mut command = Command::new(puma);
    command
        .args(["--quiet", "--threads", "4:4", "--bind"])
        .arg(format!("tcp://{}", start.listen))
        .arg(source(file))
        .current_dir(start.folder);
    Ok(command)
}

/// Builds a Go program with the packages of Debian if they are there, else with fetched ones.
pub(super) fn go(
    file: &str,
    packages: &[&str],
    start: &ApplicationStart<'_>,
) -> Result<Command, ExampleResult> {
    let go = installed("go")?;
    let program = start.folder.join("application");
    let build = |arguments: &[&str]| {
        let mut command = Command::new(&go);
        command
            .args(arguments)
            .env("GOPATH", start.folder.join("go"))
            // The next run finds the compiled standard library there.
            .env(
                "GOCACHE",
                binary::target_dir().join("applications/go-cache"),
            )
            .current_dir(start.folder);
        command
    };
    copied(start.folder, file);
    let packaged = Path::new(GO_PACKAGES).join("src");
    let mut compile = build(&["build", "-o", "application", file]);
    if packages.iter().all(|it| packaged.join(it).is_dir()) {
        compile.env("GO111MODULE", "off").env("GOPATH", GO_PACKAGES);
    } else {
        fetched(&mut build(&["mod", "init", "application"]))?;
        fetched(build(&["get"]).args(packages))?;
    }
    printed_by(&mut compile)?;
    Ok(Command::new(program))
}

/// The folder in the target directory that has the packages of an application. Its file `installed`
/// lists them.
fn folder_for(file: &str) -> PathBuf {
    binary::target_dir().join("applications").join(file)
}

/// Whether exactly these packages are installed for an application.
pub(super) fn has_packages(file: &str, packages: &[&str]) -> bool {
    std::fs::read_to_string(folder_for(file).join("installed"))
        .is_ok_and(|list| list.lines().eq(packages.iter().copied()))
}

/// Installs the packages of an application unless an earlier run has, and returns their folder.
fn packages_folder(
    file: &str,
    packages: &[&str],
    install: impl Fn(&Path) -> Result<(), ExampleResult>,
) -> Result<PathBuf, ExampleResult> {
    let folder = folder_for(file);
    if has_packages(file, packages) {
        return Ok(folder);
    }
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder).map_err(|error| ExampleResult::Failed(error.to_string()))?;
    install(&folder)?;
    write(&folder, "installed", &packages.join("\n"));
    Ok(folder)
}

fn missing(what: &str) -> ExampleResult {
    ExampleResult::Skipped(format!("{what} is not installed"))
}

pub(super) fn source(file: &str) -> PathBuf {
    Path::new(SOURCES).join(file)
}

/// Copies an application into a folder. Node.js and Go look for packages beside the program.
fn copied(folder: &Path, file: &str) -> PathBuf {
    write(folder, file, &read(&source(file)))
}
