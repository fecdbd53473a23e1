//! Checks the Rust snippets in the docs against code that gets compiled.

const DOC_TEST: &str = include_str!("../../../../clients/rust/README.md");

/// Checks that every line of a snippet appears in the Rust SDK's README, which is a doc test.
pub(super) fn check(code: &str) -> Result<(), String> {
    match code.lines().find(|line| !DOC_TEST.contains(line.trim())) {
        None => Ok(()),
        Some(line) => Err(format!("clients/rust/README.md must also contain: {line}")),
    }
}
