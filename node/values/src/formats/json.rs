//! JSON (RFC 8259), plus Python's `NaN` and `Infinity`.

use crate::escapes::read_escape;
use crate::fields::{Fields, Value};
use crate::reader::Reader;
use crate::scan::Scan;
use crate::tree::{GroupKind, Tree};

const LITERALS: &[&str] = &["NaN", "Infinity", "-Infinity"];

pub(crate) fn read<'a, 'n>(value: &'a [u8], scan: &'n Scan<'n>) -> Option<Fields<'a, 'n>> {
    read_with_root(value, scan).map(|(_, fields)| fields)
}

pub(crate) fn read_with_root<'a, 'n>(
    value: &'a [u8],
    scan: &'n Scan<'n>,
) -> Option<(Value<'a>, Fields<'a, 'n>)> {
    str::from_utf8(value).ok()?;
    let mut reader = Reader::new(value);
    let mut tree = Tree::new(scan);
    loop {
        let opened = read_element(&mut reader, &mut tree)?;
        if !advance(&mut reader, &mut tree, opened)? {
            return tree.finish().filter(|_| reader.is_empty());
        }
    }
}

/// Reads a value, or the start of a group. Returns whether a group was opened.
fn read_element<'a>(reader: &mut Reader<'a>, tree: &mut Tree<'a, '_>) -> Option<bool> {
    let kind = match skip_whitespace(reader)? {
        b'{' => GroupKind::Map,
        b'[' => GroupKind::List,
        b'"' => {
            tree.add(read_string(reader)?)?;
            return Some(false);
        }
        _ => {
            tree.add(read_literal(reader, tree.scan())?)?;
            return Some(false);
        }
    };
    reader.byte()?;
    tree.open(kind, None)?;
    Some(true)
}

/// Closes finished groups and advances to the next value. Returns `false` at the end.
fn advance<'a>(
    reader: &mut Reader<'a>,
    tree: &mut Tree<'a, '_>,
    mut at_start: bool,
) -> Option<bool> {
    while let Some(kind) = tree.innermost_kind() {
        let end = if kind == GroupKind::Map { b'}' } else { b']' };
        let next = skip_whitespace(reader)?;
        if next == end {
            reader.byte()?;
            tree.close()?;
            at_start = false;
            continue;
        }
        if !at_start {
            reader.expect(b",")?;
        }
        if kind == GroupKind::Map {
            skip_whitespace(reader)?;
            tree.add(read_string(reader)?)?;
            skip_whitespace(reader)?;
            reader.expect(b":")?;
        }
        return Some(true);
    }
    skip_whitespace(reader);
    Some(false)
}

/// Skips whitespace and returns the next byte without consuming it.
fn skip_whitespace(reader: &mut Reader) -> Option<u8> {
    while let Some(b' ' | b'\t' | b'\n' | b'\r') = reader.peek() {
        reader.byte();
    }
    reader.peek()
}

fn read_string<'a>(reader: &mut Reader<'a>) -> Option<Value<'a>> {
    reader.expect(b"\"")?;
    let input = reader.rest();
    let mut has_escapes = false;
    loop {
        let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0..=0x1f);
        let literal_len = reader.rest().iter().position(is_special)?;
        reader.take(literal_len)?;
        match reader.byte()? {
            b'"' => break,
            b'\\' => {
                read_escape(reader)?;
                has_escapes = true;
            }
            _ => return None,
        }
    }
    let text = &input[..input.len() - reader.rest().len() - 1];
    Some(if has_escapes {
        Value::EscapedJson(str::from_utf8(text).ok()?)
    } else {
        Value::Text(text)
    })
}

fn read_literal<'a>(reader: &mut Reader<'a>, scan: &Scan) -> Option<Value<'a>> {
    let is_literal_byte =
        |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'+' | b'.');
    let rest = reader.rest();
    let length = rest.iter().position(|byte| !is_literal_byte(byte));
    let literal = reader.take(length.unwrap_or(rest.len()))?;
    let digits = literal.strip_prefix(b"-").unwrap_or(literal);
    Some(match str::from_utf8(literal).ok()? {
        _ if is_integer(digits) => scan.integer(literal),
        "null" => Value::Null,
        text @ ("true" | "false") => scan.boolean(text == "true"),
        text if LITERALS.contains(&text) || is_float(digits) => scan.float_from_text(literal),
        _ => return None,
    })
}

fn is_integer(digits: &[u8]) -> bool {
    let has_leading_zero = digits.len() > 1 && digits[0] == b'0';
    !digits.is_empty() && digits.iter().all(u8::is_ascii_digit) && !has_leading_zero
}

fn is_float(number: &[u8]) -> bool {
    let end = number.iter().position(|byte| !byte.is_ascii_digit());
    let (integer, rest) = number.split_at(end.unwrap_or(number.len()));
    let are_digits = |bytes: &[u8]| !bytes.is_empty() && bytes.iter().all(u8::is_ascii_digit);
    let (fraction, exponent) = match rest.iter().position(|byte| matches!(byte, b'e' | b'E')) {
        Some(index) => (&rest[..index], Some(&rest[index + 1..])),
        None => (rest, None),
    };
    is_integer(integer)
        && (fraction.is_empty() || fraction.strip_prefix(b".").is_some_and(are_digits))
        && exponent.is_none_or(|exponent| {
            are_digits(
                exponent
                    .strip_prefix(b"+")
                    .or(exponent.strip_prefix(b"-"))
                    .unwrap_or(exponent),
            )
        })
}
