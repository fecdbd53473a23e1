//! Tests with sessions that real frameworks stored, and with text that imitates a login.

mod applications;
mod encode;
mod evasion;
mod guesses;
mod injection;
mod key_patterns;
mod login_field;
mod malformed;
mod nested;
mod parse_status;
mod paths;
mod proposals;
mod rust;
mod samples;
mod spring;
mod survey;

use std::path::Path;

use curfew_values::{Inspection, inspect};

/// Loads a session from `tests/samples`.
fn sample(name: &str) -> Vec<u8> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples");
    let mut groups = std::fs::read_dir(dir)
        .expect("the samples directory exists")
        .flatten();
    groups
        .find_map(|group| std::fs::read(group.path().join(name)).ok())
        .expect(name)
}

fn inspect_with_paths(value: &[u8], fields: &[&str]) -> Inspection {
    let fields: Vec<String> = fields.iter().map(|&name| name.to_owned()).collect();
    inspect(b"sess:1", value, &fields)
}

fn find_user(value: &[u8], fields: &[&str]) -> Option<String> {
    inspect_with_paths(value, fields).user
}
