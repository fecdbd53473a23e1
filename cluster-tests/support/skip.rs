//! Skips tests that cannot run on this machine.
//!
//! A skip prints a line that starts with `SKIPPED`, even without `--nocapture`. With
//! `CURFEW_FORBID_SKIPS=1`, as in CI, it fails the test instead. The scripts and the tests in
//! `clients/` honor the same variable.

use std::io::{ErrorKind, Write as _};
use std::panic::Location;
use std::path::PathBuf;
use std::process::Command;

const FORBID: &str = "CURFEW_FORBID_SKIPS";

/// Reports that all or part of the current test is skipped.
///
/// # Panics
/// If skips are forbidden.
#[track_caller]
pub fn skip(why: &str) {
    assert!(
        !is_forbidden(),
        "this test cannot run, and {FORBID} forbids a skip: {why}"
    );
    announce(why);
}

/// Calls [`skip`] and returns `true` if one of these programs is not installed.
#[must_use]
#[track_caller]
pub fn skip_unless_installed(programs: &[&str]) -> bool {
    let is_missing = |program: &&&str| Command::new(program).arg("--version").output().is_err();
    let Some(missing) = programs.iter().find(is_missing) else {
        return false;
    };
    skip(&format!("{missing} is not installed"));
    true
}

#[must_use]
pub fn is_forbidden() -> bool {
    std::env::var_os(FORBID).is_some_and(|value| !value.is_empty())
}

/// Reads a Wycheproof test vector file from `wycheproof/` in `CURFEW_VECTORS`, which defaults to
/// `../shared/vectors` next to the repository. Returns `None` if that directory does not exist.
/// This is the only skip that CI allows, because the vectors are not in the repository.
///
/// # Panics
/// If the file cannot be read even though the directory exists or the variable is set.
#[must_use]
#[track_caller]
pub fn wycheproof(file: &str) -> Option<Vec<u8>> {
    let named = std::env::var_os("CURFEW_VECTORS").map(PathBuf::from);
    let beside = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../shared/vectors");
    let folder = named.as_ref().unwrap_or(&beside).join("wycheproof");
    let path = folder.join(file);
    match std::fs::read(&path) {
        Ok(vectors) => Some(vectors),
        Err(error)
            if error.kind() == ErrorKind::NotFound && named.is_none() && !folder.exists() =>
        {
            announce(&format!(
                "CURFEW_VECTORS names no folder with wycheproof/{file}"
            ));
            None
        }
        Err(error) => panic!("{}: {error}", path.display()),
    }
}

#[track_caller]
fn announce(why: &str) {
    let (thread, place) = (std::thread::current(), Location::caller());
    let test = thread.name().unwrap_or("a test");
    let line = format!("SKIPPED {test} ({}): {why}\n", place.file());
    // Avoid `eprintln!`, whose output the test runner hides when the test passes.
    std::io::stderr()
        .write_all(line.as_bytes())
        .expect("a skip can be announced");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reruns the test binary as a child process, which performs the skip.
    #[test]
    fn skip_is_visible_and_can_be_forbidden() {
        const SKIPS: &str = "CURFEW_TEST_SKIPS";
        if std::env::var_os(SKIPS).is_some() {
            return skip("the moon is missing");
        }
        let run = |forbid| {
            let mut test = Command::new(std::env::current_exe().unwrap());
            test.env(SKIPS, "1").env(FORBID, forbid).output().unwrap()
        };
        let allowed = run("");
        let said = String::from_utf8_lossy(&allowed.stderr);
        assert!(allowed.status.success(), "{allowed:?}");
        assert!(
            said.starts_with("SKIPPED ") && said.ends_with(": the moon is missing\n"),
            "{said}"
        );
        assert!(!run("1").status.success());
    }
}
