//! Formats responses as tables.

use super::escape;
use comfy_table::{Table, presets};
use serde::Serialize;
use serde_json::Value;

pub(crate) use escape::escape_text;

pub(crate) fn table(header: &[&str]) -> Table {
    let mut table = borderless_table();
    table.set_header(header);
    table
}

/// A column's heading and cell formatter.
pub(crate) type Column<'a, T> = (&'a str, fn(&T) -> String);

/// Renders a table with a row for each item.
pub(crate) fn list<T>(items: &[T], columns: &[Column<'_, T>]) -> String {
    let mut table = borderless_table();
    table.set_header(columns.iter().map(|(heading, _)| heading));
    for item in items {
        table.add_row(columns.iter().map(|(_, cell)| cell(item)));
    }
    format_table(&table)
}

/// Renders a table of names and values, skipping absent values.
pub(crate) fn optional_fields<'a>(
    rows: impl IntoIterator<Item = (&'a str, Option<String>)>,
) -> String {
    let rows = rows.into_iter();
    format_table(&named_values(
        rows.filter_map(|(name, value)| Some((name, value?))),
    ))
}

/// Creates a table of names and values.
pub(crate) fn named_values<'a>(rows: impl IntoIterator<Item = (&'a str, String)>) -> Table {
    let mut table = borderless_table();
    for (name, value) in rows {
        table.add_row([name.to_owned(), value]);
    }
    table
}

fn borderless_table() -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table
}

/// Renders the table, without the space before the first column and the padding after the last.
pub(crate) fn format_table(table: &Table) -> String {
    table
        .lines()
        .map(|line| format!("{}\n", line.strip_prefix(' ').unwrap_or(&line).trim_end()))
        .collect()
}

/// Formats a value for display, using `-` if it is absent or empty.
pub(crate) fn format_value(value: &impl Serialize) -> String {
    match serde_json::to_value(value).unwrap_or_else(|error| error.to_string().into()) {
        Value::Null => "-".to_owned(),
        Value::String(text) => escape::escape_value(&text),
        Value::Bool(flag) => if flag { "yes" } else { "no" }.to_owned(),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::Array(items) => items
            .iter()
            .map(format_value)
            .collect::<Vec<_>>()
            .join(", "),
        Value::Object(fields) if fields.is_empty() => "-".to_owned(),
        other => escape_text(&other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn formats_values_and_escapes_control_characters() {
        assert_eq!(format_value(&json!(null)), "-");
        assert_eq!(format_value(&json!(true)), "yes");
        assert_eq!(format_value(&json!(["a", "b"])), "a, b");
        assert_eq!(format_value(&json!({"a": 1})), r#"{"a":1}"#);
        assert_eq!(
            format_value(&json!("\u{1b}]0;x\u{7}")),
            "<U+001B>]0;x<U+0007>"
        );
    }

    #[test]
    fn table_is_aligned_without_trailing_spaces() {
        let mut table = table(&["node", "role"]);
        table.add_row(["1", "leader"]);
        assert_eq!(format_table(&table), "node  role\n1     leader\n");
        assert_eq!(
            format_table(&named_values([("term", "3".to_owned())])),
            "term  3\n"
        );
    }
}
