//! Embeds the commit hash in the binary.

use std::process::Command;

/// Supplies the commit hash when building outside a repository, such as from a source archive.
const COMMIT_ENV_VAR: &str = "CURFEW_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_ENV_VAR}");
    let from_env = std::env::var(COMMIT_ENV_VAR)
        .ok()
        .filter(|hash| !hash.is_empty());
    let commit = from_env.or_else(head_commit);
    let commit = commit.as_deref().unwrap_or("unknown");
    assert!(
        commit.len() <= 40 && commit.bytes().all(|byte| byte.is_ascii_alphanumeric()),
        "{COMMIT_ENV_VAR} must be the hash of a commit, with at most 40 letters and digits"
    );
    println!("cargo::rustc-env={COMMIT_ENV_VAR}={commit}");
}

fn head_commit() -> Option<String> {
    // An unpacked source archive may be inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Git appends to the reflog whenever HEAD moves. Watching a missing file would make Cargo
    // rebuild every time.
    let reflog = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    let watched_file = match std::fs::exists(&reflog) {
        Ok(true) => reflog,
        _ => git(&["rev-parse", "--git-path", "HEAD"])?,
    };
    println!("cargo::rerun-if-changed={watched_file}");
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
