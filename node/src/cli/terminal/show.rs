//! Formats responses as tables.

use super::visible;
use comfy_table::{Table, presets};
use serde::Serialize;
use serde_json::Value;

pub(crate) use visible::text as clean;

pub(crate) fn table(header: &[&str]) -> Table {
    let mut table = empty();
    table.set_header(header);
    table
}

/// A column's heading and cell formatter.
pub(crate) type Column<'a, T> = (&'a str, fn(&T) -> String);

/// Renders a table with a row for each item.
pub(crate) fn list<T>(items: &[T], columns: &[Column<'_, T>]) -> String {
    let mut table = empty();
    table.set_header(columns.iter().map(|(heading, _)| heading));
    for item in items {
        table.add_row(columns.iter().map(|(_, cell)| cell(item)));
    }
    text(&table)
}

/// Renders a table of names and values, skipping absent values.
pub(crate) fn present<'a>(rows: impl IntoIterator<Item = (&'a str, Option<String>)>) -> String {
    let rows = rows.into_iter();
    text(&named_values(
        rows.filter_map(|(name, value)| Some((name, value?))),
    ))
}

/// Creates a table of names and values.
pub(crate) fn named_values<'a>(facts: impl IntoIterator<Item = (&'a str, String)>) -> Table {
    let mut table = empty();
    for (name, value) in facts {
        table.add_row([name.to_owned(), value]);
    }
    table
}

fn empty() -> Table {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING);
    table
}

/// Renders the table, without the space before the first column and the padding after the last.
pub(crate) fn text(table: &Table) -> String {
    table
        .lines()
        .map(|line| format!("{}\n", line.strip_prefix(' ').unwrap_or(&line).trim_end()))
        .collect()
}

/// Formats a value for display, using `-` if it is absent or empty.
pub(crate) fn word(value: &impl Serialize) -> String {
    match serde_json::to_value(value).unwrap_or_else(|error| error.to_string().into()) {
        Value::Null => "-".to_owned(),
        Value::String(text) => visible::value(&text),
        Value::Bool(yes) => if yes { "yes" } else { "no" }.to_owned(),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::Array(items) => items.iter().map(word).collect::<Vec<_>>().join(", "),
        Value::Object(members) if members.is_empty() => "-".to_owned(),
        other => clean(&other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_are_readable_and_have_no_control_characters() {
        assert_eq!(word(&json!(null)), "-");
        assert_eq!(word(&json!(true)), "yes");
        assert_eq!(word(&json!(["a", "b"])), "a, b");
        assert_eq!(word(&json!({"a": 1})), r#"{"a":1}"#);
        assert_eq!(word(&json!("\u{1b}]0;x\u{7}")), "<U+001B>]0;x<U+0007>");
    }

    #[test]
    fn a_table_is_aligned_and_not_padded() {
        let mut table = table(&["node", "role"]);
        table.add_row(["1", "leader"]);
        assert_eq!(text(&table), "node  role\n1     leader\n");
        assert_eq!(text(&named_values([("term", "3".to_owned())])), "term  3\n");
    }
}
