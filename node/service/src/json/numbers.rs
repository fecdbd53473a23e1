//! Finds integers that would be rounded.
//!
//! `serde_json` silently converts integers that exceed 64 bits to floats. If a parsed value
//! contains a float that large, this module rescans the source to see whether it was written as an
//! integer.

use super::sanitize::format_path;
use crate::error::Problem;
use serde_json::Value;
use serde_path_to_error::Segment;

/// 2^63. An integer that does not fit into 64 bits becomes a float of at least this size.
const LARGE_FLOAT_MIN: f64 = 9_223_372_036_854_775_808.0;
/// Maximum number of digits quoted in an error message.
const QUOTED_MAX_CHARS: usize = 40;

/// Returns an error for the first integer in `json` that exceeds 64 bits. `value` is the parsed
/// form of `json`.
pub(super) fn find_rounding_error(value: &Value, json: &[u8]) -> Option<Problem> {
    if has_large_float(value) {
        find_large_integer(json)
    } else {
        None
    }
}

fn has_large_float(value: &Value) -> bool {
    match value {
        Value::Number(number) => {
            number.is_f64()
                && number
                    .as_f64()
                    .is_some_and(|float| float.abs() >= LARGE_FLOAT_MIN)
        }
        Value::Array(items) => items.iter().any(has_large_float),
        Value::Object(fields) => fields.values().any(has_large_float),
        _ => false,
    }
}

/// Scans valid JSON for the first integer that exceeds 64 bits.
fn find_large_integer(json: &[u8]) -> Option<Problem> {
    let mut path = Vec::new();
    let mut last_string = &json[..0];
    let mut offset = 0;
    while let Some(byte) = json.get(offset) {
        let token = offset..offset + token_length(&json[offset..]);
        offset = token.end;
        match (byte, path.last_mut()) {
            (b'{', _) => path.push(Segment::Map { key: String::new() }),
            (b'[', _) => path.push(Segment::Seq { index: 0 }),
            (b'}' | b']', _) => drop(path.pop()),
            (b'"', _) => last_string = &json[token],
            (b':', Some(Segment::Map { key })) => {
                *key = serde_json::from_slice(last_string).unwrap_or_default()
            }
            (b',', Some(Segment::Seq { index })) => *index += 1,
            (b'-' | b'0'..=b'9', _) => {
                let number = std::str::from_utf8(&json[token]).unwrap_or_default();
                if is_large_integer(number) {
                    return Some(large_integer_error(&path, number));
                }
            }
            _ => {}
        }
    }
    None
}

/// Returns the length of the leading string or number, or 1 for any other character.
pub(super) fn token_length(json: &[u8]) -> usize {
    let length = match json[0] {
        b'"' => memchr::memchr_iter(b'"', json).skip(1).find_map(|quote| {
            let backslashes = json[..quote]
                .iter()
                .rev()
                .take_while(|byte| **byte == b'\\');
            backslashes.count().is_multiple_of(2).then_some(quote + 1)
        }),
        b'-' | b'0'..=b'9' => json
            .iter()
            .position(|byte| !matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')),
        _ => Some(1),
    };
    length.unwrap_or(json.len())
}

fn large_integer_error(path: &[Segment], number: &str) -> Problem {
    let location = format_path(path);
    let ellipsis = if number.len() > QUOTED_MAX_CHARS {
        "..."
    } else {
        ""
    };
    let digits: String = number.chars().take(QUOTED_MAX_CHARS).collect();
    Problem::invalid_field(format!(
        "{location} must not be {digits}{ellipsis}: an integer has at most 64 bits; send it as a string"
    ))
}

fn is_large_integer(number: &str) -> bool {
    !number.contains(['.', 'e', 'E'])
        && number.parse::<i64>().is_err()
        && number.parse::<u64>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn error_detail(json: &str) -> Option<String> {
        let value = serde_json::from_str(json).unwrap();
        find_rounding_error(&value, json.as_bytes()).map(|problem| problem.detail().to_owned())
    }

    #[test]
    fn large_integer_error_includes_its_path() {
        let detail =
            error_detail(r#"{"claims":{"a":[{"b":1e30},{"c":[12345678901234567890123]}]}}"#);
        let expected = "claims.a[1].c[0] must not be 12345678901234567890123: an integer has at most 64 bits; send it as a string";
        assert_eq!(detail.as_deref(), Some(expected));
        assert!(
            error_detail(&format!("{{\"a\":{}}}", "9".repeat(300)))
                .unwrap()
                .len()
                < 200,
            "the number is truncated"
        );
    }

    #[test]
    fn only_integers_beyond_64_bits_are_rejected() {
        for number in [
            "18446744073709551615",
            "-9223372036854775808",
            "-0",
            "0",
            "0.1000000000000000055",
            "1e308",
            "5e-324",
            "-1E20",
            "1e-400",
        ] {
            assert_eq!(
                error_detail(&format!("{{\"a\":{number}}}")),
                None,
                "{number}"
            );
        }
        for number in [
            "18446744073709551616",
            "-9223372036854775809",
            "-123456789012345678901",
        ] {
            assert!(
                error_detail(&format!("{{\"a\":{number}}}"))
                    .unwrap()
                    .starts_with("a must not be "),
                "{number}"
            );
        }
    }

    #[derive(Clone, Debug)]
    enum Nesting {
        Field(String),
        Item(usize),
    }

    proptest! {
        #[test]
        fn error_path_is_correct_for_any_nesting(
            levels in prop::collection::vec(prop_oneof!["[a-z{}\\[\\]:,\"\\\\é]{1,5}".prop_map(Nesting::Field), (0_usize..3).prop_map(Nesting::Item)], 1..6),
            filler in "[a-z{}\\[\\]:,\"\\\\0-9]{0,9}",
        ) {
            let quoted = |text: &str| Value::from(text).to_string();
            let mut json = "18446744073709551616".to_owned();
            let mut path = String::new();
            for level in levels.iter().rev() {
                json = match level {
                    Nesting::Field(name) => format!("{{\"-\":{},{} : {json}}}", quoted(&filler), quoted(name)),
                    Nesting::Item(nth) => format!("[{} {json} , 1e99]", format!("{},", quoted(&filler)).repeat(*nth)),
                };
            }
            for level in &levels {
                match level {
                    Nesting::Field(name) if path.is_empty() => path.push_str(name),
                    Nesting::Field(name) => path.push_str(&format!(".{name}")),
                    Nesting::Item(nth) => path.push_str(&format!("[{nth}]")),
                }
            }
            let detail = error_detail(&json).unwrap_or_default();
            prop_assert!(detail.starts_with(&format!("{path} must not be 18446744073709551616:")), "{}: {}", json, detail);
        }
    }
}
