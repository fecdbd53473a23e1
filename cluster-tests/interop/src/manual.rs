//! Loads example files and code blocks from the manual.

use std::path::Path;

/// Reads a file relative to the repository root.
///
/// # Panics
/// When the file cannot be read.
pub(crate) fn read_example(path: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path);
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the first `language` code block under `heading`.
///
/// # Panics
/// When the page cannot be read, or has no such block.
pub(crate) fn code_block(page: &str, heading: &str, language: &str) -> String {
    let text = read_example(&format!("docs/use/{page}")).replace("\n### ", "\n## ");
    let section = text
        .split("\n## ")
        .find(|section| section.lines().next() == Some(heading));
    let block = section.and_then(|section| {
        section
            .split_once(&format!("```{language}\n"))?
            .1
            .split_once("```")
    });
    block
        .unwrap_or_else(|| panic!("{page} has no {language} under {heading}"))
        .0
        .to_owned()
}
