//! Skips tests that cannot run on this machine.
//!
//! A skip prints a line that starts with `SKIPPED`, even without `--nocapture`. With
//! `CURFEW_FORBID_SKIPS=1`, as in CI, it fails the test instead. The scripts and the tests in
//! `clients/` honor the same variable.

use std::io::Write as _;
use std::panic::Location;
use std::process::Command;

const FORBID_SKIPS_VAR: &str = "CURFEW_FORBID_SKIPS";

/// Reports that all or part of the current test is skipped.
///
/// # Panics
/// If skips are forbidden.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(
        !is_skip_forbidden(),
        "this test cannot run, and {FORBID_SKIPS_VAR} forbids a skip: {reason}"
    );
    let thread = std::thread::current();
    let location = Location::caller();
    let test = thread.name().unwrap_or("a test");
    let line = format!("SKIPPED {test} ({}): {reason}\n", location.file());
    // Avoid `eprintln!`, whose output the test runner hides when the test passes.
    std::io::stderr()
        .write_all(line.as_bytes())
        .expect("stderr is writable");
}

/// Calls [`skip`] and returns `true` if one of these programs is not installed.
#[track_caller]
pub fn skip_unless_installed(programs: &[&str]) -> bool {
    let is_missing = |program: &&&str| Command::new(program).arg("--version").output().is_err();
    let Some(missing) = programs.iter().find(is_missing) else {
        return false;
    };
    skip(&format!("{missing} is not installed"));
    true
}

pub fn is_skip_forbidden() -> bool {
    std::env::var_os(FORBID_SKIPS_VAR).is_some_and(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reruns the test binary as a child process, which performs the skip.
    #[test]
    fn skip_is_visible_and_can_be_forbidden() {
        const CHILD_VAR: &str = "CURFEW_TEST_SKIPS";
        if std::env::var_os(CHILD_VAR).is_some() {
            return skip("the moon is missing");
        }
        let run = |forbid| {
            let mut test = Command::new(std::env::current_exe().unwrap());
            test.env(CHILD_VAR, "1")
                .env(FORBID_SKIPS_VAR, forbid)
                .output()
                .unwrap()
        };
        let output = run("");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{output:?}");
        assert!(
            stderr.starts_with("SKIPPED ") && stderr.ends_with(": the moon is missing\n"),
            "{stderr}"
        );
        assert!(!run("1").status.success());
    }
}
