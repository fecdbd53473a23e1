//! Locates the binaries under test, and starts child processes.
//!
//! Cargo builds `faulty` for the tests of this package. The few tests that need `curfew` or an
//! example rely on `scripts/test` to build them. `CURFEW_TEST_BIN` selects a different node binary.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Spawns a child process. Between fork and exec, the child holds a copy of every socket in this
/// process, which could prevent a node from binding its port. To avoid that, no process is spawned
/// while another thread holds [`spawn_lock`].
pub fn start(command: &mut Command) -> io::Result<Child> {
    let _turn = no_start();
    command.spawn()
}

/// Removes environment variables that start with `CURFEW`, so that the child process does not
/// inherit the test's settings.
pub fn without_settings(command: &mut Command) -> &mut Command {
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CURFEW"))
    {
        command.env_remove(name);
    }
    command
}

/// Prevents other threads from spawning processes until the guard is dropped.
pub fn no_start() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the path of the fault-injecting node binary, unless `CURFEW_TEST_BIN` overrides it.
#[must_use]
pub fn with_faults() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| {
        std::env::var_os("CURFEW_TEST_BIN").map_or_else(|| built("faulty"), PathBuf::from)
    })
}

/// Returns the path of the regular `curfew` binary, built with the test profile.
#[must_use]
pub fn plain() -> PathBuf {
    built("curfew")
}

#[must_use]
pub fn example(name: &str) -> PathBuf {
    built(&format!("examples/{name}"))
}

#[must_use]
pub fn target_dir() -> PathBuf {
    // <target>/<profile>/deps/<test>
    let test = std::env::current_exe().expect("the test knows its own path");
    test.ancestors()
        .nth(3)
        .expect("a test lies three folders below the target directory")
        .to_owned()
}

/// Locates a binary that was built with the same profile as the running test.
fn built(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the test knows its own path");
    let profile = test
        .ancestors()
        .nth(2)
        .expect("a test is in <profile>/deps");
    let binary = profile.join(name);
    assert!(
        binary.exists(),
        "{} does not exist; run `cargo build --workspace --bins --examples`",
        binary.display()
    );
    binary
}
