//! Locates the binaries under test, and starts child processes.
//!
//! Cargo builds `faulty` for the tests of this package. The few tests that need `curfew` or an
//! example rely on `scripts/test` to build them. `CURFEW_TEST_BIN` selects a different node binary.

use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::OnceLock;

/// Spawns a child process. Between fork and exec, the child holds a copy of every socket in this
/// process, which could prevent a node from binding its port. To avoid that, no process is spawned
/// while another thread holds [`spawn_lock`].
pub fn spawn(command: &mut Command) -> io::Result<Child> {
    let _guard = spawn_lock();
    command.spawn()
}

/// Removes environment variables that start with `CURFEW`, so that the child process does not
/// inherit the test's settings.
pub fn clear_curfew_env(command: &mut Command) -> &mut Command {
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CURFEW"))
    {
        command.env_remove(name);
    }
    command
}

/// Prevents other threads from spawning processes until the guard is dropped.
pub fn spawn_lock() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock()
}

/// Returns the path of the fault-injecting node binary, unless `CURFEW_TEST_BIN` overrides it.
pub fn with_faults() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| {
        std::env::var_os("CURFEW_TEST_BIN").map_or_else(|| find_binary("faulty"), PathBuf::from)
    })
}

/// Returns the path of the regular `curfew` binary, built with the test profile.
pub fn without_faults() -> PathBuf {
    find_binary("curfew")
}

pub fn example(name: &str) -> PathBuf {
    find_binary(&format!("examples/{name}"))
}

pub fn target_dir() -> PathBuf {
    let target = profile_dir().parent().map(PathBuf::from);
    target.expect("a profile is in the target directory")
}

/// A test is in `<profile>/build/<package>/<hash>/out`, and a driver is in `<profile>/examples`.
fn profile_dir() -> PathBuf {
    let exe = std::env::current_exe().expect("the program knows its own path");
    let is_driver = exe.parent().is_some_and(|dir| dir.ends_with("examples"));
    let profile = exe.ancestors().nth(if is_driver { 2 } else { 5 });
    profile.expect("Cargo built the program").to_owned()
}

/// Locates a binary that was built with the same profile as the running test.
fn find_binary(name: &str) -> PathBuf {
    let binary = profile_dir().join(name);
    assert!(
        binary.exists(),
        "{} does not exist; run `cargo build --workspace --bins --examples`",
        binary.display()
    );
    binary
}
