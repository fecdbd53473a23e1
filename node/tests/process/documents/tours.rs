//! Follows the tours as a reader would, on the cluster that `scripts/dev-cluster` starts. Only the
//! ports differ from those on the pages.

use super::format_failure;
use super::markdown::{CodeBlock, parse_sections};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use test_support::repository::root;
use test_support::{Process, free_ports, retry_until_ok};

const PAGES: [&str; 3] = [
    "docs/getting-started.md",
    "docs/tours/sessions.md",
    "docs/tours/admin.md",
];
const CLUSTER_FILES: [&str; 4] = [
    "scripts/dev-cluster",
    "configs/three/node-1.toml",
    "configs/three/node-2.toml",
    "configs/three/node-3.toml",
];
/// JSON fields whose values depend on the time or on the machine's speed.
const VARIABLE_FIELDS: [&str; 2] = ["exp", "acked"];

/// Returns whether this module runs the section.
pub(super) fn covers(page: &str, heading: &str) -> bool {
    PAGES[1..].contains(&page) || (page, heading) == (PAGES[0], "Run three nodes on one machine")
}

/// A copy of the development cluster's files, in which shell variables persist between blocks.
struct Terminal {
    dir: TempDir,
    /// Replaces `127.0.0.1:74`.
    address_prefix: String,
    path: String,
}

impl Terminal {
    fn new(python: &Path) -> Self {
        let first_port = free_ports(100);
        assert_eq!(first_port % 100, 0, "the ports must share a prefix");
        let [curfew_dir, python_dir] = [Path::new(env!("CARGO_BIN_EXE_curfew")), python]
            .map(|program| program.parent().expect("a directory").display());
        let path = std::env::var("PATH").unwrap_or_default();
        let terminal = Self {
            dir: tempfile::tempdir().expect("create temp directory"),
            address_prefix: format!("127.0.0.1:{}", first_port / 100),
            path: format!("{curfew_dir}:{python_dir}:{path}"),
        };
        for file in CLUSTER_FILES {
            let copy = terminal.dir.path().join(file);
            fs::create_dir_all(copy.parent().expect("a directory")).expect("create directory");
            fs::copy(root().join(file), &copy).expect("copy the file with its permissions");
            let text = fs::read_to_string(&copy).expect("read file");
            fs::write(copy, terminal.localize(&text)).expect("write file");
        }
        terminal
    }

    fn localize(&self, text: &str) -> String {
        text.replace("127.0.0.1:74", &self.address_prefix)
    }

    fn clear_variables(&self) {
        fs::write(self.dir.path().join("variables"), "").expect("write file");
    }

    fn run(&self, commands: &str, expected: Option<&CodeBlock>) -> Result<(), String> {
        let commands = self.localize(commands);
        let script = format!("set -aeuo pipefail\n. ./variables\n{commands}\nexport -p >variables");
        let shell = Process::spawn(
            Command::new("bash")
                .args(["-c", &script])
                .current_dir(&self.dir)
                .env_clear()
                .env("PATH", &self.path)
                .env("CURFEW__STORE__BALLAST_BYTES", "0"),
        );
        let status = shell.wait();
        let output = shell.stdout();
        if status.success() && expected.is_none_or(|block| self.matches(&output, block)) {
            return Ok(());
        }
        let errors = shell.stderr();
        Err(format!("Unexpected result ({status}):\n{output}{errors}"))
    }

    fn matches(&self, output: &str, expected: &CodeBlock) -> bool {
        let contains = |output: &str, expected: &str| {
            let expected = serde_json::from_str(&self.localize(expected)).expect("valid JSON");
            serde_json::from_str(output).is_ok_and(|actual| contains_json(&actual, &expected))
        };
        match (&*expected.language, expected.text.split_once("data: ")) {
            ("json", _) => contains(output, &expected.text),
            (_, Some((prefix, event))) => output
                .split_once("data: ")
                .is_some_and(|(start, data)| start == prefix && contains(data, event)),
            _ => expected.compare(output).is_ok(),
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let result = self.run("scripts/dev-cluster stop", None);
        assert!(result.is_ok() || std::thread::panicking(), "{result:?}");
    }
}

/// Documented JSON may omit fields and array items, and may shorten a string with `...`.
fn contains_json(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => expected.iter().all(|(name, value)| {
            actual.get(name).is_some_and(|actual| {
                VARIABLE_FIELDS.contains(&name.as_str()) || contains_json(actual, value)
            })
        }),
        (Value::Array(actual), Value::Array(expected)) => expected
            .iter()
            .all(|item| actual.iter().any(|actual| contains_json(actual, item))),
        (Value::String(actual), Value::String(expected)) => expected
            .strip_suffix("...")
            .map_or(actual == expected, |prefix| actual.starts_with(prefix)),
        _ => actual == expected,
    }
}

#[test]
fn tours_produce_documented_output() {
    if test_support::skip_unless_installed(&["bash", "curl", "jq"]) {
        return;
    }
    let Some(python) = std::env::var_os("CURFEW_PYTHON").map(PathBuf::from) else {
        return test_support::skip("CURFEW_PYTHON is not set: run scripts/install-tools");
    };
    let terminal = Terminal::new(&python);
    for page in PAGES {
        terminal.clear_variables();
        let mut sections = parse_sections(&root().join(page));
        sections.retain(|section| covers(page, &section.heading));
        assert!(!sections.is_empty(), "{page} has nothing to run");
        for mut section in sections {
            // `CURFEW_PYTHON` already has PyJWT.
            section
                .blocks
                .retain(|block| !block.text.contains("pip install"));
            let mut blocks = section.blocks.iter().peekable();
            while let Some(block) = blocks.next() {
                assert_eq!(block.language, "sh", "{page}: {}", block.text);
                let expected = blocks.next_if(|next| next.is_output());
                // The cluster has production timers, so a slow machine can cause an election.
                if let Err(error) = retry_until_ok(|| terminal.run(&block.text, expected)) {
                    panic!("{}", format_failure(page, &section.heading, block, &error));
                }
            }
        }
    }
}
