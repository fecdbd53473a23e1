//! Finds the programs under test, and starts and signals programs.
//!
//! `cargo test --workspace` has already built the programs. This module builds them again, so that
//! a single test can run after a change; without a change this is quick. `CURFEW_TEST_BIN` selects
//! another node to test.

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Sends a signal to a program that this process has started. After SIGSTOP, it waits until all threads
/// have stopped: on a busy machine, some go on for long enough to answer a request.
pub(crate) fn signal(process_id: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(process_id).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or(io::ErrorKind::InvalidInput)?;
    kill_process(pid, signal)?;
    if signal == Signal::STOP {
        let until = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), until))?;
    }
    Ok(())
}

/// Starts a program. Until the program runs, the new process has a copy of every socket of this
/// process. So it could keep a port from a node that is about to listen on it. Therefore no program
/// starts while a thread holds `no_start`.
///
/// # Errors
/// When the program cannot be started.
pub fn start(command: &mut Command) -> io::Result<Child> {
    let _turn = no_start();
    command.spawn()
}

/// Removes the environment variables that begin with `CURFEW`, so that the test's settings do not
/// reach the program.
pub fn without_settings(command: &mut Command) -> &mut Command {
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CURFEW"))
    {
        command.env_remove(name);
    }
    command
}

/// No other thread can start a program while this guard exists.
pub fn no_start() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The node with fault injection, or the node that `CURFEW_TEST_BIN` selects.
#[must_use]
pub fn with_faults() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| {
        std::env::var_os("CURFEW_TEST_BIN").map_or_else(|| example("faulty"), PathBuf::from)
    })
}

/// The node as it is released, without fault injection, but built with the profile of the tests.
#[must_use]
pub fn plain() -> PathBuf {
    built().join("curfew")
}

/// The path of an example program of the workspace.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    built().join("examples").join(name)
}

/// Cargo's target directory of the running test.
#[must_use]
pub fn target_dir() -> PathBuf {
    // <target>/<profile>/deps/<test>
    let test = std::env::current_exe().expect("the test knows its own path");
    test.ancestors()
        .nth(3)
        .expect("a test lies three folders below the target directory")
        .to_owned()
}

/// The folder of the running test's profile in the target directory.
fn profile_folder() -> String {
    let test = std::env::current_exe().expect("the test knows its own path");
    let folder = test.ancestors().nth(2).and_then(Path::file_name);
    folder
        .and_then(|name| name.to_str())
        .expect("a test lies in the folder of its profile")
        .to_owned()
}

/// Builds the programs, and returns their folder. It selects the same packages and features as
/// `cargo test --workspace`. So cargo does not compile the dependencies a second time with other
/// features.
fn built() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let folder = profile_folder();
        let profile = if folder == "debug" { "dev" } else { &folder };
        let mut command = Command::new(cargo);
        command
            .args([
                "build",
                "--quiet",
                "--workspace",
                "--profile",
                profile,
                "--bins",
                "--examples",
            ])
            .args([
                "--features",
                "curfew-verifier/actix-web,curfew-verifier/tower",
            ])
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
            .env("CARGO_TARGET_DIR", target_dir())
            .env("CARGO_BUILD_BUILD_DIR", target_dir());
        let status = start(&mut command)
            .and_then(|mut it| it.wait())
            .expect("cargo can be run");
        assert!(status.success(), "the programs do not build: {status}");
        target_dir().join(folder)
    })
}
