//! Checks that each link and each mention of a page leads to something that exists.

use super::{page, root};
use std::path::{Path, PathBuf};

/// Folders with what tools have built or fetched.
const NOT_OURS: &[&str] = &["target", "node_modules", "dist", "build", "venv"];

/// The path of each file from the root of the repository.
pub(super) fn files() -> Vec<String> {
    let (mut files, mut folders) = (Vec::new(), vec![String::new()]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(root().join(&folder)).expect("the folder is there") {
            let entry = entry.expect("an entry");
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_ours = !name.starts_with('.') && !NOT_OURS.contains(&&*name);
            match entry.file_type().expect("a type") {
                kind if is_ours && kind.is_dir() => folders.push(format!("{folder}{name}/")),
                kind if is_ours && kind.is_file() => files.push(format!("{folder}{name}")),
                _ => {}
            }
        }
    }
    files
}

/// Each file that is text, with its content.
fn texts() -> impl Iterator<Item = (String, String)> {
    files().into_iter().filter_map(|file| {
        let text = std::fs::read_to_string(root().join(&file)).ok()?;
        Some((file, text))
    })
}

/// The file that a link of a page leads to, and its anchor.
fn follow<'a>(page: &str, link: &'a str) -> (PathBuf, Option<&'a str>) {
    let (path, anchor) = link
        .split_once('#')
        .map_or((link, None), |(path, anchor)| (path, Some(anchor)));
    let page = root().join(page);
    match path {
        "" => (page, anchor),
        _ => (page.with_file_name(path), anchor),
    }
}

fn exists(file: &Path, anchor: Option<&str>) -> bool {
    let has_heading = |anchor: &str| {
        page::sections(file).iter().any(|section| {
            let heading = section.heading.to_lowercase().replace(' ', "-");
            let is_kept = |sign: &char| sign.is_alphanumeric() || ['-', '_'].contains(sign);
            heading.chars().filter(is_kept).eq(anchor.chars())
        })
    };
    file.exists() && anchor.is_none_or(has_heading)
}

fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .filter(|link| !link.contains(':'))
}

#[test]
fn links_of_pages_lead_to_files_and_headings() {
    let mut broken = Vec::new();
    for (page, text) in texts().filter(|(file, _)| file.ends_with(".md")) {
        for link in links(&text) {
            let (file, anchor) = follow(&page, link);
            if !exists(&file, anchor) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Messages of the program, comments and alerts name a page by its path from the root.
#[test]
fn pages_that_other_files_name_exist() {
    let (mut broken, mut count) = (Vec::new(), 0);
    for (file, text) in texts().filter(|(file, _)| !file.ends_with(".md")) {
        let words =
            text.split(|sign: char| !sign.is_ascii_alphanumeric() && !"/#._-".contains(sign));
        for word in words.map(|word| word.trim_end_matches('.')) {
            let is_from_root = ["docs/", "verifier/docs/"]
                .iter()
                .any(|top| word.starts_with(top));
            if is_from_root && word.contains(".md") {
                count += 1;
                let (page, anchor) = follow("README.md", word);
                if !exists(&page, anchor) {
                    broken.push(format!("{file}: {word}"));
                }
            }
        }
    }
    assert!(count > 0 && broken.is_empty(), "{broken:#?}");
}

#[test]
fn index_leads_to_every_page() {
    let index = std::fs::read_to_string(root().join("docs/README.md")).expect("the index");
    for file in files() {
        let page = file
            .strip_prefix("docs/")
            .filter(|page| page.ends_with(".md"));
        assert!(
            page.is_none_or(|page| page == "README.md" || links(&index).any(|link| link == page)),
            "docs/README.md has no link to {file}"
        );
    }
}

#[test]
fn paths_for_contributors_exist() {
    for page in ["ARCHITECTURE.md", "CONTRIBUTING.md"] {
        let text = std::fs::read_to_string(root().join(page)).expect("the page is there");
        let quoted = text
            .split('`')
            .filter(|part| !part.contains(char::is_whitespace));
        for path in quoted.filter(|part| part.contains('/') && part.ends_with(".rs")) {
            assert!(
                root().join(path).exists() || root().join("node").join(path).exists(),
                "{page} names {path}"
            );
        }
    }
}
