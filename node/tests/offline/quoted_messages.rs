//! Checks that the messages that the troubleshooting page quotes still exist.

use test_support::repository::{files, root};

/// Returns the code spans in the first column of each table that is headed `Message`.
fn quoted_messages(page: &str) -> Vec<&str> {
    let tables = page
        .split("\n\n")
        .filter(|block| block.starts_with("| Message |"));
    let cells = tables
        .flat_map(str::lines)
        .filter_map(|row| row.split('|').nth(1));
    cells
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect()
}

#[test]
fn every_quoted_message_exists_in_the_source() {
    let read = |file: &str| std::fs::read_to_string(root().join(file)).expect("the file is text");
    let is_product = |file: &String| {
        file.starts_with("node/") && file.ends_with(".rs") && !file.contains("tests")
    };
    let sources: Vec<_> = files()
        .into_iter()
        .filter(is_product)
        .map(|file| read(&file))
        .collect();
    let products = sources
        .iter()
        .filter_map(|source| source.split("#[cfg(test)]\nmod tests {").next());
    let code: Vec<_> = products
        .flat_map(str::lines)
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect();

    let page = read("docs/run/troubleshooting.md");
    let mut messages = quoted_messages(&page);
    assert!(messages.contains(&"made no progress"), "{messages:?}");
    messages.retain(|message| !code.iter().any(|line| line.contains(message)));
    assert!(
        messages.is_empty(),
        "these messages are not in the source: {messages:?}"
    );
}
