//! Writes the manual's two Express applications to a directory, for tests that start them directly.

use super::{Route, installed, programs, read};
use crate::page::code;
use crate::{ExampleResult, printed_by, write};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/node");

/// Writes `app.js` (from `docs/use/redis-clients.md`) and `shop.js` (from `docs/use/node.md`), and
/// links their preinstalled packages.
///
/// # Errors
/// Returns `Skipped` if packages are missing, or `Failed` if the Node.js SDK doesn't build.
///
/// # Panics
/// If `dir` is not writable.
pub fn install_express(folder: &Path) -> Result<(), ExampleResult> {
    let application = installed("Express", |route| route == super::IOREDIS)?;
    let Route::Sentinels(blocks) = application.route else {
        unreachable!("the application was chosen by this route");
    };
    let source = read(&programs::source(application.file));
    write(
        folder,
        "app.js",
        &programs::with_store(&source, &programs::set_up(blocks)),
    );
    write(folder, "shop.js", &code("node.md", "Express", "js"));
    write(folder, "package.json", r#"{"type": "module"}"#);

    let own = folder.join("node_modules/curfew");
    std::fs::create_dir_all(&own).expect("there is room for a folder");
    let others = programs::folder_of_packages(application.packages_folder).join("node_modules");
    for package in std::fs::read_dir(others)
        .expect("they are installed")
        .flatten()
    {
        symlink(package.path(), own.with_file_name(package.file_name()))
            .expect("there is room for a link");
    }
    let package = Path::new(PACKAGE);
    let compiler = package.join("node_modules/.bin/tsc");
    if !compiler.exists() {
        let why = "the tools of clients/node are missing: run scripts/install-tools";
        return Err(ExampleResult::Skipped(why.to_owned()));
    }
    write(&own, "package.json", &read(&package.join("package.json")));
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
        .arg(own.join("dist"))
        .current_dir(package);
    printed_by(&mut build).map(drop)
}
