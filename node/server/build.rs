//! Embeds the commit hash in the binary.

use std::process::Command;

/// Supplies the commit hash when building outside a repository, such as from a source archive.
const COMMIT: &str = "CURFEW_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT}");
    let given = std::env::var(COMMIT).ok().filter(|it| !it.is_empty());
    let commit = given.or_else(checked_out);
    let commit = commit.as_deref().unwrap_or("unknown");
    assert!(
        commit.len() <= 40 && commit.bytes().all(|byte| byte.is_ascii_alphanumeric()),
        "{COMMIT} must be the hash of a commit, with at most 40 letters and digits"
    );
    println!("cargo::rustc-env={COMMIT}={commit}");
}

fn checked_out() -> Option<String> {
    // An unpacked source archive may be inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Git appends to the reflog whenever HEAD moves. Watching a missing file would make Cargo
    // rebuild every time.
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    let watched = match std::fs::exists(&moves) {
        Ok(true) => moves,
        _ => git(&["rev-parse", "--git-path", "HEAD"])?,
    };
    println!("cargo::rerun-if-changed={watched}");
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
