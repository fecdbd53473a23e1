//! Generates the reference pages in `docs/reference`, and checks that the committed copies are
//! current. `scripts/generate-docs` rewrites them.

mod api;
mod commands;
mod lists;
mod page;
mod schemas;

use std::collections::BTreeMap;
use std::fs;
use test_support::repository::root;

/// Returns the contents of each generated file by its path in `docs/reference`.
fn generate() -> BTreeMap<String, String> {
    let document = curfew_http::openapi_document();
    let mut files = api::pages(&test_support::openapi::inline_refs(&document));
    for (name, text) in [
        ("openapi.json", format!("{document:#}\n")),
        ("commands.md", commands::page()),
        ("findings.md", lists::findings()),
        ("metrics.md", lists::metrics()),
        ("tasks.md", lists::tasks()),
    ] {
        files.insert(name.to_owned(), text);
    }
    files
}

#[test]
fn generated_files_are_up_to_date() {
    let dir = root().join("docs/reference");
    let files = generate();
    for (name, text) in &files {
        let path = dir.join(name);
        if !fs::read_to_string(&path).is_ok_and(|copy| copy == *text) {
            assert!(
                std::env::var_os("UPDATE_DOCS").is_some(),
                "docs/reference/{name} is outdated; run scripts/generate-docs"
            );
            fs::write(path, text).expect("the file is writable");
        }
    }
    for entry in fs::read_dir(dir.join("api")).expect("the directory exists") {
        let name = format!("api/{}", entry.expect("an entry").file_name().display());
        assert!(
            files.contains_key(&name),
            "docs/reference/{name} is no longer generated; delete it"
        );
    }
}
