//! Finds integers that would be rounded.
//!
//! `serde_json` silently converts integers that exceed 64 bits to floats. If a parsed value
//! contains a float that large, this module rescans the source to see whether it was written as an
//! integer.

use super::text::path_text;
use crate::error::Problem;
use serde_json::Value;
use serde_path_to_error::Segment;

/// 2^63. An integer that does not fit into 64 bits becomes a float of at least this size.
const LARGE: f64 = 9_223_372_036_854_775_808.0;
/// Maximum number of digits quoted in an error message.
const SHOWN_MAX_CHARS: usize = 40;

/// Returns an error for the first integer in `json` that exceeds 64 bits. `value` is the parsed
/// form of `json`.
pub(super) fn rounded(value: &Value, json: &[u8]) -> Option<Problem> {
    if has_large_float(value) {
        find(json)
    } else {
        None
    }
}

fn has_large_float(value: &Value) -> bool {
    match value {
        Value::Number(number) => {
            number.is_f64() && number.as_f64().is_some_and(|float| float.abs() >= LARGE)
        }
        Value::Array(items) => items.iter().any(has_large_float),
        Value::Object(members) => members.values().any(has_large_float),
        _ => false,
    }
}

/// Scans valid JSON for the first integer that exceeds 64 bits.
fn find(json: &[u8]) -> Option<Problem> {
    let (mut path, mut last_string, mut at) = (Vec::new(), &json[..0], 0);
    while let Some(byte) = json.get(at) {
        let token = at..at + token_length(&json[at..]);
        at = token.end;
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
                    return Some(refusal(&path, number));
                }
            }
            _ => {}
        }
    }
    None
}

/// Returns the length of the leading string or number, or 1 for any other character.
fn token_length(json: &[u8]) -> usize {
    let length = match json[0] {
        b'"' => {
            let mut escaped = false;
            json[1..]
                .iter()
                .position(|byte| {
                    let is_end = *byte == b'"' && !escaped;
                    escaped = *byte == b'\\' && !escaped;
                    is_end
                })
                .map(|quote| quote + 2)
        }
        b'-' | b'0'..=b'9' => json
            .iter()
            .position(|byte| !matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')),
        _ => Some(1),
    };
    length.unwrap_or(json.len())
}

fn refusal(path: &[Segment], number: &str) -> Problem {
    let place = path_text(path);
    let cut = if number.len() > SHOWN_MAX_CHARS {
        "..."
    } else {
        ""
    };
    let shown: String = number.chars().take(SHOWN_MAX_CHARS).collect();
    Problem::field(format!(
        "{place} must not be {shown}{cut}: an integer has at most 64 bits; send it as a string"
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

    fn refusal(json: &str) -> Option<String> {
        let value = serde_json::from_str(json).unwrap();
        rounded(&value, json.as_bytes()).map(|problem| problem.detail().to_owned())
    }

    #[test]
    fn large_integer_is_named_with_its_path() {
        let detail = refusal(r#"{"claims":{"a":[{"b":1e30},{"c":[12345678901234567890123]}]}}"#);
        let expected = "claims.a[1].c[0] must not be 12345678901234567890123: an integer has at most 64 bits; send it as a string";
        assert_eq!(detail.as_deref(), Some(expected));
        assert!(
            refusal(&format!("{{\"a\":{}}}", "9".repeat(300)))
                .unwrap()
                .len()
                < 200,
            "an error stays short"
        );
    }

    #[test]
    fn limits_are_those_of_64_bits() {
        for kept in [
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
            assert_eq!(refusal(&format!("{{\"a\":{kept}}}")), None, "{kept}");
        }
        for rounded in [
            "18446744073709551616",
            "-9223372036854775809",
            "-123456789012345678901",
        ] {
            assert!(
                refusal(&format!("{{\"a\":{rounded}}}"))
                    .unwrap()
                    .starts_with("a must not be "),
                "{rounded}"
            );
        }
    }

    #[derive(Clone, Debug)]
    enum Nesting {
        Member(String),
        Item(usize),
    }

    proptest! {
        #[test]
        fn path_leads_to_the_large_integer(
            places in prop::collection::vec(prop_oneof!["[a-z{}\\[\\]:,\"\\\\é]{1,5}".prop_map(Nesting::Member), (0_usize..3).prop_map(Nesting::Item)], 1..6),
            before in "[a-z{}\\[\\]:,\"\\\\0-9]{0,9}",
        ) {
            let quoted = |text: &str| Value::from(text).to_string();
            let (mut json, mut path) = ("18446744073709551616".to_owned(), String::new());
            for place in places.iter().rev() {
                json = match place {
                    Nesting::Member(name) => format!("{{\"-\":{},{} : {json}}}", quoted(&before), quoted(name)),
                    Nesting::Item(nth) => format!("[{} {json} , 1e99]", format!("{},", quoted(&before)).repeat(*nth)),
                };
            }
            for place in &places {
                match place {
                    Nesting::Member(name) if path.is_empty() => path.push_str(name),
                    Nesting::Member(name) => path.push_str(&format!(".{name}")),
                    Nesting::Item(nth) => path.push_str(&format!("[{nth}]")),
                }
            }
            let said = refusal(&json).unwrap_or_default();
            prop_assert!(said.starts_with(&format!("{path} must not be 18446744073709551616:")), "{}: {}", json, said);
        }
    }
}
