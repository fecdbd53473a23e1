//! Checks the documentation for broken links and file references.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use test_support::repository::{files, pages, root};

const IMAGE_MAX_BYTES: u64 = 200 * 1024;

/// Returns the path and contents of every text file in the repository.
fn text_files() -> impl Iterator<Item = (String, String)> {
    files().into_iter().filter_map(|file| {
        let text = std::fs::read_to_string(root().join(&file)).ok()?;
        Some((file, text))
    })
}

/// Resolves a link relative to `page`, returning the target file and anchor.
fn resolve_link<'a>(page: &str, link: &'a str) -> (PathBuf, Option<&'a str>) {
    let (path, anchor) = link
        .split_once('#')
        .map_or((link, None), |(path, anchor)| (path, Some(anchor)));
    let page = root().join(page);
    match path {
        "" => (page, anchor),
        _ => (page.with_file_name(path), anchor),
    }
}

fn target_exists(file: &Path, anchor: Option<&str>) -> bool {
    file.exists() && anchor.is_none_or(|anchor| has_heading(file, anchor))
}

/// Returns whether a Markdown page has the anchor, either as a heading or as an HTML tag.
pub(crate) fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(page).expect("page exists");
    let mut in_code_block = false;
    text.lines().map(str::trim_start).any(|line| {
        in_code_block ^= line.starts_with("```");
        let is_heading = line.starts_with('#') && heading_anchor(line) == anchor;
        !in_code_block && (is_heading || line == format!("<a id=\"{anchor}\"></a>"))
    })
}

pub(crate) fn heading_anchor(heading: &str) -> String {
    let title = heading.trim_start_matches(['#', ' ']).to_lowercase();
    let is_anchor_char = |c: &char| c.is_alphanumeric() || ['-', '_'].contains(c);
    title
        .replace(' ', "-")
        .chars()
        .filter(is_anchor_char)
        .collect()
}

fn relative_links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .filter(|link| !link.contains(':'))
}

#[test]
fn markdown_links_are_not_broken() {
    let mut broken = Vec::new();
    for (page, text) in text_files().filter(|(file, _)| file.ends_with(".md")) {
        for link in relative_links(&text) {
            let (file, anchor) = resolve_link(&page, link);
            if !target_exists(&file, anchor) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Error messages, comments, and alerts refer to pages by their path from the repository root.
#[test]
fn docs_referenced_in_code_exist() {
    let mut broken = Vec::new();
    let mut count = 0;
    for (file, text) in text_files().filter(|(file, _)| !file.ends_with(".md")) {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/#._-".contains(c));
        for word in words.map(|word| word.trim_end_matches('.')) {
            let is_doc_path = ["docs/", "verifier/docs/"]
                .iter()
                .any(|prefix| word.starts_with(prefix));
            if is_doc_path && word.contains(".md") {
                count += 1;
                let (page, anchor) = resolve_link("README.md", word);
                if !target_exists(&page, anchor) {
                    broken.push(format!("{file}: {word}"));
                }
            }
        }
    }
    assert!(count > 0 && broken.is_empty(), "{broken:#?}");
}

#[test]
fn index_links_to_every_page() {
    let index = std::fs::read_to_string(root().join("docs/README.md")).expect("the index");
    for file in files() {
        let page = file
            .strip_prefix("docs/")
            .filter(|page| page.ends_with(".md"));
        assert!(
            page.is_none_or(
                |page| page == "README.md" || relative_links(&index).any(|link| link == page)
            ),
            "docs/README.md has no link to {file}"
        );
    }
}

#[test]
fn source_paths_in_contributor_docs_exist() {
    for page in ["ARCHITECTURE.md", "CONTRIBUTING.md"] {
        let text = std::fs::read_to_string(root().join(page)).expect("page exists");
        let quoted = text
            .split('`')
            .filter(|part| !part.contains(char::is_whitespace));
        for path in quoted.filter(|part| part.contains('/') && part.ends_with(".rs")) {
            assert!(
                root().join(path).exists() || root().join("node").join(path).exists(),
                "{page} refers to missing file {path}"
            );
        }
    }
}

#[test]
fn images_exist_and_are_within_size_limit() {
    let mut referenced = BTreeSet::new();
    for page in pages() {
        let text = std::fs::read_to_string(root().join(&page)).expect("page exists");
        for image in text
            .split("![")
            .skip(1)
            .filter_map(|rest| Some(rest.split_once("](")?.1.split_once(')')?.0))
        {
            let file = root().join(&page).with_file_name(image);
            let size = std::fs::metadata(&file)
                .unwrap_or_else(|error| panic!("{page} shows {image}: {error}"))
                .len();
            assert!(
                size < IMAGE_MAX_BYTES,
                "{page} shows {image}, which has {size} bytes, not less than {IMAGE_MAX_BYTES}"
            );
            referenced.insert(file.file_name().expect("a name").to_owned());
        }
    }
    let files = std::fs::read_dir(root().join("docs/pictures"))
        .expect("directory exists")
        .map(|file| file.expect("a file").file_name());
    assert_eq!(
        files.collect::<BTreeSet<_>>(),
        referenced,
        "every image must be used by a page"
    );
}
