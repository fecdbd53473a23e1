//! Writes the manual's two Express applications to a directory, for tests that start them directly.

use super::{ConnectionMode, find_installed, read_file, runtimes};
use crate::manual::code_block;
use crate::{ExampleResult, run_command, write_file};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const NODE_SDK_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/node");

/// Writes `app.js` (from `docs/use/redis-clients.md`) and `shop.js` (from `docs/use/node.md`), and
/// links their preinstalled packages.
///
/// # Panics
/// If `dir` is not writable.
pub fn install_express(dir: &Path) -> Result<(), ExampleResult> {
    let application = find_installed("Express", |mode| mode == super::IOREDIS)?;
    let ConnectionMode::Sentinels(blocks) = application.mode else {
        unreachable!("the application uses Sentinel");
    };
    let source = read_file(&runtimes::source_path(application.file));
    write_file(
        dir,
        "app.js",
        &runtimes::replace_store(&source, &runtimes::setup_code(blocks)),
    );
    write_file(dir, "shop.js", &code_block("node.md", "Express", "js"));
    write_file(dir, "package.json", r#"{"type": "module"}"#);

    let sdk_dir = dir.join("node_modules/curfew");
    std::fs::create_dir_all(&sdk_dir).expect("failed to create the directory");
    let dependencies = runtimes::package_dir(application.packages_dir).join("node_modules");
    for package in std::fs::read_dir(dependencies)
        .expect("the packages are installed")
        .flatten()
    {
        symlink(package.path(), sdk_dir.with_file_name(package.file_name()))
            .expect("failed to create the symlink");
    }
    let package = Path::new(NODE_SDK_DIR);
    let compiler = package.join("node_modules/.bin/tsc");
    if !compiler.exists() {
        let reason = "the tools of clients/node are missing: run scripts/install-tools";
        return Err(ExampleResult::Skipped(reason.to_owned()));
    }
    write_file(
        &sdk_dir,
        "package.json",
        &read_file(&package.join("package.json")),
    );
    let mut build = Command::new(compiler);
    build
        .args([
            "-p",
            "tsconfig.build.json",
            "--noCheck",
            "--declaration",
            "false",
            "--outDir",
        ])
        .arg(sdk_dir.join("dist"))
        .current_dir(package);
    run_command(&mut build).map(drop)
}
