//! Lists the repository's files for documentation tests.

use std::path::{Path, PathBuf};

/// Directories that contain build output or downloads.
const GENERATED_DIRS: &[&str] = &["target", "node_modules", "dist", "build", "venv"];

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Returns all file paths relative to [`root`], except hidden and generated ones.
pub fn files() -> Vec<String> {
    let mut files = Vec::new();
    let mut dirs = vec![String::new()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(root().join(&dir)).expect("the directory exists") {
            let entry = entry.expect("an entry");
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_source = !name.starts_with('.') && !GENERATED_DIRS.contains(&&*name);
            match entry.file_type().expect("a type") {
                kind if is_source && kind.is_dir() => dirs.push(format!("{dir}{name}/")),
                kind if is_source && kind.is_file() => files.push(format!("{dir}{name}")),
                _ => {}
            }
        }
    }
    files
}

/// Returns the paths of all documentation pages, relative to [`root`].
pub fn pages() -> Vec<String> {
    let is_page =
        |file: &String| file.ends_with(".md") && (file.contains("docs/") || file == "README.md");
    files().into_iter().filter(is_page).collect()
}
