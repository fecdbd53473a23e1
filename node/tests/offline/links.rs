//! Checks the documentation for broken links and file references.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use test_support::repository::{files, pages, root};

const PICTURE_BYTES_MAX: u64 = 200 * 1024;

/// Returns the path and contents of every text file in the repository.
fn texts() -> impl Iterator<Item = (String, String)> {
    files().into_iter().filter_map(|file| {
        let text = std::fs::read_to_string(root().join(&file)).ok()?;
        Some((file, text))
    })
}

/// Resolves a link relative to `page`, returning the target file and anchor.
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
    file.exists() && anchor.is_none_or(|anchor| has_heading(file, anchor))
}

/// Returns whether a Markdown page has the anchor, either as a heading or as an HTML tag.
pub(crate) fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(page).expect("the page is there");
    let mut is_code = false;
    text.lines().map(str::trim_start).any(|line| {
        is_code ^= line.starts_with("```");
        let is_heading = line.starts_with('#') && anchor_of(line) == anchor;
        !is_code && (is_heading || line == format!("<a id=\"{anchor}\"></a>"))
    })
}

fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches(['#', ' ']).to_lowercase();
    let is_kept = |sign: &char| sign.is_alphanumeric() || ['-', '_'].contains(sign);
    title.replace(' ', "-").chars().filter(is_kept).collect()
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

/// Error messages, comments, and alerts refer to pages by their path from the repository root.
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

#[test]
fn pictures_exist_and_are_small() {
    let mut shown = BTreeSet::new();
    for page in pages() {
        let text = std::fs::read_to_string(root().join(&page)).expect("the page is there");
        for picture in text
            .split("![")
            .skip(1)
            .filter_map(|rest| Some(rest.split_once("](")?.1.split_once(')')?.0))
        {
            let file = root().join(&page).with_file_name(picture);
            let size = std::fs::metadata(&file)
                .unwrap_or_else(|error| panic!("{page} shows {picture}: {error}"))
                .len();
            assert!(
                size < PICTURE_BYTES_MAX,
                "{page} shows {picture}, which has {size} bytes, not less than {PICTURE_BYTES_MAX}"
            );
            shown.insert(file.file_name().expect("a name").to_owned());
        }
    }
    let files = std::fs::read_dir(root().join("docs/pictures"))
        .expect("the folder is there")
        .map(|file| file.expect("a file").file_name());
    assert_eq!(
        files.collect::<BTreeSet<_>>(),
        shown,
        "each picture stands in a page"
    );
}
