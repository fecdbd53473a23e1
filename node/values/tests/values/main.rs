//! Tests with sessions that real frameworks stored, and with text that imitates a login.

mod applications;
mod damaged;
mod encode;
mod hidden;
mod paths;
mod proposals;
mod readings;
mod samples;
mod shapes;
mod spring;
mod survey;
mod typed;

use std::path::Path;

use curfew_values::{Inspected, inspect};

/// Loads a session from `tests/samples`.
fn sample(name: &str) -> Vec<u8> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples");
    let mut groups = std::fs::read_dir(folder).expect("the folder").flatten();
    groups
        .find_map(|group| std::fs::read(group.path().join(name)).ok())
        .expect(name)
}

fn inspect_with(value: &[u8], fields: &[&str]) -> Inspected {
    let fields: Vec<String> = fields.iter().map(|&name| name.to_owned()).collect();
    inspect(b"sess:1", value, &fields)
}

fn user_in(value: &[u8], fields: &[&str]) -> Option<String> {
    inspect_with(value, fields).user
}
