//! The syntax of the `CURFEW_*` variables, which the libraries and the `curfew` binary share.

/// Strips the byte order mark, whitespace, and quotes that editors and shells add. Returns `None`
/// if nothing remains, which is equivalent to an unset variable.
pub fn parse_value(text: &str) -> Option<&str> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || "\u{feff}\"'".contains(c));
    (!text.is_empty()).then_some(text)
}

/// Splits a list, such as `CURFEW_URL` or `CURFEW_ISSUER`, at commas and whitespace.
pub fn parse_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c == ',' || c.is_whitespace())
        .filter_map(parse_value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_separated_by_commas_or_whitespace() {
        for text in ["a,b", "a b", "a,\tb,\r", "\u{feff}\"a, b\"", "'a','b'"] {
            assert_eq!(Vec::from_iter(parse_list(text)), ["a", "b"], "{text}");
        }
        assert_eq!(parse_list(" , ").count(), 0);
    }
}
